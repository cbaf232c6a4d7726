//! Quotas, and how much is in memory.

use super::*;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

const BLOCK: u64 = BLOCK_BYTES as u64;
const DISK_BYTES: u64 = 256 << 20;

fn in_memory(overlay: &Overlay) -> usize {
    let contents = overlay.blocks().filter_map(|(_, contents)| contents);
    contents
        .filter(|contents| matches!(contents, Contents::Memory(_)))
        .count()
}

/// Counts how many blocks it was given, and forgets them.
struct Sink(Arc<AtomicU32>);

impl Scratch for Sink {
    fn read(&self, _: u32, _: &mut [u8]) {}

    fn write(&self, first: u32, contents: &[u8]) {
        let end = first + (contents.len() / BLOCK_BYTES) as u32;
        self.0.fetch_max(end, Ordering::Relaxed);
    }
}

/// A guest that fills a disk: only as many blocks are in memory as shall be.
#[test]
fn a_full_disk_takes_little_memory() {
    struct Empty;
    impl Image for Empty {
        fn bytes(&self) -> u64 {
            DISK_BYTES
        }
        fn read(&self, _: u64, buffer: &mut [u8]) {
            buffer.fill(0);
        }
    }
    let end = Arc::new(AtomicU32::new(0));
    let definition = Disk {
        image: Arc::new(Empty),
        slots: Slots::new(Box::new(Sink(Arc::clone(&end))), 100),
        ..Disk::from_bytes(image(), false)
    };
    let mut disk = Overlay::new(&definition).unwrap();
    for _ in 0..2 {
        for offset in (0..DISK_BYTES).step_by(1 << 20) {
            disk.write(offset, &[7; 1 << 20]).unwrap();
        }
        let in_memory = in_memory(&disk);
        assert!((50..=100).contains(&in_memory), "{in_memory}");
        let blocks = u64::from(end.load(Ordering::Relaxed));
        assert!(
            (DISK_BYTES / BLOCK - 100..=DISK_BYTES / BLOCK).contains(&blocks),
            "{blocks}: old ones are used again"
        );
        assert_eq!(disk.written_bytes(), disk.written_bytes_max());
    }
}

#[test]
fn what_is_lent_stays_as_it_was() {
    let mut disk = Overlay::new(&disk(u64::MAX, 1)).unwrap();
    disk.write(0, &[1; 4 * BLOCK_BYTES]).unwrap();
    let lent: Vec<Lent> = disk
        .blocks()
        .filter_map(|(_, contents)| match contents {
            Some(Contents::Scratch(slot)) => Some(slot.lend()),
            _ => None,
        })
        .collect();
    assert_eq!(lent.len(), 4);
    disk.write(0, &[2; 8 * BLOCK_BYTES]).unwrap();
    disk.write(512, &[3; 512]).unwrap();
    assert!(lent.iter().all(|lent| lent.read() == [1; BLOCK_BYTES]));
    let expected = [&[2; 512][..], &[3; 512], &[2; 8 * BLOCK_BYTES - 1024]].concat();
    assert!(contents(&disk)[..8 * BLOCK_BYTES] == expected);
    let uses_old_slots = |disk: &mut Overlay| {
        disk.write(9 * BLOCK, &[4; 2 * BLOCK_BYTES]).unwrap();
        disk.blocks()
            .any(|(_, contents)| matches!(contents, Some(Contents::Scratch(slot)) if slot.number() < 4))
    };
    assert!(!uses_old_slots(&mut disk));
    drop(lent);
    assert!(uses_old_slots(&mut disk), "nobody needs them any more");
}

/// Holds are made and dropped as checkpoints come and go; the first one stays, as if no other one were ever confirmed.
#[test]
fn what_is_held_is_not_written_again_and_nothing_else_is_kept() {
    let definition = disk(u64::MAX, 0);
    let mut disk = Overlay::new(&definition).unwrap();
    let mut write = |byte: u8| {
        disk.write(0, &[byte; 4 * BLOCK_BYTES]).unwrap();
        let slots = disk.blocks().map(|(_, contents)| match contents {
            Some(Contents::Scratch(slot)) => slot.number(),
            _ => panic!("nothing stays in memory"),
        });
        slots.collect::<Vec<u32>>()
    };
    let (first, confirmed) = (write(1), definition.slots.hold());
    let mut newest = None;
    for byte in 2..100 {
        let slots = write(byte);
        assert!(
            slots.iter().all(|slot| !first.contains(slot) && *slot < 16),
            "{slots:?}"
        );
        newest = Some(definition.slots.hold());
    }
    let mut block = [0; BLOCK_BYTES];
    definition.slots.read(first[3], &mut block);
    assert_eq!(block, [1; BLOCK_BYTES]);
    drop((confirmed, newest));
    assert_eq!(write(1), first, "nobody needs them any more");
}

#[test]
fn adopted_blocks_are_the_same_as_written_ones() {
    let definition = disk(u64::MAX, 0);
    let mut written = Overlay::new(&definition).unwrap();
    written.write(BLOCK, &[7; 2 * BLOCK_BYTES]).unwrap();
    let file = Mutex::new(vec![[0; BLOCK_BYTES], [7; BLOCK_BYTES], [7; BLOCK_BYTES]]);
    let slots = Slots::with_used(Box::new(file), 0, &[false, true, true]);
    let hash = blake3::hash(&[7; BLOCK_BYTES]).into();
    let definition = Disk {
        slots: Arc::clone(&slots),
        ..definition
    };
    let mut adopted = Overlay::new(&definition).unwrap();
    adopted.adopt_block(1, hash, slots.adopt(2)).unwrap();
    adopted.adopt_block(2, hash, slots.adopt(1)).unwrap();
    assert_eq!(adopted.digest(), written.digest());
    assert!(saved(&adopted) == saved(&written) && adopted.written_bytes() == written.written_bytes());
    assert_eq!(slots.reserve(2), [0, 3]);
    assert!(adopted.adopt_block(2, hash, slots.adopt(0)).is_err(), "it has that one");
    assert!(adopted.adopt_block(u32::MAX, hash, slots.adopt(3)).is_err());
}

#[test]
fn a_refused_write_changes_nothing() {
    let mut disk = Overlay::new(&disk(3 * BLOCK, 2)).unwrap();
    disk.write(512, &[1; 512]).unwrap();
    disk.write(2 * BLOCK, &[1; BLOCK_BYTES]).unwrap();
    assert_eq!((disk.written_bytes(), disk.written_bytes_max()), (2 * BLOCK, 3 * BLOCK));
    let before = saved(&disk);
    let full = Err(DiskError::Full { bytes_max: 3 * BLOCK });
    assert_eq!(disk.write(BLOCK - 1, &[2; 3 * BLOCK_BYTES]), full);
    assert_eq!(disk.write(BLOCK, &[0; 3 * BLOCK_BYTES]), full, "whatever the bytes are");
    assert!(saved(&disk) == before);
    assert_eq!(disk.write(0, &[2; 3 * BLOCK_BYTES]), Ok(()));
    assert_eq!(disk.write_zeroes(3 * BLOCK, BLOCK), full);
    assert_eq!(disk.write_zeroes(0, 3 * BLOCK), Ok(()));
    assert_eq!(disk.written_bytes(), 3 * 64);
    assert_eq!(disk.write_zeroes(3 * BLOCK, 189 * BLOCK), Ok(()));
    assert_eq!(disk.write_zeroes(192 * BLOCK, BLOCK), full);
    assert_eq!(disk.discard(0, 300 * BLOCK), Ok(()), "this is always possible");
    assert_eq!(disk.written_bytes(), 3 * BLOCK);
}

#[test]
fn a_saved_overlay_beyond_the_quota_is_refused() {
    let mut all = overlay();
    all.write(0, &[1; 3 * BLOCK_BYTES]).unwrap();
    all.write_zeroes(8 * BLOCK, 64 * BLOCK).unwrap();
    let restored = |quota| Overlay::new(&disk(quota, 1)).unwrap().restore(&saved(&all));
    assert_eq!(restored(4 * BLOCK), Ok(()));
    let bytes_max = 4 * BLOCK - 1;
    assert_eq!(restored(bytes_max), Err(DiskError::Full { bytes_max }));
}
