//! Cluster-wide pub/sub. Messages bypass the Raft log: the publishing node sends each message as
//! one frame to every other member, so delivery is at most once.
//!
//! A *topic* is a channel, a shard channel or a pattern. Members also send each other their
//! subscriber counts per topic, so that `PUBLISH` and `PUBSUB` can report cluster-wide numbers. A
//! member first receives the complete list (a *full sync*), and then only the changes.

pub(crate) mod channels;
mod delivery;
mod directory;
pub(crate) mod event_buffer;
mod hub;
mod key_events;
mod losses;
mod mailbox;
mod reports;
pub(crate) mod root_hub;
mod table;
#[cfg(test)]
mod tests;

use std::task::Context;

use bytes::Bytes;
use quorate_api::channels::PubSubReply;
use quorate_api::{Message, Topic};
use quorate_consensus::NodeId;
use quorate_consensus::codec::put_varint;
use quorate_consensus::peers::LinkKind;
use quorate_replica::Replica;
use quorate_replica::frames::{Frame, put_topic};

use self::hub::SubscriptionUpdates;
use self::losses::DropCounts;
use crate::context::local::LocalNode;

pub(crate) use self::hub::Hub;

/// Published messages for a member are dropped while more than this many bytes are queued on the
/// link to that member, because log replication uses the same link.
const QUEUED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The approximate maximum size of a frame of subscriber counts.
const COUNTS_FRAME_BYTES: usize = 256 * 1024;
/// A received payload below this size is copied, because a slice of the receive buffer would keep
/// the whole buffer in memory.
const ZERO_COPY_BYTES_MIN: usize = 64 * 1024;

impl Hub {
    /// Sends the changed subscriber counts to `members`, and the next batch of each full sync to
    /// its recipient, which may not be a member yet. `send` returns false if a node's link is full.
    /// That node then gets a new full sync later.
    fn send_updates(
        &self,
        updates: &SubscriptionUpdates,
        members: impl Iterator<Item = NodeId>,
        mut send: impl FnMut(NodeId, &Frame) -> bool,
    ) {
        let syncs = &updates.full_syncs;
        let in_sync = members.filter(|node| !syncs.contains_key(node));
        // A node in the middle of a full sync also needs the changes, because later batches do not
        // repeat earlier topics. A node whose sync is only starting does not need them, because the
        // first batch replaces all previous counts.
        let syncing = syncs.iter().filter(|(_, (is_first, _))| !is_first).map(|(node, _)| *node);
        let changes = in_sync.chain(syncing).map(|node| (node, false, &updates.changes));
        let batches = syncs.iter().map(|(node, (is_first, counts))| (*node, *is_first, counts));
        for (node, is_first, counts) in changes.chain(batches) {
            if !send_counts(is_first, counts, |frame| send(node, frame)) {
                self.mark_out_of_sync(node);
            }
        }
    }

    /// Publishes a message from a Lua script that ran on this node to the subscribers of all nodes.
    pub(crate) fn broadcast(&self, replica: &Replica, message: Message) {
        if let Some(root) = &self.0.borrow().root {
            return root.enqueue(message);
        }
        let response = self.send(message, &forwarder(replica));
        if matches!(response, PubSubReply::Now(Err(_))) {
            self.count_dropped(None);
        }
    }

    /// Queues a message that another member has published for delivery to this node's subscribers.
    pub(crate) fn published(&self, mut message: Message) {
        if message.payload.len() < ZERO_COPY_BYTES_MIN {
            message.payload = Bytes::copy_from_slice(&message.payload);
        }
        self.enqueue_for_subscribers(message);
    }

    /// Delivers queued messages, and exchanges subscriber counts with the other members. Runs at
    /// the end of each event loop iteration.
    pub(crate) fn end_turn(&self, local: &LocalNode, replica: &Replica, cx: &Context<'_>) {
        self.clear_waker();
        // Apply the other members' subscriber counts first, so that a subscription on a member is
        // counted before a later message from that member is delivered.
        let has_more = self.apply_reports()
            | self.serve_shards(&forwarder(replica), cx.waker())
            | self.deliver_queued(&forwarder(replica), &mut Context::from_waker(cx.waker()))
            | self.collect_garbage();
        self.submit_jobs(&*local.env.tasks);
        let updates = self.take_updates(cx.waker());
        if has_more || self.has_full_syncs() {
            local.env.tasks.wake_later(cx.waker());
        }
        if updates.changes.is_empty() && updates.full_syncs.is_empty() {
            return;
        }
        self.send_updates(&updates, other_members(replica), |node, frame| {
            // A link that is down does not count as full: the member gets a full sync of the
            // subscriber counts when it reconnects.
            replica.send_frame(node, LinkKind::Bulk, frame) || !replica.has_bulk_link(node)
        });
    }

    /// Restarts the full sync of subscriber counts for members that have missed updates, and logs
    /// the number of dropped messages.
    pub(crate) fn on_tick(&self, replica: &Replica) {
        self.restart_full_syncs(|node| replica.queued_bytes(node) <= QUEUED_BYTES_MAX);
        self.log_dropped(replica.now());
    }
}

/// Returns a function that forwards a published message to the other members.
fn forwarder(replica: &Replica) -> impl Fn(&Message, &mut DropCounts) {
    move |message, losses| {
        let frame = Frame::Publish { message: message.clone() };
        for node in other_members(replica) {
            if replica.queued_bytes(node) <= QUEUED_BYTES_MAX {
                // Delivery is at most once, so the message is not resent to an unreachable member.
                replica.send_frame(node, LinkKind::Bulk, &frame);
            } else {
                losses.add(Some(node));
            }
        }
    }
}

/// Sends per-topic subscriber counts in frames of limited size. Stops and returns false as soon as
/// `send` rejects a frame.
fn send_counts(
    starts_full_sync: bool,
    changes: &[(Topic, usize)],
    mut send: impl FnMut(&Frame) -> bool,
) -> bool {
    let mut changes = changes.iter().peekable();
    let mut is_first = starts_full_sync;
    while changes.peek().is_some() || is_first {
        let mut counts = Vec::new();
        while counts.len() < COUNTS_FRAME_BYTES
            && let Some((topic, count)) = changes.next()
        {
            put_topic(&mut counts, topic);
            put_varint(&mut counts, *count as u64);
        }
        if !send(&Frame::Subscriptions { is_first, counts: counts.into() }) {
            return false;
        }
        is_first = false;
    }
    true
}

fn other_members(replica: &Replica) -> impl Iterator<Item = NodeId> {
    let own = replica.node();
    replica.members().iter().map(|(node, _)| node).filter(move |node| *node != own)
}
