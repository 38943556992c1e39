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

use crate::case::{Ask, Case};
use crate::child::Server;
use crate::fault::Fault;
use crate::flags::Flags;
use crate::place::Place;
use crate::tools::Tools;

const READY_WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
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
pub(crate) enum Dialect {
    Quorate,
    Etcd,
}

impl Kind {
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
        self.dialect() == Some(Dialect::Etcd)
    }

    pub(crate) fn is_quorate(self) -> bool {
        self.dialect() == Some(Dialect::Quorate)
    }

    pub(crate) fn dialect(self) -> Option<Dialect> {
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
            | Self::Quorate3Before => Some(Dialect::Quorate),
            Self::Etcd1 | Self::Etcd3 => Some(Dialect::Etcd),
        }
    }
}

impl Dialect {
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
pub(crate) struct Fleet {
    pub(crate) kind: Kind,
    pub(crate) nodes: Vec<Node>,
}

impl Fleet {
    pub(crate) fn start(kind: Kind, tools: &Tools, dir: &Path, keys: u64) -> Result<Self, Fault> {
        let nodes = match kind {
            Kind::RedisNone => redis::start("redis-server", dir, 1, redis::NO_PERSISTENCE),
            Kind::RedisAlways | Kind::Redis3 => {
                redis::start("redis-server", dir, kind.nodes(), redis::APPENDFSYNC_ALWAYS)
            }
            Kind::Valkey1 | Kind::Valkey3 | Kind::Valkey3Waitaof => {
                redis::start("valkey-server", dir, kind.nodes(), redis::APPENDFSYNC_ALWAYS)
            }
            Kind::Quorate3Apart => quorate::start_apart(tools, dir, kind.nodes()),
            Kind::Quorate1 | Kind::Quorate3 => quorate::start(tools, dir, kind.nodes(), &[]),
            Kind::Quorate3Lease => {
                quorate::start(tools, dir, kind.nodes(), &["--read-mode", "lease"])
            }
            Kind::Quorate3Secret => quorate::start_with_secret(tools, dir, kind.nodes()),
            Kind::Quorate1Tls | Kind::Quorate3Tls => {
                quorate::start_with_tls(tools, dir, kind.nodes())
            }
            Kind::Quorate3Before => quorate::start_before(tools, dir, kind.nodes()),
            Kind::Etcd1 | Kind::Etcd3 => etcd::start(dir, kind.nodes()),
        }?;
        let mut fleet = Self { kind, nodes };
        let leader = fleet.leader()?;
        let port = fleet.nodes[leader].port;
        match kind.dialect() {
            Some(Dialect::Etcd) => etcd::fill(port, keys)?,
            Some(Dialect::Quorate) | None => crate::resp::fill(port, keys)?,
        }
        Ok(fleet)
    }

    /// Returns the index of the node that gets the requests. Leaders change under load, so this is
    /// checked before each run.
    pub(crate) fn node_to(&mut self, ask: Ask) -> Result<usize, Fault> {
        let leader = self.leader()?;
        Ok(match ask {
            Ask::Leader => leader,
            Ask::Follower => (leader + 1) % self.nodes.len(),
        })
    }

    /// Waits until there is a leader.
    fn leader(&mut self) -> Result<usize, Fault> {
        if self.nodes.len() == 1 {
            return self.nodes[0].server.check().map(|()| 0);
        }
        let is_leader = match self.kind.dialect() {
            Some(Dialect::Quorate) => quorate::is_leader,
            Some(Dialect::Etcd) => etcd::is_leader,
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
                return Err(Fault::new(format!("{}: no leader", self.kind.name())));
            }
            thread::sleep(POLL);
        }
    }
}

/// Waits until `ready` returns true. If the server ends in the meantime, that is the error.
fn wait_until(node: &mut Node, what: &str, ready: impl Fn(u16) -> bool) -> Result<(), Fault> {
    let end = Instant::now() + READY_WITHIN;
    while !ready(node.port) {
        node.server.check()?;
        if Instant::now() > end {
            let output = node.server.output();
            return Err(Fault::new(format!("{what} was not ready in time:\n{output}")));
        }
        thread::sleep(POLL);
    }
    Ok(())
}

/// All fleets of a run. They run at the same time, so that their turns can alternate.
#[derive(Debug)]
pub(crate) struct Stable {
    fleets: Vec<Fleet>,
}

impl Stable {
    pub(crate) fn start(
        cases: &[Case],
        tools: &Tools,
        place: &Place,
        flags: &Flags,
    ) -> Result<Self, Fault> {
        let mut stable = Self { fleets: Vec::new() };
        for contender in cases.iter().flat_map(|case| &case.contenders) {
            let kind = contender.kind;
            let unable = kind == Kind::Quorate3Lease && !tools.read_mode;
            if unable || stable.get(kind).is_some() {
                continue;
            }
            eprintln!("starting {}", kind.name());
            let dir = place.subdirectory(&format!("{kind:?}").to_lowercase())?;
            stable.fleets.push(Fleet::start(kind, tools, &dir, flags.keys)?);
        }
        Ok(stable)
    }

    /// Returns the fleet of this kind, or `None` if the tools for starting it are missing.
    pub(crate) fn get(&mut self, kind: Kind) -> Option<&mut Fleet> {
        self.fleets.iter_mut().find(|fleet| fleet.kind == kind)
    }
}
