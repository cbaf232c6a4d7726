//! `quorate demo`: its arguments. What it does is in `demo`.

mod guests;
mod sources;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::ArgPredicate;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use quorate_demo::cities::Distances;
use quorate_demo::{self as demo, Ended, Image, Machine, Options, Show, Victim};
use quorate_guest::import::{self, Devices, Findings};

use super::{Exit, Failure};
use crate::values::seconds;

/// Which guest to show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum GuestName {
    /// FreeRTOS and lwIP on a Cortex-M0: an echo server
    Freertos,
    /// FreeRTOS controls doors; an intruder takes over a node instead of killing it
    Door,
    /// Debian: a directory server (OpenLDAP)
    Ldap,
    /// Debian: a mail server that uploads each accepted message
    Mail,
    /// Debian: three people share a machine, which gets a processor and memory
    Office,
}

/// One of our guests, or somebody's own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GuestChoice {
    /// One of ours.
    Ours(GuestName),
    /// A disk image, a kernel or a firmware.
    File(PathBuf),
}

fn guest_choice(text: &str) -> Result<GuestChoice, String> {
    match GuestName::from_str(text, !Path::new(text).is_file()) {
        Ok(name) => Ok(GuestChoice::Ours(name)),
        Err(_) if Path::new(text).exists() && !Path::new(text).is_dir() => Ok(GuestChoice::File(text.into())),
        Err(_) => Err("expected freertos, door, ldap, mail, office, or the name of an existing file".to_owned()),
    }
}

/// The default limits in time are made for commits of at most twice as long.
const RTT_MAX: Duration = Duration::from_millis(100);

fn round_trip(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text).ok();
    time.filter(|time| (Duration::from_millis(1)..=RTT_MAX).contains(time))
        .ok_or_else(|| format!("expected a duration from 1ms to {RTT_MAX:?}, with its unit"))
}

/// Which node dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kill {
    /// The sequencer, which is the node that appends to the replicated log.
    Sequencer,
    /// A node other than the sequencer.
    Follower,
    /// No node.
    None,
}

impl Kill {
    /// As the command line says it.
    fn name(self) -> &'static str {
        match self {
            Kill::Sequencer => "sequencer",
            Kill::Follower => "follower",
            Kill::None => "none",
        }
    }
}

/// What to show.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct DemoArgs {
    /// The guest to run: freertos (an echo server on a Cortex-M0), door (a door controller in which an intruder takes
    /// over a node), ldap or mail (servers on Debian), or office (three users share a Debian guest, which gets another
    /// vCPU and more memory). You can also give your own disk image, kernel or firmware image
    #[arg(long, value_name = "GUEST", value_parser = guest_choice, default_value = "freertos")]
    pub guest: GuestChoice,
    /// The firmware for the freertos and door guests [default: the example firmware], or the firmware that boots your
    /// own disk image
    #[arg(long, value_name = "FILE")]
    pub firmware: Option<PathBuf>,
    /// Backing file of your qcow2 image; repeat the option for a chain of backing files
    #[arg(long, value_name = "IMAGE")]
    pub backing: Vec<PathBuf>,
    /// The kind of disks and NICs for an x86-64 guest: virtio, or emulated (AHCI and e1000) [default: virtio if quorate
    /// finds virtio drivers in the image]
    #[arg(long, value_name = "KIND")]
    pub devices: Option<Devices>,
    /// Let a VM's description name disks outside its own directory, which the guest can then read
    #[arg(long)]
    pub allow_host_files: bool,
    /// Consider your own guest booted once it is idle and its console has been silent for this long
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "15")]
    pub silence: Duration,
    /// The machine type for the ldap and mail guests: virt-arm64 or pc-x86-64
    #[arg(long, value_name = "BOARD", ignore_case = true, default_value = "virt-arm64")]
    #[arg(value_parser = PossibleValuesParser::new(["virt-arm64", "pc-x86-64"]).map(|name| name.to_lowercase()))]
    pub board: String,
    /// A JSON file that describes an already built Debian guest [default: build the guest for the board on first use]
    #[arg(long, value_name = "GUEST.JSON")]
    pub image: Option<PathBuf>,
    /// Boot Debian on the cluster, instead of resuming an already booted guest
    #[arg(long)]
    pub cold: bool,
    /// The program that plays the intruder in the door demo [default: the example that cargo built next to this
    /// program]
    #[arg(long, value_name = "PROGRAM")]
    pub intruder: Option<PathBuf>,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: u16,
    /// Which node to kill while the client is connected
    #[arg(long, value_enum, ignore_case = true, default_value = "sequencer")]
    pub kill: Kill,
    /// Simulate a WAN with this round-trip time between the nodes, such as 20ms
    #[arg(long = "rtt", value_name = "TIME", value_parser = round_trip)]
    pub apart: Option<Duration>,
    /// Where to keep the replicated log: `sqlite`, `etcd` (the built-in store), `postgresql` (a temporary server, and
    /// the default with --rtt), or the URL at which this host reaches a PostgreSQL or CockroachDB database
    #[arg(
        long,
        default_value = "sqlite",
        default_value_if("apart", ArgPredicate::IsPresent, "postgresql")
    )]
    pub store: String,
    /// Print one JSON object instead of progress messages
    #[arg(long)]
    pub json: bool,
    /// At the end of the demo, keep the cluster running until you press Enter
    #[arg(long)]
    pub keep: bool,
    /// Be the demo's inner process, with this directory
    #[arg(long, hide = true, value_name = "DIRECTORY", requires = "parent")]
    pub inside: Option<PathBuf>,
    /// The outer process
    #[arg(long, hide = true, value_name = "PID")]
    pub parent: Option<u32>,
    /// A Python interpreter with the clients' libraries
    #[arg(long, hide = true, value_name = "PYTHON")]
    pub python: Option<PathBuf>,
    /// The archive with the office's compiler
    #[arg(long, hide = true, value_name = "TAR")]
    pub workbench: Option<PathBuf>,
}

/// Fewer survivors have nobody to be compared with.
const NODES_MIN_TO_KILL: u16 = 3;

/// Refuses options that do not go together.
fn check(arguments: &DemoArgs) -> Result<(), Failure> {
    if arguments.kill != Kill::None && arguments.nodes < NODES_MIN_TO_KILL {
        let what = format!(
            "after one of {} nodes is killed, fewer than two remain to compare their states",
            arguments.nodes
        );
        let fix = format!("use --nodes {NODES_MIN_TO_KILL} or more, or --kill none");
        return Err(Failure::new(Exit::Usage, what, fix));
    }
    if arguments.guest == GuestChoice::Ours(GuestName::Office) && arguments.board != "virt-arm64" {
        let what = "the office demo needs a second vCPU, which only virt-arm64 supports";
        return Err(Failure::new(Exit::Usage, what, "leave out --board"));
    }
    let has_board = matches!(arguments.guest, GuestChoice::Ours(GuestName::Ldap | GuestName::Mail));
    if !has_board && arguments.board != "virt-arm64" {
        eprintln!("warning: --board has no effect here: it is for --guest ldap and --guest mail");
    }
    if !arguments.store.contains([':', '='])
        && !["sqlite", demo::cluster::BUILT_IN, "postgresql"].contains(&&*arguments.store)
    {
        let fix = "use sqlite, etcd (the built-in store), postgresql, or the URL of a database";
        return Err(Failure::new(
            Exit::Config,
            format!("--store: {:?} is no store", arguments.store),
            fix,
        ));
    }
    if arguments.apart.is_some() && arguments.store.starts_with("sqlite") {
        let what = "--rtt cannot delay access to SQLite, which is a local file";
        return Err(Failure::new(
            Exit::Usage,
            what,
            "leave out --store, or give the URL of a PostgreSQL database",
        ));
    }
    if arguments.store == demo::cluster::BUILT_IN {
        if arguments.apart.is_some() {
            return Err(Failure::new(
                Exit::Usage,
                "--rtt works only with PostgreSQL",
                "leave out --store",
            ));
        }
        let missing = |error: quorate_store::member::MemberError| Failure::new(Exit::Permission, error.to_string(), "");
        quorate_store::member::program().map_err(missing)?;
    }
    Ok(())
}

/// Runs the demo in two processes: this one starts itself again, so that it can clean up whatever happens.
pub(super) fn run(arguments: &DemoArgs) -> Result<(), Failure> {
    if let (Some(directory), Some(parent)) = (&arguments.inside, arguments.parent) {
        return tell(arguments, directory, parent);
    }
    check(arguments)?;
    let mut files = guests::arguments(arguments)?;
    if let Some(apart) = arguments.apart {
        files.extend(["--rtt".into(), format!("{}us", apart.as_micros()).into()]);
    }
    let program = std::env::current_exe()
        .map_err(|error| Failure::io(&error, format!("cannot find this program's file: {error}"), ""))?;
    let ended = demo::supervise(&arguments.store, |directory, store| {
        let mut command = tokio::process::Command::new(program);
        let (me, nodes) = (std::process::id().to_string(), arguments.nodes.to_string());
        command
            .arg("demo")
            .arg("--inside")
            .arg(directory)
            .args(["--parent", &me, "--nodes", &nodes]);
        command
            .args(["--store", store, "--kill", arguments.kill.name()])
            .args(files);
        command
            .args(arguments.json.then_some("--json"))
            .args(arguments.cold.then_some("--cold"))
            .args(arguments.keep.then_some("--keep"));
        command
    })?;
    match ended {
        Ended::Itself(status) if status.success() => Ok(()),
        Ended::Itself(status) => Err(Failure::told(Exit::of(status))),
        Ended::Interrupted => Err(Failure::new(
            Exit::Interrupted,
            "interrupted; the demo has removed its processes and files",
            "",
        )),
    }
}

/// Tells the story, on the only thread of the process, which may have to enter a user namespace.
fn tell(arguments: &DemoArgs, directory: &Path, parent: u32) -> Result<(), Failure> {
    let nodes = usize::from(arguments.nodes);
    let options = Options {
        show: show(arguments)?,
        nodes,
        distances: arguments.apart.map(|between| Distances::of_cities(nodes, between)),
        kill: match arguments.kill {
            Kill::Sequencer => Victim::Sequencer,
            Kill::Follower => Victim::Follower,
            Kill::None => Victim::None,
        },
        store: arguments.store.clone(),
        directory: directory.to_owned(),
        parent,
        json: arguments.json,
        keep: arguments.keep,
    };
    let ending = demo::run(&options)?;
    if ending.held {
        return Ok(());
    }
    let exit = if ending.digests_equal {
        Exit::Data
    } else {
        Exit::Divergence
    };
    Err(Failure::new(
        exit,
        ending.verdict,
        "run it again with --keep and look at the nodes' logs",
    ))
}

/// What the inner process shows; the outer one has found or built the files.
fn show(arguments: &DemoArgs) -> Result<Show, Failure> {
    let needed = |path: &Option<PathBuf>| {
        let missing = || {
            Failure::new(
                Exit::Usage,
                "--inside is for the demo's own use",
                "start the demo without it",
            )
        };
        path.clone().ok_or_else(missing)
    };
    let machine = || -> Result<Machine, Failure> {
        Ok(Machine {
            description: needed(&arguments.image)?,
            cold: arguments.cold,
            python: needed(&arguments.python)?,
        })
    };
    let name = match &arguments.guest {
        GuestChoice::Ours(name) => *name,
        GuestChoice::File(file) => return Ok(Show::Image(image(file, arguments)?)),
    };
    Ok(match name {
        GuestName::Freertos => Show::Freertos {
            firmware: needed(&arguments.firmware)?,
        },
        GuestName::Door => Show::Doors {
            firmware: needed(&arguments.firmware)?,
            intruder: arguments.intruder.clone(),
        },
        GuestName::Ldap => Show::Ldap(machine()?),
        GuestName::Mail => Show::Mail(machine()?),
        GuestName::Office => Show::Office {
            description: needed(&arguments.image)?,
            workbench: needed(&arguments.workbench)?,
        },
    })
}

/// What somebody's own file is, and settings for it.
fn image(file: &Path, arguments: &DemoArgs) -> Result<Image, Failure> {
    let source = import::Source {
        file: file.to_owned(),
        backing: arguments.backing.clone(),
        firmware: arguments.firmware.clone(),
        devices: arguments.devices,
        allows_host_files: arguments.allow_host_files,
    };
    let Findings { about, guest } = match arguments.inside {
        None => quorate_manage::import::judged(&source)?,
        Some(_) => quorate_manage::import::look_at(&source)?,
    };
    match guest {
        Ok(guest) => Ok(Image {
            about,
            guest: guest.with_nics(1).to_string(),
            silence: arguments.silence,
        }),
        Err(obstacle) => Err(obstacle.into()),
    }
}
