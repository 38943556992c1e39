//! The router between made-up members, in every order in which its tasks may run.

mod world;

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::task::Poll;

use quorate_api::acl::AclVersion;
use quorate_api::limits::{OUTPUT_BYTES_PAUSE, UNREAD_BYTES_MAX};
use quorate_api::scope::several_slots;
use quorate_api::slot::slot;
use quorate_api::{Error, OwnedCall, Reply, Session, Transaction};

use self::world::{Client, Data, World};
use super::links::QUEUED_BYTES_SHARED;

const MIB: usize = 1024 * 1024;

/// With three shards, these keys are in the first and in the last.
const OF_FIRST: &str = "b";
const OF_LAST: &str = "a";

fn call(line: &str) -> OwnedCall {
    OwnedCall::new(line.split(' ')).unwrap()
}

/// A client whose keys are its own, so that one map that executes its commands in order is a model
/// of all that it may be told.
struct Modelled {
    client: Client,
    name: u64,
    model: Data,
    acl_version: AclVersion,
    expected: VecDeque<Reply>,
}

impl Modelled {
    fn new(world: &mut World) -> Self {
        let (client, name) = (world.open(), world.below(u64::MAX));
        let (model, expected) = Default::default();
        Self { client, name, model, acl_version: AclVersion::TRUSTED, expected }
    }

    fn call(&self, world: &mut World) -> OwnedCall {
        let mut key = || format!("{{{}}}{}:{}", world.below(5), self.name, world.below(2));
        let (one, two, three) = (key(), key(), key());
        let line = match world.below(8) {
            0 => format!("SET {one} {}", "v".repeat(1 << world.below(20))),
            1 => format!("GETSET {one} {}", world.below(1000)),
            2 => format!("MGET {one} {two} {three}"),
            3 => format!("DEL {one} {two} {three}"),
            4 => format!("EXISTS {one} {two} {three}"),
            5 => format!("MSET {one} 1 {two} 2"),
            6 => "FUNCTION.STATS".to_owned(),
            _ => format!("GET {one}"),
        };
        OwnedCall { db: u8::from(world.below(4) == 0), ..call(&line) }
    }

    fn submit(&mut self, world: &mut World) {
        if world.below(20) == 0 {
            self.acl_version = AclVersion(world.below(1000));
            self.client.session.act_under(self.acl_version);
        }
        let is_transaction = world.below(6) == 0;
        let calls = Vec::from_iter((0..=u8::from(is_transaction)).map(|_| self.call(world)));
        let places = calls.iter().flat_map(|call| {
            let args = call.args.as_args();
            let keys = call.spec.key_positions(args).map(move |at| (call.db == 0, args.at(at)));
            let keys = keys.map(|(is_divided, key)| Some(is_divided.then(|| slot(key))));
            keys.chain((args.len() == 1).then_some(None))
        });
        let places = std::collections::BTreeSet::from_iter(places);
        let is_refused = places.len() > 1 && (is_transaction || calls[0].spec.name == "MSET");
        let mut execute = |call: &OwnedCall| self.model.execute(call.as_call(), self.acl_version);
        self.expected.push_back(match is_transaction {
            _ if is_refused => several_slots(),
            true => Reply::Array(calls.iter().map(execute).collect()),
            false => execute(&calls[0]),
        });
        match is_transaction {
            true => self.client.session.transact(Transaction { calls, ..Transaction::default() }),
            false => self.client.session.submit(calls[0].as_call()),
        }
    }

    /// Takes up to `most` answers.
    fn read(&mut self, most: u64) {
        for _ in 0..most {
            let Poll::Ready(answer) = self.client.poll() else { break };
            match (answer.unwrap(), self.expected.pop_front().unwrap()) {
                (Reply::Error(one), Reply::Error(other)) => {
                    assert_eq!(one.message[..9], other.message[..9]);
                }
                (reply, expected) => {
                    assert!(reply == expected, "{reply:.99?}, not {expected:.99?}");
                }
            }
        }
        assert_eq!(self.client.session.outstanding(), self.expected.len());
    }
}

#[test]
fn each_client_is_told_what_one_server_would_tell_it_in_order() {
    let chosen = std::env::var("QUORATE_TEST_SEED").ok().map(|seed| seed.parse().unwrap());
    for seed in chosen.map_or(1..=40, |seed| seed..=seed) {
        println!("QUORATE_TEST_SEED={seed} cargo test -p quorate-shards each_client");
        let mut world = World::new(seed, [1, 2, 3, 64][usize::try_from(seed % 4).unwrap()]);
        let mut clients = Vec::from_iter((0..4).map(|_| Modelled::new(&mut world)));
        for _ in 0..1500 {
            let client = &mut clients[world.pick(4)];
            match world.below(100) {
                // Answers to the old session are on their way while the new one takes its place.
                0 => {
                    client.client.session = world.open().session;
                    *client = Modelled::new(&mut world);
                }
                1..30 => client.submit(&mut world),
                30..45 => client.read(world.below(8)),
                _ => _ = world.step(),
            }
        }
        // From here on, only who is woken goes on.
        while world.settle() || clients.iter().any(|it| it.client.is_woken()) {
            clients.iter_mut().for_each(|client| client.read(u64::MAX));
        }
        assert!(clients.iter().all(|client| client.expected.is_empty()), "a wake-up was lost");
        drop(clients);
        world.settle();
        assert_eq!(world.open_sessions(), 0);
        for end in &world.ends {
            assert_eq!(end.queued_bytes.load(Ordering::Relaxed), 0);
            assert_eq!(end.unanswered_bytes.load(Ordering::Relaxed), 0);
            assert_eq!(end.untaken_bytes.load(Ordering::Relaxed), 0);
        }
    }
}

#[test]
fn commands_for_a_member_that_stands_still_are_limited_and_other_shards_go_on() {
    let mut world = World::new(1, 3);
    let (mut flooding, mut other) = (world.open(), world.open());
    let set = call(&format!("SET {OF_LAST} {}", "v".repeat(MIB)));
    let admitted = QUEUED_BYTES_SHARED / MIB;
    for number in 0..=admitted {
        flooding.session.submit(set.as_call());
        // Half of them are with the member already.
        while number == admitted / 2 && world.run_task() {}
    }
    other.session.submit(call(&format!("SET {OF_FIRST} 1")).as_call());
    other.session.submit(call(&format!("DEL {OF_FIRST} {OF_LAST}")).as_call());
    other.session.submit(call(&format!("EXISTS {OF_FIRST}")).as_call());
    let answers = world.answers(&mut flooding);
    assert!(answers[..admitted].iter().all(|answer| *answer == Ok(Reply::Ok)));
    assert!(matches!(answers[admitted..], [Err(Error::Overloaded { .. })]));
    let answers = world.answers(&mut other);
    assert!(matches!(
        answers[..],
        [Ok(Reply::Ok), Err(Error::Overloaded { .. }), Ok(Reply::Int(1))]
    ));
}

#[test]
fn answers_that_a_client_does_not_take_stay_with_the_member() {
    let mut world = World::new(1, 3);
    let mut slow = world.open();
    slow.session.submit(call(&format!("SET k {}", "v".repeat(MIB / 4))).as_call());
    (0..100).for_each(|_| slow.session.submit(call("GET k").as_call()));
    world.settle();
    assert_eq!(world.ends[0].untaken_bytes.load(Ordering::Relaxed), OUTPUT_BYTES_PAUSE);
    assert!(world.answers(&mut slow).iter().filter(|answer| answer.is_ok()).count() == 101);
}

#[test]
fn beyond_the_limit_on_untaken_answers_a_read_is_refused_but_no_write() {
    let mut world = World::new(1, 3);
    let mut client = world.open();
    client.session.submit(call(&format!("SET k {}", "v".repeat(8 * MIB))).as_call());
    world.answers(&mut client);
    let mut slow = Vec::from_iter((0..UNREAD_BYTES_MAX / (8 * MIB)).map(|_| world.open()));
    slow.iter_mut().for_each(|slow| slow.session.submit(call("GET k").as_call()));
    world.settle();
    client.session.submit(call("GET k").as_call());
    client.session.submit(call("GETSET k small").as_call());
    let answers = world.answers(&mut client);
    assert!(matches!(answers[..], [Err(Error::Overloaded { .. }), Ok(Reply::Bulk(_))]));
}

#[test]
fn a_divided_write_that_fails_in_part_is_unknown() {
    let mut world = World::new(1, 3);
    let mut client = world.open();
    let mut ask = |world: &mut World, name: &str| {
        client.session.submit(call(&format!("{name} {OF_FIRST} {OF_LAST}")).as_call());
        world.answers(&mut client).remove(0)
    };
    let refusal = Error::not_applied("no leader");
    world.members[3].failure.replace(Some(refusal.clone()));
    assert_eq!(ask(&mut world, "MGET"), Err(refusal.clone()));
    let Err(Error::Unknown { reason }) = ask(&mut world, "DEL") else { panic!() };
    assert!(reason.contains("in shard 3: not applied: no leader"), "{reason}");
    world.members[1].failure.replace(Some(refusal.clone()));
    assert_eq!(ask(&mut world, "DEL"), Err(refusal));
}

#[test]
fn when_a_members_thread_ends_what_it_has_is_unknown_and_the_rest_is_refused() {
    let mut world = World::new(1, 1);
    let mut client = world.open();
    client.session.submit(call("SET k 1").as_call());
    assert!(client.poll().is_pending());
    world.end_last_relay();
    client.session.submit(call("SET k 2").as_call());
    let answers = world.answers(&mut client);
    assert!(matches!(answers[..], [Err(Error::Unknown { .. }), Err(Error::Stopped { .. })]));
}
