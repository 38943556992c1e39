//! The [`Session`] that a protocol front-end uses for one client. Until the router starts, the
//! session forwards every call directly to the root group.

use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_api::acl::AclVersion;
use quorate_api::audit::Sender;
use quorate_api::command::{Flags, Routing};
use quorate_api::delivery::{Recipient, consumes};
use quorate_api::scope::{FullScope, ScopedSession};
use quorate_api::shards::ShardId;
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_api::{
    Answer, Call, CommandId as Id, Consistency, Error, Reply, Session, Spec, Transaction,
};

use super::blocked::BlockedCommand;
use super::client::Client;
use super::exchange::{Response, SessionId, SessionSettings, WaitState};
use super::part::RequestPart;
use super::routes::Routes;
use super::saved_request::{RequestBody, SavedRequest};
use super::script_cache::{ScriptCache, SharedScripts};
use super::shared::RouterState;
use super::submission::{ClientRequest, RequestParts};
use super::tracker::RoutedTracker;
use super::{index_creation, shared_state};

/// The number of slow commands whose execution times a session remembers. Sessions on an unsharded
/// node have the same limit.
const EXECUTION_TIMES_MAX: usize = 64;

pub(super) struct RoutedSession {
    shared: Rc<RouterState>,
    /// The session on the root group, used directly while the cluster is unsharded. `None` once the
    /// router has taken that session over, and on a front thread.
    direct: Option<Box<dyn ScopedSession>>,
    /// A copy of the outstanding blocking command while the cluster is unsharded, so that the
    /// router can retry the command after the first split. The root group hands other commands
    /// [back](super::adoption).
    blocking: Option<Box<SavedRequest>>,
    /// The number of requests that `direct` has received after the last change of users, functions
    /// or settings. If the first split overtakes that change, the new shard must copy the change.
    /// `usize::MAX` if no such change is outstanding.
    since_shared_change: usize,
    /// The session's ID in the router's client table, allocated on first use.
    id: Option<SessionId>,
    caller: Option<Rc<SessionSettings>>,
    recipient: Option<Arc<dyn Recipient>>,
    /// The response to a request that takes several steps: an `FT.CREATE`, or a change of users,
    /// functions or settings, which all shards must copy.
    delayed_response: Option<Pin<Box<dyn Future<Output = Response>>>>,
    /// The `FT.CREATE` commands that wait for earlier requests, each with the number of responses
    /// that precede its own.
    index_creations: VecDeque<(u64, SavedRequest)>,
    /// The number of routed responses that the front-end has read from this session.
    responses_read: u64,
    /// The response number and the execution time of each recent slow command, newest first.
    execution_times: VecDeque<(u64, Duration)>,
}

impl RoutedSession {
    pub(super) fn open(shared: &Rc<RouterState>) -> Self {
        Self {
            shared: Rc::clone(shared),
            direct: shared.root.as_ref().map(|root| root.open_scoped()),
            blocking: None,
            since_shared_change: usize::MAX,
            id: shared.root.is_none().then(|| shared.table.borrow_mut().open()),
            caller: None,
            recipient: None,
            delayed_response: None,
            index_creations: VecDeque::new(),
            responses_read: 0,
            execution_times: VecDeque::new(),
        }
    }

    /// Calls `act` with this session's entry in the router's client table, and with the routing
    /// table.
    #[inline]
    fn with<T>(&self, act: impl FnOnce(&mut Client, &mut Routes) -> T) -> T {
        let done = self.id.and_then(|id| self.shared.table.borrow_mut().with(id, act));
        done.expect("a session that is routed has a client")
    }

    fn register(&mut self) -> SessionId {
        *self.id.get_or_insert_with(|| self.shared.table.borrow_mut().open())
    }

    #[inline]
    fn pass_to_router(&mut self) {
        if let Some(root) = self.direct.take() {
            self.register();
            let blocking = self.blocking.take().map(|saved| *saved);
            self.with(|client, routes| {
                client.adopt(routes, root, blocking, self.since_shared_change);
            });
        }
    }

    /// Returns the session settings for modification. The settings are copy-on-write, so requests
    /// that were already submitted keep their old settings.
    fn caller(&mut self) -> &mut SessionSettings {
        Rc::make_mut(self.caller.get_or_insert_default())
    }

    #[inline]
    fn save(&mut self, call: &Call<'_>) -> SavedRequest {
        let work = self.shared.table.borrow_mut().routes.buffer_pool.save(call);
        let blocked = call.spec.may_wait(call.args).then(|| {
            let mut blocked =
                BlockedCommand::new(call.spec, call.args, self.shared.env.clock.now());
            blocked.recipient = self.recipient.clone().filter(|_| consumes(call));
            Box::new(blocked)
        });
        SavedRequest {
            work,
            caller: Rc::clone(self.caller.get_or_insert_default()),
            tracked: None,
            blocked,
        }
    }

    #[inline(never)]
    fn submit_slow_path(&mut self, call: Call<'_>) {
        let saved = self.save(&call);
        match &mut self.direct {
            Some(root) if !self.shared.is_routing() => {
                self.since_shared_change = count_request(self.since_shared_change, [call.spec]);
                self.blocking = saved.blocked.is_some().then(|| Box::new(saved));
                root.submit(call);
            }
            _ if call.spec.routing == Routing::NewIndex => self.queue_index_creation(saved),
            _ => self.route(saved, None),
        }
    }

    /// Queues a placeholder response. The creation starts when the front-end reaches that response,
    /// and therefore after all earlier requests. Later requests are not held, so a front-end must
    /// await the response before it submits a request that depends on the index.
    #[cold]
    fn queue_index_creation(&mut self, saved: SavedRequest) {
        self.pass_to_router();
        let earlier_responses = self.responses_read + self.outstanding() as u64;
        self.index_creations.push_back((earlier_responses, saved));
        self.with(|client, _| client.reject(ClientRequest::rejected(Ok(Reply::Nil))));
    }

    #[cold]
    fn start_index_creation(&mut self) {
        let (_, saved) = self.index_creations.pop_front().expect("a placeholder has a creation");
        self.delayed_response = Some(Box::pin(index_creation::start(&self.shared, saved)));
    }

    /// Routes a command with the session settings of another client, and without the additional
    /// steps of an `FT.CREATE`.
    pub(super) fn submit_for(&mut self, caller: &Rc<SessionSettings>, call: Call<'_>) {
        let saved = SavedRequest { caller: Rc::clone(caller), ..self.save(&call) };
        self.route(saved, None);
    }

    /// Submits a command to `group` only, bypassing routing by key. The command's scope is all data
    /// of that group.
    pub(super) fn submit_to(&mut self, group: ShardId, call: Call<'_>) {
        let saved = self.save(&call);
        self.route(saved, Some(group));
    }

    #[inline]
    fn route(&mut self, mut saved: SavedRequest, only: Option<ShardId>) {
        self.pass_to_router();
        let readiness = self.shared.check_ready();
        self.with(|client, routes| {
            saved.tracked = client.tracked.take();
            let parts = match only {
                None => RequestParts::route(&saved.work, routes),
                Some(ShardId::ROOT) => Ok(RequestParts::One(RequestPart::for_root())),
                Some(shard) => Ok(RequestParts::One(RequestPart::for_shard(&routes.layout, shard))),
            };
            // Requests for the root group need no shard map, so they are accepted even while the
            // shard members are still loading their data.
            let is_root_only = |parts: &RequestParts| {
                parts.all().iter().all(|part| part.scope() == Some(FullScope::ROOT))
            };
            match (parts, readiness) {
                (Err(rejection), _) => client.reject(ClientRequest::rejected(Ok(rejection))),
                (Ok(parts), Err(error)) if !is_root_only(&parts) => {
                    client.reject(ClientRequest::rejected(Err(error)));
                }
                (Ok(parts), _) => {
                    update_script_cache(&routes.node_wide.scripts, &saved.work);
                    client.submit(routes, ClientRequest::new(saved, parts));
                }
            }
        });
    }

    #[inline(never)]
    fn poll_slow_path(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        if let Some(root) = &mut self.direct
            && !self.shared.is_routing()
        {
            // A follower can apply the cluster's first split and a later change of users in one
            // event loop iteration. The reply to that change must wait until the new shard has
            // copied it, so yield until another task has started the router.
            if self.since_shared_change < root.outstanding()
                && self.shared.root.as_ref().is_some_and(|root| root.has_shards())
            {
                self.shared.env.tasks.wake_later(cx.waker());
                return Poll::Pending;
            }
            let Poll::Ready(answer) = root.poll_answer(cx) else {
                let blocked = self.blocking.as_mut().and_then(|saved| saved.blocked.as_mut());
                if let Some(blocked) = blocked.filter(|blocked| blocked.waiting == WaitState::No)
                    && root.is_waiting()
                {
                    blocked.waiting = WaitState::MayBeServed;
                    blocked.ids = root.awaited_ids();
                }
                return Poll::Pending;
            };
            if root.outstanding() == 0 {
                self.blocking = None;
                self.since_shared_change = usize::MAX;
            }
            return Poll::Ready(answer);
        }
        self.pass_to_router();
        let Response { answer, execution_time, .. } = loop {
            if let Some(delayed_response) = &mut self.delayed_response {
                let response = ready!(delayed_response.as_mut().poll(cx));
                self.delayed_response = None;
                break response;
            }
            let (response, changes_shared_state) =
                ready!(self.with(|client, routes| client.poll(routes, cx)));
            if self.index_creations.front().is_some_and(|(at, _)| *at == self.responses_read) {
                self.start_index_creation();
                continue;
            }
            if !changes_shared_state || !is_successful_change(&response.answer) {
                break response;
            }
            let propagation = shared_state::propagate(Rc::clone(&self.shared));
            self.delayed_response = Some(Box::pin(async move {
                propagation.await.map_or_else(|error| Err(error).into(), |()| response)
            }));
        };
        self.responses_read += 1;
        if !execution_time.is_zero() {
            self.execution_times.truncate(EXECUTION_TIMES_MAX - 1);
            self.execution_times.push_front((self.responses_read, execution_time));
        }
        Poll::Ready(answer)
    }
}

/// Updates `since`, the number of requests since the last change of users, functions or settings,
/// for a new request with the commands `specs`. Returns 0 if that request is such a change.
#[inline]
fn count_request(since: usize, specs: impl IntoIterator<Item = &'static Spec>) -> usize {
    let is_change = specs.into_iter().any(|spec| spec.routing == Routing::Shared);
    if is_change { 0 } else { since.saturating_add(1) }
}

/// Returns whether a change of users, functions or settings has succeeded. A nil reply means that
/// a concurrent change of the same record came first, so the shards have nothing new to copy.
#[inline]
fn is_successful_change(answer: &Answer) -> bool {
    !matches!(answer, Err(_) | Ok(Reply::Error(_) | Reply::Nil | Reply::NilArray))
}

#[inline]
fn update_script_cache(scripts: &SharedScripts, work: &RequestBody) {
    let update = |call: Call<'_>| match call.spec.id {
        // Also cache the body of SCRIPT LOAD, because inside a transaction that command reaches
        // only one shard.
        Id::Eval | Id::ScriptLoad => scripts.lock().remember(call.args.at(1)),
        Id::ScriptFlush => *scripts.lock() = ScriptCache::default(),
        _ => {}
    };
    match work {
        RequestBody::Command(command) if matches!(command.spec.id, Id::Eval | Id::ScriptFlush) => {
            update(command.as_call());
        }
        RequestBody::Command(_) => {}
        RequestBody::Transaction(transaction) => {
            transaction.calls.iter().for_each(|call| update(call.as_call()));
        }
    }
}

impl Session for RoutedSession {
    fn submit(&mut self, call: Call<'_>) {
        let is_plain = !call.spec.flags.has(Flags::BLOCKING) && self.blocking.is_none();
        match &mut self.direct {
            Some(root) if is_plain && !self.shared.is_routing() => {
                self.since_shared_change = count_request(self.since_shared_change, [call.spec]);
                root.submit(call);
            }
            _ => self.submit_slow_path(call),
        }
    }

    fn transact(&mut self, transaction: Transaction) {
        if let Some(root) = &mut self.direct
            && !self.shared.is_routing()
        {
            self.blocking = None;
            let specs = transaction.calls.iter().map(|call| call.spec);
            self.since_shared_change = count_request(self.since_shared_change, specs);
            return root.transact(transaction);
        }
        let work = RequestBody::Transaction(Box::new(transaction));
        let caller = Rc::clone(self.caller.get_or_insert_default());
        self.route(SavedRequest { work, caller, tracked: None, blocked: None }, None);
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        let is_plain = self.blocking.is_none() && self.since_shared_change == usize::MAX;
        match &mut self.direct {
            Some(root) if is_plain && !self.shared.is_routing() => root.poll_answer(cx),
            _ => self.poll_slow_path(cx),
        }
    }

    fn outstanding(&self) -> usize {
        match &self.direct {
            Some(root) => root.outstanding(),
            None => {
                self.with(|client, _| client.queue.len())
                    + usize::from(self.delayed_response.is_some())
            }
        }
    }

    fn set_consistency(&mut self, consistency: Option<Consistency>) {
        if let Some(root) = &mut self.direct {
            root.set_consistency(consistency);
        }
        self.caller().consistency = consistency;
    }

    fn act_under(&mut self, acl_version: AclVersion) {
        if let Some(root) = &mut self.direct {
            root.act_under(acl_version);
        }
        self.caller().acl_version = Some(acl_version);
    }

    fn act_as(&mut self, sender: Sender) {
        if let Some(root) = &mut self.direct {
            root.act_as(sender.clone());
        }
        self.caller().sender = Some(sender);
    }

    fn seen_index(&self) -> u64 {
        match &self.direct {
            Some(root) => root.seen_index(),
            None => self.with(|client, _| {
                client.sessions.root.as_ref().map_or(0, |root| root.seen_index())
            }),
        }
    }

    fn execution_time(&self, answers_ago: u64) -> Duration {
        if let Some(root) = &self.direct {
            return root.execution_time(answers_ago);
        }
        let wanted = self.responses_read.checked_sub(answers_ago);
        let found = self.execution_times.iter().find(|(number, _)| Some(*number) == wanted);
        found.map_or(Duration::ZERO, |(_, execution_time)| *execution_time)
    }

    fn is_waiting(&self) -> bool {
        match &self.direct {
            Some(root) => root.is_waiting(),
            None => self.with(|client, _| client.is_waiting()),
        }
    }

    fn may_be_served(&self) -> bool {
        match &self.direct {
            Some(root) => root.may_be_served(),
            None => self.with(|client, _| client.may_be_served()),
        }
    }

    fn is_for_worker(&self) -> bool {
        self.direct.as_ref().is_some_and(|root| root.is_for_worker())
    }

    fn resume(&mut self) {
        self.pass_to_router();
        self.with(|client, _| client.sessions.assume_lag());
    }

    fn set_recipient(&mut self, recipient: Arc<dyn Recipient>) {
        if let Some(root) = &mut self.direct {
            root.set_recipient(Arc::clone(&recipient));
        }
        self.recipient = Some(recipient);
    }

    fn withdraw(&mut self) {
        match &mut self.direct {
            Some(root) => root.withdraw(),
            None => self.with(|client, routes| client.sessions.withdraw(routes)),
        }
    }

    fn discard(&mut self) {
        match &mut self.direct {
            Some(root) => root.discard(),
            None => self.with(|client, routes| client.sessions.discard(routes)),
        }
    }

    fn cut_short(&mut self) {
        let Some(root) = &mut self.direct else { return self.with(Client::cut_short) };
        if let Some(saved) = &mut self.blocking
            && let Some(blocked) = &mut saved.blocked
        {
            blocked.is_cancelled = true;
        }
        root.cut_short();
    }

    fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        let id = self.register();
        let weak = Rc::downgrade(&queue);
        let root = match &mut self.direct {
            Some(root) => root.track(queue),
            None => self.with(|client, _| {
                client.sessions.root.as_mut().ok_or_else(Error::loading)?.track(queue)
            }),
        };
        Ok(Box::new(RoutedTracker::begin(&self.shared, id, weak, root?)?))
    }
}

impl Drop for RoutedSession {
    fn drop(&mut self) {
        // The client table can already be borrowed here only while a panic is unwinding.
        if let Some(id) = self.id
            && let Ok(mut table) = self.shared.table.try_borrow_mut()
        {
            table.disconnect(id);
        }
    }
}
