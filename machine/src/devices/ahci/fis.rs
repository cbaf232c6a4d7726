//! The frames (FIS) that controller and drive exchange (Serial ATA 3.0, 10.3).

/// Length of a register FIS, and of a PIO setup FIS.
pub(super) const BYTES: usize = 20;

const REGISTER_TO_DEVICE: u8 = 0x27;
const REGISTER_TO_HOST: u8 = 0x34;
const PIO_SETUP: u8 = 0x5f;
const SET_DEVICE_BITS: u8 = 0xa1;

// Flags in the second byte.
const IS_COMMAND: u8 = 1 << 7;
const INTERRUPT: u8 = 1 << 6;
const TO_HOST: u8 = 1 << 5;

/// SRST in the device control register.
const SOFTWARE_RESET: u8 = 1 << 2;

/// The status register (ATA8-ACS 6.2).
pub(super) mod status {
    pub(crate) const ERROR: u8 = 1 << 0;
    pub(crate) const DATA_REQUEST: u8 = 1 << 3;
    /// With "seek complete", which old drivers wait for.
    pub(crate) const READY: u8 = 0x50;
    pub(crate) const BUSY: u8 = 1 << 7;
}

/// The error register (ATA8-ACS 6.3).
pub(super) mod error {
    pub(crate) const ABORTED: u8 = 1 << 2;
    pub(crate) const ID_NOT_FOUND: u8 = 1 << 4;
    pub(crate) const UNCORRECTABLE: u8 = 1 << 6;
}

/// What a driver sends.
pub(super) enum Request {
    Command(Command),
    /// A write to the device control register.
    Control {
        reset: bool,
    },
}

/// The registers of an ATA command.
pub(super) struct Command {
    pub code: u8,
    pub features: u16,
    pub lba: u64,
    pub device: u8,
    pub count: u16,
}

impl Request {
    /// `None`: no drive takes such a frame.
    pub(super) fn parse(fis: &[u8; BYTES]) -> Option<Request> {
        (fis[0] == REGISTER_TO_DEVICE).then(|| match fis[1] & IS_COMMAND {
            0 => Request::Control {
                reset: fis[15] & SOFTWARE_RESET != 0,
            },
            _ => Request::Command(Command {
                code: fis[2],
                features: u16::from_le_bytes([fis[3], fis[11]]),
                lba: u64::from_le_bytes([fis[4], fis[5], fis[6], fis[8], fis[9], fis[10], 0, 0]),
                device: fis[7],
                count: u16::from_le_bytes([fis[12], fis[13]]),
            }),
        })
    }
}

/// The drive's registers after a command or a reset.
#[derive(Debug, Clone, Copy)]
pub(super) struct Answer {
    pub status: u8,
    pub error: u8,
    pub lba: u64,
    pub count: u8,
}

impl Answer {
    pub(crate) const GOOD: Answer = Answer {
        status: status::READY,
        error: 0,
        lba: 0,
        count: 0,
    };

    pub(super) fn failure(error: u8) -> Answer {
        Answer {
            status: status::READY | status::ERROR,
            error,
            ..Answer::GOOD
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.status & status::ERROR != 0
    }

    pub(crate) fn register_fis(&self, interrupt: bool) -> [u8; BYTES] {
        let flags = if interrupt { INTERRUPT } else { 0 };
        let lba = self.lba.to_le_bytes();
        let mut fis = [0; BYTES];
        fis[..4].copy_from_slice(&[REGISTER_TO_HOST, flags, self.status, self.error]);
        fis[4..7].copy_from_slice(&lba[..3]);
        fis[8..11].copy_from_slice(&lba[3..6]);
        fis[12] = self.count;
        fis
    }

    /// Announces a last block of `bytes` for the host, and the status after it.
    pub(crate) fn pio_setup_fis(&self, bytes: u16) -> [u8; BYTES] {
        let mut fis = self.register_fis(true);
        fis[..3].copy_from_slice(&[PIO_SETUP, INTERRUPT | TO_HOST, self.status | status::DATA_REQUEST]);
        fis[15] = self.status;
        fis[16..18].copy_from_slice(&bytes.to_le_bytes());
        fis
    }

    /// Completes the queued commands whose bits are in `tags`.
    pub(crate) fn set_device_bits_fis(&self, tags: u32) -> [u8; 8] {
        let mut fis = [SET_DEVICE_BITS, INTERRUPT, self.status, self.error, 0, 0, 0, 0];
        fis[4..].copy_from_slice(&tags.to_le_bytes());
        fis
    }
}
