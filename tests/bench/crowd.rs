//! The default installation under more load than its hosts can bear: thousands of busy connections, and processors that others use.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use harness::lab::guests::in_default_guest;
use harness::lab::{Lab, StoreKind, TIMEOUT};
use harness::shell::sh;
use quorate_demo::topology::inside;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

use crate::busy::occupy_all_cores;
use crate::default_installation::{Booted, finish, start, start_echo};
use crate::{Figures, apart, median};

const CONNECTIONS: usize = 5000;
const PORT: u16 = 7007;
const MESSAGE_BYTES: usize = 64;
const PAUSE: Duration = Duration::from_millis(1500);
const PAUSES: usize = 5;
const OVERLOADED: Duration = Duration::from_secs(60);
/// An echo server with epoll: 291, 233 and 232 are epoll_create1, epoll_ctl and epoll_wait.
const SERVER: &str = r#"use IO::Socket::INET; my $port = shift; my ($poll, %open) = syscall(291, 0);
    sub watch { my $event = pack("LQ", 1, fileno $_[0]); syscall(233, $poll, 1, fileno $_[0], $event); $open{fileno $_[0]} = $_[0] }
    watch(my $door = IO::Socket::INET->new(LocalPort => $port, Listen => 4096)); my $events = "\0" x (12 * 256);
    while (1) { my $count = syscall(232, $poll, $events, 256, -1); for my $number (unpack("(x4Q)$count", $events)) {
        my $from = $open{$number}; if ($from == $door) { accept(my $new, $door); watch($new) }
        elsif (sysread($from, my $data, 4096)) { syswrite($from, $data) } else { close delete $open{$number} } } }"#;

/// Connections of which each sends its next message as soon as it has the echo of the last.
struct Crowd {
    begun: Instant,
    /// For each: when it sent the last message that was echoed, in milliseconds.
    echoed_ms: Arc<Vec<AtomicU64>>,
    _stop: oneshot::Sender<()>,
}

impl Crowd {
    fn start(to: SocketAddr) -> Crowd {
        let connect = |_| TcpStream::connect_timeout(&to, TIMEOUT).unwrap();
        let streams: Vec<TcpStream> = inside("client", || (0..CONNECTIONS).map(connect).collect());
        let echoed_ms = Arc::new(Vec::from_iter(streams.iter().map(|_| AtomicU64::new(0))));
        let (begun, shared, (stop, stopped)) = (Instant::now(), Arc::clone(&echoed_ms), oneshot::channel());
        let talk = async |stream: TcpStream, all: Arc<Vec<AtomicU64>>, number: usize, begun: Instant| {
            stream.set_nonblocking(true).unwrap();
            let (mut stream, mut echo) = (tokio::net::TcpStream::from_std(stream).unwrap(), [0; MESSAGE_BYTES]);
            loop {
                let sent_ms = begun.elapsed().as_millis() as u64;
                stream.write_all(&[sent_ms as u8; MESSAGE_BYTES]).await.unwrap();
                stream.read_exact(&mut echo).await.unwrap();
                assert_eq!(echo, [sent_ms as u8; MESSAGE_BYTES]);
                all[number].store(sent_ms, Ordering::Relaxed);
            }
        };
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_io()
                .build()
                .unwrap();
            for (number, stream) in streams.into_iter().enumerate() {
                runtime.spawn(talk(stream, Arc::clone(&shared), number, begun));
            }
            drop(runtime.block_on(stopped));
        });
        Crowd {
            begun,
            echoed_ms,
            _stop: stop,
        }
    }

    /// Returns when each connection has had the echo of a message that it has sent from now on.
    fn all_flow(&self, lab: &Lab) -> Duration {
        let now = self.begun.elapsed();
        let flows = |sent_ms: &AtomicU64| u128::from(sent_ms.load(Ordering::Relaxed)) > now.as_millis();
        let all = lab.cluster.wait_for("all connections to flow", 5 * TIMEOUT, || {
            self.echoed_ms.iter().all(flows)
        });
        all.unwrap();
        self.begun.elapsed() - now
    }
}

/// No commit ends meanwhile.
fn pause_store(lab: &Lab) {
    let parents = Vec::from_iter((0..3).map(|host| lab.cluster.member_pid(host).unwrap().to_string()));
    let signal = |name: &str| sh(&format!("pkill -{name} --parent {}", parents.join(",")));
    signal("STOP");
    std::thread::sleep(PAUSE);
    signal("CONT");
}

pub fn measure(figures: &mut Figures) {
    let booted = Booted::new(1);
    sh(&format!("prlimit --pid {} --nofile=16384:", std::process::id()));
    apart(|| {
        let lab = start(&booted.setup(StoreKind::BuiltIn));
        overloaded(&lab, figures);
        in_default_guest(&format!(
            "ulimit -n 16384; perl -e '{SERVER}' {PORT} >/dev/null 2>&1 </dev/null & \
             until busybox nc 127.0.0.1 {PORT} </dev/null; do sleep 0.1; done"
        ));
        let crowd = Crowd::start(lab.guest(PORT));
        crowd.all_flow(&lab);
        let (mut usual, mut paused) = (Vec::new(), Vec::new());
        for _ in 0..PAUSES {
            usual.push(crowd.all_flow(&lab).as_secs_f64());
            pause_store(&lab);
            paused.push(crowd.all_flow(&lab).as_secs_f64());
        }
        let drops = (0..3).map(|host| lab.json(host, "status")["edge"]["drops"].to_string());
        println!(
            "  usual {usual:.1?}, paused {paused:.1?}, drops {}",
            drops.collect::<String>()
        );
        figures.add("rounds_crowd", PAUSES as f64);
        figures.add("crowd_usual_s", median(usual));
        figures.add("crowd_after_pause_s", median(paused));
        figures.add("overloaded_given_up", given_up(&lab) as f64);
        drop(crowd);
        lab.cluster.wait_ready(TIMEOUT).unwrap();
        finish(&lab);
    });
}

/// How often the probes have made a node leave its clients to the others.
fn given_up(lab: &Lab) -> usize {
    let count = |host| lab.log(host).matches("clients cannot reach this node").count();
    (0..3).map(count).sum()
}

/// A client streams, while other programs want all cores.
fn overloaded(lab: &Lab, figures: &mut Figures) {
    start_echo();
    let term = || lab.cluster.status(lab.sequencer()).expect("it answers").term;
    let (conversation, before) = (lab.converse(), term());
    occupy_all_cores(OVERLOADED);
    figures.add("overloaded_takeovers", (term() - before) as f64);
    assert_eq!(conversation.finish().broken, None);
}
