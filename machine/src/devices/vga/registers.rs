//! The VGA's ports (IBM PS/2 Hardware Interface Technical Reference, "Video Subsystem", chapter 2).
//!
//! Each module below has the indexes of one group of registers, each followed by its bits.

use serde::{Deserialize, Serialize};

pub(super) mod sequencer {
    pub(crate) const CLOCKING: usize = 1;
    pub(crate) const EIGHT_DOTS: u8 = 1 << 0;
    pub(crate) const HALF_CLOCK: u8 = 1 << 3;
    pub(crate) const MAP_MASK: usize = 2;
    pub(crate) const FONTS: usize = 3;
    pub(crate) const MEMORY_MODE: usize = 4;
    pub(crate) const CHAIN_4: u8 = 1 << 3;
    /// The bits that each register has.
    pub(crate) const MASKS: [u8; 5] = [0x03, 0x3d, 0x0f, 0x3f, 0x0e];
}

pub(super) mod graphics {
    pub(crate) const SET_RESET: usize = 0;
    pub(crate) const ENABLE_SET_RESET: usize = 1;
    pub(crate) const COLOUR_COMPARE: usize = 2;
    pub(crate) const ROTATE: usize = 3;
    pub(crate) const READ_MAP: usize = 4;
    pub(crate) const MODE: usize = 5;
    pub(crate) const READ_COMPARES: u8 = 1 << 3;
    pub(crate) const ODD_EVEN: u8 = 1 << 4;
    pub(crate) const SHIFT_PAIRS: u8 = 1 << 5;
    pub(crate) const SHIFT_BYTES: u8 = 1 << 6;
    pub(crate) const MISCELLANEOUS: usize = 6;
    pub(crate) const NO_TEXT: u8 = 1 << 0;
    pub(crate) const COLOUR_CARE: usize = 7;
    pub(crate) const BIT_MASK: usize = 8;
    pub(crate) const MASKS: [u8; 9] = [0x0f, 0x0f, 0x0f, 0x1f, 0x03, 0x7b, 0x0f, 0x0f, 0xff];
}

pub(super) mod crtc {
    pub(crate) const LAST_COLUMN: usize = 0x01;
    pub(crate) const OVERFLOW: usize = 0x07;
    pub(crate) const LINE_COMPARE_8: u8 = 1 << 4;
    pub(crate) const LAST_SCAN_LINE: usize = 0x09;
    pub(crate) const SCAN_LINE_MASK: u8 = 0x1f;
    pub(crate) const DOUBLE_SCAN: u8 = 1 << 7;
    pub(crate) const CURSOR_START: usize = 0x0a;
    pub(crate) const CURSOR_OFF: u8 = 1 << 5;
    pub(crate) const CURSOR_END: usize = 0x0b;
    pub(crate) const START_ADDRESS: usize = 0x0c;
    pub(crate) const CURSOR_ADDRESS: usize = 0x0e;
    pub(crate) const RETRACE_END: usize = 0x11;
    pub(crate) const PROTECT: u8 = 1 << 7;
    pub(crate) const LAST_LINE: usize = 0x12;
    pub(crate) const OFFSET: usize = 0x13;
    pub(crate) const MODE: usize = 0x17;
    pub(crate) const NO_CGA_BANKS: u8 = 1 << 0;
    pub(crate) const BYTE_ADDRESSES: u8 = 1 << 6;
    pub(crate) const LINE_COMPARE: usize = 0x18;
}

pub(super) mod attribute {
    /// Bits of the index.
    pub(crate) const INDEX_MASK: u8 = 0x1f;
    pub(crate) const DISPLAY_ON: u8 = 1 << 5;
    pub(crate) const MODE: usize = 0x10;
    pub(crate) const LINE_GRAPHICS: u8 = 1 << 2;
    pub(crate) const BLINK: u8 = 1 << 3;
    pub(crate) const SELECT_BITS_4_5: u8 = 1 << 7;
    pub(crate) const PLANE_ENABLE: usize = 0x12;
    pub(crate) const COLOUR_SELECT: usize = 0x14;
    pub(crate) const MASKS: [u8; 21] = [
        0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0x3f, 0xef, 0xff,
        0x3f, 0x0f, 0x0f,
    ];
}

const ATTRIBUTE: u32 = 0x3c0;
const ATTRIBUTE_READ: u32 = 0x3c1;
const OUTPUT_WRITE: u32 = 0x3c2;
const SEQUENCER_INDEX: u32 = 0x3c4;
const SEQUENCER_DATA: u32 = 0x3c5;
const DAC_MASK: u32 = 0x3c6;
const DAC_READ_INDEX: u32 = 0x3c7;
const DAC_WRITE_INDEX: u32 = 0x3c8;
const DAC_DATA: u32 = 0x3c9;
const OUTPUT_READ: u32 = 0x3cc;
const GRAPHICS_INDEX: u32 = 0x3ce;
const GRAPHICS_DATA: u32 = 0x3cf;
const CRTC_INDEX: u32 = 0x3d4;
const CRTC_DATA: u32 = 0x3d5;
const STATUS: u32 = 0x3da;

/// Bits of the miscellaneous output register.
const COLOUR_PORTS: u8 = 1 << 0;
const OUTPUT_MASK: u8 = 0xef;
const STATUS_RETRACE: u8 = 0x09;
const DAC_STATE_READING: u8 = 3;
pub(super) const COLOURS: usize = 256;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Registers {
    output: u8,
    /// It changes with each read of the status, so no guest spends a host's time in waiting for the beam.
    in_retrace: bool,
    sequencer_index: u8,
    pub(super) sequencer: [u8; sequencer::MASKS.len()],
    graphics_index: u8,
    pub(super) graphics: [u8; graphics::MASKS.len()],
    crtc_index: u8,
    pub(super) crtc: [u8; crtc::LINE_COMPARE + 1],
    pub(super) attribute_index: u8,
    attribute_data_is_next: bool,
    pub(super) attribute: [u8; attribute::MASKS.len()],
    pub(super) dac: Dac,
}

/// The palette.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Dac {
    pub(super) mask: u8,
    is_reading: bool,
    read_index: u8,
    write_index: u8,
    /// Whether red, green or blue is next.
    channel: u8,
    pub(super) colours: Vec<[u8; 3]>,
}

impl Default for Dac {
    fn default() -> Self {
        Dac {
            mask: 0xff,
            is_reading: false,
            read_index: 0,
            write_index: 0,
            channel: 0,
            colours: vec![[0; 3]; COLOURS],
        }
    }
}

impl Dac {
    /// The value that the data port `reads` or writes now.
    fn advance(&mut self, reads: bool) -> &mut u8 {
        let index = if reads {
            &mut self.read_index
        } else {
            &mut self.write_index
        };
        let value = &mut self.colours[usize::from(*index)][usize::from(self.channel)];
        self.channel = (self.channel + 1) % 3;
        *index = index.wrapping_add((self.channel == 0).into());
        value
    }

    pub(super) fn is_sound(&self) -> bool {
        self.colours.len() == COLOURS && self.channel < 3
    }
}

impl Registers {
    /// The number that `port` has with a colour monitor; `None`: it belongs to the other kind of monitor.
    fn decode(&self, port: u32) -> Option<u32> {
        let is_colour = self.output & COLOUR_PORTS != 0;
        match port {
            0x3b0..0x3c0 => (!is_colour).then_some(port + 0x20),
            0x3d0.. => is_colour.then_some(port),
            _ => Some(port),
        }
    }

    pub(super) fn read(&mut self, port: u32) -> u8 {
        let Some(port) = self.decode(port) else { return 0xff };
        let get = |group: &[u8], index: u8| group.get(usize::from(index)).copied().unwrap_or(0);
        match port {
            ATTRIBUTE => self.attribute_index,
            ATTRIBUTE_READ => get(&self.attribute, self.attribute_index & attribute::INDEX_MASK),
            SEQUENCER_INDEX => self.sequencer_index,
            SEQUENCER_DATA => get(&self.sequencer, self.sequencer_index),
            DAC_MASK => self.dac.mask,
            DAC_READ_INDEX if self.dac.is_reading => DAC_STATE_READING,
            DAC_WRITE_INDEX => self.dac.write_index,
            DAC_DATA => *self.dac.advance(true),
            OUTPUT_READ => self.output,
            GRAPHICS_INDEX => self.graphics_index,
            GRAPHICS_DATA => get(&self.graphics, self.graphics_index),
            CRTC_INDEX => self.crtc_index,
            CRTC_DATA => get(&self.crtc, self.crtc_index),
            STATUS => {
                self.attribute_data_is_next = false;
                self.in_retrace = !self.in_retrace;
                u8::from(self.in_retrace) * STATUS_RETRACE
            }
            _ => 0,
        }
    }

    pub(super) fn write(&mut self, port: u32, value: u8) {
        let Some(port) = self.decode(port) else { return };
        let set = |group: &mut [u8], masks: &[u8], index: u8| {
            if let Some(mask) = masks.get(usize::from(index)) {
                group[usize::from(index)] = value & mask;
            }
        };
        let dac = &mut self.dac;
        match port {
            ATTRIBUTE if self.attribute_data_is_next => {
                set(
                    &mut self.attribute,
                    &attribute::MASKS,
                    self.attribute_index & attribute::INDEX_MASK,
                );
                self.attribute_data_is_next = false;
            }
            ATTRIBUTE => {
                self.attribute_index = value & (attribute::INDEX_MASK | attribute::DISPLAY_ON);
                self.attribute_data_is_next = true;
            }
            OUTPUT_WRITE => self.output = value & OUTPUT_MASK,
            SEQUENCER_INDEX => self.sequencer_index = value & 0x07,
            SEQUENCER_DATA => set(&mut self.sequencer, &sequencer::MASKS, self.sequencer_index),
            DAC_MASK => dac.mask = value,
            DAC_READ_INDEX => (dac.read_index, dac.channel, dac.is_reading) = (value, 0, true),
            DAC_WRITE_INDEX => (dac.write_index, dac.channel, dac.is_reading) = (value, 0, false),
            DAC_DATA => *dac.advance(false) = value,
            GRAPHICS_INDEX => self.graphics_index = value & 0x0f,
            GRAPHICS_DATA => set(&mut self.graphics, &graphics::MASKS, self.graphics_index),
            CRTC_INDEX => self.crtc_index = value,
            CRTC_DATA => self.write_crtc(value),
            _ => {}
        }
    }

    fn write_crtc(&mut self, value: u8) {
        let index = usize::from(self.crtc_index);
        let is_protected = self.crtc[crtc::RETRACE_END] & crtc::PROTECT != 0;
        let writable = match index {
            ..crtc::OVERFLOW if is_protected => 0,
            crtc::OVERFLOW if is_protected => crtc::LINE_COMPARE_8,
            _ => 0xff,
        };
        if let Some(register) = self.crtc.get_mut(index) {
            *register = *register & !writable | value & writable;
        }
    }

    /// The address in the CRT controller's registers `index` and `index + 1`.
    pub(super) fn address(&self, index: usize) -> u32 {
        u16::from_be_bytes([self.crtc[index], self.crtc[index + 1]]).into()
    }

    /// Scan lines on the screen.
    pub(super) fn lines(&self) -> u16 {
        let overflow = self.crtc[crtc::OVERFLOW];
        u16::from_le_bytes([self.crtc[crtc::LAST_LINE], overflow >> 1 & 1 | overflow >> 5 & 2]) + 1
    }

    /// The scan line from which the screen shows the start of memory.
    pub(super) fn split_line(&self) -> u16 {
        let high = self.crtc[crtc::OVERFLOW] >> 4 & 1 | self.crtc[crtc::LAST_SCAN_LINE] >> 5 & 2;
        u16::from_le_bytes([self.crtc[crtc::LINE_COMPARE], high]) + 1
    }
}
