//! Packet capture: the frames at a node's TAPs as pcapng, for `quorate capture`.

use std::sync::Arc;

use netbridge::pcapng::{Direction, LinkType, Writer};
use netbridge::tso;
use quorate_host::clock;

use crate::admin::Feed;

/// Turns the frames of one TAP into pcapng blocks while somebody listens.
#[derive(Debug, Clone)]
pub struct Capture {
    /// All TAPs of the node feed it.
    feed: Arc<Feed>,
    interfaces: Arc<[String]>,
    preamble_bytes: usize,
    /// The place of this TAP among them.
    place: usize,
}

impl Capture {
    /// Captures of the interfaces of these names, in one file.
    #[must_use]
    pub fn of(interfaces: &[&str]) -> Vec<Capture> {
        let interfaces: Arc<[String]> = interfaces.iter().map(ToString::to_string).collect();
        let preamble = section(&interfaces, None, None);
        let preamble_bytes = preamble.len();
        let feed = Arc::new(Feed::new(preamble, 0));
        let capture = |place| Capture {
            feed: Arc::clone(&feed),
            interfaces: Arc::clone(&interfaces),
            preamble_bytes,
            place,
        };
        (0..interfaces.len()).map(capture).collect()
    }

    /// What listeners hear: a section header and the interfaces, then a block for each frame.
    #[must_use]
    pub fn feed(&self) -> &Feed {
        &self.feed
    }

    /// A frame passed the TAP.
    pub fn frame(&self, direction: Direction, frame: &[u8]) {
        self.publish(direction, frame, None);
    }

    /// A frame was dropped. The reason is its comment.
    pub fn dropped(&self, direction: Direction, frame: &[u8], reason: &str) {
        self.publish(direction, frame, Some(reason));
    }

    fn publish(&self, direction: Direction, frame: &[u8], reason: Option<&str>) {
        if self.feed.has_listeners() {
            let comment = reason.map(|reason| format!("dropped: {reason}"));
            let mut block = section(
                &self.interfaces,
                Some((self.place, direction, frame)),
                comment.as_deref(),
            );
            block.drain(..self.preamble_bytes);
            self.feed.publish(block);
        }
    }
}

/// A whole section with these interfaces and at most one packet, at the interface of that place.
fn section(interfaces: &[String], packet: Option<(usize, Direction, &[u8])>, comment: Option<&str>) -> Vec<u8> {
    const IN_MEMORY: &str = "writing to memory does not fail";
    let mut writer = Writer::new(Vec::new()).expect(IN_MEMORY);
    let ids: Vec<_> = interfaces
        .iter()
        .map(|name| writer.interface(name, LinkType::Ethernet).expect(IN_MEMORY))
        .collect();
    if let Some((place, direction, frame)) = packet {
        writer
            .packet(
                ids[place],
                clock::wall_ns(),
                direction,
                &tso::with_checksum(frame),
                comment,
            )
            .expect(IN_MEMORY);
    }
    writer.into_inner().expect(IN_MEMORY)
}
