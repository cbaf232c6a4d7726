//! The settings that an import proposes, with what differs and what was chosen. These become comments only when they are printed.

use std::collections::BTreeSet;
use std::fmt;

use toml::Value;

/// Begins each comment that says where the settings differ from an appliance's description.
pub(crate) const DIFFERS: &str = "# the appliance has ";
/// Begins the comment that says which disks and NICs a PC gets, and why.
pub const CHOSEN: &str = "# the guest gets ";
/// A comment names so many parts, with so many characters each.
const NAMED_MAX: usize = 40;
const NAME_CHARS_MAX: usize = 80;

/// The keys of `[guest]`. It prints as TOML.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proposal(Vec<Entry>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Entry {
    Keys(String),
    Macs(Vec<String>),
    Differs(Difference),
    Chosen(String),
    Advice(String),
}

/// What an appliance has, and the machine does not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Difference {
    /// More memory than the board takes.
    Memory {
        /// The appliance's memory.
        wanted_mb: u64,
        /// The machine's memory.
        ram_mb: u64,
    },
    /// More vCPUs than the board takes.
    Cpus {
        /// The appliance's vCPUs.
        wanted: u64,
        /// The machine's vCPUs.
        cpus: u64,
    },
    /// Further NICs.
    Nics {
        /// The appliance's NICs.
        wanted: usize,
        /// The machine's NICs, if their number is known.
        nics: Option<usize>,
    },
    /// The MAC addresses of further NICs.
    Macs(Vec<String>),
    /// A real-time clock in local time.
    LocalTime,
    /// A BIOS, although its disk boots only with UEFI.
    Bios,
    /// Other models of these devices.
    Devices(Vec<String>),
    /// These parts, which the board lacks.
    Parts(Vec<String>),
}

impl Proposal {
    pub(super) fn of(keys: String) -> Proposal {
        Proposal(vec![Entry::Keys(keys)])
    }

    /// Adds whole lines of TOML.
    pub(super) fn add(&mut self, keys: String) {
        self.0.push(Entry::Keys(keys));
    }

    pub(super) fn add_macs(&mut self, macs: Vec<String>) {
        self.0.extend((!macs.is_empty()).then_some(Entry::Macs(macs)));
    }

    pub(super) fn differ_if(&mut self, differs: bool, difference: Difference) {
        self.0.extend(differs.then_some(Entry::Differs(difference)));
    }

    pub(super) fn choose(&mut self, what: &str) {
        self.0.push(Entry::Chosen(what.to_owned()));
    }

    pub(super) fn advise(&mut self, what: String) {
        self.0.push(Entry::Advice(what));
    }

    /// What to do before the first start.
    pub fn advice(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|entry| match entry {
            Entry::Advice(it) => Some(it.as_str()),
            _ => None,
        })
    }

    /// Where the machine differs from its description.
    pub fn differences(&self) -> impl Iterator<Item = &Difference> {
        self.0.iter().filter_map(|entry| match entry {
            Entry::Differs(it) => Some(it),
            _ => None,
        })
    }

    /// What the guest gets without being asked, and why.
    pub fn choices(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|entry| match entry {
            Entry::Chosen(it) => Some(it.as_str()),
            _ => None,
        })
    }

    /// The same for a machine that gets `count` NICs.
    #[must_use]
    pub fn with_nics(self, count: usize) -> Proposal {
        let (mut fitted, nics) = (Proposal::default(), Some(count));
        for entry in self.0 {
            match entry {
                Entry::Macs(mut macs) => {
                    let left = macs.split_off(count.min(macs.len()));
                    fitted.0.push(Entry::Macs(macs));
                    fitted.differ_if(!left.is_empty(), Difference::Macs(left));
                }
                Entry::Differs(Difference::Nics { wanted, .. }) => {
                    fitted.differ_if(wanted > count, Difference::Nics { wanted, nics })
                }
                other => fitted.0.push(other),
            }
        }
        fitted
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|entry| match entry {
            Entry::Keys(keys) => to.write_str(keys),
            Entry::Macs(macs) => writeln!(to, "mac = {}", Value::from(macs.clone())),
            Entry::Differs(difference) => writeln!(to, "{DIFFERS}{difference}"),
            Entry::Chosen(what) => writeln!(to, "{CHOSEN}{what}"),
            Entry::Advice(what) => writeln!(to, "# {what}"),
        })
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory { wanted_mb, ram_mb } => {
                write!(to, "{wanted_mb} MiB of memory, and this board can have {ram_mb}")
            }
            Self::Cpus { wanted, cpus } => write!(to, "{wanted} processors, and this board can have {cpus}"),
            Self::Nics { wanted, nics: None } => write!(to, "{wanted} NICs, and each needs a [[network]]"),
            Self::Nics {
                wanted,
                nics: Some(nics),
            } => write!(
                to,
                "{wanted} NICs, and this machine gets {nics}; `quorate init` takes --bridge once for each"
            ),
            Self::Macs(macs) => write!(
                to,
                "further MAC addresses for mac in [guest]: \"{}\"",
                macs.join("\", \"")
            ),
            Self::LocalTime => to.write_str(
                "its clock in local time: on a PC, write its offset from UTC into [guest], \
                 as in rtc_offset = \"+01:00\"",
            ),
            Self::Bios => to.write_str("a BIOS, but its disk has a boot loader only for UEFI"),
            Self::Devices(names) => write!(
                to,
                "other devices, so its system may give these other names: {}",
                list(names)
            ),
            Self::Parts(names) => write!(to, "parts that this machine lacks: {}", list(names)),
        }
    }
}

/// A stranger chose these `names`.
fn list(names: &[String]) -> String {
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
