//! Notifies the members of an old cluster that it was taken over, and tracks the results.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_consensus::NodeId;
use quorate_consensus::peers::{ClusterId, ConnectionPurpose, DialError, Hello, all_addrs, dial};
use quorate_replica::Replica;

use crate::context::local::LocalNode;

/// The state of the take-over notifications to one address of an old cluster.
#[derive(Debug, Default)]
struct NotificationState {
    is_in_progress: bool,
    was_tried: bool,
    /// The member of the old cluster that last acknowledged a take-over notification at this
    /// address.
    member: Option<NodeId>,
    has_warned: bool,
}

impl NotificationState {
    /// Records the result of a take-over notification. `outcome` contains the responder's node ID
    /// and name if the responder is a member of the old cluster.
    fn record(&mut self, addr: &str, outcome: Result<Option<(NodeId, String)>, DialError>) {
        match outcome {
            Ok(Some((node, name))) if self.member != Some(node) => {
                self.member = Some(node);
                tracing::info!(addr, node = name, "a member of the old cluster serves no more");
            }
            Err(error @ (DialError::Stranger(_) | DialError::Refused(_))) if !self.has_warned => {
                self.has_warned = true;
                tracing::warn!(
                    addr, %error,
                    "what answers at an address of the old cluster can't be told of the take-over. \
                     If it is an old member, with another secret or an earlier release, stop it"
                );
            }
            // Log nothing: connection failures are expected after the loss of a region, and a node
            // from an unrelated cluster is harmless.
            Ok(_) | Err(_) => {}
        }
    }
}

/// The state of all take-over notifications, shared with the tasks that send them. At most one task
/// runs for each pair of old cluster and address.
#[derive(Debug, Default)]
pub(super) struct Notifications(Rc<RefCell<BTreeMap<(ClusterId, String), NotificationState>>>);

impl Notifications {
    /// Notifies the node at `addr` that the cluster `by` has taken over from `old`, unless the
    /// previous notification is still in progress.
    pub(super) fn notify(
        &self,
        local: &LocalNode,
        replica: &Replica,
        addr: &str,
        old: ClusterId,
        by: ClusterId,
    ) {
        let key = (old, addr.to_owned());
        let mut all = self.0.borrow_mut();
        if std::mem::replace(&mut all.entry(key.clone()).or_default().is_in_progress, true) {
            return;
        }
        drop(all);
        let hello = Hello::to_anyone(local.info(replica), ConnectionPurpose::TakenOver { old, by });
        let env = local.env.clone();
        let secret = local.config.secret.clone();
        let all = Rc::clone(&self.0);
        local.env.tasks.spawn(Box::pin(async move {
            // A host name can resolve to several nodes. Notify each address separately, because any
            // node accepts the notification.
            for addr in all_addrs(&env, std::slice::from_ref(&key.1)).await {
                let dialled = dial(&env, &secret, &addr, hello.clone()).await;
                let info = dialled.map(|dialled| dialled.welcome.info);
                let member =
                    info.map(|info| (info.cluster == old).then_some((info.node, info.name)));
                all.borrow_mut().entry(key.clone()).or_default().record(&addr, member);
            }
            if let Some(recipient) = all.borrow_mut().get_mut(&key) {
                assert!(recipient.is_in_progress, "only one task at a time notifies an address");
                recipient.is_in_progress = false;
                recipient.was_tried = true;
            }
        }));
    }

    /// True if an attempt to notify `addr` of the take-over has finished, successfully or not.
    pub(super) fn has_tried(&self, old: ClusterId, addr: &str) -> bool {
        self.0.borrow().get(&(old, addr.to_owned())).is_some_and(|recipient| recipient.was_tried)
    }

    /// True if the member `node` of the cluster `old` has acknowledged a take-over notification.
    pub(super) fn has_acknowledged(&self, old: ClusterId, node: NodeId) -> bool {
        self.0
            .borrow()
            .iter()
            .any(|((of, _), recipient)| *of == old && recipient.member == Some(node))
    }
}
