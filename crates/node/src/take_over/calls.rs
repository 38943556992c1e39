//! The calls that tell old members of a take-over, and what came of them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_consensus::NodeId;
use quorate_consensus::peers::{ClusterId, DialError, Hello, Purpose, all_addrs, dial};
use quorate_replica::Replica;

use crate::local::LocalNode;

/// The calls to one address, for one old cluster.
#[derive(Debug, Default)]
struct Callee {
    is_under_way: bool,
    was_tried: bool,
    /// The member of the old cluster that has last answered there, and so knows.
    member: Option<NodeId>,
    has_warned: bool,
}

impl Callee {
    /// Takes the outcome of a call: the number and the name of an old member, if one has answered.
    fn note(&mut self, addr: &str, outcome: Result<Option<(NodeId, String)>, DialError>) {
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
                     If it is an old member, with another secret or a version before 0.4.0, stop it"
                );
            }
            // Silence is what a lost region sounds like, and another cluster's node is harmless.
            Ok(_) | Err(_) => {}
        }
    }
}

/// Shared with the tasks that dial. There is at most one for each address and old cluster.
#[derive(Debug, Default)]
pub(super) struct Calls(Rc<RefCell<BTreeMap<(ClusterId, String), Callee>>>);

impl Calls {
    /// Tells whoever is at `addr` that the cluster `by` has taken the place of `old`, unless the
    /// last such call is still under way.
    pub(super) fn tell(
        &self,
        local: &LocalNode,
        replica: &Replica,
        addr: &str,
        old: ClusterId,
        by: ClusterId,
    ) {
        let key = (old, addr.to_owned());
        let mut all = self.0.borrow_mut();
        if std::mem::replace(&mut all.entry(key.clone()).or_default().is_under_way, true) {
            return;
        }
        drop(all);
        let hello = Hello::to_anyone(local.info(replica), Purpose::TakenOver { old, by });
        let (env, secret, all) =
            (local.env.clone(), local.config.secret.clone(), Rc::clone(&self.0));
        local.env.tasks.spawn(Box::pin(async move {
            // A name may stand for several nodes, and each of them accepts this call.
            for addr in all_addrs(&env, std::slice::from_ref(&key.1)).await {
                let dialled = dial(&env, &secret, &addr, hello.clone()).await;
                let info = dialled.map(|dialled| dialled.welcome.info);
                let member =
                    info.map(|info| (info.cluster == old).then_some((info.node, info.name)));
                all.borrow_mut().entry(key.clone()).or_default().note(&addr, member);
            }
            if let Some(callee) = all.borrow_mut().get_mut(&key) {
                (callee.is_under_way, callee.was_tried) = (false, true);
            }
        }));
    }

    /// True when a call to `addr` has ended, in whatever way.
    pub(super) fn has_tried(&self, old: ClusterId, addr: &str) -> bool {
        self.0.borrow().get(&(old, addr.to_owned())).is_some_and(|callee| callee.was_tried)
    }

    /// True when the member `node` of `old` has accepted a call.
    pub(super) fn knows(&self, old: ClusterId, node: NodeId) -> bool {
        self.0.borrow().iter().any(|((of, _), callee)| *of == old && callee.member == Some(node))
    }
}
