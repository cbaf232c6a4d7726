//! What history and graphs add to an idle host.

use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use harness::lab::Setup;
use harness::lab::gray::start_wrapped;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate::demo::topology::{inside, node};

use crate::Figures;
use crate::spent::Spent;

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
    figures.medians("recorder", ROUNDS, |round| {
        let mut sums = [[0.0; 2]; 2];
        for side in [0, 1].repeat(TURNS as usize) {
            let (before, signal) = (Spent::with(&lab, &pids), [Signal::SIGCONT, Signal::SIGSTOP][side]);
            pids.iter()
                .for_each(|pid| kill(Pid::from_raw(pid.cast_signed()), signal).unwrap());
            sleep(IDLE / TURNS);
            let spent = Spent::with(&lab, &pids) - before;
            sums[side] = [sums[side][0] + spent.all_s, sums[side][1] + spent.written_bytes];
        }
        round.add("recorder_cpu_ratio", sums[0][0] / sums[1][0]);
        round.add("recorder_writes_ratio", sums[0][1] / sums[1][1]);
    });
    recorders
        .iter_mut()
        .for_each(|it| drop(it.kill().and_then(|()| it.wait())));
}
