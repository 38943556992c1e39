//! Deliberate router bugs that tests can enable to verify that the simulator detects them. Bugs
//! that need only one line are inline in the other modules.

use quorate_api::CommandId;
use quorate_api::shards::ShardId;
use quorate_node::planted::{PlantedBug, is};

use super::exchange::{Request, SessionId};
use super::layout::Layout;
use super::routes::Routes;

/// While a deliberate misrouting bug is enabled, one in this many commands goes to the wrong shard.
const MISROUTED_ONE_IN: u64 = 12;

/// Returns `shard`, or occasionally a different shard if a test has enabled a deliberate misrouting
/// bug.
#[inline(always)]
pub(super) fn misroute(routes: &Routes, shard: ShardId) -> ShardId {
    let bugs = [
        PlantedBug::Misroutes,
        PlantedBug::MisroutedWriteApplied,
        PlantedBug::MisroutedReadAnswered,
    ];
    if bugs.into_iter().any(is)
        && shard != ShardId::ROOT
        && routes.env.rng.below(MISROUTED_ONE_IN) == 0
    {
        return routes
            .shards()
            .find(|it| *it != shard && routes.upstream_for(*it).is_some())
            .unwrap_or(shard);
    }
    shard
}

/// A deliberate bug that the simulator must detect. When enabled, the shard of a new namespace does
/// not wait for the drain of its parent.
#[inline(always)]
pub(super) fn forget_new_namespace(changed: &mut Vec<ShardId>, before: &Layout) {
    if is(PlantedBug::RetryOvertakesInNamespace) && before.new_namespace.is_some() {
        changed.retain(|shard| before.map.owner(*shard).is_some());
    }
}

/// A deliberate bug that the simulator must detect. When enabled, swaps the last two requests if
/// both are `SET` commands from the same session. Both get the same reply, so only the execution
/// order is wrong.
#[inline(always)]
pub(super) fn swap_sets(requests: &mut [(SessionId, Request)]) {
    let is_set =
        |it: &Request| matches!(it, Request::Call { spec, .. } if spec.id == CommandId::Set);
    if is(PlantedBug::SetsChangePlaces)
        && let [.., one, two] = requests
        && one.0 == two.0
        && is_set(&one.1)
        && is_set(&two.1)
    {
        std::mem::swap(one, two);
    }
}
