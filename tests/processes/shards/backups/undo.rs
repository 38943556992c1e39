//! Tests that `backup restore --before` undoes every write that the router sends to several groups.

use std::collections::BTreeSet;

use quorate_api::Spec;
use quorate_api::command::{self, Flags, Routing};
use redis::Value;

use super::splits::with_archive;
use super::{log, wait_until_archived};
use crate::client::connect;
use crate::cluster::Cluster;
use crate::import::servers::ask;
use crate::quorate::done;
use crate::schedule::{restored, shown};
use crate::shards::machines::alone;

/// One call of a command that reaches both shards. The tag `{b}` belongs to shard 1, the tag `{a}`
/// to shard 2, and the prefix `c` is a cache.
struct CrossShardCall {
    /// The name of the command in the command table.
    name: &'static str,
    /// Creates the data that `write` changes.
    setup: &'static str,
    write: &'static str,
    /// Reads the data that `write` changes, in every group.
    probe: &'static str,
}

const fn on_keys(name: &'static str, write: &'static str) -> CrossShardCall {
    CrossShardCall {
        name,
        setup: "GETSET c{a} old; GETSET c{b} old",
        write,
        probe: "MGET c{a} c{b}; EXPIRETIME c{a}; EXPIRETIME c{b}",
    }
}

const EXAMPLES: [CrossShardCall; 13] = [
    on_keys("DEL", "DEL c{a} c{b}"),
    on_keys("UNLINK", "UNLINK c{a} c{b}"),
    on_keys("SET", "MULTI; SET c{a} new; SET c{b} new; EXEC"),
    on_keys("MSET", "MSET c{a} new c{b} new"),
    on_keys("SETEX", "MULTI; SETEX c{a} 9000 new; SETEX c{b} 9000 new; EXEC"),
    on_keys("PSETEX", "MULTI; PSETEX c{a} 9000000 new; PSETEX c{b} 9000000 new; EXEC"),
    on_keys("EXPIRE", "MULTI; EXPIRE c{a} 9000; EXPIRE c{b} 9000; EXEC"),
    on_keys("PEXPIRE", "MULTI; PEXPIRE c{a} 9000000; PEXPIRE c{b} 9000000; EXEC"),
    on_keys("FLUSHDB", "FLUSHDB"),
    on_keys("FLUSHALL", "FLUSHALL"),
    CrossShardCall {
        name: "FT.DROPINDEX",
        setup: "FT.CREATE books PREFIX 1 {b}book: SCHEMA g TAG; HSET {b}book:1 g x",
        write: "FT.DROPINDEX books DD",
        probe: "FT._LIST; EXISTS {b}book:1",
    },
    CrossShardCall {
        name: "SCRIPT.FLUSH",
        setup: "SCRIPT LOAD return",
        write: "SCRIPT FLUSH",
        probe: "SCRIPT EXISTS 63143b6f8007b98c53ca2149822777b3566f9241",
    },
    CrossShardCall {
        name: "IMPORT.END",
        setup: "IMPORT STEP 0 1 root; MULTI; IMPORT STEP 0 1 one; GET b; EXEC; \
                MULTI; IMPORT STEP 0 1 two; GET a; EXEC",
        write: "IMPORT END",
        probe: "IMPORT STATUS; MULTI; IMPORT STATUS; GET b; EXEC; \
                MULTI; IMPORT STATUS; GET a; EXEC",
    },
];

/// Returns true if one call of this command can appear in the logs of several Raft groups. If the
/// leader executes a command speculatively first, as it does SCRIPT LOAD, the log contains only the
/// command's effects.
fn is_logged_in_several_groups(spec: &Spec) -> bool {
    let is_broadcast = matches!(
        spec.routing,
        Routing::Database(_)
            | Routing::Slot(_)
            | Routing::Index
            | Routing::AllShards(_)
            | Routing::AllGroups(_)
    );
    spec.is_cache_write() || (is_broadcast && spec.is_write() && !spec.flags.has(Flags::TRIED))
}

fn replies(cluster: &Cluster, lines: &str) -> Vec<Value> {
    let mut connection = connect(cluster.addr(0)).unwrap();
    lines.split(';').map(|line| ask(&mut connection, line)).collect()
}

#[test]
fn restore_before_undoes_every_multi_shard_write_in_all_raft_groups() {
    let table = (0..=u16::MAX).filter_map(command::by_id);
    let needed = table.filter(|spec| is_logged_in_several_groups(spec)).map(|spec| spec.name);
    let covered = EXAMPLES.iter().map(|example| example.name);
    assert_eq!(BTreeSet::from_iter(needed), BTreeSet::from_iter(covered), "add an example");

    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let cluster = alone(&[&["--shards", "2"][..], &with_archive(place)].concat());
    shown(&cluster, 0, "a backup", |it| it["last"].is_object());
    done(&["cache", "add", "--prefix", "c", "--addr", cluster.addr(0)]);
    for CrossShardCall { name, setup, write, probe } in EXAMPLES {
        replies(&cluster, setup);
        let before = replies(&cluster, probe);
        // Entries of the same millisecond have no order.
        wait_until_archived(&cluster, 0);
        let earlier = log(&[place], &["--command", name]).len();
        replies(&cluster, write);
        assert_ne!(replies(&cluster, probe), before, "{write} changes nothing");
        wait_until_archived(&cluster, 0);

        let mut parts = log(&[place], &["--command", name]).split_off(earlier);
        assert!(parts.len() >= 2, "{write} reached only {parts:?}");
        // For a command that is sent whole to several groups, `--before` may name any of its
        // entries. For a write that the router divides by key, it must name the earliest entry.
        if command::lookup(name.as_bytes()).unwrap().is_cache_write() {
            parts.truncate(1);
        }
        for [entry, _] in parts {
            let undone = restored(&[place, "--before", &entry], &[]);
            assert_eq!(replies(&undone, probe), before, "{write}, before entry {entry}");
        }
    }
}
