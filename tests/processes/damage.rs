//! Tests that a member never serves or replicates corrupted data from its files, and that it
//! recovers after a restart.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::Path;

use quorate_consensus::GroupId;
use quorate_consensus::snapshot::SnapshotStore;

use crate::backup::refused;
use crate::client::Outcome;
use crate::cluster::{Cluster, ON_DISK};
use crate::engine::flushes;
use crate::patience::{LONG, say, until};

const KEYS: usize = 3000;

fn value() -> String {
    "v".repeat(700)
}

/// Starts three disk engine nodes, each of which has flushed most of the [`KEYS`] keys to tables.
fn cluster_with_tables() -> Cluster {
    let cluster = Cluster::with_flags(3, ON_DISK);
    for n in 0..KEYS {
        cluster.tell(0, &["SET", &format!("key{n}"), &value()]);
    }
    for node in 0..3 {
        until("each has flushed", LONG, || match flushes(&cluster, node) {
            0..3 => Err("it has not".to_owned()),
            _ => Ok(()),
        });
    }
    cluster
}

/// Flips bits in the first half of each of a node's tables, where their records are.
#[track_caller]
fn damage_tables(cluster: &Cluster, node: usize) {
    let mut damaged = 0;
    let engine = cluster.recipe(node).data_dir.join("engine");
    for state in std::fs::read_dir(&engine).unwrap().map(|entry| entry.unwrap().path()) {
        let Ok(tables) = std::fs::read_dir(state.join("tables")) else { continue };
        for table in tables.map(|entry| entry.unwrap().path()) {
            // A table that compaction has removed meanwhile needs no damage.
            let Ok(mut bytes) = std::fs::read(&table) else { continue };
            let middle = bytes.len() / 2;
            bytes.iter_mut().take(middle).skip(100).for_each(|byte| *byte ^= 0x55);
            // Overwrite in place, so that a process that already has the file open sees the
            // corruption.
            let Ok(file) = OpenOptions::new().write(true).open(&table) else { continue };
            file.write_all_at(&bytes, 0).unwrap();
            damaged += 1;
        }
    }
    assert!(damaged > 0, "it has no tables");
}

/// Asserts that `node` exits on its own, and has the same data as the other nodes after a restart.
fn ends_and_is_healed(cluster: &mut Cluster, node: usize) {
    until("who met damage ends", LONG, || match cluster.has_ended(node) {
        true => Ok(()),
        false => Err("it goes on".to_owned()),
    });
    cluster.forget_ended(node);
    cluster.restart(node);
    cluster.wait_until_ready();
    cluster.wait_for_log(node, "damage found");
    for n in [0, KEYS / 2, KEYS - 1] {
        assert_eq!(cluster.ask::<String>(node, &["GET", &format!("key{n}")]), value());
    }
    cluster.wait_until_equal();
}

#[test]
fn a_node_recovers_after_reading_corrupt_data_from_its_disk() {
    let mut cluster = cluster_with_tables();
    let victim = cluster.followers()[0];
    cluster.kill(&[victim]);
    damage_tables(&cluster, victim);
    cluster.restart(victim);
    // The node may detect the corruption at startup or during a read. It must exit or set its data
    // aside, and must never return a wrong value.
    for n in 0..200 {
        if cluster.has_ended(victim) {
            say("it stopped by itself");
            cluster.forget_ended(victim);
            cluster.restart(victim);
        }
        let (outcome, _) = cluster.try_once(victim, &["GET", &format!("key{n}")]);
        if let Outcome::Done(found) = outcome {
            assert_eq!(found, redis::Value::BulkString(value().into_bytes()));
        }
    }
    cluster.wait_until_ready();
    cluster.wait_for_log(victim, "damage found");
    assert_eq!(cluster.ask::<String>(victim, &["GET", "key2999"]), value());
    cluster.wait_until_equal();
}

/// The LSM tree allocates memory according to a corrupt count, and panics if it finds a directory
/// among its table files.
#[test]
fn a_node_recovers_from_corruption_that_crashes_the_lsm_tree() {
    let mut cluster = cluster_with_tables();
    let wrong_count = |tables: &Path| {
        for table in std::fs::read_dir(tables).unwrap().map(|entry| entry.unwrap().path()) {
            let mut bytes = std::fs::read(&table).unwrap();
            let Some(at) = bytes.windows(4).rposition(|four| four == b"TOC!") else { continue };
            bytes[at + 7] ^= 0x80;
            std::fs::write(table, bytes).unwrap();
        }
    };
    let directory = |tables: &Path| std::fs::create_dir(tables.join("999999")).unwrap();
    let kinds: [&dyn Fn(&Path); 2] = [&wrong_count, &directory];
    for (victim, damage) in cluster.followers().into_iter().zip(kinds) {
        cluster.kill(&[victim]);
        let states = std::fs::read_dir(cluster.recipe(victim).data_dir.join("engine")).unwrap();
        let tables = states.map(|state| state.unwrap().path().join("tables"));
        tables.filter(|tables| tables.is_dir()).for_each(|tables| damage(&tables));
        cluster.restart(victim);
        cluster.wait_for_log(victim, "damage found");
        cluster.wait_for_voters(3);
        cluster.wait_until_ready();
        assert_eq!(cluster.ask::<String>(victim, &["GET", "key2999"]), value());
        assert!(!cluster.log_text(victim).contains("please report it"));
    }
}

#[test]
fn a_node_that_finds_corruption_during_a_backup_exits_and_the_backup_fails() {
    let mut cluster = cluster_with_tables();
    let victim = cluster.leader();
    damage_tables(&cluster, victim);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let file = file.to_str().unwrap();
    say(&refused(&["backup", "create", file, "--addr", cluster.addr(victim)]));
    assert!(!std::fs::exists(file).unwrap(), "half a backup is none");
    ends_and_is_healed(&mut cluster, victim);
}

#[test]
fn a_leader_that_finds_corruption_while_sending_a_snapshot_exits_and_is_replaced() {
    let mut cluster = cluster_with_tables();
    let victim = cluster.leader();
    let away = cluster.followers()[0];
    let have = cluster.status(away).unwrap().number("/log/last");
    cluster.kill(&[away]);
    until("the logs no longer reach back to the dead", 3 * LONG, || {
        for n in 0..100 {
            cluster.tell(victim, &["SET", &format!("key{n}"), &value()]);
        }
        for node in cluster.running() {
            let first = cluster.status(node)?.number("/log/first");
            if first <= have + 100 {
                return Err(format!("a log begins at {first}, the dead ends at {have}"));
            }
        }
        Ok(())
    });
    damage_tables(&cluster, victim);
    cluster.restart(away);
    until("the leader has ended", LONG, || match cluster.has_ended(victim) {
        true => Ok(()),
        false => Err("it goes on".to_owned()),
    });
    until("who was away has the other one's state", 3 * LONG, || {
        match cluster.status(away)?.number("/snapshot/installed") {
            0 => Err("not yet".to_owned()),
            _ => Ok(()),
        }
    });
    cluster.tell(away, &["SET", "afterwards", "v"]);
    ends_and_is_healed(&mut cluster, victim);
}

/// Changes the state digest in the newest snapshot in `data_dir`, and keeps the checksums valid.
fn alter_snapshot(data_dir: &Path) {
    let disk = quorate_env::real::env().disk;
    let store = SnapshotStore::open(disk, &data_dir.join("snapshots"), GroupId(1)).unwrap();
    let newest = store.newest().unwrap().expect("it has one");
    let mut reader = store.reader(&store.path(newest)).unwrap();
    let mark = reader.mark().clone();
    let mut state = Vec::new();
    while let Some(chunk) = reader.next_chunk().unwrap() {
        state.extend_from_slice(&chunk);
    }
    // Skip the header, which also contains the index. The state's metadata record follows, with the
    // index, timestamp and digest.
    const HEADER_BYTES: usize = 16;
    let (index, rest) = (mark.index.0.to_be_bytes(), &mut state[HEADER_BYTES..]);
    let at = rest.windows(8).position(|word| word == index).expect("the state has its index");
    rest[at + 16] ^= 1;
    let mut writer = store.writer(&mark).unwrap();
    writer.write(&state).unwrap();
    writer.finish().unwrap();
}

#[test]
fn a_node_whose_state_diverges_exits_and_recovers_the_state_of_the_others() {
    let flags = ["--engine", "memory", "--snapshot-log-size", "32kb"];
    let mut cluster = Cluster::with_flags(3, &flags);
    let (leader, victim) = (cluster.leader(), cluster.followers()[0]);
    let write = |cluster: &Cluster| {
        for n in 0..200 {
            cluster.tell(leader, &["SET", &format!("key{n}"), &value()]);
        }
    };
    write(&cluster);
    until("it has a snapshot", LONG, || match cluster.status(victim)?.number("/snapshot/index") {
        0..=1 => Err("not yet".to_owned()),
        _ => Ok(()),
    });
    cluster.kill(&[victim]);
    alter_snapshot(&cluster.recipe(victim).data_dir);
    cluster.restart(victim);
    write(&cluster);
    let ended = cluster.wait_for_end(victim, LONG);
    assert_eq!(ended.code(), Some(1), "a supervisor is to start it again");
    cluster.restart(victim);
    cluster.wait_until_ready();
    cluster.wait_for_log(victim, "this node's state differed from that of a majority");
    cluster.wait_until_equal();
    assert!(cluster.status(victim).unwrap().number("/node") > 3, "it has given up its number");
    let running = cluster.running();
    assert!(running.len() == 3, "{running:?}");
}
