//! Starts a system that is used through a PC's screen and keyboard, and talks to it.

use std::time::{Duration, Instant};

use harness::lab::guests::built_with;
use harness::lab::{GuestKind, Lab, Setup, TIMEOUT};
use harness::viewer::Viewer;
use quorate_node::screen::socket_path;

use crate::screen_text::{Font, VGA_BIOS};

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
        ..Setup::default()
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
