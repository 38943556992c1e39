//! Tests that a node without a replica of a shard serves that shard's requests and events through
//! connections to other nodes.

use std::time::Duration;

use quorate_api::shards::{ShardId, Slots, Split};
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::failover::Client;
use crate::healing::{in_zones, join, members};
use crate::sim::{Sim, ok};
use crate::splits::change_layout;
use crate::subscribers::{heard, subscribe, write};

const SECOND: Duration = Duration::from_secs(1);
const FAR: ShardId = ShardId(2);
/// A key in the shard of which n4 has no replica.
pub(crate) const KEY: &str = "k0";

/// Four machines with one shard.
fn four_machines() -> Sim {
    let mut sim = in_zones(1, 1, |spec| spec.shards = 1, |_, _| ());
    join(&mut sim, 4);
    sim.until("it has joined", |sim| members(sim).iter().filter(|it| it.voter).count() == 4);
    sim.until_shards_follow();
    sim
}

/// Plans a second shard, of which n4 gets no replica.
fn plan(sim: &mut Sim) {
    let names = |count| Vec::from_iter((1..=count).map(|it| format!("n{it}")));
    let slots = Slots::all().filter(|slot| slot >= 8192);
    let split =
        Split { parent: ShardId::FIRST, child: FAR, slots, machines: names(3), ..Split::default() };
    change_layout(sim, |it| (it.split, it.placement) = (Some(split.clone()), vec![names(4)]));
}

fn has_two_shards(sim: &Sim) -> bool {
    let has_far = |host| sim.cluster.watch().members().iter().any(|it| (it.0, it.1) == (host, FAR));
    assert!(!has_far(sim.host(4)));
    sim.node(4).layout().is_some_and(|layout| layout.map.count() == 2)
}

pub(crate) fn with_a_far_shard() -> Sim {
    let mut sim = four_machines();
    plan(&mut sim);
    sim.until("the split has ended", has_two_shards);
    sim
}

/// Returns the node to which n4 forwards its commands for the remote shard.
pub(crate) fn far_end(sim: &mut Sim) -> u64 {
    sim.group = FAR;
    let before = [1, 2, 3].map(|number| sim.status(number).reads);
    assert_eq!(sim.ask_all(4, &[&["GET", KEY][..]; 50]).len(), 50);
    let found = (1..).zip(before).find(|(number, reads)| sim.status(*number).reads >= reads + 50);
    sim.group = ShardId::ROOT;
    found.unwrap().0
}

#[test]
fn subscribers_on_different_nodes_get_each_keyspace_event_once_during_a_split() {
    let (mut sim, mut keys) = (four_machines(), Vec::new());
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "notify-keyspace-events", "E$"]).0, ok());
    let asked = [3, 4].map(|number| subscribe(&mut sim, number, "__keyevent@0__:set"));
    write(&mut sim, &mut keys, 5);
    plan(&mut sim);
    while !has_two_shards(&sim) {
        let key = format!("key{}", keys.len());
        assert_eq!(sim.ask(1, &["SET", &key, "v"]).0, ok());
        keys.push(key);
    }
    write(&mut sim, &mut keys, 20);
    sim.until("all events have arrived", |_| asked.iter().all(|it| heard(it).len() >= keys.len()));
    keys.sort();
    for mut heard in asked.iter().map(heard) {
        heard.sort();
        assert_eq!(heard, keys);
    }
}

#[test]
fn a_node_forwards_commands_and_scripts_to_a_shard_that_it_does_not_host() {
    let (mut sim, value) = (with_a_far_shard(), "\0".repeat(1_199_999) + "v");
    let asked = [1, 4].map(|number| subscribe(&mut sim, number, "news"));
    sim.run_for(SECOND / 10);
    let script = "return redis.call('PUBLISH', 'news', 'hello')";
    let answers = sim.ask_all(
        4,
        &[
            &["SETRANGE", KEY, "1199999", "v"],
            &["WAIT", "3", "300"],
            &["GET", KEY],
            &["EVAL", script, "1", KEY],
            &["DBSIZE"],
        ],
    );
    let mut replies = Vec::from_iter(answers.into_iter().map(|(reply, _)| reply));
    let read = replies.remove(2);
    // The far shard has two replicas, and the other groups three.
    assert_eq!(replies, [1_200_000, 2, 2, 1].map(Frame::Int));
    assert!(read == Frame::Bulk(value));
    sim.run_for(SECOND);
    assert_eq!(asked.each_ref().map(heard), [["hello"]; 2]);
    let refusal = sim.ask(4, &["SCRIPT", "KILL"]).0;
    assert!(matches!(&refusal, Frame::Error(text) if text.starts_with("NOTBUSY")), "{refusal:?}");
}

#[test]
fn subscribers_stay_connected_and_miss_no_acknowledged_message_if_a_link_breaks() {
    let mut sim = with_a_far_shard();
    let subscribers = [1, 4].map(|number| Client::of(&mut sim, number, &[&["SUBSCRIBE", "news"]]));
    let script = "return redis.call('PUBLISH', 'news', ARGV[1])";
    let publish = |sim: &mut Sim, text| sim.ask(4, &["EVAL", script, "1", KEY, text]).0;
    assert!(matches!(publish(&mut sim, "before"), Frame::Int(_)));
    let replica = far_end(&mut sim);
    sim.cut_both_ways(4, replica);
    let lost = publish(&mut sim, "unknown");
    assert!(matches!(&lost, Frame::Error(text) if text.starts_with("UNKNOWN")), "{lost:?}");
    sim.run_for(20 * SECOND);
    assert!(matches!(publish(&mut sim, "after"), Frame::Int(_)));
    sim.run_for(3 * SECOND);
    for subscriber in subscribers {
        assert_eq!(subscriber.messages(), ["before", "after"]);
        assert!(!subscriber.is_closed.get());
    }
}

#[test]
fn wait_counts_the_replicas_of_a_shard_on_other_nodes() {
    let mut sim = with_a_far_shard();
    assert_eq!(sim.ask(4, &["SET", KEY, "v"]).0, ok());
    sim.run_for(3 * SECOND);
    // Only the shard itself knows about its second replica.
    let counts = ["1", "2"].map(|replicas| sim.ask(4, &["WAIT", replicas, "0"]).0);
    assert_eq!(counts, [1, 2].map(Frame::Int));
}

#[test]
fn nothing_is_popped_for_the_client_of_a_machine_that_has_died_silently() {
    let mut sim = with_a_far_shard();
    let served = sim.begin(4, &[&["BLPOP", KEY, "0"]]);
    sim.run_for(5 * SECOND);
    assert_eq!(sim.ask(1, &["RPUSH", KEY, "first"]).0, Frame::Int(1));
    assert!(matches!(&sim.answers(served)[0].0, Frame::Array(parts) if parts.len() == 2));
    sim.begin(4, &[&["BLPOP", KEY, "0"]]);
    sim.run_for(SECOND);
    sim.stop(4, KillMode::Power);
    assert_eq!(sim.ask(1, &["RPUSH", KEY, "second"]).0, Frame::Int(1));
    sim.run_for(SECOND);
    assert_eq!(sim.ask(1, &["LLEN", KEY]).0, Frame::Int(1));
}

#[test]
fn a_write_succeeds_although_the_other_end_of_an_idle_link_has_died_silently() {
    let mut sim = with_a_far_shard();
    let victim = far_end(&mut sim);
    sim.run_for(2 * SECOND);
    sim.stop(victim, KillMode::Power);
    sim.run_for(3 * SECOND);
    assert_eq!(sim.ask(4, &["INCR", KEY]).0, Frame::Int(1));
}
