//! Cluster-wide pub/sub. Messages bypass the Raft log: the publishing node numbers each message
//! and sends it to every other member. A member requests missing messages again, and disconnects
//! its subscribers at a gap that remains (`docs/design/clients.md`).
//!
//! A *topic* is a channel, a shard channel or a pattern. Members also send each other their
//! subscriber counts per topic, so that `PUBLISH` and `PUBSUB` can report cluster-wide numbers. A
//! member first receives the complete list (a *full sync*), and then only the changes.

mod batch;
pub(crate) mod channels;
mod delivery;
mod directory;
pub(crate) mod event_buffer;
mod feed;
mod gaps;
mod hub;
mod key_events;
mod mailbox;
mod reports;
pub(crate) mod root_hub;
mod route;
mod sources;
mod table;
#[cfg(test)]
mod tests;

use std::task::Context;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::channels::PubSubReply;
use quorate_api::duration::millis;
use quorate_api::{Message, Topic};
use quorate_consensus::NodeId;
use quorate_consensus::codec::put_varint;
use quorate_consensus::peers::LinkKind;
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::{Frame, put_topic};

use self::feed::OutgoingFeed;
use self::hub::SubscriptionUpdates;
use self::root_hub::RootHub;
use self::route::{ControlMessage, try_send};
use crate::context::local::LocalNode;

pub(crate) use self::gaps::MessageKind;
pub(crate) use self::hub::Hub;

/// The first cluster format in which all members number their messages.
pub(crate) const FEED_FORMAT: u64 = 7;
/// How long a subscriber stays connected to a node that has not joined its cluster. If the node
/// joins sooner, its first contact with each member reveals whether it has missed any messages.
const JOIN_TIME_MAX: Duration = Duration::from_secs(2);
/// Published messages for a member wait in the backlog while more than this many bytes are queued
/// on the link to that member, because log replication uses the same link.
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

    /// Publishes a message from a Lua script of this node's client to the subscribers of all nodes.
    pub(crate) fn broadcast(&self, replica: &Replica, message: Message) {
        if let Some(root) = &self.0.borrow().root {
            // A shard publishes only for scripts whose outcome it has reported as unknown.
            return drop(root.enqueue(message));
        }
        let response = self.send(message, &forwarder(replica));
        if matches!(response, PubSubReply::Now(Err(_))) {
            self.drop_script_message();
        }
    }

    /// Disconnects the subscribers of all nodes, because a script's message cannot be delivered.
    pub(crate) fn drop_script_message(&self) {
        let state = &mut *self.0.borrow_mut();
        if let Some(root) = &state.root {
            return root.report_loss();
        }
        state.feed.skip();
        state.disconnect(MessageKind::Published, None, "a script's message was lost");
    }

    /// Handles a pub/sub frame that has arrived on the link from `hop`.
    pub(crate) fn receive(&self, replica: &Replica, hop: NodeId, frame: Frame) {
        match frame {
            Frame::FeedBatch { from, to, .. } | Frame::FeedControl { from, to, .. }
                if to != replica.node() =>
            {
                // Relay the frame only if it came directly from its sender, so that it is relayed
                // at most once. If the frame is lost, its sender and its receiver recover by
                // resending.
                let _is_sent = from == hop && try_send(replica, to, &frame);
            }
            Frame::FeedBatch { from, feed, first, batch, .. } => {
                let state = &mut *self.0.borrow_mut();
                if let Some(duplicates) = state.sources.admit(replica, from, feed, first) {
                    let (count, is_full) =
                        state.push_all_remote(batch::unpack(batch).skip(duplicates));
                    state.sources.advance(replica, from, count, is_full);
                }
            }
            Frame::FeedControl { from, body, .. } => {
                let state = &mut *self.0.borrow_mut();
                match ControlMessage::decode(body) {
                    Ok(ControlMessage::Ack(ack)) => state.feed.on_ack(replica, from, ack),
                    Ok(ControlMessage::Position(position)) => {
                        let gap = state.sources.on_position(replica, from, position);
                        state.disconnect_at(replica, gap);
                    }
                    Err(error) => tracing::warn!(from = from.0, %error, "malformed pub/sub frame"),
                }
            }
            Frame::Publish { message } => {
                self.enqueue([detached(message)], MessageKind::Published);
            }
            _ => unreachable!("the caller passes only pub/sub frames"),
        }
    }

    /// Records whether any member runs a version that does not number its pub/sub messages.
    pub(crate) fn set_has_old_members(&self, has_old_members: bool) {
        self.0.borrow_mut().feed.has_old_members = has_old_members;
    }

    /// Records whether the other members either receive this node's messages or notice their loss.
    pub(crate) fn set_is_heard(&self, is_heard: bool) {
        self.0.borrow_mut().is_heard = is_heard;
    }

    /// Asks the newly connected member `node` which messages this node has missed.
    pub(crate) fn poll(&self, replica: &Replica, node: NodeId) {
        let state = &mut *self.0.borrow_mut();
        if state.root.is_none()
            && !state.feed.has_old_members
            && replica.members().get(node).is_some()
        {
            state.sources.poll(replica, node);
        }
    }

    /// Announces to the other members that this process publishes no more messages. Returns true
    /// once those members have all messages. Repeat the call until then.
    pub(crate) fn close(&self, replica: &Replica) -> bool {
        let state = &mut *self.0.borrow_mut();
        let is_idle = state.published.is_empty()
            && !replica.has_unpublished()
            && state.shard_handle.as_ref().is_none_or(RootHub::close);
        is_idle && state.feed.close(replica)
    }

    /// Delivers and sends messages, and exchanges subscriber counts with the other members. Runs at
    /// the end of each event loop iteration.
    pub(crate) fn end_turn(&self, local: &LocalNode, replica: &Replica, cx: &Context<'_>) {
        self.clear_waker();
        // Apply the other members' subscriber counts first, so that a subscription on a member is
        // counted before a later message from that member is delivered.
        let has_more = self.apply_reports()
            | self.serve_shards(replica, cx.waker())
            | self.deliver_queued(&forwarder(replica), &mut Context::from_waker(cx.waker()))
            | self.collect_garbage()
            | self.0.borrow_mut().feed.flush(replica);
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

    /// Restarts the full sync of subscriber counts for members that have missed updates, and
    /// acknowledges, requests and expires messages.
    pub(crate) fn on_tick(&self, local: &LocalNode, replica: &Replica) {
        self.restart_full_syncs(|node| replica.queued_bytes(node) <= QUEUED_BYTES_MAX);
        if local.is_shard() {
            return;
        }
        let state = &mut *self.0.borrow_mut();
        state.now = replica.boottime();
        state.feed.on_tick(replica);
        if !is_member(replica) {
            if let Some(until) = state.now.0.checked_sub(JOIN_TIME_MAX) {
                state.disconnect(
                    MessageKind::Published,
                    Some(Mono(until)),
                    "this node is in no cluster",
                );
            }
        } else if !state.feed.has_old_members {
            let gap = state.sources.on_tick(replica, state.expects_published());
            state.disconnect_at(replica, gap);
        } else {
            state.sources.unnumbered_at = state.now;
        }
    }
}

fn is_member(replica: &Replica) -> bool {
    replica.members().get(replica.node()).is_some()
}

/// Copies a small payload out of the receive buffer.
fn detached(mut message: Message) -> Message {
    if message.payload.len() < ZERO_COPY_BYTES_MIN {
        message.payload = Bytes::copy_from_slice(&message.payload);
    }
    message
}

/// Returns a function that forwards a published message to the other members.
fn forwarder(replica: &Replica) -> impl Fn(&Message, &mut OutgoingFeed) {
    move |message, feed| {
        if !feed.has_old_members {
            return feed.publish(replica, message);
        }
        // During an upgrade from 0.6.0, a message is sent once, and may be lost.
        let frame = Frame::Publish { message: message.clone() };
        other_members(replica).for_each(|node| _ = try_send(replica, node, &frame));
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
