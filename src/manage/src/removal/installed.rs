//! All that one machine has on this host, and its removal. The settings go last, so that an interrupted removal can be repeated.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_guest::settings::{Config, Store, Witness, usual_taps};
use quorate_node::admin::Client;
use quorate_root::tap;

use crate::install::{SETTINGS, STATE, UNFINISHED, at, guest_folder, remove_leftovers};
use crate::report::note;
use crate::services::has_systemd;
use crate::{Exit, Failure};

/// In the order in which they stop: the node drains while its member and its network still work.
const UNITS: [(&str, &str); 8] = [
    ("quorate-backup", "timer"),
    ("quorate-backup", "service"),
    ("quorate-recorder", "service"),
    ("quorate", "service"),
    ("quorate-store", "service"),
    ("quorate-lan", "service"),
    ("quorate-uplinks", "service"),
    ("quorate-tap", "service"),
];
/// A file beside the settings: some of the machine's data is gone.
const DELETING: &str = "deleting";
/// A guest has at most so many NICs.
const NICS_MAX: usize = 8;

/// A machine in the places of the package.
pub(super) struct Installed {
    pub machine: String,
    /// A witness has none, and damaged settings must not keep a host from being cleared.
    pub config: Result<Config, Failure>,
    directory: PathBuf,
}

impl Installed {
    pub(super) fn find(machine: &str) -> Result<Installed, Failure> {
        if !nix::unistd::geteuid().is_root() {
            return Err(Failure::unchanged(
                Exit::Permission,
                "only root can clear a host",
                "run it as root",
            ));
        }
        remove_unfinished();
        let directory = Path::new(SETTINGS).join(machine);
        let installed = Installed {
            machine: machine.to_owned(),
            config: Config::at_start(&directory.join("node.toml")).map_err(Failure::from),
            directory,
        };
        match &installed.config {
            // Its TAPs and its log are those of the other one.
            Ok(Config { cluster, .. }) if cluster.machine != machine => {
                let what = format!(
                    "{} has the settings of machine {}",
                    installed.directory.display(),
                    cluster.machine
                );
                Err(Failure::unchanged(
                    Exit::Config,
                    what,
                    "if it is a copy, delete that directory; otherwise rename it",
                ))
            }
            _ if installed.paths().is_empty() => {
                let what = format!("this host has no machine {machine}");
                Err(Failure::new(Exit::Usage, what, "`quorate list` shows the names"))
            }
            _ => Ok(installed),
        }
    }

    /// The machine whose node.toml is `file`.
    pub(super) fn of_file(file: &Path) -> Result<Installed, Failure> {
        remove_unfinished();
        let directory = file.parent().filter(|it| it.parent() == Some(Path::new(SETTINGS)));
        match directory.and_then(|it| it.file_name()?.to_str()).map(crate::init::name) {
            Some(Ok(machine)) => Installed::find(&machine),
            _ if file.exists() => {
                let what = format!("{} is not in {SETTINGS}/NAME", file.display());
                Err(Failure::unchanged(
                    Exit::Usage,
                    what,
                    "use `quorate node remove`, and delete the files yourself",
                ))
            }
            _ => Err(Failure::new(
                Exit::Usage,
                "no machine was found on this host",
                "run `quorate list` as root, and use --machine",
            )),
        }
    }

    pub(super) fn node_file(&self) -> PathBuf {
        self.directory.join("node.toml")
    }

    /// The one that belongs to this machine alone.
    pub(super) fn state_dir(&self) -> PathBuf {
        Path::new(STATE).join(&self.machine)
    }

    pub(super) fn is_half_deleted(&self) -> bool {
        self.directory.join(DELETING).exists()
    }

    fn units(&self) -> [String; UNITS.len()] {
        UNITS.map(|(name, kind)| format!("{name}@{}.{kind}", self.machine))
    }

    /// Its files and directories, in the order in which they are deleted.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let mut paths = vec![self.state_dir(), guest_folder(&self.machine)];
        // Another state_dir may have other people's files, too.
        if let Some(config) = self.config.as_ref().ok().filter(|it| it.state_dir != self.state_dir()) {
            let all = fs::read_dir(&config.state_dir).into_iter().flatten().flatten();
            let own = all.filter(|it| {
                it.file_name()
                    .to_string_lossy()
                    .starts_with(&format!("{}.", self.machine))
            });
            // A SQLite store may hold other machines, and an image may be the user's only one.
            let mut named: Vec<PathBuf> = config
                .cluster
                .guest
                .clone()
                .files_mut()
                .map(|it| it.clone())
                .filter(|it| it.is_absolute())
                .collect();
            if let Store::Sqlite(file) = &config.cluster.store {
                named.push(file.clone());
            }
            let is_named = |path: &Path| {
                named
                    .iter()
                    .any(|it| path.to_string_lossy().starts_with(&*it.to_string_lossy()))
            };
            paths.extend(own.map(|it| it.path()).filter(|it| !is_named(it)));
            paths.push(config.admin.socket.clone());
        }
        for unit in self.units() {
            paths.push(format!("/etc/systemd/system/{unit}.d").into());
            paths.push(format!("/var/lib/systemd/timers/stamp-{unit}").into());
        }
        paths.push(self.directory.clone());
        paths.retain(|path| path.symlink_metadata().is_ok());
        paths
    }

    /// Stops and disables its services.
    pub(super) fn stop(&self) -> Result<(), Failure> {
        let systemctl = |verb: &str, unit: &str| {
            let output = Command::new("systemctl").args([verb, "--", unit]).output();
            output.is_ok_and(|output| output.status.success())
        };
        let still_runs = |what: &str| {
            let what = format!("nothing was deleted: {what} still runs");
            Err(Failure::new(
                Exit::Temporary,
                what,
                "stop it, and run this command again",
            ))
        };
        for unit in self.units().iter().filter(|_| has_systemd()) {
            // Each of them fails for a unit that this host does not have.
            for verb in ["disable", "stop", "reset-failed"] {
                systemctl(verb, unit);
            }
            if systemctl("is-active", unit) {
                return still_runs(unit);
            }
        }
        // Somebody may have started them by hand.
        let Ok(config) = &self.config else { return Ok(()) };
        if Client::connect(&config.admin.socket).is_ok() {
            return still_runs("the node");
        }
        let member = config.cluster.node(config.me).member().service();
        let is_taken = || TcpListener::bind(member).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
        match !has_systemd() && matches!(config.cluster.store, Store::Etcd(_)) && is_taken() {
            true => still_runs("`quorate store`"),
            false => Ok(()),
        }
    }

    /// Deletes its TAPs, rules and files.
    pub(super) fn delete(&self) -> Result<(), Failure> {
        if self.directory.exists() {
            let marker = self.directory.join(DELETING);
            File::create(&marker)
                .and_then(|file| file.sync_all())
                .map_err(at(&marker))?;
        }
        match &self.config {
            Ok(config) => tap::remove(config)?,
            Err(_) if self.directory.join(Witness::FILE).exists() => {}
            Err(_) => usual_taps(&self.machine, 0)
                .iter()
                .try_for_each(|name| tap::remove_one(name))?,
        }
        // Also those of a NIC that was only proposed, or has been removed.
        let further = (1..NICS_MAX).flat_map(|nic| usual_taps(&self.machine, nic));
        further
            .filter(|name| tap::exists(name))
            .try_for_each(|name| tap::remove_one(&name))?;
        for path in self.paths() {
            // Only root can have made such a link, to give the machine a larger disk.
            if path.parent() == Some(Path::new(STATE))
                && let Ok(target) = fs::read_link(&path)
            {
                note(format!(
                    "{} was a link: delete the machine's files in {} yourself",
                    path.display(),
                    target.display()
                ));
            }
            // Half of the settings would name no machine, and keep the host from joining one. A mount point keeps its name.
            let renamed = Path::new(SETTINGS).join(format!("{UNFINISHED}{}", self.machine));
            let is_renamed = path == self.directory && fs::rename(&path, &renamed).is_ok();
            remove(if is_renamed { &renamed } else { &path }).map_err(at(&path))?;
        }
        Ok(())
    }
}

/// Removes what interrupted commands have left, unless a command installs a machine.
fn remove_unfinished() {
    if let Some(_lock) = File::open(SETTINGS).ok().filter(|it| it.try_lock().is_ok()) {
        [SETTINGS, STATE].map(Path::new).into_iter().for_each(remove_leftovers);
    }
}

/// A mount point stays, and is empty afterwards.
fn remove(path: &Path) -> io::Result<()> {
    let removed = match path.symlink_metadata().is_ok_and(|it| it.is_dir()) {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == ErrorKind::ResourceBusy && fs::read_dir(path)?.next().is_none() => Ok(()),
        removed => removed,
    }
}
