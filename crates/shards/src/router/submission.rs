//! A submission is one command or transaction from a client. The router divides a submission into
//! parts, each of which is one request to one Raft group.

use std::rc::Rc;

use quorate_api::command::{FORMAT_NEWEST, Routing};
use quorate_api::prefix::PrefixSet;
use quorate_api::scope::{
    DERIVED_KEYS_FORMAT, DataAccess, FullScope, RoutingDecision, Scope, decide, several_slots,
};
use quorate_api::shards::ShardId;
use quorate_api::{Answer, Call, Error, Reply};

use super::blocked::BlockedCommand;
use super::group_set::GroupSet;
use super::layout::{Layout, NewNamespace};
use super::part::{PartScope, RequestPart, SplitSide, State};
use super::retry_timer::RetryTimer;
use super::routes::Routes;
use super::saved_request::{RequestBody, SavedRequest};
use super::scatter_gather::{Merger, ScatterGather};
use super::script_cache::Sha;

pub(super) enum RequestParts {
    One(RequestPart),
    Many(Box<ScatterGather>),
}

impl RequestParts {
    #[inline]
    pub(super) fn all(&self) -> &[RequestPart] {
        match self {
            Self::One(part) => std::slice::from_ref(part),
            Self::Many(scatter) => &scatter.parts,
        }
    }

    #[inline]
    pub(super) fn all_mut(&mut self) -> &mut [RequestPart] {
        match self {
            Self::One(part) => std::slice::from_mut(part),
            Self::Many(scatter) => &mut scatter.parts,
        }
    }

    /// The part at `index`. Parts are never removed while one of them is in flight, so the index
    /// of a pending response remains valid.
    pub(super) fn at(&mut self, index: usize) -> &mut RequestPart {
        self.all_mut().get_mut(index).expect("parts are never removed")
    }

    /// Divides `work` into parts for the groups that own its data. Returns an error reply for the
    /// client, such as `CROSSSLOT`, if `work` cannot be routed.
    #[inline]
    pub(super) fn route(work: &RequestBody, routes: &Routes) -> Result<Self, Reply> {
        let layout = &routes.layout;
        if !layout.has_shards() {
            return Ok(Self::One(unsharded_part(work)));
        }
        match decide(layout.map.namespaces(), || routes.root.caches(), work.as_request()) {
            RoutingDecision::One(scope) => Ok(Self::for_scope(work, layout, scope)),
            decision => Self::execute(decision, work, routes),
        }
    }

    #[inline]
    fn for_scope(work: &RequestBody, layout: &Rc<Layout>, scope: FullScope) -> Self {
        Self::One(RequestPart::for_scope(layout, scope, |new| side_of(work, new)))
    }

    /// Creates the parts that `decision` asks for. This function stays out of line, so that it adds
    /// no cost to a request with one scope.
    #[inline(never)]
    fn execute(
        decision: RoutingDecision,
        work: &RequestBody,
        routes: &Routes,
    ) -> Result<Self, Reply> {
        let layout = &routes.layout;
        let scatter = match (decision, work) {
            (RoutingDecision::Refused(refusal), _) => return Err(refusal),
            (
                RoutingDecision::One(scope)
                | RoutingDecision::Import(scope)
                | RoutingDecision::WatchedRange(scope),
                _,
            ) => {
                check_one_shard(scope, layout)?;
                return Ok(Self::for_scope(work, layout, scope));
            }
            (RoutingDecision::DerivedKeys { scope, refusal }, _) => {
                if routes.root.format() < DERIVED_KEYS_FORMAT {
                    return Err(refusal);
                }
                return Ok(Self::for_scope(work, layout, scope));
            }
            (RoutingDecision::DividedTransaction, RequestBody::Transaction(transaction)) => {
                ScatterGather::by_keys(layout, work, Merger::of_transaction(transaction))?
            }
            (RoutingDecision::Divided(merge), RequestBody::Command(command)) => {
                let merger = Merger::new(merge, &command.as_call(), &*routes.env.rng);
                ScatterGather::by_keys(layout, work, merger)?
            }
            (RoutingDecision::Broadcast(recipients, merge), RequestBody::Command(command)) => {
                let call = command.as_call();
                let merger = Merger::new(merge, &call, &*routes.env.rng);
                ScatterGather::by_shards(layout, &call, recipients, merger)
            }
            (RoutingDecision::Index, _) => ScatterGather::by_index(work, routes),
            (decision, _) => unreachable!("{decision:?} applies to another kind of request"),
        };
        Ok(Self::Many(scatter))
    }
}

// Every peer can decode the commands of cluster format 6, and the commands of format 7 are never
// routed to a shard. If a newer format adds commands, the router must refuse them until the cluster
// uses that format, because a node that receives an unknown command closes the connection, which
// many clients share.
const _: () = assert!(FORMAT_NEWEST == 7);

/// Returns which side of the planned split would execute `work`.
#[cold]
fn side_of(work: &RequestBody, new: &NewNamespace) -> SplitSide {
    // The list of evictable prefixes only decides whether a request is divided or refused. Both
    // cases yield `SplitSide::Both`, so an empty list suffices.
    match decide(&new.namespaces, || PrefixSet::EMPTY, work.as_request()) {
        RoutingDecision::One(scope) | RoutingDecision::Import(scope)
            if scope.namespace == new.id =>
        {
            SplitSide::Child
        }
        RoutingDecision::One(_) | RoutingDecision::Import(_) => SplitSide::Parent,
        _ => SplitSide::Both,
    }
}

/// Checks that one shard owns the scope of a transaction. Only an import's transaction, or one that
/// watches other slots, can span several slots.
fn check_one_shard(full: FullScope, layout: &Layout) -> Result<(), Reply> {
    if let Scope::Slots { first, last } = full.scope
        && first != last
    {
        let slots = layout.map.slots(layout.map.shard_of_scope(full));
        let mut ranges = slots.into_iter().flat_map(|slots| slots.ranges());
        if !ranges.any(|range| range.contains(&first) && range.contains(&last)) {
            return Err(several_slots());
        }
    }
    Ok(())
}

/// Routes `work` to the root group while the cluster has no shards. Cross-slot restrictions are not
/// checked here: they apply only once the root group rejects the request after the first split.
#[inline(never)]
fn unsharded_part(work: &RequestBody) -> RequestPart {
    let need = |call: Call<'_>| DataAccess::of(call.db, call.spec, call.args);
    let has_watches = matches!(work, RequestBody::Transaction(it) if !it.watches.is_empty());
    let has_keys = has_watches
        || work.any_call(|call| {
            !matches!(need(call), Ok(DataAccess::Nothing | DataAccess::One(Scope::Root)))
        });
    let is_root_only = !has_keys && !work.any_call(|call| need(call) == Ok(DataAccess::Nothing));
    if is_root_only { RequestPart::for_root() } else { RequestPart::unscoped() }
}

/// Whether a client's request can modify data, which determines when a retry is safe.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    Read,
    Write,
    /// A write that runs a script, and so may have modified data even if its reply is an error.
    Script,
}

/// One command or transaction from a client, tracked until the front-end reads its response.
pub(super) struct ClientRequest {
    /// A copy of the request for retries. `None` once the router will not send the request again.
    pub(super) saved: Option<SavedRequest>,
    pub(super) parts: RequestParts,
    pub(super) kind: RequestKind,
    /// The request modifies users, functions or settings, which every shard must then copy from the
    /// root group.
    pub(super) changes_shared_state: bool,
    pub(super) retry_timer: RetryTimer,
    /// The SHA-1 hashes of the scripts whose bodies the router has attached to this request, by
    /// rewriting `EVALSHA` to `EVAL`.
    pub(super) attached_scripts: Vec<Sha>,
}

impl ClientRequest {
    #[inline]
    pub(super) fn new(saved: SavedRequest, parts: RequestParts) -> Self {
        let work = &saved.work;
        let has_watches = matches!(work, RequestBody::Transaction(it) if !it.watches.is_empty());
        let is_write =
            has_watches || work.any_call(|call| call.spec.asked_for(call.args).is_write());
        let kind = if !is_write {
            RequestKind::Read
        } else if work.may_fail_halfway() {
            RequestKind::Script
        } else {
            RequestKind::Write
        };
        let is_for_root = matches!(&parts, RequestParts::One(it) if it.shard == ShardId::ROOT);
        let changes_shared_state =
            is_for_root && work.any_call(|call| call.spec.routing == Routing::Shared);
        Self {
            saved: Some(saved),
            parts,
            kind,
            changes_shared_state,
            retry_timer: RetryTimer::default(),
            attached_scripts: Vec::new(),
        }
    }

    /// Creates a submission without a saved copy of the request, so it cannot be retried.
    pub(super) fn without_request(state: State) -> Self {
        let part = RequestPart { state, ..RequestPart::unscoped() };
        let parts = RequestParts::One(part);
        let attached_scripts = Vec::new();
        Self {
            saved: None,
            parts,
            kind: RequestKind::Read,
            changes_shared_state: false,
            retry_timer: RetryTimer::default(),
            attached_scripts,
        }
    }

    /// Creates a submission that the router has rejected with `answer`, without contacting any
    /// group.
    pub(super) fn rejected(answer: Answer) -> Self {
        Self::without_request(State::Answered(answer.into()))
    }

    #[inline]
    pub(super) fn is_answered(&self) -> bool {
        // Check the last part first: responses mostly arrive in order, so this stops earliest.
        self.parts.all().iter().rev().all(|part| part.answer().is_some())
    }

    pub(super) fn blocked(&mut self) -> Option<&mut BlockedCommand> {
        self.saved.as_mut()?.blocked.as_deref_mut()
    }

    /// Recomputes the target group and slots of each held part for `shards` that is no longer valid
    /// under the current layout.
    pub(super) fn reroute(&mut self, routes: &Routes, shards: GroupSet) {
        let layout = &routes.layout;
        let Some(saved) = &self.saved else { return };
        if !self.parts.all().iter().any(|part| part.needs_reroute(layout, shards)) {
            return;
        }
        let outdated = match &mut self.parts {
            RequestParts::Many(scatter) => return scatter.reroute(layout, &saved.work, shards),
            RequestParts::One(part) => part,
        };
        let routed = match outdated.target {
            PartScope::Shard(_) => {
                Ok(RequestParts::One(RequestPart::for_shard(layout, outdated.shard)))
            }
            _ => RequestParts::route(&saved.work, routes),
        };
        match routed {
            Ok(mut parts) => {
                parts.all_mut().iter_mut().for_each(|part| part.inherit(outdated));
                self.parts = parts;
            }
            Err(rejection) => *self = Self::rejected(Ok(rejection)),
        }
    }
}

impl RequestKind {
    /// Returns whether a request of this kind that received `answer` may have modified data.
    pub(super) fn has_effect(self, answer: &Answer) -> bool {
        match answer {
            _ if self == Self::Read => false,
            Ok(Reply::Error(_)) => self == Self::Script,
            Ok(reply) => *reply != Reply::NilArray,
            Err(error) => matches!(error, Error::Unknown { .. }),
        }
    }
}
