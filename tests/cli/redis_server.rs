//! Tests the binary under the name `redis-server`: directives, the first start, saves, shutdowns
//! and growth.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;

use crate::launcher::free_addr;
use crate::process::{DEADLINE, Directory, Node, Process, ask, quorate, run, run_command, until};

const INCREMENTS: &str = "appendonlydir/appendonly.aof.1.incr.aof";

/// The data directory and the addresses of one server.
struct Service {
    root: Directory,
    addr: String,
    /// The address for HTTP clients and other nodes.
    listen: String,
}

impl Service {
    fn new() -> Self {
        let service = Self { root: Directory::new(), addr: free_addr(), listen: free_addr() };
        fs::create_dir(service.path("")).unwrap();
        service
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join("data").join(name)
    }

    /// Writes an append-only file that increments `counter` this many times, and returns its
    /// contents. The counter reveals both a partial and a repeated import.
    fn write_increments(&self, count: usize) -> Vec<u8> {
        fs::create_dir(self.path("appendonlydir")).unwrap();
        let manifest = "file appendonly.aof.1.incr.aof seq 1 type i\n";
        fs::write(self.path("appendonlydir/appendonly.aof.manifest"), manifest).unwrap();
        let commands = "*2\r\n$4\r\nINCR\r\n$7\r\ncounter\r\n".repeat(count);
        fs::write(self.path(INCREMENTS), &commands).unwrap();
        commands.into_bytes()
    }

    fn command(&self, args: &str) -> Command {
        let mut command = quorate();
        command.arg0("/usr/local/bin/redis-server").current_dir(self.path(""));
        command.env("QUORATE_LISTEN", &self.listen).args(args.split_whitespace());
        command.args(["--bind", "127.0.0.1", "--port", self.addr.rsplit(':').next().unwrap()]);
        command
    }

    fn spawn(&self, command: &mut Command) -> Node {
        let process = Process::start(command, self.root.path().join("log"));
        Node { process, addr: self.addr.clone() }
    }

    fn start_command(&self, command: &mut Command) -> Node {
        let mut node = self.spawn(command);
        node.process.says("Ready to accept connections");
        node
    }

    fn start(&self, args: &str) -> Node {
        self.start_command(&mut self.command(args))
    }

    fn converse(&self, commands: &[&str], lines: usize) -> Vec<String> {
        converse(&self.addr, commands, lines)
    }

    fn setting(&self, name: &str) -> String {
        self.converse(&[&format!("CONFIG GET {name}")], 5).pop().unwrap()
    }

    /// Returns the eviction policy and the notification classes, from the same pipeline as the
    /// first read that the node serves.
    fn first_shared_settings(&self) -> [String; 2] {
        let pipeline =
            ["EXISTS k", "CONFIG GET maxmemory-policy", "CONFIG GET notify-keyspace-events"];
        until("the first read", || {
            TcpStream::connect(&self.addr).ok()?;
            let lines = self.converse(&pipeline, 11);
            lines[0].starts_with(':').then(|| [lines[5].clone(), lines[10].clone()])
        })
    }
}

/// Sends `commands` on one connection, and returns the first `lines` lines of the replies.
fn converse(addr: &str, commands: &[&str], lines: usize) -> Vec<String> {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all((commands.join("\r\n") + "\r\n").as_bytes()).unwrap();
    BufReader::new(stream).lines().take(lines).map(Result::unwrap).collect()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn the_file_and_the_arguments_configure_the_node() {
    let service = Service::new();
    let file = "hz 10\nsave 60 1\ntimeout 5\nmaxmemory 100m\nmaxmemory-policy allkeys-lru\n\
                notify-keyspace-events Ex\n";
    fs::write(service.path("redis.conf"), file).unwrap();
    service.write_increments(3);
    let node = service.start("redis.conf --timeout 600 --appendonly yes");

    assert_eq!(node.ask("GET counter"), "3");
    assert!(node.process.text().contains("these directives are ignored: hz\n"));
    assert_eq!(service.setting("save"), "60 1");
    assert_eq!(service.setting("timeout"), "600");
    assert_eq!(service.setting("maxmemory"), "100000000");
    assert_eq!(Path::new(&service.setting("dir")), service.path("").canonicalize().unwrap());
    assert_eq!(service.first_shared_settings(), ["allkeys-lru", "xE"]);
}

#[test]
fn the_configuration_decides_the_shared_settings_before_the_first_command_of_every_start() {
    let service = Service::new();
    let cache = "--maxmemory-policy allkeys-lru --notify-keyspace-events Ex --save";
    for (args, expected) in [
        (cache, ["allkeys-lru", "xE"]),
        (cache, ["allkeys-lru", "xE"]),
        ("--save", ["noeviction", ""]),
        ("--save", ["noeviction", ""]),
    ] {
        let mut node = service.spawn(&mut service.command(args));
        assert_eq!(service.first_shared_settings(), expected, "{args}");
        assert_eq!(node.ask("CONFIG SET maxmemory-policy volatile-ttl"), "+OK");
        assert_eq!(node.ask("CONFIG SET notify-keyspace-events Kg"), "+OK");
        assert_eq!(node.process.terminate(), Some(0));
    }
}

#[test]
fn the_password_protects_the_data_and_the_saves_and_is_never_shown() {
    let service = Service::new();
    // The hidden arguments must survive the restart after an import.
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
    let service = Service::new();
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
    let service = Service::new();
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
    let root = Directory::new();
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
}

#[test]
fn the_most_recent_change_decides_between_the_password_file_and_the_stored_password() {
    let root = Directory::new();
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
fn a_first_start_never_mistakes_damaged_or_unusual_files_for_an_empty_database() {
    let service = Service::new();
    let refusal = |args| {
        let ended = run_command(&mut service.command(args));
        assert!(ended.code == Some(1) && !service.path("quorate").exists(), "{ended:?}");
        ended.err
    };
    fs::write(service.path("dump.rdb"), "").unwrap();
    assert!(refusal("").contains("dump.rdb has zero bytes"));
    fs::remove_file(service.path("dump.rdb")).unwrap();

    let commands = service.write_increments(3);
    let manifest = "file journal seq 1 type b\nfile appendonly.aof.1.incr.aof seq 1 type i\n";
    fs::write(service.path("appendonlydir/appendonly.aof.manifest"), manifest).unwrap();
    fs::write(service.path(INCREMENTS), "").unwrap();
    assert!(refusal("--appendonly yes").contains("appendonlydir/journal"));

    fs::write(service.path("appendonlydir/journal"), commands).unwrap();
    for _start in 0..2 {
        assert_eq!(service.start("--appendonly yes").ask("GET counter"), "3");
    }

    let empty = Service::new();
    empty.write_increments(0);
    assert_eq!(empty.start("--appendonly yes").ask("DBSIZE"), ":0");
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
        let service = Service::new();
        let mut command = service.command("--requirepass hunter2");
        let _node = service.start_command(command.arg("--bind").args(bind.split(' ')));
        let port = service.addr.rsplit(':').next().unwrap();
        let is_open = |host| TcpStream::connect(format!("{host}:{port}")).is_ok();
        assert_eq!(["127.0.0.1", "127.0.0.2", "[::1]"].map(is_open), expected, "{bind}");
        assert_eq!(service.converse(&["AUTH hunter2", "CONFIG GET bind"], 6)[5], reported);
    }
}

#[test]
fn an_unsupported_directive_or_a_damaged_file_creates_nothing() {
    let service = Service::new();
    let ended = run_command(&mut service.command("--replicaof primary 6379"));
    assert_eq!(ended.code, Some(2), "{ended:?}");
    assert!(ended.err.contains("replicaof (the command line)"), "{ended:?}");
    assert!(ended.err.contains("QUORATE_JOIN"), "{ended:?}");

    fs::write(service.path("dump.rdb"), "REDIS0010 cut").unwrap();
    let ended = run_command(&mut service.command(""));
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.err.contains("Redis' files are unchanged"), "{ended:?}");
    assert_eq!(fs::read(service.path("dump.rdb")).unwrap(), b"REDIS0010 cut");
    assert_eq!(fs::read_dir(service.path("")).unwrap().count(), 1);
}

#[test]
fn a_first_start_that_is_killed_damages_nothing_and_never_serves_partial_data() {
    let service = Service::new();
    let original = service.write_increments(20_000);
    let temporary = service.path("quorate.importing");
    for (signal, words) in
        [(Signal::KILL, "importing "), (Signal::TERM, "leader"), (Signal::KILL, "leader")]
    {
        let mut node = service.spawn(&mut service.command("--appendonly yes"));
        node.process.says(words);
        node.process.signal(signal);
        node.process.wait();
        assert_eq!(fs::read(service.path(INCREMENTS)).unwrap(), original);
    }

    let mut node = service.spawn(&mut service.command("--appendonly yes"));
    assert_eq!(node.ask("GET counter"), "20000", "the first reply must contain all data");
    assert_eq!(node.ask("INCR counter"), ":20001");
    node.process.signal(Signal::KILL);
    node.process.wait();
    assert_eq!(service.start("--appendonly yes").ask("GET counter"), "20001");
    assert_eq!(fs::read(service.path(INCREMENTS)).unwrap(), original);
    assert!(!temporary.exists());
}

#[test]
fn data_above_the_memory_limit_stays_writable_with_the_advice_and_only_a_cache_loses_keys() {
    let original = Service::new();
    let fill = "EVAL \"for i = 1, 3000 do redis.call('SET', i, string.rep('x', 1000)) end\" 0";
    assert_eq!(converse(&original.start("").addr, &[fill, "SAVE"], 2), ["$-1", "+OK"]);
    let copy = || {
        let service = Service::new();
        fs::copy(original.path("dump.rdb"), service.path("dump.rdb")).unwrap();
        service
    };

    let service = copy();
    let ended = run_command(&mut service.command("--maxmemory 2mb"));
    assert!(ended.code == Some(1) && !service.path("quorate").exists(), "{ended:?}");
    let (_, advice) = ended.err.split_once("Set maxmemory ").unwrap();
    let node = service.start(&format!("--maxmemory {}", advice.split('.').next().unwrap()));
    assert_eq!([node.ask("DBSIZE"), node.ask("SET k v")], [":3000", "+OK"]);

    let service = copy();
    let mut command = service.command("--maxmemory 2mb");
    let node = service.start_command(command.env("QUORATE_ENGINE", "disk"));
    assert_eq!([node.ask("DBSIZE"), node.ask("SET k v")], [":3000", "+OK"]);

    let service = copy();
    let node = service.start("--maxmemory 2mb --maxmemory-policy allkeys-lru");
    let keys: u64 = node.ask("DBSIZE")[1..].parse().unwrap();
    assert!((1000..2000).contains(&keys), "{keys}");
    assert_eq!(node.ask("SET k v"), "+OK");
    assert!(node.process.text().contains("the import has evicted"));
}

#[test]
fn a_check_of_the_files_needs_no_running_node_unless_an_address_is_specified() {
    if TcpStream::connect("127.0.0.1:7400").is_ok() {
        return eprintln!("skipped: a node is running at the default address");
    }
    let (service, temporary) = (Service::new(), Directory::new());
    service.write_increments(3);
    let mut command = quorate();
    command.args(["import", text(&service.path("appendonlydir")), "--check"]);
    let ended = run_command(command.env("TMPDIR", temporary.path()));
    assert!(ended.code == Some(0) && ended.out.contains("commands    3"), "{ended:?}");
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0);
    assert_eq!(run_command(command.args(["--addr", &service.addr])).code, Some(1));
}

#[test]
fn saves_replace_the_rdb_file_and_keep_the_original() {
    let (first, second) = (Service::new(), Service::new());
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
fn saved_value(service: &Service, key: &str) -> Option<String> {
    let (dump, reader) = (service.path("dump.rdb"), Service::new());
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
        let (service, case) = (Service::new(), format!("{args}, {command:?}"));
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
    let service = Service::new();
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
    let service = Service::new();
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
    let root = Directory::new();
    let node = Node::start(&root.path().join("data"), &["--bootstrap"]);
    assert!(node.ask("SHUTDOWN").contains("stop a node with SIGTERM"));
}

#[test]
fn a_server_never_serves_the_data_of_another_server_with_the_same_dir() {
    let service = Service::new();
    service.write_increments(3);
    let ended = run_command(&mut service.command("--appendonly yes --appendfilename b.aof"));
    assert!(ended.code == Some(1) && ended.err.contains("b.aof.manifest"), "{ended:?}");

    let mut node = service.start("--dbfilename a.rdb");
    assert_eq!(node.ask("SET owner a"), "+OK");
    assert_eq!(node.process.terminate(), Some(0));
    let ended = run_command(&mut service.command("--dbfilename b.rdb"));
    assert!(ended.code == Some(1) && ended.err.contains("its own dir"), "{ended:?}");

    // The error's advice for a renamed file keeps the data.
    fs::remove_file(service.path("quorate/redis-files.json")).unwrap();
    assert_eq!(service.start("--dbfilename b.rdb").ask("GET owner"), "a");
}

#[test]
fn the_advice_for_a_shared_dir_lets_both_servers_start_with_their_own_data() {
    let (first, second) = (Service::new(), Service::new());
    first.write_increments(3);
    let files = [
        ("appendonlydir/b.aof.manifest", "file b.aof.1.incr.aof seq 1 type i\n"),
        ("appendonlydir/b.aof.1.incr.aof", "*2\r\n$4\r\nINCR\r\n$7\r\ncounter\r\n"),
    ];
    for (name, contents) in files {
        fs::write(first.path(name), contents).unwrap();
    }
    let mut node = first.start("--appendonly yes");
    let args = "--appendonly yes --appendfilename b.aof";
    let ended = run_command(second.command(args).current_dir(first.path("")));
    assert!(ended.code == Some(1) && ended.err.contains("another server is running"), "{ended:?}");
    assert!(ended.err.contains("appendonlydir/b.aof*"), "{ended:?}");

    fs::create_dir(second.path("appendonlydir")).unwrap();
    for (name, _) in files {
        fs::rename(first.path(name), second.path(name)).unwrap();
    }
    assert_eq!(second.start(args).ask("GET counter"), "1");
    assert_eq!(node.process.terminate(), Some(0));
    assert_eq!(first.start("--appendonly yes").ask("GET counter"), "3");
}

#[test]
fn a_rewrite_replaces_the_append_only_file_and_fails_visibly_if_that_is_disabled() {
    let service = Service::new();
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

    let service = Service::new();
    let node = service.start("");
    let reply = node.ask("BGREWRITEAOF");
    assert!(reply.starts_with("-ERR") && reply.contains("send BGSAVE"), "{reply}");
    assert!(node.ask("INFO persistence").contains("aof_last_bgrewrite_status:err"));
    assert_eq!(node.ask("SAVE"), "+OK");
    assert!(node.ask("INFO persistence").contains("aof_last_bgrewrite_status:ok"));
}

#[test]
fn a_save_rule_updates_the_rdb_file_after_enough_writes_and_retries_after_a_failure() {
    let service = Service::new();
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
            let (service, mut length) = (Service::new(), 0);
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
    let service = Service::new();
    service.write_increments(3);
    let mode = |name| fs::metadata(service.path(name)).unwrap().permissions().mode();
    assert_eq!(service.start("--appendonly yes").ask("SAVE"), "+OK");
    // The server has inherited the umask with which this test wrote the append-only file.
    assert_eq!(mode("dump.rdb"), mode("appendonlydir/appendonly.aof.manifest"));
    assert_eq!(mode("dump.rdb"), mode("appendonlydir/appendonly.aof.quorate-1.base.rdb"));
    assert_eq!(mode("quorate/redis-files.json") & 0o077, 0);
}

#[test]
fn the_default_bind_serves_ipv6_clients_and_shows_ipv4_clients_as_redis_does() {
    let service = Service::new();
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
fn the_version_option_reports_the_redis_version_of_info_in_the_format_of_redis() {
    let service = Service::new();
    let info = service.start("").ask("INFO server");
    let version = info.lines().find_map(|line| line.strip_prefix("redis_version:")).unwrap();
    let ended = run_command(&mut service.command("--version"));
    let expected = format!("Redis server v={version} quorate_version=");
    assert!(ended.out.starts_with(&expected), "{ended:?}");
}

#[test]
fn the_error_for_a_large_incomplete_write_or_zero_padding_names_the_length_that_repairs_the_file() {
    let service = Service::new();
    let complete = service.write_increments(3);
    let cut = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$200000\r\n{}", "x".repeat(100_000));
    for tail in [cut.as_str(), "\0\0\0", "*1\r\n$5\r\nMULTI\r\n\0\0\0"] {
        fs::write(service.path(INCREMENTS), [&complete, tail.as_bytes()].concat()).unwrap();
        let ended = run_command(&mut service.command("--appendonly yes"));
        let advice = format!("truncate -s {} FILE", complete.len());
        assert!(ended.code == Some(1) && ended.err.contains(&advice), "{ended:?}");
    }
    fs::write(service.path(INCREMENTS), complete).unwrap();
    assert_eq!(service.start("--appendonly yes").ask("GET counter"), "3");
}

#[test]
fn the_old_append_only_file_does_not_replace_the_data_of_a_save() {
    let service = Service::new();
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
    let service = Service::new();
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

#[test]
fn the_node_grows_into_three_without_an_export() {
    let services = [Service::new(), Service::new(), Service::new()];
    services[0].write_increments(3);
    assert_eq!(services[0].start("--appendonly yes").process.terminate(), Some(0));

    // Like Debian's package after its installation, this leaves files without keys.
    assert_eq!(services[1].start("--appendonly yes").process.terminate(), Some(0));
    fs::remove_dir_all(services[1].path("quorate")).unwrap();

    let secret = services[0].root.path().join("secret");
    fs::write(&secret, "a secret of sufficient length").unwrap();
    let members = services.each_ref().map(|service| service.listen.as_str()).join(",");
    let start = |number: usize| {
        let service = &services[number];
        let mut command = service.command("--appendonly yes");
        command.env("QUORATE_CLUSTER_SECRET_FILE", &secret).env("QUORATE_JOIN", &members);
        if number > 0 {
            command.env("QUORATE_ID", format!("n{number}"));
        }
        service.start_command(&mut command)
    };
    let mut nodes = [0, 1, 2].map(start);
    until("three voters", || {
        let list = run(&["member", "list", "--addr", &services[0].listen]).out;
        let is_voter = |row: &&str| row.split_whitespace().nth(3) == Some("yes");
        (list.lines().filter(is_voter).count() == 3).then_some(())
    });
    assert_eq!(nodes[0].ask("INCR counter"), ":4");
    assert_eq!(ask(&services[1].listen, "GET counter").as_deref(), Some("4"));
    let checked = run(&["doctor", "--addr", &services[0].listen]);
    assert!(services.iter().all(|it| !checked.out.contains(&it.addr)), "{checked:?}");
    for command in [&["status"][..], &["user", "list"], &["get", "counter"]] {
        let ended = run_command(quorate().args(command).args(["--addr", &services[1].listen]));
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }

    // The restart of one member must not undo what an application has set for the cluster.
    assert_eq!(nodes[0].ask("CONFIG SET notify-keyspace-events Ex"), "+OK");
    assert_eq!(nodes[2].process.terminate(), Some(0));
    nodes[2] = start(2);
    assert_eq!(nodes[2].ask("SET k v"), "+OK");
    assert_eq!(services[2].setting("notify-keyspace-events"), "xE");

    nodes[0].process.signal(Signal::KILL);
    until("the others serve", || ask(&nodes[1].addr, "GET counter").filter(|it| it == "4"));
    until("a save on each", || {
        nodes[1..].iter().all(|node| node.ask("SAVE") == "+OK").then_some(())
    });
}
