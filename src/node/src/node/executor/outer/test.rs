//! What a node makes of an executor that lies.

use std::os::unix::net::UnixStream;

use machine::disk::Disk;
use quorate_guest::checkpoint::{Draft, Record};
use quorate_guest::state::{Guest, NetworkConfig};
use quorate_protocol::log::{NodeId, Payload};
use quorate_protocol::replica::cluster_state::ClusterState;
use quorate_store::Place;

use super::files::Files;
use super::guest::Agreed;
use crate::node::executor::frames::Frames;
use crate::node::executor::messages::{Block, Held, Outline};
use crate::node::executor::test::story::{Story, definition};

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
    let ((ours, theirs), mut files) = (UnixStream::pair().unwrap(), Files::default());
    let mut definition = definition();
    definition.disks = vec![Disk::from_bytes(vec![7; 1024], false)];
    files.supply(&definition, &[]);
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
fn blocks_must_have_what_they_claim() {
    let guest = Guest::new(&definition(), &[NetworkConfig::L2], None, &Story::new().last).unwrap();
    let add = |(space, hash): (i64, u8), held: Held, tail_bytes: usize| {
        let (mut draft, hash) = (Draft::outline(&guest, None, &mut Record::default()), [hash; 32]);
        let place = Place { space, number: 0, hash };
        super::drafts::add(&mut draft, (&[Block { place, held }], &vec![1; tail_bytes]), None).is_ok()
    };
    assert!(add((0, 0), Held::Nowhere, 0) && add((0, 1), Held::InTail, 4096));
    assert!(!add((0, 1), Held::Nowhere, 0) && !add((0, 0), Held::InTail, 4096));
    assert!(!add((0, 1), Held::InTail, 4095) && !add((999, 1), Held::InTail, 4096));
    assert!(!add((0, 1), Held::InSlot { number: 0, sum: 0 }, 0));
}
