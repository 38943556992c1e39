//! A submission is one command or transaction from a client. The router divides a submission into
//! parts, each of which is one request to one Raft group.

use std::rc::Rc;

use quorate_api::scope::{Need, Scope, changes_shared, several_slots};
use quorate_api::shards::ShardId;
use quorate_api::{Answer, Call, Error, Reply, Transaction};
use quorate_env::{Mono, Rng};

use super::blocked::Blocked;
use super::exchange::Response;
use super::layout::Layout;
use super::routes::UpstreamId;
use super::saved_request::{SavedRequest, Work};
use super::scatter_gather::ScatterGather;
use super::script_cache::Sha;

/// The data that one part of a client's request accesses.
pub(super) enum PartScope {
    /// A single scope: one slot, databases 1 to 15, the root group's data, or the slot range of a
    /// `SCAN` or of an import transaction.
    One(Scope),
    /// Some keys of a multi-key command: the smallest slot range that covers the keys, and their
    /// argument positions.
    Keys(Scope, Vec<usize>),
    /// All data that the part's shard owns in the given layout.
    Whole(Rc<Layout>),
    /// The cluster has no shards yet, so the root group receives the request without a scope.
    Unscoped { has_keys: bool },
}

/// The progress of one part.
///
/// | from | event | to |
/// | --- | --- | --- |
/// | `Held` | the router sends the part | `Sent` |
/// | `Held` | the part times out, or can no longer be retried in order | `Answered` |
/// | `Sent` | the member responds | `Answered` |
/// | `Sent` | the member rejects the part, or the upstream closes and a retry is safe | `Held` |
/// | `Answered` | the part modified nothing, and an earlier part for its slots is held | `Held` |
pub(super) enum State {
    /// The part waits in the router, for its first attempt or for a retry.
    Held,
    /// The part is in flight on this upstream.
    Sent(UpstreamId),
    /// The response waits for the front-end to collect it.
    Answered(Response),
}

/// The portion of a client's command or transaction that the router sends to one Raft group as one
/// request.
pub(super) struct Part {
    pub(super) shard: ShardId,
    pub(super) target: PartScope,
    pub(super) state: State,
    /// The routing table version when the part was last sent. A rejected part is retried only after
    /// the version has changed.
    pub(super) routes_version: u64,
    /// Upgrades a stale read to a linearizable read. Set after a rejection by a member that may
    /// merely be lagging.
    pub(super) forbids_stale_read: bool,
    /// The part waits for a retry while a later request for the same slots is still in flight.
    pub(super) is_overtaken: bool,
}

impl Part {
    #[inline]
    pub(super) fn new(shard: ShardId, target: PartScope) -> Self {
        Self {
            shard,
            target,
            state: State::Held,
            routes_version: 0,
            forbids_stale_read: false,
            is_overtaken: false,
        }
    }

    /// Changes the state from `Held` to `Sent`.
    #[inline]
    pub(super) fn mark_sent(&mut self, upstream: UpstreamId, routes_version: u64) {
        assert!(self.is_held(), "a part that is in flight or complete must not be sent again");
        self.state = State::Sent(upstream);
        self.routes_version = routes_version;
    }

    /// Changes the state from `Sent` to `Held`.
    pub(super) fn hold_for_retry(&mut self) {
        assert!(self.upstream().is_some(), "only a part in flight can be rejected");
        self.state = State::Held;
    }

    /// Changes the state to `Answered`.
    #[inline]
    pub(super) fn complete(&mut self, response: Response) {
        assert!(self.answer().is_none(), "a part has only one response");
        self.state = State::Answered(response);
    }

    /// Changes the state from `Answered` to `Held`, and returns the obsolete response.
    pub(super) fn revoke_response(&mut self) -> Response {
        let State::Answered(response) = std::mem::replace(&mut self.state, State::Held) else {
            unreachable!("the part has no response to revoke");
        };
        self.allow_same_route();
        response
    }

    /// Allows a retry without waiting for the routes to change.
    pub(super) fn allow_same_route(&mut self) {
        self.routes_version = 0;
    }

    /// The upstream on which the part is in flight.
    pub(super) fn upstream(&self) -> Option<UpstreamId> {
        if let State::Sent(upstream) = self.state { Some(upstream) } else { None }
    }

    pub(super) fn is_held(&self) -> bool {
        matches!(self.state, State::Held)
    }

    #[inline]
    pub(super) fn answer(&self) -> Option<&Answer> {
        if let State::Answered(response) = &self.state { Some(&response.answer) } else { None }
    }

    /// Returns the data that a group must own to execute this part, or `None` if the part is sent
    /// without a scope because the cluster has no shards yet.
    #[inline]
    pub(super) fn scope(&self) -> Option<Scope> {
        match &self.target {
            PartScope::One(scope) | PartScope::Keys(scope, _) => Some(*scope),
            PartScope::Whole(layout) => Some(layout.scope_of(self.shard)),
            PartScope::Unscoped { .. } => None,
        }
    }

    /// Returns whether the part's target group and slots are still valid under `layout`.
    #[inline]
    pub(super) fn is_valid_in(&self, layout: &Layout) -> bool {
        match &self.target {
            PartScope::One(scope) | PartScope::Keys(scope, _) => {
                layout.shard_of(*scope) == self.shard
                    && !matches!(*scope, Scope::Slots { first, last }
                        if first != last && layout.range_at(first).last < last)
            }
            PartScope::Whole(original) => {
                original.map.slots(self.shard) == layout.map.slots(self.shard)
            }
            PartScope::Unscoped { .. } => !layout.has_shards(),
        }
    }
}

pub(super) enum Parts {
    One(Part),
    Many(Box<ScatterGather>),
}

impl Parts {
    #[inline]
    pub(super) fn all(&self) -> &[Part] {
        match self {
            Self::One(part) => std::slice::from_ref(part),
            Self::Many(scatter) => &scatter.parts,
        }
    }

    #[inline]
    pub(super) fn all_mut(&mut self) -> &mut [Part] {
        match self {
            Self::One(part) => std::slice::from_mut(part),
            Self::Many(scatter) => &mut scatter.parts,
        }
    }

    /// The part at `index`. Parts are never removed, so an index remains valid.
    pub(super) fn at(&mut self, index: usize) -> &mut Part {
        self.all_mut().get_mut(index).expect("parts are never removed")
    }

    /// Divides `work` into parts for the groups that own its data. Returns an error reply for the
    /// client, such as `CROSSSLOT`, if `work` cannot be routed.
    #[inline]
    pub(super) fn route(work: &Work, layout: &Rc<Layout>, rng: &dyn Rng) -> Result<Self, Reply> {
        let scope = match work {
            _ if !layout.has_shards() => return Ok(Self::One(unsharded_part(work))),
            Work::Transaction(transaction) => scope_of(transaction, layout)?,
            Work::Command(command) => {
                let call = command.as_call();
                match Need::of(call.db, call.spec, call.args)? {
                    Need::One(scope) => scope,
                    Need::Nothing => Scope::Root,
                    Need::SeveralSlots => {
                        return ScatterGather::by_keys(layout, &call).map(Self::Many);
                    }
                    Need::AllShards => {
                        return Ok(Self::Many(ScatterGather::by_shards(layout, &call, rng)));
                    }
                }
            }
        };
        Ok(Self::One(Part::new(layout.shard_of(scope), PartScope::One(scope))))
    }
}

fn scope_of(transaction: &Transaction, layout: &Layout) -> Result<Scope, Reply> {
    let scope = Scope::of_transaction(transaction)?;
    // Only an import transaction can span several slots, and one shard must own all of them.
    if let Scope::Slots { first, last } = scope
        && first != last
    {
        let slots = layout.map.slots(layout.shard_of(scope));
        let mut ranges = slots.into_iter().flat_map(|slots| slots.ranges());
        if !ranges.any(|range| range.contains(&first) && range.contains(&last)) {
            return Err(several_slots());
        }
    }
    Ok(scope)
}

/// Routes `work` to the root group while the cluster has no shards. Cross-slot restrictions are not
/// checked here: they apply only once the root group rejects the request after the first split.
#[inline(never)]
fn unsharded_part(work: &Work) -> Part {
    let need = |call: Call<'_>| Need::of(call.db, call.spec, call.args);
    let has_watches =
        matches!(work, Work::Transaction(transaction) if !transaction.watches.is_empty());
    let has_keys = has_watches
        || work.any_call(|call| !matches!(need(call), Ok(Need::Nothing | Need::One(Scope::Root))));
    let is_root_only = !has_keys && !work.any_call(|call| need(call) == Ok(Need::Nothing));
    Part::new(
        ShardId::ROOT,
        if is_root_only { PartScope::One(Scope::Root) } else { PartScope::Unscoped { has_keys } },
    )
}

/// Whether a client's request can modify data, which determines when a retry is safe.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    Write,
    /// A write that runs a script, and so may have modified data even if its reply is an error.
    Script,
}

/// One command or transaction from a client, tracked until the front-end reads its response.
pub(super) struct Submission {
    /// A copy of the request for retries. `None` once the router will not send the request again.
    pub(super) saved: Option<SavedRequest>,
    pub(super) parts: Parts,
    pub(super) kind: Kind,
    /// The request modifies users, functions or settings, which every shard must then copy from the
    /// root group.
    pub(super) changes_shared_state: bool,
    /// When the request began to wait for a member that accepts it. The timeout counts from here.
    pub(super) held_since: Option<Mono>,
    /// The SHA-1 hashes of the scripts whose bodies the router has attached to this request, by
    /// rewriting `EVALSHA` to `EVAL`.
    pub(super) attached_scripts: Vec<Sha>,
}

impl Submission {
    #[inline]
    pub(super) fn new(saved: SavedRequest, parts: Parts) -> Self {
        let work = &saved.work;
        let has_watches =
            matches!(work, Work::Transaction(transaction) if !transaction.watches.is_empty());
        let is_write =
            has_watches || work.any_call(|call| call.spec.asked_for(call.args).is_write());
        let kind = if !is_write {
            Kind::Read
        } else if work.may_fail_halfway() {
            Kind::Script
        } else {
            Kind::Write
        };
        let changes_shared_state = matches!(&parts, Parts::One(part) if part.shard == ShardId::ROOT)
            && work.any_call(|call| changes_shared(call.spec.id));
        Self {
            saved: Some(saved),
            parts,
            kind,
            changes_shared_state,
            held_since: None,
            attached_scripts: Vec::new(),
        }
    }

    /// Creates a submission without a saved copy of the request, so it cannot be retried.
    pub(super) fn without_request(state: State) -> Self {
        let part =
            Part { state, ..Part::new(ShardId::ROOT, PartScope::Unscoped { has_keys: true }) };
        let parts = Parts::One(part);
        let attached_scripts = Vec::new();
        Self {
            saved: None,
            parts,
            kind: Kind::Read,
            changes_shared_state: false,
            held_since: None,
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

    pub(super) fn blocked(&mut self) -> Option<&mut Blocked> {
        self.saved.as_mut()?.blocked.as_deref_mut()
    }

    /// Recomputes the target group and slots of each held part that is no longer valid under
    /// `layout`.
    pub(super) fn reroute(&mut self, layout: &Rc<Layout>, rng: &dyn Rng) {
        let needs_reroute = |part: &Part| part.is_held() && !part.is_valid_in(layout);
        let Some(saved) = &self.saved else { return };
        if !self.parts.all().iter().any(needs_reroute) {
            return;
        }
        match (&mut self.parts, &saved.work) {
            (Parts::Many(scatter), Work::Command(command)) => {
                scatter.reroute(layout, &command.as_call());
            }
            (Parts::One(Part { target: target @ PartScope::Whole(_), .. }), _) => {
                *target = PartScope::Whole(Rc::clone(layout));
            }
            (parts, work) => match Parts::route(work, layout, rng) {
                Ok(mut new) => {
                    let routes_version = parts.all().first().map_or(0, |part| part.routes_version);
                    new.all_mut().iter_mut().for_each(|part| part.routes_version = routes_version);
                    *parts = new;
                }
                Err(rejection) => *self = Self::rejected(Ok(rejection)),
            },
        }
    }
}

impl Kind {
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
