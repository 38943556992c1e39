//! Tests `quorate import` into a sharded cluster and `quorate export` from it.

use rustix::process::Signal;
use serde_json::json;

use super::machines::alone;
use super::three_machines;
use crate::cluster::{Cluster, ENGINES};
use crate::export::{file, loaded};
use crate::import::backups::{self, add, backup, counts, tell};
use crate::import::etcd::{Etcd, contents};
use crate::import::running::{await_mark, redis_cluster, while_doing};
use crate::import::servers::{self, Redis, assert_equal, text};
use crate::import::{ImportProcess, assert_finished};
use crate::patience::{LONG, until};
use crate::quorate;
use crate::redis_differential::reference::ReferenceKind;

/// A key of each shard.
const KEYS: [&str; 4] = ["b", "c", "d", "a"];

fn with_shards(flags: &[&str]) -> Cluster {
    alone(&[&["--shards", "4"], flags].concat())
}

/// Asserts that no shard has an import in progress, and that keys expire in every shard.
#[track_caller]
fn assert_finished_in_all_shards(cluster: &Cluster) {
    assert_finished(cluster);
    let node = cluster.running()[0];
    for key in KEYS.map(|key| format!("{{{key}}}brief")) {
        cluster.tell(node, &["SET", &key, "v", "PXAT", "1"]);
        assert_eq!(cluster.ask::<u64>(node, &["EXISTS", &key]), 0);
    }
}

#[test]
fn an_import_fills_all_shards_and_redis_loads_the_same_data_from_an_export() {
    let (Some(newest), Some(valkey)) = (servers::newest(), ReferenceKind::Valkey.program()) else {
        return;
    };
    for (engine, (program, target)) in
        ENGINES.into_iter().zip([(newest, "any"), (valkey, "valkey")])
    {
        let (cluster, redis) = (with_shards(engine), Redis::start(&program, &[]));
        let (addr, import) =
            (cluster.addr(0), |args: &[&str]| ImportProcess::start(&cluster, args));
        redis.fill();
        redis.eval("for n = 1, 5000 do redis.call('SET', n, n) end");
        redis.tell("ACL SETUSER app on nopass ~* +get");
        let rdb = redis.save();
        import(&[&rdb, "--check"]).succeeds();
        assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), 0);
        import(&[if target == "any" { &rdb } else { &redis.url }]).succeeds();
        assert_equal(&[&redis.addr], addr);
        assert_eq!(KEYS.map(|key| cluster.ask::<u64>(0, &["FCALL", "one", "1", key])), [1; 4]);

        // Only one shard has a field with a TTL, which decides the version of the whole file.
        let said =
            quorate::json(&["export", &file(&cluster, "all"), "--for", target, "--addr", addr]);
        assert_eq!(said["libraries"], 1);
        let back = loaded(&program, &cluster, "all");
        assert_equal(&[&back.addr], addr);
        assert_eq!(back.ask::<i64>("FCALL one 0"), 1);
        let old = file(&cluster, "old");
        let said = quorate::refused(&["export", &old, "--for", "redis-7", "--addr", addr]);
        assert!(said.contains("key \"timed\" of database 0 has fields with a TTL"), "{said}");

        import(&[&rdb]).fails_with(&["the cluster has", "--merge"]);
        cluster.tell(0, &["SET", "text", "changed"]);
        import(&[&redis.url, "--scan", "--merge", "--match", "t*", "--users"]).succeeds();
        assert_eq!(cluster.ask::<String>(0, &["GET", "text"]), "hello");
        assert_eq!(cluster.ask::<Vec<String>>(0, &["ACL", "USERS"]), ["app", "default"]);
        assert_finished_in_all_shards(&cluster);
    }
}

#[test]
fn an_aof_import_resumes_after_one_shard_was_full_and_runs_no_command_twice() {
    let Some(program) = servers::old() else { return };
    let cluster = with_shards(&["--max-memory", "8mb"]);
    let redis = Redis::start(&program, &["--appendonly", "yes", "--appendfsync", "always"]);
    redis.tell("MSET a 1 b 1 c 1; FLUSHALL; MSET a 1 b 1 c 1 e 1; DEL e b");
    // The other shards apply their parts of the block that shard 3 rejects.
    for _ in 0..100 {
        redis.eval(
            "redis.call('RPUSH', 'd', string.rep('x', 100000))
            for _, key in ipairs({'a', 'b', 'c'}) do redis.call('INCR', key) end
            redis.call('SELECT', 1) redis.call('INCR', 'b') redis.call('COPY', 'b', 'a', 'REPLACE')",
        );
    }
    let (aof, addr) = (text(&redis.path("appendonlydir")), cluster.addr(0));
    // Each import must remove the data with which the previous one filled the cluster, whether that
    // data is under a prefix, in one database or everywhere.
    let places = [&["--add-prefix", "p:"][..], &["--db", "0"], &[], &[]];
    for (place, source) in places.into_iter().zip([&redis.save(), &aof, &aof, &aof]) {
        let args = [&[source.as_str(), "--restart"], place].concat();
        ImportProcess::start(&cluster, &args)
            .fails_with(&["config set max-memory", "the same command"]);
    }
    cluster.tell(0, &["CONFIG", "SET", "maxmemory", "1gb"]);
    // Both halves of the largest shard must resume from that shard's import position.
    until("the shard is split", LONG, || {
        let ended = quorate::run(&["shard", "grow", "5", "--force", "--addr", addr]);
        if super::shards(&cluster, 0)?.len() == 5 { Ok(()) } else { Err(ended.err) }
    });
    until("the shards know the new limit", LONG, || {
        let ended = quorate::run(&["import", &aof, "--addr", addr]);
        assert!(ended.err.contains("resuming"), "{ended:?}");
        if ended.code == Some(0) { Ok(()) } else { Err(ended.err) }
    });
    assert_equal(&[&redis.addr], addr);
    assert_finished_in_all_shards(&cluster);

    cluster.tell(0, &["FLUSHALL"]);
    redis.tell("RENAME a e");
    ImportProcess::start(&cluster, &[&aof]).fails_with(&[
        "\"RENAME\"",
        "with shards",
        "an RDB file",
    ]);
    assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), 0);
}

#[test]
fn a_redis_cluster_is_followed_through_the_death_of_a_machine_and_of_the_import() {
    let Some(program) = servers::newest() else { return };
    let [first, second] = redis_cluster(&program);
    let mut cluster = three_machines(&["--cluster-mode", "--cluster-direct-routing"]);
    // Each server accepts only the keys in its own slots.
    let writes = Vec::from_iter((0..20).map(|n| format!("INCR n:{n}; RPUSH list:{n} x"))).join(";");
    let write = || {
        first.offer(&writes);
        second.offer(&writes);
        first.tell("BLPOP b 0.02");
    };
    let arrives = |cluster: &Cluster| {
        [(&first, "{b}mark"), (&second, "{a}mark")]
            .map(|(server, key)| await_mark(server, cluster, key))
    };
    let args = [first.url.as_str(), "--follow"];
    write();
    let import = while_doing(write, || {
        let import = ImportProcess::through(&cluster, 0, &args).caught_up();
        cluster.kill(&[0]);
        arrives(&cluster);
        drop(import);
        ImportProcess::start(&cluster, &args).caught_up()
    });
    import.signal(Signal::STOP);
    second.tell("MULTI; SET a mine PX 1; PERSIST a; SET {a}clock 1 PX 1; EXEC");
    until("the first deadline", LONG, || {
        if second.ask::<u64>("EXISTS {a}clock") == 0 { Ok(()) } else { Err(String::new()) }
    });
    import.signal(Signal::CONT);
    assert!(import.cut_over().succeeds().contains("resuming"));
    assert_equal(&[&first.addr, &second.addr], cluster.addr(1));
    assert_finished_in_all_shards(&cluster);
}

#[test]
fn cross_slot_writes_from_redis_and_keys_from_etcd_are_imported_into_one_cluster() {
    let Some(program) = servers::newest() else { return };
    let (cluster, redis) = (with_shards(&[]), Redis::start(&program, &[]));
    redis.tell("MSET a 1 b 2 c 3 d 4");
    let import = ImportProcess::start(&cluster, &[&redis.url, "--follow"]).caught_up();
    redis.tell("FLUSHALL; MSET a 5 e 6; RENAME a b; SADD s 1; SUNIONSTORE c s; MOVE s 3; INCR e");
    import.cut_over().succeeds();
    assert_equal(&[&redis.addr], cluster.addr(0));
    assert_finished_in_all_shards(&cluster);

    let Some(etcd) = Etcd::start("http", &[], &[]) else { return };
    etcd.ask(&["put", "a", "v", "--lease", &etcd.grant("600")], "");
    quorate::done(&["import", &format!("etcd://{}", etcd.addr), "--addr", cluster.addr(0)]);
    assert_eq!(contents(cluster.addr(0)), contents(&etcd.addr));
}

#[test]
fn importing_a_backup_migrates_an_unsharded_cluster_to_four_and_then_three_shards() {
    let mut old = Cluster::of(1);
    tell(
        &old,
        "SET b 1 EX 9999; RPUSH c x; SADD d x; HSET a f v; VKV.PUT versioned v; ACL SETUSER app on
        SELECT 15; ZADD a 1 x",
    );
    add(&old, "RPUSH large", 4500, |n| n.to_string());
    let code = "#!lua name=mine\nredis.register_function('one', function() return 1 end)";
    for (engine, shards) in ENGINES.into_iter().zip(["4", "3"]) {
        old.tell(0, &["FUNCTION", "LOAD", "REPLACE", code]);
        let (file, new) =
            (backup(&old, "last", &[]), alone(&[&["--shards", shards], engine].concat()));
        new.tell(0, &["SET", "c", "newer"]);
        let missing = backups::import(&new, &[&file, "--missing"]);
        assert_eq!(counts(&missing, "restored left_alone"), json!([5, 1]));
        let notes = missing["notes"].to_string();
        assert!(
            notes.contains("\"1 versioned keys") && notes.contains("\"1 function libraries"),
            "{notes}"
        );
        let checked = backups::import(&new, &[&file, "--check"]);
        assert_eq!(counts(&checked, "missing different equal"), json!([0, 1, 5]));
        assert_eq!(backups::import(&new, &[&file, "--merge"])["restored"], 6);
        assert_equal(&[old.addr(0)], new.addr(0));

        let from = |scheme: &str| format!("{scheme}://{}", old.addr(0));
        ImportProcess::start(&new, &[&from("redis"), "--only-users"]).succeeds();
        ImportProcess::start(&new, &[&from("etcd")]).succeeds();
        assert_eq!(new.ask::<Vec<String>>(0, &["ACL", "USERS"]), ["app", "default"]);
        old = new;
    }
}
