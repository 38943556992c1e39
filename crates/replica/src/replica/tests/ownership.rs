//! Tests that a shard executes only the requests that its own ownership record allows, regardless
//! of what a router sends.

use std::task::{Context, Poll, Waker};

use quorate_api::scope::Scope;
use quorate_api::shards::{ShardId, ShardMap};
use quorate_api::{Answer, Error, Idempotency, OwnedCall, Reply};

use super::world::{ReplicaFixture, ReplicaSetup};
use crate::encoding::shards::{GroupShardingRole, Ownership};

const OWN: Scope = Scope::Slots { first: 8192, last: 16_383 };

/// Sends `requests` as one pipeline. Each write uses its own text as its idempotency key.
fn ask(world: &mut ReplicaFixture, requests: &[(Scope, &str)]) -> Vec<Answer> {
    let session = world.replica.open_session();
    for (scope, line) in requests {
        let idempotency = Some(Idempotency { client: line.to_string().into(), sequence: 0 });
        let call = OwnedCall { idempotency, ..OwnedCall::new(line.split(' ')).unwrap() };
        session.set_scope((*scope).into());
        world.replica.submit(&session, &call.as_call());
    }
    world.settle();
    let answer = |_| match session.poll_answer(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(answer) => answer,
        Poll::Pending => panic!("no answer"),
    };
    requests.iter().map(answer).collect()
}

#[test]
fn a_request_for_keys_of_another_shard_is_rejected_and_has_no_effect() {
    let slots = ShardMap::even(2).slots(ShardId(2)).unwrap().clone();
    let shards = Some(GroupShardingRole::Shard(Ownership {
        shard: ShardId(2),
        slots,
        ..Ownership::default()
    }));
    let mut world = ReplicaFixture::alone(ReplicaSetup { shards, ..ReplicaSetup::new(1) });
    world.pass_ms(1500);
    let script = "EVAL return(redis.call('INCR','a')) 1 a";
    let partly = Scope::Slots { first: 8191, last: 8192 };
    for foreign in [Scope::slot(0), partly, Scope::Databases, Scope::Root] {
        // Send a single read, a read between writes, a plain write, and a script, which the leader
        // executes speculatively.
        let read = (foreign, "GET a");
        let mut answers = ask(&mut world, &[read]);
        answers.extend(ask(&mut world, &[(foreign, "INCR a"), read, (foreign, script)]));
        for answer in answers {
            let Err(Error::NotApplied { reason, .. }) = answer else { panic!("{answer:?}") };
            assert!(reason.contains("does not serve these keys"), "{reason}");
        }
    }
    let of_a = Scope::of_key(0, b"a");
    // The leader's speculative execution must skip the refused INCRBY too, or the script would
    // return 3.
    let requests = [(partly, "INCRBY a 1"), (OWN, "INCR a"), (of_a, script), (of_a, "GET a")];
    let answers = ask(&mut world, &requests);
    assert_eq!(answers[1..], [Reply::Int(1), Reply::Int(2), Reply::bulk(b"2")].map(Ok));
}
