//! Tracks why a node has not joined a cluster yet. The reason appears in the node's status, and is
//! logged whenever it changes.

use std::collections::BTreeMap;

use quorate_consensus::peers::DialError;
use quorate_replica::Replica;

use crate::context::config::{Config, JoinMode};
use crate::context::rejection::is_permanent_refusal;

/// The status text that is shown instead of a peer's rejection, if that peer is in no cluster
/// either.
const NO_CLUSTER_YET: &str = "that node is in no cluster either. To create a new cluster, start \
    all of its nodes with the setting bootstrap-expect, as in \
    `quorate serve --bootstrap-expect 3`, or start exactly one node with the setting bootstrap";

/// The results of this node's latest attempts to join a cluster.
#[derive(Debug, Default)]
pub(crate) struct JoinStatus {
    /// True if the last join request was rejected for a reason that an operator must fix.
    is_refused: bool,
    /// The last join error that was logged for each address, to avoid duplicate log lines.
    logged: BTreeMap<String, String>,
}

/// The status message that a node shows before its first attempt to join a cluster.
pub(crate) fn at_first(config: &Config) -> String {
    match &config.entrance {
        _ if config.sharding.shard() != 0 => format!(
            "its directory {} is new, so another node must add it to shard {}",
            config.data_dir.display(),
            config.sharding.shard()
        ),
        JoinMode::Join(addrs) => format!("{} must add this node", addrs.join(" or ")),
        JoinMode::Expect(nodes) => {
            format!("{nodes} nodes must find each other to bootstrap a cluster")
        }
        JoinMode::Bootstrap => "a member must add this node".to_owned(),
        JoinMode::Wait => {
            "a member must add this node; to create a new cluster instead, start the node with the \
             bootstrap setting"
                .to_owned()
        }
    }
}

impl JoinStatus {
    /// Sets the join status to `text`, and logs it if it has changed.
    pub(crate) fn set_waiting(&mut self, replica: &mut Replica, text: String) {
        if replica.waits_for() != text {
            tracing::info!("waiting: {text}");
        }
        replica.set_waits_for(text);
        self.is_refused = false;
        self.logged.clear();
    }

    /// Records a failed join request to `addr`. Logs a warning for a new error, unless
    /// `is_expected` is set.
    pub(crate) fn record_failure(
        &mut self,
        replica: &mut Replica,
        (addr, error): (&str, &DialError),
        is_expected: bool,
    ) {
        self.record(replica, addr, error.to_string(), is_expected);
        self.is_refused =
            matches!(error, DialError::Refused(reason) if is_permanent_refusal(reason));
    }

    /// Records that the node at `addr` is in no cluster, and explains how to create a cluster.
    pub(crate) fn record_missing_cluster(&mut self, replica: &mut Replica, addr: &str) {
        self.record(replica, addr, NO_CLUSTER_YET.to_owned(), false);
        self.is_refused = false;
    }

    fn record(&mut self, replica: &mut Replica, addr: &str, reason: String, is_expected: bool) {
        replica.set_waits_for(format!("{addr}: {reason}"));
        if !is_expected && self.logged.get(addr) != Some(&reason) {
            tracing::warn!(addr, error = reason, "not added yet");
            self.logged.insert(addr.to_owned(), reason);
        }
    }

    /// Returns why this node is still waiting to join, and whether an operator must intervene.
    /// Returns `None` once the node is in a cluster.
    pub(crate) fn what_it_waits_for(&self, replica: &Replica) -> Option<(String, bool)> {
        replica.is_waiting().then(|| (replica.waits_for().to_owned(), self.is_refused))
    }
}
