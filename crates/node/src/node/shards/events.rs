//! Moves the events of a node's shard members to its root group member.

use quorate_api::Event;
use quorate_api::shards::ShardId;

use crate::cluster::events::shard_events::{ShardEvent, merge_by_cause};
use crate::driver::Driver;
use crate::node::Node;

impl Node {
    /// Removes and returns the events of this member's shard since the last call. Events from log
    /// entries that were replayed at startup are omitted, because the audit log would otherwise
    /// record their flushes twice.
    pub fn take_shard_events(&self) -> Vec<ShardEvent> {
        let Driver { replica, events, .. } = &mut *self.driver.borrow_mut();
        events.for_root.take(replica)
    }

    /// Merges the shards' events and publishes them to the event readers of this root group member.
    /// The events are not logged here, because the shards have already logged them.
    pub fn tell_of_shards(&self, shard_events: Vec<(ShardId, ShardEvent)>) {
        let Driver { local, replica, events, .. } = &mut *self.driver.borrow_mut();
        let shard_count = replica.layout().map_or(0, |layout| layout.map.count());
        for event in merge_by_cause(shard_events, shard_count.into()) {
            events.push(Event {
                number: events.last + 1,
                wall_ms: local.env.clock.wall_ms(),
                ..event
            });
        }
        events.respond(|_| false);
    }
}
