//! Tests that subscribers in a sharded cluster receive keyspace events from replicas on other
//! nodes. It also tests the idle traffic and failure detection of non-voting nodes.

use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::healing::{in_zones, join, members};
use crate::sim::{PendingReplies, Sim, ok};

const SECOND: Duration = Duration::from_secs(1);

/// Creates three voters with one shard and keyspace events, and hosts for `more` nodes.
fn with_events(more: u64) -> Sim {
    let mut sim = in_zones(1, more, |spec| spec.shards = 1, |_, _| ());
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "notify-keyspace-events", "E$"]).0, ok());
    sim
}

pub(crate) fn subscribe(sim: &mut Sim, number: u64, channel: &str) -> PendingReplies {
    let asked = sim.begin(number, &[&["SUBSCRIBE", channel]]);
    while !asked.is_answered() {
        sim.run_for(Duration::from_micros(200));
    }
    asked
}

/// The payloads of the messages so far.
pub(crate) fn heard(asked: &PendingReplies) -> Vec<String> {
    let payload = |frame| match frame {
        Frame::Array(mut parts) => parts.pop(),
        _ => None,
    };
    let text = |part| if let Frame::Bulk(text) = part { Some(text) } else { None };
    asked.so_far().into_iter().filter_map(payload).filter_map(text).collect()
}

/// Sets `count` new keys through n1, ten in a second, and adds them to `keys`.
pub(crate) fn write(sim: &mut Sim, keys: &mut Vec<String>, count: usize) {
    for _ in 0..count {
        let key = format!("key{}", keys.len());
        assert_eq!(sim.ask(1, &["SET", &key, "v"]).0, ok());
        keys.push(key);
        sim.run_for(SECOND / 10);
    }
}

fn cut_member(sim: &Sim, number: u64) {
    for other in sim.cluster.hosts() {
        sim.world.wire().cut_for(Some(ShardId::FIRST.0), sim.host(number), other);
        sim.world.wire().cut_for(Some(ShardId::FIRST.0), other, sim.host(number));
    }
}

#[test]
fn a_subscriber_gets_each_event_once_while_its_local_replica_is_cut_off_and_returns() {
    let (mut sim, mut keys) = (with_events(0), Vec::new());
    write(&mut sim, &mut keys, 3);
    let asked = subscribe(&mut sim, 3, "__keyevent@0__:set");
    write(&mut sim, &mut keys, 10);
    assert_eq!(heard(&asked), keys[3..]);
    cut_member(&sim, 3);
    write(&mut sim, &mut keys, 50);
    assert_eq!(heard(&asked), keys[3..], "from another machine");
    sim.world.wire().heal_all();
    write(&mut sim, &mut keys, 60);
    // Cut only the root group's links, on which another node would send the events.
    for other in [1, 2] {
        sim.world.wire().cut_for(Some(0), sim.host(other), sim.host(3));
    }
    write(&mut sim, &mut keys, 5);
    assert_eq!(heard(&asked), keys[3..], "from its own member");
}

#[test]
fn a_member_that_catches_up_replays_no_events_to_a_new_subscriber() {
    let (mut sim, mut keys) = (with_events(0), Vec::new());
    cut_member(&sim, 3);
    write(&mut sim, &mut keys, 40);
    let asked = subscribe(&mut sim, 3, "__keyevent@0__:set");
    sim.world.wire().heal_all();
    write(&mut sim, &mut keys, 50);
    assert_eq!(heard(&asked), keys[40..]);
}

/// Creates three voters and `learners` learners, with one shard.
fn with_learners(learners: u64) -> Sim {
    let mut sim = in_zones(
        1,
        learners,
        |spec| spec.shards = 1,
        |spec, config| config.learner |= spec.number > 3,
    );
    (4..4 + learners).for_each(|number| join(&mut sim, number));
    sim.until("all have joined", |sim| members(sim).len() as u64 == 3 + learners);
    sim.until_shards_follow();
    sim.run_for(5 * SECOND);
    sim
}

#[test]
fn an_idle_learners_network_traffic_does_not_grow_with_the_number_of_learners() {
    let [few, many] = [2, 6].map(|learners| {
        let mut sim = with_learners(learners);
        let before = sim.world.wire().writes_of(sim.host(4));
        sim.run_for(14 * SECOND);
        sim.world.wire().writes_of(sim.host(4)) - before
    });
    // Between two learners, a health report often replaces a keepalive or shares its socket write.
    assert!(many <= few + few / 5, "{few} writes with 2 learners, {many} with 6");
}

#[test]
fn a_learner_soon_detects_that_another_learner_has_lost_power_or_returned() {
    let mut sim = with_learners(6);
    let is_alive = |sim: &Sim| sim.status(4).members.iter().any(|it| it.id == "n5" && it.alive);
    sim.stop(5, KillMode::Power);
    sim.run_for(6 * SECOND);
    assert!(!is_alive(&sim));
    sim.start(5);
    sim.until("it is back", is_alive);
    sim.run_for(10 * SECOND);
    // This restart is too short for the leader to notice.
    sim.stop(5, KillMode::Power);
    sim.start(5);
    sim.run_for(3 * SECOND);
    for (from, to) in [(4, 5), (5, 4)] {
        let asked = subscribe(&mut sim, to, "news");
        sim.ask(from, &["PUBLISH", "news", "hello"]);
        sim.run_for(SECOND / 10);
        assert_eq!(heard(&asked), ["hello"]);
    }
}
