//! Tests the ordering and size limits of the invalidation queue.

use super::*;

fn key(name: &[u8]) -> Invalidation {
    [Bytes::copy_from_slice(name)].into_iter().collect()
}

fn taken(queue: &Invalidations) -> Vec<Invalidation> {
    std::iter::from_fn(|| queue.take()).collect()
}

#[test]
fn an_invalidation_waits_for_earlier_reads_and_not_for_later_ones() {
    let queue = Invalidations::new(&Pool::default());
    queue.push(key(b"a"));
    queue.begin_read();
    queue.push(key(b"b"));
    queue.begin_read();
    assert_eq!(taken(&queue), [key(b"a")]);
    queue.end_read();
    assert_eq!(taken(&queue), [key(b"b")]);
}

#[test]
fn a_full_invalidation_is_sent_at_once_and_again_after_a_concurrent_read_ends() {
    let queue = Invalidations::new(&Pool::default());
    queue.push(Invalidation::All);
    assert_eq!(taken(&queue), [Invalidation::All]);
    queue.begin_read();
    queue.push(key(b"a"));
    queue.push(Invalidation::All);
    assert_eq!(taken(&queue), [Invalidation::All]);
    queue.end_read();
    assert_eq!(taken(&queue), [Invalidation::All]);
}

#[test]
fn too_many_invalidations_for_the_pool_collapse_into_one_for_the_whole_cache() {
    for limit in [80 << 20, 512 << 20] {
        let (pool, long) = (Pool::with_limit(limit), key(&vec![0; 60_000]));
        let fill = |count| {
            let queue = Invalidations::new(&pool);
            (0..count).for_each(|_| queue.push(long.clone()));
            queue
        };
        let fitting = limit / 16 / long.weight();
        assert_eq!(taken(&fill(fitting)).len(), fitting);
        assert_eq!(taken(&fill(fitting + 1)), [Invalidation::All]);
        let many: Vec<_> = (0..100).map(|_| fill(fitting)).collect();
        assert!(pool.used() <= limit / 2 + many.len() * FREE_BYTES);
        assert_eq!(taken(&many[7]).len(), fitting);
        assert_eq!(many[99].take(), Some(Invalidation::All));
        drop(many);
        assert_eq!(pool.used(), 0);
    }
}

#[test]
fn invalidations_count_in_the_buffer_pool_and_stay_below_its_ceiling() {
    let (pool, long) = (Pool::with_limit(64 << 20), key(&vec![0; 1 << 20]));
    let queue = Invalidations::new(&pool);
    queue.push(long.clone());
    assert_eq!(pool.used(), long.weight());
    // Fill the buffer pool with many small accounts of different users, so that the pool has no
    // memory left for the queue.
    let small = |user: usize| pool.internal_account(user.to_string().into()).charge(128 << 10);
    let others = Vec::from_iter((0..pool.ceiling() / (128 << 10)).map(small));
    queue.push(long);
    assert_eq!((taken(&queue), pool.used()), (vec![Invalidation::All], others.len() * (128 << 10)));
}

#[test]
fn a_read_that_delays_an_invalidation_for_a_whole_period_invalidates_the_entire_cache() {
    let queue = Invalidations::new(&Pool::default());
    let key = Invalidation::from_iter([Bytes::from_static(b"k")]);
    let after_period = || {
        queue.limit_delay();
        queue.take()
    };
    queue.begin_read();
    assert_eq!([after_period(), after_period()], [None, None], "nothing is delayed");
    queue.push(key.clone());
    assert_eq!(after_period(), None);
    queue.end_read();
    queue.begin_read();
    queue.push(key.clone());
    assert_eq!(after_period(), Some(key), "the first read has ended in time");
    assert_eq!([after_period(), after_period()], [Some(Invalidation::All), None]);
    queue.end_read();
    assert_eq!(queue.take(), Some(Invalidation::All), "the reply may be outdated, too");
}
