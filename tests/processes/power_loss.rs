//! Tests that acknowledged writes survive when one node or all nodes lose power at random times
//! under load. Each node has its own real file system, which discards unsynced data at the failure.
//!
//! The tests require root, loop devices, `mkfs.ext4` and `xfs_io`, and the negative control
//! requires `eatmydata`. If any is unavailable, the tests are skipped with a message, even in CI,
//! because a container may legitimately lack them.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::client::NodeClient;
use crate::cluster::{Cluster, JoinMode, SHARDS};
use crate::image::DiskImages;
use crate::patience::{measured, say};
use crate::seed::Random;
use crate::writer::WriteLoad;

const NODES: usize = 3;
const EVERYBODY: [usize; NODES] = [0, 1, 2];
const CLIENTS: usize = 4;
/// In each round, one node loses power and then all nodes do.
const ROUNDS: usize = 6;
/// No new round starts after this time.
const TIME_MAX: Duration = Duration::from_secs(30);
/// The minimum number of acknowledged writes between two power failures.
const WRITES_MIN: usize = 20;
/// Each round adds a random number of writes below this limit.
const EXTRA_WRITES_MAX: usize = 300;
/// Large enough for the log to roll to another segment every few rounds.
const HEAVY_BYTES: usize = 4 << 20;
/// A threshold small enough for snapshots to be in progress when the power fails.
const SMALL_SNAPSHOTS: &[&str] = &["--snapshot-log-size", "64kb"];

/// Field order matters: the nodes must stop before their disks are unmounted.
struct Fixture {
    cluster: Cluster,
    images: DiskImages,
    random: Random,
}

impl Fixture {
    /// Starts three voters with alternating engines, each on its own disk and under the command
    /// prefix `wrapper`. `journalled` of the disks use full data journalling.
    #[track_caller]
    fn started_by(wrapper: &[&str], journalled: usize, flags: &[&str]) -> Option<Self> {
        let images = DiskImages::mounted(NODES, journalled, wrapper)?;
        let mut cluster = Cluster::empty(flags);
        say(&format!("again: {}", cluster.again()));
        let mut random = Random::new(cluster.seed());
        let odd = random.below(2);
        for node in 0..NODES {
            let mut words = images.within();
            words.extend(wrapper.iter().map(|&word| word.to_owned()));
            let entrance = if node == 0 { JoinMode::Bootstrap } else { JoinMode::Join };
            cluster.add_as(entrance, |recipe| {
                if !recipe.flags.iter().any(|flag| flag == "--engine") {
                    let engine = ["memory", "disk"][(node + odd) % 2];
                    recipe.flags.extend(["--engine", engine].map(str::to_owned));
                }
                recipe.data_dir = images.data_dir(node);
                recipe.wrapper = words;
            });
        }
        cluster.wait_for_voters(NODES);
        Some(Self { cluster, images, random })
    }

    fn go_on_until_a_random_moment(&mut self, load: &WriteLoad) {
        load.go_on(WRITES_MIN + self.random.below(EXTRA_WRITES_MAX));
    }

    /// Stops the disks before killing the processes, so that nothing a node writes in between is
    /// persisted.
    #[track_caller]
    fn cut_power(&mut self, nodes: &[usize]) {
        self.images.cut_power(nodes);
        self.cluster.kill(nodes);
    }

    #[track_caller]
    fn restore_power(&mut self, nodes: &[usize]) {
        for &node in nodes {
            self.images.restore_power(node);
            self.cluster.restart(node);
        }
    }

    /// Cuts the power of `nodes` at a random moment under load, and then restores it.
    #[track_caller]
    fn lose_power(&mut self, nodes: &[usize], load: &WriteLoad) {
        let leader = self.cluster.leader();
        self.cluster.tell(leader, &["SET", "heavy", &"heavy".repeat(HEAVY_BYTES / 5)]);
        self.go_on_until_a_random_moment(load);
        let under_way = self.write_something_heavy();
        self.cut_power(nodes);
        self.restore_power(nodes);
        under_way.join().unwrap();
    }

    /// Starts writing a large value in the background, and ignores the outcome.
    fn write_something_heavy(&mut self) -> JoinHandle<()> {
        let addr = self.cluster.addr(self.random.below(NODES)).to_owned();
        let value = "heavy".repeat(HEAVY_BYTES / 5);
        std::thread::spawn(move || {
            drop(NodeClient::new(&addr).call::<String>(&["SET", "heavy", &value]));
        })
    }
}

#[test]
fn every_acknowledged_write_survives_power_loss_of_one_node_and_of_all_at_once() {
    survives(SMALL_SNAPSHOTS, ROUNDS);
}

#[test]
fn every_acknowledged_write_survives_power_loss_in_all_shards() {
    let rounds = if std::env::var_os("QUORATE_TEST_ALL").is_some() { ROUNDS } else { 1 };
    survives(&[SMALL_SNAPSHOTS, SHARDS].concat(), rounds);
}

#[track_caller]
fn survives(flags: &[&str], rounds_max: usize) {
    // One disk uses data journalling, so it also loses unsynced direct writes that the other disks
    // keep.
    let Some(mut world) = Fixture::started_by(&[], 1, flags) else { return };
    let started = Instant::now();
    // The simulator's clients mix slots and expect a single order across all keys, so they cannot
    // run with shards.
    let start = if world.cluster.has_shards() { WriteLoad::start } else { WriteLoad::judged };
    let load = start(&world.cluster, CLIENTS);
    let mut rounds = 0;
    while rounds < rounds_max && started.elapsed() < TIME_MAX {
        let victim = world.random.below(NODES);
        world.lose_power(&[victim], &load);
        // In half of the rounds, the next failure hits a node that is still recovering.
        if world.random.below(2) == 0 {
            world.cluster.wait_until_ready();
        }
        world.lose_power(&EVERYBODY, &load);
        let restored = Instant::now();
        measured("after all lost power, writes went on in", &load.resumed_after(restored));
        world.cluster.wait_until_ready();
        rounds += 1;
    }
    load.go_on(WRITES_MIN);
    say(&format!("power was lost {rounds} times by one, {rounds} by all"));
    load.prove(&world.cluster);
    measured("all of this took", &started.elapsed());
}

/// This negative control proves that a simulated power failure discards unsynced data. It uses full
/// data journalling, because direct writes would otherwise reach the device immediately.
#[test]
fn nodes_whose_fsync_lies_lose_acknowledged_writes_when_all_lose_power_at_once() {
    let Some(mut world) = Fixture::started_by(&["eatmydata"], NODES, &[]) else { return };
    // Persist the cluster membership, so that only later writes can be lost.
    EVERYBODY.iter().for_each(|&node| world.images.sync(node));
    let load = WriteLoad::start(&world.cluster, CLIENTS);
    world.go_on_until_a_random_moment(&load);
    world.cut_power(&EVERYBODY);
    // Stop the clients, which would otherwise notice the lost writes and panic.
    let ledger = load.stop();
    world.restore_power(&EVERYBODY);
    world.cluster.wait_until_ready();
    let missing = ledger.missing(&world.cluster, 0);
    say(&format!("fsync lied, {missing} acknowledged writes are missing: {}", ledger.summary()));
    assert!(missing > 0, "power was lost, and nothing with it: the test proves nothing");
}
