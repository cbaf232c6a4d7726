//! The history up to a moment: the guest's console output, and all frames.

use std::io::Write;

use netbridge::pcapng::{Direction, InterfaceId, LinkType, Writer};
use netbridge::tso;
use quorate_protocol::log::{AgreedTime, Entry, Payload};

use super::{ReplayError, ReplayObserver};
use crate::settings::{Cluster, Mode};
use crate::state::{Effect, Outcome};

/// The serial port that is the console.
const CONSOLE_PORT: u8 = 0;

/// The guest's output on serial port 0.
#[derive(Debug, Default)]
pub struct Console {
    bytes: Vec<u8>,
    /// Where lines begin, and when that byte was written.
    lines: Vec<(usize, AgreedTime)>,
}

/// One line of the console, without its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Line<'a> {
    /// When its first byte was written; exact for the first line of an entry, the entry's first byte for the others.
    pub at: AgreedTime,
    /// The bytes.
    pub bytes: &'a [u8],
}

impl Console {
    /// All of it, as it was written.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Its lines.
    pub fn lines(&self) -> impl Iterator<Item = Line<'_>> {
        let ends = self.lines.iter().skip(1).map(|(start, _)| *start);
        self.lines
            .iter()
            .zip(ends.chain([self.bytes.len()]))
            .map(|((start, at), end)| Line {
                at: *at,
                bytes: self.bytes[*start..end].trim_ascii_end(),
            })
    }

    fn write(&mut self, at: AgreedTime, bytes: &[u8]) {
        for &byte in bytes {
            if self.bytes.last().is_none_or(|last| *last == b'\n') {
                self.lines.push((self.bytes.len(), at));
            }
            self.bytes.push(byte);
        }
    }
}

/// All frames as pcapng. Interface `guest` shows the frames that its network card received and sent, including the
/// gateway's answers. Interface `world` shows the traffic that came in and went out at the nodes. A comment names the
/// entry. With several cards, each has two interfaces with its number.
///
/// In mode `nat`, IP packets cross the nodes. They get an Ethernet header without addresses, because tcpdump cannot read a
/// file with different kinds of interfaces.
pub struct Capture<W> {
    writer: Writer<W>,
    nics: Vec<Interfaces>,
    frames: u64,
}

/// Those of one network card.
#[derive(Debug, Clone, Copy)]
struct Interfaces {
    guest: InterfaceId,
    world: InterfaceId,
    /// What crosses the nodes are IP packets (mode `nat`).
    routed: bool,
}

/// The addresses of an Ethernet header, from nobody to nobody.
const NOBODY: [u8; 12] = [0; 12];

impl<W: Write> Capture<W> {
    /// A capture of `cluster`'s machine into `out`.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn new(out: W, cluster: &Cluster) -> Result<Capture<W>, ReplayError> {
        let (machine, several) = (&cluster.machine, cluster.networks.len() > 1);
        let begin = || {
            let mut writer = Writer::new(out)?;
            let mut nics = Vec::new();
            for (nic, network) in cluster.networks.iter().enumerate() {
                let number = if several { format!(" {nic}") } else { String::new() };
                nics.push(Interfaces {
                    guest: writer.interface(&format!("{machine} guest{number}"), LinkType::Ethernet)?,
                    world: writer.interface(&format!("{machine} world{number}"), LinkType::Ethernet)?,
                    routed: matches!(network.mode, Mode::Nat(_)),
                });
            }
            Ok((writer, nics))
        };
        let (writer, nics) = begin().map_err(ReplayError::io("the capture"))?;
        Ok(Capture {
            writer,
            nics,
            frames: 0,
        })
    }

    /// Frames so far, on both interfaces.
    #[must_use]
    pub fn frames(&self) -> u64 {
        self.frames
    }

    /// Passes on what is buffered, and gives `out` back.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn into_inner(self) -> Result<W, ReplayError> {
        self.writer.into_inner().map_err(ReplayError::io("the capture"))
    }

    fn frame(
        &mut self,
        interface: InterfaceId,
        at: AgreedTime,
        direction: Direction,
        bytes: &[u8],
        comment: &str,
    ) -> Result<(), ReplayError> {
        self.frames += 1;
        self.writer
            .packet(interface, at.0, direction, &tso::with_checksum(bytes), Some(comment))
            .map_err(ReplayError::io("the capture"))
    }

    /// At the edge of a node.
    fn crossed(
        &mut self,
        (nic, bytes): (u8, &[u8]),
        at: AgreedTime,
        direction: Direction,
        comment: &str,
    ) -> Result<(), ReplayError> {
        let Some(&Interfaces { world, routed, .. }) = self.nics.get(usize::from(nic)) else {
            return Ok(());
        };
        if !routed {
            return self.frame(world, at, direction, bytes, comment);
        }
        let is_ipv6 = bytes.first().is_some_and(|first| first >> 4 == 6);
        let ethertype: [u8; 2] = if is_ipv6 { [0x86, 0xdd] } else { [0x08, 0x00] };
        let frame = [&NOBODY[..], &ethertype, bytes].concat();
        self.frame(world, at, direction, &frame, comment)
    }

    /// At the guest's network card `nic`.
    fn seen(
        &mut self,
        (nic, bytes): (u8, &[u8]),
        at: AgreedTime,
        direction: Direction,
        comment: &str,
    ) -> Result<(), ReplayError> {
        match self.nics.get(usize::from(nic)) {
            Some(&Interfaces { guest, .. }) => self.frame(guest, at, direction, bytes, comment),
            None => Ok(()),
        }
    }
}

impl<W: Write> ReplayObserver for Capture<W> {
    fn machine(
        &mut self,
        entry: &Entry,
        began: AgreedTime,
        fed: &machine::Entry,
        outputs: &machine::Outputs,
    ) -> Result<(), ReplayError> {
        for input in &entry.inputs {
            if let Payload::Frame { nic, bytes, .. } = &input.payload {
                let comment = format!(
                    "entry {}, input {} of node {}",
                    entry.index.0, input.id, input.id.origin.0
                );
                self.crossed((*nic, bytes), began, Direction::Inbound, &comment)?;
            }
        }
        let comment = format!("entry {}", entry.index.0);
        for input in &fed.inputs {
            if let machine::Input::Frame { nic, bytes } = input {
                self.seen((*nic, bytes), began, Direction::Inbound, &comment)?;
            }
        }
        for frame in &outputs.frames {
            let at = AgreedTime(frame.at.0);
            self.seen((frame.nic, &frame.bytes), at, Direction::Outbound, &comment)?;
        }
        Ok(())
    }

    fn outside(&mut self, entry: &Entry, _: AgreedTime, outcome: &Outcome) -> Result<(), ReplayError> {
        let emitted = outcome.effects.iter().filter_map(|effect| match effect {
            Effect::Emit(output) => Some(output),
            Effect::Moved { .. } | Effect::Acknowledged { .. } | Effect::Membership { .. } => None,
        });
        for (output, at) in emitted.zip(&outcome.emitted_at) {
            let comment = match output.owner {
                Some(node) => format!("entry {}, flow owned by node {}", entry.index.0, node.0),
                None => format!("entry {}", entry.index.0),
            };
            self.crossed((output.nic, &output.bytes), *at, Direction::Outbound, &comment)?;
        }
        Ok(())
    }
}

/// The recorded parts of a history: the console, the packet capture, both or nothing.
#[derive(Default)]
pub struct History {
    /// The console.
    pub console: Option<Console>,
    /// The frames.
    pub capture: Option<Capture<Box<dyn Write>>>,
}

impl ReplayObserver for History {
    fn machine(
        &mut self,
        entry: &Entry,
        began: AgreedTime,
        fed: &machine::Entry,
        outputs: &machine::Outputs,
    ) -> Result<(), ReplayError> {
        if let Some(console) = &mut self.console {
            for output in outputs.serial.iter().filter(|output| output.port == CONSOLE_PORT) {
                console.write(AgreedTime(output.at.0), &output.bytes);
            }
        }
        match &mut self.capture {
            Some(capture) => capture.machine(entry, began, fed, outputs),
            None => Ok(()),
        }
    }

    fn outside(&mut self, entry: &Entry, began: AgreedTime, outcome: &Outcome) -> Result<(), ReplayError> {
        match &mut self.capture {
            Some(capture) => capture.outside(entry, began, outcome),
            None => Ok(()),
        }
    }
}
