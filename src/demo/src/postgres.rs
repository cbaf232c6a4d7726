//! A PostgreSQL of the demo's own, for nodes that are far from their database: SQLite is a file, and cannot be far away.

use std::fs;
use std::io;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, User, geteuid};
use quorate_store::postgres::url::encode;
use tempfile::TempDir;

/// Enough for nine nodes that all were the sequencer lately.
const CONNECTIONS: &str = "max_connections=300";

/// The server, which may still be starting. Dropping it ends it, and removes its files.
pub(super) struct Postgres {
    server: Child,
    folder: TempDir,
}

impl Postgres {
    /// Makes a database and starts its server. Only this user and root reach its socket.
    pub(super) fn start() -> io::Result<Postgres> {
        let missing = || {
            io::Error::other(
                "it is not installed; install the Debian package postgresql, or name a database with --store",
            )
        };
        let programs = find_programs().ok_or_else(missing)?;
        // Not $TMPDIR: another user may have to get there.
        let folder = tempfile::Builder::new().prefix("quorate-demo-pg-").tempdir_in("/tmp")?;
        fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
        // It refuses to run as root. setpriv(1) also ends it when this process is killed.
        let mut privileges = vec!["--pdeathsig=QUIT".to_owned()];
        if geteuid().is_root() {
            let user = User::from_name("postgres")?.ok_or_else(missing)?;
            chown(folder.path(), Some(user.uid.as_raw()), Some(user.gid.as_raw()))?;
            let (uid, gid) = (format!("--reuid={}", user.uid), format!("--regid={}", user.gid));
            privileges.extend([uid, gid, "--clear-groups".to_owned()]);
        }
        let command = |program| {
            let mut command = Command::new("setpriv");
            command.args(&privileges).arg(programs.join(program));
            command.arg("-D").arg(folder.path().join("data"));
            command.current_dir("/").env("LC_ALL", "C").stdin(Stdio::null());
            command
        };
        let made = command("initdb")
            .args(["--username=postgres", "--auth=trust", "--no-sync"])
            .output()?;
        if !made.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&made.stderr).into_owned()));
        }
        let mut server = command("postgres");
        server
            .args(["-h", "", "-p", "5432", "-c", CONNECTIONS, "-k"])
            .arg(folder.path());
        let server = server.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Postgres { server, folder })
    }

    /// How to reach it.
    pub(super) fn url(&self) -> String {
        let folder = encode(self.folder.path().as_os_str().as_encoded_bytes());
        format!("postgresql:///postgres?host={folder}&user=postgres")
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.server.id().cast_signed()), Signal::SIGQUIT); // ended already: as wanted
        let _ = self.server.wait();
    }
}

/// The folder of PostgreSQL's programs: Debian's, newest version first, then $PATH.
#[must_use]
pub fn find_programs() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = versions.map(|version| version.path().join("bin")).collect();
    found.sort_by_key(|path| std::cmp::Reverse(version_of(path)));
    found.extend(std::env::var_os("PATH").iter().flat_map(std::env::split_paths));
    let complete = |folder: &PathBuf| {
        ["initdb", "postgres", "psql"]
            .iter()
            .all(|name| folder.join(name).exists())
    };
    found.into_iter().find(complete)
}

fn version_of(programs: &Path) -> Option<u32> {
    programs.parent()?.file_name()?.to_str()?.parse().ok()
}
