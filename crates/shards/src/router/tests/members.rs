//! Fake Raft groups for the router's tests. Each group executes a session's requests in order,
//! whenever the test's scheduler selects that session.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::acl::AclVersion;
use quorate_api::audit::Sender;
use quorate_api::command::Family;
use quorate_api::prefix::PrefixSet;
use quorate_api::scope::{DataAccess, FullScope, Scope, ScopedSession};
use quorate_api::search::{declared_prefixes, index_exists, unknown_index};
use quorate_api::shards::{ShardId, ShardMap, Split};
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_api::{
    Answer, Call, CommandId as Id, Consistency, Error, OwnedArgs, OwnedCall, Reply, Session,
    Transaction,
};

use crate::router::group::{GroupMember, MemberReport, RootServices};

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A minimal keyspace that maps a database number and a key to a string value.
#[derive(Clone, Default)]
pub(super) struct FakeKeyspace(pub(super) BTreeMap<(u8, Vec<u8>), Bytes>);

impl FakeKeyspace {
    /// Executes a simplified command. Reading a missing key returns the caller's ACL version, so
    /// that tests can verify that the router forwards it. Commands without key arguments see only
    /// the keys for which `owns` returns true. `BLPOP` removes and returns a string value.
    pub(super) fn execute(
        &mut self,
        call: Call<'_>,
        acl_version: AclVersion,
        owns: &dyn Fn(u8, &[u8]) -> bool,
    ) -> Reply {
        let Call { spec, db, args, .. } = call;
        let keys = spec.key_positions(args).map(|at| (db, args.at(at).to_vec()));
        let acl_reply = Reply::Int(acl_version.0.cast_signed());
        let shown = |value: Option<Bytes>| value.map_or(acl_reply.clone(), Reply::Bulk);
        let count = |count: usize| Reply::Int(count.try_into().unwrap());
        let key = (db, args.at(1).to_vec());
        let is_seen = |it: &&(u8, Vec<u8>)| it.0 == db && owns(db, &it.1);
        match spec.id {
            Id::Get => shown(self.0.get(&key).cloned()),
            Id::Mget => Reply::Array(keys.map(|key| shown(self.0.get(&key).cloned())).collect()),
            Id::Exists => count(keys.filter(|key| self.0.contains_key(key)).count()),
            Id::Del => count(keys.filter_map(|key| self.0.remove(&key)).count()),
            Id::Getset => shown(self.0.insert(key, args.at(2).to_vec().into())),
            Id::Set | Id::Mset => {
                self.0.extend(keys.zip(args.iter_from(2).step_by(2).map(Bytes::copy_from_slice)));
                Reply::Ok
            }
            Id::Dbsize => count(self.0.keys().filter(is_seen).count()),
            Id::Keys => {
                Reply::Array(self.0.keys().filter(is_seen).map(|it| Reply::bulk(&it.1)).collect())
            }
            Id::Flushall => {
                self.0.retain(|(db, key), _| !owns(*db, key));
                Reply::Ok
            }
            Id::Blpop => self.0.remove(&key).map_or(Reply::NilArray, Reply::Bulk),
            Id::Xread => Reply::NilArray,
            _ => acl_reply,
        }
    }
}

/// The state of all fake groups. `map` is the actual slot ownership, which can be ahead of the
/// router's shard map.
#[derive(Default)]
pub(super) struct Cluster {
    pub(super) map: RefCell<ShardMap>,
    pub(super) caches: RefCell<Arc<PrefixSet>>,
    pub(super) data: RefCell<FakeKeyspace>,
    pub(super) failures: RefCell<BTreeMap<ShardId, Error>>,
    pub(super) sessions: RefCell<Vec<Weak<RefCell<State>>>>,
    /// The values written by all executed `GETSET` commands, used to detect duplicate execution.
    pub(super) written: RefCell<BTreeSet<Vec<u8>>>,
    /// Every executed command, with the group that executed it.
    pub(super) log: RefCell<Vec<(ShardId, OwnedCall)>>,
    pub(super) rejections: Cell<usize>,
    /// The cluster format, if it is newer than 4.
    pub(super) format: Cell<Option<u64>>,
    /// The name and the key prefix of each search index. The owner of the prefix has the index.
    pub(super) indexes: RefCell<BTreeSet<(Vec<u8>, Vec<u8>)>>,
    /// The groups that execute no requests, as if they had no quorum.
    pub(super) stalled: RefCell<BTreeSet<ShardId>>,
    /// The revision of the root group's users, functions and settings. No shard ever copies them.
    pub(super) shared_revision: Cell<u64>,
    /// Whether the root group has applied the first split, although the router has not started.
    pub(super) has_shards: Cell<bool>,
}

struct Request {
    calls: Vec<OwnedCall>,
    is_transaction: bool,
    scope: Option<FullScope>,
    acl_version: AclVersion,
}

#[derive(Default)]
pub(super) struct State {
    shard: ShardId,
    requests: VecDeque<Request>,
    answers: VecDeque<Answer>,
    /// The session's oldest request is a blocking command that is waiting for data.
    is_waiting: bool,
    waker: Option<Waker>,
    cache: Weak<TrackingState>,
}

struct TrackingState {
    queue: Rc<Invalidations>,
    prefixes: RefCell<Vec<Bytes>>,
    hears_own_writes: Cell<bool>,
}

impl State {
    fn answer(&mut self, answer: Answer) {
        self.requests.pop_front();
        self.answers.push_back(answer);
        self.is_waiting = false;
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Cluster {
    fn open_sessions(&self) -> Vec<Rc<RefCell<State>>> {
        self.sessions.borrow_mut().retain(|it| it.strong_count() > 0);
        self.sessions.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    fn due_sessions(&self) -> Vec<Rc<RefCell<State>>> {
        let mut all = self.open_sessions();
        all.retain(|it| !it.borrow().requests.is_empty() && !it.borrow().is_waiting);
        all.retain(|it| !self.stalled.borrow().contains(&it.borrow().shard));
        all
    }

    /// Returns the number of sessions that have a request ready to execute.
    pub(super) fn due(&self) -> usize {
        self.due_sessions().len()
    }

    pub(super) fn execute_next(&self, session: usize) {
        self.execute(&self.due_sessions()[session]);
    }

    pub(super) fn finish_all(&self) {
        while self.due() > 0 {
            self.execute_next(0);
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.open_sessions().is_empty()
    }

    /// Makes `split` take effect in the groups without notifying the router. Blocked commands whose
    /// slots have moved are rejected.
    pub(super) fn split(&self, split: &Split) {
        self.map.replace_with(|map| map.after(split).unwrap());
        for session in self.open_sessions() {
            let state = &mut *session.borrow_mut();
            if state.is_waiting && !self.allows(state.shard, &state.requests[0]) {
                state.answer(Err(Error::moved()));
            }
        }
    }

    fn owns(&self, shard: ShardId, FullScope { scope, namespace, version }: FullScope) -> bool {
        let map = self.map.borrow();
        let Some(owner) = map.owner(shard) else {
            return shard == ShardId::ROOT && (scope == Scope::Root || map.count() == 0);
        };
        let has_slots = match scope {
            Scope::Slots { first, last } => (first..=last).all(|slot| owner.slots.contains(slot)),
            Scope::Shard { slots } => owner.slots.count() == usize::from(slots),
            Scope::Whole => owner.slots.is_all(),
            Scope::Databases => shard == ShardId::FIRST,
            Scope::Root => false,
        };
        has_slots && namespace == owner.namespace && version >= owner.version
    }

    fn allows(&self, shard: ShardId, request: &Request) -> bool {
        let is_root_only = |it: &OwnedCall| {
            DataAccess::of(it.db, it.spec, it.args.as_args()) == Ok(DataAccess::One(Scope::Root))
        };
        request.scope.map_or_else(
            || self.map.borrow().count() == 0 || request.calls.iter().all(is_root_only),
            |scope| self.owns(shard, scope),
        )
    }

    fn execute(&self, session: &Rc<RefCell<State>>) {
        let state = session.borrow();
        let shard = state.shard;
        let request = &state.requests[0];
        let run = |call: &OwnedCall| self.run(session, call, request.acl_version);
        let answer = match self.failures.borrow().get(&shard) {
            Some(failure) => Err(failure.clone()),
            None if !self.allows(shard, request) => {
                self.rejections.set(self.rejections.get() + 1);
                Err(Error::moved())
            }
            None if request.is_transaction => {
                Ok(Reply::Array(request.calls.iter().map(run).collect()))
            }
            None => Ok(run(&request.calls[0])),
        };
        drop(state);
        let state = &mut *session.borrow_mut();
        if answer == Ok(Reply::NilArray) {
            state.is_waiting = true;
            state.wake();
        } else {
            state.answer(answer);
        }
    }

    fn run(
        &self,
        session: &Rc<RefCell<State>>,
        owned: &OwnedCall,
        acl_version: AclVersion,
    ) -> Reply {
        let shard = session.borrow().shard;
        let call = owned.as_call();
        let owns = |db, key: &[u8]| self.map.borrow().shard_of_key(db, key) == shard;
        // A transaction that searches also reads its keys on the shards that do not own them.
        let may_read_any_key = call.spec.is_read() && !self.indexes.borrow().is_empty();
        let mut keys = call.spec.key_positions(call.args).map(|at| call.args.at(at));
        assert!(may_read_any_key || keys.all(|key| owns(call.db, key)));
        self.log.borrow_mut().push((shard, owned.clone()));
        if call.spec.id == Id::Getset {
            assert!(self.written.borrow_mut().insert(call.args.at(2).to_vec()), "executed twice");
        }
        for other in &self.open_sessions() {
            let state = other.borrow();
            let key = call.args.at(1);
            if call.spec.id == Id::Set
                && state.shard == shard
                && let Some(cache) = state.cache.upgrade()
                && cache.prefixes.borrow().iter().any(|prefix| key.starts_with(prefix))
                && (cache.hears_own_writes.get() || !Rc::ptr_eq(other, session))
            {
                cache.queue.push([Bytes::copy_from_slice(key)].into_iter().collect());
            }
        }
        if call.spec.family == Family::Search {
            return self.search(call, &owns);
        }
        self.data.borrow_mut().execute(call, acl_version, &owns)
    }

    /// Executes a simplified search command. A search returns the prefix of its index.
    fn search(&self, call: Call<'_>, owns: &dyn Fn(u8, &[u8]) -> bool) -> Reply {
        let mut indexes = self.indexes.borrow_mut();
        let own = Vec::from_iter(indexes.iter().filter(|(_, prefix)| owns(0, prefix)).cloned());
        let named = own.iter().find(|(name, _)| name == call.args.at(1));
        match (call.spec.id, named) {
            (Id::FtList, _) => Reply::Set(own.iter().map(|(name, _)| Reply::bulk(name)).collect()),
            (Id::FtCreate, Some(_)) => index_exists(),
            (Id::FtCreate, None) => {
                indexes.insert((call.args.at(1).into(), declared_prefixes(call.args)[0].into()));
                Reply::Ok
            }
            (_, None) => unknown_index(),
            (Id::FtDropindex, Some(index)) => {
                indexes.remove(index);
                Reply::Ok
            }
            (_, Some((_, prefix))) => Reply::bulk(prefix),
        }
    }
}

pub(super) struct Member(pub(super) Rc<Cluster>, pub(super) ShardId);

struct MemberSession {
    cluster: Rc<Cluster>,
    state: Rc<RefCell<State>>,
    scope: Option<FullScope>,
    acl_version: AclVersion,
}

impl RootServices for Member {
    fn hub(&self) -> quorate_node::RootHub {
        quorate_node::RootHub::default()
    }

    fn request_timeout(&self) -> Duration {
        REQUEST_TIMEOUT
    }
    fn consistency(&self) -> Consistency {
        Consistency::Linearizable
    }
    fn caches(&self) -> Arc<PrefixSet> {
        Arc::clone(&self.0.caches.borrow())
    }
    fn format(&self) -> u64 {
        self.0.format.get().unwrap_or(4)
    }
    fn free(&self, _: Box<dyn Send>) {}
}

impl GroupMember for Member {
    fn was_removed(&self) -> bool {
        false
    }

    fn open_scoped(&self) -> Box<dyn ScopedSession> {
        let state = Rc::new(RefCell::new(State { shard: self.1, ..State::default() }));
        self.0.sessions.borrow_mut().push(Rc::downgrade(&state));
        let cluster = Rc::clone(&self.0);
        let acl_version = AclVersion::TRUSTED;
        Box::new(MemberSession { cluster, state, scope: None, acl_version })
    }
    fn buffers(&self) -> quorate_api::buffers::Pool {
        quorate_api::buffers::Pool::with_limit(quorate_api::limits::BUFFER_POOL_BYTES_MIN)
    }

    fn report(&self) -> MemberReport {
        MemberReport::default()
    }
    fn has_leader(&self) -> bool {
        true
    }
    fn is_loading(&self) -> bool {
        false
    }
    fn has_shards(&self) -> bool {
        self.0.has_shards.get()
    }
    fn shared_revision(&self) -> u64 {
        self.0.shared_revision.get()
    }
    fn limit_tracking(&self, _: usize) {}
}

impl MemberSession {
    fn take(&self, calls: Vec<OwnedCall>, is_transaction: bool) {
        let requests = &mut self.state.borrow_mut().requests;
        let last = requests.back().map(|it| it.calls[0].as_call());
        assert!(!last.is_some_and(|it| it.spec.may_wait(it.args)), "behind a blocking command");
        let scope = self.scope;
        let acl_version = self.acl_version;
        requests.push_back(Request { calls, is_transaction, scope, acl_version });
    }
}

impl ScopedSession for MemberSession {
    fn set_scope(&mut self, scope: FullScope) {
        self.scope = Some(scope);
    }
    fn forget_scope(&mut self) {
        self.scope = None;
    }
    fn awaited_ids(&self) -> Option<OwnedArgs> {
        let state = self.state.borrow();
        let is_xread = state.is_waiting && state.requests[0].calls[0].spec.id == Id::Xread;
        is_xread.then(|| OwnedArgs::new(["7-0"]))
    }
    fn wake(&mut self) {
        self.state.borrow_mut().wake();
    }
}

impl Session for MemberSession {
    fn submit(&mut self, Call { spec, db, args, consistency, idempotency }: Call<'_>) {
        let args = args.into();
        let idempotency = idempotency.cloned();
        self.take(vec![OwnedCall { spec, db, args, consistency, idempotency }], false);
    }
    fn transact(&mut self, transaction: Transaction) {
        self.take(transaction.calls, true);
    }
    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        let mut state = self.state.borrow_mut();
        state.answers.pop_front().map_or_else(
            || {
                state.waker = Some(cx.waker().clone());
                Poll::Pending
            },
            Poll::Ready,
        )
    }
    fn outstanding(&self) -> usize {
        self.state.borrow().requests.len() + self.state.borrow().answers.len()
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
        self.state.borrow().is_waiting
    }
    fn may_be_served(&self) -> bool {
        self.is_waiting()
    }
    fn cut_short(&mut self) {
        if self.is_waiting() {
            self.state.borrow_mut().answer(Ok(Reply::NilArray));
        }
    }
    fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        let cache = Rc::new(TrackingState {
            queue,
            prefixes: RefCell::default(),
            hears_own_writes: true.into(),
        });
        self.state.borrow_mut().cache = Rc::downgrade(&cache);
        Ok(Box::new(FakeTracker(cache)))
    }
}

impl Drop for MemberSession {
    /// Executes the remaining requests, because a real member also executes accepted requests after
    /// their session has closed.
    fn drop(&mut self) {
        let is_due = || !self.state.borrow().requests.is_empty() && !self.state.borrow().is_waiting;
        while is_due() && !std::thread::panicking() {
            self.cluster.execute(&self.state);
        }
    }
}

struct FakeTracker(Rc<TrackingState>);

impl Tracker for FakeTracker {
    /// Tracks each key as if it were a prefix, which is precise enough for these tests.
    fn read(&mut self, keys: &[&[u8]]) {
        self.0.prefixes.borrow_mut().extend(keys.iter().copied().map(Bytes::copy_from_slice));
    }
    fn add_prefixes(&mut self, prefixes: &[Bytes]) -> Result<(), Error> {
        self.0.prefixes.borrow_mut().extend_from_slice(prefixes);
        Ok(())
    }
    fn hear_own_writes(&mut self, hears: bool) {
        self.0.hears_own_writes.set(hears);
    }
}
