//! Starts and tracks the servers of a benchmark run. A *fleet* is one deployment under test, such
//! as a three-node Quorate cluster or a Redis primary with its replicas.

pub(crate) mod etcd;
pub(crate) mod quorate;
mod redis;
mod relay;
pub(crate) mod valkey_cluster;

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use crate::case::{Case, TargetNode};
use crate::child::Server;
use crate::fault::BenchError;
use crate::flags::Flags;
use crate::place::TempDir;
use crate::tools::Binaries;

const READY_WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerKind {
    RedisNone,
    RedisAlways,
    /// A primary and two replicas, all with `appendfsync always`.
    Redis3,
    Valkey1,
    Valkey3,
    /// Clients wait with WAITAOF until the primary and one of its two replicas have fsynced.
    Valkey3Waitaof,
    Quorate1,
    Quorate3,
    Quorate3Lease,
    /// Three nodes that share a secret and encrypt their connections.
    Quorate3Secret,
    /// Three nodes that reach each other through a [`relay`].
    Quorate3Apart,
    /// One node whose clients use TLS.
    Quorate1Tls,
    Quorate3Tls,
    /// Three nodes of the binary that `--before` names.
    Quorate3Before,
    Etcd1,
    Etcd3,
}

/// How to send requests to a server over HTTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HttpDialect {
    Quorate,
    Etcd,
}

impl ServerKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::RedisNone => "redis, no persistence",
            Self::RedisAlways => "redis, appendfsync always",
            Self::Redis3 => "redis, 2 replicas",
            Self::Valkey1 => "valkey, appendfsync always",
            Self::Valkey3 => "valkey, 2 replicas",
            Self::Valkey3Waitaof => "valkey, 2 replicas, WAITAOF",
            Self::Quorate3Apart => "quorate, 3 nodes, 2 ms apart",
            Self::Quorate1 => "quorate, 1 node",
            Self::Quorate3 => "quorate, 3 nodes",
            Self::Quorate3Lease => "quorate, 3 nodes, lease",
            Self::Quorate3Secret => "quorate, 3 nodes, secret",
            Self::Quorate1Tls => "quorate, 1 node, TLS",
            Self::Quorate3Tls => "quorate, 3 nodes, TLS",
            Self::Quorate3Before => "quorate before, 3 nodes",
            Self::Etcd1 => "etcd, 1 node",
            Self::Etcd3 => "etcd, 3 nodes",
        }
    }

    pub(crate) fn nodes(self) -> usize {
        match self {
            Self::RedisNone
            | Self::RedisAlways
            | Self::Valkey1
            | Self::Quorate1
            | Self::Quorate1Tls
            | Self::Etcd1 => 1,
            Self::Redis3
            | Self::Valkey3
            | Self::Valkey3Waitaof
            | Self::Quorate3
            | Self::Quorate3Apart
            | Self::Quorate3Lease
            | Self::Quorate3Secret
            | Self::Quorate3Tls
            | Self::Quorate3Before
            | Self::Etcd3 => 3,
        }
    }

    pub(crate) fn is_tls(self) -> bool {
        matches!(self, Self::Quorate1Tls | Self::Quorate3Tls)
    }

    pub(crate) fn is_etcd(self) -> bool {
        self.dialect() == Some(HttpDialect::Etcd)
    }

    pub(crate) fn is_quorate(self) -> bool {
        self.dialect() == Some(HttpDialect::Quorate)
    }

    pub(crate) fn dialect(self) -> Option<HttpDialect> {
        match self {
            Self::RedisNone
            | Self::RedisAlways
            | Self::Redis3
            | Self::Valkey1
            | Self::Valkey3
            | Self::Valkey3Waitaof => None,
            Self::Quorate1
            | Self::Quorate3Apart
            | Self::Quorate3
            | Self::Quorate3Lease
            | Self::Quorate3Secret
            | Self::Quorate1Tls
            | Self::Quorate3Tls
            | Self::Quorate3Before => Some(HttpDialect::Quorate),
            Self::Etcd1 | Self::Etcd3 => Some(HttpDialect::Etcd),
        }
    }
}

impl HttpDialect {
    pub(crate) fn put(self, port: u16, key: &str, value: &str) -> String {
        match self {
            Self::Quorate => quorate::put_request(port, key, value),
            Self::Etcd => etcd::put_request(port, key, value),
        }
    }

    pub(crate) fn get(self, port: u16, key: &str) -> String {
        match self {
            Self::Quorate => quorate::get_request(port, key),
            Self::Etcd => etcd::get_request(port, key),
        }
    }
}

/// One process, and its port for clients.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) server: Server,
    pub(crate) port: u16,
}

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) kind: ServerKind,
    pub(crate) nodes: Vec<Node>,
}

impl Cluster {
    pub(crate) fn start(
        kind: ServerKind,
        tools: &Binaries,
        dir: &Path,
        keys: u64,
    ) -> Result<Self, BenchError> {
        let nodes = match kind {
            ServerKind::RedisNone => redis::start("redis-server", dir, 1, redis::NO_PERSISTENCE),
            ServerKind::RedisAlways | ServerKind::Redis3 => {
                redis::start("redis-server", dir, kind.nodes(), redis::APPENDFSYNC_ALWAYS)
            }
            ServerKind::Valkey1 | ServerKind::Valkey3 | ServerKind::Valkey3Waitaof => {
                redis::start("valkey-server", dir, kind.nodes(), redis::APPENDFSYNC_ALWAYS)
            }
            ServerKind::Quorate3Apart => quorate::start_apart(tools, dir, kind.nodes()),
            ServerKind::Quorate1 | ServerKind::Quorate3 => {
                quorate::start(tools, dir, kind.nodes(), &[])
            }
            ServerKind::Quorate3Lease => {
                quorate::start(tools, dir, kind.nodes(), &["--read-mode", "lease"])
            }
            ServerKind::Quorate3Secret => quorate::start_with_secret(tools, dir, kind.nodes()),
            ServerKind::Quorate1Tls | ServerKind::Quorate3Tls => {
                quorate::start_with_tls(tools, dir, kind.nodes())
            }
            ServerKind::Quorate3Before => quorate::start_before(tools, dir, kind.nodes()),
            ServerKind::Etcd1 | ServerKind::Etcd3 => etcd::start(dir, kind.nodes()),
        }?;
        let mut fleet = Self { kind, nodes };
        let leader = fleet.leader()?;
        let port = fleet.nodes[leader].port;
        match kind.dialect() {
            Some(HttpDialect::Etcd) => etcd::fill(port, keys)?,
            Some(HttpDialect::Quorate) | None => crate::resp::fill(port, keys)?,
        }
        Ok(fleet)
    }

    /// Returns the index of the node that gets the requests. Leaders change under load, so this is
    /// checked before each run.
    pub(crate) fn node_to(&mut self, ask: TargetNode) -> Result<usize, BenchError> {
        let leader = self.leader()?;
        Ok(match ask {
            TargetNode::Leader => leader,
            TargetNode::Follower => (leader + 1) % self.nodes.len(),
        })
    }

    /// Waits until there is a leader.
    fn leader(&mut self) -> Result<usize, BenchError> {
        if self.nodes.len() == 1 {
            return self.nodes[0].server.check().map(|()| 0);
        }
        let is_leader = match self.kind.dialect() {
            Some(HttpDialect::Quorate) => quorate::is_leader,
            Some(HttpDialect::Etcd) => etcd::is_leader,
            None => return Ok(0),
        };
        let end = Instant::now() + READY_WITHIN;
        loop {
            for (at, node) in self.nodes.iter_mut().enumerate() {
                node.server.check()?;
                if is_leader(node.port) {
                    return Ok(at);
                }
            }
            if Instant::now() > end {
                return Err(BenchError::new(format!("{}: no leader", self.kind.name())));
            }
            thread::sleep(POLL);
        }
    }
}

/// Waits until `ready` returns true. If the server ends in the meantime, that is the error.
fn wait_until(node: &mut Node, what: &str, ready: impl Fn(u16) -> bool) -> Result<(), BenchError> {
    let end = Instant::now() + READY_WITHIN;
    while !ready(node.port) {
        node.server.check()?;
        if Instant::now() > end {
            let output = node.server.output();
            return Err(BenchError::new(format!("{what} was not ready in time:\n{output}")));
        }
        thread::sleep(POLL);
    }
    Ok(())
}

/// All fleets of a run. They run at the same time, so that their turns can alternate.
#[derive(Debug)]
pub(crate) struct ClusterSet {
    fleets: Vec<Cluster>,
}

impl ClusterSet {
    pub(crate) fn start(
        cases: &[Case],
        tools: &Binaries,
        place: &TempDir,
        flags: &Flags,
    ) -> Result<Self, BenchError> {
        let mut cluster_set = Self { fleets: Vec::new() };
        for contender in cases.iter().flat_map(|case| &case.contenders) {
            let kind = contender.kind;
            let unable = kind == ServerKind::Quorate3Lease && !tools.read_mode;
            if unable || cluster_set.get(kind).is_some() {
                continue;
            }
            eprintln!("starting {}", kind.name());
            let dir = place.subdirectory(&format!("{kind:?}").to_lowercase())?;
            cluster_set.fleets.push(Cluster::start(kind, tools, &dir, flags.keys)?);
        }
        Ok(cluster_set)
    }

    /// Returns the fleet of this kind, or `None` if the tools for starting it are missing.
    pub(crate) fn get(&mut self, kind: ServerKind) -> Option<&mut Cluster> {
        self.fleets.iter_mut().find(|fleet| fleet.kind == kind)
    }
}
