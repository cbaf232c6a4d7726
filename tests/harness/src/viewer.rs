//! The demo's RFB client, for tests that hold keys or measure: every failure is a panic.

use std::ops::Deref;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Instant;

use quorate_demo::viewer::{self, TIMEOUT};

/// A connection to a seat. It has the fields `title`, `width` and `pixels` of the client.
pub struct Viewer(viewer::Viewer);

impl Deref for Viewer {
    type Target = viewer::Viewer;

    fn deref(&self) -> &viewer::Viewer {
        &self.0
    }
}

impl Viewer {
    pub fn connect(socket: &Path) -> Viewer {
        Viewer(viewer::Viewer::new(UnixStream::connect(socket).unwrap()).unwrap())
    }

    pub fn key(&mut self, keysym: u32, down: bool) {
        self.0.key(keysym, down).unwrap();
    }

    pub fn type_in(&mut self, text: &str) {
        self.0.type_in(text).unwrap();
    }

    /// Waits for the next change.
    pub fn update(&mut self) {
        self.0.update().unwrap();
    }

    /// Takes updates until the picture is as wanted.
    pub fn wait_until(&mut self, is_so: impl Fn(&Viewer) -> bool) {
        let start = Instant::now();
        while !is_so(self) {
            assert!(start.elapsed() < TIMEOUT, "the screen never showed it");
            self.update();
        }
    }

    /// Whether Linux' console has a letter in this `column` of its first line. The cursor is further down in its cell.
    pub fn has_letter(&self, column: usize) -> bool {
        (0..12).any(|y| self.pixels[(y * self.width + column * 8) * 4..][..32] != [0; 32])
    }
}
