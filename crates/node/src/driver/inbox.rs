//! Dispatches frames and connection events from other members to this node's components.

use std::task::Context;

use bytes::Bytes;
use quorate_consensus::NodeId;
use quorate_consensus::codec::DecodeError;
use quorate_consensus::peers::{FrameKind, LinkKind, PeerEvent};
use quorate_replica::FatalError;
use quorate_replica::frames::Frame;

use crate::clients::pubsub::FEED_FORMAT;
use crate::cluster::health::disk::report::DiskReport;
use crate::cluster::health::gossip::HealthReport;
use crate::cluster::requests::codec::decode_request;
use crate::context::config::GROUP;
use crate::driver::Driver;

impl Driver {
    /// Handles all queued peer frames and connection events. Returns true if there were any.
    pub(crate) fn handle_peer_events(&mut self, cx: &mut Context<'_>) -> Result<bool, FatalError> {
        let mut did_work = false;
        while let Some(event) = self.inbox.pop() {
            did_work = true;
            match event {
                PeerEvent::Frame { from, kind: FrameKind::Raft, payload } => {
                    self.replica.raft_frame(from, payload);
                }
                PeerEvent::Frame { from, kind: FrameKind::Node, payload } => {
                    self.handle_node_frame(from, payload);
                }
                PeerEvent::Frame { from, kind: FrameKind::Snapshot, payload } => {
                    let payload_bytes = payload.len();
                    if !self.replica.snapshot_piece(from, payload) {
                        self.inbox.settle(payload_bytes);
                    }
                }
                PeerEvent::Frame { from, kind: FrameKind::SnapshotDone, payload } => {
                    self.replica.snapshot_done(from, payload);
                }
                PeerEvent::Up(node, link) => self.link_up(node, link),
                PeerEvent::Down(node, link) => self.link_down(node, link),
            }
            self.handle_effects()?;
        }
        // Poll to register the waker. The inbox only stores the waker while it is empty, so the
        // loop must run again if more events have arrived.
        did_work |= self.inbox.poll_ready(cx).is_ready();
        Ok(did_work)
    }

    fn link_down(&mut self, node: NodeId, link: LinkKind) {
        tracing::debug!(node = node.0, ?link, "link down");
        if link == LinkKind::Bulk {
            self.channels.miss(node);
        }
        if link == LinkKind::Control {
            self.health.isolation.catching_up.forget(node);
        }
        self.replica.link_down(node, link);
    }

    /// Handles a peer frame that is neither a Raft message nor part of a snapshot transfer.
    fn handle_node_frame(&mut self, from: NodeId, payload: Bytes) {
        let frame = match Frame::decode(payload) {
            Ok((GROUP, frame)) => frame,
            Ok((group, _)) => {
                return tracing::warn!(from = from.0, %group, "frame for an unknown group");
            }
            Err(error @ DecodeError::Tag(_)) => {
                return tracing::debug!(from = from.0, %error, "a frame of a later version");
            }
            Err(error) => return tracing::warn!(from = from.0, %error, "malformed frame"),
        };
        match frame {
            Frame::Health {
                wall_ms,
                checkpoint,
                max_memory_bytes,
                lagging,
                disk_delay_ms,
                alarms,
                more,
            } => {
                if let Err(error) = self.health.gossip.machines.hear(&self.replica, from, more) {
                    tracing::warn!(from = from.0, %error, "malformed end of a health report");
                }
                let disk = DiskReport::decode(disk_delay_ms);
                let report = HealthReport { wall_ms, max_memory_bytes, lagging, disk, alarms };
                self.health.gossip.heard(from, report, self.local.boottime());
                self.health.gossip.update_replica(&mut self.replica);
                self.replica.compare_digest(from, checkpoint);
            }
            Frame::Ping { sent_ns } => {
                self.replica.send_frame(from, LinkKind::Control, &Frame::Pong { sent_ns });
            }
            Frame::Pong { sent_ns } => {
                self.health.round_trips.answered(from, sent_ns, self.replica.now());
            }
            Frame::Archive { report } => {
                self.health.archive.on_report(from, report, self.local.now());
            }
            Frame::Report { .. } | Frame::Zone { .. } => self.hear_as_leader(from, frame),
            Frame::Table { table } => self.health.reports.on_table(&self.replica, from, table),
            // A learner that was added for a shard split ignores its removal from the parent group,
            // because it leaves that group anyway when the split ends.
            Frame::Removed if self.replica.is_forking() => {}
            Frame::Removed => self.registration.on_removal_notice(&mut self.local, from),
            Frame::LeaderChosen => self.membership.manual_transfer.record(self.replica.now()),
            Frame::Missed { node } => self.health.gossip_interval.doubt(node, self.local.now()),
            Frame::AdminAsk { number, request } => {
                if let Some(request) = decode_request(request) {
                    let Self { local, replica, membership, health, requests, .. } = self;
                    let asker = (from, number);
                    requests.admin_asked(local, replica, membership, health, asker, request);
                }
            }
            Frame::AdminAnswer { number, answer } => self.requests.answered(number, answer),
            Frame::Publish { .. } | Frame::FeedBatch { .. } | Frame::FeedControl { .. } => {
                self.channels.receive(&self.replica, from, frame);
            }
            Frame::Subscriptions { is_first, counts } => {
                self.channels.subscriptions_told(from, is_first, counts);
            }
            Frame::UsersAsk { index } => {
                self.health.isolation.catching_up.asked(from, index);
                self.replica.hear(from, frame);
            }
            Frame::UsersHave { index } => {
                self.health.isolation.catching_up.answered(from, index);
                self.replica.hear(from, frame);
            }
            frame => self.replica.hear(from, frame),
        }
    }

    /// Tells the pub/sub hub whether any member is too old to number its published messages.
    /// Returns true if there is such a member.
    pub(super) fn check_feed_format(&self) -> bool {
        let is_lacking = self.membership.formats.any_lacks(&self.local, &self.replica, FEED_FORMAT);
        self.channels.set_has_old_members(is_lacking);
        is_lacking
    }

    /// Tells the pub/sub hub whether the node may acknowledge a message without asking the cluster.
    pub(super) fn update_is_heard(&self) {
        let isolation = &self.health.isolation;
        let is_in_contact = isolation.last_leader().is_some() && !isolation.is_isolated();
        // A joining node knows all receivers only once it has applied its own addition.
        let is_member = self.replica.members().get(self.replica.node()).is_some()
            && !self.local.identity.removed;
        self.channels.set_is_heard(is_in_contact && is_member);
    }

    /// Handles a new connection to `node`, and resends information that the peer may have missed,
    /// such as the notice of its removal.
    fn link_up(&mut self, node: NodeId, link: LinkKind) {
        tracing::debug!(node = node.0, ?link, "link up");
        if link == LinkKind::Bulk {
            self.channels.meet(node);
            self.check_feed_format();
            self.channels.poll(&self.replica, node);
            self.replica.call_for_tickets(node);
        }
        // A member that was down needs the cluster-wide settings before it serves clients.
        if link == LinkKind::Control && self.health.gossip.machines.settings.has_updates() {
            self.health.gossip.hurry(self.replica.now());
        }
        if link == LinkKind::Control && self.membership.is_gone(&self.replica, node) {
            self.replica.send_frame(node, LinkKind::Control, &Frame::Removed);
        }
    }
}
