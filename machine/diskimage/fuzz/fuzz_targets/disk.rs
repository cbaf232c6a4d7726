//! A stranger's disk image in any format: it opens or not, is read where it matters, and looked into.
#![no_main]

use diskimage::{efi_program, flat_extent, flaw, hash, inspect, open, virtio_sign};

/// Longer disks would only slow the search down.
const BYTES_MAX: u64 = 1 << 22;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Ok(disk) = open(vec![Box::new(data.to_vec())]) else {
        return;
    };
    let mut buffer = [0; 3000];
    for offset in [0, disk.bytes() / 2, disk.bytes().saturating_sub(2000)] {
        let (read, known) = (disk.read(offset, &mut buffer), disk.zeroes(offset));
        if let (Ok(()), Ok(known)) = (read, known) {
            let known = usize::try_from(known).unwrap_or(usize::MAX).min(buffer.len());
            assert!(
                buffer[..known].iter().all(|byte| *byte == 0),
                "what is known to be zero reads as zero"
            );
        }
    }
    let _ = (
        inspect(&*disk),
        flaw(&*disk),
        efi_program(&*disk),
        flat_extent(&data.to_vec()),
    ); // an error is an answer
    if disk.bytes() <= BYTES_MAX {
        let _ = (hash(&*disk, true, |_, _| Ok(()), &drop), virtio_sign(&*disk));
    }
});
