//! Defines the faults that the torture test injects, and the actions that end them.

/// A kind of fault or membership operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Kill,
    KillAll,
    Pause,
    /// Cuts one node off from all other nodes in both directions.
    Isolate,
    /// Drops the packets from the other nodes to one node.
    Deafen,
    /// Drops the packets from one node to the other nodes.
    Mute,
    /// Partitions the nodes into two halves.
    Split,
    /// Lets each node communicate only with its two neighbours.
    Ring,
    /// Delivers the clients' requests to one node, but drops its replies.
    LoseReplies,
    BadWires,
    ClockJump,
    ClockDrift,
    SlowSync,
    FailSync,
    AddNode,
    RemoveNode,
    /// A new node replaces a voter in one step.
    ReplaceNode,
    DemoteNode,
    PromoteNode,
    Transfer,
}

pub(super) const ALWAYS: &[Fault] =
    &[Fault::Kill, Fault::Kill, Fault::KillAll, Fault::Pause, Fault::Pause];
pub(super) const ON_WIRES: &[Fault] = &[
    Fault::Isolate,
    Fault::Deafen,
    Fault::Mute,
    Fault::Split,
    Fault::Ring,
    Fault::LoseReplies,
    Fault::BadWires,
];
pub(super) const OF_CLOCKS: &[Fault] = &[Fault::ClockJump, Fault::ClockDrift];
pub(super) const OF_DISKS: &[Fault] = &[Fault::SlowSync, Fault::FailSync];
/// The membership operations. Each operator runs one operation at a time, so most of the times that
/// one is drawn, no operator is free.
pub(super) const OF_MEMBERS: &[Fault] = &[
    Fault::AddNode,
    Fault::RemoveNode,
    Fault::ReplaceNode,
    Fault::ReplaceNode,
    Fault::DemoteNode,
    Fault::DemoteNode,
    Fault::PromoteNode,
    Fault::PromoteNode,
    Fault::Transfer,
    Fault::Transfer,
];

/// A scheduled action that ends a fault.
#[derive(Clone, Copy, Debug)]
pub(super) enum RepairAction {
    Start(usize),
    Resume(usize),
    /// Heals the network, unless a newer network fault has replaced the one with this number.
    Heal(u64),
    SetClock(usize, i64),
    /// Ends a node's sync fault, unless a newer sync fault has replaced the one with this number.
    LetSync(usize, u64),
}
