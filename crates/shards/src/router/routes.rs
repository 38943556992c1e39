//! The ways to the shards, and which of them a request takes. A way gathers requests into batches.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Duration;

use quorate_api::scope::Scope;
use quorate_api::shards::ShardId;
use quorate_api::{Call, Consistency, Error, OwnedCall, Span};
use quorate_env::{Env, Mono};
use tokio::sync::watch;

use super::client_table::{BATCH_BYTES, QUEUED_BYTES_SHARED};
use super::exchange::{
    Batch, BoxedRequest, Exchange, Request, SessionId, weight_of, weight_of_transaction,
};
use super::group::{Group, Report};
use super::layout::Layout;
use super::planted::swap_sets;
use super::saved_request::{BufferPool, append};
use super::script_cache::ScriptCache;
use super::submission::{Part, PartScope};

/// The memory of a request besides its arguments.
const REQUEST_BYTES: usize = size_of::<(SessionId, Request)>();

/// The place of a way among all. It is used again when no session refers to it.
pub(super) type UpstreamId = usize;
/// Stands for a client's session on the root.
pub(super) const ROOT_UPSTREAM: UpstreamId = usize::MAX;

/// An exchange with one member of a shard.
pub(super) struct Upstream {
    pub(super) shard: ShardId,
    pub(super) exchange: Arc<Exchange>,
    /// The requests of this turn.
    pub(super) batch: Batch,
    pub(super) is_local: bool,
    /// The requests whose answers a session waits for.
    pub(super) unanswered: usize,
}

impl Upstream {
    /// The weight of all requests that are not answered.
    #[inline]
    fn queued_bytes(&self) -> usize {
        let Exchange { queued_bytes, unanswered_bytes, .. } = &*self.exchange;
        let sent = queued_bytes.load(Ordering::Relaxed) + unanswered_bytes.load(Ordering::Relaxed);
        self.batch.weight + sent
    }

    fn send(&mut self) {
        if self.batch.requests.is_empty() {
            return;
        }
        self.exchange.queued_bytes.fetch_add(self.batch.weight, Ordering::Relaxed);
        self.exchange.change(|state| {
            let spare = state.spare.pop().unwrap_or_default();
            state.batches.push_back(std::mem::replace(&mut self.batch, spare));
            state.relay.take()
        });
    }

    /// Has the task look at it that takes its events.
    pub(super) fn wake(&self) {
        self.exchange.change(|state| state.router.take());
    }
}

/// How one shard is reached.
#[derive(Default)]
pub(super) struct Route {
    /// The way for new requests. Other ways to the shard are closed when they owe no answer.
    pub(super) upstream: Option<UpstreamId>,
    /// When it got its last way.
    pub(super) opened_at: Option<Mono>,
    /// Since when it needs one.
    pub(super) lost_at: Mono,
    /// For the child of a split: when its parent began to refuse.
    pub(super) urged_at: Option<Mono>,
    pub(super) is_connecting: bool,
    /// Why the last attempt to connect has failed.
    pub(super) failure: Option<Error>,
}

pub(super) struct Routes {
    pub(super) env: Env,
    pub(super) root: Rc<dyn Group>,
    pub(super) layout: Rc<Layout>,
    /// Grows whenever the layout or the way to a shard changes.
    pub(super) version: u64,
    pub(super) routes: Vec<Route>,
    pub(super) upstreams: Vec<Option<Upstream>>,
    /// The ways that have got requests in this turn.
    filled: Vec<UpstreamId>,
    /// At least the weight of what all ways have not answered.
    queued_bytes_max: usize,
    /// The weight of the requests that sessions hold.
    pub(super) held_bytes: usize,
    /// How long they hold one.
    pub(super) patience: Duration,
    /// This machine's default. That of a member elsewhere may differ.
    pub(super) consistency: Consistency,
    tracked_keys_max: usize,
    pub(super) scripts: ScriptCache,
    pub(super) spare: BufferPool,
    /// Tells the tasks that look for ways that one is needed now.
    pub(super) need: watch::Sender<()>,
    /// The task that sends the batches. It runs after all connections that are ready.
    pub(super) sender: Option<Waker>,
}

/// The place of a shard in lists that leave the root out.
#[inline]
pub(super) fn place(shard: ShardId) -> usize {
    usize::from(shard.0).wrapping_sub(1)
}

impl Routes {
    pub(super) fn new(env: &Env, root: Rc<dyn Group>) -> Self {
        Self {
            env: env.clone(),
            patience: root.patience(),
            consistency: root.consistency(),
            root,
            layout: Rc::default(),
            version: 1,
            routes: Vec::new(),
            upstreams: Vec::new(),
            filled: Vec::new(),
            queued_bytes_max: 0,
            held_bytes: 0,
            tracked_keys_max: 0,
            scripts: ScriptCache::default(),
            spare: BufferPool::default(),
            need: watch::Sender::new(()),
            sender: None,
        }
    }

    /// The shards of the map.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (1..=self.layout.map.count()).map(ShardId)
    }

    pub(super) fn route(&mut self, shard: ShardId) -> Option<&mut Route> {
        self.routes.get_mut(place(shard))
    }

    #[inline]
    pub(super) fn upstream(&mut self, upstream: UpstreamId) -> Option<&mut Upstream> {
        self.upstreams.get_mut(upstream)?.as_mut()
    }

    /// The way that new requests for a group take.
    #[inline]
    pub(super) fn upstream_for(&self, shard: ShardId) -> Option<UpstreamId> {
        if shard == ShardId::ROOT {
            Some(ROOT_UPSTREAM)
        } else {
            self.routes.get(place(shard))?.upstream
        }
    }

    pub(super) fn current(&self, shard: ShardId) -> Option<&Upstream> {
        self.upstreams.get(self.upstream_for(shard)?)?.as_ref()
    }

    /// The ways that new requests take.
    pub(super) fn all_current(&self) -> Vec<UpstreamId> {
        self.routes.iter().filter_map(|route| route.upstream).collect()
    }

    /// True if later requests on the data of `part`, which is on `upstream`, may follow it now: they
    /// take the same way, and if it is refused, so are they.
    #[inline]
    pub(super) fn may_follow(&self, part: &Part, upstream: UpstreamId) -> bool {
        self.upstream_for(part.shard) == Some(upstream)
            && part.fits(&self.layout)
            && !(matches!(part.target, PartScope::Whole(_))
                && self.layout.child_of(part.shard).is_some())
    }

    /// Checks that more may be queued for `shard`, or with `is_held` be held for it.
    #[inline]
    pub(super) fn admit(&mut self, shard: ShardId, is_held: bool) -> Result<(), Error> {
        let has_space = |it: &Self| it.queued_bytes_max + it.held_bytes < QUEUED_BYTES_SHARED;
        if has_space(self) {
            return Ok(());
        }
        let own = self.current(shard).map_or(0, Upstream::queued_bytes);
        if !(is_held && self.held_bytes >= QUEUED_BYTES_SHARED) {
            if own.saturating_mul(self.routes.len()) < QUEUED_BYTES_SHARED {
                return Ok(());
            }
            self.queued_bytes_max =
                self.upstreams.iter().flatten().map(Upstream::queued_bytes).sum();
            if has_space(self) {
                return Ok(());
            }
        }
        let reason =
            format!("too many commands wait for {}; retry later, with fewer", shard.name());
        Err(Error::Overloaded { reason: reason.into() })
    }

    /// The error for a request that `shard` has not taken since `since`, once it has waited enough.
    /// If the shard has been out of reach for that long, a pipeline must not wait once per command.
    pub(super) fn timeout_error(&self, shard: ShardId, since: Mono, now: Mono) -> Option<Error> {
        let lost = self.routes.get(place(shard)).filter(|route| route.upstream.is_none());
        if now.since(lost.map_or(since, |route| route.lost_at.min(since))) < self.patience {
            return None;
        }
        let Some(route) = lost else { return Some(Error::moved()) };
        let silence = format!("no machine serves shard {shard} yet: see `quorate shard list`");
        Some(route.failure.clone().unwrap_or_else(|| Error::not_applied(silence)))
    }

    /// `shard` has refused a request. If it is being split, its child is about to serve.
    pub(super) fn refused_by(&mut self, shard: ShardId, now: Mono) {
        let patience = self.patience;
        if let Some(route) = self.layout.child_of(shard).and_then(|child| self.route(child))
            && route.urged_at.is_none_or(|at| now.since(at) > patience)
        {
            route.urged_at = Some(now);
            self.need.send_replace(());
        }
    }

    /// Queues a command.
    #[inline]
    pub(super) fn call(
        &mut self,
        upstream: UpstreamId,
        id: SessionId,
        scope: Scope,
        call: &Call<'_>,
    ) {
        let &Call { spec, db, args, consistency, idempotency } = call;
        if idempotency.is_some() {
            let idempotency = idempotency.cloned();
            let call = OwnedCall { spec, db, args: args.into(), consistency, idempotency };
            return self.tell(upstream, id, BoxedRequest::Call(scope, call));
        }
        self.queue(upstream, id, |Batch { bytes, spans, .. }| {
            let (first, before) = (spans.len(), bytes.len());
            append(args, bytes, spans);
            let weight = bytes.len() - before + args.len() * size_of::<Span>();
            (Request::Call { scope, spec, db, consistency, spans: first..spans.len() }, weight)
        });
    }

    /// Queues any other request.
    pub(super) fn tell(&mut self, upstream: UpstreamId, id: SessionId, other: BoxedRequest) {
        let weight = match &other {
            BoxedRequest::Call(_, call) => weight_of(call.args.as_args()),
            BoxedRequest::Transact(_, transaction) => weight_of_transaction(transaction),
            BoxedRequest::TrackKeys(keys) => weight_of(keys.as_args()),
            BoxedRequest::TrackPrefixes(all) => {
                all.iter().map(|it| size_of_val(it) + it.len()).sum()
            }
            _ => 0,
        };
        self.queue(upstream, id, |_| {
            (Request::BoxedRequest(Box::new(other)), size_of::<BoxedRequest>() + weight)
        });
    }

    #[inline]
    fn queue(
        &mut self,
        at: UpstreamId,
        id: SessionId,
        make: impl FnOnce(&mut Batch) -> (Request, usize),
    ) {
        let Some(Some(upstream)) = self.upstreams.get_mut(at) else { return };
        let is_first = upstream.batch.requests.is_empty();
        let (request, weight) = make(&mut upstream.batch);
        upstream.batch.requests.push((id, request));
        swap_sets(&mut upstream.batch.requests);
        upstream.batch.weight += REQUEST_BYTES + weight;
        self.queued_bytes_max =
            (self.queued_bytes_max + REQUEST_BYTES + weight).min(usize::MAX / 2);
        if upstream.batch.weight >= BATCH_BYTES {
            upstream.send();
        } else if is_first {
            self.filled.push(at);
            self.wake_sender();
        }
    }

    #[inline]
    pub(super) fn wake_sender(&mut self) {
        if let Some(sender) = self.sender.take() {
            sender.wake();
        }
    }

    /// Sends the batches of this turn.
    pub(super) fn send(&mut self) {
        for at in self.filled.drain(..) {
            self.upstreams.get_mut(at).into_iter().flatten().for_each(Upstream::send);
        }
    }

    pub(super) fn limit_tracking(&mut self, keys_max: usize) {
        self.tracked_keys_max = keys_max;
        self.share_tracking();
    }

    /// Gives each member of this machine an equal part of the keys that it may track.
    pub(super) fn share_tracking(&mut self) {
        let mut local = self.all_current();
        local.retain(|upstream| self.upstream(*upstream).is_some_and(|upstream| upstream.is_local));
        let part = self.tracked_keys_max.div_ceil(local.len().max(1));
        for upstream in local {
            self.tell(upstream, SessionId::default(), BoxedRequest::LimitTracking(part));
        }
    }

    pub(super) fn report(&self, shard: ShardId) -> Report {
        self.current(shard)
            .map(|upstream| upstream.exchange.lock().report.clone())
            .unwrap_or_default()
    }

    pub(super) fn reports(&self) -> Vec<Report> {
        self.shards().map(|shard| self.report(shard)).collect()
    }
}
