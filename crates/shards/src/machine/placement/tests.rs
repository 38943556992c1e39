//! Tests the placement planner on fixed examples and on random clusters.

use super::*;

const GIB: u64 = 1 << 30;

/// Builds a cluster with one node (`n0`, `n1`, ...) per element of `zones`. The first three nodes
/// store all shards, and each shard contains 1 GiB.
fn cluster(zones: &[&str], shards: u16) -> Cluster {
    let host = |(number, zone): (usize, &&str)| {
        let zone = (*zone).to_owned();
        let memory_bytes = u64::MAX;
        let disk_bytes = u64::MAX;
        (format!("n{number}"), NodeModel { zone, memory_bytes, disk_bytes, ..NodeModel::default() })
    };
    let voters = ["n0", "n1", "n2"].map(str::to_owned).to_vec();
    let shard = Shard { bytes: GIB, replicas: voters.clone(), voters, ..Shard::default() };
    let shards = (1..=shards).map(|id| (ShardId(id), shard.clone())).collect();
    Cluster {
        hosts: zones.iter().enumerate().map(host).collect(),
        shards,
        voters: 3,
        lead_in: None,
    }
}

fn host<'a>(cluster: &'a mut Cluster, name: &str) -> &'a mut NodeModel {
    cluster.hosts.get_mut(name).unwrap()
}

fn after(before: &Cluster, plan: fn(&mut Cluster)) -> Cluster {
    let mut after = before.clone();
    plan(&mut after);
    after
}

fn counts(cluster: &Cluster) -> Vec<u64> {
    cluster.hosts.keys().map(|name| cluster.planned_load(name).count).collect()
}

#[test]
fn equal_shards_are_balanced_by_moving_only_the_replicas_that_new_nodes_receive() {
    for (machines, shards, zones) in [(6, 4, 1), (9, 12, 3), (7, 16, 1), (30, 60, 3)] {
        let zones = Vec::from_iter((0..machines).map(|at| ["a", "b", "c"][at % zones]));
        let before = cluster(&zones, shards);
        let after = after(&before, Cluster::balance);
        let each = counts(&after);
        assert!(each.iter().max().unwrap() - each.iter().min().unwrap() <= 1, "{each:?}");
        let kept: u64 = ["n0", "n1", "n2"].map(|name| after.planned_load(name).count).iter().sum();
        assert_eq!(before.moves_to(&after).len() as u64, 3 * u64::from(shards) - kept);
    }
}

#[test]
fn nodes_with_a_large_shard_get_fewer_other_shards() {
    let mut before = cluster(&[""; 6], 9);
    before.shards.get_mut(&ShardId(1)).unwrap().bytes = 12 * GIB;
    let after = after(&before, Cluster::balance);
    for name in after.hosts.keys() {
        let has_large = after.shards[&ShardId(1)].has_voter(name);
        assert_eq!(after.planned_load(name).count <= 3, has_large, "{:?}", counts(&after));
    }
}

#[test]
fn a_repair_moves_only_replicas_on_the_ineligible_node_and_reports_lack_of_capacity() {
    let mut before = cluster(&[""; 4], 2);
    host(&mut before, "n0").eligibility = Eligibility::Ineligible("n0 is lost".to_owned());
    host(&mut before, "n3").memory_bytes = GIB;
    let after = after(&before, Cluster::repair);
    let moves = Vec::from_iter(before.moves_to(&after).iter().map(Move::to_string));
    assert_eq!(moves, ["shard 1 moves from n0 to n3, because n0 is lost"]);
    let why = after.obstacle(|_| true).unwrap();
    assert!(
        why.starts_with("shard 2 can't be moved off n0")
            && why.contains("n3 has too little memory")
    );
}

#[test]
fn without_a_spare_repair_removes_a_leaving_voter_but_keeps_an_ineligible_voter() {
    for (eligibility, left) in
        [(Eligibility::Ineligible as fn(_) -> _, 1), (Eligibility::Leaving, 0)]
    {
        let mut before = cluster(&[""; 3], 1);
        host(&mut before, "n0").eligibility = eligibility(String::new());
        assert_eq!(counts(&after(&before, Cluster::repair)), [left, 1, 1]);
    }
}

#[test]
fn a_successor_gets_all_shards_of_the_replaced_node_once_it_has_reported() {
    let mut before = cluster(&[""; 5], 4);
    let old = host(&mut before, "n0");
    old.eligibility = Eligibility::Ineligible(String::new());
    old.successor = Some("n4".to_owned());
    assert_eq!(counts(&after(&before, Cluster::repair)), [0, 4, 4, 0, 4]);
    host(&mut before, "n4").eligibility = Eligibility::Unavailable;
    assert_eq!(counts(&after(&before, Cluster::repair)), [4, 4, 4, 0, 0]);
}

#[test]
fn a_child_shard_stays_on_the_nodes_of_its_parent_that_have_capacity() {
    let mut cluster = cluster(&["a", "b", "c", "a", "b"], 1);
    let child = |it: &Cluster| it.machines_for_child(&it.shards[&ShardId(1)]);
    assert_eq!(child(&cluster).unwrap(), ["n0", "n1", "n2"]);
    host(&mut cluster, "n1").memory_bytes = 2 * GIB - 1;
    assert_eq!(child(&cluster).unwrap(), ["n0", "n2", "n4"]);
    for name in ["n3", "n4"] {
        host(&mut cluster, name).disk_bytes = 2 * GIB;
    }
    assert!(child(&cluster).unwrap_err().contains("n3 has too little disk space"));
}

fn random(seed: u64) -> Cluster {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut below = |bound: usize| {
        state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        usize::try_from(state >> 33).unwrap() % bound
    };
    let zone_count = 1 + below(4);
    let shards_max = if seed.is_multiple_of(16) { 128 } else { 16 };
    let zones = Vec::from_iter((0..3 + below(9)).map(|_| ["a", "b", "c", "d"][below(zone_count)]));
    let mut cluster = cluster(&zones, u16::try_from(1 + below(shards_max)).unwrap());
    cluster.voters = [3, 3, 5][below(3)];
    cluster.lead_in = (below(4) == 0).then(|| "a".into());
    for host in cluster.hosts.values_mut() {
        match below(12) {
            0 => host.eligibility = Eligibility::Unavailable,
            1 => host.eligibility = Eligibility::Ineligible(String::new()),
            2 => host.eligibility = Eligibility::Leaving(String::new()),
            3 | 4 => host.memory_bytes = below(8) as u64 * GIB,
            5 => host.disk_bytes = below(16) as u64 * GIB,
            _ => {}
        }
    }
    for shard in cluster.shards.values_mut() {
        shard.voters = (0..=below(7)).map(|_| format!("n{}", below(zones.len()))).collect();
        shard.voters.sort();
        shard.voters.dedup();
        shard.replicas.clone_from(&shard.voters);
        shard.bytes = GIB >> below(6) << below(3);
        shard.is_pinned = below(20) == 0;
    }
    cluster
}

fn check(before: &Cluster, after: &Cluster) -> Result<(), String> {
    let ensure = |holds: bool, what: &str| if holds { Ok(()) } else { Err(what.to_owned()) };
    let moves = before.moves_to(after);
    let mut moved = before.clone();
    ensure(moves.iter().all(|it| moved.apply(it)), "a move can't be carried out")?;
    ensure(moved.moves_to(after).is_empty(), "the moves lead elsewhere")?;
    ensure(after.moves_to(&self::after(after, Cluster::balance)).is_empty(), "no rest")?;
    for to in moves.iter().filter_map(|it| it.to.as_ref()) {
        let host = &after.hosts[to];
        let Load { count, bytes, .. } = after.planned_load(to);
        let fits = count <= 64 && bytes <= host.memory_bytes && 2 * bytes <= host.disk_bytes;
        ensure(fits && host.eligibility == Eligibility::Eligible, "a target has no room")?;
    }
    ensure(moves.iter().all(|it| !before.shards[&it.shard].is_pinned), "a fixed shard moves")?;
    for (_, shard) in after.movable() {
        let targets = Vec::from_iter(after.targets(shard));
        let is_whole = shard.voters.len() == after.voters
            && shard.voters.iter().all(|name| after.exclusion_reason(name).is_none());
        ensure((1..=after.voters).contains(&shard.voters.len()), "a wrong number of voters")?;
        ensure(is_whole || targets.is_empty(), "a shard is not repaired")?;
        let in_zone = |of: &str| {
            shard.voters.iter().filter(|name| after.zone(name) == after.zone(of)).count()
        };
        let has_majority = shard.voters.iter().any(|name| in_zone(name) > after.voters / 2);
        let has_alternative = targets.iter().any(|name| in_zone(name) < after.voters / 2);
        ensure(!(has_majority && has_alternative), "a zone has a majority without need")?;
    }
    Ok(())
}

#[test]
fn any_cluster_is_repaired_and_balanced_within_its_limits_and_then_stays_stable() {
    let first: u64 = std::env::var("QUORATE_TEST_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + 200 {
        let before = random(seed);
        let found = check(&before, &after(&before, Cluster::balance));
        let command = format!("QUORATE_TEST_SEED={seed} cargo test -p quorate-shards any_cluster");
        assert_eq!(found, Ok(()), "{command}");
    }
}

#[test]
fn the_maximum_of_128_shards_fits_on_six_nodes_and_no_split_exceeds_it() {
    use quorate_api::shards::{ShardMap, Slots, Split};

    assert_eq!(counts(&after(&cluster(&[""; 6], 128), Cluster::balance)), [64; 6]);
    assert_eq!(counts(&after(&cluster(&[""; 4], 128), Cluster::balance))[3], 64);
    for count in [127, 128] {
        let parent = ShardId(1);
        let child = ShardId(count + 1);
        let slots = Slots::all().filter(|it| it == 0);
        let split = Split { number: 1, parent, child, slots, ..Split::default() };
        assert_eq!(ShardMap::even(count).after(&split).is_some(), count < 128);
    }
}

#[test]
fn a_replaced_node_leaves_a_shard_in_which_its_healthy_successor_already_votes() {
    for (eligibility, expected) in [(Eligibility::Eligible, 3), (Eligibility::Unavailable, 4)] {
        let names = ["old", "new", "a", "b"].map(str::to_owned);
        let mut cluster = Cluster { voters: 5, ..Cluster::default() };
        cluster.hosts.extend(names.clone().map(|name| (name, NodeModel::default())));
        cluster.shards.insert(ShardId(1), Shard { voters: names.into(), ..Shard::default() });
        cluster.hosts.get_mut("new").unwrap().eligibility = eligibility;
        let old = cluster.hosts.get_mut("old").unwrap();
        old.eligibility = Eligibility::Ineligible(String::new());
        old.successor = Some("new".to_owned());
        let mut repaired = cluster.clone();
        repaired.repair();
        for step in cluster.moves_to(&repaired) {
            assert!(cluster.apply(&step));
        }
        assert_eq!(cluster.placement()[0].len(), expected);
    }
}
