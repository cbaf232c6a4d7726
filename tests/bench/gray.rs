//! What a host costs that fails half-way. Each fault gets a new cluster, which has learned no timeouts.

use std::ops::Range;
use std::time::{Duration, Instant};

use harness::lab::Lab;
use harness::lab::gray::{Course, Fault, ROLES, Role, SLOWNESS, STALLS, small, start};

use crate::{Figures, apart, median};

const ROUNDS: usize = 3;
const WATCHED: Duration = Duration::from_secs(600);
/// For each core.
const BUSY_THREADS: usize = 2;

fn on_lab<T: Send>(measure: impl FnOnce(&mut Lab) -> T + Send) -> T {
    apart(|| measure(&mut start(small()).expect("the benchmarks need root and etcd").0))
}

/// Of the messages that were `sent` then.
fn p99_s(course: &Course, sent: Range<Instant>) -> f64 {
    let echoes = course
        .transcript
        .echoes
        .iter()
        .filter(|it| sent.contains(&(it.at - it.round_trip)));
    let mut waits = Vec::from_iter(echoes.map(|it| it.round_trip));
    waits.sort_unstable();
    waits[(waits.len() - 1) * 99 / 100].as_secs_f64()
}

pub fn measure(figures: &mut Figures) {
    let (begun, mut ratios) = (Instant::now(), Vec::new());
    for (name, faults) in [("stall", &STALLS[..]), ("slow", &SLOWNESS)] {
        let mut times = Vec::new();
        for (fault, role) in faults.iter().flat_map(|fault| ROLES.map(|role| (*fault, role))) {
            let course = on_lab(|lab| lab.suffer(fault, role, Duration::from_secs(3)));
            times.push((course.left_at - course.struck_at).as_secs_f64());
            let ratio = p99_s(&course, course.left_at..course.healed_at) / p99_s(&course, begun..course.struck_at);
            println!("    then {ratio:.1} times the healthy wait");
            ratios.push(ratio);
        }
        figures.add(&format!("gray_{name}_left_s"), times.into_iter().fold(0.0, f64::max));
    }
    figures.add("gray_p99_worst_ratio", ratios.iter().copied().fold(0.0, f64::max));
    figures.add("gray_p99_ratio", median(ratios));
}

pub fn measure_silences(figures: &mut Figures) {
    figures.medians("gray_silence", ROUNDS, |round| {
        let off = on_lab(|lab| {
            let (host, conversation) = (lab.cast(Role::All), lab.stream());
            lab.goes_on(&conversation);
            lab.power_off(host);
            lab.goes_on(&conversation);
            conversation.finish().longest_gap(None)
        });
        round.add("gray_off_ms", off.as_secs_f64() * 1e3);
        for (name, fault) in [("frozen", Fault::Frozen), ("deaf", Fault::Deaf)] {
            let course = on_lab(|lab| lab.suffer(fault, Role::All, Duration::ZERO));
            round.add(
                &format!("gray_{name}_ratio"),
                course.transcript.longest_gap(None).div_duration_f64(off),
            );
        }
        for (name, fault) in [("slow", Fault::Fsync(200)), ("far", Fault::Far(80))] {
            let [udp, tcp] = on_lab(|lab| lab.lose_beside_voter(fault));
            round.add(&format!("gray_{name}_voter_s"), udp.as_secs_f64());
            round.add(&format!("gray_{name}_voter_tcp_s"), tcp.as_secs_f64());
        }
    });
}

fn moves(lab: &Lab, until: Instant) -> f64 {
    let leaders = || {
        (0..3)
            .map(|host| lab.log(host).matches("of the store is now: leader").count() as u64)
            .sum::<u64>()
    };
    let count = || lab.cluster.status(0).unwrap().term + leaders();
    let (before, conversation) = (count(), lab.stream());
    std::thread::sleep(until - Instant::now());
    assert_eq!(conversation.finish().broken, None);
    if count() > before {
        (0..3).for_each(|host| eprintln!("{}", lab.log(host)));
    }
    (count() - before) as f64
}

/// Two clusters at once, beside threads that want all cores.
pub fn measure_moves(figures: &mut Figures) {
    let threads = BUSY_THREADS * std::thread::available_parallelism().unwrap().get();
    let ready = std::sync::Barrier::new(threads + 2);
    let end = || {
        ready.wait();
        Instant::now() + WATCHED
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                let end = end();
                while Instant::now() < end {}
            });
        }
        let crowded = scope.spawn(|| on_lab(|lab| moves(lab, end())));
        let ssd = on_lab(|lab| {
            lab.with_fault(0, Fault::Ssd, || {
                lab.with_fault(1, Fault::Ssd, || lab.with_fault(2, Fault::Ssd, || moves(lab, end())))
            })
        });
        figures.add("gray_ssd_moves", ssd);
        figures.add("gray_crowded_moves", crowded.join().expect("a measurement failed"));
    });
}
