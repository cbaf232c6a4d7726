//! The faults that the simulation can build into its nodes and its store.

/// Something is broken on purpose, to see that an invariant notices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutation {
    None,
    /// The store replaces rows and does not look at predecessors: no fencing.
    Unfenced,
    /// A node loses an entry between log and executor and goes on with the next.
    SkipsHole,
    /// A sequencer executes what it only asked to append.
    ExecutesUncommitted,
    /// One node's machine computes something else.
    Diverges,
    /// Nodes let outputs out whether they are ready or not.
    EmitsUnready,
    /// A restarted node uses its old incarnation.
    ForgetsIncarnation,
    /// A node votes on something else than its state.
    VotesWrongly,
    /// Nobody votes.
    NeverVotes,
    /// A node that is put out goes on.
    IgnoresEviction,
    /// A node's guest is another one than the checkpoint's.
    LoadsAnother,
    /// Checkpoints are removed that are to be kept.
    RetiresTooMuch,
    /// Entries are removed that a checkpoint needs.
    TrimsTooFar,
    /// A node follows a database that lacks entries which it has run.
    GoesBack,
    /// A candidate is not told that its peers know entries which the database lacks.
    IgnoresPeers,
    /// A node runs all repeats of an open grant as soon as it may run one.
    RunsBeyondHorizon,
    /// A sequencer announces a repeat that it may yet cut.
    AnnouncesTooFar,
    /// A new sequencer's barrier cuts an open grant.
    BarrierCuts,
    /// A node runs only the repeats that it has heard of, and not the others that the next entry leaves.
    SkipsRepeats,
}
