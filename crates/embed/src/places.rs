//! Limits the number of connections so that the node does not run out of file descriptors.
//!
//! Every connection uses a descriptor, regardless of its protocol. This module reserves descriptors
//! for the Raft log, the storage engine, connections between members and health checks. The reserve
//! matters because a node must stop if it cannot open its next log segment.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quorate_api::limits::{CONNECTIONS_MAX, MEMBERS_MAX};
use quorate_env::{Complaint, Env, Mono, Net};
use tokio::sync::oneshot;

/// Files that are kept for the node itself: an eighth of all that it may open, within these limits.
const OWN_FILES: (usize, usize) = (96, 256);
/// The most connections that are not from Redis clients.
const OTHERS_MAX: usize = CONNECTIONS_MAX;
/// When there are too many connections, how many more may wait to send their first bytes, and how
/// many may be told about it at the same time.
const CROWD_MAX: usize = 16;
/// When there are too many connections, a new one has this long for its handshake and its first
/// bytes.
pub(crate) const CROWDED_TIME: Duration = Duration::from_secs(5);
/// Every other member opens two connections.
const MEMBER_LINKS_MAX: usize = 2 * MEMBERS_MAX;
/// Every other machine may have a link to a member of a shard, and read its keyspace events.
const SHARD_LINKS_MAX: usize = 2 * MEMBERS_MAX;
/// This machine has the same two for each shard that it lacks, and one for a request.
const FILES_OF_LACKING_SHARD: usize = 3;

/// A limited number of connections.
#[derive(Debug)]
pub(crate) struct PermitPool {
    most: Cell<usize>,
    taken: Cell<usize>,
}

/// A place for one connection, until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit(Rc<PermitPool>);

impl PermitPool {
    fn new(most: usize) -> Rc<Self> {
        Rc::new(Self { most: Cell::new(most), taken: Cell::new(0) })
    }

    /// `None` when there are no free places.
    pub(crate) fn take(self: &Rc<Self>) -> Option<ConnectionPermit> {
        let taken = self.taken.get();
        (taken < self.most.get()).then(|| {
            self.taken.set(taken + 1);
            ConnectionPermit(Rc::clone(self))
        })
    }

    pub(crate) fn taken(&self) -> usize {
        self.taken.get()
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.taken.set(self.0.taken.get() - 1);
    }
}

/// Connections without a place. A new one replaces the one that has been there for the longest
/// time. So a client that sends its request at once and disconnects after the answer, like a health
/// check, is served however many others stay.
#[derive(Debug, Default)]
pub(crate) struct OverflowQueue(RefCell<VecDeque<oneshot::Sender<Infallible>>>);

impl OverflowQueue {
    /// The result of `future`, unless too many newer connections come in the meantime.
    pub(crate) async fn keep<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        unless_evicted(self.enter(), future).await
    }

    /// Resolves when the connection must be closed.
    fn enter(&self) -> oneshot::Receiver<Infallible> {
        let (stays, goes) = oneshot::channel();
        let mut others = self.0.borrow_mut();
        others.retain(|other| !other.is_closed());
        if others.len() >= CROWD_MAX {
            drop(others.pop_front());
        }
        others.push_back(stays);
        goes
    }
}

/// The result of `future`, unless the other end of `evicted` is dropped first.
async fn unless_evicted<T>(
    mut evicted: oneshot::Receiver<Infallible>,
    future: impl Future<Output = T>,
) -> Option<T> {
    let mut future = pin!(future);
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => Pin::new(&mut evicted).poll(cx).map(|_| None),
    })
    .await
}

/// Connections that have a place, but have not finished their handshake or sent their first bytes.
/// Anybody can open such connections, so they must not keep clients out.
#[derive(Debug, Default)]
pub(crate) struct PendingHandshakes {
    by_arrival: RefCell<BTreeMap<u64, RevocablePermit>>,
    arrivals: Cell<u64>,
}

/// A place that can be taken back.
#[derive(Debug)]
struct RevocablePermit {
    place: ConnectionPermit,
    since: Mono,
    /// Dropping it closes the connection.
    _stays: oneshot::Sender<Infallible>,
}

impl PendingHandshakes {
    /// The result of `opening` and the place, unless another connection gets the place meanwhile.
    pub(crate) async fn keep<T>(
        &self,
        place: ConnectionPermit,
        since: Mono,
        opening: impl Future<Output = T>,
    ) -> Option<(T, ConnectionPermit)> {
        let number = self.arrivals.replace(self.arrivals.get() + 1);
        let (_stays, evicted) = oneshot::channel();
        self.by_arrival.borrow_mut().insert(number, RevocablePermit { place, since, _stays });
        let output = unless_evicted(evicted, opening).await;
        output.zip(self.by_arrival.borrow_mut().remove(&number).map(|lent| lent.place))
    }

    /// Closes the oldest connection, if it has had its time, and returns its place.
    fn evict(&self, now: Mono) -> Option<ConnectionPermit> {
        let mut all = self.by_arrival.borrow_mut();
        let oldest = all.first_entry().filter(|it| now.since(it.get().since) >= CROWDED_TIME)?;
        Some(oldest.remove().place)
    }
}

/// All limits of a server.
pub(crate) struct Capacity {
    net: Arc<dyn Net>,
    /// Files that the engine may have open.
    engine_files: usize,
    /// The number of shards, and of Redis clients, for which the limits were set.
    shards: Cell<usize>,
    /// The fewest shards that the process has had since it is a machine.
    fewest_shards: Cell<Option<usize>>,
    clients: Cell<usize>,
    /// The most shards that this machine has lacked.
    lacking: Cell<usize>,
    /// The places for all connections.
    pub(crate) all: Rc<PermitPool>,
    pub(crate) unopened: PendingHandshakes,
    /// More places, only for members.
    pub(crate) members: Rc<PermitPool>,
    /// Connections without a place, until they have sent their first bytes.
    pub(crate) silent: OverflowQueue,
    /// Connections without a place after that.
    pub(crate) told: OverflowQueue,
    /// For the messages "A connection could not be accepted" and "connections are refused".
    pub(crate) not_accepted: Complaint,
    pub(crate) refused: Complaint,
}

impl Capacity {
    /// The limits for this process. The engine may have `engine_files` of its files open.
    pub(crate) fn new(env: &Env, engine_files: usize) -> Rc<Self> {
        Rc::new(Self {
            net: Arc::clone(&env.net),
            engine_files,
            shards: Cell::new(0),
            fewest_shards: Cell::new(None),
            clients: Cell::new(0),
            lacking: Cell::new(0),
            all: PermitPool::new(usize::MAX),
            members: PermitPool::new(MEMBER_LINKS_MAX),
            unopened: PendingHandshakes::default(),
            silent: OverflowQueue::default(),
            told: OverflowQueue::default(),
            not_accepted: Complaint::default(),
            refused: Complaint::default(),
        })
    }

    /// A place for a new connection; `None` if there are too many.
    pub(crate) fn take(&self, now: Mono) -> Option<ConnectionPermit> {
        self.all.take().or_else(|| self.unopened.evict(now))
    }

    /// Sets the limits for `clients` Redis clients and for others beside them. If there can't be so
    /// many, returns how many there can be. With `raise`, this first raises the limit on open
    /// files.
    pub(crate) fn make_for(&self, clients: usize, raise: bool) -> usize {
        self.clients.set(clients);
        // The engines of shards divide the files of tables, but each has its own for its work.
        let of_shard = OWN_FILES.0 + self.engine_files.min(OWN_FILES.0);
        // An engine keeps the part with which it was opened, so later ones come on top.
        let later = self.fewest_shards.get().unwrap_or(0)..self.shards.get();
        let of_later: usize = later.map(|before| self.engine_files / (before + 2)).sum();
        let of_links = self.lacking.get() * FILES_OF_LACKING_SHARD;
        let kept = self.engine_files + self.shards.get() * of_shard + of_later + of_links;
        let most = clients.saturating_add(OTHERS_MAX);
        let wanted = most.saturating_add(OWN_FILES.1 + kept);
        let files = self.net.files_max(if raise { wanted } else { 0 });
        let most = files.map_or(most, |files| most.min(possible(files, kept)));
        self.all.most.set(most);
        clients.min(most)
    }

    /// Keeps files for the links to `lacking` shards on other machines, too.
    pub(crate) fn make_for_links(&self, lacking: usize) {
        if lacking > self.lacking.get() {
            self.lacking.set(lacking);
            self.make_for(self.clients.get(), true);
        }
    }

    /// Keeps files and places for the members of `shards` shards, too. Connections beyond a lower
    /// limit stay open.
    pub(crate) fn make_for_shards(&self, shards: usize) {
        let fewest = self.fewest_shards.get().unwrap_or(shards).min(shards);
        if self.fewest_shards.replace(Some(fewest)).is_some() && shards == self.shards.get() {
            return;
        }
        let (before, wanted) = (self.all.most.get(), self.clients.get());
        self.shards.set(shards);
        self.members.most.set((shards + 1) * MEMBER_LINKS_MAX + shards * SHARD_LINKS_MAX);
        let clients = self.make_for(wanted, true);
        if clients < wanted.min(before) {
            tracing::warn!(
                "with {shards} shards, the limit on open files is enough for {clients} connections \
                 of clients, not {wanted}: raise it (ulimit -n, or LimitNOFILE= of a service)"
            );
        }
    }
}

/// The number of connections for a process that may have `files` files open.
fn possible(files: usize, engine_files: usize) -> usize {
    let own = (files / 8).clamp(OWN_FILES.0, OWN_FILES.1) + engine_files;
    files.saturating_sub(own).max(files / 4).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_stays_silent_loses_its_place_when_it_is_needed() {
        let capacity = Capacity::new(&quorate_env::real::env(), 0);
        capacity.all.most.set(1);
        let (start, mut cx) =
            (Mono::default(), std::task::Context::from_waker(std::task::Waker::noop()));
        let place = capacity.take(start).unwrap();
        let mut silent = pin!(capacity.unopened.keep(place, start, std::future::pending::<()>()));
        assert!(silent.as_mut().poll(&mut cx).is_pending());
        assert!(capacity.take(start + CROWDED_TIME / 2).is_none());
        let _place = capacity.take(start + CROWDED_TIME).unwrap();
        assert!(matches!(silent.poll(&mut cx), Poll::Ready(None)));
        assert!(capacity.take(start + 9 * CROWDED_TIME).is_none());
    }

    #[test]
    fn the_places_for_members_follow_the_shards_of_the_machine() {
        let capacity = Capacity::new(&quorate_env::real::env(), 0);
        for shards in [0, 3, 1] {
            capacity.make_for_shards(shards);
            let of_shards = shards * (MEMBER_LINKS_MAX + SHARD_LINKS_MAX);
            assert_eq!(capacity.members.most.get(), MEMBER_LINKS_MAX + of_shards);
        }
    }

    #[test]
    fn a_place_is_free_again_when_its_connection_is_gone() {
        let places = PermitPool::new(2);
        let first = places.take().unwrap();
        let _second = places.take().unwrap();
        assert!(places.take().is_none());
        drop(first);
        assert_eq!(places.taken(), 1);
        assert!(places.take().is_some());
    }

    #[test]
    fn the_node_keeps_files_for_itself_however_few_there_are() {
        assert_eq!(possible(256, 0), 160);
        assert_eq!(possible(1024, 0), 896);
        assert_eq!(possible(20_000, 1_088), 18_656);
        // Even with very few files, a node accepts some connections.
        assert_eq!((possible(64, 0), possible(256, 96)), (16, 64));
    }

    #[test]
    fn in_a_crowd_the_newest_are_heard() {
        let crowd = OverflowQueue::default();
        let mut waiting: Vec<_> = (0..=CROWD_MAX).map(|_| crowd.enter()).collect();
        let closed = |one: &mut oneshot::Receiver<Infallible>| {
            matches!(one.try_recv(), Err(oneshot::error::TryRecvError::Closed))
        };
        assert!(closed(&mut waiting[0]) && !closed(&mut waiting[1]));
        // A connection that has sent something leaves the list, so the next one replaces nobody.
        drop(waiting.pop());
        let _next = crowd.enter();
        assert!(!closed(&mut waiting[1]));
    }
}
