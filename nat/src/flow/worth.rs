//! Decides which flow makes room when the table is full.

use super::{Class, Flow, Phase, Progress, Side};

/// A flow that has been idle for so long gets no answer any more, in nanoseconds. Resolvers and RADIUS clients give up sooner.
pub(super) const OLD_NS: u64 = 30_000_000_000;

/// What is lost with a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Worth {
    /// A connection that has ended, or a question that has its answer.
    Finished,
    /// The world began it, and the guest has not answered. The address may be forged.
    UnknownSource,
    /// The guest waits for an answer, which cannot come in without the flow.
    Waiting,
    /// Datagrams that went on after the first answer: a tunnel, a call.
    Stream,
    /// A TCP connection.
    Established,
}

/// Which flows go next, the one that is idle for longest first.
#[derive(Debug, Clone, Copy)]
pub(super) enum Victims {
    /// These, if they are old.
    Old(&'static [Worth]),
    /// These, if they have more than this part of the table.
    Beyond(Worth, u32),
    /// These.
    Any(&'static [Worth]),
}

impl Worth {
    pub(super) const ALL: [Worth; 5] = [
        Worth::Finished,
        Worth::UnknownSource,
        Worth::Waiting,
        Worth::Stream,
        Worth::Established,
    ];

    /// The first of these that has a flow makes room. If none has, an established connection does: it comes back with its next
    /// packet. So a flood displaces only itself, and the guest's questions stay unless they take half the table.
    pub(super) const DISPLACED: [Victims; 5] = [
        Victims::Old(&[Worth::Finished, Worth::UnknownSource, Worth::Waiting]),
        Victims::Beyond(Worth::UnknownSource, 8),
        Victims::Any(&[Worth::Finished]),
        Victims::Beyond(Worth::Waiting, 2),
        Victims::Any(&[Worth::Stream, Worth::UnknownSource]),
    ];

    pub(super) fn of(flow: &Flow) -> Worth {
        match (flow.progress, flow.started) {
            _ if Class::of(flow) == Class::TcpEstablished => Worth::Established,
            (Progress::Stream, _) => Worth::Stream,
            (Progress::Udp { answered: true }, _) => Worth::Finished,
            (Progress::Tcp(Phase::Closing | Phase::Reset | Phase::Resumed | Phase::Refused { .. }), _) => {
                Worth::Finished
            }
            (_, Side::World) => Worth::UnknownSource,
            (_, Side::Guest) => Worth::Waiting,
        }
    }
}
