//! Tests how replicas share a node's memory, with fixed examples and with random writers that
//! outpace eviction.

mod coldness;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 1000 * MIB;

/// Describes `held` MiB of data under a `volatile` eviction policy.
fn data(held: u64, can_evict: bool) -> KeyspaceUsage {
    KeyspaceUsage { used_bytes: held * MIB, own_bytes: held * MIB, can_evict, spares_keys: true }
}

fn at(seconds: u64) -> Mono {
    Mono::default() + Duration::from_secs(seconds)
}

/// Creates the memory budget of a replica with `held` MiB of data, on the node whose counters are
/// `neighbours`. The replica has keys to evict unless it belongs to the root group.
fn member(
    neighbours: &NodeUsageCounters,
    is_root: bool,
    held: u64,
) -> (MemoryBudget, Option<ByteContribution>) {
    let counted = (!is_root).then(|| neighbours.count_member());
    let mut member = MemoryBudget::new(neighbours.clone(), is_root, LIMIT);
    member.on_tick(at(0), ReplicaFreshness::Recent);
    member.tell(data(held, !is_root), 0);
    member.tell_files(0, LIMIT);
    (member, counted)
}

/// Creates a root group and four shards that hold `held` MiB, in this order, and returns the result
/// of `ask` for each replica, in MiB.
fn ask_all(held: [u64; 5], ask: impl Fn(&MemoryBudget, u64) -> u64) -> [u64; 5] {
    let neighbours = NodeUsageCounters::default();
    let members: [_; 5] = std::array::from_fn(|at| member(&neighbours, at == 0, held[at]));
    std::array::from_fn(|at| ask(&members[at].0, held[at] * MIB) / MIB)
}

#[test]
fn a_replica_may_grow_into_all_unused_memory_but_only_by_its_share_at_a_time() {
    let held = [100, 700, 100, 0, 0];
    assert_eq!(ask_all(held, |it, _| it.limit(false)), [200, 800, 200, 100, 100]);
    assert_eq!(ask_all(held, |it, own| it.level(own).used), [900; 5]);
    assert_eq!(ask_all(held, |it, own| it.level(own).free), [20; 5]);
    assert_eq!(ask_all([100, 300, 300, 300, 1], |it, own| it.level(own).free), [0; 5]);
}

#[test]
fn the_first_snapshot_of_a_learner_is_not_counted_twice_once_it_is_installed() {
    let neighbours = NodeUsageCounters::default();
    let (parent, _) = member(&neighbours, true, 400);
    let (mut learner, _counted) = member(&neighbours, false, 0);
    learner.arriving_bytes = 390 * MIB;
    for (held, left) in [(0, 610), (400, 600)] {
        learner.tell(data(held, true), 0);
        assert_eq!(parent.limit(false) / MIB, left);
    }
}

#[test]
fn only_the_largest_shards_evict_and_a_full_cache_is_shared_equally() {
    let parts = |held| ask_all(held, |it, _| it.limit(true));
    assert_eq!(parts([200, 700, 0, 0, 0]), [225, 750, 378, 378, 378]);
    assert_eq!(parts([200, 500, 300, 100, 0]), [225, 343, 328, 256, 221]);
    assert_eq!(parts([200, 192, 193, 200, 700]), [225, 193, 193, 193, 193]);
}

#[test]
fn with_eviction_a_replica_grows_only_into_memory_that_other_replicas_can_free() {
    let neighbours = NodeUsageCounters::default();
    let (root, mut shard) = (member(&neighbours, true, 100), member(&neighbours, false, 900));
    for (kept, expected) in [(900, 100), (890, 110), (0, 125)] {
        shard.0.tell(data(kept, false), 0);
        shard.0.tell(data(900, true), 0);
        assert_eq!(root.0.limit(true) / MIB, expected);
    }
}

#[test]
fn during_a_split_the_root_group_gives_up_only_the_memory_that_the_child_needs() {
    let neighbours = NodeUsageCounters::default();
    let (mut root, _) = member(&neighbours, true, 0);
    root.tell(data(990, true), 0);
    assert_eq!(root.limit(true) / MIB, 1000);
    let (child, _counted) = member(&neighbours, false, 500);
    assert_eq!([root.limit(true) / MIB, child.limit(true) / MIB], [500; 2]);
    // After the split, the replica's keys belong to another shard.
    root.tell(KeyspaceUsage { own_bytes: 0, ..data(500, false) }, 0);
    assert_eq!(child.limit(true) / MIB, 968);
}

#[test]
fn other_replicas_yield_memory_to_an_incoming_snapshot_but_not_to_a_log_replay() {
    let neighbours = NodeUsageCounters::default();
    let (stays, mut other) = (member(&neighbours, false, 800), member(&neighbours, false, 0));
    other.0.on_tick(at(0), ReplicaFreshness::Behind);
    for (held, arriving, expected) in [(800, 0, 999), (0, 300, 682), (0, 0, 682)] {
        other.0.arriving_bytes = arriving * MIB;
        other.0.tell(data(held, true), 0);
        assert_eq!(stays.0.limit(true) / MIB, expected);
    }
}

#[test]
fn a_leader_with_the_disk_engine_grows_only_as_far_as_other_nodes_have_space() {
    let mut leader = MemoryBudget::new(NodeUsageCounters::default(), false, u64::MAX);
    leader.tell(data(0, true), 0);
    let (limit_bytes, others_bytes, part_bytes) = (LIMIT, 950 * MIB, 480 * MIB);
    leader.hear([NodeMemoryUsage { limit_bytes, others_bytes, part_bytes, shards: 2 }].into_iter());
    assert_eq!(leader.take_limit(true, true) / MIB, 109);
    // The leader's limit covers the 300 MiB that the shard uses on other nodes, although the
    // leader's own copy of the data is smaller.
    (leader.granted_bytes, leader.told_bytes) = (Some(LIMIT), Some(300 * MIB));
    assert_eq!(leader.take_limit(true, true) / MIB, 312);
}

#[test]
fn enabling_eviction_far_above_the_memory_limit_gives_each_shard_an_equal_share() {
    let neighbours = NodeUsageCounters::default();
    let (mut one, _other) = (member(&neighbours, false, 2000), member(&neighbours, false, 2000));
    assert_eq!([false, true].map(|evicts| one.0.take_limit(evicts, true) / MIB), [0, 499]);
}

#[test]
fn the_unevictable_size_of_a_shard_is_forgotten_unless_eviction_fails_again() {
    let neighbours = NodeUsageCounters::default();
    let (other, mut large) = (member(&neighbours, false, 100), member(&neighbours, false, 0));
    for (seconds, can_evict, left) in [
        (9, false, 88),
        (10, true, 88),
        (19, true, 88),
        (20, true, 499),
        (21, false, 88),
        (22, true, 88),
    ] {
        large.0.on_tick(at(seconds), ReplicaFreshness::Recent);
        large.0.tell(data(900, can_evict), 0);
        assert_eq!(other.0.limit(true) / MIB, left, "after {seconds} s");
    }
    large.0.tell(KeyspaceUsage { spares_keys: false, ..data(900, false) }, 0);
    assert_eq!(other.0.limit(true) / MIB, 499, "a policy that comes next may evict all");
}

#[test]
fn a_leader_with_nothing_to_evict_may_use_the_free_memory_of_a_follower_at_once() {
    let (mut leader, _counted) = member(&NodeUsageCounters::default(), false, 700);
    let (limit_bytes, others_bytes, part_bytes) = (LIMIT, 290 * MIB, 500 * MIB);
    leader.hear([NodeMemoryUsage { limit_bytes, others_bytes, part_bytes, shards: 2 }].into_iter());
    assert_eq!(leader.take_limit(true, true) / MIB, 500);
    leader.tell(data(700, false), 0);
    assert_eq!(leader.take_limit(true, true) / MIB, 710, "all that is free there, and no more");
}

#[test]
fn replicas_yield_memory_to_a_partitioned_replica_only_after_30_s_with_a_leader() {
    let neighbours = NodeUsageCounters::default();
    let (mut first, _second) = (member(&neighbours, false, 300), member(&neighbours, false, 300));
    let mut stuck = member(&neighbours, false, 0);
    stuck.0.on_tick(at(0), ReplicaFreshness::CutOff);
    stuck.0.tell(data(700, true), 0);
    assert_eq!(stuck.0.load().part_bytes, LIMIT);
    let (recent, cut_off) = (ReplicaFreshness::Recent, ReplicaFreshness::CutOff);
    for (seconds, freshness, part) in [
        (29, recent, 683),
        (30, recent, 144),
        (40, cut_off, 683),
        (99, recent, 683),
        (129, recent, 144),
    ] {
        first.0.on_tick(at(seconds), freshness);
        assert_eq!(first.0.limit(true) / MIB, part, "after {seconds} s");
    }
}

/// A shard of a [`TestNode`]: its bytes without a TTL, its bytes with a TTL, and its limit.
#[derive(Debug)]
struct TestShard {
    share: MemoryBudget,
    _counted: ByteContribution,
    lasting: u64,
    cached: u64,
    limit: u64,
}

impl TestShard {
    fn held(&self) -> u64 {
        self.lasting + self.cached
    }

    /// Updates the shard's limit, as a replica does after each entry and on each tick.
    fn look(&mut self) {
        let (used_bytes, own_bytes) = (self.held(), self.held());
        self.share.resize_profile(|| Some(own_bytes));
        self.share.tell(KeyspaceUsage { used_bytes, own_bytes, ..data(0, self.cached > 0) }, 0);
        self.limit = self.share.take_limit(true, true);
    }
}

/// A node with an empty root group, and with the leaders of several shards.
struct TestNode {
    _root: MemoryBudget,
    shards: Vec<TestShard>,
}

impl TestNode {
    fn new(count: usize) -> Self {
        let neighbours = NodeUsageCounters::default();
        let shard = |_| {
            let (share, counted) = member(&neighbours, false, 0);
            TestShard { share, _counted: counted.unwrap(), lasting: 0, cached: 0, limit: u64::MAX }
        };
        let (root, shards) = (member(&neighbours, true, 0).0, (0..count).map(shard).collect());
        let mut machine = Self { _root: root, shards };
        machine.shards.iter_mut().for_each(TestShard::look);
        machine
    }

    fn held(&self) -> u64 {
        self.shards.iter().map(TestShard::held).sum()
    }

    /// Writes as many of `bytes` to shard `at` as its limit allows. A shard above its limit evicts
    /// up to `pace` bytes.
    fn write(&mut self, at: usize, bytes: u64, has_ttl: bool, pace: u64) {
        let shard = &mut self.shards[at];
        shard.look();
        let taken = bytes.min(shard.limit.saturating_sub(shard.held()));
        *(if has_ttl { &mut shard.cached } else { &mut shard.lasting }) += taken;
        shard.cached -= shard.held().saturating_sub(shard.limit).min(pace).min(shard.cached);
        shard.look();
    }
}

proptest! {
    #[test]
    fn no_shard_reaches_its_memory_limit_before_the_node_is_nearly_full(
        count in 1..=16_usize,
        pace in 0..20 * MIB,
        writes in vec((any::<Index>(), 0..LIMIT / 4, any::<bool>()), 0..200),
    ) {
        let mut machine = TestNode::new(count);
        for (at, bytes, has_ttl) in writes {
            machine.write(at.index(count), bytes, has_ttl, pace);
            machine.shards.iter_mut().for_each(TestShard::look);
            let held = machine.held();
            prop_assert!(held <= LIMIT + reserve(LIMIT), "{held}: {:?}", machine.shards);
            // No shard may reach its limit while a tenth of the node's memory is free. The planner
            // of splits and moves keeps that tenth free, and relies on this property.
            let have_room = machine.shards.iter().all(|it| it.held() < it.limit);
            prop_assert!(have_room || held > LIMIT - LIMIT / 10, "{held}: {:?}", machine.shards);
        }
    }

    #[test]
    fn caches_that_keep_writing_converge_on_equal_shares_of_the_limit(
        firsts in vec(0..LIMIT, 1..=8),
    ) {
        let mut machine = TestNode::new(firsts.len());
        for (at, bytes) in firsts.iter().enumerate() {
            machine.write(at, *bytes, true, 0);
        }
        for at in (0..firsts.len()).cycle().take(200 * firsts.len()) {
            machine.write(at, 20 * MIB, true, 10 * MIB);
        }
        let (held, sizes) = (machine.held(), Vec::from_iter(machine.shards.iter().map(TestShard::held)));
        prop_assert!((LIMIT - LIMIT / 10..=LIMIT).contains(&held), "{sizes:?}");
        prop_assert!(sizes.iter().all(|it| *it == sizes[0]), "{sizes:?}");
    }
}

#[test]
fn a_dropped_replica_leaves_its_memory_and_disk_share_to_the_remaining_replicas() {
    let neighbours = NodeUsageCounters::default();
    let (stays, goes) = (member(&neighbours, false, 0), member(&neighbours, false, 300));
    let limits = || {
        let of = &stays.0;
        [of.limit(false), of.limit(true), of.volume().unwrap().bytes()].map(|it| it / MIB)
    };
    assert_eq!((limits(), neighbours.share().members()), ([700, 682, 108], 3));
    drop(goes);
    assert_eq!((limits(), neighbours.share().members()), ([1000, 1000, 500], 2));
}

#[test]
fn a_leader_limits_memory_by_the_node_that_is_closest_to_its_own_limit() {
    let neighbours = NodeUsageCounters::default();
    let (mut leader, _other) = (member(&neighbours, false, 50), member(&neighbours, false, 600));
    let load = |limit, others, part, shards| NodeMemoryUsage {
        limit_bytes: limit * MIB,
        others_bytes: others * MIB,
        part_bytes: part * MIB,
        shards,
    };
    let (small, full) = (load(500, 0, 300, 1), load(4000, 3900, 400, 9));
    leader.0.hear([small].into_iter());
    assert_eq!(leader.0.limit(false), 400 * MIB);
    leader.0.hear([small, full].into_iter());
    let level = UsageAndLimit { used: 3950 * MIB, limit: 4000 * MIB, free: 5 * MIB };
    assert_eq!((leader.0.level(50 * MIB), leader.0.limit(true)), (level, 300 * MIB));
    assert_eq!(leader.0.steady_part() / MIB, 444);

    // The same change in memory use must be reported only on a node that is nearly full.
    let is_news = |it: NodeMemoryUsage| {
        it.differs(
            NodeMemoryUsage { others_bytes: it.others_bytes + 5 * MIB, ..it },
            50 * MIB,
            false,
        )
    };
    assert!(is_news(full) && !is_news(small) && !is_news(NodeMemoryUsage::unknown(u64::MAX)));
}

#[test]
fn without_a_node_memory_limit_a_replica_has_no_memory_limit() {
    let neighbours = NodeUsageCounters::default();
    let _other = member(&neighbours, false, 600);
    let member = MemoryBudget::new(neighbours, false, u64::MAX);
    assert_eq!([member.limit(false), member.limit(true), member.steady_part()], [u64::MAX; 3]);
}

#[test]
fn a_large_shard_has_the_disk_space_for_its_snapshot_and_a_small_one_still_has_some() {
    let parts = |held| ask_all(held, |it, _| it.volume().unwrap().bytes());
    assert_eq!(parts([0; 5]), [200; 5]);
    assert_eq!(parts([0, 200, 0, 0, 0]), [110, 560, 110, 110, 110]);
    assert_eq!(parts([0, 400, 200, 0, 0]), [50, 550, 300, 50, 50]);
}
