//! An entry in words and as JSON: `quorate log show` and `log tail`.

use std::fmt;

use quorate_protocol::log::{Act, ActRef, AgreedTime, Entry, Index, Input, Payload};
use serde::Serialize;
use uuid::Uuid;

/// An entry as people and scripts read it. Its `Display` is a line for the entry and one for each input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Described {
    /// Position.
    pub index: u64,
    /// Reign that appended it.
    pub term: u64,
    /// Name of the append.
    pub id: String,
    /// Chain hash, hexadecimal.
    pub chain: String,
    /// Chain hash of the predecessor.
    pub previous: String,
    /// Instructions granted.
    pub grant_ticks: u64,
    /// Agreed time at the end, nanoseconds since the UNIX epoch.
    pub until_ns: u64,
    /// Agreed time that passes in it, if the predecessor's end is known.
    pub grant_us: Option<u64>,
    /// Genesis only: digest of the machine's definition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
    /// Its inputs for the machine.
    pub inputs: Vec<DescribedInput>,
}

/// One input of a [`Described`] entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DescribedInput {
    /// Node that took it in.
    pub origin: u16,
    /// That node's start.
    pub incarnation: u64,
    /// Number within it.
    pub sequence: u64,
    /// `frame`, `serial`, `button`, `membership`, `snapshot`, `digest`, `stored`, `readmit`, `real-time`, `order`,
    /// `operators` or `power-button`.
    pub kind: &'static str,
    /// Bytes it carries.
    pub bytes: usize,
    /// Details for people: the port, the text, the nodes.
    pub detail: String,
}

/// Whether the text that was typed at a serial port is shown. It may be a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Typed {
    /// Only its length.
    Hidden,
    /// The user has asked for it.
    Shown,
}

impl Typed {
    /// What follows the words on `payload`.
    pub(super) fn of(self, payload: &Payload) -> String {
        match (self, payload.act()) {
            (Typed::Shown, Some(ActRef::Type { bytes, .. })) => format!(": \"{}\"", bytes.escape_ascii()),
            _ => String::new(),
        }
    }
}

/// Describe an entry; `before` is the agreed time at the end of its predecessor, if known.
#[must_use]
pub fn describe(entry: &Entry, before: Option<AgreedTime>, typed: Typed) -> Described {
    Described {
        index: entry.index.0,
        term: entry.term.0,
        id: Uuid::from_u128(entry.id).to_string(),
        chain: hex::encode(entry.chain.0),
        previous: hex::encode(entry.previous.0),
        grant_ticks: entry.grant.ticks,
        until_ns: entry.grant.until.0,
        grant_us: before.map(|before| entry.grant.until.0.saturating_sub(before.0) / 1000),
        config: entry.config.map(hex::encode),
        inputs: entry.inputs.iter().map(|input| describe_input(input, typed)).collect(),
    }
}

fn describe_input(input: &Input, typed: Typed) -> DescribedInput {
    let (kind, bytes, detail) = match &input.payload {
        Payload::Frame { nic: 0, bytes, .. } => ("frame", bytes.len(), String::new()),
        Payload::Frame { nic, bytes, .. } => ("frame", bytes.len(), format!("NIC {nic}")),
        Payload::Serial { port, bytes } => ("serial", bytes.len(), format!("port {port}")),
        Payload::Seat(input) => ("seat", 0, input.to_string()),
        Payload::Upgrade(step) => ("upgrade", 0, step.to_string()),
        Payload::Tried { finding, .. } => ("tried", 0, finding.to_string()),
        Payload::SnapshotCommand(command) => ("snapshot", 0, command.to_string()),
        Payload::Resize(size) => ("resize", 0, size.to_string()),
        Payload::Button(button) => ("button", 0, button.to_string()),
        Payload::Membership {
            ready,
            witnesses,
            nodes,
        } => {
            let list = |nodes: &[quorate_protocol::log::NodeId]| {
                nodes
                    .iter()
                    .map(|node| node.0.to_string())
                    .collect::<Vec<_>>()
                    .join(", ")
            };
            let ready = if ready.is_empty() { "nobody".into() } else { list(ready) };
            let mut detail = format!("ready: {ready} of {nodes}");
            if !witnesses.is_empty() {
                detail += &format!("; silent nodes: {}", list(witnesses));
            }
            ("membership", 0, detail)
        }
        Payload::Snapshot { uploader } => ("snapshot", 0, format!("node {} stores it", uploader.0)),
        Payload::Digest { index, digest, .. } => ("digest", 0, at_index(*index, digest)),
        Payload::Stored { index, digest } => ("stored", 0, at_index(*index, digest)),
        Payload::Readmit { node } => ("readmit", 0, format!("node {}", node.0)),
        Payload::Order(order) => {
            let bytes = match &order.act {
                Act::Type { bytes, .. } => bytes.len(),
                Act::Press(_)
                | Act::Readmit { .. }
                | Act::Resize(_)
                | Act::Seat(_)
                | Act::Upgrade(_)
                | Act::Snapshot(_) => 0,
            };
            ("order", bytes, format!("{} {}", order.giver(), order.act))
        }
        Payload::Operators(operators) => {
            let listed = operators
                .iter()
                .map(|operator| format!("{} {}", operator.name, operator.key));
            ("operators", 0, listed.collect::<Vec<_>>().join(", "))
        }
        Payload::DiskPause { ms } => ("disk-pause", 0, format!("{ms} ms")),
        Payload::RealTime { ahead_ns } => ("real-time", 0, format!("{ahead_ns} ns ahead")),
    };
    let id = input.id;
    DescribedInput {
        origin: id.origin.0,
        incarnation: id.incarnation,
        sequence: id.sequence,
        kind,
        bytes,
        detail: detail + &typed.of(&input.payload),
    }
}

fn at_index(index: Index, digest: &[u8; 32]) -> String {
    format!("entry {}: {}", index.0, hex::encode(digest))
}

impl fmt::Display for Described {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.show(to, &[])
    }
}

impl Described {
    /// Its text, in which the origins of inputs have the names of `nodes`.
    pub fn with_names(&self, nodes: &[String]) -> impl fmt::Display {
        fmt::from_fn(|to| self.show(to, nodes))
    }

    fn show(&self, to: &mut fmt::Formatter<'_>, nodes: &[String]) -> fmt::Result {
        write!(to, "{} term {} chain {}", self.index, self.term, &self.chain[..12])?;
        if let Some(config) = &self.config {
            write!(to, ", genesis of {}", &config[..12])?;
        }
        write!(to, ", {} ticks", self.grant_ticks)?;
        if let Some(span) = self.grant_us {
            write!(to, " in {span} us")?;
        }
        write!(
            to,
            " until {}.{:09}",
            self.until_ns / 1_000_000_000,
            self.until_ns % 1_000_000_000
        )?;
        self.inputs.iter().try_for_each(|input| {
            write!(to, "\n  ")?;
            input.show(to, nodes.get(usize::from(input.origin)))
        })
    }
}

impl fmt::Display for DescribedInput {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.show(to, None)
    }
}

impl DescribedInput {
    /// Kind, origin and size.
    pub(super) fn show_head(&self, to: &mut fmt::Formatter<'_>, node: Option<&String>) -> fmt::Result {
        let node = node.cloned().unwrap_or_else(|| self.origin.to_string());
        write!(
            to,
            "{} from node {node} ({}.{})",
            self.kind, self.incarnation, self.sequence
        )?;
        match self.bytes {
            0 => Ok(()),
            bytes => write!(to, ", {bytes} bytes"),
        }
    }

    fn show(&self, to: &mut fmt::Formatter<'_>, node: Option<&String>) -> fmt::Result {
        self.show_head(to, node)?;
        if self.detail.is_empty() {
            Ok(())
        } else {
            write!(to, ", {}", self.detail)
        }
    }
}

#[cfg(test)]
mod test {
    use quorate_protocol::log::{Button, Grant, InputId, NodeId, Term};

    use super::*;

    #[test]
    fn an_entry_reads_like_this() {
        let genesis = Entry::genesis([0xab; 32], AgreedTime(1_700_000_000_000_000_000));
        let input = |sequence, payload| Input {
            id: InputId {
                origin: NodeId(2),
                incarnation: 3,
                sequence,
            },
            payload,
        };
        let inputs = vec![
            input(7, Payload::frame(vec![0; 60])),
            input(
                8,
                Payload::Serial {
                    port: 1,
                    bytes: b"hi\n\x1b".to_vec(),
                },
            ),
            input(9, Payload::Button(Button::Reset)),
            input(
                10,
                Payload::Membership {
                    ready: vec![NodeId(0), NodeId(2)],
                    witnesses: vec![],
                    nodes: 3,
                },
            ),
        ];
        let grant = Grant {
            ticks: 4000,
            until: AgreedTime(1_700_000_000_001_500_000),
        };
        let entry = Entry::after(&genesis, Term(5), 1, inputs, grant);
        let described = describe(&entry, Some(genesis.grant.until), Typed::Shown);
        let chain = hex::encode(entry.chain.0);
        assert_eq!(
            described.to_string(),
            format!(
                "1 term 5 chain {}, 4000 ticks in 1500 us until 1700000000.001500000\n  \
                 frame from node 2 (3.7), 60 bytes\n  \
                 serial from node 2 (3.8), 4 bytes, port 1: \"hi\\n\\x1b\"\n  \
                 button from node 2 (3.9), reset\n  \
                 membership from node 2 (3.10), ready: 0, 2 of 3",
                &chain[..12]
            )
        );
        let json = serde_json::to_value(&described).unwrap();
        assert_eq!((&json["chain"], &json["grant_us"]), (&chain.into(), &1500.into()));
        assert_eq!(json["inputs"][0]["kind"], "frame");
        assert!(
            describe(&genesis, None, Typed::Hidden)
                .to_string()
                .contains("genesis of abababababab")
        );
    }
}
