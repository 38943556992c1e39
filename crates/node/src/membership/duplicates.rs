//! Duplicates: two processes that run as the same member, because a copy of a data directory was
//! started.
//!
//! They share number, name and log, but acknowledge different entries. An entry could then be on
//! one disk less than the leader believes. So a node admits only one process for each member, the
//! one that it knows already, and tells the other one why. It admits the next process when the last
//! connection of the first has ended, so a dead process does not keep its successor out.

use std::collections::BTreeMap;

use quorate_consensus::NodeId;
use quorate_consensus::peers::NodeInfo;

/// The process of a member that was let in last.
#[derive(Debug)]
pub(crate) struct Process {
    run: u64,
    addr: String,
    /// Connections on which it speaks to this node.
    connections: usize,
}

/// For each member, the process that was admitted last.
#[derive(Debug, Default)]
pub(crate) struct DuplicateDetector(BTreeMap<NodeId, Process>);

impl DuplicateDetector {
    /// True when this process is the last one that was admitted for its member.
    pub(crate) fn knows_process(&self, info: &NodeInfo) -> bool {
        let known = self.0.get(&info.node);
        info.run != 0 && known.is_some_and(|process| process.run == info.run)
    }

    /// True when another process of the same member was admitted later.
    pub(crate) fn has_successor(&self, info: &NodeInfo) -> bool {
        self.0.get(&info.node).is_some_and(|process| process.run != info.run)
    }

    /// Checks that no other process is connected as `node`.
    ///
    /// # Errors
    /// Another process is connected. The text says where it runs, and what to do.
    pub(crate) fn check_duplicate(&self, node: NodeId, info: &NodeInfo) -> Result<(), String> {
        let other = self.0.get(&node);
        match other.filter(|other| other.run != info.run && other.connections > 0) {
            None => Ok(()),
            Some(other) => Err(format!(
                "another process runs as {} at {}; stop one of them, and never start a copy of a \
                 data directory (`quorate inspect` shows what is in it)",
                info.name, other.addr
            )),
        }
    }

    /// Remembers that the process was admitted; true if it is new.
    pub(crate) fn let_in(&mut self, info: &NodeInfo) -> bool {
        let is_new = !self.knows_process(info);
        if is_new {
            let process = Process { run: info.run, addr: info.peer_addr.clone(), connections: 0 };
            self.0.insert(info.node, process);
        }
        is_new
    }

    /// Counts a connection from the process that begins or ends.
    pub(crate) fn count_connection(&mut self, info: &NodeInfo, begins: bool) {
        let known = self.0.get_mut(&info.node);
        if let Some(process) = known.filter(|process| process.run == info.run) {
            let (more, less) = (process.connections + 1, process.connections.saturating_sub(1));
            process.connections = if begins { more } else { less };
        }
    }
}
