//! Tasks that ask to be added to a cluster, and look for members that have moved.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_consensus::peers::{DialError, Purpose, all_addrs};

use crate::node::Node;
use crate::outcome::{NAMES_ARE_FOR_LIFE, REMOVED};

/// The pause between two attempts to join.
const JOIN_PAUSE: Duration = Duration::from_millis(300);

/// The pause between two searches for unreachable members.
const SEEK_PAUSE_MIN: Duration = Duration::from_millis(500);

const SEEK_PAUSE_MAX: Duration = Duration::from_secs(8);

/// Asks the node at `addr` to add this one. A node that has missed its removal learns of it here.
pub(crate) async fn ask_to_be_added(node: &Node, addr: &str) -> Result<(), DialError> {
    let asked = node.peers.ask(addr, Purpose::Join).await;
    match &asked {
        Err(DialError::Refused(reason)) if reason == REMOVED => {
            node.with(|driver| driver.registration.was_removed(&mut driver.local));
        }
        // Asking again can never help. Most other refusals are temporary.
        Err(DialError::Refused(reason)) if reason.contains(NAMES_ARE_FOR_LIFE) => {
            node.driver.borrow_mut().stop(format!("{addr} does not add it: {reason}"));
        }
        Err(_) | Ok(_) => {}
    }
    asked.map(|_| ())
}

/// Asks until a member has added this node.
pub(crate) async fn join(node: Node) {
    let (env, seeds) = {
        let driver = node.driver.borrow();
        let mut seeds = driver.local.identity.peers.clone();
        seeds.extend(driver.local.config.all_seeds());
        (driver.local.env.clone(), seeds)
    };
    if seeds.is_empty() && node.driver.borrow().replica.group.is_none() {
        let addr = node.with(|driver| driver.local.info(&driver.replica)).peer_addr;
        tracing::info!(
            "this node is in no cluster and waits until a member adds it: \
             quorate member add {addr} --addr HOST:PORT (of a member). \
             To found a cluster of its own: quorate serve --bootstrap"
        );
    }
    let mut addrs: VecDeque<String> = VecDeque::new();
    loop {
        {
            let driver = node.driver.borrow();
            if driver.replica.group.is_some() || driver.replica.stopped.is_some() {
                return;
            }
        }
        if addrs.is_empty() {
            addrs = all_addrs(&env, &seeds).await.into();
        }
        let Some(addr) = addrs.pop_front() else { return };
        if let Err(error) = ask_to_be_added(&node, &addr).await {
            node.with(|driver| {
                driver.local.join_status.was_not_added(&mut driver.replica, &addr, &error);
            });
        } else {
            // It has added us and will connect. If it does not, we ask it again.
            addrs.push_front(addr);
        }
        env.clock.sleep(JOIN_PAUSE).await;
    }
}

/// Looks at the seeds for members that have moved. All of them may have restarted with new
/// addresses at once.
pub(crate) async fn seek(node: Node) {
    let (env, seeds) = {
        let driver = node.driver.borrow();
        (driver.local.env.clone(), driver.local.config.all_seeds())
    };
    if seeds.is_empty() {
        return;
    }
    let mut pause = SEEK_PAUSE_MIN;
    loop {
        env.clock.sleep(pause).await;
        if node.driver.borrow().replica.stopped.is_some() {
            return;
        }
        if !node.with(|driver| driver.membership.addresses.misses_members(&driver.replica)) {
            pause = SEEK_PAUSE_MIN;
            continue;
        }
        for addr in &all_addrs(&env, &seeds).await {
            let Ok(welcome) = node.peers.ask(addr, Purpose::Probe).await else { continue };
            node.with(|driver| {
                driver.membership.addresses.found(&driver.local, &driver.replica, &welcome.info);
            });
            if node.driver.borrow().replica.leader().is_none() {
                // That member tells the leader our address; without a leader we ask again. We may
                // also learn here that we were removed, if all members that we knew have gone.
                drop(ask_to_be_added(&node, addr).await);
            }
        }
        pause = (pause * 2).min(SEEK_PAUSE_MAX);
    }
}
