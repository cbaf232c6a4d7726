//! The protocol's corners. Real viewers are in `tests/end_to_end/screen.rs`.

use std::io;

use machine::Picture;
use proptest::prelude::*;
use quorate_protocol::log::SeatEvent;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::encode::{Encoder, Wishes};
use super::message::{self, Area, Message};
use super::*;

/// What a viewer says in the handshake.
const HELLO: &[u8] = b"RFB 003.008\n\x01\x01";
/// The keysym `A` goes down.
const KEY: &[u8] = b"\x04\x01\0\0\0\0\0A";

fn black(width: u16, height: usize) -> Picture {
    Picture::new(width, &vec![0; usize::from(width) * height * 4])
}

/// What reaches the node from a viewer that says this and leaves.
async fn events_of(said: &[&[u8]], access: Access, locked: bool) -> io::Result<Vec<SeatEvent>> {
    let (seats, mut inputs) = Seats::new("test", 1);
    seats.set_locked(locked);
    let said = said.concat();
    serve(tokio::io::join(&said[..], tokio::io::sink()), &seats, 0, access).await?;
    drop(seats);
    let mut events = Vec::new();
    while let Some(input) = inputs.recv().await {
        events.extend(input.events);
    }
    Ok(events)
}

#[tokio::test]
async fn keys_count_only_where_they_may_and_go_up_when_the_viewer_leaves() {
    let said = [HELLO, b"\x06\0\0\0\0\0\0\x04text", KEY];
    let pressed = SeatEvent::Key {
        code: 30,
        down: true,
        shift: Some(true),
    };
    assert_eq!(
        events_of(&said, Access::Use, false).await.unwrap(),
        [pressed, SeatEvent::Leave]
    );
    assert_eq!(events_of(&said, Access::Use, true).await.unwrap(), []);
    assert_eq!(events_of(&said, Access::Watch, false).await.unwrap(), []);
    assert!(
        events_of(&[b"RFB 003.008\n\x02\x01", KEY], Access::Use, false)
            .await
            .is_err()
    );
}

#[tokio::test]
async fn moves_are_merged_and_clicks_keep_their_places() {
    let moves = [(1, 0), (2, 0), (3, 1), (4, 1), (5, 1), (6, 0)].map(|(x, buttons)| [5, buttons, 0, x, 0, 0]);
    let events = events_of(&[HELLO, moves.as_flattened()], Access::Use, false).await;
    let kept = [(2, 0), (3, 1), (5, 1), (6, 0)].map(|(x, buttons)| SeatEvent::Pointer { x, y: 0, buttons });
    assert_eq!(events.unwrap(), kept);
}

#[tokio::test]
async fn a_viewer_that_reads_nothing_still_holds_its_keys_until_the_node_stops() {
    let (seats, mut inputs) = Seats::new("test", 1);
    seats.set_locked(false);
    seats.pictures()[0].send_replace(Some(black(100, 100)));
    let (mut viewer, stream) = tokio::io::duplex(256);
    let session = tokio::spawn(async move { serve(stream, &seats, 0, Access::Use).await });
    viewer.write_all(&[HELLO, &[3; 10]].concat()).await.unwrap();
    viewer.read_exact(&mut [0; 100]).await.unwrap(); // the update has begun
    viewer.write_all(KEY).await.unwrap();
    assert_eq!(inputs.recv().await.unwrap().events.len(), 1);
    assert_eq!(inputs.recv().await.unwrap().events, [], "a renewal");
    drop(inputs);
    session.await.unwrap().unwrap();
}

#[test]
fn only_changes_are_sent() {
    let (first, wishes) = (black(130, 100), Wishes::default());
    let mut encoder = Encoder::new(&first);
    assert_eq!(encoder.update(&first, &wishes, None).unwrap().len(), 16 + 130 * 100 * 4);
    assert_eq!(encoder.update(&black(130, 100), &wishes, None), None);
    let mut pixels = vec![0; 130 * 100 * 4];
    pixels[(70 * 130 + 129) * 4] = 9;
    let update = encoder.update(&Picture::new(130, &pixels), &wishes, None).unwrap();
    assert_eq!(update[..16], [0, 0, 0, 1, 0, 128, 0, 70, 0, 2, 0, 1, 0, 0, 0, 0]);
    assert_eq!(update[16..], [0, 0, 0, 0, 9, 0, 0, 0]);
}

#[test]
fn a_new_size_comes_before_its_pixels() {
    let wishes = Wishes {
        encodings: vec![-223],
        ..Wishes::default()
    };
    let (mut encoder, small) = (Encoder::new(&black(9, 9)), black(2, 3));
    let update = encoder.update(&small, &wishes, None).unwrap();
    assert_eq!(update[4..], [0, 0, 0, 0, 0, 2, 0, 3, 255, 255, 255, 0x21]);
    assert!(!encoder.has_sent(&small));
    assert_eq!(encoder.update(&small, &wishes, None).unwrap().len(), 16 + 2 * 3 * 4);
}

fn parse(mut bytes: &[u8]) -> Option<(Message, Vec<u8>)> {
    let read = futures_util::FutureExt::now_or_never(message::read(&mut bytes));
    read.unwrap().ok().flatten()
}

proptest! {
    #[test]
    fn any_bytes_are_a_message_or_refused(kind in -1..8_i8, rest: Vec<u8>) {
        let bytes = [vec![kind as u8], rest].concat();
        prop_assert!(parse(&bytes).is_none_or(|(_, read)| bytes.starts_with(&read)));
    }

    #[test]
    fn updates_are_bounded_in_any_format(
        mut bytes: [u8; 20],
        (x, y, width, height) in any::<(u16, u16, u16, u16)>(),
        encoding in prop::sample::select(vec![0, 16]),
        pictures in prop::collection::vec((1..90_u16, prop::collection::vec(0..3_u8, 0..2000)), 3),
    ) {
        let bits = 8 << (bytes[4] % 3);
        (bytes[0], bytes[4], bytes[7]) = (0, bits, 1);
        bytes[14..].iter_mut().for_each(|shift| *shift %= bits);
        let Some((Message::Format(format), _)) = parse(&bytes) else { panic!("{bytes:?}") };
        let wishes = Wishes { format, encodings: vec![encoding] };
        let again = Area { x, y, width, height }.with(Area::default());
        let mut encoder = Encoder::new(&black(70, 9));
        for (width, pixels) in pictures {
            let update = encoder.update(&Picture::new(width, &pixels), &wishes, Some(again));
            prop_assert!(update.unwrap().len() <= 70 * 9 * 4 + 64);
        }
    }
}
