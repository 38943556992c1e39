//! Tests the binary under the name `redis-server`: directives, the first start, saves, shutdowns
//! and growth.

mod access;
mod saves;

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;

use crate::launcher::free_addr;
use crate::process::{DEADLINE, Node, Process, TestDir, ask, quorate, run, run_command, until};

const INCREMENTS: &str = "appendonlydir/appendonly.aof.1.incr.aof";

/// The data directory and the addresses of one server.
struct ServerFixture {
    root: TestDir,
    addr: String,
    /// The address for HTTP clients and other nodes.
    listen: String,
}

impl ServerFixture {
    fn new() -> Self {
        let service = Self { root: TestDir::new(), addr: free_addr(), listen: free_addr() };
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
            // At startup, the server checks the port with a temporary listener, which can accept a
            // connection and then reset it.
            ask(&self.addr, "PING")?;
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
fn redis_conf_and_command_line_arguments_configure_the_node() {
    let service = ServerFixture::new();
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
fn each_start_resets_eviction_and_notification_settings_to_the_configuration() {
    let service = ServerFixture::new();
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
fn a_first_start_never_mistakes_damaged_or_unusual_files_for_an_empty_database() {
    let service = ServerFixture::new();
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

    let empty = ServerFixture::new();
    empty.write_increments(0);
    assert_eq!(empty.start("--appendonly yes").ask("DBSIZE"), ":0");
}

#[test]
fn a_first_start_is_refused_if_the_appendonly_setting_would_skip_existing_data() {
    let refusal = |service: &ServerFixture, args| run_command(&mut service.command(args)).err;
    let (first, second) = (ServerFixture::new(), ServerFixture::new());
    first.write_increments(3);
    assert!(refusal(&first, "").contains("set appendonly yes"));
    assert_eq!(first.start("--appendonly yes").process.terminate(), Some(0));

    // Redis writes its version as the first field of an RDB file. At startup, the server uses that
    // field to distinguish Redis' files from Quorate's.
    let dump = fs::read(first.path("dump.rdb")).unwrap();
    let (version, no_checksum) = (b"\xfa\x09redis-ver\x057.0.0", [0; 8]);
    let dump = [&dump[..9], version, &dump[9..dump.len() - 8], &no_checksum].concat();
    fs::write(second.path("dump.rdb"), dump).unwrap();
    second.write_increments(0);
    assert!(refusal(&second, "--appendonly yes").contains("move the append-only files away"));
    fs::remove_dir_all(second.path("appendonlydir")).unwrap();
    assert_eq!(second.start("--appendonly yes").ask("GET counter"), "3");
}

#[test]
fn an_unsupported_directive_or_a_damaged_file_creates_nothing() {
    let service = ServerFixture::new();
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
    let service = ServerFixture::new();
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
fn an_rdb_file_above_maxmemory_is_refused_with_advice_unless_it_was_a_full_cache() {
    let original = ServerFixture::new();
    let fill = "EVAL \"for i = 1, 3000 do redis.call('SET', i, string.rep('x', 1000)) end\" 0";
    assert_eq!(converse(&original.start("").addr, &[fill, "SAVE"], 2), ["$-1", "+OK"]);
    let copy = || {
        let service = ServerFixture::new();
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

    // Only Redis' record of its memory usage proves that a cache was full.
    let (service, cache) = (copy(), "--maxmemory 2mb --maxmemory-policy allkeys-lru");
    assert_eq!(run_command(&mut service.command(cache)).code, Some(1));
    let dump = fs::read(service.path("dump.rdb")).unwrap();
    let (usage, no_checksum) = (b"\xfa\x08used-mem\x072097000", [0; 8]);
    let recorded = [&dump[..9], usage, &dump[9..dump.len() - 8], &no_checksum].concat();
    fs::write(service.path("dump.rdb"), recorded).unwrap();
    let node = service.start(cache);
    let keys: u64 = node.ask("DBSIZE")[1..].parse().unwrap();
    assert!((1000..2000).contains(&keys), "{keys}");
    assert_eq!(node.ask("SET k v"), "+OK");
    assert!(node.process.text().contains("the import has evicted"));
}

#[test]
fn import_check_needs_no_running_node_unless_an_address_is_specified() {
    if TcpStream::connect("127.0.0.1:7400").is_ok() {
        return eprintln!("skipped: a node is running at the default address");
    }
    let (service, temporary) = (ServerFixture::new(), TestDir::new());
    service.write_increments(3);
    let mut command = quorate();
    command.args(["import", text(&service.path("appendonlydir")), "--check"]);
    let ended = run_command(command.env("TMPDIR", temporary.path()));
    assert!(ended.code == Some(0) && ended.out.contains("commands    3"), "{ended:?}");
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0);
    assert_eq!(run_command(command.args(["--addr", &service.addr])).code, Some(1));
}

#[test]
fn a_server_never_serves_the_data_of_another_server_with_the_same_dir() {
    let service = ServerFixture::new();
    service.write_increments(3);
    let ended = run_command(&mut service.command("--appendonly yes --appendfilename b.aof"));
    assert!(ended.code == Some(1) && ended.err.contains("b.aof.manifest"), "{ended:?}");

    let mut node = service.start("--dbfilename a.rdb --appendfilename a.aof");
    assert_eq!(node.ask("SET owner a"), "+OK");
    assert_eq!(node.process.terminate(), Some(0));
    let ended = run_command(&mut service.command("--dbfilename b.rdb"));
    assert!(ended.code == Some(1) && ended.err.contains("its own dir"), "{ended:?}");

    // Following the error's advice for a renamed RDB file must keep the data.
    fs::remove_file(service.path("quorate/redis-files.json")).unwrap();
    assert_eq!(service.start("--dbfilename b.rdb").ask("GET owner"), "a");
}

#[test]
fn the_advice_for_a_shared_dir_lets_both_servers_start_with_their_own_data() {
    let (first, second) = (ServerFixture::new(), ServerFixture::new());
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
fn the_version_option_reports_the_redis_version_of_info_in_the_format_of_redis() {
    let service = ServerFixture::new();
    let info = service.start("").ask("INFO server");
    let version = info.lines().find_map(|line| line.strip_prefix("redis_version:")).unwrap();
    let ended = run_command(&mut service.command("--version"));
    let expected = format!("Redis server v={version} quorate_version=");
    assert!(ended.out.starts_with(&expected), "{ended:?}");
}

#[test]
fn the_error_for_a_large_incomplete_write_or_zero_padding_names_the_length_that_repairs_the_file() {
    let service = ServerFixture::new();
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

/// Starts the service `number` as a member of the cluster of all `services`.
fn start_member(services: &[ServerFixture], number: usize, args: &str) -> Node {
    let secret = services[0].root.path().join("secret");
    fs::write(&secret, "a secret of sufficient length").unwrap();
    let members = Vec::from_iter(services.iter().map(|service| service.listen.as_str())).join(",");
    let mut command = services[number].command(args);
    command.env("QUORATE_CLUSTER_SECRET_FILE", &secret).env("QUORATE_JOIN", &members);
    if number > 0 {
        command.env("QUORATE_ID", format!("n{number}"));
    }
    services[number].start_command(&mut command)
}

fn wait_for_three_voters(service: &ServerFixture) {
    until("three voters", || {
        let list = run(&["member", "list", "--addr", &service.listen]).out;
        let is_voter = |row: &&str| row.split_whitespace().nth(3) == Some("yes");
        (list.lines().filter(is_voter).count() == 3).then_some(())
    });
}

#[test]
fn a_member_without_requirepass_requires_the_current_password_of_the_first_node() {
    for user in ["", "--user default on nopass ~* &* +@all"] {
        let services = [ServerFixture::new(), ServerFixture::new()];
        assert_eq!(services[0].start(user).process.terminate(), Some(0));
        let start_first =
            |password| start_member(&services, 0, &format!("--requirepass {password} {user}"));
        assert_eq!(start_first("old").process.terminate(), Some(0));
        let _first = start_first("new");
        assert_eq!(services[0].converse(&["AUTH new", "SET k v"], 2), ["+OK", "+OK"]);
        let second = start_member(&services, 1, "");
        until("the second node has the users", || {
            let reply = ask(&second.addr, "GET k")?;
            assert_ne!(reply, "v", "a client without the password was served");
            reply.starts_with("-NOAUTH").then_some(())
        });
        assert_eq!(services[1].converse(&["AUTH new", "STRLEN k"], 2), ["+OK", ":1"]);
        assert!(services[1].converse(&["AUTH old"], 1)[0].starts_with("-WRONGPASS"), "{user}");
    }
}

#[test]
fn a_member_restarted_without_a_majority_does_not_save_older_data_to_its_rdb_file() {
    let services = [ServerFixture::new(), ServerFixture::new(), ServerFixture::new()];
    assert_eq!(services[0].start("").process.terminate(), Some(0));
    let nodes = [0, 1, 2].map(|number| start_member(&services, number, ""));
    wait_for_three_voters(&services[0]);
    assert_eq!(services[0].converse(&["SET last write", "SAVE"], 2), ["+OK", "+OK"]);
    for mut node in nodes {
        node.process.signal(Signal::KILL);
        node.process.wait();
    }
    assert_eq!(start_member(&services, 0, "").process.terminate(), Some(0));
    fs::remove_dir_all(services[0].path("quorate")).unwrap();
    assert_eq!(services[0].start("").ask("GET last"), "write");
}

#[test]
fn a_standalone_server_grows_into_a_three_node_cluster_and_keeps_its_data() {
    let services = [ServerFixture::new(), ServerFixture::new(), ServerFixture::new()];
    services[0].write_increments(3);
    assert_eq!(services[0].start("--appendonly yes").process.terminate(), Some(0));

    // Like Debian's package after its installation, this leaves files without keys.
    assert_eq!(services[1].start("--appendonly yes").process.terminate(), Some(0));
    fs::remove_dir_all(services[1].path("quorate")).unwrap();

    let start = |number| start_member(&services, number, "--appendonly yes");
    let mut nodes = [0, 1, 2].map(start);
    wait_for_three_voters(&services[0]);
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

    // Each member saves at its stop, although the last one has no majority.
    assert_eq!(nodes[2].ask("INCR counter"), ":5");
    for number in [1, 2] {
        assert_eq!(nodes[number].process.terminate(), Some(0));
        fs::remove_dir_all(services[number].path("quorate")).unwrap();
    }
    for service in &services[1..] {
        assert_eq!(service.start("--appendonly yes").ask("GET counter"), "5");
    }
}
