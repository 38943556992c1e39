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
use super::facts::Facts;
use super::placement::Fitness;
use crate::member::REPORT_EVERY;

/// How long the caller waits for the shards. Each may have to hand its lead over first.
const PATIENCE: Duration = Duration::from_secs(10);

type Outcome = Result<AdminReply, Error>;

pub(super) async fn remove(machine: Machine, member: String, caution: Caution) -> Outcome {
    let outcome = remove_carefully(&machine, &member).await;
    let has_failed = matches!(outcome, Ok(AdminReply::Refused(_)) | Err(Error::NotApplied { .. }));
    let facts = machine.facts();
    let is_there = facts.has_placement() && facts.machine(&member).is_some();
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
    if machine.current_facts().await?.has_placement() {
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
    let order = |facts: &Facts| {
        let mut next = Layout::clone(&facts.layout);
        if let Some(row) = facts.machine(member).filter(|it| !next.leaving.contains(&it.node)) {
            check_room(facts, &row.id)?;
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
        if machine.facts().machine(member).is_none() {
            return Ok(AdminReply::Done);
        }
    }
    Err(Error::unknown(format!(
        "{member} is being emptied, and is removed when its shards have moved: see `quorate shard \
         list`. Keep it running until then"
    )))
}

/// Checks that the other machines can take the votes of the machine `name`.
fn check_room(facts: &Facts, name: &str) -> Result<(), String> {
    let mut cluster = facts.cluster();
    if let Some(host) = cluster.hosts.get_mut(name) {
        host.fitness = Fitness::Leaving(String::new());
    }
    cluster.repair();
    cluster.obstacle(|it| it == name).map_or(Ok(()), Err)
}

/// A learner that is full would stop the writes of all shards.
fn check_room_of_learner(facts: &Facts, name: &str) -> Result<(), String> {
    let Some(lack) = facts.cluster().lack_as_learner(name) else { return Ok(()) };
    Err(format!(
        "a learner has a copy of every shard, and {name} {lack} for that: make room, or take it \
         out with `quorate member remove {name}`"
    ))
}

/// A learner votes in no shard and copies all, so both it and the others must have room.
pub(super) async fn demote(machine: Machine, member: String, caution: Caution) -> Outcome {
    let facts = machine.facts();
    let row = facts.machine(&member).filter(|_| facts.has_placement() && caution != Caution::Force);
    let check = |name| check_room(&facts, name).and_then(|()| check_room_of_learner(&facts, name));
    if let Some(why) = row.and_then(|row| check(row.id.as_str()).err()) {
        return Ok(AdminReply::Refused(why));
    }
    machine.ask_root(AdminRequest::Demote { member, caution }).await
}

/// Also takes back the removal of a machine that is being emptied.
pub(super) async fn promote(machine: Machine, member: String) -> Outcome {
    let facts = machine.facts();
    let Some(row) = facts.machine(&member).filter(|it| facts.layout.leaving.contains(&it.node))
    else {
        return machine.ask_root(AdminRequest::Promote { member }).await;
    };
    let keep = |facts: &Facts| {
        let mut next = Layout::clone(&facts.layout);
        next.leaving.retain(|node| *node != row.node);
        Ok(next)
    };
    machine.change_layout(keep).await
}
