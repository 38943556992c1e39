//! Probes the cluster after the faults have ended. The probe verifies that every node serves
//! requests again, and then reads every key a final time.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorate_env::Env;
use quorate_env::tasks::Task;

use super::connection::Connection;
use super::{ClientContext, ReadLevel, swarm};
use crate::history::{Command, Key, Outcome};
use crate::world::SimTime;

/// The probe's session number.
const SESSION: u32 = 1_000;
/// The maximum number of shards probed through one node. The next node continues with the following
/// shards.
const SHARDS_MAX: usize = 12;
/// The pause between two attempts.
const RETRY: Duration = Duration::from_millis(50);

/// The nodes that the probe must reach. Nodes may be added and removed until the list is final.
#[derive(Clone, Debug, Default)]
pub struct ProbeTargets {
    /// Names and addresses.
    nodes: Rc<RefCell<Vec<(String, String)>>>,
    settled: Rc<Cell<bool>>,
}

impl ProbeTargets {
    /// Creates a list of the nodes at `addrs` for the probe, and marks the list as complete.
    pub fn settled(addrs: Vec<String>) -> Self {
        let probe_targets = Self::default();
        probe_targets.list(addrs.into_iter().map(|addr| (addr.clone(), addr)).collect());
        probe_targets.settle();
        probe_targets
    }

    /// Sets the present nodes, by name and address.
    pub fn list(&self, nodes: Vec<(String, String)>) {
        *self.nodes.borrow_mut() = nodes;
    }

    /// Marks the list of nodes as final.
    pub fn settle(&self) {
        self.settled.set(true);
    }

    fn has(&self, node: &(String, String)) -> bool {
        self.nodes.borrow().contains(node)
    }

    fn first_but(&self, served: &[(String, String)]) -> Option<(String, String)> {
        self.nodes.borrow().iter().find(|node| !served.contains(node)).cloned()
    }

    fn addrs(&self) -> Vec<String> {
        self.nodes.borrow().iter().map(|(_, addr)| addr.clone()).collect()
    }
}

/// The steps that the probe has reached, and when.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// When a node first accepted a write.
    pub wrote: Option<SimTime>,
    /// How many nodes have accepted a write and served a read, in each shard.
    pub serving: usize,
    /// When every node had accepted a write and served a read.
    pub served: Option<SimTime>,
    /// Whether the final read of every key has also completed.
    pub done: bool,
}

/// The probe's main task. It never returns, but updates `progress`.
pub fn probe(
    clients: ClientContext,
    probe_targets: ProbeTargets,
    env: Env,
    progress: Rc<Cell<Progress>>,
) -> Task {
    Box::pin(async move {
        write_first(&clients, &probe_targets, &env).await;
        progress.set(Progress { wrote: Some(clients.now.get()), ..progress.get() });
        let mut served = Vec::new();
        loop {
            let Some(node) = probe_targets.first_but(&served) else {
                if probe_targets.settled.get() {
                    break;
                }
                env.clock.sleep(RETRY).await;
                continue;
            };
            let count = clients.tags.len().min(SHARDS_MAX);
            for tag in clients.tags.iter().cycle().skip(served.len() * count).take(count) {
                let (key, there) =
                    (probe_key(&format!("{}{tag}", served.len())), || probe_targets.has(&node));
                let mut attempt = 0;
                let write = &mut || {
                    attempt += 1;
                    Command::Set(key.clone(), format!("probe.{attempt}").into())
                };
                ask(&clients, &env, &node.1, &there, write).await;
                ask(&clients, &env, &node.1, &there, &mut || Command::Get(key.clone())).await;
            }
            served.push(node);
            progress.set(Progress { serving: served.len(), ..progress.get() });
        }
        progress.set(Progress { served: Some(clients.now.get()), ..progress.get() });
        let (keys, nodes) = (clients.history.borrow().keys(), probe_targets.addrs());
        for (key, addr) in keys.iter().zip(nodes.iter().cycle()) {
            ask(&clients, &env, addr, &|| true, &mut || Command::Get(key.clone())).await;
        }
        swarm::read_last(&clients, &env, &nodes).await;
        progress.set(Progress { done: true, ..progress.get() });
        std::future::pending::<()>().await;
    })
}

fn probe_key(what: &str) -> Key {
    format!("probe.{what}").into()
}

/// Asks one node after the other until some node accepts a write.
async fn write_first(clients: &ClientContext, probe_targets: &ProbeTargets, env: &Env) {
    for attempt in 0_usize.. {
        let addrs = probe_targets.addrs();
        let addr = addrs.get(attempt % addrs.len().max(1));
        let value = format!("probe.{attempt}").into();
        if let Some(addr) = addr
            && let Some(mut connection) =
                Connection::open(env, addr, SESSION, ReadLevel::Quorum).await
        {
            let operation = vec![Command::Set(probe_key("first"), value)];
            let asked = connection.ask(env, clients, vec![operation]).await;
            if asked.0.iter().any(|(_, outcome)| matches!(outcome, Outcome::Done(_))) {
                return;
            }
        }
        env.clock.sleep(RETRY).await;
    }
}

/// Sends commands from `make` to the node at `addr` until one succeeds or `there` returns false.
/// Each attempt is recorded in the history.
async fn ask(
    clients: &ClientContext,
    env: &Env,
    addr: &str,
    there: &dyn Fn() -> bool,
    make: &mut dyn FnMut() -> Command,
) {
    while there() {
        if let Some(mut connection) = Connection::open(env, addr, SESSION, ReadLevel::Quorum).await
        {
            let mut open = Some(());
            while open.is_some() && there() {
                let operation = vec![make()];
                let is_read = operation.iter().all(Command::is_read);
                let asked = connection.ask(env, clients, vec![operation]).await;
                open = asked.1;
                for (id, outcome) in asked.0 {
                    if matches!(outcome, Outcome::Done(_)) {
                        if is_read {
                            clients.history.borrow_mut().mark_last(id);
                        }
                        return;
                    }
                }
                env.clock.sleep(RETRY).await;
            }
        }
        env.clock.sleep(RETRY).await;
    }
}
