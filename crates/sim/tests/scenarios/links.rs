//! Tests the connections between members. In particular, a member must close and reopen a
//! connection whose peer has disappeared without closing it.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use quorate_consensus::peers::{
    ClusterId, FrameKind, Hello, Inbox, LinkKind, NodeInfo, PeerAdmissionPolicy, PeerEvent, Peers,
    Secret,
};
use quorate_consensus::{NodeId, Pace};
use quorate_env::tasks::Task;
use quorate_env::{Env, Listener};
use quorate_sim::world::{HostId, KillMode, TraceMode, World};

const PORT: u16 = 7000;

/// The time to detect a dead peer: five keepalive intervals of one election timeout each, one more
/// that was just missed, and one for the network.
const NOTICED: Duration = Duration::from_millis(360 * 7);

/// Accepts every peer.
struct AdmitAll(u64);

impl PeerAdmissionPolicy for AdmitAll {
    fn info(&self) -> NodeInfo {
        NodeInfo { cluster: ClusterId(1), node: NodeId(self.0), ..NodeInfo::default() }
    }
    fn admit(&self, _: Hello) -> Pin<Box<dyn Future<Output = Result<(), String>>>> {
        Box::pin(std::future::ready(Ok(())))
    }
    fn listens_to(&self, _: &NodeInfo) -> bool {
        true
    }

    fn speaks(&self, _: &NodeInfo, _: bool) {}
    fn met(&self, _: &NodeInfo, _: u64) -> Result<(), String> {
        Ok(())
    }
    fn turned_away(&self, _: NodeId, _: &str) {}
    fn add_member(&self, _: NodeInfo) -> Pin<Box<dyn Future<Output = Result<(), String>>>> {
        Box::pin(std::future::ready(Err("nobody is added here".to_owned())))
    }
}

#[derive(Clone, Default)]
struct PeerEvents {
    inbox: Inbox,
    peers: Rc<RefCell<Option<Rc<Peers>>>>,
    events: Rc<RefCell<Vec<PeerEvent>>>,
}

impl PeerEvents {
    fn peers(&self) -> Rc<Peers> {
        self.peers.borrow().clone().unwrap()
    }

    fn is_up(&self, to: u64) -> bool {
        [LinkKind::Control, LinkKind::Bulk]
            .iter()
            .all(|link_kind| self.peers().is_up(NodeId(to), *link_kind))
    }

    fn is_down(&self, to: u64) -> bool {
        ![LinkKind::Control, LinkKind::Bulk]
            .iter()
            .any(|link_kind| self.peers().is_up(NodeId(to), *link_kind))
    }

    /// The number of bytes that have arrived in frames of this kind.
    fn bytes(&self, wanted: FrameKind) -> usize {
        let bytes = |event: &PeerEvent| match event {
            PeerEvent::Frame { kind, payload, .. } if *kind == wanted => payload.len(),
            _ => 0,
        };
        self.events.borrow().iter().map(bytes).sum()
    }

    fn count(&self, wanted: &PeerEvent) -> usize {
        self.events.borrow().iter().filter(|event| *event == wanted).count()
    }
}

/// Runs a process that only maintains the peer connections to node `other`.
async fn live(env: Env, own: u64, other: u64, seen: PeerEvents) {
    let inbox = seen.inbox.clone();
    let admission = Rc::new(AdmitAll(own));
    let peers =
        Peers::new(env.clone(), Secret::default(), admission, inbox.clone(), Pace::default());
    peers.keep(&[(NodeId(other), 1, format!("n{other}:{PORT}"))]);
    *seen.peers.borrow_mut() = Some(Rc::clone(&peers));
    let listener = env.net.listen(&format!("n{own}:{PORT}")).unwrap();
    env.tasks.spawn(Box::pin(accept(env.clone(), listener, peers)));
    poll_fn(|cx| {
        while inbox.poll_ready(cx).is_ready() {
            seen.events.borrow_mut().extend(inbox.pop());
        }
        Poll::<()>::Pending
    })
    .await;
}

async fn accept(env: Env, mut listener: Box<dyn Listener>, peers: Rc<Peers>) {
    while let Ok(stream) = poll_fn(|cx| listener.poll_accept(cx)).await {
        let peers = Rc::clone(&peers);
        env.tasks.spawn(Box::pin(async move { drop(peers.serve(stream).await) }));
    }
}

struct HostPair {
    world: World,
    hosts: [HostId; 2],
    seen: [PeerEvents; 2],
}

impl HostPair {
    fn new(seed: u64) -> Self {
        let mut world = World::new(seed, TraceMode::Digest);
        let hosts = [world.add_host("n1"), world.add_host("n2")];
        let mut pair = Self { world, hosts, seen: Default::default() };
        (0..2).for_each(|at| pair.start(at));
        pair.run_for(Duration::from_secs(1));
        assert!(pair.seen[0].is_up(2) && pair.seen[1].is_up(1));
        pair
    }

    fn start(&mut self, at: usize) {
        let (seen, own) = (self.seen[at].clone(), at as u64 + 1);
        self.world
            .start(self.hosts[at], move |env| -> Task { Box::pin(live(env, own, 3 - own, seen)) });
    }

    fn run_for(&mut self, duration: Duration) {
        assert!(self.world.run_for(duration), "{:?}", self.world.take_ending());
    }
}

#[test]
fn idle_links_stay_up() {
    let mut pair = HostPair::new(1);
    pair.run_for(Duration::from_secs(60));
    for (seen, other) in pair.seen.iter().zip([2, 1]) {
        assert!(seen.is_up(other));
        for link_kind in [LinkKind::Control, LinkKind::Bulk] {
            assert_eq!(seen.count(&PeerEvent::Down(NodeId(other), link_kind)), 0);
        }
    }
}

#[test]
fn links_go_down_when_a_peer_loses_power_and_recover_when_it_returns() {
    let mut pair = HostPair::new(2);
    pair.world.kill(pair.hosts[1], KillMode::Power);
    pair.run_for(NOTICED);
    let first = pair.seen[0].clone();
    assert!(first.is_down(2));
    assert!(!first.peers().send(NodeId(2), LinkKind::Bulk, FrameKind::Node, |out| out.push(1)));
    pair.start(1);
    pair.run_for(Duration::from_secs(5));
    assert!(first.is_up(2));
}

#[test]
fn bytes_for_a_peer_that_has_vanished_do_not_pile_up() {
    let mut pair = HostPair::new(3);
    pair.world.kill(pair.hosts[1], KillMode::Power);
    let first = pair.seen[0].clone();
    for _ in 0..64 {
        let mib = |out: &mut Vec<u8>| out.resize(out.len() + (1 << 20), 0);
        assert!(first.peers().send(NodeId(2), LinkKind::Bulk, FrameKind::Node, mib));
    }
    assert!(first.peers().queued_bytes(NodeId(2), LinkKind::Bulk) > 0);
    pair.run_for(NOTICED);
    assert!(first.is_down(2));
    assert_eq!(first.peers().queued_bytes(NodeId(2), LinkKind::Bulk), 0);
}

/// In whichever direction the network is cut, both ends notice it: one because nothing arrives, the
/// other because its connection is closed.
#[test]
fn a_cut_in_one_direction_takes_the_links_down_and_healing_brings_them_back() {
    for (from, to) in [(0, 1), (1, 0)] {
        let mut pair = HostPair::new(4);
        pair.world.wire().cut(pair.hosts[from], pair.hosts[to]);
        pair.run_for(NOTICED);
        for (seen, other) in pair.seen.iter().zip([2, 1]) {
            assert!(seen.is_down(other), "cut from {from}: the links to {other} are still up");
        }
        pair.world.wire().heal_all();
        pair.run_for(Duration::from_secs(5));
        for (seen, other) in pair.seen.iter().zip([2, 1]) {
            assert!(seen.is_up(other));
        }
    }
}

/// A process that was paused must not mistake its own pause for silence from its peers.
#[test]
fn peer_links_survive_a_process_pause_shorter_than_the_link_timeout() {
    let mut pair = HostPair::new(5);
    pair.world.pause(pair.hosts[0], Duration::from_secs(1), quorate_sim::world::Pause::Process);
    pair.run_for(Duration::from_secs(3));
    for (seen, other) in pair.seen.iter().zip([2, 1]) {
        assert!(seen.is_up(other));
        assert_eq!(seen.count(&PeerEvent::Down(NodeId(other), LinkKind::Control)), 0);
    }
}

/// A follower with a slow disk receives a snapshot as fast as it can write it, and all other
/// messages as usual.
#[test]
fn snapshot_chunks_are_not_read_until_earlier_chunks_are_written() {
    let mut pair = HostPair::new(6);
    let [first, second] = pair.seen.clone();
    let mib = |out: &mut Vec<u8>| out.resize(out.len() + (1 << 20), 0);
    for _ in 0..24 {
        assert!(first.peers().send(NodeId(2), LinkKind::Bulk, FrameKind::Snapshot, mib));
    }
    pair.run_for(Duration::from_secs(20));
    let arrived = second.bytes(FrameKind::Snapshot);
    assert!((8 << 20..10 << 20).contains(&arrived), "{arrived} bytes in memory");
    assert!(first.is_up(2), "who waits is not silent");
    assert!(first.peers().send(NodeId(2), LinkKind::Control, FrameKind::Node, |out| out.push(1)));
    pair.run_for(Duration::from_secs(1));
    assert_eq!(second.bytes(FrameKind::Node), 1);
    for _ in 0..24 {
        second.inbox.settle(1 << 20);
        pair.run_for(Duration::from_secs(1));
    }
    assert_eq!(second.bytes(FrameKind::Snapshot), 24 << 20);
}
