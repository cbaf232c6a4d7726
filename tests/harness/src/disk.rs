//! A disk of its own for a host of the lab: an ext4 file system that can lose its power, run full, or be slow.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::shell::{output, sh};

/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`: nothing more reaches the disk, not even the journal.
const SHUT_DOWN: &str =
    "import fcntl, os, struct, sys; fcntl.ioctl(os.open(sys.argv[1], 0), 0x8004587d, struct.pack(\"I\", 2))";
const STALLS: Duration = Duration::from_millis(100);

/// A file with the file system, and where it is mounted.
pub struct Disk {
    image: PathBuf,
    at: PathBuf,
}

impl Disk {
    /// A new one. Its host must be off, as for [`Disk::lose_power`] and [`Disk::replace`].
    pub fn new(image: PathBuf, at: PathBuf) -> Disk {
        let disk = Disk { image, at };
        disk.format();
        disk
    }

    fn format(&self) {
        let (image, at) = (self.image.display(), self.at.display());
        sh(&format!(
            "rm -f {image}; truncate -s 4G {image}; mke2fs -q -t ext4 -m 0 {image}; mkdir -p {at}"
        ));
        self.mount();
    }

    /// Through a new device: the other hosts' mount namespaces still have the former one.
    fn mount(&self) {
        let (image, at) = (self.image.display(), self.at.display());
        sh(&format!(
            "device=$(losetup -f --show {image}); mount $device {at}; losetup -d $device"
        ));
    }

    /// Loses all that was not synced. It goes on with a copy of the image, so that no late write of the former device can damage it.
    pub fn lose_power(&self) {
        let (image, at) = (self.image.display(), self.at.display());
        sh(&format!(
            "python3 -c '{SHUT_DOWN}' {at}; cp --sparse=always {image} {image}.new; umount -l {at}; mv {image}.new {image}"
        ));
        self.mount();
    }

    /// A directory can be removed only after that.
    pub fn unmount(&self) {
        sh(&format!("umount -l {}", self.at.display()));
    }

    /// Loses everything.
    pub fn replace(&self) {
        self.unmount();
        self.format();
    }

    /// Takes all free space, or gives it back.
    pub fn fill(&self, is_full: bool) {
        let filler = self.at.join("filler");
        match is_full {
            true => sh(&format!(
                "fallocate -l 4G {0} 2>/dev/null || cat /dev/zero >>{0} || true",
                filler.display()
            )),
            false => std::fs::remove_file(filler).unwrap(),
        }
    }

    /// No write ends while it is frozen.
    pub fn freeze(&self, is_frozen: bool) {
        sh(&format!(
            "fsfreeze -{} {}",
            if is_frozen { 'f' } else { 'u' },
            self.at.display()
        ));
    }

    /// During `work`, a write takes up to a tenth of a second.
    pub fn slow_during(&self, work: impl FnOnce() + Send) {
        let at = self.at.display();
        std::thread::scope(|scope| {
            let work = scope.spawn(work);
            while !work.is_finished() {
                sh(&format!(
                    "fsfreeze -f {at}; sleep {}; fsfreeze -u {at}",
                    STALLS.as_secs_f64()
                ));
            }
        });
    }
}

impl Drop for Disk {
    /// A process that waits for a frozen disk cannot be killed.
    fn drop(&mut self) {
        let _ = output(Command::new("fsfreeze").arg("-u").arg(&self.at));
    }
}
