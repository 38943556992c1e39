//! Tests the library's API for versioned keys, including leases, watches, locks and elections.

use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use quorate_api::versioned::{first, lock};

use super::{LONG, alone, run, stable_leader};
use crate::ErrorKind;
use crate::testkit::Cluster;
use crate::versioned::{
    Compact, DeleteRange, Event, EventKind, KeyRange, LeaseList, LeaseRevoke, Lock, Put,
    RangeRequest, Refusal, Versioned, Watch, WatchRequest,
};

/// A TTL that is long enough for a lease to outlive any test.
const TTL: Duration = Duration::from_secs(600);

async fn contenders(keys: &Versioned) -> Watch {
    keys.watch(WatchRequest::new(lock::contenders(b"l"))).await.unwrap()
}

async fn one(watch: &mut Watch) -> Event {
    let mut events = watch.next().await.unwrap().events;
    assert_eq!(events.len(), 1, "{events:?}");
    events.remove(0)
}

/// Polls the lock request `waiter` until `watch` reports that the request has written its key.
/// Panics if the request completes instead of waiting.
async fn queued(
    waiter: Pin<&mut impl Future<Output = Result<Lock, crate::Error>>>,
    watch: &mut Watch,
) -> Event {
    first(async { panic!("it did not wait: {:?}", waiter.await) }, one(watch)).await
}

#[test]
fn history_is_read_until_it_is_compacted() {
    run(async {
        let node = alone().await;
        let keys = node.versioned();
        let (old, new) = (keys.put("a", "1").await.unwrap(), keys.put("a", "2").await.unwrap());
        let at = |revision| RangeRequest { revision, ..RangeRequest::new(KeyRange::key("a")) };
        assert_eq!(keys.execute(&at(old)).await.unwrap().kvs[0].value, "1");
        keys.execute(&Compact { revision: new }).await.unwrap();
        let compacted = Some(Refusal::Compacted { revision: new });
        assert_eq!(keys.execute(&at(old)).await.unwrap_err().refusal(), compacted);
        let request = WatchRequest::new(KeyRange::all()).starting_at(old);
        let mut watch = keys.watch(request).await.unwrap();
        for _ in 0..2 {
            assert_eq!(watch.next().await.unwrap_err().refusal(), compacted);
        }
        assert_eq!(node.store().get("a").await.unwrap(), None);
        assert_eq!((keys.delete("a").await, keys.delete("a").await), (Ok(true), Ok(false)));
    });
}

#[test]
fn a_handle_with_an_idempotency_key_applies_a_put_once_and_can_acquire_a_lock() {
    run(async {
        let node = alone().await;
        let keys = node.store().idempotency_key("once").versioned();
        assert_eq!(keys.put("a", "1").await.unwrap(), keys.put("a", "1").await.unwrap());
        assert_eq!(keys.get("a").await.unwrap().unwrap().version, 1);
        assert!(keys.lock("l", TTL).await.unwrap().release().await.unwrap());
    });
}

#[test]
fn a_lease_is_renewed_automatically_until_its_handle_is_dropped() {
    run(async {
        let node = alone().await;
        let keys = node.versioned();
        let mut watch = contenders(&keys).await;
        let lease = keys.lease(Duration::from_secs(5)).await.unwrap();
        let other = keys.execute(&crate::versioned::LeaseGrant { ttl: 7, id: 0 }).await.unwrap();
        lease.put("l/kept", "").await.unwrap();
        one(&mut watch).await;
        keys.execute(&Put { lease: other.id, ..Put::new("l/left", "") }).await.unwrap();
        one(&mut watch).await;
        assert_eq!(one(&mut watch).await.kv.key, "l/left");
        assert!(lease.is_alive());
        drop(lease);
        assert_eq!(one(&mut watch).await.kv.key, "l/kept");
    });
}

#[test]
fn a_lock_holder_without_a_majority_is_notified_before_another_gets_the_lock() {
    run(async {
        let cluster = Cluster::start(3).await.unwrap();
        let keys = |name| cluster.store(name).timeout(LONG).versioned();
        let cut_off = keys("n3").lock("l", Duration::from_secs(3)).await.unwrap();
        cluster.partition(&["n3"]);
        let next = keys("n1").lock("l", TTL).await.unwrap();
        assert!(!cut_off.lease().is_alive() && next.token() > cut_off.token());
        cut_off.lost().await;
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test measures how long a call retries")]
fn a_lock_waiter_on_a_partitioned_node_keeps_retrying_until_its_timeout() {
    run(async {
        let cluster = Cluster::start(3).await.unwrap();
        let keys = |name, timeout| cluster.store(name).timeout(timeout).versioned();
        let timeout = Duration::from_secs(8);
        let (long, short) = (keys("n3", LONG), keys("n3", timeout));
        let holder = keys("n1", LONG).lock("l", TTL).await.unwrap();
        let mut watch = contenders(&long).await;
        let (mut patient, mut impatient) = (pin!(long.lock("l", TTL)), pin!(short.lock("l", TTL)));
        queued(patient.as_mut(), &mut watch).await;
        queued(impatient.as_mut(), &mut watch).await;
        let partitioned_at = Instant::now();
        cluster.partition(&["n3"]);
        assert!(impatient.await.is_err());
        assert!(partitioned_at.elapsed() >= timeout, "the waiter gave up before its timeout");
        cluster.heal();
        assert!(holder.release().await.unwrap());
        assert!(patient.await.unwrap().release().await.unwrap());
    });
}

#[test]
fn a_released_lock_passes_to_the_next_waiter_that_was_not_dropped_or_revoked() {
    run(async {
        let node = alone().await;
        let keys = node.versioned();
        let holder = keys.lock("l", TTL).await.unwrap();
        let mut watch = contenders(&keys).await;
        let mut dropped = Box::pin(keys.lock("l", TTL));
        let (mut revoked, mut last) = (pin!(keys.lock("l", TTL)), pin!(keys.lock("l", TTL)));
        let dropped_key = queued(dropped.as_mut(), &mut watch).await.kv.key;
        let id = queued(revoked.as_mut(), &mut watch).await.kv.lease;
        let token = queued(last.as_mut(), &mut watch).await.kv.create_revision;

        drop(dropped);
        let gone = one(&mut watch).await;
        assert_eq!((gone.kind, gone.kv.key), (EventKind::Delete, dropped_key));
        keys.execute(&LeaseRevoke { id }).await.unwrap();
        assert_eq!(revoked.await.unwrap_err().refusal(), Some(Refusal::LeaseNotFound));
        assert!(holder.release().await.unwrap());
        let last = last.await.unwrap();
        assert_eq!(last.token(), token);

        let range = KeyRange::key(last.key().clone());
        keys.execute(&DeleteRange { range, prev_kv: false }).await.unwrap();
        let revision = keys.put("later", "").await.unwrap();
        keys.execute(&Compact { revision }).await.unwrap();
        last.lost().await;
        assert!(!last.proclaim("late").await.unwrap() && !last.release().await.unwrap());
    });
}

#[test]
fn a_try_lock_that_times_out_leaves_no_key() {
    run(async {
        let node = alone().await;
        let keys = node.versioned();
        let holder = keys.lock("l", TTL).await.unwrap();
        assert!(keys.try_lock("l", TTL, Duration::from_millis(20)).await.unwrap().is_none());
        assert_eq!(keys.list("l/").await.unwrap().count, 1);
        assert_eq!(&keys.leader("l").await.unwrap().unwrap().key, holder.key());
        assert!(keys.execute(&LeaseList).await.unwrap().leases.contains(&holder.lease().id()));
        node.shutdown().await.unwrap();
        holder.lost().await;
        assert_eq!(keys.lock("l", TTL).await.unwrap_err().kind(), ErrorKind::Stopped);
    });
}

#[test]
fn a_slow_election_observer_sees_every_change_of_the_elected_leader() {
    run(async {
        let node = alone().await;
        let keys = node.versioned();
        let mut observer = keys.observe("l").await.unwrap();
        assert_eq!(observer.next().await.unwrap().leader, None);
        for name in ["ann", "bob"] {
            let leader = keys.campaign("l", name, TTL).await.unwrap();
            assert!(keys.try_lock("l", TTL, Duration::ZERO).await.unwrap().is_none());
            assert!(leader.proclaim(name.to_uppercase()).await.unwrap());
            assert!(leader.release().await.unwrap());
        }
        for expected in [Some("ann"), Some("ANN"), None, Some("bob"), Some("BOB"), None] {
            let leader = observer.next().await.unwrap().leader;
            assert_eq!(leader.map(|it| it.value), expected.map(Into::into));
        }
    });
}

#[test]
fn a_lock_stays_exclusive_with_rising_fencing_tokens_when_the_raft_leader_dies() {
    let mut cluster = run(Cluster::start_with(3, stable_leader)).unwrap();
    assert_eq!(run(cluster.leader()).unwrap(), "n1");
    let (is_held, highest) = (AtomicBool::new(false), AtomicI64::new(0));
    let contend = async |keys: Versioned| {
        for _ in 0..10 {
            let lock = keys.lock("l", TTL).await.unwrap();
            assert!(!is_held.swap(true, Ordering::SeqCst));
            assert!(highest.swap(lock.token(), Ordering::SeqCst) < lock.token());
            keys.put("work", "").await.unwrap();
            is_held.store(false, Ordering::SeqCst);
            assert!(lock.release().await.unwrap());
        }
    };
    let keys = ["n2", "n3", "n2", "n3"].map(|name| cluster.store(name).timeout(LONG).versioned());
    let mut watch = run(keys[0].watch(WatchRequest::new(KeyRange::key("work")))).unwrap();
    std::thread::scope(|scope| {
        for keys in &keys {
            scope.spawn(|| run(contend(keys.clone())));
        }
        run(watch.next()).unwrap();
        cluster.kill("n1");
    });
    assert_eq!(run(keys[0].get("work")).unwrap().unwrap().version, 40);
}
