//! Implements SENTINEL. Every node acts as a sentinel for its own Raft group, and reports the
//! leader as the master (`docs/design/clients.md`).
//!
//! All values are bulk strings, including numbers. Each entry is a map, which RESP2 encodes as a
//! flat array.

use quorate_api::topology::{Group, Member};
use quorate_api::{Args, ErrorCode, Reply, ReplyError};

use crate::commands::help::help;
use crate::commands::role::host_and_port;
use crate::server::PerThreadServer;
use crate::session::Session;
use crate::words::is;

/// The `slave-priority` of a voter, which is the default in Redis. A non-voter reports 0, which
/// means that it is never promoted to master.
const PRIORITY: u32 = 100;

impl PerThreadServer {
    /// Returns the replicas to offer to Sentinel clients. Some clients verify a replica with ROLE,
    /// and would fail on a follower that reports itself as a primary.
    fn sentinel_replicas<'a>(&self, group: &'a Group) -> &'a [Member] {
        if self.api().status().is_always_primary { &[] } else { group.followers.as_slice() }
    }
}

impl Session {
    /// Executes SENTINEL. The caller has validated the subcommand and the argument count.
    pub(crate) fn sentinel(&self, args: Args<'_>) -> Reply {
        let asks = |name| is(args.at(1), name);
        if asks("HELP") {
            return help("SENTINEL");
        }
        if asks("MYID") {
            return self.my_id();
        }
        let (name, topology) = (&self.server.master_name, self.server.api().topology());
        let Some(group) = topology.own_group() else { return crate::error::no_topology() };
        let replicas = self.server.sentinel_replicas(group);
        if asks("MASTERS") {
            return Reply::Array(vec![master(name, group, replicas.len())]);
        }
        match (args.at(2) == name.as_bytes(), asks("GET-MASTER-ADDR-BY-NAME")) {
            (true, true) => {
                let (host, port) = host_and_port(&group.leader.addr);
                Reply::Array(vec![Reply::bulk(host.as_bytes()), Reply::bulk(port.as_bytes())])
            }
            (false, true) => Reply::NilArray,
            (false, false) => Reply::error(ErrorCode::Err, "No such master with that name"),
            (true, false) if asks("MASTER") => master(name, group, replicas.len()),
            (true, false) if asks("CKQUORUM") => check_quorum(group),
            (true, false) if asks("SENTINELS") => {
                Reply::Array(group.members().filter(|it| !it.is_myself).map(sentinel).collect())
            }
            (true, false) => Reply::Array(replicas.iter().map(|it| replica(group, it)).collect()),
        }
    }

    /// Returns this node's ID, as the reply to SENTINEL MYID or CLUSTER MYID.
    pub(crate) fn my_id(&self) -> Reply {
        let status = self.server.api().status();
        if status.node == 0 {
            return Reply::err("this node is in no cluster yet, and so has no id");
        }
        Reply::bulk(quorate_api::topology::node_id(&status.cluster, status.node).as_bytes())
    }
}

/// The line of `INFO sentinel` about the master.
pub(crate) fn summary(server: &PerThreadServer, group: &Group, is_cut_off: bool) -> String {
    let status = if is_cut_off || group.leader.is_down { "sdown" } else { "ok" };
    let (host, port) = host_and_port(&group.leader.addr);
    let (name, replicas) = (&server.master_name, server.sentinel_replicas(group).len());
    format!(
        "name={name},status={status},address={host}:{port},slaves={replicas},sentinels={}",
        group.followers.len() + 1
    )
}

/// Builds the map for a master, replica or sentinel: the common fields, followed by `more`.
fn entry(name: &str, kind: &str, member: &Member, more: &[(&str, &str)]) -> Reply {
    let (host, port) = host_and_port(&member.addr);
    let flags = if member.is_down {
        &format!("s_down,{kind},disconnected")
    } else if member.is_catching_up && kind == "slave" {
        // Report a replica that is catching up as down, because most clients look only at the
        // flags, and not at `master-link-status`.
        "s_down,slave"
    } else {
        kind
    };
    let common =
        [("name", name), ("ip", host), ("port", port), ("runid", &member.id), ("flags", flags)];
    let pair = |(name, value): &(&str, &str)| {
        (Reply::bulk(name.as_bytes()), Reply::bulk(value.as_bytes()))
    };
    Reply::Map(common.iter().chain(more).map(pair).collect())
}

fn master(name: &str, group: &Group, replicas: usize) -> Reply {
    let others = group.followers.len().to_string();
    let more = [
        ("role-reported", "master"),
        ("config-epoch", &group.term.to_string()),
        ("num-slaves", &replicas.to_string()),
        ("num-other-sentinels", &others),
        ("quorum", &quorum(group).to_string()),
    ];
    entry(name, "master", &group.leader, &more)
}

fn replica(group: &Group, member: &Member) -> Reply {
    let (host, port) = host_and_port(&group.leader.addr);
    let is_linked = member.has_data_to_offer() && !group.leader.is_down;
    let more = [
        ("role-reported", "slave"),
        ("master-link-status", if is_linked { "ok" } else { "err" }),
        ("master-host", host),
        ("master-port", port),
        ("slave-priority", &if member.is_voter { PRIORITY } else { 0 }.to_string()),
        ("slave-repl-offset", &member.offset.to_string()),
    ];
    entry(&member.addr, "slave", member, &more)
}

/// Builds an entry of SENTINEL SENTINELS. The `name` field contains the member's address, because
/// the Perl client connects to that name.
fn sentinel(member: &Member) -> Reply {
    entry(&member.addr, "sentinel", member, &[])
}

/// Returns the number of votes that are required to elect a leader.
fn quorum(group: &Group) -> usize {
    group.members().filter(|member| member.is_voter).count() / 2 + 1
}

/// Builds the reply to SENTINEL CKQUORUM, which reports whether enough voters are reachable to
/// elect a leader.
fn check_quorum(group: &Group) -> Reply {
    let usable = group.members().filter(|member| member.is_voter && !member.is_down).count();
    let needed = quorum(group);
    if usable >= needed {
        let text = format!("OK {usable} usable Sentinels. A leader is elected by {needed}");
        return Reply::Simple(text.into());
    }
    Reply::Error(ReplyError::from_spelled(format!(
        "NOQUORUM {usable} usable Sentinels. A leader is elected by {needed}: start the voters \
         that are missing"
    )))
}
