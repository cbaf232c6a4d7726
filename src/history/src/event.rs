//! The kinds of events. Their JSON is stored, and scripts read it.

use std::fmt;

use serde::{Deserialize, Serialize};

const TEXT_BYTES_MAX: usize = 400;

/// One short line that cannot control a terminal, wherever it comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String")]
pub struct Text(String);

impl<T: AsRef<str>> From<T> for Text {
    fn from(text: T) -> Text {
        // Unicode has further line breaks, and marks that reverse what follows.
        let controls = |it: char| it.is_control() || matches!(it, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        let text = text.as_ref();
        Text(text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(controls, " "))
    }
}

impl fmt::Display for Text {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&self.0)
    }
}

/// Those that [have an end](Event::kinds) are **conditions**, which last. Of events at one time, causes come first.
/// Hosts compare days in this order, so it must not change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Event {
    HostLost,
    DiskFull {
        free_bytes: u64,
    },
    Damage {
        why: Text,
    },
    HostSick {
        why: Text,
    },
    NodeDown {
        why: Text,
    },
    MemberDown {
        why: Text,
    },
    RecorderDown,
    Drained,
    ProtectionLost {
        why: Text,
    },
    /// A host cannot tell whether it is cut off, or the last one.
    QuorumLost {
        misses: Vec<Text>,
    },
    Paused {
        why: Text,
    },
    GuestPanic {
        why: Text,
    },
    BackupFailed {
        why: Text,
    },
    BackupOverdue {
        limit_ms: u64,
    },

    /// The machine has been seen to serve.
    HistoryBegins,
    /// Its host is the former sequencer.
    Failover {
        to: Text,
        cause: Cause,
        silence_ms: u64,
    },
    HostBoot {
        was_shut_down: bool,
    },
    ServiceStart {
        service: Service,
    },
    ServiceStop {
        service: Service,
    },
    Drill,
    Repair {
        data: Data,
    },
    GuestBoot,
    GuestOff,
    GuestReverted,
    Backup {
        name: Text,
    },
    Command {
        user: Text,
        command: Text,
        arguments: Text,
    },
    CommandFailed {
        command: Text,
        exit_code: u8,
    },
    SignedCommand {
        operator: Text,
        action: Text,
    },
    /// It is off against the wish of its settings.
    GuestDown,
    ServiceDown {
        why: Text,
    },
    GuestClock {
        why: Text,
    },
    /// Nobody has ordered it.
    GuestRestart {
        why: Text,
    },
    /// The guest can use up a resource of this host.
    Shortage {
        why: Text,
    },
    /// One of a later version. It is not kept.
    #[serde(other)]
    Unknown,
}

/// Why another node has become the sequencer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    Handover,
    Sick,
    Silent,
    Gone,
    VotedOut,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Service {
    Node,
    Member,
    Recorder,
}

/// What can be damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Data {
    Copy,
    GuestFile,
    Archive,
    Etcd,
    History,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Info,
    Notice,
    Warning,
    Critical,
}

/// The events of one concern belong to one incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Concern {
    Hosts,
    Space,
    Damage,
    Guest,
    Backups,
    Clock,
}

impl Event {
    /// Its kind as in JSON, and for a condition that of its end.
    pub fn kinds(&self) -> (&'static str, Option<&'static str>) {
        match self {
            Event::HostLost => ("host-lost", Some("host-back")),
            Event::HostSick { .. } => ("host-sick", Some("host-sound")),
            Event::NodeDown { .. } => ("node-down", Some("node-back")),
            Event::MemberDown { .. } => ("member-down", Some("member-back")),
            Event::RecorderDown => ("recorder-down", Some("recorder-back")),
            Event::Drained => ("drained", Some("undrained")),
            Event::DiskFull { .. } => ("disk-full", Some("disk-free")),
            Event::Damage { .. } => ("damage", Some("damage-mended")),
            Event::ProtectionLost { .. } => ("protection-lost", Some("protection-restored")),
            Event::QuorumLost { .. } => ("quorum-lost", Some("quorum-back")),
            Event::Paused { .. } => ("paused", Some("resumed")),
            Event::GuestPanic { .. } => ("guest-panic", Some("guest-recovered")),
            Event::BackupFailed { .. } => ("backup-failed", Some("backup-works")),
            Event::BackupOverdue { .. } => ("backup-overdue", Some("backup-current")),
            Event::HistoryBegins => ("history-begins", None),
            Event::Failover { .. } => ("failover", None),
            Event::HostBoot { .. } => ("host-boot", None),
            Event::ServiceStart { .. } => ("service-start", None),
            Event::ServiceStop { .. } => ("service-stop", None),
            Event::Drill => ("drill", None),
            Event::Repair { .. } => ("repair", None),
            Event::GuestBoot => ("guest-boot", None),
            Event::GuestOff => ("guest-off", None),
            Event::GuestReverted => ("guest-reverted", None),
            Event::Backup { .. } => ("backup", None),
            Event::Command { .. } => ("command", None),
            Event::CommandFailed { .. } => ("command-failed", None),
            Event::SignedCommand { .. } => ("signed-command", None),
            Event::GuestDown => ("guest-down", Some("guest-up")),
            Event::ServiceDown { .. } => ("service-down", Some("service-up")),
            Event::GuestClock { .. } => ("guest-clock", Some("guest-clock-right")),
            Event::GuestRestart { .. } => ("guest-restart", None),
            Event::Shortage { .. } => ("shortage", Some("shortage-over")),
            Event::Unknown => ("unknown", None),
        }
    }

    pub(crate) fn is_condition(&self) -> bool {
        self.kinds().1.is_some()
    }

    /// `None`: it is never an incident.
    pub(crate) fn alarm(&self) -> Option<(Concern, Severity)> {
        Some(match self {
            // A host that stays sick is an event of its own.
            Event::Failover {
                cause: Cause::Handover | Cause::Sick,
                ..
            } => return None,
            Event::Failover { .. } | Event::HostSick { .. } | Event::RecorderDown | Event::Drained => {
                (Concern::Hosts, Severity::Notice)
            }
            Event::HostLost
            | Event::NodeDown { .. }
            | Event::MemberDown { .. }
            | Event::ProtectionLost { .. }
            | Event::HostBoot { was_shut_down: false } => (Concern::Hosts, Severity::Warning),
            Event::QuorumLost { .. } | Event::Paused { .. } => (Concern::Hosts, Severity::Critical),
            Event::DiskFull { .. } | Event::Shortage { .. } => (Concern::Space, Severity::Warning),
            Event::Repair { .. } => (Concern::Damage, Severity::Notice),
            Event::Damage { .. } => (Concern::Damage, Severity::Warning),
            Event::GuestPanic { .. } | Event::GuestDown | Event::ServiceDown { .. } => {
                (Concern::Guest, Severity::Critical)
            }
            Event::GuestRestart { .. } => (Concern::Guest, Severity::Warning),
            Event::GuestClock { .. } => (Concern::Clock, Severity::Warning),
            Event::BackupFailed { .. } | Event::BackupOverdue { .. } => (Concern::Backups, Severity::Warning),
            _ => return None,
        })
    }

    pub fn severity(&self) -> Severity {
        self.alarm().map_or(Severity::Info, |it| it.1)
    }

    /// Whether a note of it is about the whole machine, and not about the host that makes it.
    pub(crate) fn is_of_machine(&self) -> bool {
        matches!(
            self,
            Event::Paused { .. }
                | Event::GuestPanic { .. }
                | Event::GuestBoot
                | Event::GuestOff
                | Event::GuestReverted
                | Event::GuestRestart { .. }
                | Event::SignedCommand { .. }
        )
    }

    /// Whether only a node that follows the log can see this condition.
    pub(crate) fn is_inside_guest(&self) -> bool {
        matches!(
            self,
            Event::GuestDown | Event::ServiceDown { .. } | Event::GuestClock { .. }
        )
    }

    /// Whether only its own host can see this condition.
    pub(crate) fn is_local(&self) -> bool {
        matches!(
            self,
            Event::DiskFull { .. } | Event::Damage { .. } | Event::QuorumLost { .. }
        )
    }

    /// Whether healthy hosts have this condition for a moment, as when a node starts.
    pub(crate) fn can_pass(&self) -> bool {
        matches!(
            self,
            Event::HostSick { .. }
                | Event::NodeDown { .. }
                | Event::MemberDown { .. }
                | Event::RecorderDown
                | Event::ProtectionLost { .. }
        )
    }
}
