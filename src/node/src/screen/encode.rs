//! Updates for one viewer (RFC 6143 7.6.1): the regions that differ from what it has, as Raw or ZRLE.
//!
//! The work is linear in the number of pixels, whatever they are, and an update is hardly longer than the screen's pixels. A slow
//! viewer skips pictures: nothing queues up for it.

use std::ops::Range;

use machine::{PIXEL_BYTES, Picture};
use miniz_oxide::deflate::core::{CompressorOxide, TDEFLFlush, compress_to_output, create_comp_flags_from_zip_params};

use super::message::{Area, PixelFormat};

pub(super) const RAW: i32 = 0;
pub(super) const ZRLE: i32 = 16;
/// The viewer can change its size (7.8.2).
pub(super) const DESKTOP_SIZE: i32 = -223;
/// The viewer can send scan codes, and does so after it got this back.
pub(super) const QEMU_KEYS: i32 = -258;
/// Width and height of ZRLE's tiles. Changes are looked for in the same grid.
const TILE: u16 = 64;
/// Most colours of a packed palette (7.7.5).
const PALETTE_MAX: usize = 16;

/// How a viewer wants its updates.
#[derive(Debug, Clone, Default)]
pub(super) struct Wishes {
    pub(super) format: PixelFormat,
    /// The best first.
    pub(super) encodings: Vec<i32>,
}

impl Wishes {
    /// In which pixels are sent.
    pub(super) fn encoding(&self) -> i32 {
        let best = self.encodings.iter().find(|encoding| [RAW, ZRLE].contains(encoding));
        *best.unwrap_or(&RAW)
    }
}

/// What a viewer has got.
pub(super) struct Encoder {
    /// All of its screen.
    screen: Area,
    shown: Option<Picture>,
    told_of_keys: bool,
    /// One stream for the whole connection.
    zlib: Box<CompressorOxide>,
}

impl Encoder {
    /// For a viewer that was told the size of `first`, and has no pixels yet.
    pub(super) fn new(first: &Picture) -> Encoder {
        let fastest = create_comp_flags_from_zip_params(1, 15, 0);
        Encoder {
            screen: Area::of(first),
            shown: None,
            told_of_keys: false,
            zlib: Box::new(CompressorOxide::new(fastest)),
        }
    }

    /// Whether the viewer has `picture`.
    pub(super) fn has_sent(&self, picture: &Picture) -> bool {
        self.shown.as_ref() == Some(picture)
    }

    /// The message that brings the viewer to `picture`, and has the area `again` in any case; `None`: there is nothing to say. A
    /// viewer that cannot change its size gets the top left corner.
    pub(super) fn update(&mut self, picture: &Picture, wishes: &Wishes, again: Option<Area>) -> Option<Vec<u8>> {
        let mut rectangles = Vec::new();
        if !self.told_of_keys && wishes.encodings.contains(&QEMU_KEYS) {
            self.told_of_keys = true;
            rectangles.push((Area::default(), QEMU_KEYS));
        }
        if self.screen != Area::of(picture) && wishes.encodings.contains(&DESKTOP_SIZE) {
            (self.screen, self.shown) = (Area::of(picture), None);
            rectangles.push((self.screen, DESKTOP_SIZE));
        } else {
            let encoding = wishes.encoding();
            rectangles.extend(self.changed(picture, again).into_iter().map(|area| (area, encoding)));
            self.shown = Some(picture.clone());
        }
        if rectangles.is_empty() && again.is_none() {
            return None;
        }
        let (format, mut message) = (
            wishes.format,
            [0, rectangles.len() as u16].map(u16::to_be_bytes).concat(),
        );
        for (area, encoding) in rectangles {
            message.extend([area.x, area.y, area.width, area.height].map(u16::to_be_bytes).concat());
            message.extend(encoding.to_be_bytes());
            match encoding {
                RAW => area
                    .bands()
                    .for_each(|band| format.write(&band.pixels(picture), 0..format.bytes, &mut message)),
                ZRLE => self.zrle(picture, area, format, &mut message),
                _ => {}
            }
        }
        Some(message)
    }

    /// What to send: the changed rows of each tile, and neighbours in a band as one.
    fn changed(&self, picture: &Picture, again: Option<Area>) -> Vec<Area> {
        let Some(shown) = &self.shown else {
            return vec![self.screen];
        };
        let mut areas: Vec<Area> = Vec::new();
        let unlike = [picture.rows_unlike(shown), (picture.height()..shown.height()).collect()].concat();
        for band in self.screen.bands() {
            let rows: Vec<u16> = unlike.iter().copied().filter(|y| band.rows().contains(y)).collect();
            if rows.is_empty() && again.is_none() {
                continue;
            }
            let of_tile = |tile: Area| {
                if again.is_some_and(|again| again.meets(tile)) {
                    return Some(tile);
                }
                let differs = |y: &&u16| tile.cut(picture, **y) != tile.cut(shown, **y);
                let (&y, last) = (rows.iter().find(differs)?, rows.iter().rfind(differs)?);
                Some(Area {
                    y,
                    height: last - y + 1,
                    ..tile
                })
            };
            for area in band.tiles().filter_map(of_tile) {
                match areas.last_mut() {
                    Some(left) if left.meets(band) && left.columns().end == area.x => *left = left.with(area),
                    _ => areas.push(area),
                }
            }
        }
        areas
    }

    /// Appends an `area` (7.7.6).
    fn zrle(&mut self, picture: &Picture, area: Area, format: PixelFormat, message: &mut Vec<u8>) {
        let (mut tiles, mut packed) = (Vec::new(), Vec::new());
        for tile in area.bands().flat_map(Area::tiles) {
            write_tile(&tile.pixels(picture), tile.width.into(), format, &mut tiles);
        }
        compress_to_output(&mut self.zlib, &tiles, TDEFLFlush::Sync, |bytes| {
            packed.extend_from_slice(bytes);
            true
        });
        message.extend((packed.len() as u32).to_be_bytes());
        message.extend(packed);
    }
}

/// Appends a tile as one colour, with a packed palette, or as it is. Runs are left to zlib.
fn write_tile(pixels: &[u32], width: usize, format: PixelFormat, to: &mut Vec<u8>) {
    let (mut palette, mut indices) = (Vec::<u32>::new(), Vec::new());
    for run in pixels.chunk_by(u32::eq) {
        let index = palette
            .iter()
            .position(|colour| *colour == run[0])
            .unwrap_or(palette.len());
        if index == PALETTE_MAX {
            to.push(0);
            return format.write(pixels, format.compact(), to);
        }
        if index == palette.len() {
            palette.push(run[0]);
        }
        indices.resize(indices.len() + run.len(), index as u8);
    }
    to.push(palette.len() as u8);
    format.write(&palette, format.compact(), to);
    let bits = match palette.len() {
        1 => return,
        2 => 1,
        3 | 4 => 2,
        _ => 4,
    };
    for byte in indices.chunks(width).flat_map(|row| row.chunks(8 / bits)) {
        to.push((1..).zip(byte).map(|(place, index)| index << (8 - place * bits)).sum());
    }
}

impl Area {
    fn of(picture: &Picture) -> Area {
        Area {
            x: 0,
            y: 0,
            width: picture.width(),
            height: picture.height(),
        }
    }

    fn rows(self) -> Range<u16> {
        self.y..self.y.saturating_add(self.height)
    }

    fn columns(self) -> Range<u16> {
        self.x..self.x.saturating_add(self.width)
    }

    fn meets(self, other: Area) -> bool {
        let meet = |a: Range<u16>, b: Range<u16>| a.start.max(b.start) < a.end.min(b.end);
        meet(self.rows(), other.rows()) && meet(self.columns(), other.columns())
    }

    /// The smallest area that contains both.
    pub(super) fn with(self, other: Area) -> Area {
        let (x, y) = (self.x.min(other.x), self.y.min(other.y));
        let width = self.columns().end.max(other.columns().end) - x;
        let height = self.rows().end.max(other.rows().end) - y;
        Area { x, y, width, height }
    }

    /// Its rows of tiles.
    fn bands(self) -> impl Iterator<Item = Area> {
        self.rows().step_by(TILE.into()).map(move |y| Area {
            y,
            height: TILE.min(self.rows().end - y),
            ..self
        })
    }

    /// The tiles of a band.
    fn tiles(self) -> impl Iterator<Item = Area> {
        self.columns().step_by(TILE.into()).map(move |x| Area {
            x,
            width: TILE.min(self.columns().end - x),
            ..self
        })
    }

    /// Its part of row `y`, as far as the picture reaches.
    fn cut(self, picture: &Picture, y: u16) -> &[u8] {
        let row = picture.row(y);
        let place = |x: u16| row.len().min(usize::from(x) * PIXEL_BYTES);
        &row[place(self.x)..place(self.columns().end)]
    }

    /// Its pixels as 0xRRGGBB; black beyond the picture.
    fn pixels(self, picture: &Picture) -> Vec<u32> {
        let mut pixels = Vec::new();
        for y in self.rows() {
            let end = pixels.len() + usize::from(self.width);
            let row = self.cut(picture, y).as_chunks().0;
            pixels.extend(row.iter().map(|pixel| u32::from_le_bytes(*pixel) & 0xff_ffff));
            pixels.resize(end, 0);
        }
        pixels
    }
}

impl PixelFormat {
    /// A pixel 0xRRGGBB in this format; the first [`PixelFormat::bytes`] count.
    fn convert(self, pixel: u32) -> [u8; 4] {
        let scale =
            |from: u32, (max, shift): (u16, u8)| (((pixel >> from & 255) * u32::from(max) + 127) / 255) << shift;
        let value = scale(16, self.colours[0]) | scale(8, self.colours[1]) | scale(0, self.colours[2]);
        match self.big_endian {
            true => (value << (32 - 8 * self.bytes)).to_be_bytes(),
            false => value.to_le_bytes(),
        }
    }

    /// The bytes of a pixel that ZRLE sends: a CPIXEL (7.7.5).
    fn compact(self) -> Range<usize> {
        match (self.bytes, self.depth, self.convert(0xff_ffff)) {
            (4, ..=24, [.., 0]) => 0..3,
            (4, ..=24, [0, ..]) => 1..4,
            _ => 0..self.bytes,
        }
    }

    /// Appends these `bytes` of all `pixels`.
    fn write(self, pixels: &[u32], bytes: Range<usize>, to: &mut Vec<u8>) {
        for pixel in pixels {
            to.extend_from_slice(&self.convert(*pixel)[bytes.clone()]);
        }
    }
}
