//! Starts real Redis and Valkey servers as import sources, and compares their contents with a
//! cluster by using ordinary client commands.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use redis::{Connection, FromRedisValue, Value};
use tempfile::TempDir;

use crate::client::{command, connect};
use crate::patience::{LONG, until};
use crate::process::free_addr;
use crate::redis_differential::reference::ReferenceKind;
use crate::tool;

/// The server on the PATH, which is Redis 7.0 on Debian.
pub(crate) fn old() -> Option<String> {
    tool::is_there(&["redis-server", "--version"]).then(|| "redis-server".to_owned())
}

pub(crate) fn newest() -> Option<String> {
    ReferenceKind::Redis.program()
}

pub(crate) fn all() -> Vec<String> {
    [old(), newest(), ReferenceKind::Valkey.program()].into_iter().flatten().collect()
}

pub(crate) fn free_port() -> String {
    free_addr().rsplit(':').next().unwrap().to_owned()
}

/// A Redis or Valkey server process, which is killed on drop.
pub(crate) struct Redis {
    child: Child,
    dir: TempDir,
    pub(crate) port: String,
    pub(crate) addr: String,
    pub(crate) url: String,
}

impl Redis {
    pub(crate) fn start(program: &str, flags: &[&str]) -> Self {
        Self::launch(program, tempfile::tempdir().unwrap(), &[], flags)
    }

    /// A sentinel that monitors nothing yet.
    pub(crate) fn sentinel(program: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("sentinel.conf"), "").unwrap();
        Self::launch(program, dir, &["sentinel.conf", "--sentinel"], &[])
    }

    /// `first` comes before all flags, as the name of a configuration file must.
    fn launch(program: &str, dir: TempDir, first: &[&str], flags: &[&str]) -> Self {
        let port = free_port();
        let child = Command::new(program)
            .args(first)
            .args(["--bind", "127.0.0.1", "--port", &port, "--save", ""])
            .args(["--repl-diskless-sync-delay", "0", "--enable-debug-command", "yes"])
            .args(flags)
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let addr = format!("127.0.0.1:{port}");
        let server = Self { child, dir, port, url: format!("redis://{addr}"), addr };
        until(&format!("{program} to answer"), LONG, || {
            let pong = connect(&server.addr).and_then(|mut it| command(&["PING"]).exec(&mut it));
            pong.map_err(|error| error.to_string())
        });
        server
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    #[track_caller]
    pub(crate) fn ask<T: FromRedisValue>(&self, line: &str) -> T {
        ask(&mut connect(&self.addr).unwrap(), line)
    }

    /// Executes `lines`, which are separated by semicolons.
    #[track_caller]
    pub(crate) fn tell(&self, lines: &str) {
        let mut connection = connect(&self.addr).unwrap();
        lines.split([';', '\n']).for_each(|line| drop(ask::<Value>(&mut connection, line)));
    }

    /// Like [`Redis::tell`], but ignores errors, for commands that only some versions support.
    pub(crate) fn offer(&self, lines: &str) {
        let mut connection = connect(&self.addr).unwrap();
        for line in lines.split([';', '\n']) {
            drop(command(&Vec::from_iter(line.split_whitespace())).exec(&mut connection));
        }
    }

    pub(crate) fn eval(&self, script: &str) {
        command(&["EVAL", script, "0"]).exec(&mut connect(&self.addr).unwrap()).unwrap();
    }

    /// Saves an RDB file, and returns its path.
    pub(crate) fn save(&self) -> String {
        self.tell("SAVE");
        text(&self.path("dump.rdb"))
    }

    pub(crate) fn await_info(&self, section: &str, wanted: &str) {
        until(wanted, LONG, || {
            let info: String = self.ask(section);
            if info.contains(wanted) { Ok(()) } else { Err(info) }
        });
    }

    /// Creates keys of every type and encoding in two databases, and a function library.
    pub(crate) fn fill(&self) {
        self.tell(
            "SET text hello; SET number -12345; SET expiring v EX 9999; SETRANGE zeros 100000 x
            RPUSH list a 1 b; SADD integers 1 2 70000; SADD set a b; HSET hash f v n 1
            ZADD zset -inf low 0.1 a 1e300 high; PFADD sketch a b c; EXPIRE list 9999
            XADD stream 1-1 f v; XADD stream 2-1 g w; XADD stream 3-1 f v; XADD stream 4-1 f v
            XGROUP CREATE stream workers 0; XREADGROUP GROUP workers ann COUNT 3 STREAMS stream >
            XACK stream workers 1-1; XDEL stream 2-1; XGROUP CREATECONSUMER stream workers idle
            XGROUP CREATE empty readers $ MKSTREAM; SELECT 15; SET text other; HSET hash a b",
        );
        self.offer("HSET timed f v g w; HEXPIRE timed 9999 FIELDS 1 f");
        self.eval(
            "redis.call('XGROUP', 'CREATE', 'large stream', 'g', '0', 'MKSTREAM')
            for n = 1, 5000 do
                redis.call('RPUSH', 'large list', n) redis.call('SADD', 'large set', 'm' .. n)
                redis.call('HSET', 'large hash', n, n) redis.call('ZADD', 'large zset', n / 7, n)
                redis.call('XADD', 'large stream', n .. '-1', 'f', n)
            end
            redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'COUNT', 2500, 'STREAMS', 'large stream', '>')
            redis.call('SET', '\\255\\0\\r\\n', '\\0')",
        );
        let code = "#!lua name=mine\nredis.register_function('one', function() return 1 end)";
        command(&["FUNCTION", "LOAD", code]).exec(&mut connect(&self.addr).unwrap()).unwrap();
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // The server may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

pub(crate) fn text(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}

#[track_caller]
pub(crate) fn ask<T: FromRedisValue>(connection: &mut Connection, line: &str) -> T {
    let reply = command(&Vec::from_iter(line.split_whitespace())).query(connection);
    reply.unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// Every key of the servers at `addrs` with its value, read without the import's own comparison.
fn contents(addrs: &[&str]) -> BTreeMap<(u64, String), String> {
    let mut all = BTreeMap::new();
    for addr in addrs {
        let mut connection = connect(addr).unwrap();
        for db in 0..16 {
            if command(&["SELECT", &db.to_string()]).exec(&mut connection).is_err() {
                break;
            }
            for key in ask::<Vec<Vec<u8>>>(&mut connection, "KEYS *") {
                all.insert((db, key.escape_ascii().to_string()), value(&mut connection, &key));
            }
        }
    }
    all
}

fn value(connection: &mut Connection, key: &[u8]) -> String {
    let mut read = |name: &[&str], more: &[&str]| -> Value {
        command(name).arg(key).arg(more).query(connection).unwrap_or(Value::Nil)
    };
    fn parsed<T: FromRedisValue>(value: Value) -> T {
        redis::from_redis_value(value).unwrap()
    }
    let content = match parsed::<String>(read(&["TYPE"], &[])).as_str() {
        "string" if key.windows(6).any(|it| it == b"sketch") => String::new(),
        "string" => format!("{:?}", read(&["GET"], &[])),
        "list" => format!("{:?}", read(&["LRANGE"], &["0", "-1"])),
        "set" => {
            format!("{:?}", parsed::<std::collections::BTreeSet<String>>(read(&["SMEMBERS"], &[])))
        }
        "zset" => {
            let members = read(&["ZRANGE"], &["0", "-1", "WITHSCORES"]);
            format!("{:?}", parsed::<Vec<(String, f64)>>(members))
        }
        "hash" => {
            let time: Option<Vec<i64>> = parsed(read(&["HPEXPIRETIME"], &["FIELDS", "1", "f"]));
            let time = time.and_then(|time| time.into_iter().find(|ms| *ms > 0));
            format!("{:?} {time:?}", parsed::<BTreeMap<String, String>>(read(&["HGETALL"], &[])))
        }
        _ => {
            let groups: Vec<BTreeMap<String, Value>> = parsed(read(&["XINFO", "GROUPS"], &[]));
            let groups = groups.into_iter().map(|group| {
                let all = [&parsed::<String>(group["name"].clone()), "-", "+", "99999"];
                let pending: Vec<(String, String, i64, i64)> = parsed(read(&["XPENDING"], &all));
                let pending = Vec::from_iter(pending.into_iter().map(|it| (it.0, it.1, it.3)));
                let figures = ["name", "last-delivered-id", "entries-read"].map(|it| &group[it]);
                format!("{figures:?} {pending:?}")
            });
            format!("{:?} {:?}", Vec::from_iter(groups), read(&["XRANGE"], &["-", "+"]))
        }
    };
    format!("{:?} {content}", read(&["PEXPIRETIME"], &[]))
}

/// Asserts that the node at `addr` holds exactly the combined data of the servers at `sources`.
#[track_caller]
pub(crate) fn assert_equal(sources: &[&str], addr: &str) {
    assert_mapped(sources, addr, "", |db, _| Some(db));
}

/// Asserts that the node's keys under `prefix` match the sources' keys. `database` returns the
/// target database of a source key, or `None` if the key is not imported.
#[track_caller]
pub(crate) fn assert_mapped(
    sources: &[&str],
    addr: &str,
    prefix: &str,
    database: impl Fn(u64, &str) -> Option<u64>,
) {
    let mapped = |((db, key), value): ((u64, String), String)| {
        Some(((database(db, &key)?, format!("{prefix}{key}")), value))
    };
    let expected = BTreeMap::from_iter(contents(sources).into_iter().filter_map(mapped));
    let mut found = contents(&[addr]);
    found.retain(|(_, key), _| key.starts_with(prefix));
    assert!(!expected.is_empty());
    assert_eq!(Vec::from_iter(found.keys()), Vec::from_iter(expected.keys()));
    for (key, value) in expected {
        assert!(found[&key] == value, "{key:?}: {:.500} instead of {value:.500}", found[&key]);
    }
}
