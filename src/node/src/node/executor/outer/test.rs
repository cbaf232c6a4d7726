//! What a node makes of an executor, and of one that lies.

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;

use machine::Boot;
use machine::disk::{Contents, Disk};
use quorate_guest::checkpoint::{Built, Draft, Record};
use quorate_guest::copy::builder::{Assembling, Builder, Plan};
use quorate_guest::state::{Guest, NetworkConfig};
use quorate_protocol::log::{Index, NodeId, Payload};
use quorate_protocol::replica::cluster_state::ClusterState;
use quorate_store::Place;

use super::files::Files;
use super::guest::{Agreed, GuestProcess};
use crate::node::executor::frames::{Frames, frame};
use crate::node::executor::messages::{Block, Held, Outline};
use crate::node::executor::test::story::{Story, definition, typed};
use crate::node::executor::test::{builder, empty_copy};

#[test]
fn a_description_needs_the_logs_state_of_the_cluster() {
    let mut story = Story::new();
    let genesis = story.last.clone();
    let mut agreed = Agreed::at(genesis.index, genesis.chain.0, ClusterState::at(&genesis));
    let entry = story.entry(vec![]);
    agreed.take_in(&entry);
    let mut forged = entry.clone();
    forged.inputs = Story::new()
        .entry(vec![(0, Payload::Snapshot { uploader: NodeId(0) })])
        .inputs;
    for (applied, is_taken) in [(entry, true), (forged, false)] {
        let mut guest = Guest::new(&definition(), &[NetworkConfig::L2], None, &genesis).unwrap();
        guest.apply(&applied);
        let outline = Outline {
            base: None,
            registers: Vec::new(),
            devices: "[]".into(),
            serial: Vec::new(),
            frames: Vec::new(),
        };
        assert_eq!(agreed.draft(outline, guest.describe()).is_ok(), is_taken);
    }
}

#[test]
fn only_what_is_inside_an_image_is_read() {
    let ((ours, theirs), root) = (UnixStream::pair().unwrap(), tempfile::tempdir().unwrap());
    let mut files = Files::of(empty_copy(root.path(), &Story::new().last));
    let mut definition = definition();
    definition.disks = vec![Disk::from_bytes(vec![7; 1024], false)];
    files.supply(&definition, &[], true);
    for (image, offset, bytes) in [(1, 0, 1), (0, 1024, 1), (0, u64::MAX, 2), (0, 0, u32::MAX)] {
        assert!(files.read_image(&ours, image, offset, bytes).is_err());
    }
    files.read_image(&ours, 0, 1021, 3).unwrap();
    let mut answers = Frames::new(theirs, 3);
    answers.next::<()>().unwrap();
    assert_eq!(answers.tail(), [7; 3]);
    files.read_image(&ours, 0, 0, 4).unwrap();
    assert!(answers.next::<()>().is_err(), "it is too long");
}

#[test]
fn a_wrong_source_must_be_of_a_nic_with_a_network() {
    let check =
        |nic: u8| super::relay::checked_source(Some((nic, [10, 0, 0, 9].into())), 2).map_err(|error| error.kind());
    assert_eq!(check(1), Ok(Some((1, [10, 0, 0, 9].into()))));
    assert_eq!([2, u8::MAX].map(check), [Err(std::io::ErrorKind::InvalidData); 2]);
}

#[test]
fn blocks_must_have_what_they_claim() {
    let guest = Guest::new(&definition(), &[NetworkConfig::L2], None, &Story::new().last).unwrap();
    let root = tempfile::tempdir().unwrap();
    let files = Files::of(empty_copy(root.path(), &Story::new().last));
    let add = |(space, hash): (i64, u8), held: Held, tail_bytes: usize| {
        let (mut draft, hash) = (Draft::outline(&guest, None, &mut Record::default()), [hash; 32]);
        let place = Place { space, number: 0, hash };
        super::drafts::add(
            &mut draft,
            (&[Block { place, held }], &vec![1; tail_bytes]),
            &files.lending,
        )
        .is_ok()
    };
    assert!(add((0, 0), Held::Nowhere, 0) && add((0, 1), Held::InTail, 4096));
    assert!(!add((0, 1), Held::Nowhere, 0) && !add((0, 0), Held::InTail, 4096));
    assert!(!add((0, 1), Held::InTail, 4095) && !add((999, 1), Held::InTail, 4096));
    assert!(!add((0, 1), Held::InSlot { number: 0, sum: 0 }, 0));
}

/// An executor that has been given the state of `guest`.
fn restored(guest: &mut Guest, root: &Path) -> GuestProcess {
    let digest = guest.current_digest();
    let plan = Plan {
        definition: &definition(),
        networks: &[NetworkConfig::L2],
        description: &guest.describe(),
        is_of_any_version: false,
    };
    let (builder, copy) = (builder(), empty_copy(root, &Story::new().last));
    let mut assembly = builder.begin(&copy, plan).unwrap();
    for block in guest.changed_since(None) {
        let contents = block.contents.map(Contents::bytes);
        assembly.put(block.space, block.number, contents.as_deref()).unwrap();
    }
    let mut executor = assembly.finish().unwrap();
    assert_eq!(executor.current_digest(), digest);
    executor
}

#[test]
fn an_executor_computes_the_same_from_each_cut() {
    let mut story = Story::new();
    let mut guest = Guest::new(&definition(), &[NetworkConfig::L2], None, &story.last).unwrap();
    let entries = ["one", "two", "three"].map(|text| story.entry(vec![(0, typed(text))]));
    let mut digests = Vec::new();
    for (cut, entry) in entries.iter().enumerate() {
        for _ in 0..2 {
            let root = tempfile::tempdir().unwrap();
            let mut executor = restored(&mut guest, root.path());
            executor.try_entries(entries[cut..].to_vec(), Index(0));
            digests.push(executor.current_digest());
        }
        guest.apply(entry);
    }
    assert_eq!(digests, [guest.current_digest(); 6]);
}

#[test]
fn an_image_that_the_guest_does_not_take_is_closed() {
    let mut guest = Guest::new(&definition(), &[NetworkConfig::L2], None, &Story::new().last).unwrap();
    let (root, mut other) = (tempfile::tempdir().unwrap(), definition());
    let mut executor = restored(&mut guest, root.path());
    other.disks = vec![Disk::from_bytes(vec![7; 1024], false)];
    executor.resupply(&other, &[NetworkConfig::L2]).unwrap();
    assert_eq!(Arc::strong_count(&other.disks[0].image), 1);
}

#[test]
fn a_running_guest_gets_no_kernel_with_other_settings() {
    let mut guest = Guest::new(&definition(), &[NetworkConfig::L2], None, &Story::new().last).unwrap();
    let (root, mut other) = (tempfile::tempdir().unwrap(), definition());
    let mut executor = restored(&mut guest, root.path());
    other.boot = Boot::Linux {
        kernel: Arc::new(vec![7; 1 << 20]),
        initramfs: vec![7; 1 << 20],
        command_line: String::new(),
    };
    let bytes = frame(&executor.resupply_call(&other, &[NetworkConfig::L2]), &[]).len();
    assert!(bytes < 1024, "clients wait for {bytes} bytes");
    executor.resupply(&other, &[NetworkConfig::L2]).unwrap();
    assert_eq!(executor.current_digest(), guest.current_digest());
}
