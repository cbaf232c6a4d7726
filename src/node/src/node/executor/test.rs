//! What the executor does about a machine that fails.

#[path = "../../../../guest/src/state/test/story.rs"]
pub(super) mod story;

use std::os::fd::AsFd;
use std::path::Path;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use netbridge::ingress::{Ingress, Mode};
use netbridge::limits::Limits;
use netbridge::{Mac, Tap};
use nix::sched::{CloneFlags, unshare};
use quorate_guest::copy::{Directory, LocalCopy};
use quorate_guest::state::{DeviceConfig, Guest, NetworkConfig};
use quorate_protocol::log::{AgreedTime, Button, Grant, Payload, Term};
use tempfile::TempDir;

use super::*;
use crate::node::capture::Capture;
use crate::node::edge::{Edge, Uplinks};
use crate::node::egress::{Gate, Sent};
use story::{Story, definition, make_fragile, typed};

/// The test that is an executor if it has the argument [`AS_EXECUTOR`]. The harness takes that for a filter that matches nothing.
const EXECUTOR_TEST: &str = "node::executor::test::an_executor_is_a_process_that_ends_with_its_guest";
const AS_EXECUTOR: &str = "as-executor";

/// This program. Its harness prints before the test begins, so the standard output and error change places until then.
fn program() -> std::process::Command {
    let mut shell = std::process::Command::new("/bin/sh");
    shell
        .args(["-c", r#"exec "$0" "$@" 3>&1 1>&2 2>&3 3>&-"#])
        .arg(std::env::current_exe().unwrap());
    shell.args(["--exact", "--nocapture", EXECUTOR_TEST, AS_EXECUTOR]);
    shell
}

fn be_executor() -> ! {
    let news = std::io::stderr().as_fd().try_clone_to_owned().unwrap();
    nix::unistd::dup2_stderr(std::io::stdout()).unwrap();
    nix::unistd::dup2_stdout(news).unwrap();
    main().unwrap();
    std::process::exit(0)
}

/// Each guest in an executor of these tests fails when it prints `!`.
pub(super) fn fragile(mut guest: Guest) -> Guest {
    make_fragile(guest.machine_mut());
    guest
}

/// It puts guests into processes of this program.
pub(super) fn builder() -> InExecutor {
    start_launcher(program).unwrap();
    InExecutor { is_polite: false }
}

/// A node's copy in `root`, for the log that begins with `genesis`.
pub(super) fn empty_copy(root: &Path, genesis: &Entry) -> Arc<LocalCopy> {
    let directory = Directory::of(root, "door");
    directory.begin(genesis).unwrap();
    LocalCopy::empty(&directory).unwrap()
}

fn first_guest(root: &Path, genesis: &Entry) -> GuestProcess {
    let copy = empty_copy(root, genesis);
    builder()
        .first(copy, (&definition(), &[NetworkConfig::L2]), None, genesis)
        .unwrap()
}

#[test]
fn an_executor_is_a_process_that_ends_with_its_guest() {
    if std::env::args().any(|argument| argument == AS_EXECUTOR) {
        be_executor();
    }
    let root = tempfile::tempdir().unwrap();
    let guest = first_guest(root.path(), &Story::new().last);
    let process = Path::new("/proc").join(guest.process().to_string());
    assert!(guest.process() != std::process::id() && process.exists());
    drop(guest);
    assert!(!process.exists());
}

/// An executor with a fragile guest, and a TAP in a network of its own; `None` where that may not be made, which is said.
fn executor(genesis: &Entry) -> Option<(TempDir, Executor, Receiver<Report>)> {
    if let Err(error) = unshare(CloneFlags::CLONE_NEWNET) {
        skip::skip(&format!("a network namespace: {error}"));
        return None;
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let _entered = runtime.enter();
    let mode = Mode::L2 {
        guest: Mac([2, 0, 0, 0, 0, 1]),
        ipv6_multicast: false,
        promiscuous: false,
    };
    let tap = Tap::open("quorate0", Default::default()).unwrap();
    let edge = Edge::new(
        tap,
        Ingress::new(mode, Limits::default()),
        true,
        Uplinks::default(),
        None,
        (Capture::of(&["quorate0"]).remove(0), None),
        nat::Cookies::new([0; 32]),
    )
    .unwrap();
    let gate = Arc::new(Gate::new(Duration::from_secs(1)));
    let egress = Egress::new(
        NodeId(0),
        [(netbridge::egress::Policy::All, edge.wire())],
        gate,
        Arc::new(Sent::default()),
        Duration::from_secs(1),
    );
    let (root, (to, reports)) = (tempfile::tempdir().unwrap(), channel());
    let (guest, seats) = (first_guest(root.path(), genesis), Seats::new("test", 0).0);
    let report = move |report| drop(to.send(report));
    let mut executor = Executor::run((NodeId(0), Release::Commit), guest, egress, seats, report).unwrap();
    executor.hurry(); // no main loop would raise its priority on a busy host
    Some((root, executor, reports))
}

#[test]
fn the_executor_survives_a_machine_that_fails() {
    let mut story = Story::new();
    let Some((_root, mut executor, reports)) = executor(&story.last) else {
        return;
    };
    let mut apply = |executor: &mut Executor, payloads: Vec<Payload>| {
        let payloads = payloads.into_iter().map(|payload| (0, payload)).collect();
        let (entry, received) = (Arc::new(story.entry(payloads)), mono_ns());
        executor.command(Command::Apply { entry, received }).unwrap();
        reports.recv().unwrap()
    };
    let digest = |executor: &mut Executor| {
        let (reply, answer) = oneshot::channel();
        executor.command(Command::Digest { at: None, reply }).unwrap();
        answer.blocking_recv().unwrap().unwrap()
    };
    assert_eq!(apply(&mut executor, vec![]).stopped, None);
    let report = apply(&mut executor, vec![typed("oh!")]);
    assert_eq!(report.stopped.map(|stopped| stopped.index), Some(Index(2)));
    assert_eq!(report.vote, Some(digest(&mut executor)));
    let report = apply(&mut executor, vec![Payload::Snapshot { uploader: NodeId(0) }]);
    assert!(report.stopped.is_some() && report.snapshot_ns.is_some());
    let (reply, evidence) = oneshot::channel();
    executor.command(Command::Evidence { reply }).unwrap();
    let draft = evidence.blocking_recv().unwrap();
    assert_eq!((draft.index, draft.digest), (Index(3), digest(&mut executor).digest));
    let report = apply(&mut executor, vec![Payload::Button(Button::Reset), typed("well")]);
    assert_eq!((report.stopped, &*report.serial[0].bytes), (None, &b"well"[..]));
    assert_eq!(digest(&mut executor).index, Index(4));
}

/// A log with open grants, and its first two entries. The grant of the second one is open, and takes 10 ms.
pub(super) fn quiet_log() -> [Entry; 3] {
    let devices = DeviceConfig::of([0; 32], (&[], None, &[]), &[], &[]).modernized(false);
    let genesis = Entry::genesis([7; 32], AgreedTime(0)).outlining("1".parse().unwrap(), devices.encode());
    let first = after(&genesis, 500);
    let second = after(&first, 510);
    [genesis, first, second]
}

fn after(last: &Entry, until_ms: u64) -> Entry {
    let (ticks, until) = (1_000, AgreedTime(until_ms * 1_000_000));
    Entry::after(last, Term(1), 1, Vec::new(), Grant { ticks, until })
}

#[test]
fn a_digest_that_is_asked_for_between_repeats_is_that_of_the_next_entry() {
    let [genesis, first, second] = quiet_log();
    let Some((_root, mut executor, reports)) = executor(&genesis) else {
        return;
    };
    let mut replayed = Guest::new(&definition(), &[NetworkConfig::L2], None, &genesis).unwrap();
    let mut apply = |executor: &mut Executor, entry: &Entry| {
        replayed.apply(entry);
        let (entry, received) = (Arc::new(entry.clone()), mono_ns());
        executor.command(Command::Apply { entry, received }).unwrap();
        reports.recv().unwrap();
    };
    apply(&mut executor, &first);
    apply(&mut executor, &second);
    let (term, index, repeats) = (second.term, second.index, 3);
    executor.repeat(Horizon { term, index, repeats }, mono_ns()).unwrap();
    reports.recv().unwrap();
    let answers = [None, Some(index)].map(|at| {
        let (reply, answer) = oneshot::channel();
        executor.command(Command::Digest { at, reply }).unwrap();
        answer
    });
    apply(&mut executor, &after(&second, 565));
    let [next, passed] = answers.map(|answer| answer.blocking_recv().unwrap());
    assert_eq!(next.unwrap(), replayed.current_digest());
    assert!(passed.ok().is_none());
}
