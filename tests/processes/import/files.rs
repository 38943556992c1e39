//! Tests `quorate import` from RDB files and AOF directories.

use std::collections::BTreeMap;
use std::fs;

use super::servers::{self, Redis, assert_equal, text};
use super::{ImportProcess, assert_finished};
use crate::cluster::Cluster;
use crate::patience::{LONG, until};

#[test]
fn rdb_files_of_all_redis_and_valkey_versions_are_imported_completely() {
    let cluster = Cluster::of(1);
    for program in servers::all() {
        let redis = Redis::start(&program, &[]);
        redis.fill();
        let said = ImportProcess::start(&cluster, &[&redis.save()]).succeeds();
        assert!(said.contains("no difference"), "{said}");
        assert_equal(&[&redis.addr], cluster.addr(0));
        assert_eq!(cluster.ask::<i64>(0, &["FCALL", "one", "0"]), 1);
        assert_finished(&cluster);
        cluster.tell(0, &["FLUSHALL"]);
        cluster.tell(0, &["FUNCTION", "FLUSH"]);
    }
}

#[test]
fn an_aof_is_replayed_without_expiry_and_without_its_truncated_tail() {
    let cluster = Cluster::of(1);
    for (program, preamble) in servers::all().into_iter().zip(["no", "yes", "yes"]) {
        let flags = ["--appendonly", "yes", "--appendfsync", "always", "--aof-use-rdb-preamble"];
        let flags = [&flags[..], &[preamble, "--aof-timestamp-enabled", "yes"]].concat();
        let redis = Redis::start(&program, &flags);
        redis.fill();
        redis.tell("BGREWRITEAOF");
        redis.await_info("INFO persistence", "aof_rewrite_in_progress:0");
        redis.tell(
            "MULTI; SET renewed 1 PX 50; INCR renewed; PERSIST renewed; SET gone 1 PX 50; EXEC
            RPUSH list c; XADD stream MAXLEN ~ 1 LIMIT 100 * f v; SELECT 3; INCRBYFLOAT n 1.5",
        );
        until("the first deadline", LONG, || match redis.ask("EXISTS gone") {
            0 => Ok(()),
            _ => Err("it is there".to_owned()),
        });
        // An AOF base file that consists of commands omits deleted pending entries, even when Redis
        // loads it.
        redis.tell("DEBUG LOADAOF");
        let last = redis.path("appendonlydir/appendonly.aof.2.incr.aof");
        let open = b"*1\r\n$5\r\nMULTI\r\n*2\r\n$3\r\nDEL\r\n$1\r\nn\r\n*1\r\n$4\r\nEX";
        fs::write(&last, [&fs::read(&last).unwrap(), &open[..]].concat()).unwrap();

        let said =
            ImportProcess::start(&cluster, &[&text(&redis.path("appendonlydir"))]).succeeds();
        assert!(said.contains(&format!("its last {} bytes are ignored", open.len())), "{said}");
        assert_eq!(cluster.ask::<i64>(0, &["GET", "renewed"]), 2);
        assert_equal(&[&redis.addr], cluster.addr(0));
        cluster.tell(0, &["FLUSHALL"]);
    }
}

#[test]
fn corrupt_or_unsuitable_input_is_reported_before_anything_is_written() {
    let Some(program) = servers::old() else { return };
    let redis = Redis::start(&program, &["--databases", "20", "--rdbcompression", "no"]);
    let cluster = Cluster::with_flags(1, &["--max-memory", "8mb"]);
    redis.tell("SET fine 1; SETRANGE cut 5000 x");
    let (file, damaged) = (fs::read(redis.save()).unwrap(), redis.path("damaged.rdb"));
    let value_at = file.windows(3).position(|it| it == b"cut").unwrap() + 100;
    fs::write(&damaged, &file[..value_at]).unwrap();
    ImportProcess::start(&cluster, &[&text(&damaged)]).fails_with(&["key \"cut\"", "is truncated"]);
    fs::write(&damaged, [&file[..value_at], b"!", &file[value_at + 1..]].concat()).unwrap();
    ImportProcess::start(&cluster, &[&text(&damaged)]).fails_with(&["checksum"]);

    redis.tell("SETRANGE odd:long 34000000 x; SETRANGE wide 9000000 x; SELECT 17; SET odd:far 1");
    let file = redis.save();
    let problems = ["\"odd:long\" of database 0", "the limit is", "\"odd:far\" of database 17"];
    ImportProcess::start(&cluster, &[&file, "--check"])
        .fails_with(&[&problems[..], &["MiB"]].concat());
    ImportProcess::start(&cluster, &[&file]).fails_with(&problems);
    assert_eq!(cluster.ask::<i64>(0, &["DBSIZE"]), 0);
    assert_finished(&cluster);

    let said = ImportProcess::start(&cluster, &[&file, "--skip", "odd:*,wide"]).succeeds();
    assert!(said.contains("skipped     3 keys"), "{said}");
    assert_eq!(cluster.ask::<i64>(0, &["DBSIZE"]), 2);
}

#[test]
fn corruption_in_the_middle_of_an_aof_is_not_mistaken_for_a_truncated_tail() {
    let cluster = Cluster::of(1);
    let path = cluster.dir().join("appendonly.aof");
    let (multi, set) = ("*1\r\n$5\r\nMULTI\r\n", "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n");
    for (commands, why) in [
        ([set, &set.replace("$1\r\nv", "$999\r\nv"), set].concat(), "at byte 27 does not end"),
        ([set, multi, &set.repeat(5000)].concat(), "at byte 27 does not end"),
        ([set, multi, set, multi].concat(), "at byte 27 is damaged: this MULTI has no EXEC"),
    ] {
        fs::write(&path, commands).unwrap();
        ImportProcess::start(&cluster, &[&text(&path)]).fails_with(&[why]);
    }
    assert_eq!(cluster.ask::<i64>(0, &["DBSIZE"]), 0);
}

#[test]
fn a_cluster_with_keys_takes_an_import_only_as_a_merge() {
    let Some(program) = servers::old() else { return };
    let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    redis.tell("RPUSH both new");
    cluster.tell(0, &["MSET", "own", "1", "both", "old"]);
    ImportProcess::start(&cluster, &[&redis.save()]).fails_with(&["has 2 keys", "--merge"]);
    ImportProcess::start(&cluster, &[&redis.save(), "--merge"]).succeeds();
    assert_eq!(cluster.ask::<Vec<String>>(0, &["LRANGE", "both", "0", "-1"]), ["new"]);
    assert_eq!(cluster.ask::<i64>(0, &["GET", "own"]), 1);
}

#[test]
fn an_import_that_ran_out_of_memory_within_a_list_resumes_without_duplicates() {
    let Some(program) = servers::old() else { return };
    let cluster = Cluster::with_flags(1, &["--max-memory", "4mb"]);
    let redis = Redis::start(&program, &["--appendonly", "yes", "--appendfsync", "always"]);
    for part in 0..100 {
        let element = format!("{part} .. '-' .. n .. string.rep('x', 1000)");
        redis.eval(&format!("for n = 1, 100 do redis.call('RPUSH', 'list', {element}) end"));
    }
    let limit = |bytes: &str| {
        cluster.tell(0, &["CONFIG", "SET", "maxmemory", bytes]);
        until("the limit to count", LONG, || {
            let info: String = cluster.ask(0, &["INFO", "memory"]);
            if info.contains(&format!("maxmemory:{bytes}\r")) { Ok(()) } else { Err(info) }
        });
    };
    for source in [redis.save(), text(&redis.path("appendonlydir"))] {
        limit("4000000");
        ImportProcess::start(&cluster, &[&source])
            .fails_with(&["config set max-memory", "the same command to resume"]);
        assert!(cluster.ask::<i64>(0, &["LLEN", "list"]) > 0);
        ImportProcess::start(&cluster, &[&redis.url]).fails_with(&["unfinished import of files"]);
        limit("1000000000");
        assert!(ImportProcess::start(&cluster, &[&source]).succeeds().contains("resuming"));
        assert_equal(&[&redis.addr], cluster.addr(0));
        cluster.tell(0, &["FLUSHALL"]);
    }
}

#[test]
fn the_lag_of_a_consumer_group_is_its_number_of_unread_entries() {
    let cluster = Cluster::of(1);
    let mut lines = Vec::from_iter((1..=600).map(|id| format!("XADD jobs {id}-1 f v")));
    for (group, counter, last) in [("stale", 0, 590), ("unknown", -1, 20), ("valid", 7, 7)] {
        // This is how Redis 7.0 logs XREADGROUP.
        lines.push(format!("XGROUP CREATE jobs {group} 0 ENTRIESREAD {counter}"));
        lines.push(format!("XCLAIM jobs {group} c 0 {last}-1 FORCE JUSTID LASTID {last}-1"));
    }
    lines.push("XDEL jobs 3-1".to_owned());
    let encode = |line: &String| {
        crate::client::command(&Vec::from_iter(line.split(' '))).get_packed_command()
    };
    let file = cluster.dir().join("appendonly.aof");
    fs::write(&file, Vec::from_iter(lines.iter().flat_map(encode))).unwrap();
    let said = ImportProcess::start(&cluster, &[&text(&file)]).succeeds();
    assert!(said.contains("recounted: 2"), "{said}");
    let groups: Vec<BTreeMap<String, redis::Value>> = cluster.ask(0, &["XINFO", "GROUPS", "jobs"]);
    let lags = Vec::from_iter(groups.iter().map(|group| group["lag"].clone()));
    assert_eq!(lags, [10, 580, 593].map(redis::Value::Int));
}
