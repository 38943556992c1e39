//! Provides a fake node that stores strings in a map, and responds either immediately or when the
//! test tells it to.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate_api::acl::AclVersion;
use quorate_api::acl::SharedUsers;
use quorate_api::api::AdminFuture;
use quorate_api::channels::{PubSubQuery, PubSubReply};
use quorate_api::shards::{ShardId, ShardStatus};
use quorate_api::status::{MemberStatus, Role};
use quorate_api::stub::Stub;
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_api::{
    AdminReply, AdminRequest, Answer, Args, Call, Channels, CommandId, Consistency, Delivery,
    Error, ErrorCode, KeyEvents, Message, Reply, Status, Subscriber, Topic, TopicCounts, TopicKind,
    Transaction,
};

/// A string and its revision.
type ValueWithRevision = (Bytes, u64);

#[derive(Default)]
pub struct FakeNode {
    store: RefCell<BTreeMap<(u8, Vec<u8>), ValueWithRevision>>,
    revision: Cell<u64>,
    /// How many more responses the node may return, or `None` if there is no limit.
    allowance: Cell<Option<usize>>,
    wakers: RefCell<Vec<Waker>>,
    /// The consistency levels that the front-end has set on its sessions, in order.
    pub consistencies: RefCell<Vec<Option<Consistency>>>,
    /// The number of commands that the front-end has submitted.
    pub submitted: Cell<usize>,
    pub is_follower: Cell<bool>,
    pub is_always_primary: Cell<bool>,
    pub is_cut_off: Cell<bool>,
    pub is_isolated: Cell<bool>,
    /// The ID of the member that is reported as unreachable, or 0 for none.
    pub down: Cell<u64>,
    /// The ID of the member that is reported as catching up, or 0 for none.
    pub behind: Cell<u64>,
    /// The number of learners that the cluster has in addition to its first three members.
    pub learners: Cell<u64>,
    /// The leaders of two shards, or empty. With shards, the fake is node 2 instead of node 1.
    pub shard_leaders: RefCell<Vec<u64>>,
    pub is_loading: Cell<bool>,
    pub channels: Rc<FakeChannels>,
    pub roster: Rc<SharedUsers>,
}

impl FakeNode {
    /// Withholds all further responses until the test calls [`FakeNode::release`].
    pub fn hold(&self) {
        self.allowance.set(Some(0));
    }

    /// Allows `count` more responses. `usize::MAX` removes the limit.
    pub fn release(&self, count: usize) {
        let allowance = self.allowance.get().unwrap_or_default();
        self.allowance.set((count != usize::MAX).then(|| allowance + count));
        self.wakers.borrow_mut().drain(..).for_each(Waker::wake);
    }

    pub fn put(&self, key: &[u8], value: Bytes) {
        self.revision.set(self.revision.get() + 1);
        self.store.borrow_mut().insert((0, key.to_vec()), (value, self.revision.get()));
    }

    fn is_allowed(&self) -> bool {
        match self.allowance.get() {
            None => true,
            Some(0) => false,
            Some(count) => {
                self.allowance.set(Some(count - 1));
                true
            }
        }
    }

    fn value(&self, db: u8, key: &[u8]) -> Option<ValueWithRevision> {
        self.store.borrow().get(&(db, key.to_vec())).cloned()
    }

    fn write(&self, db: u8, key: &[u8], value: Bytes) {
        self.revision.set(self.revision.get() + 1);
        self.store.borrow_mut().insert((db, key.to_vec()), (value, self.revision.get()));
        self.wakers.borrow_mut().drain(..).for_each(Waker::wake);
    }

    fn execute(&self, id: CommandId, db: u8, args: Args<'_>) -> Answer {
        let key = args.at(1);
        match key {
            b"fail:not-applied" => {
                return Err(Error::NotApplied {
                    reason: "leadership moved".into(),
                    hint: Some("10.0.0.2:7000".into()),
                });
            }
            b"fail:no-leader" => return Err(Error::not_applied("no leader is known")),
            b"fail:unknown" => return Err(Error::unknown("the leader fell silent")),
            b"fail:overloaded" => return Err(Error::Overloaded { reason: "too much".into() }),
            b"fail:stopped" => return Err(Error::Stopped { reason: "failed fsync".into() }),
            b"wrong-type" => return Ok(Reply::wrong_type()),
            _ => {}
        }
        let get = |key: &[u8]| Reply::bulk_or_nil(self.value(db, key).map(|(value, _)| value));
        Ok(match id {
            CommandId::Get | CommandId::KvContent => get(key),
            CommandId::Mget => Reply::Array(args.iter_from(1).map(get).collect()),
            CommandId::Set => {
                self.write(db, key, Bytes::copy_from_slice(args.at(2)));
                Reply::Ok
            }
            CommandId::Getdel => {
                let old = self.store.borrow_mut().remove(&(db, key.to_vec()));
                Reply::bulk_or_nil(old.map(|(value, _)| value))
            }
            CommandId::Incr => {
                let old = self.value(db, key).map_or(Some(0), |(value, _)| {
                    str::from_utf8(&value).ok().and_then(|text| text.parse::<i64>().ok())
                });
                let Some(old) = old else { return Ok(Reply::not_an_integer()) };
                self.write(db, key, (old + 1).to_string().into());
                Reply::Int(old + 1)
            }
            CommandId::Del => {
                let delete = |key: &[u8]| self.store.borrow_mut().remove(&(db, key.to_vec()));
                let count = args.iter_from(1).filter_map(delete).count();
                self.revision.set(self.revision.get() + 1);
                Reply::Int(i64::try_from(count).unwrap())
            }
            CommandId::Flushdb => {
                self.store.borrow_mut().retain(|place, _| place.0 != db);
                self.revision.set(self.revision.get() + 1);
                Reply::Ok
            }
            CommandId::Revisions => {
                let revision = |key: &[u8]| self.value(db, key).map_or(0, |(_, revision)| revision);
                let all = args.iter_from(1).map(revision).chain([self.revision.get()]);
                Reply::Array(all.map(|number| Reply::Int(number.cast_signed())).collect())
            }
            CommandId::Object => Reply::bulk(b"embstr"),
            CommandId::KeyEvents => {
                self.channels.key_events.set(KeyEvents::parse(args.at(1)).unwrap());
                Reply::Ok
            }
            // The fake node stores no lists, so SORT always has an empty result.
            CommandId::Sort if args.len() > 2 => Reply::Int(0),
            CommandId::Sort => Reply::Array(Vec::new()),
            CommandId::Dbsize => {
                let store = self.store.borrow();
                Reply::Int(i64::try_from(store.keys().filter(|key| key.0 == db).count()).unwrap())
            }
            other => panic!("the fake member does not know {other:?}"),
        })
    }

    fn transact(&self, transaction: Transaction) -> Answer {
        for watch in &transaction.watches {
            let revision = self.value(watch.db, &watch.key).map_or(0, |(_, revision)| revision);
            if revision != watch.revision {
                return Ok(Reply::NilArray);
            }
        }
        if transaction.calls.iter().any(|call| call.args.as_args().at(1) == b"fail:oom") {
            return Ok(Reply::error(ErrorCode::Oom, "no memory"));
        }
        let mut replies = Vec::new();
        for call in &transaction.calls {
            replies.push(self.execute(call.spec.id, call.db, call.args.as_args())?);
        }
        Ok(Reply::Array(replies))
    }
}

/// One connection's session with the fake node.
struct FakeSession {
    fake: Rc<FakeNode>,
    answers: VecDeque<Answer>,
    /// The database and key on which the session's BLPOP is blocked.
    waits_for: Option<(u8, Bytes)>,
}

impl FakeSession {
    /// Completes the blocked BLPOP if its key now has a value.
    fn look_again(&mut self) {
        let Some((db, key)) = self.waits_for.clone() else { return };
        let found = self.fake.store.borrow_mut().remove(&(db, key.to_vec()));
        if let Some((value, _)) = found {
            self.waits_for = None;
            self.answers.push_back(Ok(Reply::Array(vec![Reply::Bulk(key), Reply::Bulk(value)])));
        }
    }
}

impl quorate_api::Session for FakeSession {
    fn submit(&mut self, call: Call<'_>) {
        self.fake.submitted.set(self.fake.submitted.get() + 1);
        if call.spec.id == CommandId::Blpop {
            self.waits_for = Some((call.db, Bytes::copy_from_slice(call.args.at(1))));
            return self.look_again();
        }
        self.answers.push_back(self.fake.execute(call.spec.id, call.db, call.args));
    }
    fn transact(&mut self, transaction: Transaction) {
        self.answers.push_back(self.fake.transact(transaction));
    }
    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        self.look_again();
        if !self.answers.is_empty() && self.fake.is_allowed() {
            return Poll::Ready(self.answers.pop_front().unwrap());
        }
        self.fake.wakers.borrow_mut().push(cx.waker().clone());
        Poll::Pending
    }
    fn outstanding(&self) -> usize {
        self.answers.len()
    }
    fn set_consistency(&mut self, consistency: Option<Consistency>) {
        self.fake.consistencies.borrow_mut().push(consistency);
    }
    fn act_under(&mut self, _: AclVersion) {}
    fn act_as(&mut self, _: quorate_api::audit::Sender) {}
    fn may_be_served(&self) -> bool {
        false
    }
    fn track(&mut self, _: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        Err(Error::not_applied("this member tracks no keys"))
    }
    fn execution_time(&self, _: u64) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    fn seen_index(&self) -> u64 {
        self.fake.revision.get()
    }
    fn is_waiting(&self) -> bool {
        self.waits_for.is_some()
    }
    fn cut_short(&mut self) {
        if self.waits_for.take().is_some() {
            self.answers.push_back(Ok(Reply::NilArray));
        }
    }
}

/// A fake pub/sub service, which keeps the subscribers of the whole cluster in one list.
#[derive(Default)]
pub struct FakeChannels {
    /// Makes the pub/sub service defer its responses instead of returning them immediately.
    pub is_slow: Cell<bool>,
    /// The most messages that have ever been queued for one subscriber.
    pub longest_queue: Cell<usize>,
    key_events: Cell<KeyEvents>,
    listeners: RefCell<Vec<Rc<SubscriberState>>>,
}

#[derive(Default)]
pub struct SubscriberState {
    topics: RefCell<BTreeSet<Topic>>,
    letters: RefCell<VecDeque<Delivery>>,
    waker: RefCell<Option<Waker>>,
    is_cut: Cell<bool>,
}

impl FakeChannels {
    /// Marks every subscriber as cut off for reading too slowly.
    pub fn cut(&self) {
        for listener in &*self.listeners.borrow() {
            listener.is_cut.set(true);
            listener.wake();
        }
    }

    fn count(&self, is_meant: impl Fn(&Topic) -> bool) -> usize {
        let listeners = self.listeners.borrow();
        listeners.iter().filter(|one| one.topics.borrow().iter().any(&is_meant)).count()
    }
}

impl SubscriberState {
    fn wake(&self) {
        if let Some(waker) = &*self.waker.borrow() {
            waker.wake_by_ref();
        }
    }
}

/// Returns whether the channel `name` matches `pattern`. The only supported wildcard is a trailing
/// `*`.
fn fits(pattern: &Topic, name: &[u8]) -> bool {
    pattern.kind == TopicKind::Pattern
        && pattern
            .name
            .strip_suffix(b"*")
            .map_or(&pattern.name[..] == name, |it| name.starts_with(it))
}

/// Wraps the fake pub/sub service, and delays each of its responses by one poll.
struct SlowChannels(Rc<FakeChannels>);

fn later(told: PubSubReply) -> PubSubReply {
    let PubSubReply::Now(answer) = told else { return told };
    PubSubReply::Later(Box::pin(async {
        quorate_env::tasks::yield_now().await;
        answer
    }))
}

impl Channels for SlowChannels {
    fn send(&self, message: Message) -> PubSubReply {
        later(self.0.send(message))
    }
    fn inquire(&self, pubsub_query: PubSubQuery) -> PubSubReply {
        later(self.0.inquire(pubsub_query))
    }
    fn enter(&self) -> Box<dyn Subscriber> {
        self.0.enter()
    }
    fn counts(&self) -> TopicCounts {
        self.0.counts()
    }
    fn key_events(&self) -> KeyEvents {
        self.0.key_events()
    }
    fn publish(&self, _: Message) -> usize {
        panic!("its work has no limit")
    }
    fn subscribers(&self, _: &Topic) -> usize {
        panic!("its work has no limit")
    }
    fn topics(&self, _: TopicKind, _: Option<&[u8]>) -> Vec<Bytes> {
        panic!("its work has no limit")
    }
}

impl Channels for FakeChannels {
    fn publish(&self, message: Message) -> usize {
        let (message, mut count) = (Rc::new(message), 0);
        for listener in &*self.listeners.borrow() {
            for topic in &*listener.topics.borrow() {
                let is_sharded = message.topic.kind == TopicKind::ShardChannel;
                let pattern = match topic {
                    topic if *topic == message.topic => None,
                    topic if !is_sharded && fits(topic, &message.topic.name) => {
                        Some(topic.name.clone())
                    }
                    _ => continue,
                };
                let letter = Delivery { message: Rc::clone(&message), pattern };
                listener.letters.borrow_mut().push_back(letter);
                let queued = listener.letters.borrow().len();
                self.longest_queue.set(self.longest_queue.get().max(queued));
                listener.wake();
                count += 1;
            }
        }
        count
    }
    fn enter(&self) -> Box<dyn Subscriber> {
        let listener = Rc::<SubscriberState>::default();
        self.listeners.borrow_mut().push(Rc::clone(&listener));
        Box::new(FakeSubscriber(listener))
    }
    fn subscribers(&self, topic: &Topic) -> usize {
        self.count(|other| other == topic)
    }
    fn topics(&self, kind: TopicKind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        let pattern = Bytes::copy_from_slice(pattern.unwrap_or(b"*"));
        let pattern = Topic { kind: TopicKind::Pattern, name: pattern };
        let mut all = BTreeSet::new();
        for listener in &*self.listeners.borrow() {
            let topics = listener.topics.borrow();
            let found = topics.iter().filter(|it| it.kind == kind && fits(&pattern, &it.name));
            all.extend(found.map(|topic| topic.name.clone()));
        }
        all.into_iter().collect()
    }
    fn key_events(&self) -> KeyEvents {
        self.key_events.get()
    }
    fn counts(&self) -> TopicCounts {
        TopicCounts {
            channels: self.topics(TopicKind::Channel, None).len(),
            patterns: self.topics(TopicKind::Pattern, None).len(),
            shard_channels: self.topics(TopicKind::ShardChannel, None).len(),
        }
    }
}

struct FakeSubscriber(Rc<SubscriberState>);

impl Subscriber for FakeSubscriber {
    fn subscribe(&mut self, topics: &[Topic]) -> Result<(), Error> {
        if topics.iter().any(|topic| &topic.name[..] == b"fail:full") {
            return Err(Error::Overloaded { reason: "too many".into() });
        }
        self.0.topics.borrow_mut().extend(topics.iter().cloned());
        Ok(())
    }
    fn unsubscribe(&mut self, topics: &[Topic]) {
        self.0.topics.borrow_mut().retain(|topic| !topics.contains(topic));
    }
    fn take(&mut self) -> Option<Delivery> {
        self.0.letters.borrow_mut().pop_front()
    }
    fn is_cut_off(&self) -> bool {
        self.0.is_cut.get()
    }
    fn wake(&self, waker: &Waker) {
        *self.0.waker.borrow_mut() = Some(waker.clone());
    }
}

impl Drop for FakeSubscriber {
    fn drop(&mut self) {
        self.0.topics.borrow_mut().clear();
    }
}

/// Implements the node API for the fake node.
struct FakeApi(pub Rc<FakeNode>);

/// Returns the API stub through which the front-end accesses the fake node.
pub fn api(fake: &Rc<FakeNode>) -> Stub {
    let [open, status, channels, administer] = [(); 4].map(|()| FakeApi(Rc::clone(fake)));
    Stub {
        open: Box::new(move || open.open()),
        status: Box::new(move || status.status()),
        channels: Box::new(move || channels.channels()),
        administer: Box::new(move |request| administer.administer(request)),
        roster: Rc::clone(&fake.roster),
    }
}

impl FakeApi {
    fn open(&self) -> Box<dyn quorate_api::Session> {
        Box::new(FakeSession {
            fake: Rc::clone(&self.0),
            answers: VecDeque::new(),
            waits_for: None,
        })
    }
    fn channels(&self) -> Rc<dyn Channels> {
        if self.0.channels.is_slow.get() {
            return Rc::new(SlowChannels(Rc::clone(&self.0.channels)));
        }
        Rc::<FakeChannels>::clone(&self.0.channels)
    }
    fn status(&self) -> Status {
        if self.0.is_loading.get() {
            return Status { loading: true, ..Status::default() };
        }
        let is_follower = self.0.is_follower.get();
        let member = |node: u64| MemberStatus {
            node,
            id: format!("node{node}"),
            addr: format!("10.0.0.{node}:7000"),
            peer_addr: format!("10.0.0.{node}:7001"),
            voter: node <= 3,
            silent_ms: u64::from(node == self.0.down.get()),
            leader: node == if is_follower { 2 } else { 1 },
            is_catching_up: node == self.0.behind.get(),
            matched: 41,
            lag: 1,
            alive: true,
            ..MemberStatus::default()
        };
        let leaders = self.0.shard_leaders.borrow();
        let mut shards = Vec::new();
        for (&last_leader, (id, slots)) in leaders.iter().zip([(1, "0-8191"), (2, "8192-16383")]) {
            let members = vec![member(last_leader)];
            let known = Status { last_leader, members, ..Status::default() };
            let shard = ShardStatus::of_member(ShardId(id), known);
            shards.push(ShardStatus { slots: slots.parse().unwrap(), ..shard });
        }
        Status {
            id: "node1".into(),
            node: if shards.is_empty() { 1 } else { 2 },
            shards,
            addr: "10.0.0.1:7000".into(),
            cluster: "c0ffee".into(),
            group: 1,
            is_always_primary: self.0.is_always_primary.get(),
            has_direct_routing: !leaders.is_empty(),
            role: if is_follower { Role::Follower } else { Role::Leader },
            leader: if is_follower { 2 } else { 1 },
            last_leader: if is_follower { 2 } else { 1 },
            is_cut_off: self.0.is_cut_off.get(),
            is_isolated: self.0.is_isolated.get(),
            term: 3,
            commit: 42,
            applied: 42,
            members: (1..=3 + self.0.learners.get()).map(member).collect(),
            engine: "memory",
            engine_memory_bytes: 1536,
            max_memory_bytes: 1 << 30,
            databases: vec![(0, 2, 1)],
            uptime_ms: 90_061_000,
            ..Status::default()
        }
    }
    fn administer(&self, request: AdminRequest) -> AdminFuture {
        let (index, replicas, timeout_ms) = match request {
            AdminRequest::Wait { index, replicas, timeout_ms } => (index, replicas, timeout_ms),
            AdminRequest::KillScript => return Box::pin(async { Ok(AdminReply::Done) }),
            _ => panic!("the fake member knows only WAIT and SCRIPT KILL"),
        };
        Box::pin(async move {
            if timeout_ms == 0 && replicas > 2 {
                std::future::pending::<()>().await;
            }
            assert!(index < 1000);
            Ok(AdminReply::Replicas(2))
        })
    }
}
