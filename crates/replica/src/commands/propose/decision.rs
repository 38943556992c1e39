//! Decides when the leader builds its next entry ([`readiness`]), and which commands the entry
//! contains ([`plan`]). These functions change no state; the parent module executes their results.

use super::carried::BlockedRetries;
use super::free_space::EntryGrowthBounds;

/// The client commands that are queued for the next entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueuedCommands {
    /// No command is queued.
    None,
    /// Writes are queued, and no retry of a blocked command takes priority over them.
    Writes,
    /// Retries of blocked commands are due. They precede any queued writes.
    Retries,
}

/// The reasons for which the leader needs another entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct NextEntryReasons {
    pub(super) commands: QueuedCommands,
    /// Housekeeping, such as the deletion of expired keys, is due.
    pub(super) housekeeping: bool,
    /// A read is waiting for an entry with a later timestamp.
    pub(super) timestamp: bool,
}

impl NextEntryReasons {
    /// Returns true if nothing needs an entry.
    #[inline]
    pub(super) fn is_empty(self) -> bool {
        self.commands == QueuedCommands::None && !self.housekeeping && !self.timestamp
    }
}

/// The facts about the leader on which [`readiness`] depends. They are methods instead of fields,
/// so that an event loop iteration computes only the facts that its decision needs.
pub(super) trait LeaderStatus {
    /// Returns true if writes are paused until more disk space is available.
    fn awaits_disk_space(&self) -> bool;
    /// Returns true if the leader is executing an entry speculatively.
    fn is_trial_running(&self) -> bool;
    /// Returns true if the leader has applied every entry in its log.
    fn is_log_applied(&self) -> bool;
    /// Returns true if the leader already knows that it must apply all earlier entries before it
    /// can build an entry of `commands`.
    fn needs_applied_state(&self, commands: QueuedCommands) -> bool;
    /// Returns true if the next writes are expensive, and this event loop iteration has already
    /// used its work budget.
    fn exceeds_work_budget(&self) -> bool;
    /// Returns true if an earlier entry is still being written to the local disk.
    fn is_log_writing(&self) -> bool;
}

/// Whether the leader can build its next entry now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProposalReadiness {
    /// Wait for disk space.
    AwaitDiskSpace,
    /// Wait for the running speculative execution, whose entry must get the next log index.
    AwaitTrial,
    /// Wait until all earlier entries are applied, because the entry depends on their results.
    AwaitApply,
    /// Wait for the next event loop iteration, so that heartbeats precede an expensive entry.
    AwaitNextIteration,
    /// Wait until the previous entry is on the local disk. New writes accumulate in the meantime.
    AwaitLogWrite,
    /// Build the entry, unless group commit decides to wait for more writes.
    GroupCommit,
    /// Build the entry without delay.
    Immediate,
}

/// Decides whether the leader can build an entry for `demand`. The first matching rule applies.
#[inline]
pub(super) fn readiness(demand: NextEntryReasons, leader: &impl LeaderStatus) -> ProposalReadiness {
    let NextEntryReasons { commands, timestamp, .. } = demand;
    // A read that needs the entry's timestamp waits neither for disk space nor for group commit.
    if leader.awaits_disk_space() && commands != QueuedCommands::None && !timestamp {
        ProposalReadiness::AwaitDiskSpace
    } else if leader.is_trial_running() {
        ProposalReadiness::AwaitTrial
    } else if leader.needs_applied_state(commands) && !leader.is_log_applied() {
        ProposalReadiness::AwaitApply
    } else if leader.exceeds_work_budget() {
        ProposalReadiness::AwaitNextIteration
    } else if leader.is_log_writing() {
        ProposalReadiness::AwaitLogWrite
    } else if commands == QueuedCommands::Writes && !timestamp {
        ProposalReadiness::GroupCommit
    } else {
        ProposalReadiness::Immediate
    }
}

/// The retries of blocked commands that the leader has selected for the start of the next entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SelectedRetries {
    /// No retry is selected.
    None,
    /// All due retries are selected.
    All,
    /// More retries are due than fit into one entry.
    Partial,
    /// The previous entry ended before it had served all the blocked clients that it could. Only a
    /// speculative execution can determine the order of the remaining clients.
    Continued,
}

/// Which queued commands an entry contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommandSelection {
    /// The entry contains the selected retries of blocked commands, if any, and then the next
    /// writes.
    WithWrites,
    /// The entry contains only retries of blocked commands. The writes stay queued.
    RetriesOnly,
}

/// The effects of an entry, excluding its scripts, as predicted from the arguments of its commands.
#[derive(Default)]
pub(super) struct PredictedEffects {
    /// The retries to insert after the pushes that unblock their clients.
    pub(super) carried: BlockedRetries,
    pub(super) bounds: EntryGrowthBounds,
}

/// Why the leader must execute an entry speculatively (in a *trial*) before proposing it.
#[derive(Clone, Copy)]
pub(super) enum TrialReason {
    /// The writes include scripts. `known` bounds the growth of the other writes, if those writes
    /// unblock no client.
    Scripts { known: Option<EntryGrowthBounds> },
    /// The writes may exceed the free memory, or may unblock clients unpredictably.
    UnpredictableWrites,
    /// The effects or the order of the selected retries of blocked commands can't be predicted.
    UnpredictableRetries,
}

/// How the leader builds its next entry.
pub(super) enum BuildStrategy {
    /// Encode the commands without executing them.
    Direct(CommandSelection, PredictedEffects),
    /// Execute the commands speculatively, and build the entry from the results.
    Trial(TrialReason),
}

impl BuildStrategy {
    /// Returns which commands the planned entry contains.
    #[inline]
    pub(super) fn scope(&self) -> CommandSelection {
        match self {
            Self::Direct(scope, _) => *scope,
            Self::Trial(TrialReason::UnpredictableRetries) => CommandSelection::RetriesOnly,
            Self::Trial(TrialReason::Scripts { .. } | TrialReason::UnpredictableWrites) => {
                CommandSelection::WithWrites
            }
        }
    }
}

/// Plans the next entry. `has_scripts` is true if the next writes include scripts, and `predict`
/// returns `None` if only a speculative execution (trial) can determine the effects of an entry.
///
/// Invariant: writes share an entry with selected retries only if all due retries are selected and
/// the entry needs no trial. A write therefore never overtakes a blocked client that can be served,
/// and never delays that client with a trial.
#[inline]
pub(super) fn plan(
    retries: SelectedRetries,
    has_scripts: bool,
    predict: impl Fn(CommandSelection) -> Option<PredictedEffects>,
) -> BuildStrategy {
    match (retries, predict(CommandSelection::WithWrites)) {
        (SelectedRetries::None | SelectedRetries::All, Some(prediction)) if !has_scripts => {
            BuildStrategy::Direct(CommandSelection::WithWrites, prediction)
        }
        (SelectedRetries::None, Some(PredictedEffects { carried, bounds })) => {
            BuildStrategy::Trial(TrialReason::Scripts {
                known: carried.is_empty().then_some(bounds),
            })
        }
        (SelectedRetries::None, None) => BuildStrategy::Trial(TrialReason::UnpredictableWrites),
        (SelectedRetries::All | SelectedRetries::Partial | SelectedRetries::Continued, _) => {
            match predict(CommandSelection::RetriesOnly) {
                Some(prediction) if retries != SelectedRetries::Continued => {
                    BuildStrategy::Direct(CommandSelection::RetriesOnly, prediction)
                }
                _ => BuildStrategy::Trial(TrialReason::UnpredictableRetries),
            }
        }
    }
}

#[cfg(test)]
mod tests;
