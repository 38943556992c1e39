//! Tests when the leader builds an entry, and which commands the entry contains.

use super::*;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fact {
    LowDiskSpace,
    TrialRunning,
    UnappliedEntries,
    NeedsState,
    OverBudget,
    LogWriting,
}

/// A leader for which exactly the listed facts are true.
struct Leader<'a>(&'a [Fact]);

impl LeaderStatus for Leader<'_> {
    fn awaits_disk_space(&self) -> bool {
        self.0.contains(&Fact::LowDiskSpace)
    }
    fn is_trial_running(&self) -> bool {
        self.0.contains(&Fact::TrialRunning)
    }
    fn is_log_applied(&self) -> bool {
        !self.0.contains(&Fact::UnappliedEntries)
    }
    fn needs_applied_state(&self, _: QueuedCommands) -> bool {
        self.0.contains(&Fact::NeedsState)
    }
    fn exceeds_work_budget(&self) -> bool {
        self.0.contains(&Fact::OverBudget)
    }
    fn is_log_writing(&self) -> bool {
        self.0.contains(&Fact::LogWriting)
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
fn any_single_reason_is_enough_for_an_entry() {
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
fn commands_wait_for_disk_space_unless_a_read_needs_a_timestamp() {
    let leader = Leader(&[Fact::LowDiskSpace]);
    assert_eq!(readiness(WRITES, &leader), ProposalReadiness::AwaitDiskSpace);
    assert_eq!(readiness(RETRIES, &leader), ProposalReadiness::AwaitDiskSpace);
    assert_eq!(readiness(WRITES_AND_TIMESTAMP, &leader), ProposalReadiness::Immediate);
    assert_eq!(readiness(HOUSEKEEPING, &leader), ProposalReadiness::Immediate);
}

#[test]
fn every_entry_waits_for_a_trial_the_work_budget_and_the_previous_log_write() {
    for demand in [WRITES, RETRIES, HOUSEKEEPING, TIMESTAMP] {
        let decide = |fact| readiness(demand, &Leader(&[fact]));
        assert_eq!(decide(Fact::TrialRunning), ProposalReadiness::AwaitTrial);
        assert_eq!(decide(Fact::OverBudget), ProposalReadiness::AwaitNextIteration);
        assert_eq!(decide(Fact::LogWriting), ProposalReadiness::AwaitLogWrite);
    }
}

#[test]
fn only_an_entry_that_reads_the_state_waits_for_earlier_entries() {
    let decide = |facts: &[Fact]| readiness(WRITES, &Leader(facts));
    assert_eq!(decide(&[Fact::UnappliedEntries]), ProposalReadiness::GroupCommit);
    assert_eq!(decide(&[Fact::NeedsState]), ProposalReadiness::GroupCommit);
    assert_eq!(decide(&[Fact::NeedsState, Fact::UnappliedEntries]), ProposalReadiness::AwaitApply);
}

/// Plans an entry whose effects can be predicted only for the scopes in `predictable`.
fn plan_with(
    retries: SelectedBlockedRetries,
    has_scripts: bool,
    predictable: &[EntryCommandSelection],
) -> EntryBuildStrategy {
    plan(retries, has_scripts, |scope| {
        predictable.contains(&scope).then(PredictedEntryEffects::default)
    })
}

const BOTH: &[EntryCommandSelection] =
    &[EntryCommandSelection::WithWrites, EntryCommandSelection::RetriesOnly];

#[test]
fn predictable_writes_follow_all_due_retries_without_a_trial() {
    for retries in [SelectedBlockedRetries::None, SelectedBlockedRetries::All] {
        let plan = plan_with(retries, false, BOTH);
        assert!(
            matches!(plan, EntryBuildStrategy::Direct(EntryCommandSelection::WithWrites, _)),
            "{retries:?}"
        );
    }
}

#[test]
fn scripts_and_unpredictable_writes_need_a_trial() {
    let plan = plan_with(SelectedBlockedRetries::None, true, BOTH);
    assert!(matches!(
        plan,
        EntryBuildStrategy::Trial(TrialExecutionReason::Scripts { known: Some(_) })
    ));
    assert_eq!(plan.scope(), EntryCommandSelection::WithWrites);
    for has_scripts in [false, true] {
        let plan = plan_with(SelectedBlockedRetries::None, has_scripts, &[]);
        assert!(matches!(
            plan,
            EntryBuildStrategy::Trial(TrialExecutionReason::UnpredictableWrites)
        ));
        assert_eq!(plan.scope(), EntryCommandSelection::WithWrites);
    }
}

#[test]
fn a_write_neither_overtakes_nor_delays_a_blocked_client() {
    for plan in [
        plan_with(SelectedBlockedRetries::Partial, false, BOTH),
        plan_with(SelectedBlockedRetries::All, true, BOTH),
        plan_with(SelectedBlockedRetries::All, false, &[EntryCommandSelection::RetriesOnly]),
    ] {
        assert!(matches!(plan, EntryBuildStrategy::Direct(EntryCommandSelection::RetriesOnly, _)));
    }
}

#[test]
fn unpredictable_or_continued_retries_get_a_trial_without_writes() {
    for plan in [
        plan_with(SelectedBlockedRetries::All, false, &[]),
        plan_with(SelectedBlockedRetries::Partial, false, &[EntryCommandSelection::WithWrites]),
        plan_with(SelectedBlockedRetries::Continued, false, BOTH),
    ] {
        assert!(matches!(
            plan,
            EntryBuildStrategy::Trial(TrialExecutionReason::UnpredictableRetries)
        ));
        assert_eq!(plan.scope(), EntryCommandSelection::RetriesOnly);
    }
}
