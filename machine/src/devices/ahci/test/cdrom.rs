use super::*;
use crate::devices::Device;
use crate::devices::mmc::*;

const EJECT: &[u8] = &[START_STOP_UNIT, 0, 0, 0, 2];
const PROFILE: &[u8] = &[GET_CONFIGURATION, 0, 0, 0, 0, 0, 0, 0, 8];

impl Driver {
    fn of_disc(bytes: u64) -> Driver {
        Driver::of(Ahci::cdrom(&image().with_length(bytes), 0).unwrap())
    }

    fn ask(&mut self, packet: &[u8]) -> Result<Vec<u8>, Sense> {
        self.run(&atapi(packet)).map_err(|task_file| {
            let data = self.run(&atapi(&[REQUEST_SENSE, 0, 0, 0, 18])).unwrap();
            assert_eq!(task_file, u32::from(data[2]) << 12 | 0x51);
            [data[2], data[12], data[13]]
        })
    }

    /// The media event and the media status.
    fn poll(&mut self) -> Vec<u8> {
        self.ask(&[GET_EVENT_STATUS, 1, 0, 0, 0x10, 0, 0, 0, 8]).unwrap()[4..6].to_vec()
    }
}

#[test]
fn blocks_are_read_and_the_last_one_is_filled_up() {
    let mut driver = Driver::of_disc(9 * 512);
    assert_eq!(driver.ask(&[READ_CAPACITY]).unwrap(), [0, 0, 0, 2, 0, 0, 8, 0]);
    assert_eq!(driver.ask(&[READ_10, 0, 0, 0, 0, 0, 0, 0, 2]), Ok(contents(0, 8)));
    assert_eq!(
        driver.ask(&[READ_12, 0, 0, 0, 0, 1, 0, 0, 0, 2]),
        Ok([contents(4, 5), vec![0; 1536]].concat())
    );
    assert_eq!(driver.ask(&[READ_10, 0, 0, 0, 0, 3]), Ok(vec![]));
    assert_eq!(driver.ask(&[READ_10, 0, 0, 0, 0, 2, 0, 0, 2]), Err(OUT_OF_RANGE));
}

#[test]
fn it_is_no_disk_and_takes_no_writes() {
    let mut driver = Driver::of_disc(1 << 20);
    for code in [IDENTIFY_DEVICE, WRITE_DMA, WRITE_FPDMA_QUEUED] {
        assert_eq!(driver.run(&ata(code, 1, 0, 1)), Err(ABORTED));
        assert_eq!(driver.memory[RECEIVED + 0x45..][..2], [0x14, 0xeb]);
    }
    assert_eq!(driver.ask(&[0x2a, 0, 0, 0, 0, 0, 0, 0, 1]), Err(INVALID_COMMAND));
    assert_eq!(driver.ask(&[REQUEST_SENSE, 0, 0, 0, 3]).unwrap(), [0x70, 0, 0]);
}

#[test]
fn a_long_image_is_a_dvd() {
    assert_eq!(Driver::of_disc(700 << 20).ask(PROFILE).unwrap()[7], 0x08);
    let mut driver = Driver::of_disc(6 << 30);
    assert_eq!(driver.ask(PROFILE).unwrap()[7], 0x10);
    let track = driver.ask(&[READ_TRACK_INFORMATION, 1, 0, 0, 0, 1, 0, 0, 28]).unwrap();
    assert_eq!(track[24..], (3u32 << 20).to_be_bytes());
    assert_eq!(driver.ask(&[READ_12, 0, 0, 0, 0, 0, 0, 1, 0, 0]), Err(INVALID_FIELD));
}

#[test]
fn the_tray_opens_unless_it_is_locked() {
    let mut driver = Driver::of_disc(1 << 20);
    driver.ask(&[PREVENT_ALLOW_REMOVAL, 0, 0, 0, 1]).unwrap();
    assert_eq!(
        driver.ask(&[MODE_SENSE_10, 0, 0x2a, 0, 0, 0, 0, 0, 30]).unwrap()[14],
        0x2b
    );
    assert_eq!(driver.ask(EJECT), Err(REMOVAL_PREVENTED));
    driver.ask(&[PREVENT_ALLOW_REMOVAL]).unwrap();
    driver.ask(EJECT).unwrap();
    driver.set(GHC, global::RESET);
    assert_eq!([driver.poll(), driver.poll()], [[3, 1], [0, 1]]);
    assert_eq!(driver.ask(PROFILE).unwrap()[7], 0);
    for code in [TEST_UNIT_READY, READ_10, READ_CAPACITY, READ_TOC, READ_DISC_INFORMATION] {
        assert_eq!(driver.ask(&[code]), Err(TRAY_OPEN));
    }

    driver.ask(&[START_STOP_UNIT, 0, 0, 0, 3]).unwrap();
    assert_eq!([driver.poll(), driver.poll()], [[2, 2], [0, 2]]);
    assert_eq!(driver.ask(&[TEST_UNIT_READY]), Err(MEDIUM_CHANGED));
    assert_eq!(driver.ask(&[TEST_UNIT_READY]), Ok(vec![]));

    driver.ask(EJECT).unwrap();
    driver.device.reset();
    assert_eq!(driver.ask(&[TEST_UNIT_READY]), Ok(vec![]));
}

/// Reads the built-in drive while its CD changes. Returns the digest after each change and each command.
fn change_cds(is_cut: bool) -> Vec<blake3::Hash> {
    let mut driver = Driver::of(Ahci::built_in(&Disk::in_cd_drive(None)).unwrap());
    let mut digests = Vec::new();
    for (cd, expected) in [
        (None, Err(NO_DISC)),
        (Some(2), Err(MEDIUM_CHANGED)),
        (Some(2), Ok(vec![2; 2048])),
        (Some(1), Err(MEDIUM_CHANGED)),
        (Some(1), Ok(vec![1; 2048])),
        (None, Err(NO_DISC)),
    ] {
        let cd = cd.map(|byte| Disk::from_bytes(vec![byte; 4096 * usize::from(byte)], true));
        let disc = Disk::in_cd_drive(cd.as_ref());
        let mut pause = |driver: &mut Driver| {
            if is_cut {
                driver.restore_into(Ahci::built_in(&disc).unwrap());
            }
            digests.push(driver.digest());
        };
        driver.device.enlarge(&disc);
        pause(&mut driver);
        assert_eq!(driver.ask(&[READ_10, 0, 0, 0, 0, 0, 0, 0, 1]), expected);
        pause(&mut driver);
    }
    digests
}

#[test]
fn a_change_of_the_cd_is_the_same_twice_and_when_restored() {
    let first = change_cds(false);
    assert_eq!(change_cds(false), first);
    assert_eq!(change_cds(true), first);
}
