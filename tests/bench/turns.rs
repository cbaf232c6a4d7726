//! Measurements that are compared take turns: the host's speed changes by a third from one minute to the next.

use std::sync::mpsc::{Receiver, Sender, channel};

/// The right to use the host.
pub struct Turn {
    before: Receiver<()>,
    next: Sender<()>,
}

impl Turn {
    /// Lets each of the others do one step.
    pub fn pass(&self) {
        let _ = self.next.send(()); // if that one failed, so does the next line
        self.wait();
    }

    fn wait(&self) {
        self.before.recv().expect("another measurement failed");
    }
}

/// One of them; all must pass their turn equally often.
pub type Side<'a, T> = &'a (dyn Fn(&Turn) -> T + Sync);

/// Runs each on a thread of its own, as [`apart`](crate::apart) does, but only one at a time.
pub fn in_turns<T: Send, const N: usize>(sides: [Side<'_, T>; N]) -> [T; N] {
    let (mut senders, receivers): (Vec<_>, Vec<_>) = sides.iter().map(|_| channel()).unzip();
    senders[0].send(()).expect("its receiver is here");
    senders.rotate_left(1);
    let mut ring = receivers.into_iter().zip(senders);
    std::thread::scope(|scope| {
        let threads = sides.map(|side| {
            let (before, next) = ring.next().expect("there is one for each");
            scope.spawn(move || {
                let turn = Turn { before, next };
                turn.wait();
                let measured = side(&turn);
                let _ = turn.next.send(()); // the last one has nobody to wake
                measured
            })
        });
        threads.map(|thread| thread.join().expect("a measurement failed"))
    })
}
