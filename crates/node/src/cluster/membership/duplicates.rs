//! Detects two processes that run as the same member, which happens when a node is started on a
//! copy of a data directory.
//!
//! Both processes start with the same node ID, name and log, but acknowledge different entries. An
//! entry could then be stored on fewer disks than the leader assumes. A node therefore admits only
//! the process that is already connected, and rejects the second process with an explanation. Once
//! the first process has no connections left, the node admits another, so that a member can
//! restart.

use std::collections::BTreeMap;

use quorate_consensus::NodeId;
use quorate_consensus::peers::NodeInfo;

/// The most recently admitted process of one member.
#[derive(Debug)]
pub(crate) struct AdmittedProcess {
    /// The random ID that the process chose at startup.
    run: u64,
    addr: String,
    /// The number of open connections on which the process sends messages to this node.
    connections: usize,
}

/// For each member, the process that was admitted last.
#[derive(Debug, Default)]
pub(crate) struct DuplicateDetector(BTreeMap<NodeId, AdmittedProcess>);

impl DuplicateDetector {
    /// True if `info` describes the most recently admitted process of its member.
    pub(crate) fn knows_process(&self, info: &NodeInfo) -> bool {
        let known = self.0.get(&info.node);
        info.run != 0 && known.is_some_and(|process| process.run == info.run)
    }

    /// True if the most recently admitted process of this member is not the process that `info`
    /// describes.
    pub(crate) fn has_other_process(&self, info: &NodeInfo) -> bool {
        self.0.get(&info.node).is_some_and(|process| process.run != info.run)
    }

    /// Checks that no other process is connected as `node`.
    ///
    /// # Errors
    /// Another process is connected. The message contains its address and advice for the operator.
    pub(crate) fn check_duplicate(&self, node: NodeId, info: &NodeInfo) -> Result<(), String> {
        let other = self.0.get(&node);
        match other.filter(|other| other.run != info.run && other.connections > 0) {
            None => Ok(()),
            Some(other) => Err(format!(
                "another process is already running as {} at {}; stop one of the two processes, \
                 and never start a node on a copy of a data directory (use `quorate inspect` to \
                 examine a copy)",
                info.name, other.addr
            )),
        }
    }

    /// Records that the process in `info` was admitted. Returns true if the process was not already
    /// known.
    pub(crate) fn record_admission(&mut self, info: &NodeInfo) -> bool {
        let is_new = !self.knows_process(info);
        if is_new {
            let process =
                AdmittedProcess { run: info.run, addr: info.peer_addr.clone(), connections: 0 };
            self.0.insert(info.node, process);
        }
        is_new
    }

    /// Updates the connection count of the process in `info`. `begins` is true when a connection
    /// opens, and false when it closes.
    pub(crate) fn count_connection(&mut self, info: &NodeInfo, begins: bool) {
        let known = self.0.get_mut(&info.node);
        if let Some(process) = known.filter(|process| process.run == info.run) {
            if begins {
                process.connections += 1;
            } else {
                process.connections = process.connections.saturating_sub(1);
            }
        }
    }
}
