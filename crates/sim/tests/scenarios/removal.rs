//! Tests that a member's removal is acknowledged only after the remaining members have recorded it
//! durably, and that the removed member learns of its removal and stops.

use std::time::Duration;

use quorate_sim::client::operator::RemovalReason;
use quorate_sim::cluster::OPERATOR_PORT;
use quorate_sim::world::KillMode;

use crate::sim::{LONG, Sim, ok};

/// Asks node `through` to remove node `number`, and asserts that the removal is acknowledged.
#[track_caller]
fn remove(sim: &mut Sim, through: u64, number: u64) {
    let (addr, name) = (format!("n{through}:{OPERATOR_PORT}"), format!("n{number}"));
    assert_eq!(sim.ask_at(&addr, &[&["LEAVE", &name]]).remove(0).0, ok());
}

fn is_up(sim: &Sim, number: u64) -> bool {
    sim.world.is_up(sim.host(number))
}

/// Seeds 14, 35, 125 and 265 of profile `members`: the answer came when the removal was applied,
/// but the commit index was not yet on any disk. After a restart, the remaining members needed the
/// vote of the removed one.
#[test]
fn a_removal_is_acknowledged_once_the_remaining_members_have_stored_it_durably() {
    for (seed, how) in [(1, KillMode::Process), (2, KillMode::Power), (3, KillMode::Power)] {
        let mut sim = Sim::new(seed, 2);
        let stays = sim.leader().unwrap();
        let goes = stays % 2 + 1;
        remove(&mut sim, stays, goes);
        sim.stop(goes, KillMode::Power);
        sim.stop(stays, how);
        sim.start(stays);
        sim.until("who stays leads without who is gone", |sim| sim.leader() == Some(stays));
        assert_eq!(sim.ask(stays, &["SET", "k", "v"]).0, ok(), "seed {seed}");
    }
}

/// Seed 101573: the other members were still waiting to reconnect to the removed member, and its
/// own connections stayed open.
#[test]
fn a_removed_member_stops_even_if_its_removal_notice_could_not_be_sent() {
    for (seed, since_start_ms) in [(1, 30), (2, 60), (3, 100), (4, 150)] {
        let mut sim = Sim::new(seed, 3);
        let leader = sim.leader().unwrap();
        let goes = leader % 3 + 1;
        sim.stop(goes, KillMode::Process);
        sim.run_for(Duration::from_secs(6));
        sim.start(goes);
        sim.run_for(Duration::from_millis(since_start_ms));
        let through = sim.leader().unwrap();
        remove(&mut sim, through, goes);
        sim.until("who was removed stops", |sim| !is_up(sim, goes));
    }
}

/// Seed 100722: the removed member only ever got the reply "a node called n3 has been a member
/// before", and kept asking to rejoin.
#[test]
fn a_member_that_lost_its_log_and_was_removed_meanwhile_stops() {
    let mut sim = Sim::new(1, 3);
    assert_eq!(sim.ask(1, &["SET", "k", "v"]).0, ok());
    let leader = sim.leader().unwrap();
    let (goes, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    sim.stop(goes, KillMode::Process);
    let disk = sim.world.disk(sim.host(goes));
    // The ballast file has no content to damage.
    let is_log = |path: &std::path::PathBuf| {
        path.to_string_lossy().contains("/log/") && !path.ends_with("ballast")
    };
    for path in disk.paths().into_iter().filter(is_log) {
        // Most of a segment is empty, so a single bit might not matter.
        let flipped = (0..100).filter_map(|_| disk.flip_bit(&path)).count();
        assert!(flipped > 0, "{}", path.display());
    }
    for number in [leader, other] {
        sim.cut_both_ways(goes, number);
    }
    sim.start(goes);
    remove(&mut sim, leader, goes);
    sim.run_for(Duration::from_secs(2));
    assert!(is_up(&sim, goes), "it waits for its peers");
    sim.world.wire().heal_all();
    sim.until("who was removed stops", |sim| !is_up(sim, goes));
}

/// Seed 162 of profile `members`: every address that the removed member tried replied "this is node
/// 7, not 4", and the member kept running.
#[test]
fn a_removed_member_whose_peers_were_all_replaced_at_their_addresses_stops() {
    let mut sim = Sim::new(1, 3);
    sim.stop(3, KillMode::Process);
    let through = |sim: &mut Sim, not: u64| {
        sim.until("somebody leads", |sim| sim.leader().is_some());
        sim.leader().filter(|leader| *leader != not).unwrap_or(3 - not)
    };
    let any = through(&mut sim, 3);
    remove(&mut sim, any, 3);
    for goes in [1, 2] {
        let other = through(&mut sim, goes);
        remove(&mut sim, other, goes);
        let host = sim.host(goes);
        sim.cluster.removed(&mut sim.world, host, RemovalReason::Replaced);
        sim.until("another one votes in its place", |sim| {
            let members = sim.status(other).members;
            members.len() == 2 && members.iter().all(|member| member.voter)
        });
    }
    sim.start(3);
    sim.until("who was removed stops", |sim| !is_up(sim, 3));
}

/// Seed 1347: a member learned of its removal and stopped. It then restarted after the node that
/// had notified it was replaced too.
#[test]
fn a_removed_member_does_not_start_again_though_nobody_is_left_to_tell_it() {
    let mut sim = Sim::new(1, 3);
    sim.stop(3, KillMode::Process);
    sim.until("somebody leads", |sim| sim.leader().is_some());
    let leader = sim.leader().unwrap();
    remove(&mut sim, leader, 3);
    sim.start(3);
    sim.until("who was removed stops", |sim| !is_up(sim, 3));
    sim.stop(1, KillMode::Process);
    sim.stop(2, KillMode::Process);
    sim.start(3);
    sim.run_for(Duration::from_secs(5));
    assert!(!is_up(&sim, 3), "it was removed, and goes on");
}

/// All members that the removed member knew have been removed too, and the current members do not
/// know it. It contacted them at its join addresses, was told that its name had already been used,
/// and kept running.
#[test]
fn a_removed_member_that_knows_no_current_member_is_notified_at_its_join_addresses() {
    let mut sim = Sim::with_spares(1, 3, 2);
    sim.stop(3, KillMode::Process);
    let leader = sim.leader().unwrap_or(1);
    sim.until("somebody leads", |sim| sim.leader().is_some());
    remove(&mut sim, leader, 3);
    for new in [4, 5] {
        let host = sim.host(new);
        sim.cluster.enlist(host);
        sim.start(new);
    }
    let votes = |sim: &Sim, count: usize| {
        let members = sim.leader().map(|leader| sim.status(leader).members).unwrap_or_default();
        members.len() == count && members.iter().all(|member| member.voter)
    };
    sim.until("the newcomers vote", |sim| votes(sim, 4));
    for goes in [1, 2] {
        remove(&mut sim, 4, goes);
        sim.until("who was removed stops", |sim| !is_up(sim, goes));
        let host = sim.host(goes);
        sim.cluster.removed(&mut sim.world, host, RemovalReason::ForGood);
    }
    sim.until("the newcomers are alone", |sim| votes(sim, 2));
    sim.start(3);
    sim.until("who was removed stops", |sim| !is_up(sim, 3));
}

/// After a snapshot, the first leader assumed that all remaining members knew of the removal. It
/// notified the removed member, and was then lost permanently with the only up-to-date commit
/// index.
#[test]
fn a_removal_known_from_a_snapshot_is_not_announced_until_the_other_members_know_it() {
    for seed in 1..=4 {
        let mut sim = Sim::with(seed, 4, |_| (), |_, config| config.snapshot_log_bytes = 1, |_| ());
        let first = sim.leader().unwrap();
        let goes = first % 4 + 1;
        let stay: Vec<u64> = (1..=4).filter(|number| ![first, goes].contains(number)).collect();
        let addr = format!("n{first}:{OPERATOR_PORT}");
        sim.say_at(&addr, &["LEAVE", &format!("n{goes}")]);
        let limit = sim.world.now() + LONG;
        while sim.status(first).members.len() > 3 {
            assert!(sim.world.now() < limit, "it was not removed");
            sim.run_for(Duration::from_micros(50));
        }
        for (one, two) in [
            (first, stay[0]),
            (first, stay[1]),
            (goes, stay[0]),
            (goes, stay[1]),
            (stay[0], stay[1]),
        ] {
            sim.cut_both_ways(one, two);
        }
        let at = sim.status(first).applied;
        // Append an entry that no other node receives, which makes the log larger than the data.
        drop(sim.begin(first, &[&["SET", "k", &"v".repeat(100_000)]]));
        sim.until("a snapshot has the removal in it", |sim| sim.status(first).snapshot_index >= at);
        sim.stop(first, KillMode::Process);
        sim.start(first);
        sim.run_for(Duration::from_secs(3));
        assert!(is_up(&sim, goes), "seed {seed}: who stays may need its vote");
        sim.stop(first, KillMode::Power);
        sim.world.wire().heal_all();
        sim.until("who stays leads", |sim| sim.leader().is_some_and(|it| stay.contains(&it)));
        assert_eq!(sim.ask(stay[0], &["SET", "k", "v"]).0, ok(), "seed {seed}");
        sim.until("who was removed stops", |sim| !is_up(sim, goes));
    }
}

/// A member that started from a snapshot cannot know whether the other members know of a removal,
/// so its leader confirms the removal again. The removed node 1 can reach only this member.
#[test]
fn a_member_that_started_from_a_snapshot_notifies_a_removed_member() {
    let mut sim = Sim::with(1, 3, |_| (), |_, config| config.snapshot_log_bytes = 1, |_| ());
    sim.stop(1, KillMode::Process);
    sim.until("another one leads", |sim| sim.leader().is_some());
    let leader = sim.leader().unwrap();
    remove(&mut sim, leader, 1);
    let (stays, at) = (5 - leader, sim.status(leader).applied);
    for _ in 0..20 {
        assert_eq!(sim.ask(leader, &["SET", "k", &"v".repeat(1000)]).0, ok());
    }
    sim.until("a snapshot has the removal in it", |sim| sim.status(stays).snapshot_index > at);
    sim.stop(stays, KillMode::Process);
    sim.start(stays);
    sim.cut_both_ways(leader, 1);
    sim.start(1);
    sim.until("who was removed stops", |sim| !is_up(sim, 1));
    assert_eq!(sim.leader(), Some(leader), "nobody else was elected meanwhile");
}
