//! A minimal RFB client (RFC 6143) for the demo and the tests: keysyms go out, raw pixels come in.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// The read timeout. A node answers at once, unless its host is very busy.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const VERSION: &[u8; 12] = b"RFB 003.008\n";
/// Of a node's own pixel format, which this client does not change.
const PIXEL_BYTES: usize = 4;
/// Keysyms of X11 that are not characters.
const ESCAPE: u32 = 0xff1b;
const RETURN: u32 = 0xff0d;

/// A connection to a seat, and a copy of its screen.
#[derive(Debug)]
pub struct Viewer {
    stream: UnixStream,
    /// Width and height, as they are sent.
    size: [u8; 4],
    /// The desktop's name.
    pub title: String,
    /// Pixels in a row.
    pub width: usize,
    /// Blue, green, red and 0 of each pixel, row by row. All are 0 before the first update.
    pub pixels: Vec<u8>,
}

impl Viewer {
    /// Makes the handshake (RFC 6143 7.1, 7.3).
    ///
    /// # Errors
    /// The connection fails, or the server does not answer as a node does.
    pub fn new(mut stream: UnixStream) -> io::Result<Viewer> {
        stream.set_read_timeout(Some(TIMEOUT))?;
        expect(&mut stream, VERSION, "protocol version")?;
        stream.write_all(VERSION)?;
        expect(&mut stream, &[1, 1], "list of security types")?; // only None
        stream.write_all(&[1])?;
        expect(&mut stream, &[0; 4], "security result")?;
        stream.write_all(&[1])?; // other viewers may stay
        let (size, format) = (read::<4>(&mut stream)?, read::<16>(&mut stream)?);
        if usize::from(format[0]) != 8 * PIXEL_BYTES {
            return Err(unexpected("pixel format"));
        }
        let (title_bytes, mut title) = (u32::from_be_bytes(read(&mut stream)?), String::new());
        (&stream).take(title_bytes.into()).read_to_string(&mut title)?;
        let [width, height] = numbers(&size);
        Ok(Viewer {
            stream,
            size,
            title,
            width,
            pixels: vec![0; width * height * PIXEL_BYTES],
        })
    }

    /// Presses or releases a key (RFC 6143 7.5.4).
    ///
    /// # Errors
    /// The connection fails.
    pub fn key(&mut self, keysym: u32, down: bool) -> io::Result<()> {
        let message = [[4, down.into(), 0, 0], keysym.to_be_bytes()];
        self.stream.write_all(message.as_flattened())
    }

    /// Presses and releases a key for each character.
    ///
    /// # Errors
    /// The connection fails.
    pub fn type_in(&mut self, text: &str) -> io::Result<()> {
        text.chars().try_for_each(|character| {
            let keysym = match character {
                '\x1b' => ESCAPE,
                '\n' => RETURN,
                _ => character.into(),
            };
            self.key(keysym, true)?;
            self.key(keysym, false)
        })
    }

    /// Waits for the next change of the screen.
    ///
    /// # Errors
    /// The connection fails, nothing changes within [`TIMEOUT`], or the update is malformed.
    pub fn update(&mut self) -> io::Result<()> {
        self.request(true)
    }

    /// Fetches the whole screen, and returns its pixels.
    ///
    /// # Errors
    /// The connection fails, or the update is malformed.
    pub(crate) fn refresh(&mut self) -> io::Result<&[u8]> {
        self.request(false)?;
        Ok(&self.pixels)
    }

    /// Asks for one update, and applies it (RFC 6143 7.5.3, 7.6.1, 7.7.1).
    fn request(&mut self, incremental: bool) -> io::Result<()> {
        let stream = &mut self.stream;
        stream.write_all(&[&[3, incremental.into(), 0, 0, 0, 0], &self.size[..]].concat())?;
        expect(stream, &[0, 0], "message type")?;
        let [screen_width, screen_height] = numbers(&self.size);
        for _ in 0..u16::from_be_bytes(read(stream)?) {
            let [x, y, width, height] = numbers(&read::<8>(stream)?);
            expect(stream, &[0; 4], "encoding")?; // raw
            if x + width > screen_width || y + height > screen_height {
                return Err(unexpected("rectangle"));
            }
            let row_bytes = width * PIXEL_BYTES;
            let mut rectangle = vec![0; row_bytes * height];
            stream.read_exact(&mut rectangle)?;
            for (y, row) in (y..).zip(rectangle.chunks(row_bytes.max(1))) {
                self.pixels[(y * screen_width + x) * PIXEL_BYTES..][..row_bytes].copy_from_slice(row);
            }
        }
        Ok(())
    }
}

fn read<const BYTES: usize>(stream: &mut UnixStream) -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    stream.read_exact(&mut bytes).map(|()| bytes)
}

fn expect<const BYTES: usize>(stream: &mut UnixStream, wanted: &[u8; BYTES], what: &str) -> io::Result<()> {
    if read(stream)? == *wanted {
        Ok(())
    } else {
        Err(unexpected(what))
    }
}

fn unexpected(what: &str) -> io::Error {
    let message = format!("the VNC server sent an unexpected {what}");
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// The first `N` big-endian numbers of 16 bits.
fn numbers<const N: usize>(bytes: &[u8]) -> [usize; N] {
    std::array::from_fn(|place| u16::from_be_bytes([bytes[2 * place], bytes[2 * place + 1]]).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A viewer of a screen of 2 x 2 pixels, whose server has sent one white pixel at `x`, 1.
    fn with_pixel_at(x: u8) -> (Viewer, UnixStream) {
        let (client, mut server) = UnixStream::pair().unwrap();
        let handshake: [&[u8]; 4] = [VERSION, &[1, 1, 0, 0, 0, 0, 0, 2, 0, 2, 32], &[0; 15], b"\0\0\0\x02vm"];
        let update = [0, 0, 0, 1, 0, x, 0, 1, 0, 1, 0, 1, 0, 0, 0, 0, 255, 255, 255, 0];
        server.write_all(&handshake.concat()).unwrap();
        server.write_all(&update).unwrap();
        (Viewer::new(client).unwrap(), server)
    }

    #[test]
    fn a_rectangle_lands_in_its_place_unless_that_is_outside_the_screen() {
        let (mut viewer, _server) = with_pixel_at(1);
        assert_eq!((viewer.title.as_str(), viewer.width), ("vm", 2));
        let expected = [[0; 4], [0; 4], [0; 4], [255, 255, 255, 0]];
        assert_eq!(viewer.refresh().unwrap(), expected.as_flattened());
        let (mut viewer, _server) = with_pixel_at(2);
        assert_eq!(viewer.update().unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
