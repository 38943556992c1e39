//! Tests how nodes handle a full disk. A node runs on its own file system, which the test fills
//! completely and later frees.
//!
//! The tests require mount namespaces (`unshare --map-root-user --mount`), so no mount is left
//! behind however a test ends.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::client::{NodeClient, Outcome, connect};
use crate::cluster::{Cluster, ENGINES, JoinMode, SHARDS};
use crate::patience::{LONG, check_time, measured, say, until};
use crate::sessions::Sessions;
use crate::{alarms, http, tool};

/// Two segments of the log, and space for two more and a snapshot.
const DISK_BYTES: u64 = 320 << 20;
/// The number of keys that are overwritten repeatedly, so that the state stays small.
const KEYS: usize = 4;
const VALUE_BYTES: usize = 4 << 20;
/// The size of a volume that the log alone would fill if it ignored the free space.
const SMALL_DISK_BYTES: u64 = 160 << 20;
/// The additional space that the manual requires for four shards.
const SHARDS_DISK_BYTES: u64 = 4 * (32 << 20);
/// The number of 1 MB keys that are overwritten repeatedly. They fill a quarter of the small
/// volume.
const SMALL_KEYS: usize = 40;
/// The time limit for a rejection. A node waits 3 s before it rejects a request, and the rest is a
/// margin for a busy machine.
const REFUSAL_MAX: Duration = Duration::from_secs(6);

pub(crate) fn can_mount() -> bool {
    let probe = "mount -t tmpfs -o size=4096 quorate-test /tmp";
    tool::is_there(&["unshare", "--map-root-user", "--mount", "sh", "-c", probe])
}

/// Fills all free disk space until it is dropped, including space that the disk engine frees by
/// removing files.
struct DiskFiller {
    path: PathBuf,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl DiskFiller {
    fn at(path: PathBuf) -> Self {
        let mut file = File::create(&path).unwrap();
        take_all(&mut file);
        let stop = Arc::<AtomicBool>::default();
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                take_all(&mut file);
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        Self { path, stop, thread: Some(thread) }
    }
}

impl Drop for DiskFiller {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().map(JoinHandle::join);
        drop(std::fs::remove_file(&self.path));
    }
}

fn take_all(file: &mut File) {
    let mut piece = vec![0_u8; 1 << 20];
    while !piece.is_empty() {
        if file.write_all(&piece).is_err() {
            piece.truncate(piece.len() / 2);
        }
    }
}

fn is_read_only(cluster: &Cluster, node: usize) -> bool {
    cluster.status(node).is_ok_and(|status| !status.text("/read_only").is_empty())
}

fn brief(outcome: &impl std::fmt::Debug) -> String {
    format!("{outcome:?}").chars().take(300).collect()
}

fn applied(cluster: &Cluster, node: usize) -> u64 {
    cluster.status(node).map_or(0, |status| status.number("/applied"))
}

/// Starts `nodes` voters with `flags`. The first node is the leader and has a small disk.
fn cluster_with_a_small_disk(nodes: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::empty(flags);
    cluster.add_on_disk(JoinMode::Bootstrap, DISK_BYTES);
    for _ in 1..nodes {
        cluster.add(JoinMode::Join);
    }
    cluster.wait_for_voters(nodes);
    assert_eq!(cluster.leader(), 0);
    cluster.tell(0, &["SET", "before", "it was full"]);
    cluster
}

/// Writes to the node `through` until `enough` returns true. Returns the outcomes of the failed
/// writes.
fn write_until(
    cluster: &Cluster,
    through: usize,
    value_bytes: usize,
    mut enough: impl FnMut(&[Outcome<String>]) -> bool,
) -> Vec<Outcome<String>> {
    let mut link = NodeClient::new(cluster.addr(through));
    let mut failed = Vec::new();
    // The number of writes that fit depends on concurrent log truncation, and on who claims freed
    // space first.
    let deadline = Instant::now() + LONG;
    let mut step = 0;
    while Instant::now() < deadline {
        let letter = char::from(b'a' + u8::try_from(step % 26).unwrap());
        let value = letter.to_string().repeat(value_bytes);
        match link.call::<String>(&["SET", &format!("large{}", step % KEYS), &value]) {
            Outcome::Done(_) => {}
            other => failed.push(other),
        }
        if enough(&failed) {
            return failed;
        }
        step += 1;
    }
    panic!("{step} writes of {value_bytes} bytes were not enough: {failed:?}");
}

fn free(cluster: &Cluster, filler: DiskFiller) -> Instant {
    drop(filler);
    let freed = Instant::now();
    until("the node notices the free space", LONG, || {
        if is_read_only(cluster, 0) { Err("it is still read-only".to_owned()) } else { Ok(()) }
    });
    freed
}

/// Fills the leader's disk, and writes to the leader until it rejects even small writes.
fn fill_the_leader(cluster: &Cluster) -> DiskFiller {
    let filler = DiskFiller::at(cluster.on_disk(0, "filler"));
    let mut failed = Vec::new();
    // Smaller values may still fit after large values are rejected.
    for value_bytes in [VALUE_BYTES, VALUE_BYTES / 8, VALUE_BYTES / 64, VALUE_BYTES / 512] {
        let more = write_until(cluster, 0, value_bytes, |failed| failed.len() > 2);
        say(&format!("with {value_bytes} bytes: {}", brief(&more)));
        failed.extend(more);
    }
    assert!(is_read_only(cluster, 0));
    for outcome in &failed {
        assert!(matches!(outcome, Outcome::NotApplied(why) if why.contains("full")), "{outcome:?}");
    }
    filler
}

/// See [`alarms::shows`]. Log truncation frees space, so keep writing to the node `through` to
/// refill it.
#[track_caller]
fn shows_as_full(cluster: &Cluster, words: &str, through: usize) -> Vec<String> {
    let value = "v".repeat(VALUE_BYTES / 4);
    alarms::shows(cluster, "disk-full", words, || {
        drop(cluster.try_once(through, &["SET", "large0", &value]));
    })
}

#[test]
fn a_leader_with_free_space_reports_that_a_majority_has_full_disks() {
    if !can_mount() {
        return;
    }
    let mut cluster = Cluster::empty(&[]);
    cluster.add(JoinMode::Bootstrap);
    let small = [(); 2].map(|()| cluster.add_on_disk(JoinMode::Join, DISK_BYTES));
    cluster.wait_for_voters(3);
    let fillers = small.map(|node| DiskFiller::at(cluster.on_disk(node, "filler")));
    write_until(&cluster, 0, VALUE_BYTES, |failed| !failed.is_empty());
    let words = "writes are refused if they add data: the disk of n2, n3 is full";
    assert_eq!(shows_as_full(&cluster, words, 0), ["cluster"; 3]);
    drop(fillers);
    alarms::has_ended(&cluster, "disk-full");
    cluster.tell(0, &["SET", "after", "space again"]);
}

#[test]
fn a_leader_without_disk_space_refuses_writes_serves_reads_and_resumes_automatically() {
    if can_mount() {
        ENGINES.iter().for_each(|flags| refuses_serves_and_resumes(flags));
    }
}

fn refuses_serves_and_resumes(flags: &[&str]) {
    let cluster = cluster_with_a_small_disk(1, flags);
    let sessions = Sessions::on(&cluster);
    let filler = fill_the_leader(&cluster);
    let (outcome, took) = cluster.try_once(0, &["SET", "small", "v"]);
    assert!(matches!(outcome, Outcome::Done(_) | Outcome::NotApplied(_)), "{outcome:?}");
    check_time("refusing a write", took, REFUSAL_MAX);
    assert_eq!(cluster.ask::<String>(0, &["GET", "before"]), "it was full");
    let ready = http::get(cluster.addr(0), "/readyz?verbose").unwrap();
    assert!(ready.status == 200 && ready.text().contains("full"), "{}", ready.text());

    shows_as_full(&cluster, "writes are refused if they add data: the disk of n1 is full", 0);

    let freed = free(&cluster, filler);
    cluster.tell(0, &["SET", "after", "space again"]);
    measured("after space was freed writes went on in", &freed.elapsed());
    alarms::has_ended(&cluster, "disk-full");
    assert_eq!(cluster.ask::<String>(0, &["GET", "after"]), "space again");
    sessions.prove(&cluster);
}

#[test]
fn a_leader_without_disk_space_hands_over_to_a_member_that_has_some() {
    if can_mount() {
        ENGINES.iter().for_each(|flags| hands_over(flags));
    }
}

fn hands_over(flags: &[&str]) {
    let cluster = cluster_with_a_small_disk(3, flags);
    let sessions = Sessions::on(&cluster);
    let filler = fill_the_leader(&cluster);
    let value = "v".repeat(VALUE_BYTES / 64);
    until("another one leads", LONG, || {
        // Log truncation frees space for a few more writes, and the node stays leader while it
        // accepts them.
        let (outcome, _) = cluster.try_once(0, &["SET", "more", &value]);
        if cluster.leader() == 0 { Err(brief(&outcome)) } else { Ok(()) }
    });
    for node in [1, 2] {
        cluster.tell(node, &["SET", &format!("meanwhile{node}"), "others have space"]);
        assert_eq!(cluster.ask::<String>(node, &["GET", "before"]), "it was full");
    }
    refuses_what_it_can_not_see_through(&cluster, 0);

    let freed = free(&cluster, filler);
    for node in 0..3 {
        cluster.tell(node, &["SET", &format!("after{node}"), "space again"]);
    }
    measured("after space was freed it took writes again in", &freed.elapsed());
    for node in 0..3 {
        assert_eq!(cluster.ask::<String>(node, &["GET", "meanwhile1"]), "others have space");
        assert_eq!(cluster.ask::<String>(node, &["GET", "after2"]), "space again");
    }
    cluster.wait_until_equal();
    sessions.prove(&cluster);
}

/// The client renews its lease through another endpoint, which must happen before the lease
/// expires.
#[test]
fn a_follower_without_disk_space_renews_leases_and_rejects_other_etcd_writes_at_once() {
    if !can_mount() {
        return;
    }
    let mut cluster = Cluster::empty(&[]);
    cluster.add(JoinMode::Bootstrap);
    cluster.add(JoinMode::Join);
    let follower = cluster.add_on_disk(JoinMode::Join, DISK_BYTES);
    cluster.wait_for_voters(3);
    let post = |node, path: &str, body: &str| {
        http::request(cluster.addr(node), &format!("POST {path}"), &[], body.as_bytes()).unwrap()
    };
    assert_eq!(post(0, "/v3/lease/grant", r#"{"ID": 7, "TTL": 600}"#).status, 200);
    let _filler = DiskFiller::at(cluster.on_disk(follower, "filler"));
    let value = "v".repeat(VALUE_BYTES);
    until("the follower rejects a write", LONG, || {
        cluster.tell(0, &["SET", "large", &value]);
        if http::get(cluster.addr(follower), "/readyz").unwrap().status == 200 {
            return Err("the follower still has space".to_owned());
        }
        let started = Instant::now();
        let response = post(follower, "/v3/lease/revoke", r#"{"ID": 8}"#).text();
        if !response.contains("the disk of this node is full") {
            return Err(response);
        }
        check_time("rejecting a write", started.elapsed(), Duration::from_secs(2));
        assert!(response.contains("etcdserver: server stopped"), "{response}");
        Ok(())
    });
    let response = post(follower, "/v3/lease/keepalive", r#"{"ID": 7}"#).text();
    assert!(response.contains(r#""TTL":"600""#), "{response}");
}

/// Asserts that a follower with a full disk rejects writes immediately, and does not forward writes
/// whose outcome it could not observe.
#[track_caller]
fn refuses_what_it_can_not_see_through(cluster: &Cluster, node: usize) {
    // Log truncation frees space for a few more writes, which the node accepts.
    let (value, mut step) = ("v".repeat(VALUE_BYTES / 64), 0);
    until("it refuses writes", LONG, || {
        step += 1;
        let key = format!("refused{step}");
        let (outcome, took) = cluster.try_once(node, &["SET", &key, &value]);
        if let Outcome::Done(_) = outcome {
            return Err("it took one".to_owned());
        }
        assert!(
            matches!(&outcome, Outcome::NotApplied(why) if why.contains("full")),
            "{outcome:?}"
        );
        check_time("refusing a write", took, Duration::from_secs(2));
        assert_eq!(cluster.ask::<i64>(cluster.leader(), &["EXISTS", &key]), 0);
        let ready = http::get(cluster.addr(node), "/readyz").unwrap();
        let is_told = ready.status == 503 && ready.text().contains("full");
        if is_told { Ok(()) } else { Err(ready.text()) }
    });
    let stale = http::get(cluster.addr(node), "/v1/kv/before?consistency=stale").unwrap();
    assert_eq!(stale.text(), "it was full");
}

/// Asserts that a lagging follower still serves all forms of reads, in order and without returning
/// stale data.
#[track_caller]
fn passes_to_the_leader_what_it_can_not_know(cluster: &Cluster, node: usize) {
    let mut connection = connect(cluster.addr(node)).unwrap();
    let mut pipeline = redis::pipe();
    for step in 0..20 {
        pipeline.cmd("GET").arg(format!("k{step}"));
    }
    pipeline.cmd("MGET").arg("k0").arg("missing").cmd("GET").arg(format!("large{}", KEYS - 1));
    let asked = Instant::now();
    let values: Vec<redis::Value> = pipeline.query(&mut connection).unwrap();
    let took = asked.elapsed();
    measured("22 reads of what it has missed went through the full node in", &took);
    check_time("reading through the full node", took, REFUSAL_MAX);
    let v = redis::Value::BulkString(b"v".to_vec());
    assert!(values[..20].iter().all(|value| *value == v), "{values:?}");
    assert_eq!(values[20], redis::Value::Array(vec![v, redis::Value::Nil]));
    let large: Vec<u8> = redis::from_redis_value(values[21].clone()).unwrap();
    assert_eq!(large.len(), VALUE_BYTES);
    let (first, second): (String, i64) =
        redis::pipe().atomic().get("k19").cmd("EXISTS").arg("k19").query(&mut connection).unwrap();
    assert_eq!((first.as_str(), second), ("v", 1));
    // This connection has already seen writes that the follower has not applied.
    let stale: redis::RedisResult<Option<String>> = redis::pipe()
        .cmd("READONLY")
        .ignore()
        .get("k19")
        .query(&mut connection)
        .map(|(value,): (Option<String>,)| value);
    assert_eq!(stale.unwrap().as_deref(), Some("v"));

    let leader = cluster.leader();
    let there = http::get(cluster.addr(leader), "/v1/kv/k19").unwrap();
    let here = http::get(cluster.addr(node), "/v1/kv/k19").unwrap();
    assert_eq!((here.status, here.text()), (200, there.text()));
    assert_eq!(here.header("etag"), there.header("etag"));
}

#[test]
fn a_follower_without_disk_space_blocks_no_writes_and_catches_up_later() {
    if can_mount() {
        ENGINES.iter().for_each(|flags| stops_nobody_and_catches_up(flags));
    }
}

fn stops_nobody_and_catches_up(flags: &[&str]) {
    let cluster = cluster_with_a_small_disk(3, flags);
    let sessions = Sessions::on(&cluster);
    let moved = http::request(cluster.addr(0), "POST /v1/cluster/transfer", &[], br#"{"to":"n2"}"#);
    assert_eq!(moved.unwrap().status, 204);
    assert_eq!(cluster.leader(), 1);
    let filler = DiskFiller::at(cluster.on_disk(0, "filler"));
    // The follower may also lag because it is slow, so check that it makes no progress despite
    // further writes.
    let (mut stands_at, mut writes) = (0, 0);
    let failed = write_until(&cluster, 1, VALUE_BYTES, |_| {
        let at = applied(&cluster, 0);
        writes = if at == stands_at { writes + 1 } else { 0 };
        stands_at = at;
        is_read_only(&cluster, 0) && writes > 4
    });
    assert!(failed.is_empty(), "the majority has space: {failed:?}");
    for step in 0..20 {
        let (outcome, _) = cluster.try_once(1, &["SET", &format!("k{step}"), "v"]);
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    assert_eq!(cluster.ask::<String>(2, &["GET", "k19"]), "v");
    refuses_what_it_can_not_see_through(&cluster, 0);
    let scopes = shows_as_full(&cluster, "writes through n1 are refused", 1);
    assert_eq!(scopes, ["this-node", "other-nodes", "other-nodes"]);
    passes_to_the_leader_what_it_can_not_know(&cluster, 0);

    let freed = free(&cluster, filler);
    assert_eq!(cluster.ask::<String>(0, &["GET", "k19"]), "v");
    cluster.wait_until_equal();
    measured("after space was freed the follower had caught up in", &freed.elapsed());
    sessions.prove(&cluster);
}

#[test]
fn a_disk_four_times_the_data_size_never_fills_and_deletions_free_a_full_disk() {
    if can_mount() {
        for flags in ENGINES {
            for nodes in [1, 3] {
                fills_and_recovers(nodes, flags);
            }
        }
    }
}

#[test]
fn one_shard_can_use_a_whole_small_volume_and_deletions_free_a_full_volume() {
    if can_mount() {
        ENGINES.iter().for_each(|flags| fills_and_recovers(1, &[*flags, SHARDS].concat()));
    }
}

#[test]
fn all_shards_keep_serving_while_the_disk_of_one_node_is_full() {
    if !can_mount() {
        return;
    }
    let cluster = cluster_with_a_small_disk(3, SHARDS);
    let filler = DiskFiller::at(cluster.on_disk(0, "filler"));
    write_until(&cluster, 1, VALUE_BYTES / 4, |_| {
        http::get(cluster.addr(0), "/readyz").is_ok_and(|ready| ready.text().contains("full"))
    });
    let keys = Vec::from_iter((0..16).map(|key| format!("large{key}")));
    keys.iter().for_each(|key| cluster.tell(1, &["SET", key, "meanwhile"]));
    drop(filler);
    cluster.wait_until_ready();
    cluster.wait_until_equal();
    assert!(keys.iter().all(|key| cluster.ask::<String>(0, &["GET", key]) == "meanwhile"));
}

/// The overwritten keys share one slot, while the keys that fill the volume span many slots.
fn fills_and_recovers(nodes: usize, flags: &[&str]) {
    let mut cluster = Cluster::empty(flags);
    let volume = SMALL_DISK_BYTES + if cluster.has_shards() { SHARDS_DISK_BYTES } else { 0 };
    cluster.add_on_disk(JoinMode::Bootstrap, volume);
    for _ in 1..nodes {
        cluster.add_on_disk(JoinMode::Join, volume);
    }
    cluster.wait_for_voters(nodes);
    let value = "v".repeat(1_000_000);
    let mut link = NodeClient::new(cluster.addr(0));
    for step in 0..5 * SMALL_KEYS {
        let outcome = link.call::<String>(&["SET", &format!("{{k}}{}", step % SMALL_KEYS), &value]);
        // A slow machine may reject a write as overloaded, but the disk must not be reported as
        // full.
        let is_full = matches!(&outcome, Outcome::NotApplied(why) if why.contains("full"));
        assert!(!is_full, "{nodes} nodes, {flags:?}, write {step}: {outcome:?}");
    }
    let refused = (0..volume >> 20).find_map(|step| {
        match link.call::<String>(&["SET", &format!("more{step}"), &value]) {
            Outcome::Done(_) => None,
            other => Some(other),
        }
    });
    say(&format!("{nodes} nodes, {flags:?}: {}", brief(&refused)));
    assert!(matches!(&refused, Some(Outcome::NotApplied(why)) if why.contains("full")));

    cluster.tell(0, &["FLUSHALL"]);
    let emptied = Instant::now();
    until("writes go on", LONG, || match cluster.try_once(0, &["SET", "after", &value]).0 {
        Outcome::Done(_) => Ok(()),
        other => Err(brief(&other)),
    });
    measured("after the data had gone writes went on in", &emptied.elapsed());
    // Let all members catch up first, because a lagging member would need space for a snapshot in
    // addition to its current data.
    cluster.wait_until_equal();
    for step in 0..SMALL_KEYS {
        cluster.tell(0, &["SET", &format!("k{step}"), &value]);
    }
    cluster.wait_until_equal();
}

#[test]
fn a_member_that_missed_deletions_has_space_to_install_the_smaller_snapshot() {
    if can_mount() {
        ENGINES.iter().for_each(|flags| takes_the_smaller_state(flags));
    }
}

fn takes_the_smaller_state(flags: &[&str]) {
    // With the disk engine, the volume holds the old state, the log and the new state, but no
    // further copy of that size.
    let (old_keys, new_keys) = if flags.contains(&"disk") { (66, 55) } else { (55, 8) };
    let mut cluster = Cluster::empty(flags);
    cluster.add(JoinMode::Bootstrap);
    cluster.add(JoinMode::Join);
    let small = cluster.add_on_disk(JoinMode::Join, SMALL_DISK_BYTES);
    cluster.wait_for_voters(3);
    let value = "v".repeat(1_000_000);
    let fill = |cluster: &Cluster, name: &str, keys: usize| {
        (0..keys).for_each(|key| cluster.tell(0, &["SET", &format!("{name}{key}"), &value]));
    };
    fill(&cluster, "old", old_keys);
    cluster.wait_until_equal();
    let have = cluster.status(small).unwrap().number("/log/last");
    cluster.pause(small);
    // Each of these two steps moves hundreds of megabytes.
    let patience = 4 * LONG;
    until("the log no longer reaches back to the member", patience, || {
        fill(&cluster, "more", 120);
        let first = cluster.status(0)?.number("/log/first");
        if first > have + 50 { Ok(()) } else { Err(format!("it begins at {first}")) }
    });
    cluster.resume(small);
    until("the member says that the snapshot does not fit", patience, || {
        let said = "does not fit on the disk together with this node's own state";
        if cluster.log_text(small).contains(said) { Ok(()) } else { Err("it did not".to_owned()) }
    });

    cluster.pause(small);
    cluster.tell(0, &["FLUSHALL"]);
    fill(&cluster, "new", new_keys);
    cluster.resume(small);
    cluster.wait_until_equal();
    assert_eq!(cluster.ask::<usize>(small, &["DBSIZE"]), new_keys);
}
