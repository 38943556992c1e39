//! Tests that the cluster maintains its voters without an operator while nodes fail and join one at
//! a time. New nodes often reuse a failed node's address, and sometimes its name.
//! `QUORATE_TEST_ALL=1` extends the test to two simulated days.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::status::{MemberStatus, Role};
use quorate_sim::client::operator::RemovalReason;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::resp::Frame;
use quorate_sim::world::{KillMode, Random, SimTime};

use super::{SHARDS, Verdict, check_seeds, ensure};
use crate::healing::{TICK, in_zones, members, order, slowly};
use crate::sim::{Sim, ok};

const HOSTS: u64 = 8;
/// The maximum time without a leader, which allows for several elections with split votes.
const LEADERLESS_MAX: Duration = Duration::from_secs(20);

struct Fixture {
    sim: Sim,
    random: Random,
    replace_after: Duration,
    /// The hosts whose nodes are running.
    running: Vec<u64>,
    /// The minimum expected number of voters. A voter whose name is reused has lost its data, and
    /// cannot vote until it has caught up.
    voters_min: usize,
    led_at: SimTime,
    leader: u64,
}

impl Fixture {
    fn new(seed: u64, shards: u16, replace_after: Duration) -> Self {
        let look = move |spec: &mut NodeSpec| {
            spec.shards = shards;
            if spec.number.is_multiple_of(2) {
                spec.name = format!("n{}", spec.number);
            }
        };
        let mut sim = in_zones(seed, HOSTS - 3, look, slowly);
        let seconds = replace_after.as_secs();
        let forget = if seed % 2 == 1 { format!("{}s", 4 * seconds) } else { "never".to_owned() };
        let policy = format!("POLICY replace-after {seconds}s forget-after {forget} lead-in z0");
        assert_eq!(order(&mut sim, &policy), ok());
        let (random, led_at) = (Random::new(seed, "machines"), sim.world.now());
        Self {
            sim,
            random,
            replace_after,
            running: vec![1, 2, 3],
            voters_min: 3,
            led_at,
            leader: 1,
        }
    }

    /// The members as the leader knows them. Asking all nodes each time would take most of the run.
    fn members(&mut self) -> Vec<MemberStatus> {
        let status = self.running.contains(&self.leader).then(|| self.sim.status(self.leader));
        if let Some(status) = status.filter(|status| status.role == Role::Leader) {
            return status.members;
        }
        self.leader = self.sim.leader().unwrap_or_default();
        members(&self.sim)
    }

    /// Runs for `time`, and checks the voters as often as the leader can change the membership.
    fn watch_for(&mut self, time: Duration) -> Verdict {
        let until = self.sim.world.now() + time;
        self.sim.world.forget_steps();
        while self.sim.world.now() < until {
            self.sim.run_for(TICK);
            let (members, now) = (self.members(), self.sim.world.now());
            if members.is_empty() {
                // A panic prints the simulation's trace, which an error would not.
                assert!(now - self.led_at < LEADERLESS_MAX, "no leader at {now:?}");
                continue;
            }
            self.led_at = now;
            // In a joint configuration, the old and the new voter both count.
            let voters = members.iter().filter(|it| it.voter).count();
            ensure((self.voters_min..=4).contains(&voters), || {
                format!("{voters} voters: {members:?}")
            })?;
        }
        Ok(())
    }

    fn die(&mut self) {
        let number = self.running.remove(self.random.index(self.running.len()));
        let host = self.sim.host(number);
        self.sim.stop(number, KillMode::Power);
        self.sim.cluster.removed(&mut self.sim.world, host, RemovalReason::ForGood);
    }

    fn join(&mut self) {
        let free = Vec::from_iter((1..=HOSTS).filter(|number| !self.running.contains(number)));
        let number = *self.random.pick(&free).unwrap();
        let (name, host) = (format!("n{number}"), self.sim.host(number));
        let mut known = self.sim.statuses().into_iter().flat_map(|status| status.members);
        if number.is_multiple_of(2) && known.any(|it| it.voter && it.id == name) {
            self.voters_min = 2;
        }
        self.sim.cluster.removed(&mut self.sim.world, host, RemovalReason::Replaced);
        self.running.push(number);
    }

    /// Waits until three running nodes are voters, and all others are spares.
    fn heal(&mut self) -> Verdict {
        for _ in 0..40 {
            self.watch_for(self.replace_after / 4)?;
            let members = members(&self.sim);
            let there = members.iter().filter(|it| it.alive && (it.voter || it.is_spare)).count();
            let voters = Vec::from_iter(members.iter().filter(|it| it.voter).map(|it| it.alive));
            let is_replacing = members.iter().any(|it| it.wish.replaces().is_some());
            if there == self.running.len() && voters == [true; 3] && !is_replacing {
                self.voters_min = 3;
                self.sim.until_shards_follow();
                return Ok(());
            }
        }
        Err(format!("not healed: {:?} run, {:?}", self.running, self.sim.statuses()[0].members))
    }

    fn replace_one(&mut self) -> Verdict {
        let pause = self.random.duration(Duration::ZERO..2 * self.replace_after);
        if self.random.one_in(2) {
            self.join();
            self.watch_for(pause)?;
            self.die();
        } else {
            self.die();
            self.watch_for(pause)?;
            self.join();
        }
        self.heal()
    }

    /// Checks that the member policy takes at most a few more steps, and then changes nothing.
    fn rest(&mut self) -> Verdict {
        let places = |sim: &Sim| {
            let votes = BTreeMap::from_iter(members(sim).into_iter().map(|it| (it.id, it.voter)));
            (sim.statuses()[0].term, sim.statuses()[0].commit, votes)
        };
        for _ in 0..4 {
            let before = places(&self.sim);
            self.sim.world.forget_steps();
            self.sim.run_for(Duration::from_mins(11));
            if places(&self.sim) == before {
                return Ok(());
            }
        }
        Err(format!("no rest: {:?}", places(&self.sim)))
    }
}

/// Replaces nodes for `time`, and checks that all acknowledged keys still exist.
fn play(
    seed: u64,
    shards: u16,
    replace_after: Duration,
    time: Duration,
) -> Result<Fixture, String> {
    let mut fleet = Fixture::new(seed, shards, replace_after);
    if seed % 4 < 2 {
        fleet.join();
        fleet.heal()?;
    }
    let (until, mut written) = (fleet.sim.world.now() + time, Vec::new());
    while fleet.sim.world.now() < until {
        fleet.replace_one()?;
        let key = format!("k{}", written.len());
        if fleet.sim.ask(fleet.running[0], &["SET", &key, "v"]).0 == ok() {
            written.push(key);
        }
    }
    let words = Vec::from_iter(["EXISTS"].into_iter().chain(written.iter().map(String::as_str)));
    let found = fleet.sim.ask(fleet.running[0], &words).0;
    eprintln!("{} machines were replaced", written.len());
    let all = Frame::Int(written.len().try_into().unwrap());
    ensure(written.len() > 5 && found == all, || format!("{found:?} of {all:?} keys"))?;
    Ok(fleet)
}

fn play_briefly(seed: u64) -> Result<Fixture, String> {
    play(seed, 0, Duration::from_secs(20), Duration::from_mins(8))
}

#[test]
fn the_cluster_keeps_its_voters_and_stabilizes_as_nodes_die_and_join() {
    if std::env::var_os("QUORATE_TEST_ALL").is_some() {
        let for_days =
            |seed| play(seed, 0, Duration::from_mins(5), Duration::from_hours(48))?.rest();
        return check_seeds(1, for_days);
    }
    check_seeds(2, |seed| play_briefly(seed)?.rest());
}

#[test]
fn with_shards_machines_die_and_join_and_every_shard_keeps_the_voters_of_the_root() {
    let (replace_after, time) = (Duration::from_secs(20), Duration::from_mins(8));
    check_seeds(1, |seed| play(seed, SHARDS, replace_after, time).map(drop));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_voter_replacement_that_takes_two_membership_changes_is_found() {
    use quorate_consensus::planted::PlantedBug;

    assert!(super::finds(PlantedBug::SwapInTwoSteps, 2..4, |seed| play_briefly(seed).map(drop)));
}
