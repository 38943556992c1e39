//! Compares the replies to random commands with a sequential model while shards split and move.
//! Some seeds also break connections to remote members, and some create namespaces.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use quorate_api::acl::AclVersion;
use quorate_api::namespace::Namespaces;
use quorate_api::prefix::Prefix;
use quorate_api::scope::several_slots;
use quorate_api::shards::{ShardId, Slots, Split};
use quorate_api::slot::slot;
use quorate_api::{CommandId as Id, Error, OwnedCall, Reply, Session, Transaction};

use super::call;
use super::members::FakeKeyspace;
use super::world::{Client, Fixture, Location};

#[derive(Clone, Copy)]
struct Scenario {
    /// The test has only one client, which may therefore use commands on the whole keyspace, such
    /// as `FLUSHALL`.
    is_alone: bool,
    breaks: bool,
    /// Splits also create namespaces. Their key prefixes never extend beyond the hash tag.
    has_namespaces: bool,
}

/// A test client with a model of its expected replies. No other client uses its keys, so executing
/// its commands in order on a private map predicts every reply.
struct ModelClient {
    client: Client,
    name: u64,
    model: FakeKeyspace,
    acl_version: AclVersion,
    /// The expected reply to each outstanding request, with the request's first command.
    expected: VecDeque<(Reply, OwnedCall)>,
    /// A command has failed, so the model may differ from the cluster until it is resynchronized.
    has_failed: bool,
}

impl ModelClient {
    fn new(world: &mut Fixture) -> Self {
        let client = world.open();
        let name = world.below(u64::MAX);
        let acl_version = AclVersion::TRUSTED;
        Self {
            client,
            name,
            model: FakeKeyspace::default(),
            acl_version,
            expected: VecDeque::new(),
            has_failed: false,
        }
    }

    /// Generates a random command from the first `kinds` command types. If `tag_and_db` is set, all
    /// keys use that hash tag and database.
    fn call(&self, world: &mut Fixture, kinds: u64, tag_and_db: Option<(u64, u8)>) -> OwnedCall {
        let mut key = || {
            let tag = tag_and_db.map_or_else(|| world.below(6), |it| it.0);
            format!("{{{tag}}}{}:{}", self.name, world.below(2))
        };
        let one = key();
        let two = key();
        let three = key();
        let line = match world.below(kinds) {
            0 => format!("SET {one} {}", "v".repeat(1 << world.below(14))),
            1 | 2 => format!("GETSET {one} {}", world.below(u64::MAX)),
            3 => format!("MGET {one} {two} {three}"),
            4 => format!("DEL {one} {two} {three}"),
            5 => format!("EXISTS {one} {two} {three}"),
            6 => format!("MSET {one} 1 {two} 2"),
            7 => format!("GET {one}"),
            8 => "FUNCTION.STATS".to_owned(),
            9 => format!("BLPOP {one} 0"),
            10 => "DBSIZE".to_owned(),
            11 => "KEYS *".to_owned(),
            _ => "FLUSHALL".to_owned(),
        };
        let db = tag_and_db.map_or_else(|| u8::from(world.below(4) == 0), |it| it.1);
        OwnedCall { db, ..call(&line) }
    }

    fn submit(&mut self, world: &mut Fixture, rules: Scenario) {
        if self.expected.back().is_some_and(|(_, call)| call.spec.id == Id::Blpop) {
            return;
        }
        if world.below(20) == 0 {
            self.acl_version = AclVersion(world.below(1000));
            self.client.session.act_under(self.acl_version);
        }
        let is_transaction = world.below(6) == 0;
        let kinds =
            if is_transaction { 8 } else { 9 + 3 * u64::from(rules.is_alone) + world.below(2) };
        // Until the router has applied the first split, the model cannot predict whether a
        // cross-slot request is rejected.
        // With namespaces, any split can change that.
        let is_sharded = *world.shared.shards.borrow() > 0 && !rules.has_namespaces;
        let tag_and_db = (world.below(6), u8::from(world.below(4) == 0));
        let is_single_slot = is_transaction && (!is_sharded || world.below(2) == 0);
        let tag_and_db = is_single_slot.then_some(tag_and_db);
        let calls = Vec::from_iter(
            (0..=u8::from(is_transaction)).map(|_| self.call(world, kinds, tag_and_db)),
        );
        let slots = BTreeSet::from_iter(calls.iter().flat_map(|call| {
            let args = call.args.as_args();
            let has_slots = call.db == 0 || rules.has_namespaces;
            call.spec.key_positions(args).map(move |at| has_slots.then(|| slot(args.at(at))))
        }));
        let is_rejected = slots.len() > 1 && (is_transaction || calls[0].spec.id == Id::Mset);
        let mut execute =
            |call: &OwnedCall| self.model.execute(call.as_call(), self.acl_version, &|_, _| true);
        if is_rejected && !is_sharded {
            return;
        }
        let reply = if is_rejected {
            several_slots()
        } else if is_transaction {
            Reply::Array(calls.iter().map(execute).collect())
        } else {
            execute(&calls[0])
        };
        self.expected.push_back((reply, calls[0].clone()));
        if is_transaction {
            self.client.session.transact(Transaction { calls, ..Transaction::default() });
        } else {
            self.client.session.submit(calls[0].as_call());
        }
    }

    /// Reads up to `most` responses, and compares them with the model's predictions.
    fn read(&mut self, world: &Fixture, rules: Scenario, most: u64) {
        for _ in 0..most {
            let Poll::Ready(answer) = self.client.poll() else { break };
            let (expected, call) = self.expected.pop_front().unwrap();
            match (answer, expected) {
                (Err(error), _) => {
                    assert!(rules.breaks, "{call:.99?}: {error}");
                    let is_written =
                        world.cluster.written.borrow().contains(call.args.as_args().at(2));
                    assert!(
                        !is_written
                            || call.spec.id != Id::Getset
                            || matches!(error, Error::Unknown { .. })
                    );
                    // Distrust the model even if `call` is a read, because `call` may be the first
                    // command of a transaction whose second command writes.
                    self.has_failed |= !matches!(call.spec.id, Id::Dbsize | Id::Keys);
                }
                _ if self.has_failed => {}
                (Ok(Reply::Error(one)), Reply::Error(other)) => {
                    assert_eq!(one.message[..9], other.message[..9]);
                }
                (Ok(Reply::Array(keys)), Reply::Array(all)) if call.spec.id == Id::Keys => {
                    assert!(keys.len() == all.len() && all.iter().all(|key| keys.contains(key)));
                }
                (Ok(reply), expected) => {
                    assert!(
                        reply == expected,
                        "{}: {reply:.99?}, not {expected:.99?}",
                        call.spec.name
                    );
                }
            }
        }
        assert_eq!(self.client.session.outstanding(), self.expected.len());
        if self.has_failed && self.expected.is_empty() {
            self.model = world.cluster.data.borrow().clone();
            self.has_failed = false;
        }
    }

    fn unblock(&mut self) {
        if self.client.session.is_waiting() {
            self.client.session.cut_short();
        }
    }
}

/// The split in progress, if any, and the number of steps completed since it was planned.
#[derive(Default)]
struct SplitProgress(Option<(Split, u8)>);

impl SplitProgress {
    fn step(&mut self, world: &mut Fixture, rules: Scenario) {
        let Some((split, steps)) = self.0.take() else { return self.plan(world, rules) };
        match steps {
            0 if world.below(5) == 0 => return world.end_plan(),
            0 => world.cluster.split(&split),
            1 => {
                let location = [Location::Local, Location::Remote][world.pick(2)];
                world.machine.put(split.child, location);
            }
            _ => return world.end_plan(),
        }
        self.0 = Some((split, steps + 1));
    }

    fn plan(&mut self, world: &mut Fixture, rules: Scenario) {
        let (parent, tag) = random_owner(world, rules);
        let kind = world.below(3);
        let map = world.cluster.map.borrow().clone();
        let slots = map.slots(parent).map_or_else(Slots::all, |all| {
            all.filter(|slot| {
                [slot == tag, slot >= tag, slot < tag][usize::try_from(kind).unwrap()]
            })
        });
        let mut split = world.split_of(parent, slots);
        if rules.has_namespaces && parent == ShardId::ROOT {
            split.namespaces = Namespaces::whole().into();
        } else if rules.has_namespaces && world.below(4) > 0 {
            let prefixes = Vec::from_iter((0..=world.below(2)).map(|_| random_prefix(world)));
            let Ok(plan) = map.plan_namespace(&prefixes) else { return };
            split = Split { number: split.number, ..plan };
        }
        if map.after(&split).is_some() {
            world.plan(&split);
            // Complete the requests from before a split by slots was planned. In a real cluster,
            // they finish before the new shard has caught up.
            if split.prefixes.is_empty() {
                world.settle();
            }
            self.0 = Some((split, 0));
        }
    }
}

fn random_prefix(world: &mut Fixture) -> Prefix {
    let tag = format!("{{{}}}", world.below(6));
    Prefix::new(u8::from(world.below(3) == 0), &tag[..world.pick(4)]).unwrap()
}

/// Returns the shard and the slot of a random hash tag.
fn random_owner(world: &mut Fixture, rules: Scenario) -> (ShardId, u16) {
    let key = format!("{{{}}}", world.below(6));
    let db = u8::from(rules.has_namespaces && world.below(3) == 0);
    (world.cluster.map.borrow().shard_of_key(db, key.as_bytes()), slot(key.as_bytes()))
}

fn disturb(world: &mut Fixture, rules: Scenario) {
    let count = world.cluster.map.borrow().count();
    let (shard, _) = random_owner(world, rules);
    match (world.machine.location(shard), world.below(3)) {
        (Location::Unavailable, _) => {}
        _ if count == 0 => {}
        (Location::Remote, 0) => world.machine.put(shard, Location::Local),
        (Location::Remote, 1) if rules.breaks => world.machine.break_upstreams(shard),
        _ => world.machine.put(shard, Location::Remote),
    }
}

/// Runs one randomized test, and returns how many requests the groups rejected because their slots
/// had moved.
fn run(seed: u64, has_namespaces: bool) -> usize {
    let rules = Scenario {
        is_alone: seed.is_multiple_of(3),
        breaks: seed.is_multiple_of(4),
        has_namespaces,
    };
    let mut world = Fixture::new(seed, [0, 0, 1, 3, 48][usize::try_from(seed % 5).unwrap()]);
    let count = if rules.is_alone { 1 } else { 4 };
    let mut clients = Vec::from_iter((0..count).map(|_| ModelClient::new(&mut world)));
    let mut splitting = SplitProgress::default();
    let mut left = Vec::new();
    for _ in 0..2000 {
        let client = &mut clients[world.pick(count)];
        match world.below(200) {
            // Replace the client, so that a new session reuses the table index while responses to
            // the old session are still in flight.
            0 if !rules.is_alone => {
                let old = std::mem::replace(client, ModelClient::new(&mut world));
                let pops = old.expected.back().is_some_and(|(_, it)| it.spec.id == Id::Blpop);
                if !pops {
                    left.push((old.name, old.model));
                }
            }
            1..4 => splitting.step(&mut world, rules),
            4 | 5 => disturb(&mut world, rules),
            6..12 => world.advance(Duration::from_millis(20)),
            12..16 => client.unblock(),
            16..56 => client.submit(&mut world, rules),
            56..86 => {
                let most = world.below(8);
                client.read(&world, rules, most);
            }
            _ => _ = world.step(),
        }
    }
    while splitting.0.is_some() {
        splitting.step(&mut world, rules);
    }
    // From now on, only woken clients and tasks make progress, so a lost wake-up fails the test.
    for _ in 0..3 {
        world.run_for(200);
        while world.settle() || clients.iter().any(|it| it.client.is_woken()) {
            clients.iter_mut().for_each(|client| client.read(&world, rules, u64::MAX));
            clients.iter_mut().for_each(ModelClient::unblock);
        }
        clients.iter_mut().for_each(ModelClient::unblock);
    }
    assert!(clients.iter().all(|client| client.expected.is_empty()), "a wake-up was lost");
    assert!(world.shared.table.borrow().backlogs().all(|backlog| backlog.queues.is_empty()));
    left.extend(clients.into_iter().map(|client| (client.name, client.model)));
    world.settle();
    check_final_state(&world, if rules.breaks { &[] } else { &left });
    world.cluster.rejections.get()
}

/// Asserts that all writes have taken effect, including the writes of disconnected clients, and
/// that no session, relay or memory reservation has leaked.
fn check_final_state(world: &Fixture, models: &[(u64, FakeKeyspace)]) {
    for (name, model) in models {
        let mut own = world.cluster.data.borrow().0.clone();
        own.retain(|(_, key), _| key[3..].starts_with(format!("{name}:").as_bytes()));
        assert!(own == model.0, "the keys of {name} differ");
    }
    assert!(world.cluster.is_idle());
    let shards = world.cluster.map.borrow().count();
    assert_eq!(world.machine.relays(), usize::from(shards));
    for shard in (1..=shards).map(ShardId) {
        let table = world.shared.table.borrow();
        let upstream = table.routes.current(shard).unwrap();
        assert_eq!(upstream.is_local, world.machine.location(shard) == Location::Local);
        assert_eq!(upstream.exchange.queued_bytes.load(Ordering::Relaxed), 0);
        assert_eq!(upstream.exchange.unread_bytes.bytes(), 0);
        assert_eq!(upstream.unanswered, 0);
    }
}

#[test]
fn each_client_gets_the_replies_of_a_single_server_in_order() {
    let first: u64 = std::env::var("QUORATE_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let count = if std::env::var("QUORATE_TEST_ALL").is_ok() { 2000 } else { 60 };
    let rejections = (first..first + count).map(|seed| {
        println!("QUORATE_TEST_SEED={seed} cargo test -p quorate-shards each_client");
        run(seed, false) + run(seed, true)
    });
    assert!(rejections.sum::<usize>() > 100, "hardly anything was repeated");
}
