//! Who gets the host's processors first: scheduling policies and priorities of threads, sched(7).
//!
//! The node's main thread and the database's threads run for microseconds, and every node waits for them. An executor runs
//! for milliseconds. Others wait for it only in three cases: its node sends the replies, its node is the sequencer (which
//! appends only as fast as its own executor runs), or it has to catch up. Where nodes share a host, all other executors run
//! only in idle time (`SCHED_IDLE`): any thread that wakes up preempts them at once. A higher nice value is not enough,
//! because such a thread keeps its time slice. If the database has to wait for that twice in an append, a search on three
//! nodes takes half a millisecond longer.
//!
//! On a busy host there is no idle time, and a starved thread cannot raise its own priority. So the main thread watches its
//! executor: if the executor makes no progress, the main thread gives it normal priority until it has caught up
//! ([`ExecutorPriority::look`]). All of this is best effort: without it the node is slower, but still correct.

use std::os::unix::thread::JoinHandleExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::{fs, io};

use rustix::process::{getpriority_process, nice, setpriority_process};
use thread_priority::{
    NormalThreadSchedulePolicy as Policy, ThreadPriority, ThreadSchedulePolicy, set_thread_priority_and_policy,
    thread_native_id, thread_schedule_policy_param,
};

/// By how much a thread that works in the background for good is nicer than the others.
const NICER: i32 = 10;
/// What only who may raise priorities can be (setpriority(2)); the library asks for it, too.
const LEAST_NICE: i32 = -20;
/// A node that sent nothing for this long (ns) has nobody who waits for it.
const SILENT_AFTER: u64 = 1_000_000_000;
/// A thread that did not get through its work in this time (ns) gets too little: it yields again when nothing is left to do.
const LATE_AFTER: u64 = 50_000_000;
/// For how long (ns) a thread does not yield when somebody may wait for it.
const HURRIES_FOR: u64 = 1_000_000_000;

/// Let other threads have the processor first, for good.
pub fn yield_to_others() {
    if let Err(error) = nice(NICER) {
        tracing::debug!(%error, "cannot change this thread's priority");
    }
}

/// Does long `work` on a thread that lets a running node go first, and waits for it.
pub(super) fn politely<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || {
            yield_to_others();
            work()
        });
        thread?.join().map_err(|_| io::Error::other("a thread has panicked"))
    })
}

/// What an [`ExecutorPriority`] schedules.
#[derive(Debug)]
enum Scheduled {
    /// A thread, and those that do parts of its work: they wait for each other, so all are scheduled alike. A handle is kept as long as
    /// its number is used, because until then the number names no other thread.
    Threads(JoinHandle<()>, Vec<JoinHandle<()>>),
    /// The threads that run a guest in this child.
    Process(u32),
    Nothing,
}

/// Whether a thread lets others go first, for the thread itself to see.
#[derive(Debug, Clone, Default)]
pub struct Yields(Arc<AtomicBool>);

impl Yields {
    /// Whether others go first now.
    #[must_use]
    pub fn now(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Why a thread's work matters at the moment, as seen by the thread that gives it work. Times are ns of the monotonic
/// clock.
#[derive(Debug, Clone, Copy)]
pub struct Duty {
    /// Outputs this node has sent so far.
    pub sent: u64,
    /// This node is the sequencer.
    pub leads: bool,
    /// When the thread got the oldest work that is not finished; `None`: it has nothing to do.
    pub oldest: Option<u64>,
}

/// A thread that lets others go first as long as nobody waits for it.
#[derive(Debug)]
pub struct ExecutorPriority {
    scheduled: Scheduled,
    /// The node has sent nothing lately, and is not the sequencer.
    is_silent: bool,
    /// How it is scheduled when it does not yield; `None`: it has to stay as it is.
    usual: Option<Policy>,
    yields: Yields,
    /// Outputs sent until the last look, and when there was a new one.
    sent: u64,
    sent_at: u64,
    /// It has to catch up.
    late: bool,
    /// When somebody had a reason to wait for it.
    hurried_at: Option<u64>,
}

impl ExecutorPriority {
    /// From now on, `thread` yields to others, provided that this can be undone later, which needs `CAP_SYS_NICE`. `yields`
    /// shows the current state.
    #[must_use]
    pub fn new(thread: JoinHandle<()>, helpers: Vec<JoinHandle<()>>, yields: Yields, now: u64) -> ExecutorPriority {
        ExecutorPriority::of(Scheduled::Threads(thread, helpers), yields, now)
    }

    /// The same for the executor in this `process`, if it has one of its own.
    pub(super) fn of_process(process: Option<u32>, yields: Yields, now: u64) -> ExecutorPriority {
        ExecutorPriority::of(process.map_or(Scheduled::Nothing, Scheduled::Process), yields, now)
    }

    fn of(scheduled: Scheduled, yields: Yields, now: u64) -> ExecutorPriority {
        // Tried, not asked for: in a container the capability may be there and mean nothing, and a thread that cannot be
        // stopped from yielding starves.
        let may = getpriority_process(None)
            .and_then(|own| setpriority_process(None, LEAST_NICE).and_then(|()| setpriority_process(None, own)));
        let may = may.ok().filter(|()| !matches!(scheduled, Scheduled::Nothing));
        let thread = match &scheduled {
            Scheduled::Threads(thread, _) => thread.as_pthread_t(),
            Scheduled::Process(_) | Scheduled::Nothing => thread_native_id(),
        };
        let policy = thread_schedule_policy_param(thread).map(|(policy, _)| policy);
        let usual = match policy {
            Ok(ThreadSchedulePolicy::Normal(policy)) if may.is_some() && policy != Policy::Idle => Some(policy),
            _ => None, // it may not, or whoever started the node chose another scheduler for it
        };
        let mut priority = ExecutorPriority {
            scheduled,
            is_silent: false,
            usual,
            yields,
            sent: 0,
            sent_at: now,
            late: false,
            hurried_at: None,
        };
        priority.set(true);
        priority
    }

    /// Checks whether anybody waits for the thread now, and adjusts its priority.
    pub fn look(&mut self, duty: Duty, now: u64) {
        let since = |then: u64| now.saturating_sub(then);
        if duty.sent != self.sent {
            (self.sent, self.sent_at) = (duty.sent, now);
        }
        let waited = duty.oldest.map(since);
        self.late = waited.is_some_and(|waited| self.late || waited >= LATE_AFTER);
        self.is_silent = (duty.sent == 0 || since(self.sent_at) >= SILENT_AFTER) && !duty.leads;
        let hurries = self.hurried_at.is_some_and(|at| since(at) < HURRIES_FOR);
        self.set(self.is_silent && !hurries && !self.late);
    }

    /// As of the last look.
    pub(super) fn is_silent(&self) -> bool {
        self.is_silent
    }

    /// Somebody may wait for it: it does not yield for a while.
    pub fn hurry(&mut self, now: u64) {
        self.hurried_at = Some(now);
        self.set(false);
    }

    /// Wait until the thread has ended, and return its helpers. A panic in it was reported by the panic hook already.
    pub fn join(mut self) -> Vec<JoinHandle<()>> {
        self.end();
        let Scheduled::Threads(thread, helpers) = self.scheduled else {
            return Vec::new();
        };
        let _ = thread.join();
        helpers
    }

    /// It never yields again.
    pub(super) fn end(&mut self) {
        self.set(false);
        self.usual = None;
    }

    fn set(&mut self, yields: bool) {
        let Some(usual) = self.usual else { return };
        if yields == self.yields.now() {
            return;
        }
        let policy = ThreadSchedulePolicy::Normal(if yields { Policy::Idle } else { usual });
        // The library sets the policy of the thread it is told, but the niceness of the thread that calls it.
        let own = getpriority_process(None);
        let set = |thread: &JoinHandle<()>| {
            set_thread_priority_and_policy(thread.as_pthread_t(), ThreadPriority::Max, policy)
        };
        let changed = match &self.scheduled {
            Scheduled::Threads(thread, helpers) => std::iter::once(thread)
                .chain(helpers)
                .try_for_each(set)
                .map_err(io::Error::other),
            Scheduled::Process(process) => set_process(*process, yields),
            Scheduled::Nothing => Ok(()),
        };
        match changed {
            Ok(()) => self.yields.0.store(yields, Ordering::Relaxed),
            Err(error) => tracing::debug!(%error, yields, "cannot change the executor's scheduling"),
        }
        let _ = own.and_then(|own| setpriority_process(None, own)); // it was allowed to be so nice
    }
}

/// Its thread for drafts keeps its priority, because the node's disk waits for it.
fn set_process(process: u32, is_idle: bool) -> io::Result<()> {
    for task in fs::read_dir(format!("/proc/{process}/task"))?.flatten() {
        let name = fs::read_to_string(task.path().join("comm")).unwrap_or_default();
        if let (Some(Ok(thread)), false) = (task.file_name().to_str().map(str::parse), name.trim() == "draft") {
            quorate_host::child::set_idle(thread, is_idle)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    /// A thread that yields until its sender is dropped.
    fn priority(now: u64) -> (ExecutorPriority, std::sync::mpsc::Sender<()>) {
        let (end, ended) = channel();
        let ended = Arc::new(std::sync::Mutex::new(ended));
        let wait = move || assert!(ended.lock().unwrap().recv().is_err(), "nobody sends");
        let [thread, helper] = [wait.clone(), wait].map(std::thread::spawn);
        (ExecutorPriority::new(thread, vec![helper], Yields::default(), now), end)
    }

    fn is_idle(priority: &ExecutorPriority) -> bool {
        let Scheduled::Threads(thread, helpers) = &priority.scheduled else {
            unreachable!()
        };
        let (policy, _) = thread_schedule_policy_param(thread.as_pthread_t()).unwrap();
        let (of_helper, _) = thread_schedule_policy_param(helpers[0].as_pthread_t()).unwrap();
        assert_eq!(of_helper, policy);
        policy == ThreadSchedulePolicy::Normal(Policy::Idle)
    }

    #[test]
    fn a_thread_yields_while_nobody_waits_for_it() {
        let own = getpriority_process(None).unwrap();
        let (mut priority, end) = priority(0);
        let may = priority.usual.is_some(); // without permission it stays as it is, and says so
        let mut expect = |what: &str, at: u64, sent: u64, leads: bool, oldest: Option<u64>, yields: bool| {
            priority.look(Duty { sent, leads, oldest }, at);
            assert_eq!(priority.yields.now(), yields && may, "{what}");
            assert_eq!(is_idle(&priority), yields && may, "{what}");
        };
        expect("nothing was sent yet", 0, 0, false, None, true);
        expect("it sends", 0, 1, false, None, false);
        expect("it sent just now", SILENT_AFTER - 1, 1, false, None, false);
        expect("it is silent", SILENT_AFTER, 1, false, None, true);
        expect("it leads", SILENT_AFTER, 1, true, None, false);
        expect("it follows again", SILENT_AFTER, 1, false, None, true);
        let given = 2 * SILENT_AFTER;
        let late = given + LATE_AFTER;
        expect("it is given work", given, 1, false, Some(given), true);
        expect("it does not get on", late, 1, false, Some(given), false);
        expect("it gets on", late, 1, false, Some(late), false);
        expect("it has caught up", late, 1, false, None, true);
        assert_eq!(getpriority_process(None).unwrap(), own, "the caller's is what it was");
        drop(end);
        priority.join();
    }

    #[test]
    fn a_thread_that_somebody_waits_for_hurries_at_once() {
        let (mut priority, end) = priority(0);
        priority.hurry(5);
        assert!(!priority.yields.now() && !is_idle(&priority));
        let idle = Duty {
            sent: 0,
            leads: false,
            oldest: None,
        };
        priority.look(idle, 5 + HURRIES_FOR - 1);
        assert!(!is_idle(&priority), "for a while");
        priority.look(idle, 5 + HURRIES_FOR);
        assert_eq!(is_idle(&priority), priority.usual.is_some());
        drop(end);
        priority.join();
    }

    #[test]
    fn an_ended_thread_is_harmless() {
        let (mut priority, end) = priority(0);
        drop(end);
        let Scheduled::Threads(thread, _) = &priority.scheduled else {
            unreachable!()
        };
        while !thread.is_finished() {
            std::thread::yield_now();
        }
        priority.hurry(1);
        priority.join();
    }
}
