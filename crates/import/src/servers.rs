//! Discovers the servers of a running source: a standalone server, or the primary and replicas of
//! each Redis Cluster shard.

use std::collections::BTreeMap;

use quorate::address::Address;
use quorate_client::halt::{Outcome, StepError};
use quorate_client::redis::connection::{Connection, Endpoint, Info, items, text};
use quorate_resp::Value;

/// How long a chain of replicas may be.
const CHAIN_MAX: usize = 8;
/// The channel to which every sentinel subscribes on the servers that it monitors.
const SENTINELS_CHANNEL: &str = "__sentinel__:hello";

pub(crate) struct SourceTopology {
    pub(crate) given: Endpoint,
    pub(crate) is_cluster: bool,
    /// Each shard's name and servers: first the primary, and then its replicas.
    pub(crate) shards: Vec<(String, Vec<Endpoint>)>,
}

impl SourceTopology {
    pub(crate) fn discover(given: &Endpoint) -> Outcome<Self> {
        let mut connection = given.connect()?;
        let server = connection.info("server")?;
        let mode = server.get("redis_mode").or(server.get("server_mode"));
        if mode == Some("sentinel") {
            return Err(StepError::Failed(format!(
                "{} is a sentinel; specify the primary or one of the replicas that it monitors",
                given.addr
            )));
        }
        let slots = match mode {
            Some("standalone") => Value::Nil,
            Some("cluster") => connection.demand(&["CLUSTER", "SLOTS"])?,
            _ => connection.call(&["CLUSTER", "SLOTS"])?,
        };
        let is_cluster = matches!(slots, Value::Array(_));
        let shards = match is_cluster {
            true => shards(given, &slots)?,
            false => vec![(String::new(), vec![given.clone()])],
        };
        Ok(Self { given: given.clone(), is_cluster, shards })
    }

    /// The first server of each shard.
    pub(crate) fn firsts(&self) -> impl Iterator<Item = &Endpoint> {
        self.shards.iter().filter_map(|(_, servers)| servers.first())
    }

    /// Describes the shard layout, which must be the same when an import resumes.
    pub(crate) fn layout(&self) -> String {
        let names: Vec<_> = self.shards.iter().map(|(name, _)| name.as_str()).collect();
        if self.is_cluster {
            format!(" with the shards {}", names.join(" "))
        } else {
            String::new()
        }
    }

    /// Fails if slots are migrating, or have moved since discovery. Their keys would be in two
    /// shards' snapshots, or in none.
    pub(crate) fn check_slots(&self) -> Outcome<()> {
        self.check_slots_at(&Vec::from_iter(self.firsts().cloned()))
    }

    /// Like `check_slots`, but queries the given current `primaries`.
    pub(crate) fn check_slots_at(&self, primaries: &[Endpoint]) -> Outcome<()> {
        for primary in primaries.iter().filter(|_| self.is_cluster) {
            let nodes = text(&primary.connect()?.call(&["CLUSTER", "NODES"])?).unwrap_or_default();
            if nodes.lines().any(|line| line.contains("myself") && line.contains(" [")) {
                let why =
                    "slots are being migrated; retry the import after the migration has finished";
                return Err(StepError::Failed(why.to_owned()).within(&primary.addr));
            }
        }
        if let Some(primary) = primaries.first().filter(|_| self.is_cluster)
            && Self::discover(primary)?.layout() != self.layout()
        {
            return Err(StepError::Spoiled("slots of the source have moved".to_owned()));
        }
        Ok(())
    }
}

/// The shards in a reply of CLUSTER SLOTS. Each is named after its slots, because its servers may
/// change their roles.
fn shards(given: &Endpoint, slots: &Value) -> Outcome<Vec<(String, Vec<Endpoint>)>> {
    let own_host = Address::parse(&given.addr).map_err(StepError::Failed)?.host;
    let addr = |node: &Value| {
        let host = text(items(node).first()?).filter(|host| !host.is_empty());
        let port = text(items(node).get(1)?)?.parse().ok()?;
        Some(Address { host: host.unwrap_or_else(|| own_host.clone()), port }.to_string())
    };
    let mut by_primary = BTreeMap::<String, (Vec<[i64; 2]>, Vec<String>)>::new();
    for range in items(slots) {
        let [Value::Int(first), Value::Int(last), nodes @ ..] = items(range) else { continue };
        let addrs: Vec<_> = nodes.iter().filter_map(addr).collect();
        let Some(primary) = addrs.first().cloned() else { continue };
        by_primary.entry(primary).or_insert_with(|| (Vec::new(), addrs)).0.push([*first, *last]);
    }
    let mut shards: Vec<_> = by_primary.into_values().collect();
    shards.iter_mut().for_each(|(ranges, _)| ranges.sort_unstable());
    shards.sort();
    if shards.is_empty() {
        return Err(StepError::Failed(format!(
            "{} belongs to a Redis Cluster that has no assigned slots",
            given.addr
        )));
    }
    let named = shards.into_iter().map(|(ranges, addrs)| {
        let name = match ranges.as_slice() {
            [[first, last]] => format!("{first}-{last}"),
            _ => format!("{:016x}", xxhash_rust::xxh3::xxh3_64(format!("{ranges:?}").as_bytes())),
        };
        (name, addrs.iter().map(|addr| given.at(addr)).collect())
    });
    Ok(named.collect())
}

/// Returns the address of the primary in a replica's INFO replication.
pub(crate) fn primary_in(info: &Info) -> Option<String> {
    let (host, port) = (info.get("master_host")?, info.get("master_port")?.parse().ok()?);
    Some(Address { host: host.to_owned(), port }.to_string())
}

/// Returns the replica addresses in INFO replication. Skips importers, which announce no port.
pub(crate) fn replicas_in(info: &Info) -> Vec<String> {
    let addr = |(name, facts): (&str, &str)| {
        name.strip_prefix("slave")?.parse::<u64>().ok()?;
        let fact = |name| facts.split(',').find_map(|fact| fact.strip_prefix(name));
        let (host, port) = (fact("ip=")?.to_owned(), fact("port=")?.parse().ok()?);
        (port != 0).then(|| Address { host, port }.to_string())
    };
    info.fields().filter_map(addr).collect()
}

/// Returns whether sentinels monitor a server, or `None` if the server does not tell.
pub(crate) fn has_sentinels(server: &mut Connection) -> Outcome<Option<bool>> {
    Ok(match items(&server.call(&["PUBSUB", "NUMSUB", SENTINELS_CHANNEL])?) {
        [_, Value::Int(subscribers)] => Some(*subscribers > 0),
        _ => None,
    })
}

/// Returns the primary of a shard and a connection to it. Tries each of the shard's `servers`.
pub(crate) fn primary_of_any(servers: &[Endpoint]) -> Outcome<(Endpoint, Connection)> {
    let mut found = Err(StepError::Elsewhere);
    for server in servers {
        found = found.or_else(|_| primary_of(server));
    }
    found
}

/// Follows the replication chain from `server` to its primary, and connects to the primary.
fn primary_of(server: &Endpoint) -> Outcome<(Endpoint, Connection)> {
    let mut server = server.clone();
    for _ in 0..CHAIN_MAX {
        let mut connection = server.connect()?;
        let Some(primary) = primary_in(&connection.info("replication")?) else {
            return Ok((server, connection));
        };
        server = server.at(&primary);
    }
    Err(StepError::Failed(format!(
        "can't find the primary of {}: the chain of replicas is too long or circular",
        server.addr
    )))
}
