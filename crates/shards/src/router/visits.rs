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

use super::area::slots_of;
use super::bodies::{Bodies, Sha};
use super::exchange::{Caller, Other, SessionId, Waiting};
use super::groups::Groups;
use super::kept::{Kept, Work};
use super::routes::{ROOT_WAY, Routes, WayId};
use super::submission::{Aim, Part, State, Submission};

/// A visit keeps space for so many requests while it has none.
const SENT_KEPT: usize = 64;

/// The number of a submission, and the place of one of its parts.
pub(super) type Place = (u64, usize);

/// A session on one member.
pub(super) struct Visit {
    pub(super) way: WayId,
    /// The parts that it has not answered.
    pub(super) sent: VecDeque<Place>,
    /// What the member was told last.
    told: Option<(Rc<Caller>, Consistency)>,
    /// The client has used another member of the shard, and this one may be behind that. So its
    /// reads are not stale until it has shown that it is current.
    may_be_behind: bool,
}

pub(super) struct Visits {
    pub(super) id: SessionId,
    /// `None` while the client uses it without the router.
    pub(super) root: Option<Box<dyn ScopedSession>>,
    /// In the order of their ways.
    pub(super) all: Vec<Visit>,
    /// The shards to which it has sent requests.
    used: Groups,
    /// The scripts that its requests under way bring to a slot. Later ones need not bring them.
    loading: BTreeSet<(u16, Sha)>,
}

/// What takes the place of the client's request.
enum Replaced {
    Nothing,
    Command(&'static Spec, OwnedArgs),
    Transaction(Transaction),
}

impl Visits {
    pub(super) fn new(id: SessionId) -> Self {
        let (root, all, used, loading) = Default::default();
        Self { id, root, all, used, loading }
    }

    #[inline]
    pub(super) fn find(&mut self, way: WayId) -> Option<&mut Visit> {
        let at = self.all.binary_search_by_key(&way, |visit| visit.way).ok()?;
        self.all.get_mut(at)
    }

    #[inline]
    pub(super) fn enter(&mut self, way: WayId, shard: ShardId) -> &mut Visit {
        let at = self.all.binary_search_by_key(&way, |visit| visit.way).unwrap_or_else(|at| {
            let may_be_behind = way != ROOT_WAY && self.used.has(shard);
            self.all.reserve_exact(1);
            self.all.insert(at, Visit { way, sent: VecDeque::new(), told: None, may_be_behind });
            at
        });
        self.all.get_mut(at).expect("it is there")
    }

    /// Sends what needs a session on the member, but no certain caller.
    pub(super) fn tell(&mut self, routes: &mut Routes, way: WayId, other: Other) {
        let (id, Some(shard)) = (self.id, routes.way(way).map(|way| way.shard)) else { return };
        let visit = self.enter(way, shard);
        if visit.told.is_none() {
            visit.told = Some(Default::default());
            routes.tell(way, id, Other::Caller(Caller::default()));
        }
        routes.tell(way, id, other);
    }

    /// Ends the command that is blocked on `way`.
    pub(super) fn cut_short(&mut self, routes: &mut Routes, way: WayId) {
        match &mut self.root {
            Some(root) if way == ROOT_WAY => root.cut_short(),
            _ => self.tell(routes, way, Other::CutShort),
        }
    }

    /// Sends the part at `place`, which `submission` has.
    #[inline]
    pub(super) fn send(
        &mut self,
        routes: &mut Routes,
        way: WayId,
        submission: &mut Submission,
        place: Place,
    ) {
        let Submission { kept: Some(kept), parts, loaded, .. } = submission else { return };
        let Some(part) = parts.all_mut().get_mut(place.1) else { return };
        (part.state, part.sent_under) = (State::Sent(way), routes.version);
        let replaced = self.replace(routes, kept, part, loaded);
        let consistency = self.prepare(routes, way, kept, part, place);
        let (id, scope) = (self.id, part.scope());
        let root = self.root.as_mut().filter(|_| way == ROOT_WAY);
        let (call, replaced) = match (&kept.work, replaced) {
            (Work::Command(command), Replaced::Nothing) => (command.as_call(), None),
            (Work::Command(command), Replaced::Command(spec, args)) => {
                (Call { spec, ..command.as_call() }, Some(args))
            }
            (_, Replaced::Transaction(transaction)) => {
                return match root {
                    Some(root) => root.transact(transaction),
                    None => routes.tell(
                        way,
                        id,
                        Other::Transact(scope.unwrap_or(Scope::Root), transaction),
                    ),
                };
            }
            (Work::Transaction(_), _) => unreachable!("a transaction is sent as a copy"),
        };
        let args = replaced.as_ref().map_or(call.args, OwnedArgs::as_args);
        let call = Call { args, consistency, ..call };
        match root {
            Some(root) => root.submit(call),
            None => routes.call(way, id, scope.unwrap_or(Scope::Root), &call),
        }
    }

    /// Tells the member all that comes before a part. Returns the consistency of its reads.
    #[inline]
    fn prepare(
        &mut self,
        routes: &mut Routes,
        way: WayId,
        kept: &Kept,
        part: &Part,
        place: Place,
    ) -> Consistency {
        let (id, caller) = (self.id, &kept.caller);
        let asked = match &kept.work {
            Work::Command(command) => command.as_call().consistency,
            Work::Transaction(_) => Consistency::Configured,
        };
        let visit = self.enter(way, part.shard);
        let consistency = match asked {
            Consistency::Configured => caller.consistency.unwrap_or(routes.consistency),
            asked => asked,
        };
        let consistency = match consistency {
            Consistency::Stale { .. } if part.is_strict || visit.may_be_behind => {
                Consistency::Linearizable
            }
            consistency => consistency,
        };
        visit.sent.push_back(place);
        let is_told =
            matches!(&visit.told, Some((it, of)) if Rc::ptr_eq(it, caller) && *of == consistency);
        if !is_told {
            visit.told = Some((Rc::clone(caller), consistency));
        }
        let news =
            (!is_told).then(|| Caller { consistency: Some(consistency), ..Caller::clone(caller) });
        self.used.add(part.shard);
        if let Some(root) = self.root.as_mut().filter(|_| way == ROOT_WAY) {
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
        routes.way(way).into_iter().for_each(|way| way.unanswered += 1);
        news.into_iter().for_each(|caller| routes.tell(way, id, Other::Caller(caller)));
        let tracked = kept.tracked.as_deref().map(|all| match (&part.aim, &kept.work) {
            (Aim::Keys(_, positions), Work::Command(command)) => {
                let args = command.as_call().args;
                OwnedArgs::new(positions.iter().map(|at| args.at(*at)))
            }
            _ => all.clone(),
        });
        tracked.into_iter().for_each(|keys| routes.tell(way, id, Other::TrackKeys(keys)));
        consistency
    }

    /// What is sent for `part`, if it is not the client's own command.
    #[inline]
    fn replace(
        &mut self,
        routes: &mut Routes,
        kept: &mut Kept,
        part: &Part,
        loaded: &mut Vec<Sha>,
    ) -> Replaced {
        let command = match &kept.work {
            Work::Command(command) => command,
            Work::Transaction(transaction) => {
                let mut transaction = Transaction::clone(transaction);
                for call in &mut transaction.calls {
                    let args = call.args.as_args();
                    if let Some(eval) =
                        self.with_body(&mut routes.bodies, part, call.spec, args, loaded)
                    {
                        (call.spec, call.args) = eval;
                    }
                }
                return Replaced::Transaction(transaction);
            }
        };
        let Call { spec, db, args, consistency, .. } = command.as_call();
        match (&part.aim, &mut kept.blocked) {
            (_, Some(blocked)) => {
                blocked.is_recalled = false;
                if blocked.waiting != Waiting::No {
                    blocked.waiting = Waiting::MayBeServed;
                }
                Replaced::Command(spec, blocked.args(spec, args, routes.env.clock.now()))
            }
            (Aim::Keys(_, positions), _) => {
                let words = [&0].into_iter().chain(positions).map(|at| args.at(*at));
                Replaced::Command(spec, OwnedArgs::new(words))
            }
            (Aim::Whole(_), _) if spec.id == Id::Randomkey => {
                let calls = [command::spec(Id::Dbsize), spec].map(|spec| {
                    let args = OwnedArgs::new([spec.name]);
                    OwnedCall { spec, db, args, consistency, idempotency: None }
                });
                Replaced::Transaction(Transaction { calls: calls.into(), ..Transaction::default() })
            }
            _ => match self.with_body(&mut routes.bodies, part, spec, args, loaded) {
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
        bodies: &mut Bodies,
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
        let (sha, body) = bodies.lacking(part.shard, args.at(1))?;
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

    /// The part that `answer`, the next one on `way`, is for.
    #[inline]
    pub(super) fn answered(&mut self, way: WayId, answer: &Answer) -> Option<Place> {
        let visit = self.find(way)?;
        if visit.may_be_behind {
            visit.may_be_behind = answer.as_ref().map_or(true, Reply::is_error);
        }
        let place = visit.sent.pop_front();
        if visit.sent.is_empty() && visit.sent.capacity() > 4 * SENT_KEPT {
            visit.sent.shrink_to(SENT_KEPT);
        }
        place
    }

    /// Takes the answer to a part that has brought the scripts `loaded`.
    pub(super) fn brought(
        &mut self,
        bodies: &mut Bodies,
        part: &Part,
        loaded: Vec<Sha>,
        answer: &Answer,
    ) {
        let slot = part.scope().map_or(0, |scope| *slots_of(scope).start());
        for sha in loaded {
            self.loading.remove(&(slot, sha));
            if answer.as_ref().is_ok_and(has_certainly_run) {
                bodies.kept_by(part.shard, &sha);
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
