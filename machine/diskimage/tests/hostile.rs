//! Images from strangers: whatever they say, there is an answer or an error, soon, and from the files that were named.

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test

use diskimage::{Contents, ImageError, hash, inspect, open};
use proptest::prelude::*;

const CLUSTER: usize = 512;
/// What fits into one table of level 2.
const BYTES: u64 = (CLUSTER * CLUSTER / 8) as u64;

/// qcow2: header, first table, second table, one cluster of sevens at the disk's beginning.
fn qcow2(version: u32) -> Vec<u8> {
    let mut image = vec![0; 4 * CLUSTER];
    let mut put = |at: usize, bytes: &[u8]| image[at..at + bytes.len()].copy_from_slice(bytes);
    put(0, b"QFI\xfb");
    put(4, &version.to_be_bytes());
    put(20, &9_u32.to_be_bytes());
    put(24, &BYTES.to_be_bytes());
    put(36, &1_u32.to_be_bytes());
    put(40, &(CLUSTER as u64).to_be_bytes());
    put(100, &104_u32.to_be_bytes());
    put(CLUSTER, &(2 * CLUSTER as u64).to_be_bytes());
    put(2 * CLUSTER, &(3 * CLUSTER as u64).to_be_bytes());
    put(3 * CLUSTER, &[7; CLUSTER]);
    image
}

fn changed(at: usize, bytes: &[u8]) -> Result<Box<dyn Contents>, ImageError> {
    let mut image = qcow2(3);
    image[at..at + bytes.len()].copy_from_slice(bytes);
    open(vec![Box::new(image)])
}

#[test]
fn an_honest_image_opens() {
    let disk = open(vec![Box::new(qcow2(3))]).unwrap();
    let mut bytes = vec![1; BYTES as usize];
    disk.read(0, &mut bytes).unwrap();
    assert!(bytes[..CLUSTER] == [7; CLUSTER] && bytes[CLUSTER..].iter().all(|byte| *byte == 0));
    assert!(disk.read(BYTES, &mut [0]).is_err() && disk.read(u64::MAX, &mut [0]).is_err());
}

#[test]
fn an_image_names_no_file_of_the_host() {
    let mut image = qcow2(3);
    let name = b"/etc/shadow";
    image[8..16].copy_from_slice(&300_u64.to_be_bytes());
    image[16..20].copy_from_slice(&(name.len() as u32).to_be_bytes());
    image[300..300 + name.len()].copy_from_slice(name);
    let refused = open(vec![Box::new(image.clone())]).err();
    assert!(matches!(refused, Some(ImageError::Based { name }) if name == "/etc/shadow"));
    // The operator's file counts, also if it is the image itself: a circle ends with the operator's list.
    let refused = open(vec![Box::new(image.clone()), Box::new(image.clone())]).err();
    assert!(matches!(refused, Some(ImageError::Based { .. })));
    let below = open(vec![Box::new(image), Box::new(vec![9; 1024])]).unwrap();
    let mut bytes = [0; 1536];
    below.read(0, &mut bytes).unwrap();
    assert_eq!([bytes[0], bytes[512], bytes[1024]], [7, 9, 0]);
    // Data in another file is the same trick.
    assert!(matches!(changed(79, &[4]), Err(ImageError::Unsupported(_))));
}

#[test]
fn impossible_lengths_are_refused_before_anything_is_allocated() {
    assert!(matches!(
        changed(24, &(1_u64 << 60).to_be_bytes()),
        Err(ImageError::Damaged(_))
    ));
    assert!(matches!(
        changed(20, &63_u32.to_be_bytes()),
        Err(ImageError::Damaged(_))
    ));
    assert!(matches!(
        changed(40, &u64::MAX.to_be_bytes()),
        Err(ImageError::Damaged(_))
    ));
    assert!(open(vec![]).is_err() && open(vec![Box::new(b"QFI\xfb".to_vec())]).is_err());
    // Tables and data beyond the end are found when they are needed.
    for at in [CLUSTER, 2 * CLUSTER] {
        let disk = changed(at, &(1_u64 << 40).to_be_bytes()).unwrap();
        assert!(disk.read(0, &mut [0; 512]).is_err() && hash(&*disk, false, |_, _| Ok(()), &drop).is_err());
    }
}

#[test]
fn a_small_file_cannot_claim_a_huge_disk() {
    // A hundred blocks of 1 KiB, all in the same place.
    let [mut vdi, _] = others();
    vdi[376..380].copy_from_slice(&1024_u32.to_le_bytes());
    vdi[384..388].copy_from_slice(&100_u32.to_le_bytes());
    vdi[368..376].copy_from_slice(&(100_u64 << 10).to_le_bytes());
    let disk = open(vec![Box::new(vdi.clone())]).unwrap();
    let refused = hash(&*disk, false, |_, _| Ok(()), &drop).expect_err("more than the file has");
    assert!(refused.to_string().contains("than its file size allows"), "{refused}");
    vdi[376..380].copy_from_slice(&(1_u32 << 31).to_le_bytes());
    assert!(open(vec![Box::new(vdi)]).is_err());
}

#[test]
fn a_piece_that_was_read_before_is_no_better_than_its_entry() {
    // Two entries for one compressed cluster; the second one gives too few bytes of it.
    let data = miniz_oxide::deflate::compress_to_vec(&[5; CLUSTER], 0); // longer than a sector
    let mut image = qcow2(3);
    let at = 3 * CLUSTER as u64;
    let entry = |sectors: u64| (1 << 62 | sectors << 61 | at).to_be_bytes();
    image[2 * CLUSTER..][..16].copy_from_slice(&[entry(1), entry(0)].concat());
    image.truncate(at as usize);
    image.extend(data);
    image.resize(5 * CLUSTER, 0);
    let disk = open(vec![Box::new(image)]).unwrap();
    let mut bytes = [0; CLUSTER];
    disk.read(0, &mut bytes).unwrap();
    assert_eq!(bytes, [5; CLUSTER]);
    assert!(disk.read(CLUSTER as u64, &mut bytes).is_err());
}

#[test]
fn looking_into_a_disk_ends() {
    // 256 partitions in one place: a volume whose root is full of deleted files.
    let mut disk = vec![0xe5; 4 << 20];
    disk[..(64 << 10) + 17 * 512].fill(0);
    let mut put = |at: usize, bytes: &[u8]| disk[at..at + bytes.len()].copy_from_slice(bytes);
    put(512, b"EFI PART");
    put(512 + 72, &[2, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 128]);
    for entry in 0..256 {
        put(1024 + 128 * entry, &[1]);
        put(1024 + 128 * entry + 32, &128_u64.to_le_bytes());
        put(1024 + 128 * entry + 40, &8191_u64.to_le_bytes());
    }
    let volume = 64 << 10;
    put(volume + 11, &[0, 2, 1, 1, 0, 1, 0xff, 0xff, 0x80, 0x1f, 0xf8, 16]);
    put(volume + 510, &[0x55, 0xaa]);
    let refused = inspect(&disk).err().map(|error| error.to_string());
    assert_eq!(
        refused.as_deref(),
        Some("damaged: its partitions or directories exceed the read limit")
    );
}

/// qcow2 with clusters of `1 << bits` bytes, of which the first ones are compressed to `pieces`.
fn packed(bits: u32, pieces: &[Vec<u8>]) -> Vec<u8> {
    let cluster = 1_usize << bits;
    let mut image = qcow2(3)[..CLUSTER].to_vec();
    image.resize(3 * cluster, 0);
    image[20..24].copy_from_slice(&bits.to_be_bytes());
    for (at, number) in [(24, cluster * cluster / 8), (40, cluster), (cluster, 2 * cluster)] {
        image[at..][..8].copy_from_slice(&(number as u64).to_be_bytes());
    }
    for (number, piece) in pieces.iter().enumerate() {
        let (at, length) = (image.len() as u64, piece.len() as u64);
        let entry = 1 << 62 | ((at % 512 + length - 1) / 512) << (70 - bits) | at;
        image[2 * cluster + 8 * number..][..8].copy_from_slice(&entry.to_be_bytes());
        image.extend(piece);
    }
    image
}

fn deflated(bytes: &[u8]) -> Vec<u8> {
    miniz_oxide::deflate::compress_to_vec(bytes, 6)
}

#[test]
fn a_piece_cannot_be_padded_with_empty_blocks() {
    let four_empty_blocks = [2, 8, 32, 128, 0];
    for (times, is_read) in [(1, true), (1000, false)] {
        let piece = [four_empty_blocks.repeat(times), deflated(&vec![5; 1 << 16])].concat();
        let disk = open(vec![Box::new(packed(16, &[piece]))]).unwrap();
        assert_eq!(disk.read(0, &mut [0]).is_ok(), is_read);
    }
}

#[test]
fn looking_into_a_disk_unpacks_only_so_much() {
    // FAT32 whose root follows itself: the table is in one piece, the deleted files are in another.
    let mut first = vec![0; 2 << 20];
    first[11..17].copy_from_slice(&[0, 2, 1, 1, 0, 1]);
    for (at, number) in [(32, 200_000), (36, 4095), (44, 2), (510, 0xaa55), (520, 2)] {
        first[at..at + 4].copy_from_slice(&u32::to_le_bytes(number));
    }
    let image = packed(21, &[deflated(&first), deflated(&vec![0xe5; 2 << 20])]);
    let disk = open(vec![Box::new(image)]).unwrap();
    assert!(inspect(&*disk).is_err_and(|error| error.to_string().contains("read limit")));
    assert!((1..1 << 30).contains(&disk.unpacked_bytes()));
}

#[test]
fn one_cluster_cannot_stand_for_many() {
    let mut noise = vec![0; 1 << 14];
    blake3::Hasher::new().finalize_xof().fill(&mut noise[..2000]);
    for (mut image, cluster) in [(qcow2(3), CLUSTER), (packed(14, &[deflated(&noise)]), 1 << 14)] {
        let table = image[2 * cluster..][..8].repeat(cluster / 8);
        image[2 * cluster..][..cluster].copy_from_slice(&table);
        let disk = open(vec![Box::new(image)]).unwrap();
        let refused = hash(&*disk, false, |_, _| panic!("nothing is kept of it"), &drop).unwrap_err();
        assert!(refused.to_string().contains("than its file size allows"), "{refused}");
    }
}

#[test]
fn one_table_cannot_stand_for_many() {
    let (mut qcow2, [_, mut vmdk]) = (qcow2(3), others());
    qcow2[24..32].copy_from_slice(&(64 * BYTES).to_be_bytes());
    qcow2[36..40].copy_from_slice(&64_u32.to_be_bytes());
    qcow2[512..1024].copy_from_slice(&1024_u64.to_be_bytes().repeat(64));
    vmdk[12..16].copy_from_slice(&(128 * 512_u32).to_le_bytes());
    vmdk[512..1024].copy_from_slice(&2_u32.to_le_bytes().repeat(128));
    for image in [vmdk, qcow2] {
        assert!(open(vec![Box::new(image)]).is_err_and(|error| error.to_string().contains("more tables")));
    }
}

/// VDI with 3 blocks of a sector each, and VMDK with a grain of a sector.
fn others() -> [Vec<u8>; 2] {
    let mut vdi = vec![0; 2048];
    for (at, number) in [
        (64, 0xbeda_107f),
        (68, 0x1_0001),
        (76, 1),
        (340, 512),
        (344, 1024),
        (376, 512),
        (384, 3),
    ] {
        vdi[at..at + 4].copy_from_slice(&u32::to_le_bytes(number));
    }
    vdi[368..370].copy_from_slice(&1536_u16.to_le_bytes());
    let mut vmdk = vec![0; 2048];
    vmdk[..4].copy_from_slice(b"KDMV");
    vmdk[1536..][..18].copy_from_slice(b"parentCID=ffffffff");
    for (at, number) in [
        (4, 1),
        (12, 4),
        (20, 1),
        (28, 3),
        (36, 1),
        (44, 512),
        (56, 1),
        (512, 2),
        (1024, 3),
    ] {
        vmdk[at..at + 4].copy_from_slice(&u32::to_le_bytes(number));
    }
    [vdi, vmdk]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn damaged_images_never_panic(
        which in 0..4_usize,
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        length in any::<prop::sample::Index>(),
        offset in any::<u64>(),
    ) {
        let [vdi, vmdk] = others();
        let mut image = [qcow2(2), qcow2(3), vdi, vmdk][which].clone();
        for (place, byte) in damage {
            // Headers and tables matter more than the data.
            let place = place.index(2 * CLUSTER + 64);
            image[place] = byte;
        }
        image.truncate(image.len() - length.index(image.len()) % 1024);
        if let Ok(disk) = open(vec![Box::new(image)]) {
            let mut buffer = [0; 5000];
            for offset in [0, offset, offset % disk.bytes().max(1), disk.bytes().saturating_sub(100)] {
                let _ = disk.read(offset, &mut buffer); // an error is an answer
                let _ = disk.zeroes(offset);
            }
            if disk.bytes() < 1 << 20 {
                let _ = hash(&*disk, true, |_, _| Ok(()), &drop);
            }
        }
    }
}
