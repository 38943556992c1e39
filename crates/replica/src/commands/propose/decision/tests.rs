//! Tests when the leader builds an entry, and which commands the entry contains.

use super::*;

#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaderCondition {
    LowDiskSpace,
    TrialRunning,
    UnappliedEntries,
    NeedsState,
    OverBudget,
    LogWriting,
}

/// A leader for which exactly the listed facts are true.
struct Leader<'a>(&'a [LeaderCondition]);

impl LeaderStatus for Leader<'_> {
    fn awaits_disk_space(&self) -> bool {
        self.0.contains(&LeaderCondition::LowDiskSpace)
    }
    fn is_trial_running(&self) -> bool {
        self.0.contains(&LeaderCondition::TrialRunning)
    }
    fn is_log_applied(&self) -> bool {
        !self.0.contains(&LeaderCondition::UnappliedEntries)
    }
    fn needs_applied_state(&self, _: QueuedCommands) -> bool {
        self.0.contains(&LeaderCondition::NeedsState)
    }
    fn exceeds_work_budget(&self) -> bool {
        self.0.contains(&LeaderCondition::OverBudget)
    }
    fn is_log_writing(&self) -> bool {
        self.0.contains(&LeaderCondition::LogWriting)
    }
}

const IDLE: NextEntryReasons =
    NextEntryReasons { commands: QueuedCommands::None, housekeeping: false, timestamp: false };
const WRITES: NextEntryReasons = NextEntryReasons { commands: QueuedCommands::Writes, ..IDLE };
const RETRIES: NextEntryReasons = NextEntryReasons { commands: QueuedCommands::Retries, ..IDLE };
const HOUSEKEEPING: NextEntryReasons = NextEntryReasons { housekeeping: true, ..IDLE };
const TIMESTAMP: NextEntryReasons = NextEntryReasons { timestamp: true, ..IDLE };
const WRITES_AND_TIMESTAMP: NextEntryReasons = NextEntryReasons { timestamp: true, ..WRITES };

#[test]
fn writes_retries_housekeeping_or_a_timestamp_request_each_require_a_log_entry() {
    assert!(IDLE.is_empty());
    for demand in [WRITES, RETRIES, HOUSEKEEPING, TIMESTAMP] {
        assert!(!demand.is_empty(), "{demand:?}");
    }
}

#[test]
fn only_ordinary_writes_wait_for_group_commit() {
    assert_eq!(readiness(WRITES, &Leader(&[])), ProposalReadiness::GroupCommit);
    for demand in [RETRIES, HOUSEKEEPING, TIMESTAMP, WRITES_AND_TIMESTAMP] {
        assert_eq!(readiness(demand, &Leader(&[])), ProposalReadiness::Immediate, "{demand:?}");
    }
}

#[test]
fn low_disk_space_delays_proposing_writes_unless_a_read_needs_a_new_log_timestamp() {
    let leader = Leader(&[LeaderCondition::LowDiskSpace]);
    assert_eq!(readiness(WRITES, &leader), ProposalReadiness::AwaitDiskSpace);
    assert_eq!(readiness(RETRIES, &leader), ProposalReadiness::AwaitDiskSpace);
    assert_eq!(readiness(WRITES_AND_TIMESTAMP, &leader), ProposalReadiness::Immediate);
    assert_eq!(readiness(HOUSEKEEPING, &leader), ProposalReadiness::Immediate);
}

#[test]
fn a_running_dry_run_a_spent_work_budget_or_a_log_write_delays_every_proposal() {
    for demand in [WRITES, RETRIES, HOUSEKEEPING, TIMESTAMP] {
        let decide = |fact| readiness(demand, &Leader(&[fact]));
        assert_eq!(decide(LeaderCondition::TrialRunning), ProposalReadiness::AwaitTrial);
        assert_eq!(decide(LeaderCondition::OverBudget), ProposalReadiness::AwaitNextIteration);
        assert_eq!(decide(LeaderCondition::LogWriting), ProposalReadiness::AwaitLogWrite);
    }
}

#[test]
fn a_proposal_waits_for_unapplied_log_entries_only_if_it_needs_the_current_state() {
    let decide = |facts: &[LeaderCondition]| readiness(WRITES, &Leader(facts));
    assert_eq!(decide(&[LeaderCondition::UnappliedEntries]), ProposalReadiness::GroupCommit);
    assert_eq!(decide(&[LeaderCondition::NeedsState]), ProposalReadiness::GroupCommit);
    assert_eq!(
        decide(&[LeaderCondition::NeedsState, LeaderCondition::UnappliedEntries]),
        ProposalReadiness::AwaitApply
    );
}

/// Plans an entry whose effects can be predicted only for the scopes in `predictable`.
fn plan_with(
    retries: SelectedRetries,
    has_scripts: bool,
    predictable: &[CommandSelection],
) -> BuildStrategy {
    plan(retries, has_scripts, |scope| predictable.contains(&scope).then(PredictedEffects::default))
}

const BOTH: &[CommandSelection] = &[CommandSelection::WithWrites, CommandSelection::RetriesOnly];

#[test]
fn predictable_writes_are_proposed_after_blocked_command_retries_without_a_dry_run() {
    for retries in [SelectedRetries::None, SelectedRetries::All] {
        let plan = plan_with(retries, false, BOTH);
        assert!(
            matches!(plan, BuildStrategy::Direct(CommandSelection::WithWrites, _)),
            "{retries:?}"
        );
    }
}

#[test]
fn scripts_and_unpredictable_writes_need_a_dry_run() {
    let plan = plan_with(SelectedRetries::None, true, BOTH);
    assert!(matches!(plan, BuildStrategy::Trial(TrialReason::Scripts { known: Some(_) })));
    assert_eq!(plan.scope(), CommandSelection::WithWrites);
    for has_scripts in [false, true] {
        let plan = plan_with(SelectedRetries::None, has_scripts, &[]);
        assert!(matches!(plan, BuildStrategy::Trial(TrialReason::UnpredictableWrites)));
        assert_eq!(plan.scope(), CommandSelection::WithWrites);
    }
}

#[test]
fn blocked_command_retries_are_proposed_alone_if_writes_would_overtake_or_slow_them() {
    for plan in [
        plan_with(SelectedRetries::Partial, false, BOTH),
        plan_with(SelectedRetries::All, true, BOTH),
        plan_with(SelectedRetries::All, false, &[CommandSelection::RetriesOnly]),
    ] {
        assert!(matches!(plan, BuildStrategy::Direct(CommandSelection::RetriesOnly, _)));
    }
}

#[test]
fn unpredictable_retries_of_blocked_commands_get_a_dry_run_that_excludes_new_writes() {
    for plan in [
        plan_with(SelectedRetries::All, false, &[]),
        plan_with(SelectedRetries::Partial, false, &[CommandSelection::WithWrites]),
        plan_with(SelectedRetries::Continued, false, BOTH),
    ] {
        assert!(matches!(plan, BuildStrategy::Trial(TrialReason::UnpredictableRetries)));
        assert_eq!(plan.scope(), CommandSelection::RetriesOnly);
    }
}
