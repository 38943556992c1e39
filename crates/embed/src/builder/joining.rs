//! Derives the join mode of a node from the calls of `bootstrap`, `bootstrap_expect` and `join`.

use quorate_node::Config;

use super::validation::check_initial_members;
use super::{LOCAL_PORT, invalid};
use crate::address::Address;
use crate::error::OpenError;

/// The calls of a [`Builder`](crate::Builder) that say how the node enters its cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct JoinOptions {
    /// True if `bootstrap` was called.
    pub(super) bootstraps: bool,
    /// True if `join` was called.
    pub(super) joins: bool,
    /// The arguments of the last call of `bootstrap_expect`.
    pub(super) expected: Option<(usize, Vec<String>)>,
}

impl JoinOptions {
    /// Checks that at most one join mode was selected, and adds the addresses from
    /// `bootstrap_expect` to the seeds of `node`. `by_name` is true on an in-process network.
    pub(super) fn apply(&self, node: &mut Config, by_name: bool) -> Result<(), OpenError> {
        let calls = [self.bootstraps, self.joins, self.expected.is_some()];
        if calls.into_iter().filter(|is_called| *is_called).count() > 1 {
            return Err(invalid(
                "a node can create a cluster alone (bootstrap), create one with other nodes \
                 (bootstrap_expect), or join one (join); call only one of these methods",
            ));
        }
        let Some((count, peers)) = &self.expected else { return Ok(()) };
        check_initial_members(*count).map_err(invalid)?;
        if *count > 1 && peers.is_empty() {
            return Err(invalid("bootstrap_expect needs the addresses of the other nodes"));
        }
        for peer in peers {
            let refused = |advice| invalid(format!("bootstrap_expect has {peer:?}: {advice}"));
            node.seeds.push(seed(peer, by_name).map_err(refused)?);
        }
        Ok(())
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
