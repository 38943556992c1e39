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
use quorate_env::{Env, LogLimiter, Mono, Net};
use tokio::sync::oneshot;

/// The minimum and maximum number of file descriptors reserved for the node's own use. Within these
/// bounds, the reserve is an eighth of the process's limit.
const OWN_FILES: (usize, usize) = (96, 256);
/// How far the node's total connection limit may exceed the limit for Redis clients, to allow for
/// HTTP, etcd and member connections.
const OTHERS_MAX: usize = CONNECTIONS_MAX;
/// The capacity of each `OverLimitConnections` queue. Beyond its connection limit, the node keeps
/// up to this many connections that have not sent their first bytes, and as many that are receiving
/// an error or a health check response.
const CROWD_MAX: usize = 16;
/// The time allowed for a handshake and the first bytes while the node is at its connection limit.
pub(crate) const CROWDED_TIME: Duration = Duration::from_secs(5);
/// The maximum number of incoming connections per Raft group. Each peer opens two.
const MEMBER_LINKS_MAX: usize = 2 * MEMBERS_MAX;
/// The maximum number of connections from other nodes' shard routers to each shard on this node.
/// Every other node may open one connection for requests and one for keyspace events.
const SHARD_LINKS_MAX: usize = 2 * MEMBERS_MAX;
/// The file descriptors needed for each shard that this node does not host: the shard router's two
/// lasting connections (for requests and for keyspace events), and one temporary connection for a
/// single request.
const FILES_OF_LACKING_SHARD: usize = 3;

/// A non-blocking semaphore that limits the number of open connections.
#[derive(Debug)]
pub(crate) struct PermitPool {
    most: Cell<usize>,
    taken: Cell<usize>,
}

/// Allows one connection to stay open. Dropping the permit returns it to its pool.
#[derive(Debug)]
pub(crate) struct ConnectionPermit(Rc<PermitPool>);

impl PermitPool {
    fn new(most: usize) -> Rc<Self> {
        Rc::new(Self { most: Cell::new(most), taken: Cell::new(0) })
    }

    /// Acquires a permit, or returns `None` if all permits are in use.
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

/// Tracks connections that exceed the node's connection limit. When the queue is full, a new
/// connection evicts the oldest. A client that sends one request immediately and disconnects after
/// the response, such as a health check, is therefore served no matter how many other connections
/// stay open.
#[derive(Debug, Default)]
pub(crate) struct OverLimitConnections(RefCell<VecDeque<oneshot::Sender<Infallible>>>);

impl OverLimitConnections {
    /// Runs a connection's `future`. Returns `None` if newer connections evict the connection
    /// first.
    pub(crate) async fn keep<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        unless_evicted(self.enter(), future).await
    }

    /// Enqueues a connection. The returned receiver resolves when the connection is evicted.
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

/// Returns the output of `future`, or `None` if the sender of `evicted` is dropped first.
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

/// Tracks connections that count toward the connection limit but have not completed their handshake
/// or sent their first bytes. Anyone can open such connections without authenticating, so the node
/// may close them to admit other clients.
#[derive(Debug, Default)]
pub(crate) struct PendingHandshakes {
    by_arrival: RefCell<BTreeMap<u64, PreHandshakePermit>>,
    arrivals: Cell<u64>,
}

/// The permit (a slot within the connection limit) of a connection that has not sent its first
/// bytes. A newer connection may take over the permit, which closes this connection.
#[derive(Debug)]
struct PreHandshakePermit {
    place: ConnectionPermit,
    since: Mono,
    /// Dropping this sender closes the connection.
    _stays: oneshot::Sender<Infallible>,
}

impl PendingHandshakes {
    /// Runs the handshake `opening`, and returns its output together with the permit. Returns
    /// `None` if a newer connection takes the permit first.
    pub(crate) async fn keep<T>(
        &self,
        place: ConnectionPermit,
        since: Mono,
        opening: impl Future<Output = T>,
    ) -> Option<(T, ConnectionPermit)> {
        let number = self.arrivals.replace(self.arrivals.get() + 1);
        let (_stays, evicted) = oneshot::channel();
        self.by_arrival.borrow_mut().insert(number, PreHandshakePermit { place, since, _stays });
        let output = unless_evicted(evicted, opening).await;
        output.zip(self.by_arrival.borrow_mut().remove(&number).map(|lent| lent.place))
    }

    /// Closes the connection with the oldest pending handshake and returns its permit, if that
    /// connection has been open for at least `CROWDED_TIME`.
    fn evict(&self, now: Mono) -> Option<ConnectionPermit> {
        let mut all = self.by_arrival.borrow_mut();
        let oldest = all.first_entry().filter(|it| now.since(it.get().since) >= CROWDED_TIME)?;
        Some(oldest.remove().place)
    }
}

/// A server's connection limits, which depend on the process's file descriptor limit.
pub(crate) struct ConnectionLimits {
    net: Arc<dyn Net>,
    /// The number of file descriptors reserved for the storage engine.
    engine_files: usize,
    /// The number of hosted shards for which the current limits were computed.
    shards: Cell<usize>,
    /// The lowest number of shards that this node has hosted at one time since the process started.
    /// `None` until the node is sharded.
    fewest_shards: Cell<Option<usize>>,
    clients: Cell<usize>,
    /// The highest `lacking` argument of `make_for_links` so far, which determines how many file
    /// descriptors are reserved for connections to shards on other nodes.
    lacking: Cell<usize>,
    /// The semaphore that enforces the connection limit. Connections of all protocols share it.
    pub(crate) all: Rc<PermitPool>,
    pub(crate) unopened: PendingHandshakes,
    /// Additional permits for connections from other members, used when `all` is exhausted.
    pub(crate) members: Rc<PermitPool>,
    /// Connections that exceed the connection limit and have not sent their first bytes yet.
    pub(crate) silent: OverLimitConnections,
    /// Connections that exceed the connection limit and are receiving an error or a health check
    /// response.
    pub(crate) told: OverLimitConnections,
    /// Rate limiters for the log warnings about failed accepts and about refused connections.
    pub(crate) not_accepted: LogLimiter,
    pub(crate) refused: LogLimiter,
}

impl ConnectionLimits {
    /// Creates the limits, with `engine_files` descriptors reserved for the storage engine.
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
            silent: OverLimitConnections::default(),
            told: OverLimitConnections::default(),
            not_accepted: LogLimiter::default(),
            refused: LogLimiter::default(),
        })
    }

    /// Acquires a permit for a new connection, evicting a stalled handshake if necessary. Returns
    /// `None` if no permit is available.
    pub(crate) fn take(&self, now: Mono) -> Option<ConnectionPermit> {
        self.all.take().or_else(|| self.unopened.evict(now))
    }

    /// Sets the connection limit to fit `clients` Redis clients plus other connections, as far as
    /// the descriptor limit allows. Returns the number of Redis clients that fit, at most
    /// `clients`. If `raise` is true, first tries to raise the process's descriptor limit.
    pub(crate) fn make_for(&self, clients: usize, raise: bool) -> usize {
        self.clients.set(clients);
        // The storage engines of all shards share `engine_files` descriptors for their table files,
        // but each shard also needs descriptors for its other files.
        let of_shard = OWN_FILES.0 + self.engine_files.min(OWN_FILES.0);
        // An open storage engine keeps the share of `engine_files` that it got when it was opened,
        // so each shard that is added later needs additional descriptors.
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

    /// Reserves descriptors for connections to `lacking` remote shards. The reserve never shrinks.
    pub(crate) fn make_for_links(&self, lacking: usize) {
        if lacking > self.lacking.get() {
            self.lacking.set(lacking);
            self.make_for(self.clients.get(), true);
        }
    }

    /// Reserves file descriptors, and connections from other members, for the `shards` shards that
    /// this node hosts. If this lowers the connection limit, existing connections stay open.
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

/// Returns how many connections fit in a limit of `files` descriptors, after subtracting the node's
/// own reserve and `engine_files`. Connections always get at least a quarter of `files`.
fn possible(files: usize, engine_files: usize) -> usize {
    let own = (files / 8).clamp(OWN_FILES.0, OWN_FILES.1) + engine_files;
    files.saturating_sub(own).max(files / 4).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_sends_nothing_loses_its_permit_when_another_needs_it() {
        let capacity = ConnectionLimits::new(&quorate_env::real::env(), 0);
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
    fn the_peer_connection_limit_scales_with_the_number_of_shards_on_the_node() {
        let capacity = ConnectionLimits::new(&quorate_env::real::env(), 0);
        for shards in [0, 3, 1] {
            capacity.make_for_shards(shards);
            let of_shards = shards * (MEMBER_LINKS_MAX + SHARD_LINKS_MAX);
            assert_eq!(capacity.members.most.get(), MEMBER_LINKS_MAX + of_shards);
        }
    }

    #[test]
    fn dropping_a_connection_permit_makes_it_available_again() {
        let places = PermitPool::new(2);
        let first = places.take().unwrap();
        let _second = places.take().unwrap();
        assert!(places.take().is_none());
        drop(first);
        assert_eq!(places.taken(), 1);
        assert!(places.take().is_some());
    }

    #[test]
    fn the_connection_limit_leaves_file_descriptors_for_the_node_itself() {
        assert_eq!(possible(256, 0), 160);
        assert_eq!(possible(1024, 0), 896);
        assert_eq!(possible(20_000, 1_088), 18_656);
        // Even with very few files, a node accepts some connections.
        assert_eq!((possible(64, 0), possible(256, 96)), (16, 64));
    }

    #[test]
    fn a_full_queue_of_over_limit_connections_evicts_the_oldest_connection() {
        let crowd = OverLimitConnections::default();
        let mut waiting: Vec<_> = (0..=CROWD_MAX).map(|_| crowd.enter()).collect();
        let closed = |one: &mut oneshot::Receiver<Infallible>| {
            matches!(one.try_recv(), Err(oneshot::error::TryRecvError::Closed))
        };
        assert!(closed(&mut waiting[0]) && !closed(&mut waiting[1]));
        // A connection that has sent data leaves the queue, so the next one evicts no connection.
        drop(waiting.pop());
        let _next = crowd.enter();
        assert!(!closed(&mut waiting[1]));
    }
}
