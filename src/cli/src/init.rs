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
    /// The machine's name: 1 to 32 characters of a-z, 0-9 and -
    #[arg(value_parser = name)]
    name: String,
    /// A node's name and peer address, as in a=192.0.2.1 or a=host-a.example.org:7100; repeat for each node [default port: the first
    /// free one from 7100 on]
    #[arg(long = "node", value_name = "NAME=ADDRESS", required = true, value_parser = new_node)]
    nodes: Vec<NewHost>,
    /// An operator's name and public key, as `quorate key operator` prints them; may be repeated. Only operators can then type at
    /// the console, reset the machine and readmit nodes
    #[arg(long = "operator", value_name = "NAME=KEY", value_parser = operator)]
    operators: Vec<Operator>,
    /// The database, as in postgresql://quorate@db1,db2,db3/quorate?sslrootcert=ca.crt [default: the built-in store, on the
    /// nodes' hosts]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// A further host that has only a member of the built-in store, so that one of two nodes may fail
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = new_node, conflicts_with = "store")]
    witness: Option<NewHost>,
    #[command(flatten)]
    network: NetworkArgs,
    #[command(flatten)]
    guest: GuestArgs,
    /// The name of this host's node [default: the node whose address belongs to this host]
    #[arg(long, value_name = "NAME")]
    this: Option<String>,
    /// Run `quorate join` on the other hosts through ssh, and wait until the machine is protected, if it has three hosts;
    /// repeat the command if a host fails
    #[arg(long)]
    ssh: bool,
    #[command(flatten)]
    start: StartArgs,
}

/// How the guest meets the network.
#[derive(Debug, Args)]
pub(crate) struct NetworkArgs {
    /// The guest's address for clients: a free one in the hosts' network, or one that is routed to the nodes. May be repeated; one of
    /// them may be IPv6
    #[arg(
        long,
        value_name = "ADDRESS",
        value_delimiter = ',',
        value_parser = address,
        required_unless_present = "bridge"
    )]
    external: Vec<IpAddr>,
    /// Instead of --external: attach the guest to this bridge, which must exist on every host, without NAT. init takes one for each NIC
    #[arg(long, value_name = "BRIDGE", conflicts_with_all = ["external", "prefix", "forward", "dns", "mtu"])]
    bridge: Vec<String>,
    /// The guest's IPv6 network: a /64 that is routed to the nodes
    #[arg(long, value_name = "NETWORK")]
    prefix: Option<Ipv6Network>,
    /// Traffic that clients may send to the guest: tcp/PORT, tcp/FIRST-LAST, tcp/2222:22, udp/..., icmp, esp, gre, sctp or all; a rule
    /// may be followed by "to ADDRESS" and "from NETWORK"
    #[arg(long, value_name = "RULE", value_delimiter = ',', default_value = "icmp")]
    forward: Vec<String>,
    /// A name server for the guest; may be repeated [default: those of this host]
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', value_parser = address)]
    dns: Vec<IpAddr>,
    /// The MTU of the guest's network [default: 1500, or the lower MTU of this host's network]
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
    /// A disk image, an OVA, a description of a machine, a block device, a kernel or a firmware, as for `quorate import`
    #[arg(long, value_name = "FILE", group = "runs")]
    image: Option<PathBuf>,
    /// The backing file of a qcow2 image; repeat for each further file of the chain
    #[arg(long, value_name = "IMAGE", requires = "image", conflicts_with = "guest")]
    backing: Vec<PathBuf>,
    /// Instead of --image: a file with the keys of `[guest]`: board, kernel, disks, ...
    #[arg(long, value_name = "FILE", group = "runs", conflicts_with_all = ["image", "firmware"])]
    guest: Option<PathBuf>,
    /// Alone: a firmware for the Cortex-M0 board. With --image: the firmware that boots the disk [default: from Debian's package]
    #[arg(long, value_name = "FILE", group = "runs")]
    firmware: Option<PathBuf>,
    /// A PC's disks and NICs: virtio, or emulated (AHCI and e1000) [default: virtio if the image shows that it has the drivers]
    #[arg(long, value_name = "KIND", requires = "image", conflicts_with = "guest")]
    devices: Option<Devices>,
    /// The guest's memory, as in 768M or 2G [default: what the OVA or the settings say, or 1G for a disk]
    #[arg(long, alias = "memory", value_name = "SIZE", value_parser = spelling::mebibytes)]
    ram: Option<u64>,
    /// The guest's number of vCPUs [default: what the OVA or the settings say, or 1]
    #[arg(long, value_name = "COUNT")]
    cpus: Option<u8>,
    /// A public SSH key for cloud-init, or a file with such keys; may be repeated
    #[arg(long, value_name = "FILE|KEY")]
    ssh_key: Vec<String>,
}

/// What both have in common.
#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// Only write the files; start nothing
    #[arg(long)]
    no_start: bool,
    /// Timeout for reaching the database
    #[arg(long = "timeout", alias = "patience", value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    time_limit: Duration,
}

/// Who invites.
#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// The invitation that `quorate init` printed for this host [default: read it from standard input, unseen by other users]
    invitation: Option<String>,
    /// Join although this host has the address of another node, and not the invited one
    #[arg(long)]
    force: bool,
    /// If this host has joined with this invitation before, only start its services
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
            ram: guest.ram,
            cpus: guest.cpus,
            ssh_key: guest.ssh_key,
        },
    })
}

pub(super) fn join(it: JoinArgs) -> Result<(), Failure> {
    let text = it.invitation.map_or_else(|| read_secret_line("the invitation"), Ok);
    let text = text.map_err(|error| Failure::io(&error, format!("standard input: {error}"), ""))?;
    init::join(
        &text.trim_start_matches('\u{feff}').parse()?,
        &Join {
            force: it.force,
            resume: it.resume,
            start: it.start.start(),
        },
    )
}
