//! Tests that leadership moves to a voter that reaches all members, and stays there.

use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_sim::world::KillMode;

use crate::failover::Client;
use crate::healing::in_zones;
use crate::sim::{Sim, ok};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_follower_serves_commands_again_although_its_link_to_the_leader_stays_broken() {
    for (seed, nodes) in [(1, 3), (2, 3), (3, 5), (4, 5)] {
        let mut sim = Sim::new(seed, nodes);
        let leader = sim.leader().unwrap();
        let follower = leader % 3 + 1;
        sim.world.wire().cut(sim.host(leader), sim.host(follower));
        if seed % 2 == 0 {
            sim.world.wire().cut(sim.host(follower), sim.host(leader));
        }
        sim.run_for(20 * SECOND);
        let term = sim.status(leader).term;
        for _ in 0..10 {
            for node in [leader, follower] {
                assert_eq!(sim.ask(node, &["SET", "key", "value"]).0, ok(), "seed {seed}");
            }
            sim.run_for(10 * SECOND);
        }
        assert_eq!(sim.status(follower).term, term, "seed {seed}");
    }
}

#[test]
fn a_crash_a_restart_or_a_broken_link_between_followers_causes_no_transfer() {
    let mut sim = Sim::new(1, 3);
    let leader = sim.leader().unwrap();
    let (term, one, two) = (sim.status(leader).term, leader % 3 + 1, (leader + 1) % 3 + 1);
    sim.stop(one, KillMode::Power);
    sim.run_for(60 * SECOND);
    sim.start(one);
    sim.run_for(60 * SECOND);
    sim.cut_both_ways(one, two);
    sim.run_for(60 * SECOND);
    assert_eq!((sim.leader(), sim.status(leader).term), (Some(leader), term));
}

#[test]
fn balancing_returns_no_shard_to_a_node_with_a_broken_link() {
    let mut sim = in_zones(1, 0, |spec| spec.shards = 3, |_, _| ());
    sim.until_shards_follow();
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "notify-keyspace-events", "E$"]).0, ok());
    let subscribers =
        [1, 2, 3].map(|node| Client::of(&mut sim, node, &[&["SUBSCRIBE", "__keyevent@0__:set"]]));
    sim.run_for(60 * SECOND);
    let terms = |sim: &mut Sim| {
        let terms = [1, 2, 3].map(|shard| {
            sim.group = ShardId(shard);
            sim.status(3).term
        });
        sim.group = ShardId::ROOT;
        terms
    };
    sim.cut_both_ways(1, 2);
    let mut keys = Vec::new();
    let mut write = |sim: &mut Sim, node, seconds| {
        for _ in 0..seconds {
            let key = format!("key{}", keys.len());
            assert_eq!(sim.ask(node, &["SET", &key, "value"]).0, ok());
            keys.push(key);
            sim.run_for(SECOND);
        }
    };
    write(&mut sim, 3, 30);
    let before = terms(&mut sim);
    write(&mut sim, 1, 120);
    write(&mut sim, 2, 120);
    assert_eq!(terms(&mut sim), before);
    keys.sort();
    for subscriber in subscribers {
        let mut heard = subscriber.messages();
        heard.sort();
        assert_eq!((&heard, subscriber.is_closed.get()), (&keys, false));
    }
}
