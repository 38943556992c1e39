//! The planted bugs of the router that take more than a line. The simulator must find them.

use quorate_api::CommandId;
use quorate_api::shards::ShardId;
use quorate_node::planted::{Planted, is};

use super::exchange::{Request, SessionId};
use super::routes::Routes;

/// One command in so many goes to the wrong shard.
const MISROUTED_ONE_IN: u64 = 12;

/// The group that a command for `shard` is sent to.
#[inline(always)]
pub(super) fn misroute(routes: &Routes, shard: ShardId) -> ShardId {
    let bugs = [Planted::Misroutes, Planted::MisroutedWriteApplied, Planted::MisroutedReadAnswered];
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

/// Lets the last two of `requests` change places. Both get the same reply, so only their order is
/// wrong.
#[inline(always)]
pub(super) fn swap_sets(requests: &mut [(SessionId, Request)]) {
    let is_set =
        |it: &Request| matches!(it, Request::Call { spec, .. } if spec.id == CommandId::Set);
    if is(Planted::SetsChangePlaces)
        && let [.., one, two] = requests
        && one.0 == two.0
        && is_set(&one.1)
        && is_set(&two.1)
    {
        std::mem::swap(one, two);
    }
}
