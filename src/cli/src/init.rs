//! `quorate init` and `quorate join`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use ipnetwork::Ipv6Network;
use quorate_guest::import::Devices;
use quorate_guest::settings::spelling;
use quorate_manage::init::guest::NewGuest;
use quorate_manage::init::network::{NewNetwork, address};
use quorate_manage::init::{self, Join, NewHost, NewMachine, Start, name};
use quorate_manage::install::all_settings;
use quorate_manage::ssh::Ssh;
use quorate_protocol::log::Operator;

use crate::Failure;
use crate::output::read_secret_line;
use crate::values::{node, seconds};

/// What is asked of a new machine.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The machine's name: 1 to 32 characters from a-z, 0-9 and -
    #[arg(value_parser = name)]
    name: String,
    /// A node's name and the address at which the other nodes reach it, as in a=192.0.2.1 or a=host-a.example.org:7100;
    /// repeat the option for each node [default port: the first free port from 7100 upwards]
    #[arg(long = "node", value_name = "NAME=ADDRESS", required = true, value_parser = new_node)]
    nodes: Vec<NewHost>,
    /// An operator's name and public key, as `quorate key operator` prints them; may be repeated. If the machine has
    /// operators, only they can type at the console, reset the machine, change its settings and readmit nodes
    #[arg(long = "operator", value_name = "NAME=KEY", value_parser = operator)]
    operators: Vec<Operator>,
    /// The URL of a database to use as the store, as in postgresql://quorate@db1,db2,db3/quorate?sslrootcert=ca.crt
    /// [default: the built-in store, on the nodes' hosts]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// A witness: an additional host that runs a member of the built-in store but no node, so that a machine with two
    /// nodes can survive the failure of either node
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = new_node, conflicts_with = "store")]
    witness: Option<NewHost>,
    #[command(flatten)]
    network: NetworkArgs,
    #[command(flatten)]
    guest: GuestArgs,
    /// The name of this host's node [default: the node whose address belongs to this host]
    #[arg(long, value_name = "NAME")]
    this: Option<String>,
    /// Run `quorate join` on the other hosts over SSH; with three or more hosts, also wait until the machine can
    /// survive a host failure. If a host fails to join, repeat the command
    #[arg(long)]
    ssh: bool,
    #[command(flatten)]
    start: StartArgs,
}

/// How the guest meets the network.
#[derive(Debug, Args)]
pub(crate) struct NetworkArgs {
    /// The address at which clients reach the guest: an unused address in the hosts' network, or an address that is
    /// routed to the nodes. May be repeated, with at most one IPv6 address
    #[arg(
        long,
        value_name = "ADDRESS",
        value_delimiter = ',',
        value_parser = address,
        required_unless_present = "bridge"
    )]
    external: Vec<IpAddr>,
    /// Attach the guest to this Linux bridge without NAT, instead of using --external. The bridge must exist on every
    /// host. With `quorate init`, repeat the option for each NIC
    #[arg(long, value_name = "BRIDGE", conflicts_with_all = ["external", "prefix", "forward", "dns", "mtu"])]
    bridge: Vec<String>,
    /// The guest's IPv6 prefix: a /64 that is routed to the nodes
    #[arg(long, value_name = "NETWORK")]
    prefix: Option<Ipv6Network>,
    /// Inbound traffic to forward to the guest: tcp/PORT, tcp/FIRST-LAST, tcp/2222:22 (external port 2222 to guest port
    /// 22), the same forms with udp, or icmp, esp, gre, sctp or all. To restrict a rule, append "to ADDRESS" or "from
    /// NETWORK", or both
    #[arg(long, value_name = "RULE", value_delimiter = ',', default_value = "icmp")]
    forward: Vec<String>,
    /// A name server for the guest; may be repeated [default: this host's name servers]
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', value_parser = address)]
    dns: Vec<IpAddr>,
    /// The MTU of the guest's network [default: 1500, or the MTU of this host's network if that is lower]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u16).range(576..=1500))]
    mtu: Option<u16>,
}

impl From<NetworkArgs> for NewNetwork {
    fn from(it: NetworkArgs) -> NewNetwork {
        NewNetwork {
            external: it.external,
            bridge: it.bridge,
            prefix: it.prefix,
            forward: it.forward,
            dns: it.dns,
            mtu: it.mtu,
        }
    }
}

/// What the machine runs.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("runs").required(true).multiple(true)))]
pub(crate) struct GuestArgs {
    /// What the guest runs: a disk image, an OVA, a VM definition, a block device, a kernel or a firmware image, as for
    /// `quorate import`
    #[arg(long, value_name = "FILE", group = "runs")]
    image: Option<PathBuf>,
    /// The backing file of a qcow2 image; repeat the option for each further file in the backing chain
    #[arg(long, value_name = "IMAGE", requires = "image", conflicts_with = "guest")]
    backing: Vec<PathBuf>,
    /// Instead of --image: a TOML file with the keys of the `[guest]` table, such as the board, the kernel and the
    /// disks
    #[arg(long, value_name = "FILE", group = "runs", conflicts_with_all = ["image", "firmware"])]
    guest: Option<PathBuf>,
    /// With --image: the firmware that boots the disk [default: the firmware from Debian's package]. Without --image: a
    /// firmware image to run on the Cortex-M0 board
    #[arg(long, value_name = "FILE", group = "runs")]
    firmware: Option<PathBuf>,
    /// The kind of disks and NICs for an x86-64 guest: virtio, or emulated (AHCI and e1000) [default: virtio if quorate
    /// finds virtio drivers in the image]
    #[arg(long, value_name = "KIND", requires = "image", conflicts_with = "guest")]
    devices: Option<Devices>,
    /// Let a VM's description name disks outside its own directory, which the guest can then read
    #[arg(long, requires = "image", conflicts_with = "guest")]
    allow_host_files: bool,
    /// The guest's memory, as in 768M or 2G [default: the size in the OVA or the settings, or 1G for a disk image]
    #[arg(long, value_name = "SIZE", value_parser = spelling::mebibytes)]
    ram: Option<u64>,
    /// The guest's number of vCPUs [default: the number in the OVA or the settings, or 1]
    #[arg(long, value_name = "COUNT")]
    cpus: Option<u8>,
    /// A public SSH key that cloud-init installs in the guest, or a file with such keys; may be repeated
    #[arg(long, value_name = "FILE|KEY")]
    ssh_key: Vec<String>,
}

/// What both have in common.
#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// Only write the files, and do not start any service
    #[arg(long)]
    no_start: bool,
    /// Timeout for reaching the store
    #[arg(long = "timeout", value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    time_limit: Duration,
}

/// Who invites.
#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// The invitation that `quorate init` printed for this host [default: read it from standard input, which hides it
    /// from other users]
    invitation: Option<String>,
    /// Join even if this host has the address of a different node than the one in the invitation
    #[arg(long)]
    force: bool,
    /// If this host has already joined with this invitation, only start its services
    #[arg(long)]
    resume: bool,
    #[command(flatten)]
    start: StartArgs,
}

fn new_node(text: &str) -> Result<NewHost, String> {
    let (host, address) = (node(text)?, text.split_once('=').unwrap_or_default().1.trim());
    let has_port = address.parse::<SocketAddr>().is_ok() || address.matches(':').count() == 1;
    Ok(NewHost { host, has_port })
}

fn operator(text: &str) -> Result<Operator, String> {
    let (operator, key) = text.split_once('=').ok_or("write NAME=KEY")?;
    let (name, key) = (name(operator.trim())?, key.trim().parse()?);
    Ok(Operator { name, key })
}

impl StartArgs {
    fn start(&self) -> Start {
        Start {
            no_start: self.no_start,
            time_limit: self.time_limit,
        }
    }
}

pub(super) fn init(it: InitArgs) -> Result<(), Failure> {
    let ssh = it.ssh.then(|| Ssh::new(&it, it.start.no_start)).transpose()?;
    if let Some(ssh) = &ssh
        && ssh.resume(&all_settings())?
    {
        return Ok(());
    }
    let command = quorate_manage::starting::command_id(&it);
    let (network, guest) = (it.network, it.guest);
    init::init(&NewMachine {
        command,
        name: it.name,
        nodes: it.nodes,
        operators: it.operators,
        store: it.store,
        witness: it.witness,
        this: it.this,
        ssh,
        start: it.start.start(),
        network: network.into(),
        guest: NewGuest {
            image: guest.image,
            backing: guest.backing,
            guest: guest.guest,
            firmware: guest.firmware,
            devices: guest.devices,
            allows_host_files: guest.allow_host_files,
            ram: guest.ram,
            cpus: guest.cpus,
            ssh_key: guest.ssh_key,
        },
    })
}

pub(super) fn join(it: JoinArgs) -> Result<(), Failure> {
    let text = it.invitation.map_or_else(|| read_secret_line("the invitation"), Ok);
    let text = text.and_then(|text| quorate_host::text::decode(text.as_bytes()));
    let text = text.map_err(|error| Failure::io(&error, format!("standard input: {error}"), ""))?;
    init::join(
        &text.parse()?,
        &Join {
            force: it.force,
            resume: it.resume,
            start: it.start.start(),
        },
    )
}
