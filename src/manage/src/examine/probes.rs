//! Asks this host what it has. What a probe creates is gone when the probe returns.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use netbridge::Tap;
use nix::fcntl::{FallocateFlags, fallocate};
use quorate_host::mounts::FileSystem;
use quorate_host::space::Space;
use quorate_store::{Finding, Verdict};

const TUN: &str = "/dev/net/tun";
const BLOCK: [u8; 4096] = [0x51; 4096];
/// The measurement ends after so many fsyncs, or after this time.
const FSYNCS: u64 = 15;
const FSYNCS_WITHIN: Duration = Duration::from_secs(1);

pub(super) struct Processor {
    pub architecture: &'static str,
    /// Without that, none of a PC's code runs directly.
    pub has_v2: bool,
    /// The instructions of the model x86-64-v3 that the host would emulate.
    pub lacks: Vec<&'static str>,
    pub has_portable_tls: bool,
}

impl Processor {
    pub(super) fn of_this_host() -> Processor {
        Processor {
            architecture: std::env::consts::ARCH,
            has_v2: machine::host_direct_level() >= 2,
            lacks: machine::host_lacks_for_v3(),
            has_portable_tls: quorate_host::tls::is_portable(),
        }
    }
}

pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

pub(super) fn kernel_release() -> String {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    release.trim().to_owned()
}

pub(super) struct Disk {
    pub file_system: Option<FileSystem>,
    pub free_mib: u64,
    pub has_holes: bool,
    pub has_links: bool,
    /// The median.
    pub fsync: Duration,
}

/// Fails if the services could not keep their files in `directory`.
pub(super) fn disk(directory: &Path) -> io::Result<Disk> {
    // It has no name, so an interrupted command leaves nothing.
    let file = &tempfile::tempfile_in(directory)?;
    let lacks = |what: &str, error: io::Error| io::Error::other(format!("its file system has no {what}: {error}"));
    file.try_lock().map_err(|error| lacks("locks", error.into()))?;
    // The files have keys, and the guest's memory.
    file.set_permissions(PermissionsExt::from_mode(0o600))?;
    if file.metadata()?.mode() & 0o077 != 0 {
        return Err(lacks("permissions", io::ErrorKind::Unsupported.into()));
    }
    let fsync = median_fsync(file)?;
    let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    Ok(Disk {
        file_system: FileSystem::at(directory),
        free_mib: Space::at(directory).map_or(0, |space| space.free_bytes >> 20),
        has_holes: fallocate(file, hole, 0, BLOCK.len() as i64).is_ok(),
        has_links: link(directory).is_ok(),
        fsync,
    })
}

fn link(directory: &Path) -> io::Result<()> {
    let file = tempfile::Builder::new()
        .prefix(crate::install::UNFINISHED)
        .tempfile_in(directory)?;
    let second_name = file.path().with_added_extension("link");
    fs::hard_link(&file, &second_name).and_then(|()| fs::remove_file(second_name))
}

/// Like etcd's log, the file has its length before the writes that count.
fn median_fsync(file: &File) -> io::Result<Duration> {
    file.write_all_at(&BLOCK.repeat(FSYNCS as usize), 0)?;
    file.sync_all()?;
    let (begun, mut times) = (Instant::now(), Vec::new());
    for block in (0..FSYNCS).take_while(|block| *block == 0 || begun.elapsed() < FSYNCS_WITHIN) {
        let written = Instant::now();
        // ZFS may skip a write that changes nothing.
        file.write_all_at(&BLOCK.map(|byte| !byte), block * BLOCK.len() as u64)?;
        file.sync_data()?;
        times.push(written.elapsed());
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}

/// Root creates a machine's TAPs, and the service's user opens them.
pub(super) fn tap() -> Finding {
    let name = format!("qprobe{}", std::process::id());
    let is_open_to_all = || fs::metadata(TUN).is_ok_and(|device| device.mode() & 0o006 == 0o006);
    match Tap::open(&name, netbridge::tap::Options::default()).map(drop) {
        Ok(()) if is_open_to_all() => Finding::good("TAP", "this host can create TAP devices"),
        Ok(()) => Finding::new(
            "TAP",
            format!("not every user may open {TUN}, and a node runs as the user quorate"),
            Verdict::Look,
            &format!("run `chmod 666 {TUN}`, as udev does"),
        ),
        Err(_) if !nix::unistd::geteuid().is_root() => Finding::new(
            "TAP",
            "only root can create TAP devices",
            Verdict::Unknown,
            "run this command as root",
        ),
        Err(error) => Finding::new(
            "TAP",
            error.to_string(),
            Verdict::Wrong,
            &format!(
                "a node needs {TUN} and CAP_NET_ADMIN, and a witness needs neither; see docs/reference/requirements.md"
            ),
        ),
    }
}
