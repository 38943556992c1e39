//! Tests the disk engine in real processes, including crash recovery, clusters that mix disk and
//! memory engines, and snapshot transfers between the two engines.
//!
//! To run all other process tests on the disk engine, use
//! `QUORATE_TEST_ENGINE=disk cargo xtask test --test processes`. The value `mixed` selects the disk
//! engine for every second node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::client::{command, connect};
use crate::cluster::{Cluster, JoinMode, ON_DISK};
use crate::patience::{LONG, check_time, measured, say, until};
use crate::process::NodeConfig;
use crate::strace::{Strace, is_permitted};
use crate::writer::WriteLoad;

/// Writes between two kills.
const WARM: usize = 400;
/// The log retains 1,024 entries before the durable state, and writing that many sequentially is
/// slow.
const LIMIT: Duration = Duration::from_secs(90);

pub(crate) fn flushes(cluster: &Cluster, node: usize) -> u64 {
    metric(cluster, node, "quorate_engine_flushes_total")
}

fn metric(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let page = crate::http::get(cluster.addr(node), "/metrics").unwrap().text();
    let line = page.lines().find(|line| line.starts_with(name)).unwrap();
    line.split(' ').next_back().unwrap().parse().unwrap()
}

#[test]
fn nodes_on_disk_lose_nothing_when_all_are_killed_again_and_again() {
    let mut cluster = Cluster::with_flags(3, ON_DISK);
    let everybody: Vec<_> = (0..3).collect();
    let load = WriteLoad::judged(&cluster, 4);
    for round in 0..3 {
        load.go_on(WARM);
        until("a node has flushed", LONG, || match flushes(&cluster, 0) {
            0 => Err("it has not".to_owned()),
            count => {
                say(&format!("round {round}: {count} flushes since the start"));
                Ok(())
            }
        });
        cluster.kill(&everybody);
        everybody.iter().for_each(|&node| cluster.restart(node));
        cluster.wait_until_ready();
    }
    load.go_on(WARM);
    load.prove(&cluster);
    cluster.wait_until_equal();
}

/// Keeps node `away` down until it can only catch up from a snapshot, which the leader's engine
/// must create.
fn helped_by_a_snapshot(cluster: &mut Cluster, away: usize, load: &WriteLoad) {
    let have = cluster.status(away).unwrap().number("/log/last");
    cluster.kill(&[away]);
    until("the logs no longer reach back to the dead", LIMIT, || {
        for node in cluster.running() {
            let first = cluster.status(node)?.number("/log/first");
            if first <= have + 100 {
                return Err(format!("a log begins at {first}, the dead ends at {have}"));
            }
        }
        Ok(())
    });
    cluster.restart(away);
    until("it installs a snapshot", LIMIT, || {
        match cluster.status(away)?.number("/snapshot/installed") {
            0 => Err("not yet".to_owned()),
            _ => Ok(()),
        }
    });
    cluster.wait_until_ready();
    load.go_on(50);
    // With either engine, the state installed from a snapshot must survive a crash.
    cluster.kill(&[away]);
    cluster.restart(away);
    cluster.wait_until_ready();
}

fn transfer(cluster: &Cluster, to: usize) {
    let leader = cluster.leader();
    if leader != to {
        let body = format!(r#"{{"to":"{}"}}"#, cluster.recipe(to).name);
        let request = "POST /v1/cluster/transfer";
        let moved = crate::http::request(cluster.addr(leader), request, &[], body.as_bytes());
        assert_eq!(moved.unwrap().status, 204);
        until("leadership is transferred", LONG, || match cluster.leader() {
            leader if leader == to => Ok(()),
            leader => Err(format!("n{} leads", leader + 1)),
        });
    }
}

#[test]
fn memory_and_disk_members_catch_up_from_each_others_snapshots() {
    let mut cluster = Cluster::empty(&["--snapshot-log-size", "16kb"]);
    cluster.add(JoinMode::Bootstrap);
    cluster.add_with_flags(JoinMode::Join, ON_DISK);
    cluster.add_with_flags(JoinMode::Join, ON_DISK);
    cluster.wait_for_voters(3);
    let load = WriteLoad::judged(&cluster, 3);
    load.go_on(100);
    transfer(&cluster, 0);
    helped_by_a_snapshot(&mut cluster, 1, &load);
    transfer(&cluster, 2);
    helped_by_a_snapshot(&mut cluster, 0, &load);
    transfer(&cluster, 1);
    helped_by_a_snapshot(&mut cluster, 2, &load);
    load.prove(&cluster);
    cluster.wait_until_equal();
}

/// Starts a node that must refuse to start, and returns its log output.
fn refused(mut recipe: NodeConfig, log: &str) -> String {
    recipe.log = recipe.log.with_extension(format!("{log}.log"));
    let ended = recipe.start().wait(LONG);
    let text = recipe.log_text();
    assert!(matches!(ended.code(), Some(code) if code > 0), "{ended}: {text}");
    text
}

#[test]
fn a_directory_made_with_the_other_engine_is_refused_and_left_alone() {
    let mut cluster = Cluster::empty(&[]);
    for (flags, made_with, asked) in
        [(&["--engine", "memory"][..], "memory", "disk"), (ON_DISK, "disk", "memory")]
    {
        let node = cluster.add_with_flags(JoinMode::Bootstrap, flags);
        cluster.tell(node, &["SET", "k", made_with]);
        cluster.kill(&[node]);
        let mut other = cluster.recipe(node).clone();
        let at = other.flags.iter().position(|flag| flag == "--engine").unwrap();
        asked.clone_into(&mut other.flags[at + 1]);
        let text = refused(other, "other");
        let told = format!(
            "was created with the {made_with} engine and can't be opened with the {asked} engine"
        );
        assert!(text.contains(&told), "{text}");
        cluster.restart(node);
        assert_eq!(cluster.ask::<String>(node, &["GET", "k"]), made_with);
        cluster.kill(&[node]);
    }
}

/// Reads that need the storage device run on separate threads.
#[test]
fn a_slow_disk_read_does_not_delay_reads_of_cached_keys() {
    const WAIT: Duration = Duration::from_millis(600);
    if !is_permitted() {
        return;
    }
    let mut cluster = Cluster::with_flags(1, ON_DISK);
    let value = "v".repeat(700);
    for n in 0..4000 {
        cluster.tell(0, &["SET", &format!("key{n}"), &value]);
    }
    // A graceful shutdown flushes the engine. Otherwise a flush could finish during the reads, and
    // force data that was in memory to be read from disk again.
    assert!(cluster.terminate(0).success());
    cluster.restart(0);
    cluster.wait_until_ready();
    let mut hot = connect(cluster.addr(0)).unwrap();
    let mut read = |key: &str| command(&["GET", key]).query::<String>(&mut hot).unwrap();
    // After the first read, the key is cached in memory.
    assert_eq!(read("key3999"), value);
    let process = cluster.process(0).id();
    let readers = (1..=4).map(|n| format!("engine-read-{n}"));
    let slow: Vec<_> = readers
        .map(|reader| Strace::slow_reads(process, &reader, WAIT).expect("it reads from the device"))
        .collect();
    let addr = cluster.addr(0).to_owned();
    let is_over = AtomicBool::new(false);
    let (cold, slowest) = std::thread::scope(|scope| {
        let cold = scope.spawn(|| {
            let asked = Instant::now();
            let mut cold = connect(&addr).unwrap();
            for n in 0..4 {
                let found: String = command(&["GET", &format!("key{n}")]).query(&mut cold).unwrap();
                assert_eq!(found, value);
            }
            is_over.store(true, Ordering::Relaxed);
            asked.elapsed()
        });
        let mut slowest = Duration::ZERO;
        while !is_over.load(Ordering::Relaxed) {
            let asked = Instant::now();
            assert_eq!(read("key3999"), value);
            slowest = slowest.max(asked.elapsed());
        }
        (cold.join().unwrap(), slowest)
    });
    measured("four reads of what is on a slow device took", &cold);
    measured("the slowest read of what is in memory beside them", &slowest);
    assert!(cold >= WAIT, "the control: nothing was read from the device");
    check_time("a read from memory", slowest, WAIT / 2);
    drop(slow);
}

#[test]
fn writes_to_large_collections_do_not_block_the_event_loop_on_disk_reads() {
    let mut cluster = Cluster::with_flags(1, ON_DISK);
    let fill = "for n = ARGV[1] + 1, ARGV[1] + 1000 do redis.call('ZADD', 'sorted', n, n) \
                redis.call('SADD', 'set', n) redis.call('RPUSH', 'list', n) end return 1";
    // Fill in batches, because on a busy machine a single script would run long enough to cause
    // BUSY.
    for done in (0..9000).step_by(1000) {
        assert_eq!(cluster.ask::<i64>(0, &["EVAL", fill, "0", &done.to_string()]), 1);
    }
    assert!(cluster.terminate(0).success());
    cluster.restart(0);
    cluster.wait_until_ready();
    let waited = |cluster: &Cluster| metric(cluster, 0, "quorate_engine_waited_reads_total");
    let before = waited(&cluster);
    assert_eq!(cluster.ask::<String>(0, &["ZINCRBY", "sorted", "5000", "1000"]), "6000");
    assert_eq!(cluster.ask::<Vec<String>>(0, &["ZPOPMAX", "sorted"]), ["9000", "9000"]);
    assert_eq!(cluster.ask::<i64>(0, &["SADD", "set", "77", "new"]), 1);
    assert!(!cluster.ask::<String>(0, &["SPOP", "set"]).is_empty());
    assert_eq!(cluster.ask::<String>(0, &["LPOP", "list"]), "1");
    assert_eq!(waited(&cluster), before);
}

#[test]
fn writes_to_versioned_keys_do_not_block_the_event_loop_on_disk_reads() {
    let mut cluster = Cluster::with_flags(1, ON_DISK);
    let revision = |cluster: &Cluster, line: &str| {
        let words: Vec<_> = line.split(' ').collect();
        cluster.ask::<Vec<redis::Value>>(0, &words).swap_remove(1)
    };
    revision(&cluster, "VKV.LEASE GRANT 9999 ID 1");
    let puts = (0..100).map(|n| format!(" THEN PUT k{n:02} v LEASE {}", n / 90));
    revision(&cluster, &puts.fold("VKV.TXN".to_owned(), |txn, put| txn + &put));
    assert!(cluster.terminate(0).success());
    cluster.restart(0);
    cluster.wait_until_ready();
    let waited = |cluster: &Cluster| metric(cluster, 0, "quorate_engine_waited_reads_total");
    let before = waited(&cluster);
    let lines = [
        "VKV.LEASE KEEPALIVE 1",
        "VKV.PUT k01 v PREVKV",
        "VKV.TXN IF k02 VERSION = 1 THEN DEL k03",
        "VKV.TXN THEN PUT k04 v THEN RANGE k1 PREFIX",
        "VKV.DEL k2 PREFIX",
        "VKV.LEASE REVOKE 1",
    ];
    for (line, expected) in lines.into_iter().zip(2..) {
        assert_eq!(revision(&cluster, line), redis::Value::Int(expected), "{line}");
        assert_eq!(waited(&cluster), before, "{line}");
    }
}
