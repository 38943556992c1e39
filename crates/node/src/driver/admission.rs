//! Accepts or rejects peer connections, and forwards join requests to the leader.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::{Rc, Weak};

use quorate_api::{AdminReply, Error};
use quorate_consensus::NodeId;
use quorate_consensus::peers::{
    ClusterId, ConnectionPurpose, DialError, Hello, NodeInfo, PeerAdmissionPolicy, dial,
};
use tokio::sync::oneshot;

use crate::cluster::health::gossip::HealthReport;
use crate::cluster::membership::formats::check_format;
use crate::cluster::membership::handshake::Decision;
use crate::cluster::membership::splits::is_unknown_learner;
use crate::cluster::take_over;
use crate::context::outcome::{AdminResult, refused};
use crate::context::rejection::{PeerRejection, parse_refusal};
use crate::driver::Driver;
use crate::driver::join_memory;

/// The callbacks through which the peer transport asks this node to validate handshakes.
pub(crate) struct PeerAdmission(pub(crate) Weak<RefCell<Driver>>);

impl PeerAdmissionPolicy for PeerAdmission {
    fn info(&self) -> NodeInfo {
        self.0
            .upgrade()
            .map(|driver| {
                let driver = driver.borrow();
                driver.local.info(&driver.replica)
            })
            .unwrap_or_default()
    }

    fn info_for(&self, to: NodeId) -> NodeInfo {
        let Some(driver) = self.0.upgrade() else { return NodeInfo::default() };
        let Driver { local, replica, membership, .. } = &*driver.borrow();
        membership.info_for(local, replica, to)
    }

    fn memory_capacity_bytes(&self) -> u64 {
        let Some(driver) = self.0.upgrade() else { return 0 };
        driver.borrow().health.gossip.machines.settings.memory_capacity_bytes()
    }

    fn instances(&self) -> Vec<u64> {
        let Some(driver) = self.0.upgrade() else { return Vec::new() };
        let replica = &driver.borrow().replica;
        replica.members().iter().map(|(_, member)| member.instance).collect()
    }

    fn admit(&self, hello: Hello) -> Pin<Box<dyn Future<Output = Result<(), String>>>> {
        let driver = Weak::clone(&self.0);
        Box::pin(async move {
            loop {
                let decision = {
                    let driver = driver.upgrade().ok_or(PeerRejection::ShuttingDown)?;
                    let driver = &mut *driver.borrow_mut();
                    if let Some(verdict) = check_take_over(driver, &hello) {
                        return verdict;
                    }
                    // The peer has a new process. Half-open connections from its previous process
                    // would get it rejected as a duplicate, so restore the normal heartbeat rate to
                    // detect them.
                    if driver.membership.processes.has_other_process(&hello.info) {
                        driver.health.gossip_interval.doubt(hello.info.node, driver.local.now());
                    }
                    driver.health.split_brain.record_handshake(
                        &driver.local,
                        &driver.replica,
                        &hello.info,
                    );
                    let decision = driver.membership.admit(
                        &driver.local,
                        &mut driver.replica,
                        &mut driver.registration,
                        &hello,
                    );
                    driver.replica.wake();
                    decision?
                };
                match decision {
                    Decision::Accept => return Ok(()),
                    Decision::Wait(registered) => {
                        registered.await.map_err(|_| PeerRejection::ShuttingDown)??;
                    }
                }
            }
        })
    }

    fn listens_to(&self, info: &NodeInfo) -> bool {
        // Disconnect a removed member once it has had the time to end its pub/sub messages. If the
        // member has missed its removal notice, it reconnects and learns of the removal in the
        // handshake. The same applies to a process that was suspended while another process
        // replaced it.
        self.0.upgrade().is_some_and(|driver| {
            let driver = driver.borrow();
            (!driver.membership.is_gone(&driver.replica, info.node)
                || driver.membership.addresses.is_departing(info.node))
                && !is_unknown_learner(&driver.replica, info)
                && !driver.membership.processes.has_other_process(info)
                && driver.local.identity.taken_over_by.is_none()
                && !driver.local.of_root.is_taken_over
        })
    }

    fn speaks(&self, info: &NodeInfo, begins: bool) {
        if let Some(driver) = self.0.upgrade() {
            driver.borrow_mut().membership.processes.count_connection(info, begins);
        }
    }

    fn stretch(&self, node: NodeId) -> u32 {
        self.0.upgrade().map_or(1, |driver| driver.borrow().health.gossip_interval.of(node))
    }

    fn met(&self, info: &NodeInfo, wall_ms: u64) -> Result<(), String> {
        let driver = self.0.upgrade().ok_or(PeerRejection::ShuttingDown)?;
        let driver = &mut *driver.borrow_mut();
        driver.membership.processes.check_duplicate(info.node, info)?;
        driver.membership.check_log(&mut driver.replica, info)?;
        check_format(&driver.replica, info).map_err(|why| format!("{}: {why}", info.name))?;
        driver.membership.record_peer_info(&mut driver.replica, info);
        if driver.replica.is_across(info.node) {
            return Ok(());
        }
        let now = driver.local.boottime();
        let report = HealthReport {
            wall_ms,
            max_memory_bytes: info.max_memory_bytes,
            ..HealthReport::default()
        };
        driver.health.gossip.machines.settings.forget_limit_version(info.node);
        driver.health.gossip.heard(info.node, report, now);
        driver.health.gossip.update_replica(&mut driver.replica);
        Ok(())
    }

    fn turned_away(&self, by: NodeId, reason: &str) {
        let Some(driver) = self.0.upgrade() else { return };
        let driver = &mut *driver.borrow_mut();
        if driver.replica.is_across(by) || driver.replica.is_forking() {
            return;
        }
        let cause = PeerRejection::of(reason);
        let is_another_node =
            matches!(cause, Some(PeerRejection::NotAMember | PeerRejection::AnotherMember));
        let trouble = match driver.replica.members().get(by) {
            Some(member) if is_another_node => {
                format!(
                    "no leader is known; a different node is listening at {}'s address",
                    member.name
                )
            }
            Some(_) | None => format!("another member refuses this node: {reason}"),
        };
        driver.replica.turned_away(trouble);
        if cause == Some(PeerRejection::Removed) {
            driver.registration.was_removed(&mut driver.local);
        }
        if let Some(PeerRejection::TakenOver(by)) = cause {
            fence_node(driver, by);
        }
    }

    fn add_member(&self, info: NodeInfo) -> Pin<Box<dyn Future<Output = Result<(), String>>>> {
        let driver = self.0.upgrade();
        Box::pin(async move {
            let driver = driver.ok_or(PeerRejection::ShuttingDown)?;
            match add_member(&driver, info).await {
                Ok(AdminReply::Refused(text)) => Err(text),
                Ok(_) => Ok(()),
                // The peer recovers the kind of error from the message's prefix. See
                // `parse_refusal`.
                Err(error) => Err(error.to_string()),
            }
        })
    }
}

/// Accepts a handshake that announces a cluster take-over, and rejects any other handshake if
/// either side's cluster was taken over. Returns `None` if the normal admission checks apply.
fn check_take_over(driver: &mut Driver, hello: &Hello) -> Option<Result<(), String>> {
    if let Some(by) = driver.take_over.on_handshake(&driver.local, hello) {
        fence_node(driver, by);
    }
    if matches!(hello.purpose, ConnectionPurpose::TakenOver { .. }) {
        return Some(Ok(()));
    }
    take_over::refusal(&driver.local, &driver.replica, hello.info.cluster).map(Err)
}

/// Rejects clients and closes all peer connections, because the cluster `by` has taken over from
/// this node's cluster. The node then neither votes nor acknowledges entries, and so can't support
/// a leader that is unaware of the take-over.
fn fence_node(driver: &mut Driver, by: ClusterId) {
    if driver.local.identity.taken_over_by.is_some() {
        return;
    }
    tracing::error!("{}. It ends when its peers know, too", take_over::explain(by));
    driver.registration.was_taken_over(&mut driver.local, by);
    driver.membership.addresses.drop_links();
    driver.health.split_brain.update_replica(&driver.local, &mut driver.replica);
    driver.replica.wake();
}

/// Adds the node that `info` describes to the cluster. A follower forwards the request to the
/// leader.
///
/// # Errors
/// The request may succeed on a retry, or may already have succeeded. A permanent rejection is
/// returned as `AdminReply::Refused` instead of an error.
pub(crate) async fn add_member(driver: &Rc<RefCell<Driver>>, info: NodeInfo) -> AdminResult {
    let leads = {
        let Driver { local, replica, leadership, .. } = &*driver.borrow();
        if replica.group().is_none() || replica.is_forking() {
            return refused(PeerRejection::InNoCluster);
        }
        if let Some(reason) = take_over::refusal(local, replica, info.cluster) {
            return refused(reason);
        }
        leadership.get(replica).is_some().then(|| replica.term())
    };
    let Some(term) = leads else { return forward(driver, info).await };
    let outcome = admit(driver, &info).await;
    let Driver { replica, health, .. } = &mut *driver.borrow_mut();
    health.rejected_join.record(info.name, &outcome, term, replica.now());
    outcome
}

async fn admit(driver: &RefCell<Driver>, info: &NodeInfo) -> AdminResult {
    if let Some(reason) = join_memory::refusal(driver, info).await? {
        return refused(reason);
    }
    let (reply_to, answer) = oneshot::channel();
    {
        let Driver { local, replica, leadership, membership, .. } = &mut *driver.borrow_mut();
        let leader = leadership.get(replica).ok_or_else(|| replica.no_leader())?;
        membership.add_member(local, replica, &leader.healing, info, reply_to);
    }
    answer.await.unwrap_or_else(|_| {
        Err(Error::unknown("the request was lost; check the member list and retry"))
    })
}

async fn forward(driver: &RefCell<Driver>, info: NodeInfo) -> AdminResult {
    let (addr, env, secret) = {
        let Driver { local, replica, membership, .. } = &*driver.borrow();
        let leader = replica.leader().filter(|leader| *leader != local.identity.node);
        let addr = leader.and_then(|leader| membership.addresses.peer_addr(replica, leader));
        (addr.ok_or_else(|| replica.no_leader())?, local.env.clone(), local.config.secret.clone())
    };
    let hello = Hello { purpose: ConnectionPurpose::Join, info, to: NodeId(0), to_instance: 0 };
    match dial(&env, &secret, &addr, hello).await {
        Ok(_) => Ok(AdminReply::Done),
        Err(DialError::Refused(reason)) => parse_refusal(reason),
        // The leader may have received the join request, so the outcome is unknown. Retrying is
        // safe.
        Err(error) => {
            Err(Error::unknown(format!("the request to the leader at {addr} failed: {error}")))
        }
    }
}
