//! AHCI and e1000 beside virtio, in Debian on a PC with three nodes.

use std::time::{Duration, Instant};

use harness::lab::guests::debian_on;
use harness::lab::{GuestKind, Lab, Setup};
use quorate_demo::ssh;
use quorate_demo::topology::EXTERNAL;

use crate::throughput::{BYTES, CUBIC, SINKS, SOURCES, at, listen, pull, push};
use crate::turns::{Turn, in_turns, median_ratio};
use crate::{Figures, median, setups};

const ROUNDS: u16 = 5;
const WORKS: [&str; 4] = ["e1000_in", "e1000_out", "ahci_write", "ahci_read"];

pub fn measure(figures: &mut Figures) {
    debian_on("pc-x86-64"); // a cluster's namespace cannot fetch its packages
    let virtio = |turn: &Turn| rounds(turn, "virtio", "", "vdb");
    let others = |turn: &Turn| rounds(turn, "ahci", "model = \"e1000\"\n", "sda");
    let [virtio, others] = in_turns([&virtio, &others]);
    figures.add("rounds_pc", ROUNDS.into());
    for (work, name) in WORKS.iter().enumerate() {
        let [virtio, others] =
            [&virtio, &others].map(|side| Vec::from_iter(side.iter().map(|round| round[work].as_secs_f64())));
        let speeds = others.iter().map(|seconds| BYTES as f64 / 1e6 / seconds);
        figures.add(&format!("{name}_mb_s"), median(speeds.collect()));
        figures.add(&format!("{name}_over_virtio"), median_ratio(&virtio, &others));
    }
}

/// The time of each work in each round. `device` is Linux' name of the disk on that `bus`.
fn rounds(turn: &Turn, bus: &str, network_extra: &'static str, device: &str) -> Vec<[Duration; 4]> {
    let image = tempfile::NamedTempFile::new().unwrap();
    image.as_file().set_len(BYTES as u64).unwrap();
    let disk = format!("[[guest.disk]]\nimage = {:?}\nbus = {bus:?}\n", image.path());
    let setup = Setup {
        guest: GuestKind::Pc(disk.leak()),
        network_extra,
        ..setups::firmware()
    };
    let lab = Lab::start(&setup).expect("the benchmarks need root and PostgreSQL");
    let key = debian_on("pc-x86-64").ssh_key();
    let run = |command: &str| {
        let start = Instant::now();
        ssh::run(&key, command).expect("the guest takes commands");
        start.elapsed()
    };
    // Each copy is repeated, so that the login, whose time is taken off, is a small part of it.
    let copy = |files: String| {
        const COPIES: u32 = 10;
        let command = format!(
            "for i in $(seq {COPIES}); do dd {files} bs=512000 count={} || exit; done",
            BYTES / 512_000
        );
        run(&command).saturating_sub(run("true")) / COPIES
    };
    run(&format!("test -b /dev/{device} && yes | head -c {BYTES} >/dev/data"));
    listen(EXTERNAL, ROUNDS, ROUNDS);
    let round = |number| {
        turn.pass();
        [
            push(at(EXTERNAL, SINKS + number), CUBIC, BYTES),
            pull(at(EXTERNAL, SOURCES + number)),
            copy(format!("if=/dev/data of=/dev/{device} oflag=direct")),
            copy(format!("if=/dev/{device} of=/dev/null iflag=direct")),
        ]
    };
    let rounds = (0..ROUNDS).map(round).collect();
    lab.assert_digests_equal();
    rounds
}
