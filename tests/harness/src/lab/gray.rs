//! Hosts of the built-in store that fail half-way.

use std::collections::VecDeque;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use netbridge::{Port, Tap};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_demo::client::{Conversation, Pace};
use quorate_demo::topology::switch::{FLOATING, set_silent};
use quorate_demo::topology::{PEERS, UPLINK, inside, node};
use quorate_node::admin::{Client, Status, word};
use quorate_store::etcd::status::MemberState;
use tempfile::TempDir;

use super::lan::nft;
use super::{Lab, Setup};
use crate::echo;
use crate::shell::{printed, sh};

/// Numbers are milliseconds, or percent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Fsync(i64),

    /// An fsync takes 50 ms, and pauses for 1.5 s.
    SdCard,
    /// No write returns.
    Frozen,
    /// The host runs for a fifth of the time.
    Processor,
    Loss(u8),
    /// Of the packets of the floating address.
    ClientLoss(u8),
    DropsLarge,
    Deaf,
    Mute,
    /// Its link is gone for half a second in two.
    Flaps,
    /// Its link carries less than the client sends.
    Narrow,
    /// Its etcd stands still, and its member does not.
    EtcdHangs,
    /// From the next host.
    Cut,
    Far(u64),
}

/// What the sick host is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Sequencer,
    Leader,
    Follower,
    All,
}

pub const STALLS: [Fault; 4] = [Fault::Frozen, Fault::DropsLarge, Fault::Deaf, Fault::Cut];
pub const SLOWNESS: [Fault; 7] = [
    Fault::Narrow,
    Fault::Fsync(50),
    Fault::Fsync(500),
    Fault::Processor,
    Fault::Loss(5),
    Fault::Loss(30),
    Fault::ClientLoss(30),
];
pub const ROLES: [Role; 3] = [Role::Sequencer, Role::Leader, Role::Follower];

/// The numbers in a host's file for `gray.c`.
#[derive(Clone, Copy)]
pub enum Knob {
    SyncMs,
    Stall,
    AheadS,
}

/// Starts nodes and members from a shell that runs the `lines` first, with the node's directory in `$node`.
pub fn start_wrapped(setup: Setup, lines: &str) -> Option<(Lab, TempDir)> {
    start_in(tempfile::tempdir().unwrap(), setup, lines)
}

/// The same with the library of the C file `source`.
pub fn start_preloaded(setup: Setup, source: &str, lines: &str) -> Option<(Lab, TempDir)> {
    let files = tempfile::tempdir().unwrap();
    let library = format!("{}/preloaded.so", files.path().display());
    sh(&format!(
        "cc -shared -fPIC -fno-builtin -O1 -o {library} {}",
        crate::source(source).display()
    ));
    start_in(files, setup, &format!("{lines}\nexport LD_PRELOAD={library}"))
}

fn start_in(files: TempDir, setup: Setup, lines: &str) -> Option<(Lab, TempDir)> {
    let script = format!(
        "#!/bin/sh\nnode=$(dirname \"$3\")\n{lines}\nexec {} \"$@\"\n",
        crate::program().display()
    );
    std::fs::write(files.path().join("script"), script).unwrap();
    sh(&format!("install {0}/script {0}/quorate", files.path().display()));
    let program = Some(files.path().join("quorate"));
    Some((Lab::start(&Setup { program, ..setup })?, files))
}

/// A line for [`start_wrapped`], with which the `host` uses the portable TLS.
pub fn portable_tls_on(host: usize) -> String {
    format!("[ \"${{node##*/}}\" != {} ] || export QUORATE_TLS=portable", node(host))
}

pub fn start(setup: Setup) -> Option<(Lab, TempDir)> {
    let started = start_preloaded(setup, "tests/harness/src/lab/gray.c", "export GRAY=$node/gray")?;
    // A fault hits single packets.
    (0..3).for_each(|host| sh(&format!("ip -n {} link set {UPLINK} gso_max_segs 1", node(host))));
    Some(started)
}

impl Lab {
    pub fn whole_status(&self, host: usize) -> Option<Status> {
        Client::connect(&self.cluster.admin_socket(host))
            .and_then(Client::status)
            .ok()
    }

    /// Whether host `by` names this `part` of `host`.
    pub fn names(&self, by: usize, host: usize, part: &str) -> bool {
        let health = self.whole_status(by).map(|it| it.health).unwrap_or_default();
        health
            .get(host)
            .is_some_and(|it| it.ailments.iter().any(|it| it.part().name() == part))
    }

    pub fn turn_knob(&self, host: usize, knob: Knob, value: i64) {
        let file = std::fs::File::options()
            .write(true)
            .open(self.cluster.node_directory(host).join("gray"));
        file.unwrap()
            .write_all_at(&value.to_ne_bytes(), 8 * knob as u64)
            .unwrap();
    }

    /// Unlike the members' status, this needs no answer of a sick host.
    pub fn leads(&self, host: usize) -> bool {
        let (log, words) = (self.log(host), "this member of the store is now: ");
        log.rsplit_once(words)
            .is_some_and(|(_, state)| state.starts_with(&MemberState::Leader.to_string()))
    }

    /// Returns a host with this `role` when all are sound.
    pub fn cast(&self, role: Role) -> usize {
        self.wait_reached();
        self.wait("sound hosts", || {
            self.whole_status(0)
                .is_some_and(|it| it.health.iter().filter(|it| word(&it.fitness) == "sound").count() == 3)
        });
        let sequencer = self.sequencer();
        self.cluster
            .lead_store((sequencer + usize::from(role != Role::All)) % 3)
            .unwrap();
        (sequencer + role as usize) % 3
    }

    /// Its messages need packets of full size.
    pub fn stream(&self) -> Conversation {
        Conversation::start(self.guest(7), 1500, Pace::Every(echo::EVERY)).unwrap()
    }

    /// The host with this `role` has the `fault`, which `lasts` for so long after the roles have left it.
    pub fn suffer(&self, fault: Fault, role: Role, lasts: Duration) {
        let (sick, conversation) = (self.cast(role), self.stream());
        self.goes_on(&conversation);

        let (struck_at, others) = (Instant::now(), [(sick + 1) % 3, (sick + 2) % 3]);
        let part = match fault {
            Fault::Fsync(_) | Fault::SdCard | Fault::Frozen => Some("disk"),
            Fault::Processor => Some("processor"),
            // These look like a host or a member that is gone.
            Fault::Mute | Fault::Flaps | Fault::EtcdHangs => None,
            _ => Some("link"),
        };
        let is_other = |name: &Option<String>| others.iter().any(|it| *name == Some(node(*it)));
        let has_left = || {
            self.whole_status(others[1])
                .is_some_and(|it| is_other(&it.sequencer) && is_other(&it.speaker))
                && others.iter().any(|it| self.leads(*it))
                && others
                    .iter()
                    .all(|by| part.is_none_or(|part| self.names(*by, sick, part)))
        };
        let left_at = self.with_fault(sick, fault, || {
            self.wait(&format!("the roles to leave {} for {fault:?}", node(sick)), has_left);
            let left_at = Instant::now();
            self.goes_on(&conversation);
            sleep(lasts.saturating_sub(left_at.elapsed()));
            left_at
        });
        println!("  {fault:?}, {role:?}: left after {:.1?}", left_at - struck_at);
        echo::assert_whole(conversation);
    }

    /// `host` has the `fault` `meanwhile`.
    pub fn with_fault<T>(&self, host: usize, fault: Fault, meanwhile: impl FnOnce() -> T) -> T {
        let ends = AtomicBool::new(false);
        let lasts = |ms| {
            sleep(Duration::from_millis(ms));
            !ends.load(Ordering::Relaxed)
        };
        std::thread::scope(|scope| {
            scope.spawn(|| self.inflict(host, fault, lasts));
            let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(meanwhile));
            ends.store(true, Ordering::Relaxed);
            done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// `lasts` sleeps for so many milliseconds, and says whether the fault goes on.
    fn inflict(&self, host: usize, fault: Fault, lasts: impl Fn(u64) -> bool) {
        let (out, into, next) = (
            format!("iifname \"p{host}\""),
            format!("oifname \"p{host}\""),
            (host + 1) % 3,
        );
        let filter = |rules: String| {
            nft(
                PEERS,
                &format!("table bridge gray {{ chain fault {{ type filter hook forward priority 0; {rules} }}; }}"),
            );
            while lasts(10) {}
            nft(PEERS, "delete table bridge gray");
        };
        let some = |percent: u8| format!("numgen random mod 100 < {percent} drop;");
        match fault {
            Fault::Fsync(ms) => self.turn_knob(host, Knob::SyncMs, ms),
            Fault::Frozen => self.turn_knob(host, Knob::Stall, 2),

            Fault::SdCard => self.pause_disk(host, &lasts),
            Fault::Processor => {
                let signal = signaller(host, "");
                while lasts(10) {
                    signal(Signal::SIGSTOP);
                    lasts(40);
                    signal(Signal::SIGCONT);
                }
            }
            Fault::EtcdHangs => {
                let signal = signaller(host, "etcd");
                signal(Signal::SIGSTOP);
                while lasts(10) {}
                signal(Signal::SIGCONT);
            }
            Fault::Flaps => {
                while lasts(1500) {
                    set_silent(host, true).unwrap();
                    lasts(500);
                    set_silent(host, false).unwrap();
                }
            }
            Fault::Narrow => {
                sh(&format!(
                    "tc -n {PEERS} qdisc add dev p{host} root tbf rate 500kbit burst 6k latency 100ms"
                ));
                while lasts(10) {}
                sh(&format!("tc -n {PEERS} qdisc del dev p{host} root"));
            }
            Fault::Mute => filter(format!("{out} drop;")),
            Fault::Loss(percent) => filter(format!("{out} {0} {into} {0}", some(percent))),
            Fault::ClientLoss(percent) => filter(format!(
                "{out} ip saddr {FLOATING} {0} {into} ip daddr {FLOATING} {0}",
                some(percent)
            )),
            Fault::DropsLarge => filter(format!(
                "{out} meta length > 1400 drop; {into} meta length > 1400 drop;"
            )),
            Fault::Deaf => filter(format!("{into} drop;")),
            Fault::Cut => filter(format!(
                "{out} oifname \"p{next}\" drop; {into} iifname \"p{next}\" drop;"
            )),
            Fault::Far(ms) => delay(host, Duration::from_millis(ms / 2), &lasts),
        }
        while lasts(10) {}
        [Knob::SyncMs, Knob::Stall]
            .into_iter()
            .for_each(|knob| self.turn_knob(host, knob, 0));
    }

    fn pause_disk(&self, host: usize, lasts: impl Fn(u64) -> bool) {
        self.turn_knob(host, Knob::SyncMs, 50);
        while lasts(3000 + 1100 * host as u64) {
            self.turn_knob(host, Knob::Stall, 1);
            lasts(1500);
            self.turn_knob(host, Knob::Stall, 0);
        }
    }

    /// The host with all roles is cut off, beside a host that only votes and has this `fault`. Returns the longest silence of TCP.
    pub fn lose_beside_voter(&mut self, fault: Fault) -> Duration {
        let host = self.cast(Role::All);
        let (voter, conversation) = ((host + 1) % 3, self.stream());
        self.cluster.pause(voter);
        self.with_fault(voter, fault, || {
            self.goes_on(&conversation);
            self.call(|| {
                self.goes_on(&conversation);
                set_silent(host, true).unwrap();
                (0..3).for_each(|_| self.goes_on(&conversation));
            })
        });
        echo::assert_whole(conversation).longest_gap(None)
    }
}

/// For the processes on `host` whose names begin with `name`.
pub(super) fn signaller(host: usize, name: &str) -> impl Fn(Signal) {
    let is_named =
        |pid: &&str| std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it.starts_with(name));
    let all = printed(&format!("ip netns pids {}", node(host)));
    let pids = Vec::from_iter(
        all.lines()
            .filter(is_named)
            .map(|pid| Pid::from_raw(pid.parse().unwrap())),
    );
    move |signal| pids.iter().for_each(|pid| _ = kill(*pid, signal))
}

/// Puts a long cable between `host` and the switch.
fn delay(host: usize, one_way: Duration, lasts: impl Fn(u64) -> bool) {
    let options = || netbridge::tap::Options {
        carrier: true,
        ..Default::default()
    };
    let ends = inside(PEERS, || {
        ["near", "far"].map(|name| Tap::open(name, options()).unwrap())
    });
    let link = format!("ip -n {PEERS} link");
    sh(&format!(
        "{link} add away up type bridge && {link} set near master br0 up && {link} set far master away up && {link} set p{host} master away"
    ));
    let (mut frames, mut buffer) = (VecDeque::new(), [0; 2048]);
    while lasts(1) {
        for (from, to) in [(&ends[0], &ends[1]), (&ends[1], &ends[0])] {
            while let Ok(length) = from.recv(&mut buffer) {
                frames.push_back((Instant::now(), to, buffer[..length].to_vec()));
            }
        }
        while let Some((_, to, frame)) = frames.pop_front_if(|it| it.0.elapsed() >= one_way) {
            let _ = to.send(&frame); // it is lost
        }
    }
    sh(&format!("{link} set p{host} master br0 && {link} del away"));
}
