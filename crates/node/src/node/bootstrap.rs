//! Implements `bootstrap-expect`: N nodes that are started with the same command, in any order,
//! form exactly one cluster.
//!
//! There is no coordinator. Each node probes its seeds until it sees N nodes without a cluster,
//! including itself. The *plan* for the cluster is derived from their names and data directory IDs,
//! so all nodes that see the same N nodes compute the same plan. A node then *pledges*: it
//! permanently saves the plan's cluster ID on disk, and advertises that ID in its handshakes. Once
//! all N nodes have pledged to the same plan, the node starts as a member.
//!
//! ```text
//! probe -> N nodes, none in a cluster -> pledge (durable) -> all N have pledged -> start
//!       \-> a node is in a cluster    -> send a join request
//! ```
//!
//! **Safety.** A data directory pledges only once, and a plan starts only when all of its N
//! directories have pledged to it. Starting two plans would therefore require 2N directories. With
//! fewer, for example N nodes of which at least one keeps its disk, at most one cluster starts.
//! Timing, crashes and stale handshakes do not matter, because a pledge is never revoked.
//!
//! **Liveness.** If N nodes can reach each other and keep their disks, they all pledge to the same
//! plan. If a node loses its disk between pledging and starting, the other nodes can't start, and
//! can't determine whether that node had started. They wait and report the problem. None of them
//! holds data yet, so an operator can empty their directories and restart them. See
//! `docs/design/membership.md`.
//!
//! **Permit.** If all N directories are lost, nothing shows that a cluster existed. A node with
//! `bootstrap_needs_permit` therefore pledges only a directory in which an operator has created the
//! permit file. One such node is enough, because a plan requires all N pledges.
//!
//! The initial state is byte-identical on all initial members. It omits addresses, which may still
//! change. The first leader adds the addresses as ordinary address updates.

use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_consensus::peers::{ClusterId, ConnectionPurpose, NodeInfo, all_addrs};
use quorate_replica::members::{DesiredRole, Member};
use quorate_replica::{FatalError, Replica};

use crate::cluster::membership::addresses::AddressBook;
use crate::cluster::registration::IdentityWriter;
use crate::cluster::start::{InitialState, bootstrap_cluster};
use crate::context::identity::PERMIT;
use crate::context::local::LocalNode;
use crate::node::Node;
use crate::node::joining::request_join;

/// The pause between two rounds of probing the other nodes.
const PROBE_INTERVAL: Duration = Duration::from_millis(300);

/// A node that participates in bootstrapping the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
struct InitialMember {
    name: String,
    instance: u64,
    peer_addr: String,
}

/// The cluster to bootstrap. Its initial members are sorted by name, and receive node IDs from 1 in
/// that order.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Plan {
    initial_members: Vec<InitialMember>,
    format: u64,
    shards: u16,
}

/// A bootstrapping node's next action after a round of probes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// Probe again later. The string tells the operator why the node is waiting.
    Wait(String),
    /// Send a join request to the member of an existing cluster at this address.
    Join(String),
    /// Durably promise to bootstrap only the cluster with this ID.
    Pledge(ClusterId),
    /// Start as an initial member of the planned cluster.
    Start(Plan),
}

/// A node that responded to a probe, and the address that was probed.
#[derive(Clone, Debug)]
struct ProbedNode {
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
    /// Builds the bootstrap plan for the nodes `infos`. The last element must describe this node.
    fn of(infos: &[&NodeInfo], format: u64) -> Self {
        let mut initial_members: Vec<_> =
            infos.iter().map(|info| InitialMember::of(info)).collect();
        initial_members.sort_by(|a, b| a.name.cmp(&b.name));
        let shards = infos.last().map_or(0, |own| own.sharding.shards());
        Self { initial_members, format, shards }
    }

    /// Returns one bootstrap plan for each cluster format that all of `infos` support, newest
    /// first. Older formats are included because a node may have committed to a plan before it was
    /// upgraded.
    fn possible(infos: &[&NodeInfo]) -> impl Iterator<Item = Self> {
        let lowest = infos.iter().map(|info| info.formats.lowest).max().unwrap_or_default();
        let highest = infos.iter().map(|info| info.formats.highest).min().unwrap_or_default();
        (lowest..=highest.max(lowest)).rev().map(|format| Self::of(infos, format))
    }

    /// The cluster ID, which is a hash of the plan, so that all initial members compute the same
    /// ID.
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

    /// The initial member table. It omits addresses, so that all initial members build an identical
    /// table.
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

/// True if the node has pledged to bootstrap `cluster`, and is not a member of a different cluster.
fn is_bound_to(info: &NodeInfo, cluster: ClusterId) -> bool {
    info.pledge == cluster && (info.cluster.0 == 0 || info.cluster == cluster)
}

/// Chooses the next bootstrap step from this node's state `own` and the probe responses `others`.
/// `nodes` is the expected number of initial members.
fn decide(own: &NodeInfo, others: &[ProbedNode], nodes: usize) -> Step {
    if own.pledge.0 != 0 {
        return decide_pledged(own, others, nodes);
    }
    if let Some(member) = others.iter().find(|peer| peer.info.cluster.0 != 0) {
        return Step::Join(member.addr.clone());
    }
    let is_bootstrapping = |peer: &&ProbedNode| peer.info.expect != 0;
    let initial_members: Vec<_> =
        others.iter().filter(is_bootstrapping).map(|peer| &peer.info).collect();
    if let Some(other) = initial_members.iter().find(|info| info.expect != nodes as u64) {
        return Step::Wait(format!(
            "{} expects {} nodes, but this node expects {nodes}: set bootstrap-expect to the same \
             value on all nodes",
            other.name, other.expect
        ));
    }
    let shards = own.sharding.shards();
    if let Some(other) = initial_members.iter().find(|info| info.sharding.shards() != shards) {
        return Step::Wait(format!(
            "{} is configured with {} shards, but this node with {shards}: configure the same \
             number on all nodes",
            other.name,
            other.sharding.shards()
        ));
    }
    if let Some(duplicate) = initial_members.iter().find(|info| info.name == own.name) {
        return Step::Wait(format!(
            "the node at {} has the same id as this node, {:?}: give each node a unique id",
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
            format!("{count} of {nodes} nodes found: {names}")
        } else {
            format!("{count} nodes found ({names}), but {nodes} are expected: stop the extra nodes")
        });
    }
    let all = [&initial_members[..], &[own]].concat();
    assert_eq!(all.len(), nodes, "a plan with fewer nodes could start a second cluster");
    let mut clusters = Plan::possible(&all).map(|plan| plan.cluster());
    let cluster = match initial_members.iter().find(|info| info.pledge.0 != 0) {
        Some(bound) => clusters.find(|cluster| *cluster == bound.pledge),
        None => clusters.next(),
    };
    let differs = |info: &&&NodeInfo| info.pledge.0 != 0 && Some(info.pledge) != cluster;
    match (initial_members.iter().find(differs), cluster) {
        (None, Some(cluster)) => Step::Pledge(cluster),
        (bound, _) => {
            Step::Wait(conflicting_pledge_message(bound.map_or(&own.name, |bound| &bound.name)))
        }
    }
}

/// Chooses the next bootstrap step for a node that has already pledged to a plan.
fn decide_pledged(own: &NodeInfo, others: &[ProbedNode], nodes: usize) -> Step {
    assert_ne!(own.pledge.0, 0, "a node must pledge before it can start");
    let bound = others.iter().map(|peer| &peer.info).filter(|info| is_bound_to(info, own.pledge));
    let bound: Vec<_> = bound.chain([own]).collect();
    if bound.len() == nodes
        && let Some(plan) = Plan::possible(&bound).find(|plan| plan.cluster() == own.pledge)
    {
        return Step::Start(plan);
    }
    if let Some(member) = others.iter().find(|peer| peer.info.cluster == own.pledge) {
        // This node is already a member of the running cluster. The join request only reports its
        // current address.
        return Step::Join(member.addr.clone());
    }
    let is_bound_elsewhere = |peer: &&ProbedNode| {
        let info = &peer.info;
        info.cluster.0 != 0 || (info.expect != 0 && info.pledge.0 != 0 && info.pledge != own.pledge)
    };
    match others.iter().find(is_bound_elsewhere) {
        Some(other) => Step::Wait(conflicting_pledge_message(&other.info.name)),
        None => Step::Wait(format!(
            "{} of {nodes} nodes have agreed to bootstrap cluster {}",
            bound.len(),
            own.pledge
        )),
    }
}

fn conflicting_pledge_message(name: &str) -> String {
    format!(
        "this node and {name} have agreed to bootstrap a cluster, but the set of nodes has changed \
         since then: a data directory was lost or replaced. If no cluster has started, stop the \
         waiting nodes, empty their data directories (which contain no data yet) and start them \
         again. If a cluster has started, empty and restart only the nodes that are still waiting"
    )
}

/// Probes the seeds until this node has bootstrapped a cluster of `nodes` members or joined an
/// existing cluster.
pub(crate) async fn bootstrap_together(node: Node, nodes: usize) {
    let (env, seeds) = {
        let driver = node.driver.borrow();
        (driver.local.env.clone(), driver.local.config.seeds.clone())
    };
    loop {
        let others = probe_seeds(&node, &seeds).await;
        let infos: Vec<_> = others.iter().map(|other| &other.info).collect();
        let step = {
            let driver = &mut *node.driver.borrow_mut();
            driver.membership.addresses.note_initial_members(&infos);
            if driver.replica.group().is_some() || driver.replica.stopped().is_some() {
                return;
            }
            let permit = find_permit(&mut driver.local);
            match (decide(&driver.local.info(&driver.replica), &others, nodes), permit) {
                (step @ Step::Join(_), _) | (step, Ok(())) => step,
                (_, Err(text)) => Step::Wait(text),
            }
        };
        match step {
            Step::Wait(text) => {
                node.with(|driver| driver.local.join_status.set_waiting(&mut driver.replica, text));
            }
            Step::Join(addr) => {
                if let Err(error) = request_join(&node, &addr).await {
                    node.with(|driver| {
                        let status = &mut driver.local.join_status;
                        status.record_failure(&mut driver.replica, (&addr, &error), false);
                    });
                }
            }
            Step::Pledge(cluster) => {
                let saved = node.with(|driver| driver.registration.pledge(&driver.local, cluster));
                // Ignore the error that occurs if saving the pledge could not start. The next loop
                // iteration retries.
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
        env.clock.sleep(PROBE_INTERVAL).await;
    }
}

/// Succeeds if this node needs no permit or has one. The error tells the operator how to proceed.
fn find_permit(local: &mut LocalNode) -> Result<(), String> {
    if !local.lacks_permit {
        return Ok(());
    }
    let path = local.config.data_dir.join(PERMIT);
    match local.env.disk.exists(&path) {
        Ok(true) => {
            local.lacks_permit = false;
            Ok(())
        }
        Ok(false) => Err(format!(
            "this node has no permit to bootstrap a cluster. If a cluster has existed, start its \
             members or restore a backup. To create a new, empty cluster, create the file {}",
            path.display()
        )),
        Err(error) => Err(format!("cannot check whether {} exists: {error}", path.display())),
    }
}

/// Probes all seed addresses, and returns the other nodes that respond, without duplicates.
async fn probe_seeds(node: &Node, seeds: &[String]) -> Vec<ProbedNode> {
    let (env, own) = {
        let driver = node.driver.borrow();
        (driver.local.env.clone(), driver.local.identity.instance)
    };
    let mut found: Vec<ProbedNode> = Vec::new();
    for addr in all_addrs(&env, seeds).await {
        let Ok(welcome) = node.peers.ask(&addr, ConnectionPurpose::Probe).await else { continue };
        let mut info = welcome.info;
        if info.instance == own || found.iter().any(|peer| peer.info.instance == info.instance) {
            continue;
        }
        if info.peer_addr.is_empty() {
            info.peer_addr.clone_from(&addr);
        }
        found.push(ProbedNode { addr, info });
    }
    found
}

/// Creates the planned cluster's initial state, and starts this node as a member.
fn start_plan(
    local: &mut LocalNode,
    replica: &mut Replica,
    registration: &IdentityWriter,
    addresses: &mut AddressBook,
    plan: &Plan,
) -> Result<(), FatalError> {
    let own = local.identity.instance;
    let Some((node, _)) = plan.numbered().find(|(_, member)| member.instance == own) else {
        return Ok(());
    };
    if replica.group().is_some() || registration.is_under_way() {
        return Ok(());
    }
    for (node, member) in plan.numbered().filter(|(_, member)| member.instance != own) {
        addresses.found_at(node, String::new(), member.peer_addr.clone());
    }
    let initial_members = plan.members();
    let first = InitialState::of(local, plan.cluster(), &initial_members, plan.format);
    let bootstrapped = bootstrap_cluster(local, replica, addresses, first, node);
    bootstrapped.map_err(|error| FatalError(error.to_string()))
}

#[cfg(test)]
mod tests;
