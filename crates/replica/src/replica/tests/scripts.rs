//! Runs the [goldenscript]s in `testscripts`. `QUORATE_BLESS=1` writes down what happened instead.
//!
//! A word in capitals begins a command of a client, and the commands of a block are sent together.
//! The other words are those of [`Cluster::act`]. The output shows who leads, the entries that
//! leaders append, and what clients hear.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::error::Error;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use goldenscript::{Block, Command, Context, Runner};
use quorate_consensus::peers::{FrameKind, LinkKind};
use quorate_consensus::{Change, MemberChange, NodeId};
use quorate_env::local::MemoryDisk;

use super::world::{TICK_MS, World, member};
use crate::frames::Frame;
use crate::members::{DesiredRole, Member, Note};
use crate::{Payload, Transport};

/// Frames on their way: sender, receiver, kind and payload.
type Network = Rc<RefCell<VecDeque<(NodeId, NodeId, FrameKind, Vec<u8>)>>>;

/// The links of one node. They lose frames without notice, as in a partition.
struct Wire(NodeId, Network);

impl Transport for Wire {
    fn send(&self, to: NodeId, _: LinkKind, kind: FrameKind, write: Payload<'_>) -> bool {
        let mut payload = Vec::new();
        write(&mut payload);
        self.1.borrow_mut().push_back((self.0, to, kind, payload));
        true
    }

    fn is_up(&self, _: NodeId, _: LinkKind) -> bool {
        true
    }

    fn queued_bytes(&self, _: NodeId, _: LinkKind) -> usize {
        0
    }
}

#[derive(Default)]
struct Cluster {
    nodes: Vec<World>,
    network: Network,
    /// The node of the client that speaks.
    current: usize,
    isolated: Option<NodeId>,
    /// The node that is isolated as soon as it appends an entry with this text.
    ambush: Option<(NodeId, String)>,
    shown: String,
}

/// The position of the node `n1`, `n2` and so on.
fn position(name: &str) -> usize {
    name[1..].parse::<usize>().unwrap() - 1
}

impl Cluster {
    /// Starts `count` voters. n1 is elected; only n2 may succeed it.
    fn start(&mut self, count: u64) {
        for node in (1..=count).map(NodeId) {
            let mut world = World::member(Arc::new(MemoryDisk::new()), node, count);
            world.replica.connect(Rc::new(Wire(node, Rc::clone(&self.network))));
            world.replica.set_may_lead(node == NodeId(1));
            self.nodes.push(world);
        }
        self.nodes[0].speak_as("a");
        self.pass(1500);
        self.nodes.iter_mut().take(2).for_each(|world| world.replica.set_may_lead(true));
    }

    /// Lets all nodes work, and delivers their frames, until nothing is left to do.
    fn settle(&mut self) {
        loop {
            for world in &mut self.nodes {
                world.settle();
                let node = world.replica.node();
                let shown = std::mem::take(&mut world.shown);
                self.shown.extend(shown.lines().map(|line| format!("n{node}: {line}\n")));
                if self
                    .ambush
                    .take_if(|(at, text)| *at == node && shown.contains(&**text))
                    .is_some()
                {
                    self.shown += &format!("n{node}: is isolated\n");
                    self.isolated = Some(node);
                }
            }
            let frames = self.network.take();
            if frames.is_empty() {
                return;
            }
            for (from, to, kind, payload) in frames {
                let is_lost = [Some(from), Some(to)].contains(&self.isolated);
                let receiver = self.nodes.iter_mut().find(|it| it.replica.node() == to && !is_lost);
                let Some(World { replica, .. }) = receiver else { continue };
                match kind {
                    FrameKind::Raft => replica.raft_frame(from, payload.into()),
                    FrameKind::Node => replica.hear(from, Frame::decode(payload.into()).unwrap().1),
                    FrameKind::Snapshot | FrameKind::SnapshotDone => panic!("a node is far behind"),
                }
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(TICK_MS) {
            self.nodes.iter_mut().for_each(World::tick);
            self.settle();
        }
    }

    /// Connects the isolated node again, with new links.
    fn heal(&mut self) {
        let isolated = self.isolated.take().unwrap();
        let all: Vec<_> = self.nodes.iter().map(|world| world.replica.node()).collect();
        for World { replica, .. } in &mut self.nodes {
            let own = replica.node();
            for other in all.iter().filter(|it| **it != own && [own, **it].contains(&isolated)) {
                replica.link_down(*other, LinkKind::Control);
                replica.link_down(*other, LinkKind::Bulk);
                replica.call_for_tickets(*other);
            }
        }
        self.pass(300);
    }

    fn act(&mut self, words: &[&str]) {
        let id = |name| NodeId(position(name) as u64 + 1);
        match *words {
            ["nodes", count] => self.start(count.parse().unwrap()),
            // The following commands are those of this client, which is connected to this node.
            ["client", name, node] => {
                self.current = position(node);
                self.nodes[self.current].speak_as(name);
            }
            ["stale"] => self.nodes[self.current].read_stale(),
            // Milliseconds pass, tick by tick.
            ["pass", ms] => self.pass(ms.parse().unwrap()),
            ["transfer", from, to] => self.nodes[position(from)].replica.transfer(id(to)),
            ["isolate", node] => self.isolated = Some(id(node)),
            // The same later, before anybody else gets the entry with this text.
            ["isolate", node, "at", text] => self.ambush = Some((id(node), text.to_owned())),
            ["heal"] => self.heal(),
            // This lane stops working on all nodes, until `release`.
            ["hold", _] | ["release"] => {
                for world in &self.nodes {
                    *world.outside.held.lock().unwrap() =
                        words.get(1).map(|lane| (*lane).to_owned());
                }
            }
            // Sends a command with the numbers from 1 to `count` as further arguments.
            ["many", count, ref command @ ..] => {
                let numbers = (1..=count.parse::<u32>().unwrap()).map(|n| format!(" {n}"));
                self.nodes[self.current]
                    .command(&(command.join(" ") + &String::from_iter(numbers)));
            }
            // n1 adds a learner.
            ["add", name] => {
                let note = Note::Put(
                    id(name),
                    Member { desired_role: DesiredRole::StaysLearner, ..member(name) },
                );
                let steps = vec![MemberChange::AddLearner(id(name))];
                self.nodes[0]
                    .replica
                    .change_members(&Change { steps, context: note.encode() })
                    .unwrap();
            }
            ["snapshot"] => {
                let world = &mut self.nodes[self.current];
                world.replica.make_snapshot();
                world.work_off();
                let group = world.replica.group().unwrap();
                let (index, first) = (group.snapshot().unwrap().index, group.first());
                world.line(&format!("snapshot of entry {index}, the log begins at {first}"));
            }
            _ => panic!("unknown action {words:?}"),
        }
    }
}

impl Runner for Cluster {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let (mut args, mut words) = (command.consume_args(), vec![command.name.as_str()]);
        words.extend(std::iter::from_fn(|| args.next_pos()));
        args.reject_next()?;
        if command.name.starts_with(char::is_uppercase) {
            self.nodes[self.current].submit(words);
        } else {
            self.settle();
            self.act(&words);
        }
        Ok(std::mem::take(&mut self.shown))
    }

    fn end_block(&mut self, _: &Block) -> Result<String, Box<dyn Error>> {
        self.settle();
        Ok(std::mem::take(&mut self.shown))
    }
}

#[expect(clippy::disallowed_methods, reason = "test scripts are files of the repository")]
fn replay(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testscripts").join(name);
    if std::env::var_os("QUORATE_BLESS").is_some() {
        let script = std::fs::read_to_string(&path).unwrap();
        let shown = goldenscript::generate(&mut Cluster::default(), &script).unwrap();
        return std::fs::write(&path, shown).unwrap();
    }
    goldenscript::run(&mut Cluster::default(), path).unwrap();
}

macro_rules! scripts {
    ($($name:ident)*) => {
        $(#[test] fn $name() { replay(concat!(stringify!($name), ".txt")); })*
    };
}

scripts! { write read transaction expiry waiting script members snapshot staging long_entry }
scripts! { write_failover read_failover waiting_failover script_failover staging_failover }
