//! Tasks that ask to be added to a cluster, and look for members that have moved and for other
//! clusters.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_api::limits::MEMBERS_MAX;
use quorate_consensus::peers::{
    DialError, Hello, NodeInfo, PASSING_REFUSAL, Purpose, Welcome, all_addrs, dial,
};
use quorate_consensus::planted::{self, Planted};
use quorate_env::Env;
use tokio::sync::mpsc;

use crate::driver::Driver;
use crate::membership::joins::OF_ITS_NAME;
use crate::node::Node;
use crate::outcome::{NAME_IS_TAKEN, NAMES_ARE_FOR_LIFE, REMOVED};

/// The pause between two attempts to join.
const JOIN_PAUSE: Duration = Duration::from_millis(300);

/// The pause between two searches for unreachable members.
const SEEK_PAUSE_MIN: Duration = Duration::from_millis(500);

const SEEK_PAUSE_MAX: Duration = Duration::from_secs(8);

/// Asks the node at `addr` to add this one. A node that has missed its removal learns of it here.
pub(crate) async fn ask_to_be_added(node: &Node, addr: &str) -> Result<(), DialError> {
    let asked = match node.with(info_for_open_split) {
        Some(info) => ask_as(node, addr, info).await,
        None => ask_own_group(node, addr).await,
    };
    match &asked {
        _ if planted::is(Planted::UnforkedIgnoresRemoval)
            && node.with(|it| it.replica.is_forking()) => {}
        Err(DialError::Refused(reason)) if reason == REMOVED => {
            node.with(|driver| driver.registration.was_removed(&mut driver.local));
        }
        // Asking again can never help. Most other refusals are temporary.
        Err(DialError::Refused(reason)) if reason.contains(NAMES_ARE_FOR_LIFE) => {
            node.driver.borrow_mut().stop(format!("{addr} does not add it: {reason}"));
        }
        Err(_) | Ok(()) => {}
    }
    asked
}

/// The handshake with which the learner of a split asks the parent to add it. After the split has
/// created its shard, that shard decides about the learner, even if the learner has not forked.
fn info_for_open_split(driver: &mut Driver) -> Option<NodeInfo> {
    let Driver { local, replica, .. } = driver;
    local.info_for_parent(replica).filter(|_| !local.of_root.has_split_finished)
}

async fn ask_own_group(node: &Node, addr: &str) -> Result<(), DialError> {
    let asked = node.peers.ask(addr, Purpose::Join).await.map(drop);
    if matches!(&asked, Err(DialError::Refused(reason)) if reason.starts_with(NAME_IS_TAKEN))
        && node.with(|driver| driver.local.config.replace_lost)
    {
        return ask_for_own_place(node, addr).await;
    }
    asked
}

/// True if this node has a node number, but no leader reaches it and its own member table can't
/// explain why. The node may have been removed, or the leader may be dialling an old address.
fn is_detached(driver: &mut Driver) -> bool {
    let Driver { local, replica, membership, .. } = driver;
    if replica.group().is_none() || local.identity.removed {
        return false;
    }
    if planted::is(Planted::NoCheckInWithoutTable)
        && replica.members().is_empty()
        && !replica.is_forking()
    {
        return false;
    }
    // A learner never forgets its last leader, so check the link as well.
    let is_linked = |leader| leader == replica.node() || replica.is_reachable(leader);
    let has_own_table = replica.members().get(replica.node()).is_some() && !replica.is_forking();
    !replica.leader().is_some_and(is_linked)
        && (!has_own_table || membership.addresses.misses_members(replica))
}

/// Repeats the join request at `addrs` until a leader replies. The leader either records this
/// node's current address, or replies that this node was removed.
pub(crate) async fn check_in(node: &Node, addrs: &[String]) {
    for addr in addrs {
        if node.was_removed() || ask_to_be_added(node, addr).await.is_ok() {
            return;
        }
    }
}

/// Asks for the place of the member that has this node's name. This is never the first request,
/// because a leader of an earlier version would refuse it even if the name is new.
async fn ask_for_own_place(node: &Node, addr: &str) -> Result<(), DialError> {
    let info = node.with(|it| it.local.info(&it.replica));
    ask_as(node, addr, NodeInfo { replaces: OF_ITS_NAME, ..info }).await
}

async fn ask_as(node: &Node, addr: &str, info: NodeInfo) -> Result<(), DialError> {
    let (env, secret) = node.with(|it| (it.local.env.clone(), it.local.config.secret.clone()));
    dial(&env, &secret, addr, Hello::to_anyone(info, Purpose::Join)).await.map(drop)
}

/// Asks until a member has added this node.
pub(crate) async fn join(node: Node) {
    let (env, is_shard) = node.with(|it| (it.local.env.clone(), it.local.is_shard()));
    // Those of a shard's member change with the members of the root.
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
    let (mut addrs, began) = (VecDeque::<String>::new(), env.clock.now());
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
            env.clock.sleep(JOIN_PAUSE).await;
            continue;
        };
        if let Err(error) = ask_to_be_added(&node, &addr).await {
            let is_usual = is_shard && env.clock.now().since(began) < PASSING_REFUSAL;
            node.with(|it| {
                it.local.join_status.was_not_added(&mut it.replica, (&addr, &error), is_usual);
            });
        } else {
            // It has added us and will connect. If it does not, we ask it again.
            addrs.push_front(addr);
        }
        env.clock.sleep(JOIN_PAUSE).await;
    }
}

/// Probes the seeds for members that have moved, since all of them may have restarted with new
/// addresses at once. Also probes for other clusters, until every seed is known to be in this one.
pub(crate) async fn seek(node: Node) {
    let (env, seeds) = {
        let driver = node.driver.borrow();
        (driver.local.env.clone(), driver.local.config.all_seeds())
    };
    if seeds.is_empty() && !node.with(|driver| driver.local.is_shard()) {
        return check_in_without_table(&node, &env).await;
    }
    let (mut pause, mut all_are_ours) = (SEEK_PAUSE_MIN, false);
    if node.with(|driver| driver.replica.is_closed_to_clients()) {
        look_first(&node, &env, &seeds).await;
    }
    loop {
        env.clock.sleep(pause).await;
        if node.driver.borrow().replica.stopped().is_some() {
            return;
        }
        let seeds = node.with(|driver| driver.local.config.all_seeds());
        let has_reason = node.with(|Driver { replica, membership, health, .. }| {
            let is_members = |seed: &String| replica.members().find(seed).is_some();
            let may_be_split = !all_are_ours && !seeds.iter().all(is_members);
            membership.addresses.misses_members(replica)
                || health.split.needs_a_look(replica)
                || (replica.group().is_some() && may_be_split)
        });
        // The learner of a split needs no probes: its root knows the addresses of all nodes.
        let should_probe = has_reason && !node.with(|driver| driver.replica.is_forking());
        if !should_probe && !node.with(is_detached) {
            pause = SEEK_PAUSE_MIN;
            continue;
        }
        let addrs = all_addrs(&env, &seeds).await;
        if should_probe {
            all_are_ours = true;
            for addr in &addrs {
                all_are_ours &= look_at(&node, addr).await;
            }
            has_looked(&node, &addrs);
        } else {
            check_in(&node, &addrs).await;
        }
        pause = (pause * 2).min(SEEK_PAUSE_MAX);
    }
}

/// A node without seeds that restarts before its first snapshot knows only the node that added it.
async fn check_in_without_table(node: &Node, env: &Env) {
    let mut pause = SEEK_PAUSE_MIN;
    while node.with(|it| is_detached(it) && it.replica.members().is_empty()) {
        env.clock.sleep(pause).await;
        if node.with(|driver| driver.replica.stopped().is_some()) {
            return;
        }
        check_in(node, &node.with(|driver| driver.local.identity.peers.clone())).await;
        pause = (pause * 2).min(SEEK_PAUSE_MAX);
    }
}

/// The first probe of the seeds. A node that is alone serves nobody until it ends, so several seeds
/// are asked at a time: each machine that is off takes seconds.
async fn look_first(node: &Node, env: &Env, seeds: &[String]) {
    let addrs = all_addrs(env, seeds).await;
    for some in addrs.chunks(MEMBERS_MAX) {
        let (looking, mut all_done) = mpsc::channel::<()>(1);
        for addr in some {
            let (node, addr, looking) = (node.clone(), addr.clone(), looking.clone());
            env.tasks.spawn(Box::pin(async move {
                look_at(&node, &addr).await;
                drop(looking);
            }));
        }
        drop(looking);
        all_done.recv().await;
    }
    has_looked(node, &addrs);
}

fn has_looked(node: &Node, addrs: &[String]) {
    node.with(|Driver { local, replica, health, .. }| {
        health.split.looked_at(addrs);
        health.split.update_replica(local, replica);
    });
}

/// Asks who is at `addr`. True if that node is in this node's cluster.
async fn look_at(node: &Node, addr: &str) -> bool {
    let Ok(Welcome { info, .. }) = node.peers.ask(addr, Purpose::Probe).await else {
        node.with(|driver| driver.health.split.was_silent(&driver.replica, addr));
        return false;
    };
    let is_ours = node.with(|Driver { local, replica, membership, health, .. }| {
        health.split.answered(local, replica, addr, &info);
        health.split.update_replica(local, replica);
        membership.addresses.found(local, replica, &info);
        info.cluster == local.identity.cluster
    });
    if node.with(is_detached) {
        // Ask to be added, so that the member tells the leader our address. If there is no leader,
        // we ask again later. If all members that we knew have gone, this is also how we learn that
        // we were removed.
        drop(ask_to_be_added(node, addr).await);
    }
    is_ours
}
