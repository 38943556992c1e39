//! Validates requests to change the shard layout, which the root group stores.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::limits::VOTERS_MAX;
use quorate_api::namespace::NAMESPACES_FORMAT;
use quorate_api::placement::LayoutStatus;
use quorate_api::quota::QUOTAS_FORMAT;
use quorate_api::shards::Split;
use quorate_api::{AdminReply, Error, duration};
use quorate_consensus::{ConfigurationChange, MemberChange};
use quorate_replica::members::ConfChangeMetadata;
use quorate_replica::shards::{Layout, SplitDecision};
use quorate_replica::{CrossSlotCommand, CrossSlotHistory, Replica};

use super::voters::Action;
use crate::cluster::health::Health;
use crate::cluster::health::machines::SplitBlockers;
use crate::context::local::LocalNode;
use crate::context::outcome::{AdminResult, refused};

/// The first cluster format that supports shards.
pub(crate) const FIRST_FORMAT: u64 = 4;

/// Returns an error message if the cluster format is too old for shards.
pub(crate) fn lack_of_format(replica: &Replica) -> Option<String> {
    (replica.format() < FIRST_FORMAT).then(|| {
        format!(
            "shards require cluster format {FIRST_FORMAT}, but the cluster uses format {}: upgrade \
             all members first",
            replica.format()
        )
    })
}

/// Returns an error message if the cluster format is too old for namespaces.
pub(crate) fn lack_of_namespaces(replica: &Replica) -> Option<String> {
    (replica.format() < NAMESPACES_FORMAT).then(|| {
        format!(
            "a split by prefix or database requires cluster format {NAMESPACES_FORMAT}, but the \
             cluster uses format {}: upgrade all members first",
            replica.format()
        )
    })
}

/// Returns an error message if the cluster format is too old for quotas.
pub(crate) fn lack_of_quotas(replica: &Replica) -> Option<String> {
    (replica.format() < QUOTAS_FORMAT).then(|| {
        format!(
            "quotas require cluster format {QUOTAS_FORMAT}, but the cluster uses format {}: \
             upgrade all members first",
            replica.format()
        )
    })
}

/// Checks that an unsharded cluster is ready for its first shard split, and returns each node's
/// capacity. Every member must be reachable and support shards, because the split would lock out a
/// member that does not support them.
pub(super) fn check_first_split(
    local: &LocalNode,
    replica: &Replica,
    health: &Health,
    is_forced: bool,
) -> AdminResult {
    let machines = &health.gossip.machines;
    let SplitBlockers { embedded, unheard, .. } = machines.obstacles(local, replica);
    let is_unreachable = |node| node != replica.node() && !replica.is_reachable(node);
    if let Some((_, member)) = replica.members().iter().find(|(node, _)| is_unreachable(*node)) {
        return refused(format!(
            "{} can't be reached, and the first split requires all members: bring that member back \
             online, or remove it",
            member.name
        ));
    }
    if let Some(name) = embedded.first() {
        return refused(format!(
            "{name} is an embedded node, which does not support shards: replace it with a node \
             that runs `quorate serve`"
        ));
    }
    let loads = machines.capacities(replica);
    let mut names = replica.members().iter().map(|(_, member)| &member.name);
    let without_load = names.find(|name| loads.iter().all(|load| load.name != **name));
    if let Some(name) = unheard.first().or(without_load) {
        return Err(Error::not_applied(format!("{name} has not reported its status yet; retry")));
    }
    let history = replica.cross_slot_history();
    if !(is_forced || history.kinds().is_empty()) {
        return refused(describe_cross_slot(&history, local.env.clock.wall_ms()));
    }
    Ok(AdminReply::Layout(Box::new(LayoutStatus { loads, ..LayoutStatus::default() })))
}

fn describe_cross_slot(history: &CrossSlotHistory, now_ms: u64) -> String {
    let describe = |CrossSlotCommand { name, last_ms, example }: &CrossSlotCommand| {
        let ago = duration::rounded(Duration::from_millis(now_ms.saturating_sub(*last_ms)));
        let separator = if example.is_empty() { "" } else { ", " };
        format!("{name} (last seen {ago} ago{separator}{example})")
    };
    format!(
        "clients have sent requests with keys in several slots: {}. With shards, these requests \
         fail with CROSSSLOT. Give such keys a common {{tag}}, or move these clients to a database \
         other than 0. Then force the split, or wait until no such request has been seen for {}. \
         To split by application instead, run `quorate shard plan`",
        Vec::from_iter(history.kinds().iter().map(describe)).join("; "),
        duration::rounded(CrossSlotHistory::RETENTION)
    )
}

pub(super) fn set_layout(replica: &Replica, bytes: Bytes) -> Action {
    if let Some(why) = lack_of_format(replica) {
        return Action::Respond(refused(why));
    }
    // Validate the layout before proposing it, because an undecodable log entry would stop every
    // member.
    let mut layout = match Layout::decode(bytes) {
        Ok(layout) => layout,
        Err(error) => {
            return Action::Respond(refused(format!("invalid shard map: {error}")));
        }
    };
    if !layout.is_slots_only()
        && let Some(why) = lack_of_namespaces(replica)
    {
        return Action::Respond(refused(why));
    }
    if !layout.quotas.is_empty()
        && let Some(why) = lack_of_quotas(replica)
    {
        return Action::Respond(refused(why));
    }
    if !replica.catalog().is_next(&layout) {
        let why = "the shard map was changed concurrently; retry";
        return Action::Respond(Err(Error::not_applied(why)));
    }
    let in_progress = replica.layout().and_then(|layout| layout.split.as_ref());
    if let Some(plan) = layout.split.clone().filter(|plan| Some(plan) != in_progress) {
        if in_progress.is_some() {
            return Action::Respond(refused(
                "another split is in progress: wait for it to finish, or cancel it",
            ));
        }
        if let Err(why) = check_plan(replica, &layout, &plan) {
            return Action::Respond(refused(why));
        }
        // Use the layout version as the split's ID. Versions never repeat, so the parent shard
        // can't confuse this split with a cancelled one.
        let layout = Arc::make_mut(&mut layout);
        layout.split = Some(Split { number: layout.version, ..plan });
        layout.wish = SplitDecision::GoOn;
    }
    // Promoting the leader, which is already a voter, is a no-op. The change only replicates the
    // layout.
    let steps = vec![MemberChange::Promote(replica.node())];
    Action::Propose(ConfigurationChange {
        steps,
        context: ConfChangeMetadata::Layout(layout).encode(),
    })
}

/// Checks that a new split plan has a valid shard ID, valid slots and a valid set of nodes.
fn check_plan(replica: &Replica, layout: &Layout, plan: &Split) -> Result<(), String> {
    let Split { parent, child, slots, machines, .. } = plan;
    if !plan.prefixes.is_empty() {
        layout.map.plan_namespace(&plan.prefixes)?;
    }
    if layout.map.after(plan).is_none() {
        return Err(format!(
            "{} can't transfer the slots {slots} to shard {child}: the new shard must have the \
             next unused number, and must receive either all slots of the root group, or some but \
             not all slots of an existing shard",
            parent.name()
        ));
    }
    if let Some(name) = machines.iter().find(|name| replica.members().by_name(name).is_none()) {
        return Err(format!("no member has the name {name:?}"));
    }
    let count = BTreeSet::from_iter(machines).len();
    if count != machines.len() || !(1..=VOTERS_MAX).contains(&count) {
        return Err(format!("a new shard requires 1 to {VOTERS_MAX} distinct nodes"));
    }
    Ok(())
}
