use super::*;

fn pc(ram_mb: u64, cpus: u8) -> Guest {
    let mut guest = crate::sample::shared().cluster().unwrap().guest;
    guest.board = "pc-x86-64".to_owned();
    (guest.cpu, guest.ram_mb, guest.cpus) = (Some(machine::CpuModel::V3), Some(ram_mb), Some(cpus));
    guest
}

fn node(guest: &Guest) -> Job<'_> {
    Job::Node {
        guest,
        has_member: true,
    }
}

#[track_caller]
fn is(finding: Finding, verdict: Verdict, words: &str) {
    let text = format!("{} {}", finding.found, finding.remedy);
    assert!(
        finding.verdict == verdict && words.split('|').all(|it| text.contains(it)),
        "{finding:?}"
    );
}

#[test]
fn a_small_processor_matters_only_to_a_pc() {
    let (pc, firmware) = (pc(1024, 2), crate::sample::shared().cluster().unwrap().guest);
    let with = |architecture, lacks: &[&'static str]| Processor {
        architecture,
        has_v2: architecture == "x86_64",
        lacks: lacks.to_vec(),
        has_portable_tls: true,
    };
    let (celeron, haswell, pi) = (
        with("x86_64", &["avx", "avx2"]),
        with("x86_64", &[]),
        with("aarch64", &["avx"]),
    );
    is(
        judge_processor(node(&pc), &celeron),
        Verdict::Look,
        "lacks avx, avx2|x86-64-v3|CPU type \"host\"|cpu = \"x86-64-v2\"",
    );
    is(judge_processor(Job::Any, &celeron), Verdict::Good, "has x86-64-v2");
    let proxmox = with("x86_64", &["avx", "pclmulqdq"]);
    is(
        judge_processor(Job::Any, &proxmox),
        Verdict::Look,
        "lacks pclmulqdq|encryption",
    );
    is(judge_processor(Job::Any, &pi), Verdict::Look, "aarch64|slower|witness");
    is(
        judge_processor(node(&pc), &haswell),
        Verdict::Good,
        "has x86-64-v3|portable",
    );
    is(judge_processor(node(&firmware), &celeron), Verdict::Good, "portable");
    is(judge_processor(Job::Witness, &pi), Verdict::Good, "aarch64");
    assert!(cores(&pc, 2).is_some() && cores(&pc, 3).is_none());
}

#[test]
fn the_guest_that_an_empty_host_promises_fits() {
    is(
        judge_memory(Job::Any, Some(4000)),
        Verdict::Good,
        "enough for a guest with 2400",
    );
    is(
        judge_memory(node(&pc(2400, 1)), Some(4000)),
        Verdict::Good,
        "up to 4000",
    );
    is(
        judge_memory(node(&pc(2500, 1)), Some(4000)),
        Verdict::Look,
        "under load",
    );
    is(
        judge_memory(node(&pc(3900, 1)), Some(4000)),
        Verdict::Wrong,
        "4100 needed|--ram",
    );
    is(judge_memory(Job::Witness, Some(800)), Verdict::Good, "700");
    is(judge_memory(Job::Any, Some(800)), Verdict::Look, "1300");
    is(judge_memory(Job::Any, None), Verdict::Unknown, "kernel");
}

#[test]
fn file_systems_are_judged_by_type_and_room() {
    for (kind, block_bytes, free_mib, verdict, words) in [
        ("ext4", 4096, 9000, Verdict::Good, "ext4 at /var, 9000 MiB"),
        ("ext4", 4096, 7000, Verdict::Look, "7072 MiB"),
        ("ext4", 4096, 440, Verdict::Wrong, "450 MiB to start"),
        ("tmpfs", 4096, 19, Verdict::Wrong, "power cut|450 MiB to start"),
        ("zfs", 128 << 10, 9000, Verdict::Look, "128 KiB|recordsize=16K"),
        ("zfs", 16 << 10, 9000, Verdict::Good, "zfs"),
        ("tmpfs", 4096, 9000, Verdict::Look, "power cut"),
        ("nfs4", 4096, 9000, Verdict::Look, "fail together"),
    ] {
        let kind = kind.to_owned();
        let disk = Disk {
            file_system: Some(FileSystem { kind, block_bytes }),
            free_mib,
            has_holes: true,
            has_links: true,
            fsync: Duration::ZERO,
        };
        is(storage(node(&pc(1024, 1)), Path::new("/var"), &disk), verdict, words);
    }
}

#[test]
fn what_is_old_slow_or_unknown_is_not_good() {
    is(kernel("6.8.12-4-pve"), Verdict::Good, "6.8.12");
    is(kernel("6.12+rpt-rpi-v8"), Verdict::Good, "6.12");
    is(kernel("5.15.0"), Verdict::Look, "6.1");
    is(kernel(""), Verdict::Unknown, "6.1");
    is(fsync(Duration::from_millis(2)), Verdict::Good, "2.0 ms");
    is(fsync(Duration::from_millis(25)), Verdict::Look, "25.0 ms|SSD");
    is(clock(Some(false)), Verdict::Look, "chrony");
    is(clock(None), Verdict::Unknown, "chrony");
}

#[test]
fn the_probe_of_a_disk_leaves_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let disk = probes::disk(directory.path()).unwrap();
    assert!(disk.has_links && disk.free_mib > 0 && disk.file_system.is_some());
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    assert!(probes::disk(Path::new("/proc")).is_err());
}
