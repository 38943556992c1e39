//! Tests key expiry and leadership while libfaketime makes wall clocks drift or jump by hours.
//! Monotonic clocks are not affected.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::client::{command, connect};
use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, check_time, measured, until};
use crate::quorate::{done, json, run};
use crate::tool;
use crate::writer::WriteLoad;

/// The TTL in seconds of a key that must survive every clock jump.
const LONG_TTL_S: u64 = 3600;
/// The maximum clock skew among the members that elect a leader.
const BOUND_MS: u64 = 5_000;
/// How much faster or slower than real time the log's timestamps can advance.
const SLEW_PERCENT: u64 = 10;
const HOURS: i64 = 3_600_000;

/// One node's wall clock, which is set through a file that libfaketime reads on every clock access.
#[derive(Clone, Debug)]
pub(crate) struct WallClock {
    file: PathBuf,
    library: String,
}

/// Returns the path of the libfaketime library to preload, or skips the test if it is not
/// installed.
pub(crate) fn library() -> Option<String> {
    // `-m` selects the thread-safe library. The default library sometimes returns a wrong time if
    // two threads read the clock simultaneously.
    const ASK: &[&str] = &["faketime", "-m", "-f", "+0", "sh", "-c", "echo $LD_PRELOAD"];
    tool::is_there(ASK).then(|| tool::output_of(ASK, "", Duration::from_secs(5)).trim().to_owned())
}

impl WallClock {
    /// Creates a clock without an offset, controlled by a file in `dir`.
    pub(crate) fn new(dir: &Path, name: &str, library: &str) -> Self {
        let clock = Self { file: dir.join(format!("{name}.clock")), library: library.to_owned() };
        clock.set_ahead(0);
        clock
    }

    /// The environment variables that make a node use this clock.
    pub(crate) fn variables(&self) -> Vec<(String, String)> {
        let file = self.file.display().to_string();
        [
            ("LD_PRELOAD", self.library.as_str()),
            ("FAKETIME_TIMESTAMP_FILE", &file),
            ("FAKETIME_NO_CACHE", "1"),
            // Different versions of libfaketime use different names for this variable.
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ("DONT_FAKE_MONOTONIC", "1"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .to_vec()
    }

    /// Sets the clock `ms` ahead of the host's clock, or behind it if `ms` is negative.
    pub(crate) fn set_ahead(&self, ms: i64) {
        let sign = if ms < 0 { '-' } else { '+' };
        let (seconds, rest) = (ms.unsigned_abs() / 1000, ms.unsigned_abs() % 1000);
        let new = self.file.with_extension("new");
        fs::write(&new, format!("{sign}{seconds}.{rest:03}")).unwrap();
        fs::rename(&new, &self.file).unwrap();
    }
}

fn wall_ms() -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

/// A time on both the host's monotonic clock and its wall clock. The host's wall clock can jump
/// during a test, for example when a virtual machine resumes, which would distort measurements.
#[derive(Clone, Copy)]
struct ClockReading {
    monotonic: Instant,
    wall_ms: i64,
}

impl ClockReading {
    fn now() -> Self {
        Self { monotonic: Instant::now(), wall_ms: wall_ms() }
    }

    /// Returns the lower and upper bound of the elapsed time.
    fn elapsed_ms(self) -> (u64, u64) {
        let monotonic = u64::try_from(self.monotonic.elapsed().as_millis()).unwrap();
        let wall = u64::try_from(wall_ms() - self.wall_ms).unwrap_or(0);
        (monotonic.min(wall), monotonic.max(wall))
    }
}

/// How far a node's clock is ahead of the machine's.
fn ahead_ms(cluster: &Cluster, node: usize) -> i64 {
    let [seconds, micros]: [i64; 2] = cluster.ask::<Vec<i64>>(node, &["TIME"]).try_into().unwrap();
    seconds * 1000 + micros / 1000 - wall_ms()
}

/// A cluster of three, each with a clock of its own.
struct SkewedCluster {
    cluster: Cluster,
    clocks: Vec<WallClock>,
    /// The time at which the long-lived keys were set.
    set: ClockReading,
}

impl SkewedCluster {
    fn of_three(library: &str) -> Self {
        let mut cluster = Cluster::empty(&[]);
        let mut clocks = Vec::new();
        for node in 0..3 {
            let clock = WallClock::new(cluster.dir(), &format!("n{}", node + 1), library);
            let entrance = if node == 0 { JoinMode::Bootstrap } else { JoinMode::Join };
            cluster.add_as(entrance, |recipe| recipe.variables = clock.variables());
            clocks.push(clock);
        }
        cluster.wait_for_voters(3);
        cluster.tell(0, &["SET", "stays", "v", "EX", &LONG_TTL_S.to_string()]);
        cluster.tell(0, &["SET", "goes", "v", "PX", "200"]);
        let clocks = Self { cluster, clocks, set: ClockReading::now() };
        clocks.wait_until_gone("goes");
        clocks
    }

    #[track_caller]
    fn jump(&self, node: usize, ahead: i64) {
        self.clocks[node].set_ahead(ahead);
        // As a control, check that the node's clock has actually moved.
        let found = ahead_ms(&self.cluster, node);
        assert!((found - ahead).abs() < 2_000, "set {ahead} ms ahead, it is {found} ms");
    }

    #[track_caller]
    fn wait_until_gone(&self, key: &str) -> Duration {
        let asked = ClockReading::now();
        until("the key expires", LONG, || match self.cluster.ask::<i64>(0, &["EXISTS", key]) {
            0 => Ok(()),
            _ => Err("it exists".to_owned()),
        });
        Duration::from_millis(asked.elapsed_ms().0)
    }

    /// Asserts on every node that expired keys stay gone, and that long-lived keys keep their TTL.
    #[track_caller]
    fn check(&self) {
        for node in self.cluster.running() {
            let (_, passed) = self.set.elapsed_ms();
            let left: i64 = self.cluster.ask(node, &["PTTL", "stays"]);
            let most = LONG_TTL_S * 1000;
            let least = most - passed - passed * SLEW_PERCENT / 100 - BOUND_MS - 1_000;
            let left = u64::try_from(left).unwrap_or_else(|_| panic!("it has expired: {left}"));
            assert!((least..=most).contains(&left), "{left} ms are left, not {least} to {most}");
            assert_eq!(self.cluster.ask::<i64>(node, &["EXISTS", "goes"]), 0, "it came back");
        }
    }

    /// Asserts that a new key expires after its TTL, within the allowed clock skew.
    #[track_caller]
    fn check_new_key(&self, through: usize) {
        const TTL_MS: u64 = 1_500;
        self.cluster.tell(through, &["SET", "brief", "v", "PX", &TTL_MS.to_string()]);
        let took = self.wait_until_gone("brief");
        measured("a key with 1,500 ms was gone after", &took);
        // The limit allows for slewed timestamps, and for clock skew if the leader changes.
        let limit = Duration::from_millis(TTL_MS * 2 + BOUND_MS);
        check_time("the expiry of the key", took, limit);
    }
}

#[test]
fn a_wall_clock_that_jumps_by_hours_neither_expires_keys_nor_brings_them_back() {
    let Some(library) = library() else { return };
    let world = SkewedCluster::of_three(&library);
    let load = WriteLoad::judged(&world.cluster, 3);
    load.go_on(40);
    for ahead in [5 * HOURS, -5 * HOURS] {
        let leader = world.cluster.leader();
        let others = world.cluster.followers();
        let moved = Instant::now();
        world.jump(leader, ahead);
        world.check();
        until("a leader whose clock is wrong hands over", LONG, || {
            let leads = world.cluster.leader_among(&[0, 1, 2]);
            if leads == leader { Err(format!("n{} leads", leads + 1)) } else { Ok(()) }
        });
        measured(&format!("a leader {ahead} ms ahead had handed over after"), &moved.elapsed());
        world.check();
        world.check_new_key(leader);
        world.jump(leader, 0);
        // A follower's clock must have no effect.
        world.jump(others[0], -ahead);
        world.check_new_key(others[0]);
        load.go_on(40);
        world.check();
        world.jump(others[0], 0);
    }
    world.cluster.wait_until_ready();
    load.prove(&world.cluster);
    world.check();
}

#[test]
fn a_node_restarted_with_a_wrong_clock_does_not_lead_and_loses_nothing() {
    let Some(library) = library() else { return };
    let mut world = SkewedCluster::of_three(&library);
    let load = WriteLoad::judged(&world.cluster, 3);
    for ahead in [24 * HOURS, -24 * HOURS] {
        let leader = world.cluster.leader();
        load.go_on(40);
        world.cluster.kill(&[leader]);
        world.clocks[leader].set_ahead(ahead);
        world.cluster.restart(leader);
        world.cluster.wait_until_ready();
        assert!((ahead_ms(&world.cluster, leader) - ahead).abs() < 2_000);
        assert_ne!(world.cluster.leader(), leader);
        world.check();
        world.check_new_key(leader);
        world.jump(leader, 0);
        world.cluster.wait_until_ready();
    }
    load.prove(&world.cluster);
    world.check();
}

#[test]
fn clocks_that_drift_apart_change_no_time_to_live() {
    let Some(library) = library() else { return };
    let world = SkewedCluster::of_three(&library);
    let load = WriteLoad::judged(&world.cluster, 3);
    let started = Instant::now();
    let (leader, follower) = (world.cluster.leader(), world.cluster.followers()[0]);
    // One clock runs at 1.5 times normal speed and another at half speed, until they are 3 seconds
    // apart.
    let mut drift = 0;
    while drift < 1_500 {
        drift = (i64::try_from(started.elapsed().as_millis()).unwrap() / 2).min(1_500);
        world.clocks[leader].set_ahead(drift);
        world.clocks[follower].set_ahead(-drift);
        std::thread::sleep(Duration::from_millis(20));
    }
    // Retry, because a delayed reply makes the clock appear less far ahead.
    until("it has drifted", LONG, || match ahead_ms(&world.cluster, leader) {
        1_001.. => Ok(()),
        ahead => Err(format!("{ahead} ms")),
    });
    load.go_on(40);
    world.check();
    world.check_new_key(follower);
    load.prove(&world.cluster);
    world.check();
}

#[test]
fn set_exat_uses_the_new_time_immediately_after_all_clocks_are_set_back() {
    let Some(library) = library() else { return };
    let world = SkewedCluster::of_three(&library);
    let mut client = connect(world.cluster.addr(world.cluster.leader())).unwrap();
    let deadline = ((wall_ms() - 2 * HOURS) / 1000 + 1800).to_string();
    world.clocks.iter().for_each(|clock| clock.set_ahead(-2 * HOURS));
    command(&["SET", "session", "alice", "EXAT", &deadline]).exec(&mut client).unwrap();
    assert!((1700..=1800).contains(&world.cluster.ask::<i64>(0, &["TTL", "session"])));
    world.check();
}

/// This simulates a paused virtual machine, whose monotonic clock stops and whose wall clock then
/// jumps forward.
#[test]
fn a_node_whose_clock_was_set_far_ahead_reports_it_and_keeps_earlier_ttls() {
    let Some(library) = library() else { return };
    let mut cluster = Cluster::empty(&[]);
    let clock = WallClock::new(cluster.dir(), "n1", &library);
    let node = cluster.add_as(JoinMode::Bootstrap, |recipe| recipe.variables = clock.variables());
    cluster.wait_for_voters(1);
    cluster.tell(node, &["SET", "session", "alice", "EX", &LONG_TTL_S.to_string()]);
    clock.set_ahead(8 * HOURS);
    let addr = cluster.addr(node).to_owned();
    for said in [done(&["status", "--addr", &addr]), run(&["doctor", "--addr", &addr]).out] {
        assert!(said.contains("behind the wall clock of n1"), "{said}");
    }
    let deadline = ((wall_ms() + 8 * HOURS) / 1000 + 1800).to_string();
    cluster.tell(node, &["SET", "new", "bob", "EXAT", &deadline]);
    cluster.restart_after_kill(node);
    cluster.wait_until_ready();
    assert!(cluster.ask::<i64>(node, &["TTL", "session"]) > 3400, "the step may be a mistake");
    assert!((1600..=1800).contains(&cluster.ask::<i64>(node, &["TTL", "new"])));
    clock.set_ahead(0);
    assert!(!done(&["status", "--addr", &addr]).contains("behind the wall clock"));
    assert!(cluster.ask::<i64>(node, &["TTL", "session"]) > 3400);
}

#[test]
fn an_import_counts_keys_as_expired_by_the_wall_clock() {
    let Some(library) = library() else { return };
    let mut cluster = Cluster::empty(&[]);
    let clock = WallClock::new(cluster.dir(), "n1", &library);
    let node = cluster.add_as(JoinMode::Bootstrap, |recipe| recipe.variables = clock.variables());
    cluster.wait_for_voters(1);
    cluster.tell(node, &["SET", "hour", "old", "EX", "3600"]);
    cluster.tell(node, &["SET", "day", "old", "EX", "86400"]);
    // A large key is built under a temporary name, which has a short deadline.
    crate::import::backups::add(&cluster, "RPUSH large", 5000, |number| number.to_string());
    let dir = cluster.dir().display().to_string();
    let backup = format!("{dir}/backup");
    done(&["backup", "create", &backup, "--addr", cluster.addr(node)]);
    clock.set_ahead(8 * HOURS);
    cluster.restart_after_kill(node);
    cluster.wait_until_ready();
    cluster.tell(node, &["FLUSHALL"]);
    clock.set_ahead(0);

    let addr = cluster.addr(node);
    let report = json(&["import", &backup, "--merge", "--addr", addr, "--spool-dir", &dir]);
    assert!(report["restored"] == 3 && report["expired"] == 0, "{report}");
    assert!((3400..=3600).contains(&cluster.ask::<i64>(node, &["TTL", "hour"])));
    assert_eq!(cluster.ask::<i64>(node, &["LLEN", "large"]), 5000);
}
