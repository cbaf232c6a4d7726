//! `quorate demo`: its arguments. What it does is in `demo`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::builder::ArgPredicate;
use clap::{Args, ValueEnum};
use quorate_demo::cities::Distances;
use quorate_demo::cluster::ClusterError;
use quorate_demo::debian::DebianError;
use quorate_demo::{self as demo, DemoError, Ended, Image, Machine, Options, Show, Victim};
use quorate_guest::import::{self, Import};

use super::{Exit, Failure, seconds};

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
    match GuestName::from_str(text, false) {
        Ok(name) => Ok(GuestChoice::Ours(name)),
        Err(_) if Path::new(text).is_file() => Ok(GuestChoice::File(text.into())),
        Err(_) => Err("it is none of freertos, door, ldap, mail and office, and there is no such file".to_owned()),
    }
}

/// The default limits in time are made for commits of at most twice as long.
const APART_MAX: Duration = Duration::from_millis(100);

fn round_trip(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text).ok();
    time.filter(|time| (Duration::from_millis(1)..=APART_MAX).contains(time))
        .ok_or_else(|| format!("write a time from 1ms to {APART_MAX:?}, with its unit"))
}

/// Which node dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kill {
    /// The sequencer, which appends to the log.
    Sequencer,
    /// A follower.
    Follower,
    /// None.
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
    /// freertos (an echo server on a Cortex-M0), door (the same controls doors, and an intruder takes over a node), ldap or mail
    /// (servers on Debian), office (three people share a Debian that grows); or a file of yours, which then boots:
    /// a disk image, a kernel or a firmware
    #[arg(long, value_name = "GUEST", value_parser = guest_choice, default_value = "freertos")]
    pub guest: GuestChoice,
    /// Firmware of the freertos and door guest [default: the one built with this program], or the one that starts your disk image
    #[arg(long, value_name = "ELF")]
    pub firmware: Option<PathBuf>,
    /// The image that a qcow2 image of yours is based on; repeat it if that one is based on another
    #[arg(long, value_name = "IMAGE")]
    pub backing: Vec<PathBuf>,
    /// Your guest has booted when it is idle and has said nothing for so long
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "15")]
    pub silence: Duration,
    /// Where the ldap and mail guest runs: virt-arm64 or pc-x86-64
    #[arg(long, value_name = "BOARD", value_parser = ["virt-arm64", "pc-x86-64"], default_value = "virt-arm64")]
    pub board: String,
    /// Description of the Debian guest [default: the one built with this program, for the board]
    #[arg(long, value_name = "GUEST.JSON")]
    pub image: Option<PathBuf>,
    /// Boot Debian on the cluster instead of starting from a saved machine
    #[arg(long)]
    pub cold: bool,
    /// The intruder's program [default: the one built with this program]
    #[arg(long, value_name = "PROGRAM")]
    pub intruder: Option<PathBuf>,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: u16,
    /// Which node to kill while the client is connected
    #[arg(long, value_enum, default_value = "sequencer")]
    pub kill: Kill,
    /// Put the nodes into different cities, with this round trip between them: 20ms, for example
    #[arg(long, value_name = "TIME", value_parser = round_trip)]
    pub apart: Option<Duration>,
    /// `sqlite`; `postgresql`, a server of the demo's own (the default with --apart); or the URL of a PostgreSQL or CockroachDB
    /// database as this host reaches it
    #[arg(
        long,
        default_value = "sqlite",
        default_value_if("apart", ArgPredicate::IsPresent, "postgresql")
    )]
    pub store: String,
    /// Print one JSON object instead of progress messages
    #[arg(long)]
    pub json: bool,
    /// Leave the cluster running at the end, until Enter is pressed
    #[arg(long)]
    pub keep: bool,
    /// Be the demo's inner process, with this folder
    #[arg(long, hide = true, value_name = "FOLDER", requires = "parent")]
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

/// Runs the demo in two processes: this one starts itself again, so that it can clean up whatever happens.
pub(super) fn run(arguments: &DemoArgs) -> Result<(), Failure> {
    if let (Some(directory), Some(parent)) = (&arguments.inside, arguments.parent) {
        return tell(arguments, directory, parent);
    }
    if arguments.kill != Kill::None && arguments.nodes < NODES_MIN_TO_KILL {
        let what = format!(
            "after one of {} nodes is killed, fewer than two remain to compare their states",
            arguments.nodes
        );
        let fix = format!("use --nodes {NODES_MIN_TO_KILL} or more, or --kill none");
        return Err(Failure::new(Exit::Usage, what, fix));
    }
    if arguments.guest == GuestChoice::Ours(GuestName::Office) && arguments.board != "virt-arm64" {
        let what = "the office needs a second processor, which only virt-arm64 can have";
        return Err(Failure::new(Exit::Usage, what, "leave out --board"));
    }
    if arguments.apart.is_some() && arguments.store.starts_with("sqlite") {
        let what = "SQLite is a file on this host, and cannot be far away";
        return Err(Failure::new(
            Exit::Usage,
            what,
            "leave out --store, or name a PostgreSQL",
        ));
    }
    let mut files = guest_arguments(arguments)?;
    if let Some(apart) = arguments.apart {
        files.extend(["--apart".into(), format!("{}us", apart.as_micros()).into()]);
    }
    let program =
        std::env::current_exe().map_err(|error| Failure::io(&error, format!("find the program: {error}"), ""))?;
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
    };
    let Import { about, guest } = super::import::look_at(&source)?;
    match guest {
        Ok(guest) => Ok(Image {
            about,
            guest,
            silence: arguments.silence,
        }),
        Err(obstacle) => Err(obstacle.into()),
    }
}

/// Which guest, and its files: those asked for, or those `make` built last.
fn guest_arguments(arguments: &DemoArgs) -> Result<Vec<OsString>, Failure> {
    const FREERTOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/guests/freertos/build");
    const DEBIAN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/guests/debian/build");
    const WORKBENCH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/guests/debian/workbench");
    const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/clients/python");
    let given = |path: &Option<PathBuf>, script, options: &[&str], fix| match path {
        Some(path) => Ok(path.clone()),
        None => built(script, options, fix),
    };
    let mut files: Vec<OsString> = vec!["--guest".into()];
    let guest = match &arguments.guest {
        GuestChoice::Ours(name) => *name,
        GuestChoice::File(file) => {
            image(file, arguments)?; // what is wrong with it is told before anything starts
            files.push(file.into());
            let backing = arguments.backing.iter().map(|image| ("--backing", image));
            let firmware = arguments.firmware.iter().map(|file| ("--firmware", file));
            for (option, file) in backing.chain(firmware) {
                files.extend([option.into(), file.into()]);
            }
            files.extend(["--silence".into(), arguments.silence.as_secs_f64().to_string().into()]);
            return Ok(files);
        }
    };
    let name = guest.to_possible_value().expect("every guest has a name");
    files.push(name.get_name().into());
    if matches!(guest, GuestName::Freertos | GuestName::Door) {
        let fix = "build the guest with `make guests`, or name its firmware with --firmware";
        files.extend([
            "--firmware".into(),
            given(&arguments.firmware, FREERTOS, &[], fix)?.into(),
        ]);
        if guest == GuestName::Door && arguments.kill != Kill::None {
            files.extend(["--intruder".into(), intruder(arguments.intruder.as_deref())?.into()]);
        }
        return Ok(files);
    }
    let fix = "build the guest with `make guest-debian`, or name its guest.json with --image";
    files.extend([
        "--image".into(),
        given(&arguments.image, DEBIAN, &["--board", &arguments.board], fix)?.into(),
    ]);
    if guest == GuestName::Office {
        let fix = "the first run needs access to Debian's packages";
        files.extend([
            "--workbench".into(),
            given(&arguments.workbench, WORKBENCH, &["arm64"], fix)?.into(),
        ]);
        return Ok(files);
    }
    let fix = "the first run needs python3 with venv, and access to a package index";
    files.extend(["--python".into(), given(&arguments.python, CLIENTS, &[], fix)?.into()]);
    Ok(files)
}

/// The program that attacks. It is not installed with this one: it is for demonstrations and tests only.
fn intruder(given: Option<&Path>) -> Result<PathBuf, Failure> {
    let built = || Some(std::env::current_exe().ok()?.parent()?.join("examples/intruder"));
    let program = given.map(Path::to_owned).or_else(built).unwrap_or_default();
    if program.is_file() {
        return Ok(program);
    }
    let what = format!("the program that plays the intruder is missing: {}", program.display());
    let fix = "build it with `cargo build --release --example intruder`, or run `make demo DEMO=\"--guest door\"`; \
               `--kill none` shows the doors without an intruder";
    Err(Failure::new(Exit::Temporary, what, fix))
}

/// What `script` built, now or before: the path it prints last.
fn built(script: &str, options: &[&str], fix: &str) -> Result<PathBuf, Failure> {
    let failed = |why: String| Failure::new(Exit::Temporary, format!("a part of the demo is missing: {why}"), fix);
    let output = Command::new(script).args(options).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| failed(format!("{script}: {error}")))?;
    let text = String::from_utf8_lossy(&output.stdout);
    match text.lines().last() {
        Some(path) if output.status.success() => Ok(PathBuf::from(path)),
        _ => Err(failed(format!("{script} ended with {}", output.status))),
    }
}

impl From<DemoError> for Failure {
    fn from(error: DemoError) -> Failure {
        let what = error.to_string();
        match error {
            DemoError::Store(error) => error.into(),
            DemoError::Cluster(ClusterError::Topology(_)) => Failure::new(Exit::Permission, what, ""),
            DemoError::Debian(DebianError::Config(error)) => error.into(),
            DemoError::Debian(DebianError::Solo(error)) => error.into(),
            DemoError::Debian(_) => Failure::new(Exit::Data, what, ""),
            DemoError::Cluster(_) | DemoError::Io { .. } => Failure::new(Exit::Temporary, what, ""),
        }
    }
}
