//! Tests that the results reported by `quorate import` and its `--check` option are accurate, both
//! for all data that applications can read and for every write that a source replicates.

use std::collections::BTreeMap;
use std::fs;

use redis::Value;

use super::ImportProcess;
use super::servers::{self, Redis, ask, assert_equal, text};
use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::patience::{LONG, until};
use crate::redis_differential::reference::ReferenceKind;

/// Settings that change how a server encodes and saves its values.
const UNUSUAL: &str = "--stream-node-max-entries 2 --hll-sparse-max-bytes 30 --rdbchecksum no \
    --hash-max-listpack-entries 0 --zset-max-listpack-entries 0 --set-max-intset-entries 0 \
    --list-max-listpack-size 1 --list-compress-depth 1 --maxmemory-policy allkeys-lfu --databases 20";

fn unusual(program: &str) -> Redis {
    Redis::start(program, &Vec::from_iter(UNUSUAL.split(' ')))
}

fn load(addr: &str, code: &str) {
    command(&["FUNCTION", "LOAD", code]).exec(&mut connect(addr).unwrap()).unwrap();
}

#[test]
fn consumer_groups_match_the_source_even_if_the_cut_over_compares_only_one_key() {
    let cluster = Cluster::of(1);
    for program in servers::all() {
        let redis = unusual(&program);
        let on_each =
            |lines: &str| (0..20).for_each(|n| redis.tell(&lines.replace('#', &n.to_string())));
        on_each("XADD s# 1 f v; XGROUP CREATE s# g 0; XREADGROUP GROUP g ann STREAMS s# >");
        let import =
            ImportProcess::start(&cluster, &[&redis.url, "--follow", "--compare", "1"]).caught_up();
        on_each(
            "XADD s# 2 f v; XADD s# 3 f v; XREADGROUP GROUP g ann COUNT 1 STREAMS s# >
            XREADGROUP GROUP g ann STREAMS s# 0; XAUTOCLAIM s# g newcomer 9999999 0",
        );
        import.cut_over().succeeds();
        for n in 0..20 {
            let line = format!("XINFO GROUPS s{n}");
            let groups: Value = ask(&mut connect(cluster.addr(0)).unwrap(), &line);
            assert_eq!(groups, redis.ask(&line), "{program}");
        }
        assert_equal(&[&redis.addr], cluster.addr(0));
        cluster.tell(0, &["FLUSHALL"]);
    }
}

#[test]
fn the_comparison_covers_all_stream_metadata_and_hashes_with_an_expired_field() {
    let Some(program) = servers::newest() else { return };
    let redis = Redis::start(&program, &[]);
    let cluster = Cluster::of(1);
    let streams = [
        ("added", "XSETID added 5-0 ENTRIESADDED 9"),
        ("deleted", "XSETID deleted 5-0 MAXDELETEDID 1-0"),
        ("stranger", "XGROUP CREATECONSUMER stranger g bob"),
    ];
    for (key, _) in streams {
        redis.tell(
            &"XADD # 5 f v; XGROUP CREATE # g 0; XREADGROUP GROUP g ann STREAMS # >"
                .replace('#', key),
        );
    }
    redis.tell("DEBUG SET-ACTIVE-EXPIRE 0; SET text HYLLAND-IS-A-WORD-TOO; PFADD counted a");
    for key in ["revived", "longer", "timed"] {
        redis.tell(&format!("HSET {key} old 1 kept 1; HPEXPIRE {key} 1 FIELDS 1 old"));
    }
    let import = ImportProcess::start(&cluster, &[&redis.url, "--follow"]).caught_up();
    let others = [
        ("text", "SETRANGE text 9 x"),
        ("counted", "PFADD counted b"),
        ("revived", "HPERSIST revived FIELDS 1 old"),
        ("longer", "HSET longer more 1"),
        ("timed", "EXPIRE timed 9999"),
    ];
    let mut connection = connect(cluster.addr(0)).unwrap();
    let changes = [&streams[..], &others].concat();
    changes.iter().for_each(|(_, line)| drop(ask::<Value>(&mut connection, line)));
    let keys =
        Vec::from_iter(changes.iter().map(|(key, _)| format!("key \"{key}\" of database 0: ")));
    import.cut_over().fails_with(&Vec::from_iter(keys.iter().map(String::as_str)));
}

#[test]
fn a_cut_over_succeeds_after_commands_with_implementation_dependent_results() {
    let cluster = Cluster::of(1);
    for program in servers::all() {
        let redis = unusual(&program);
        let import = ImportProcess::start(&cluster, &[&redis.url, "--follow"]).caught_up();
        redis.eval(
            "for n = 1, 60 do
                redis.call('PFADD', 'sketch', n) redis.call('SADD', 'set', 'm' .. n)
                redis.call('GEOADD', 'places', 13 + n / 61, 52 + n / 67, n)
                for z = 1, 3 do redis.call('ZADD', 'z' .. z, n / (z + 6), n) end
            end",
        );
        redis.tell(
            "PFCOUNT sketch; PFADD sketch2 a; PFDEBUG TODENSE sketch2; PFMERGE sketch3 sketch
            SORT set BY weight* STORE ties; RENAME ties renamed; COPY renamed copied DB 2
            GEOSEARCHSTORE near places FROMLONLAT 13 52 BYRADIUS 999 mi COUNT 20 ANY STOREDIST
            ZUNIONSTORE sum 3 z3 z1 z2 WEIGHTS 0.1 0.7 1.3; SWAPDB 2 3",
        );
        redis.offer(
            "XADD s 1 f v; XADD s 2 f v; XADD s 3 f v; XADD s 4 f v; XADD s 5 f v; XGROUP CREATE s g 0
            XREADGROUP GROUP g c STREAMS s >; XACK s g 2 3 4; XTRIM s MINID ~ 5 ACKED
            XNACK s g FAIL IDS 1 5",
        );
        let count: i64 = redis.ask("PFCOUNT sketch");
        import.cut_over().succeeds();
        assert_equal(&[&redis.addr], cluster.addr(0));
        assert_eq!(cluster.ask::<i64>(0, &["PFCOUNT", "sketch"]), count);
        cluster.tell(0, &["FLUSHALL"]);
    }
}

#[test]
fn follow_replays_writes_with_arguments_that_only_the_source_accepts() {
    let cluster = Cluster::of(1);
    for program in [servers::newest(), ReferenceKind::Valkey.program()].into_iter().flatten() {
        let redis = unusual(&program);
        let code = "#!lua name=both\nredis.register_function('one', function() return 1 end)";
        let import =
            ImportProcess::start(&cluster, &[&redis.url, "--follow", "--skip", "tmp*"]).caught_up();
        load(&redis.addr, code);
        redis.tell(
            "DEBUG SET-ACTIVE-EXPIRE 0; SELECT 17; FLUSHDB; SWAPDB 18 19; SWAPDB 0 1; SELECT 0
            SADD set 1; SUNIONSTORE tmp set; HSET late f old g 1; HPEXPIRE late 1 FIELDS 1 f
            HSET twice f 1; HSET shorter f 1 g 1; HEXPIRE shorter 9999 FIELDS 1 f; HSET lasting f 1",
        );
        until("the field to expire", LONG, || {
            match redis.ask::<Vec<i64>>("HTTL late FIELDS 1 f")[..] {
                [-2] => Ok(()),
                _ => Err("it is there".to_owned()),
            }
        });
        redis.offer(
            "HSETNX late f new; HEXPIRE twice 9999 NX NX FIELDS 1 f; HEXPIRE twice 99999 XX GT FIELDS 1 f
            HEXPIRE shorter 999 XX LT FIELDS 2 f g; MSETEX 1 k v EX 9 EX 9999; SET k w IFEQ v XX
            HSETEX lasting EX 9 EX 9999 FIELDS 1 g 1",
        );
        import.cut_over().succeeds();
        let late: BTreeMap<String, String> = cluster.ask(0, &["HGETALL", "late"]);
        assert_eq!(late["f"], "new");
        cluster.tell(0, &["FLUSHALL"]);
    }
}

#[test]
fn the_check_names_each_command_of_an_append_only_file_that_the_cluster_would_refuse() {
    let cluster = Cluster::of(1);
    let flags = ["--appendonly", "yes", "--appendfsync", "always", "--databases", "20"];
    let check = |redis: &Redis| {
        ImportProcess::start(&cluster, &[&text(&redis.path("appendonlydir")), "--check"])
    };
    if let Some(program) = servers::newest() {
        let redis = Redis::start(&program, &flags);
        redis.tell(&format!(
            "SETRANGE far 34000000 x; SETBIT bit 280000000 1; BITFIELD field SET u8 #34000000 1
            DEL far bit field; SET {} 1; MSET a 1 b 1; MOVE a 16; COPY b c DB 17; SWAPDB 1 18; ARSET tmp 1 x",
            "k".repeat(70_000)
        ));
        let dump: Vec<u8> = redis.ask("DUMP tmp");
        command(&["RESTORE", "array", "0"])
            .arg(dump)
            .exec(&mut connect(&redis.addr).unwrap())
            .unwrap();
        check(&redis).fails_with(&[
            "\"far\" of database 0: the command creates a string of 34000001 bytes",
            "\"bit\" of database 0: the command creates a string",
            "\"field\" of database 0: the command creates a string",
            "the key exceeds the limit of 65536 bytes",
            "uses database 16",
            "uses database 17",
            "uses database 18",
            "\"array\" of database 0: Quorate can't hold an array",
        ]);
    }
    let Some(program) = ReferenceKind::Valkey.program() else { return };
    let redis = Redis::start(&program, &flags);
    redis.tell("GEOADD places 13 52 a; GEOSEARCHSTORE inside places BYPOLYGON 3 12 51 14 51 13 54");
    let code = "#!lua name=own\nlocal v = server.VALKEY_VERSION server.register_function('f', function() end)";
    load(&redis.addr, code);
    let library = "can't load the library \"#!lua name=own\"";
    check(&redis)
        .fails_with(&["\"inside\" of database 0: Quorate does not support BYPOLYGON", library]);
    ImportProcess::start(&cluster, &[&redis.url, "--check"])
        .fails_with(&[library, "VALKEY_VERSION"]);
}

#[test]
fn check_rejects_a_function_name_conflict_and_merging_an_aof() {
    let Some(program) = servers::old() else { return };
    let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    load(&redis.addr, "#!lua name=theirs\nredis.register_function('f', function() end)");
    load(cluster.addr(0), "#!lua name=ours\nredis.register_function('F', function() end)");
    ImportProcess::start(&cluster, &[&redis.save(), "--check"])
        .fails_with(&["\"ours\"", "FUNCTION DELETE"]);

    let path = cluster.dir().join("appendonly.aof");
    fs::write(&path, "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n").unwrap();
    ImportProcess::start(&cluster, &[&text(&path), "--merge", "--check"])
        .fails_with(&["--merge can't replay"]);
}
