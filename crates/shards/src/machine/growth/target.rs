//! Translates the requested number of shards of one namespace into the layout's target, and plans
//! the splits that create the namespace. An empty list of prefixes means the default namespace.

use quorate_api::limits::SHARDS_MAX;
use quorate_api::namespace::{NamespaceId, Namespaces};
use quorate_api::prefix::Prefix;
use quorate_api::shards::{ShardId, ShardMap, Slots, Split};
use quorate_api::slot::slot;
use quorate_node::shards::{Layout, SplitDecision};

/// Returns the shards of the namespace that has exactly `prefixes`, if that namespace exists.
pub(super) fn shards_of(map: &ShardMap, prefixes: &[Prefix]) -> Vec<ShardId> {
    let namespace = map.namespaces().find(prefixes);
    namespace.into_iter().flat_map(|namespace| map.shards_in(namespace, 0)).collect()
}

/// Returns the shards that the operation in progress may divide by hash slots.
pub(super) fn divisible(layout: &Layout) -> Vec<(ShardId, &Slots)> {
    let own = shards_of(&layout.map, &layout.wanted_prefixes);
    layout.map.iter().filter(|(shard, slots)| own.contains(shard) && slots.count() > 1).collect()
}

/// Returns the next split that is needed to give the namespace of `prefixes` its first shard, or
/// `None` if the namespace has a shard.
pub(super) fn plan_creation(map: &ShardMap, prefixes: &[Prefix]) -> Result<Option<Split>, String> {
    if map.count() == 0 {
        let mut plan = map.plan_slots(ShardId::ROOT, Slots::all());
        if !prefixes.is_empty() {
            plan.namespaces = Namespaces::whole().into();
        }
        return Ok(Some(plan));
    }
    match map.namespaces().find(prefixes) {
        Some(_) => Ok(None),
        None => map.plan_namespace(prefixes).map(Some),
    }
}

/// Returns the namespaces that the cluster has once it reaches the target of `layout`.
pub(super) fn final_namespaces(layout: &Layout) -> Namespaces {
    let mut map = ShardMap::clone(&layout.map);
    while let Ok(Some(plan)) = plan_creation(&map, &layout.wanted_prefixes)
        && let Some(next) = map.after(&plan)
    {
        map = next;
    }
    match map.namespaces().find(&layout.wanted_prefixes) {
        Some(namespace) if map.count() < layout.wanted_shards => {
            map.namespaces().with_spread(namespace)
        }
        _ => Namespaces::clone(map.namespaces()),
    }
}

/// Returns true unless the operation in progress concerns a namespace with prefixes.
pub(super) fn is_for_default(layout: &Layout) -> bool {
    // Also examine the planned split: a cancellation clears `wanted_prefixes`, but the split in
    // progress can still complete.
    let divides_default = |plan: &Split| match layout.map.owner(plan.parent) {
        Some(parent) => plan.prefixes.is_empty() && parent.namespace == NamespaceId::DEFAULT,
        None => plan.is_slots_only(),
    };
    layout.wanted_prefixes.is_empty() && layout.split.as_ref().is_none_or(divides_default)
}

/// Returns the error message for a request that conflicts with the operation in progress.
pub(super) fn conflict(layout: &Layout) -> String {
    let operation = if layout.wanted_prefixes.is_empty() {
        format!("a split is already creating shard {}", layout.map.count() + 1)
    } else {
        format!("a split of {} is in progress", Prefix::describe_all(&layout.wanted_prefixes))
    };
    format!("{operation}: wait for it to finish, or cancel it with `quorate shard cancel`")
}

/// Returns a layout whose target gives the namespace of `prefixes` exactly `shards` shards. A
/// repeated request returns the same layout. Only the default namespace accepts a new target while
/// its splits are in progress. `prefixes` must be sorted and distinct.
pub(super) fn set(layout: &Layout, prefixes: &[Prefix], shards: u16) -> Result<Layout, String> {
    let out_of_range = || format!("a cluster can have 1 to {SHARDS_MAX} shards");
    if !(1..=SHARDS_MAX).contains(&usize::from(shards)) {
        return Err(out_of_range());
    }
    let running = layout.split.as_ref().filter(|_| layout.wish == SplitDecision::GoOn);
    let planned = running.and_then(|plan| layout.map.after(plan));
    let map = planned.as_ref().unwrap_or(&*layout.map);
    let count = u16::try_from(shards_of(map, prefixes).len()).unwrap_or(u16::MAX);
    let Some(missing) = shards.checked_sub(count) else {
        let owner = match map.namespaces().find(prefixes) {
            Some(namespace) if count < map.count() => map.namespaces().describe(namespace),
            _ => "the cluster".to_owned(),
        };
        return Err(format!("{owner} already has {count} shards, and shards can't be merged"));
    };
    // Shard 1 belongs to the default namespace, and must exist before any other namespace.
    let total = missing + if prefixes.is_empty() { map.count() } else { map.count().max(1) };
    let is_busy = layout.split.is_some() || layout.map.count() < layout.wanted_shards;
    if prefixes.is_empty() && is_for_default(layout) {
        if missing == 0 || total <= layout.wanted_shards {
            return Ok(Layout { wanted_shards: layout.wanted_shards.min(total), ..layout.clone() });
        }
    } else if is_busy || missing == 0 {
        let is_repeated = if !prefixes.is_empty() && layout.wanted_prefixes == prefixes {
            total == layout.wanted_shards
        } else {
            missing == 0
        };
        return if is_repeated { Ok(layout.clone()) } else { Err(conflict(layout)) };
    }
    if usize::from(total) > SHARDS_MAX {
        return Err(format!("{}, but this operation would result in {total}", out_of_range()));
    }
    // An unsharded cluster needs two splits to create the namespace. Plan the second split too,
    // because only that plan validates the prefixes.
    if let Some(next) = plan_creation(map, prefixes)?.and_then(|plan| map.after(&plan)) {
        plan_creation(&next, prefixes)?;
    }
    if shards > 1 {
        check_divisible(map, prefixes)?;
    }
    Ok(Layout { wanted_shards: total, wanted_prefixes: prefixes.to_vec(), ..layout.clone() })
}

/// Refuses to spread a namespace whose additional shards could never receive a key.
pub(super) fn check_divisible(map: &ShardMap, prefixes: &[Prefix]) -> Result<(), String> {
    let slot_with = |prefix: &Prefix, end: &[u8]| slot(&[prefix.bytes(), end].concat());
    match prefixes {
        [] if map.namespaces().of_key(0, b"") != NamespaceId::DEFAULT => {
            Err("the default namespace is divided only in database 0, which has moved to another \
                 namespace: specify the database or the prefix to grow"
                .to_owned())
        }
        [prefix] if slot_with(prefix, b"a") == slot_with(prefix, b"b") => Err(format!(
            "{prefix} contains a hash tag, so all of its keys are in one slot: give the prefix one \
             shard with `quorate shard split`"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::split_phase::Phase;

    fn prefix(text: &str) -> [Prefix; 1] {
        [Prefix::new(0, text).unwrap()]
    }

    /// Simulates a request for `shards` shards until all splits are done, and returns the final
    /// layout. Asserts that repeating the request before and during each split changes nothing.
    fn grown(layout: &Layout, prefixes: &[Prefix], shards: u16) -> Layout {
        let mut layout = set(layout, prefixes, shards).unwrap();
        loop {
            assert_eq!(set(&layout, prefixes, shards).as_ref(), Ok(&layout));
            if layout.map.count() == layout.wanted_shards {
                return layout;
            }
            let plan = plan_creation(&layout.map, prefixes).unwrap().unwrap_or_else(|| {
                let (parent, slots) = divisible(&layout)[0];
                layout.map.plan_slots(parent, crate::machine::growth::upper_slots(slots))
            });
            layout.split = Some(plan.clone());
            assert_eq!(set(&layout, prefixes, shards).as_ref(), Ok(&layout));
            layout = Phase::ChildServing.final_layout(&layout, &plan).unwrap();
        }
    }

    #[test]
    fn a_target_counts_only_the_shards_of_its_namespace() {
        let layout = grown(&Layout::default(), &prefix("cache:"), 3);
        assert!(layout.wanted_prefixes.is_empty());
        assert!(!layout.map.namespaces().is_spread(NamespaceId::DEFAULT));
        let layout = grown(&grown(&layout, &prefix("bull:"), 1), &[], 2);
        let namespaces = layout.map.owners().iter().map(|owner| owner.namespace.number());
        assert_eq!(Vec::from_iter(namespaces), [1, 2, 2, 2, 5, 1]);
        assert!(grown(&Layout::default(), &[], 2).is_slots_only());
    }

    #[test]
    fn conflicting_and_impossible_targets_are_refused() {
        let none = Layout::default();
        let busy = set(&none, &prefix("a"), 2).unwrap();
        let growing = set(&none, &[], 2).unwrap();
        let spread = grown(&none, &prefix("a"), 2);
        let moved = grown(&none, &prefix(""), 1);
        for (layout, text, shards, reason) in [
            (&busy, Some("a"), 3, "in progress"),
            (&busy, Some("b"), 2, "in progress"),
            (&busy, None, 3, "in progress"),
            (&growing, Some("a"), 1, "already creating"),
            (&spread, Some("a"), 1, "already has 2 shards"),
            (&spread, Some("ab"), 1, "already spread"),
            (&none, Some("a"), 128, "would result in 129"),
            (&none, Some("{a}"), 2, "hash tag"),
            (&moved, None, 2, "only in database 0"),
        ] {
            let prefixes = Vec::from_iter(text.into_iter().flat_map(prefix));
            let why = set(layout, &prefixes, shards).unwrap_err();
            assert!(why.contains(reason), "{why}");
        }
    }
}
