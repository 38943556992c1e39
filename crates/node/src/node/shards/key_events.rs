//! Carries keyspace events from a shard's member to the nodes that have subscribers.

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::versioned::first;
use quorate_consensus::codec::{DecodeError, WireReader, put_varint};
use quorate_env::Mono;
use tokio::sync::watch;

use crate::clients::pubsub::event_buffer::{Position, StartPosition};
use crate::driver::Driver;
use crate::node::Node;

/// Reads the buffered keyspace events of a shard's member. Runs on that member's thread.
#[derive(Debug)]
pub struct EventReader {
    node: Node,
    new_events: watch::Receiver<()>,
    after: Position,
    has_started: bool,
}

/// Fails if this member is lagging or has stopped, because it would deliver events late or never.
fn check_current(Driver { replica, health, .. }: &Driver) -> Result<(), Error> {
    if replica.stopped().is_some() || health.isolation.catching_up.has(replica, replica.node()) {
        return Err(Error::not_applied("its replica of the shard is lagging or has stopped"));
    }
    Ok(())
}

fn missing() -> Error {
    Error::not_applied("its replica of the shard is missing some of the requested keyspace events")
}

impl EventReader {
    /// Waits for the next encoded batch of events, to be passed to [`Node::hear_key_events`]. A
    /// batch without events only reports the shard's current position.
    ///
    /// # Errors
    /// The member has fallen behind, has stopped, or no longer has the next events.
    pub async fn next(&mut self) -> Result<Bytes, Error> {
        loop {
            self.new_events.mark_unchanged();
            let (events, position, sleep) = self.node.with(|driver| {
                check_current(driver)?;
                let (events, position) =
                    driver.channels.read_events(self.after, &driver.replica).ok_or_else(missing)?;
                let sleep = driver.local.env.clock.sleep(driver.replica.election_timeout());
                Ok::<_, Error>((events, position, sleep))
            })?;
            if position > self.after || !self.has_started {
                self.after = position;
                self.has_started = true;
                let mut batch = Vec::new();
                put_varint(&mut batch, position.index);
                put_varint(&mut batch, position.chunk);
                batch.extend(events);
                return Ok(batch.into());
            }
            // `changed` cannot fail, because the node owns the sender and outlives this reader.
            first(async { drop(self.new_events.changed().await) }, sleep).await;
        }
    }
}

impl Node {
    /// Opens a reader for the keyspace events of this shard member.
    ///
    /// # Errors
    /// This member is lagging, has stopped, or cannot guarantee an exact `start`. The caller should
    /// try another member of the shard.
    pub fn read_key_events(&self, start: StartPosition) -> Result<EventReader, Error> {
        let driver = self.driver.borrow();
        check_current(&driver)?;
        let (after, new_events) =
            driver.channels.open_events(start, &driver.replica).ok_or_else(missing)?;
        Ok(EventReader { node: self.clone(), new_events, after, has_started: false })
    }

    /// Delivers a batch of keyspace events from an [`EventReader`] to this node's subscribers, and
    /// returns the position at which the batch ends. Call this on the root group's member.
    ///
    /// # Errors
    /// The batch is malformed. None of its events are delivered.
    pub fn hear_key_events(&self, batch: Bytes) -> Result<Position, DecodeError> {
        let mut reader = WireReader::new(batch);
        let position = Position { index: reader.varint()?, chunk: reader.varint()? };
        self.driver.borrow().channels.deliver_events(&mut reader)?;
        Ok(position)
    }

    /// Disconnects this node's subscribers of keyspace notifications, because no member of a shard
    /// has all events. Call this on the root group's member.
    pub fn miss_key_events(&self) {
        self.driver
            .borrow()
            .channels
            .miss_key_events("a shard no longer has their keyspace events");
    }

    /// Returns a receiver for the time since which this node has had a subscription that could
    /// match keyspace notifications, or `None` while it has none. Call this on the root group's
    /// member.
    pub fn key_event_demand(&self) -> watch::Receiver<Option<Mono>> {
        let driver = self.driver.borrow();
        driver.channels.watch_demand(&driver.local.env.clock)
    }
}
