//! Measures the node's threads, its writes and its free space, on a thread of its own: the disk may hang.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use quorate_host::space::Space;
use quorate_host::writes::{Meter, Rate};

pub(super) const MEASURE_EVERY: Duration = Duration::from_secs(2);
/// A figure is of so many measurements.
const KEPT: usize = 3;

/// How long something takes that is done again and again.
#[derive(Debug, Default)]
pub(super) struct Latency {
    last: [Duration; KEPT],
    /// The first attempt since the last success.
    begun: Option<Instant>,
}

impl Latency {
    pub(super) fn begin(&mut self) {
        self.begun.get_or_insert_with(Instant::now);
    }

    pub(super) fn end(&mut self, took: Duration) {
        self.last.rotate_right(1);
        (self.last[0], self.begun) = (took, None);
    }

    /// The median; or the time so far, if it hangs.
    pub(super) fn ms(&self) -> u32 {
        let mut sorted = self.last;
        sorted.sort_unstable();
        let hangs = self
            .begun
            .map(|at| at.elapsed())
            .filter(|so_far| *so_far > MEASURE_EVERY);
        u32::try_from(sorted[KEPT / 2].max(hangs.unwrap_or_default()).as_millis()).unwrap_or(u32::MAX)
    }
}

#[derive(Default, Clone, Copy)]
pub(super) struct Readings {
    /// The share of the time in which a thread was ready but had no core: the highest among the node's threads.
    pub waits_percent: u8,
    /// The same for the time in which it ran.
    pub runs_percent: u8,
    /// The share in which the main thread has waited.
    pub main_waits_percent: u8,
    pub is_space_short: bool,
    pub writes: Option<Rate>,
}

/// It measures the process, which outlives a main loop.
static WRITES: LazyLock<Mutex<Meter>> = LazyLock::new(Mutex::default);

type Shared = Mutex<Readings>;

/// The thread ends after this is dropped.
pub(super) struct Gauges(Arc<Shared>);

impl Gauges {
    pub(super) fn start(state_dir: PathBuf) -> Gauges {
        let gauges = Gauges(Arc::default());
        let shared = Arc::downgrade(&gauges.0);
        let thread = std::thread::Builder::new().name("gauges".into());
        if let Err(error) = thread.spawn(move || measure(&state_dir, &shared)) {
            tracing::warn!(%error, "the status will say nothing of this node's threads and writes");
        }
        gauges
    }

    pub(super) fn read(&self) -> Readings {
        *lock(&self.0)
    }
}

fn lock(shared: &Shared) -> MutexGuard<'_, Readings> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn measure(state_dir: &Path, shared: &Weak<Shared>) {
    let (mut samples, main) = (VecDeque::<Threads>::new(), std::process::id().to_string().into());
    while let Some(shared) = shared.upgrade() {
        let now = Threads::read();
        let percent = |only: Option<&OsString>| samples.front().map_or([0; 2], |first| now.percent_since(first, only));
        let ([runs_percent, waits_percent], [_, main_waits_percent]) = (percent(None), percent(Some(&main)));
        samples.push_back(now);
        samples.drain(..samples.len().saturating_sub(KEPT));
        let (space, writes) = (
            Space::at(state_dir),
            WRITES.lock().unwrap_or_else(PoisonError::into_inner).read(None),
        );
        *lock(&shared) = Readings {
            waits_percent,
            runs_percent,
            main_waits_percent,
            is_space_short: space.is_some_and(|it| it.free_bytes < it.reserve_bytes),
            writes,
        };
        drop(shared);
        std::thread::sleep(MEASURE_EVERY);
    }
}

/// How long each thread has run, and has waited for a core, in nanoseconds (Linux' Documentation/scheduler/sched-stats.rst).
struct Threads {
    at: Instant,
    times: BTreeMap<OsString, [u64; 2]>,
}

impl Threads {
    fn read() -> Threads {
        let times = |task: fs::DirEntry| {
            let text = fs::read_to_string(task.path().join("schedstat")).ok()?;
            let mut numbers = text.split(' ').map_while(|number| number.parse().ok());
            Some((task.file_name(), [numbers.next()?, numbers.next()?]))
        };
        let processes = quorate_host::child::proc_files("task").into_iter();
        let tasks = processes.flat_map(fs::read_dir).flatten().flatten();
        Threads {
            at: Instant::now(),
            times: tasks.filter_map(times).collect(),
        }
    }

    /// The highest share of each of the two times, among all threads or of `only` one.
    fn percent_since(&self, first: &Threads, only: Option<&OsString>) -> [u8; 2] {
        [0, 1].map(|kind| {
            let before = |id| first.times.get(id).map_or(0, |times| times[kind]);
            let most = self
                .times
                .iter()
                .filter(|(id, _)| only.is_none_or(|only| only == *id))
                .map(|(id, times)| times[kind].saturating_sub(before(id)))
                .max();
            (u128::from(most.unwrap_or(0)) * 100 / (self.at - first.at).as_nanos().max(1)).min(100) as u8
        })
    }
}
