//! What release 0.5.0 sends and expects. postcard numbers variants by their position, and knows fields only by their order.

use std::fmt::Debug;

use quorate_membership::report::{MemberReport, MemberState};
use quorate_membership::{Rank, Roster};
use serde::de::DeserializeOwned;

use super::{Refusal, encode};
use crate::copies::Question;
use crate::etcd::service::{Ask, Request};
use crate::etcd::status::Reported;

/// The names of the first `count` variants, with `-` for a number that is refused.
fn variants<T: DeserializeOwned + Debug>(count: u8) -> String {
    let name = |number| {
        // Zeroes are a value of every field.
        let message = [&[number][..], &[0; 256]].concat();
        match postcard::from_bytes::<T>(&message) {
            Ok(variant) => String::from_iter(format!("{variant:?}").chars().take_while(|it| it.is_alphabetic())),
            Err(_) => "-".to_owned(),
        }
    };
    Vec::from_iter((0..count).map(name)).join(" ")
}

#[test]
fn requests_keep_their_numbers() {
    assert_eq!(
        variants::<Request>(14),
        "- File Archive Report PutPayload GetPayload Pause Hashes - Health Datagrams Recorder HostReport Remains"
    );
    assert_eq!(
        variants::<Ask>(19),
        "Holding Rows Header Readable Blocks Changes Contents Begin PutContents Reuse PutPlaces PutReadable Finish Keeps ContentsAt \
         Checkpoints Keep Backlog Mend"
    );
    assert_eq!(
        variants::<Question>(6),
        "Has Blocks Changes ContentsAt Recorder Settings"
    );
}

#[test]
fn refusals_keep_their_bytes() {
    for (refusal, bytes) in [
        (Refusal::Lacks, &b"\x00"[..]),
        (Refusal::Fetching(3, 4), b"\x01\x03\x04"),
        (Refusal::Failed("no".to_owned()), b"\x02\x02no"),
        (Refusal::OtherVersion, b"\x02\x22it runs another version of quorate"),
    ] {
        assert_eq!(encode(&refusal), bytes);
        assert_eq!(postcard::from_bytes::<Refusal>(bytes), Ok(refusal));
    }
}

#[test]
fn a_report_to_a_controller_keeps_its_bytes() {
    let report = MemberReport {
        state: MemberState::Follower,
        rank: Rank::new(2, 3),
        is_recovering: true,
        roster: Roster {
            entry: 4,
            ..Roster::default()
        },
        voters: vec!["v".to_owned()],
        version: "e".to_owned(),
        database_bytes: 5,
        memory_bytes: 6,
        election_ms: 7,
        archived: 8,
        checkpoint: Some(9),
        fetching: Some((10, 11)),
        fault: Some("f".to_owned()),
        ..MemberReport::default()
    };
    let status = [
        1, b'a', 1, 0, 2, 1, 1, b'v', 1, b'e', 5, 6, 7, 8, 1, 9, 1, 10, 11, 1, 1, b'f',
    ];
    assert_eq!(
        encode(&Reported::of("a", report)),
        [&status[..], &[0, 3, 2, 1, 4, 0, 0]].concat()
    );
}
