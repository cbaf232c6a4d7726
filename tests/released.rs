//! This program reads what released versions wrote, and computes the same from it.
//!
//! `tests/released` has a recording of each version: settings, a tiny guest, a signed log with the digest after each entry, and a
//! checkpoint and a saved machine from its middle. A recording is never changed after its release. Before a release,
//! `cargo test --test released -- --ignored --exact record` records the version of Cargo.toml. CONTRIBUTING.md says what to do
//! if a test here fails. What follows `_` in a file's name is a remark.
//!
//! A line is a word and its fields. Bytes are hexadecimal; `(N)` stands for N zeroes.
//!
//! The folder of each released commit has machines that its program ran (`machines`). From 0.2.0 on, it also has a host with a PC, the
//! built-in store and backups (`installed`). `record.rs` makes such a folder, and the list of what the latest release offers (`offers`).

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test
#![allow(unreachable_pub)] // a test program has no interface

#[path = "released/former_engine.rs"]
mod former_engine;
#[path = "released/installed.rs"]
mod installed;
#[path = "released/machines.rs"]
mod machines;
#[path = "released/offers.rs"]
mod offers;
#[path = "released/record.rs"]
mod record;
#[path = "released/site.rs"]
mod site;

use std::fmt::Write as _;
use std::fs;

use machine::{Definition, Machine, State};
use quorate_guest::files::images::{GuestFiles, networks};
use quorate_guest::settings::Cluster;
use quorate_guest::state::{DeviceConfig, Guest, GuestAssembly, NetworkConfig};
use quorate_protocol::log::order::Session;
use quorate_protocol::log::signing::{NodeKey, PublicKeys};
use quorate_protocol::log::{
    Act, AgreedTime, Button, Entry, Finding, Grant, Index, Input, InputId, Keys, NodeId, Operator, Payload, Row,
    SeatInput, Size, Step, Term, Version,
};
use quorate_store::checkpoints::{space_number, space_of};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");
/// Versions whose processors computed otherwise: their states have the same digests here, and their entries are read and executed.
const MAY_DIFFER: [&str; 1] = ["0.1.0"];
const KEY: [u8; 32] = [1; 32];

const SETTINGS: &str = r#"machine = "released"
store = "sqlite:none"
key_file = "none"
[[node]]
name = "a"
peer = "192.0.2.1:7700"
[guest]
board = "virt-arm64"
kernel = "kernel"
ram_mb = 32
[network]
guest = "10.77.0.2/24"
gateway = "10.77.0.1"
external = ["203.0.113.10"]
forward = ["all"]
"#;

/// The guest counts in its memory, and prints what it reads from its serial port.
const PROGRAM: [u32; 12] = [
    0xd2a1_2001, // mov x1, #0x9000000  the UART
    0x5280_6022, // mov w2, #0x301      on, to send and to receive
    0xb900_3022, // str w2, [x1, #0x30]
    0xd2a8_2003, // mov x3, #0x41000000
    0x9100_0484, // add x4, x4, #1
    0xf900_0064, // str x4, [x3]
    0xb940_1820, // ldr w0, [x1, #0x18]
    0x3727_ffa0, // tbnz w0, #4, .-12   nothing there
    0xb940_0020, // ldr w0, [x1]
    0xb900_0020, // str w0, [x1]
    0xb900_0860, // str w0, [x3, #8]
    0x17ff_fff9, // b .-28
];

fn to_text(bytes: &[u8]) -> String {
    let mut text = String::new();
    for run in bytes.chunk_by(|one, next| (*one == 0) == (*next == 0)) {
        match run {
            [0, _, _, _, ..] => write!(text, "({})", run.len()).unwrap(),
            _ => text += &hex::encode(run),
        }
    }
    text
}

fn from_text(text: &str) -> Vec<u8> {
    let part = |(place, part): (usize, &str)| match place % 2 {
        0 => hex::decode(part).unwrap(),
        _ => vec![0; part.parse().unwrap()],
    };
    text.split(['(', ')']).enumerate().flat_map(part).collect()
}

/// The settings, opened as a node opens them.
struct Opened {
    cluster: Cluster,
    files: GuestFiles,
}

impl Opened {
    fn new(settings: &str, kernel: &[u8]) -> Opened {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("cluster.toml"), settings).unwrap();
        fs::write(folder.path().join("kernel"), kernel).unwrap();
        let cluster = Cluster::load(&folder.path().join("cluster.toml")).unwrap();
        let files = GuestFiles::open(&cluster).unwrap();
        Opened { cluster, files }
    }

    fn guest(&self, genesis: &Entry) -> (Definition, Vec<NetworkConfig>) {
        (self.files.definition(&self.cluster, genesis), networks(&self.cluster))
    }
}

fn keys(genesis: &Entry) -> Keys {
    let own = (NodeId(0), NodeKey::derived(&KEY, NodeId(0)));
    Keys::new(own, PublicKeys::derived(&KEY, 1), genesis.chain.0)
}

/// The fields of each line that begins with `word`.
fn lines<'a>(recording: &'a str, word: &str) -> Vec<&'a str> {
    let lines = recording
        .lines()
        .filter_map(|line| line.strip_prefix(word)?.strip_prefix(' '));
    let lines: Vec<&str> = lines.collect();
    assert!(!lines.is_empty(), "no {word}");
    lines
}

/// An entry, and the digest after it.
fn entry(line: &str) -> (Entry, String) {
    let [index, term, id, bytes, digest] = line.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{line}")
    };
    let row = Row {
        index: Index(index.parse().unwrap()),
        term: Term(term.parse().unwrap()),
        id: id.parse().unwrap(),
        entry: from_text(bytes),
    };
    (Entry::decode(&row).unwrap(), digest.to_owned())
}

fn replay(name: &str, recording: &str) {
    let bytes = |word| from_text(lines(recording, word)[0]);
    let opened = Opened::new(&lines(recording, "setting").join("\n"), &bytes("kernel"));
    let log: Vec<(Entry, String)> = lines(recording, "entry").into_iter().map(entry).collect();
    let genesis = &log[0].0;
    opened.files.check(&opened.cluster, genesis).unwrap();
    let (definition, networks) = opened.guest(genesis);

    let description = bytes("description");
    assert_eq!(Guest::version_in(&description).unwrap(), name.parse().ok());
    let mut assembly = GuestAssembly::of_any_version(&definition, &networks, &description).unwrap();
    for line in lines(recording, "block") {
        let fields: Vec<&str> = line.split(' ').collect();
        let (space, number) = (
            space_of(fields[0].parse().unwrap()).unwrap(),
            fields[1].parse().unwrap(),
        );
        assembly
            .put(space, number, Some(&from_text(fields[2]).try_into().unwrap()))
            .unwrap();
    }
    let restored = assembly.finish().unwrap();
    let resumed = Machine::resume(&definition, &State(bytes("saved"))).unwrap();
    assert_eq!(resumed.digest(), restored.machine_digest(), "{name}: the saved machine");

    for mut guest in [Guest::new(&definition, &networks, None, genesis).unwrap(), restored] {
        let start = guest.applied();
        for (entry, digest) in log.iter().filter(|(entry, _)| entry.index >= start) {
            if entry.index > start {
                keys(genesis).check_entry(entry).unwrap();
                guest.apply(entry);
            }
            if entry.index == start || !MAY_DIFFER.contains(&name) {
                let here = hex::encode(guest.current_digest().digest);
                assert_eq!(here, *digest, "{name}: from {start:?}, after {:?}", entry.index);
            }
        }
    }
}

#[test]
fn what_each_released_version_wrote_is_read_and_replayed() {
    let mut names = Vec::new();
    let files = fs::read_dir(FOLDER).unwrap().map(|file| file.unwrap().path());
    for file in files.filter(|file| file.extension().is_some_and(|extension| extension == "txt")) {
        let stem = file.file_stem().unwrap().to_str().unwrap();
        let name = stem.split('_').next().unwrap().to_owned();
        let recording = fs::read_to_string(&file).unwrap();
        // Also while this program still has the engine that wrote it.
        replay(&name, &recording.replace(machine::ENGINE_ID, &"e0".repeat(32)));
        names.push(name);
    }
    assert!(
        names.iter().any(|name| name == env!("CARGO_PKG_VERSION")),
        "record this version"
    );
}

/// The inputs of the entry at `index`: every kind of input comes once.
fn story(index: u64, guest: &Guest, version: &Version, next: &DeviceConfig) -> Option<Vec<Payload>> {
    let (me, alice) = (NodeId(0), || NodeKey::new([2; 32]));
    let typed = |text: &str| Payload::Serial {
        port: 0,
        bytes: text.into(),
    };
    let (digest, last) = (guest.digest().digest, guest.applied());
    let udp = etherparse::PacketBuilder::ipv4([198, 51, 100, 1], [203, 0, 113, 10], 64).udp(4000, 7);
    let mut packet = Vec::new();
    udp.write(&mut packet, b"hello").unwrap();
    let (ready, witnesses, nodes) = (vec![me], Vec::new(), 1);
    let (name, key) = ("alice".to_owned(), alice().public());
    let cutover = Step::Switch {
        version: version.clone(),
        may_differ: false,
    };
    let order = |number, act| {
        let anchor = guest.cluster_state().operators().anchor().unwrap();
        Payload::Order(Box::new(
            Session::new("alice".into(), alice(), number).sign(anchor, act),
        ))
    };
    let (seat, person, events) = (0, 1, Vec::new());
    Some(match index {
        1 => vec![
            Payload::Membership {
                ready,
                witnesses,
                nodes,
            },
            Payload::RealTime { ahead_ns: 5 },
        ],
        2 => vec![
            typed("before"),
            Payload::Button(Button::Power),
            Payload::Resize(Size::default()),
        ],
        3 => vec![
            Payload::frame(packet),
            Payload::Readmit { node: me },
            Payload::Seat(SeatInput { seat, person, events }),
        ],
        4 => vec![
            Payload::Upgrade(Step::Try(version.clone())),
            Payload::Upgrade(Step::Change {
                version: version.clone(),
                outline: next.encode(),
            }),
            Payload::Operators(vec![Operator { name, key }]),
        ],
        5 => vec![
            Payload::Tried {
                since: last,
                finding: Finding::Same(Index(0)),
            },
            Payload::Digest {
                index: last,
                digest,
                nodes,
            },
        ],
        6 => vec![Payload::Snapshot { uploader: me }],
        7 => vec![
            Payload::Digest {
                index: last,
                digest,
                nodes,
            },
            Payload::Stored { index: last, digest },
        ],
        8 => vec![
            order(
                1,
                Act::Type {
                    port: 0,
                    bytes: "after".into(),
                },
            ),
            Payload::frame(packet),
        ],
        9 => vec![order(2, Act::Upgrade(cutover))],
        10 => vec![order(3, Act::Press(Button::Reset))],
        _ => return None,
    })
}

#[test]
#[ignore = "writes the recording of this version"]
fn record() {
    let version: Version = env!("CARGO_PKG_VERSION").parse().unwrap();
    let mut kernel = vec![0; 64];
    kernel[..4].copy_from_slice(&0x1400_0010_u32.to_le_bytes()); // b .+64
    kernel[16..24].copy_from_slice(&4096_u64.to_le_bytes()); // image_size
    kernel[24] = 0xa; // pages of 4 KiB, anywhere in memory
    kernel[0x38..0x3c].copy_from_slice(b"ARM\x64");
    kernel.extend(PROGRAM.iter().flat_map(|instruction| instruction.to_le_bytes()));
    let mut text: String = SETTINGS.lines().map(|line| format!("setting {line}\n")).collect();
    writeln!(text, "kernel {}", to_text(&kernel)).unwrap();
    let opened = Opened::new(SETTINGS, &kernel);
    let start = AgreedTime(1_700_000_000_000_000_000);
    let mut last = opened.files.genesis(&opened.cluster, version.clone(), start, 1);
    let changed = Opened::new(&SETTINGS.replace("\"all\"", "\"tcp/7\""), &kernel);
    let next = changed.files.device_config(&changed.cluster, None);
    let ((definition, networks), keys) = (opened.guest(&last), keys(&last));
    let mut guest = Guest::new(&definition, &networks, None, &last).unwrap();
    let (mut id, mut printed) = (
        InputId {
            incarnation: 1,
            ..InputId::default()
        },
        Vec::new(),
    );
    loop {
        let (bytes, digest) = (to_text(&last.encode()), hex::encode(guest.current_digest().digest));
        writeln!(
            text,
            "entry {} {} {} {bytes} {digest}",
            last.index.0, last.term.0, last.id
        )
        .unwrap();
        if guest
            .cluster_state()
            .requested()
            .is_some_and(|draft| draft.index == last.index)
        {
            writeln!(text, "description {}", to_text(&guest.describe())).unwrap();
            for (block, contents) in guest
                .changed_since(None)
                .filter_map(|block| Some((block, block.contents?)))
            {
                let (space, bytes) = (space_number(block.space), to_text(&*contents.bytes()));
                writeln!(text, "block {space} {} {bytes}", block.number).unwrap();
            }
            writeln!(text, "saved {}", to_text(&guest.save_machine().0)).unwrap();
        }
        let Some(payloads) = story(last.index.0 + 1, &guest, &version, &next) else {
            break;
        };
        let inputs = payloads.into_iter().map(|payload| {
            id.sequence += 1;
            Input { id, payload }
        });
        let (ticks, until) = (200_000, AgreedTime(last.grant.until.0 + 300_000_000));
        last = Entry::after(
            &last,
            Term(1),
            last.index.0.into(),
            inputs.collect(),
            Grant { ticks, until },
        );
        keys.sign_entry(&mut last, Vec::new());
        printed.extend(guest.apply(&last).serial.into_iter().flat_map(|out| out.bytes));
    }
    assert_eq!(String::from_utf8_lossy(&printed), "beforeafter");
    assert_eq!(
        (guest.cluster_state().stored(), guest.cluster_state().active_proposal()),
        (Some(Index(6)), None)
    );
    fs::write(format!("{FOLDER}/{version}.txt"), text).unwrap();
}
