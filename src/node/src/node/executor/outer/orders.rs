//! The node's way to its executor. It never blocks: a thread writes what the socket does not take at once.

use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::net::{SendFlags, send};
use serde::Serialize;

use crate::node::executor::frames;
use crate::node::executor::messages::{Call, Order};

/// The main loop leaves the copying of an entry with more bytes to the thread.
const SHORT_ENTRY_BYTES: u64 = 32 << 10;

/// What the thread writes.
enum Queued {
    Bytes(Vec<u8>),
    /// Puts its frame into an empty buffer.
    Message(Put),
}

type Put = Box<dyn FnOnce(&mut Vec<u8>) + Send>;

/// The thread ends with the last clone. Errors are left to the reader, who finds that the executor is gone.
#[derive(Clone)]
pub(in crate::node::executor) struct Orders {
    shared: Arc<Shared>,
    /// The replica hands out at most 64 entries ahead, and whoever asks waits for the answer.
    queue: Sender<Queued>,
}

struct Shared {
    socket: UnixStream,
    /// What the thread has yet to write.
    queued: Mutex<usize>,
}

impl Shared {
    fn queued(&self) -> MutexGuard<'_, usize> {
        self.queued.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Orders {
    pub(super) fn start(socket: UnixStream) -> io::Result<Orders> {
        let ((queue, queued), count) = (channel::<Queued>(), Mutex::default());
        let shared = Arc::new(Shared { socket, queued: count });
        let of_thread = Arc::clone(&shared);
        std::thread::Builder::new().name("orders".into()).spawn(move || {
            // The kernel would have to map the pages of a new buffer for each long entry.
            let mut buffer = Vec::new();
            for next in queued {
                let _ = match next {
                    Queued::Bytes(bytes) => (&of_thread.socket).write_all(&bytes),
                    Queued::Message(put) => {
                        put(&mut buffer);
                        (&of_thread.socket).write_all(&buffer)
                    }
                };
                *of_thread.queued() -= 1;
                buffer.clear();
                buffer.shrink_to(frames::KEPT_BYTES);
            }
        })?;
        Ok(Orders { shared, queue })
    }

    pub(in crate::node::executor) fn order(&self, order: Order) {
        match &order {
            Order::Apply { entry, .. } if entry.input_bytes() > SHORT_ENTRY_BYTES => {
                self.send_later(Call::Order(order))
            }
            _ => self.send(&Call::Order(order), &[]),
        }
    }

    pub(super) fn send(&self, message: &impl Serialize, tail: &[u8]) {
        let (mut frame, mut queued) = (frames::frame(message, tail), self.shared.queued());
        if *queued == 0 {
            let sent = send(&self.shared.socket, &frame, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
            frame.drain(..sent.unwrap_or(0));
        }
        if !frame.is_empty() {
            *queued += 1;
            let _ = self.queue.send(Queued::Bytes(frame));
        }
    }

    /// The same for a long `message`, which the caller has no time to copy.
    pub(super) fn send_later(&self, message: impl Serialize + Send + 'static) {
        let mut queued = self.shared.queued();
        *queued += 1;
        let put = move |buffer: &mut Vec<u8>| frames::put(buffer, &message, &[]);
        let _ = self.queue.send(Queued::Message(Box::new(put)));
    }

    /// Only for the first message, whose `tail` may be too long to copy. This waits.
    pub(super) fn send_first(&self, message: &impl Serialize, tail: &[u8]) {
        let mut head = Vec::new();
        frames::put_head(&mut head, message, tail.len());
        let _ = [&head[..], tail]
            .iter()
            .try_for_each(|it| (&self.shared.socket).write_all(it));
    }
}
