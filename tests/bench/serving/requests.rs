//! What a request of Redis takes on the default installation, beside the latest release. Its guest does least for a request, so the rest
//! shows most. The two take short turns, because they differ by less than the host does from one second to the next.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, poll};
use quorate_demo::topology::inside;
use quorate_demo::topology::switch::FLOATING;

use super::MANY;
use super::sides::{Guests, Side};
use crate::turns::{Turn, in_turns};
use crate::{Figures, median};

const ROUNDS: usize = 200;
const TURN: Duration = Duration::from_millis(100);
const WARM_UP: Duration = Duration::from_secs(3);
const PORT: u16 = 6379;
const CONNECTIONS: [u32; 2] = [1, MANY];
const ANSWER: [u8; 5] = *b"+OK\r\n";

struct Measured {
    /// Of each request of each round.
    times_ms: Vec<Vec<f64>>,
    /// A host's processor time in all rounds, also in those of the other side.
    cpu_ms: f64,
}

/// Each connection has one request under way for so much `time`. Returns how many ms each has taken.
fn ask(connections: &[TcpStream], time: Duration) -> Vec<f64> {
    let (end, mut times_ms) = (Instant::now() + time, Vec::new());
    let send = |mut to: &TcpStream, key: usize| {
        to.write_all(format!("SET {key} {key:0100}\r\n").as_bytes()).unwrap();
        Instant::now()
    };
    let mut waiting = Vec::from_iter(connections.iter().map(|it| (it, send(it, 0))));
    while !waiting.is_empty() {
        let mut ends = Vec::from_iter(waiting.iter().map(|(it, _)| PollFd::new(it.as_fd(), PollFlags::POLLIN)));
        assert!(poll(&mut ends, 30_000_u16).unwrap() > 0, "no answer");
        let mut has_answer = Vec::from_iter(ends.iter().map(|it| it.any().unwrap())).into_iter();
        waiting.retain_mut(|(connection, since)| {
            if !has_answer.next().unwrap() {
                return true;
            }
            let mut answer = [0; ANSWER.len()];
            connection.read_exact(&mut answer).unwrap();
            assert_eq!(answer, ANSWER);
            times_ms.push(since.elapsed().as_secs_f64() * 1e3);
            (Instant::now() < end)
                .then(|| *since = send(connection, times_ms.len()))
                .is_some()
        });
    }
    times_ms
}

fn rounds(guests: &Guests, side: Side, turn: &Turn) -> [Measured; 2] {
    let mut running = guests.start(side, false);
    running.start_server("redis", PORT);
    let all = CONNECTIONS.map(|count| {
        let connect = |_| inside("client", || TcpStream::connect((FLOATING, PORT))).unwrap();
        let connections = Vec::from_iter((0..count).map(connect));
        ask(&connections, WARM_UP);
        turn.pass();
        let before = running.spent();
        let round = |_| {
            let times_ms = ask(&connections, TURN);
            turn.pass();
            times_ms
        };
        Measured {
            times_ms: (0..ROUNDS).map(round).collect(),
            cpu_ms: (running.spent() - before).all_s * 1e3,
        }
    });
    turn.pass();
    running.finish();
    all
}

pub fn measure(figures: &mut Figures) {
    let guests = Guests::new(&[Side::Installed, Side::LatestInstalled]);
    let [own, released] = in_turns([&|turn| rounds(&guests, Side::Installed, turn), &|turn| {
        rounds(&guests, Side::LatestInstalled, turn)
    }]);
    for ((count, own), released) in CONNECTIONS.into_iter().zip(own).zip(released) {
        let mut add = |name: &str, value: f64| figures.add(&format!("requests_{count}_{name}"), value);
        let pairs = own.times_ms.iter().zip(&released.times_ms);
        let ratios = pairs.map(|(own, released)| median(own.clone()) / median(released.clone()));
        add("time_ratio", median(ratios.collect()));
        let [own, released] = [own, released].map(|Measured { times_ms, cpu_ms }| {
            let mut all = times_ms.concat();
            all.sort_by(f64::total_cmp);
            [all[all.len() / 2], all[all.len() * 99 / 100], cpu_ms / all.len() as f64]
        });
        add("time_ms", own[0]);
        add("p99_ratio", own[1] / released[1]);
        add("cpu_ratio", own[2] / released[2]);
    }
    figures.add("rounds_requests", ROUNDS as f64);
}
