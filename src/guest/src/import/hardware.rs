//! What a description says of its machine, as far as a board can follow it. Comments name the rest.

use std::collections::BTreeSet;

use diskimage::Description;
use machine::board::{Board, RAM_STEP_BYTES};
use machine::{BoardOptions, Pc};
use toml::Value;

use crate::config::Mac;

/// What most distributions need to boot and to install packages.
const RAM_MB: u64 = 1024;
/// Begins each comment that says where the settings differ from an appliance's description.
pub const DIFFERS: &str = "# the appliance has ";
const NICS_NEED: &str = " NICs, and each needs a [[network]]";
/// A comment names so many parts, with so many characters each.
const NAMED_MAX: usize = 40;
const NAME_CHARS_MAX: usize = 80;

/// The lines of `[guest]` for memory, processors, UUID and MAC addresses.
pub(super) fn keys(description: &Description, board: &str) -> String {
    let is_pc = board == super::pc::BOARD;
    let newest = BoardOptions {
        pc: is_pc.then(Pc::default),
        ..BoardOptions::default()
    };
    let board = Board::find(board).expect("each platform names a board").with(newest);
    let (wanted_mb, wanted_cpus) = (description.ram_mb.unwrap_or(RAM_MB), description.cpus.unwrap_or(1));
    let ram_mb = wanted_mb.clamp(board.ram_bytes.start() >> 20, board.ram_bytes.end() >> 20);
    let ram_mb = (ram_mb << 20).next_multiple_of(RAM_STEP_BYTES) >> 20;
    let cpus = wanted_cpus.clamp(1, board.cpus_max().into());
    let uuid = description
        .uuid
        .map(uuid::Uuid::from_bytes)
        .filter(|it| !it.is_nil() && !it.is_max());
    let (nics, (macs, mut unused)) = (description.nics.len(), macs(description, *board.nics.end()));
    unused.extend(uuid.filter(|_| !is_pc).map(|_| "its UUID".to_owned()));
    unused.extend_from_slice(&description.unused);
    let lines = [
        (true, format!("ram_mb = {ram_mb}")),
        (cpus > 1, format!("cpus = {cpus}")),
        (
            ram_mb != wanted_mb,
            format!("{DIFFERS}{wanted_mb} MiB of memory, and this board can have {ram_mb}"),
        ),
        (
            cpus != wanted_cpus,
            format!("{DIFFERS}{wanted_cpus} processors, and this board can have {cpus}"),
        ),
        (
            is_pc && uuid.is_some(),
            format!("uuid = \"{}\"", uuid.unwrap_or_default()),
        ),
        (!macs.is_empty(), format!("mac = {}", Value::from(macs))),
        (nics > 1, format!("{DIFFERS}{nics}{NICS_NEED}")),
        (
            description.has_local_time,
            format!(
                "{DIFFERS}its clock in local time: on a PC, write its offset from UTC into [guest], as in rtc_offset = \"+01:00\""
            ),
        ),
        (
            !unused.is_empty(),
            format!("{DIFFERS}parts that this machine lacks: {}", list(&unused)),
        ),
    ];
    lines.into_iter().filter(|it| it.0).map(|it| it.1 + "\n").collect()
}

/// The MAC addresses that the settings can have, which are those of the first NICs; and the others.
fn macs(description: &Description, nics_max: usize) -> (Vec<String>, Vec<String>) {
    let (mut kept, mut others) = (Vec::new(), Vec::new());
    for (number, nic) in description.nics.iter().enumerate() {
        match nic.mac.map(|mac| Mac(mac).to_string()) {
            Some(mac) if kept.len() == number && number < nics_max && !kept.contains(&mac) => kept.push(mac),
            mac => others.extend(mac.map(|mac| format!("the MAC address {mac} of NIC {number}"))),
        }
    }
    (kept, others)
}

/// A stranger chose these `names`.
pub(super) fn list(names: &[String]) -> String {
    let mut seen = BTreeSet::new();
    let names: Vec<&String> = names.iter().filter(|name| seen.insert(*name)).collect();
    let shown = names
        .iter()
        .take(NAMED_MAX)
        .map(|name| printable(&name.chars().take(NAME_CHARS_MAX).collect::<String>()));
    let more = (names.len() > NAMED_MAX).then(|| format!("and {} more", names.len() - NAMED_MAX));
    shown.chain(more).collect::<Vec<_>>().join(", ")
}

/// `text` for a comment, and for a terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

/// The `keys` of an [`Import`](super::Import) for a machine that gets so many `nics`.
#[doc(hidden)]
#[must_use]
pub fn with_nics(keys: &str, nics: usize) -> String {
    let fitted = |line: &str| {
        if let Some(Ok(Value::Array(mut macs))) = line.strip_prefix("mac = ").map(str::parse) {
            let left: Vec<String> = macs.drain(nics.min(macs.len())..).map(|mac| mac.to_string()).collect();
            let note = format!(
                "{DIFFERS}further MAC addresses for mac in [guest]: {}\n",
                left.join(", ")
            );
            return format!(
                "mac = {}\n{}",
                Value::Array(macs),
                if left.is_empty() { "" } else { &note }
            );
        }
        match line
            .strip_prefix(DIFFERS)
            .and_then(|rest| rest.strip_suffix(NICS_NEED)?.parse::<usize>().ok())
        {
            Some(count) if count <= nics => String::new(),
            Some(count) => format!(
                "{DIFFERS}{count} NICs, and this machine gets {nics}; `quorate init` takes --bridge once for each\n"
            ),
            None => format!("{line}\n"),
        }
    };
    keys.lines().map(fitted).collect()
}
