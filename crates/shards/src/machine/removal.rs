//! Takes a machine out of the shards. Its process ends when the root removes it, so that comes
//! last.
//!
//! While every machine has every shard, it first becomes a learner. If the caller fails after that,
//! the request can be repeated. With a placement it is marked in the layout, and the root's leader
//! empties and removes it.

use std::time::Duration;

use quorate_api::{AdminReply, AdminRequest, Caution, Error};
use quorate_node::shards::{Layout, STILL_VOTES};

use super::Machine;
use super::overview::ClusterOverview;
use super::placement::Fitness;
use crate::member::REPORT_EVERY;

/// How long the caller waits for the shards. Each may have to hand its lead over first.
const PATIENCE: Duration = Duration::from_secs(10);

type Outcome = Result<AdminReply, Error>;

pub(super) async fn remove(machine: Machine, member: String, caution: Caution) -> Outcome {
    let outcome = remove_carefully(&machine, &member).await;
    let has_failed = matches!(outcome, Ok(AdminReply::Refused(_)) | Err(Error::NotApplied { .. }));
    let overview = machine.overview();
    let is_there = overview.has_placement() && overview.machine(&member).is_some();
    if caution == Caution::Force && (has_failed || (outcome.is_err() && is_there)) {
        return machine.ask_root(AdminRequest::Leave { member, caution }).await;
    }
    outcome
}

async fn remove_carefully(machine: &Machine, member: &str) -> Outcome {
    let (clock, caution) = (&machine.0.env.clock, Caution::KeepMajority);
    let leave = || machine.ask_root(AdminRequest::Leave { member: member.to_owned(), caution });
    match leave().await {
        Err(Error::NotApplied { reason, .. }) if reason.ends_with(STILL_VOTES) => {}
        outcome => return outcome,
    }
    if machine.current_overview().await?.has_placement() {
        return empty(machine, member).await;
    }
    match machine.ask_root(AdminRequest::Demote { member: member.to_owned(), caution }).await {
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

async fn empty(machine: &Machine, member: &str) -> Outcome {
    let order = |overview: &ClusterOverview| {
        let mut next = Layout::clone(&overview.layout);
        if let Some(row) = overview.machine(member).filter(|it| !next.leaving.contains(&it.node)) {
            check_room(overview, &row.id)?;
            next.leaving.push(row.node);
        }
        Ok(next)
    };
    match machine.change_layout(order).await? {
        AdminReply::Done => {}
        refusal => return Ok(refusal),
    }
    let clock = &machine.0.env.clock;
    let deadline = clock.now() + PATIENCE;
    while clock.now() < deadline {
        clock.sleep(REPORT_EVERY).await;
        if machine.overview().machine(member).is_none() {
            return Ok(AdminReply::Done);
        }
    }
    Err(Error::unknown(format!(
        "{member} is being emptied, and is removed when its shards have moved: see `quorate shard \
         list`. Keep it running until then"
    )))
}

/// Checks that the other machines can take the votes of the machine `name`.
fn check_room(overview: &ClusterOverview, name: &str) -> Result<(), String> {
    let mut cluster = overview.cluster();
    if let Some(host) = cluster.hosts.get_mut(name) {
        host.fitness = Fitness::Leaving(String::new());
    }
    cluster.repair();
    cluster.obstacle(|it| it == name).map_or(Ok(()), Err)
}

/// A learner that is full would stop the writes of all shards.
fn check_room_of_learner(overview: &ClusterOverview, name: &str) -> Result<(), String> {
    let Some(lack) = overview.cluster().lack_as_learner(name) else { return Ok(()) };
    Err(format!(
        "a learner has a copy of every shard, and {name} {lack} for that: make room, or take it \
         out with `quorate member remove {name}`"
    ))
}

/// A learner votes in no shard and copies all, so both it and the others must have room.
pub(super) async fn demote(machine: Machine, member: String, caution: Caution) -> Outcome {
    let overview = machine.overview();
    let row =
        overview.machine(&member).filter(|_| overview.has_placement() && caution != Caution::Force);
    let check =
        |name| check_room(&overview, name).and_then(|()| check_room_of_learner(&overview, name));
    if let Some(why) = row.and_then(|row| check(row.id.as_str()).err()) {
        return Ok(AdminReply::Refused(why));
    }
    machine.ask_root(AdminRequest::Demote { member, caution }).await
}

/// Also takes back the removal of a machine that is being emptied.
pub(super) async fn promote(machine: Machine, member: String) -> Outcome {
    let overview = machine.overview();
    let Some(row) =
        overview.machine(&member).filter(|it| overview.layout.leaving.contains(&it.node))
    else {
        return machine.ask_root(AdminRequest::Promote { member }).await;
    };
    let keep = |overview: &ClusterOverview| {
        let mut next = Layout::clone(&overview.layout);
        next.leaving.retain(|node| *node != row.node);
        Ok(next)
    };
    machine.change_layout(keep).await
}
