//! Tests how the coldness of keys moves memory between the shards of a node.

use quorate_keyspace::COLDNESS_CLASSES;

use super::{LIMIT, MIB, TestNode, TestShard, member};
use crate::context::memory_share::{EvictionHistogram, NodeMemoryUsage, NodeUsageCounters};

const WARM: usize = 2;
const COLD: usize = 12;

/// Gives `shard` an exact coldness histogram, with all evictable data in `class`.
fn sample(shard: &mut TestShard, class: usize) {
    let mut classes = vec![0; COLDNESS_CLASSES];
    classes[class] = shard.cached;
    shard.share.part.profile = Some(EvictionHistogram::new(classes, shard.held()));
    shard.look();
}

/// Builds a node with two shards. Each tuple holds a shard's unevictable MiB, its evictable MiB,
/// and the coldness class of the evictable data.
fn node(shards: [(u64, u64, usize); 2]) -> TestNode {
    let mut machine = TestNode::new(shards.len());
    for (shard, (lasting, cached, class)) in machine.shards.iter_mut().zip(shards) {
        shard.lasting = lasting * MIB;
        shard.cached = cached * MIB;
        sample(shard, class);
    }
    machine
}

/// Lets every shard evict down to its share of the memory, and returns the resulting sizes in MiB.
fn evict(machine: &mut TestNode) -> [u64; 2] {
    machine.shards.iter_mut().for_each(TestShard::look);
    [0, 1].map(|at| {
        let shard = &mut machine.shards[at];
        shard.cached -= shard.held().saturating_sub(shard.share.eviction_bytes).min(shard.cached);
        shard.look();
        shard.held() / MIB
    })
}

#[test]
fn a_busy_cache_takes_memory_from_an_idle_cache_between_two_samples() {
    let mut machine = node([(0, 10, WARM), (0, 900, COLD)]);
    for size in (20..=800).step_by(10) {
        machine.shards[0].cached += 10 * MIB;
        assert_eq!(evict(&mut machine)[0], size);
        assert!((LIMIT * 9 / 10..=LIMIT).contains(&machine.held()), "at {size} MiB");
    }
}

#[test]
fn warm_keys_of_a_large_shard_are_not_evicted_for_cold_keys_in_another_shard() {
    let mut machine = node([(700, 1, WARM), (0, 100, COLD)]);
    for _ in 0..100 {
        machine.shards[1].cached += 50 * MIB;
        assert_eq!(evict(&mut machine)[0], 701);
        assert!(machine.held() <= LIMIT);
    }
}

#[test]
fn shards_that_are_about_equally_cold_get_equal_parts() {
    let [first, second] = evict(&mut node([(0, 700, COLD - 1), (0, 600, COLD)]));
    assert_eq!(first, second);
}

#[test]
fn a_sample_that_missed_the_evictable_data_does_not_stop_eviction() {
    let mut machine = node([(1100, 0, COLD), (0, 10, COLD)]);
    (machine.shards[0].lasting, machine.shards[0].cached) = (0, 1100 * MIB);
    machine.shards[0].share.kept_bytes = 0;
    evict(&mut machine);
    assert!(machine.held() <= LIMIT);
}

#[test]
fn the_learner_of_a_split_gets_the_same_share_as_its_parent_despite_warmer_keys() {
    let mut machine = node([(50, 850, COLD), (50, 850, WARM)]);
    machine.shards[1].share.part.is_forking = true;
    machine.shards[1].look();
    let [parent, learner] = evict(&mut machine);
    assert!(parent == learner && parent > 450, "{parent} and {learner} MiB");
}

#[test]
fn a_follower_counts_cold_data_of_other_shards_on_its_node_as_available_memory() {
    let machine = node([(600, 1, WARM), (0, 340, COLD)]);
    assert!(machine.shards[0].share.load().part_bytes > 900 * MIB);
}

#[test]
fn a_shard_with_nothing_to_evict_relies_on_other_shards_only_if_they_can_evict() {
    for (cached, waits) in [(300, true), (0, false)] {
        let mut machine = node([(700, 0, WARM), (0, cached, COLD)]);
        machine.shards[0].look();
        assert_eq!(machine.shards[0].share.relies_on_neighbours, waits);
    }
}

#[test]
fn a_leader_waits_for_eviction_by_another_shard_on_the_node_of_a_follower() {
    let (mut leader, _counted) = member(&NodeUsageCounters::default(), false, 0);
    leader.tell(super::data(700, false), 0);
    for (part, waits) in [(950, true), (700, false)] {
        let (limit_bytes, others_bytes, part_bytes) = (LIMIT, 300 * MIB, part * MIB);
        let load = NodeMemoryUsage { limit_bytes, others_bytes, part_bytes, shards: 2 };
        leader.hear([load].into_iter());
        leader.take_limit(true, true);
        assert_eq!(leader.relies_on_neighbours, waits);
    }
}

#[test]
fn a_shard_gets_its_memory_share_of_a_full_node_only_after_other_shards_evict() {
    let (mut leader, _counted) = member(&NodeUsageCounters::default(), false, 0);
    leader.tell(super::data(10, false), 0);
    let (limit_bytes, others_bytes, part_bytes) = (LIMIT, 990 * MIB, 500 * MIB);
    let full = NodeMemoryUsage { limit_bytes, others_bytes, part_bytes, shards: 2 };
    leader.hear([full].into_iter());
    assert!(leader.take_limit(true, true) < 100 * MIB);
    leader.hear([full.after_eviction()].into_iter());
    assert_eq!(leader.take_limit(true, true), part_bytes);
}
