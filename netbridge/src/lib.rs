//! The edge's I/O, without an async runtime: TAP devices, ARP and neighbour discovery, ingress filter, egress policy,
//! packet captures.
//!
//! A walk through the parts, in the order a frame meets them:
//!
//! | part | what it does |
//! |------|--------------|
//! | [`tap`] | attaches to a TAP device; its carrier is this node's readiness. The only unsafe code is in `tap/sys.rs` |
//! | [`guard`] | a second process that drops the carrier when the first one hangs |
//! | [`link`] | tells whether another interface (the uplink) has a link, and whether a TAP is in a bridge |
//! | [`port`] | what frames are received from and sent to; [`devices`] are the ones without a kernel |
//! | [`ingress`] | decides for every frame from the host: answer it, offer it to the log, or drop it |
//! | [`arp`] | answers for the external addresses |
//! | [`discovery`] | answers for the IPv6 prefix |
//! | [`speaker`] | which node answers on a segment that several share |
//! | [`lan`] | answers on the host's own interface, for floating addresses |
//! | `probe` | the frames with which hosts try each other's path to the node |
//! | [`waiting`] | keeps frames until the node has executed the question that they may answer |
//! | [`neighbours`] | frames packets for the world: which station is the next hop |
//! | [`vlan`] | frames of several networks on one segment |
//! | [`limits`] | what the world may cost the log: rates, and who gives way first |
//! | `groups` | the same for a bridged guest's broadcasts and multicasts |
//! | `inside` | a bridged guest's addresses and groups |
//! | `sources` | what each source sent lately |
//! | [`egress`] | which node puts an output on its wire, and what a survivor repeats |
//! | [`pcapng`] | captures |
//! | [`counters`] | what was offered, answered and dropped, and why |
//! | [`namespace`] | runs a closure inside another network namespace (tests, demo) |
//!
//! Everything but `tap`, `guard`, `link`, `lan`, `probe` and `namespace` is plain computation: time is an argument, in nanoseconds
//! of any clock that does not go backwards. The crate knows neither `nat` nor `machine`: what the rules forward is asked of a
//! closure which the node passes to [`Ingress::frame`].
//!
//! ```text
//! TAP --recv--> Ingress::frame --Offer--> (node: propose to the log)
//!      <-send-- Reply (ARP, NDP)   ...
//!      <-send-- Ingress::frame_for <--egress::emits-- (node: outputs of an applied entry)
//! ```

pub mod arp;
mod bounded;
pub mod counters;
pub mod devices;
pub mod discovery;
mod duplicate_ack;
pub mod egress;
pub mod groups;
pub mod guard;
pub mod ingress;
pub mod inside;
pub mod lan;
pub mod limits;
pub mod link;
pub mod mac;
pub mod namespace;
pub mod neighbours;
pub mod pcapng;
pub mod ping;
pub mod port;
pub mod probe;
mod sources;
pub mod speaker;
pub mod tap;
pub mod tso;
pub mod vlan;
pub mod waiting;

pub use counters::{Counters, Reason};
pub use egress::{Emitter, Policy, Recent};
pub use ingress::{Decision, Ingress, Mode};
pub use limits::Limits;
pub use link::LinkWatch;
pub use mac::Mac;
pub use port::Port;
pub use tap::{Tap, TapError};
