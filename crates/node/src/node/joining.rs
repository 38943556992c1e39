//! Background tasks that join a cluster, and that probe the seed addresses for members with new
//! addresses and for other clusters.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_api::limits::MEMBERS_MAX;
use quorate_consensus::peers::{
    ConnectionPurpose, DialError, HandshakeAcceptance, Hello, NodeInfo, PASSING_REFUSAL, all_addrs,
    dial,
};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::Env;
use tokio::sync::mpsc;

use crate::cluster::membership::joins::MEMBER_WITH_SAME_NAME;
use crate::context::rejection::PeerRejection;
use crate::driver::Driver;
use crate::node::Node;

/// The pause between two attempts to join.
const JOIN_RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// How often the first probe checks whether the node has loaded its passwords.
const LOADING_PAUSE: Duration = Duration::from_millis(10);

/// The initial interval between probes of the seeds. It doubles after each round, up to the
/// maximum.
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(500);

const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(8);

/// Sends a join request to the node at `addr`. If this node was removed without being notified, it
/// learns of the removal from the response.
pub(crate) async fn request_join(node: &Node, addr: &str) -> Result<(), DialError> {
    let result = match node.with(info_for_open_split) {
        Some(info) => request_join_as(node, addr, info).await,
        None => request_join_own_group(node, addr).await,
    };
    match rejection(&result) {
        _ if planted::is(PlantedBug::UnforkedIgnoresRemoval)
            && node.with(|it| it.replica.is_forking()) => {}
        Some((PeerRejection::Removed, _)) => {
            node.with(|driver| driver.registration.was_removed(&mut driver.local));
        }
        // Stop the node: its name belonged to a former member, so no retry can succeed. Most other
        // rejections are temporary.
        Some((PeerRejection::NameRetired, reason)) => {
            node.driver.borrow_mut().stop(format!("{addr} refused to add this node: {reason}"));
        }
        Some(_) | None => {}
    }
    result
}

/// Returns the cause and the text of a join request's rejection, if the cause is known.
fn rejection(result: &Result<(), DialError>) -> Option<(PeerRejection, &str)> {
    let Err(DialError::Refused(reason)) = result else { return None };
    Some((PeerRejection::of(reason)?, reason))
}

/// The handshake with which a learner in a shard split asks to join the parent group. Returns
/// `None` once the split has finished, because the new shard then manages the learner's membership,
/// even if the learner still has the parent's state.
fn info_for_open_split(driver: &mut Driver) -> Option<NodeInfo> {
    let Driver { local, replica, .. } = driver;
    let info = local.info_for_parent(replica);
    if local.of_root.has_split_finished { None } else { info }
}

async fn request_join_own_group(node: &Node, addr: &str) -> Result<(), DialError> {
    let result = node.peers.ask(addr, ConnectionPurpose::Join).await.map(drop);
    if matches!(rejection(&result), Some((PeerRejection::NameTaken, _)))
        && node.with(|driver| driver.local.config.replace_lost)
    {
        return request_replacement(node, addr).await;
    }
    result
}

/// True if this member has no connection to a leader, and either has no member table of its own or
/// can't reach some members. The member may have been removed, or the leader may be dialling an old
/// address.
fn is_detached(driver: &mut Driver) -> bool {
    let Driver { local, replica, membership, .. } = driver;
    if replica.group().is_none() || local.identity.removed {
        return false;
    }
    if planted::is(PlantedBug::NoCheckInWithoutTable)
        && replica.members().is_empty()
        && !replica.is_forking()
    {
        return false;
    }
    // A learner never forgets its last leader, so also check the connection to that leader.
    let is_linked = |leader| leader == replica.node() || replica.is_reachable(leader);
    let has_own_table = replica.members().get(replica.node()).is_some() && !replica.is_forking();
    !replica.leader().is_some_and(is_linked)
        && (!has_own_table || membership.addresses.has_unreachable_members(replica))
}

/// Repeats the join request at `addrs` until a leader replies. The leader either records this
/// node's current address, or replies that this node was removed.
pub(crate) async fn check_in(node: &Node, addrs: &[String]) {
    for addr in addrs {
        if node.was_removed() || request_join(node, addr).await.is_ok() {
            return;
        }
    }
}

/// Asks to replace the member that has this node's name, after a normal join request was rejected.
async fn request_replacement(node: &Node, addr: &str) -> Result<(), DialError> {
    let info = node.with(|it| it.local.info(&it.replica));
    request_join_as(node, addr, NodeInfo { replaces: MEMBER_WITH_SAME_NAME, ..info }).await
}

async fn request_join_as(node: &Node, addr: &str, info: NodeInfo) -> Result<(), DialError> {
    let (env, secret) = node.with(|it| (it.local.env.clone(), it.local.config.secret.clone()));
    dial(&env, &secret, addr, Hello::to_anyone(info, ConnectionPurpose::Join)).await.map(drop)
}

/// Sends join requests to the known peers and seeds until a member has added this node.
pub(crate) async fn join(node: Node) {
    let (env, is_shard) = node.with(|it| (it.local.env.clone(), it.local.is_shard()));
    // Read the seeds again for each round, because a shard member's seeds follow the root group's
    // membership.
    let seeds = || node.with(|it| [it.local.identity.peers.clone(), it.local.config.all_seeds()]);
    if !is_shard && seeds().concat().is_empty() && node.driver.borrow().replica.group().is_none() {
        let addr = node.with(|driver| driver.local.info(&driver.replica)).peer_addr;
        tracing::info!(
            "this node is in no cluster and waits until a member adds it: \
             `quorate member add {addr} --addr HOST:PORT`, with the address of a member. \
             To create a cluster of its own, start it with the setting bootstrap, as in \
             `quorate serve --bootstrap`"
        );
    }
    let mut addrs = VecDeque::<String>::new();
    let started_at = env.clock.now();
    loop {
        {
            let driver = node.driver.borrow();
            if driver.replica.group().is_some() || driver.replica.stopped().is_some() {
                return;
            }
        }
        if addrs.is_empty() {
            addrs = all_addrs(&env, &seeds().concat()).await.into();
        }
        let Some(addr) = addrs.pop_front() else {
            if !is_shard {
                return;
            }
            env.clock.sleep(JOIN_RETRY_INTERVAL).await;
            continue;
        };
        if let Err(error) = request_join(&node, &addr).await {
            let is_expected = is_shard && env.clock.now().since(started_at) < PASSING_REFUSAL;
            node.with(|driver| record_join_failure(driver, (&addr, &error), is_expected));
        } else {
            // The join request was accepted, and the cluster will connect to this node. Until then,
            // retry the same address.
            addrs.push_front(addr);
        }
        env.clock.sleep(JOIN_RETRY_INTERVAL).await;
    }
}

fn record_join_failure(driver: &mut Driver, (addr, error): (&str, &DialError), is_expected: bool) {
    let Driver { local, replica, .. } = driver;
    let is_in_no_cluster = matches!(error, DialError::Refused(reason) if PeerRejection::of(reason) == Some(PeerRejection::InNoCluster));
    if !is_in_no_cluster || local.is_shard() {
        return local.join_status.record_failure(replica, (addr, error), is_expected);
    }
    // Ignore this node's own rejection. All nodes usually have the same list of peers, so a node
    // also sends a join request to itself.
    if addr != local.info(replica).peer_addr {
        local.join_status.record_missing_cluster(replica, addr);
    }
}

/// Probes the seeds to find members with new addresses, because all members may have changed
/// addresses at once. Also probes for a split brain, until every seed is known to belong to this
/// cluster.
pub(crate) async fn seek(node: Node) {
    let (env, seeds) = {
        let driver = node.driver.borrow();
        (driver.local.env.clone(), driver.local.config.all_seeds())
    };
    if seeds.is_empty() && !node.with(|driver| driver.local.is_shard()) {
        return check_in_without_seeds(&node, &env).await;
    }
    // Wait until the node has loaded its passwords. A probe that failed for lack of a password
    // would hide another cluster.
    while node.with(|driver| driver.local.config.secret.is_loading()) {
        env.clock.sleep(LOADING_PAUSE).await;
    }
    let mut pause = PROBE_INTERVAL_MIN;
    let mut all_are_ours = false;
    if node.with(|driver| driver.replica.is_closed_to_clients()) {
        probe_at_startup(&node, &env, &seeds).await;
    }
    loop {
        env.clock.sleep(pause).await;
        if node.driver.borrow().replica.stopped().is_some() {
            return;
        }
        let seeds = node.with(|driver| driver.local.config.all_seeds());
        let has_reason = node.with(|Driver { replica, membership, health, .. }| {
            let is_member_addr = |seed: &String| replica.members().find(seed).is_some();
            let may_be_split_brain = !all_are_ours && !seeds.iter().all(is_member_addr);
            membership.addresses.has_unreachable_members(replica)
                || health.split_brain.needs_probe(replica)
                || (replica.group().is_some() && may_be_split_brain)
        });
        // A learner in a shard split needs no probes, because the root group knows the addresses of
        // all nodes.
        let should_probe = has_reason && !node.with(|driver| driver.replica.is_forking());
        if !should_probe && !node.with(is_detached) {
            pause = PROBE_INTERVAL_MIN;
            continue;
        }
        let addrs = all_addrs(&env, &seeds).await;
        if should_probe {
            all_are_ours = true;
            for addr in &addrs {
                all_are_ours &= probe(&node, addr).await;
            }
            finish_probes(&node, &addrs);
        } else {
            check_in(&node, &addrs).await;
        }
        // The configured seeds may all be obsolete. A shard gets current seeds from the root group.
        if node.with(|driver| !driver.local.is_shard() && is_detached(driver)) {
            let mut members = node.with(reachable_members);
            members.retain(|addr| !seeds.contains(addr) && !addrs.contains(addr));
            check_in(&node, &members).await;
        }
        pause = (pause * 2).min(PROBE_INTERVAL_MAX);
    }
}

/// Repeats the join request through other members whenever no leader is connected. If both this
/// node and the leader have new addresses, only a third member can reach both.
async fn check_in_without_seeds(node: &Node, env: &Env) {
    let mut pause = PROBE_INTERVAL_MIN;
    loop {
        env.clock.sleep(pause).await;
        if node.driver.borrow().replica.stopped().is_some() {
            return;
        }
        if !node.with(is_detached) {
            pause = PROBE_INTERVAL_MIN;
            continue;
        }
        let addrs = node.with(|driver| {
            // A node that restarts before its first snapshot knows only the node that added it.
            if driver.replica.members().is_empty() {
                return driver.local.identity.peers.clone();
            }
            reachable_members(driver)
        });
        check_in(node, &addrs).await;
        pause = (pause * 2).min(PROBE_INTERVAL_MAX);
    }
}

/// Returns the peer addresses of the members to which this node is connected.
fn reachable_members(driver: &mut Driver) -> Vec<String> {
    let Driver { replica, membership, .. } = driver;
    let others = membership.addresses.others_in(replica, replica.members()).into_iter();
    others.filter(|(node, ..)| replica.is_reachable(*node)).map(|(_, _, addr)| addr).collect()
}

/// Probes the seeds at startup. The probes run concurrently, because a sole member rejects clients
/// until they finish, and each probe of a powered-off host takes seconds.
async fn probe_at_startup(node: &Node, env: &Env, seeds: &[String]) {
    let addrs = all_addrs(env, seeds).await;
    for batch in addrs.chunks(MEMBERS_MAX) {
        let (in_progress, mut all_done) = mpsc::channel::<()>(1);
        for addr in batch {
            let node = node.clone();
            let addr = addr.clone();
            let in_progress = in_progress.clone();
            env.tasks.spawn(Box::pin(async move {
                probe(&node, &addr).await;
                drop(in_progress);
            }));
        }
        drop(in_progress);
        all_done.recv().await;
    }
    finish_probes(node, &addrs);
}

fn finish_probes(node: &Node, addrs: &[String]) {
    node.with(|Driver { local, replica, health, .. }| {
        health.split_brain.finish_probe_round(addrs);
        health.split_brain.update_replica(local, replica);
    });
}

/// Probes the node at `addr`. Returns true if that node belongs to this node's cluster.
async fn probe(node: &Node, addr: &str) -> bool {
    let Ok(HandshakeAcceptance { info, .. }) = node.peers.ask(addr, ConnectionPurpose::Probe).await
    else {
        node.with(|driver| driver.health.split_brain.record_failed_probe(&driver.replica, addr));
        return false;
    };
    let is_ours = node.with(|Driver { local, replica, membership, health, .. }| {
        health.split_brain.record_probe(local, replica, addr, &info);
        health.split_brain.update_replica(local, replica);
        membership.addresses.found(local, replica, &info);
        info.cluster == local.identity.cluster
    });
    if node.with(is_detached) {
        // Send a join request, which passes this node's address to the leader. If there is no
        // leader, the next probe retries. The response also reveals whether this node was removed,
        // even if all members that it knew have left.
        drop(request_join(node, addr).await);
    }
    is_ours
}
