//! The router: takes the node's place for all front-ends, and sends each command to the group that
//! has its data (`docs/decisions/0071`).
//!
//! ```text
//!   root's thread                                         a member's thread, here or elsewhere
//!   session ── client ── visits ─┬─ the root's session
//!              (queue, repeats)  └─ way ══ a batch per turn ══►  relay ── a session for each client
//!                                     ◄══ answers ═══════════
//! ```

mod admin;
mod alarms;
mod blocked;
mod client;
mod client_table;
mod exchange;
mod export;
mod group;
mod group_set;
mod layout;
mod listing;
mod planted;
mod relay;
pub(crate) mod remote;
mod retry;
mod routes;
mod saved_request;
mod scatter_gather;
mod script_cache;
mod session;
mod shard_access;
mod shared;
mod shared_state;
mod slot_set;
mod submission;
mod sums;
#[cfg(test)]
mod tests;
mod tracker;
mod upstream_sessions;

use std::rc::Rc;

use quorate_api::acl::{AclVersion, Roster};
use quorate_api::api::{Administering, CatchingUp};
use quorate_api::backup::{Backing, Export};
use quorate_api::functions::Running;
use quorate_api::tracking::TrackingFigures;
use quorate_api::versioned::watch::WatchStream;
use quorate_api::{
    AdminRequest, Api, Args, Channels, Consistency, Error, Figures, Session, Spec, Status, Topology,
};
use quorate_env::Env;
use quorate_node::Node;
use quorate_node::backup::Reader;

use self::session::RoutedSession;
use self::shard_access::Host;
use self::shared::Shared;
use crate::Machine;

/// A machine with shards, as its front-ends see it.
pub struct Router {
    machine: Machine,
    shared: Rc<Shared>,
    /// Those of the process, if they are known.
    cores: Option<usize>,
}

impl std::fmt::Debug for Router {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Router")
    }
}

/// The sessions of a root's clients. They use the root alone until a [`Router`] starts, and then
/// pass to it with all that they have under way.
pub struct Clients(Rc<Shared>, Node);

impl std::fmt::Debug for Clients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clients")
    }
}

impl Clients {
    /// It starts no task.
    pub fn new(env: &Env, root: Node) -> Self {
        Self(Shared::new(env, Rc::new(root.clone())), root)
    }

    /// As [`Api::administer`], until there is a router. It takes the order for the first split.
    pub fn administer(&self, request: AdminRequest) -> Administering {
        crate::machine::growth::administer(&self.0.env, &self.1, request)
    }

    /// As [`Api::open`].
    pub fn open(&self) -> Box<dyn Session> {
        Box::new(RoutedSession::open(&self.0))
    }
}

impl Router {
    /// Starts its tasks, on this thread and on those of the members.
    pub fn start(clients: &Clients, machine: Machine) -> Rc<dyn Api> {
        let (shared, env) = (Rc::clone(&clients.0), &clients.0.env);
        shared.start(Rc::new(Host { env: env.clone(), machine: machine.clone() }));
        env.tasks.spawn(Box::pin(shared_state::keep_all(Rc::downgrade(&shared), machine.clone())));
        Rc::new(Self { machine, shared, cores: env.tasks.usage().map(|usage| usage.cores) })
    }

    /// Members that load don't keep a machine from serving, if it reaches others.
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
        let (root, members) = (self.machine.root(), self.machine.members());
        let durations = root.durations();
        members.iter().for_each(|member| member.add_durations_to(&durations));
        let mut figures = root.figures_with(&self.status(), &durations);
        figures.gauge_if_known(
            "cores",
            "With shards: the cores that the node may use.",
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

    fn administer(&self, request: AdminRequest) -> Administering {
        match request {
            AdminRequest::Wait { index, replicas, timeout_ms } => {
                admin::wait(&self.shared.env, &self.machine, index, replicas, timeout_ms)
            }
            AdminRequest::KillScript => admin::kill_script(&self.machine),
            request => self.machine.administer(request),
        }
    }

    fn back_up(&self, consistency: Consistency) -> Backing {
        Box::pin(self.machine.clone().back_up(consistency, Reader::Client))
    }

    fn back_up_on_schedule(&self) -> Backing {
        Box::pin(self.machine.clone().back_up(Consistency::Linearizable, Reader::Schedule))
    }

    fn export(&self, export: Export, consistency: Consistency) -> Backing {
        let machine = (self.shared.env.clone(), self.machine.clone());
        Box::pin(export::export(machine, export, consistency))
    }

    fn free(&self, garbage: Box<dyn Send>) {
        self.shared.root.free(garbage);
    }

    fn roster(&self) -> Rc<Roster> {
        self.machine.root().roster()
    }

    fn catch_up(&self) -> CatchingUp {
        self.machine.root().catch_up()
    }

    fn running_function(&self) -> Option<Running> {
        let of_shards =
            self.shared.table.borrow().routes.reports().into_iter().map(|it| it.running);
        let all = of_shards.chain([self.machine.root().running_function()]);
        all.flatten().max_by_key(|running| running.duration)
    }

    fn is_read_only_script(&self, spec: &Spec, args: Args<'_>) -> bool {
        self.machine.root().is_read_only_script(spec, args)
    }

    fn channels(&self) -> Rc<dyn Channels> {
        self.machine.root().channels()
    }

    fn tracking(&self) -> TrackingFigures {
        // Every group has all prefixes.
        let mut sum = self.machine.root().tracking();
        for report in self.shared.table.borrow().routes.reports() {
            sum.keys += report.tracking.keys;
            sum.items += report.tracking.items;
        }
        sum
    }

    fn limit_tracking(&self, keys_max: usize) {
        self.shared.root.limit_tracking(keys_max);
        self.shared.table.borrow_mut().routes.limit_tracking(keys_max);
    }

    fn revision(&self) -> i64 {
        self.machine.root().revision()
    }

    fn watch(&self, acl_version: AclVersion) -> Result<Box<dyn WatchStream>, Error> {
        self.machine.root().watch(acl_version)
    }
}
