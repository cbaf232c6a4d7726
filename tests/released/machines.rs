//! The machines of each release open with this program. Each recorded guest got "ab" before its newest checkpoint and "c" after it, and
//! answers a key with the number of keys since its boot and all keys that it has kept.

use std::fs;

use harness::lab::guests::built_with;
use machine::state::old::{Converted, OldAssembly};
use machine::{Machine, State};
use quorate_guest::files::images::GuestFiles;
use quorate_guest::settings::Cluster;
use quorate_protocol::log::{AgreedTime, Entry};
use quorate_store::SCHEMA_VERSION;

use crate::offers::views_stay;
use crate::site::{Database, PROGRAM, RELEASES, Site, said, tool};

const OLD: &str = "9885944";
const LOSING: &str = "db migrate --accept-data-loss --others-later";

/// The version of the tables, the machines, and how many rows they have.
fn contents(site: &Site) -> Vec<String> {
    site.sql(
        "SELECT 'version ' || max(version) FROM quorate_schema UNION ALL SELECT 'machine ' || machine || ' ' || name FROM machine
        UNION ALL SELECT 'entries ' || count(*) FROM log UNION ALL SELECT 'blocks ' || count(*) FROM block",
    )
}

fn names(site: &Site) -> Vec<String> {
    site.sql("SELECT name FROM machine ORDER BY name")
}

#[track_caller]
fn says(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in:\n{text}");
}

/// All nodes run the machine, whose guest answers `x` with `answer`; they store a checkpoint; the tools read the log.
fn goes_on(site: &Site, machine: &str, answer: &str) {
    let mut nodes = site.start(machine);
    nodes.type_in(b'x', answer);
    nodes.checkpoint();
    nodes.stop();
    let verified = site.ends(machine, "log verify", 0);
    assert!(!verified.contains("not checked"), "{verified}");
    says(&site.ends(machine, "replay --console", 0), &[answer]);
    // Whether the test's server suits a cluster is not the question.
    says(&said(&site.attempt(machine, "db check")), &["complete checkpoints"]);
}

/// What an earlier program's `db migrate` did to the old tables.
fn upgrade_tables_only(site: &Site) {
    let line = format!("db migrate --others-later --store {}", site.store());
    let done = site.command("door", &line).output().unwrap();
    says(
        &said(&done),
        &["upgraded from version 3", "must still be converted", "door, tiny"],
    );
}

fn release_goes_on(release: &str, database: Database) {
    let Some(site) = Site::of(release, database) else {
        return;
    };
    site.ends("door", "db migrate", 0);
    assert_eq!(names(&site), ["door", "tiny"]);
    views_stay(&site);
    goes_on(&site, "door", "4 abcx");
    goes_on(&site, "tiny", "4 abcx");
}

/// Each site has the namespaces of its thread.
fn releases_go_on(database: Database) {
    for release in RELEASES.into_iter().filter(|release| *release != OLD) {
        std::thread::spawn(move || release_goes_on(release, database))
            .join()
            .expect(release);
    }
}

#[test]
fn machines_of_each_release_go_on_in_sqlite() {
    releases_go_on(Database::Sqlite);
}

#[test]
fn machines_of_each_release_go_on_in_postgres() {
    releases_go_on(Database::Postgres);
}

/// The way from a release that does not upgrade live: its nodes are stopped, and its program is removed.
#[test]
fn a_stopped_machine_of_an_older_release_gets_this_version() {
    let Some(site) = Site::of("d122213", Database::Sqlite) else {
        return;
    };
    let mut nodes = site.start("tiny");
    nodes.record_version();
    nodes.type_in(b'x', "4 abcx");
    says(&site.ends("tiny", "upgrade --try 0.4.0", 65), &["0.5.0"]);
}

/// The old program would take its last checkpoint, and compute something else from the entries that this program has answered.
#[test]
fn an_old_program_that_is_installed_later_does_not_get_the_machine() {
    for every_s in ["every_s = 0", "every_s = 1"] {
        let Some(mut site) = Site::of("d552e9f", Database::Sqlite) else {
            return;
        };
        let (folder, version) = (site.folder.path().to_owned(), env!("CARGO_PKG_VERSION"));
        tool(&folder, &format!("install -D {PROGRAM} versions/{version}/quorate"));
        site.program = site.path(&format!("versions/{version}/quorate"));
        site.edit("tiny/cluster.toml", "every_s = 1", every_s);
        let nodes = site.start("tiny");
        nodes.type_in(b'x', "4 abcx");
        std::thread::sleep(std::time::Duration::from_secs(4)); // some votes
        drop(nodes);
        tool(&folder, "install -D /bin/false versions/0.1.0/quorate");
        site.start("tiny").type_in(b'y', "5 abcxy");
    }
}

/// The first machine is read from the old tables, the second from the new ones.
fn both_are_converted(database: Database, line: &str, [end, answer]: [&str; 2]) {
    let Some(site) = Site::of(OLD, database) else { return };
    let kept = "resumes with its disks, memory and vCPU state";
    let upgraded = format!("upgraded from version 3 to {SCHEMA_VERSION}");
    says(
        &site.ends("tiny", line, 0),
        &[end, kept, &upgraded, "own settings: door"],
    );
    says(&site.ends("door", line, 0), &[end, kept, "already have version"]);
    assert_eq!(names(&site), ["door", "door/old", "tiny", "tiny/old"]);
    let converted = contents(&site);
    says(&site.ends("tiny", line, 0), &["already have version"]);
    assert_eq!(contents(&site), converted);
    says(
        &site.ends("tiny", "db remove tiny/old", 64),
        &["in the format of an earlier release"],
    );
    site.sql("UPDATE lease SET expires = '2000-01-01 00:00:00'");
    site.ends("tiny", "db remove tiny/old --yes", 0);
    views_stay(&site);
    goes_on(&site, "door", answer);
    goes_on(&site, "tiny", answer);
}

#[test]
fn machines_of_9885944_are_converted_in_sqlite() {
    both_are_converted(
        Database::Sqlite,
        LOSING,
        ["with 1 inputs for the guest) are lost", "3 abx"],
    );
}

#[test]
fn machines_of_9885944_are_converted_in_postgres() {
    both_are_converted(
        Database::Postgres,
        LOSING,
        ["with 1 inputs for the guest) are lost", "3 abx"],
    );
}

#[test]
#[ignore = "builds the release: make test-all"]
fn the_old_program_executes_the_end_of_the_log() {
    let program = built_with("tests/released/program", &[OLD, "debug"]);
    let line = format!("db migrate --others-later --old-program {}", program.display());
    both_are_converted(Database::Sqlite, &line, ["nothing is lost", "4 abcx"]);
    both_are_converted(Database::Postgres, &line, ["nothing is lost", "4 abcx"]);

    // It is found on PATH, and needs no checkpoint.
    let site = Site::of(OLD, Database::Sqlite).unwrap();
    site.sql("DELETE FROM checkpoint");
    fs::copy(program, site.path("quorate")).unwrap();
    let mut command = site.command("tiny", "-c a.toml db migrate --others-later");
    let done = command.env("PATH", site.folder.path()).output().unwrap();
    says(&said(&done), &["(entries 1 to", "nothing is lost"]);
    goes_on(&site, "tiny", "4 abcx");
}

#[test]
fn a_guest_can_boot_from_its_converted_disks() {
    let Some(site) = Site::of(OLD, Database::Sqlite) else {
        return;
    };
    // The only machine in its database needs no further flag.
    site.sql("DELETE FROM machine WHERE name = 'door'");
    let text = site.ends("tiny", "db migrate --accept-data-loss --boot-from-disks", 0);
    says(&text, &["the guest boots from its disks"]);
    site.start("tiny").type_in(b'x', "1 abx");
}

#[test]
fn a_processor_that_cannot_be_taken_over_leaves_the_disks() {
    let Some(site) = Site::of(OLD, Database::Sqlite) else {
        return;
    };
    let cluster = Cluster::load(&site.path("tiny/cluster.toml")).unwrap();
    let files = GuestFiles::open(&cluster).unwrap();
    let definition = files.definition(&cluster, &Entry::genesis([0; 32], AgreedTime(0)));
    let mut saved = fs::read(site.path("tiny/forked.quorate")).unwrap();
    // Two digests, the time, five counters and the number of registers come before PSTATE. It gets a mode that no guest has.
    let (_, rest) = postcard::take_from_bytes::<[u64; 7]>(&saved[92 + 4 + 64..]).unwrap();
    let pstate = saved.len() - rest.len();
    assert_eq!(saved[pstate] & 0x1f, 5, "EL1h");
    saved[pstate] ^= 5 ^ 9;
    let body = u64::from_le_bytes(saved[44..52].try_into().unwrap()) as usize;
    let checksum = blake3::hash(&saved[92..][..body]);
    saved[60..92].copy_from_slice(checksum.as_bytes());

    let assembly = OldAssembly::read(&definition, &saved[..], saved.len() as u64).unwrap();
    let Converted { machine, boots } = assembly.finish(&definition).unwrap();
    says(&boots.unwrap().to_string(), &["PSTATE"]);
    assert_eq!(
        machine.all_registers(),
        Machine::new(&definition).unwrap().all_registers()
    );
    let mut text = [1; 4];
    machine.disks().next().unwrap().read(0, &mut text).unwrap();
    assert_eq!(&text, b"abc\0");
    assert!(
        Machine::resume(&definition, &State(saved)).is_err(),
        "guest.saved never boots"
    );
}

#[test]
fn a_log_without_a_checkpoint_begins_with_the_files() {
    let Some(site) = Site::of(OLD, Database::Sqlite) else {
        return;
    };
    site.sql("DELETE FROM checkpoint");
    says(
        &site.ends("door", LOSING, 0),
        &["with 3 inputs for the guest) are lost", "starts from its files"],
    );
    site.start("door").type_in(b'x', "1 x");
}

#[test]
fn saved_machines_go_on() {
    for release in RELEASES {
        let Some(site) = Site::of(release, Database::Sqlite) else {
            return;
        };
        for (machine, file, answer) in [
            ("door", "booted", "1 x"),
            ("door", "forked", "4 abcx"),
            ("tiny", "forked", "4 abcx"),
            ("tiny", "booted", "1 x"),
        ] {
            let settings = site.path(&format!("{machine}/cluster.toml"));
            let text = fs::read_to_string(&settings).unwrap();
            let text = text.split("saved =").next().unwrap().replace("machines.db", "new.db");
            fs::write(settings, format!("{text}saved = \"{file}.quorate\"\n")).unwrap();
            site.ends(machine, "db migrate", 0);
            site.forget(machine);
            site.start(machine).type_in(b'x', answer);
            site.sql_in("new.db", "UPDATE machine SET name = 'former ' || machine");
        }
        let saved = fs::read(site.path("tiny/booted.quorate")).unwrap();
        let mut damaged = saved.clone();
        damaged[200] ^= 1;
        for (bytes, error) in [
            (&damaged[..], "checksum"),
            (&saved[..saved.len() - 1], "the header says"),
        ] {
            fs::write(site.path("tiny/booted.quorate"), bytes).unwrap();
            says(&site.ends("tiny", "run", 65), &[error]);
        }
    }
}

#[test]
fn a_conversion_that_cannot_finish_changes_nothing() {
    let Some(site) = Site::of(OLD, Database::Sqlite) else {
        return;
    };
    let before = contents(&site);
    let refused = |line: &str, code, parts: &[&str]| {
        says(&site.ends("tiny", line, code), parts);
        assert_eq!(contents(&site), before, "{line}");
    };
    refused(
        "db migrate --accept-data-loss",
        78,
        &["lock the old program out", "door"],
    );
    refused(
        "db migrate --others-later",
        65,
        &["seconds", "would be lost", "--accept-data-loss"],
    );
    refused("db migrate --dry-run --accept-data-loss", 0, &["tiny can be converted"]);
    refused(
        &format!("{LOSING} --old-program {PROGRAM}"),
        78,
        &["not the program of commit 9885944"],
    );
    refused(
        &format!("{LOSING} --old-program missing"),
        78,
        &["missing: No such file"],
    );
    let without_settings = format!("-c none.toml db migrate --store {}", site.store());
    let done = site.command("tiny", &without_settings).output().unwrap();
    says(&said(&done), &["converting them needs their own settings: door, tiny"]);

    site.edit("tiny/cluster.toml", "ram_mb = 32", "ram_mb = 64");
    refused(LOSING, 78, &["a different guest"]);
    site.edit("tiny/cluster.toml", "ram_mb = 64", "ram_mb = 32");
    site.edit("tiny/root.img", "an image", "an other");
    refused(LOSING, 78, &["a different guest"]);
    site.edit("tiny/root.img", "an other", "an image");

    site.sql("UPDATE heartbeat SET written = datetime('now')");
    refused(LOSING, 69, &["stop all nodes"]);
    site.age_heartbeats();

    // Each block is sound, but the disk is not the one that the nodes had.
    site.sql("UPDATE block SET number = 3 WHERE space = 0");
    site.sql("DELETE FROM checkpoint WHERE pos < (SELECT min(pos) FROM block WHERE space = 0)");
    refused(LOSING, 65, &["is damaged", "virtio1"]);
    site.sql("UPDATE block SET number = 0 WHERE space = 0");
    site.sql("UPDATE block SET number = number + 1000 WHERE space = -1 AND number = 266240");
    refused(LOSING, 65, &["does not have the digest"]);
}

#[test]
fn a_conversion_that_fails_in_the_new_tables_takes_them_back() {
    let sqlite = [
        "CREATE TRIGGER fails BEFORE INSERT ON block BEGIN SELECT RAISE(ABORT, 'disk_full'); END",
        "DROP TRIGGER fails",
        "SELECT name FROM sqlite_schema ORDER BY 1",
    ];
    let postgres = [
        "ALTER TABLE block ADD CONSTRAINT disk_full CHECK (false) NOT VALID",
        "ALTER TABLE block DROP CONSTRAINT disk_full",
        "SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace ORDER BY 1",
    ];
    for (database, [fill, free, objects]) in [(Database::Sqlite, sqlite), (Database::Postgres, postgres)] {
        let Some(site) = Site::of(OLD, database) else { return };
        let fails = |machine: &str| {
            let before = (contents(&site), site.sql(objects));
            site.sql(fill);
            says(&site.ends(machine, LOSING, 69), &["disk_full"]);
            site.sql(free);
            assert_eq!((contents(&site), site.sql(objects)), before);
        };
        fails("door");
        site.ends("door", LOSING, 0);
        fails("tiny"); // now door needs the new tables
        site.start("door").type_in(b'x', "3 abx");
    }
}

#[test]
fn an_older_checkpoint_stands_in_for_a_damaged_one() {
    let Some(site) = Site::of(OLD, Database::Sqlite) else {
        return;
    };
    site.sql(
        "UPDATE content SET data = x'00' WHERE pos = (SELECT max(pos) FROM block WHERE space = 0) AND machine = 2",
    );
    says(
        &site.ends("tiny", LOSING, 0),
        &["is damaged", "with 2 inputs for the guest) are lost"],
    );
    site.start("tiny").type_in(b'x', "2 ax");
}

#[test]
fn an_interrupted_conversion_can_be_repeated() {
    let Some(site) = Site::of(OLD, Database::Sqlite) else {
        return;
    };
    // The last step fails, and so does all that cleans up after it.
    let triggers = [
        ("renaming", "UPDATE ON machine"),
        ("removing", "DELETE ON machine"),
        ("reverting", "DELETE ON quorate_schema"),
    ];
    for (name, event) in triggers {
        site.sql(&format!(
            "CREATE TRIGGER {name} BEFORE {event} BEGIN SELECT RAISE(ABORT, 'power cut'); END"
        ));
    }
    says(&site.ends("door", LOSING, 69), &["power cut", "can be repeated"]);
    assert!(names(&site)[1].starts_with("door/converting-"));
    says(&site.ends("door", "run", 78), &["must be converted"]);
    for (name, _) in triggers {
        site.sql(&format!("DROP TRIGGER {name}"));
    }
    site.ends("door", LOSING, 0);
    assert_eq!(names(&site), ["door", "door/old", "tiny"]);
    site.start("door").type_in(b'x', "3 abx");
}

#[test]
fn an_old_format_is_never_called_damage() {
    let Some(site) = Site::of(OLD, Database::Sqlite) else {
        return;
    };
    let all_say = |what: &str| {
        for line in [
            "run",
            "log verify",
            "log tail",
            "log show 1",
            "db check",
            "check",
            "replay",
        ] {
            let text = site.ends("door", line, 78);
            let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
            says(&text, &[what, "db migrate"]);
            assert!(!text.contains("damage") && !text.contains("backup"), "{line}: {text}");
        }
    };
    all_say("tables of version 3");
    upgrade_tables_only(&site);
    all_say("by an earlier release");
}
