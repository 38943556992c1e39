//! A command or a transaction of a client, and the requests to groups that it takes.

use std::rc::Rc;

use quorate_api::scope::{Need, Scope, changes_shared, several_slots};
use quorate_api::shards::ShardId;
use quorate_api::{Answer, Call, Error, Reply, Transaction};
use quorate_env::{Mono, Rng};

use super::blocked::Blocked;
use super::exchange::Answered;
use super::layout::Layout;
use super::routes::UpstreamId;
use super::saved_request::{SavedRequest, Work};
use super::scatter_gather::ScatterGather;
use super::script_cache::Sha;

/// The data of a part.
pub(super) enum PartScope {
    /// A slot, the databases 1 to 15, the root's data, or the slots of a SCAN or an import's block.
    One(Scope),
    /// The keys at these positions of a divided command, and the slots between them.
    Keys(Scope, Vec<usize>),
    /// All that its shard has in this layout.
    Whole(Rc<Layout>),
    /// Before the first split: the root takes it as it is.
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
    Answered(Answered),
}

/// One request to one group.
pub(super) struct Part {
    pub(super) shard: ShardId,
    pub(super) target: PartScope,
    pub(super) state: State,
    /// The version of the routes when it was sent. If it is refused, it waits for another.
    pub(super) routes_version: u64,
    /// It must not read a stale state.
    pub(super) is_strict: bool,
    /// It is held, and a later request on its data is still unanswered.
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
            is_strict: false,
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
    pub(super) fn complete(&mut self, response: Answered) {
        assert!(self.answer().is_none(), "a part has only one response");
        self.state = State::Answered(response);
    }

    /// Changes the state from `Answered` to `Held`, and returns the obsolete response.
    pub(super) fn revoke_response(&mut self) -> Answered {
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
        if let State::Answered(answered) = &self.state { Some(&answered.answer) } else { None }
    }

    /// What its group must own; `None` if anything will do.
    #[inline]
    pub(super) fn scope(&self) -> Option<Scope> {
        match &self.target {
            PartScope::One(scope) | PartScope::Keys(scope, _) => Some(*scope),
            PartScope::Whole(layout) => Some(layout.scope_of(self.shard)),
            PartScope::Unscoped { .. } => None,
        }
    }

    /// True if `layout` would give it the same data and group.
    #[inline]
    pub(super) fn fits(&self, layout: &Layout) -> bool {
        match &self.target {
            PartScope::One(scope) | PartScope::Keys(scope, _) => {
                layout.shard_of(*scope) == self.shard
                    && !matches!(*scope, Scope::Slots { first, last }
                        if first != last && layout.range_at(first).last < last)
            }
            PartScope::Whole(of) => of.map.slots(self.shard) == layout.map.slots(self.shard),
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

    /// Finds the groups of `work`, or the reply that refuses it.
    #[inline]
    pub(super) fn of(work: &Work, layout: &Rc<Layout>, rng: &dyn Rng) -> Result<Self, Reply> {
        let scope = match work {
            _ if !layout.has_shards() => return Ok(Self::One(before_shards(work))),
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
    // Only a block of an import has several slots.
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

/// The rules for slots begin when the root refuses.
#[inline(never)]
fn before_shards(work: &Work) -> Part {
    let need = |call: Call<'_>| Need::of(call.db, call.spec, call.args);
    let watches = matches!(work, Work::Transaction(it) if !it.watches.is_empty());
    let has_keys = watches
        || work.has(|call| !matches!(need(call), Ok(Need::Nothing | Need::One(Scope::Root))));
    let is_of_root = !has_keys && !work.has(|call| need(call) == Ok(Need::Nothing));
    Part::new(
        ShardId::ROOT,
        if is_of_root { PartScope::One(Scope::Root) } else { PartScope::Unscoped { has_keys } },
    )
}

/// What a submission may do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    Write,
    /// A write that may take effect although its reply is an error.
    Script,
}

pub(super) struct Submission {
    /// `None` once it will not be sent again.
    pub(super) saved: Option<SavedRequest>,
    pub(super) parts: Parts,
    pub(super) kind: Kind,
    /// It changes what the shards copy from the root.
    pub(super) is_change: bool,
    /// Since when it finds no member.
    pub(super) held_since: Option<Mono>,
    /// The scripts that it brings to its group.
    pub(super) loaded: Vec<Sha>,
}

impl Submission {
    #[inline]
    pub(super) fn new(saved: SavedRequest, parts: Parts) -> Self {
        let work = &saved.work;
        let watches = matches!(work, Work::Transaction(it) if !it.watches.is_empty());
        let kind = match watches || work.has(|call| call.spec.asked_for(call.args).is_write()) {
            false => Kind::Read,
            true if work.may_fail_halfway() => Kind::Script,
            true => Kind::Write,
        };
        let is_change = matches!(&parts, Parts::One(part) if part.shard == ShardId::ROOT)
            && work.has(|call| changes_shared(call.spec.id));
        Self { saved: Some(saved), parts, kind, is_change, held_since: None, loaded: Vec::new() }
    }

    /// One of which nothing is kept.
    pub(super) fn bare(state: State) -> Self {
        let part =
            Part { state, ..Part::new(ShardId::ROOT, PartScope::Unscoped { has_keys: true }) };
        let (parts, loaded) = (Parts::One(part), Vec::new());
        Self { saved: None, parts, kind: Kind::Read, is_change: false, held_since: None, loaded }
    }

    /// One that no group executes.
    pub(super) fn refused(answer: Answer) -> Self {
        Self::bare(State::Answered(answer.into()))
    }

    #[inline]
    pub(super) fn is_answered(&self) -> bool {
        // From the end, because parts are mostly answered from the start.
        self.parts.all().iter().rev().all(|part| part.answer().is_some())
    }

    pub(super) fn blocked(&mut self) -> Option<&mut Blocked> {
        self.saved.as_mut()?.blocked.as_deref_mut()
    }

    /// Gives the parts that are held the data and groups that they have in `layout`.
    pub(super) fn reroute(&mut self, layout: &Rc<Layout>, rng: &dyn Rng) {
        let is_unfit = |part: &Part| part.is_held() && !part.fits(layout);
        let Some(saved) = self.saved.as_ref().filter(|_| self.parts.all().iter().any(is_unfit))
        else {
            return;
        };
        match (&mut self.parts, &saved.work) {
            (Parts::Many(scatter), Work::Command(command)) => {
                scatter.reroute(layout, &command.as_call());
            }
            (Parts::One(Part { target: target @ PartScope::Whole(_), .. }), _) => {
                *target = PartScope::Whole(Rc::clone(layout));
            }
            (parts, work) => match Parts::of(work, layout, rng) {
                Ok(mut new) => {
                    let routes_version = parts.all().first().map_or(0, |part| part.routes_version);
                    new.all_mut().iter_mut().for_each(|part| part.routes_version = routes_version);
                    *parts = new;
                }
                Err(refusal) => *self = Self::refused(Ok(refusal)),
            },
        }
    }
}

impl Kind {
    /// True if a part with this answer has changed data, or may have.
    pub(super) fn has_effect(self, answer: &Answer) -> bool {
        match answer {
            _ if self == Self::Read => false,
            Ok(Reply::Error(_)) => self == Self::Script,
            Ok(reply) => *reply != Reply::NilArray,
            Err(error) => matches!(error, Error::Unknown { .. }),
        }
    }
}
