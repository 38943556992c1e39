//! Compares COMMAND INFO with a real Redis server for every command that both support.
//! [`DIFFERENCES`] lists the expected differences and their reasons. Requires Redis 8.8 or later,
//! either as `redis-server` or as the program named by `QUORATE_TEST_REDIS_SERVER`.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_resp::Options;

use crate::support::TestHarness;

/// The expected differences from Redis. Each row contains the commands, the field that differs, and
/// the reason.
const DIFFERENCES: &[(&str, &str, &str)] = &[
    ("pfcount", "keys", "Redis writes a cache into the value, Quorate only reads"),
    ("sinterstore", "keys", "RW as in earlier releases, for OW: both need the right to write"),
    ("cluster|countkeysinslot cluster|getkeysinslot", "flags", "they are reads like any other"),
    ("script|load", "flags", "a script is kept by all members, so a leader must be there"),
    (
        "hexpire hpexpire hexpireat hpexpireat",
        "flags",
        "the time of a field takes two more records",
    ),
    ("wait", "flags", "scripts can't call it, and it is not among the blocking commands"),
    (
        "memory|doctor memory|stats slowlog|get slowlog|len slowlog|reset",
        "flags",
        "scripts can't call them",
    ),
    ("sync", "flags", "no node answers while it loads"),
    ("waitaof", "flags", "as WAIT"),
    ("waitaof", "categories", "as WAIT"),
    ("msetex", "step", "its keys are counted, and every second argument is one"),
    ("wait", "categories", "rules with -@blocking would take it from users who have it"),
    ("subscribe psubscribe ssubscribe", "flags", "the memory limit is one of the data"),
    ("httl hpttl", "tips", "as in earlier releases"),
    (
        "msetnx scan randomkey client|setinfo client|setname config|resetstat config|rewrite \
         acl|deluser acl|save acl|setuser",
        "tips",
        "they route among the shards of a Redis Cluster, and Quorate is one shard",
    ),
];

const FIELDS: [&str; 9] =
    ["name", "arity", "flags", "first", "last", "step", "categories", "tips", "keys"];

/// Parses one reply into a tree of strings, with sets and maps sorted. Also returns the remaining
/// bytes.
fn text(bytes: &[u8]) -> (ReplyTree, &[u8]) {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n").unwrap();
    let (line, rest) = (&bytes[1..end], &bytes[end + 2..]);
    let line = String::from_utf8(line.to_vec()).unwrap();
    let count = || line.parse::<usize>().unwrap();
    let many = |count: usize| {
        let (mut items, mut rest) = (Vec::new(), rest);
        for _ in 0..count {
            let (item, behind) = text(rest);
            items.push(item);
            rest = behind;
        }
        (items, rest)
    };
    match bytes[0] {
        b'$' => {
            let value = String::from_utf8(rest[..count()].to_vec()).unwrap();
            (ReplyTree::Leaf(value), &rest[count() + 2..])
        }
        b'*' => {
            let (items, rest) = many(count());
            (ReplyTree::List(items), rest)
        }
        b'~' => {
            let (mut items, rest) = many(count());
            items.sort();
            (ReplyTree::List(items), rest)
        }
        b'%' => {
            let (items, rest) = many(2 * count());
            let mut pairs: Vec<ReplyTree> =
                items.chunks(2).map(|pair| ReplyTree::List(pair.to_vec())).collect();
            // Ignore `notes` fields, which contain free-form text.
            let notes = ReplyTree::Leaf("notes".to_owned());
            pairs.retain(|pair| !matches!(pair, ReplyTree::List(pair) if pair[0] == notes));
            pairs.sort();
            (ReplyTree::List(pairs), rest)
        }
        _ => (ReplyTree::Leaf(line), rest),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReplyTree {
    Leaf(String),
    List(Vec<Self>),
}

/// Appends a command's COMMAND INFO fields to `into`, followed by the fields of its subcommands.
fn entries(node: &ReplyTree, into: &mut Vec<Vec<ReplyTree>>) {
    let ReplyTree::List(fields) = node else { return };
    into.push(fields[..9].to_vec());
    let ReplyTree::List(subcommands) = &fields[9] else { panic!("no list: {:?}", fields[9]) };
    subcommands.iter().for_each(|row| entries(row, into));
}

/// Parses a COMMAND reply into one row of fields for each command and subcommand.
fn all(reply: &[u8]) -> Vec<Vec<ReplyTree>> {
    let (ReplyTree::List(commands), rest) = text(reply) else { panic!("no list") };
    assert!(rest.is_empty());
    let mut rows = Vec::new();
    commands.iter().for_each(|command| entries(command, &mut rows));
    rows
}

/// Returns the major and minor version that `program --version` reports.
fn version_of(program: &str) -> Option<[u32; 2]> {
    let said =
        String::from_utf8(Command::new(program).arg("--version").output().ok()?.stdout).ok()?;
    let mut numbers = said.split_once(" v=")?.1.split('.').map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??])
}

struct RedisProcess {
    child: Child,
    dir: tempfile::TempDir,
}

impl RedisProcess {
    /// Starts a Redis server. If Redis is missing or too old, returns `None` to skip the test, or
    /// fails the test in CI.
    #[allow(clippy::disallowed_methods, reason = "a program of this machine")]
    fn start() -> Option<Self> {
        let program = std::env::var("QUORATE_TEST_REDIS_SERVER");
        let program = program.as_deref().unwrap_or("redis-server");
        if version_of(program).is_none_or(|version| version < [8, 8]) {
            let why = format!("{program} is no Redis 8.8 or later; set QUORATE_TEST_REDIS_SERVER");
            assert!(std::env::var("CI").is_err(), "{why}, and CI must not skip");
            // Write directly to stdout, because the test runner hides the captured output of a
            // passing test.
            let line = format!("SKIPPED a comparison with Redis: {why}\n");
            std::io::stdout().write_all(line.as_bytes()).unwrap();
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let child = Command::new(program)
            .args(["--port", "0", "--save", "", "--unixsocket", "redis.sock", "--dir"])
            .arg(dir.path())
            .current_dir(dir.path())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        Some(Self { child, dir })
    }

    /// Sends `command` to Redis and returns the raw reply. The PONG of a subsequent PING marks the
    /// end of that reply.
    fn ask(&self, command: &str) -> Vec<u8> {
        let path = self.dir.path().join("redis.sock");
        let mut stream = (0..3_000)
            .find_map(|_| {
                let stream = std::os::unix::net::UnixStream::connect(&path).ok();
                if stream.is_none() {
                    wait();
                }
                stream
            })
            .expect("redis-server listens within 30 s");
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        stream.write_all(format!("HELLO 3\r\nPING\r\n{command}\r\nPING\r\n").as_bytes()).unwrap();
        let mut bytes = Vec::new();
        let mut buffer = [0; 65536];
        while bytes.windows(7).filter(|window| window == b"+PONG\r\n").count() < 2 {
            let count = stream.read(&mut buffer).unwrap();
            assert!(count > 0, "it hangs up");
            bytes.extend_from_slice(&buffer[..count]);
        }
        let start = bytes.windows(7).position(|window| window == b"+PONG\r\n").unwrap() + 7;
        bytes[start..bytes.len() - 7].to_vec()
    }
}

#[expect(clippy::disallowed_methods, reason = "another process, whose start nobody announces")]
fn wait() {
    std::thread::sleep(Duration::from_millis(10));
}

impl Drop for RedisProcess {
    fn drop(&mut self) {
        // Ignore errors, because the Redis process may already have exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

#[test]
fn what_command_info_says_is_what_redis_says() {
    let Some(redis) = RedisProcess::start() else { return };
    let theirs = all(&redis.ask("COMMAND"));
    let mut world = TestHarness::new(Options::default());
    let link = world.connect();
    drop(world.send(link, b"HELLO 3\r\n"));
    let ours = all(&world.send(link, b"COMMAND\r\n"));
    let (mut compared, mut wrong) = (0, Vec::new());
    let each = |(names, field, _): &(&'static str, &'static str, _)| {
        names.split(' ').map(|name| (name, *field)).collect::<Vec<_>>()
    };
    let differences: Vec<_> = DIFFERENCES.iter().flat_map(each).collect();
    let mut used = vec![false; differences.len()];
    for row in &ours {
        let Some(their) = theirs.iter().find(|their| their[0] == row[0]) else { continue };
        compared += 1;
        let ReplyTree::Leaf(name) = &row[0] else { panic!("{:?}", row[0]) };
        for ((field, our), their) in FIELDS.iter().zip(row).zip(their).filter(|((_, a), b)| a != b)
        {
            let known = differences.iter().position(|(of, what)| of == name && what == field);
            match known {
                Some(at) => used[at] = true,
                None => wrong.push(format!("{name} {field}: {our:?}, Redis: {their:?}")),
            }
        }
    }
    assert!(compared > 80, "only {compared} commands are known to both");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let stale: Vec<_> = differences.iter().zip(used).filter(|(_, used)| !used).collect();
    assert!(stale.is_empty(), "no difference any more: {stale:?}");
}

/// Extracts `field` from a COMMAND DOCS reply, omitting the descriptive text.
fn doc_field(reply: &[u8], field: &str) -> ReplyTree {
    let (ReplyTree::List(commands), _) = text(reply) else { panic!("no map") };
    let ReplyTree::List(named) = &commands[0] else { panic!("no pair") };
    let ReplyTree::List(fields) = &named[1] else { panic!("no map") };
    let name = ReplyTree::Leaf(field.to_owned());
    let is_field = |pair: &ReplyTree| matches!(pair, ReplyTree::List(pair) if pair[0] == name);
    let found = fields.iter().find(|pair| is_field(pair)).cloned();
    found.map_or(ReplyTree::List(Vec::new()), without_history)
}

fn without_history(node: ReplyTree) -> ReplyTree {
    let ReplyTree::List(mut items) = node else { return node };
    let for_people = ["since", "display_text"].map(|name| ReplyTree::Leaf(name.to_owned()));
    let is_history = |item: &ReplyTree| {
        matches!(
            item,
            ReplyTree::List(pair) if pair.first().is_some_and(|name| for_people.contains(name))
        )
    };
    items.retain(|item| !is_history(item));
    ReplyTree::List(items.into_iter().map(without_history).collect())
}

#[test]
fn groups_and_arguments_of_command_docs_are_those_of_redis() {
    let Some(redis) = RedisProcess::start() else { return };
    let mut world = TestHarness::new(Options::default());
    let link = world.connect();
    drop(world.send(link, b"HELLO 3\r\n"));
    let mut compare = |name: &str, field: &str| {
        let command = format!("COMMAND DOCS {name}");
        let ours = world.send(link, format!("{command}\r\n").as_bytes());
        let theirs = doc_field(&redis.ask(&command), field);
        assert_eq!(doc_field(&ours, field), theirs, "{name} {field}");
    };
    for name in
        ["dbsize", "flushdb", "flushall", "swapdb", "readonly", "readwrite", "wait", "multi", "get"]
    {
        compare(name, "group");
    }
    for name in
        ["copy", "rename", "renamenx", "incrby", "incrbyfloat", "decrby", "mget", "wait", "swapdb"]
    {
        compare(name, "arguments");
    }
}
