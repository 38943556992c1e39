//! Bootstrapping a cluster together: N nodes that were started with the same command, in any order,
//! become one cluster and never two.
//!
//! There is no coordinator. Each node probes the others until it sees N nodes without a cluster,
//! itself included. The *plan* for the cluster depends only on their names and instances, so all
//! nodes that see the same N make the same plan. A node then **pledges**: it saves the plan on its
//! disk for good, and shows it in its handshakes. When it sees that all N have pledged to one plan,
//! it starts as a member.
//!
//! ```text
//! looks around -> N nodes, none in a cluster -> pledges (durable) -> all N have pledged -> starts
//!              \-> somebody is in a cluster  -> asks to be added
//! ```
//!
//! **Never two.** A data directory pledges only once, and a plan starts only when all of its N
//! directories have pledged to it. So two plans that both start need 2N directories. With fewer,
//! for example N nodes of which not all lose their disks, at most one cluster starts. Timing,
//! crashes and stale handshakes do not matter, because a pledge is never taken back.
//!
//! **Sooner or later one.** If N nodes can see each other and keep their disks, all pledge to the
//! same plan. If one loses its disk between pledge and start, the others can't start, and can't
//! know whether it has started. Then they wait and say so. None holds data yet, so an operator
//! empties their directories and starts again. See `docs/decisions/0011-bootstrapping-together.md`.
//!
//! All initial members have the same first state, byte for byte. It has no addresses, because those
//! may still change. The first leader enters them, as it does when a member moves.

use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_consensus::peers::{ClusterId, NodeInfo, Purpose, all_addrs};
use quorate_replica::members::{DesiredRole, Member};
use quorate_replica::{Replica, Stop};

use crate::joining::ask_to_be_added;
use crate::local::LocalNode;
use crate::membership::addresses::AddressBook;
use crate::node::Node;
use crate::registration::Registration;
use crate::start::{FirstState, bootstrap_cluster};

/// The pause between two rounds of probing the other nodes.
const PAUSE: Duration = Duration::from_millis(300);

/// A node that takes part.
#[derive(Clone, Debug, PartialEq, Eq)]
struct InitialMember {
    name: String,
    instance: u64,
    peer_addr: String,
}

/// The future cluster: its initial members, sorted by name and numbered from 1.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Plan {
    initial_members: Vec<InitialMember>,
    format: u64,
    shards: u16,
}

/// What a node does next.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// Looks again later; the text says what it waits for.
    Wait(String),
    /// Asks the member at this address to add this node.
    Join(String),
    /// Pledges to this plan's cluster.
    Pledge(ClusterId),
    /// Starts as a member of this plan's cluster.
    Start(Plan),
}

/// A node that answered, and where.
#[derive(Clone, Debug)]
struct Responder {
    addr: String,
    info: NodeInfo,
}

impl InitialMember {
    fn of(info: &NodeInfo) -> Self {
        let peer_addr = info.peer_addr.clone();
        Self { name: info.name.clone(), instance: info.instance, peer_addr }
    }
}

impl Plan {
    /// This node is the last of `infos`.
    fn of(infos: &[&NodeInfo], format: u64) -> Self {
        let mut initial_members: Vec<_> =
            infos.iter().map(|info| InitialMember::of(info)).collect();
        initial_members.sort_by(|a, b| a.name.cmp(&b.name));
        let shards = infos.last().map_or(0, |own| own.sharding.shards());
        Self { initial_members, format, shards }
    }

    /// The plans that these nodes could agree on, newest format first. Older formats count because
    /// a node may have pledged before it was upgraded.
    fn possible(infos: &[&NodeInfo]) -> impl Iterator<Item = Self> {
        let lowest = infos.iter().map(|info| info.formats.lowest).max().unwrap_or_default();
        let highest = infos.iter().map(|info| info.formats.highest).min().unwrap_or_default();
        (lowest..=highest.max(lowest)).rev().map(|format| Self::of(infos, format))
    }

    /// The cluster's id: a hash of the plan, so all initial members compute the same one.
    fn cluster(&self) -> ClusterId {
        let mut bytes = b"quorate founding 1".to_vec();
        bytes.extend_from_slice(&self.format.to_le_bytes());
        for InitialMember { name, instance, .. } in &self.initial_members {
            bytes.extend_from_slice(&(name.len() as u64).to_le_bytes());
            bytes.extend_from_slice(name.as_bytes());
            bytes.extend_from_slice(&instance.to_le_bytes());
        }
        if self.shards != 0 {
            bytes.extend_from_slice(&self.shards.to_le_bytes());
        }
        ClusterId(xxhash_rust::xxh3::xxh3_64(&bytes) | 1)
    }

    fn numbered(&self) -> impl Iterator<Item = (NodeId, &InitialMember)> {
        (1..).map(NodeId).zip(&self.initial_members)
    }

    /// The first table of members. It has no addresses, so that all initial members build the same.
    fn members(&self) -> Vec<(NodeId, Member)> {
        let row = |initial_member: &InitialMember| Member {
            name: initial_member.name.clone(),
            instance: initial_member.instance,
            peer_addr: String::new(),
            client_addr: String::new(),
            desired_role: DesiredRole::Vote,
        };
        self.numbered().map(|(node, initial_member)| (node, row(initial_member))).collect()
    }
}

/// Whether the node is a member of `cluster`, or has pledged to become one.
fn is_bound_to(info: &NodeInfo, cluster: ClusterId) -> bool {
    info.pledge == cluster && (info.cluster.0 == 0 || info.cluster == cluster)
}

/// Decides from what this node is (`own`) and sees of the others.
fn decide(own: &NodeInfo, others: &[Responder], nodes: usize) -> Step {
    if own.pledge.0 != 0 {
        return decide_pledged(own, others, nodes);
    }
    if let Some(member) = others.iter().find(|seen| seen.info.cluster.0 != 0) {
        return Step::Join(member.addr.clone());
    }
    let takes_part = |seen: &&Responder| seen.info.expect != 0;
    let initial_members: Vec<_> = others.iter().filter(takes_part).map(|seen| &seen.info).collect();
    if let Some(other) = initial_members.iter().find(|info| info.expect != nodes as u64) {
        return Step::Wait(format!(
            "{} expects {} nodes, this node {nodes}: give all the same bootstrap-expect",
            other.name, other.expect
        ));
    }
    let shards = own.sharding.shards();
    if let Some(other) = initial_members.iter().find(|info| info.sharding.shards() != shards) {
        return Step::Wait(format!(
            "{} is started with {} shards, this node with {shards}: give all the same number",
            other.name,
            other.sharding.shards()
        ));
    }
    if let Some(duplicate) = initial_members.iter().find(|info| info.name == own.name) {
        return Step::Wait(format!(
            "the node at {} is called {:?} as well: give each node an id of its own",
            duplicate.peer_addr, own.name
        ));
    }
    let count = initial_members.len() + 1;
    if count != nodes {
        let mut names: Vec<_> = initial_members.iter().map(|info| info.name.as_str()).collect();
        names.push(&own.name);
        names.sort_unstable();
        let names = names.join(", ");
        return Step::Wait(if count < nodes {
            format!("{count} of {nodes} nodes are there: {names}")
        } else {
            format!(
                "{count} nodes are there ({names}), but {nodes} are expected: stop the extra nodes"
            )
        });
    }
    let all = [&initial_members[..], &[own]].concat();
    let mut clusters = Plan::possible(&all).map(|plan| plan.cluster());
    let cluster = match initial_members.iter().find(|info| info.pledge.0 != 0) {
        Some(bound) => clusters.find(|cluster| *cluster == bound.pledge),
        None => clusters.next(),
    };
    let differs = |info: &&&NodeInfo| info.pledge.0 != 0 && Some(info.pledge) != cluster;
    match (initial_members.iter().find(differs), cluster) {
        (None, Some(cluster)) => Step::Pledge(cluster),
        (bound, _) => Step::Wait(stuck(bound.map_or(&own.name, |bound| &bound.name))),
    }
}

fn decide_pledged(own: &NodeInfo, others: &[Responder], nodes: usize) -> Step {
    let bound = others.iter().map(|seen| &seen.info).filter(|info| is_bound_to(info, own.pledge));
    let bound: Vec<_> = bound.chain([own]).collect();
    if bound.len() == nodes
        && let Some(plan) = Plan::possible(&bound).find(|plan| plan.cluster() == own.pledge)
    {
        return Step::Start(plan);
    }
    if let Some(member) = others.iter().find(|seen| seen.info.cluster == own.pledge) {
        // The cluster knows this node already. The request tells it the present address.
        return Step::Join(member.addr.clone());
    }
    let other = |seen: &&Responder| {
        let info = &seen.info;
        info.cluster.0 != 0 || (info.expect != 0 && info.pledge.0 != 0 && info.pledge != own.pledge)
    };
    match others.iter().find(other) {
        Some(other) => Step::Wait(stuck(&other.info.name)),
        None => Step::Wait(format!(
            "{} of {nodes} nodes have agreed to bootstrap cluster {}",
            bound.len(),
            own.pledge
        )),
    }
}

fn stuck(name: &str) -> String {
    format!(
        "this node and {name} have agreed to bootstrap a cluster with other nodes than they see \
         now: a data directory was lost or replaced meanwhile. If no cluster has started, stop the \
         nodes that wait, empty their data directories (there is no data in them) and start them \
         again; if one has, empty those of the nodes that wait, and start these"
    )
}

/// Runs until this node is a member of a cluster.
pub(crate) async fn bootstrap_together(node: Node, nodes: usize) {
    let (env, seeds) = {
        let driver = node.driver.borrow();
        (driver.local.env.clone(), driver.local.config.seeds.clone())
    };
    loop {
        let others = look_around(&node, &seeds).await;
        let infos: Vec<_> = others.iter().map(|other| &other.info).collect();
        let step = {
            let driver = &mut *node.driver.borrow_mut();
            driver.membership.addresses.note_initial_members(&infos);
            if driver.replica.group().is_some() || driver.replica.stopped().is_some() {
                return;
            }
            decide(&driver.local.info(&driver.replica), &others, nodes)
        };
        match step {
            Step::Wait(text) => {
                node.with(|driver| driver.local.join_status.waits(&mut driver.replica, text));
            }
            Step::Join(addr) => {
                if let Err(error) = ask_to_be_added(&node, &addr).await {
                    node.with(|driver| {
                        let status = &mut driver.local.join_status;
                        status.was_not_added(&mut driver.replica, (&addr, &error), false);
                    });
                }
            }
            Step::Pledge(cluster) => {
                let saved = node.with(|driver| driver.registration.pledge(&driver.local, cluster));
                // The sender is dropped if the save could not start. The next round tries again.
                drop(saved.await);
            }
            Step::Start(plan) => {
                let driver = &mut *node.driver.borrow_mut();
                if let Err(stop) = start_plan(
                    &mut driver.local,
                    &mut driver.replica,
                    &driver.registration,
                    &mut driver.membership.addresses,
                    &plan,
                ) {
                    driver.stop(stop.0);
                }
            }
        }
        env.clock.sleep(PAUSE).await;
    }
}

/// All other nodes that answer, each once.
async fn look_around(node: &Node, seeds: &[String]) -> Vec<Responder> {
    let (env, own) = {
        let driver = node.driver.borrow();
        (driver.local.env.clone(), driver.local.identity.instance)
    };
    let mut found: Vec<Responder> = Vec::new();
    for addr in all_addrs(&env, seeds).await {
        let Ok(welcome) = node.peers.ask(&addr, Purpose::Probe).await else { continue };
        let mut info = welcome.info;
        if info.instance == own || found.iter().any(|seen| seen.info.instance == info.instance) {
            continue;
        }
        if info.peer_addr.is_empty() {
            info.peer_addr.clone_from(&addr);
        }
        found.push(Responder { addr, info });
    }
    found
}

/// Starts as a member of the planned cluster.
fn start_plan(
    local: &mut LocalNode,
    replica: &mut Replica,
    registration: &Registration,
    addresses: &mut AddressBook,
    plan: &Plan,
) -> Result<(), Stop> {
    let own = local.identity.instance;
    let Some((node, _)) =
        plan.numbered().find(|(_, initial_member)| initial_member.instance == own)
    else {
        return Ok(());
    };
    if replica.group().is_some() || registration.is_under_way() {
        return Ok(());
    }
    for (node, initial_member) in
        plan.numbered().filter(|(_, initial_member)| initial_member.instance != own)
    {
        addresses.found_at(node, String::new(), initial_member.peer_addr.clone());
    }
    let initial_members = plan.members();
    let first = FirstState::of(local, plan.cluster(), &initial_members, plan.format);
    let bootstrapped = bootstrap_cluster(local, replica, addresses, first, node);
    bootstrapped.map_err(|error| Stop(error.to_string()))
}

#[cfg(test)]
mod tests;
