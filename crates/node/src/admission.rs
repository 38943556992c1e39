//! Admission of peers: answers handshakes, and forwards requests to join to the leader.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::{Rc, Weak};

use quorate_api::{AdminReply, Error};
use quorate_consensus::NodeId;
use quorate_consensus::peers::{Admission, ClusterId, DialError, Hello, NodeInfo, Purpose, dial};
use tokio::sync::oneshot;

use crate::driver::Driver;
use crate::health::gossip::HealthReport;
use crate::membership::formats::check_format;
use crate::membership::handshake::Decision;
use crate::membership::splits::is_unknown_learner;
use crate::outcome::{
    ANOTHER_MEMBER, ENDING, IN_NO_CLUSTER, NOT_THAT_NODE, Outcome, REMOVED, parse_refusal, refused,
};
use crate::{join_memory, take_over};

/// Answers handshakes for a node.
pub(crate) struct PeerAdmission(pub(crate) Weak<RefCell<Driver>>);

impl Admission for PeerAdmission {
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

    fn admit(&self, hello: Hello) -> Pin<Box<dyn Future<Output = Result<(), String>>>> {
        let driver = Weak::clone(&self.0);
        Box::pin(async move {
            loop {
                let decision = {
                    let driver = driver.upgrade().ok_or(ENDING)?;
                    let driver = &mut *driver.borrow_mut();
                    if let Some(verdict) = answer_of_take_over(driver, &hello) {
                        return verdict;
                    }
                    // The links of its earlier process may have died silently, and keep it out.
                    if driver.membership.processes.has_successor(&hello.info) {
                        driver.health.stretch.doubt(hello.info.node, driver.local.now());
                    }
                    driver.health.split.was_called(&driver.local, &driver.replica, &hello.info);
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
                    Decision::In => return Ok(()),
                    Decision::Wait(registered) => registered.await.map_err(|_| ENDING)??,
                }
            }
        })
    }

    fn listens_to(&self, info: &NodeInfo) -> bool {
        // A removed member may have missed its removal notice. An open connection would keep it
        // from dialling again and learning of the removal. The same holds for a process that slept
        // while another one replaced it.
        self.0.upgrade().is_some_and(|driver| {
            let driver = driver.borrow();
            !driver.membership.is_gone(&driver.replica, info.node)
                && !is_unknown_learner(&driver.replica, info)
                && !driver.membership.processes.has_successor(info)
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
        self.0.upgrade().map_or(1, |driver| driver.borrow().health.stretch.of(node))
    }

    fn met(&self, info: &NodeInfo, wall_ms: u64) -> Result<(), String> {
        let driver = self.0.upgrade().ok_or(ENDING)?;
        let driver = &mut *driver.borrow_mut();
        driver.membership.processes.check_duplicate(info.node, info)?;
        driver.membership.check_log(&mut driver.replica, info)?;
        check_format(&driver.replica, info).map_err(|why| format!("{}: {why}", info.name))?;
        driver.membership.reported(&mut driver.replica, info);
        if driver.replica.is_across(info.node) {
            return Ok(());
        }
        let now = driver.local.boottime();
        let told = HealthReport {
            wall_ms,
            max_memory_bytes: info.max_memory_bytes,
            ..HealthReport::default()
        };
        driver.health.gossip.machines.settings.forget_limit_version(info.node);
        driver.health.gossip.heard(info.node, told, now);
        driver.health.gossip.update_replica(&mut driver.replica);
        Ok(())
    }

    fn turned_away(&self, by: NodeId, reason: &str) {
        let Some(driver) = self.0.upgrade() else { return };
        let driver = &mut *driver.borrow_mut();
        if driver.replica.is_across(by) || driver.replica.is_forking() {
            return;
        }
        let is_another_node = reason == NOT_THAT_NODE || reason.starts_with(ANOTHER_MEMBER);
        let trouble = match driver.replica.members().get(by).filter(|_| is_another_node) {
            Some(member) => {
                format!("no leader is known; another node answers at {}'s address", member.name)
            }
            None => format!("another member refuses this node: {reason}"),
        };
        driver.replica.turned_away(trouble);
        if reason == REMOVED {
            driver.registration.was_removed(&mut driver.local);
        }
        if let Some(by) = take_over::parse_refusal(reason) {
            serve_no_more(driver, by);
        }
    }

    fn add_member(&self, info: NodeInfo) -> Pin<Box<dyn Future<Output = Result<(), String>>>> {
        let driver = self.0.upgrade();
        Box::pin(async move {
            let driver = driver.ok_or(ENDING)?;
            match add_member(&driver, info).await {
                Ok(AdminReply::Refused(text)) => Err(text),
                Ok(_) => Ok(()),
                // The other end recognizes the error by its first words, see `parse_refusal`.
                Err(error) => Err(error.to_string()),
            }
        })
    }
}

/// The verdict on a handshake that tells of a take-over, or involves a cluster that was taken over.
fn answer_of_take_over(driver: &mut Driver, hello: &Hello) -> Option<Result<(), String>> {
    if let Some(by) = driver.take_over.hear(&driver.local, hello) {
        serve_no_more(driver, by);
    }
    if matches!(hello.purpose, Purpose::TakenOver { .. }) {
        return Some(Ok(()));
    }
    take_over::refusal(&driver.local, &driver.replica, hello.info.cluster).map(Err)
}

/// The cluster `by` has taken the place of this node's. Without links the node neither votes nor
/// acknowledges entries, so it helps no leader that does not know yet.
fn serve_no_more(driver: &mut Driver, by: ClusterId) {
    if driver.local.identity.taken_over_by.is_some() {
        return;
    }
    tracing::error!("{}. It ends when its peers know, too", take_over::explain(by));
    driver.registration.was_taken_over(&mut driver.local, by);
    driver.membership.addresses.drop_links();
    driver.health.split.update_replica(&driver.local, &mut driver.replica);
    driver.replica.wake();
}

/// Adds the node that `info` describes. A follower asks the leader to do it.
///
/// # Errors
/// The request may succeed later, or may have succeeded. A request that can never succeed is a
/// refusal, not an error.
pub(crate) async fn add_member(driver: &Rc<RefCell<Driver>>, info: NodeInfo) -> Outcome {
    if let Some(reason) = join_memory::refusal(driver, &info).await? {
        return refused(reason);
    }
    let (asker, answer) = oneshot::channel();
    let elsewhere = {
        let driver = &mut *driver.borrow_mut();
        if driver.replica.group().is_none() || driver.replica.is_forking() {
            return refused(IN_NO_CLUSTER);
        }
        if let Some(reason) = take_over::refusal(&driver.local, &driver.replica, info.cluster) {
            return refused(reason);
        }
        if driver.replica.is_leading() {
            driver.membership.add_member(&driver.local, &mut driver.replica, &info, asker);
            None
        } else {
            let leader =
                driver.replica.leader().filter(|leader| *leader != driver.local.identity.node);
            let addr = leader
                .and_then(|leader| driver.membership.addresses.peer_addr(&driver.replica, leader));
            Some((
                addr.ok_or_else(|| driver.replica.no_leader())?,
                driver.local.env.clone(),
                driver.local.config.secret.clone(),
            ))
        }
    };
    if let Some((addr, env, secret)) = elsewhere {
        let hello = Hello { purpose: Purpose::Join, info, to: NodeId(0), to_instance: 0 };
        return match dial(&env, &secret, &addr, hello).await {
            Ok(_) => Ok(AdminReply::Done),
            Err(DialError::Refused(reason)) => parse_refusal(reason),
            // The request may have arrived. It is safe to repeat.
            Err(error) => Err(Error::unknown(format!("the leader at {addr}: {error}"))),
        };
    }
    answer.await.unwrap_or_else(|_| {
        Err(Error::unknown(
            "the request was lost; check the members, \
        and retry",
        ))
    })
}
