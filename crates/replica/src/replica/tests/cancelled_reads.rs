//! Tests that reads on worker threads stop when their clients have left.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_api::OwnedCall;
use quorate_engine::{DeferReason, EngineError};
use quorate_keyspace::ReadBudget;

use super::world::ReplicaFixture;

#[test]
fn a_read_that_waits_for_a_worker_thread_runs_only_if_its_client_is_still_connected() {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    // List elements of this length are stored as one engine record each.
    world.submit([&["RPUSH", "list"][..], &vec![&*"x".repeat(256); 40_000]].concat());
    world.pass_ms(90);
    for (lane, read) in [
        ("reads", &["LPOS", "list", "y", "MAXLEN", "10000"][..]),
        ("long-reads", &["LPOS", "list", "y"]),
        ("script-reads", &["EVAL_RO", "return redis.call('LPOS', 'list', 'y')", "0"]),
    ] {
        for stays in [true, false] {
            let before = world.replica.reads.served;
            world.speak_as("reader");
            world.outside.held.lock().unwrap().insert(lane.to_owned());
            world.submit(read.to_vec());
            world.pass_ms(60);
            if !stays {
                world.hang_up();
            }
            world.pass_ms(30);
            world.outside.held.lock().unwrap().clear();
            world.settle();
            assert_eq!(world.replica.reads.served - before, u64::from(stays), "{lane}");
        }
    }
}

#[test]
fn a_running_read_stops_at_its_next_record_when_it_is_cancelled() {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    world.command("FT.CREATE index SCHEMA n NUMERIC");
    world.command("HSET hash n 1");
    world.pass_ms(60);
    let view = world.replica.keyspace().freeze();
    for line in ["KEYS *", "HGETALL hash", "FT.SEARCH index *"] {
        let call = OwnedCall::new(line.split(' ')).unwrap();
        let cancelled = Arc::new(AtomicBool::new(false));
        let budget = ReadBudget::of_an_entry().cancelled_by(Arc::clone(&cancelled));
        let read = || view.read(&budget, view.timestamp_ms(), 0, call.spec, call.args.as_args());
        assert!(read().is_ok(), "{line}");
        cancelled.store(true, Ordering::Relaxed);
        assert!(matches!(read(), Err(EngineError::Deferred(DeferReason::Cancelled))), "{line}");
    }
}
