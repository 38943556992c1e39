//! The routing table: selects the upstream (the channel to a shard member) for each request, and
//! batches the requests of each upstream.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Waker};
use std::time::Duration;

use quorate_api::scope::FullScope;
use quorate_api::shards::ShardId;
use quorate_api::{Call, Consistency, Error, OwnedCall, Span};
use quorate_env::{Env, Mono};
use tokio::sync::watch;

use super::client_table::BATCH_BYTES;
use super::exchange::{
    Batch, BoxedRequest, PendingExchanges, RelayChannel, Request, SessionId, weight_of,
    weight_of_transaction,
};
use super::group::{MemberReport, RootServices};
use super::layout::Layout;
use super::part::RequestPart;
use super::planted::swap_sets;
use super::saved_request::{BufferPool, Command, append};
use super::shared::NodeState;
use super::write_rounds::GroupCommit;

/// The memory usage of a queued request, excluding its arguments.
const REQUEST_BYTES: usize = size_of::<(SessionId, Request)>();

/// An index into [`Routes::upstreams`]. An index is reused once its upstream has closed and no
/// session refers to it.
pub(super) type UpstreamId = usize;
/// A reserved ID for requests to the root group, which the router submits directly on its own
/// thread.
pub(super) const ROOT_UPSTREAM: UpstreamId = usize::MAX;

/// The router's channel to one member of a shard, on this node or on another node.
pub(super) struct Upstream {
    pub(super) shard: ShardId,
    pub(super) exchange: Arc<RelayChannel>,
    /// The queued requests that have not been sent yet.
    pub(super) batch: Batch,
    pub(super) is_local: bool,
    /// The number of requests on this upstream for which an open session awaits a response.
    pub(super) unanswered: usize,
}

impl Upstream {
    fn flush(&mut self) {
        if self.batch.requests.is_empty() {
            return;
        }
        self.exchange.queued_bytes.fetch_add(self.batch.weight, Ordering::Relaxed);
        self.exchange.update_and_wake(|state| {
            let spare = state.spare.pop().unwrap_or_default();
            let waker = state.release_gathered();
            state.batches.push_back(std::mem::replace(&mut self.batch, spare));
            waker
        });
    }

    /// Holds the batch back in the exchange for group commit. Whichever router of the node
    /// completes the round of writes then releases the batch to the member.
    fn gather(&mut self, gathered: &mut PendingExchanges) {
        if self.batch.requests.is_empty() {
            return;
        }
        self.exchange.queued_bytes.fetch_add(self.batch.weight, Ordering::Relaxed);
        let state = &mut *self.exchange.lock();
        if state.gathered.is_empty() {
            let local_shard = self.is_local.then_some(self.shard);
            gathered.exchanges.push((local_shard, Arc::clone(&self.exchange)));
        }
        let spare = state.spare.pop().unwrap_or_default();
        state.gathered.push_back(std::mem::replace(&mut self.batch, spare));
    }

    /// Wakes the router task that receives this upstream's events, so that the task checks whether
    /// the upstream can be closed.
    pub(super) fn wake(&self) {
        self.exchange.update_and_wake(|state| state.router_waker.take());
    }
}

/// The router's connection state for one shard.
#[derive(Default)]
pub(super) struct Route {
    /// The upstream that receives new requests for the shard. Older upstreams to the shard are
    /// closed once they have no outstanding responses.
    pub(super) upstream: Option<UpstreamId>,
    /// When the router last opened an upstream to the shard.
    pub(super) opened_at: Option<Mono>,
    /// When the shard lost its last upstream, or was added to the layout.
    pub(super) lost_at: Mono,
    /// Set if a split is creating this shard: when the parent shard began to reject requests. The
    /// backoff between connection attempts restarts from this time.
    pub(super) parent_rejected_at: Option<Mono>,
    pub(super) is_connecting: bool,
    /// The error of the last connection attempt, if that attempt failed.
    pub(super) failure: Option<Error>,
}

pub(super) struct Routes {
    pub(super) env: Env,
    pub(super) root: Rc<dyn RootServices>,
    pub(super) layout: Rc<Layout>,
    /// Incremented whenever the shard layout or a shard's current upstream changes.
    pub(super) version: u64,
    pub(super) routes: Vec<Route>,
    /// The route to the root group. It uses [`ROOT_UPSTREAM`] on the main thread, and a relay on a
    /// front thread.
    pub(super) root_route: Route,
    pub(super) upstreams: Vec<Option<Upstream>>,
    /// The upstreams whose batches have not been sent yet.
    unflushed: Vec<UpstreamId>,
    pub(super) rounds: GroupCommit,
    /// How long a request may wait in the router before it fails.
    pub(super) request_timeout: Duration,
    /// This node's default read consistency. The router sends it explicitly, because a member on
    /// another node may have a different default.
    pub(super) consistency: Consistency,
    /// The node's limit on keys tracked for client-side caching. `None` on a front thread, whose
    /// clients track no keys.
    tracked_keys_max: Option<usize>,
    pub(super) node_wide: NodeState,
    pub(super) buffer_pool: BufferPool,
    /// Wakes the tasks that connect to shards, so that they retry without waiting for their
    /// backoff.
    pub(super) reconnect: watch::Sender<()>,
    /// Wakes the task that sends the request batches. That task runs after all client connections
    /// that are ready, so one batch collects the requests of many clients.
    pub(super) flush_waker: Option<Waker>,
}

/// Returns the index of `shard` in a per-shard list. Such lists omit the root group, so shard 1 has
/// index 0.
#[inline]
pub(super) fn shard_index(shard: ShardId) -> usize {
    usize::from(shard.0).wrapping_sub(1)
}

impl Routes {
    pub(super) fn new(env: &Env, root: Rc<dyn RootServices>, node_wide: NodeState) -> Self {
        Self {
            env: env.clone(),
            request_timeout: root.request_timeout(),
            consistency: root.consistency(),
            root,
            layout: Rc::default(),
            version: 1,
            routes: Vec::new(),
            upstreams: Vec::new(),
            unflushed: Vec::new(),
            rounds: GroupCommit::new(Arc::clone(&node_wide.rounds)),
            tracked_keys_max: None,
            node_wide,
            root_route: Route::default(),
            buffer_pool: BufferPool::default(),
            reconnect: watch::Sender::new(()),
            flush_waker: None,
        }
    }

    /// Returns the IDs of all shards in the shard map, excluding the root group.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (1..=self.layout.map.count()).map(ShardId)
    }

    pub(super) fn route(&mut self, shard: ShardId) -> Option<&mut Route> {
        if shard == ShardId::ROOT {
            Some(&mut self.root_route)
        } else {
            self.routes.get_mut(shard_index(shard))
        }
    }

    #[inline]
    pub(super) fn upstream(&mut self, upstream: UpstreamId) -> Option<&mut Upstream> {
        self.upstreams.get_mut(upstream)?.as_mut()
    }

    /// Returns the upstream that receives new requests for `shard`, or `None` while the router is
    /// not connected to the shard.
    #[inline]
    pub(super) fn upstream_for(&self, shard: ShardId) -> Option<UpstreamId> {
        if shard == ShardId::ROOT {
            self.root_route.upstream
        } else {
            self.routes.get(shard_index(shard))?.upstream
        }
    }

    pub(super) fn current(&self, shard: ShardId) -> Option<&Upstream> {
        self.upstreams.get(self.upstream_for(shard)?)?.as_ref()
    }

    /// Returns the upstream that receives new requests for each connected shard.
    pub(super) fn all_current(&self) -> Vec<UpstreamId> {
        self.routes.iter().filter_map(|route| route.upstream).collect()
    }

    /// Returns whether `part` was rejected on the current routes, and would be rejected again.
    pub(super) fn awaits_change(&self, part: &RequestPart) -> bool {
        part.routes_version == self.version
    }

    /// Returns the upstream for a held part, or `None` if the part must wait for another route.
    pub(super) fn upstream_for_held(&self, part: &RequestPart) -> Option<UpstreamId> {
        if self.awaits_change(part) || part.overtaken_on == Some(part.shard) {
            return None;
        }
        self.upstream_for(part.shard)
    }

    /// Returns an error if a request that has `waited` for `shard` has timed out. If the shard
    /// became unreachable earlier, the timeout counts from that time instead, so that a pipeline
    /// does not wait a full timeout for each command.
    pub(super) fn timeout_error(
        &self,
        shard: ShardId,
        waited: Duration,
        now: Mono,
    ) -> Option<Error> {
        let disconnected =
            self.routes.get(shard_index(shard)).filter(|route| route.upstream.is_none());
        let unreachable_for = disconnected.map_or(Duration::ZERO, |route| now.since(route.lost_at));
        if waited.max(unreachable_for) < self.request_timeout {
            return None;
        }
        let Some(route) = disconnected else { return Some(Error::moved()) };
        let reason = format!("no node serves shard {shard} yet: see `quorate shard list`");
        Some(route.failure.clone().unwrap_or_else(|| Error::not_applied(reason)))
    }

    /// Records that `shard` has rejected a request. If `shard` is being split, the new shard is
    /// probably about to serve, so the router retries connecting to the new shard immediately.
    pub(super) fn on_rejection(&mut self, shard: ShardId, now: Mono) {
        let request_timeout = self.request_timeout;
        let child = self.layout.split_of(shard).map(|split| split.child);
        if let Some(route) = child.and_then(|child| self.route(child))
            && route.parent_rejected_at.is_none_or(|at| now.since(at) > request_timeout)
        {
            route.parent_rejected_at = Some(now);
            self.reconnect.send_replace(());
        }
    }

    /// Appends a command from session `id` to the pending batch of `upstream`.
    #[inline]
    pub(super) fn queue_call(
        &mut self,
        upstream: UpstreamId,
        id: SessionId,
        scope: FullScope,
        call: &Call<'_>,
    ) {
        let &Call { spec, db, args, consistency, idempotency } = call;
        if idempotency.is_some() {
            let idempotency = idempotency.cloned();
            let call = OwnedCall { spec, db, args: args.into(), consistency, idempotency };
            return self.queue_boxed(upstream, id, BoxedRequest::Call(scope, call));
        }
        self.queue(upstream, id, |Batch { bytes, spans, .. }| {
            let first = spans.len();
            let before = bytes.len();
            append(args, bytes, spans);
            let weight = bytes.len() - before + args.len() * size_of::<Span>();
            (Request::Call { scope, spec, db, consistency, spans: first..spans.len() }, weight)
        });
    }

    /// A faster [`Routes::queue_call`] for a saved command that is sent unchanged and has no
    /// idempotency key.
    #[inline]
    pub(super) fn queue_saved(
        &mut self,
        upstream: UpstreamId,
        id: SessionId,
        scope: FullScope,
        command: &Command,
        consistency: Consistency,
    ) {
        assert!(!command.has_idempotency_key(), "only a boxed call carries an idempotency key");
        let &Command { spec, db, .. } = command;
        self.queue(upstream, id, |Batch { bytes, spans, .. }| {
            let first = spans.len();
            let before = bytes.len();
            command.append_to(bytes, spans);
            let spans = first..spans.len();
            let weight = bytes.len() - before + spans.len() * size_of::<Span>();
            (Request::Call { scope, spec, db, consistency, spans }, weight)
        });
    }

    /// Appends a transaction, control message or other boxed request to the pending batch of
    /// `upstream`.
    pub(super) fn queue_boxed(
        &mut self,
        upstream: UpstreamId,
        id: SessionId,
        request: BoxedRequest,
    ) {
        let weight = match &request {
            BoxedRequest::Call(_, call) => weight_of(call.args.as_args()),
            BoxedRequest::Transact(_, transaction) => weight_of_transaction(transaction),
            BoxedRequest::TrackKeys(keys) => weight_of(keys.as_args()),
            BoxedRequest::TrackPrefixes(prefixes) => {
                prefixes.iter().map(|prefix| size_of_val(prefix) + prefix.len()).sum()
            }
            _ => 0,
        };
        self.queue(upstream, id, |_| {
            (Request::Boxed(Box::new(request)), size_of::<BoxedRequest>() + weight)
        });
    }

    #[inline]
    fn queue(
        &mut self,
        index: UpstreamId,
        id: SessionId,
        make: impl FnOnce(&mut Batch) -> (Request, usize),
    ) {
        let Some(Some(upstream)) = self.upstreams.get_mut(index) else { return };
        let is_first = upstream.batch.requests.is_empty();
        let (request, weight) = make(&mut upstream.batch);
        upstream.batch.requests.push((id, request));
        swap_sets(&mut upstream.batch.requests);
        upstream.batch.weight += REQUEST_BYTES + weight;
        if upstream.batch.weight >= BATCH_BYTES {
            upstream.flush();
            self.rounds.on_full_batch();
        } else if is_first {
            self.unflushed.push(index);
        }
        self.rounds.on_request();
        self.schedule_flush();
    }

    #[inline]
    pub(super) fn schedule_flush(&mut self) {
        if let Some(flush_waker) = self.flush_waker.take() {
            flush_waker.wake();
        }
    }

    /// Sends all request batches, unless group commit holds them back for more writes. Wakes `cx`
    /// when that wait times out.
    pub(super) fn flush(&mut self, cx: &mut Context<'_>) {
        let Self { rounds, upstreams, unflushed, .. } = self;
        let mut for_each_unflushed = |act: &mut dyn FnMut(&mut Upstream)| {
            for index in unflushed.drain(..) {
                if let Some(Some(upstream)) = upstreams.get_mut(index) {
                    act(upstream);
                }
            }
        };
        let completed = rounds.flush(self.routes.len(), &*self.env.clock, cx, |gathered| {
            for_each_unflushed(&mut |upstream| upstream.gather(gathered));
        });
        let Some(mut gathered) = completed else { return };
        if gathered.exchanges.is_empty() {
            return for_each_unflushed(&mut Upstream::flush);
        }
        for_each_unflushed(&mut |upstream| upstream.gather(&mut gathered));
        gathered.release();
    }

    pub(super) fn limit_tracking(&mut self, keys_max: usize) {
        self.tracked_keys_max = Some(keys_max);
        self.distribute_tracking_limit();
    }

    /// Divides the node's limit on keys tracked for client-side caching equally among the local
    /// shard members.
    pub(super) fn distribute_tracking_limit(&mut self) {
        let Some(keys_max) = self.tracked_keys_max else { return };
        let mut local = self.all_current();
        local.retain(|upstream| self.upstream(*upstream).is_some_and(|upstream| upstream.is_local));
        let keys_per_member = keys_max.div_ceil(local.len().max(1));
        for upstream in local {
            self.queue_boxed(
                upstream,
                SessionId::default(),
                BoxedRequest::LimitTracking(keys_per_member),
            );
        }
    }

    pub(super) fn report(&self, shard: ShardId) -> MemberReport {
        self.current(shard)
            .map(|upstream| upstream.exchange.lock().report.clone())
            .unwrap_or_default()
    }

    pub(super) fn reports(&self) -> Vec<MemberReport> {
        self.shards().map(|shard| self.report(shard)).collect()
    }
}
