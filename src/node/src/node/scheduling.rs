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

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use rustix::process::{getpriority_process, nice, setpriority_process};
use thread_priority::{
    NormalThreadSchedulePolicy as Policy, ThreadSchedulePolicy, thread_native_id, thread_schedule_policy_param,
};

/// By how much a thread that works in the background for good is nicer than the others.
const NICER: i32 = 10;
/// What only who may raise priorities can be (setpriority(2)).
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

/// An executor that lets others go first as long as nobody waits for it.
#[derive(Debug)]
pub struct ExecutorPriority {
    process: u32,
    /// The node has sent nothing lately, and is not the sequencer.
    is_silent: bool,
    /// Otherwise it has to stay as it is.
    may_yield: bool,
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
    /// From now on, the executor in `process` yields to others, provided that this can be undone later, which needs `CAP_SYS_NICE`.
    /// `yields` shows the current state.
    pub(super) fn of(process: u32, yields: Yields, now: u64) -> ExecutorPriority {
        // Tried, not asked for: in a container the capability may be there and mean nothing, and a thread that cannot be
        // stopped from yielding starves.
        let may = getpriority_process(None)
            .and_then(|own| setpriority_process(None, LEAST_NICE).and_then(|()| setpriority_process(None, own)));
        // Whoever started the node may have chosen another scheduler for it.
        let policy = thread_schedule_policy_param(thread_native_id()).map(|(policy, _)| policy);
        let is_usual = matches!(policy, Ok(ThreadSchedulePolicy::Normal(policy)) if policy != Policy::Idle);
        let mut priority = ExecutorPriority {
            process,
            is_silent: false,
            may_yield: may.is_ok() && is_usual,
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
    pub(crate) fn hurry(&mut self, now: u64) {
        self.hurried_at = Some(now);
        self.set(false);
    }

    /// It never yields again.
    pub(super) fn end(&mut self) {
        self.set(false);
        self.may_yield = false;
    }

    fn set(&mut self, yields: bool) {
        if !self.may_yield || yields == self.yields.now() {
            return;
        }
        match set_process(self.process, yields) {
            Ok(()) => self.yields.0.store(yields, Ordering::Relaxed),
            Err(error) => tracing::debug!(%error, yields, "cannot change the executor's scheduling"),
        }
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
    use std::process::{Child, Command, Stdio};

    use super::*;

    /// A process that yields, and ends when somebody waits for it.
    fn priority(now: u64) -> (ExecutorPriority, Child) {
        let child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        (ExecutorPriority::of(child.id(), Yields::default(), now), child)
    }

    /// The policy is field 41 in proc_pid_stat(5), and the name is field 2.
    fn is_idle(priority: &ExecutorPriority) -> bool {
        let stat = fs::read_to_string(format!("/proc/{}/stat", priority.process)).unwrap();
        let policy = stat.rsplit_once(") ").unwrap().1.split(' ').nth(41 - 3).unwrap();
        policy.parse() == Ok(libc::SCHED_IDLE)
    }

    #[test]
    fn an_executor_yields_while_nobody_waits_for_it() {
        let own = getpriority_process(None).unwrap();
        let (mut priority, mut child) = priority(0);
        let may = priority.may_yield; // without permission it stays as it is, and says so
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
        priority.end();
        child.wait().unwrap();
    }

    #[test]
    fn an_executor_that_somebody_waits_for_hurries_at_once() {
        let (mut priority, mut child) = priority(0);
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
        assert_eq!(is_idle(&priority), priority.may_yield);
        priority.end();
        child.wait().unwrap();
    }

    #[test]
    fn an_ended_executor_is_harmless() {
        let (mut priority, mut child) = priority(0);
        child.kill().and_then(|()| child.wait()).unwrap();
        priority.hurry(1);
        assert_eq!(priority.yields.now(), priority.may_yield, "nothing was changed");
    }
}
