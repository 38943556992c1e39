//! Provides a synchronous API for applications without an async runtime. Each method blocks the
//! calling thread until the operation completes.
//!
//! ```
//! let node = quorate::Builder::new("n1").in_memory().start_blocking()?;
//! let store = node.store();
//! store.set("greeting", "hello")?;
//! assert_eq!(store.get("greeting")?.as_deref(), Some(&b"hello"[..]));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io::Write;
use std::ops::RangeBounds;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::{Reply, Status};

use crate::channels::Message;
use crate::error::{BackupError, Error};
use crate::kv::{Entry, Expected, Put, Revision, Swap};
use crate::reply::FromReply;
use crate::transaction::{Transaction, Watched};

struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Blocks the current thread until `future` completes, and returns its output. Works with every
/// future of this crate, and with any other future that does not require an async runtime.
pub fn run<F: Future>(future: F) -> F::Output {
    let waker = Waker::from(Arc::new(ThreadWaker(thread::current())));
    // Inside a tokio task, channels stop working once the task has used up its cooperative budget,
    // and only the runtime, which this function blocks, would renew the budget.
    let mut future = pin!(tokio::task::unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            // If the waker has already unparked this thread, `park` returns immediately.
            Poll::Pending => thread::park(),
        }
    }
}

/// A running embedded node: the blocking version of [`crate::Node`]. Create one with
/// [`crate::Builder::start_blocking`].
#[derive(Debug)]
pub struct Node(crate::Node);

impl Node {
    pub(crate) fn new(node: crate::Node) -> Self {
        Self(node)
    }

    /// Returns a blocking handle for reading and writing keys through this node.
    pub fn store(&self) -> Store {
        self.0.store().blocking()
    }

    /// Returns the underlying async [`crate::Node`].
    pub fn as_async(&self) -> &crate::Node {
        &self.0
    }

    /// Blocks until the node stops on its own, and returns the cause. See [`crate::Node::stopped`].
    pub fn stopped(&self) -> Error {
        run(self.0.stopped())
    }

    /// Shuts the node down gracefully, and blocks until it has stopped. See
    /// [`crate::Node::shutdown`].
    ///
    /// # Errors
    /// Returns [`crate::Error::Stopped`] with the cause if the node had already stopped
    /// unexpectedly.
    pub fn shutdown(self) -> Result<(), Error> {
        run(self.0.shutdown())
    }
}

/// A handle for reading and writing keys: the blocking version of [`crate::Store`].
#[derive(Clone, Debug)]
pub struct Store(crate::Store);

impl crate::Store {
    /// Returns a blocking handle that uses the same node and options as this handle.
    pub fn blocking(&self) -> Store {
        Store::new(self.clone())
    }
}

/// An iterator over the keys that start with a prefix: the blocking version of [`crate::Scan`].
#[derive(Clone, Debug)]
pub struct Scan(crate::Scan);

impl Iterator for Scan {
    type Item = Result<Bytes, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        run(self.0.next()).transpose()
    }
}

/// A pub/sub subscription: the blocking version of [`crate::Subscription`].
#[derive(Debug)]
pub struct Subscription(crate::Subscription);

impl Subscription {
    /// Blocks until the next message arrives.
    ///
    /// # Errors
    /// Fails for the same reasons as [`crate::Subscription::next`].
    #[expect(clippy::should_implement_trait, reason = "it has no end of its own")]
    pub fn next(&mut self) -> Result<Message, Error> {
        run(self.0.next())
    }
}

/// Generates a blocking wrapper for each listed method of the async `Store`.
macro_rules! calls {
    ($($name:ident($($argument:ident: $kind:ty),*) -> $output:ty;)*) => {
        impl Store {
            $(
                #[doc = concat!("Blocking version of [`crate::Store::", stringify!($name), "`].")]
                ///
                /// # Errors
                /// Returns the same errors as the async method.
                pub fn $name(&self, $($argument: $kind),*) -> Result<$output, Error> {
                    run(self.0.$name($($argument),*))
                }
            )*
        }
    };
}

calls! {
    command(parts: impl IntoIterator<Item: AsRef<[u8]>>) -> Reply;
    get(key: impl AsRef<[u8]>) -> Option<Bytes>;
    get_entry(key: impl AsRef<[u8]>) -> Option<Entry>;
    set(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Revision;
    compare_and_swap(
            key: impl AsRef<[u8]>, expected: impl Into<Expected>, value: impl AsRef<[u8]>
        ) -> Swap;
    put(put: Put) -> Swap;
    delete(key: impl AsRef<[u8]>) -> bool;
    delete_if(key: impl AsRef<[u8]>, revision: Revision) -> bool;
    increment(key: impl AsRef<[u8]>, by: i64) -> i64;
    expire(key: impl AsRef<[u8]>, ttl: Duration) -> bool;
    persist(key: impl AsRef<[u8]>) -> bool;
    transaction(transaction: Transaction) -> Option<Vec<Reply>>;
    watch(keys: impl IntoIterator<Item: AsRef<[u8]>>) -> Watched;
    publish(channel: impl AsRef<[u8]>, payload: impl AsRef<[u8]>) -> usize;
    status() -> Status;
    wait_until(condition: impl Fn(&Status) -> bool + Send + 'static) -> Status;
    add_member(name: &str, addr: &str) -> ();
    add_learner(name: &str, addr: &str) -> ();
    replace_member(old: &str, new: &str, addr: &str) -> ();
    promote_member(name: &str) -> ();
    demote_member(name: &str) -> ();
    remove_member(name: impl Into<String>) -> ();
    transfer_leadership(to: Option<&str>) -> ();
    set_member_policy(policy: Option<crate::MemberPolicy>) -> ();

    hset(
            key: impl AsRef<[u8]>,
            fields: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>
        ) -> usize;
    hsetnx(key: impl AsRef<[u8]>, field: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> bool;
    hget(key: impl AsRef<[u8]>, field: impl AsRef<[u8]>) -> Option<Bytes>;
    hmget(
            key: impl AsRef<[u8]>,
            fields: impl IntoIterator<Item: AsRef<[u8]>>
        ) -> Vec<Option<Bytes>>;
    hgetall(key: impl AsRef<[u8]>) -> BTreeMap<Bytes, Bytes>;
    hkeys(key: impl AsRef<[u8]>) -> Vec<Bytes>;
    hvals(key: impl AsRef<[u8]>) -> Vec<Bytes>;
    hexists(key: impl AsRef<[u8]>, field: impl AsRef<[u8]>) -> bool;
    hlen(key: impl AsRef<[u8]>) -> usize;
    hincrby(key: impl AsRef<[u8]>, field: impl AsRef<[u8]>, by: i64) -> i64;
    hdel(key: impl AsRef<[u8]>, fields: impl IntoIterator<Item: AsRef<[u8]>>) -> usize;

    lpush(key: impl AsRef<[u8]>, elements: impl IntoIterator<Item: AsRef<[u8]>>) -> usize;
    rpush(key: impl AsRef<[u8]>, elements: impl IntoIterator<Item: AsRef<[u8]>>) -> usize;
    lpop(key: impl AsRef<[u8]>) -> Option<Bytes>;
    rpop(key: impl AsRef<[u8]>) -> Option<Bytes>;
    blpop(
            keys: impl IntoIterator<Item: AsRef<[u8]>>,
            timeout: Option<Duration>
        ) -> Option<(Bytes, Bytes)>;
    brpop(
            keys: impl IntoIterator<Item: AsRef<[u8]>>,
            timeout: Option<Duration>
        ) -> Option<(Bytes, Bytes)>;
    llen(key: impl AsRef<[u8]>) -> usize;
    lindex(key: impl AsRef<[u8]>, index: i64) -> Option<Bytes>;
    lrange(key: impl AsRef<[u8]>, start: i64, stop: i64) -> Vec<Bytes>;
    lset(key: impl AsRef<[u8]>, index: i64, element: impl AsRef<[u8]>) -> ();
    lrem(key: impl AsRef<[u8]>, count: i64, element: impl AsRef<[u8]>) -> usize;
    ltrim(key: impl AsRef<[u8]>, start: i64, stop: i64) -> ();

    sadd(key: impl AsRef<[u8]>, members: impl IntoIterator<Item: AsRef<[u8]>>) -> usize;
    srem(key: impl AsRef<[u8]>, members: impl IntoIterator<Item: AsRef<[u8]>>) -> usize;
    spop(key: impl AsRef<[u8]>) -> Option<Bytes>;
    sismember(key: impl AsRef<[u8]>, member: impl AsRef<[u8]>) -> bool;
    scard(key: impl AsRef<[u8]>) -> usize;
    smembers(key: impl AsRef<[u8]>) -> BTreeSet<Bytes>;
    sinter(keys: impl IntoIterator<Item: AsRef<[u8]>>) -> BTreeSet<Bytes>;
    sunion(keys: impl IntoIterator<Item: AsRef<[u8]>>) -> BTreeSet<Bytes>;
    sdiff(keys: impl IntoIterator<Item: AsRef<[u8]>>) -> BTreeSet<Bytes>;

    zadd(
            key: impl AsRef<[u8]>,
            members: impl IntoIterator<Item = (impl AsRef<[u8]>, f64)>
        ) -> usize;
    zincrby(key: impl AsRef<[u8]>, member: impl AsRef<[u8]>, by: f64) -> f64;
    zscore(key: impl AsRef<[u8]>, member: impl AsRef<[u8]>) -> Option<f64>;
    zrank(key: impl AsRef<[u8]>, member: impl AsRef<[u8]>) -> Option<usize>;
    zrevrank(key: impl AsRef<[u8]>, member: impl AsRef<[u8]>) -> Option<usize>;
    zcard(key: impl AsRef<[u8]>) -> usize;
    zcount(key: impl AsRef<[u8]>, scores: impl RangeBounds<f64>) -> usize;
    zrange(key: impl AsRef<[u8]>, start: i64, stop: i64) -> Vec<(Bytes, f64)>;
    zrevrange(key: impl AsRef<[u8]>, start: i64, stop: i64) -> Vec<(Bytes, f64)>;
    zrangebyscore(
            key: impl AsRef<[u8]>,
            scores: impl RangeBounds<f64>,
            limit: Option<usize>
        ) -> Vec<(Bytes, f64)>;
    zpopmin(key: impl AsRef<[u8]>, count: usize) -> Vec<(Bytes, f64)>;
    zpopmax(key: impl AsRef<[u8]>, count: usize) -> Vec<(Bytes, f64)>;
    zrem(key: impl AsRef<[u8]>, members: impl IntoIterator<Item: AsRef<[u8]>>) -> usize;
    zremrangebyscore(key: impl AsRef<[u8]>, scores: impl RangeBounds<f64>) -> usize;
}

impl Store {
    pub(crate) fn new(store: crate::Store) -> Self {
        Self(store)
    }

    /// Returns the underlying async handle. Use it to change options, as in
    /// `store.as_async().timeout(t).blocking()`.
    pub fn as_async(&self) -> &crate::Store {
        &self.0
    }

    /// Blocking version of [`crate::Store::query`].
    ///
    /// # Errors
    /// Returns the same errors as the async method.
    pub fn query<T: FromReply>(
        &self,
        parts: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<T, Error> {
        run(self.0.query(parts))
    }

    /// Blocking version of [`crate::Store::backup`]. The writer is used on the calling thread, so
    /// it may be borrowed.
    ///
    /// # Errors
    /// Returns the same errors as the async method.
    pub fn backup<W: Write>(&self, mut writer: W) -> Result<W, BackupError> {
        crate::backup::copy(run(self.0.begin_backup())?, &mut writer)?;
        Ok(writer)
    }

    /// Returns an iterator over the keys that start with `prefix`. See [`crate::Store::scan`].
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> Scan {
        Scan(self.0.scan(prefix))
    }

    /// Subscribes to the pub/sub `channels`.
    ///
    /// # Errors
    /// Fails for the same reasons as [`crate::Store::subscribe`].
    pub fn subscribe(
        &self,
        channels: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<Subscription, Error> {
        run(self.0.subscribe(channels)).map(Subscription)
    }

    /// Subscribes to all pub/sub channels that match one of the glob `patterns`.
    ///
    /// # Errors
    /// Fails for the same reasons as [`crate::Store::subscribe_to_patterns`].
    pub fn subscribe_to_patterns(
        &self,
        patterns: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<Subscription, Error> {
        run(self.0.subscribe_to_patterns(patterns)).map(Subscription)
    }
}

const _: () = {
    const fn is_send_and_sync<T: Send + Sync>() {}
    is_send_and_sync::<crate::Store>();
    is_send_and_sync::<crate::Node>();
    is_send_and_sync::<Store>();
};
