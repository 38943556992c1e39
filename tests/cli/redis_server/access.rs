//! Tests who can reach `redis-server`: its addresses, passwords and users.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

use super::{ServerFixture, converse, text};
use crate::process::{Node, TestDir, ask, run, until};

#[test]
fn the_password_protects_the_data_and_the_saves_and_is_never_shown() {
    let service = ServerFixture::new();
    // The server hides the password in its command line, and must still know the password when it
    // restarts after an import.
    service.write_increments(1);
    let node = service.start("--requirepass hunter2 --appendonly yes");
    for command in ["GET k", "SAVE", "BGSAVE", "LASTSAVE", "SHUTDOWN"] {
        assert!(node.ask(command).starts_with("-NOAUTH"), "{command}");
    }
    for rules in ["-@admin", "-@dangerous", "-save -shutdown"] {
        let add_user = ["AUTH hunter2", &format!("ACL SETUSER app on >a ~* &* +@all {rules}")];
        until("the user", || (service.converse(&add_user, 2) == ["+OK", "+OK"]).then_some(()));
        for command in ["SAVE", "SHUTDOWN"] {
            let replies = service.converse(&["AUTH app a", command], 2);
            assert!(replies[1].starts_with("-NOPERM"), "{rules}: {replies:?}");
        }
    }
    assert!(!service.path("dump.rdb").exists());

    let password = service.root.path().join("password");
    fs::write(&password, "hunter2").unwrap();
    let listed = run(&["config", "--addr", &service.listen, "--password-file", text(&password)]);
    assert!(listed.out.contains("resp-listen"), "{listed:?}");
    assert!(!(listed.out + &node.process.text()).contains("hunter2"));
    if cfg!(target_os = "linux") {
        let info = service.converse(&["AUTH hunter2", "INFO server"], 16);
        let id = info.iter().find_map(|line| line.strip_prefix("process_id:")).unwrap();
        let title = fs::read_to_string(format!("/proc/{id}/cmdline")).unwrap();
        assert!(title.contains("redis-server") && !title.contains("hunter2"), "{title}");
    }
}

#[test]
fn requirepass_replaces_the_stored_password_at_a_start_and_keeps_the_stored_permissions() {
    let service = ServerFixture::new();
    // Logs in with `password`, unless it is empty, and returns the reply to `command`.
    let ask_with = |password: &str, command: &str| {
        let login = if password.is_empty() { "PING".into() } else { format!("AUTH {password}") };
        service.converse(&[&login, command], 2).remove(1)
    };
    let start = |args: &str, password: &str| {
        let node = service.start(args);
        until("a write", || (ask_with(password, "SET k v") == "+OK").then_some(()));
        node
    };
    let mut node = start("", "");
    assert_eq!(node.ask("ACL SETUSER default -flushall"), "+OK");
    for (old, new) in [("", "first"), ("first", "second"), ("changed", "second")] {
        assert_eq!(node.process.terminate(), Some(0));
        node = start(&format!("--requirepass {new}"), new);
        for wrong in ["", old] {
            assert!(ask_with(wrong, "GET k").starts_with("-NOAUTH"), "{wrong:?} after {new}");
        }
        assert!(ask_with(new, "FLUSHALL").starts_with("-NOPERM"), "{new}");
        // This stores the current password too.
        assert_eq!(ask_with(new, "ACL SETUSER default -flushdb"), "+OK");
        if new == "second" {
            assert_eq!(ask_with(new, "ACL SETUSER default resetpass >changed"), "+OK");
            assert_eq!(ask_with("changed", "EXISTS k"), ":1");
            assert!(ask_with(new, "GET k").starts_with("-NOAUTH"));
        }
    }
}

#[test]
fn each_start_applies_the_acl_file_and_keeps_the_users_that_clients_have_created() {
    let service = ServerFixture::new();
    fs::write(service.path("redis.conf"), "include *.part\n").unwrap();
    fs::write(service.path("users.part"), "aclfile users.acl\n").unwrap();
    let ask_as = |login: &str, command: &str| {
        service.converse(&[&format!("AUTH {login}"), command], 2).remove(1)
    };
    let start = |users: &str| {
        fs::write(service.path("users.acl"), users).unwrap();
        service.start("redis.conf")
    };
    let admin = "user admin on >a ~* &* +@all\n";
    let mut node = start(&format!("{admin}user default off\nuser app on >old ~app:* +@all\n"));
    assert_eq!(ask_as("app old", "EVAL \"return redis.call('INCR', 'app:1')\" 0"), ":1");
    assert!(ask_as("app old", "GET other").starts_with("-NOPERM"));
    assert!(node.ask("GET app:1").starts_with("-NOAUTH"));
    assert_eq!(ask_as("admin a", "ACL SETUSER extra on >e ~* +@all"), "+OK");
    assert_eq!(ask_as("admin a", "ACL SETUSER app ~*"), "+OK");
    assert!(ask_as("admin a", "ACL SAVE").contains("edit the file and restart"));
    assert!(!node.process.text().contains("has no effect"));
    assert_eq!(node.process.terminate(), Some(0));

    node = start("user default on >d ~* +exists\nuser app on >new ~app:* +@all\n");
    for login in ["app old", "admin a"] {
        assert!(ask_as(login, "EXISTS app:1").starts_with("-NOAUTH"), "{login}");
    }
    for login in ["app new", "extra e", "d"] {
        assert_eq!(ask_as(login, "EXISTS app:1"), ":1", "{login}");
    }
    assert!(ask_as("app new", "GET other").starts_with("-NOPERM"));
    assert!(!node.process.text().contains("has no effect"));
    assert_eq!(node.process.terminate(), Some(0));

    node = start("");
    assert_eq!(node.ask("INCR app:1"), ":2");
    assert!(service.converse(&["AUTH app new"], 1)[0].starts_with("-WRONGPASS"));
}

#[test]
fn a_password_file_protects_every_protocol_although_the_stored_user_has_nopass() {
    let root = TestDir::new();
    let (dir, password) = (root.path().join("data"), root.path().join("password"));
    let mut node = Node::start(&dir, &["--bootstrap"]);
    assert_eq!(node.ask("ACL SETUSER default -flushall"), "+OK");
    assert_eq!(node.ask("SET k v"), "+OK");
    assert_eq!(node.process.terminate(), Some(0));

    fs::write(&password, "hunter2").unwrap();
    let node = Node::start(&dir, &["--bootstrap", "--password-file", text(&password)]);
    let get = ["get", "k", "--addr", &node.addr, "--password-file", text(&password)];
    until("the log is replayed", || (run(&get).out.trim() == "v").then_some(()));
    assert!(node.ask("GET k").starts_with("-NOAUTH"));
    assert!(node.ask("AUTH default anything").starts_with("-WRONGPASS"));
    let status = node.ask("GET /v1/kv/k HTTP/1.1\r\nHost: localhost\r\n");
    assert!(status.starts_with("HTTP/1.1 401"), "{status}");
    let replies = converse(&node.addr, &["AUTH hunter2", "ACL SETUSER default nopass"], 2);
    assert!(replies[1].starts_with("-ERR The 'default' user can't have nopass"), "{replies:?}");
}

#[test]
fn the_most_recent_change_decides_between_the_password_file_and_the_stored_password() {
    let root = TestDir::new();
    let (dir, file) = (root.path().join("data"), root.path().join("password"));
    let start = |password: &str| {
        fs::write(&file, password).unwrap();
        Node::start(&dir, &["--bootstrap", "--password-file", text(&file)])
    };
    let ask_with = |node: &Node, password: &str, command: &str| {
        let reply = || converse(&node.addr, &[&format!("AUTH {password}"), command], 2).pop();
        until("a reply", || reply().filter(|reply| !reply.starts_with("-LOADING")))
    };
    let mut node = start("leaked");
    assert_eq!(ask_with(&node, "leaked", "ACL SETUSER default -flushall"), "+OK");
    assert_eq!(node.process.terminate(), Some(0));

    node = start("rotated");
    assert!(ask_with(&node, "leaked", "EXISTS k").starts_with("-NOAUTH"));
    node.process.says("has replaced the passwords");
    assert!(ask_with(&node, "rotated", "FLUSHALL").starts_with("-NOPERM"));
    assert_eq!(ask_with(&node, "rotated", "ACL SETUSER default resetpass >stored"), "+OK");
    assert_eq!(node.process.terminate(), Some(0));

    node = start("rotated");
    until("the log is replayed", || (ask_with(&node, "stored", "EXISTS k") == ":0").then_some(()));
    assert!(ask_with(&node, "rotated", "EXISTS k").starts_with("-NOAUTH"));
}

#[test]
fn the_node_listens_on_exactly_the_addresses_of_bind_and_reports_them() {
    if !(cfg!(target_os = "linux") && TcpListener::bind("[::1]:0").is_ok()) {
        return eprintln!("skipped: this test needs the addresses 127.0.0.2 and ::1");
    }
    for (bind, reported, expected) in [
        ("127.0.0.1 ::", "127.0.0.1 ::", [true, false, true]),
        ("127.0.0.1", "127.0.0.1", [true, false, false]),
        ("127.0.0.1 -127.0.0.2 -192.0.2.1", "127.0.0.1 127.0.0.2", [true, true, false]),
        ("*", "0.0.0.0", [true, true, false]),
    ] {
        let service = ServerFixture::new();
        let mut command = service.command("--requirepass hunter2");
        let _node = service.start_command(command.arg("--bind").args(bind.split(' ')));
        let port = service.addr.rsplit(':').next().unwrap();
        let is_open = |host| TcpStream::connect(format!("{host}:{port}")).is_ok();
        assert_eq!(["127.0.0.1", "127.0.0.2", "[::1]"].map(is_open), expected, "{bind}");
        assert_eq!(service.converse(&["AUTH hunter2", "CONFIG GET bind"], 6)[5], reported);
    }
}

#[test]
fn the_default_bind_serves_ipv6_clients_and_shows_ipv4_clients_as_redis_does() {
    let service = ServerFixture::new();
    let mut command = service.command("--requirepass hunter2");
    let _node = service.start_command(command.args(["--bind", "*", "-::*"]));
    let client = service.converse(&["AUTH hunter2", "CLIENT INFO"], 3).pop().unwrap();
    assert!(client.contains(" addr=127.0.0.1:"), "{client}");
    assert!(client.contains(&format!(" laddr={} ", service.addr)), "{client}");
    if TcpListener::bind("[::1]:0").is_ok() {
        let port = service.addr.rsplit(':').next().unwrap();
        assert_eq!(ask(&format!("[::1]:{port}"), "AUTH hunter2").as_deref(), Some("+OK"));
    }
}

#[test]
fn saves_and_shutdown_follow_their_own_acl_rules() {
    let service = ServerFixture::new();
    let node = service.start("");
    for (rules, allowed, denied) in [
        ("+sync +psync", None, "SHUTDOWN"),
        ("+lastsave", Some("LASTSAVE"), "SAVE"),
        ("+@all -sync -shutdown", Some("SAVE"), "SHUTDOWN"),
        ("+@fast", Some("LASTSAVE"), "BGSAVE"),
    ] {
        assert_eq!(node.ask(&format!("ACL SETUSER job reset on >p ~* {rules}")), "+OK");
        let reply = |command| service.converse(&["AUTH job p", command], 2).remove(1);
        assert!(reply(denied).starts_with("-NOPERM"), "{rules}");
        assert!(allowed.is_none_or(|command| !reply(command).starts_with('-')), "{rules}");
    }
}

#[test]
fn auth_during_startup_succeeds_and_the_connection_stays_authenticated() {
    let service = ServerFixture::new();
    let mut node = service.start("--requirepass p");
    let setup = ["AUTH p", "ACL SETUSER default -flushall", "ACL SETUSER app on >a +@all"];
    assert_eq!(service.converse(&setup, 3), ["+OK"; 3]);
    assert_eq!(node.process.terminate(), Some(0));

    let mut node = service.spawn(&mut service.command("--requirepass p"));
    // At startup, the server checks the port with a temporary listener, which can accept a
    // connection and then reset it.
    let mut early = until("the first login", || {
        let mut early = BufReader::new(TcpStream::connect(&service.addr).ok()?);
        early.get_mut().write_all(b"AUTH p\r\n").ok()?;
        assert_eq!((&mut early).lines().next()?.ok()?, "+OK");
        Some(early)
    });
    let mut ask_early = |command: &str| {
        write!(early.get_mut(), "{command}\r\n").unwrap();
        (&mut early).lines().next().unwrap().unwrap()
    };
    assert_eq!(service.converse(&["AUTH app a"], 1), ["+OK"]);
    node.process.says("Ready to accept connections");
    assert_eq!(ask_early("EXISTS k"), ":0");
    assert!(ask_early("FLUSHALL").starts_with("-NOPERM"));
}
