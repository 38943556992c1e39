//! Tests the pool's rules with a pool of 100 MiB.

use std::task::Context;

use super::*;

const MIB: usize = 1024 * 1024;

fn pool() -> Pool {
    Pool::with_limit(100 * MIB)
}

fn charge(pool: &Pool, user: &'static str, bytes: usize) -> Charge {
    let account = pool.account();
    account.set_user(&Bytes::from(user));
    account.charge(bytes)
}

fn grows(charge: &mut Charge, bytes: usize) -> bool {
    charge.poll_grow(&mut Context::from_waker(Waker::noop()), bytes).is_ready()
}

fn review_for(pool: &Pool, millis: u128) {
    for _ in 0..millis / REVIEW_INTERVAL.as_millis() {
        pool.review();
    }
}

#[test]
fn the_pool_is_a_sixth_of_the_memory_limit_within_its_bounds() {
    let pool = pool();
    for (max_memory, expected) in [(768 << 20, 128), (1 << 20, 80), (u64::MAX, 512)] {
        pool.set_max_memory(max_memory);
        assert_eq!(pool.limit(), expected * MIB);
    }
}

#[test]
fn only_the_account_above_its_share_is_paused() {
    let pool = pool();
    let large = charge(&pool, "default", 80 * MIB);
    let mut small = charge(&pool, "default", 0);
    assert!(grows(&mut small, 5 * MIB) && !small.is_overdrawn());
    assert!(large.account().must_pause());
    assert!(!small.account().must_pause());
}

#[test]
fn a_user_with_many_connections_cannot_take_the_reserve_of_another_user() {
    let pool = pool();
    let mut noisy = Vec::from_iter((0..500).map(|_| charge(&pool, "noisy", 0)));
    let admitted = noisy.iter_mut().map(|it| usize::from(grows(it, MIB))).sum::<usize>();
    assert_eq!(admitted, 76, "three quarters of the pool, and one overdraft");
    assert!(grows(&mut charge(&pool, "shop", 0), 10 * MIB));
    assert_eq!(pool.used_by_user(), BTreeMap::from([(Bytes::from("noisy"), 76 * MIB)]));
}

#[test]
fn a_stalled_client_is_evicted_after_a_second_but_only_if_its_memory_is_needed() {
    let pool = pool();
    let mut hung = charge(&pool, "noisy", 0);
    let pausing = charge(&pool, "shop", MIB);
    assert!(grows(&mut hung, 90 * MIB));
    hung.account().set_awaits_client(true);
    pausing.account().set_awaits_client(true);
    review_for(&pool, 5000);
    assert_eq!(pool.evictions(), 0);

    hung.account().record_transfer(MIB);
    let mut waiting = charge(&pool, "shop", 0);
    assert!(!grows(&mut waiting, 30 * MIB));
    review_for(&pool, 1000);
    assert_eq!(pool.evictions(), 0);
    review_for(&pool, 200);
    assert!(hung.account().is_evicted() && !pausing.account().is_evicted());
    drop(hung);
    assert!(grows(&mut waiting, 30 * MIB));
}

#[test]
fn hung_readers_are_evicted_together_even_if_they_wait_for_more_memory() {
    let pool = pool();
    let mut hung = Vec::from_iter((0..10).map(|_| charge(&pool, "noisy", 9 * MIB)));
    for charge in &mut hung {
        charge.account().set_awaits_client(true);
        grows(charge, 10 * MIB);
    }
    let mut waiting = charge(&pool, "shop", 0);
    assert!(!grows(&mut waiting, 30 * MIB));
    review_for(&pool, 1000);
    assert_eq!(pool.evictions(), 8);
}

#[test]
fn large_reads_are_postponed_for_unread_replies_but_not_for_unanswered_requests() {
    let pool = pool();
    let charges = [(); 3].map(|()| charge(&pool, "default", 40 * MIB));
    for awaits_client in [false, true] {
        charges.iter().for_each(|charge| charge.account().set_awaits_client(awaits_client));
        pool.review();
        assert_eq!(pool.is_exhausted(), awaits_client);
    }
}

#[test]
fn far_beyond_the_limit_only_the_reads_of_large_accounts_are_rejected() {
    let pool = pool();
    assert_eq!(pool.check_reply(0, 2 * pool.ceiling()), Ok(()), "the protocol reports the size");
    let large = charge(&pool, "default", pool.ceiling());
    assert_eq!(pool.check_reply(large.bytes(), MIB), Err(Pool::overloaded()));
    assert_eq!(pool.check_reply(0, MIB), Ok(()));
}

#[test]
fn requests_that_grow_in_random_steps_all_finish_within_one_overdraft() {
    for seed in 1..=200_u64 {
        let mut state = seed;
        let mut below = |limit: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            usize::try_from(state >> 33).unwrap() % limit
        };
        let pool = pool();
        let mut requests = Vec::new();
        for _ in 0..40 {
            requests.push((charge(&pool, ["a", "b", "c"][below(3)], 0), 1 + below(40 * MIB)));
        }
        for _ in 0..100_000 {
            let at = below(requests.len().max(1));
            let Some((charge, size)) = requests.get_mut(at) else { break };
            let next = (charge.bytes() + 4 * MIB).min(*size);
            let has_left = seed.is_multiple_of(2) && below(100) == 0;
            if has_left || (grows(charge, next) && next == *size) {
                requests.swap_remove(at);
            }
            assert!(pool.used() <= 140 * MIB, "seed {seed}: {} bytes", pool.used());
        }
        assert!(requests.is_empty(), "seed {seed}: the requests are deadlocked");
        assert_eq!((pool.used(), pool.review()), (0, false), "seed {seed}");
    }
}

#[test]
fn a_slow_upload_reserves_at_most_twice_what_has_arrived() {
    assert_eq!(reservation(MIB, 0), MIB);
    let steps = [0, 1, 2, 5, 16].map(|received| reservation(30 * MIB, received * MIB) / MIB);
    assert_eq!(steps, [2, 2, 4, 8, 30]);
}
