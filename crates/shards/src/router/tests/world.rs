//! A router with made-up members on one thread. A seed chooses what happens next.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::acl::AclVersion;
use quorate_api::audit::Sender;
use quorate_api::scope::{Scope, ScopedSession};
use quorate_api::shards::{ShardId, ShardMap};
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_api::{Answer, Call, CommandId as Id, Consistency, Error, Reply, Session, Transaction};
use quorate_env::clock::Sleep;
use quorate_env::tasks::Task;
use quorate_env::{Clock, Env, Lane, Mono, Tasks};

use crate::router::exchange::Exchange;
use crate::router::group::{Group, Report};
use crate::router::relay::Relay;
use crate::router::session::RoutedSession;
use crate::router::shared::Shared;

/// Strings by database and key.
#[derive(Default)]
pub(super) struct Data(BTreeMap<(u8, Vec<u8>), Bytes>);

impl Data {
    /// A key that is missing is read as the rights of the reader, so that replies show those, too.
    pub(super) fn execute(&mut self, call: Call<'_>, acl_version: AclVersion) -> Reply {
        let Call { spec, db, args, .. } = call;
        let keys = spec.key_positions(args).map(|at| (db, args.at(at).to_vec()));
        let rights = Reply::Int(acl_version.0.cast_signed());
        let shown = |value: Option<Bytes>| value.map_or(rights.clone(), Reply::Bulk);
        let count = |count: usize| Reply::Int(count.try_into().unwrap());
        match spec.id {
            Id::Get => shown(self.0.get(&(db, args.at(1).to_vec())).cloned()),
            Id::Mget => Reply::Array(keys.map(|key| shown(self.0.get(&key).cloned())).collect()),
            Id::Exists => count(keys.filter(|key| self.0.contains_key(key)).count()),
            Id::Del => count(keys.filter_map(|key| self.0.remove(&key)).count()),
            Id::Getset => {
                shown(self.0.insert((db, args.at(1).to_vec()), args.at(2).to_vec().into()))
            }
            Id::Set | Id::Mset => {
                self.0.extend(keys.zip(args.iter_from(2).step_by(2).map(Bytes::copy_from_slice)));
                Reply::Ok
            }
            _ => rights,
        }
    }
}

/// A made-up member. It executes a command at once, but gives the answer when the seed says so.
pub(super) struct Member {
    shard: ShardId,
    map: Arc<ShardMap>,
    data: RefCell<Data>,
    pub(super) failure: RefCell<Option<Error>>,
    sessions: Cell<usize>,
    withheld: Withheld,
}

/// For each answer that is withheld, the answers of its session.
type Withheld = Rc<RefCell<Vec<Rc<RefCell<Answers>>>>>;

#[derive(Default)]
struct Answers {
    all: VecDeque<Answer>,
    given: usize,
    waker: Option<Waker>,
}

struct MemberSession {
    member: Rc<Member>,
    answers: Rc<RefCell<Answers>>,
    scope: Option<Scope>,
    acl_version: AclVersion,
}

impl Group for Rc<Member> {
    fn open_scoped(&self) -> Box<dyn ScopedSession> {
        self.sessions.set(self.sessions.get() + 1);
        let (member, acl_version) = (Self::clone(self), AclVersion::TRUSTED);
        Box::new(MemberSession { member, answers: Rc::default(), scope: None, acl_version })
    }
    fn report(&self) -> Report {
        Report::default()
    }
    fn has_leader(&self) -> bool {
        true
    }
    fn shared_revision(&self) -> u64 {
        0
    }
    fn limit_tracking(&self, _: usize) {}
    fn free(&self, _: Box<dyn Send>) {}
}

impl MemberSession {
    /// Checks that the member owns the declared scope, and that all keys are in it.
    fn execute(&self, call: Call<'_>) -> Reply {
        let (Member { shard, map, data, .. }, scope) = (&*self.member, self.scope.unwrap());
        let keys = call.spec.key_positions(call.args);
        let mut keys = keys.map(|at| Scope::of_key(call.db, call.args.at(at)));
        assert!(match scope {
            Scope::Slots { first, last } => {
                let range = first..=last;
                [map.shard_of(first), map.shard_of(last)] == [*shard; 2]
                    && keys.all(
                        |it| matches!(it, Scope::Slots { first, .. } if range.contains(&first)),
                    )
            }
            Scope::Databases => *shard == ShardId::FIRST && keys.all(|it| it == scope),
            Scope::Root => *shard == ShardId::ROOT && keys.next().is_none(),
        });
        data.borrow_mut().execute(call, self.acl_version)
    }

    fn answer(&self, reply: impl FnOnce() -> Reply) {
        let answer = self.member.failure.borrow().clone().map_or_else(|| Ok(reply()), Err);
        self.answers.borrow_mut().all.push_back(answer);
        self.member.withheld.borrow_mut().push(Rc::clone(&self.answers));
    }
}

impl ScopedSession for MemberSession {
    fn act_in(&mut self, scope: Scope) {
        self.scope = Some(scope);
    }
}

impl Session for MemberSession {
    fn submit(&mut self, call: Call<'_>) {
        self.answer(|| self.execute(call));
    }
    fn transact(&mut self, transaction: Transaction) {
        let replies = transaction.calls.iter().map(|call| self.execute(call.as_call()));
        self.answer(|| Reply::Array(replies.collect()));
    }
    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        let mut answers = self.answers.borrow_mut();
        if answers.given == 0 {
            answers.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        answers.given -= 1;
        Poll::Ready(answers.all.pop_front().unwrap())
    }
    fn outstanding(&self) -> usize {
        self.answers.borrow().all.len()
    }
    fn set_consistency(&mut self, _: Option<Consistency>) {}
    fn act_under(&mut self, acl_version: AclVersion) {
        self.acl_version = acl_version;
    }
    fn act_as(&mut self, _: Sender) {}
    fn seen_index(&self) -> u64 {
        0
    }
    fn execution_time(&self, _: u64) -> Duration {
        Duration::ZERO
    }
    fn is_waiting(&self) -> bool {
        false
    }
    fn may_be_served(&self) -> bool {
        false
    }
    fn cut_short(&mut self) {}
    fn track(&mut self, _: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        Err(Error::loading())
    }
}

impl Drop for MemberSession {
    fn drop(&mut self) {
        self.member.sessions.set(self.member.sessions.get() - 1);
    }
}

/// Notes that it was woken.
struct Flag(AtomicBool);

impl Flag {
    fn raised() -> Arc<Self> {
        Arc::new(Self(true.into()))
    }

    fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Calls `poll` with this as its waker.
    fn poll<T>(self: &Arc<Self>, poll: impl FnOnce(&mut Context<'_>) -> T) -> T {
        self.0.store(false, Ordering::Relaxed);
        poll(&mut Context::from_waker(&Arc::clone(self).into()))
    }
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(super) struct Client {
    pub(super) session: RoutedSession,
    flag: Arc<Flag>,
}

impl Client {
    pub(super) fn is_woken(&self) -> bool {
        self.flag.is_raised()
    }

    /// The next answer. After it was pending once, it asks again only when it has been woken.
    pub(super) fn poll(&mut self) -> Poll<Answer> {
        if !self.is_woken() {
            return Poll::Pending;
        }
        let answer = self.flag.poll(|cx| self.session.poll_answer(cx));
        self.flag.0.fetch_or(answer.is_ready(), Ordering::Relaxed);
        answer
    }
}

thread_local!(static SPAWNED: RefCell<Vec<Task>> = RefCell::default());

/// No time passes, and tasks wait until the world runs them.
struct Still;

impl Clock for Still {
    fn now(&self) -> Mono {
        Mono(Duration::ZERO)
    }
    fn wall_ms(&self) -> u64 {
        0
    }
    fn sleep_until(&self, _: Mono) -> Sleep {
        Box::pin(std::future::pending())
    }
}

impl Tasks for Still {
    fn spawn(&self, task: Task) {
        SPAWNED.with_borrow_mut(|all| all.push(task));
    }
    fn lane(&self, _: &str) -> Box<dyn Lane> {
        unreachable!("the router has no lanes")
    }
}

pub(super) struct World {
    shared: Rc<Shared>,
    /// The root comes first.
    pub(super) members: Vec<Rc<Member>>,
    pub(super) ends: Vec<Arc<Exchange>>,
    tasks: Vec<(Task, Arc<Flag>)>,
    withheld: Withheld,
    chance: u64,
}

impl World {
    pub(super) fn new(seed: u64, shards: u16) -> Self {
        let env =
            Env { clock: Arc::new(Still), tasks: Arc::new(Still), ..quorate_env::real::env() };
        let (map, withheld) = (Arc::new(ShardMap::even(shards)), Withheld::default());
        let member = |shard| {
            let (data, failure, sessions) = Default::default();
            let (map, withheld) = (Arc::clone(&map), Rc::clone(&withheld));
            Rc::new(Member { shard: ShardId(shard), map, data, failure, sessions, withheld })
        };
        let members = Vec::from_iter((0..=shards).map(member));
        let root = Rc::new(Rc::clone(&members[0]));
        let (shared, ends) = Shared::start(&env, root, shards.into(), move || Ok(Arc::clone(&map)));
        for (member, end) in members[1..].iter().zip(&ends) {
            let relay = Relay::new(env.clone(), Box::new(Rc::clone(member)), Arc::clone(end));
            env.tasks.spawn(Box::pin(relay.run()));
        }
        let tasks = SPAWNED.take().into_iter().map(|task| (task, Flag::raised())).collect();
        Self { shared, members, ends, tasks, withheld, chance: seed }
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.chance = self.chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.chance >> 24) % bound
    }

    pub(super) fn pick(&mut self, count: usize) -> usize {
        self.below(count as u64).try_into().unwrap()
    }

    pub(super) fn open(&self) -> Client {
        Client { session: RoutedSession::open(&self.shared), flag: Flag::raised() }
    }

    pub(super) fn open_sessions(&self) -> usize {
        self.members.iter().map(|member| member.sessions.get()).sum()
    }

    pub(super) fn end_last_relay(&mut self) {
        self.tasks.pop();
        self.settle();
    }

    /// Runs one task that was woken, or gives one answer. False if there is nothing to do.
    pub(super) fn step(&mut self) -> bool {
        let withheld = self.withheld.borrow().len();
        self.step_among(withheld)
    }

    /// As [`World::step`], but no answer is given.
    pub(super) fn run_task(&mut self) -> bool {
        self.step_among(0)
    }

    fn step_among(&mut self, withheld: usize) -> bool {
        let woken =
            Vec::from_iter((0..self.tasks.len()).filter(|at| self.tasks[*at].1.is_raised()));
        if woken.is_empty() && withheld == 0 {
            return false;
        }
        let chosen = self.pick(woken.len() + withheld);
        if let Some(&at) = woken.get(chosen) {
            let (task, flag) = &mut self.tasks[at];
            if flag.poll(|cx| task.as_mut().poll(cx)).is_ready() {
                drop(self.tasks.remove(at));
            }
        } else {
            let answers = self.withheld.borrow_mut().swap_remove(chosen - woken.len());
            let mut answers = answers.borrow_mut();
            answers.given += 1;
            answers.waker.take().into_iter().for_each(Waker::wake);
        }
        true
    }

    /// Goes on until there is nothing to do. False if there was nothing.
    pub(super) fn settle(&mut self) -> bool {
        std::iter::from_fn(|| self.step().then_some(())).count() > 0
    }

    /// All outstanding answers of `client`.
    pub(super) fn answers(&mut self, client: &mut Client) -> Vec<Answer> {
        let mut answers = Vec::new();
        while client.session.outstanding() > 0 {
            match client.poll() {
                Poll::Ready(answer) => answers.push(answer),
                Poll::Pending => assert!(self.settle(), "an answer is lost"),
            }
        }
        answers
    }
}
