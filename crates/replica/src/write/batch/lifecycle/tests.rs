//! Tests which batches are submitted again after a rejection or a change of leader.

use super::*;

const FINAL_REJECTIONS: [ForwardRefusal; 4] = [
    ForwardRefusal::Script,
    ForwardRefusal::Busy,
    ForwardRefusal::TooLarge,
    ForwardRefusal::Unusable,
];

#[test]
fn a_rejected_batch_is_retried_only_after_a_change_of_leader_or_on_a_full_disk() {
    let action = |why| after_rejection(why, BatchTimeoutState::Waiting);
    assert!(matches!(action(ForwardRefusal::NotLeader), RejectionAction::RetryOnNextLeader));
    assert!(matches!(action(ForwardRefusal::Full), RejectionAction::RetryWithoutGrowth));
    for why in FINAL_REJECTIONS {
        assert!(matches!(action(why), RejectionAction::Fail(_)), "{why:?}");
    }
}

#[test]
fn a_busy_leader_is_reported_as_overloaded() {
    let action = after_rejection(ForwardRefusal::Busy, BatchTimeoutState::Waiting);
    assert!(matches!(action, RejectionAction::Fail(Error::Overloaded { .. })), "{action:?}");
}

#[test]
fn a_batch_is_never_retried_after_some_of_its_writes_have_timed_out() {
    let wait = BatchTimeoutState::PartlyTimedOut;
    for why in [ForwardRefusal::NotLeader, ForwardRefusal::Full].into_iter().chain(FINAL_REJECTIONS)
    {
        assert!(matches!(after_rejection(why, wait), RejectionAction::Fail(_)), "{why:?}");
    }
    assert_eq!(after_leader_change(wait, false), LeaderChangeAction::FailAsTimedOut);
}

#[test]
fn a_new_leader_receives_a_batch_unless_the_batch_may_have_stopped_the_old_leader() {
    assert_eq!(after_leader_change(BatchTimeoutState::Waiting, false), LeaderChangeAction::Retry);
    for wait in [BatchTimeoutState::Waiting, BatchTimeoutState::PartlyTimedOut] {
        assert_eq!(after_leader_change(wait, true), LeaderChangeAction::FailAsSuspect);
    }
}
