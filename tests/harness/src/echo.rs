//! One TCP connection to the guest's echo service, which shows that a client has lost nothing.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_demo::client::{Conversation, Pace, Transcript};

/// Each message costs a commit, and a faster client would leave no processor time for the other tests' clusters.
pub const EVERY: Duration = Duration::from_millis(20);
/// So many further echoes show that the guest goes on.
pub const GOING_ON: u64 = 25;

/// A client that sends whether or not its last message is back.
pub fn stream(to: impl Into<SocketAddr>) -> Conversation {
    Conversation::start(to.into(), 256, Pace::Every(EVERY)).unwrap()
}

/// A client with one message under way: nothing that follows makes up for a lost packet.
pub fn ask_and_wait(to: impl Into<SocketAddr>) -> Conversation {
    Conversation::start(to.into(), 256, Pace::WhenBack).unwrap()
}

/// Ends the `conversation`, of which each byte must have come back.
#[track_caller]
pub fn assert_whole(conversation: Conversation) -> Transcript {
    let transcript = conversation.finish();
    eprintln!("longest gap {:.0?}", transcript.longest_gap(None));
    assert_eq!((transcript.broken.as_deref(), transcript.bytes_lost()), (None, 0));
    transcript
}
