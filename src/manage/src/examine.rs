//! Whether this host can run a machine, and what its hardware means for a guest. `check`, `init`, `join` and `restore` all ask here.
//!
//! `probes` asks the host, and leaves nothing on it. This file only judges the answers.

mod probes;
#[cfg(test)]
mod test;

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use machine::CpuModel;
use quorate_guest::settings::{Cluster, Guest, Store};
use quorate_host::mounts::FileSystem;
use quorate_host::space::Space;
use quorate_host::tls;
use quorate_membership::budget::{self, Work};
use quorate_membership::report::{Resource, Resources, Stock};
use quorate_membership::version::Version;
use quorate_store::{Finding, Verdict};

use crate::install::{Invitation, STATE, is_free_for};
use crate::report::note;
use crate::services::has_systemd;
use crate::{Exit, Failure};
use probes::{Disk, Processor};

/// With less memory beside the guest's, a node cannot start.
const NODE_MEMORY_MIB_MIN: u64 = 200;
/// Settings and sockets need little.
pub(crate) const NODE_DISK_MIB_MIN: u64 = 50;
/// etcd allocates two files of 64 MB for its log, and a host counts only with 256 MiB free.
const MEMBER_DISK_MIB_MIN: u64 = 400;
/// Those two files.
const ETCD_DISK_MIB: u64 = 128;
/// These four are those of docs/reference/sizing.md.
const NODE_MEMORY_MIB: u64 = 600;
const MEMBER_MEMORY_MIB: u64 = 700;
const NODE_DISK_MIB: u64 = 1000;
const MEMBER_DISK_MIB: u64 = 3000;
/// Debian 12 has it.
const LINUX_MIN: (u32, u32) = (6, 1);
/// etcd asks this of its disk.
const FSYNC_MAX: Duration = Duration::from_millis(10);
/// Our blocks have 4 KiB, and ZFS writes a whole record for each.
const ZFS_RECORD_BYTES_MAX: u64 = 16 << 10;

/// What a host is to run.
#[derive(Clone, Copy)]
pub enum Job<'a> {
    /// The default installation, with a guest that is not known yet.
    Any,
    Node {
        guest: &'a Guest,
        has_member: bool,
    },
    Witness,
}

impl<'a> Job<'a> {
    /// That of the node called `name`.
    pub fn of_node(cluster: &'a Cluster, name: &str) -> Job<'a> {
        Job::Node {
            guest: &cluster.guest,
            has_member: matches!(&cluster.store, Store::Etcd(url) if url.position(name).is_some()),
        }
    }

    fn has_node(self) -> bool {
        !matches!(self, Job::Witness)
    }

    fn has_member(self) -> bool {
        !matches!(self, Job::Node { has_member: false, .. })
    }

    fn guest(self) -> Option<&'a Guest> {
        match self {
            Job::Node { guest, .. } => Some(guest),
            Job::Any | Job::Witness => None,
        }
    }

    fn guest_mib(self) -> u64 {
        self.guest().and_then(|guest| guest.ram_mb).unwrap_or_default()
    }

    /// The sum of what its services need.
    fn sum(self, of_node: u64, of_member: u64) -> u64 {
        u64::from(self.has_node()) * of_node + u64::from(self.has_member()) * of_member
    }
}

/// Examines this host for a `job` whose files will be in `state_dir`, which need not exist.
pub fn examine(job: Job<'_>, state_dir: &Path) -> Vec<Finding> {
    let directory = state_dir.ancestors().find(|it| it.is_dir()).unwrap_or(state_dir);
    let mut findings = vec![processor(job)];
    findings.extend(job.guest().and_then(|guest| cores(guest, probes::cores())));
    findings.extend([kernel(&probes::kernel_release()), memory(job)]);
    match probes::disk(directory) {
        Ok(disk) => findings.extend([storage(job, directory, &disk), fsync(disk.fsync)]),
        Err(error) => findings.push(unusable(directory, &error)),
    }
    findings.push(clock(quorate_host::clock::is_synchronized()));
    findings.extend(job.has_member().then(etcd));
    findings.extend(job.has_node().then(probes::tap));
    findings
}

/// Examines this host before it gets the settings of `invitation`. Refuses if the services are to start now, and could not work.
/// Warns otherwise.
pub(crate) fn admit(invitation: &Invitation, no_start: bool) -> Result<(), Failure> {
    let (machine, table) = (&invitation.machine, invitation.cluster.parse().ok());
    let cluster = table.and_then(|table| Cluster::of_table(&table).ok());
    // The installation refuses these with better words: a second machine of one name, and settings with a mistake.
    let job = match &cluster {
        _ if !is_free_for(invitation) => return Ok(()),
        _ if invitation.is_of_witness() => Job::Witness,
        Some(cluster) => Job::of_node(cluster, &invitation.node),
        None => return Ok(()),
    };
    let state_dir = Path::new(STATE).join(machine);
    let mut findings = examine(job, &state_dir);
    findings.extend(
        invitation
            .holdings_mib
            .and_then(|mib| room_for_copy(job, &state_dir, mib)),
    );
    // A missing etcd has its own exit code, which the checks of the built-in store give.
    findings.retain(|it| matches!(it.verdict, Verdict::Look | Verdict::Wrong) && it.about != "etcd");
    let refuses = |it: &Finding| it.verdict == Verdict::Wrong && has_systemd() && !no_start;
    let (faults, warnings): (Vec<Finding>, Vec<Finding>) = findings.into_iter().partition(refuses);
    for Finding {
        about, found, remedy, ..
    } in warnings
    {
        note(format!("warning: {about}: {found}\n  {remedy}"));
    }
    if faults.is_empty() {
        return Ok(());
    }
    let found = Vec::from_iter(faults.iter().map(|it| format!("{}: {}", it.about, it.found))).join("; ");
    let remedies = Vec::from_iter(faults.iter().map(|it| it.remedy.as_str())).join("; ");
    let what = format!("this host cannot run {machine}: {found}");
    Err(Failure::unchanged(Exit::Config, what, remedies))
}

/// Says something only if the file system of `state_dir` cannot take so many `mib` of a running machine. A host that has joined before
/// has some of them already.
fn room_for_copy(job: Job<'_>, state_dir: &Path, mib: u64) -> Option<Finding> {
    let (space, sectors) = (state_dir.ancestors().find_map(Space::at)?, sectors_below(state_dir));
    let resources = Resources {
        stocks: vec![Stock {
            resource: Resource::Disk,
            free: space.free_bytes >> 20,
            floor: space.floor_bytes >> 20,
            reclaimable: sectors >> 11,
            ..Stock::default()
        }],
        ..Resources::default()
    };
    let work = Work::Files(mib.saturating_add(job.sum(NODE_DISK_MIB_MIN, ETCD_DISK_MIB)));
    let lack = budget::lacks(&[("it", &resources)], work).pop()?;
    let remedy = "free some space, or mount a larger disk at /var/lib/quorate";
    Some(Finding::new(
        "the guest's data",
        lack.to_string(),
        Verdict::Wrong,
        remedy,
    ))
}

fn sectors_below(path: &Path) -> u64 {
    let of_entry = |entry: std::fs::DirEntry| {
        let about = entry.metadata().ok()?;
        Some(if about.is_dir() {
            sectors_below(&entry.path())
        } else {
            about.blocks()
        })
    };
    std::fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(of_entry)
        .sum()
}

pub fn processor(job: Job<'_>) -> Finding {
    judge_processor(job, &Processor::of_this_host())
}

fn judge_processor(job: Job<'_>, processor: &Processor) -> Finding {
    const AS_HOST: &str = "if this host is a virtual machine, give it the CPU type \"host\"";
    const LIGHTLY: &str = "make this host the witness, or keep the guest's load light";
    let tls = match processor.has_portable_tls {
        true => format!("; TLS uses portable code, which needs none of {}", tls::INSTRUCTIONS),
        false => String::new(),
    };
    let found = format!("{}, {} cores", processor.architecture, probes::cores());
    let (for_encryption, for_v3): (Vec<&str>, Vec<&str>) =
        processor.lacks.iter().partition(|it| ["aes", "pclmulqdq"].contains(it));
    let fastest = if for_v3.is_empty() { CpuModel::V3 } else { CpuModel::V2 };
    let (model, runs_pc) = match job.guest() {
        Some(guest) => (guest.cpu.unwrap_or_default(), guest.is_pc()),
        None => (fastest, job.has_node()),
    };
    let slowly =
        |what: &str| format!("{what} computes the same here, but far slower, and the slowest hosts set the pace{tls}");
    let (found, remedy) = match processor.has_v2 {
        _ if !runs_pc => return Finding::good("processor", found + &tls),
        false if processor.architecture != "x86_64" => {
            (format!("{found}: {}", slowly("a PC guest")), LIGHTLY.to_owned())
        }
        false => (
            format!("lacks x86-64-v2, or is emulated: {}", slowly("a PC guest")),
            format!("{AS_HOST}; otherwise {LIGHTLY}"),
        ),
        true if model == CpuModel::V3 && fastest != model => (
            format!("lacks {}: {}", for_v3.join(", "), slowly("a PC guest with x86-64-v3")),
            format!("{AS_HOST}; otherwise turn the guest off, and set cpu = \"x86-64-v2\" with `quorate config edit`"),
        ),
        true if !for_encryption.is_empty() => (
            format!(
                "lacks {}: {}",
                for_encryption.join(", "),
                slowly("a PC guest's encryption")
            ),
            format!("{AS_HOST}; otherwise {LIGHTLY}"),
        ),
        true => return Finding::good("processor", format!("{found}; has {model}, AES and PCLMULQDQ{tls}")),
    };
    Finding::new("processor", found, Verdict::Look, &remedy)
}

/// Says something only if the host has too few.
fn cores(guest: &Guest, cores: usize) -> Option<Finding> {
    let vcpus = usize::from(guest.cpus.unwrap_or(1));
    let found = format!("{cores} for the guest's {vcpus} vCPUs and the services: the guest runs slower");
    let remedy = "give the host a core for each vCPU and one more, or the guest fewer vCPUs";
    (cores <= vcpus).then(|| Finding::new("cores", found, Verdict::Look, remedy))
}

fn kernel(release: &str) -> Finding {
    let mut numbers = release.split(|it: char| !it.is_ascii_digit()).map(|it| it.parse().ok());
    let (major, minor) = LINUX_MIN;
    match numbers.next().flatten().zip(numbers.next().flatten()) {
        Some(version) if version >= LINUX_MIN => Finding::good("kernel", format!("Linux {release}")),
        version => Finding::new(
            "kernel",
            format!("Linux {release}; quorate is made for {major}.{minor} and later"),
            version.map_or(Verdict::Unknown, |_| Verdict::Look),
            "install a newer kernel",
        ),
    }
}

/// For a `job` that does not run yet.
pub fn memory(job: Job<'_>) -> Finding {
    judge_memory(job, quorate_node::node::free_bytes().map(|bytes| bytes >> 20))
}

fn judge_memory(job: Job<'_>, free_mib: Option<u64>) -> Finding {
    let Some(free_mib) = free_mib else {
        return Finding::new("memory", "the kernel does not say", Verdict::Unknown, "mount /proc");
    };
    let (guest_mib, services_mib) = (job.guest_mib(), job.sum(NODE_MEMORY_MIB, MEMBER_MEMORY_MIB));
    let (least_mib, ample_mib) = (
        guest_mib + NODE_MEMORY_MIB_MIN,
        guest_mib + guest_mib / 8 + services_mib,
    );
    let (found, verdict) = match job {
        _ if free_mib < least_mib => (format!("{least_mib} needed"), Verdict::Wrong),
        _ if free_mib < ample_mib => (format!("but up to {ample_mib} are needed under load"), Verdict::Look),
        Job::Any => (
            format!("enough for a guest with {} MiB", (free_mib - services_mib) / 9 * 8),
            Verdict::Good,
        ),
        _ => (format!("up to {ample_mib} needed"), Verdict::Good),
    };
    let remedy = match guest_mib {
        0 => "stop other programs, or add memory",
        _ => "stop other programs, or reduce the guest's memory (--ram, guest.ram_mb)",
    };
    Finding::new("memory", format!("{free_mib} MiB free, {found}"), verdict, remedy)
}

/// What is wrong with the file system of `state_dir`, as far as its type tells.
pub(crate) fn file_system(state_dir: &Path) -> Option<Finding> {
    let file_system = FileSystem::at(state_dir)?;
    let (flaw, remedy) = flaw_of(&file_system)?;
    Some(Finding::new(
        "file system",
        format!("{}: {flaw}", file_system.kind),
        Verdict::Look,
        remedy,
    ))
}

/// With its remedy.
fn flaw_of(file_system: &FileSystem) -> Option<(String, &'static str)> {
    const LOCAL: &str = "mount a local disk at /var/lib/quorate";
    match file_system.kind.as_str() {
        "tmpfs" | "ramfs" => Some(("a power cut erases the machine's data on this host".to_owned(), LOCAL)),
        "nfs" | "nfs4" | "cifs" | "smb3" | "ceph" | "9p" | "fuse.sshfs" | "fuse.glusterfs" => {
            Some(("hosts that share a file server fail together".to_owned(), LOCAL))
        }
        "zfs" if file_system.block_bytes > ZFS_RECORD_BYTES_MAX => Some((
            format!(
                "each small write costs a record of {} KiB, so the disk wears faster than `quorate status` shows",
                file_system.block_bytes >> 10
            ),
            "give /var/lib/quorate a dataset with recordsize=16K",
        )),
        _ => None,
    }
}

fn storage(job: Job<'_>, directory: &Path, disk: &Disk) -> Finding {
    let kind = disk.file_system.as_ref().map_or("a file system", |it| &it.kind);
    let mut found = format!("{kind} at {}, {} MiB free", directory.display(), disk.free_mib);
    if !disk.has_holes {
        found += "; it cannot make holes, so space that the guest frees is reused, but not given back";
    }
    if !disk.has_links {
        found += "; it has no hard links, so a recovery needs room for a second copy of the guest";
    }
    let flaw = disk.file_system.as_ref().and_then(flaw_of);
    found.extend(flaw.iter().map(|(flaw, _)| format!("; {flaw}")));
    let least_mib = job.sum(NODE_DISK_MIB_MIN, MEMBER_DISK_MIB_MIN);
    let ample_mib = job.sum(NODE_DISK_MIB, MEMBER_DISK_MIB) + 3 * job.guest_mib();
    let more_room = "free some space, or mount a larger disk at /var/lib/quorate";
    let (lack, verdict, remedy) = match flaw {
        _ if disk.free_mib < least_mib => (
            format!("; the services need {least_mib} MiB to start"),
            Verdict::Wrong,
            more_room,
        ),
        _ if disk.free_mib < ample_mib => (
            format!("; the machine needs up to {ample_mib} MiB beside the guest's disks"),
            Verdict::Look,
            more_room,
        ),
        Some((_, remedy)) => (String::new(), Verdict::Look, remedy),
        None => (String::new(), Verdict::Good, ""),
    };
    Finding::new("file system", found + &lack, verdict, remedy)
}

fn unusable(directory: &Path, error: &io::Error) -> Finding {
    let found = format!("{}: {error}", directory.display());
    match nix::unistd::geteuid().is_root() {
        true => Finding::new(
            "file system",
            found,
            Verdict::Wrong,
            "mount a writable file system with free space, such as ext4, at /var/lib/quorate",
        ),
        false => Finding::new("file system", found, Verdict::Unknown, "run this command as root"),
    }
}

fn fsync(median: Duration) -> Finding {
    let found = format!(
        "{:.1} ms (median); each answer of the guest waits for an fsync on most hosts",
        median.as_secs_f64() * 1000.0
    );
    let verdict = if median > FSYNC_MAX {
        Verdict::Look
    } else {
        Verdict::Good
    };
    Finding::new(
        "fsync",
        found,
        verdict,
        "put /var/lib/quorate on an SSD, if possible one with power-loss protection",
    )
}

fn clock(is_synchronized: Option<bool>) -> Finding {
    let remedy = "run chrony or systemd-timesyncd; in a container, on its host";
    match is_synchronized {
        Some(true) => Finding::good("clock", "synchronized"),
        Some(false) => Finding::new(
            "clock",
            "not synchronized, and the guest gets its time from the hosts",
            Verdict::Look,
            remedy,
        ),
        None => Finding::new(
            "clock",
            "the kernel does not say whether it is synchronized",
            Verdict::Unknown,
            remedy,
        ),
    }
}

fn etcd() -> Finding {
    let remedy = "install etcd-server 3.4 or later; only a machine with a database of its own (--store) needs none";
    let checked = |version: Version| version.fits([]).map(|()| version).map_err(|misfit| misfit.to_string());
    let version = quorate_store::member::version().map_err(|error| error.to_string());
    match version.and_then(|it| it.map(checked).transpose()) {
        Ok(Some(version)) => Finding::good("etcd", version.to_string()),
        Ok(None) => Finding::new(
            "etcd",
            "it does not tell its version",
            Verdict::Unknown,
            "try `etcd --version`",
        ),
        Err(why) => Finding::new("etcd", why, Verdict::Wrong, remedy),
    }
}
