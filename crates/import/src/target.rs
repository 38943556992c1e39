//! Connects to any available node of the destination cluster, and reads and updates the import
//! progress that the cluster stores.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate::address::Address;
use quorate_api::limits::DATABASES;
use quorate_api::prefix::Prefix;
use quorate_client::halt::{Outcome, StepError};
use quorate_client::redis::Cluster;
use quorate_client::redis::connection::{
    Connection, Endpoint, Info, encoded, items, put_command, text,
};
use quorate_resp::Value;

use super::board::OutageRetry;
use super::dumps;
use super::mapping::Mapping;
use super::record::ProgressRecord;
use super::routes::{Route, Routes};

/// The COUNT for a SCAN of the cluster. A page of maximum-length keys still fits in one command.
const PAGE_KEYS: &str = "500";

/// The state of the unfinished import that the cluster stores.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredStatus {
    /// The import's last step, or 0 if there is no import.
    pub(crate) step: u64,
    /// The progress record, or `None` if there is no import or another program wrote the record.
    pub(crate) record: Option<ProgressRecord>,
    pub(crate) holds_expiry: bool,
}

/// A client of the destination cluster, whose retries outlast a leader election.
pub(crate) struct TargetClient(Cluster, Arc<Routes>);

fn greet(connection: &mut Connection) -> Outcome<Vec<String>> {
    // The node's default consistency level may allow stale reads.
    if let Value::Error(why) = connection.call(&["CLIENT", "CONSISTENCY", "LINEARIZABLE"])? {
        return Err(StepError::Failed(format!(
            "{} rejected CLIENT CONSISTENCY, so it may not be a Quorate node: {why}",
            connection.addr
        )));
    }
    let others = others(&connection.call(&["ROLE"])?);
    if !others.is_empty() {
        return Ok(others);
    }
    if connection.info("cluster")?.number("cluster_enabled") != Some(1) {
        // With --always-primary, ROLE names no other node.
        return Ok(other_members(&connection.info("raft")?));
    }
    // With --cluster-direct-routing, each node is a master without replicas.
    let slots = connection.call(&["CLUSTER", "SLOTS"])?;
    let nodes = items(&slots).iter().flat_map(|range| items(range).iter().skip(2));
    Ok(nodes.filter_map(|node| addr(items(node))).collect())
}

pub(crate) fn routes(connection: &mut Connection) -> Outcome<Routes> {
    let info = connection.info("cluster")?;
    let Some(slots) = info.get("shard_slots") else { return Ok(Routes::default()) };
    let routes = Routes::of_info(slots, info.get("shard_namespaces").unwrap_or_default());
    routes.ok_or_else(|| connection.broken("the node does not know the shard layout yet"))
}

impl TargetClient {
    /// Connects to the first of `addrs` that answers.
    pub(crate) fn open(way_in: &Endpoint, addrs: &[String]) -> Outcome<Self> {
        let mut cluster = Cluster::greeted(way_in.clone(), addrs.to_vec(), greet);
        if let Err(why) = cluster.on_any(|_| true, |_| Ok(())) {
            return Err(StepError::Failed(format!(
                "{why}; specify the nodes of the destination cluster with --addr"
            )));
        }
        Ok(Self(cluster, Arc::default()))
    }

    /// Learns the routes to the shards, if there are any.
    pub(crate) fn find_routes(&mut self) -> Outcome<()> {
        // Order matters: a node that is loading or has no cluster can't report the shard layout.
        let found = self.retry(|it| it.call(&["IMPORT", "STATUS"]).and_then(|_| routes(it)))?;
        self.1 = Arc::new(found);
        Ok(())
    }

    /// True if the cluster's routes differ from `known`, as after a split. Does not retry.
    pub(crate) fn has_other_routes(&mut self, known: &Routes) -> bool {
        self.connection().and_then(routes).is_ok_and(|found| found != *known)
    }

    /// Returns a client for the same nodes that has its own connection.
    pub(crate) fn another(&self) -> Self {
        Self(self.0.another(), self.routes())
    }

    pub(crate) fn routes(&self) -> Arc<Routes> {
        Arc::clone(&self.1)
    }

    pub(crate) fn connection(&mut self) -> Outcome<&mut Connection> {
        self.0.connection()
    }

    /// Closes the connection. The next one goes to another node.
    pub(crate) fn leave(&mut self) {
        self.0.leave();
    }

    /// Runs `work`, and retries it on other nodes while it fails with a transient error.
    pub(crate) fn retry<T>(
        &mut self,
        mut work: impl FnMut(&mut Connection) -> Outcome<T>,
    ) -> Outcome<T> {
        OutageRetry::run(|| self.connection().and_then(&mut work).inspect_err(|_| self.leave()))
    }

    /// Sends `count` encoded read `commands`, and returns their replies.
    pub(crate) fn read(&mut self, commands: &[u8], count: usize) -> Outcome<Vec<Value>> {
        self.retry(|connection| {
            connection.send(commands)?;
            (0..count).map(|_| connection.answer()).collect()
        })
    }

    pub(crate) fn info(&mut self, section: &str) -> Outcome<Info> {
        self.retry(|connection| connection.info(section))
    }

    /// Returns the cache list, or `None` if the node refuses to report it.
    pub(crate) fn caches(&mut self) -> Outcome<Option<Vec<Prefix>>> {
        let prefix = |pair: &Value| match items(pair) {
            [Value::Int(db), Value::Bulk(bytes)] => {
                Prefix::new(u8::try_from(*db).ok()?, bytes.to_vec()).ok()
            }
            _ => None,
        };
        Ok(match self.retry(|it| it.call(&["IMPORT", "CACHES"]))? {
            Value::Array(pairs) => pairs.iter().map(prefix).collect(),
            _ => None,
        })
    }

    /// Counts the keys in the destination of `mapping`, for each database that has any. Excludes
    /// the keys in the destination of `except`.
    pub(crate) fn sizes(
        &mut self,
        mapping: &Mapping,
        except: Option<&Mapping>,
    ) -> Outcome<BTreeMap<u64, u64>> {
        let mut sizes = BTreeMap::new();
        for db in (0..DATABASES.into()).filter(|db| mapping.source_database(*db).is_some()) {
            let mut commands = encoded(&["SELECT", &db.to_string()]);
            put_command(&mut commands, &["DBSIZE"]);
            let mut size = match self.read(&commands, 2)?.pop() {
                Some(Value::Int(keys)) => keys.unsigned_abs(),
                other => {
                    return Err(StepError::Failed(format!(
                        "unexpected reply to DBSIZE: {other:?}"
                    )));
                }
            };
            let except = except.filter(|it| it.source_database(db).is_some());
            if size == 0 || except.is_some_and(Mapping::has_whole_databases) {
                continue;
            } else if except.is_some() || !mapping.has_whole_databases() {
                size = 0;
                self.each_page(db, mapping, |_, keys| {
                    let counts =
                        |key: &&Vec<u8>| except.is_none_or(|it| it.source_name(key).is_none());
                    size += keys.iter().filter(counts).count() as u64;
                    Ok(true)
                })?;
            }
            sizes.extend((size > 0).then_some((db, size)));
        }
        Ok(sizes)
    }

    /// Passes pages of the keys of `db` in the destination of `mapping` to `take`, until it returns
    /// false.
    pub(crate) fn each_page(
        &mut self,
        db: u64,
        mapping: &Mapping,
        take: impl FnMut(&mut Self, Vec<Vec<u8>>) -> Outcome<bool>,
    ) -> Outcome<()> {
        self.each_filtered_page(db, mapping, &[], take)
    }

    /// As [`TargetClient::each_page`], with `filter` as additional options of SCAN.
    pub(crate) fn each_filtered_page(
        &mut self,
        db: u64,
        mapping: &Mapping,
        filter: &[&str],
        mut take: impl FnMut(&mut Self, Vec<Vec<u8>>) -> Outcome<bool>,
    ) -> Outcome<()> {
        let (number, pattern, mut cursor) = (db.to_string(), mapping.prefix_pattern() + "*", 0);
        // Omit MATCH if possible, because no pattern matches the empty key.
        let matched: &[&str] = if mapping.prefix.is_empty() { &[] } else { &["MATCH", &pattern] };
        let options = [matched, filter, &["COUNT", PAGE_KEYS]].concat();
        loop {
            let (next, mut keys) = self.retry(|connection| {
                connection.demand(&["SELECT", &number])?;
                dumps::page(connection, cursor, &options)
            })?;
            keys.retain(|key| mapping.source_name(key).is_some());
            cursor = next;
            if !(keys.is_empty() || take(self, keys)?) || cursor == 0 {
                return Ok(());
            }
        }
    }

    /// Returns the import status that the root group stores.
    pub(crate) fn status(&mut self) -> Outcome<StoredStatus> {
        self.status_at(&Route::default())
    }

    pub(crate) fn status_at(&mut self, route: &Route) -> Outcome<StoredStatus> {
        self.retry(|connection| status(connection, route))
    }

    /// Runs `commands` on `route` as the import step `step`, which must directly follow `previous`.
    pub(crate) fn step(
        &mut self,
        route: &Route,
        [previous, step]: [u64; 2],
        record: &ProgressRecord,
        holds_expiry: bool,
        commands: &[&[&[u8]]],
    ) -> Outcome<()> {
        let ends = commands.contains(&END);
        let mut block = head([previous, step], record, holds_expiry);
        commands.iter().for_each(|words| put_command(&mut block, words));
        self.retry(|connection| {
            let Some(replies) = execute(connection, route, &block, commands.len())? else {
                // An earlier attempt may have taken effect.
                let is_done = status(connection, route)?.step == if ends { 0 } else { step };
                return if is_done { Ok(()) } else { Err(displaced()) };
            };
            replies.iter().try_for_each(|reply| accepted(connection, reply))
        })
    }
}

/// Runs the transaction `block` on `route`. It consists of a [`head`] and `count` commands. Returns
/// the replies to `IMPORT STEP` and to those commands, or `None` if the transaction has not run.
pub(crate) fn execute(
    connection: &mut Connection,
    route: &Route,
    block: &[u8],
    count: usize,
) -> Outcome<Option<Vec<Value>>> {
    let mut block = block.to_vec();
    route.put_exec(&mut block);
    connection.send(&block)?;
    let mut reply = Value::Nil;
    for _ in 0..count + route.added_commands() + 3 {
        reply = connection.answer()?;
        accepted(connection, &reply)?;
    }
    Ok(if let Value::Array(replies) = reply { Some(replies) } else { None })
}

fn accepted(connection: &Connection, reply: &Value) -> Outcome<()> {
    let Value::Error(why) = reply else { return Ok(()) };
    Err(refusal(why.clone()).within(&connection.addr))
}

/// Converts an error reply of the cluster to a failure, and adds advice if memory is exhausted.
pub(crate) fn refusal(mut why: String) -> StepError {
    if why.contains("OOM") {
        why.truncate(why.trim_end_matches('.').len());
        why += ". Raise the limit that was reached: `quorate config set max-memory SIZE` for the \
                nodes, or `quorate quota set` for a namespace";
    }
    StepError::Failed(why)
}

/// Precedes the error message of an import that failed because of a split.
pub(crate) const SPLIT_MEANWHILE: &str = "the cluster has split a shard during the import:";

/// Ends the import in the cluster.
pub(crate) const END: &[&[u8]] = &[b"IMPORT", b"END"];

pub(crate) fn displaced() -> StepError {
    StepError::Failed(
        "another import is writing to this cluster, or IMPORT END has ended this import".into(),
    )
}

/// Encodes the MULTI and `IMPORT STEP` that begin the transaction for `step`. The transaction runs
/// only directly after the step `previous`.
pub(crate) fn head(
    [previous, step]: [u64; 2],
    record: &ProgressRecord,
    holds_expiry: bool,
) -> Vec<u8> {
    let words = ["IMPORT", "STEP", &previous.to_string(), &step.to_string(), &record.encode()];
    let words: Vec<_> = words.into_iter().chain(holds_expiry.then_some("HOLD")).collect();
    let mut head = encoded(&["MULTI"]);
    put_command(&mut head, &words);
    head
}

pub(crate) fn status(connection: &mut Connection, route: &Route) -> Outcome<StoredStatus> {
    let reply = if route.shard == 0 {
        connection.call(&["IMPORT", "STATUS"])?
    } else {
        let block = [encoded(&["MULTI"]), encoded(&["IMPORT", "STATUS"])].concat();
        let reply = execute(connection, route, &block, 0)?.and_then(|it| it.into_iter().next());
        reply.ok_or_else(|| {
            connection.broken("the transaction that reads the import status was aborted")
        })?
    };
    let why = match (&reply, items(&reply)) {
        (Value::Nil, _) => return Ok(StoredStatus::default()),
        (_, [Value::Int(step), Value::Bulk(record), Value::Int(holds)]) => {
            let (step, record) = (step.unsigned_abs(), ProgressRecord::decode(record));
            return Ok(StoredStatus { step, record, holds_expiry: *holds == 1 });
        }
        (Value::Error(why), _) if why.contains("unknown command") => {
            "the node's version does not support imports; upgrade the cluster first".to_owned()
        }
        (Value::Error(why), _) => why.clone(),
        (other, _) => format!("unexpected reply to IMPORT STATUS: {other:?}"),
    };
    Err(StepError::Failed(why).within(&connection.addr))
}

/// Formats the host and port at the start of `words` as an address.
fn addr(words: &[Value]) -> Option<String> {
    let (host, port) = (text(words.first()?)?, text(words.get(1)?)?.parse().ok()?);
    (port != 0).then(|| Address { host, port }.to_string())
}

/// The other members that a reply of ROLE names: the followers, or the leader.
fn others(role: &Value) -> Vec<String> {
    match items(role) {
        [_, _, Value::Array(followers)] => followers.iter().map(items).filter_map(addr).collect(),
        [_, leader @ ..] => addr(leader).into_iter().collect(),
        [] => Vec::new(),
    }
}

/// The addresses of the other members in a reply of `INFO raft`.
fn other_members(info: &Info) -> Vec<String> {
    info.fields()
        .filter(|(name, _)| name.starts_with("member"))
        .filter_map(|(_, member)| member.split(',').find_map(|it| it.strip_prefix("addr=")))
        .filter(|addr| !addr.is_empty() && info.get("addr") != Some(*addr))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_raft_names_the_other_members_that_serve_clients() {
        let text = "addr:a:1\r\nmember0:id=a,addr=a:1,voter=1\r\n\
                    member1:id=b,addr=[::1]:2,voter=1\r\nmember2:id=c,addr=,voter=1\r\n";
        assert_eq!(other_members(&Info(text.to_owned())), ["[::1]:2"]);
    }
}
