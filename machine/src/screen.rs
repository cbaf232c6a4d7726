//! Screens: which ones a machine has, where their pixels are in guest memory, and pictures of them.
//!
//! Pixels are nowhere but in guest memory, so they are saved and digested with it. A [`Scanout`] says how to read them. Taking a
//! [`Picture`] changes nothing, so only a node with viewers takes any.

use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::cpu::{GuestMemory, MemoryBlock, Region};

/// Bytes of a pixel, in guest memory and in a picture.
pub const PIXEL_BYTES: usize = 4;
/// Where the frame buffers of `virt-arm64` are: QEMU's board leaves 64 MiB for further devices here.
const FRAMEBUFFERS_BASE: u64 = 0x0c00_0000;
/// A frame buffer begins at a page, also if the guest has the largest pages.
const FRAMEBUFFER_STEP_BYTES: u64 = 64 << 10;

/// The seats of a machine. Each has a screen, a keyboard and a tablet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Screens {
    /// What the guest draws on.
    pub device: ScreenDevice,
    /// Pixels in a row.
    pub width: u16,
    /// Rows.
    pub height: u16,
    /// How many seats.
    pub seats: u8,
}

/// What a guest draws on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ScreenDevice {
    /// Plain memory, which the device tree names (Linux' simple-framebuffer.yaml).
    Framebuffer,
    /// A virtio GPU without 3D. The guest may choose another size.
    VirtioGpu,
    /// A PC's VGA with a linear frame buffer, for one seat. The guest chooses the size.
    Vga,
}

impl Screens {
    /// A seat takes up to three of a board's 16 virtio slots.
    pub const SEATS: RangeInclusive<u8> = 1..=4;
    /// Widths. The frame buffers of four of the largest screens fit into 64 MiB.
    pub const WIDTHS: RangeInclusive<u16> = 320..=2560;
    /// Heights.
    pub const HEIGHTS: RangeInclusive<u16> = 200..=1600;

    pub(crate) fn are_in_range(self) -> bool {
        Self::SEATS.contains(&self.seats) && Self::WIDTHS.contains(&self.width) && Self::HEIGHTS.contains(&self.height)
    }

    /// The seats' frame buffers, if they have any.
    pub(crate) fn framebuffers(self) -> impl Iterator<Item = Region> {
        let pixels = u64::from(self.width) * u64::from(self.height);
        let bytes = (pixels * PIXEL_BYTES as u64).next_multiple_of(FRAMEBUFFER_STEP_BYTES);
        let seats = (0..u64::from(self.seats)).filter(move |_| self.device == ScreenDevice::Framebuffer);
        seats.map(move |seat| Region {
            base: FRAMEBUFFERS_BASE + seat * bytes,
            bytes,
        })
    }

    /// The memory that holds them.
    pub(crate) fn memory(self) -> Option<MemoryBlock> {
        let bytes = self.framebuffers().map(|region| region.bytes).sum();
        (bytes != 0).then_some(MemoryBlock {
            base: FRAMEBUFFERS_BASE,
            bytes,
            writable: true,
        })
    }

    /// What the frame buffer of `seat` shows, if there is one.
    pub(crate) fn picture(
        self,
        seat: u8,
        memory: &dyn GuestMemory,
        before: Option<&Picture>,
        reads: &dyn Fn(u16) -> bool,
    ) -> Option<Picture> {
        let region = self.framebuffers().nth(seat.into())?;
        let whole = [Extent {
            offset: 0,
            address: region.base,
            bytes: region.bytes as u32,
        }];
        let scanout = Scanout {
            plane: Plane::of(&whole, self.width, self.height),
            cursor: None,
            version: 0,
        };
        Some(scanout.picture(memory, before, reads))
    }
}

impl std::fmt::Display for Screens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let device = match self.device {
            ScreenDevice::Framebuffer => "framebuffer",
            ScreenDevice::VirtioGpu => "virtio-gpu",
            ScreenDevice::Vga => "vga",
        };
        write!(f, "{device}, {} x {}, seats: {}", self.width, self.height, self.seats)
    }
}

/// A piece of a buffer that is scattered over guest memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    /// Where it is in the buffer.
    pub(crate) offset: u64,
    /// Where it is in memory.
    pub(crate) address: u64,
    pub(crate) bytes: u32,
}

/// Where blue, green, red and alpha are among the bytes of a pixel.
pub(crate) type Channels = [u8; PIXEL_BYTES];
/// As a picture has them.
pub(crate) const BGRA: Channels = [0, 1, 2, 3];

/// A rectangle of pixels in guest memory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Plane<'a> {
    /// The buffer, without gaps and ascending.
    pub(crate) extents: &'a [Extent],
    /// Offset of the first pixel in the buffer.
    pub(crate) first: u64,
    /// Bytes from one row to the next.
    pub(crate) stride: u64,
    pub(crate) width: u16,
    pub(crate) height: u16,
    pub(crate) channels: Channels,
}

impl<'a> Plane<'a> {
    /// A whole buffer in the format of a picture.
    pub(crate) fn of(extents: &'a [Extent], width: u16, height: u16) -> Self {
        let stride = u64::from(width) * PIXEL_BYTES as u64;
        Plane {
            extents,
            first: 0,
            stride,
            width,
            height,
            channels: BGRA,
        }
    }

    /// Reads row `y`. Pixels that are not in memory are black.
    fn read(&self, y: u16, memory: &dyn GuestMemory, row: &mut [u8]) {
        let start = self.first + u64::from(y) * self.stride;
        let before = self
            .extents
            .partition_point(|extent| extent.offset + u64::from(extent.bytes) <= start);
        let mut done = 0;
        for extent in &self.extents[before..] {
            let skipped = start + done as u64 - extent.offset;
            let length = (row.len() - done).min((u64::from(extent.bytes) - skipped) as usize);
            let piece = &mut row[done..][..length];
            if memory
                .read_memory(extent.address.saturating_add(skipped), piece)
                .is_err()
            {
                piece.fill(0);
            }
            done += length;
            if done == row.len() {
                break;
            }
        }
        row[done..].fill(0);
        if self.channels != BGRA {
            for pixel in row.as_chunks_mut::<PIXEL_BYTES>().0 {
                *pixel = self.channels.map(|place| pixel[usize::from(place)]);
            }
        }
    }
}

/// What a screen shows.
#[derive(Debug, Clone, Copy)]
pub struct Scanout<'a> {
    pub(crate) plane: Plane<'a>,
    /// The cursor, and where its top left corner is. Its colours are multiplied by alpha.
    pub(crate) cursor: Option<(Plane<'a>, [i32; 2])>,
    /// Changes whenever the guest says that it has drawn.
    pub(crate) version: u64,
}

impl Scanout<'_> {
    /// Reads the pixels; see [`Picture::drawn`].
    pub(crate) fn picture(
        &self,
        memory: &dyn GuestMemory,
        before: Option<&Picture>,
        reads: &dyn Fn(u16) -> bool,
    ) -> Picture {
        Picture::drawn([self.plane.width, self.plane.height], before, reads, |y, row| {
            self.plane.read(y, memory, row);
            self.draw_cursor(y, memory, row);
        })
    }

    fn draw_cursor(&self, y: u16, memory: &dyn GuestMemory, row: &mut [u8]) {
        let Some((cursor, [left, top])) = self.cursor else {
            return;
        };
        let line = u16::try_from(i64::from(y) - i64::from(top)).ok();
        let Some(line) = line.filter(|line| *line < cursor.height) else {
            return;
        };
        let mut above = vec![0; usize::from(cursor.width) * PIXEL_BYTES];
        cursor.read(line, memory, &mut above);
        let pixels = row.as_chunks_mut::<PIXEL_BYTES>().0;
        for (x, [colours @ .., alpha]) in (i64::from(left)..).zip(above.as_chunks::<PIXEL_BYTES>().0) {
            let below = usize::try_from(x).ok().and_then(|x| pixels.get_mut(x));
            for (below, above) in below.into_iter().flatten().zip(colours) {
                *below = above.saturating_add((u16::from(*below) * u16::from(255 - alpha) / 255) as u8);
            }
        }
    }
}

/// What a screen showed at one moment. Clones and later pictures share rows, so they cost little, and compare quickly.
#[derive(Clone)]
pub struct Picture {
    width: u16,
    rows: Arc<[Arc<[u8]>]>,
}

impl Picture {
    /// A picture of `pixels`, row after row as in [`Picture::row`].
    ///
    /// # Panics
    /// `width` is 0.
    pub fn new(width: u16, pixels: &[u8]) -> Picture {
        let rows = pixels.chunks_exact(usize::from(width) * PIXEL_BYTES);
        Picture {
            width,
            rows: rows.take(u16::MAX.into()).map(Arc::from).collect(),
        }
    }

    /// A picture whose rows `draw` fills. Rows that are as in `before` are shared with it, and so are those for which `reads` is false.
    pub(crate) fn drawn(
        [width, height]: [u16; 2],
        before: Option<&Picture>,
        reads: &dyn Fn(u16) -> bool,
        draw: impl Fn(u16, &mut [u8]),
    ) -> Picture {
        let mut row = vec![0; usize::from(width) * PIXEL_BYTES];
        let rows = (0..height).map(|y| {
            let old = before.and_then(|before| before.rows.get(usize::from(y)));
            if let Some(old) = old.filter(|old| old.len() == row.len() && !reads(y)) {
                return Arc::clone(old);
            }
            draw(y, &mut row);
            match old {
                Some(old) if **old == *row => Arc::clone(old),
                _ => Arc::from(&row[..]),
            }
        });
        Picture {
            width,
            rows: rows.collect(),
        }
    }

    /// `before` with another `size`, in which the ascending `rows` have these `pixels`. Other rows that it lacks are undefined.
    /// `None`: rows and pixels do not fit each other, or no screen has this size.
    pub fn patched(before: Option<&Picture>, size: [u16; 2], rows: &[u16], pixels: &[u8]) -> Option<Picture> {
        let row_bytes = usize::from(size[0]) * PIXEL_BYTES;
        let is_possible = (1..=*Screens::WIDTHS.end()).contains(&size[0]) && size[1] <= *Screens::HEIGHTS.end();
        let draw = |y: u16, row: &mut [u8]| {
            if let Ok(place) = rows.binary_search(&y) {
                row.copy_from_slice(&pixels[place * row_bytes..][..row_bytes]);
            }
        };
        (is_possible && pixels.len() == rows.len() * row_bytes)
            .then(|| Picture::drawn(size, before, &|y| rows.binary_search(&y).is_ok(), draw))
    }

    /// Pixels in a row.
    pub fn width(&self) -> u16 {
        self.width
    }

    /// Rows.
    pub fn height(&self) -> u16 {
        self.rows.len() as u16
    }

    /// Row `y`, from the top; empty below the picture. A pixel is blue, green, red, and a byte without meaning.
    pub fn row(&self, y: u16) -> &[u8] {
        self.rows.get(usize::from(y)).map_or(&[], |row| row)
    }

    /// Whether row `y` is as in `other`.
    fn has_row_of(&self, other: &Picture, y: u16) -> bool {
        let (mine, theirs) = (self.row(y), other.row(y));
        std::ptr::eq(mine, theirs) || mine == theirs
    }

    /// Its rows that are not as in `other`, ascending.
    pub fn rows_unlike(&self, other: &Picture) -> Vec<u16> {
        (0..self.height()).filter(|y| !self.has_row_of(other, *y)).collect()
    }

    /// Red, green and blue of all pixels, row after row.
    pub fn rgb(&self) -> Vec<u8> {
        let pixels = self.rows.iter().flat_map(|row| row.as_chunks::<PIXEL_BYTES>().0);
        pixels.flat_map(|&[blue, green, red, _]| [red, green, blue]).collect()
    }
}

impl PartialEq for Picture {
    fn eq(&self, other: &Picture) -> bool {
        self.height() == other.height() && (0..self.height()).all(|y| self.has_row_of(other, y))
    }
}

impl std::fmt::Debug for Picture {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a picture of {} x {}", self.width, self.height())
    }
}
