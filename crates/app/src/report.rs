//! What a node reports about itself and its cluster: `INFO raft`, read over the Redis protocol.

use std::time::Duration;

use quorate_env::Env;
use quorate_resp::{Client, Value};

use crate::advice;
use crate::http::Server;
use crate::login::Login;

/// A node that needs longer than this to connect or to answer counts as unreachable.
pub(crate) const PATIENCE: Duration = Duration::from_secs(3);

/// The time by which keys expire may differ this much from the wall clock before it is reported.
const STAMPS_APART_MS: u64 = 5_000;

/// A member, as the node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Member {
    /// Its number.
    pub(crate) node: u64,
    /// Its name.
    pub(crate) id: String,
    /// Its address for clients.
    pub(crate) addr: String,
    /// True for a voter, false for a learner.
    pub(crate) voter: bool,
    /// True for the leader.
    pub(crate) leader: bool,
    /// The last entry that it certainly has; 0: not known.
    pub(crate) matched: u64,
    /// How many entries it lacks.
    pub(crate) lag: u64,
    /// It was heard of recently.
    pub(crate) alive: bool,
    /// How long it has been unreachable, in milliseconds.
    pub(crate) silent_ms: u64,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// The node's name.
    pub(crate) id: String,
    /// Its number; 0 while it is in no cluster.
    pub(crate) node: u64,
    /// The cluster; empty while it is in none.
    pub(crate) cluster: String,
    /// `leader`, `follower`, ...
    pub(crate) role: String,
    /// Raft's term.
    pub(crate) term: u64,
    /// The leader's number; 0 if none is known.
    pub(crate) leader: u64,
    /// The leader's address for clients; empty if none is known.
    pub(crate) leader_addr: String,
    /// Why it refuses writes; empty if it does not.
    pub(crate) read_only: String,
    /// What it waits for while it is in no cluster.
    pub(crate) waits_for: String,
    /// Why it has stopped; empty if it has not.
    pub(crate) stopped: String,
    /// Why its disk makes it a bad leader; empty if it does not.
    pub(crate) disk_slow: String,
    /// Why it can't serve clients; empty if it can.
    pub(crate) trouble: String,
    /// Its peers that are in other clusters; empty if there are none.
    pub(crate) other_clusters: String,
    /// No key expires, because an import has not ended.
    pub(crate) holds_expiry: bool,
    /// On a leader: how much its wall clock is ahead of the time by which keys expire.
    pub(crate) clock_ahead_ms: i64,
    /// The last entry that it knows to be committed.
    pub(crate) commit: u64,
    /// The last entry that it has applied.
    pub(crate) applied: u64,
    /// The last entry of its log.
    pub(crate) log_last: u64,
    /// Bytes of its log on the disk.
    pub(crate) log_bytes: u64,
    /// Bytes of its newest snapshot.
    pub(crate) snapshot_bytes: u64,
    /// 99 of 100 of its latest fsyncs took at most this many microseconds.
    pub(crate) fsync_p99_us: u64,
    /// The cluster's format.
    pub(crate) format: u64,
    /// The highest format that it knows.
    pub(crate) format_highest: u64,
    /// Its version.
    pub(crate) version: String,
    /// Its wall clock, Unix microseconds.
    pub(crate) wall_us: u64,
    /// How many Redis clients are connected, and how many are allowed.
    pub(crate) clients: (u64, u64),
    /// Write commands that it has applied and reads that it has served, since its start.
    pub(crate) commands: (u64, u64),
    /// Bytes of memory that its data take, and how many are allowed.
    pub(crate) memory: (u64, u64),
    /// The files of its certificates, and when each expires: Unix seconds.
    pub(crate) certificates: Vec<(String, i64)>,
    /// All members.
    pub(crate) members: Vec<Member>,
}

impl Report {
    /// Parses the text of `INFO raft server clients memory`; `None` when it is something else.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut report = Self::default();
        for line in text.lines() {
            let Some((name, value)) = line.split_once(':') else { continue };
            match name {
                "node_id" => value.clone_into(&mut report.id),
                "node" => report.node = value.parse().ok()?,
                "cluster_id" => value.clone_into(&mut report.cluster),
                "raft_role" => value.clone_into(&mut report.role),
                "term" => report.term = value.parse().ok()?,
                "leader" => report.leader = value.parse().ok()?,
                "leader_addr" => value.clone_into(&mut report.leader_addr),
                "read_only" => value.clone_into(&mut report.read_only),
                "waits_for" => value.clone_into(&mut report.waits_for),
                "stopped" => value.clone_into(&mut report.stopped),
                "disk_slow" => value.clone_into(&mut report.disk_slow),
                "trouble" => value.clone_into(&mut report.trouble),
                "other_clusters" => value.clone_into(&mut report.other_clusters),
                "expiry_held" => report.holds_expiry = value == "1",
                "clock_ahead_ms" => report.clock_ahead_ms = value.parse().ok()?,
                "commit_index" => report.commit = value.parse().ok()?,
                "applied_index" => report.applied = value.parse().ok()?,
                "log_last_index" => report.log_last = value.parse().ok()?,
                "log_bytes" => report.log_bytes = value.parse().ok()?,
                "snapshot_bytes" => report.snapshot_bytes = value.parse().ok()?,
                "fsync_p99_us" => report.fsync_p99_us = value.parse().ok()?,
                "cluster_format" => report.format = value.parse().ok()?,
                "cluster_format_highest" => report.format_highest = value.parse().ok()?,
                "quorate_version" => value.clone_into(&mut report.version),
                "server_time_usec" => report.wall_us = value.parse().ok()?,
                "connected_clients" => report.clients.0 = value.parse().ok()?,
                "maxclients" => report.clients.1 = value.parse().ok()?,
                "writes" => report.commands.0 = value.parse().ok()?,
                "reads" => report.commands.1 = value.parse().ok()?,
                "used_memory" => report.memory.0 = value.parse().ok()?,
                "maxmemory" => report.memory.1 = value.parse().ok()?,
                _ if name.trim_end_matches(|c: char| c.is_ascii_digit()) == "certificate" => {
                    let (expires, file) = value.strip_prefix("expires=")?.split_once(",file=")?;
                    report.certificates.push((file.to_owned(), expires.parse().ok()?));
                }
                _ => {
                    let number = name.strip_prefix("member").and_then(|n| n.parse::<u64>().ok());
                    if number.is_some() {
                        report.members.push(Member::parse(value)?);
                    }
                }
            }
        }
        (!report.role.is_empty()).then_some(report)
    }

    /// The leader among the members.
    pub(crate) fn leading(&self) -> Option<&Member> {
        self.members.iter().find(|member| self.leader != 0 && member.node == self.leader)
    }

    /// The peers that are in other clusters, if there are any; and what to do.
    pub(crate) fn split(&self) -> Option<(String, &'static str)> {
        let Self { id, cluster, other_clusters, .. } = self;
        let advice = "Clusters share no data and no locks. Keep the nodes of one. Stop all others, \
            empty their data directories and start them again: they join it. If the address is \
            wrong, correct --peers or --join";
        (!other_clusters.is_empty())
            .then(|| (format!("{id} is in cluster {cluster}, but {other_clusters}"), advice))
    }

    /// The leader's wall clock and the time by which keys expire, if they differ; and what to do.
    pub(crate) fn stamps_apart(&self) -> Option<(String, String)> {
        let ahead_ms = self.clock_ahead_ms;
        if !self.is_leaders() || ahead_ms.unsigned_abs() <= STAMPS_APART_MS {
            return None;
        }
        let minutes = ahead_ms.unsigned_abs().div_ceil(60_000);
        let apart =
            if minutes < 120 { format!("{minutes} min") } else { format!("{} h", minutes / 60) };
        let id = &self.id;
        if ahead_ms < 0 {
            let found =
                format!("keys expire by a time that is {apart} ahead of the wall clock of {id}");
            let advice = "A clock was ahead once. The difference gets smaller by itself, by 6 min \
                an hour; keys with an absolute time (EXAT) go early by as much";
            return Some((found, advice.to_owned()));
        }
        let voters = self.members.iter().filter(|member| member.voter).count();
        let at_once =
            if voters > 1 { "quorate member transfer".to_owned() } else { format!("restart {id}") };
        let found = format!("keys expire by a time that is {apart} behind the wall clock of {id}");
        let advice = format!(
            "The clock was set, or the machine was paused with its clocks. Expiry catches up by \
             itself, slowly at first, in case that the clock is wrong. If it is right, have it \
             catch up now: {at_once}"
        );
        Some((found, advice))
    }

    /// True when this is the leader's own report: only the leader knows how far the others are.
    pub(crate) fn is_leaders(&self) -> bool {
        self.role == "leader"
    }
}

impl Member {
    /// Reads `node=1,id=n1,addr=...`.
    fn parse(text: &str) -> Option<Self> {
        let mut member = Self::default();
        for field in text.split(',') {
            let (name, value) = field.split_once('=')?;
            match name {
                "node" => member.node = value.parse().ok()?,
                "id" => value.clone_into(&mut member.id),
                "addr" => value.clone_into(&mut member.addr),
                "voter" => member.voter = value == "1",
                "leader" => member.leader = value == "1",
                "matched" => member.matched = value.parse().ok()?,
                "lag" => member.lag = value.parse().ok()?,
                "alive" => member.alive = value == "1",
                "silent_ms" => member.silent_ms = value.parse().ok()?,
                _ => {}
            }
        }
        Some(member)
    }
}

/// The report of the first of `addrs` that knows a leader and serves, or else of the first that
/// answers; and that address.
///
/// # Errors
/// None can be reached; the text gives the reasons.
pub(crate) async fn of_first<'a>(
    env: &Env,
    addrs: &'a [String],
    login: Option<&Login>,
) -> Result<(&'a str, Report), String> {
    let (mut first, mut failures) = (None, Vec::new());
    for addr in addrs {
        match ask(env, addr, login, PATIENCE).await {
            Ok(report) if report.leader != 0 && report.trouble.is_empty() => {
                return Ok((addr, report));
            }
            Ok(report) => first = first.or(Some((addr.as_str(), report))),
            Err(text) => failures.push(text),
        }
    }
    first.ok_or_else(|| failures.join("; "))
}

/// Asks the node at `addr`.
///
/// # Errors
/// It can't be reached; the text gives the reason.
pub(crate) async fn ask(
    env: &Env,
    addr: &str,
    login: Option<&Login>,
    patience: Duration,
) -> Result<Report, String> {
    match tokio::time::timeout(patience, exchange(env, addr, login)).await {
        Ok(Ok(report)) => Ok(report),
        Ok(Err(text)) => Err(format!("{addr}: {text}")),
        Err(_) => Err(format!("{addr}: no answer within {} ms", patience.as_millis())),
    }
}

/// Why there is no report.
enum Unanswered {
    /// The port may be one for HTTP clients only.
    NoRedis(String),
    Other(String),
}

async fn exchange(env: &Env, addr: &str, login: Option<&Login>) -> Result<Report, String> {
    let text = match over_redis(env, addr, login).await {
        Ok(report) => return Ok(report),
        Err(Unanswered::Other(text)) => return Err(text),
        Err(Unanswered::NoRedis(text)) => text,
    };
    // The other commands need the port for HTTP clients, so that one must do for all of them.
    let server = Server { addr: addr.to_owned(), login: login.cloned() };
    let Ok(answer) = server.exchange(env, "GET /v1/node", &serde_json::Value::Null).await else {
        return Err(text);
    };
    let node = answer.success()?;
    let addr = node.get("addr").and_then(serde_json::Value::as_str).ok_or(text)?;
    over_redis(env, addr, login).await.map_err(
        |(Unanswered::NoRedis(text) | Unanswered::Other(text))| {
            format!("its address for Redis clients, {addr}: {text}")
        },
    )
}

async fn over_redis(env: &Env, addr: &str, login: Option<&Login>) -> Result<Report, Unanswered> {
    let stream = env.net.connect(addr).await;
    let stream = stream.map_err(|error| Unanswered::Other(advice::unreachable(&error)))?;
    let mut client = Client::new(stream);
    if let Some(login) = login {
        let reply = client.call(["HELLO", "3", "AUTH", &login.user, &login.password]).await;
        if let Value::Error(text) = reply.map_err(|error| Unanswered::NoRedis(error.to_string()))? {
            return Err(Unanswered::Other(advised(&text)));
        }
    }
    let reply = client.call(["INFO", "raft", "server", "clients", "memory"]).await;
    let stranger = || Unanswered::Other("this is no Quorate node".to_owned());
    match reply.map_err(|error| Unanswered::NoRedis(error.to_string()))? {
        Value::Bulk(bytes) | Value::Verbatim(_, bytes) => {
            Report::parse(&String::from_utf8_lossy(&bytes)).ok_or_else(stranger)
        }
        Value::Error(text) => Err(Unanswered::Other(advised(&text))),
        _ => Err(stranger()),
    }
}

fn advised(text: &str) -> String {
    let advice = if text.starts_with("NOAUTH") {
        "; give the file with its password as --password-file"
    } else {
        ""
    };
    format!("{text}{advice}")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The report of a leader in a cluster of three.
    pub(crate) const TEXT: &str = "# Raft\r\n\
        node_id:n1\r\n\
        node:1\r\n\
        addr:127.0.0.1:7400\r\n\
        cluster_id:ab\r\n\
        group:1\r\n\
        raft_role:leader\r\n\
        term:4\r\n\
        leader:1\r\n\
        leader_addr:127.0.0.1:7400\r\n\
        read_only:\r\n\
        stopped:\r\n\
        num_members:3\r\n\
        member0:node=1,id=n1,addr=127.0.0.1:7400,voter=1,leader=1,matched=90,lag=0,alive=1\r\n\
        member1:node=2,id=n2,addr=127.0.0.1:7401,voter=1,leader=0,matched=88,lag=2,alive=1\r\n\
        member2:node=3,id=n3,addr=127.0.0.1:7402,voter=0,leader=0,matched=0,lag=0,alive=0,new=1\r\n\
        ";

    #[test]
    fn a_report_is_read() {
        let report = Report::parse(TEXT).unwrap();
        assert_eq!((report.id.as_str(), report.node, report.term), ("n1", 1, 4));
        assert!(report.is_leaders());
        assert_eq!(report.leading().unwrap().addr, "127.0.0.1:7400");
        let lagging = Member {
            node: 2,
            id: "n2".to_owned(),
            addr: "127.0.0.1:7401".to_owned(),
            voter: true,
            leader: false,
            matched: 88,
            lag: 2,
            alive: true,
            silent_ms: 0,
        };
        assert_eq!(report.members[1], lagging);
        assert!(!report.members[2].voter && !report.members[2].alive);
    }

    #[test]
    fn other_servers_are_recognized() {
        assert_eq!(Report::parse(""), None);
        assert_eq!(Report::parse("# Server\r\nredis_version:7.2.4\r\n"), None);
        assert_eq!(Report::parse("raft_role:leader\r\nterm:x\r\n"), None);
    }
}
