//! Displays a node's progress in the terminal while the node joins a cluster.

use std::rc::Rc;
use std::time::Duration;

use quorate::Status;
use quorate::env::Env;
use quorate_api::Api;
use quorate_api::status::{Role, Wish};
use quorate_client::progress::{Progress, Unit};

const PAUSE: Duration = Duration::from_millis(200);

/// The stage that a new node has reached.
#[derive(Debug, PartialEq, Eq)]
enum Stage {
    /// The node is not in a cluster yet. The log shows the reason.
    Outside,
    /// The node is receiving a snapshot. Holds the bytes received, and the total if known.
    Snapshot(u64, Option<u64>),
    /// The node is applying the log. Holds the number of applied entries.
    Log(u64),
    /// The node has reached its final role.
    Done,
}

fn stage(status: &Status) -> Stage {
    let stays = status
        .members
        .iter()
        .any(|it| it.node == status.node && (it.wish == Wish::StaysLearner || it.is_spare));
    match (status.role, status.snapshot_arriving) {
        _ if status.loading => Stage::Outside,
        (Role::Waiting, _) => Stage::Outside,
        (Role::Learner, Some((bytes, total))) => Stage::Snapshot(bytes, total),
        (Role::Learner, None) if !stays => Stage::Log(status.applied),
        _ => Stage::Done,
    }
}

/// Shows the progress until the node has reached its final role.
pub(crate) async fn show(env: Env, api: Rc<dyn Api>) {
    let mut progress = Progress::new();
    loop {
        match stage(&api.status()) {
            Stage::Outside => {}
            Stage::Snapshot(bytes, total) => {
                progress.show("of a snapshot received", Unit::Bytes, bytes, total);
            }
            Stage::Log(applied) => progress.show("applied", Unit::Entries, applied, None),
            Stage::Done => return,
        }
        env.clock.sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::status::MemberStatus;

    use super::*;

    fn stage_of(role: Role, arriving: Option<(u64, Option<u64>)>, wish: Wish) -> Stage {
        let member = MemberStatus { node: 4, wish, ..MemberStatus::default() };
        let members = vec![member];
        let status = Status {
            node: 4,
            role,
            applied: 7,
            snapshot_arriving: arriving,
            members,
            ..Status::default()
        };
        stage(&status)
    }

    #[test]
    fn join_progress_goes_from_waiting_through_snapshot_and_log_to_done() {
        assert_eq!(stage_of(Role::Waiting, None, Wish::Vote), Stage::Outside);
        let arriving = Some((5, Some(9)));
        assert_eq!(stage_of(Role::Learner, arriving, Wish::Vote), Stage::Snapshot(5, Some(9)));
        assert_eq!(stage_of(Role::Learner, None, Wish::Vote), Stage::Log(7));
        assert_eq!(stage_of(Role::Follower, None, Wish::Vote), Stage::Done);
    }

    #[test]
    fn the_join_of_a_permanent_learner_completes_without_promotion() {
        assert_eq!(
            stage_of(Role::Learner, Some((5, None)), Wish::StaysLearner),
            Stage::Snapshot(5, None)
        );
        assert_eq!(stage_of(Role::Learner, None, Wish::StaysLearner), Stage::Done);
        assert_eq!(stage_of(Role::Stopped, None, Wish::Vote), Stage::Done);
    }
}
