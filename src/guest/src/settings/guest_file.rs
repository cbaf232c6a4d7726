//! The keys of `[guest]` without a cluster around them, as `quorate import` prints them and `quorate init --guest` reads them.

use std::path::Path;

use serde::Deserialize;
use toml::{Spanned, Table, Value};

use super::cluster::NICS_MAX;
use super::error::Source;
use super::guest::{self, GuestTable};
use super::{Cluster, ConfigError, SharedSettings, each_path};

#[derive(Deserialize)]
struct Headed {
    guest: Spanned<GuestTable>,
}

/// Reads any settings file, without looking at its keys. An error never quotes the file, which may hold a password.
///
/// # Errors
/// It cannot be read, or is no TOML.
pub fn read_table(file: &Path) -> Result<Table, ConfigError> {
    Source::read_named(file)?.table()
}

/// Reads and checks a file with the keys of `[guest]`, with that headline or without. The result has absolute paths.
///
/// # Errors
/// Names the file, the line and the key, and what to do.
pub fn read_guest(file: &Path) -> Result<Table, ConfigError> {
    checked(&Source::read_named(file)?)
}

/// The same for the `keys` that were found for an `image`.
///
/// # Errors
/// See [`read_guest`].
pub fn guest_keys(image: &Path, keys: &str) -> Result<Table, ConfigError> {
    checked(&Source::new(image, &format!("[guest]\n{keys}"))).map_err(|error| match error {
        ConfigError::At { file, key, what, .. } => ConfigError::Unusable {
            file,
            what: format!("{}: {what}", key.unwrap_or_default()),
            fix: "write [guest] yourself, as guests.md shows",
        },
        other => other,
    })
}

fn checked(source: &Source) -> Result<Table, ConfigError> {
    let mut whole = source.table()?;
    let (mut keys, typed) =
        match (whole.remove("guest"), whole.keys().next()) {
            (Some(_), Some(other)) => {
                let fix = match other.as_str() {
                "disk" => "write [[guest.disk]]".to_owned(),
                "cloud_init" | "screen" | "check" => format!("write [guest.{other}]"),
                _ => "move it below the headline [guest] if it is the guest's; for other settings, use the options, or \
                      `quorate config edit` later".to_owned(),
            };
                return Err(source.wrong_key(other, "is outside [guest]", fix));
            }
            (Some(Value::Table(keys)), None) => (keys, source.parse::<Headed>()?.guest),
            _ => (whole, Spanned::new(0..0, source.parse()?)),
        };
    guest::resolve(source, typed, "machine", &[const { None }; NICS_MAX])?;
    each_path(&mut keys, |path| {
        std::path::absolute(source.relative(path)).unwrap_or_default()
    });
    Ok(keys)
}

impl Cluster {
    /// Checks a `whole` cluster.toml that is not written yet.
    ///
    /// # Errors
    /// Names the key, and what to do.
    pub fn of_table(whole: &Table) -> Result<Cluster, ConfigError> {
        let source = Source::new("cluster.toml", &whole.to_string());
        super::cluster::resolve(&source, source.parse()?)
    }

    /// A cluster with one node, and a NIC for each MAC address, in which a guest with these `keys` can be judged.
    ///
    /// # Errors
    /// A key is wrong.
    pub fn around(mut keys: Table) -> Result<Cluster, ConfigError> {
        keys.remove("check"); // it depends on the networks
        let nics = keys
            .get("mac")
            .and_then(Value::as_array)
            .map_or(1, |macs| macs.len().max(1));
        let networks = "[[network]]\nmode = 'l2'\n".repeat(nics);
        let mut settings: SharedSettings =
            format!("node = [{{ name = 'a', peer = '192.0.2.1' }}]\n{networks}").parse()?;
        settings.0.insert("guest".to_owned(), keys.into());
        settings.cluster()
    }
}
