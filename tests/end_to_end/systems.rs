//! Systems that are used through a PC's screen and keyboard, while a host is lost.

#[path = "../guests/systems/dialogues.rs"]
mod dialogues;

use std::time::{Duration, Instant};

use harness::lab::guests::built_with;
use harness::lab::{GuestKind, Lab, Setup, StoreKind, TIMEOUT};
use harness::viewer::Viewer;
use quorate_node::screen::socket_path;

use crate::screen_text::{Font, VGA_BIOS};
use dialogues::System;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Three hosts, each with its part of the store, for a system of `tests/guests/systems`.
pub fn setup(name: &str, ram_mb: u64) -> Setup {
    let disk = built_with("tests/guests/systems/build", &[name]);
    let guest = format!(
        "board = 'pc-x86-64'\nhardware = 2\ncpus = 2\nram_mb = {ram_mb}\n\
         firmware = '/usr/share/seabios/bios-256k.bin'\nvga_bios = '{VGA_BIOS}'\n\
         screen = {{ device = 'vga', width = 800, height = 600 }}\ndisk = [{{ image = {disk:?} }}]\n"
    );
    Setup {
        guest: GuestKind::Custom,
        guest_extra: guest.leak(),
        ..Setup::on(StoreKind::BuiltIn)
    }
}

/// Types at node `index`, and waits until its screen shows a text.
pub fn talk(lab: &Lab, index: usize, typed: &str, shown: &str) {
    let connect = || Viewer::connect(&socket_path(&lab.cluster.node_directory(index), 0));
    let (mut typist, font, start) = (connect(), Font::of_vga_bios(), Instant::now());
    typist.type_in(typed);
    loop {
        // This viewer keeps its first size, so each look takes a new one.
        let mut viewer = connect();
        viewer.update();
        let colours: Vec<u8> = viewer.pixels.chunks(4).flat_map(|pixel| &pixel[..3]).copied().collect();
        let text = font.read(viewer.width, &colours);
        if text.contains(shown) {
            return;
        }
        assert!(
            start.elapsed() < 5 * TIMEOUT,
            "the screen never showed {shown:?}, but:\n{text}"
        );
        std::thread::sleep(LOOK_EVERY);
    }
}

/// The sequencer's host is lost as soon as the system runs.
fn outlives_a_host(system: &System) {
    let Some(mut lab) = Lab::start(&setup(system.name, system.ram_mb)) else {
        return;
    };
    for (step, (typed, shown)) in system.dialogue.iter().enumerate() {
        if step == 1 {
            let victim = lab.sequencer();
            lab.cluster.kill(victim);
        }
        talk(&lab, lab.cluster.running()[step % 2], typed, shown);
    }
    lab.assert_digests_equal();
}

#[test]
#[ignore = "takes minutes: make soak"]
fn xen_outlives_a_host() {
    outlives_a_host(&dialogues::XEN);
}

#[test]
#[ignore = "takes minutes: make soak"]
fn a_32_bit_kernel_outlives_a_host() {
    outlives_a_host(&dialogues::LINUX_686);
}

#[test]
#[ignore = "takes minutes: make soak"]
fn memtest_outlives_a_host() {
    outlives_a_host(&dialogues::MEMTEST);
}
