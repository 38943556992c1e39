//! Tests imports that filter keys, map them to other names or databases, or add them to a cluster
//! that holds other data.

use redis::Value;

use super::running::WRITES;
use super::servers::{self, Redis, ask, assert_equal, assert_mapped, text};
use super::{ImportProcess, assert_finished};
use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::patience::{LONG, until};

/// Executes `lines` in the cluster; returns the last reply, a number.
#[track_caller]
fn count(cluster: &Cluster, lines: &str) -> i64 {
    let mut connection = connect(cluster.addr(0)).unwrap();
    let replies = Vec::from_iter(lines.split(';').map(|line| ask::<Value>(&mut connection, line)));
    redis::from_redis_value(replies.last().unwrap().clone()).unwrap()
}

#[track_caller]
fn await_count(cluster: &Cluster, lines: &str, wanted: i64) {
    until(lines, LONG, || match count(cluster, lines) {
        found if found == wanted => Ok(()),
        found => Err(format!("{found} instead of {wanted}")),
    });
}

#[test]
fn imports_from_servers_and_files_coexist_under_separate_prefixes() {
    let Some(program) = servers::newest() else { return };
    let flags = ["--appendonly", "yes", "--appendfsync", "always", "--databases", "20"];
    let redis = Redis::start(&program, &[&flags[..], &["--notify-keyspace-events", "EA"]].concat());
    let cluster = Cluster::of(1);
    redis.fill();
    redis.tell("DEL zeros; SELECT 3; SET other 1; SELECT 17; SET far 1");
    redis.eval("redis.call('DEL', unpack(redis.call('KEYS', 'large*')))");
    let start = |source: &str, prefix: &str, more: &[&str]| {
        let flags =
            [source, "--db", "0:3,7", "--db", "15:0", "--skip", "tmp*", "--add-prefix", prefix];
        ImportProcess::start(&cluster, &[&flags, more].concat())
    };
    let assert_arrived = |prefix: &str| {
        assert_mapped(&[&redis.addr], cluster.addr(0), prefix, |db, key| {
            let to = [(0, 3), (7, 7), (15, 0)].into_iter().find(|(from, _)| *from == db);
            to.filter(|_| !key.starts_with("tmp")).map(|(_, to)| to)
        });
    };
    let write = || {
        redis.offer(WRITES);
        redis.tell(
            "MSET tmp1 1 m 2 w1 5 w2 4; SET a 1; RENAME a tmp2; SET b 1; MOVE b 3; SET c 1
            SELECT 7; DEL c; SELECT 0; MOVE c 7; DEL n tmp1; SADD n 1 2
            SORT n BY w* GET w* STORE weights; SELECT 3; FLUSHDB; SELECT 17; INCR far",
        );
        let dump: Vec<u8> = redis.ask("DUMP list");
        let mut restore = command(&["RESTORE", "restored", "0"]);
        restore.arg(dump).arg("REPLACE").exec(&mut connect(&redis.addr).unwrap()).unwrap();
    };
    // Only the first import finds the cluster empty, so only that import replays commands.
    for (prefix, how) in [("replayed:", &[][..]), ("[shared]:", &[]), ("scanned:", &["--scan"])] {
        let args = [&["--follow"], how].concat();
        let mut import = start(&redis.url, prefix, &args).caught_up();
        write();
        if how.is_empty() {
            drop(import);
            write();
            start(&redis.url, "other:", &args).fails_with(&["--add-prefix other:", "--restart"]);
            import = start(&redis.url, prefix, &args).caught_up();
        }
        write();
        import.cut_over().succeeds();
        assert_arrived(prefix);
        redis.tell("CLIENT UNPAUSE");
    }
    for (prefix, source) in [("file:", redis.save()), ("server:", redis.url.clone())] {
        start(&source, prefix, &[]).succeeds();
        assert_arrived(prefix);
    }
    start(&redis.url, "file:", &[]).fails_with(&["selected by --db 0:3", "--add-prefix file:"]);
    assert_eq!(count(&cluster, "SELECT 15; DBSIZE"), 0);
    assert_finished(&cluster);

    // The AOF contains all commands since startup, and replaying them does not reproduce the
    // stream's consumer groups exactly.
    redis.tell("DEL stream");
    let aof = text(&redis.path("appendonlydir"));
    start(&aof, "aof:", &[]).fails_with(&["the cluster has keys", "import an RDB file"]);
    cluster.tell(0, &["FLUSHALL"]);
    start(&aof, "aof:", &[]).succeeds();
    assert_arrived("aof:");
}

#[test]
fn a_source_flush_and_import_restart_delete_only_keys_in_the_imported_scope() {
    let Some(program) = servers::newest() else { return };
    let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    redis.tell("MSET user:1 1 user:2 2 job:1 3; SELECT 1; SET one 1");
    let databases = [redis.url.as_str(), "--follow", "--db", "0:4,1:5", "--restart"];
    let import = ImportProcess::start(&cluster, &databases).caught_up();
    count(&cluster, "SET own 1; SELECT 1; INCR own");
    redis.tell("SWAPDB 0 1");
    await_count(&cluster, "SELECT 5; DBSIZE", 3);
    redis.tell("SWAPDB 1 2");
    import.fails_with(&["SWAPDB", "only one of its two databases", "--restart"]);
    redis.tell("SWAPDB 2 1; SWAPDB 0 1");

    let import = ImportProcess::start(&cluster, &databases).caught_up();
    assert_eq!(count(&cluster, "SELECT 5; DBSIZE"), 1);
    count(&cluster, "SET lock mine PX 1; DBSIZE");
    await_count(&cluster, "EXISTS lock", 0);
    redis.tell("FLUSHALL; MSET user:3 1 job:1 3");
    await_count(&cluster, "SELECT 4; DBSIZE", 2);
    assert_eq!(count(&cluster, "SELECT 5; DBSIZE"), 0);
    drop(import);

    let users = [redis.url.as_str(), "--follow", "--match", "user:*", "--restart"];
    let import = ImportProcess::start(&cluster, &users).caught_up();
    redis.tell("RENAME job:1 user:4");
    await_count(&cluster, "EXISTS user:3 user:4", 2);
    redis.tell("FLUSHDB; MSET user:5 1 job:2 2");
    import.fails_with(&["FLUSHDB", "can't be followed", "other keys"]);
    let import = ImportProcess::start(&cluster, &users).caught_up();
    count(&cluster, "INCR user:stranger");
    import.cut_over().fails_with(&["key \"user:stranger\" of database 0: the source lacks it"]);
    ImportProcess::start(&cluster, &[&users[..], &["--cut-over"]].concat()).succeeds();
    let mut keys: Vec<String> = cluster.ask(0, &["KEYS", "*"]);
    keys.sort();
    assert_eq!(keys, ["own", "user:5"]);
    assert_eq!([count(&cluster, "SELECT 1; DBSIZE"), count(&cluster, "SELECT 4; DBSIZE")], [1, 0]);
}

#[test]
fn follow_accepts_a_client_library_url_and_needs_merge_for_a_non_empty_cluster() {
    let Some(program) = servers::newest() else { return };
    let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    redis.tell("SET both new; SELECT 2; SET k v; ACL SETUSER app on >p@ss/word ~* &* +@all");
    cluster.tell(0, &["SET", "both", "old"]);
    let url = format!("redis://app:p%40ss%2Fword@{}/0?socket_timeout=5", redis.addr);
    let said = ImportProcess::start(&cluster, &[&url, "--follow"]).ends(1);
    for part in ["all databases are copied; --db 0", "ignored: socket_timeout", "--merge"] {
        assert!(said.contains(part) && !said.contains("word"), "{said}");
    }
    let import = ImportProcess::start(&cluster, &[&url, "--follow", "--merge"]).caught_up();
    // Simulate the key expiring in the cluster before its renewal arrives.
    redis.tell("SET renewed 1 PX 99999");
    await_count(&cluster, "DEL renewed", 1);
    redis.tell("PERSIST renewed");
    drop(import);
    ImportProcess::start(&cluster, &[&url, "--follow"]).fails_with(&["pass --merge again"]);
    ImportProcess::start(&cluster, &[&url, "--cut-over", "--merge"]).succeeds();
    assert_equal(&[&redis.addr], cluster.addr(0));

    for text in ["app:password@cache:6379", "cache:6380,password=secret,ssl=True"] {
        let said = ImportProcess::start(&cluster, &[text]).ends(2);
        assert!(said.contains("redis://") && !said.contains("cache"), "{said}");
    }
}

#[test]
fn a_second_source_does_not_replace_a_library_of_the_first() {
    let Some(program) = servers::newest() else { return };
    let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    for (addr, result) in [(redis.addr.as_str(), 1), (cluster.addr(0), 2)] {
        let code =
            format!("#!lua name=l\nredis.register_function('f', function() return {result} end)");
        command(&["FUNCTION", "LOAD", &code]).exec(&mut connect(addr).unwrap()).unwrap();
    }
    ImportProcess::start(&cluster, &[&redis.save(), "--db", "0:1"])
        .fails_with(&["with different code"]);
    assert_eq!(count(&cluster, "FCALL f 0"), 2);
}
