//! Derives the join mode of a node from the calls of `bootstrap`, `bootstrap_expect` and `join`.

use quorate_node::{Config, JoinMode};

use super::validation::check_initial_members;
use super::{LOCAL_PORT, invalid};
use crate::address::Address;
use crate::error::OpenError;

/// The calls of a [`Builder`](crate::Builder) that say how the node enters its cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Joining {
    /// True if `bootstrap` was called.
    pub(super) bootstraps: bool,
    /// The addresses of the last call of `join`.
    pub(super) members: Option<Vec<String>>,
    /// The arguments of the last call of `bootstrap_expect`.
    pub(super) expected: Option<(usize, Vec<String>)>,
}

impl Joining {
    /// Validates the calls, and adds their addresses to the seeds of `node`. Returns a warning if
    /// the calls contradict each other. `by_name` is true on an in-process network.
    pub(super) fn apply(
        &self,
        node: &mut Config,
        by_name: bool,
    ) -> Result<Option<String>, OpenError> {
        if let Some((count, peers)) = &self.expected {
            if self.bootstraps || self.members.is_some() {
                return Err(invalid(
                    "a node can create a cluster alone (bootstrap), create one with other nodes \
                     (bootstrap_expect), or join one (join); call only one of these methods",
                ));
            }
            check_initial_members(*count).map_err(invalid)?;
            if *count > 1 && peers.is_empty() {
                return Err(invalid("bootstrap_expect needs the addresses of the other nodes"));
            }
            for peer in peers {
                let refused = |advice| invalid(format!("bootstrap_expect has {peer:?}: {advice}"));
                node.seeds.push(seed(peer, by_name).map_err(refused)?);
            }
        }
        let members = self.members.as_deref().unwrap_or_default();
        if !self.bootstraps || members.is_empty() {
            return Ok(None);
        }
        let outcome = match node.entrance {
            // Earlier releases ignored the addresses. A program may rely on that by calling `join`
            // on all nodes and `bootstrap` on one, so the node must still bootstrap. As seeds, the
            // addresses make the node detect a split brain if several nodes have bootstrapped.
            JoinMode::Bootstrap => {
                node.seeds.extend(members.iter().filter_map(|addr| seed(addr, by_name).ok()));
                "this node creates its own cluster, and rejects commands if it is alone and finds \
                 another cluster at the join addresses"
            }
            JoinMode::Join(_) => "this node joins, and never creates a cluster",
            // `Builder::configure` has overridden both calls.
            JoinMode::Wait | JoinMode::Expect(_) => return Ok(None),
        };
        Ok(Some(format!(
            "both join and bootstrap were called, and the later call applies: {outcome}. Call only \
             one of them, or use bootstrap_expect to start all nodes with the same code"
        )))
    }
}

/// Returns the address at which another node can be probed, or advice if `addr` is invalid.
fn seed(addr: &str, by_name: bool) -> Result<String, String> {
    if by_name {
        return Ok(with_local_port(addr));
    }
    Address::parse_reachable(addr).map(|address| address.to_string())
}

/// Completes a node's name to its address on an in-process network.
pub(super) fn with_local_port(addr: &str) -> String {
    if addr.contains(':') { addr.to_owned() } else { format!("{addr}:{LOCAL_PORT}") }
}
