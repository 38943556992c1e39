//! Decides about requests to change the root's record of the shards.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::limits::VOTERS_MAX;
use quorate_api::shards::Split;
use quorate_consensus::{Change, MemberChange};
use quorate_replica::Replica;
use quorate_replica::members::Note;
use quorate_replica::shards::{Layout, SplitWish};

use super::voters::Action;
use crate::outcome::refused;
use crate::shards::FIRST_FORMAT;

pub(super) fn set_layout(replica: &Replica, bytes: Bytes) -> Action {
    if replica.format() < FIRST_FORMAT {
        return Action::Answer(refused(format!(
            "shards need cluster format {FIRST_FORMAT}, and the cluster writes {}: upgrade all \
             members first",
            replica.format()
        )));
    }
    // Every member would stop at an entry that it can't read.
    let mut layout = match Layout::decode(bytes) {
        Ok(layout) => layout,
        Err(error) => return Action::Answer(refused(format!("this is no map of shards: {error}"))),
    };
    if !replica.catalog().is_next(&layout) {
        let why = "the map of shards has changed meanwhile; retry";
        return Action::Answer(Err(Error::not_applied(why)));
    }
    let under_way = replica.layout().and_then(|layout| layout.split.as_ref());
    if let Some(plan) = layout.split.clone().filter(|plan| Some(plan) != under_way) {
        if under_way.is_some() {
            return Action::Answer(refused("another split is under way: wait, or cancel it"));
        }
        if let Err(why) = check_plan(replica, &layout, &plan) {
            return Action::Answer(refused(why));
        }
        // Versions never repeat, so no parent takes this plan for one that it has cancelled.
        let layout = Arc::make_mut(&mut layout);
        layout.split = Some(Split { number: layout.version, ..plan });
        layout.wish = SplitWish::GoOn;
    }
    // This node has a vote already, so only the note has an effect.
    let steps = vec![MemberChange::Promote(replica.node())];
    Action::Propose(Change { steps, context: Note::Layout(layout).encode() })
}

/// Checks that a new plan can come to its end.
fn check_plan(replica: &Replica, layout: &Layout, plan: &Split) -> Result<(), String> {
    let Split { parent, child, slots, machines, .. } = plan;
    if layout.map.after(plan).is_none() {
        return Err(format!(
            "{} can't give the slots {slots} to a shard {child}: that must be the next shard, and \
             get all slots of the root, or some but not all of a shard",
            parent.name()
        ));
    }
    if let Some(name) = machines.iter().find(|name| replica.members().by_name(name).is_none()) {
        return Err(format!("no member has the name {name:?}"));
    }
    let count = BTreeSet::from_iter(machines).len();
    if count != machines.len() || !(1..=VOTERS_MAX).contains(&count) {
        return Err(format!("a new shard needs 1 to {VOTERS_MAX} different machines"));
    }
    Ok(())
}
