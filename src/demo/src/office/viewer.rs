//! A person at a screen: as much of a VNC viewer (RFC 6143) as it takes to type and to look.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use quorate_node::admin::Client;

/// A node answers at once, unless its host is very busy.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Keysyms of X11 that are no characters.
const ESCAPE: u32 = 0xff1b;
const RETURN: u32 = 0xff0d;

/// A connection to the first seat.
pub(super) struct Viewer {
    stream: UnixStream,
    /// Width and height, as they are sent.
    size: [u8; 4],
    pixel_bytes: u64,
}

impl Viewer {
    /// Sits down at the node that serves this admin socket (RFC 6143 7.1, 7.3).
    pub(super) fn connect(socket: &Path) -> io::Result<Viewer> {
        let stream = Client::connect(socket).and_then(|client| client.screen(0));
        let mut stream = stream.map_err(io::Error::other)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let version: [u8; 12] = read(&mut stream)?;
        stream.write_all(&version)?;
        read::<2>(&mut stream)?; // one type of security
        stream.write_all(&[1])?; // which is None
        read::<4>(&mut stream)?;
        stream.write_all(&[1])?; // others may stay
        let (size, format) = (read(&mut stream)?, read::<16>(&mut stream)?);
        let name_bytes = u32::from_be_bytes(read(&mut stream)?);
        io::copy(&mut (&stream).take(name_bytes.into()), &mut io::sink())?;
        Ok(Viewer {
            stream,
            size,
            pixel_bytes: u64::from(format[0] / 8),
        })
    }

    /// Presses and releases a key for each character (RFC 6143 7.5.4).
    pub(super) fn type_in(&mut self, text: &str) -> io::Result<()> {
        for character in text.chars() {
            let keysym = match character {
                '\x1b' => ESCAPE,
                '\n' => RETURN,
                _ => character.into(),
            };
            let key = keysym.to_be_bytes();
            self.stream
                .write_all([[4, 1, 0, 0], key, [4, 0, 0, 0], key].as_flattened())?;
        }
        Ok(())
    }

    /// The pixels of the whole screen, rectangle by rectangle (RFC 6143 7.5.3, 7.6.1, 7.7.1).
    pub(super) fn look(&mut self) -> io::Result<Vec<u8>> {
        let stream = &mut self.stream;
        stream.write_all(&[&[3, 0, 0, 0, 0, 0], &self.size[..]].concat())?;
        read::<2>(stream)?;
        let mut pixels = Vec::new();
        for _ in 0..u16::from_be_bytes(read(stream)?) {
            let header: [u8; 12] = read(stream)?;
            let [width, height] = [4, 6].map(|at| u64::from(u16::from_be_bytes([header[at], header[at + 1]])));
            stream
                .take(width * height * self.pixel_bytes)
                .read_to_end(&mut pixels)?;
        }
        Ok(pixels)
    }
}

fn read<const BYTES: usize>(stream: &mut UnixStream) -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    stream.read_exact(&mut bytes).map(|()| bytes)
}
