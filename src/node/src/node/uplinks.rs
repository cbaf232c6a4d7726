//! Whether an edge has a way to the world.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use netbridge::LinkWatch;
use quorate_guest::settings::NeedLinks;
use tracing::{info, warn};

/// How often the uplinks are looked at, by their thread and by the main loop.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(10);
/// The same while the guest gets no input: waking up is most of what an idle node costs.
pub(super) const QUIET_LOOK_EVERY: Duration = Duration::from_millis(50);
/// How often the TAP's counters and its bridge's settings are read.
const TAP_EVERY: Duration = Duration::from_secs(1);

/// What the thread shares with the main loop. The thread ends when nobody else has this.
#[derive(Debug)]
pub(super) struct LinkState {
    pub is_up: AtomicBool,
    pub is_quiet: AtomicBool,
    /// The TAP is a port of a bridge with the spanning tree protocol.
    pub has_stp: AtomicBool,
    /// Frames that the kernel has dropped because the node did not read its TAP in time.
    pub overflowed: AtomicU64,
}

/// The interfaces through which the world is reached.
#[derive(Debug, Clone, Default)]
pub(crate) struct Uplinks {
    /// Their names.
    pub names: Vec<String>,
    /// How many of them must have a carrier.
    pub need: NeedLinks,
    /// The guest's TAP, which must be up.
    pub tap: Option<String>,
    /// Mode `l2`: the TAP leads nowhere unless it is in a bridge, or the host has an address on it.
    pub is_port: bool,
}

impl Uplinks {
    /// Looks at them on a thread of its own: the kernel lets who asks for a link wait while any other of the host is changed, for a
    /// second if containers end. Without any there is nothing to look at.
    pub(super) fn watch(self) -> io::Result<Arc<LinkState>> {
        let watch = LinkWatch::new()?;
        let mut was_joined = true;
        let state = Arc::new(LinkState {
            is_up: AtomicBool::new(self.is_joined(&watch, &mut was_joined) && self.are_up(&watch)),
            is_quiet: AtomicBool::new(false),
            has_stp: AtomicBool::new(false),
            overflowed: AtomicU64::new(0),
        });
        if self.names.is_empty() && self.tap.is_none() {
            return Ok(state);
        }
        let told = Arc::downgrade(&state);
        std::thread::Builder::new().name("uplinks".into()).spawn(move || {
            let (mut tap_due, mut unsent) = (Instant::now(), None);
            while let Some(state) = told.upgrade() {
                if Instant::now() >= tap_due {
                    tap_due = Instant::now() + TAP_EVERY;
                    let now = self.tap.as_ref().and_then(|tap| watch.unsent_frames(tap));
                    let more = now.zip(std::mem::replace(&mut unsent, now));
                    state.overflowed.fetch_add(
                        more.map_or(0, |(now, before)| now.saturating_sub(before)),
                        Ordering::Relaxed,
                    );
                    state.has_stp.store(self.has_stp(&watch), Ordering::Relaxed);
                }
                let is_up = self.is_joined(&watch, &mut was_joined) && self.are_up(&watch);
                state.is_up.store(is_up, Ordering::Relaxed);
                let is_quiet = state.is_quiet.load(Ordering::Relaxed);
                drop(state);
                std::thread::sleep(if is_quiet { QUIET_LOOK_EVERY } else { LOOK_EVERY });
            }
        })?;
        Ok(state)
    }

    /// Whether the TAP leads anywhere. A change is logged.
    fn is_joined(&self, watch: &LinkWatch, was_joined: &mut bool) -> bool {
        let Some(tap) = &self.tap else { return true };
        let is_bridged = || watch.bridge_of(tap).is_ok_and(|bridge| bridge.is_some()) || watch.has_address(tap);
        let fault = match watch.is_enabled(tap) {
            false => Some("down"),
            true => (self.is_port && !is_bridged()).then_some("in no bridge that is up"),
        };
        match (std::mem::replace(was_joined, fault.is_none()), fault) {
            (true, Some(fault)) => warn!(
                tap,
                "the TAP is {fault}, so this node is not ready: `quorate check` says what to do"
            ),
            (false, None) => info!(tap, "the TAP works again"),
            _ => {}
        }
        fault.is_none()
    }

    fn has_stp(&self, watch: &LinkWatch) -> bool {
        let bridge = self.tap.as_ref().and_then(|tap| watch.bridge_of(tap).ok()?);
        bridge.is_some_and(|bridge| watch.has_stp(bridge))
    }

    /// Whether as many have a carrier as are needed. One that is gone has none.
    fn are_up(&self, watch: &LinkWatch) -> bool {
        let mut up = self.names.iter().map(|link| watch.is_up(link).unwrap_or(false));
        match self.need {
            NeedLinks::All => up.all(|up| up),
            NeedLinks::Any => self.names.is_empty() || up.any(|up| up),
        }
    }
}
