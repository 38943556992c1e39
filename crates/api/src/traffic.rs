//! Passes the requests of one node to observers while `quorate shard plan` watches the traffic.
//!
//! The front-ends report what clients send. The replicas report what scripts call, because a script
//! that writes runs on its group's leader instead of its client's node.

mod blocked;

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use self::blocked::BlockedCommand;
pub use self::blocked::BlockedGuard;
use crate::scope::named_keys;
use crate::{Args, Call, Spec, Transaction};

/// Every observer examines every request, so a node permits only a few at a time.
pub const OBSERVERS_MAX: usize = 4;

/// The connection that has sent a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Origin<'a> {
    /// Identifies the connection on this node.
    pub id: u64,
    /// The client's `host:port`.
    pub addr: &'a str,
    /// The name from CLIENT SETNAME.
    pub name: &'a str,
    /// The ACL user.
    pub user: &'a [u8],
    /// The library from CLIENT SETINFO.
    pub library: &'a str,
    /// True if an earlier request of the connection has no reply yet.
    pub is_pipelined: bool,
}

/// One execution of a script or function.
#[derive(Clone, Debug)]
pub struct ScriptRun {
    /// The database in which the script starts.
    pub db: u8,
    /// The first declared key, which selects the script's scope.
    pub key: Option<Vec<u8>>,
    /// A hash of the body, SHA1 or name that the client has sent. It is the same on every node.
    pub fingerprint: u64,
}

impl ScriptRun {
    /// Describes a call of EVAL, FCALL or one of their variants.
    pub fn of(db: u8, spec: &Spec, args: Args<'_>) -> Self {
        let mix = |hash: u64, byte: &u8| hash.wrapping_mul(257).wrapping_add(u64::from(*byte));
        let key = named_keys(db, spec, args).first().map(|(_, key)| key.to_vec());
        Self { db, key, fingerprint: args.at(1).iter().fold(0, mix) }
    }
}

/// An access to data.
#[derive(Clone, Copy, Debug)]
pub enum ObservedAccess<'a> {
    /// A client's command outside a transaction.
    Command(Origin<'a>, Call<'a>),
    /// A client's transaction.
    Transaction(Origin<'a>, &'a Transaction),
    /// A command that the script with this name has called.
    ScriptCall(&'a str, &'a ScriptRun, Call<'a>),
}

/// Examines requests.
pub trait Observer: Any + Send {
    /// Must: never block, and use bounded memory.
    fn observe(&mut self, request: ObservedAccess<'_>);
}

type Observers = BTreeMap<u64, Box<dyn Observer>>;

/// The observers of one node. All front-ends and replicas of the node have a clone.
#[derive(Clone, Default)]
pub struct TrafficTap(Arc<TapInner>);

#[derive(Default)]
struct TapInner {
    is_active: AtomicBool,
    observers: Mutex<Observers>,
    /// The blocked multi-key command of each connection.
    blocked: Mutex<BTreeMap<u64, BlockedCommand>>,
}

impl fmt::Debug for TrafficTap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tap").field(&self.is_active()).finish()
    }
}

impl TrafficTap {
    /// Returns true if there is an observer.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.0.is_active.load(Ordering::Relaxed)
    }

    /// Passes `request` to all observers.
    #[cold]
    pub fn report(&self, request: ObservedAccess<'_>) {
        for observer in self.observers().values_mut() {
            observer.observe(request);
        }
    }

    /// Adds an observer. Returns false if `id` is in use, or if there are [`OBSERVERS_MAX`].
    #[must_use]
    pub fn attach(&self, id: u64, observer: impl Observer) -> bool {
        let mut observers = self.observers();
        if observers.len() >= OBSERVERS_MAX || observers.contains_key(&id) {
            return false;
        }
        observers.insert(id, Box::new(observer));
        self.0.is_active.store(true, Ordering::Relaxed);
        true
    }

    /// Removes the observer `id`, and returns the observer if it has the type `T`. The observer
    /// first sees the commands that are still blocked.
    pub fn detach<T: Observer>(&self, id: u64) -> Option<Box<T>> {
        let mut observers = self.observers();
        let mut observer: Box<dyn Observer> = observers.remove(&id)?;
        self.0.is_active.store(!observers.is_empty(), Ordering::Relaxed);
        drop(observers);
        self.report_blocked(&mut *observer);
        (observer as Box<dyn Any>).downcast().ok()
    }

    fn observers(&self) -> MutexGuard<'_, Observers> {
        self.0.observers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Counter(u32);

    impl Observer for Counter {
        fn observe(&mut self, _: ObservedAccess<'_>) {
            self.0 += 1;
        }
    }

    #[test]
    fn a_traffic_observer_counts_an_earlier_blpop_only_if_it_is_still_blocked_at_detach() {
        let tap = TrafficTap::default();
        let call = crate::OwnedCall::new(["BLPOP", "high", "low", "0"]).unwrap();
        let guard = tap.remember_blocked(Origin::default(), call);
        assert!(tap.attach(1, Counter(0)) && tap.attach(2, Counter(0)));
        assert_eq!(tap.detach::<Counter>(1).unwrap().0, 1);
        drop(guard);
        assert_eq!(tap.detach::<Counter>(2).unwrap().0, 0);
    }

    #[test]
    fn the_traffic_tap_limits_its_observers_and_is_inactive_once_all_detach() {
        let tap = TrafficTap::default();
        let attached = Vec::from_iter((0..9).filter(|id| tap.attach(*id, Counter(0))));
        assert_eq!(attached.len(), OBSERVERS_MAX);
        tap.report(ObservedAccess::Transaction(Origin::default(), &Transaction::default()));
        for id in attached {
            assert!(tap.is_active());
            assert_eq!(tap.detach::<Counter>(id).unwrap().0, 1);
        }
        assert!(!tap.is_active());
    }
}
