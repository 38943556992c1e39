//! Decides how a sharded cluster handles a request. The router executes the decision, and the shard
//! planner and the cross-slot counter only inspect it, so their predictions match the router.

use std::borrow::Borrow;

use super::compound::{TransactionCalls, TransactionRef, queued};
use super::{DataAccess, FullScope};
use crate::command::{Merge, Routing};
use crate::namespace::Namespaces;
use crate::prefix::PrefixSet;
use crate::{Call, Reply, Transaction};

/// A command or a transaction from a client.
#[derive(Clone, Copy, Debug)]
pub enum ClientRequest<'a> {
    /// A command outside a transaction.
    Command(Call<'a>),
    /// The commands between MULTI and EXEC, with the watched keys.
    Transaction(&'a Transaction),
}

/// How a sharded cluster handles a request.
#[derive(Clone, Debug, PartialEq)]
pub enum RoutingDecision {
    /// The group that owns this scope executes the request.
    One(FullScope),
    /// The transaction of an import, which has chosen a range of slots that one shard owns.
    Import(FullScope),
    /// A transaction that watches keys in other slots. The transaction is accepted only while one
    /// shard owns this whole range, which depends on the current shard map.
    WatchedRange(FullScope),
    /// The shard that owns `scope` executes the request, and checks each key that SORT derives from
    /// its patterns. Below [`DERIVED_KEYS_FORMAT`](super::DERIVED_KEYS_FORMAT), the request fails.
    DerivedKeys {
        /// The scope of the keys that the request names.
        scope: FullScope,
        /// The error in an older cluster format.
        refusal: Reply,
    },
    /// Each shard that owns some of the keys executes the command for those keys.
    Divided(Merge),
    /// Each shard executes a transaction with only the cache writes to its own keys.
    DividedTransaction,
    /// Each of the recipients executes the whole command.
    Broadcast(BroadcastTargets, Merge),
    /// The shard that has the search index executes the command or the read-only transaction. The
    /// namespaces do not reveal which shard that is.
    Index,
    /// The request fails with this error, and has no effect.
    Refused(Reply),
}

/// The groups that receive a broadcast command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BroadcastTargets {
    /// The shards that can have keys which the command matches.
    Matching,
    /// All shards.
    AllShards,
    /// All shards and the root group.
    AllGroups,
}

impl RoutingDecision {
    /// Returns true unless the request is accepted with every number of shards.
    pub fn may_be_refused(&self) -> bool {
        match self {
            Self::WatchedRange(_) | Self::Refused(_) => true,
            Self::One(_)
            | Self::Import(_)
            | Self::DerivedKeys { .. }
            | Self::Divided(_)
            | Self::DividedTransaction
            | Self::Broadcast(..)
            | Self::Index => false,
        }
    }
}

/// Decides how a cluster with these `namespaces` handles `request`.
///
/// `caches` returns the cache list. It is called only for a request with several scopes, because
/// routers share the list between threads.
#[inline]
pub fn decide<C: Borrow<PrefixSet>>(
    namespaces: &Namespaces,
    caches: impl FnOnce() -> C,
    request: ClientRequest<'_>,
) -> RoutingDecision {
    match request {
        ClientRequest::Command(call) => match namespaces.need(call.db, call.spec, call.args) {
            Ok(DataAccess::One(scope)) => RoutingDecision::One(scope),
            Ok(DataAccess::Nothing) => RoutingDecision::One(namespaces.scope_without_keys(call.db)),
            Ok(DataAccess::SeveralSlots) => decide_division(namespaces, caches, &call),
            Ok(DataAccess::AllShards) => decide_broadcast(call.spec.routing),
            Err(refusal) => decide_refusal(namespaces, &call, refusal),
        },
        ClientRequest::Transaction(transaction) => {
            decide_transaction(namespaces, caches, &queued(transaction))
        }
    }
}

/// Decides on a command whose keys have several scopes.
#[inline(never)]
fn decide_division<C: Borrow<PrefixSet>>(
    namespaces: &Namespaces,
    caches: impl FnOnce() -> C,
    call: &Call<'_>,
) -> RoutingDecision {
    match call.spec.routing {
        Routing::Divided(merge) => RoutingDecision::Divided(merge),
        Routing::CacheWrite if namespaces.divides_cache_write(caches().borrow(), call) => {
            RoutingDecision::Divided(Merge::First)
        }
        _ => RoutingDecision::Refused(namespaces.several_scopes(call.db, call.spec, call.args)),
    }
}

/// Decides on a command whose arguments alone do not confine it to a scope.
#[cold]
fn decide_refusal(namespaces: &Namespaces, call: &Call<'_>, refusal: Reply) -> RoutingDecision {
    match namespaces.scope_with_derived_keys(call.db, call.spec, call.args) {
        Some(scope) => RoutingDecision::DerivedKeys { scope, refusal },
        None => RoutingDecision::Refused(refusal),
    }
}

/// Decides on a command that needs [all shards](DataAccess::AllShards).
#[inline(never)]
fn decide_broadcast(routing: Routing) -> RoutingDecision {
    match routing {
        Routing::Database(merge) | Routing::Slot(merge) => {
            RoutingDecision::Broadcast(BroadcastTargets::Matching, merge)
        }
        Routing::AllShards(merge) => RoutingDecision::Broadcast(BroadcastTargets::AllShards, merge),
        Routing::AllGroups(merge) => RoutingDecision::Broadcast(BroadcastTargets::AllGroups, merge),
        Routing::Index => RoutingDecision::Index,
        other => unreachable!("a command with the routing {other:?} never needs all shards"),
    }
}

#[inline(never)]
pub(super) fn decide_transaction<'a, C: Borrow<PrefixSet>>(
    namespaces: &Namespaces,
    caches: impl FnOnce() -> C,
    queued: &TransactionRef<'_, impl TransactionCalls<'a>>,
) -> RoutingDecision {
    if queued.is_of_import() {
        return namespaces
            .scope_of_import(queued)
            .map_or_else(RoutingDecision::Refused, RoutingDecision::Import);
    }
    let refusal = match namespaces.scope_of_all(queued.calls.clone(), queued.watches) {
        Ok(scope) => return RoutingDecision::One(scope),
        Err(refusal) => refusal,
    };
    if queued.is_search() {
        let others = namespaces.scope_without_searches(queued);
        return others.map_or_else(RoutingDecision::Refused, |_| RoutingDecision::Index);
    }
    if namespaces.divides_queued(caches().borrow(), queued) {
        return RoutingDecision::DividedTransaction;
    }
    if let Some(scope) = namespaces.scope_of_all_with_derived_keys(queued) {
        return RoutingDecision::DerivedKeys { scope, refusal };
    }
    namespaces
        .watched_range(queued)
        .map_or(RoutingDecision::Refused(refusal), RoutingDecision::WatchedRange)
}
