//! Limits how many log entries the outside world can cause.
//!
//! A frame passes the limits in this order: its source, the sum of all sources, its share. It takes tokens only
//! if no limit refuses it, so a frame that is refused by one limit uses nothing of the others.
//!
//! **Shares.** When all sources together come near the limit, or the log's queue or the NIC's port fills up, the source with
//! the most traffic is limited first: a source that makes up the part p of the recently admitted traffic may use tokens and
//! queue down to p/2. So a single flooding source leaves half of them to others, and ten equal ones leave a twentieth.
//! Sources that send less are admitted until nothing is left. This is the dynamic threshold of shared-memory switches
//! (Choudhury and Hahne, 1998), and takes constant time per frame. No source is limited while there is room. An attacker
//! can invent addresses, and each counts as a source. So all sources that send next to nothing are counted together, and
//! leave the last tenth to the others.
//!
//! **Strangers**, whose addresses may be forged, count as one source together. So a flood from many invented addresses is cut before
//! clients that have a connection, and these cannot shut out everybody else.
//!
//! A **network** (256 IPv4 addresses, or an IPv6 site) counts for half of what its sources send: one that floods with all its
//! addresses leaves a quarter to others. Its sources that send little are not cut for that.

use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::counters::Reason;
use crate::sources::{LATELY_NS, Recent, Seen, Sources};

/// Frames and bytes a second, and how much of it may come at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// Frames a second.
    pub frames_per_s: u64,
    /// Frames that may come at once.
    pub burst_frames: u64,
    /// Bytes a second.
    pub bytes_per_s: u64,
    /// Bytes that may come at once; at least one frame, or nothing ever passes.
    pub burst_bytes: u64,
}

impl Rate {
    /// This many frames a second of up to 1,514 bytes each, a tenth of a second's worth at once.
    pub const fn frames(frames_per_s: u64) -> Rate {
        let burst_frames = if frames_per_s / 10 > 1 { frames_per_s / 10 } else { 1 };
        Rate {
            frames_per_s,
            burst_frames,
            bytes_per_s: frames_per_s * 1514,
            burst_bytes: burst_frames * 1514,
        }
    }
}

/// The limit for one source per second; a tenth of it may arrive at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceRate {
    /// Frames a second.
    pub frames_per_s: u64,
    /// Bytes a second.
    pub bytes_per_s: u64,
}

impl SourceRate {
    /// Whether a source that sent this lately may send one more frame.
    fn allows(&self, recent: &Recent) -> bool {
        let lately = |per_s: u64| per_s as f64 * LATELY_NS as f64 / NS_PER_S as f64;
        recent.frames < lately(self.frames_per_s) && recent.bytes < lately(self.bytes_per_s)
    }
}

/// The limits of an edge for incoming frames.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Longest frame in bytes, Ethernet header included. Default 1,514: MTU 1500.
    pub frame_bytes_max: usize,
    /// All sources together. Default 200,000 frames/s: ten times what the log was measured to agree on, so that it only
    /// stops a flood; lower it for a shared database.
    pub total: Rate,
    /// Each source by itself (IPv4 address, IPv6 network of 64 bits, or else the station in transparent mode). Default 80 % of
    /// the total: behind a router or NAT one source may be everybody.
    pub per_source: SourceRate,
    /// Frames to a group in transparent mode. Default none.
    pub broadcast: Option<Rate>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            frame_bytes_max: 1514,
            total: Rate::frames(200_000),
            per_source: SourceRate {
                frames_per_s: 160_000,
                bytes_per_s: 160_000 * 1514,
            },
            broadcast: None,
        }
    }
}

/// Who sent a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// Somebody whose address is not forged: it answers there.
    Known,
    /// Anybody.
    Stranger,
}

/// One token bucket. Tokens are counted in billionths, so that a rate per second times nanoseconds is exact.
#[derive(Debug, Clone)]
struct Bucket {
    per_s: u64,
    room: u128,
    level: u128,
}

/// A source counts for as much as its network, but never for more than so many of its kind: half the addresses of one.
const NEIGHBOURS: f64 = 128.0;

const NS_PER_S: u128 = 1_000_000_000;

impl Bucket {
    fn full(per_s: u64, burst: u64) -> Self {
        let room = u128::from(burst) * NS_PER_S;
        Bucket {
            per_s,
            room,
            level: room,
        }
    }

    fn fill(&mut self, elapsed_ns: u64) {
        let gained = u128::from(self.per_s) * u128::from(elapsed_ns);
        self.level = self.room.min(self.level + gained);
    }

    fn has(&self, tokens: u64) -> bool {
        self.level >= u128::from(tokens) * NS_PER_S
    }

    /// How full it is, from 0 to 1.
    fn left(&self) -> f64 {
        self.level as f64 / self.room as f64
    }

    fn take(&mut self, tokens: u64) {
        self.level -= u128::from(tokens) * NS_PER_S;
    }
}

/// Frames and bytes under one [`Rate`].
#[derive(Debug, Clone)]
pub(crate) struct Meter {
    frames: Bucket,
    bytes: Bucket,
    filled_ns: u64,
}

impl Meter {
    pub(crate) fn new(rate: Rate, now_ns: u64) -> Self {
        Meter {
            frames: Bucket::full(rate.frames_per_s, rate.burst_frames),
            bytes: Bucket::full(rate.bytes_per_s, rate.burst_bytes),
            filled_ns: now_ns,
        }
    }

    pub(crate) fn has(&mut self, bytes: u64, now_ns: u64) -> bool {
        let elapsed_ns = now_ns.saturating_sub(self.filled_ns);
        self.filled_ns = self.filled_ns.max(now_ns);
        self.frames.fill(elapsed_ns);
        self.bytes.fill(elapsed_ns);
        self.frames.has(1) && self.bytes.has(bytes)
    }

    /// How many of its tokens for frames are left, from 0 to 1.
    pub(crate) fn frames_left(&self) -> f64 {
        self.frames.left()
    }

    pub(crate) fn take(&mut self, bytes: u64) {
        self.frames.take(1);
        self.bytes.take(bytes);
    }
}

/// So many events a second, of which half may come at once.
#[derive(Debug, Clone)]
pub struct Allowance(Meter);

impl Allowance {
    /// Nothing is used up yet.
    pub fn new(per_s: u64) -> Self {
        let rate = Rate {
            burst_frames: per_s.div_ceil(2),
            ..Rate::frames(per_s)
        };
        Allowance(Meter::new(rate, 0))
    }

    /// Whether one more is allowed at `now_ns`. It then counts.
    pub fn take(&mut self, now_ns: u64) -> bool {
        let is_allowed = self.0.has(0, now_ns);
        if is_allowed {
            self.0.take(0);
        }
        is_allowed
    }
}

/// The reason for a drop while frames wait for the guest, and this source has had more than its share.
const GUEST_BUSY: &str = "guest-busy";

/// The state of all limits of an edge.
#[derive(Debug)]
pub(crate) struct Gate {
    limits: Limits,
    /// How much room the port of this edge's NIC has, from 0 to 1.
    port_left: f64,
    together: Arc<Mutex<Together>>,
}

/// What the edges of a node have in common, because one log is behind them.
#[derive(Debug)]
struct Together {
    total: Meter,
    sources: Sources,
    networks: Sources,
    /// How much room the queue behind the edge has, from 0 to 1.
    queue_left: f64,
}

impl Gate {
    pub(crate) fn new(limits: Limits) -> Self {
        let together = Together {
            total: Meter::new(limits.total, 0),
            sources: Sources::new(),
            networks: Sources::new(),
            queue_left: 1.0,
        };
        Gate {
            port_left: 1.0,
            together: Arc::new(Mutex::new(together)),
            limits,
        }
    }

    /// Count what passes here and there together.
    pub(crate) fn join(&mut self, other: &Gate) {
        self.together = Arc::clone(&other.together);
    }

    fn together(&self) -> MutexGuard<'_, Together> {
        self.together.lock().expect("nobody panics with the lock")
    }

    pub(crate) fn frame_bytes_max(&self) -> usize {
        self.limits.frame_bytes_max
    }

    pub(crate) fn set_queue_left(&mut self, permille: u32) {
        self.together().queue_left = f64::from(permille) / 1000.0;
    }

    pub(crate) fn set_port_left(&mut self, permille: u32) {
        self.port_left = f64::from(permille) / 1000.0;
    }

    /// How much room is left between here and the guest, from 0 to 1.
    pub(crate) fn room_left(&self) -> f64 {
        self.together().queue_left.min(self.port_left)
    }

    /// Takes the tokens for one frame, or says which limit refuses it.
    pub(crate) fn pass(
        &mut self,
        (source, network): (impl Hash, impl Hash),
        standing: Standing,
        bytes: usize,
        now_ns: u64,
    ) -> Result<(), Reason> {
        let bytes = bytes as u64;
        let mut together = self.together.lock().expect("nobody panics with the lock");
        let Together {
            total,
            sources,
            networks,
            queue_left,
        } = &mut *together;
        let seen = sources.look_up(source, now_ns);
        if !self.limits.per_source.allows(&seen.recent) {
            return Err(Reason::SourceLimit);
        }
        if !total.has(bytes, now_ns) {
            return Err(Reason::TotalLimit);
        }
        let all = sources.all(now_ns);
        let weight = sources.weight(&seen, now_ns);
        let is_too_much = |own: f64, all: f64| self.port_left * 2.0 * all < own;
        if self.port_left == 0.0 || is_too_much(weight.frames, all.frames) || is_too_much(weight.bytes, all.bytes) {
            return Err(Reason::NotAdmitted(GUEST_BUSY));
        }
        let fits = |own: f64, all: f64, left: f64| left.min(*queue_left) * 2.0 * all >= own;
        let is_fair = |frames: f64, bytes: f64| {
            fits(frames, all.frames, total.frames.left()) && fits(bytes, all.bytes, total.bytes.left())
        };
        if !is_fair(weight.frames, weight.bytes) {
            return Err(Reason::ShareLimit);
        }
        let near = networks.look_up(network, now_ns);
        // But a source that sends little is not cut for what its neighbours send.
        let with_neighbours = |near: f64, own: f64| (near / 2.0).min(NEIGHBOURS * own);
        if !is_fair(
            with_neighbours(near.recent.frames, weight.frames),
            with_neighbours(near.recent.bytes, weight.bytes),
        ) {
            return Err(Reason::NetworkLimit);
        }
        let unknown_sources = (standing == Standing::Stranger).then(|| networks.look_up("strangers", now_ns));
        if let Some(Seen { recent, .. }) = &unknown_sources
            && !is_fair(recent.frames, recent.bytes)
        {
            return Err(Reason::StrangerLimit);
        }
        if let Some(unknown_sources) = &unknown_sources {
            networks.add(unknown_sources, bytes as f64);
        }
        sources.add(&seen, bytes as f64);
        networks.add(&near, bytes as f64);
        total.take(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod test;
