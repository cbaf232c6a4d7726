use super::*;
use crate::devices::Device;

fn identity(driver: &mut Driver) -> Vec<u16> {
    let sector = driver.run(&ata(IDENTIFY_DEVICE, 0, 0, 0)).unwrap();
    assert_eq!(sum(&sector), 0);
    sector.as_chunks().0.iter().copied().map(u16::from_le_bytes).collect()
}

fn sum(bytes: &[u8]) -> u8 {
    bytes.iter().copied().fold(0, u8::wrapping_add)
}

#[test]
fn the_identity_has_serial_number_length_and_settings() {
    let mut driver = Driver::of_disk(&image().with_length(3 << 40));
    driver.run(&ata(SET_FEATURES, 0x03, 0, 0x22)).unwrap();
    driver.run(&ata(SET_FEATURES, 0x82, 0, 0)).unwrap();
    driver.run(&ata(SET_MULTIPLE_MODE, 0, 0, 8)).unwrap();
    assert_eq!(driver.run(&ata(SET_FEATURES, 0x03, 0, 0x47)), Err(ABORTED));
    assert_eq!(driver.run(&ata(SET_MULTIPLE_MODE, 0, 0, 3)), Err(ABORTED));
    let words = identity(&mut driver);
    let serial: Vec<u8> = words[10..20].iter().flat_map(|word| word.to_be_bytes()).collect();
    assert_eq!(serial, b"quorate-3           ");
    assert_eq!(words[60..62], [0xffff, 0x0fff]);
    assert_eq!(words[100..104], [0, 0x8000, 1, 0]);
    assert_eq!([59, 63, 85, 88].map(|index| words[index]), [0x108, 0x407, 0x48, 0x3f]);
}

#[test]
fn each_command_finds_its_sectors() {
    type Form = fn(u8) -> Vec<u8>;
    let short: (Form, u64) = (
        |code| {
            let mut command = ata(code, 0, 0xffff_ff23_4567, 0xff02);
            command[7] |= 1;
            command
        },
        0x123_4567,
    );
    let long: (Form, u64) = (|code| ata(code, 0, 0x1_2345_6789, 2), 0x1_2345_6789);
    let queued: (Form, u64) = (|code| ata(code, 2, 0x1_2345_6789, 0), 0x1_2345_6789);
    for (write, read, (form, lba)) in [
        (WRITE_SECTORS, READ_SECTORS, short),
        (WRITE_MULTIPLE, READ_MULTIPLE, short),
        (WRITE_DMA, READ_DMA, short),
        (WRITE_SECTORS_EXT, READ_SECTORS_EXT, long),
        (WRITE_MULTIPLE_EXT, READ_MULTIPLE_EXT, long),
        (WRITE_MULTIPLE_FUA_EXT, READ_MULTIPLE_EXT, long),
        (WRITE_DMA_EXT, READ_DMA_EXT, long),
        (WRITE_DMA_FUA_EXT, READ_DMA_EXT, long),
        (WRITE_FPDMA_QUEUED, READ_FPDMA_QUEUED, queued),
    ] {
        let mut driver = Driver::of_disk(&image().with_length(3 << 40));
        driver.memory[DATA..].fill(write);
        driver.run(&form(write)).unwrap();
        let mut stored = [0; 1024];
        driver.device.disk().unwrap().read(lba * 512, &mut stored).unwrap();
        assert_eq!(stored, [write; 1024]);
        driver.memory[DATA..].fill(0);
        assert_eq!(driver.run(&form(read)).unwrap(), stored);
    }
}

#[test]
fn the_disk_ends_at_its_last_sector() {
    let mut driver = Driver::of_disk(&image());
    assert_eq!(driver.run(&ata(READ_DMA, 0, 256, 0)), Ok(contents(256, 256)));
    for code in [READ_DMA, WRITE_DMA_EXT, READ_VERIFY, READ_VERIFY_EXT] {
        assert!(driver.run(&ata(code, 0, SECTORS - 1, 1)).is_ok());
        assert_eq!(driver.run(&ata(code, 0, SECTORS - 1, 2)), Err(NOT_FOUND));
    }
}

#[test]
fn the_log_names_the_queued_command_that_failed() {
    let mut driver = Driver::of_disk(&image());
    for (tag, lba) in [(4, 0), (9, SECTORS), (31, 0)] {
        driver.set(PX_SACT, 1 << tag);
        driver.issue(tag.into(), &ata(READ_FPDMA_QUEUED, 1, lba, tag << 3), ALL_DATA);
    }
    let causes = interrupt::SET_DEVICE_BITS_FIS | interrupt::TASK_FILE_ERROR;
    assert_eq!(
        [PX_IS, PX_SACT, PX_CI].map(|it| driver.get(it)),
        [causes, 1 << 9 | 1 << 31, 1 << 31]
    );
    let mut log = |address| driver.run(&ata(READ_LOG_EXT, 0, address, 1));
    assert_eq!(log(0).unwrap()[0x20], 1);
    let page = log(0x10).unwrap();
    assert_eq!((&page[..8], sum(&page)), (&[9, 0, 0x51, 0x10, 0, 2, 0, 0x40][..], 0));
    assert_eq!(log(0x10).unwrap()[0], 0x80);
    assert_eq!(log(0x30), Err(ABORTED));
}

fn trim(driver: &mut Driver, lba: u64, sectors: u64) -> Result<(), u32> {
    driver.memory[DATA..][..512].fill(0);
    driver.memory[DATA + 8..][..8].copy_from_slice(&(sectors << 48 | lba).to_le_bytes());
    driver.run(&ata(DATA_SET_MANAGEMENT, 1, 0, 1)).map(drop)
}

#[test]
fn a_write_beyond_the_quota_fails_until_a_trim_makes_room() {
    let mut driver = Driver::of_disk(&Disk {
        written_bytes_max: 9000,
        ..image()
    });
    driver.memory[DATA..].fill(1);
    driver.run(&ata(WRITE_DMA, 0, 0, 8)).unwrap();
    assert_eq!(driver.run(&ata(WRITE_DMA, 0, 8, 16)), Err(ABORTED));
    assert_eq!(driver.run(&ata(READ_DMA, 0, 8, 16)), Ok(contents(8, 16)));
    assert_eq!(trim(&mut driver, 1, SECTORS), Err(ABORTED));
    assert_eq!(trim(&mut driver, 0, SECTORS), Ok(()));
    driver.run(&ata(WRITE_DMA, 0, 8, 16)).unwrap();
}

#[test]
fn a_read_only_disk_aborts_writes() {
    let mut driver = Driver::of_disk(&Disk {
        read_only: true,
        ..image()
    });
    assert_eq!(driver.run(&ata(WRITE_DMA, 0, 0, 1)), Err(ABORTED));
    assert_eq!(trim(&mut driver, 0, 8), Err(ABORTED));
    assert_eq!(driver.run(&ata(FLUSH_CACHE_EXT, 0, 0, 0)), Ok(vec![]));
}

#[test]
fn a_disk_shows_its_new_length_after_the_boards_reset() {
    let mut before = Driver::of_disk(&image());
    let larger = image().with_length(1 << 20);
    before.device.enlarge(&larger);
    let mut driver = Driver::of_disk(&larger);
    driver.device.restore(&before.device.save()).unwrap();
    driver.set(GHC, global::RESET);
    assert_eq!(identity(&mut driver)[100], 512);
    driver.device.reset();
    assert_eq!(identity(&mut driver)[100], 2048);
}

#[test]
fn a_saved_state_fits_only_its_own_drive_and_contents() {
    let mut driver = Driver::of_disk(&image());
    let saved = driver.device.save();
    driver.run(&ata(WRITE_DMA, 0, 0, 1)).unwrap();
    for mut other in [
        driver.device,
        Ahci::disk(&image(), 0).unwrap(),
        Ahci::cdrom(&image(), 3).unwrap(),
    ] {
        assert!(other.restore(&saved).is_err());
    }
}

#[test]
fn a_lost_sector_is_uncorrectable_until_it_is_written() {
    let mut device = Ahci::disk(&image(), 3).unwrap();
    device.disk_mut().unwrap().lose(1, 7.try_into().unwrap()).unwrap();
    let mut driver = Driver::of(device);
    assert_eq!(driver.run(&ata(READ_DMA_EXT, 0, 7, 2)), Err(0x4051));
    driver.run(&ata(WRITE_DMA_EXT, 0, 8, 1)).unwrap();
    assert_eq!(driver.run(&ata(READ_DMA_EXT, 0, 7, 2)).unwrap()[..512], contents(7, 1));
    assert_eq!(driver.run(&ata(READ_DMA_EXT, 0, 9, 1)), Err(0x4051));
}
