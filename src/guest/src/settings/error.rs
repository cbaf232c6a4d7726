//! Errors in the settings files, with their position: file, line, column, key.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use toml::de::{DeTable, Deserializer};
use toml::{Spanned, Table};

use super::spelling::{SpellingError, respell};

/// Why the settings cannot be used. `Display` shows the position and the problem; [`ConfigError::fix`] shows the solution.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file cannot be read.
    #[error("{}: {error}", file.display())]
    Read {
        /// Which.
        file: PathBuf,
        /// Why.
        error: io::Error,
        /// What to do.
        fix: &'static str,
    },
    /// A value is wrong.
    #[error("{}:{line}:{column}: {}{what}", file.display(), key.as_ref().map(|key| format!("{key}: ")).unwrap_or_default())]
    At {
        /// In this file.
        file: PathBuf,
        /// Line, from 1.
        line: usize,
        /// Column in characters, from 1.
        column: usize,
        /// Path of the key, as in `network.forward`; `None` where the file is no TOML.
        key: Option<String>,
        /// What is wrong.
        what: String,
        /// What to do.
        fix: String,
    },
    /// The cause of this error is a host's name, which a name server may know later.
    #[error(transparent)]
    Unresolved(Box<ConfigError>),
    /// The cluster's key file is there but of no use.
    #[error("{}: {what}", file.display())]
    Key {
        /// Which.
        file: PathBuf,
        /// What is wrong.
        what: String,
        /// What to do.
        fix: &'static str,
    },
    /// A file is not the one the settings name.
    #[error("{}: its BLAKE3 is {found}, the settings say {expected}", file.display())]
    OtherFile {
        /// Which.
        file: PathBuf,
        /// Hash in the settings.
        expected: String,
        /// Hash of the file.
        found: String,
    },
    /// A file of the guest is there but of no use.
    #[error("{}: {what}", file.display())]
    Unusable {
        /// Which.
        file: PathBuf,
        /// What is wrong.
        what: String,
        /// What to do.
        fix: &'static str,
    },
    /// The settings do not have what the guest in the log needs.
    #[error("{what}")]
    Misfit {
        /// What is wrong.
        what: String,
        /// What to do.
        fix: &'static str,
    },
    /// The log was begun with other settings than these.
    #[error("the log was created with different settings: digest {genesis} in the log, {here} on this host")]
    Differs {
        /// Digest in the genesis entry, in hex.
        genesis: String,
        /// Digest of this node's settings, in hex.
        here: String,
    },
}

impl ConfigError {
    /// What the operator should do.
    #[must_use]
    pub fn fix(&self) -> &str {
        match self {
            ConfigError::Read { fix, .. } | ConfigError::Key { fix, .. } | ConfigError::Unusable { fix, .. } => fix,
            ConfigError::OtherFile { .. } => "copy the right file to this host, or correct the hash on all of them",
            ConfigError::At { fix, .. } => fix,
            ConfigError::Unresolved(error) => error.fix(),
            ConfigError::Misfit { fix, .. } => fix,
            ConfigError::Differs { .. } => {
                "restore the old settings and files: they cannot change after the machine's first start. \
                 `quorate check-config` on a running node shows them"
            }
        }
    }

    /// Whether the cause is a host's name, which a name server may know later.
    #[must_use]
    pub(crate) fn is_unresolved(&self) -> bool {
        matches!(self, ConfigError::Unresolved(_))
    }

    /// Whether the cause is a missing permission.
    #[must_use]
    pub fn is_permission(&self) -> bool {
        matches!(self, ConfigError::Read { error, .. } if error.kind() == io::ErrorKind::PermissionDenied)
    }
}

/// A settings file in memory.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) path: PathBuf,
    text: String,
    /// Where the file's own text begins.
    begins_at: usize,
    /// The text is not that of the file alone, but has the log's settings.
    is_logged: bool,
    /// Where this host keeps the files that the settings name by their hash.
    pub(super) fetched: PathBuf,
}

impl Source {
    pub(super) fn read(path: &Path) -> Result<Source, ConfigError> {
        Source::read_or(
            path,
            "name the machine with --machine, or its node.toml with --config; `quorate init` and `quorate join` create them",
        )
    }

    /// The same for a file that is an argument of the command.
    pub(super) fn read_named(path: &Path) -> Result<Source, ConfigError> {
        Source::read_or(path, "name a readable settings file")
    }

    fn read_or(path: &Path, fix: &'static str) -> Result<Source, ConfigError> {
        let text = quorate_host::text::read(path).map_err(|error| ConfigError::Read {
            file: path.to_owned(),
            fix: match error.kind() {
                io::ErrorKind::InvalidData | io::ErrorKind::FileTooLarge => {
                    "name a settings file in TOML, saved as UTF-8"
                }
                _ => fix,
            },
            error,
        })?;
        Ok(Source::new(path, &text))
    }

    pub(super) fn new(path: impl Into<PathBuf>, text: &str) -> Source {
        Source {
            path: path.into(),
            text: text.to_owned(),
            begins_at: 0,
            is_logged: false,
            fetched: PathBuf::new(),
        }
    }

    /// `text` in the place of this file's.
    pub(super) fn revised(&self, text: String) -> Source {
        let is_logged = true;
        Source {
            text,
            is_logged,
            ..self.clone()
        }
    }

    /// The same behind these `lines`, which positions do not count.
    pub(super) fn after(self, lines: &str) -> Source {
        Source {
            text: format!("{lines}{}", self.text),
            begins_at: lines.len(),
            ..self
        }
    }

    /// Its values as they are written.
    pub(super) fn table(&self) -> Result<Table, ConfigError> {
        toml::from_str(&self.text).map_err(|error| self.refusal(error))
    }

    /// Its values, however they are spelled.
    pub(super) fn parse<T: DeserializeOwned>(&self) -> Result<T, ConfigError> {
        let mut table = DeTable::parse(&self.text).map_err(|error| self.refusal(error))?;
        respell("", table.get_mut()).map_err(|(span, key, why)| {
            let error = self.error(span, Some(key), why.to_string(), "correct the value".to_owned());
            match why {
                SpellingError::Unresolved(_) => ConfigError::Unresolved(Box::new(error)),
                SpellingError::Wrong(_) => error,
            }
        })?;
        T::deserialize(Deserializer::from(table)).map_err(|error| self.refusal(error))
    }

    /// An error at a key of the outermost table.
    pub(super) fn wrong_key(&self, key: &str, what: &str, fix: String) -> ConfigError {
        let span = DeTable::parse(&self.text)
            .ok()
            .and_then(|table| Some(table.get_ref().get(key)?.span()));
        self.error(span.unwrap_or_default(), Some(key.to_owned()), what.to_owned(), fix)
    }

    fn refusal(&self, mut error: toml::de::Error) -> ConfigError {
        let span = error.span().unwrap_or(0..0);
        let what = error.message().trim_end().replace('\n', "; ");
        let fix = if what.starts_with("unknown field") {
            "correct the name, or remove it; a key belongs to the last [headline] above it"
        } else if what == "invalid type: map, expected a sequence" {
            "write this table's headline in double brackets, as in [[guest.disk]]"
        } else if what.starts_with("unknown variant") {
            "correct the name, or remove it"
        } else if what.contains("unicode value") || what.contains("escape") {
            "put a value with backslashes in single quotes"
        } else if what.starts_with("missing field") {
            "add the missing key to this table"
        } else {
            "correct the value"
        };
        // Without its input the error ends with "in `path.of.the.key`": the only way to learn the path.
        error.set_input(None);
        let shown = error.to_string();
        let key = shown
            .rsplit_once("\nin `")
            .map(|(_, key)| key.trim_end().trim_end_matches('`').to_owned());
        self.error(span, key, what, fix.to_owned())
    }

    /// An error at a value.
    pub(super) fn wrong<T>(
        &self,
        at: &Spanned<T>,
        key: &str,
        what: impl Into<String>,
        fix: impl Into<String>,
    ) -> ConfigError {
        self.error(at.span(), Some(key.to_owned()), what.into(), fix.into())
    }

    fn error(&self, span: Range<usize>, key: Option<String>, what: String, fix: String) -> ConfigError {
        if self.is_logged {
            let key = key.map(|key| format!("{key}: ")).unwrap_or_default();
            let what = format!(
                "the cluster's settings, with those of {}: {key}{what}; {fix}",
                self.path.display()
            );
            let fix = "`quorate config show` prints the settings in force";
            return ConfigError::Misfit { what, fix };
        }
        let mut start = span.start.min(self.text.len());
        while !self.text.is_char_boundary(start) {
            start -= 1;
        }
        let before = &self.text[self.begins_at.min(start)..start];
        let line = before.matches('\n').count() + 1;
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        ConfigError::At {
            file: self.path.clone(),
            line,
            column,
            key,
            what,
            fix,
        }
    }

    /// `path` as this file means it: relative to the file.
    pub(super) fn relative(&self, path: &Path) -> PathBuf {
        if let Some(hash) = super::shared::hash_in(path) {
            return self.fetched.join(hash);
        }
        let path = super::paths::of_text(path);
        match self.path.parent() {
            Some(folder) => folder.join(path),
            None => path,
        }
    }

    /// The same for a secret. As a service of systemd the node may have got it as a credential (systemd.exec(5), `LoadCredential=`),
    /// whose name is the path with `_` for `/`, and may not read the file itself.
    pub(super) fn secret(&self, path: &Path) -> PathBuf {
        let name = path.to_string_lossy().replace('/', "_");
        let credential = std::env::var_os("CREDENTIALS_DIRECTORY").map(|folder| PathBuf::from(folder).join(name));
        credential
            .filter(|file| file.exists())
            .unwrap_or_else(|| self.relative(path))
    }
}
