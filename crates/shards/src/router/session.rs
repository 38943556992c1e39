//! A client's session on the router: it sends each submission to its group at once, and hands out
//! the answers in the order of submission.
//!
//! Nothing waits here for another group. So commands of one slot keep their order, since they share
//! a session of its member, and those of different shards run at the same time.

use std::collections::{BTreeSet, VecDeque};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use quorate_api::acl::AclVersion;
use quorate_api::audit::Sender;
use quorate_api::command::{self, Family};
use quorate_api::scope::{Need, Scope, changes_shared, several_slots};
use quorate_api::shards::ShardId;
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_api::{
    Answer, Args, Call, CommandId as Id, Consistency, Error, OwnedArgs, Reply, Session, Spec,
    Transaction,
};
use quorate_node::planted::{self, Planted};

use super::bodies::{Bodies, Sha};
use super::copies;
use super::exchange::{Answered, Other, Waiting};
use super::gathering::{self, Gathering};
use super::layout::Target;
use super::planted::misroute;
use super::sessions::Sessions;
use super::shared::Shared;

/// A session keeps the times of so many long commands, as one of a node does.
const TIMES_MAX: usize = 64;

/// Where the answer to a submission comes from.
enum Owed {
    /// It is the next one of this group.
    By(ShardId),
    Otherwise(Box<Otherwise>),
}

enum Otherwise {
    /// It was refused here.
    Known(Answer),
    Gathering(Gathering),
    /// The next one of this group, to a request that has brought it these scripts.
    Loading(ShardId, Vec<Sha>),
    /// The next one of the root, to a change that the shards must copy.
    Change,
    /// They copy it.
    Copying(Pin<Box<dyn Future<Output = Answered>>>),
}

impl From<Otherwise> for Owed {
    fn from(otherwise: Otherwise) -> Self {
        Self::Otherwise(Box::new(otherwise))
    }
}

impl From<Reply> for Otherwise {
    fn from(refusal: Reply) -> Self {
        Self::Known(Ok(refusal))
    }
}

impl From<Error> for Otherwise {
    fn from(failure: Error) -> Self {
        Self::Known(Err(failure))
    }
}

pub(super) struct RoutedSession {
    sessions: Sessions,
    owed: VecDeque<Owed>,
    /// The group of the last submission. If a command is blocked, it is that one.
    last: ShardId,
    /// The scripts that its requests under way bring to groups. Later ones need not bring them.
    loading: BTreeSet<(ShardId, Sha)>,
    /// It has had a tracker.
    tracks: bool,
    /// The keys that the submission under way reads for a cache.
    tracked: Option<OwnedArgs>,
    /// How many answers were taken.
    taken: u64,
    /// The latest long commands: the count of answers with theirs, and their time.
    times: VecDeque<(u64, Duration)>,
    /// Waits for an answer while nothing is submitted.
    idle: Option<Waker>,
}

impl RoutedSession {
    pub(super) fn open(shared: &Rc<Shared>) -> Self {
        Self {
            sessions: Sessions::open(shared),
            owed: VecDeque::new(),
            last: ShardId::ROOT,
            loading: BTreeSet::new(),
            tracks: false,
            tracked: None,
            taken: 0,
            times: VecDeque::new(),
            idle: None,
        }
    }

    /// Takes in a submission, which `route` sends on or refuses.
    #[inline]
    fn take_in(&mut self, route: impl FnOnce(&mut Self) -> Result<Owed, Otherwise>) {
        if self.tracks {
            self.tracked = self.sessions.take_tracked();
        }
        let owed = route(self).unwrap_or_else(Owed::from);
        self.owed.push_back(owed);
        if let Some(waker) = self.idle.take() {
            waker.wake();
        }
    }

    /// Finds the group of `scope`, and makes it ready for a request, which must follow.
    #[inline]
    fn enter(&mut self, scope: Scope) -> Result<Target, Error> {
        let shared = &self.sessions.shared;
        // The root needs no map, and serves while the members load their data.
        let shard =
            if scope == Scope::Root { ShardId::ROOT } else { shared.layout()?.shard_of(scope) };
        let shard = misroute(shared, shard);
        shared.links.borrow().admit(shard)?;
        if let Some(keys) = self.tracked.take() {
            self.sessions.track_keys(&keys, |_| shard);
        }
        self.last = shard;
        Ok((shard, scope))
    }

    #[inline]
    fn route(&mut self, call: Call<'_>) -> Result<Owed, Otherwise> {
        let scope = match Need::of(call.db, call.spec, call.args)? {
            Need::One(scope) => scope,
            Need::Nothing => Scope::Root,
            need @ (Need::SeveralSlots | Need::AllShards) => return self.divide(need, call),
        };
        let target @ (shard, _) = self.enter(scope)?;
        let mut loaded = Vec::new();
        match self.with_body(shard, call.spec, call.args, &mut loaded) {
            Some((spec, args)) => {
                self.sessions.submit(target, Call { spec, args: args.as_args(), ..call });
            }
            None => self.sessions.submit(target, call),
        }
        Ok(owed(shard, loaded, shard == ShardId::ROOT && changes_shared(call.spec.id)))
    }

    fn route_transaction(&mut self, mut transaction: Transaction) -> Result<Owed, Otherwise> {
        let scope = Scope::of_transaction(&transaction)?;
        // Only a block of an import has several slots.
        if let Scope::Slots { first, last } = scope
            && first != last
        {
            let layout = self.sessions.shared.layout()?;
            if layout.stretch_of(first) != layout.stretch_of(last) {
                return Err(several_slots().into());
            }
        }
        let target @ (shard, _) = self.enter(scope)?;
        let (mut loaded, mut is_change) = (Vec::new(), false);
        for call in &mut transaction.calls {
            is_change |= changes_shared(call.spec.id);
            if let Some(eval) = self.with_body(shard, call.spec, call.args.as_args(), &mut loaded) {
                (call.spec, call.args) = eval;
            }
        }
        if is_change {
            loaded.drain(..).for_each(|sha| _ = self.loading.remove(&(shard, sha)));
        }
        self.sessions.transact(target, transaction);
        Ok(owed(shard, loaded, is_change))
    }

    /// The EVAL that takes the place of an EVALSHA, if `shard` may lack its script. A script that
    /// the group will keep is added to `loaded`.
    #[inline]
    fn with_body(
        &mut self,
        shard: ShardId,
        spec: &Spec,
        args: Args<'_>,
        loaded: &mut Vec<Sha>,
    ) -> Option<(&'static Spec, OwnedArgs)> {
        if spec.family != Family::Scripting {
            return None;
        }
        let bodies = &mut *self.sessions.shared.bodies.borrow_mut();
        let eval = command::spec(match spec.id {
            Id::Evalsha => Id::Eval,
            Id::EvalshaRo => Id::EvalRo,
            Id::Eval => {
                bodies.remember(args.at(1));
                return None;
            }
            _ => return None,
        });
        let (sha, body) = bodies.lacking(shard, args.at(1))?;
        if self.loading.contains(&(shard, sha)) {
            return None;
        }
        if eval.is_write() {
            self.loading.insert((shard, sha));
            loaded.push(sha);
        }
        let words = [eval.name.as_bytes(), &body].into_iter().chain(args.iter_from(2));
        Some((eval, OwnedArgs::new(words)))
    }

    /// Sends a command to several groups, or to none.
    #[inline(never)]
    fn divide(&mut self, need: Need, call: Call<'_>) -> Result<Owed, Otherwise> {
        let shared = Rc::clone(&self.sessions.shared);
        let layout = shared.layout()?;
        let (parts, merge) = match need {
            Need::SeveralSlots => gathering::by_keys(layout, &call)?,
            _ => gathering::by_shards(layout, &call, &*shared.env.rng),
        };
        parts.iter().try_for_each(|part| shared.links.borrow().admit(part.target.0))?;
        if let Some(keys) = self.tracked.take() {
            self.sessions.track_keys(&keys, |key| layout.shard_of(Scope::of_key(call.db, key)));
        }
        if call.spec.id == Id::ScriptFlush {
            shared.bodies.replace(Bodies::default());
        }
        for part in &parts {
            let args = part.args.as_ref().map_or(call.args, OwnedArgs::as_args);
            self.sessions.submit(part.target, Call { spec: part.spec, args, ..call });
        }
        Ok(Otherwise::Gathering(Gathering::new(&parts, merge, call.spec.is_write())).into())
    }

    #[inline(never)]
    fn poll_otherwise(&mut self, cx: &mut Context<'_>) -> Poll<Answered> {
        let Some(Owed::Otherwise(next)) = self.owed.front_mut() else { return Poll::Pending };
        match &mut **next {
            Otherwise::Known(answer) => Poll::Ready(answer.clone().into()),
            Otherwise::Gathering(gathering) => gathering.poll(&mut self.sessions, cx),
            Otherwise::Copying(copying) => copying.as_mut().poll(cx),
            Otherwise::Loading(shard, loaded) => {
                let answered = ready!(self.sessions.poll_answer(*shard, cx));
                let has_run = answered.answer.as_ref().is_ok_and(has_certainly_run);
                for sha in loaded {
                    self.loading.remove(&(*shard, *sha));
                    if has_run {
                        self.sessions.shared.bodies.borrow_mut().kept_by(*shard, sha);
                    }
                }
                Poll::Ready(answered)
            }
            Otherwise::Change => {
                let answered = ready!(self.sessions.poll_answer(ShardId::ROOT, cx));
                // Nil says that somebody else has changed the same first.
                if matches!(
                    answered.answer,
                    Err(_) | Ok(Reply::Error(_) | Reply::Nil | Reply::NilArray)
                ) {
                    return Poll::Ready(answered);
                }
                let spreading = copies::spread(Rc::clone(&self.sessions.shared));
                **next = Otherwise::Copying(Box::pin(async move {
                    spreading.await.map_or_else(|error| Err(error).into(), |()| answered)
                }));
                self.poll_otherwise(cx)
            }
        }
    }

    /// The answer to the second submission. Only a planted bug asks.
    fn overtake(&mut self, cx: &mut Context<'_>) -> Option<Answer> {
        let (&Owed::By(_), &Owed::By(second)) = (self.owed.front()?, self.owed.get(1)?) else {
            return None;
        };
        let Poll::Ready(answered) = self.sessions.poll_answer(second, cx) else { return None };
        self.owed.remove(1);
        Some(answered.answer)
    }

    fn waiting(&self) -> Waiting {
        let mut links = self.sessions.shared.links.borrow_mut();
        links.inbox(self.sessions.id).map_or(Waiting::No, |inbox| inbox.waiting)
    }
}

#[inline]
fn owed(shard: ShardId, loaded: Vec<Sha>, is_change: bool) -> Owed {
    match (is_change, loaded.is_empty()) {
        (true, _) => Otherwise::Change.into(),
        (false, true) => Owed::By(shard),
        (false, false) => Otherwise::Loading(shard, loaded).into(),
    }
}

/// False for a reply that may mean that a script, or its transaction, was not executed.
fn has_certainly_run(reply: &Reply) -> bool {
    match reply {
        Reply::Array(replies) => !replies.iter().any(Reply::is_error),
        reply => !matches!(reply, Reply::Error(_) | Reply::NilArray),
    }
}

impl Session for RoutedSession {
    fn submit(&mut self, call: Call<'_>) {
        self.take_in(|session| session.route(call));
    }

    fn transact(&mut self, transaction: Transaction) {
        self.take_in(|session| session.route_transaction(transaction));
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        if planted::is(Planted::AnswersOvertake)
            && let Some(answer) = self.overtake(cx)
        {
            return Poll::Ready(answer);
        }
        let Answered { answer, took, .. } = ready!(match self.owed.front() {
            Some(Owed::By(shard)) => self.sessions.poll_answer(*shard, cx),
            Some(Owed::Otherwise(_)) => self.poll_otherwise(cx),
            None => {
                self.idle = Some(cx.waker().clone());
                Poll::Pending
            }
        });
        self.owed.pop_front();
        self.taken += 1;
        if !took.is_zero() {
            self.times.truncate(TIMES_MAX - 1);
            self.times.push_front((self.taken, took));
        }
        Poll::Ready(answer)
    }

    fn outstanding(&self) -> usize {
        self.owed.len()
    }

    fn set_consistency(&mut self, consistency: Option<Consistency>) {
        self.sessions.root.set_consistency(consistency);
        self.sessions.caller().consistency = consistency;
    }

    fn act_under(&mut self, acl_version: AclVersion) {
        self.sessions.root.act_under(acl_version);
        self.sessions.caller().acl_version = Some(acl_version);
    }

    fn act_as(&mut self, sender: Sender) {
        self.sessions.root.act_as(sender.clone());
        self.sessions.caller().sender = Some(sender);
    }

    fn seen_index(&self) -> u64 {
        self.sessions.root.seen_index()
    }

    fn execution_time(&self, answers_ago: u64) -> Duration {
        let taken = self.taken.checked_sub(answers_ago);
        let found = self.times.iter().find(|(of, _)| Some(*of) == taken);
        found.map_or(Duration::ZERO, |(_, took)| *took)
    }

    fn is_waiting(&self) -> bool {
        self.waiting() != Waiting::No || self.sessions.root.is_waiting()
    }

    fn may_be_served(&self) -> bool {
        match self.last {
            ShardId::ROOT => self.sessions.root.may_be_served(),
            _ => !self.owed.is_empty() && self.waiting() != Waiting::Unserved,
        }
    }

    fn cut_short(&mut self) {
        match self.last {
            ShardId::ROOT => self.sessions.root.cut_short(),
            shard => self.sessions.tell(shard, Other::CutShort),
        }
    }

    fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        self.tracks = true;
        self.sessions.track(queue)
    }
}
