//! Checks the history of clients whose connections keep moving between real threads, while an
//! administrator interferes at random. The simulator has one thread, so it cannot find such races.

use std::thread;
use std::time::{Duration, Instant};

use quorate_sim::client::ClientContext;
use quorate_sim::shards::tags;

use super::{FRONT_CONNECTIONS, THREADS, expect, metric, stop_cleanly};
use crate::cluster::Cluster;
use crate::patience::{LONG, measured, until};
use crate::quorate::done;
use crate::seed::Random;
use crate::sessions::Sessions;
use crate::shards::{three_machines, wait_for_members, wait_until_equal};
use crate::tracking::Connection;

const SESSIONS: u32 = 8;
/// The number of shards that [`three_machines`] creates.
const SHARDS: u16 = 4;
/// Each phase of the test lasts until connections have moved this many times.
const MOVES_MIN: usize = 40;

fn moves(cluster: &Cluster) -> usize {
    cluster.addrs().iter().map(|addr| metric(addr, "quorate_redis_connection_moves_total")).sum()
}

/// Starts a monitor, changes the clients' user and kills the clients, each on a random node.
fn interfere(cluster: &Cluster, random: &mut Random) {
    let mut monitor = Connection::open(cluster.addr(random.below(3)), "2");
    expect(&mut monitor, "MONITOR", "OK");
    let commands: [&[&str]; 3] = [
        // The clients never send LCS, so none of their commands may be denied.
        &["ACL", "SETUSER", "default", "-lcs"],
        &["ACL", "SETUSER", "default", "+@all"],
        &["CLIENT", "KILL", "TYPE", "NORMAL"],
    ];
    for words in commands {
        thread::sleep(Duration::from_millis(random.next() % 200));
        cluster.tell(random.below(3), words);
    }
}

/// Interferes until enough connections have moved and `is_finished` returns true.
#[track_caller]
fn run_phase(cluster: &Cluster, random: &mut Random, is_finished: impl Fn() -> bool) {
    let (before, started) = (moves(cluster), Instant::now());
    let count = until("connections keep moving until the phase ends", 4 * LONG, || {
        interfere(cluster, random);
        let count = moves(cluster) - before;
        if count >= MOVES_MIN && is_finished() { Ok(count) } else { Err(format!("{count} moves")) }
    });
    measured(&format!("{count} moves took"), &started.elapsed());
}

#[test]
fn connections_that_switch_threads_stay_linearizable_during_splits_and_restarts() {
    let mut cluster = three_machines(THREADS);
    let mut random = Random::new(cluster.seed());
    let configure =
        |clients: ClientContext| ClientContext { moves: true, ..clients.with_shards(SHARDS) };
    let sessions = Sessions::start_with(cluster.addrs(), SESSIONS, cluster.seed(), configure);
    run_phase(&cluster, &mut random, || true);
    // The clients use the slots of the first and the last tag throughout the test.
    let tags = tags(SHARDS);
    for tag in [tags.first(), tags.last()].into_iter().flatten() {
        let addr = cluster.addr(random.below(3));
        thread::scope(|scope| {
            let split = scope.spawn(|| done(&["shard", "split", "--key", tag, "--addr", addr]));
            run_phase(&cluster, &mut random, || split.is_finished());
        });
        let node = until("a node has connections on its front threads", LONG, || {
            let node = random.below(3);
            let count = metric(cluster.addr(node), FRONT_CONNECTIONS);
            if count > 0 { Ok(node) } else { Err(format!("n{} has none", node + 1)) }
        });
        stop_cleanly(&mut cluster, node);
        cluster.restart(node);
        wait_for_members(&cluster, "n1 n2 n3");
    }
    run_phase(&cluster, &mut random, || true);
    sessions.prove(&cluster);
    wait_until_equal(&cluster);
    for node in cluster.running() {
        assert!(!cluster.log_text(node).contains("panicked"));
    }
}
