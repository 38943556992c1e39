//! Streams keyspace notifications from all shards to this node while it has subscribers for them.
//! The node reads each shard's events from one member: the local member if possible, and otherwise
//! a member on another node (`docs/design/shards.md`).

use std::time::Duration;

use quorate_api::Api as _;
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_env::Mono;
use quorate_env::tasks::yield_now;
use quorate_node::shards::links::{Position, StartPosition};
use tokio::sync::watch;

use super::ShardHost;
use super::requests::{ChunkReceiver, ShardRequest};

/// The initial delay of the exponential backoff between attempts to open a shard's event stream.
/// The shard's members buffer the events in the meantime.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// While a node reads keyspace events from another node, how often it checks whether it can switch
/// to a local member or notifications have been disabled.
const RECHECK_EVERY: Duration = Duration::from_secs(1);

/// Starts a keyspace event reader for each current and future shard. Every reader starts at the
/// time of the subscription. For a shard that is created later, that means its first event, because
/// the new shard has no events from before the split.
pub(super) async fn read_all(machine: ShardHost) {
    let mut changes = machine.changes();
    let mut started = 0;
    // Order matters: this call starts the recording of subscription times, which must begin before
    // the first split creates a shard.
    let demand = machine.root().key_event_demand();
    loop {
        while started < machine.layout().map_or(0, |layout| layout.map.count()) {
            started += 1;
            let shard = ShardId(started);
            let after = Position::default();
            let feed = EventFeed { machine: machine.clone(), shard, after, since: None };
            machine.0.env.tasks.spawn(Box::pin(feed.run(demand.clone())));
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Reads the keyspace events of one shard, and resumes on another member after a failure.
struct EventFeed {
    machine: ShardHost,
    shard: ShardId,
    /// The stream position up to which events have been delivered.
    after: Position,
    /// The time of the subscription, at which the event stream starts. Cleared once a member has
    /// responded with a stream position.
    since: Option<Mono>,
}

impl EventFeed {
    async fn run(mut self, mut demand: watch::Receiver<Option<Mono>>) {
        loop {
            self.since = *demand.borrow_and_update();
            let reading = async {
                if self.since.is_none() {
                    std::future::pending::<()>().await;
                }
                self.read().await;
                false
            };
            if !first(async { demand.changed().await.is_ok() }, reading).await {
                return;
            }
        }
    }

    async fn read(&mut self) {
        let mut backoff = BACKOFF_MIN;
        loop {
            let mut opened = self.open(true).await;
            // A member that has all events may only be unavailable for a moment.
            if opened.is_none()
                && backoff == BACKOFF_MAX
                && let Some(with_gap) = self.open(false).await
            {
                // The shard may have recovered since the last attempt.
                opened = self.open(true).await;
                if opened.is_none() && self.are_events_enabled() {
                    self.machine.root().miss_key_events();
                }
                opened.get_or_insert(with_gap);
            }
            if let Some((pieces, is_local)) = opened {
                self.deliver(pieces, is_local).await;
                backoff = BACKOFF_MIN;
            }
            self.machine.0.env.clock.sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    fn request(&self, is_exact: bool) -> ShardRequest {
        ShardRequest::KeyEvents(StartPosition { after: self.after, since: self.since, is_exact })
    }

    /// Returns true if keyspace notifications are enabled. While they are disabled, a subscription
    /// to a pattern such as `*` must not open connections to other nodes.
    fn are_events_enabled(&self) -> bool {
        !self.machine.root().channels().key_events().is_empty()
    }

    /// Opens the shard's event stream, and also returns whether its source is the local member.
    /// Prefers the local member. With `is_exact`, only a member that has all events qualifies.
    async fn open(&self, is_exact: bool) -> Option<(ChunkReceiver, bool)> {
        let request = self.request(is_exact);
        if let Some(pieces) = self.machine.request_local(self.shard, request.clone()).await {
            return Some((pieces, true));
        }
        if self.are_events_enabled() {
            match self.machine.request_remote(self.shard, &request).await {
                Ok(pieces) => return Some((pieces, false)),
                Err(error) => tracing::debug!(%error, ?request, "no keyspace events are heard"),
            }
        }
        None
    }

    /// Delivers events from `pieces` to this node's subscribers until the stream ends or fails.
    /// Switches from a remote member to the local member when that becomes possible.
    async fn deliver(&mut self, mut pieces: ChunkReceiver, mut is_local: bool) {
        let machine = self.machine.clone();
        let mut recheck = machine.0.env.clock.sleep(RECHECK_EVERY);
        loop {
            let due = async {
                if is_local {
                    std::future::pending::<()>().await;
                }
                recheck.as_mut().await;
                None
            };
            match first(due, async { Some(pieces.next().await) }).await {
                Some(Ok(Some(piece))) => match machine.root().hear_key_events(piece) {
                    Ok(after) => {
                        self.after = after;
                        self.since = None;
                    }
                    Err(error) => return tracing::warn!(%error, "malformed keyspace events"),
                },
                Some(Ok(None) | Err(_)) => return,
                None if !self.are_events_enabled() => return,
                None => {
                    recheck = machine.0.env.clock.sleep(RECHECK_EVERY);
                    if let Some(local) = machine.request_local(self.shard, self.request(true)).await
                    {
                        pieces = local;
                        is_local = true;
                    }
                }
            }
            yield_now().await;
        }
    }
}
