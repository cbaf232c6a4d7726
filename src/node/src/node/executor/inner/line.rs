//! The executor's way to its node.

use std::fs::File;
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::node::descriptors;
use crate::node::executor::frames::{self, Frames};
use crate::node::executor::messages::{Ask, News};

/// So much news is sent without being asked for.
const BUFFERED_BYTES_MAX: usize = 64 << 10;
const NODE_ANSWERS: &str = "an executor ends with its node";

/// For any thread.
pub(super) struct Line {
    ends: Mutex<Ends>,
    /// Apart from the rest, because a slot may be dropped anywhere.
    given_back: Mutex<Vec<u32>>,
}

struct Ends {
    answers: Frames,
    unsent: Vec<u8>,
}

impl Ends {
    fn flush(&mut self) {
        let _ = self.answers.socket().write_all(&self.unsent); // the next read finds that the node is gone
        self.unsent.clear();
    }
}

impl Line {
    pub(super) fn new(socket: UnixStream) -> Line {
        let (answers, unsent) = (Frames::new(socket, u64::MAX), Vec::new());
        Line {
            ends: Mutex::new(Ends { answers, unsent }),
            given_back: Mutex::default(),
        }
    }

    /// The node gets `news` with the next [`flush`](Line::flush) at the latest.
    pub(super) fn tell(&self, news: &News, tail: &[u8]) {
        let mut ends = lock(&self.ends);
        frames::put(&mut ends.unsent, news, tail);
        if ends.unsent.len() > BUFFERED_BYTES_MAX {
            ends.flush();
        }
    }

    pub(super) fn flush(&self) {
        lock(&self.ends).flush();
    }

    pub(super) fn reply(&self, value: &impl Serialize) {
        let value = postcard::to_stdvec(value).expect("plain data: postcard cannot refuse it");
        self.tell(&News::Reply, &value);
        self.flush();
    }

    /// Returns the answer, and fills `buffer` with its tail.
    pub(super) fn ask<T: DeserializeOwned>(&self, ask: Ask, tail: &[u8], buffer: &mut [u8]) -> T {
        let mut ends = self.send(ask, tail);
        let answer = ends.answers.next().expect(NODE_ANSWERS);
        buffer.copy_from_slice(ends.answers.tail());
        answer
    }

    pub(super) fn ask_for_file(&self, ask: Ask) -> Option<File> {
        let taken = descriptors::take(self.send(ask, &[]).answers.socket());
        taken.expect(NODE_ANSWERS).map(File::from)
    }

    fn send(&self, ask: Ask, tail: &[u8]) -> MutexGuard<'_, Ends> {
        self.tell_given_back();
        let mut ends = lock(&self.ends);
        frames::put(&mut ends.unsent, &News::Ask(ask), tail);
        ends.flush();
        ends
    }

    pub(super) fn give_back(&self, slot: u32) {
        lock(&self.given_back).push(slot);
    }

    pub(super) fn tell_given_back(&self) {
        let slots = std::mem::take(&mut *lock(&self.given_back));
        for some in slots.chunks(BUFFERED_BYTES_MAX) {
            self.tell(&News::GivesBack(some.to_vec()), &[]);
        }
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
