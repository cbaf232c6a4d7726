//! Looks at the host's resources on a thread of its own, and the more often the nearer one is to its floor.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use quorate_guest::settings::Config;
use quorate_membership::budget::Alarm;
use quorate_membership::report::{Resource, Resources, Shortage, Stock};

use super::{Sizes, disk_stocks, memory, memory_stocks, of_host};
use crate::node::gauges::MEASURE_EVERY;

/// No guest takes more MiB of memory or disk space in a millisecond.
const MIB_PER_MS: u64 = 2;
/// A command that follows another program's large write is judged by what is left after that.
const LOOK_AFTER_MAX: Duration = Duration::from_millis(500);
const LOOK_AFTER_MIN: Duration = Duration::from_millis(25);
/// The other nodes are told at once when a stock changes by this part of what is free, and by its floor.
const NEWS_DIVISOR: u64 = 8;
/// A guest that has no claims, or is paused, gets nearer to no floor.
const LOOK_IN_SHORTAGE: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Shared {
    /// `None`: the node does not know its guest yet.
    sizes: Option<Sizes>,
    resources: Option<Resources>,
    shortage: Option<Shortage>,
    /// The other nodes should not wait for the next report.
    has_news: bool,
}

/// The thread ends after this is dropped.
pub(in crate::node) struct Watch(Arc<Mutex<Shared>>);

impl Watch {
    pub(in crate::node) fn start(config: &Config) -> Watch {
        let (watch, config) = (Watch(Arc::default()), config.clone());
        let (shared, thread) = (
            Arc::downgrade(&watch.0),
            std::thread::Builder::new().name("resources".into()),
        );
        if let Err(error) = thread.spawn(move || look(&config, &shared)) {
            tracing::warn!(%error, "this node will not notice that its host runs out of memory or disk space");
        }
        watch
    }

    /// Tells the thread the guest's `sizes`, and returns the host's shortage, and whether much has changed.
    pub(in crate::node) fn exchange(&self, sizes: Option<Sizes>) -> (Option<Shortage>, bool) {
        let mut shared = lock(&self.0);
        shared.sizes = sizes;
        (shared.shortage, std::mem::take(&mut shared.has_news))
    }

    pub(in crate::node) fn resources(&self) -> Option<Resources> {
        let shared = lock(&self.0);
        Some(Resources {
            shortage: shared.shortage,
            ..shared.resources.clone()?
        })
    }
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn look(config: &Config, shared: &Weak<Mutex<Shared>>) {
    let (mut alarm, mut measured) = (Alarm::default(), None::<(Instant, Vec<Stock>)>);
    while let Some(shared) = shared.upgrade() {
        let stocks = Vec::from_iter(with_swap(memory_stocks()).chain(disk_stocks(config)));
        let shortage = alarm.look(&stocks, memory::resident_bytes() >> 20);
        let sizes = {
            let mut shared = lock(&shared);
            shared.shortage = shortage;
            shared.sizes
        };
        let is_news = measured.as_ref().is_none_or(|(_, before)| differ_much(before, &stocks));
        if let Some(sizes) = sizes.filter(|_| is_news || measured.iter().any(|(at, _)| at.elapsed() >= MEASURE_EVERY)) {
            measured = Some((Instant::now(), stocks.clone()));
            let (resources, mut shared) = (of_host(config, sizes), lock(&shared));
            (shared.resources, shared.has_news) = (Some(resources), shared.has_news || is_news);
        }
        let pause = match (&lock(&shared).resources, shortage) {
            (Some(resources), None) => time_to_floor(&stocks, resources),
            (_, Some(shortage)) if shortage.resource.is_memory() => 2 * LOOK_AFTER_MIN,
            _ => LOOK_IN_SHORTAGE,
        };
        drop(shared);
        std::thread::sleep(pause);
    }
}

fn differ_much(before: &[Stock], now: &[Stock]) -> bool {
    let differ =
        |(before, now): (&Stock, &Stock)| before.free.abs_diff(now.free) > now.floor.max(before.free / NEWS_DIVISOR);
    before.len() != now.len() || before.iter().zip(now).any(differ)
}

/// A guest in swap space is slow, but nothing is killed.
fn with_swap(stocks: Vec<Stock>) -> impl Iterator<Item = Stock> {
    let (of_host, of_cgroup) = memory::swap_bytes();
    stocks.into_iter().map(move |stock| Stock {
        free: stock.free
            + (if stock.resource == Resource::Memory {
                of_host
            } else {
                of_cgroup
            } >> 20),
        ..stock
    })
}

/// How soon the guests can bring one of these `stocks` down to its floor, by their claims among the `resources`.
fn time_to_floor(stocks: &[Stock], resources: &Resources) -> Duration {
    let time = |stock: &Stock| {
        let (spare, known) = (stock.free.saturating_sub(stock.floor), resources.stock(stock.resource)?);
        let is_claimed = known.claimed > 0 && known.claimed.saturating_add(known.claimed_by_others) >= spare;
        is_claimed.then(|| Duration::from_millis(spare / MIB_PER_MS))
    };
    let soonest = stocks.iter().filter_map(time).min();
    soonest.map_or(LOOK_AFTER_MAX, |time| time.clamp(LOOK_AFTER_MIN, LOOK_AFTER_MAX))
}
