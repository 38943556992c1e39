//! A client's session, as its front-end sees it. Until the router starts, it only passes each call
//! to a session of the root.

use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_api::acl::AclVersion;
use quorate_api::audit::Sender;
use quorate_api::command::Flags;
use quorate_api::scope::{Scope, ScopedSession};
use quorate_api::shards::ShardId;
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_api::{Answer, Call, CommandId as Id, Consistency, Error, Reply, Session, Transaction};

use super::blocked::Blocked;
use super::client::Client;
use super::exchange::{Answered, Caller, SessionId, Waiting};
use super::routes::Routes;
use super::saved_request::{SavedRequest, Work};
use super::script_cache::ScriptCache;
use super::shared::Shared;
use super::shared_state;
use super::submission::{Part, PartScope, Parts, Submission};
use super::tracker::RoutedTracker;

/// A session keeps the times of so many long commands, as one of a node does.
const TIMES_MAX: usize = 64;

pub(super) struct RoutedSession {
    shared: Rc<Shared>,
    /// The root's session, until the router takes it over.
    direct: Option<Box<dyn ScopedSession>>,
    /// Its last submission there, while that may be blocked. Others are answered long before a
    /// split that is not yet planned.
    blocking: Option<Box<SavedRequest>>,
    /// Its place in the router's table, once it needs one.
    id: Option<SessionId>,
    caller: Option<Rc<Caller>>,
    /// The next answer, to a change that the shards are copying.
    copying: Option<Pin<Box<dyn Future<Output = Answered>>>>,
    /// How many answers were taken.
    taken: u64,
    /// The latest long commands: the count of answers with theirs, and their time.
    times: VecDeque<(u64, Duration)>,
}

impl RoutedSession {
    pub(super) fn open(shared: &Rc<Shared>) -> Self {
        let (blocking, id, caller, copying, taken, times) = Default::default();
        let (direct, shared) = (Some(shared.root.open_scoped()), Rc::clone(shared));
        Self { shared, direct, blocking, id, caller, copying, taken, times }
    }

    /// Calls `act` with what the router has of this session.
    #[inline]
    fn with<T>(&self, act: impl FnOnce(&mut Client, &mut Routes) -> T) -> T {
        let done = self.id.and_then(|id| self.shared.table.borrow_mut().with(id, act));
        done.expect("a session that is routed has a client")
    }

    fn enter(&mut self) -> SessionId {
        *self.id.get_or_insert_with(|| self.shared.table.borrow_mut().open())
    }

    #[inline]
    fn pass_to_router(&mut self) {
        if let Some(root) = self.direct.take() {
            self.enter();
            let blocking = self.blocking.take().map(|saved| *saved);
            self.with(|client, _| client.adopt(root, blocking));
        }
    }

    /// For changing what later submissions are sent with.
    fn caller(&mut self) -> &mut Caller {
        Rc::make_mut(self.caller.get_or_insert_default())
    }

    #[inline]
    fn keep(&mut self, call: &Call<'_>) -> SavedRequest {
        let work = self.shared.table.borrow_mut().routes.spare.keep(call);
        let blocked = || Box::new(Blocked::new(call.spec, call.args, self.shared.env.clock.now()));
        let blocked = call.spec.may_wait(call.args).then(blocked);
        SavedRequest {
            work,
            caller: Rc::clone(self.caller.get_or_insert_default()),
            tracked: None,
            blocked,
        }
    }

    #[inline(never)]
    fn submit_slowly(&mut self, call: Call<'_>) {
        let saved = self.keep(&call);
        match &mut self.direct {
            Some(root) if !self.shared.is_routing() => {
                self.blocking = saved.blocked.is_some().then(|| Box::new(saved));
                root.submit(call);
            }
            _ => self.route(saved, None),
        }
    }

    /// Submits a command for all that `group` has, and for no other group.
    pub(super) fn submit_to(&mut self, group: ShardId, call: Call<'_>) {
        let saved = self.keep(&call);
        self.route(saved, Some(group));
    }

    #[inline]
    fn route(&mut self, mut saved: SavedRequest, only: Option<ShardId>) {
        self.pass_to_router();
        let readiness = self.shared.check();
        self.with(|client, routes| {
            saved.tracked = client.tracked.take();
            let parts = match only {
                None => Parts::of(&saved.work, &routes.layout, &*routes.env.rng),
                Some(ShardId::ROOT) => {
                    Ok(Parts::One(Part::new(ShardId::ROOT, PartScope::One(Scope::Root))))
                }
                Some(shard) => {
                    Ok(Parts::One(Part::new(shard, PartScope::Whole(Rc::clone(&routes.layout)))))
                }
            };
            // The root needs no map, and serves while the members load their data.
            let is_of_root =
                |parts: &Parts| parts.all().iter().all(|it| it.scope() == Some(Scope::Root));
            match (parts, readiness) {
                (Err(refusal), _) => client.refuse(Submission::refused(Ok(refusal))),
                (Ok(parts), Err(error)) if !is_of_root(&parts) => {
                    client.refuse(Submission::refused(Err(error)));
                }
                (Ok(parts), _) => {
                    note_scripts(&mut routes.scripts, &saved.work);
                    client.submit(routes, Submission::new(saved, parts));
                }
            }
        });
    }

    #[inline(never)]
    fn poll_slowly(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        if let Some(root) = self.direct.as_mut().filter(|_| !self.shared.is_routing()) {
            let Poll::Ready(answer) = root.poll_answer(cx) else {
                let blocked = self.blocking.as_mut().and_then(|saved| saved.blocked.as_mut());
                if let Some(blocked) = blocked.filter(|it| it.waiting == Waiting::No)
                    && root.is_waiting()
                {
                    (blocked.waiting, blocked.ids) = (Waiting::MayBeServed, root.awaited_ids());
                }
                return Poll::Pending;
            };
            self.blocking.take_if(|_| root.outstanding() == 0);
            return Poll::Ready(answer);
        }
        self.pass_to_router();
        let Answered { answer, took, .. } = loop {
            if let Some(copying) = &mut self.copying {
                let answered = ready!(copying.as_mut().poll(cx));
                self.copying = None;
                break answered;
            }
            let (answered, is_change) = ready!(self.with(|client, routes| client.poll(routes, cx)));
            // Nil says that somebody else has changed the same first.
            if !is_change
                || matches!(
                    answered.answer,
                    Err(_) | Ok(Reply::Error(_) | Reply::Nil | Reply::NilArray)
                )
            {
                break answered;
            }
            let spreading = shared_state::spread(Rc::clone(&self.shared));
            self.copying = Some(Box::pin(async move {
                spreading.await.map_or_else(|error| Err(error).into(), |()| answered)
            }));
        };
        self.taken += 1;
        if !took.is_zero() {
            self.times.truncate(TIMES_MAX - 1);
            self.times.push_front((self.taken, took));
        }
        Poll::Ready(answer)
    }
}

#[inline]
fn note_scripts(scripts: &mut ScriptCache, work: &Work) {
    let mut note = |call: Call<'_>| match call.spec.id {
        Id::Eval => scripts.remember(call.args.at(1)),
        Id::ScriptFlush => *scripts = ScriptCache::default(),
        _ => {}
    };
    match work {
        Work::Command(command) => note(command.as_call()),
        Work::Transaction(transaction) => {
            transaction.calls.iter().for_each(|it| note(it.as_call()));
        }
    }
}

impl Session for RoutedSession {
    fn submit(&mut self, call: Call<'_>) {
        let is_plain = !call.spec.flags.has(Flags::BLOCKING) && self.blocking.is_none();
        match &mut self.direct {
            Some(root) if is_plain && !self.shared.is_routing() => root.submit(call),
            _ => self.submit_slowly(call),
        }
    }

    fn transact(&mut self, transaction: Transaction) {
        if let Some(root) = self.direct.as_mut().filter(|_| !self.shared.is_routing()) {
            self.blocking = None;
            return root.transact(transaction);
        }
        let (work, caller) = (
            Work::Transaction(Box::new(transaction)),
            Rc::clone(self.caller.get_or_insert_default()),
        );
        self.route(SavedRequest { work, caller, tracked: None, blocked: None }, None);
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        match &mut self.direct {
            Some(root) if self.blocking.is_none() && !self.shared.is_routing() => {
                root.poll_answer(cx)
            }
            _ => self.poll_slowly(cx),
        }
    }

    fn outstanding(&self) -> usize {
        match &self.direct {
            Some(root) => root.outstanding(),
            None => self.with(|client, _| client.queue.len()) + usize::from(self.copying.is_some()),
        }
    }

    fn set_consistency(&mut self, consistency: Option<Consistency>) {
        self.direct.iter_mut().for_each(|root| root.set_consistency(consistency));
        self.caller().consistency = consistency;
    }

    fn act_under(&mut self, acl_version: AclVersion) {
        self.direct.iter_mut().for_each(|root| root.act_under(acl_version));
        self.caller().acl_version = Some(acl_version);
    }

    fn act_as(&mut self, sender: Sender) {
        self.direct.iter_mut().for_each(|root| root.act_as(sender.clone()));
        self.caller().sender = Some(sender);
    }

    fn seen_index(&self) -> u64 {
        match &self.direct {
            Some(root) => root.seen_index(),
            None => {
                self.with(|it, _| it.sessions.root.as_ref().map_or(0, |root| root.seen_index()))
            }
        }
    }

    fn execution_time(&self, answers_ago: u64) -> Duration {
        if let Some(root) = &self.direct {
            return root.execution_time(answers_ago);
        }
        let taken = self.taken.checked_sub(answers_ago);
        let found = self.times.iter().find(|(of, _)| Some(*of) == taken);
        found.map_or(Duration::ZERO, |(_, took)| *took)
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

    fn cut_short(&mut self) {
        let Some(root) = &mut self.direct else { return self.with(Client::cut_short) };
        self.blocking
            .iter_mut()
            .flat_map(|saved| &mut saved.blocked)
            .for_each(|it| it.is_cut = true);
        root.cut_short();
    }

    fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        let (id, weak) = (self.enter(), Rc::downgrade(&queue));
        let root = match &mut self.direct {
            Some(root) => root.track(queue),
            None => self
                .with(|it, _| it.sessions.root.as_mut().ok_or_else(Error::loading)?.track(queue)),
        };
        Ok(Box::new(RoutedTracker::begin(&self.shared, id, weak, root?)?))
    }
}

impl Drop for RoutedSession {
    fn drop(&mut self) {
        // The links are borrowed here only during a panic.
        if let Some(id) = self.id
            && let Ok(mut table) = self.shared.table.try_borrow_mut()
        {
            table.leave(id);
        }
    }
}
