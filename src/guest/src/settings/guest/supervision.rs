//! The keys of `[guest]` that say how its power, its wall clock and its service are looked after.

use std::fmt;
use std::net::Ipv4Addr;

use machine::{Capability, HardwareVersion};
use serde::ser::{SerializeMap, Serializer};
use serde::{Deserialize, Serialize};
use toml::{Spanned, Table};

use super::GuestTable;
use crate::settings::error::Source;
use crate::settings::values::Bounded;
use crate::settings::{ConfigError, Network};

/// The request must fit into one TCP segment.
const PATH_BYTES_MAX: usize = 256;

/// They are part of the device configuration, so all nodes change them at one entry. Variants are only added, and at the end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Supervision {
    /// What follows when the guest turns itself off.
    pub on_power_off: OnPowerOff,
    /// What follows a pause of the log.
    pub catch_up: CatchUp,
    /// What is done about a wrong clock in the guest.
    pub wall_clock: WallClock,
    /// `[guest.check]`.
    pub check: Option<Check>,
}

/// See [`Supervision::on_power_off`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnPowerOff {
    /// Only an operator starts the guest.
    #[default]
    StayOff,
    /// The guest also starts when the hosts have been down.
    StartAfterOutage,
    /// The guest starts again after some seconds.
    Restart,
}

/// See [`Supervision::catch_up`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CatchUp {
    /// The guest's timers make up for five seconds at most, and run a tenth faster.
    #[default]
    Gentle,
    /// They make up for ten minutes, and run twice as fast.
    Fast,
}

/// See [`Supervision::wall_clock`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WallClock {
    /// The agent sets the clock after a pause, and a wrong clock is reported.
    #[default]
    Set,
    /// Neither happens.
    Ignore,
}

/// The check of the guest's service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// `None`: the agent is asked.
    pub connection: Option<Connection>,
    /// The guest is reset when its service has not answered for so long.
    pub reset_after_s: Option<u32>,
}

/// The TCP connection of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connection {
    /// The guest's own port.
    pub port: u16,
    /// What is requested by HTTP; `None`: nothing is sent.
    pub path: Option<String>,
    /// Through which the connection goes.
    pub nic: u8,
    /// The guest's address and the check's; `None`: the translation's guest and gateway.
    pub addresses: Option<(Ipv4Addr, Ipv4Addr)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Kind {
    Tcp,
    Http,
    Agent,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CheckTable {
    #[serde(rename = "type")]
    kind: Kind,
    port: Option<Bounded<1, 65_535>>,
    path: Option<String>,
    nic: Option<Bounded<0, 255>>,
    address: Option<Ipv4Addr>,
    from: Option<Ipv4Addr>,
    reset_after_s: Option<Bounded<{ Check::DOWN_AFTER_S }, 86_400>>,
}

impl Check {
    /// A service is down when it has not answered for so long.
    pub(crate) const DOWN_AFTER_S: u64 = 30;

    fn keys(&self) -> Table {
        let mut keys = Table::new();
        let mut add = |key: &str, value: Option<toml::Value>| keys.extend(value.map(|it| (key.to_owned(), it)));
        let kind = match &self.connection {
            None => "agent",
            Some(connection) => connection.path.as_ref().map_or("tcp", |_| "http"),
        };
        add("type", Some(kind.into()));
        if let Some(connection) = &self.connection {
            add("port", Some(i64::from(connection.port).into()));
            add("path", connection.path.clone().map(Into::into));
            add("nic", Some(connection.nic.into()));
            add("address", connection.addresses.map(|it| it.0.to_string().into()));
            add("from", connection.addresses.map(|it| it.1.to_string().into()));
        }
        add("reset_after_s", self.reset_after_s.map(Into::into));
        keys
    }
}

impl fmt::Display for Check {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.connection {
            None => to.write_str("the agent"),
            Some(Connection { port, path: None, .. }) => write!(to, "TCP port {port}"),
            Some(Connection {
                port, path: Some(path), ..
            }) => write!(to, "HTTP {path} on port {port}"),
        }
    }
}

/// `version`: of the guest's hardware.
pub(super) fn resolve(
    source: &Source,
    table: &GuestTable,
    version: HardwareVersion,
) -> Result<Supervision, ConfigError> {
    Ok(Supervision {
        on_power_off: table.on_power_off,
        catch_up: table.catch_up,
        wall_clock: table.wall_clock,
        check: table.check.as_ref().map(|it| check(source, it, version)).transpose()?,
    })
}

fn check(source: &Source, at: &Spanned<CheckTable>, version: HardwareVersion) -> Result<Check, ConfigError> {
    let table = at.get_ref();
    let wrong = |key: &str, what: &str, fix: &str| Err(source.wrong(at, &format!("guest.check.{key}"), what, fix));
    let reset_after_s = table.reset_after_s.map(|it| it.get() as u32);
    let path = match (table.kind, &table.path) {
        (Kind::Http, path) => Some(path.clone().unwrap_or("/".to_owned())),
        (_, Some(_)) => {
            return wrong(
                "path",
                "only an HTTP check has one",
                "write type = \"http\", or remove it",
            );
        }
        (_, None) => None,
    };
    let is_path =
        |it: &str| it.starts_with('/') && it.len() <= PATH_BYTES_MAX && it.bytes().all(|it| it.is_ascii_graphic());
    if path.as_deref().is_some_and(|path| !is_path(path)) {
        let fix = format!(
            "begin with /, write other characters than ASCII and spaces as %XX, and use at most {PATH_BYTES_MAX}"
        );
        return wrong("path", "this is not the path of a URL", &fix);
    }
    let has_network = table.port.is_some() || table.nic.is_some() || table.address.or(table.from).is_some();
    let port = match (table.kind, table.port) {
        (Kind::Agent, _) if !version.has(Capability::GuestAgent) => {
            let fix = "write hardware = 4 in [guest], or use type = \"tcp\"";
            return wrong("type", "only a PC of hardware version 4 has the agent's port", fix);
        }
        (Kind::Agent, _) if has_network => {
            return wrong(
                "type",
                "the agent needs no network",
                "remove port, nic, address and from",
            );
        }
        (Kind::Agent, _) => None,
        (Kind::Tcp, None) => return wrong("port", "it is missing", "write the port on which the guest listens"),
        (_, port) => Some(port.map_or(80, |it| it.get() as u16)),
    };
    let addresses = match (table.address, table.from) {
        (None, None) => None,
        (Some(guest), Some(from)) if guest != from => Some((guest, from)),
        _ => return wrong("from", "address and from go together, and must differ", ADDRESSES),
    };
    let connection = port.map(|port| Connection {
        port,
        path,
        nic: table.nic.map_or(0, |it| it.get() as u8),
        addresses,
    });
    Ok(Check {
        connection,
        reset_after_s,
    })
}

const ADDRESSES: &str = "write the guest's IPv4 address as address, and an unused one of the same network as from";

impl Supervision {
    /// Checks the NIC of the check, whose table is `at` this place.
    pub(in crate::settings) fn check_nic(
        &self,
        source: &Source,
        at: &Spanned<()>,
        networks: &[Network],
    ) -> Result<(), ConfigError> {
        let Some(Connection { nic, addresses, .. }) = self.check.as_ref().and_then(|it| it.connection.as_ref()) else {
            return Ok(());
        };
        let (key, what, fix) = match networks.get(usize::from(*nic)).map(Network::translation) {
            None => ("nic", format!("the guest has no NIC {nic}"), "count the NICs from 0"),
            Some(None) if addresses.is_none() => {
                ("address", format!("NIC {nic} is bridged, so it is needed"), ADDRESSES)
            }
            Some(Some(_)) if addresses.is_some() => {
                let what = format!("NIC {nic} is translated, so the check comes from its gateway");
                ("address", what, "remove address and from")
            }
            Some(_) => return Ok(()),
        };
        Err(source.wrong(at, &format!("guest.check.{key}"), what, fix))
    }

    /// The keys that differ from their defaults.
    pub(crate) fn keys(&self) -> Table {
        fn unless_default<T: Default + PartialEq + Serialize>(value: T) -> Option<toml::Value> {
            (value != T::default()).then(|| toml::Value::try_from(value).ok())?
        }
        let keys = [
            ("on_power_off", unless_default(self.on_power_off)),
            ("catch_up", unless_default(self.catch_up)),
            ("wall_clock", unless_default(self.wall_clock)),
            ("check", self.check.as_ref().map(|check| check.keys().into())),
        ];
        Table::from_iter(
            keys.into_iter()
                .filter_map(|(key, value)| Some((key.to_owned(), value?))),
        )
    }
}

/// Writes the keys of the file.
pub(super) fn serialize<S: Serializer>(supervision: &Supervision, to: S) -> Result<S::Ok, S::Error> {
    let mut keys = to.serialize_map(None)?;
    for (key, value) in supervision.keys() {
        keys.serialize_entry(&key, &value)?;
    }
    keys.end()
}
