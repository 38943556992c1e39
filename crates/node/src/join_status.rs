//! The join status: why a node is in no cluster yet. It is logged when it changes, and shown in the
//! status.

use std::collections::BTreeMap;

use quorate_consensus::peers::DialError;
use quorate_replica::Replica;

use crate::config::{Config, JoinMode};
use crate::outcome::is_final;

/// The results of the last attempts to join.
#[derive(Debug, Default)]
pub(crate) struct JoinStatus {
    is_refused: bool,
    /// The last reason that was logged for each address.
    logged: BTreeMap<String, String>,
}

/// The join status before the first attempt.
pub(crate) fn at_first(config: &Config) -> String {
    match &config.entrance {
        _ if config.sharding.shard() != 0 => format!(
            "its directory {} is new, so another machine is to add it to shard {}",
            config.data_dir.display(),
            config.sharding.shard()
        ),
        JoinMode::Join(addrs) => format!("{} is to add it", addrs.join(" or ")),
        JoinMode::Expect(nodes) => format!("{nodes} nodes are to bootstrap a cluster together"),
        JoinMode::Bootstrap => "a member is to add it".to_owned(),
        JoinMode::Wait => {
            "a member is to add it, or it must be started with the setting bootstrap to create a \
             cluster of its own"
                .to_owned()
        }
    }
}

impl JoinStatus {
    /// Sets the join status to `text`, and logs it if it has changed.
    pub(crate) fn waits(&mut self, replica: &mut Replica, text: String) {
        if replica.waits_for() != text {
            tracing::info!("waiting: {text}");
        }
        replica.set_waits_for(text);
        self.is_refused = false;
        self.logged.clear();
    }

    /// The node at `addr` has not added this node. `is_usual`: that is no reason to warn yet.
    pub(crate) fn was_not_added(
        &mut self,
        replica: &mut Replica,
        (addr, error): (&str, &DialError),
        is_usual: bool,
    ) {
        let reason = error.to_string();
        replica.set_waits_for(format!("{addr}: {reason}"));
        if !is_usual && self.logged.get(addr) != Some(&reason) {
            tracing::warn!(addr, error = reason, "not added yet");
            self.logged.insert(addr.to_owned(), reason);
        }
        self.is_refused = matches!(error, DialError::Refused(reason) if is_final(reason));
    }

    /// The join status, and whether an operator must act on a refusal; `None` in a cluster.
    pub(crate) fn what_it_waits_for(&self, replica: &Replica) -> Option<(String, bool)> {
        replica.is_waiting().then(|| (replica.waits_for().to_owned(), self.is_refused))
    }
}
