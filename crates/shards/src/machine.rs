//! The members of one process: the root's node, and one for each shard that it has.

mod archive_watermarks;
pub(crate) mod backups;
mod candidates;
pub(crate) mod connections;
mod events;
pub(crate) mod growth;
mod key_events;
mod leader_balance;
mod lifecycle;
mod members;
mod moves;
mod overview;
mod placement;
mod reconcile;
mod reconfigure;
mod release;
mod removal;
pub(crate) mod requests;
mod split_phase;
mod splits;
mod status;
mod votes;
mod watchdog;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::api::Administering;
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_api::{AdminReply, AdminRequest, Api as _, Status};
use quorate_env::{Env, Lane, Mono, Stream};
use quorate_node::Node;
use quorate_node::shards::{Layout, Neighbours, named_shard};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use self::archive_watermarks::ArchiveWatermarks;
use self::connections::Connections;
use self::reconcile::Reconciler;
use crate::member::{Member, REPORT_EVERY, SharedLanes};

/// How long another machine may take to say which shard it wants.
const HELLO_TIME: Duration = Duration::from_secs(3);

/// The pause after work that has failed.
const FAILED_WORK_PAUSE: Duration = Duration::from_secs(1);

/// Work of which a machine does one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    /// It changes the members or the leader of a shard that it leads, or confirms its voters.
    Shard(ShardId),
    /// It starts the members that it lacks.
    Fetch,
    Leave(ShardId),
    /// As the root's leader, it changes the layout.
    Layout,
    /// As the root's leader, it asks shards for their sizes. That takes long, and no move may wait.
    Sample,
    /// As the root's leader, it removes a machine that has been emptied.
    Remove(u64),
}

/// Runs `job` on `lane`.
async fn run_on<T: Send + 'static>(lane: &dyn Lane, job: impl FnOnce() -> T + Send + 'static) -> T {
    let (done, result) = oneshot::channel();
    // The caller may have gone.
    lane.submit(Box::new(move || drop(done.send(job()))));
    match result.await {
        Ok(result) => result,
        // A lane drops a job only when the process ends.
        Err(_) => std::future::pending().await,
    }
}

/// The members of this process, on the root's thread. Cheap to clone.
#[derive(Clone)]
pub struct Machine(Rc<Parts>);

struct Parts {
    env: Env,
    root: Node,
    members: RefCell<BTreeMap<ShardId, Member>>,
    /// The shards whose members have been taken out, until their directories are deleted.
    stopping: RefCell<BTreeSet<ShardId>>,
    deleting: Box<dyn Lane>,
    /// The counters of the members that have left.
    former: RefCell<Status>,
    /// The writes and reads of each member at the last change of the layout.
    earlier_commands: RefCell<BTreeMap<ShardId, (u64, u64)>>,
    lanes: SharedLanes,
    neighbours: Neighbours,
    /// Wakes the rounds.
    news: mpsc::Sender<()>,
    /// True until the members that it has begun with have loaded their data.
    is_loading: Cell<bool>,
    /// True from the moment at which the process begins to shut down.
    is_draining: Cell<bool>,
    working: RefCell<BTreeSet<Work>>,
    /// The voters that it has last confirmed as the leader of a shard, and the root's entry before.
    confirmed: RefCell<BTreeMap<ShardId, (u64, Vec<String>)>>,
    /// The shards that this machine leads, and that have lacked a change of the root for too long.
    lack_copy: RefCell<Vec<ShardId>>,
    /// No lead is handed over before this.
    next_transfer: Cell<Mono>,
    changes: watch::Sender<()>,
    ends: RefCell<ArchiveWatermarks>,
    samples: RefCell<growth::Samples>,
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
    /// Starts the members whose directories are below that of `root`. They need neither its state
    /// nor its majority to vote.
    pub fn start(env: &Env, root: Node) -> Self {
        let (news, woken) = mpsc::channel(1);
        let neighbours = Neighbours::default();
        root.share_process(neighbours.clone());
        let machine = Self(Rc::new(Parts {
            env: env.clone(),
            root,
            members: RefCell::default(),
            stopping: RefCell::default(),
            deleting: env.tasks.lane("shard-files"),
            former: RefCell::default(),
            earlier_commands: RefCell::default(),
            lanes: SharedLanes::default(),
            neighbours,
            news,
            is_loading: Cell::new(true),
            is_draining: Cell::new(false),
            working: RefCell::default(),
            confirmed: RefCell::default(),
            lack_copy: RefCell::default(),
            next_transfer: Cell::default(),
            changes: watch::Sender::new(()),
            ends: RefCell::default(),
            samples: RefCell::default(),
            connections: Connections::default(),
            asking: Semaphore::new(requests::ASKED_MAX),
            end: watch::Sender::new(None),
        }));
        machine.start_members();
        // At the first split it has none, and the root serves on.
        machine.0.is_loading.set(machine.directories() > 0);
        env.tasks.spawn(Box::pin(Reconciler::new(machine.clone()).run(woken)));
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

    /// True while any member that it has begun with loads its data.
    pub fn is_loading(&self) -> bool {
        self.0.is_loading.get() || self.root().is_loading()
    }

    /// Runs `task`, which says whether it has succeeded, unless the same `work` is under way.
    fn begin(&self, work: Work, task: impl Future<Output = bool> + 'static) {
        if !self.0.working.borrow_mut().insert(work) {
            return;
        }
        let machine = self.clone();
        self.0.env.tasks.spawn(Box::pin(async move {
            // The next decision needs a report that shows the result.
            let pause = if task.await { REPORT_EVERY } else { FAILED_WORK_PAUSE };
            machine.0.env.clock.sleep(pause).await;
            machine.0.working.borrow_mut().remove(&work);
        }));
    }

    /// Passes an operator's request to the root. The shards follow its members.
    pub fn administer(&self, request: AdminRequest) -> Administering {
        match request {
            AdminRequest::Leave { member, caution } => {
                Box::pin(removal::remove(self.clone(), member, caution))
            }
            AdminRequest::Demote { member, caution } => {
                Box::pin(removal::demote(self.clone(), member, caution))
            }
            AdminRequest::Promote { member } => Box::pin(removal::promote(self.clone(), member)),
            AdminRequest::SetPolicy(_) => {
                let machine = self.clone();
                Box::pin(async move { machine.ask_root(request).await })
            }
            AdminRequest::Shards(order) => {
                let (env, root) = (self.0.env.clone(), self.root().clone());
                Box::pin(growth::follow(env, root, Some(self.clone()), order))
            }
            AdminRequest::Balance { dry_run } => {
                let machine = self.clone();
                Box::pin(async move { machine.balance(dry_run).await.map(AdminReply::Moves) })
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

    /// Signals when the layout has changed, a member has come, has begun to serve or has gone, a
    /// shard has got another leader or has lost it, or the machine was removed.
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
        // The root refuses a connection for a shard that this machine lacks.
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

    /// Resolves when the root has removed this machine.
    pub async fn removed(&self) {
        let mut changes = self.changes();
        // The machine has the sender.
        while !self.root().was_removed() && changes.changed().await.is_ok() {}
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
