//! Orders: what an operator does to the machine, signed with a key that no node has. So a node that lies can neither invent nor
//! change what an operator types at the console, nor shut down or reset the machine or readmit a node.
//!
//! An order also says where it belongs, so that a node can use it neither twice nor late nor elsewhere:
//! - Each command of an operator is a **session** with a random number. It counts its orders: 1, 2, 3, ...
//! - Each order names an entry that was new when it was signed, its **anchor**. Nobody knows the chain hash of an entry that is
//!   yet to come. So the anchor proves how old the order is, without any clock, and in which log it counts.
//!
//! The log decides which orders count, and whose (`replica/cluster_state/operators.rs`).

use std::fmt;

use serde::{Deserialize, Serialize};

use super::signing::{NodeKey, PublicKey, Signature};
use super::{Chain, Index, NodeId, Pass, SeatInput, SnapshotCommand, Step};

/// Domain separation, as in `signing.rs`.
const ORDER: &[u8] = b"quorate 1 order\0";

/// Most operators of a machine.
pub const OPERATORS_MAX: usize = 16;
/// Most bytes of an operator's name.
pub const OPERATOR_BYTES_MAX: usize = 32;

/// Somebody who may give orders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operator {
    /// The name, as `cluster.toml` has it.
    pub name: String,
    /// The public half of the operator's key.
    pub key: PublicKey,
}

/// An entry of the log that was new when something was signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anchor {
    /// Its position.
    pub index: Index,
    /// Its chain hash.
    pub chain: Chain,
}

/// What an operator can order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Act {
    /// Bytes for a serial port.
    Type {
        /// Which port of the board, from 0.
        port: u8,
        /// The bytes.
        #[serde(with = "super::octets")]
        bytes: Vec<u8>,
    },
    /// Presses a button of the board.
    Press(Button),
    /// An evicted node may come back.
    Readmit {
        /// Which.
        node: NodeId,
    },
    /// Changes the size of the running guest.
    Resize(Size),
    /// Uses the keyboard and pointer of a seat.
    Seat(SeatInput),
    /// Takes a step of an upgrade.
    Upgrade(Step),
    /// Creates, reverts to or deletes a snapshot.
    Snapshot(SnapshotCommand),
}

/// What the guest should have from now on; `None`: as much as before.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    /// All of its memory, in MiB.
    pub ram_mb: Option<u32>,
    /// Its processors.
    pub cpus: Option<u8>,
}

impl fmt::Display for Size {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.ram_mb, self.cpus) {
            (Some(mb), Some(cpus)) => write!(to, "{mb} MiB and {cpus} vCPUs"),
            (Some(mb), None) => write!(to, "{mb} MiB"),
            (None, Some(cpus)) => write!(to, "{cpus} vCPUs"),
            (None, None) => to.write_str("its current size"),
        }
    }
}

/// The buttons of the guest's board.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Button {
    /// Resets the board.
    Reset,
    /// Asks the guest to shut down.
    Power,
    /// Erases what the firmware keeps in its flash (UEFI's boot entries, U-Boot's environment), and resets the board.
    Clear,
    /// Switches the board off without asking the guest.
    Off,
}

impl fmt::Display for Button {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Button::Reset => "reset",
            Button::Power => "power",
            Button::Clear => "clear firmware",
            Button::Off => "force off",
        })
    }
}

/// What an operator signed. [`Session::sign`] makes one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Name of the operator.
    pub operator: String,
    /// Number of the session.
    pub session: u64,
    /// Place in the session, from 1. An order with 0 never counts: it only asks a node whether it would take others.
    pub count: u64,
    /// Proves when it was signed.
    pub anchor: Anchor,
    /// What is ordered.
    pub act: Act,
    signature: Signature,
    /// With a pass of the operator, its holder has signed the order.
    pub pass: Option<Box<Pass>>,
}

impl Order {
    fn message(&self) -> Vec<u8> {
        let signed = (&self.operator, self.session, self.count, self.anchor, &self.act);
        postcard::to_extend(&signed, ORDER.to_vec()).expect("numbers and bytes can be encoded")
    }

    /// Who gave it, for people.
    #[must_use]
    pub fn giver(&self) -> String {
        match &self.pass {
            Some(pass) => format!(
                "{} (token {} for {})",
                self.operator,
                pass.id(),
                pass.terms.name.escape_debug()
            ),
            None => self.operator.clone(),
        }
    }

    /// Whether the owner of `key` signed it.
    #[must_use]
    pub fn is_signed_by(&self, key: &PublicKey) -> bool {
        key.signed(&self.message(), &self.signature)
    }
}

/// One command of an operator: signs its orders.
#[derive(Debug)]
pub struct Session {
    operator: String,
    key: NodeKey,
    number: u64,
    count: u64,
}

impl Session {
    /// A session of the operator with this name and secret key. `number`: random.
    #[must_use]
    pub fn new(operator: String, key: NodeKey, number: u64) -> Session {
        Session {
            operator,
            key,
            number,
            count: 0,
        }
    }

    /// An order to do nothing, which a node checks and does not offer.
    #[must_use]
    pub fn dry_run(&self, anchor: Anchor) -> Order {
        let (port, bytes) = (0, Vec::new());
        self.order(0, anchor, Act::Type { port, bytes })
    }

    /// The next order.
    pub fn sign(&mut self, anchor: Anchor, act: Act) -> Order {
        self.count += 1;
        self.order(self.count, anchor, act)
    }

    fn order(&self, count: u64, anchor: Anchor, act: Act) -> Order {
        let mut order = Order {
            operator: self.operator.clone(),
            session: self.number,
            count,
            anchor,
            act,
            signature: Signature::default(),
            pass: None,
        };
        order.signature = self.key.sign(&order.message());
        order
    }
}

impl fmt::Display for Act {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Not the text: people type passwords.
            Act::Type { port, .. } => write!(to, "types at serial port {port}"),
            Act::Press(button) => write!(to, "presses the button \"{button}\""),
            Act::Seat(input) => write!(to, "uses {input}"),
            Act::Upgrade(step) => step.fmt(to),
            Act::Snapshot(command) => command.fmt(to),
            Act::Resize(size) => write!(to, "gives the guest {size}"),
            Act::Readmit { node } => write!(to, "readmits node {}", node.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_cannot_be_changed() {
        let key = NodeKey::new([7; 32]);
        let public = key.public();
        let (index, chain) = (Index(5), Chain([1; 32]));
        let mut session = Session::new("alice".into(), key, 99);
        let bytes = b"open".to_vec();
        let order = session.sign(Anchor { index, chain }, Act::Type { port: 0, bytes });
        assert!(order.is_signed_by(&public) && session.dry_run(order.anchor).is_signed_by(&public));
        assert!(!order.is_signed_by(&NodeKey::new([8; 32]).public()));
        let changes: [&dyn Fn(&mut Order); 6] = [
            &|order| order.operator = "bob".into(),
            &|order| order.session += 1,
            &|order| order.count += 1,
            &|order| order.anchor.index = Index(6),
            &|order| order.anchor.chain = Chain([2; 32]),
            &|order| order.act = Act::Press(Button::Reset),
        ];
        for (at, change) in changes.into_iter().enumerate() {
            let mut changed = order.clone();
            change(&mut changed);
            assert!(!changed.is_signed_by(&public), "change {at}");
        }
        let json = serde_json::to_string(&order).unwrap();
        assert_eq!(serde_json::from_str::<Order>(&json).unwrap(), order);
        assert_eq!(
            (order.count, session.sign(order.anchor, Act::Press(Button::Reset)).count),
            (1, 2)
        );
    }
}
