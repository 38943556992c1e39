//! Tests nodes under a memory limit that the operating system enforces.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use redis::{Connection, Value};

use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::patience::{LONG, say, until};
use crate::{http, tool};

/// Starts one node with `flags`, under an operating system memory limit of 1 GiB.
fn small_node(flags: &[&str]) -> (Cluster, Connection) {
    let mut cluster = Cluster::empty(&[flags, &["--max-memory", "256mb"]].concat());
    let limit = ["prlimit", "--data=1073741824", "--core=0"].map(str::to_owned);
    cluster.add_as(JoinMode::Bootstrap, |recipe| recipe.wrapper = limit.into());
    cluster.wait_until_ready();
    let connection = connect(cluster.addr(0)).unwrap();
    connection.set_read_timeout(Some(Duration::from_secs(300))).unwrap();
    (cluster, connection)
}

/// Pipelines all `lines`, and returns the error code of each reply. For an aborted transaction,
/// returns the code of the error that aborted it.
fn errors(connection: &mut Connection, lines: &[String]) -> Vec<String> {
    let pack = |line: &String| command(&Vec::from_iter(line.split(' '))).get_packed_command();
    connection.send_packed_command(&Vec::from_iter(lines.iter().flat_map(pack))).unwrap();
    let code = |_| match connection.recv_response().unwrap() {
        Value::ServerError(error) => {
            let cause = error.details().and_then(|text| text.split_once("because of: "));
            let code = cause.and_then(|(_, cause)| cause.split(' ').next());
            Some(code.unwrap_or(error.code()).to_owned())
        }
        _ => None,
    };
    lines.iter().filter_map(code).collect()
}

fn each(line: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| line.replace('#', &n.to_string())).collect()
}

fn multi(lines: Vec<String>) -> Vec<String> {
    [vec!["MULTI".to_owned()], lines, vec!["EXEC".to_owned()]].concat()
}

#[test]
fn requests_that_would_allocate_gigabytes_are_rejected_and_the_node_can_restart() {
    if !tool::is_there(&["prlimit", "--version"]) {
        return;
    }
    let script = "EVAL for\ti=1,99\tdo\tredis.call('COPY','from','k'..i)\tend 0";
    for flags in ENGINES {
        let (mut cluster, mut client) = small_node(flags);
        cluster.tell(0, &["SETRANGE", "from", "19999999", "x"]);
        for lines in [
            multi(each("COPY from k#", 50)),
            multi(each("SETBIT k# 250000000 1", 40)),
            multi([each("GETRANGE from 0 9000000", 200), each("DEL from", 1)].concat()),
            vec![script.to_owned()],
        ] {
            assert_eq!(errors(&mut client, &lines), ["OOM"], "{}", lines[lines.len() / 2]);
            assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), 1, "nothing is half done");
        }
        // The disk engine has space for all of these values, but they do not fit in one log entry.
        let refused = errors(&mut client, &each("SETBIT k# 250000000 1", 40));
        assert!(refused.iter().all(|code| code == "OOM" || code == "OVERLOADED"), "{refused:?}");
        cluster.restart_after_kill(0);
        assert_eq!(cluster.ask::<usize>(0, &["DBSIZE"]), 41 - refused.len());
    }
}

#[test]
fn writes_that_read_gigabytes_from_disk_stay_within_the_memory_limit_or_fail() {
    if !tool::is_there(&["prlimit", "--version"]) {
        return;
    }
    let (cluster, mut client) = small_node(&["--engine", "disk"]);
    let element = "v".repeat(30_000_000);
    for n in 0..36 {
        cluster.tell(0, &["SETRANGE", &format!("k{n}"), "30000000", "x"]);
        cluster.tell(0, &["RPUSH", "list", &element]);
    }
    let length = cluster.ask::<u64>(0, &["LLEN", "list"]);
    assert_eq!(errors(&mut client, &each("LREM list 0 none", 1)), [""; 0]);
    assert_eq!(errors(&mut client, &multi(each("EXPIRE k# 9999", 36))), ["OOM"]);
    assert_eq!(errors(&mut client, &each("LPOP list 36", 1)), ["OOM"]);
    let mut blocked = connect(cluster.addr(0)).unwrap();
    blocked.set_read_timeout(Some(Duration::from_secs(300))).unwrap();
    let pop = command(&["BLMPOP", "0", "1", "queue", "LEFT", "COUNT", "36"]);
    blocked.send_packed_command(&pop.get_packed_command()).unwrap();
    until("the client waits", LONG, || {
        let info: String = cluster.ask(0, &["INFO", "clients"]);
        if info.contains("blocked_clients:1\r\n") { Ok(()) } else { Err(info) }
    });
    cluster.tell(0, &["RENAME", "list", "queue"]);
    let woken = blocked.recv_response().unwrap();
    assert!(matches!(&woken, Value::ServerError(error) if error.code() == "OOM"));
    cluster.tell(0, &["RENAME", "queue", "list"]);
    let refused = errors(&mut client, &each("SETBIT k# 1 1", 36));
    assert!(refused.iter().all(|code| code == "OVERLOADED"), "{refused:?}");
    assert_eq!(cluster.ask::<i64>(0, &["TTL", "k0"]), -1);
    assert_eq!(cluster.ask::<u64>(0, &["LLEN", "list"]), length);
}

#[test]
fn on_huge_stream_entries_xrange_fails_with_oom_and_xreadgroup_delivers_a_subset() {
    const ENTRIES: usize = 150;
    if !tool::is_there(&["prlimit", "--version"]) {
        return;
    }
    let (mut cluster, mut client) = small_node(&[]);
    let add = [&["XADD", "s", "*"][..], &vec![""; 200_000]].concat();
    let packed = command(&add).get_packed_command();
    for _ in 0..ENTRIES {
        client.send_packed_command(&packed).unwrap();
        assert!(matches!(client.recv_response().unwrap(), Value::BulkString(_)));
    }
    cluster.tell(0, &["XGROUP", "CREATE", "s", "g", "0"]);
    let reads = ["XRANGE s - +", "XREAD STREAMS s 0", "XINFO STREAM s FULL COUNT 0"];
    assert_eq!(errors(&mut client, &reads.map(str::to_owned)), ["OOM"; 3]);
    assert_eq!(errors(&mut client, &each("XREADGROUP GROUP g c STREAMS s >", 1)), [""; 0]);
    cluster.restart_after_kill(0);
    let (pending, ..): (usize, Value, Value, Value) = cluster.ask(0, &["XPENDING", "s", "g"]);
    assert_eq!(pending, 11);
}

/// Builds a Redis DUMP payload for a compressed string of about `bytes` identical bytes.
fn compressed_string(bytes: usize) -> Vec<u8> {
    // In LZF, these three bytes repeat the last one 264 times.
    let lzf = [b"\x00a".to_vec(), b"\xe0\xff\x00".repeat(bytes / 264)].concat();
    let length = |bytes| [&[0x80][..], &u32::try_from(bytes).unwrap().to_be_bytes()].concat();
    let lengths = [length(lzf.len()), length(1 + bytes / 264 * 264)].concat();
    let body = [&b"\x00\xc3"[..], &lengths, &lzf, b"\x09\x00"].concat();
    let shift = |crc: u64, _| (crc >> 1) ^ ((crc & 1) * 0x95ac_9329_ac4b_c9b5);
    let crc = body.iter().fold(0, |crc, byte| (0..8).fold(crc ^ u64::from(*byte), shift));
    [body, crc.to_le_bytes().into()].concat()
}

#[test]
fn a_transaction_of_compressed_values_is_refused_before_they_are_all_unpacked() {
    if !tool::is_there(&["prlimit", "--version"]) {
        return;
    }
    let (cluster, mut client) = small_node(&[]);
    let payload = compressed_string(30_000_000);
    let mut multi = redis::pipe();
    for n in 0..60 {
        multi.cmd("RESTORE").arg(n).arg(0).arg(&payload);
    }
    client.send_packed_command(&multi.atomic().get_packed_pipeline()).unwrap();
    let replies = Vec::from_iter((0..62).map(|_| client.recv_response().unwrap()));
    let exec = format!("{:?}", replies[61]);
    assert!(exec.contains("exceeds maximum allowed size"), "{exec}");
    assert_eq!(cluster.ask::<u64>(0, &["DBSIZE"]), 0);
}

#[test]
fn stored_idempotency_keys_alone_do_not_exhaust_max_memory() {
    let cluster = Cluster::with_flags(1, &["--max-memory", "1mb"]);
    for n in 0..2500 {
        let name = format!("{n:0250}");
        let headers = [("Idempotency-Key", name.as_str())];
        let answer = http::request(cluster.addr(0), "PUT /v1/kv/k", &headers, b"v").unwrap();
        assert_eq!(answer.status, 204, "request {n}: {}", answer.text());
    }
}

/// A cgroup below that of this process, whose processes the kernel kills above a memory limit.
struct Cgroup(PathBuf);

impl Cgroup {
    /// Returns `None` if this process may not create such a cgroup.
    fn with_limit(bytes: u64) -> Option<Self> {
        fs::read_to_string("/proc/self/cgroup").ok()?.lines().find_map(|line| {
            let (parent, limit) = match line.split_once(':')?.1.split_once(':')? {
                ("memory", path) => (format!("memory{path}"), "memory.limit_in_bytes"),
                ("", path) => (path.to_owned(), "memory.max"),
                _ => return None,
            };
            let parent = PathBuf::from(format!("/sys/fs/cgroup/{parent}"));
            let dir = parent.join(format!("quorate-test-{}", std::process::id()));
            parent.join(limit).exists().then(|| fs::create_dir(&dir).ok())??;
            let cgroup = Self(dir);
            fs::write(cgroup.0.join(limit), bytes.to_string()).ok().map(|()| cgroup)
        })
    }

    fn wrapper(&self) -> Vec<String> {
        let procs = self.0.join("cgroup.procs").display().to_string();
        ["sh", "-c", r#"echo $$ >"$0" && exec "$@""#, &procs].map(str::to_owned).into()
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        fs::remove_dir(&self.0).unwrap_or_else(|error| say(&format!("a cgroup remains: {error}")));
    }
}

#[test]
fn a_full_cache_restarts_in_a_container_of_256_mib() {
    let Some(cgroup) = Cgroup::with_limit(256 << 20) else {
        return say("SKIPPED the restart in 256 MiB: this user can't create a cgroup");
    };
    let mut cluster = Cluster::empty(ENGINES[0]);
    cluster.add_as(JoinMode::Bootstrap, |recipe| recipe.wrapper = cgroup.wrapper());
    cluster.tell(0, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let value = "v".repeat(2000);
    for (round, batches) in [1700, 600].into_iter().enumerate() {
        let mut client = connect(cluster.addr(0)).unwrap();
        client.set_read_timeout(Some(LONG)).unwrap();
        for batch in 0..batches {
            let sets = each(&format!("SET cache:{round}:{batch}:# {value}"), 100);
            assert_eq!(errors(&mut client, &sets), [""; 0]);
        }
        let keys: u64 = cluster.ask(0, &["DBSIZE"]);
        assert!((50_000..170_000).contains(&keys), "the cache is full with {keys} keys");
        cluster.restart_after_kill(0);
        cluster.wait_until_ready();
        assert!(cluster.ask::<u64>(0, &["DBSIZE"]) > 50_000);
    }
}
