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
fn the_margin_above_the_buffer_pool_limit_grows_with_the_spare_memory_of_the_node() {
    let pool = pool();
    // A node always reports at least an eighth of its memory limit as spare.
    for (limit, spare, expected) in
        [(768, 96, 40), (768, 768, 128), (480, 480, 160), (3072, 384, 128)]
    {
        pool.set_max_memory(limit << 20);
        pool.set_spare_memory(spare << 20);
        assert_eq!(pool.margin(), expected * MIB);
    }
}

#[test]
fn a_client_with_small_buffers_is_served_even_if_other_clients_overfill_the_pool() {
    let pool = pool();
    let large = Vec::from_iter((0..40).map(|_| charge(&pool, "default", 25 * MIB)));
    let mut small = charge(&pool, "default", 0);
    assert!(small.account().has_space_for(2 * MIB));
    assert_eq!(small.account().check_reply(2 * MIB), Ok(()));
    assert!(grows(&mut small, 5 * MIB) && !small.is_overdrawn());
    assert!(large[39].account().must_pause() && !small.account().must_pause());
}

#[test]
fn a_user_with_many_connections_leaves_memory_for_another_user() {
    let pool = pool();
    let mut noisy = Vec::from_iter((0..500).map(|_| charge(&pool, "noisy", 0)));
    let admitted = noisy.iter_mut().map(|it| usize::from(grows(it, MIB))).sum::<usize>();
    assert_eq!(admitted, 80, "four fifths of the pool, including the overdraft");
    assert!(grows(&mut charge(&pool, "shop", 0), 9 * MIB));
    assert_eq!(pool.used_by_user(), BTreeMap::from([(Bytes::from("noisy"), 80 * MIB)]));
}

#[test]
fn a_stalled_client_is_evicted_after_a_second_but_only_if_its_memory_is_needed() {
    let pool = pool();
    let mut hung = charge(&pool, "noisy", 0);
    let pausing = charge(&pool, "shop", MIB);
    assert!(grows(&mut hung, 90 * MIB));
    hung.account().set_awaited(ReleaseCondition::Sending);
    pausing.account().set_awaited(ReleaseCondition::Sending);
    review_for(&pool, 5000);
    assert_eq!(pool.evictions(), 0);

    hung.account().record_transfer(MIB);
    let mut waiting = charge(&pool, "shop", 0);
    assert!(!grows(&mut waiting, 70 * MIB));
    review_for(&pool, 1000);
    assert_eq!(pool.evictions(), 0);
    review_for(&pool, 200);
    assert!(hung.account().is_evicted() && !pausing.account().is_evicted());
    drop(hung);
    assert!(grows(&mut waiting, 70 * MIB));
}

#[test]
fn a_client_that_reads_in_bursts_stays_but_one_that_reads_too_slowly_is_evicted() {
    let pool = pool();
    let [bursty, trickling] = [(); 2].map(|()| charge(&pool, "shop", 60 * MIB));
    bursty.account().set_awaited(ReleaseCondition::Reading);
    trickling.account().set_awaited(ReleaseCondition::Reading);
    for round in 0..3 {
        review_for(&pool, 9000);
        assert_eq!(trickling.account().is_evicted(), round > 0);
        bursty.account().record_transfer(MIB);
        trickling.account().record_transfer(MIB / 16);
    }
    assert!(!bursty.account().is_evicted());
}

#[test]
fn clients_waiting_for_memory_are_evicted_only_after_prolonged_pool_exhaustion() {
    let pool = pool();
    let mut holder = charge(&pool, "shop", 0);
    assert!(grows(&mut holder, 70 * MIB) && holder.is_overdrawn());
    let mut writers = Vec::from_iter((0..4).map(|_| charge(&pool, "noisy", 30 * MIB)));
    for charge in &mut writers {
        charge.account().set_awaited(ReleaseCondition::Sending);
        assert!(!grows(charge, 70 * MIB));
    }
    review_for(&pool, 9000);
    assert!(pool.is_exhausted());
    review_for(&pool, 9000);
    assert_eq!(pool.evictions(), 0);
    assert!(pool.is_exhausted());
    pool.review();
    assert_eq!(pool.evictions(), 4);
}

#[test]
fn a_large_read_waits_above_the_pool_limit_and_fails_above_the_pool_ceiling() {
    let pool = pool();
    let (reader, mut holder) = (pool.account(), charge(&pool, "default", 0));
    assert!(grows(&mut holder, 2 * pool.ceiling()));
    let mut others = charge(&pool, "default", pool.limit());
    assert!(reader.has_space_for(70 * MIB) && !pool.is_exhausted());
    others.set(pool.ceiling());
    assert!(!reader.has_space_for(70 * MIB) && pool.is_exhausted());
    assert_eq!(reader.check_reply(70 * MIB), Ok(()));
    others.set(pool.ceiling() + MIB);
    assert_eq!(reader.check_reply(70 * MIB), Err(Pool::overloaded()));
}

/// A client of the random test, which sends one request or reads one reply.
struct Client {
    charge: Charge,
    size: usize,
    is_read: bool,
    /// The client never reads its reply, or never sends the end of its request.
    hangs: bool,
}

impl Client {
    /// Performs one step, and returns whether the client has finished.
    fn step(&mut self) -> bool {
        let account = self.charge.account().clone();
        if account.is_evicted() {
            assert!(self.hangs, "a client that makes progress was evicted");
            return true;
        }
        if self.charge.bytes() == self.size {
            let awaited =
                if self.is_read { ReleaseCondition::Reading } else { ReleaseCondition::Sending };
            account.set_awaited(if self.hangs { awaited } else { ReleaseCondition::Node });
            return !self.hangs;
        }
        if !self.is_read {
            let next = reservation(self.size, self.charge.bytes());
            grows(&mut self.charge, next);
        } else if account.has_space_for(self.size) {
            self.charge.set(self.size);
        }
        false
    }
}

#[test]
fn random_clients_never_deadlock_on_the_pool_and_only_hung_clients_are_evicted() {
    const SIZE_MAX: usize = 40 * MIB;
    for seed in 1..=200_u64 {
        let mut state = seed;
        let mut below = |limit: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            usize::try_from(state >> 33).unwrap() % limit
        };
        let pool = pool();
        let mut clients = Vec::from_iter((0..60).map(|_| Client {
            charge: charge(&pool, ["a", "b", "c"][below(3)], 0),
            size: 1 + (below(SIZE_MAX) >> below(6)),
            is_read: below(2) == 0,
            hangs: below(5) == 0,
        }));
        for step in 0.. {
            assert!(step < 100_000, "seed {seed}: the clients are deadlocked");
            if clients.iter().all(|client| client.hangs) {
                break;
            }
            let at = below(clients.len());
            let has_left = seed.is_multiple_of(2) && below(200) == 0;
            if has_left || clients[at].step() {
                clients.swap_remove(at);
            }
            if below(20) == 0 {
                pool.review();
            }
            // The bound is the sum of the covered memory and the debt of reads (each up to the
            // limit), the reply that crossed the limit, and the overdraft.
            assert!(pool.used() <= 2 * pool.limit() + 2 * SIZE_MAX, "seed {seed}: {}", pool.used());
        }
        drop(clients);
        assert_eq!((pool.used(), pool.is_over_limit()), (0, false), "seed {seed}");
    }
}

#[test]
fn a_slow_upload_reserves_at_most_twice_what_has_arrived() {
    assert_eq!(reservation(MIB, 0), MIB);
    let steps = [0, 1, 2, 5, 16].map(|received| reservation(30 * MIB, received * MIB) / MIB);
    assert_eq!(steps, [2, 2, 4, 8, 30]);
}

#[test]
fn hung_subscribers_and_blocked_commands_do_not_postpone_reads_indefinitely() {
    let pool = Pool::with_limit(BUFFER_POOL_BYTES_MIN);
    let _messages = pool.account_of(SharedBufferKind::UnreadMessages).charge(pool.limit() * 3 / 4);
    let _blocked = pool.account_of(SharedBufferKind::BlockedCommands).charge(pool.limit() / 3);
    assert!(pool.is_over_limit() && !pool.is_exhausted());
    let _replies = pool.account().charge(pool.limit() + 1);
    assert!(pool.is_exhausted());
}

#[test]
fn subscription_memory_is_refused_above_the_pool_ceiling_and_reported_once() {
    let pool = Pool::default();
    let account = pool.account_of(SharedBufferKind::Subscriptions);
    assert!(account.check_lasting(pool.ceiling() + 1).is_err());
    assert_eq!(pool.take_refusals(), [SharedBufferKind::Subscriptions]);
    let _held = account.charge(pool.ceiling() - 100);
    assert_eq!(account.check_lasting(100), Ok(()));
    assert_eq!(pool.take_refusals(), []);
    assert!(account.check_lasting(101).is_err());
    // One kind of client does not lock out the others.
    assert_eq!(pool.account_of(SharedBufferKind::BlockedCommands).check_lasting(1 << 20), Ok(()));
}

#[test]
fn a_pool_full_error_names_the_kind_of_consumer_that_was_refused() {
    let pool = pool();
    for consumer in SharedBufferKind::ALL {
        let error = pool.account_of(consumer).check_lasting(pool.ceiling() + 1).unwrap_err();
        assert!(error.to_string().contains(consumer.name()), "{error}");
        assert_eq!(pool.take_refusals(), [consumer]);
    }
}

#[test]
fn a_raised_pubsub_output_limit_exempts_the_extra_unread_messages_from_the_pool() {
    let pool = pool();
    pool.set_max_memory(768 << 20);
    for (hard, limit, counted) in [("32mb", 64, 500), ("0", 768, 64), ("400mb", 400, 164)] {
        pool.set_output_limits(pool.output_limits().with(&format!("pubsub {hard} 0 0")).unwrap());
        let _unread = pool.account_of(SharedBufferKind::UnreadMessages).charge(500 * MIB);
        assert_eq!((pool.unread_messages_limit(), pool.used()), (limit * MIB, counted * MIB));
    }
    assert_eq!((pool.queue_limit(), pool.used()), (64 * MIB, 0));
}
