//! The simplest VNC viewer: raw pixels and keysyms. Tests use it where they must hold keys, or measure.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
const RETURN: u32 = 0xff0d;

/// A connection to a seat.
pub struct Viewer {
    stream: UnixStream,
    pub title: String,
    pub width: usize,
    /// Blue, green, red and 0 of each pixel.
    pub pixels: Vec<u8>,
}

fn read(mut stream: &UnixStream, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).unwrap();
    bytes
}

/// So many numbers of 16 bits.
fn numbers<const N: usize>(stream: &UnixStream) -> [usize; N] {
    let bytes = read(stream, 2 * N);
    std::array::from_fn(|place| u16::from_be_bytes([bytes[2 * place], bytes[2 * place + 1]]).into())
}

impl Viewer {
    pub fn connect(socket: &Path) -> Viewer {
        let mut stream = UnixStream::connect(socket).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(b"RFB 003.008\n\x01\x01").unwrap();
        assert_eq!(read(&stream, 18), b"RFB 003.008\n\x01\x01\0\0\0\0");
        let [width, height, .., title_bytes] = numbers::<12>(&stream);
        let title = String::from_utf8(read(&stream, title_bytes)).unwrap();
        Viewer {
            stream,
            title,
            width,
            pixels: vec![0; width * height * 4],
        }
    }

    pub fn key(&mut self, keysym: u32, down: bool) {
        let message = [[4, down.into(), 0, 0], keysym.to_be_bytes()];
        self.stream.write_all(message.as_flattened()).unwrap();
    }

    pub fn type_in(&mut self, text: &str) {
        for character in text.chars() {
            let keysym = if character == '\n' { RETURN } else { character.into() };
            self.key(keysym, true);
            self.key(keysym, false);
        }
    }

    /// Waits for the next change.
    pub fn update(&mut self) {
        self.stream.write_all(&[3, 1, 0, 0, 0, 0, 255, 255, 255, 255]).unwrap();
        let [_, rectangles] = numbers(&self.stream);
        for _ in 0..rectangles {
            let [x, y, width, height, _, _] = numbers(&self.stream);
            for (y, row) in (y..).zip(read(&self.stream, width * height * 4).chunks(width * 4)) {
                self.pixels[(y * self.width + x) * 4..][..row.len()].copy_from_slice(row);
            }
        }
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
