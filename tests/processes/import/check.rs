//! Tests that `quorate import --check` names each difference that a running source reveals, and
//! each thing that it could not check.

use super::ImportProcess;
use super::running::replica_of;
use super::servers::{self, Redis, ask};
use crate::client::connect;
use crate::cluster::Cluster;
use crate::redis_differential::reference::ReferenceKind;

#[track_caller]
fn assert_names(said: &str, parts: &[&str]) {
    for part in parts {
        assert!(said.contains(part), "no {part:?} in: {said}");
    }
}

#[test]
fn check_of_a_replica_reports_incompatibilities_of_the_primary_and_all_replicas() {
    let Some(program) = ReferenceKind::Valkey.program() else { return };
    let flags = "--notify-keyspace-events Ex --maxmemory-policy allkeys-lru --timeout 300";
    let flags = [&Vec::from_iter(flags.split(' '))[..], &["--rename-command", "FLUSHALL", ""]];
    let databases = ["--databases", "32"];
    let primary = Redis::start(&program, &[&flags.concat()[..], &databases].concat());
    let [given, other] = [(); 2].map(|()| replica_of(&primary, &program, &databases));
    let mut sentinel = connect(&primary.addr).unwrap();
    ask::<redis::Value>(&mut sentinel, "SUBSCRIBE __sentinel__:hello");
    primary.offer("ACL SAVE; CONFIG REWRITE; COMMANDLOG GET 1 slow; LASTSAVE");
    other.offer("BGSAVE; LASTSAVE; COMMANDLOG LEN slow");

    let cluster = Cluster::of(1);
    let check = || ImportProcess::start(&cluster, &[&given.url, "--check"]).succeeds();
    let settings = [
        "CONFIG SET notify-keyspace-events xE",
        "quorate config set max-memory-policy allkeys-lru",
        "quorate config set timeout 300",
    ];
    let said = check();
    assert_names(&said, &settings);
    assert_names(
        &said,
        &[
            "BGSAVE (1 call): writes are always on disk",
            "LASTSAVE (2 calls)",
            "ACL SAVE (1 call)",
            "CONFIG REWRITE (1 call)",
            "COMMANDLOG GET (1 call)",
            "COMMANDLOG LEN (1 call)",
            "has 32 databases",
            "ACL SETUSER USER -flushall in",
            "Sentinel credentials",
            "not checked:",
            "BYPOLYGON",
            "can't call DUMP",
        ],
    );
    assert!(!said.contains("PSYNC") && !said.contains("does not report"), "{said}");

    cluster.tell(0, &["CONFIG", "SET", "notify-keyspace-events", "Ex"]);
    cluster.tell(0, &["CONFIG", "SET", "timeout", "300"]);
    let said = check();
    assert!(!said.contains(settings[0]) && !said.contains(settings[2]), "{said}");
}

#[test]
fn repeated_checks_of_a_default_redis_server_report_no_incompatibility() {
    let cluster = Cluster::of(1);
    for program in servers::all() {
        let redis = Redis::start(&program, &[]);
        redis.tell("SET k v; CLIENT SETNAME app; OBJECT ENCODING k");
        for _ in 0..2 {
            let said = ImportProcess::start(&cluster, &[&redis.url, "--check"]).succeeds();
            let notes = Vec::from_iter(said.lines().filter(|line| line.starts_with("note:")));
            assert_eq!(notes, ["note: not checked:"], "{program}");
        }
    }
}

#[test]
fn an_unsupported_data_command_fails_the_check_but_not_the_import() {
    let Some(program) = servers::newest() else { return };
    let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    redis.tell("INCREX n; LOLWUT");
    let said = ImportProcess::start(&cluster, &[&redis.url, "--check"]).ends(1);
    assert_names(&said, &["problems    1", "unsupported command INCREX (1 call)", "LOLWUT"]);
    for flags in [&["--check", "--skip", "n"][..], &[]] {
        let said =
            ImportProcess::start(&cluster, &[&[redis.url.as_str()], flags].concat()).succeeds();
        assert_names(&said, &["does not support:\n  INCREX (1 call)"]);
    }
}

#[test]
fn check_lists_the_information_that_it_could_not_get_from_the_source() {
    let Some(program) = servers::newest() else { return };
    let (primary, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    // Save first, because SAVE could fail later while the child process that wrote a replica's
    // snapshot still exists.
    let file = primary.save();
    let replica = replica_of(&primary, &program, &[]);
    primary.tell("ACL SETUSER mover on >secret +psync +replconf +info");
    let url = format!("redis://mover:secret@{}", primary.addr);
    let said = ImportProcess::start(&cluster, &[&url, "--check"]).succeeds();
    let no_login = format!("a server of the source: {}: WRONGPASS", replica.addr);
    assert_names(&said, &["the setting timeout", "(COMMAND INFO)", "(PUBSUB NUMSUB)", &no_login]);

    primary.tell("ACL SETUSER mover -info");
    let said = ImportProcess::start(&cluster, &[&url, "--check"]).succeeds();
    assert_names(&said, &["(INFO commandstats)", "(INFO replication)"]);
    let said = ImportProcess::start(&cluster, &[&file, "--check"]).succeeds();
    assert_names(&said, &["not checked: the commands that your application uses"]);
}
