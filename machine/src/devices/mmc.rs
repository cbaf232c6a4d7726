//! The SCSI commands of a CD drive (MMC-5, chapter 6; SPC-3), behind AHCI or virtio.
//!
//! The disc is pressed, with one data track. An image that is too long for a CD is a DVD. Nobody takes an ejected disc away: it is
//! back when the guest or the board's reset closes the tray.

use crate::devices::pace::REQUEST_BYTES_MAX;
use crate::disk::{Disk, NO_CD, Overlay};
use serde::{Deserialize, Serialize};

/// A command.
pub(super) type Packet = [u8; 12];

pub(super) const TEST_UNIT_READY: u8 = 0x00;
pub(super) const REQUEST_SENSE: u8 = 0x03;
pub(super) const INQUIRY: u8 = 0x12;
pub(super) const START_STOP_UNIT: u8 = 0x1b;
pub(super) const PREVENT_ALLOW_REMOVAL: u8 = 0x1e;
pub(super) const READ_CAPACITY: u8 = 0x25;
pub(super) const READ_10: u8 = 0x28;
pub(super) const SEEK: u8 = 0x2b;
pub(super) const READ_TOC: u8 = 0x43;
pub(super) const GET_CONFIGURATION: u8 = 0x46;
pub(super) const GET_EVENT_STATUS: u8 = 0x4a;
pub(super) const READ_DISC_INFORMATION: u8 = 0x51;
pub(super) const READ_TRACK_INFORMATION: u8 = 0x52;
pub(super) const MODE_SENSE_10: u8 = 0x5a;
pub(super) const READ_12: u8 = 0xa8;
pub(super) const SET_CD_SPEED: u8 = 0xbb;
pub(super) const MECHANISM_STATUS: u8 = 0xbd;
pub(super) const READ_CD: u8 = 0xbe;

/// Sense key, additional sense code, and its qualifier.
pub(super) type Sense = [u8; 3];
pub(super) const NO_DISC: Sense = [2, 0x3a, 1];
pub(super) const TRAY_OPEN: Sense = [2, 0x3a, 2];
pub(super) const INVALID_COMMAND: Sense = [5, 0x20, 0];
pub(super) const OUT_OF_RANGE: Sense = [5, 0x21, 0];
pub(super) const INVALID_FIELD: Sense = [5, 0x24, 0];
pub(super) const SAVING_UNSUPPORTED: Sense = [5, 0x39, 0];
pub(super) const REMOVAL_PREVENTED: Sense = [5, 0x53, 2];
pub(super) const MEDIUM_CHANGED: Sense = [6, 0x28, 0];

const BLOCK_BYTES: u64 = 2048;
const BLOCKS_PER_SECOND: u32 = 75;
const CD_BLOCKS_MAX: u32 = 80 * 60 * BLOCKS_PER_SECOND;
const PROFILE_CD_ROM: u8 = 0x08;
const PROFILE_DVD_ROM: u8 = 0x10;
/// A tray that can be ejected and locked.
const MECHANISM: u8 = 0x29;
/// ADR and CONTROL of a data track.
const DATA_TRACK: u8 = 0x14;
const LEAD_OUT: u8 = 0xaa;
/// What READ CD can ask for: an image has no headers, checksums or subchannels.
const USER_DATA_ONLY: [u8; 2] = [0x10, 0];
const MEDIA_EVENT_CLASS: u8 = 4;
const NEW_MEDIA: u8 = 2;
const MEDIA_REMOVAL: u8 = 3;
/// A removable MMC device by SPC-3; vendor, product and revision.
const INQUIRY_DATA: &[u8; 36] = b"\x05\x80\x05\x02\x1f\0\0\0quorate DVD-ROM         1   ";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Cdrom {
    is_open: bool,
    is_locked: bool,
    /// The tray has closed, and no command has failed with a unit attention yet.
    needs_attention: bool,
    /// The media event that the driver has not polled yet, or zero.
    event: u8,
    /// Why the last command failed.
    sense: Sense,
}

pub(super) enum Reply {
    Bytes(Vec<u8>),
    Disc { offset: u64, length: u64 },
}

/// Puts `disk` in the place of `disc`. Returns whether it is another one.
pub(crate) fn replace_disc(disc: &mut Overlay, disk: &Disk) -> bool {
    let is_another = disk != disc.disk();
    if is_another {
        *disc = Overlay::new(disk).expect("the definition's disks were checked");
    }
    is_another
}

impl Cdrom {
    /// What a drive that holds `disk` answers. One that `is_built_in` reports no change if the guest only closes the tray: Linux would
    /// fail the mount for which it has done that.
    pub(super) fn execute(&mut self, packet: &Packet, disk: &Overlay, is_built_in: bool) -> Result<Reply, Sense> {
        let (was_open, reply) = (self.is_open, self.reply(packet, blocks(disk)));
        if is_built_in && was_open && !self.is_open {
            (self.needs_attention, self.event) = (false, 0);
        }
        reply.inspect_err(|sense| self.sense = *sense)
    }

    /// The operator has put `disk` in, also if the guest had locked the tray.
    pub(super) fn change(&mut self, disk: &Overlay) {
        let has_disc = blocks(disk).is_some();
        *self = Cdrom {
            needs_attention: has_disc,
            event: if has_disc { NEW_MEDIA } else { MEDIA_REMOVAL },
            ..Cdrom::default()
        };
    }

    fn reply(&mut self, packet: &Packet, blocks: Option<u32>) -> Result<Reply, Sense> {
        let sense = std::mem::take(&mut self.sense);
        let ignores_attention = matches!(
            packet[0],
            REQUEST_SENSE | INQUIRY | GET_CONFIGURATION | GET_EVENT_STATUS
        );
        if !ignores_attention && std::mem::take(&mut self.needs_attention) {
            return Err(MEDIUM_CHANGED);
        }
        let disc = if self.is_open {
            Err(TRAY_OPEN)
        } else {
            blocks.ok_or(NO_DISC)
        };
        let mut bytes = match packet[0] {
            READ_10 => return read(number(&packet[2..6]), number(&packet[7..9]), disc?),
            READ_12 => return read(number(&packet[2..6]), number(&packet[6..10]), disc?),
            READ_CD if packet[9..11] != USER_DATA_ONLY => return Err(INVALID_FIELD),
            READ_CD => return read(number(&packet[2..6]), number(&packet[6..9]), disc?),
            SEEK => return read(number(&packet[2..6]), 0, disc?),
            TEST_UNIT_READY => disc.map(|_| vec![])?,
            SET_CD_SPEED => vec![],
            START_STOP_UNIT => self.move_tray(packet[4]).map(|()| vec![])?,
            PREVENT_ALLOW_REMOVAL => {
                // Values 2 and 3 concern the eject button, which nobody presses.
                if packet[4] & 2 == 0 {
                    self.is_locked = packet[4] & 1 != 0;
                }
                vec![]
            }
            REQUEST_SENSE => sense_data(sense),
            INQUIRY if packet[1] & 1 != 0 => return Err(INVALID_FIELD), // vital product data
            INQUIRY => INQUIRY_DATA.to_vec(),
            READ_CAPACITY => [disc? - 1, BLOCK_BYTES as u32].map(u32::to_be_bytes).concat(),
            READ_TOC => table_of_contents(packet, disc?)?,
            READ_DISC_INFORMATION => disc.and(disc_information(packet))?,
            READ_TRACK_INFORMATION => track_information(packet, disc?)?,
            GET_CONFIGURATION => configuration(packet, disc.ok())?,
            GET_EVENT_STATUS => self.poll_event(packet, disc.is_ok())?,
            MODE_SENSE_10 => self.mode_pages(packet)?,
            MECHANISM_STATUS => vec![0, u8::from(self.is_open) << 4, 0, 0, 0, 0, 0, 0],
            _ => return Err(INVALID_COMMAND),
        };
        bytes.truncate(allocation_length(packet));
        Ok(Reply::Bytes(bytes))
    }

    fn move_tray(&mut self, action: u8) -> Result<(), Sense> {
        const EJECT: u8 = 0b10;
        const LOAD: u8 = 0b11;
        match (action, self.is_open) {
            (EJECT, false) if self.is_locked => return Err(REMOVAL_PREVENTED),
            (EJECT, false) => (self.is_open, self.event) = (true, MEDIA_REMOVAL),
            (LOAD, true) => (self.is_open, self.event, self.needs_attention) = (false, NEW_MEDIA, true),
            _ => {}
        }
        Ok(())
    }

    fn poll_event(&mut self, packet: &Packet, has_disc: bool) -> Result<Vec<u8>, Sense> {
        const NO_SUCH_CLASS: u8 = 1 << 7;
        const CLASSES: u8 = 1 << MEDIA_EVENT_CLASS;
        if packet[1] & 1 == 0 {
            return Err(INVALID_FIELD); // the driver wants to wait for an event
        }
        if packet[4] & CLASSES == 0 {
            return Ok(with_length(&[NO_SUCH_CLASS, CLASSES]));
        }
        let media_status = u8::from(self.is_open) | u8::from(has_disc) << 1;
        let reply = with_length(&[MEDIA_EVENT_CLASS, CLASSES, self.event, media_status, 0, 0]);
        if allocation_length(packet) >= reply.len() {
            self.event = 0;
        }
        Ok(reply)
    }

    fn mode_pages(&self, packet: &Packet) -> Result<Vec<u8>, Sense> {
        const ERROR_RECOVERY: u8 = 0x01;
        const CAPABILITIES: u8 = 0x2a;
        const ALL: u8 = 0x3f;
        const CHANGEABLE: u8 = 1;
        const SAVED: u8 = 3;
        const SPEED_KB_PER_S: u16 = 48 * 176;
        let (values, page) = (packet[2] >> 6, packet[2] & ALL);
        let recovery = [ERROR_RECOVERY, 6, 0, 0, 0, 0, 0, 0];
        let mut capabilities = [0; 22];
        capabilities[..2].copy_from_slice(&[CAPABILITIES, 20]);
        if values != CHANGEABLE {
            capabilities[2] = 1 << 3; // reads DVD-ROM
            capabilities[6] = MECHANISM | u8::from(self.is_locked) << 1;
            capabilities[8..10].copy_from_slice(&SPEED_KB_PER_S.to_be_bytes());
            capabilities[14..16].copy_from_slice(&SPEED_KB_PER_S.to_be_bytes());
        }
        let pages = match page {
            _ if values == SAVED => return Err(SAVING_UNSUPPORTED),
            ERROR_RECOVERY => recovery.to_vec(),
            CAPABILITIES => capabilities.to_vec(),
            ALL => [&recovery[..], &capabilities].concat(),
            _ => return Err(INVALID_FIELD),
        };
        Ok(with_length(&[vec![0; 6], pages].concat()))
    }
}

/// The length of the disc, if there is one.
fn blocks(disk: &Overlay) -> Option<u32> {
    (disk.disk().digest != NO_CD).then(|| u32::try_from(disk.bytes().div_ceil(BLOCK_BYTES)).unwrap_or(u32::MAX))
}

/// How much of the reply the driver wants.
fn allocation_length(packet: &Packet) -> usize {
    let field = match packet[0] {
        READ_CAPACITY => return usize::MAX,
        REQUEST_SENSE => 4..5,
        INQUIRY => 3..5,
        MECHANISM_STATUS => 8..10,
        _ => 7..9,
    };
    number(&packet[field]) as usize
}

fn read(first: u64, count: u64, blocks: u32) -> Result<Reply, Sense> {
    if first + count > blocks.into() {
        return Err(OUT_OF_RANGE);
    }
    let (offset, length) = (first * BLOCK_BYTES, count * BLOCK_BYTES);
    if length > REQUEST_BYTES_MAX {
        return Err(INVALID_FIELD);
    }
    Ok(Reply::Disc { offset, length })
}

/// The fixed format (SPC-3 4.5.3).
pub(super) fn sense_data([key, code, qualifier]: Sense) -> Vec<u8> {
    vec![0x70, 0, key, 0, 0, 0, 0, 10, 0, 0, 0, 0, code, qualifier, 0, 0, 0, 0]
}

fn table_of_contents(packet: &Packet, blocks: u32) -> Result<Vec<u8>, Sense> {
    const TRACKS: u8 = 0;
    const SESSIONS: u8 = 1;
    const RAW: u8 = 2;
    let address = if packet[1] & 2 != 0 {
        playing_time
    } else {
        u32::to_be_bytes
    };
    let track = |track, block| [[0, DATA_TRACK, track, 0], address(block)].concat();
    let point = |point, value: [u8; 4]| [&[1, DATA_TRACK, 0, point, 0, 0, 0][..], &value].concat();
    // Drivers that follow SFF-8020i have the format in the control byte.
    let descriptors = match (packet[2] & 0xf | packet[9] >> 6, packet[6]) {
        (TRACKS, 0 | 1) => vec![track(1, 0), track(LEAD_OUT, blocks)],
        (TRACKS, LEAD_OUT) => vec![track(LEAD_OUT, blocks)],
        (SESSIONS, _) => vec![track(1, 0)],
        (RAW, 0 | 1) => vec![
            point(0xa0, [0, 1, 0, 0]),         // first track
            point(0xa1, [0, 1, 0, 0]),         // last track
            point(0xa2, playing_time(blocks)), // lead-out
            point(1, playing_time(0)),
        ],
        _ => return Err(INVALID_FIELD),
    };
    Ok(with_length(&[vec![1, 1], descriptors.concat()].concat()))
}

/// An address as minute, second and frame. Block 0 follows a pause of two seconds.
fn playing_time(block: u32) -> [u8; 4] {
    let seconds = block / BLOCKS_PER_SECOND + 2;
    let minutes = u8::try_from(seconds / 60).unwrap_or(u8::MAX);
    [0, minutes, (seconds % 60) as u8, (block % BLOCKS_PER_SECOND) as u8]
}

fn disc_information(packet: &Packet) -> Result<Vec<u8>, Sense> {
    if packet[1] & 7 != 0 {
        return Err(INVALID_FIELD);
    }
    let mut body = [0; 32];
    // Finalized; first track, sessions, first and last track of the last session; for unrestricted use.
    body[..6].copy_from_slice(&[0x0e, 1, 1, 1, 1, 0x20]);
    Ok(with_length(&body))
}

fn track_information(packet: &Packet, blocks: u32) -> Result<Vec<u8>, Sense> {
    // The driver names a block, a track or a session.
    match (packet[1] & 3, number(&packet[2..6])) {
        (0, block) if block < blocks.into() => {}
        (1 | 2, 1) => {}
        _ => return Err(INVALID_FIELD),
    }
    let mut body = [0; 34];
    body[..5].copy_from_slice(&[1, 1, 0, DATA_TRACK & 0xf, 1]); // track, session, data in mode 1
    body[22..26].copy_from_slice(&blocks.to_be_bytes());
    Ok(with_length(&body))
}

/// The features (MMC-5 5.3) of the drive, with a disc of so many blocks or without one.
fn configuration(packet: &Packet, blocks: Option<u32>) -> Result<Vec<u8>, Sense> {
    const CURRENT: u8 = 0b01;
    const ALWAYS: u8 = 0b11;
    let profile = match blocks {
        None => 0,
        Some(..=CD_BLOCKS_MAX) => PROFILE_CD_ROM,
        Some(_) => PROFILE_DVD_ROM,
    };
    let (cd, dvd) = (
        u8::from(profile == PROFILE_CD_ROM),
        u8::from(profile == PROFILE_DVD_ROM),
    );
    let features: [(u8, u8, &[u8]); _] = [
        (0x00, ALWAYS, &[0, PROFILE_DVD_ROM, dvd, 0, 0, PROFILE_CD_ROM, cd, 0]),
        (0x01, ALWAYS, &[0, 0, 0, 2]),               // core: ATAPI
        (0x02, ALWAYS, &[0; 4]),                     // morphing: events are polled
        (0x03, ALWAYS, &[MECHANISM, 0, 0, 0]),       // removable medium
        (0x10, cd | dvd, &[0, 0, 8, 0, 0, 1, 1, 0]), // random readable, in blocks of 2048 bytes
        (0x1e, cd, &[0; 4]),                         // CD read
        (0x1f, dvd, &[]),                            // DVD read
    ];
    let first = number(&packet[2..4]);
    let mut body = vec![0, 0, 0, profile];
    for (code, flags, data) in features {
        let is_wanted = match packet[1] & 3 {
            0 => first <= code.into(),
            1 => first <= code.into() && flags & CURRENT != 0,
            2 => first == u64::from(code),
            _ => return Err(INVALID_FIELD),
        };
        if is_wanted {
            body.extend([0, code, flags, data.len() as u8]);
            body.extend(data);
        }
    }
    Ok([&(body.len() as u32).to_be_bytes()[..], &body].concat())
}

pub(super) fn with_length(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u16).to_be_bytes(), body].concat()
}

pub(super) fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}
