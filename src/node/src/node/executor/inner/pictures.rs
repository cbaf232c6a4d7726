//! Takes the pictures of the seats that have a viewer, and sends the node the rows that have changed.

use std::time::Instant;

use machine::{Machine, Picture};
use tokio::sync::watch;

use super::line::Line;
use crate::node::executor::messages::News;
use crate::screen::{FrameCapture, Seats};

pub(super) struct Pictures {
    /// They stand for the node's.
    seats: Seats,
    pub capture: FrameCapture,
    by_seat: Vec<OfSeat>,
}

#[derive(Default)]
struct OfSeat {
    viewer: Option<watch::Receiver<Option<Picture>>>,
    sent: Option<Picture>,
}

impl Pictures {
    pub(super) fn new(count: u8) -> Pictures {
        let (seats, _) = Seats::new("", count);
        Pictures {
            capture: FrameCapture::new(seats.clone()),
            seats,
            by_seat: (0..count).map(|_| OfSeat::default()).collect(),
        }
    }

    /// See [`Seats::watched`].
    pub(super) fn watch(&mut self, watched: u32) {
        for (seat, (of_seat, pictures)) in self.by_seat.iter_mut().zip(self.seats.pictures()).enumerate() {
            of_seat.viewer = (watched >> seat & 1 == 1).then(|| pictures.subscribe());
        }
    }

    /// See [`FrameCapture::look`].
    pub(super) fn look(&mut self, machine: &Machine, line: &Line) -> Option<Instant> {
        let due = self.capture.look(machine);
        for ((seat, of_seat), pictures) in (0..).zip(&mut self.by_seat).zip(self.seats.pictures()) {
            let has_news = match &mut of_seat.viewer {
                Some(viewer) => viewer.borrow_and_update().has_changed(),
                None => of_seat.sent.is_some(),
            };
            if has_news {
                let picture = pictures.borrow().clone();
                send(line, seat, picture.as_ref(), of_seat.sent.as_ref());
                of_seat.sent = picture;
            }
        }
        due
    }
}

fn send(line: &Line, seat: u8, picture: Option<&Picture>, before: Option<&Picture>) {
    match picture {
        None => line.tell(&News::Picture(seat, None), &[]),
        Some(picture) => {
            let rows = before.map_or_else(|| (0..picture.height()).collect(), |it| picture.rows_unlike(it));
            let pixels = Vec::from_iter(rows.iter().map(|y| picture.row(*y))).concat();
            let size = [picture.width(), picture.height()];
            line.tell(&News::Picture(seat, Some((size, rows))), &pixels);
        }
    }
    line.flush();
}
