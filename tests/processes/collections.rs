//! Tests that collections of all types stay consistent with each other when one script updates them
//! together while nodes are killed.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::client::{NodeClient, Outcome};
use crate::cluster::{Cluster, ENGINES};
use crate::patience::{LONG, until};

/// A script that atomically adds one element to each collection.
const CHANGE: &str = "redis.call('RPUSH', 'list', ARGV[1]) \
                      redis.call('SADD', 'set', ARGV[1]) \
                      redis.call('ZADD', 'order', ARGV[2], ARGV[1]) \
                      redis.call('HSET', 'hash', ARGV[1], ARGV[2]) \
                      return redis.call('INCR', 'count')";
const CLIENTS: usize = 4;
/// The number of elements to add before the first node is killed. It exceeds the size of a small
/// collection.
const WARM: usize = 150;

/// The elements whose write was acknowledged, and the elements whose outcome is unknown.
#[derive(Default)]
struct WriteLog {
    done: BTreeSet<String>,
    in_doubt: BTreeSet<String>,
}

/// Adds elements through each node in turn until `stop` is set.
fn add(client: usize, addrs: &[String], ledger: &Mutex<WriteLog>, stop: &AtomicBool) {
    let mut links: Vec<_> = addrs.iter().map(|addr| NodeClient::new(addr)).collect();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let (element, score) = (format!("{client}:{number}"), number.to_string());
        let link = &mut links[(client + number) % addrs.len()];
        let outcome = link.call::<u64>(&["EVAL", CHANGE, "0", &element, &score]);
        let mut ledger = ledger.lock().unwrap();
        match outcome {
            Outcome::Done(_) => ledger.done.insert(element),
            Outcome::NotApplied(_) => false,
            Outcome::Unknown(_) | Outcome::Lost(_) => ledger.in_doubt.insert(element),
        };
    }
}

/// Asserts that all collections on `node` contain the same elements, including every acknowledged
/// element and no rejected one.
fn judge(cluster: &Cluster, node: usize, ledger: &WriteLog) {
    let list: Vec<String> = cluster.ask(node, &["LRANGE", "list", "0", "-1"]);
    let all: BTreeSet<String> = list.iter().cloned().collect();
    assert_eq!(all.len(), list.len(), "an element was added twice");
    assert!(ledger.done.is_subset(&all), "lost: {:?}", ledger.done.difference(&all));
    let known =
        |element: &&String| ledger.done.contains(*element) || ledger.in_doubt.contains(*element);
    assert!(all.iter().all(|element| known(&element)), "what was refused is there");
    for words in [&["SMEMBERS", "set"][..], &["ZRANGE", "order", "0", "-1"], &["HKEYS", "hash"]] {
        let found: Vec<String> = cluster.ask(node, words);
        assert_eq!(found.len(), all.len(), "{words:?}");
        assert!(found.iter().all(|element| all.contains(element)), "{words:?}");
    }
    assert_eq!(cluster.ask::<usize>(node, &["GET", "count"]), all.len());
    assert_eq!(cluster.ask::<usize>(node, &["ZCOUNT", "order", "-inf", "+inf"]), all.len());
}

#[test]
fn collections_updated_together_stay_consistent_while_nodes_are_killed() {
    for engine in ENGINES {
        let mut cluster = Cluster::with_flags(3, engine);
        let (addrs, ledger, stop) = (cluster.addrs(), Mutex::default(), AtomicBool::new(false));
        thread::scope(|scope| {
            for client in 0..CLIENTS {
                let (addrs, ledger, stop) = (&addrs, &ledger, &stop);
                scope.spawn(move || add(client, addrs, ledger, stop));
            }
            let go_on = || {
                let count = || Mutex::<WriteLog>::lock(&ledger).unwrap().done.len();
                let wanted = count() + WARM;
                until("more elements", LONG, || {
                    if count() >= wanted { Ok(()) } else { Err(format!("{} are there", count())) }
                });
            };
            go_on();
            for victim in [cluster.leader(), cluster.followers()[0]] {
                cluster.kill(&[victim]);
                go_on();
                cluster.restart(victim);
                cluster.wait_until_ready();
            }
            go_on();
            stop.store(true, Ordering::Relaxed);
        });
        cluster.wait_until_equal();
        let ledger = ledger.into_inner().unwrap();
        for node in 0..3 {
            judge(&cluster, node, &ledger);
        }
    }
}
