//! Tests graceful shutdown on SIGTERM, including a rolling restart under load as in an upgrade.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::cluster::Cluster;
use crate::patience::{LONG, measured, say, until};
use crate::writer::WriteLoad;

/// Restarts every node in turn, the leader last, so that leadership really is handed over.
fn rolling_restart(nodes: usize) {
    let mut cluster = Cluster::of(nodes);
    let load = WriteLoad::start(&cluster, 4);
    load.go_on(50);
    let mut order = cluster.followers();
    order.push(cluster.leader());
    for node in order {
        let ended = cluster.terminate(node);
        assert_eq!(ended.code(), Some(0), "a shutdown is no failure");
        load.go_on(20);
        cluster.restart(node);
        cluster.wait_until_ready();
        load.go_on(20);
    }
    measured(&format!("rolling restart of {nodes}: longest gap between acks"), &load.longest_gap());
    let ledger = load.stop();
    say(&ledger.summary());
    assert!(ledger.in_doubt.is_empty(), "a planned restart leaves no doubt: {:?}", ledger.in_doubt);
    for refused in &ledger.refused {
        say(&format!("  refused: {refused}"));
    }
    let applied = ledger.applied_but_lost(&cluster);
    measured("of the single writes whose connection was closed, applied all the same", &applied);
    ledger.verify(&cluster);
}

#[test]
fn three_nodes_restarted_one_after_the_other_lose_nothing() {
    rolling_restart(3);
}

#[test]
fn five_nodes_restarted_one_after_the_other_lose_nothing() {
    rolling_restart(5);
}

#[test]
fn a_leader_that_shuts_down_hands_over_and_exits_with_0() {
    let mut cluster = Cluster::with_stable_leader(3, &[]);
    let leader = cluster.leader();
    let follower = cluster.followers()[0];
    let terms_before = cluster.status(follower).unwrap().number("/term");
    let ended = cluster.terminate(leader);
    assert_eq!(ended.code(), Some(0));
    // Leadership has already been transferred, so the write does not wait for an election timeout.
    let (outcome, took) = cluster.try_once(follower, &["SET", "after", "handover"]);
    assert!(matches!(outcome, crate::client::Outcome::Done(_)), "{outcome:?}");
    measured("a write right after a handover took", &took);
    let terms_after = cluster.status(follower).unwrap().number("/term");
    assert_eq!(terms_after, terms_before + 1, "one handover, one term");
}

#[test]
fn a_shutdown_puts_a_popped_element_back_if_its_reply_was_not_fully_sent() {
    let mut cluster = Cluster::of(1);
    // The element is larger than the socket buffers.
    cluster.tell(0, &["RPUSH", "jobs", &"x".repeat(24 << 20)]);
    let mut worker = TcpStream::connect(cluster.addr(0)).unwrap();
    worker.write_all(b"BLPOP jobs 0\r\n").unwrap();
    worker.read_exact(&mut [0]).unwrap();
    assert_eq!(cluster.ask::<u64>(0, &["LLEN", "jobs"]), 0);
    assert_eq!(cluster.terminate(0).code(), Some(0));
    cluster.restart(0);
    cluster.wait_until_ready();
    assert_eq!(cluster.ask::<u64>(0, &["LLEN", "jobs"]), 1);
}

#[test]
fn at_shutdown_a_pipelining_client_gets_a_reply_to_every_executed_command_then_eof() {
    let mut cluster = Cluster::of(1);
    let mut loader = TcpStream::connect(cluster.addr(0)).unwrap();
    let commands = format!("INCR count\r\nSET k {}\r\n", "v".repeat(1000)).repeat(1000);
    let is_stopping = AtomicBool::new(false);
    let replies = std::thread::scope(|scope| {
        // Like redis-py, the loader reads only after it has written everything.
        let loading = scope.spawn(|| {
            while !is_stopping.load(Ordering::Relaxed) {
                loader.write_all(commands.as_bytes()).unwrap();
            }
            (0..50).for_each(|_| loader.write_all(commands.as_bytes()).unwrap());
            let mut replies = String::new();
            loader.read_to_string(&mut replies).unwrap();
            loader.shutdown(Shutdown::Write).unwrap();
            replies
        });
        until("the load has begun", LONG, || match cluster.ask(0, &["GET", "count"]) {
            Some(5000_usize..) => Ok(()),
            count => Err(format!("{count:?}")),
        });
        is_stopping.store(true, Ordering::Relaxed);
        assert_eq!(cluster.terminate(0).code(), Some(0));
        loading.join().unwrap()
    });
    cluster.restart(0);
    cluster.wait_until_ready();
    assert_eq!(cluster.ask::<usize>(0, &["GET", "count"]), replies.matches(':').count());
    assert!(!replies.contains('-'));
}
