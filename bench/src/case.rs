//! Defines the benchmark cases. A case specifies a workload, the servers that run it (the
//! contenders), and the baseline that each contender is compared with.

use std::fmt;

use crate::flags::Flags;
use crate::fleet::ServerKind;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    Set,
    Get,
    /// GET with and without TLS.
    GetTls,
    /// GET with and without TLS, sent by redis-benchmark. TLS slows down that client more than it
    /// slows down the nodes.
    GetOpenssl,
    /// Sets a field in one of many small hashes.
    Hset,
    /// Sets a field in one hash with a million fields.
    HsetLarge,
    /// Changes a score in one of many small sorted sets.
    Zadd,
    /// Changes a score in one sorted set with a million members.
    ZaddLarge,
    /// Raises a score in one sorted set with as many members as there are keys.
    Zincrby,
    /// Adds an element at the head of a list with a million elements. The following variants also
    /// use large collections; see [`crate::large`].
    Lpush,
    Rpop,
    /// Reads a hundred elements from the middle of the large list.
    Lrange,
    Sadd,
    Spop,
    Xadd,
    Xreadgroup,
    /// LPUSH on many small lists. The following variants also use small collections.
    LpushSmall,
    RpopSmall,
    SaddSmall,
    SpopSmall,
    XaddSmall,
    XreadgroupSmall,
    /// Runs a rate limiter's script.
    Limit,
    /// Adds a job to a queue, and waits until a worker has completed it.
    Jobs,
    /// Workers complete a backlog of jobs. The pipeline depth is each worker's concurrency.
    Backlog,
    HttpPut,
    HttpGet,
}

impl Workload {
    pub(crate) fn writes(self) -> bool {
        !(self.compares_tls() || matches!(self, Self::Get | Self::Lrange | Self::HttpGet))
    }

    pub(crate) fn compares_tls(self) -> bool {
        matches!(self, Self::GetTls | Self::GetOpenssl)
    }

    /// Returns the small-collection counterpart of a write to a large collection.
    pub(crate) fn small(self) -> Option<Self> {
        Some(match self {
            Self::HsetLarge => Self::Hset,
            Self::ZaddLarge => Self::Zadd,
            Self::Lpush => Self::LpushSmall,
            Self::Rpop => Self::RpopSmall,
            Self::Sadd => Self::SaddSmall,
            Self::Spop => Self::SpopSmall,
            Self::Xadd => Self::XaddSmall,
            Self::Xreadgroup => Self::XreadgroupSmall,
            _ => return None,
        })
    }

    fn name(self) -> &'static str {
        match self {
            Self::Set => "SET",
            Self::Get => "GET",
            Self::GetTls => "TLS, GET",
            Self::GetOpenssl => "TLS of redis-benchmark, GET",
            Self::Hset => "HSET, small",
            Self::HsetLarge => "HSET, large",
            Self::Zadd => "ZADD, small",
            Self::ZaddLarge => "ZADD, large",
            Self::Zincrby => "ZINCRBY",
            Self::Lpush => "LPUSH, large",
            Self::Rpop => "RPOP, large",
            Self::Lrange => "LRANGE of 100, large",
            Self::Sadd => "SADD, large",
            Self::Spop => "SPOP, large",
            Self::Xadd => "XADD, large",
            Self::Xreadgroup => "XREADGROUP, large",
            Self::LpushSmall => "LPUSH, small",
            Self::RpopSmall => "RPOP, small",
            Self::SaddSmall => "SADD, small",
            Self::SpopSmall => "SPOP, small",
            Self::XaddSmall => "XADD, small",
            Self::XreadgroupSmall => "XREADGROUP, small",
            Self::Limit => "EVALSHA, limiter",
            Self::Jobs => "jobs of BullMQ",
            Self::Backlog => "jobs of BullMQ, backlog",
            Self::HttpPut => "HTTP put",
            Self::HttpGet => "HTTP get",
        }
    }
}

/// Which node of the cluster under test receives the requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TargetNode {
    Leader,
    Follower,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServerUnderTest {
    pub(crate) kind: ServerKind,
    pub(crate) ask: TargetNode,
}

impl ServerUnderTest {
    const fn new(kind: ServerKind, ask: TargetNode) -> Self {
        Self { kind, ask }
    }

    const fn leader(kind: ServerKind) -> Self {
        Self::new(kind, TargetNode::Leader)
    }
}

impl fmt::Display for ServerUnderTest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        match (self.kind.nodes(), self.ask) {
            (1, _) => Ok(()),
            _ if self.kind.dialect().is_none() => Ok(()),
            (_, TargetNode::Leader) => f.write_str(", leader"),
            (_, TargetNode::Follower) => f.write_str(", follower"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Case {
    pub(crate) work: Workload,
    pub(crate) connections: usize,
    pub(crate) pipeline: usize,
    pub(crate) contenders: Vec<ServerUnderTest>,
}

impl Case {
    /// True when `other` does the same as this case, but on small collections.
    pub(crate) fn is_large_form_of(&self, other: &Self) -> bool {
        self.work.small() == Some(other.work)
            && (self.connections, self.pipeline) == (other.connections, other.pipeline)
    }

    /// True if the case compares Quorate with replicated Valkey, which means that a Valkey primary
    /// with two replicas is among the measured servers.
    pub(crate) fn is_beside_peers(&self) -> bool {
        self.contenders.contains(&ServerUnderTest::leader(ServerKind::Valkey3))
    }

    /// The contender whose CPU time per operation counts as 1.0 for `contender`.
    pub(crate) fn baseline(&self, contender: ServerUnderTest) -> ServerUnderTest {
        ServerUnderTest::leader(match (self.work, contender.kind.nodes()) {
            _ if self.is_beside_peers() => ServerKind::Valkey3,
            (Workload::Get, _) => ServerKind::RedisNone,
            (Workload::GetTls | Workload::GetOpenssl, 1) => ServerKind::Quorate1,
            (Workload::GetTls | Workload::GetOpenssl, _) => ServerKind::Quorate3,
            (Workload::HttpPut | Workload::HttpGet, 1) => ServerKind::Etcd1,
            (Workload::HttpPut | Workload::HttpGet, _) => ServerKind::Etcd3,
            _ => ServerKind::RedisAlways,
        })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}x{}", self.work.name(), self.connections, self.pipeline)
    }
}

const SET: &[ServerUnderTest] = &[
    ServerUnderTest::leader(ServerKind::RedisNone),
    ServerUnderTest::leader(ServerKind::RedisAlways),
    ServerUnderTest::leader(ServerKind::Quorate1),
    ServerUnderTest::leader(ServerKind::Quorate3),
    ServerUnderTest::leader(ServerKind::Quorate3Secret),
    ServerUnderTest::new(ServerKind::Quorate3, TargetNode::Follower),
];

const GET: &[ServerUnderTest] = &[
    ServerUnderTest::leader(ServerKind::RedisNone),
    ServerUnderTest::leader(ServerKind::Quorate1),
    ServerUnderTest::leader(ServerKind::Quorate3),
    ServerUnderTest::leader(ServerKind::Quorate3Secret),
    ServerUnderTest::new(ServerKind::Quorate3, TargetNode::Follower),
    ServerUnderTest::leader(ServerKind::Quorate3Lease),
];

const TYPES: &[ServerUnderTest] = &[
    ServerUnderTest::leader(ServerKind::RedisAlways),
    ServerUnderTest::leader(ServerKind::Quorate1),
    ServerUnderTest::leader(ServerKind::Quorate3),
];

/// The alternatives that users would run, and Quorate in one zone and in three zones.
const PEERS: &[ServerUnderTest] = &[
    ServerUnderTest::leader(ServerKind::RedisAlways),
    ServerUnderTest::leader(ServerKind::Valkey1),
    ServerUnderTest::leader(ServerKind::Redis3),
    ServerUnderTest::leader(ServerKind::Valkey3),
    ServerUnderTest::leader(ServerKind::Quorate3),
    ServerUnderTest::leader(ServerKind::Quorate3Apart),
    ServerUnderTest::new(ServerKind::Quorate3Apart, TargetNode::Follower),
];

const TLS: &[ServerUnderTest] = &[
    ServerUnderTest::leader(ServerKind::Quorate1),
    ServerUnderTest::leader(ServerKind::Quorate1Tls),
    ServerUnderTest::leader(ServerKind::Quorate3),
    ServerUnderTest::leader(ServerKind::Quorate3Tls),
];

const HTTP: &[ServerUnderTest] = &[
    ServerUnderTest::leader(ServerKind::Etcd1),
    ServerUnderTest::leader(ServerKind::Quorate1),
    ServerUnderTest::leader(ServerKind::Etcd3),
    ServerUnderTest::leader(ServerKind::Quorate3),
];

/// Pairs of connection count and pipeline depth.
const RESP_CELLS: &[(usize, usize)] = &[(1, 1), (50, 1), (200, 1), (1, 16), (50, 16), (200, 16)];
const PEER_CELLS: &[(usize, usize)] = &[(1, 1), (50, 1), (50, 16)];
const HTTP_CELLS: &[(usize, usize)] = &[(1, 1), (50, 1), (200, 1)];

pub(crate) const TYPE_WORK: &[Workload] =
    &[Workload::Hset, Workload::Zadd, Workload::Zincrby, Workload::Limit];
/// The workloads whose collections take a long time to fill.
pub(crate) const MORE_WORK: &[Workload] = &[
    Workload::HsetLarge,
    Workload::ZaddLarge,
    Workload::Lpush,
    Workload::Rpop,
    Workload::Lrange,
    Workload::Sadd,
    Workload::Spop,
    Workload::Xadd,
    Workload::Xreadgroup,
    Workload::LpushSmall,
    Workload::RpopSmall,
    Workload::SaddSmall,
    Workload::SpopSmall,
    Workload::XaddSmall,
    Workload::XreadgroupSmall,
];
const TYPE_CELLS: &[(usize, usize)] = &[(50, 1), (50, 16)];

/// The pairs of connection count and pipeline depth for a quick run: the pairs that have
/// performance targets, and one pair for HTTP.
const QUICK_SET: &[(usize, usize)] = &[(50, 1), (200, 1), (50, 16)];
const QUICK_GET: &[(usize, usize)] = &[(50, 1), (50, 16)];
const QUICK_HTTP: &[(usize, usize)] = &[(50, 1)];

pub(crate) fn plan(flags: &Flags) -> Vec<Case> {
    let mut cases = Vec::new();
    let mut add = |work, contenders: &[ServerUnderTest], full, quick| {
        for &(connections, pipeline) in if flags.quick { quick } else { full } {
            let contenders = contenders.to_vec();
            cases.push(Case { work, connections, pipeline, contenders });
        }
    };
    if flags.set {
        add(Workload::Set, SET, RESP_CELLS, QUICK_SET);
    }
    if flags.get {
        add(Workload::Get, GET, RESP_CELLS, QUICK_GET);
    }
    if flags.types {
        for work in TYPE_WORK {
            add(*work, TYPES, TYPE_CELLS, TYPE_CELLS);
        }
        for work in MORE_WORK {
            add(*work, TYPES, TYPE_CELLS, if flags.cases.is_empty() { &[] } else { TYPE_CELLS });
        }
    }
    if flags.peers {
        let with_lease = [PEERS, &[ServerUnderTest::leader(ServerKind::Quorate3Lease)]].concat();
        let with_waitaof = [PEERS, &[ServerUnderTest::leader(ServerKind::Valkey3Waitaof)]].concat();
        add(Workload::Set, &with_waitaof, PEER_CELLS, PEER_CELLS);
        add(Workload::Get, &with_lease, PEER_CELLS, PEER_CELLS);
        add(Workload::Limit, &with_waitaof, PEER_CELLS, PEER_CELLS);
    }
    if flags.jobs {
        // A single job at a time shows the cost of the latency between zones.
        let mut near = PEERS.to_vec();
        near.retain(|it| it.kind != ServerKind::Quorate3Apart);
        add(Workload::Jobs, PEERS, &[(1, 1)], &[(1, 1)]);
        add(Workload::Jobs, &near, &[(20, 1)], &[(20, 1)]);
        add(Workload::Backlog, &near, &[(4, 16)], &[(4, 16)]);
    }
    if flags.tls {
        add(Workload::GetTls, TLS, TYPE_CELLS, TYPE_CELLS);
        add(Workload::GetOpenssl, TLS, TYPE_CELLS, TYPE_CELLS);
    }
    if flags.http || flags.etcd {
        let mut http = HTTP.to_vec();
        http.retain(|it| flags.etcd || !it.kind.is_etcd());
        add(Workload::HttpPut, &http, HTTP_CELLS, QUICK_HTTP);
        add(Workload::HttpGet, &http, HTTP_CELLS, QUICK_HTTP);
    }
    if !flags.cases.is_empty() {
        cases.retain(|case| flags.cases.iter().any(|part| case.to_string().contains(part)));
        let ours = ServerUnderTest::leader(ServerKind::Quorate3);
        for case in cases.iter_mut().filter(|case| !case.work.compares_tls()) {
            let baseline = case.baseline(ours);
            case.contenders.retain(|contender| [baseline, ours].contains(contender));
        }
    }
    if flags.before.is_some() {
        cases.iter_mut().for_each(|case| {
            case.contenders.push(ServerUnderTest::leader(ServerKind::Quorate3Before))
        });
    }
    cases
}
