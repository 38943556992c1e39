//! Tests that a subscriber receives every acknowledged message, or is disconnected.

use std::time::Duration;

use quorate_sim::cluster::OPERATOR_PORT;
use quorate_sim::resp::Frame;
use quorate_sim::world::{KillMode, Pause};

use crate::failover::Client;
use crate::healing::join;
use crate::sim::{Sim, is_not_applied, ok};

const SECOND: Duration = Duration::from_secs(1);
const NEWS: &[&[&str]] = &[&["SUBSCRIBE", "news"]];

/// Starts three nodes, and returns their numbers with the leader first.
fn cluster(seed: u64) -> (Sim, [u64; 3]) {
    let sim = Sim::new(seed, 3);
    let leader = sim.leader().unwrap();
    (sim, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

/// Publishes ten messages per second through node `number`, and adds them to `sent`.
fn publish(sim: &mut Sim, number: u64, seconds: usize, sent: &mut Vec<String>) {
    for _ in 0..10 * seconds {
        let text = format!("m{}", sent.len());
        let reply = sim.ask(number, &["PUBLISH", "news", &text]).0;
        assert!(matches!(reply, Frame::Int(_)), "{reply:?}");
        sent.push(text);
        sim.run_for(SECOND / 10);
    }
}

#[track_caller]
fn assert_has_all(sim: &mut Sim, subscriber: &Client, sent: &[String]) {
    let has_ended = || subscriber.messages().len() >= sent.len() || subscriber.is_closed.get();
    sim.until("the last message has arrived", |_| has_ended());
    assert_eq!((&*subscriber.messages(), subscriber.is_closed.get()), (sent, false));
}

#[test]
fn a_pause_of_ten_seconds_costs_no_message_and_no_connection() {
    for (seed, how) in [(1, Pause::Process), (2, Pause::Machine), (3, Pause::Sleep)] {
        let (mut sim, [leader, paused, other]) = cluster(seed);
        let subscribers = [paused, other].map(|number| Client::of(&mut sim, number, NEWS));
        let mut sent = Vec::new();
        publish(&mut sim, leader, 1, &mut sent);
        sim.world.pause(sim.host(paused), 10 * SECOND, how);
        publish(&mut sim, leader, 12, &mut sent);
        sim.run_for(20 * SECOND);
        subscribers.iter().for_each(|subscriber| assert_has_all(&mut sim, subscriber, &sent));
    }
}

#[test]
fn messages_take_a_detour_while_one_link_is_broken() {
    for seed in 1..=4 {
        let (mut sim, [_, sender, receiver]) = cluster(seed);
        let (subscriber, mut sent) = (Client::of(&mut sim, receiver, NEWS), Vec::new());
        publish(&mut sim, sender, 1, &mut sent);
        sim.world.wire().cut(sim.host(sender), sim.host(receiver));
        if seed % 2 == 0 {
            sim.world.wire().cut(sim.host(receiver), sim.host(sender));
        }
        publish(&mut sim, sender, 40, &mut sent);
        assert_has_all(&mut sim, &subscriber, &sent);
        sim.world.wire().heal_all();
        publish(&mut sim, sender, 3, &mut sent);
        assert_has_all(&mut sim, &subscriber, &sent);
    }
}

#[test]
fn a_broken_link_to_the_leader_costs_no_message_and_no_connection() {
    for seed in 1..=4 {
        let (mut sim, nodes @ [leader, follower, _]) = cluster(seed);
        assert_eq!(sim.ask(leader, &["CONFIG", "SET", "notify-keyspace-events", "E$"]).0, ok());
        let subscribers = nodes.map(|number| Client::of(&mut sim, number, NEWS));
        let events = Client::of(&mut sim, follower, &[&["SUBSCRIBE", "__keyevent@0__:set"]]);
        let publisher = Client::of(&mut sim, follower, &[&["PUBLISH", "other", "text"]]);
        let mut sent = Vec::new();
        sim.world.wire().cut(sim.host(leader), sim.host(follower));
        if seed % 2 == 0 {
            sim.world.wire().cut(sim.host(follower), sim.host(leader));
        }
        assert_eq!(sim.ask(leader, &["SET", "key", "value"]).0, ok());
        for sender in nodes {
            publish(&mut sim, sender, 8, &mut sent);
            sim.run_for(3 * SECOND);
        }
        sim.run_for(120 * SECOND);
        subscribers.iter().for_each(|subscriber| assert_has_all(&mut sim, subscriber, &sent));
        assert_has_all(&mut sim, &events, &["key".to_owned()]);
        sim.world.wire().heal_all();
        publish(&mut sim, follower, 5, &mut sent);
        subscribers.iter().for_each(|subscriber| assert_has_all(&mut sim, subscriber, &sent));
        assert_has_all(&mut sim, &events, &["key".to_owned()]);
        assert!(!publisher.is_closed.get());
    }
}

#[test]
fn a_node_disconnects_its_subscribers_after_a_minute_without_the_leader() {
    let mut sim = Sim::new(1, 5);
    let leader = sim.leader().unwrap();
    let [follower, one, two, three] = [0, 1, 2, 3].map(|step| (leader + step) % 5 + 1);
    let subscriber = Client::of(&mut sim, follower, NEWS);
    // No voter reaches all members, so the leader stays.
    for (from, to) in [(leader, follower), (one, two), (two, three)] {
        sim.cut_both_ways(from, to);
    }
    sim.run_for(59 * SECOND);
    assert!(sim.status(follower).is_cut_off && !subscriber.is_closed.get());
    sim.run_for(5 * SECOND);
    assert!(subscriber.is_closed.get());
}

#[test]
fn a_graceful_restart_of_the_publishing_node_disconnects_no_other_subscriber() {
    let (mut sim, [_, sender, receiver]) = cluster(1);
    let (subscriber, mut sent) = (Client::of(&mut sim, receiver, NEWS), Vec::new());
    publish(&mut sim, sender, 1, &mut sent);
    let host = sim.host(sender);
    sim.cluster.watch().terminate(host);
    sim.until("the node has stopped", |sim| !sim.world.is_up(host));
    sim.run_for(20 * SECOND);
    sim.start(sender);
    sim.run_for(2 * SECOND);
    publish(&mut sim, sender, 1, &mut sent);
    assert_has_all(&mut sim, &subscriber, &sent);
}

#[test]
fn a_removed_node_delivers_every_message_that_it_acknowledges_and_disconnects_nobody() {
    for (seed, removes_leader) in [(1, false), (2, true), (3, false), (4, true)] {
        let (mut sim, [leader, follower, receiver]) = cluster(seed);
        let removed = if removes_leader { leader } else { follower };
        let (subscriber, mut sent) = (Client::of(&mut sim, receiver, NEWS), Vec::new());
        publish(&mut sim, removed, 1, &mut sent);
        // These clients' commands cannot finish on the removed node.
        Client::of(&mut sim, removed, &[&["BLPOP", "queue", "0"]]);
        sim.write_on(removed, "key");
        sim.say_at(&format!("n{leader}:{OPERATOR_PORT}"), &["LEAVE", &format!("n{removed}")]);
        let addr = sim.cluster.addresses()[usize::try_from(removed - 1).unwrap()].clone();
        for _ in 0..200 {
            let text = format!("m{}", sent.len());
            let replies = sim.begin_anywhere(&addr, &[&["PUBLISH", "news", &text]]);
            sim.run_for(SECOND / 50);
            sent.extend(matches!(replies.so_far()[..], [Frame::Int(_)]).then_some(text));
        }
        sim.run_for(20 * SECOND);
        assert_eq!(sim.status(receiver).members.len(), 2);
        assert_has_all(&mut sim, &subscriber, &sent);
    }
}

#[test]
fn a_node_that_joins_with_a_waiting_publisher_disconnects_nobody() {
    for seed in 1..=4 {
        let mut sim = Sim::with_spares(seed, 3, 1);
        let subscribers = [1, 2, 3].map(|number| Client::of(&mut sim, number, NEWS));
        join(&mut sim, 4);
        let (addr, mut replies) = (sim.cluster.addresses()[3].clone(), Vec::new());
        for number in 0..300 {
            replies.push(sim.begin_anywhere(&addr, &[&["PUBLISH", "news", &number.to_string()]]));
            sim.run_for(SECOND / 200);
        }
        sim.run_for(20 * SECOND);
        let count = replies.iter().filter(|it| matches!(it.so_far()[..], [Frame::Int(_)])).count();
        assert!(count > 100, "{count}");
        for subscriber in subscribers {
            assert_eq!((subscriber.messages().len(), subscriber.is_closed.get()), (count, false));
        }
    }
}

#[test]
fn a_node_without_contact_to_its_cluster_acknowledges_no_message() {
    for restarts in [false, true] {
        let (mut sim, [leader, alone, receiver]) = cluster(1);
        [leader, receiver].into_iter().for_each(|other| sim.cut_both_ways(alone, other));
        if restarts {
            sim.stop(alone, KillMode::Process);
            sim.start(alone);
        }
        sim.run_for(if restarts { SECOND / 5 } else { 3 * SECOND });
        let plain = sim.ask(alone, &["PUBLISH", "news", "lost"]).0;
        let queued = sim.ask_all(alone, &[&["MULTI"], &["PUBLISH", "news", "lost"], &["EXEC"]]);
        assert!(is_not_applied(&plain) && is_not_applied(&queued[2].0), "{plain:?} {queued:?}");
        sim.run_for(20 * SECOND);
        let (subscriber, mut sent) = (Client::of(&mut sim, receiver, NEWS), Vec::new());
        sim.world.wire().heal_all();
        sim.until("the node has a leader", |sim| !sim.status(alone).is_cut_off);
        publish(&mut sim, alone, 1, &mut sent);
        // The crash may have lost messages, which the receiver learns only now.
        if restarts {
            sim.until("the subscriber is disconnected", |_| subscriber.is_closed.get());
        } else {
            assert_has_all(&mut sim, &subscriber, &sent);
        }
    }
}

#[test]
fn a_subscriber_is_disconnected_if_a_node_dies_with_an_unsent_message() {
    for restarts in [false, true] {
        let (mut sim, [leader, sender, receiver]) = cluster(1);
        let subscriber = Client::of(&mut sim, receiver, NEWS);
        let sentinel = Client::of(&mut sim, receiver, &[&["SUBSCRIBE", "+switch-master"]]);
        [leader, receiver].into_iter().for_each(|other| sim.cut_both_ways(sender, other));
        assert_eq!(sim.ask(sender, &["PUBLISH", "news", "lost"]).0, Frame::Int(1));
        sim.stop(sender, KillMode::Power);
        sim.world.wire().heal_all();
        if restarts {
            sim.start(sender);
        }
        sim.run_for(if restarts { 8 * SECOND } else { 16 * SECOND });
        assert_eq!((subscriber.is_closed.get(), sentinel.is_closed.get()), (true, false));
        let (subscriber, mut sent) = (Client::of(&mut sim, receiver, NEWS), Vec::new());
        publish(&mut sim, leader, 20, &mut sent);
        assert_has_all(&mut sim, &subscriber, &sent);
    }
}

#[test]
fn a_subscriber_whose_paused_node_missed_messages_is_disconnected_and_sees_no_gap() {
    let (mut sim, [leader, paused, _]) = cluster(1);
    let (subscriber, mut sent) = (Client::of(&mut sim, paused, NEWS), Vec::new());
    sim.world.pause(sim.host(paused), 50 * SECOND, Pause::Machine);
    publish(&mut sim, leader, 55, &mut sent);
    assert!(subscriber.is_closed.get() && sent.starts_with(&subscriber.messages()));
}

#[test]
fn a_node_that_is_paused_before_its_first_contact_with_a_publisher_hides_no_gap() {
    let (mut sim, [leader, restarted, sender]) = cluster(1);
    sim.stop(restarted, KillMode::Process);
    [leader, sender].into_iter().for_each(|other| sim.cut_both_ways(restarted, other));
    sim.start(restarted);
    let (subscriber, mut sent) = (Client::subscribed(&mut sim, restarted, NEWS), Vec::new());
    sim.world.pause(sim.host(restarted), 5 * SECOND, Pause::Machine);
    publish(&mut sim, sender, 2, &mut sent);
    sim.world.wire().heal_all();
    sim.run_for(8 * SECOND);
    assert!(subscriber.is_closed.get() || subscriber.messages() == sent);
}

#[test]
fn a_restarted_node_replays_no_message_from_before_its_start() {
    let (mut sim, [leader, restarted, _]) = cluster(1);
    sim.stop(restarted, KillMode::Process);
    publish(&mut sim, leader, 3, &mut Vec::new());
    sim.start(restarted);
    sim.run_for(Duration::from_millis(20));
    let (subscriber, mut sent) = (Client::subscribed(&mut sim, restarted, NEWS), Vec::new());
    publish(&mut sim, leader, 3, &mut sent);
    assert_has_all(&mut sim, &subscriber, &sent);
}

/// Makes a follower with subscribers catch up from a snapshot, in which `notify-keyspace-events`
/// has `final_setting`.
fn skip_keyspace_events(final_setting: &str) {
    let small_log = |_: &_, config: &mut quorate_node::Config| {
        (config.snapshot_log_bytes, config.entries_kept) = (4096, 8);
    };
    let mut sim = Sim::with(1, 3, |_| (), small_log, |_| ());
    let leader = sim.leader().unwrap();
    let behind = leader % 3 + 1;
    assert_eq!(sim.ask(leader, &["CONFIG", "SET", "notify-keyspace-events", "E$"]).0, ok());
    let events = Client::of(&mut sim, behind, &[&["SUBSCRIBE", "__keyevent@0__:set"]]);
    let news = Client::of(&mut sim, behind, NEWS);
    sim.world.pause(sim.host(behind), 12 * SECOND, Pause::Machine);
    for key in 0..550 {
        if key == 275 {
            let change = ["CONFIG", "SET", "notify-keyspace-events", final_setting];
            assert_eq!(sim.ask(leader, &change).0, ok());
        }
        assert_eq!(sim.ask(leader, &["SET", &key.to_string(), &"v".repeat(2000)]).0, ok());
        sim.run_for(SECOND / 50);
    }
    sim.run_for(5 * SECOND);
    assert_eq!((events.is_closed.get(), news.is_closed.get()), (true, false));
}

#[test]
fn a_snapshot_disconnects_only_the_subscribers_for_keyspace_events() {
    skip_keyspace_events("E$");
}

#[test]
fn a_snapshot_that_disables_keyspace_events_still_disconnects_their_subscribers() {
    skip_keyspace_events("");
}
