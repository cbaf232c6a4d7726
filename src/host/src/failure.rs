//! How the program ends: codes of sysexits.h, and failures in one or two lines.

use std::fmt;
use std::io;
use std::process::{ExitCode, ExitStatus};

use quorate_protocol::log::LogError;

const UNCHANGED: &str = "nothing was changed: ";

/// Exit codes. The service's unit does not restart after 64, 65, 70, 77 and 78: trying again does not help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// All went well.
    Done = 0,
    /// The command line is wrong (`EX_USAGE`).
    Usage = 64,
    /// Data is damaged or of another kind: the log, the firmware (`EX_DATAERR`).
    Data = 65,
    /// The database is not available or refuses (`EX_UNAVAILABLE`).
    Database = 69,
    /// This node computed something else than the others, or an invariant broke (`EX_SOFTWARE`).
    Divergence = 70,
    /// Not now: the node is not running, or another one is (`EX_TEMPFAIL`).
    Temporary = 75,
    /// A permission is missing (`EX_NOPERM`).
    Permission = 77,
    /// The settings are wrong (`EX_CONFIG`).
    Config = 78,
    /// Ended by Ctrl-C or another signal, as shells count it (128 + SIGINT).
    Interrupted = 130,
}

impl Exit {
    /// How a process of this program ended; a crash is an invariant that broke.
    #[must_use]
    pub fn of(status: ExitStatus) -> Exit {
        use Exit::{Config, Data, Database, Divergence, Done, Interrupted, Permission, Temporary, Usage};
        let all = [
            Done,
            Usage,
            Data,
            Database,
            Divergence,
            Temporary,
            Permission,
            Config,
            Interrupted,
        ];
        let known = all.into_iter().find(|&exit| status.code() == Some(exit as i32));
        known.unwrap_or(Divergence)
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

/// Why a command did not do what it should. `Display`: what and where on the first line, what to do on the second.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// How the program ends.
    pub exit: Exit,
    what: String,
    fix: String,
}

impl Failure {
    /// A failure: what went wrong and where, and what to do about it (empty: nothing to add).
    #[must_use]
    pub fn new(exit: Exit, what: impl Into<String>, fix: impl Into<String>) -> Failure {
        Failure {
            exit,
            what: what.into(),
            fix: fix.into(),
        }
    }

    /// What went wrong.
    #[must_use]
    pub fn what(&self) -> &str {
        &self.what
    }

    /// What to do about it.
    #[must_use]
    pub fn fix(&self) -> &str {
        &self.fix
    }

    /// A failure that another process of the program has told already: nothing is printed.
    #[must_use]
    pub fn told(exit: Exit) -> Failure {
        Failure::new(exit, "", "")
    }

    /// Whether there is nothing left to print.
    #[must_use]
    pub fn is_told(&self) -> bool {
        self.what.is_empty()
    }

    /// Something that a command has refused.
    pub fn unchanged(exit: Exit, why: impl fmt::Display, fix: impl Into<String>) -> Failure {
        Failure::new(exit, format!("{UNCHANGED}{why}"), fix)
    }

    /// The same failure in a command that has `done` something before.
    pub fn after(self, done: &str) -> Failure {
        let what = format!("{done}: {}", self.what.trim_start_matches(UNCHANGED));
        Failure { what, ..self }
    }

    /// A failure of the operating system: 77 if a permission is missing, 75 otherwise.
    #[must_use]
    pub fn io(error: &io::Error, what: impl Into<String>, fix: impl Into<String>) -> Failure {
        let denied = error.kind() == io::ErrorKind::PermissionDenied;
        Failure::new(if denied { Exit::Permission } else { Exit::Temporary }, what, fix)
    }

    /// The same for a file that root may read and write.
    pub fn of_file(error: &io::Error, what: impl Into<String>) -> Failure {
        let fix = match error.kind() {
            io::ErrorKind::PermissionDenied => "run it as root",
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free some space there, and run it again",
            _ => "check this path, and run it again",
        };
        Failure::io(error, what, fix)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "quorate: {}", self.what)?;
        if !self.fix.is_empty() {
            write!(f, "\n  {}", self.fix)?;
        }
        Ok(())
    }
}

impl From<LogError> for Failure {
    fn from(error: LogError) -> Failure {
        let (exit, fix) = match &error {
            LogError::Trimmed { .. } => (
                Exit::Temporary,
                "start the node again: it then loads the newest checkpoint",
            ),
            LogError::Unavailable(_) => (
                Exit::Database,
                "with the built-in store, run `quorate check`; otherwise check that the database is running and reachable from this host",
            ),
            LogError::Schema(_) | LogError::OtherTables(_) => (
                Exit::Config,
                "run `quorate db migrate` with the program's newest version; add `--store URL` for another store than that of the settings",
            ),
            LogError::Url(_) => (
                Exit::Config,
                "docs/how-to/database.md describes the store's URL and the files that the URL names",
            ),
            LogError::Machine(_) => (
                Exit::Config,
                "check the machine's name; the first `quorate run` creates a new machine",
            ),
            LogError::Refused(_) | LogError::NoDatabase(_) => (Exit::Database, "correct the cause named above"),
            LogError::Damaged { .. } => (Exit::Data, "run `quorate log verify` to find the first damaged entry"),
        };
        Failure::new(exit, error.to_string(), fix)
    }
}
