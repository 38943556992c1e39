//! The events of splits and moves, which are the differences between two layouts of the root.

use quorate_api::EventKind;
use quorate_api::placement::Move;
use quorate_api::shards::Split;
use quorate_replica::shards::{Layout, SplitWish};

use super::Difference;

pub(super) fn differences(before: &Layout, after: &Layout) -> Vec<Difference> {
    let mut found = Vec::new();
    let mut tell = |kind, member: Option<&String>, text| {
        found.push(Difference { kind, member: member.cloned().unwrap_or_default(), text });
    };
    if before.split != after.split {
        if let Some(plan) = &before.split {
            let (kind, text) = end_of(plan, before.wish, after);
            tell(kind, None, text);
        }
        if let Some(plan) = &after.split {
            tell(EventKind::SplitPlanned, None, planned(plan, after));
        }
    }
    for it in before.moves.iter().filter(|it| it.has_begun() && !after.moves.contains(it)) {
        tell(EventKind::ShardMoved, it.to.as_ref().or(it.from.as_ref()), moved(it, after));
    }
    for it in after.moves.iter().filter(|it| it.has_begun() && !before.moves.contains(it)) {
        tell(EventKind::ShardMoving, it.from.as_ref().or(it.to.as_ref()), it.to_string());
    }
    if let Some(text) = dropped(before, after) {
        tell(EventKind::ShardMoved, None, text);
    }
    found
}

/// The moves that have waited and will never begin. A cancellation drops hundreds at once.
fn dropped(before: &Layout, after: &Layout) -> Option<String> {
    let is_kept = |it: &Move| {
        let is_same =
            |other: &Move| (other.shard, &other.from, &other.to) == (it.shard, &it.from, &it.to);
        it.has_begun() || is_placed(it, after) || after.moves.iter().any(is_same)
    };
    let mut dropped = before.moves.iter().filter(|it| !is_kept(it));
    let (first, count) = (dropped.next()?, 1 + dropped.count());
    let moves = if count == 1 { "1 move is" } else { &format!("{count} moves are") };
    Some(format!(
        "{moves} dropped, by an operator or because a machine has no room or has gone. The first \
         was: {first}"
    ))
}

/// True if the placement has the result of a move.
fn is_placed(Move { shard, from, to, .. }: &Move, layout: &Layout) -> bool {
    let votes = |name: &String| shard.pick(&layout.placement).is_some_and(|it| it.contains(name));
    !from.iter().any(votes) && to.iter().all(votes)
}

fn planned(Split { parent, child, slots, machines, .. }: &Split, layout: &Layout) -> String {
    let reason = match layout.wanted_shards {
        wanted if wanted >= child.0 => format!("the number of shards grows to {wanted}"),
        _ => "an operator has asked for it".to_owned(),
    };
    let (parent, machines) = (parent.name(), machines.join(", "));
    format!("shard {child} gets the slots {slots} of {parent}, on {machines}, because {reason}")
}

fn end_of(plan: &Split, wish: SplitWish, after: &Layout) -> (EventKind, String) {
    let (Split { child, slots, .. }, parent) = (plan, plan.parent.name());
    if after.made_by.contains(&plan.number) {
        (EventKind::SplitEnded, format!("shard {child} serves the slots {slots}"))
    } else if wish == SplitWish::Adopt {
        let why = format!("an operator has given shard {child} up");
        (EventKind::SplitCancelled, format!("{parent} serves the slots {slots} again: {why}"))
    } else {
        (EventKind::SplitCancelled, format!("the split of {parent} is cancelled"))
    }
}

fn moved(it @ Move { shard, from, to, .. }: &Move, after: &Layout) -> String {
    match (from, to) {
        _ if !is_placed(it, after) => {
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

    fn told(before: &Layout, after: &Layout) -> Vec<String> {
        let found = differences(before, after).into_iter();
        found.map(|it| format!("{}: {}", it.kind.as_str(), it.text)).collect()
    }

    #[test]
    fn each_beginning_and_each_end_is_told_once() {
        let (parent, child, machines) = (ShardId::ROOT, ShardId(1), vec!["a".to_owned()]);
        let split = Some(Split { number: 1, parent, child, slots: Slots::all(), machines });
        let (none, plan) = (Layout::default(), Layout { split, ..Layout::default() });
        let adopted = Layout { wish: SplitWish::Adopt, ..plan.clone() };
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
            let found = told(before, after);
            assert!(found.len() == 1 && found[0].starts_with(text), "{found:?}");
            assert_eq!(told(after, after), [""; 0]);
        }
        assert_eq!(told(&plan, &adopted), [""; 0]);
    }
}
