//! While this machine has subscribers that may hear keyspace events, it reads those of each shard
//! from one member: its own if it can, or else one on another machine (`docs/decisions/0076`).

use std::time::Duration;

use quorate_api::Api as _;
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_env::Mono;
use quorate_env::tasks::yield_now;
use quorate_node::shards::links::{Position, Start};
use tokio::sync::watch;

use super::Machine;
use super::requests::{Pieces, ShardRequest};

/// The pauses after no member has accepted. The events are kept meanwhile.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often a machine that reads from another one looks whether it still has to.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Starts a reader for each shard of the map. That of a new shard begins at the time of the
/// subscription, like the others, and so at the fork: its members have no earlier events.
pub(super) async fn read_all(machine: Machine) {
    let (mut changes, mut started) = (machine.changes(), 0);
    // Order matters: the root notes the time of subscriptions from here on, before the first fork.
    let demand = machine.root().key_event_demand();
    loop {
        while started < machine.layout().map_or(0, |layout| layout.map.count()) {
            started += 1;
            let (shard, after) = (ShardId(started), Position::default());
            let feed = Feed { machine: machine.clone(), shard, after, since: None };
            machine.0.env.tasks.spawn(Box::pin(feed.run(demand.clone())));
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

struct Feed {
    machine: Machine,
    shard: ShardId,
    after: Position,
    /// The time of the subscription, until a member has turned it into a position.
    since: Option<Mono>,
}

impl Feed {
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
        let mut pause = PAUSE_MIN;
        loop {
            if let Some((pieces, is_here)) = self.open().await {
                self.hear(pieces, is_here).await;
                pause = PAUSE_MIN;
            }
            self.machine.0.env.clock.sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    fn request(&self, is_exact: bool) -> ShardRequest {
        ShardRequest::KeyEvents(Start { after: self.after, since: self.since, is_exact })
    }

    /// A pattern such as `*` must cost no connections in a cluster that has no events.
    fn are_events_on(&self) -> bool {
        !self.machine.root().channels().key_events().is_empty()
    }

    /// The pieces of the best member, and whether it is on this machine.
    async fn open(&self) -> Option<(Pieces, bool)> {
        for request in [self.request(true), self.request(false)] {
            if let Some(pieces) = self.machine.request_here(self.shard, request.clone()).await {
                return Some((pieces, true));
            }
            if self.are_events_on() {
                match self.machine.request_elsewhere(self.shard, &request).await {
                    Ok(pieces) => return Some((pieces, false)),
                    Err(error) => tracing::debug!(%error, ?request, "no keyspace events are heard"),
                }
            }
        }
        None
    }

    /// Delivers the events until their member fails.
    async fn hear(&mut self, mut pieces: Pieces, mut is_here: bool) {
        let machine = self.machine.clone();
        let mut look = machine.0.env.clock.sleep(LOOK_EVERY);
        loop {
            let due = async {
                if is_here {
                    std::future::pending::<()>().await;
                }
                look.as_mut().await;
                None
            };
            match first(due, async { Some(pieces.next().await) }).await {
                Some(Ok(Some(piece))) => match machine.root().hear_key_events(piece) {
                    Ok(after) => (self.after, self.since) = (after, None),
                    Err(error) => return tracing::warn!(%error, "malformed keyspace events"),
                },
                Some(Ok(None) | Err(_)) => return,
                None if !self.are_events_on() => return,
                None => {
                    look = machine.0.env.clock.sleep(LOOK_EVERY);
                    if let Some(own) = machine.request_here(self.shard, self.request(true)).await {
                        (pieces, is_here) = (own, true);
                    }
                }
            }
            yield_now().await;
        }
    }
}
