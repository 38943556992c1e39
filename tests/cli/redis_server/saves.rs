//! Tests when `redis-server` saves Redis' files, and that Redis can load them.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use rustix::process::Signal;

use super::ServerFixture;
use crate::process::{Node, TestDir, ask, run_command, until};

#[test]
fn saves_replace_the_rdb_file_and_keep_the_original() {
    let (first, second) = (ServerFixture::new(), ServerFixture::new());
    let node = first.start("");
    assert_eq!(node.ask("SET k original"), "+OK");
    assert_eq!(node.ask("SAVE"), "+OK");
    let original = fs::read(first.path("dump.rdb")).unwrap();
    fs::write(second.path("dump.rdb"), &original).unwrap();

    let mut node = second.start("");
    assert_eq!(node.ask("GET k"), "original");
    let replies = second.converse(&["SET k changed", "BGSAVE SCHEDULE", "SAVE", "BGSAVE x"], 4);
    let busy = "-ERR Background save already in progress";
    assert_eq!(replies, ["+OK", "+Background saving started", busy, "-ERR syntax error"]);
    let info = until("the save ends", || {
        Some(node.ask("INFO persistence")).filter(|it| it.contains("rdb_bgsave_in_progress:0"))
    });
    assert!(info.contains("rdb_last_bgsave_status:ok\r\nrdb_saves:1\r\n"), "{info}");
    assert!(info.contains(&format!("rdb_last_save_time{}\r\n", node.ask("LASTSAVE"))), "{info}");
    assert_eq!(fs::read(second.path("dump.rdb.before-quorate")).unwrap(), original);
    let saved = fs::read(second.path("dump.rdb")).unwrap();

    fs::create_dir(second.path("dump.rdb.partial")).unwrap();
    assert!(node.ask("SAVE").starts_with("-ERR the RDB file was not saved"));
    assert!(node.ask("INFO persistence").contains("rdb_last_bgsave_status:err"));
    assert_eq!(fs::read(second.path("dump.rdb")).unwrap(), saved);

    assert_eq!(node.ask("SET k unsaved"), "+OK");
    assert_eq!(node.process.terminate(), Some(1), "the last save has failed");
    assert_eq!(second.start("").ask("GET k"), "unsaved");

    // A restored backup must not be ignored.
    fs::write(second.path("dump.rdb"), &original).unwrap();
    let ended = run_command(&mut second.command(""));
    assert!(ended.code == Some(1) && ended.err.contains("has changed"), "{ended:?}");
    fs::write(second.path("dump.rdb"), &saved).unwrap();
    fs::remove_dir_all(second.path("quorate")).unwrap();
    assert_eq!(second.start("").ask("GET k"), "changed");
}

/// Returns the value of `key` in the RDB file of `service`, or `None` if there is no file.
fn saved_value(service: &ServerFixture, key: &str) -> Option<String> {
    let (dump, reader) = (service.path("dump.rdb"), ServerFixture::new());
    dump.exists().then(|| {
        fs::copy(dump, reader.path("dump.rdb")).unwrap();
        reader.start("").ask(&format!("GET {key}"))
    })
}

#[test]
fn a_stop_saves_when_redis_would_and_warns_if_redis_would_load_old_data() {
    for (args, command, is_saved, warns) in [
        ("", Some("SHUTDOWN"), true, false),
        ("", Some("shutdown nosave now"), false, true),
        ("--save", Some("SHUTDOWN"), false, true),
        ("--save", Some("SHUTDOWN SAVE"), true, false),
        ("--save", None, false, true),
        ("--appendonly yes --save", None, true, false),
        ("--appendonly yes", Some("SHUTDOWN NOSAVE"), true, false),
    ] {
        let (service, case) = (ServerFixture::new(), format!("{args}, {command:?}"));
        let mut node = service.start(args);
        assert_eq!(node.ask("SET k v"), "+OK");
        if let Some(command) = command {
            assert_eq!(service.converse(&["PING", command, "SET k late"], 2), ["+PONG"], "{case}");
            assert!(TcpStream::connect(&service.addr).is_err(), "{case}");
        } else {
            node.process.signal(Signal::TERM);
        }
        assert_eq!(node.process.wait(), Some(0), "{case}");
        assert_eq!(saved_value(&service, "k").as_deref(), is_saved.then_some("v"), "{case}");
        assert_eq!(node.process.text().contains("Redis could lose writes"), warns, "{case}");
    }
}

#[test]
fn the_last_save_contains_every_write_that_was_acknowledged_during_the_shutdown() {
    let service = ServerFixture::new();
    let mut node = service.start("");
    assert_eq!(node.ask("INCR counter"), ":1");
    let mut worker = TcpStream::connect(&service.addr).unwrap();
    worker.write_all(b"BLPOP jobs 0\r\n").unwrap();
    let last = std::thread::scope(|scope| {
        let increment = || ask(&service.addr, "INCR counter").filter(|it| it.starts_with(':'));
        let writer = scope.spawn(move || std::iter::from_fn(increment).take(100_000).last());
        until("the writer", || (node.ask("GET counter") != "1").then_some(()));
        assert_eq!(service.converse(&["SHUTDOWN"], 1), [""; 0]);
        writer.join().unwrap().unwrap()
    });
    assert_eq!(node.process.wait(), Some(0));
    assert_eq!(saved_value(&service, "counter").as_deref(), last.strip_prefix(':'));
}

#[test]
fn wrong_options_and_a_failed_save_refuse_a_shutdown_unless_it_is_forced() {
    let service = ServerFixture::new();
    let mut node = service.start("");
    assert_eq!(node.ask("SET k v"), "+OK");
    fs::create_dir(service.path("dump.rdb.partial")).unwrap();
    for (options, error) in [
        ("SAVE NOSAVE", "-ERR syntax error"),
        ("ABORT NOW", "-ERR syntax error"),
        ("SOON", "-ERR syntax error"),
        ("ABORT", "-ERR No shutdown in progress."),
        ("SAVE", "-ERR Errors trying to SHUTDOWN. Check logs."),
        ("", "-ERR Errors trying to SHUTDOWN. Check logs."),
    ] {
        let replies = service.converse(&[&format!("SHUTDOWN {options}"), "SET k w"], 2);
        assert_eq!(replies, [error, "+OK"], "{options}");
    }
    assert!(service.converse(&["MULTI", "SHUTDOWN NOSAVE"], 2)[1].contains("not allowed"));
    assert_eq!(service.converse(&["SHUTDOWN SAVE FORCE"], 1), [""; 0]);
    assert_eq!(node.process.wait(), Some(0));
    assert_eq!(service.start("").ask("GET k"), "w");
}

#[test]
fn a_node_that_was_started_with_serve_refuses_shutdown() {
    let root = TestDir::new();
    let node = Node::start(&root.path().join("data"), &["--bootstrap"]);
    assert!(node.ask("SHUTDOWN").contains("stop a node with SIGTERM"));
}

#[test]
fn a_rewrite_replaces_the_append_only_file_and_fails_visibly_if_that_is_disabled() {
    let service = ServerFixture::new();
    service.write_increments(3);
    let mut node = service.start("--appendonly yes");
    assert_eq!(node.ask("INCR counter"), ":4");
    assert_eq!(node.ask("BGREWRITEAOF"), "+Background append only file rewriting started");
    let info = until("the rewrite ends", || {
        Some(node.ask("INFO persistence")).filter(|it| it.contains("aof_rewrite_in_progress:0"))
    });
    assert!(info.contains("aof_last_bgrewrite_status:ok"), "{info}");
    node.process.signal(Signal::KILL);
    node.process.wait();
    fs::remove_dir_all(service.path("quorate")).unwrap();
    fs::remove_file(service.path("dump.rdb")).unwrap();
    assert_eq!(service.start("--appendonly yes").ask("GET counter"), "4");

    let service = ServerFixture::new();
    let node = service.start("");
    let reply = node.ask("BGREWRITEAOF");
    assert!(reply.starts_with("-ERR") && reply.contains("send BGSAVE"), "{reply}");
    assert!(node.ask("INFO persistence").contains("aof_last_bgrewrite_status:err"));
    assert_eq!(node.ask("SAVE"), "+OK");
    assert!(node.ask("INFO persistence").contains("aof_last_bgrewrite_status:ok"));
}

#[test]
fn config_set_enables_the_append_only_file_and_writes_it() {
    let service = ServerFixture::new();
    let mut node = service.start("");
    assert_eq!([node.ask("SET k v"), node.ask("SAVE")], ["+OK", "+OK"]);
    assert_eq!(service.setting("appendonly"), "no");
    assert!(node.ask("INFO persistence").contains("aof_enabled:0"));
    assert_eq!(node.ask("CONFIG SET appendonly yes"), "+OK");
    let done = "aof_enabled:1\r\naof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0";
    until("the rewrite ends", || node.ask("INFO persistence").contains(done).then_some(()));
    node.process.signal(Signal::KILL);
    node.process.wait();
    fs::remove_dir_all(service.path("quorate")).unwrap();
    fs::remove_file(service.path("dump.rdb")).unwrap();
    assert_eq!(service.start("--appendonly yes").ask("GET k"), "v");
}

#[test]
fn a_save_rule_updates_the_rdb_file_after_enough_writes_and_retries_after_a_failure() {
    let service = ServerFixture::new();
    let node = service.start("--save 3600 1 --save 1 500");
    let shows = |field: &str| {
        until(field, || node.ask("INFO persistence").contains(field).then_some(()));
    };
    assert_eq!(service.converse(&["INCR counter"; 500], 500).pop().unwrap(), ":500");
    shows("rdb_saves:1\r");
    assert!(saved_value(&service, "counter").unwrap().parse::<u64>().unwrap() > 400);

    fs::create_dir(service.path("dump.rdb.partial")).unwrap();
    assert_eq!(node.ask("SET k v"), "+OK");
    assert_eq!(node.ask("CONFIG SET save \"1 1\""), "+OK");
    shows("rdb_last_bgsave_status:err");
    fs::remove_dir(service.path("dump.rdb.partial")).unwrap();
    shows("rdb_last_bgsave_status:ok");
    assert_eq!(saved_value(&service, "k").as_deref(), Some("v"));
}

#[test]
fn redis_and_valkey_load_every_write_after_a_graceful_stop() {
    for variable in ["QUORATE_TEST_REDIS_SERVER", "QUORATE_TEST_VALKEY_SERVER"] {
        let Some(program) = std::env::var_os(variable) else {
            eprintln!("skipped: {variable} is not set");
            continue;
        };
        for args in ["", "--appendonly yes", "--appendonly yes --save"] {
            let (service, mut length) = (ServerFixture::new(), 0);
            let mut push_and_stop = |command: &mut Command| {
                let mut node = service.spawn(command);
                let is_length = |reply: &String| reply.starts_with(':');
                let reply = until("a read", || ask(&service.addr, "LLEN jobs").filter(is_length));
                assert_eq!(reply, format!(":{length}"), "{variable} {args}");
                length += 1;
                assert_eq!(node.ask("RPUSH jobs job"), format!(":{length}"));
                assert_eq!(node.ask("HSETEX session EX 9999 FIELDS 1 user ann"), ":1");
                assert_eq!(node.process.terminate(), Some(0));
            };
            let mut original = Command::new(&program);
            original.args(service.command(args).get_args()).current_dir(service.path(""));
            push_and_stop(&mut original);
            push_and_stop(&mut service.command(args));
            push_and_stop(&mut service.command(args));
            push_and_stop(&mut original);
            push_and_stop(&mut original);
        }
    }
}

#[test]
fn a_new_rdb_file_follows_the_umask_even_after_an_import_and_the_data_stays_private() {
    let service = ServerFixture::new();
    service.write_increments(3);
    let mode = |name| fs::metadata(service.path(name)).unwrap().permissions().mode();
    assert_eq!(service.start("--appendonly yes").ask("SAVE"), "+OK");
    // The server has inherited the umask with which this test wrote the append-only file.
    assert_eq!(mode("dump.rdb"), mode("appendonlydir/appendonly.aof.manifest"));
    assert_eq!(mode("dump.rdb"), mode("appendonlydir/appendonly.aof.quorate-1.base.rdb"));
    assert_eq!(mode("quorate/redis-files.json") & 0o077, 0);
}

#[test]
fn a_first_start_refuses_an_append_only_file_that_is_older_than_the_rdb_file() {
    let service = ServerFixture::new();
    service.write_increments(3);
    drop(service.start("--appendonly yes"));
    let mut node = service.start("--appendonly no");
    assert_eq!(node.ask("INCR counter"), ":4");
    assert_eq!(node.process.terminate(), Some(0));

    fs::remove_dir_all(service.path("quorate")).unwrap();
    let ended = run_command(&mut service.command("--appendonly yes"));
    assert!(ended.code == Some(1) && ended.err.contains("older data"), "{ended:?}");
    fs::remove_dir_all(service.path("appendonlydir")).unwrap();
    assert_eq!(service.start("--appendonly yes").ask("GET counter"), "4");
}

#[test]
fn writes_to_shards_count_as_changes_since_the_last_save() {
    let service = ServerFixture::new();
    let node = service.start_command(service.command("").env("QUORATE_SHARDS", "2"));
    until("the first save", || (node.ask("SAVE") == "+OK").then_some(()));
    for count in 1..=100 {
        assert_eq!(node.ask("INCR counter"), format!(":{count}"));
    }
    let changes = || {
        let info = node.ask("INFO persistence");
        let count = info.lines().find_map(|it| it.strip_prefix("rdb_changes_since_last_save:"));
        count.unwrap().parse::<u64>().unwrap()
    };
    until("the writes are counted", || (changes() >= 100).then_some(()));
    until("a save resets the count", || {
        (node.ask("SAVE") == "+OK" && changes() < 100).then_some(())
    });
}
