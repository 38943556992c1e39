//! One client's sessions on the root and on the members that it uses. Each has its own order.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use quorate_api::acl::AclVersion;
use quorate_api::command::{self, Family};
use quorate_api::scope::{Scope, ScopedSession};
use quorate_api::shards::ShardId;
use quorate_api::{
    Answer, Args, Call, CommandId as Id, Consistency, OwnedArgs, OwnedCall, Reply, Spec,
    Transaction,
};

use super::exchange::{BoxedRequest, Caller, SessionId, Waiting};
use super::group_set::GroupSet;
use super::routes::{ROOT_UPSTREAM, Routes, UpstreamId};
use super::saved_request::{SavedRequest, Work};
use super::script_cache::{ScriptCache, Sha};
use super::slot_set::slots_of;
use super::submission::{Part, PartScope, Submission};

/// A visit keeps space for so many requests while it has none.
const SENT_KEPT: usize = 64;

/// The number of a submission, and the place of one of its parts.
pub(super) type PartId = (u64, usize);

/// A session on one member.
pub(super) struct UpstreamSession {
    pub(super) upstream: UpstreamId,
    /// The parts that it has not answered.
    pub(super) sent: VecDeque<PartId>,
    /// What the member was told last.
    told: Option<(Rc<Caller>, Consistency)>,
    /// The client has used another member of the shard, and this one may be behind that. So its
    /// reads are not stale until it has shown that it is current.
    may_be_behind: bool,
}

pub(super) struct UpstreamSessions {
    pub(super) id: SessionId,
    /// `None` while the client uses it without the router.
    pub(super) root: Option<Box<dyn ScopedSession>>,
    /// In the order of their ways.
    pub(super) all: Vec<UpstreamSession>,
    /// The shards to which it has sent requests.
    used: GroupSet,
    /// The scripts that its requests under way bring to a slot. Later ones need not bring them.
    loading: BTreeSet<(u16, Sha)>,
}

/// What takes the place of the client's request.
enum Replaced {
    Nothing,
    Command(&'static Spec, OwnedArgs),
    Transaction(Transaction),
}

impl UpstreamSessions {
    pub(super) fn new(id: SessionId) -> Self {
        let (root, all, used, loading) = Default::default();
        Self { id, root, all, used, loading }
    }

    #[inline]
    pub(super) fn find(&mut self, upstream: UpstreamId) -> Option<&mut UpstreamSession> {
        let at = self
            .all
            .binary_search_by_key(&upstream, |upstream_session| upstream_session.upstream)
            .ok()?;
        self.all.get_mut(at)
    }

    #[inline]
    pub(super) fn enter(&mut self, upstream: UpstreamId, shard: ShardId) -> &mut UpstreamSession {
        let at = self
            .all
            .binary_search_by_key(&upstream, |upstream_session| upstream_session.upstream)
            .unwrap_or_else(|at| {
                let may_be_behind = upstream != ROOT_UPSTREAM && self.used.has(shard);
                self.all.reserve_exact(1);
                self.all.insert(
                    at,
                    UpstreamSession { upstream, sent: VecDeque::new(), told: None, may_be_behind },
                );
                at
            });
        self.all.get_mut(at).expect("it is there")
    }

    /// Sends what needs a session on the member, but no certain caller.
    pub(super) fn tell(&mut self, routes: &mut Routes, upstream: UpstreamId, other: BoxedRequest) {
        let (id, Some(shard)) = (self.id, routes.upstream(upstream).map(|upstream| upstream.shard))
        else {
            return;
        };
        let upstream_session = self.enter(upstream, shard);
        if upstream_session.told.is_none() {
            upstream_session.told = Some(Default::default());
            routes.tell(upstream, id, BoxedRequest::Caller(Caller::default()));
        }
        routes.tell(upstream, id, other);
    }

    /// Ends the command that is blocked on `upstream`.
    pub(super) fn cut_short(&mut self, routes: &mut Routes, upstream: UpstreamId) {
        match &mut self.root {
            Some(root) if upstream == ROOT_UPSTREAM => root.cut_short(),
            _ => self.tell(routes, upstream, BoxedRequest::CutShort),
        }
    }

    /// Sends the part at `place`, which `submission` has.
    #[inline]
    pub(super) fn send(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        submission: &mut Submission,
        place: PartId,
    ) {
        let Submission { saved: Some(saved), parts, loaded, .. } = submission else { return };
        let Some(part) = parts.all_mut().get_mut(place.1) else { return };
        part.mark_sent(upstream, routes.version);
        let replaced = self.replace(routes, saved, part, loaded);
        let consistency = self.prepare(routes, upstream, saved, part, place);
        let (id, scope) = (self.id, part.scope());
        let root = self.root.as_mut().filter(|_| upstream == ROOT_UPSTREAM);
        let (call, replaced) = match (&saved.work, replaced) {
            (Work::Command(command), Replaced::Nothing) => (command.as_call(), None),
            (Work::Command(command), Replaced::Command(spec, args)) => {
                (Call { spec, ..command.as_call() }, Some(args))
            }
            (_, Replaced::Transaction(transaction)) => {
                return match root {
                    Some(root) => root.transact(transaction),
                    None => routes.tell(
                        upstream,
                        id,
                        BoxedRequest::Transact(scope.unwrap_or(Scope::Root), transaction),
                    ),
                };
            }
            (Work::Transaction(_), _) => unreachable!("a transaction is sent as a copy"),
        };
        let args = replaced.as_ref().map_or(call.args, OwnedArgs::as_args);
        let call = Call { args, consistency, ..call };
        match root {
            Some(root) => root.submit(call),
            None => routes.call(upstream, id, scope.unwrap_or(Scope::Root), &call),
        }
    }

    /// Tells the member all that comes before a part. Returns the consistency of its reads.
    #[inline]
    fn prepare(
        &mut self,
        routes: &mut Routes,
        upstream: UpstreamId,
        saved: &SavedRequest,
        part: &Part,
        place: PartId,
    ) -> Consistency {
        let (id, caller) = (self.id, &saved.caller);
        let asked = match &saved.work {
            Work::Command(command) => command.as_call().consistency,
            Work::Transaction(_) => Consistency::Configured,
        };
        let upstream_session = self.enter(upstream, part.shard);
        let consistency = match asked {
            Consistency::Configured => caller.consistency.unwrap_or(routes.consistency),
            asked => asked,
        };
        let consistency = match consistency {
            Consistency::Stale { .. } if part.is_strict || upstream_session.may_be_behind => {
                Consistency::Linearizable
            }
            consistency => consistency,
        };
        upstream_session.sent.push_back(place);
        let is_told = matches!(&upstream_session.told, Some((it, of)) if Rc::ptr_eq(it, caller) && *of == consistency);
        if !is_told {
            upstream_session.told = Some((Rc::clone(caller), consistency));
        }
        let news =
            (!is_told).then(|| Caller { consistency: Some(consistency), ..Caller::clone(caller) });
        self.used.add(part.shard);
        if let Some(root) = self.root.as_mut().filter(|_| upstream == ROOT_UPSTREAM) {
            match part.scope() {
                Some(scope) => root.act_in(scope),
                None => root.forget_scope(),
            }
            if let Some(Caller { consistency, acl_version, sender }) = news {
                root.set_consistency(consistency);
                root.act_under(acl_version.unwrap_or(AclVersion::TRUSTED));
                sender.into_iter().for_each(|sender| root.act_as(sender));
            }
            return consistency;
        }
        routes.upstream(upstream).into_iter().for_each(|upstream| upstream.unanswered += 1);
        news.into_iter().for_each(|caller| routes.tell(upstream, id, BoxedRequest::Caller(caller)));
        let tracked = saved.tracked.as_deref().map(|all| match (&part.target, &saved.work) {
            (PartScope::Keys(_, positions), Work::Command(command)) => {
                let args = command.as_call().args;
                OwnedArgs::new(positions.iter().map(|at| args.at(*at)))
            }
            _ => all.clone(),
        });
        tracked
            .into_iter()
            .for_each(|keys| routes.tell(upstream, id, BoxedRequest::TrackKeys(keys)));
        consistency
    }

    /// What is sent for `part`, if it is not the client's own command.
    #[inline]
    fn replace(
        &mut self,
        routes: &mut Routes,
        saved: &mut SavedRequest,
        part: &Part,
        loaded: &mut Vec<Sha>,
    ) -> Replaced {
        let command = match &saved.work {
            Work::Command(command) => command,
            Work::Transaction(transaction) => {
                let mut transaction = Transaction::clone(transaction);
                for call in &mut transaction.calls {
                    let args = call.args.as_args();
                    if let Some(eval) =
                        self.with_body(&mut routes.scripts, part, call.spec, args, loaded)
                    {
                        (call.spec, call.args) = eval;
                    }
                }
                return Replaced::Transaction(transaction);
            }
        };
        let Call { spec, db, args, consistency, .. } = command.as_call();
        match (&part.target, &mut saved.blocked) {
            (_, Some(blocked)) => {
                blocked.is_recalled = false;
                if blocked.waiting != Waiting::No {
                    blocked.waiting = Waiting::MayBeServed;
                }
                Replaced::Command(spec, blocked.args(spec, args, routes.env.clock.now()))
            }
            (PartScope::Keys(_, positions), _) => {
                let words = [&0].into_iter().chain(positions).map(|at| args.at(*at));
                Replaced::Command(spec, OwnedArgs::new(words))
            }
            (PartScope::Whole(_), _) if spec.id == Id::Randomkey => {
                let calls = [command::spec(Id::Dbsize), spec].map(|spec| {
                    let args = OwnedArgs::new([spec.name]);
                    OwnedCall { spec, db, args, consistency, idempotency: None }
                });
                Replaced::Transaction(Transaction { calls: calls.into(), ..Transaction::default() })
            }
            _ => match self.with_body(&mut routes.scripts, part, spec, args, loaded) {
                Some((spec, args)) => Replaced::Command(spec, args),
                None => Replaced::Nothing,
            },
        }
    }

    /// The EVAL that takes the place of an EVALSHA, if the group of `part` may lack its script. A
    /// script that the group will keep is added to `loaded`.
    #[inline]
    fn with_body(
        &mut self,
        scripts: &mut ScriptCache,
        part: &Part,
        spec: &Spec,
        args: Args<'_>,
        loaded: &mut Vec<Sha>,
    ) -> Option<(&'static Spec, OwnedArgs)> {
        let eval = command::spec(match spec.id {
            _ if spec.family != Family::Scripting => return None,
            Id::Evalsha => Id::Eval,
            Id::EvalshaRo => Id::EvalRo,
            _ => return None,
        });
        // By slot, because a shard may refuse the request with the body and take one of another.
        let slot = *slots_of(part.scope()?).start();
        let (sha, body) = scripts.lacking(part.shard, args.at(1))?;
        if self.loading.contains(&(slot, sha)) {
            return None;
        }
        if eval.is_write() {
            self.loading.insert((slot, sha));
            loaded.push(sha);
        }
        let words = [eval.name.as_bytes(), &body].into_iter().chain(args.iter_from(2));
        Some((eval, OwnedArgs::new(words)))
    }

    /// The part that `answer`, the next one on `upstream`, is for.
    #[inline]
    pub(super) fn answered(&mut self, upstream: UpstreamId, answer: &Answer) -> Option<PartId> {
        let upstream_session = self.find(upstream)?;
        if upstream_session.may_be_behind {
            upstream_session.may_be_behind = answer.as_ref().map_or(true, Reply::is_error);
        }
        let place = upstream_session.sent.pop_front();
        if upstream_session.sent.is_empty() && upstream_session.sent.capacity() > 4 * SENT_KEPT {
            upstream_session.sent.shrink_to(SENT_KEPT);
        }
        place
    }

    /// Takes the answer to a part that has brought the scripts `loaded`.
    pub(super) fn record_loaded_scripts(
        &mut self,
        scripts: &mut ScriptCache,
        part: &Part,
        loaded: Vec<Sha>,
        answer: &Answer,
    ) {
        let slot = part.scope().map_or(0, |scope| *slots_of(scope).start());
        for sha in loaded {
            self.loading.remove(&(slot, sha));
            if answer.as_ref().is_ok_and(has_certainly_run) {
                scripts.mark_cached(part.shard, &sha);
            }
        }
    }
}

/// False for a reply that may mean that a script, or its transaction, was not executed.
fn has_certainly_run(reply: &Reply) -> bool {
    match reply {
        Reply::Array(replies) => !replies.iter().any(Reply::is_error),
        reply => !matches!(reply, Reply::Error(_) | Reply::NilArray),
    }
}
