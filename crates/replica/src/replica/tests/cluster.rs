//! Provides a test cluster of several replicas that are connected by a simulated network.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus::NodeId;
use quorate_consensus::peers::{FrameKind, LinkKind};
use quorate_consensus::snapshot::{PIECE_BYTES, TransferPiece};

use super::world::{ROUNDS_MAX, ReplicaFixture, ReplicaSetup, TICK_MS};
use crate::encoding::frames::Frame;
use crate::{FramePayloadWriter, Transport};

/// The number of ticks between two comparisons of the nodes' digests: about one second.
const GOSSIP_TICKS: u64 = 33;

/// A frame in transit: sender, receiver, kind and payload.
type InFlightFrame = (NodeId, NodeId, FrameKind, Vec<u8>);

#[derive(Default)]
struct Network {
    frames: RefCell<VecDeque<InFlightFrame>>,
    /// The node whose links are known to be down.
    disconnected: Cell<Option<NodeId>>,
}

/// The transport through which one node sends frames to the simulated network.
struct TestTransport(NodeId, Rc<Network>);

impl Transport for TestTransport {
    fn send(
        &self,
        to: NodeId,
        link: LinkKind,
        kind: FrameKind,
        write: FramePayloadWriter<'_>,
        tail: Option<&Bytes>,
    ) -> bool {
        if !self.is_up(to, link) {
            return false;
        }
        let mut payload = Vec::new();
        write(&mut payload);
        payload.extend(tail.into_iter().flatten());
        self.1.frames.borrow_mut().push_back((self.0, to, kind, payload));
        true
    }

    fn is_up(&self, to: NodeId, _: LinkKind) -> bool {
        self.1.disconnected.get().is_none_or(|node| node != self.0 && node != to)
    }

    fn queued_bytes(&self, _: NodeId, _: LinkKind) -> usize {
        0
    }
}

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) nodes: Vec<ReplicaFixture>,
    network: Rc<Network>,
    /// The node whose frames are lost without notice, as in a partition.
    pub(super) isolated: Option<NodeId>,
    /// A node and a text: the node is isolated as soon as any node writes that text to the test
    /// output.
    pub(super) isolate_at: Option<(NodeId, String)>,
    ticks: u64,
    pub(super) shown: String,
}

impl Cluster {
    /// Starts a voter for each setup. n1 is elected, and only n1 and n2 ever lead.
    pub(super) fn start(&mut self, setups: Vec<ReplicaSetup>) {
        for (node, setup) in (1..).map(NodeId).zip(setups) {
            let mut world = ReplicaFixture::member(node, setup);
            world.replica.connect(Rc::new(TestTransport(node, Rc::clone(&self.network))));
            world.replica.set_may_lead(node == NodeId(1));
            self.nodes.push(world);
        }
        self.nodes[0].speak_as("a");
        self.pass(1500);
        self.nodes.iter_mut().take(2).for_each(|world| world.replica.set_may_lead(true));
    }

    /// Restarts `node` from its disk, as a follower that never leads.
    pub(super) fn restart(&mut self, node: NodeId) {
        let setup = ReplicaSetup::new(self.nodes.len() as u64);
        let at = self.nodes.iter().position(|it| it.replica.node() == node).unwrap();
        let disk = Arc::clone(&self.nodes.remove(at).disk);
        let mut world = ReplicaFixture::member(node, ReplicaSetup { disk, ..setup });
        world.replica.connect(Rc::new(TestTransport(node, Rc::clone(&self.network))));
        self.nodes.insert(at, world);
    }

    fn show(&mut self, node: NodeId, text: &str) {
        self.shown.extend(text.lines().map(|line| format!("n{node}: {line}\n")));
        if let Some((node, _)) = self.isolate_at.take_if(|(_, wanted)| text.contains(&**wanted)) {
            self.shown += &format!("n{node}: is isolated\n");
            self.isolated = Some(node);
        }
    }

    /// Lets all nodes work, and delivers their frames, until nothing is left to do.
    pub(super) fn settle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            for at in 0..self.nodes.len() {
                let world = &mut self.nodes[at];
                world.settle();
                let (node, shown) = (world.replica.node(), std::mem::take(&mut world.shown));
                self.show(node, &shown);
            }
            let frames = self.network.frames.take();
            if frames.is_empty() {
                return;
            }
            for (from, to, kind, payload) in frames {
                self.deliver(from, to, kind, payload.into());
            }
        }
        panic!("the nodes never stop sending:\n{}", self.shown);
    }

    /// Returns the node `to`, if frames from `from` can reach it.
    fn receiver(&mut self, from: NodeId, to: NodeId) -> Option<&mut ReplicaFixture> {
        let is_lost = [Some(from), Some(to)].contains(&self.isolated);
        let receiver = self.nodes.iter_mut().find(|it| it.replica.node() == to);
        receiver.filter(|it| !is_lost && it.replica.stopped().is_none())
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, kind: FrameKind, payload: Bytes) {
        if kind == FrameKind::Snapshot && self.receiver(from, to).is_some() {
            let TransferPiece { index, offset, total_bytes, .. } =
                TransferPiece::decode(payload.clone()).unwrap();
            let (nth, all) =
                (offset / PIECE_BYTES as u64 + 1, total_bytes.div_ceil(PIECE_BYTES as u64));
            self.show(
                from,
                &format!("sends n{to} the snapshot of entry {index}: piece {nth} of {all}"),
            );
        }
        let Some(world) = self.receiver(from, to) else { return };
        match kind {
            FrameKind::Raft => world.replica.raft_frame(from, payload),
            FrameKind::Node => world.replica.hear(from, Frame::decode(payload).unwrap().1),
            FrameKind::Snapshot => drop(world.replica.snapshot_piece(from, payload)),
            FrameKind::SnapshotDone => world.replica.snapshot_done(from, payload),
        }
        world.heed();
    }

    /// Advances the clock by `ms` milliseconds, one tick at a time.
    pub(super) fn pass(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(TICK_MS) {
            self.nodes.iter_mut().for_each(ReplicaFixture::tick);
            self.ticks += 1;
            if self.ticks.is_multiple_of(GOSSIP_TICKS) {
                self.gossip();
            }
            self.settle();
        }
    }

    /// Exchanges the information that real nodes send in their health reports.
    fn gossip(&mut self) {
        let all: Vec<_> = self.nodes.iter().map(|world| world.replica.node()).collect();
        for (at, from) in all.iter().enumerate() {
            let replica = &mut self.nodes[at].replica;
            if replica.stopped().is_some() {
                continue;
            }
            let checkpoint = replica.checkpoint_to_tell();
            replica.tell_finding();
            replica.judge_state();
            self.nodes[at].heed();
            for to in all.iter().filter(|to| *to != from) {
                let Some(world) = self.receiver(*from, *to) else { continue };
                world.replica.compare_digest(*from, checkpoint);
                world.heed();
            }
        }
    }

    /// Calls `act` for both ends of each link of `node`, with the node at the other end.
    fn each_link(&mut self, node: NodeId, act: impl Fn(&mut ReplicaFixture, NodeId)) {
        let all: Vec<_> = self.nodes.iter().map(|world| world.replica.node()).collect();
        for world in &mut self.nodes {
            let own = world.replica.node();
            for other in all.iter().filter(|it| **it != own && [own, **it].contains(&node)) {
                act(world, *other);
            }
        }
    }

    /// Isolates `node`, and reports the link failures to the nodes at both ends.
    pub(super) fn disconnect(&mut self, node: NodeId) {
        self.isolated = Some(node);
        self.network.disconnected.set(Some(node));
        self.each_link(node, |world, other| {
            world.replica.link_down(other, LinkKind::Control);
            world.replica.link_down(other, LinkKind::Bulk);
        });
    }

    /// Connects the isolated node again, with new links.
    pub(super) fn heal(&mut self) {
        let node = self.isolated.unwrap();
        if self.network.disconnected.get().is_none() {
            self.disconnect(node);
        }
        (self.isolated, _) = (None, self.network.disconnected.take());
        self.each_link(node, |world, other| world.replica.call_for_tickets(other));
        self.pass(300);
    }
}
