//! Installs a node: `quorate init` on the first host of a machine, `quorate join` on the others.
//!
//! ```text
//!   /etc/quorate/NAME/        cluster.toml, node.toml   root and the service's group may read them
//!                     secrets/ cluster.key, node.key, certificates  only root; systemd hands them to the service
//!                     root.key, root.pub   only root may read the former, also in the services
//!   /var/lib/quorate/NAME/    the node's own
//!   /var/lib/quorate/NAME.guest/  the files the guest is made from: only root may write them
//! ```
//! An [`Invitation`] carries the settings and secrets to the next host, and the database carries the guest's files
//! ([`files`]): nobody copies anything by hand.

pub mod files;
mod invitation;
mod resolvers;
mod settings;

pub(crate) use invitation::{Invitation, InvitationError, Invited, Secret};
pub(crate) use quorate_guest::settings::each_path;
pub use quorate_host::rights::USER;
pub(crate) use resolvers::name_servers;
pub use settings::interfaces;
pub(crate) use settings::moved_guest;
pub(crate) use settings::network_keys;
pub(crate) use settings::{MachineSpec, NODE_KEY, NetworkSpec, NewNode};

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, fchown, lchown};
use std::path::{Path, PathBuf};

use nix::unistd::User;
use quorate_guest::files::{disks, progress, unpacked};
use quorate_guest::settings::{Config, ConfigError, Disk, Files, LoggedSettings, ROOT_KEY, ROOT_PUB, Witness};
use quorate_host::private;
use quorate_node::node::log_id;
use quorate_recorder::site::Site;
use toml::Table;

use crate::{Exit, Failure};
use files::GuestFile;

/// Settings of each machine.
pub const SETTINGS: &str = "/etc/quorate";
/// Files of each machine.
pub const STATE: &str = "/var/lib/quorate";

/// How the names of files and folders begin that do not count yet, or not any more.
pub(crate) const UNFINISHED: &str = quorate_host::durable::UNFINISHED;
/// This file lies beside the settings until `quorate restore` is complete.
pub(crate) const RESTORING: &str = "restoring";

/// Where the files are that a machine's guest is made from.
#[must_use]
pub fn guest_folder(machine: &str) -> PathBuf {
    // No machine has a dot in its name.
    Path::new(STATE).join(format!("{machine}.guest"))
}

/// What to do on a host that has no part in `machine` any more.
pub fn clear_host(machine: &str) -> String {
    format!("clear this host with `quorate leave --machine {machine}`")
}

/// What to do on a witness that is not needed any more.
pub fn retire_witness(machine: &str) -> String {
    format!("run `quorate leave --force --machine {machine}`")
}

/// Fails with `exit` while `quorate restore` has yet to write the machine whose settings are in `file`: a node would begin a new one.
/// A node that has followed a log goes on, whatever the command has left.
pub fn check_restored(file: &Path, config: &Config, exit: Exit) -> Result<(), Failure> {
    let machine = &config.cluster.machine;
    if !file.with_file_name(RESTORING).exists() || log_id::file(&config.state_dir, machine).exists() {
        return Ok(());
    }
    let fix =
        format!("wait for `quorate restore`, or run it again if it has ended; `quorate destroy {machine}` gives it up");
    Err(Failure::new(
        exit,
        format!("the restore of {machine} is unfinished"),
        fix,
    ))
}

/// Why nothing was installed.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// There is such a machine.
    #[error("{}: this host already has a machine with this name", .0.display())]
    Exists(PathBuf),
    /// Another `quorate init` or `join` runs.
    #[error("another command is setting a machine up on this host")]
    Busy,
    /// The package was not installed.
    #[error("this host has no user {USER}")]
    NoUser,
    /// A file.
    #[error("{}: {error}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
    /// Who wrote the invitation wants something else.
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    /// The settings cannot work.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The database.
    #[error(transparent)]
    Log(#[from] quorate_protocol::log::LogError),
    /// What the database has is not what was sent there.
    #[error("{0}")]
    Files(String),
}

/// Settings that are written but not yet active. If this value is dropped, they are removed.
#[derive(Debug)]
pub struct Prepared {
    staged: Staged,
    /// As the node will read them.
    pub config: Config,
}

/// The files of a node's or a witness's settings, in a directory that does not count yet.
#[derive(Debug)]
pub(crate) struct Staged {
    folder: tempfile::TempDir,
    /// Nobody else prepares anything meanwhile.
    _lock: File,
    machine: String,
    user: User,
    /// They take the place of the settings of a witness, which becomes a node.
    replaces_witness: bool,
}

impl Staged {
    /// Writes `texts` under their names, and the secrets of `invitation`.
    fn new(invitation: &Invitation, texts: &[(&str, &str)]) -> Result<Staged, InstallError> {
        let machine = invitation.machine.clone();
        let there = Path::new(SETTINGS).join(&machine);
        let replaces_witness = is_for_witness(invitation, &there);
        if !is_free_for(invitation) {
            return Err(InstallError::Exists(there));
        }
        let user = User::from_name(USER).ok().flatten().ok_or(InstallError::NoUser)?;
        create_top(SETTINGS)?;
        let lock = File::open(SETTINGS).map_err(at(Path::new(SETTINGS)))?;
        lock.try_lock().map_err(|_| InstallError::Busy)?;
        [SETTINGS, STATE].map(Path::new).into_iter().for_each(remove_leftovers);
        let state_dir = Path::new(STATE).join(&machine);
        LoggedSettings::at(&state_dir, &machine)
            .forget()
            .map_err(at(&state_dir))?;
        let folder = tempfile::Builder::new().prefix(UNFINISHED).tempdir_in(SETTINGS);
        let folder = folder.map_err(at(Path::new(SETTINGS)))?;
        let (root, group) = (folder.path(), Some(user.gid.as_raw()));
        chown(root, None, group).map_err(at(root))?;
        fs::set_permissions(root, PermissionsExt::from_mode(0o750)).map_err(at(root))?;
        for (name, text) in texts {
            let path = root.join(name);
            write(&path, text.as_bytes(), 0o640)?;
            chown(&path, None, group).map_err(at(&path))?;
        }
        let secrets = root.join("secrets");
        private::directory(&secrets).map_err(at(&secrets))?;
        for (name, bytes) in &invitation.secrets {
            write(&secret_file(root, name), bytes, 0o600)?;
        }
        if root.join(ROOT_KEY).exists() {
            let path = root.join(ROOT_PUB);
            write(
                &path,
                Files::read(&root.join("node.toml"))?.root_pub()?.as_bytes(),
                0o640,
            )?;
            chown(&path, None, group).map_err(at(&path))?;
        }
        Ok(Staged {
            folder,
            _lock: lock,
            machine,
            user,
            replaces_witness,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    /// See [`Prepared::finish`].
    pub(crate) fn finish(self) -> Result<PathBuf, InstallError> {
        let to = Path::new(SETTINGS).join(&self.machine);
        if self.replaces_witness {
            return replace_contents(self.path(), &to).map_err(at(&to)).map(|()| to);
        }
        fs::rename(self.folder.path(), &to).map_err(at(&to))?;
        let _ = self.folder.keep(); // there is nothing left to remove
        Ok(to)
    }
}

/// Gives the directory `to` of a witness the contents of `from`, which are those of a node.
///
/// ZFS before 2.2 cannot exchange two directories. So the files move one by one, and the host stays a witness until it has node.toml.
fn replace_contents(from: &Path, to: &Path) -> io::Result<()> {
    let names = |directory: &Path| {
        fs::read_dir(directory)?
            .map(|it| Ok(it?.file_name()))
            .collect::<io::Result<Vec<_>>>()
    };
    let mut new = names(from)?;
    new.sort_by_key(|name| name == "node.toml");
    for name in &new {
        File::open(to)?.sync_all()?;
        match to.join(name) {
            inner if inner.is_dir() => replace_contents(&from.join(name), &inner)?,
            file => fs::rename(from.join(name), file)?,
        }
    }
    File::open(to)?.sync_all()?;
    for former in names(to)?
        .iter()
        .filter(|name| !new.contains(name))
        .map(|name| to.join(name))
    {
        fs::remove_file(&former).or_else(|_| fs::remove_dir_all(&former))?;
    }
    Ok(())
}

/// Whether this host has no part in the machine of `invitation`, or is the witness that becomes its node.
pub(crate) fn is_free_for(invitation: &Invitation) -> bool {
    let directory = Path::new(SETTINGS).join(&invitation.machine);
    !directory.exists() || is_for_witness(invitation, &directory)
}

/// This host's node or witness, if it has the name and all keys of `invitation`.
pub(crate) fn installed_by(invitation: &Invitation) -> Option<Site> {
    let directory = Path::new(SETTINGS).join(&invitation.machine);
    let has = |(name, bytes): &Secret| fs::read(secret_file(&directory, name)).is_ok_and(|found| found == *bytes);
    let site = Site::load(&directory.join("node.toml")).ok()?;
    (site.host == invitation.node && invitation.secrets.iter().all(has)).then_some(site)
}

/// Where the settings in `directory` have the secret called `name`.
fn secret_file(directory: &Path, name: &str) -> PathBuf {
    match name {
        ROOT_KEY => directory.join(name),
        _ => directory.join("secrets").join(name),
    }
}

/// Whether `directory` has the settings of a witness with the name and the store of this `invitation`.
fn is_for_witness(invitation: &Invitation, directory: &Path) -> bool {
    let witness = Witness::load(&directory.join(Witness::FILE))
        .ok()
        .filter(|it| it.name == invitation.node);
    let key = witness.and_then(|it| fs::read(it.store.key_file).ok());
    key.is_some_and(|key| invitation.secrets.iter().any(|it| it.1 == key))
}

/// Writes the settings of a witness's invitation.
pub(crate) fn stage_witness(invitation: &Invitation) -> Result<(Staged, Witness), InstallError> {
    let staged = Staged::new(invitation, &[(Witness::FILE, &invitation.cluster)])?;
    let witness = Witness::load(&staged.folder.path().join(Witness::FILE))?;
    if witness.name != invitation.node || witness.machine != invitation.machine {
        return Err(InvitationError::OTHER_NAMES.into());
    }
    Ok((staged, witness))
}

impl Prepared {
    /// Writes the settings of an invitation.
    ///
    /// # Errors
    /// The machine is here already, a file cannot be written, or the settings cannot work.
    pub fn new(invitation: &Invitation) -> Result<Prepared, InstallError> {
        let machine = invitation.machine.clone();
        let names = (invitation.node.as_str(), invitation.from.as_str());
        let node_toml = |uplinks: &[String]| settings::node_toml_for(&invitation.cluster, &machine, names, uplinks);
        let node = node_toml(&[]);
        let staged = Staged::new(
            invitation,
            &[("cluster.toml", &invitation.cluster), ("node.toml", &node)],
        )?;
        let root = staged.folder.path();
        let file = root.join("node.toml");
        let uplinks = quorate_node::lan::uplinks(&Config::at_start(&file)?);
        let watching = node_toml(&uplinks);
        fs::write(&file, watching)
            .and_then(|()| File::open(&file)?.sync_all())
            .map_err(at(&file))?;
        let config = Config::at_start(&file)?;
        // Both became names of files, and lines of settings.
        if config.node != invitation.node || config.cluster.machine != machine {
            return Err(InvitationError::OTHER_NAMES.into());
        }
        Ok(Prepared { staged, config })
    }

    /// systemd would do that, too, but the node may be started without it.
    fn create_state_dir(&self) -> Result<&Path, InstallError> {
        let (state_dir, user) = (&self.config.state_dir, &self.staged.user);
        create_top(STATE)?;
        fs::create_dir_all(state_dir).map_err(at(state_dir))?;
        chown(state_dir, Some(user.uid.as_raw()), Some(user.gid.as_raw())).map_err(at(state_dir))?;
        fs::set_permissions(state_dir, PermissionsExt::from_mode(0o750)).map_err(at(state_dir))?;
        Ok(state_dir)
    }

    /// Makes this host's member begin the built-in store when it starts.
    pub(crate) fn found_store(&self) -> Result<(), InstallError> {
        let file = quorate_store::member::found_file(self.create_state_dir()?, &self.staged.machine);
        write_state(&file, &[])
    }

    pub(crate) fn replaces_witness(&self) -> bool {
        self.staged.replaces_witness
    }

    /// Where the settings are until they are active.
    pub(crate) fn path(&self) -> &Path {
        self.staged.path()
    }

    /// Where node.toml is until the settings are active.
    pub fn node_file(&self) -> PathBuf {
        self.staged.folder.path().join("node.toml")
    }

    /// Puts a file that only root may read beside the settings.
    pub(crate) fn add_private(&self, name: &str, bytes: &[u8]) -> Result<(), InstallError> {
        write(&self.staged.folder.path().join(name), bytes, 0o600)
    }

    /// Creates the folder for the guest's files. root writes only into folders that only root can change: otherwise the
    /// service's user could redirect the writes.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn guest_folder(&self) -> Result<PathBuf, InstallError> {
        let folder = guest_folder(&self.staged.machine);
        // Those of an earlier machine would take the new files for damage.
        let _ = fs::remove_dir_all(quorate_store::checked::directory(
            &self.config.state_dir,
            &self.staged.machine,
        ));
        create_top(STATE)?;
        fs::create_dir_all(&folder).map_err(at(&folder))?;
        self.share(&folder, 0o750)?;
        Ok(folder)
    }

    /// Lets the service read a file.
    ///
    /// # Errors
    /// It is not there.
    pub fn share(&self, path: &Path, mode: u32) -> Result<(), InstallError> {
        chown(path, None, Some(self.staged.user.gid.as_raw())).map_err(at(path))?;
        fs::set_permissions(path, PermissionsExt::from_mode(mode)).map_err(at(path))
    }

    /// Activates the settings. Returns their folder.
    ///
    /// # Errors
    /// The same machine was created by somebody else in the meantime.
    pub fn finish(self) -> Result<PathBuf, InstallError> {
        self.create_state_dir()?;
        self.staged.finish()
    }
}

/// Copies the guest's files to where its nodes look for them. Holes stay holes, and compressed disks are unpacked.
///
/// # Errors
/// One cannot be read or written.
pub(crate) fn copy_guest(prepared: &Prepared, files: &[(PathBuf, String)]) -> Result<Vec<GuestFile>, InstallError> {
    let folder = prepared.guest_folder()?;
    remove_leftovers(&folder);
    let copy = |(from, name): &(PathBuf, String)| {
        let path = folder.join(name);
        let unpacks = |disk: &Disk| !disk.raw && (disk.image == path || disk.backing.contains(&path));
        let contents: &dyn diskimage::Contents = match prepared.config.cluster.guest.disks.iter().any(unpacks) {
            true => &unpacked::file(from, &folder)?,
            false => &disks::file(from)?,
        };
        // The source may be this very file, of a machine that had the same name.
        let copy = tempfile::Builder::new()
            .prefix(UNFINISHED)
            .tempfile_in(&folder)
            .map_err(at(&folder))?;
        let copied = diskimage::copy(contents, copy.as_file(), progress::begin("copying", from));
        copied
            .and_then(|()| copy.persist(&path)?.sync_all())
            .map_err(at(&path))?;
        prepared.share(&path, 0o640)?;
        GuestFile::read(&path).map_err(at(&path))
    };
    files.iter().map(copy).collect()
}

/// Removes what an interrupted command left: keys, or a part of an image.
pub(crate) fn remove_leftovers(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(UNFINISHED) {
            let _ = fs::remove_dir_all(entry.path()).or_else(|_| fs::remove_file(entry.path())); // somebody else was faster
        }
    }
}

/// The cluster's settings as they are written, and their file, which is `node_file` or one that it names.
pub(crate) fn cluster_table(node_file: &Path) -> Result<(PathBuf, Table), InstallError> {
    let files = Files::read(node_file)?;
    Ok((files.cluster_file().to_owned(), files.table))
}

fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), InstallError> {
    let write = |mut file: File| {
        file.set_permissions(PermissionsExt::from_mode(mode))?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    private::file(path).and_then(write).map_err(at(path))
}

/// Creates the directory of all machines' settings or files, as the package does. The services must get through it.
fn create_top(path: &str) -> Result<(), InstallError> {
    match fs::create_dir(path).and_then(|()| fs::set_permissions(path, PermissionsExt::from_mode(0o755))) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.map_err(at(Path::new(path))),
    }
}

pub fn at(path: &Path) -> impl FnOnce(io::Error) -> InstallError {
    let path = path.to_owned();
    move |error| InstallError::File { path, error }
}

/// Replaces a file in a node's `state_dir` by one that belongs to the owner of that. It follows no link: the directory is the service's.
pub(crate) fn write_state(path: &Path, bytes: &[u8]) -> Result<(), InstallError> {
    let owner = path.with_file_name(".").metadata().map_err(at(path))?;
    let _ = fs::remove_file(path); // there is one only after an interrupted attempt
    write(path, bytes, 0o600)?;
    lchown(path, Some(owner.uid()), Some(owner.gid())).map_err(at(path))
}

/// Writes all of `text` or nothing, with the owner and mode of the file `like`.
pub(crate) fn replace_file(file: &Path, text: &str, like: &Path) -> Result<(), InstallError> {
    let make_alike = |new: &fs::File| {
        let like = like.metadata()?;
        fchown(new, Some(like.uid()), Some(like.gid()))?;
        new.set_permissions(like.permissions())
    };
    remove_leftovers(&file.with_file_name("."));
    quorate_host::durable::replace(file, text.as_bytes(), make_alike).map_err(at(file))
}

/// The files called `name` of all machines on this host.
pub fn of_machines(name: &str) -> Vec<PathBuf> {
    let machines = fs::read_dir(SETTINGS).into_iter().flatten().flatten();
    let finished = machines.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    let mut files: Vec<PathBuf> = finished.map(|entry| entry.path().join(name)).collect();
    files.retain(|file| file.exists());
    files.sort_unstable();
    files
}

/// Those of all nodes and witnesses on this host.
pub fn all_settings() -> Vec<PathBuf> {
    let own = Some(Path::new(SETTINGS).join("node.toml")).filter(|file| file.exists());
    own.into_iter()
        .chain(of_machines("node.toml"))
        .chain(of_machines(Witness::FILE))
        .collect()
}

/// Fails for a user who may not look.
pub fn has_no_machine() -> Result<bool, Failure> {
    if !all_settings().is_empty() {
        return Ok(false);
    }
    refuse_hidden(Path::new(SETTINGS)).map(|()| true)
}

/// Fails if `settings`, or a directory in it, may have a machine that this user cannot see.
fn refuse_hidden(settings: &Path) -> Result<(), Failure> {
    let refuse = |path: &Path, error: io::Error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Ok(()),
        _ => Err(Failure::of_file(&error, format!("{}: {error}", path.display()))),
    };
    let entries = match fs::read_dir(settings) {
        Ok(entries) => entries,
        Err(error) => return refuse(settings, error),
    };
    entries.flatten().try_for_each(|entry| {
        let file = entry.path().join("node.toml");
        fs::metadata(&file).map_or_else(|error| refuse(&file, error), |_| Ok(()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_cannot_be_entered_may_have_a_machine() {
        let settings = tempfile::tempdir().unwrap();
        let settings = settings.path();
        fs::create_dir(settings.join("empty")).unwrap();
        fs::write(settings.join("notes"), "").unwrap();
        refuse_hidden(settings).unwrap();
        refuse_hidden(&settings.join("missing")).unwrap();
        // Even root cannot enter a link to itself.
        std::os::unix::fs::symlink("door", settings.join("door")).unwrap();
        let failure = refuse_hidden(settings).unwrap_err();
        assert!(failure.what().contains("door/node.toml"), "{failure}");
    }

    #[test]
    fn a_witness_stays_one_until_it_has_all_files_of_a_node() {
        let (new, present) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (new, present) = (new.path(), present.path());
        let fill = |directory: &Path, names: &[&str]| {
            fs::create_dir_all(directory.join("secrets")).unwrap();
            names
                .iter()
                .for_each(|name| fs::write(directory.join(name), name).unwrap());
        };
        let of_node = ["node.toml", "cluster.toml", "secrets/store.key", "secrets/node.key"];
        // No file can take the place of a directory.
        fill(present, &[Witness::FILE, "secrets/store.key", "secrets/former.key"]);
        fs::create_dir(present.join("secrets/node.key")).unwrap();
        fill(new, &of_node);
        replace_contents(new, present).unwrap_err();
        assert!(Witness::file_for(&present.join("node.toml")).is_some() && present.join("secrets/store.key").exists());

        fs::remove_dir(present.join("secrets/node.key")).unwrap();
        fill(new, &of_node);
        replace_contents(new, present).unwrap();
        assert!(of_node.iter().all(|name| present.join(name).is_file()));
        assert!(!present.join(Witness::FILE).exists() && !present.join("secrets/former.key").exists());
    }
}
