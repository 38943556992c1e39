//! Discovers the servers of a running source: a standalone server, or the primary and replicas of
//! each Redis Cluster shard.

use std::collections::BTreeMap;

use quorate::address::Address;
use quorate_api::command;
use quorate_client::halt::{Halt, Outcome};
use quorate_client::redis::connection::{Connection, Endpoint, items, text};
use quorate_resp::Value;

use super::omitted;
use super::options::Options;

/// How long a chain of replicas may be.
const CHAIN_MAX: usize = 8;

pub(crate) struct Servers {
    given: Endpoint,
    pub(crate) is_cluster: bool,
    /// By the shards' names: the primary, and then its replicas.
    pub(crate) shards: Vec<(String, Vec<Endpoint>)>,
}

impl Servers {
    pub(crate) fn discover(given: &Endpoint) -> Outcome<Self> {
        let mut connection = given.connect()?;
        let server = connection.info("server")?;
        let mode = server.get("redis_mode").or(server.get("server_mode"));
        if mode == Some("sentinel") {
            return Err(Halt::Failed(format!(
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

    /// Names the shards, which an import that goes on must find again.
    pub(crate) fn layout(&self) -> String {
        let names: Vec<_> = self.shards.iter().map(|(name, _)| name.as_str()).collect();
        if self.is_cluster {
            format!(" with the shards {}", names.join(" "))
        } else {
            String::new()
        }
    }

    /// Fails if slots are on the move, or have moved since they were discovered. Their keys would
    /// be in two shards' snapshots, or in none.
    pub(crate) fn check_slots(&self) -> Outcome<()> {
        self.check_slots_at(&Vec::from_iter(self.firsts().cloned()))
    }

    /// The same, at the servers that are the primaries now.
    pub(crate) fn check_slots_at(&self, primaries: &[Endpoint]) -> Outcome<()> {
        for primary in primaries.iter().filter(|_| self.is_cluster) {
            let nodes = text(&primary.connect()?.call(&["CLUSTER", "NODES"])?).unwrap_or_default();
            if nodes.lines().any(|line| line.contains("myself") && line.contains(" [")) {
                let why =
                    "slots are being migrated; retry the import after the migration has finished";
                return Err(Halt::Failed(why.to_owned()).within(&primary.addr));
            }
        }
        if let Some(primary) = primaries.first().filter(|_| self.is_cluster)
            && Self::discover(primary)?.layout() != self.layout()
        {
            return Err(Halt::Spoiled("slots of the source have moved".to_owned()));
        }
        Ok(())
    }

    /// What the source has or does that is not copied.
    pub(crate) fn notes(&self, options: &Options) -> Outcome<Vec<String>> {
        let mut connection = self.given.connect()?;
        let mut notes = omitted::notes(&mut connection, options)?;
        let missing = missing_commands(&mut connection)?;
        if !missing.is_empty() {
            let names = missing.join(", ");
            notes.push(format!(
                "the source's clients have used commands that Quorate does not support: {names}"
            ));
        }
        Ok(notes)
    }
}

/// The commands on data that the server has executed and that Quorate does not have.
fn missing_commands(connection: &mut Connection) -> Outcome<Vec<String>> {
    let (stats, mut missing) = (connection.info("commandstats")?, Vec::new());
    for name in stats.fields().filter_map(|(name, _)| name.strip_prefix("cmdstat_")) {
        if name.contains('|') || command::lookup(name.as_bytes()).is_some() {
            continue;
        }
        let row = connection.call(&["COMMAND", "INFO", name])?;
        let flags = items(&row).first().and_then(|row| items(row).get(2)).map_or(&[][..], items);
        if flags.iter().filter_map(text).any(|flag| flag == "write" || flag == "readonly") {
            missing.push(name.escape_debug().to_string().to_uppercase());
        }
    }
    missing.sort();
    Ok(missing)
}

/// The shards in a reply of CLUSTER SLOTS. Each is named after its slots, because its servers may
/// change their roles.
fn shards(given: &Endpoint, slots: &Value) -> Outcome<Vec<(String, Vec<Endpoint>)>> {
    let own_host = Address::parse(&given.addr).map_err(Halt::Failed)?.host;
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
        return Err(Halt::Failed(format!(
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

/// The server that takes the writes which `server` has, and a connection to it.
pub(crate) fn primary_of(server: &Endpoint) -> Outcome<(Endpoint, Connection)> {
    let mut server = server.clone();
    for _ in 0..CHAIN_MAX {
        let mut connection = server.connect()?;
        let info = connection.info("replication")?;
        let port = info.get("master_port").and_then(|port| port.parse().ok());
        let Some((host, port)) = info.get("master_host").zip(port) else {
            return Ok((server, connection));
        };
        server = server.at(&Address { host: host.to_owned(), port }.to_string());
    }
    Err(Halt::Failed(format!(
        "can't find the primary of {}: the chain of replicas is too long or circular",
        server.addr
    )))
}
