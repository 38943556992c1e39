//! The router forwards each client command to the Raft group that owns the command's data, and
//! returns the responses in request order (`docs/design/shards.md`).
//!
//! The router implements [`Api`], so the protocol front-ends use it like an unsharded node. The
//! front-ends, the router and the node's member of the root group share one thread. Each shard
//! member runs on its own thread, on this node or on another node. Each [`front`] thread has an
//! additional router for busy Redis connections.
//!
//! # Terms
//!
//! - A **submission** is one command or transaction from a client. The router keeps a copy until
//!   the response arrives, so that it can retry the submission.
//! - A **part** is the portion of a submission that is sent to one group as one request. `GET` has
//!   one part, and `DBSIZE` has one part per shard. A part is **held** while it waits in the router
//!   to be sent or retried.
//! - An **upstream** is the router's channel to one member of a shard, shared by all clients. Each
//!   shard has at most one current upstream, preferably to the local member. A **retired** upstream
//!   receives no new requests, and closes after its last response.
//! - An **exchange** is the pair of queues behind an upstream. It carries batches of requests to
//!   the member's thread, and **events** (responses and notifications) back.
//! - A **relay** is the task on the member's thread that serves an exchange. It opens one session
//!   on the member for each client, submits the requests, and sends the events back.
//! - The **weight** of a request or batch is its estimated memory usage in bytes.
//!
//! # The path of a request
//!
//! ```text
//!   the root group's thread                                    a shard member's thread
//!
//!   RoutedSession ── Client ─┬─ Upstream ══ RelayChannel ══► Relay ── member's sessions
//!                            │           ◄════ events ════
//!                            └─ session on the root group
//! ```
//!
//! 1. [`session`] saves a copy of the request, and [`submission`] divides it into parts.
//! 2. [`client`] queues the submission, and [`routes`] appends each part to its upstream's batch.
//!    The batches are sent at the end of the event loop iteration, unless [`write_rounds`] waits
//!    for the writes of more clients.
//! 3. [`relay`] submits the parts to the member. If the member is on another node, [`remote`]
//!    carries the batches and events over the network.
//! 4. [`client_table`] delivers each response to its client, and [`scatter_gather`] merges the
//!    responses of a submission with several parts. [`read_pipeline`] delays a response briefly
//!    if the other reads of its pipeline are still unanswered.
//!
//! A shard rejects a part whose slots it no longer owns. The client's parts for that shard then
//! wait in its [`backlog`], until [`retry`] has collected the outstanding responses and sends the
//! parts to their new owners in order.

mod admin;
mod adoption;
mod alarms;
mod backlog;
mod blocked;
mod client;
mod client_table;
mod divide;
mod exchange;
mod export;
mod front;
mod group;
mod group_set;
mod index_creation;
mod index_locations;
mod layout;
mod listing;
mod part;
mod planted;
mod read_pipeline;
mod relay;
pub(crate) mod remote;
mod retry;
mod retry_timer;
pub(crate) mod returns;
mod routes;
mod saved_request;
mod scan;
mod scatter_gather;
mod script_cache;
mod search;
mod search_transaction;
mod session;
mod shard_access;
mod shared;
mod shared_state;
mod submission;
mod sums;
#[cfg(test)]
mod tests;
mod tracker;
mod upstream_sessions;
mod write_rounds;

use std::rc::Rc;

use quorate_api::acl::{AclVersion, SharedUsers};
use quorate_api::api::{AclSyncFuture, AdminFuture};
use quorate_api::backup::{BackupFuture, ExportOptions};
use quorate_api::functions::RunningFunction;
use quorate_api::tracking::TrackingStats;
use quorate_api::versioned::watch::WatchStream;
use quorate_api::{
    AdminRequest, Api, Args, Channels, Consistency, Error, Figures, Session, Spec, Status, Topology,
};
use quorate_env::Env;
use quorate_node::Node;
use quorate_node::backup::ConsumerKind;

pub use self::front::{IoThreadRouter, MainThreadHandle};
use self::session::RoutedSession;
use self::shard_access::NodeShardAccess;
use self::shared::RouterState;
use crate::ShardHost;

/// The [`Api`] of a node in a sharded cluster. Forwards each command to the Raft group that owns
/// the command's data.
pub struct Router {
    machine: ShardHost,
    shared: Rc<RouterState>,
    /// The number of CPU cores available to the process, if known.
    cores: Option<usize>,
}

impl std::fmt::Debug for Router {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Router")
    }
}

/// Opens client sessions on a node that may become sharded later. The sessions use the root group
/// directly until a [`Router`] starts. The router then takes over the sessions, including their
/// outstanding requests.
pub struct SessionFactory {
    shared: Rc<RouterState>,
    root: Node,
}

impl std::fmt::Debug for SessionFactory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clients")
    }
}

impl SessionFactory {
    /// Creates the state that all sessions share, without starting any background task.
    pub fn new(env: &Env, root: Node) -> Self {
        Self { shared: RouterState::new(env, Rc::new(root.clone())), root }
    }

    /// Implements [`Api::administer`] until a router starts. This includes the request for the
    /// first split, which turns an unsharded cluster into a sharded one.
    pub fn administer(&self, request: AdminRequest) -> AdminFuture {
        crate::machine::growth::administer(&self.shared.env, &self.root, request)
    }

    /// Opens a client session, like [`Api::open`].
    pub fn open(&self) -> Box<dyn Session> {
        Box::new(RoutedSession::open(&self.shared))
    }
}

impl Router {
    /// Creates the router and starts its background tasks, both on the current thread and on the
    /// threads of the local shard members.
    pub fn start(clients: &SessionFactory, machine: ShardHost) -> Rc<dyn Api> {
        let shared = Rc::clone(&clients.shared);
        let env = &clients.shared.env;
        shared.start(Rc::new(NodeShardAccess { env: env.clone(), machine: machine.clone() }));
        env.tasks.spawn(Box::pin(shared_state::sync_all_shards(
            Rc::downgrade(&shared),
            machine.clone(),
        )));
        let returns = machine.connections().returns.clone();
        env.tasks.spawn(Box::pin(returns.run(env.clone(), Rc::downgrade(&shared))));
        Rc::new(Self { machine, shared, cores: env.tasks.usage().map(|usage| usage.cores) })
    }

    /// Returns the node's status. The node does not report `loading` for local shard members that
    /// are still loading their data if the router can reach their shards on other nodes.
    fn machine_status(&self) -> Status {
        Status { loading: self.is_loading(), ..self.machine.status() }
    }
}

impl Api for Router {
    fn open(&self) -> Box<dyn Session> {
        Box::new(RoutedSession::open(&self.shared))
    }

    fn status(&self) -> Status {
        sums::with_shards(self.machine_status())
    }

    fn figures(&self) -> Figures {
        let root = self.machine.root();
        let members = self.machine.members();
        let durations = root.durations();
        members.iter().for_each(|member| member.add_durations_to(&durations));
        let mut figures = root.figures_with(&self.status(), &durations);
        figures.gauge_if_known(
            "cores",
            "Number of CPU cores that the node may use. Only reported in a sharded cluster.",
            self.cores,
        );
        figures
    }

    fn topology(&self) -> Topology {
        Topology::of(&self.machine_status())
    }

    fn is_loading(&self) -> bool {
        self.shared.is_loading()
    }

    fn administer(&self, request: AdminRequest) -> AdminFuture {
        match request {
            AdminRequest::Wait { index, replicas, timeout_ms } => {
                admin::wait(&self.shared.env, &self.machine, index, replicas, timeout_ms)
            }
            AdminRequest::KillScript => admin::kill_script(&self.machine),
            request => self.machine.administer(request),
        }
    }

    fn back_up(&self, consistency: Consistency) -> BackupFuture {
        Box::pin(self.machine.clone().back_up(consistency, ConsumerKind::Client))
    }

    fn back_up_on_schedule(&self) -> BackupFuture {
        Box::pin(self.machine.clone().back_up(Consistency::Linearizable, ConsumerKind::Schedule))
    }

    fn export(&self, export: ExportOptions, consistency: Consistency) -> BackupFuture {
        Box::pin(export::export(self.shared.env.clone(), self.machine.clone(), export, consistency))
    }

    fn free(&self, garbage: Box<dyn Send>) {
        self.shared.root().free(garbage);
    }

    fn roster(&self) -> Rc<SharedUsers> {
        self.machine.root().roster()
    }

    fn catch_up(&self) -> AclSyncFuture {
        self.machine.root().catch_up()
    }

    fn running_function(&self) -> Option<RunningFunction> {
        let in_shards =
            self.shared.table.borrow().routes.reports().into_iter().map(|report| report.running);
        let all = in_shards.chain([self.machine.root().running_function()]);
        all.flatten().max_by_key(|running| running.duration)
    }

    fn is_read_only_script(&self, spec: &Spec, args: Args<'_>) -> bool {
        self.machine.root().is_read_only_script(spec, args)
    }

    fn channels(&self) -> Rc<dyn Channels> {
        self.machine.root().channels()
    }

    fn tracking(&self) -> TrackingStats {
        // Every group tracks the same prefixes, so only the key and item counts are summed.
        let mut sum = self.machine.root().tracking();
        for report in self.shared.table.borrow().routes.reports() {
            sum.keys += report.tracking.keys;
            sum.items += report.tracking.items;
        }
        sum
    }

    fn limit_tracking(&self, keys_max: usize) {
        self.shared.root().limit_tracking(keys_max);
        self.shared.table.borrow_mut().routes.limit_tracking(keys_max);
    }

    fn revision(&self) -> i64 {
        self.machine.root().revision()
    }

    fn watch(&self, acl_version: AclVersion) -> Result<Box<dyn WatchStream>, Error> {
        self.machine.root().watch(acl_version)
    }
}
