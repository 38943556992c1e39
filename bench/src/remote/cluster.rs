//! Inspects a cluster that the user runs, and finds the nodes that serve the benchmark's keys.

use std::net::SocketAddr;

use crate::fault::BenchError;
use crate::resp_load::connection::{Connection, Credentials};
use crate::resp_load::{self, Partition, Request};

pub(super) struct Cluster {
    pub(super) name: String,
    pub(super) nodes: Vec<SocketAddr>,
    pub(super) credentials: Credentials,
    pub(super) waitaof: Option<u32>,
    pub(super) kill: Option<String>,
}

impl Cluster {
    /// Fails if a node is unreachable, or could evict the user's keys to make room for ours.
    pub(super) async fn check(&self) -> Result<(), BenchError> {
        for &address in &self.nodes {
            let mut connection = Connection::open(address, &self.credentials).await?;
            let info = connection.call(&["INFO", "memory"]).await?.concat();
            if !info
                .lines()
                .any(|line| matches!(line, "maxmemory:0" | "maxmemory_policy:noeviction"))
            {
                return Err(BenchError::new(format!(
                    "{address} could evict existing keys: set its eviction policy to noeviction"
                )));
            }
        }
        Ok(())
    }

    /// Groups `keys` by their current primary. Only nodes that the user has listed are accepted.
    pub(super) async fn locate(&self, keys: &[String]) -> Result<Vec<Partition>, BenchError> {
        let partitions = resp_load::locate(&mut self.primary().await?, keys).await?;
        for Partition { address, .. } in &partitions {
            if !self.nodes.contains(address) {
                return Err(BenchError::new(format!(
                    "keys are redirected to {address}: add that node to --cluster"
                )));
            }
        }
        Ok(partitions)
    }

    pub(super) async fn send_to_all(
        &self,
        request: &Request,
        keys: &[String],
    ) -> Result<(), BenchError> {
        request.send_to_all(&self.locate(keys).await?, &self.credentials).await
    }

    async fn primary(&self) -> Result<Connection, BenchError> {
        let mut reasons = Vec::new();
        for &address in &self.nodes {
            match self.open_primary(address).await {
                Ok(connection) => return Ok(connection),
                Err(fault) => reasons.push(fault.to_string()),
            }
        }
        Err(BenchError::new(format!(
            "found no leader or primary ({}): list all nodes in --cluster",
            reasons.join("; ")
        )))
    }

    async fn open_primary(&self, address: SocketAddr) -> Result<Connection, BenchError> {
        let mut connection = Connection::open(address, &self.credentials).await?;
        let info = connection.call(&["INFO"]).await?.concat();
        if !is_primary(&info) {
            return Err(BenchError::new(format!("{address} is a replica")));
        }
        Ok(connection)
    }
}

/// Quorate's followers accept writes and can report `role:master`, so the Raft role has priority.
fn is_primary(info: &str) -> bool {
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name));
    matches!(field("raft_role:").or_else(|| field("role:")), Some("leader" | "master"))
}
