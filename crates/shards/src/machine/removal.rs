//! Removes a machine in two steps. Its process ends when the root removes it, so it first gives up
//! its votes. If the caller fails in between, the machine is a learner, and the request can be
//! repeated.

use std::time::Duration;

use quorate_api::{AdminReply, AdminRequest, Api as _, Caution, Error};
use quorate_node::shards::STILL_VOTES;

use super::Machine;
use crate::member::REPORT_EVERY;

/// How long the shards have to follow. Each may have to hand its lead over first.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) async fn remove(
    machine: Machine,
    member: String,
    caution: Caution,
) -> Result<AdminReply, Error> {
    let outcome = remove_carefully(&machine, &member).await;
    let has_failed = matches!(outcome, Ok(AdminReply::Refused(_)) | Err(Error::NotApplied { .. }));
    if has_failed && caution == Caution::Force {
        return machine.root().administer(AdminRequest::Leave { member, caution }).await;
    }
    outcome
}

async fn remove_carefully(machine: &Machine, member: &str) -> Result<AdminReply, Error> {
    let (root, clock, caution) = (machine.root(), &machine.0.env.clock, Caution::KeepMajority);
    let leave = || root.administer(AdminRequest::Leave { member: member.to_owned(), caution });
    match leave().await {
        Err(Error::NotApplied { reason, .. }) if reason.ends_with(STILL_VOTES) => {}
        outcome => return outcome,
    }
    match root.administer(AdminRequest::Demote { member: member.to_owned(), caution }).await {
        Ok(AdminReply::Done) => {}
        outcome => return outcome,
    }
    let deadline = clock.now() + PATIENCE;
    loop {
        clock.sleep(REPORT_EVERY).await;
        match leave().await {
            Err(Error::NotApplied { .. }) if clock.now() < deadline => {}
            Err(Error::NotApplied { reason, .. }) => {
                return Ok(AdminReply::Refused(format!(
                    "{member} is a learner now, but is not removed: {reason}. A shard takes a vote \
                     away when it has a majority and its other voters have caught up: see \
                     `quorate shard list`, and retry"
                )));
            }
            outcome => return outcome,
        }
    }
}
