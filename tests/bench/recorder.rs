//! What history and graphs add to an idle host.

use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use harness::lab::Setup;
use harness::lab::gray::start_wrapped;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_demo::topology::{inside, node};

use crate::Figures;
use crate::spent::{Spent, written_bytes};

const ROUNDS: usize = 3;
/// The graphs are written once in this time.
const IDLE: Duration = Duration::from_secs(60);
/// The two sides take turns so often in a round, because an idle guest is not even.
const TURNS: u32 = 6;

pub fn measure(figures: &mut Figures) {
    let (lab, _files) =
        start_wrapped(Setup::default_installation(), "export QUORATE_RECORDER=apart").expect("it needs root and etcd");
    let start = |host| {
        let mut command = lab.quorate(host, &["recorder"]);
        inside(&node(host), || command.stderr(Stdio::null()).spawn()).unwrap()
    };
    let mut recorders = [0, 1, 2].map(start);
    let pids = recorders.each_ref().map(std::process::Child::id);
    lab.wait_for_checkpoint();
    sleep(IDLE / 2);
    let own = || pids.map(written_bytes).iter().sum::<f64>() / pids.len() as f64;
    figures.medians("recorder", ROUNDS, |round| {
        let (mut sums, own_before) = ([[0.0; 2]; 2], own());
        for side in [0, 1].repeat(TURNS as usize) {
            let (before, signal) = (Spent::with(&lab, &pids), [Signal::SIGCONT, Signal::SIGSTOP][side]);
            pids.iter()
                .for_each(|pid| kill(Pid::from_raw(pid.cast_signed()), signal).unwrap());
            sleep(IDLE / TURNS);
            let spent = Spent::with(&lab, &pids) - before;
            println!(
                "    {signal}: {:.0} kB, {:.2} s",
                spent.written_bytes / 1e3,
                spent.all_s
            );
            sums[side] = [sums[side][0] + spent.all_s, sums[side][1] + spent.written_bytes];
        }
        round.add("recorder_cpu_ratio", sums[0][0] / sums[1][0]);
        round.add("recorder_writes_ratio", sums[0][1] / sums[1][1]);
        round.add(
            "recorder_own_writes_percent",
            100.0 * (own() - own_before) / (sums[0][1] + sums[1][1]),
        );
    });
    recorders
        .iter_mut()
        .for_each(|it| drop(it.kill().and_then(|()| it.wait())));
}
