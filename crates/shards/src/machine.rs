//! The members of one process: the root's node, and the member of each shard.

mod backups;
mod candidates;
pub(crate) mod connections;
mod events;
mod key_events;
mod leads;
mod release;
mod removal;
pub(crate) mod requests;
mod rounds;
mod splits;
mod votes;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::api::Administering;
use quorate_api::shards::{ShardId, ShardStatus};
use quorate_api::versioned::first;
use quorate_api::{AdminRequest, Api as _, Status};
use quorate_env::{Env, Mono, Stream};
use quorate_node::shards::{Layout, Neighbours, named_shard};
use quorate_node::{Config, Node};
use tokio::sync::{Semaphore, mpsc, watch};

use self::backups::Ends;
use self::connections::Connections;
use self::rounds::Rounds;
use crate::member::{Member, SharedLanes};

/// How long another machine may take to say which shard it wants.
const HELLO_TIME: Duration = Duration::from_secs(3);

/// The members of this process, on the root's thread. Cheap to clone.
#[derive(Clone)]
pub struct Machine(Rc<Parts>);

struct Parts {
    env: Env,
    root: Node,
    members: RefCell<BTreeMap<ShardId, Member>>,
    lanes: SharedLanes,
    neighbours: Neighbours,
    /// Wakes the rounds.
    news: mpsc::Sender<()>,
    /// True until all members of the shards have loaded their data.
    is_loading: Cell<bool>,
    /// True from the moment at which the process begins to shut down.
    is_draining: Cell<bool>,
    /// The shards for which a change of members or of the leader is under way.
    changing: RefCell<Vec<ShardId>>,
    /// The shards that this machine leads, and that have lacked a change of the root for too long.
    lack_copy: RefCell<Vec<ShardId>>,
    /// No lead is handed over before this.
    next_transfer: Cell<Mono>,
    changes: watch::Sender<()>,
    ends: RefCell<Ends>,
    connections: Connections,
    /// Limits the requests to shards on other machines.
    asking: Semaphore,
    /// Why a member had to stop.
    end: watch::Sender<Option<String>>,
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Machine({} shards)", self.0.members.borrow().len())
    }
}

impl Machine {
    /// Starts the members of the `shards` shards of `root`. They need neither its state nor its
    /// majority to vote.
    pub fn start(env: &Env, root: Node, shards: u16) -> Self {
        let (news, woken) = mpsc::channel(1);
        let neighbours = Neighbours::default();
        root.share_process(neighbours.clone());
        let machine = Self(Rc::new(Parts {
            env: env.clone(),
            root,
            members: RefCell::default(),
            lanes: SharedLanes::default(),
            neighbours,
            news,
            is_loading: Cell::new(true),
            is_draining: Cell::new(false),
            changing: RefCell::default(),
            lack_copy: RefCell::default(),
            next_transfer: Cell::default(),
            changes: watch::Sender::new(()),
            ends: RefCell::default(),
            connections: Connections::default(),
            asking: Semaphore::new(requests::ASKED_MAX),
            end: watch::Sender::new(None),
        }));
        let dir = machine.root().config_of_shard(ShardId::FIRST).data_dir;
        let exists = |shard: u16| env.disk.exists(&dir.with_file_name(shard.to_string()));
        let is_due =
            |shard: &u16| (shards > 1 && *shard <= shards) || exists(*shard).unwrap_or(true);
        for shard in (1..=64).filter(is_due).map(ShardId) {
            machine.start_member(shard, machine.root().config_of_shard(shard));
        }
        env.tasks.spawn(Box::pin(Rounds::new(machine.clone()).run(woken)));
        env.tasks.spawn(Box::pin(machine.clone().keep_ends()));
        env.tasks.spawn(Box::pin(events::pass_on(machine.clone())));
        env.tasks.spawn(Box::pin(key_events::read_all(machine.clone())));
        env.tasks.spawn(Box::pin(splits::run(machine.clone())));
        machine
    }

    /// The member of the root.
    pub fn root(&self) -> &Node {
        &self.0.root
    }

    /// The members that it has now, in the order of their shards.
    pub fn members(&self) -> Vec<Member> {
        self.0.members.borrow().values().cloned().collect()
    }

    /// Its member of `shard`, if it has one.
    pub fn member(&self, shard: ShardId) -> Option<Member> {
        self.0.members.borrow().get(&shard).cloned()
    }

    /// The map of the shards, and the split under way; `None` until the root has them.
    pub fn layout(&self) -> Option<Arc<Layout>> {
        self.root().layout()
    }

    async fn stop_member(&self, shard: ShardId) {
        let Some(member) = self.0.members.borrow_mut().remove(&shard) else { return };
        member.ask(|node| async move { node.close() }).await;
    }

    fn start_member(&self, shard: ShardId, config: Config) {
        let Parts { env, root, members, lanes, neighbours, news, changes, .. } = &*self.0;
        let member = Member::start(env, shard, config, lanes.clone(), news.clone());
        let (neighbours, of_root) = (neighbours.clone(), root.root_report());
        let hub = root.offer_hub();
        self.connections().note_member(shard);
        member.spawn(move |_, node| {
            node.share_process(neighbours);
            node.use_hub(hub);
            node.follow_root(&of_root);
            Box::pin(async {})
        });
        members.borrow_mut().insert(shard, member);
        changes.send_replace(());
    }

    /// True while any member loads its data.
    pub fn is_loading(&self) -> bool {
        self.0.is_loading.get() || self.root().is_loading()
    }

    /// The status of the root, with those of the shards.
    pub fn status(&self) -> Status {
        let (mut status, root) = (self.root().status(), self.root().root_report());
        let describe = |member: &Member| {
            let slots = root.layout.as_ref().and_then(|layout| layout.map.slots(member.shard()));
            let (shard, slots) = (member.shard(), slots.cloned().unwrap_or_default());
            let lacks_copy = self.0.lack_copy.borrow().contains(&shard);
            ShardStatus { shard, slots, member: member.status(), lacks_copy }
        };
        status.shards = self.members().iter().map(describe).collect();
        status.loading |= self.0.is_loading.get();
        status.max_memory_bytes = root.smallest_memory_bytes;
        self.0.ends.borrow().cover_shards(&mut status);
        status
    }

    /// Passes an operator's request to the root. The shards follow its members.
    pub fn administer(&self, request: AdminRequest) -> Administering {
        match request {
            AdminRequest::Leave { member, caution } => {
                Box::pin(removal::remove(self.clone(), member, caution))
            }
            AdminRequest::ListShardLog { shard, before, limit }
                if self.layout().is_some_and(|layout| layout.map.slots(shard).is_some()) =>
            {
                let (machine, request) = (self.clone(), AdminRequest::ListLog { before, limit });
                Box::pin(async move { machine.ask_shard(shard, request).await })
            }
            request => self.root().administer(request),
        }
    }

    /// Signals when the layout has changed, a member has come or gone, or a shard has got another
    /// leader or has lost it.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// As [`Node::serve_peer`], for the member that the connection names.
    pub async fn serve_peer(&self, stream: Box<dyn Stream>) -> Option<Box<dyn Stream>> {
        let late = async {
            self.0.env.clock.sleep(HELLO_TIME).await;
            None
        };
        let (shard, mut stream) = first(async { named_shard(stream).await.ok() }, late).await?;
        // The root refuses a connection for a shard that does not exist.
        let Some(member) = self.member(ShardId(shard)) else {
            let began = self.0.env.clock.now();
            let (stream, visitor) = self.root().serve_machine(stream).await?;
            let Some(visitor) = visitor else { return Some(stream) };
            self.serve_visitor(visitor, stream, began).await;
            return None;
        };
        // The other machine dials again until the member has loaded its data.
        if member.is_open() {
            let serving = member.ask(|node| async move {
                // If this fails, the connection works all the same.
                drop(stream.move_to_this_thread());
                drop(node.serve_peer(stream).await);
            });
            serving.await;
        }
        None
    }

    /// Resolves with the reason when the member of a shard has to stop, or can't start.
    pub async fn ended(&self) -> String {
        let mut end = self.0.end.subscribe();
        let why = end.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        why.unwrap_or_default()
    }

    /// As [`Node::drain`], for all members at once.
    pub async fn drain(&self) {
        self.0.is_draining.set(true);
        self.with_last_ends(self.end_links(self.drain_members())).await;
    }

    async fn drain_members(&self) {
        let open = self.members().into_iter().filter(|member| member.is_open());
        let draining =
            Vec::from_iter(open.map(|it| it.ask(|node| async move { node.drain().await })));
        self.root().drain().await;
        for member in draining {
            member.await;
        }
    }

    /// As [`Node::close`], for the members of the shards. [`Machine::drain`] must come first.
    pub async fn close(&self) {
        for member in self.members().iter().filter(|member| member.is_open()) {
            member.ask(|node| async move { node.close() }).await;
        }
    }
}
