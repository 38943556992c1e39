//! A part is the portion of a client's command or transaction that the router sends to one Raft
//! group as one request.

use std::rc::Rc;

use quorate_api::Answer;
use quorate_api::namespace::NamespaceId;
use quorate_api::scope::{FullScope, Scope};
use quorate_api::shards::{ShardId, Split};
use quorate_api::slot::SLOTS;

use super::exchange::Response;
use super::group_set::GroupSet;
use super::layout::{Layout, NewNamespace};
use super::routes::UpstreamId;

/// The data that one part of a client's request accesses.
pub(super) enum PartScope {
    /// A single scope: one slot, a whole namespace, databases 1 to 15, the root group's data, or
    /// the slot range of a `SCAN` or of an import transaction.
    One(FullScope),
    /// Some keys of a [divided](super::divide) request: the smallest scope that covers the keys,
    /// and their positions.
    Keys(FullScope, Vec<usize>),
    /// All data that the part's shard owns in the given layout.
    Shard(Rc<Layout>),
    /// The cluster has no shards yet, so the root group receives the request without a scope.
    Unscoped,
}

/// Which shard owns a part's keys after the planned split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SplitSide {
    /// The keys stay in their shard, which accepts the part before and after the split.
    Parent,
    /// The keys move to the new shard. After the split, the parent rejects the part.
    Child,
    /// The part covers both keys that move and keys that stay. After the split, the parent rejects
    /// the part but would accept later requests for the keys that stay, so those requests must wait
    /// for this part's response.
    Both,
}

/// The progress of one part.
///
/// | from | event | to |
/// | --- | --- | --- |
/// | `Held` | the router sends the part | `Sent` |
/// | `Held` | the part times out, or can no longer be retried in order | `Answered` |
/// | `Sent` | the member responds | `Answered` |
/// | `Sent` | the member rejects the part, or the upstream closes and a retry is safe | `Held` |
/// | `Answered` | the part modified nothing, and its shard has rejected an earlier part | `Held` |
pub(super) enum State {
    /// The part waits in the router, for its first attempt or for a retry.
    Held,
    /// The part is in flight on this upstream.
    Sent(UpstreamId),
    /// The response waits for the front-end to collect it.
    Answered(Response),
}

/// One request to one Raft group.
pub(super) struct RequestPart {
    pub(super) shard: ShardId,
    pub(super) target: PartScope,
    /// The layout with which the part was routed. `None` if that layout assigns keys by hash slots
    /// only and has no planned split.
    pub(super) routed_with: Option<Rc<Layout>>,
    pub(super) side: SplitSide,
    pub(super) state: State,
    /// The routing table version when the part was last sent. A rejected part is retried only after
    /// the version has changed.
    pub(super) routes_version: u64,
    /// Upgrades a stale read to a linearizable read. Set after a rejection by a member that may
    /// merely be lagging.
    pub(super) forbids_stale_read: bool,
    /// A shard that has rejected the part and then executed a later write. That shard must not
    /// receive the part again, because a reverted split (`shard adopt`) may have returned the
    /// part's keys to the shard before that write.
    pub(super) overtaken_on: Option<ShardId>,
}

/// Returns the first slot of `scope`. The databases 1 to 15 count as one slot after all others.
pub(super) fn first_slot_of(scope: Scope) -> u16 {
    match scope {
        Scope::Slots { first, .. } => first,
        Scope::Databases => SLOTS,
        Scope::Shard { .. } | Scope::Whole | Scope::Root => 0,
    }
}

impl RequestPart {
    #[inline]
    fn new(shard: ShardId, target: PartScope) -> Self {
        Self {
            shard,
            target,
            routed_with: None,
            side: SplitSide::Parent,
            state: State::Held,
            routes_version: 0,
            forbids_stale_read: false,
            overtaken_on: None,
        }
    }

    /// Creates a part for the data of the root group.
    pub(super) fn for_root() -> Self {
        Self::new(ShardId::ROOT, PartScope::One(FullScope::ROOT))
    }

    /// Creates a part for the root group of a cluster that has no shards yet.
    pub(super) fn unscoped() -> Self {
        Self::new(ShardId::ROOT, PartScope::Unscoped)
    }

    /// Creates a part for all data of `shard`.
    pub(super) fn for_shard(layout: &Rc<Layout>, shard: ShardId) -> Self {
        let mut part = Self::new(shard, PartScope::Shard(Rc::clone(layout)));
        if !layout.is_plain {
            part.qualify(layout, |_| SplitSide::Both);
        }
        part
    }

    /// Creates one part for all data of each shard.
    pub(super) fn for_all_shards(layout: &Rc<Layout>) -> Vec<Self> {
        layout.map.iter().map(|(shard, _)| Self::for_shard(layout, shard)).collect()
    }

    /// Creates a part for the group that owns `scope`. `side` is called only if a planned split of
    /// that group creates a new namespace.
    #[inline]
    pub(super) fn for_scope(
        layout: &Rc<Layout>,
        scope: FullScope,
        side: impl FnOnce(&NewNamespace) -> SplitSide,
    ) -> Self {
        let mut part = Self::new(layout.map.shard_of_scope(scope), PartScope::One(scope));
        if !layout.is_plain {
            part.qualify(layout, side);
        }
        part
    }

    /// Records on which side of the planned split the part lies, and the newest ownership version
    /// of its shard for which the part is routed correctly.
    #[inline]
    fn qualify(&mut self, layout: &Rc<Layout>, side: impl FnOnce(&NewNamespace) -> SplitSide) {
        self.routed_with = Some(Rc::clone(layout));
        let mut version = layout.map.version_of(self.shard);
        match (layout.split_of(self.shard), &layout.new_namespace) {
            (None, _) => {}
            (Some(split), None) => self.side = self.side_by_slots(layout, split),
            (Some(_), Some(new)) => {
                self.side = side(new);
                if self.side == SplitSide::Parent {
                    version = new.version;
                }
            }
        }
        if let PartScope::One(scope) = &mut self.target {
            scope.version = version;
        }
    }

    /// Returns the part's side in `split`, which divides the part's shard by slots.
    #[cold]
    fn side_by_slots(&self, layout: &Layout, split: &Split) -> SplitSide {
        let Some(FullScope { scope, namespace, .. }) = self.scope() else {
            return SplitSide::Parent;
        };
        match scope {
            Scope::Shard { .. } => SplitSide::Both,
            Scope::Slots { first, last } if layout.range_at(namespace, first).last < last => {
                SplitSide::Both
            }
            Scope::Slots { first, .. } if split.slots.contains(first) => SplitSide::Child,
            // If the scope is a whole namespace, a split by slots makes the shard reject all later
            // requests with that scope as well, so none of them can overtake this part.
            Scope::Slots { .. } | Scope::Whole | Scope::Databases | Scope::Root => {
                SplitSide::Parent
            }
        }
    }

    /// Restricts a part from [`RequestPart::for_scope`] to the keys at `positions`.
    pub(super) fn with_keys(self, positions: Vec<usize>) -> Self {
        let PartScope::One(scope) = self.target else { unreachable!("the part has one scope") };
        Self { target: PartScope::Keys(scope, positions), ..self }
    }

    /// Carries the retry state of an `outdated` part over to this part, which replaces it.
    pub(super) fn inherit(&mut self, outdated: &Self) {
        self.routes_version = outdated.routes_version;
        self.forbids_stale_read = outdated.forbids_stale_read;
        self.overtaken_on = outdated.overtaken_on;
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

    /// Returns whether the part was rejected, and a split can have caused that rejection only by
    /// moving all keys of the part.
    pub(super) fn has_moved_entirely(&self) -> bool {
        let is_indivisible = match self.scope().map(|full| full.scope) {
            Some(Scope::Slots { first, last }) => first == last,
            Some(_) => false,
            None => true,
        };
        self.routes_version != 0 && (is_indivisible || self.side == SplitSide::Child)
    }

    /// Exempts the part's unread response from backpressure, so that the shard sends the client's
    /// later responses. Returns the number of bytes that were exempted.
    pub(super) fn unpause_shard(&mut self) -> usize {
        match &mut self.state {
            State::Answered(Response { reservation: Some(it), .. }) => it.release_session_budget(),
            State::Answered(_) | State::Held | State::Sent(_) => 0,
        }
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
    pub(super) fn scope(&self) -> Option<FullScope> {
        match &self.target {
            PartScope::One(scope) | PartScope::Keys(scope, _) => Some(*scope),
            PartScope::Shard(layout) => Some(layout.scope_of(self.shard)),
            PartScope::Unscoped => None,
        }
    }

    /// Returns the namespace of the part's shard.
    pub(super) fn namespace(&self) -> NamespaceId {
        self.scope().map_or(NamespaceId::DEFAULT, |scope| scope.namespace)
    }

    /// Returns whether the part was routed with the namespaces and the planned split of `layout`.
    fn has_plan_of(&self, layout: &Layout) -> bool {
        self.routed_with.as_ref().map_or(layout.is_plain, |original| original.has_same_plan(layout))
    }

    /// Returns whether the part is held for one of `shards`, and is outdated under `layout`.
    pub(super) fn needs_reroute(&self, layout: &Layout, shards: GroupSet) -> bool {
        self.is_held() && shards.contains(self.shard) && !self.is_valid_in(layout)
    }

    /// Returns whether the part's target group, slots and version are still valid under `layout`.
    fn is_valid_in(&self, layout: &Layout) -> bool {
        match &self.target {
            PartScope::One(full) | PartScope::Keys(full, _) => {
                (self.has_plan_of(layout) || full.scope == Scope::Root)
                    && layout.map.shard_of_scope(*full) == self.shard
                    && !matches!(full.scope, Scope::Slots { first, last }
                        if first != last && layout.range_at(full.namespace, first).last < last)
            }
            PartScope::Shard(original) => {
                self.has_plan_of(layout)
                    && original.map.slots(self.shard) == layout.map.slots(self.shard)
            }
            PartScope::Unscoped => !layout.has_shards(),
        }
    }
}
