//! Tests `quorate import` from running servers that continue to receive writes, including the final
//! cutover.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::Signal;

use super::servers::{self, Redis, ask, assert_equal, assert_mapped, text};
use super::{ImportProcess, assert_finished};
use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::patience::{LONG, until};

/// Writes whose loss or repetition is detectable, and writes that a server replicates as different
/// commands. Every server version rejects some of them.
pub(super) const WRITES: &str = "INCR count; RPUSH queue x; APPEND log x; INCRBYFLOAT float 0.1
    ZINCRBY zset 1 a; SADD pool 1 2 3 4 5 6; SPOP pool 2
    SETEX lease 9999 v; GETEX text EX 8888; PFADD sketch d e; PFCOUNT sketch; PUBLISH channel m
    XADD stream MAXLEN ~ 5 LIMIT 200 * f v; XREADGROUP GROUP workers bob COUNT 1 STREAMS stream >
    XAUTOCLAIM stream workers ann 0 0 COUNT 2; GEOADD places 13.4 52.5 berlin; SORT pool STORE sorted
    ZUNIONSTORE union 2 zset set; COPY hash copied DB 15 REPLACE; BITOP XOR bits log text
    HGETEX timed EX 7777 FIELDS 1 f; XADD stream IDMPAUTO producer * f v
    HINCRBYFLOAT hash float 0.5; HSETEX timed EX 9999 FIELDS 1 f v; HSET timed x 1
    HGETDEL timed FIELDS 1 x; MSETEX 2 one 1 two 2 EX 9999; SET one 2 IFNE 5; BITOP DIFF d log text
    XNACK stream workers FAIL IDS 1 3-1; XCLAIM stream workers ann 0 3-1; XDELEX stream IDS 1 4-1
    MULTI; INCR left; SELECT 7; DECR right; EXEC; SWAPDB 8 9; SELECT 8; INCR swapped";

/// Runs `work` while writing continuously to `redis`.
fn while_written<T>(redis: &Redis, work: impl FnOnce() -> T) -> T {
    let write = || {
        redis.offer(WRITES);
        // Paces the writes by the server's timer.
        redis.tell("BLPOP nothing 0.01");
    };
    while_doing(write, work)
}

/// Runs `work` while another thread calls `write` repeatedly.
pub(crate) fn while_doing<T>(write: impl Fn() + Sync, work: impl FnOnce() -> T) -> T {
    struct DoneGuard<'a>(&'a AtomicBool);
    impl Drop for DoneGuard<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::SeqCst) {
                write();
            }
        });
        let _done = DoneGuard(&is_done);
        work()
    })
}

fn is_paused(redis: &Redis) -> bool {
    let mut connection = connect(&redis.addr).unwrap();
    connection.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    command(&["PUBLISH", "c", "m"]).exec(&mut connection).is_err_and(|error| error.is_timeout())
}

/// Writes `key` on the source, and waits until that write arrives in the cluster.
pub(crate) fn await_mark(redis: &Redis, cluster: &Cluster, key: &str) {
    let mark: i64 = redis.ask(&format!("INCR {key}"));
    until("a new write to arrive", LONG, || {
        let found: Option<i64> = cluster.ask(cluster.running()[0], &["GET", key]);
        if found == Some(mark) { Ok(()) } else { Err(format!("{found:?} instead of {mark}")) }
    });
}

#[test]
fn follow_survives_a_killed_leader_a_dropped_link_and_a_restart_of_the_import() {
    let mut cluster = Cluster::of(3);
    for (program, is_diskless) in servers::all().into_iter().zip(["no", "yes", "yes"]) {
        let flags = ["--repl-diskless-sync", is_diskless, "--repl-backlog-size", "64mb"];
        let redis = Redis::start(&program, &flags);
        redis.fill();
        let (leader, args) = (cluster.leader(), [redis.url.as_str(), "--follow"]);
        let import = while_written(&redis, || {
            let import = ImportProcess::through(&cluster, leader, &args).caught_up();
            cluster.kill(&[leader]);
            await_mark(&redis, &cluster, "mark");
            redis.tell("CLIENT KILL TYPE replica");
            await_mark(&redis, &cluster, "mark");
            ImportProcess::start(&cluster, &args)
                .fails_with(&["another process is running this import"]);
            drop(import);
            let dump: Vec<u8> = redis.ask("DUMP list");
            let mut restore = command(&["RESTORE", "restored", "9999999"]);
            restore.arg(dump).exec(&mut connect(&redis.addr).unwrap()).unwrap();
            ImportProcess::start(&cluster, &args).caught_up()
        });
        redis.offer(WRITES);
        let said = import.cut_over().succeeds();
        assert!(said.contains("resuming") && said.contains("stay paused"), "{said}");
        assert!(is_paused(&redis));
        assert!(redis.ask::<String>("INFO stats").contains("sync_full:1\r"), "{program}");
        assert_equal(&[&redis.addr], cluster.addr(cluster.running()[0]));
        assert_finished(&cluster);
        cluster.restart(leader);
        cluster.wait_until_equal();
        cluster.tell(leader, &["FLUSHALL"]);
    }
}

#[test]
fn keys_and_fields_whose_ttl_extension_arrives_late_survive_until_the_cut_over() {
    let Some(program) = servers::newest() else { return };
    let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    let import = ImportProcess::start(&cluster, &[&redis.url, "--follow"]).caught_up();
    import.signal(Signal::STOP);
    redis.tell(
        "DEBUG SET-ACTIVE-EXPIRE 0; MULTI; SET lock mine PX 100; HSET hash f v g w
        HPEXPIRE hash 100 FIELDS 2 f g; SET late 1 PX 100; SET clock 1 PX 100
        PEXPIRE lock 9999999; HPERSIST hash FIELDS 1 f; EXEC",
    );
    until("the first deadlines", LONG, || match redis.ask("EXISTS clock") {
        0 => Ok(()),
        _ => Err("it is there".to_owned()),
    });
    import.signal(Signal::CONT);
    await_mark(&redis, &cluster, "mark");
    assert_eq!(cluster.ask::<i64>(0, &["EXISTS", "lock", "late"]), 2);
    import.cut_over().succeeds();
    assert_eq!(cluster.ask::<i64>(0, &["EXISTS", "late"]), 0);
    assert_eq!(cluster.ask::<String>(0, &["GET", "lock"]), "mine");
    assert_eq!(cluster.ask::<Vec<String>>(0, &["HKEYS", "hash"]), ["f"]);
}

#[test]
fn the_comparison_names_every_differing_key_and_the_source_keeps_serving() {
    let Some(program) = servers::newest() else { return };
    let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    redis.fill();
    let import = ImportProcess::start(&cluster, &[&redis.url, "--follow"]).caught_up();
    let changes = [
        ("text", "APPEND text !"),
        ("number", "DEL number"),
        ("expiring", "PERSIST expiring"),
        ("list", "LSET list 1 2"),
        ("set", "SADD set c"),
        ("integers", "SREM integers 2"),
        ("hash", "HSET hash n 2"),
        ("timed", "HPERSIST timed FIELDS 1 f"),
        ("zset", "ZINCRBY zset 1e-9 a"),
        ("stream", "XCLAIM stream workers idle 0 4-1 FORCE"),
        ("empty", "XGROUP CREATE empty others 5-5"),
        ("stranger", "MSET stranger 1 another 2"),
    ];
    let mut connection = connect(cluster.addr(0)).unwrap();
    changes.iter().for_each(|(_, line)| drop(ask::<redis::Value>(&mut connection, line)));
    let keys = changes.map(|(key, _)| format!("key \"{key}\" of database 0: "));
    import.cut_over().fails_with(&keys.each_ref().map(String::as_str));
    assert!(!is_paused(&redis));

    ImportProcess::start(&cluster, &[&redis.url, "--cut-over"])
        .fails_with(&["differs", "--restart"]);
    ImportProcess::start(&cluster, &[&redis.url, "--cut-over", "--restart"]).succeeds();
    assert_equal(&[&redis.addr], cluster.addr(0));
    assert_finished(&cluster);
}

#[test]
fn lost_or_rejected_writes_end_the_import_permanently() {
    let Some(program) = servers::old() else { return };
    let (redis, cluster) = (Redis::start(&program, &["--repl-backlog-size", "1"]), Cluster::of(1));
    let args = [redis.url.as_str(), "--follow", "--restart"];
    drop(ImportProcess::start(&cluster, &args).caught_up());
    // Resuming from the wrong server must fail without harming the import.
    let other = Redis::start(&program, &[]);
    ImportProcess::start(&cluster, &[&other.url, "--follow"]).fails_with(&["a different server"]);
    let import = ImportProcess::start(&cluster, &args[..2]).caught_up();
    import.signal(Signal::TERM);
    import.fails_with(&["the same command to resume", "No key expires"]);
    redis.eval("for n = 1, 200 do redis.call('SET', 'k', string.rep('x', 10000)) end");
    ImportProcess::start(&cluster, &args[..2]).fails_with(&["repl-backlog-size", "--restart"]);

    let import = ImportProcess::start(&cluster, &args).caught_up();
    cluster.ask::<i64>(0, &["SADD", "n", "member"]);
    redis.tell("INCR n");
    import.fails_with(&["\"INCR\" of key \"n\" of database 0: WRONGTYPE"]);
    ImportProcess::start(&cluster, &args[..2]).fails_with(&["can't be resumed", "WRONGTYPE"]);
}

#[test]
fn import_follows_a_replica_with_tls_and_a_login_and_pauses_its_primary_to_cut_over() {
    let Some(program) = servers::old() else { return };
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/tls/tests/data");
    let [certificate, key, ca] =
        ["server.pem", "server.key", "authority.pem"].map(|name| text(&data.join(name)));
    let start = |more: &[&str]| {
        let port = servers::free_port();
        let tls = ["--tls-port", &port, "--tls-cert-file", &certificate, "--tls-key-file", &key];
        let clients = ["--tls-ca-cert-file", &ca, "--tls-auth-clients", "no"];
        let user = ["--user", "mover", "on", ">p@ss", "~*", "+@all"];
        (Redis::start(&program, &[&tls[..], &clients, &user, more].concat()), port)
    };
    let (primary, port) = start(&[]);
    let (replica, port) = start(&["--replicaof", "127.0.0.1", &port, "--tls-replication", "yes"]);
    replica.await_info("INFO replication", "master_link_status:up");
    // The primary does not repeat the SELECT in its replication stream.
    primary.tell("SELECT 5; SET before 1; WAIT 1 0");
    let cluster = Cluster::of(1);
    let url = |password: &str| format!("rediss://mover:{password}@127.0.0.1:{port}");
    let said = ImportProcess::start(&cluster, &[&url("guess"), "--source-tls-ca", &ca]).ends(1);
    assert!(said.contains("WRONGPASS") && !said.contains("guess"), "{said}");
    ImportProcess::start(&cluster, &[&url("p%40ss")]).fails_with(&["--source-tls-ca"]);

    let import =
        ImportProcess::start(&cluster, &[&url("p%40ss"), "--source-tls-ca", &ca, "--follow"]);
    let import = import.caught_up();
    primary.tell("SELECT 5; SET after 1");
    import.cut_over().succeeds();
    assert!(is_paused(&primary));
    assert_equal(&[&primary.addr], cluster.addr(0));
}

/// Two servers of a Redis Cluster, each with half of the slots.
pub(crate) fn redis_cluster(program: &str) -> [Redis; 2] {
    let [(first, _), (second, bus)] = ["0 8000", "8001 16383"].map(|slots| {
        let bus = servers::free_port();
        let shard = Redis::start(program, &["--cluster-enabled", "yes", "--cluster-port", &bus]);
        shard.tell(&format!("CLUSTER ADDSLOTSRANGE {slots}"));
        (shard, bus)
    });
    first.tell(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", second.port));
    first.await_info("CLUSTER INFO", "cluster_state:ok");
    second.await_info("CLUSTER INFO", "cluster_state:ok");
    [first, second]
}

#[test]
fn a_redis_cluster_is_followed_until_one_of_its_shards_is_flushed() {
    let Some(program) = servers::newest() else { return };
    let shards = redis_cluster(&program);
    let [first, second] = &shards;
    // Each shard accepts only the keys in its own slots.
    let writes = Vec::from_iter((0..200).map(|n| format!("RPUSH list:{n} x"))).join(";");
    let write = || [first, second].map(|shard| shard.offer(&writes));
    let (cluster, sources) = (Cluster::of(1), [first.addr.as_str(), &second.addr]);
    write();
    for args in [&[second.url.as_str()][..], &[&first.url, "--scan"]] {
        ImportProcess::start(&cluster, args).succeeds();
        assert_equal(&sources, cluster.addr(0));
        cluster.tell(0, &["FLUSHALL"]);
    }
    let import = ImportProcess::start(&cluster, &[&first.url, "--follow"]).caught_up();
    second.tell("FLUSHALL");
    import.fails_with(&[&second.addr, "FLUSHALL", "can't be followed"]);
    assert_eq!(cluster.ask::<i64>(0, &["DBSIZE"]), 200);

    let import = ImportProcess::start(&cluster, &[&first.url, "--follow", "--restart"]).caught_up();
    write();
    import.cut_over().succeeds();
    assert!(is_paused(first) && is_paused(second));
    assert_equal(&sources, cluster.addr(0));

    shards.iter().for_each(|shard| shard.tell("CLIENT UNPAUSE"));
    let beside =
        [first.url.as_str(), "--follow", "--db", "0:2", "--match", "*:1*", "--add-prefix", "p:"];
    let import = ImportProcess::start(&cluster, &beside).caught_up();
    write();
    import.cut_over().succeeds();
    assert_mapped(&sources, cluster.addr(0), "p:", |_, key| key.contains(":1").then_some(2));
}

#[test]
fn a_server_that_allows_little_more_than_scan_and_dump_is_copied_and_followed() {
    let Some(program) = servers::newest() else { return };
    let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    redis.fill();
    redis.tell("ACL SETUSER reader on >secret ~* &* +scan +dump +pttl +select");
    let url = format!("redis://reader:secret@{}", redis.addr);
    ImportProcess::start(&cluster, &[&url]).fails_with(&["rejected PSYNC", "--scan"]);
    let said = ImportProcess::start(&cluster, &[&url, "--scan"]).succeeds();
    assert!(said.contains("no functions are copied"), "{said}");
    assert_eq!(cluster.ask::<i64>(0, &["DBSIZE"]), redis.ask::<i64>("DBSIZE"));
    assert!(cluster.ask::<i64>(0, &["TTL", "expiring"]) > 9000);
    cluster.tell(0, &["FLUSHALL"]);

    redis.tell("ACL SETUSER reader +psync -dump");
    ImportProcess::start(&cluster, &[&url, "--follow", "--check"])
        .fails_with(&["the comparison needs"]);

    redis.tell("ACL SETUSER reader +@all -psync -sync");
    let args = [url.as_str(), "--scan", "--follow", "--restart"];
    ImportProcess::start(&cluster, &args).fails_with(&["notify-keyspace-events"]);
    redis.tell("CONFIG SET notify-keyspace-events EA");
    let import = ImportProcess::start(&cluster, &args).caught_up();
    redis.tell("SELECT 15; FLUSHDB");
    import.cut_over().fails_with(&["key \"text\" of database 15: the source lacks it"]);

    let import = ImportProcess::start(&cluster, &args).caught_up();
    redis.tell("INCR number; DEL set; RENAME hash renamed; XADD stream * f v; SELECT 2; SET k v");
    // These commands emit no keyspace events.
    await_mark(&redis, &cluster, "mark");
    redis.tell("XREADGROUP GROUP workers bob STREAMS stream >; XACK stream workers 3-1");
    import.cut_over().succeeds();
    assert_equal(&[&redis.addr], cluster.addr(0));
}

#[test]
fn a_scan_import_detects_missing_keys_by_key_count_even_with_compare_0() {
    let Some(program) = servers::newest() else { return };
    let redis = Redis::start(&program, &["--notify-keyspace-events", "EA"]);
    let cluster = Cluster::of(1);
    redis.tell("MSET a 1 b 2; SET c 3 EX 9999");
    let import =
        ImportProcess::start(&cluster, &[&redis.url, "--scan", "--follow", "--compare", "0"]);
    let import = import.caught_up();
    cluster.ask::<i64>(0, &["DEL", "a", "c"]);
    import.cut_over().fails_with(&["database 0 has 3 keys at the source, 1 in the cluster"]);
}

pub(super) fn replica_of(primary: &Redis, program: &str, flags: &[&str]) -> Redis {
    let link = ["--replicaof", "127.0.0.1", &primary.port];
    let replica = Redis::start(program, &[&link, flags].concat());
    replica.await_info("INFO replication", "master_link_status:up");
    replica
}

#[test]
fn a_scan_of_a_replica_that_is_behind_waits_for_the_last_write_of_its_primary() {
    let Some(program) = servers::newest() else { return };
    let (primary, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    let replica = replica_of(&primary, &program, &["--notify-keyspace-events", "EA"]);
    let import = ImportProcess::start(&cluster, &[&replica.url, "--scan", "--follow"]).caught_up();
    // A paused replica applies nothing.
    replica.tell("CLIENT PAUSE 2000 WRITE");
    primary.tell("SET last 1");
    import.cut_over().succeeds();
    assert_eq!(cluster.ask::<Option<i64>>(0, &["GET", "last"]), Some(1));
}

#[test]
fn replicas_that_sentinels_could_promote_accept_no_writes_after_the_cut_over() {
    let Some(program) = servers::newest() else { return };
    let (primary, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    let replicas = [(); 2].map(|()| replica_of(&primary, &program, &[]));
    let mut sentinel = connect(&primary.addr).unwrap();
    ask::<redis::Value>(&mut sentinel, "SUBSCRIBE __sentinel__:hello");
    primary.tell("SET k 1");
    let args = [replicas[0].url.as_str(), "--cut-over"];

    replicas[1].tell("ACL SETUSER default -client|pause");
    ImportProcess::start(&cluster, &args)
        .fails_with(&[&replicas[1].addr, "stop the sentinels first"]);
    assert!(!is_paused(&primary) && !is_paused(&replicas[0]));

    replicas[1].tell("ACL SETUSER default +@all");
    let said = ImportProcess::start(&cluster, &args).succeeds();
    for replica in &replicas {
        assert!(said.contains(&replica.addr), "{said}");
        replica.tell("REPLICAOF NO ONE");
        assert_eq!(replica.ask::<i64>("GET k"), 1);
        assert!(is_paused(replica));
    }
}

#[test]
fn an_unreplicated_stream_consumer_on_the_source_does_not_fail_the_cut_over() {
    let Some(program) = servers::newest() else { return };
    let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    redis.tell("XGROUP CREATE jobs workers $ MKSTREAM");
    let import = ImportProcess::start(&cluster, &[&redis.url, "--follow"]).caught_up();
    redis.tell("XAUTOCLAIM jobs workers newcomer 0 0");
    import.cut_over().succeeds();
}

#[test]
fn failover_on_the_source_promotes_a_real_replica_instead_of_the_import_process() {
    let Some(program) = servers::newest() else { return };
    let (primary, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    let import = ImportProcess::start(&cluster, &[&primary.url, "--follow"]).caught_up();
    let replica = replica_of(&primary, &program, &[]);
    await_mark(&primary, &cluster, "mark");
    // During this pause, the import is the only replica that can have the last write.
    replica.tell("CLIENT PAUSE 2000 WRITE");
    primary.tell("SET k 1; FAILOVER");
    replica.await_info("INFO replication", "role:master");
    primary.await_info("INFO replication", "master_link_status:up");
    replica.tell("SET k 2");
    import.cut_over().succeeds();
    assert_eq!(cluster.ask::<i64>(0, &["GET", "k"]), 2);
}

#[test]
fn a_cut_over_completes_after_sighup() {
    let Some(program) = servers::newest() else { return };
    let (redis, mut cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    let import = ImportProcess::start(&cluster, &[&redis.url, "--follow"]).caught_up();
    await_mark(&redis, &cluster, "mark");
    // Pause the node so that the cut-over cannot finish before the signal arrives.
    cluster.pause(0);
    let import = import.cut_over();
    until("the cut-over to begin", LONG, || {
        if import.said().contains("cutting over") { Ok(()) } else { Err(import.said()) }
    });
    import.signal(Signal::HUP);
    cluster.resume(0);
    import.succeeds();
}
