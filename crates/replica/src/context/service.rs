//! Defines the service state of a replica, and the table that decides whether a command executes,
//! is relayed to the leader, waits or fails.
//!
//! No other module decides what an outage or a full disk means for a command. The replica derives
//! the state from its role, [`outage`] times outages, and [`timeouts`] limits how long a command
//! waits. The guarantees in the manual show the table, which a test compares with this module.

pub(crate) mod outage;
#[cfg(test)]
mod tests;
pub(crate) mod timeouts;

use std::time::Duration;

use crate::context::disk_state::DiskState;
use crate::context::local::ReplicaContext;

/// What a replica can currently do for its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServiceState {
    Serving,
    /// This leader or a majority is low on disk space. A deletion needs space before it frees any,
    /// for an entry in every log and then for a snapshot, so the remaining space is reserved for
    /// deletions.
    OnlyFreeingSpace,
    /// This node is the leader, and its disk has no space for any entry.
    ReadOnly,
    /// The leader is reachable, but this follower's disk cannot keep up. A node replies to a write
    /// by applying it, which requires the entry to be on the node's own disk.
    Relaying(DiskFault),
    /// An election or a leadership transfer is in progress.
    Delayed,
    Unavailable(OutageCause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskFault {
    Stalled,
    LowOnSpace,
    Full,
}

/// Why a replica is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutageCause {
    /// No leader has been known for longer than an election takes.
    NoLeader,
    /// No leader has been reachable for longer than an election takes.
    LeaderUnreachable,
    /// This follower has no data yet, or has failed to receive the snapshot that it needs.
    CatchingUp,
    /// This node is the leader, but every reachable majority includes a voter with a full disk.
    MajorityFull,
}

/// The kinds of commands that the service states treat differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandClass {
    StaleRead,
    Read,
    /// A lease renewal that is not pipelined with other commands.
    Renewal,
    /// A write that cannot grow the data, such as a deletion or a pop.
    FreeingWrite,
    GrowingWrite,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Execute,
    /// The leader executes the command and returns the reply. A read is relayed only if it needs
    /// entries that this node cannot store.
    Relay,
    /// The command waits in its session until the state changes or its timeout expires.
    Wait,
    /// The command fails immediately, because of a full disk.
    Reject,
}

/// How long a command may wait. The durations are in [`timeouts`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeoutClass {
    /// There is probably no majority, so the command waits for only one more election.
    Election,
    /// Another node may serve the client better.
    Short,
    /// The command is only delayed, for example by a slow disk or a backlog.
    Long,
}

impl ServiceState {
    /// Decides what happens to a command of `class` that has not been proposed or forwarded.
    #[inline]
    pub(crate) fn action(self, class: CommandClass) -> Action {
        use Action::{Execute, Reject, Relay, Wait};
        let [read, renewal, freeing, growing] = match self {
            Self::Serving => [Execute, Execute, Execute, Execute],
            Self::OnlyFreeingSpace => [Execute, Execute, Execute, Reject],
            Self::ReadOnly => [Execute, Reject, Reject, Reject],
            Self::Relaying(DiskFault::Stalled) => [Execute, Relay, Execute, Execute],
            Self::Relaying(DiskFault::LowOnSpace) => [Execute, Relay, Execute, Reject],
            Self::Relaying(DiskFault::Full) => [Relay, Relay, Reject, Reject],
            Self::Unavailable(OutageCause::MajorityFull) => [Execute, Wait, Wait, Reject],
            Self::Delayed
            | Self::Unavailable(
                OutageCause::NoLeader | OutageCause::LeaderUnreachable | OutageCause::CatchingUp,
            ) => [Wait, Wait, Wait, Wait],
        };
        match class {
            CommandClass::StaleRead => Execute,
            CommandClass::Read => read,
            CommandClass::Renewal => renewal,
            CommandClass::FreeingWrite => freeing,
            CommandClass::GrowingWrite => growing,
        }
    }

    /// Returns the timeout of a command that has not been proposed or forwarded.
    pub(crate) fn timeout(self) -> TimeoutClass {
        match self {
            Self::Serving
            | Self::OnlyFreeingSpace
            | Self::Relaying(DiskFault::Stalled | DiskFault::LowOnSpace)
            | Self::Delayed => TimeoutClass::Long,
            Self::ReadOnly
            | Self::Relaying(DiskFault::Full)
            | Self::Unavailable(
                OutageCause::LeaderUnreachable
                | OutageCause::CatchingUp
                | OutageCause::MajorityFull,
            ) => TimeoutClass::Short,
            Self::Unavailable(OutageCause::NoLeader) => TimeoutClass::Election,
        }
    }
}

impl ReplicaContext {
    /// Sets the service state, and returns whether it has changed.
    #[inline]
    pub(crate) fn set_service(&mut self, state: ServiceState) -> bool {
        let has_changed = std::mem::replace(&mut self.service, state) != state;
        if has_changed {
            tracing::debug!(node = self.name, ?state, "the service state has changed");
            self.check_waiting();
        }
        has_changed
    }

    #[inline]
    pub(crate) fn leader_state(&mut self) -> ServiceState {
        let (own, majority) = (self.disk_state(), self.majority_disk_state());
        if own.max(majority) < DiskState::LowOnSpace {
            ServiceState::Serving
        } else if majority == DiskState::Full {
            ServiceState::Unavailable(OutageCause::MajorityFull)
        } else if self.awaits_handover() {
            ServiceState::Delayed
        } else if own == DiskState::Unwritable {
            ServiceState::ReadOnly
        } else {
            ServiceState::OnlyFreeingSpace
        }
    }

    /// Returns for how many ticks this node has been cut off from the leader, if it is.
    pub fn cut_off_ticks(&self) -> Option<u32> {
        self.outage.cut_off_ticks(self.settings.pace)
    }

    /// Returns how long this node has heard nothing from a leader whose entries it can apply.
    /// Knowing a leader does not prove that the leader is alive: a learner remembers a dead leader
    /// forever.
    pub fn leader_silent_for(&self) -> Duration {
        self.settings.pace.tick.saturating_mul(self.outage.silent)
    }
}
