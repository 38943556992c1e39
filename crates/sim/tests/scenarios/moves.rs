//! Tests that shard replicas move between nodes during a balance, a node removal, and a manual or
//! automatic node replacement.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::alarm::AlarmKind;
use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_api::{Api as _, Status};
use quorate_engine::EngineKind;
use quorate_env::tasks::Task;
use quorate_node::{Config, JoinMode};
use quorate_sim::cluster::{DATA_DIR, NodeSpec};
use quorate_sim::fault::area;
use quorate_sim::resp::Frame;
use quorate_sim::shards::tags;
use quorate_sim::world::{KillMode, Pause};

use crate::healing::{in_zones, join, members, order};
use crate::queues::Connection;
use crate::shards::watch_for;
use crate::sim::{LONG, PendingReplies, Sim, ok};

const SHARDS: u16 = 4;

/// Creates three nodes in three zones, with a key in each shard, and hosts for four more nodes.
/// Even-numbered nodes use the disk engine.
fn three(seed: u64, adjust: impl Fn(&NodeSpec, &mut Config) + 'static) -> Sim {
    let look = |spec: &mut NodeSpec| {
        spec.shards = SHARDS;
        spec.engine = if spec.number % 2 == 1 { EngineKind::Memory } else { EngineKind::Disk };
    };
    let mut sim = in_zones(seed, 4, look, move |spec, config| {
        config.scrub_every = Duration::from_hours(24);
        adjust(spec, config);
    });
    for tag in tags(SHARDS) {
        assert_eq!(sim.ask(1, &["SET", &tag, "v"]).0, ok());
    }
    sim
}

fn add(sim: &mut Sim, numbers: &[u64]) {
    let count = members(sim).len() + numbers.len();
    numbers.iter().for_each(|number| join(sim, *number));
    until(sim, "they have joined", |sim| members(sim).len() == count);
    watch_for(sim, 3);
}

/// Sends a balance request, and returns the number of moves.
fn balance(sim: &mut Sim, words: &str) -> usize {
    match order(sim, words) {
        Frame::Array(moves) => moves.len(),
        other => panic!("{other:?}"),
    }
}

/// Creates three nodes with a placement, and adds the nodes in `more` without any shards.
fn placed(seed: u64, more: &[u64], adjust: impl Fn(&NodeSpec, &mut Config) + 'static) -> Sim {
    let mut sim = three(seed, adjust);
    assert_eq!(order(&mut sim, "POLICY replace-after 5s forget-after 20s"), ok());
    assert_eq!(balance(&mut sim, "BALANCE"), 0);
    add(&mut sim, more);
    sim
}

/// Like [`Sim::until`], but also runs the shard checks while waiting.
#[track_caller]
fn until(sim: &mut Sim, what: &str, done: impl Fn(&Sim) -> bool) {
    let limit = sim.world.now() + 2 * LONG;
    while !done(sim) {
        assert!(sim.world.now() < limit, "{what}: {:#?}", sim.cluster.watch().differences());
        sim.run_for(Duration::from_millis(100));
        sim.cluster.watch().look();
    }
}

/// Returns the names of the shard directories on the disk of node `number`.
fn directories(sim: &Sim, number: u64) -> BTreeSet<String> {
    let all = area::members(sim.world.disk(sim.host(number)));
    let below = all.iter().filter(|dir| *dir != Path::new(DATA_DIR));
    below.map(|dir| dir.file_name().unwrap().to_str().unwrap().to_owned()).collect()
}

/// The shards in which a machine should vote.
fn placed_on(sim: &Sim, number: u64) -> BTreeSet<String> {
    let (layout, name) = (sim.cluster.watch().layout().unwrap(), format!("n{number}"));
    let all = (1..).zip(&layout.placement).filter(|(_, names)| names.contains(&name));
    all.map(|(shard, _): (u16, _)| shard.to_string()).collect()
}

/// Waits until the shards match the placement, and each of these nodes has exactly the directories
/// of its shards. Returns the number of shards per node, and asserts that every replica has its
/// key.
#[track_caller]
fn settle<const N: usize>(sim: &mut Sim, numbers: [u64; N]) -> [usize; N] {
    watch_for(sim, 2);
    sim.until_shards_follow();
    let limit = sim.world.now() + LONG / 3;
    for number in numbers {
        while directories(sim, number) != placed_on(sim, number) {
            let (placed, disk) = (placed_on(sim, number), sim.world.disk(sim.host(number)));
            assert!(sim.world.now() < limit, "n{number}: {placed:?} {:?}", disk.paths());
            sim.run_for(Duration::from_millis(100));
            sim.cluster.watch().look();
        }
    }
    for (_, group, node) in sim.cluster.watch().members() {
        assert_eq!(node.status().keys(), u64::from(group != ShardId::ROOT), "shard {group}");
    }
    numbers.map(|number| placed_on(sim, number).len())
}

/// Starts overwriting the key of each shard in turn through node `number`, for `seconds`.
fn write(sim: &mut Sim, number: u64, seconds: usize) -> PendingReplies {
    let tags = tags(SHARDS);
    let sets = Vec::from_iter(tags.iter().map(|tag| ["SET", tag, "v"]));
    let all = Vec::from_iter(sets.iter().map(|set| &set[..]).cycle().take(20 * seconds));
    sim.begin_in_parts(number, &all, Duration::from_millis(50))
}

#[track_caller]
fn expect_no_error(sim: &mut Sim, writes: impl IntoIterator<Item = PendingReplies>) {
    for asked in writes {
        let failed = sim.answers(asked).into_iter().find(|(reply, _)| *reply != ok());
        assert_eq!(failed, None);
    }
}

fn info(sim: &mut Sim, number: u64, section: &str) -> String {
    let Frame::Bulk(text) = sim.ask(number, &["INFO", section]).0 else { panic!("no text") };
    text
}

#[test]
fn a_rebalance_plans_shard_moves_to_a_node_that_has_just_restarted() {
    let mut sim = placed(1, &[4], |_, _| ());
    sim.stop(4, KillMode::Process);
    sim.run_for(Duration::from_secs(1));
    sim.start(4);
    assert_ne!(balance(&mut sim, "BALANCE DRY"), 0);
}

#[test]
fn four_shards_go_from_three_machines_to_six_and_back() {
    let mut sim = three(1, |_, _| ());
    add(&mut sim, &[4, 5, 6]);
    assert_eq!(balance(&mut sim, "BALANCE DRY"), 12);
    assert!(sim.cluster.watch().layout().unwrap().placement.is_empty());
    let writes = [1, 5].map(|number| write(&mut sim, number, 5));
    assert_eq!(balance(&mut sim, "BALANCE"), 12);
    assert_eq!(settle(&mut sim, [1, 2, 3, 4, 5, 6]), [2; 6]);
    expect_no_error(&mut sim, writes);
    for names in &sim.cluster.watch().layout().unwrap().placement {
        let zones = names.iter().map(|name| name[1..].parse::<u64>().unwrap() % 3);
        assert_eq!(BTreeSet::from_iter(zones).len(), 3, "{names:?}");
    }
    assert_eq!(balance(&mut sim, "BALANCE"), 0);
    assert!(matches!(order(&mut sim, "POLICY"), Frame::Error(why) if why.contains("balanced")));
    for number in 1..=6 {
        assert!(info(&mut sim, number, "keyspace").contains("db0:keys=4,"), "n{number}");
        let shards = info(&mut sim, number, "shards");
        assert_eq!(shards.matches("raft_role:none").count(), 2, "{shards}");
        assert!(!shards.contains("_leader:0"), "{shards}");
    }
    let writes = [1, 2].map(|number| write(&mut sim, number, 12));
    for number in [4, 5, 6] {
        assert_eq!(order(&mut sim, &format!("LEAVE n{number}")), ok());
        until(&mut sim, "it ends", |sim| !sim.world.is_up(sim.host(number)));
        sim.stop(number, KillMode::Process);
    }
    assert_eq!(settle(&mut sim, [1, 2, 3, 4, 5, 6]), [4, 4, 4, 0, 0, 0]);
    expect_no_error(&mut sim, writes);
}

#[test]
fn a_rebalance_moves_shards_to_nodes_that_have_just_joined() {
    let mut sim = placed(1, &[], |_, _| ());
    [4, 5, 6].into_iter().for_each(|number| join(&mut sim, number));
    sim.until("they have joined", |sim| members(sim).len() == 6);
    assert_eq!(balance(&mut sim, "BALANCE"), 6);
}

/// Repeats a command through the machine `number` until the connection ends. Counts the replies.
fn repeat(sim: &mut Sim, number: usize, words: &[&str]) -> Rc<Cell<i64>> {
    let (addr, replies) = (sim.cluster.addresses()[number - 1].clone(), Rc::new(Cell::new(0)));
    let (words, count) = (Vec::from_iter(words.iter().map(|&it| it.to_owned())), replies.clone());
    let client = sim.world.add_host("a busy client");
    sim.world.start(client, move |env| -> Task {
        Box::pin(async move {
            let mut connection = Connection::open(&env, &addr).await;
            let words = Vec::from_iter(words.iter().map(String::as_str));
            while let Some(reply) = connection.ask(&words).await {
                assert!(!matches!(reply, Frame::Error(_)), "{words:?}: {reply:?}");
                count.update(|count| count + 1);
            }
            std::future::pending::<()>().await;
        })
    });
    replies
}

#[test]
fn the_wait_command_is_not_delayed_while_shard_replicas_move_to_other_nodes() {
    let mut sim = placed(1, &[4, 5, 6], |_, _| ());
    // Fixed latencies, because the simulated network otherwise delays some messages by 200 ms.
    let latency = Duration::from_micros(500);
    for one in 1..=6 {
        for other in 1..one {
            sim.world.wire().set_distance(sim.host(one), sim.host(other), latency);
        }
    }
    let longest = [1, 2, 3].map(|number| {
        let addr = sim.cluster.addresses()[number - 1].clone();
        let longest = Rc::new(Cell::new(None::<Duration>));
        let (client, noted) = (sim.world.add_host("a careful client"), Rc::clone(&longest));
        sim.world.wire().set_distance(client, sim.host(number as u64), latency);
        sim.world.start(client, move |env| -> Task {
            Box::pin(async move {
                let mut connection = Connection::open(&env, &addr).await;
                for tag in tags(SHARDS).iter().cycle() {
                    assert_eq!(connection.ask(&["SET", tag, "v"]).await, Some(ok()));
                    let began = env.clock.now();
                    let reply = connection.ask(&["WAIT", "1", "0"]).await;
                    assert!(matches!(reply, Some(Frame::Int(1..))), "{reply:?}");
                    noted.set(noted.get().max(Some(env.clock.now().since(began))));
                }
            })
        });
        longest
    });
    assert_eq!(balance(&mut sim, "BALANCE"), 6);
    until(&mut sim, "they have moved", |sim| (1..=3).all(|it| directories(sim, it).len() == 2));
    let longest = longest.map(|it| it.get().unwrap());
    assert!(longest.iter().all(|it| *it < Duration::from_millis(100)), "{longest:?}");
}

/// Removes n4 while clients use it. They must receive a reply to every command that was executed.
fn remove_under_clients(mut sim: Sim) {
    let clients = Vec::from_iter(tags(SHARDS).into_iter().map(|tag| {
        let [pushed, popped] = ["a", "b"].map(|name| format!("{tag}{name}"));
        let fill = [&["RPUSH", &popped][..], &["x"; 9000]].concat();
        assert_eq!(sim.ask(1, &fill).0, Frame::Int(9000));
        let pushes = repeat(&mut sim, 4, &["RPUSH", &pushed, "x"]);
        let pops = repeat(&mut sim, 4, &["BLPOP", &popped, "0"]);
        [(pushed, 0, pushes), (popped, 9000, pops)]
    }));
    assert_eq!(order(&mut sim, "LEAVE n4"), ok());
    until(&mut sim, "it ends", |sim| !sim.world.is_up(sim.host(4)));
    for (list, before, replies) in clients.into_iter().flatten() {
        assert!(replies.get() > 0);
        let expected = Frame::Int(i64::abs(before - replies.get()));
        assert_eq!(sim.ask(1, &["LLEN", &list]).0, expected, "{list}");
    }
}

#[test]
fn removing_a_node_that_hosts_every_shard_loses_no_reply_to_an_executed_command() {
    let mut sim = three(1, |_, _| ());
    add(&mut sim, &[4]);
    remove_under_clients(sim);
}

#[test]
fn removing_a_node_after_a_rebalance_loses_no_reply_to_an_executed_command() {
    let mut sim = placed(1, &[4], |_, _| ());
    balance(&mut sim, "BALANCE");
    assert_ne!(settle(&mut sim, [4]), [0]);
    remove_under_clients(sim);
}

#[test]
fn a_removal_says_for_which_machine_or_shard_it_waits() {
    let mut sim = three(1, |_, _| ());
    assert_eq!(balance(&mut sim, "BALANCE"), 0);
    add(&mut sim, &[4, 5, 6]);
    let waits = |sim: &mut Sim, why: &str| {
        let says = |sim: &Sim, it| sim.node(it).table().obstacle.iter().any(|it| it.ends_with(why));
        until(sim, why, |sim| sim.leader().is_some_and(|it| says(sim, it)));
    };
    sim.stop(6, KillMode::Power);
    sim.say_at("n1:7001", &["LEAVE", "n3"]);
    waits(&mut sim, "n6 does not answer");
    sim.start(6);
    until(&mut sim, "it is removed", |sim| members(sim).len() == 5);
    balance(&mut sim, "BALANCE");
    assert_eq!(settle(&mut sim, [1, 2, 4, 5, 6]), [2, 2, 2, 2, 4]);
    // Without these two nodes, the root group keeps its majority but some shards lose theirs.
    let spare = members(&sim).into_iter().find(|it| it.is_spare && it.id != "n6").unwrap().id;
    for number in [6, spare[1..].parse().unwrap()] {
        sim.stop(number, KillMode::Power);
    }
    watch_for(&mut sim, 3);
    sim.say_at("n1:7001", &["LEAVE", &spare]);
    waits(&mut sim, "it has no leader");
}

#[test]
fn a_balance_and_a_removal_continue_while_the_nodes_lose_power_in_turn() {
    let seeds = if std::env::var_os("QUORATE_TEST_ALL").is_some() { 20 } else { 1 };
    for seed in 1..=seeds {
        let mut sim = placed(seed, &[4, 5, 6], |_, _| ());
        assert_eq!(settle(&mut sim, [4, 5, 6]), [0; 3]);
        assert_eq!(balance(&mut sim, "BALANCE"), 6);
        let strike = |sim: &mut Sim| {
            for number in [1, 4, 2, 5, 3, 6] {
                sim.run_for(Duration::from_millis(150 * (seed % 7) + 100 * number));
                sim.cluster.watch().look();
                sim.stop(number, KillMode::Power);
                sim.start(number);
            }
        };
        strike(&mut sim);
        assert_eq!(settle(&mut sim, [1, 2, 3, 4, 5, 6]), [2; 6]);
        sim.say_at("n2:7001", &["LEAVE", "n4"]);
        until(&mut sim, "it is ordered", |sim| {
            !sim.cluster.watch().layout().unwrap().leaving.is_empty()
        });
        strike(&mut sim);
        assert_eq!(settle(&mut sim, [1, 2, 3, 5, 6]), [4, 2, 2, 2, 2]);
        assert_eq!(members(&sim).len(), 5);
    }
}

#[test]
fn a_dead_nodes_replicas_move_to_other_nodes_and_are_deleted_if_it_returns() {
    let mut sim = placed(1, &[4, 5], |_, _| ());
    sim.stop(1, KillMode::Power);
    watch_for(&mut sim, 4);
    assert_eq!(placed_on(&sim, 1).len(), 4, "it may only be restarting");
    until(&mut sim, "it is replaced", |sim| placed_on(sim, 1).is_empty());
    assert_eq!(settle(&mut sim, [2, 3, 4, 5]), [4, 4, 4, 0], "n4 is in its zone");
    sim.start(1);
    assert_eq!(settle(&mut sim, [1]), [0]);
    sim.stop(4, KillMode::Power);
    until(&mut sim, "it is forgotten", |sim| members(sim).len() == 4);
    assert_eq!(settle(&mut sim, [1, 2, 3, 5]), [4, 4, 4, 0]);
}

#[test]
fn shard_replicas_follow_node_demotion_promotion_replacement_and_the_voter_policy() {
    let waits = |spec: &NodeSpec, config: &mut Config| {
        if spec.number == 7 {
            config.entrance = JoinMode::Wait;
        }
    };
    let mut sim = placed(1, &[4, 5, 6], waits);
    assert_eq!(order(&mut sim, "DEMOTE n1"), ok());
    assert_eq!(settle(&mut sim, [2, 3, 4]), [4; 3]);
    assert_eq!((placed_on(&sim, 1).len(), directories(&sim, 1).len()), (0, 4));
    assert_eq!(order(&mut sim, "PROMOTE n1"), ok());
    assert_eq!(settle(&mut sim, [1]), [0]);
    assert_eq!(order(&mut sim, "POLICY voters 5"), ok());
    assert_eq!(settle(&mut sim, [1, 2, 3, 4, 5, 6]).iter().sum::<usize>(), 20);
    assert_eq!(order(&mut sim, "POLICY voters 3 replace-after 5s"), ok());
    assert_eq!(settle(&mut sim, [1, 2, 3, 4, 5, 6]), [2; 6]);
    until(&mut sim, "three vote", |sim| members(sim).iter().filter(|it| it.voter).count() == 3);
    let spare = members(&sim).into_iter().find(|it| it.is_spare).unwrap().id;
    let had = placed_on(&sim, spare[1..].parse().unwrap());
    join(&mut sim, 7);
    watch_for(&mut sim, 1);
    assert_eq!(order(&mut sim, &format!("JOIN n7 n7:7000 {spare}")), ok());
    until(&mut sim, "it has left", |sim| members(sim).iter().all(|it| it.id != spare));
    assert_eq!((settle(&mut sim, [7]), placed_on(&sim, 7)), ([2], had));
}

#[test]
fn a_membership_request_waits_for_a_change_in_progress() {
    let mut sim = placed(1, &[4, 5, 6], |_, _| ());
    let asked = ["n4", "n5", "n6"].map(|name| sim.begin_anywhere("n1:7001", &[&["DEMOTE", name]]));
    expect_no_error(&mut sim, asked);
}

#[test]
fn a_node_is_not_removed_or_demoted_if_the_others_have_no_capacity() {
    let mut sim = placed(1, &[4], |_, _| ());
    sim.world.disk(sim.host(4)).fill(16 << 20);
    watch_for(&mut sim, 3);
    for words in ["LEAVE n2", "DEMOTE n2"] {
        let answer = order(&mut sim, words);
        let says = |why: &str| why.starts_with("REFUSED") && why.contains("n4 has too little disk");
        assert!(matches!(&answer, Frame::Error(why) if says(why)), "{answer:?}");
    }
    let answer = order(&mut sim, "DEMOTE n4");
    assert!(matches!(&answer, Frame::Error(why) if why.contains("copy of every")), "{answer:?}");
    assert_eq!(settle(&mut sim, [1, 2, 3, 4]), [4, 4, 4, 0]);
}

/// Starts a balance in which the new nodes cannot reach the shards, so that no move can finish.
fn move_to_machines_that_are_cut_off() -> Sim {
    let mut sim = placed(1, &[4, 5, 6], |_, _| ());
    for (shard, old) in (1..=SHARDS).flat_map(|shard| [1, 2, 3].map(|old| (shard, old))) {
        for new in [4, 5, 6] {
            sim.world.wire().cut_for(Some(shard), sim.host(new), sim.host(old));
        }
    }
    balance(&mut sim, "BALANCE");
    watch_for(&mut sim, 3);
    sim
}

#[test]
fn a_shard_keeps_its_voters_until_their_successors_have_caught_up() {
    let mut sim = move_to_machines_that_are_cut_off();
    let leaders = sim.cluster.watch().members().into_iter().map(|(.., node)| node.status());
    let voters = |it: Status| it.members.iter().filter(|it| it.voter).count();
    assert_eq!(Vec::from_iter(leaders.filter(|it| it.role == Role::Leader).map(voters)), [3; 5]);
    sim.world.wire().heal_all();
    assert_eq!(settle(&mut sim, [1, 2, 3, 4, 5, 6]), [2; 6]);
}

#[test]
fn a_stalled_shard_move_is_shown_in_status_and_raises_an_alarm_until_it_resumes() {
    let mut sim = move_to_machines_that_are_cut_off();
    let alarm = |sim: &Sim| {
        sim.status(2).alarms.into_iter().find(|alarm| alarm.kind == AlarmKind::ShardsBlocked)
    };
    sim.run_for(Duration::from_secs(70));
    sim.world.forget_steps();
    let obstacles = sim.cluster.watch().api(sim.host(2)).unwrap().status().obstacles();
    assert!(obstacles[0].contains("has made no progress for 1m"), "{obstacles:?}");
    assert_eq!(alarm(&sim), None);
    sim.until("the alarm is raised", |sim| alarm(sim).is_some());
    assert!(alarm(&sim).unwrap().text.ends_with(&obstacles[0]));
    sim.world.wire().heal_all();
    until(&mut sim, "the alarm ends", |sim| alarm(sim).is_none());
    assert_eq!(settle(&mut sim, [1, 2, 3, 4, 5, 6]), [2; 6]);
}

#[test]
fn an_operator_can_cancel_stalled_and_running_shard_moves() {
    let mut sim = move_to_machines_that_are_cut_off();
    assert!(sim.cluster.watch().layout().unwrap().moves.iter().any(|it| it.begun_in != 0));
    assert_eq!(order(&mut sim, "CANCEL"), ok());
    assert_eq!(settle(&mut sim, [1, 2, 3, 4, 5, 6]), [4, 4, 4, 0, 0, 0]);
    sim.world.wire().heal_all();
    assert_eq!(balance(&mut sim, "BALANCE"), 6);
    until(&mut sim, "a copy has begun", |sim| !directories(sim, 4).is_empty());
    assert_eq!(order(&mut sim, "CANCEL"), ok());
    assert_eq!(settle(&mut sim, [1, 2, 3, 4, 5, 6]).iter().sum::<usize>(), 12);
}

/// Cuts n3 off from the root group's leader only. Returns the number of shards that n3 keeps.
fn lose_one_link_of_the_root() -> usize {
    let mut sim = placed(1, &[4], |_, _| ());
    assert_eq!(sim.leader(), Some(1));
    for (from, to) in [(1, 3), (3, 1)] {
        sim.world.wire().cut_for(Some(0), sim.host(from), sim.host(to));
    }
    watch_for(&mut sim, 10);
    placed_on(&sim, 3).len()
}

#[test]
fn a_node_cut_off_only_from_the_root_groups_leader_keeps_its_shards() {
    assert_eq!(lose_one_link_of_the_root(), 4);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn machines_that_move_shards_too_early_are_found() {
    use quorate_consensus::planted::{PlantedBug, plant};

    for (bug, property) in
        [(PlantedBug::DropsOnRootsWish, "let go"), (PlantedBug::MoveTakesVoteFirst, "vote first")]
    {
        plant(Some(bug));
        let found = crate::shards::broken(&move_to_machines_that_are_cut_off());
        plant(None);
        assert!(found.contains(&property), "{bug:?}: only {found:?}");
    }
    plant(Some(PlantedBug::HealsOnOwnWord));
    let kept = lose_one_link_of_the_root();
    plant(None);
    assert!(kept < 4);
}

#[test]
fn a_node_whose_shards_moved_while_it_was_paused_retries_its_reads_elsewhere() {
    let mut sim = placed(1, &[4], |_, _| ());
    let (host, tags) = (sim.host(3), tags(SHARDS));
    sim.world.pause(host, Duration::from_secs(18), Pause::Process);
    sim.run_for(Duration::from_millis(17_900));
    let asked = Vec::from_iter(tags.iter().map(|tag| sim.begin(3, &[&["GET", tag]])));
    for asked in asked {
        assert_eq!(sim.answers(asked)[0].0, Frame::Bulk("v".to_owned()));
    }
    assert_eq!(settle(&mut sim, [3, 4]), [0, 4]);
}
