//! Tests that real Redis and Valkey servers can load the files that `quorate export` and
//! `redis-cli --rdb` produce.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use crate::cluster::Cluster;
use crate::import::servers::{self, Redis, assert_equal, text};
use crate::patience::{LONG, until};
use crate::redis_differential::reference::ReferenceKind;
use crate::{quorate, tool};

/// Starts a cluster, and imports the data of a `program` server after [`Redis::fill`].
fn filled(nodes: usize, flags: &[&str], program: &str) -> Cluster {
    let (cluster, redis) = (Cluster::with_flags(nodes, flags), Redis::start(program, &[]));
    redis.fill();
    quorate::done(&["import", &redis.save(), "--addr", cluster.addr(0)]);
    cluster
}

pub(crate) fn file(cluster: &Cluster, name: &str) -> String {
    text(&cluster.dir().join(name))
}

/// Starts a `program` server that loads the RDB file `name`.
pub(crate) fn loaded(program: &str, cluster: &Cluster, name: &str) -> Redis {
    Redis::start(program, &["--dir", &text(cluster.dir()), "--dbfilename", name])
}

#[test]
fn every_redis_and_valkey_version_loads_an_export_from_a_follower() {
    let Some(old) = servers::old() else { return };
    for engine in ["memory", "disk"] {
        let cluster = filled(3, &["--engine", engine], &old);
        let follower = cluster.addr(cluster.followers()[0]);
        cluster.tell(cluster.leader(), &["SET", "last", "write"]);
        let addrs = format!("127.0.0.1:{},{follower}", servers::free_port());
        let said = quorate::json(&["export", &file(&cluster, "all.rdb"), "--addr", &addrs]);
        assert_eq!((&said["version"], &said["libraries"]), (&"REDIS0010".into(), &1.into()));
        for program in servers::all() {
            let redis = loaded(&program, &cluster, "all.rdb");
            assert_equal(&[&redis.addr], follower);
            assert_eq!(redis.ask::<i64>("FCALL one 0"), 1);
        }
    }
}

#[test]
fn redis_loads_the_export_instead_of_its_old_aof_after_the_documented_steps() {
    let cluster = Cluster::of(1);
    cluster.tell(0, &["SET", "orders", "2"]);
    for program in servers::all() {
        let dir = tempfile::tempdir().unwrap();
        let start = |appendonly: &str| {
            let flags = ["--appendonly", appendonly, "--appendfsync", "always"];
            Redis::start(&program, &[&["--dir", &text(dir.path())][..], &flags].concat())
        };
        start("yes").tell("MSET orders 1 obsolete 1");
        let dump = text(&dir.path().join("dump.rdb"));
        let said = quorate::done(&["export", &dump, "--addr", cluster.addr(0)]);
        assert!(said.contains("CONFIG SET appendonly yes"), "{said}");
        assert_eq!(start("yes").ask::<i64>("GET orders"), 1, "{program} prefers the old file");

        let redis = start("no");
        redis.tell("CONFIG SET appendonly yes");
        redis.await_info(
            "INFO persistence",
            "aof_enabled:1\r\naof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0",
        );
        redis.await_info("INFO persistence", "aof_last_bgrewrite_status:ok");
        redis.tell("INCR orders");
        drop(redis);
        let values: Vec<Option<i64>> = start("yes").ask("MGET orders obsolete");
        assert_eq!(values, [Some(3), None], "{program}");
    }
}

#[test]
fn hash_field_ttls_are_exported_for_redis_and_valkey_but_refused_for_redis_7() {
    let (Some(redis), Some(valkey)) = (servers::newest(), ReferenceKind::Valkey.program()) else {
        return;
    };
    let cluster = filled(1, &[], &redis);
    let addr = cluster.addr(0);
    for (target, program) in [("any", redis), ("valkey", valkey)] {
        quorate::done(&["export", &file(&cluster, target), "--for", target, "--addr", addr]);
        assert_equal(&[&loaded(&program, &cluster, target).addr], addr);
    }
    let old = file(&cluster, "old");
    let said = quorate::refused(&["export", &old, "--for", "redis-7", "--addr", addr]);
    assert!(said.contains("key \"timed\" of database 0 has fields with a TTL"), "{said}");
    let names = fs::read_dir(cluster.dir()).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().starts_with("old")).count(), 0);
}

/// Returns true if `program` can load the RDB file `name`, with deep validation of every value.
fn loads(program: &str, cluster: &Cluster, name: &str) -> bool {
    let socket = cluster.dir().join("socket");
    drop(fs::remove_file(&socket));
    let mut server = Command::new(program)
        .args(["--port", "0", "--unixsocket", &text(&socket), "--sanitize-dump-payload", "yes"])
        .args(["--dir", &text(cluster.dir()), "--dbfilename", name, "--crash-log-enabled", "no"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(server.stdout.take().unwrap()).lines().map_while(Result::ok);
    let is_loaded = lines.any(|line| line.contains("DB loaded from disk"));
    // The server may have exited already.
    drop(server.kill());
    server.wait().unwrap();
    is_loaded
}

#[test]
fn export_reports_exactly_which_redis_and_valkey_versions_can_load_the_file() {
    let (Some(old), Some(redis), Some(valkey)) =
        (servers::old(), servers::newest(), ReferenceKind::Valkey.program())
    else {
        return;
    };
    let cluster = Cluster::of(1);
    let library = |top: &str| {
        let code = format!("#!lua name=mine\n{top}.register_function('f', function() end)");
        ["FUNCTION", "LOAD", "REPLACE", &code].map(str::to_owned).to_vec()
    };
    let entry = ["XADD", "s", "1", "f", &"x".repeat(16_378)].map(str::to_owned).to_vec();
    let newer = "if redis.REDIS_VERSION_NUM < 0x070400 then return end redis";
    let cases = [
        (library("server"), "any", "Valkey 8.0 to Valkey 9.1", [false, false, true]),
        (library(newer), "any", "Redis 7.4 to Redis 8.8", [false, true, false]),
        (
            library("--[[\0]] redis"),
            "any",
            "Redis 7.0 to Redis 8.8, Valkey 8.0 to Valkey 8.1",
            [true, true, false],
        ),
        (library("redis"), "any", "Redis since 7.0, and Valkey", [true, true, true]),
        (entry.clone(), "valkey", "Valkey 9.1", [false, false, true]),
        (entry, "redis", "Redis 8.8", [false, true, false]),
    ];
    for (nth, (words, target, named, expected)) in cases.into_iter().enumerate() {
        cluster.tell(0, &["FLUSHALL"]);
        cluster.tell(0, &Vec::from_iter(words.iter().map(String::as_str)));
        let name = format!("{nth}.rdb");
        let export = ["export", &file(&cluster, &name), "--for", target, "--addr", cluster.addr(0)];
        assert_eq!(quorate::json(&export)["loads_in"], named);
        assert_eq!(
            [&old, &redis, &valkey].map(|it| loads(it, &cluster, &name)),
            expected,
            "{named}"
        );
    }
}

#[test]
fn export_fails_and_names_the_library_or_key_that_the_target_could_not_load() {
    let cluster = Cluster::of(1);
    let path = file(&cluster, "refused.rdb");
    let refused =
        |target| quorate::refused(&["export", &path, "--for", target, "--addr", cluster.addr(0)]);
    for (top, target, why) in
        [("server", "redis", "uses 'server'"), ("--[[\0]] redis", "valkey", "unfinished")]
    {
        let code = format!("#!lua name=mine\n{top}.register_function('f', function() end)");
        cluster.tell(0, &["FUNCTION", "LOAD", &code]);
        let said = refused(target);
        assert!(["name=mine", why, "FUNCTION DELETE"].iter().all(|it| said.contains(it)), "{said}");
        cluster.tell(0, &["FUNCTION", "FLUSH"]);
    }
    cluster
        .tell(0, &["HSETEX", "far", "PXAT", &(1_u64 << 48).to_string(), "FIELDS", "1", "f", "v"]);
    assert!(refused("any").contains("key \"far\" of database 0 has a field that expires after"));
    assert!(!fs::exists(&path).unwrap());

    cluster.tell(0, &["HPEXPIREAT", "far", &((1_u64 << 48) - 1).to_string(), "FIELDS", "1", "f"]);
    quorate::done(&["export", &path, "--addr", cluster.addr(0)]);
    assert!(servers::newest().is_none_or(|program| loads(&program, &cluster, "refused.rdb")));
}

#[test]
fn redis_cli_fetches_all_data_or_only_the_functions() {
    let Some(old) = servers::old() else { return };
    let cluster = filled(1, &[], &old);
    let url = format!("redis://{}", cluster.addr(0));
    for (flag, name) in [("--rdb", "all"), ("--functions-rdb", "functions")] {
        tool::output_of(&["redis-cli", "-u", &url, flag, &file(&cluster, name)], "", LONG);
    }
    assert_equal(&[&loaded(&old, &cluster, "all").addr], cluster.addr(0));
    let redis = loaded(&old, &cluster, "functions");
    assert_eq!([redis.ask::<i64>("DBSIZE"), redis.ask("FCALL one 0")], [0, 1]);
}

#[test]
fn without_a_majority_only_a_stale_export_is_made() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.leader();
    cluster.tell(leader, &["SET", "k", "v"]);
    cluster.kill(&cluster.followers());
    let words = ["export", &file(&cluster, "left"), "--addr", cluster.addr(leader)];
    assert!(quorate::refused(&words).contains(cluster.addr(leader)));
    assert_eq!(quorate::json(&[&words[..], &["--stale"]].concat())["keys"], 1);
}

#[test]
fn a_stalled_export_is_aborted_at_the_memory_limit_and_import_requires_noeviction() {
    let flags = ["--max-memory", "32mb", "--max-memory-policy", "allkeys-lru"];
    let cluster = Cluster::with_flags(1, &flags);
    let write = |n: u32| cluster.tell(0, &["SETRANGE", &n.to_string(), "200000", "x"]);
    (0..150).for_each(write);
    let _stalled = asked(cluster.addr(0), &["REPLCONF capa eof rdb-only 1", "SYNC"]);
    (150..450).for_each(write);
    cluster.wait_for_log(0, "overwritten during the transfer exceed the memory limit");

    cluster.tell(0, &["FLUSHALL"]);
    let empty = file(&cluster, "empty.rdb");
    quorate::done(&["export", &empty, "--addr", cluster.addr(0)]);
    let said = quorate::refused(&["import", &empty, "--addr", cluster.addr(0)]);
    assert!(said.contains("maxmemory-policy noeviction"), "{said}");
}

/// Sends `lines`, and returns the connection with the first line of the last reply.
fn asked(addr: &str, lines: &[&str]) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    let mut reply = Vec::new();
    for line in lines {
        write!(stream, "{line}\r\n").unwrap();
        reply.clear();
        while !reply.ends_with(b"\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            reply.extend(byte);
        }
    }
    (stream, String::from_utf8(reply).unwrap())
}

#[test]
fn sync_rejects_redis_replicas_and_sends_at_most_four_rdb_files_at_once() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let (_, reply) = asked(addr, &["REPLCONF capa eof capa psync2", "SYNC"]);
    assert!(reply.starts_with("-ERR Quorate does not support Redis replication"), "{reply}");

    // Write more data than a socket's buffers can hold.
    (0..40).for_each(|n| cluster.tell(0, &["SETRANGE", &n.to_string(), "1000000", "x"]));
    let sync = || asked(addr, &["REPLCONF capa eof rdb-only 1", "SYNC"]);
    let stalled: Vec<_> = (0..4).map(|_| sync()).collect();
    assert!(stalled.iter().all(|(_, reply)| reply.starts_with("$EOF:")));
    assert!(sync().1.contains("is already sending 4 RDB files"));
    drop(stalled);
    until("another file to be sent", LONG, || match sync() {
        (_, reply) if reply.starts_with("$EOF:") => Ok(()),
        (_, reply) => Err(reply),
    });
}
