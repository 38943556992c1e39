//! Delays serving clients while a server starts, and closes their connections when it shuts down.

use std::rc::Rc;
use std::time::Duration;

use super::Server;

/// How long a shutdown waits for connections to finish their requests. The timer restarts whenever
/// a Redis client sends or receives data.
const DRAIN_TIME: Duration = Duration::from_secs(3);
/// The longest time that a shutdown waits for connections, even if Redis clients keep sending or
/// receiving data. Kubernetes kills a pod after 30 seconds, and the other steps of a shutdown can
/// take 12 seconds.
pub(super) const DRAIN_TIME_MAX: Duration = Duration::from_secs(15);
/// How long a removed node waits for connections. The other members close their links to the node
/// after a second, and must learn before then that the node has published its last message.
pub(super) const REMOVAL_DRAIN_TIME: Duration = Duration::from_millis(500);
/// After disconnecting the remaining clients, how long a shutdown waits for popped but undelivered
/// elements to be pushed back to their keys.
const RECLAIM_TIME: Duration = Duration::from_secs(2);
/// How long a shutdown waits for killed connections to close.
const KILL_TIME: Duration = Duration::from_millis(100);
const DRAIN_PAUSE: Duration = Duration::from_millis(5);

impl Server {
    /// Spawns `setup`, and makes Redis and HTTP clients see a loading node until `setup` completes,
    /// or until `limit` has passed since the data was loaded. `setup` can use [`Server::handle`].
    /// Call this directly after the start, before yielding to other tasks.
    #[doc(hidden)]
    pub fn hold_clients(&self, limit: Duration, setup: impl Future<Output = ()> + 'static) {
        self.env.tasks.spawn(self.member.hold_during(limit, setup));
    }

    /// Closes the listeners, and waits for the requests in progress, except for blocked commands.
    /// The node keeps running, so the caller can still read the final data before the shutdown.
    #[doc(hidden)]
    pub async fn finish_requests(&self) {
        self.dismiss_clients();
        let open = || self.resp.unblocked_connections() + self.reclaiming() + self.http.open.get();
        self.wait_while_transferring(DRAIN_TIME_MAX, open).await;
    }

    /// Closes the listeners, and makes each connection close after its requests in progress.
    fn dismiss_clients(&self) {
        // Close the listeners first, because disconnected clients reconnect at once. Clients retry
        // if the port is closed, but many applications exit if their login gets an error reply.
        self.listening.send_replace(());
        self.resp.drain();
        self.http.shutdown.send_replace(true);
    }

    /// Counts the blocking pops whose elements may still have to be pushed back to their keys.
    fn reclaiming(&self) -> usize {
        let of_relays = self.member.machine().map_or(0, quorate_shards::ShardHost::reclaiming);
        self.resp.reclaiming() + of_relays + Rc::strong_count(&self.pops) - 1
    }

    /// Closes all client connections, gracefully for at most `limit`, and then announces the end of
    /// this node's published messages.
    pub(super) async fn stop_serving(&self, limit: Duration) {
        self.dismiss_clients();
        let of_redis = || self.resp.stats().connections + self.reclaiming();
        self.wait_while_transferring(limit, || of_redis() + self.http.open.get()).await;
        self.resp.disconnect_all();
        // A closing connection still publishes the messages of its finished scripts.
        self.wait_for_none(KILL_TIME, || self.resp.stats().connections).await;
        self.node.flush_messages().await;
        self.wait_for_none(RECLAIM_TIME, of_redis).await;
        if let clients @ 1.. = self.reclaiming() {
            tracing::warn!(
                clients,
                "elements popped for disconnected clients may not have returned"
            );
        }
    }

    /// Waits until the connection count that `open` returns is 0, but no longer than
    /// `limit`. Redis traffic extends the wait, because a bulk loader may need more than
    /// [`DRAIN_TIME`] to finish its pipeline and read the replies.
    async fn wait_while_transferring(&self, limit: Duration, open: impl Fn() -> usize) {
        let transferred = || {
            let stats = self.resp.stats();
            stats.bytes_in + stats.bytes_out
        };
        let clock = &self.env.clock;
        let latest = clock.now() + limit;
        let (mut deadline, mut seen) = (latest.min(clock.now() + DRAIN_TIME), transferred());
        while open() > 0 && clock.now() < deadline {
            clock.sleep(DRAIN_PAUSE).await;
            let before = std::mem::replace(&mut seen, transferred());
            if seen != before {
                deadline = latest.min(clock.now() + DRAIN_TIME);
            }
        }
    }

    async fn wait_for_none(&self, timeout: Duration, open: impl Fn() -> usize) {
        let deadline = self.env.clock.now() + timeout;
        while open() > 0 && self.env.clock.now() < deadline {
            self.env.clock.sleep(DRAIN_PAUSE).await;
        }
    }
}
