//! Tests sharded clusters in which a node has outdated information because one of its Raft groups
//! is partitioned, and in which nodes join while other nodes are down.

use std::task::{Context, Waker};
use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_api::{AdminRequest, Api as _};
use quorate_sim::cluster::OPERATOR_PORT;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::healing::{in_zones, join, members, order};
use crate::sim::{Sim, ok};

const SHARD: ShardId = ShardId::FIRST;

/// Creates three nodes with one shard, and a host for a fourth. n1 leads both Raft groups.
fn with_a_shard() -> Sim {
    let mut sim = in_zones(1, 1, |spec| spec.shards = 1, |_, _| ());
    for group in [SHARD, ShardId::ROOT] {
        sim.group = group;
        assert_eq!(sim.leader(), Some(1));
    }
    sim
}

fn cut_off(sim: &Sim, group: ShardId, number: u64) {
    for other in sim.cluster.hosts() {
        sim.world.wire().cut_for(Some(group.0), sim.host(number), other);
        sim.world.wire().cut_for(Some(group.0), other, sim.host(number));
    }
}

/// Runs the simulation for `seconds`, and runs the shard checks meanwhile.
pub(crate) fn watch_for(sim: &mut Sim, seconds: u64) {
    for _ in 0..10 * seconds {
        sim.run_for(Duration::from_millis(100));
        sim.cluster.watch().look();
    }
}

/// Returns the properties that are or have been violated.
pub(crate) fn broken(sim: &Sim) -> Vec<&'static str> {
    let all = [sim.cluster.watch().violations(), sim.cluster.watch().differences()].concat();
    all.iter().map(|violation| violation.property).collect()
}

/// Removes n3 while it is one of the shard's two voters. n2 leads the root group, and its replica
/// of the shard does not know that n3 votes.
fn remove_through_a_stale_shard() -> Sim {
    let mut sim = with_a_shard();
    for words in ["DEMOTE n2", "DEMOTE n3"] {
        assert_eq!(order(&mut sim, words), ok());
    }
    sim.until_shards_follow();
    watch_for(&mut sim, 1);
    cut_off(&sim, SHARD, 2);
    watch_for(&mut sim, 3);
    for words in ["PROMOTE n2", "PROMOTE n3", "TRANSFER n2"] {
        assert_eq!(order(&mut sim, words), ok());
        watch_for(&mut sim, 1);
    }
    sim.group = SHARD;
    let voters = sim.status(1).members.into_iter().filter(|it| it.voter).map(|it| it.id);
    assert_eq!(Vec::from_iter(voters), ["n1", "n3"]);
    sim.group = ShardId::ROOT;
    sim.say_at(&format!("n2:{OPERATOR_PORT}"), &["LEAVE", "n3"]);
    // Check every millisecond, because the shard would apply a removal from the root group that
    // fast.
    for _ in 0..3000 {
        sim.run_for(Duration::from_millis(1));
        sim.cluster.watch().look();
    }
    sim.world.wire().heal_all();
    watch_for(&mut sim, 7);
    sim
}

#[test]
fn no_node_is_removed_based_on_the_state_of_a_partitioned_replica() {
    let mut sim = remove_through_a_stale_shard();
    sim.until_shards_follow();
    assert_eq!(sim.status(1).members.len(), 2, "it is removed when the shard can do without it");
    assert_eq!(sim.ask(2, &["SET", "k", "v"]).0, ok());
}

/// Adds n4 while n1, which leads the shard, is cut off from the root group.
fn join_beside_a_stale_root() -> Sim {
    let mut sim = with_a_shard();
    assert_eq!(order(&mut sim, "TRANSFER n2"), ok());
    watch_for(&mut sim, 1);
    cut_off(&sim, ShardId::ROOT, 1);
    join(&mut sim, 4);
    sim.group = SHARD;
    sim.until("it is in the shard", |sim| sim.status(1).members.len() == 4);
    sim.cluster.watch().look();
    watch_for(&mut sim, 3);
    sim.world.wire().heal_all();
    watch_for(&mut sim, 5);
    sim
}

#[test]
fn a_shard_leader_with_an_outdated_node_list_does_not_remove_a_new_node() {
    join_beside_a_stale_root().until_shards_follow();
}

#[test]
fn a_new_machine_does_not_wait_for_a_dead_one_before_it_joins_a_shard() {
    let mut sim = with_a_shard();
    sim.stop(1, KillMode::Power);
    join(&mut sim, 4);
    let has_four = |sim: &Sim| members(sim).len() == 4;
    sim.until("it is in the root", has_four);
    watch_for(&mut sim, 2);
    sim.group = SHARD;
    assert!(has_four(&sim), "{:?}", members(&sim));
}

/// Changes a user through a node that dies before the shard has the change. No other node knows
/// that the change is pending.
fn change_a_user_and_die() -> Sim {
    let mut sim = with_a_shard();
    cut_off(&sim, SHARD, 3);
    let reply = sim.ask(3, &["ACL", "SETUSER", "new", "on"]).0;
    assert!(matches!(&reply, Frame::Error(text) if text.contains("shard 1")), "{reply:?}");
    sim.stop(3, KillMode::Power);
    watch_for(&mut sim, 1);
    sim
}

#[test]
fn an_acl_change_reaches_a_shard_although_the_node_that_began_it_has_died() {
    assert_eq!(broken(&change_a_user_and_die()), [""; 0]);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_that_remove_nodes_on_stale_state_or_skip_acl_copies_are_found() {
    use quorate_consensus::planted::{PlantedBug, plant};

    for (bug, play, property) in [
        (
            PlantedBug::RemovalOnStaleShard,
            remove_through_a_stale_shard as fn() -> Sim,
            "removed last",
        ),
        (PlantedBug::RemovalOnStaleRoot, join_beside_a_stale_root, "stale root"),
        (PlantedBug::LeaderCopiesNothing, change_a_user_and_die, "copies"),
    ] {
        plant(Some(bug));
        let found = broken(&play());
        plant(None);
        assert!(found.contains(&property), "{bug:?}: only {found:?}");
    }
}

#[test]
fn a_node_that_has_just_transferred_leadership_gets_none_back_for_a_while() {
    let mut sim = in_zones(1, 1, |spec| spec.shards = 3, |_, _| ());
    let leaders = |sim: &mut Sim, seconds| {
        watch_for(sim, seconds);
        [1, 2, 3].map(|shard| {
            sim.group = ShardId(shard);
            sim.leader().unwrap()
        })
    };
    let [first, _, last] = leaders(&mut sim, 10);
    // A node also transfers leadership when it shuts down.
    let to = Some(format!("n{first}"));
    let mut asked = sim.node(last).administer(AdminRequest::Transfer { to });
    assert!(asked.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    assert!(!leaders(&mut sim, 2).contains(&last));
    assert!(leaders(&mut sim, 3).contains(&last));
}

/// Writes to all three shards through the node `number` for at least `seconds`. Returns each
/// shard's leader and term afterwards.
fn write_through(sim: &mut Sim, number: u64, seconds: u64) -> [(u64, u64); 3] {
    let keys = Vec::from_iter((0..60).map(|key| format!("key:{key}")));
    let commands = Vec::from_iter(keys.iter().map(|key| ["SET", key.as_str(), "v"]));
    let commands = Vec::from_iter(commands.iter().map(<[&str; 3]>::as_slice));
    for _ in 0..2 * seconds {
        for (reply, _) in sim.ask_all(number, &commands) {
            assert_eq!(reply, ok());
        }
        sim.run_for(Duration::from_millis(500));
    }
    sim.world.forget_steps();
    let leaders = [1, 2, 3].map(|shard| {
        sim.group = ShardId(shard);
        let leader = sim.leader().unwrap();
        (leader, sim.status(leader).term)
    });
    sim.group = ShardId::ROOT;
    leaders
}

#[test]
fn shard_leaders_move_to_the_node_with_the_clients_and_spread_out_when_idle() {
    let mut sim = in_zones(1, 0, |spec| spec.shards = 3, |_, _| ());
    assert_eq!(order(&mut sim, "TRANSFER n3"), ok());
    let before = write_through(&mut sim, 2, 2);
    let expected = before.map(|(leader, term)| (2, term + u64::from(leader != 2)));
    assert_eq!(write_through(&mut sim, 2, 14), expected);
    assert_eq!(write_through(&mut sim, 2, 24), expected, "balancing undoes nothing");
    assert_eq!(sim.leader(), Some(3), "the operator has chosen the root group's leader");
    sim.until_shards_follow();
}

#[test]
fn shard_leaders_move_to_the_preferred_zone_rather_than_to_the_node_with_clients() {
    let mut sim = in_zones(1, 0, |spec| spec.shards = 3, |_, _| ());
    write_through(&mut sim, 2, 8);
    let zone = sim.status(1).members.into_iter().find(|node| node.id == "n3").unwrap().zone;
    assert_eq!(order(&mut sim, &format!("POLICY lead-in {zone}")), ok());
    let moved = write_through(&mut sim, 2, 8);
    assert_eq!(moved.map(|(leader, _)| leader), [3; 3]);
    assert_eq!(write_through(&mut sim, 2, 5), moved);
}

#[test]
fn with_direct_routing_shard_leaders_do_not_move_to_the_node_with_the_clients() {
    let adjust = |_: &_, config: &mut quorate_node::Config| {
        config.cluster_mode = true;
        config.cluster_direct_routing = true;
    };
    let mut sim = in_zones(1, 0, |spec| spec.shards = 3, adjust);
    let before = write_through(&mut sim, 2, 2);
    assert_eq!(write_through(&mut sim, 2, 14), before);
}
