//! Values as people type them. The command line calls the parsers, and `respell` applies them to a settings file by its keys' names.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::ops::Range;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use SpellingError::Wrong;

/// Where nodes reach each other, if nothing else is said.
pub const PEER_PORT: u16 = 7100;
/// Names appear in file names, SQL and metrics.
const NAME_BYTES_MAX: usize = 32;
/// What a name of a machine, a node or an operator must be like.
pub const NAME_RULE: &str = "use 1 to 32 of a-z, 0-9 and -";

/// Keys whose values are words of ours.
const WORDS: &[&str] = &[
    "board",
    "boot_order",
    "bus",
    "device",
    "egress",
    "format",
    "media",
    "mode",
    "model",
    "need_links",
    "nic_model",
    "output_commit",
    "release",
    "revoked",
    "virtio",
];
/// Keys with a list, for which a single value may stand.
const LISTS: &[&str] = &[
    "allow_outbound",
    "boot_order",
    "deny_outbound",
    "dns",
    "external",
    "forward",
    "reach",
    "refuse",
    "revoked",
    "ssh_keys",
    "watch_links",
];
const SWITCHES: &[&str] = &[
    "acpi",
    "aware",
    "cluster_info",
    "direct_blocks",
    "enabled",
    "raw",
    "read_only",
    "settings_from_log",
];

/// Why a value has no clean form.
#[derive(Debug, thiserror::Error)]
pub(super) enum SpellingError {
    /// A name server may know this name later.
    #[error("the host name {0:?} cannot be resolved")]
    Unresolved(String),
    /// What is wrong with the value.
    #[error("{0}")]
    Wrong(String),
}

/// Whether `text` follows the [`NAME_RULE`].
#[must_use]
pub fn is_name(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.chars().all(allowed)
}

/// A size in MiB, from `2048`, `2G`, `1.5 GiB` or `512mb`. All units are powers of 1024, as for QEMU.
///
/// # Errors
/// It is no size, or no whole number of MiB.
pub fn mebibytes(text: &str) -> Result<u64, String> {
    size(text, 20).ok_or_else(|| format!("{text:?} is not a size in whole MiB, such as 768M or 2G"))
}

/// A size in units of 2 to the power of `bits` bytes, in which a bare number counts.
fn size(text: &str, bits: usize) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(
        text.find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(text.len()),
    );
    let unit_bits = match unit.trim_start() {
        "" => bits,
        "b" => 0,
        unit => match unit.split_at_checked(1)? {
            (prefix, "" | "b" | "i" | "ib") => 10 + 10 * "kmgt".find(prefix)?,
            _ => return None,
        },
    };
    // In `2.000`, the point may separate thousands.
    let (whole, fraction) = Some(number.split_once('.').unwrap_or((number, ""))).filter(|it| it.1.len() < 3)?;
    let scaled = u128::from(format!("{whole}{fraction}").parse::<u64>().ok()?) << unit_bits;
    exactly(scaled, 10_u128.pow(fraction.len() as u32) << bits)
}

fn exactly(amount: u128, unit: u128) -> Option<u64> {
    u64::try_from(amount / unit)
        .ok()
        .filter(|_| amount.is_multiple_of(unit))
}

fn time(text: &str, unit_ns: u128, unit: &str) -> Result<u64, String> {
    let with_unit = || {
        exactly(
            humantime::parse_duration(&text.to_ascii_lowercase()).ok()?.as_nanos(),
            unit_ns,
        )
    };
    text.parse()
        .ok()
        .or_else(with_unit)
        .ok_or_else(|| format!("{text:?} is not a time in whole {unit}, such as 2s or 10min"))
}

/// An IP address or a host's name, with or without a port. A name is resolved now, to IPv4 if it has both.
///
/// # Errors
/// It is neither, or the name has no address, or several.
pub fn address(text: &str, usual_port: u16) -> Result<SocketAddr, String> {
    resolve(text, usual_port).map_err(|error| error.to_string())
}

fn resolve(text: &str, usual_port: u16) -> Result<SocketAddr, SpellingError> {
    let text = text.trim();
    let bare = text
        .strip_prefix('[')
        .and_then(|it| it.strip_suffix(']'))
        .unwrap_or(text);
    if let Ok(address) = text
        .parse()
        .or_else(|_| bare.parse().map(|ip: IpAddr| SocketAddr::new(ip, usual_port)))
    {
        return Ok(address);
    }
    let (name, port) = text
        .rsplit_once(':')
        .map_or((text, Ok(usual_port)), |(name, port)| (name, port.parse()));
    // The resolver would take `192.0.2` and `010.0.0.1` for other addresses.
    let last_label = name.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    let is_name = last_label.contains(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let (true, Ok(port)) = (is_name, port) else {
        return Err(Wrong(format!(
            "{text:?} is not an address, such as 192.0.2.1, host.example.org or [2001:db8::1]:{usual_port}"
        )));
    };
    let mut found: Vec<SocketAddr> = (name, port).to_socket_addrs().into_iter().flatten().collect();
    found.sort_unstable();
    found.dedup();
    match found[..] {
        [] => Err(SpellingError::Unresolved(name.to_owned())),
        // Debian's installer writes that for a host's own name.
        [first, ..] if first.ip() == Ipv4Addr::new(127, 0, 1, 1) => Err(Wrong(format!(
            "{name:?} is 127.0.1.1 in /etc/hosts, which other hosts cannot reach: write the IP address"
        ))),
        [first, second, ..] if first.is_ipv4() == second.is_ipv4() => Err(Wrong(format!(
            "{name:?} has several addresses ({}, {}): write one of them",
            first.ip(),
            second.ip()
        ))),
        [first, ..] => Ok(first),
    }
}

/// A filter for the log, with syslog's names of levels. A bare word that is no level would silently name a module.
pub(super) fn log_filter(text: &str) -> Result<String, String> {
    let directive = |directive: &str| {
        let (target, word) = directive.split_at(directive.rfind('=').map_or(0, |at| at + 1));
        let word = word.trim().to_ascii_lowercase();
        let level = match word.as_str() {
            "warning" => "warn",
            "err" | "crit" | "critical" | "fatal" => "error",
            "notice" | "information" | "informational" => "info",
            "off" | "error" | "warn" | "info" | "debug" | "trace" | "0" | "1" | "2" | "3" | "4" | "5" => &word,
            _ if directive.contains(['=', ':', '[', '_']) || directive.is_empty() => return Ok(directive.to_owned()),
            "quorate" | "machine" | "nat" | "netbridge" => &word,
            _ => return Err(format!("{directive:?} is not a level")),
        };
        Ok(format!("{target}{level}"))
    };
    Ok(text
        .split(',')
        .map(str::trim)
        .map(directive)
        .collect::<Result<Vec<_>, _>>()?
        .join(","))
}

/// A value that has no clean form: where it is, its key, and what is wrong.
pub(super) type Misspelt = (Range<usize>, String, SpellingError);

/// Gives all values of the table at `path` their clean form. They keep their places in the file, for later errors.
pub(super) fn respell(path: &str, table: &mut DeTable<'_>) -> Result<(), Misspelt> {
    let is_removed = table.get("removed").and_then(|it| it.get_ref().as_bool()) == Some(true);
    for (key, value) in table.iter_mut() {
        let key: &str = key.get_ref();
        if LISTS.contains(&key) && value.get_ref().is_str() {
            *value.get_mut() = DeValue::Array([value.clone()].into_iter().collect());
        }
        // The name of a host that is gone may be gone, too.
        if is_removed
            && key == "peer"
            && value
                .get_ref()
                .as_str()
                .is_some_and(|it| it.parse::<SocketAddr>().is_err())
        {
            *value.get_mut() = DeValue::String("0.0.0.0".into());
        }
        respell_value(format!("{path}.{key}").trim_start_matches('.'), key, value)?;
    }
    Ok(())
}

fn respell_value(path: &str, key: &str, value: &mut Spanned<DeValue<'_>>) -> Result<(), Misspelt> {
    let (span, value) = (value.span(), value.get_mut());
    match value {
        DeValue::Table(table) => respell(path, table)?,
        DeValue::Array(values) => values.iter_mut().try_for_each(|it| respell_value(path, key, it))?,
        DeValue::String(text) if SWITCHES.contains(&key) => match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => *value = DeValue::Boolean(true),
            "false" | "no" | "off" => *value = DeValue::Boolean(false),
            _ => {}
        },
        DeValue::String(text) => {
            *text = clean(path, key, text)
                .map_err(|what| (span, path.to_owned(), what))?
                .into()
        }
        _ => {}
    }
    Ok(())
}

fn clean(path: &str, key: &str, written: &str) -> Result<String, SpellingError> {
    let text = written.trim();
    let port = match path {
        "metrics.listen" => 9464,
        "vnc.listen" => 5900,
        _ if path.contains("web.") => super::web::PORT,
        _ => PEER_PORT,
    };
    Ok(match key {
        // As Go's programs have it.
        "listen" if text.rfind(':') == Some(0) => resolve(&format!("0.0.0.0{text}"), port)?.to_string(),
        "peer" | "listen" => resolve(text, port)?.to_string(),
        "dns" | "external" | "forward" if text.contains(',') => {
            return Err(Wrong(format!(
                "{text:?} has a comma; write a list, as in [\"A\", \"B\"]"
            )));
        }
        "dns" | "external" | "gateway" if text.contains('/') => {
            return Err(Wrong(format!("write {text:?} without its prefix length")));
        }
        "backing" | "cdrom" | "firmware" | "image" | "initramfs" | "kernel" | "saved" | "vga_bios"
            if text.is_empty() =>
        {
            return Err(Wrong("the path is empty".to_owned()));
        }
        // These count 1,000,000 bytes.
        "keep_mb" | "log_max_mb" if text.ends_with(char::is_alphabetic) => {
            (mebibytes(text).map_err(Wrong)?.saturating_mul(1 << 20) / 1_000_000).to_string()
        }
        "blake3" | "dns" | "external" | "gateway" | "gateway_mac" | "guest" | "key" | "mac" | "prefix" => {
            text.to_owned()
        }
        // A key's other spaces are on the guest's disk, which must stay the same. Stored settings can have the mark of a pasted file.
        "ssh_keys" => written.trim_matches(['\u{feff}', '\r', '\n']).to_owned(),
        _ if WORDS.contains(&key) => text.to_ascii_lowercase().replace('_', "-"),
        _ if key.ends_with("_mb") => mebibytes(text).map_err(Wrong)?.to_string(),
        _ if key.contains("_bytes_") => size(text, 0)
            .ok_or_else(|| Wrong(format!("{text:?} is not a size, such as 1M")))?
            .to_string(),
        _ if key.ends_with("_per_s") || key.ends_with("_mbit_s") => text.to_owned(),
        _ if key.ends_with("_ms") => time(text, 1_000_000, "milliseconds").map_err(Wrong)?.to_string(),
        _ if key.ends_with("_s") => time(text, 1_000_000_000, "seconds").map_err(Wrong)?.to_string(),
        _ => written.to_owned(),
    })
}
