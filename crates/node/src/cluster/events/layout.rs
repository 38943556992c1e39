//! Derives the events for shard splits and moves by comparing two versions of the root group's
//! shard layout.

use quorate_api::EventKind;
use quorate_api::placement::Move;
use quorate_api::shards::Split;
use quorate_replica::shards::{Layout, SplitDecision};

use super::TopologyChange;

pub(super) fn differences(before: &Layout, after: &Layout) -> Vec<TopologyChange> {
    let mut found = Vec::new();
    let mut record = |kind, member: Option<&String>, text| {
        found.push(TopologyChange { kind, member: member.cloned().unwrap_or_default(), text });
    };
    if before.split != after.split {
        if let Some(plan) = &before.split {
            let (kind, text) = describe_split_end(plan, before.wish, after);
            record(kind, None, text);
        }
        if let Some(plan) = &after.split {
            record(EventKind::SplitPlanned, None, describe_split_plan(plan, after));
        }
    }
    for shard_move in &before.moves {
        if shard_move.has_begun() && !after.moves.contains(shard_move) {
            let member = shard_move.to.as_ref().or(shard_move.from.as_ref());
            record(EventKind::ShardMoved, member, describe_move_end(shard_move, after));
        }
    }
    for shard_move in &after.moves {
        if shard_move.has_begun() && !before.moves.contains(shard_move) {
            let member = shard_move.from.as_ref().or(shard_move.to.as_ref());
            record(EventKind::ShardMoving, member, shard_move.to_string());
        }
    }
    if let Some(text) = describe_dropped_moves(before, after) {
        record(EventKind::ShardMoved, None, text);
    }
    found
}

/// Describes the queued shard moves that were dropped before they started. They share one event,
/// because a cancellation can drop hundreds of moves at once.
fn describe_dropped_moves(before: &Layout, after: &Layout) -> Option<String> {
    let is_kept = |shard_move: &Move| {
        let is_same = |other: &Move| {
            (other.shard, &other.from, &other.to)
                == (shard_move.shard, &shard_move.from, &shard_move.to)
        };
        shard_move.has_begun() || is_placed(shard_move, after) || after.moves.iter().any(is_same)
    };
    let mut dropped = before.moves.iter().filter(|shard_move| !is_kept(shard_move));
    let first = dropped.next()?;
    let count = 1 + dropped.count();
    let moves = if count == 1 { "1 move is" } else { &format!("{count} moves are") };
    Some(format!(
        "{moves} dropped, by an operator or because a machine has no room or has gone. The first \
         was: {first}"
    ))
}

/// Returns true if the voter placement in `layout` already reflects the move.
fn is_placed(Move { shard, from, to, .. }: &Move, layout: &Layout) -> bool {
    let is_voter =
        |name: &String| shard.pick(&layout.placement).is_some_and(|voters| voters.contains(name));
    !from.iter().any(is_voter) && to.iter().all(is_voter)
}

/// Names the keys that `plan` moves, as a plural noun phrase.
pub(super) fn moved_keys(plan: &Split) -> String {
    let article = if plan.prefixes.is_empty() { "the" } else { "the keys of" };
    format!("{article} {}", plan.describe_keys())
}

fn describe_split_plan(plan: &Split, layout: &Layout) -> String {
    let Split { parent, child, machines, .. } = plan;
    let keys = moved_keys(plan);
    let reason = match layout.wanted_shards {
        wanted if wanted >= child.0 => format!("the number of shards grows to {wanted}"),
        _ => "an operator has asked for it".to_owned(),
    };
    let parent = parent.name();
    let machines = machines.join(", ");
    format!("shard {child} gets {keys} of {parent}, on {machines}, because {reason}")
}

fn describe_split_end(plan: &Split, wish: SplitDecision, after: &Layout) -> (EventKind, String) {
    let child = plan.child;
    let keys = moved_keys(plan);
    let parent = plan.parent.name();
    if after.made_by.contains(&plan.number) {
        (EventKind::SplitEnded, format!("shard {child} serves {keys}"))
    } else if wish == SplitDecision::Adopt {
        let why = format!("an operator has given shard {child} up");
        (EventKind::SplitCancelled, format!("{parent} serves {keys} again: {why}"))
    } else {
        (EventKind::SplitCancelled, format!("the split of {parent} is cancelled"))
    }
}

fn describe_move_end(shard_move: &Move, after: &Layout) -> String {
    let Move { shard, from, to, .. } = shard_move;
    match (from, to) {
        _ if !is_placed(shard_move, after) => {
            format!("a move of shard {shard} is given up, by an operator or for a later one")
        }
        (Some(from), Some(to)) => format!("shard {shard} has moved from {from} to {to}"),
        (Some(from), None) => format!("shard {shard} has left {from}"),
        (None, to) => format!("shard {shard} has a voter on {}", to.as_deref().unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::shards::{ShardId, Slots};

    use super::*;

    fn reported(before: &Layout, after: &Layout) -> Vec<String> {
        let found = differences(before, after).into_iter();
        found.map(|event| format!("{}: {}", event.kind.as_str(), event.text)).collect()
    }

    #[test]
    fn the_start_and_end_of_each_split_or_move_emit_one_event_each() {
        let parent = ShardId::ROOT;
        let child = ShardId(1);
        let machines = vec!["a".to_owned()];
        let split = Some(Split {
            number: 1,
            parent,
            child,
            slots: Slots::all(),
            machines,
            ..Split::default()
        });
        let none = Layout::default();
        let plan = Layout { split, ..Layout::default() };
        let adopted = Layout { wish: SplitDecision::Adopt, ..plan.clone() };
        let [from, to] = ["a", "b"].map(|name| Some(name.to_owned()));
        let moves = vec![Move { shard: child, from, to, reason: "so".to_owned(), begun_in: 2 }];
        let placed = Layout { placement: vec![vec!["b".to_owned()]], ..none.clone() };
        let moving = Layout { moves, ..placed.clone() };
        let moves = vec![Move { begun_in: 0, ..moving.moves[0].clone() }];
        let waiting = Layout { moves, ..none.clone() };
        for (before, after, text) in [
            (&waiting, &moving, "shard-moving: shard 1 moves"),
            (&waiting, &none, "shard-moved: 1 move is dropped"),
            (&none, &plan, "split-planned: shard 1 gets the slots 0-16383 of the root, on a,"),
            (&plan, &Layout { made_by: vec![1], ..none.clone() }, "split-ended: shard 1 serves"),
            (&plan, &none, "split-cancelled: the split of the root is cancelled"),
            (&adopted, &none, "split-cancelled: the root serves the slots 0-16383 again"),
            (&none, &moving, "shard-moving: shard 1 moves from a to b, because so"),
            (&moving, &placed, "shard-moved: shard 1 has moved from a to b"),
            (&moving, &none, "shard-moved: a move of shard 1 is given up"),
        ] {
            let found = reported(before, after);
            assert!(found.len() == 1 && found[0].starts_with(text), "{found:?}");
            assert_eq!(reported(after, after), [""; 0]);
        }
        assert_eq!(reported(&plan, &adopted), [""; 0]);
    }
}
