//! Between the world and the guest: address translation, flows and the virtual gateway.
//!
//! Pure and deterministic: [`Nat`] is replicated state, changed only while a committed entry is applied. A packet from the
//! world enters the log unchanged (addressed to an external address), and every node translates it when the entry is
//! applied. Packets from the guest are translated in the same way. So every node has the same flows.
//!
//! ```text
//!  world --> View::admits (edge, a snapshot) --> log --> Nat::inbound  --> frame for the guest
//!  world <-- egress policy                        <----- Nat::outbound <-- frame from the guest
//!                                                              gateway --> answer for the guest
//! ```
//!
//! - `contract`, `options`, `translated`: inputs and outputs;
//! - [`config`]: settings, checked;
//! - [`rule`]: what the world may start, and how that is written;
//! - [`packet`]: parsing and writing packets;
//! - [`flow`]: names, timeouts and the bounded table;
//! - `fragments`: datagrams that pass in parts;
//! - `translate`: [`Nat`] itself;
//! - [`refusal`]: ICMP errors for what is refused;
//! - [`gateway`]: ARP, DHCP, neighbour discovery, ping and NTP, as the guest sees them;
//! - [`view`]: the data for the ingress filter;
//! - [`cookies`]: proofs that the filter asks for while somebody floods the guest with half connections;
//! - [`state`]: saving, restoring, digest;
//! - [`l2`]: the small part that transparent mode needs instead of all this.
//!
//! This crate contains no sockets, clocks or rate limits, and does not decide which node sends a packet.
//!
//! A question from outside reaches the guest at its own address:
//! ```
//! use nat::{AgreedTime, Config, Forward, Nat, NodeId, Protocol};
//!
//! let mut nat = Nat::new(Config {
//!     guest: "10.77.0.2/24".parse().unwrap(),
//!     guest_mac: [2, 0, 0, 0, 0, 1],
//!     gateway: [10, 77, 0, 1].into(),
//!     gateway_mac: [2, 0, 0, 0, 0, 2],
//!     external: vec![[203, 0, 113, 10].into()],
//!     prefix: None,
//!     forward: vec![Forward { protocol: Protocol::Udp, ports: (53, 53) }],
//!     dns: vec![],
//!     flows_max: 100,
//! })?;
//! let mut packet = Vec::new();
//! let question = etherparse::PacketBuilder::ipv4([198, 51, 100, 7], [203, 0, 113, 10], 64).udp(4000, 53);
//! question.write(&mut packet, b"who is it?").unwrap();
//! let done = nat.inbound(&packet, NodeId(0), AgreedTime(0));
//! assert_eq!(done.guest[0][30..34], [10, 77, 0, 2]); // the destination, in the frame for its network card
//! # Ok::<(), nat::ConfigError>(())
//! ```

#![forbid(unsafe_code)]

pub mod config;
mod contract;
pub mod cookies;
pub mod counters;
mod discard;
mod ends;
pub mod flow;
mod fragments;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod gateway;
pub mod l2;
mod ledger;
mod names;
mod options;
pub mod packet;
pub mod refusal;
pub mod rule;
pub mod state;
pub mod stations;
#[cfg(any(test, feature = "fuzzing"))]
pub mod testing;
mod translate;
mod translated;
pub mod view;

pub use config::ConfigError;
pub use contract::{AgreedTime, Config, DropReason, Forward, NodeId, Protocol, Revision};
pub use cookies::{Cookies, Judgement};
pub use counters::Counters;
pub use discard::Discard;
pub use gateway::TimeRequest;
pub use options::Options;
pub use rule::Rule;
pub use state::RestoreError;
pub use translate::Nat;
pub use translated::{PacketOut, Translated};
pub use view::{Sender, View};
