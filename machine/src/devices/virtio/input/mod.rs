//! The input device (virtio 1.2 5.8), as a seat's keyboard or as its tablet: a pointer with absolute positions.
//!
//! Events are those of Linux (input-event-codes.h). The keyboard does not ask the guest to repeat held keys: if a release is late
//! because a node died, the guest would type what nobody typed. Viewers repeat keys themselves.
//!
//! Invariant: a key is in `down` if the last event about it that was queued is a press. Its release is queued even if the queue is
//! full, so no key sticks.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::chain::Chain;
use super::error::QueueError;
use super::{Served, VirtioDevice};
use crate::SeatAction;
use crate::devices::pace;
use crate::devices::{Context, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};

const STATE_VERSION: u8 = 1;
/// The queue to the driver. On the other one it would set lights.
const EVENTS: usize = 0;
/// Events that wait for the driver: a page of text.
const WAITING_MAX: usize = 16_384;
/// Agreed time between two reports, as on USB. Linux keeps only 32 for a program, so X loses keys if they come faster.
const REPORT_NS: u64 = 4_000_000;

/// What a driver can select in the configuration space (5.8.4).
const ID_NAME: u8 = 0x01;
const ID_SERIAL: u8 = 0x02;
const EV_BITS: u8 = 0x11;
const ABS_INFO: u8 = 0x12;

const EV_SYN: u8 = 0;
const EV_KEY: u8 = 1;
const EV_REL: u8 = 2;
const EV_ABS: u8 = 3;
const ABS_X: u16 = 0;
const ABS_Y: u16 = 1;
const REL_HWHEEL: u16 = 6;
const REL_WHEEL: u16 = 8;
/// Positions on an axis of the tablet, as on QEMU's.
const POSITIONS: u32 = 0x8000;

/// What an input device is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// It has keys.
    Keyboard,
    /// It has a position, buttons and wheels.
    Tablet,
}

impl Shape {
    fn keys(self) -> RangeInclusive<u16> {
        match self {
            Shape::Keyboard => SeatAction::KEYS,
            Shape::Tablet => SeatAction::BUTTONS,
        }
    }
}

/// Type, code and value.
type Event = (u8, u16, i32);

#[derive(Debug, Default, Serialize, Deserialize)]
struct State {
    /// `select` and `subsel` of the configuration space.
    selected: [u8; 2],
    waiting: VecDeque<Event>,
    down: BTreeSet<u16>,
    /// Actions for which there was no driver or no room.
    dropped: u64,
}

/// A keyboard or tablet.
#[derive(Debug)]
pub(crate) struct InputDevice {
    shape: Shape,
    seat: u8,
    state: State,
    /// Follows from what is selected.
    config: Vec<u8>,
}

impl InputDevice {
    /// The device of seat number `seat`.
    pub(crate) fn new(shape: Shape, seat: u8) -> Self {
        InputDevice {
            shape,
            seat,
            state: State::default(),
            config: Vec::new(),
        }
    }

    fn show_selected(&mut self) {
        let seat = self.seat;
        let answer = match (self.state.selected, self.shape) {
            ([ID_NAME, 0], Shape::Keyboard) => format!("quorate keyboard {seat}").into_bytes(),
            ([ID_NAME, 0], Shape::Tablet) => format!("quorate tablet {seat}").into_bytes(),
            ([ID_SERIAL, 0], _) => format!("seat{seat}").into_bytes(),
            ([EV_BITS, EV_KEY], shape) => bitmap(shape.keys()),
            ([EV_BITS, EV_REL], Shape::Tablet) => bitmap([REL_HWHEEL, REL_WHEEL]),
            ([EV_BITS, EV_ABS], Shape::Tablet) => bitmap([ABS_X, ABS_Y]),
            ([ABS_INFO, 0 | 1], Shape::Tablet) => [0, POSITIONS - 1, 0, 0, 0].map(u32::to_le_bytes).concat(),
            _ => Vec::new(),
        };
        self.config = [&self.state.selected[..], &[answer.len() as u8, 0, 0, 0, 0, 0], &answer].concat();
    }

    fn takes(&self, action: SeatAction) -> bool {
        match action {
            SeatAction::Press(code) | SeatAction::Release(code) => self.shape.keys().contains(&code),
            SeatAction::Move { .. } | SeatAction::Scroll { .. } => self.shape == Shape::Tablet,
        }
    }

    fn queue(&mut self, action: SeatAction, [width, height]: [u16; 2], has_driver: bool) {
        let State {
            waiting, down, dropped, ..
        } = &mut self.state;
        match action {
            SeatAction::Release(code) if down.remove(&code) => waiting.push_back((EV_KEY, code, 0)),
            SeatAction::Release(_) => return,
            _ if !has_driver || waiting.len() >= WAITING_MAX => {
                *dropped = dropped.saturating_add(1);
                return;
            }
            SeatAction::Press(code) => waiting.push_back((EV_KEY, code, if down.insert(code) { 1 } else { 2 })),
            SeatAction::Move { x, y } => {
                // It replaces a move that still waits, so the pointer does not lag behind several people.
                if let Some(last) = waiting.len().checked_sub(3)
                    && matches!(waiting[last], (EV_ABS, ABS_X, _))
                {
                    waiting.truncate(last);
                }
                waiting.extend([
                    (EV_ABS, ABS_X, position(x, width)),
                    (EV_ABS, ABS_Y, position(y, height)),
                ]);
            }
            SeatAction::Scroll { right, up } => {
                waiting.extend([(EV_REL, REL_HWHEEL, right.into()), (EV_REL, REL_WHEEL, up.into())]);
            }
        }
        waiting.push_back((EV_SYN, 0, 0));
    }
}

/// The middle of a `pixel` on an axis of so many `pixels`.
fn position(pixel: u16, pixels: u16) -> i32 {
    let middle = (u32::from(pixel) * POSITIONS + POSITIONS / 2) / u32::from(pixels.max(1));
    middle.min(POSITIONS - 1) as i32
}

/// `codes` ascend.
fn bitmap(codes: impl IntoIterator<Item = u16>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for code in codes.into_iter().map(usize::from) {
        bytes.resize(code / 8 + 1, 0);
        bytes[code / 8] |= 1 << (code % 8);
    }
    bytes
}

impl VirtioDevice for InputDevice {
    const ID: u32 = 18;
    const QUEUES: &'static [u16] = &[64, 64];

    fn features(&self) -> u64 {
        0
    }

    fn config(&self) -> &[u8] {
        &self.config
    }

    fn write_config(&mut self, offset: usize, bytes: &[u8]) -> bool {
        let Some(selected) = self.state.selected.get_mut(offset..offset + bytes.len()) else {
            return false;
        };
        selected.copy_from_slice(bytes);
        self.show_selected();
        true
    }

    fn wants(&self, queue: usize) -> bool {
        queue != EVENTS || !self.state.waiting.is_empty()
    }

    fn serve(
        &mut self,
        queue: usize,
        chain: &Chain,
        _features: u64,
        cx: &mut Context<'_>,
    ) -> Result<Served, QueueError> {
        let Some((kind, code, value)) = self.state.waiting.pop_front_if(|_| queue == EVENTS) else {
            return Ok(Served::default());
        };
        let event = [&[kind, 0][..], &code.to_le_bytes(), &value.to_le_bytes()].concat();
        chain.writer().write(cx.memory(), &event)?;
        Ok(Served {
            written: event.len() as u32,
            moved: u64::from(kind == EV_SYN) * REPORT_NS * pace::BYTES_PER_NS,
        })
    }

    fn accept(&mut self, input: DeviceInput<'_>, features: Option<u64>) -> Option<usize> {
        match input {
            DeviceInput::Seat { seat, action, size } if seat == self.seat && self.takes(action) => {
                self.queue(action, size, features.is_some());
                Some(EVENTS)
            }
            _ => None,
        }
    }

    fn reset(&mut self) {
        self.state = State {
            dropped: self.state.dropped,
            ..State::default()
        };
        self.show_selected();
    }

    fn save(&self) -> Vec<u8> {
        encode_state(STATE_VERSION, &self.state)
    }

    fn describe(&self) -> serde_json::Value {
        name_state(&self.state)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let state: State = decode_state(STATE_VERSION, saved)?;
        // The last action that had room, and the releases of all keys.
        if state.waiting.len() > WAITING_MAX + 2 + 2 * SeatAction::KEYS.len() {
            return Err(DeviceStateError::Impossible(format!(
                "{} events wait",
                state.waiting.len()
            )));
        }
        self.state = state;
        self.show_selected();
        Ok(())
    }
}

#[cfg(test)]
mod test;
