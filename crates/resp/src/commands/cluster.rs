//! CLUSTER, on a node with `--cluster-mode`: each group is a shard, whose master is the leader
//! (`docs/decisions/0033`).
//!
//! Ports are integers here, unlike in the replies of SENTINEL.

use quorate_api::slot::{SLOTS, slot};
use quorate_api::topology::{Group, Member, Topology};
use quorate_api::{Args, CommandId as Id, OwnedArgs, Reply, command};

use crate::calls::Counted;
use crate::commands::help::help;
use crate::commands::role::host_and_port;
use crate::commands::text;
use crate::replies::{Awaited, Due};
use crate::session::Session;
use crate::words::{is, shown};

/// Clients look for Redis' words in it, to learn that they should use their plain mode.
const DISABLED: &str =
    "This instance has cluster support disabled; start the nodes with the setting cluster-mode";

impl Session {
    /// CLUSTER; subcommand and number of arguments are already checked.
    pub(crate) fn cluster(&self, args: Args<'_>) -> Reply {
        let asks = |name| is(args.at(1), name);
        if !self.server.is_cluster_mode {
            return Reply::err(DISABLED);
        }
        if asks("HELP") {
            return help("CLUSTER");
        }
        if asks("KEYSLOT") {
            return Reply::Int(slot(args.at(2)).into());
        }
        if asks("MYID") {
            return self.my_id();
        }
        if self.asks_for_keys(args) {
            return Reply::err("Command not allowed inside a transaction");
        }
        let topology = self.server.api.topology();
        let groups = topology.groups.iter();
        if asks("INFO") {
            info(&topology)
        } else if topology.groups.is_empty() {
            crate::error::no_topology()
        } else if asks("SLOTS") {
            Reply::Array(groups.map(slots).collect())
        } else if asks("SHARDS") {
            Reply::Array(groups.map(shard).collect())
        } else if asks("NODES") {
            let lines = groups.flat_map(|group| group.members().map(|it| line(group, it) + "\n"));
            text(lines.collect())
        } else {
            replicas(&topology, args.at(2))
        }
    }

    /// True for a CLUSTER command that reads the data.
    pub(crate) fn asks_for_keys(&self, args: Args<'_>) -> bool {
        self.server.is_cluster_mode
            && (is(args.at(1), "COUNTKEYSINSLOT") || is(args.at(1), "GETKEYSINSLOT"))
    }

    /// Hands such a command to the node.
    pub(crate) fn ask_for_keys(&mut self, of: Counted, args: Args<'_>) {
        let counts = is(args.at(1), "COUNTKEYSINSLOT");
        let spec = command::spec(if counts { Id::SlotCount } else { Id::SlotKeys });
        if spec.format > self.format() {
            let text = "the keys of a slot can be read when all members are upgraded; use SCAN";
            return self.reply(Reply::err(text));
        }
        let asked = OwnedArgs::new([spec.name.as_bytes()].into_iter().chain(args.iter_from(2)));
        self.submit(spec, asked.as_args());
        if self.muted {
            self.replies.await_other(Awaited::Dropped(of));
        } else {
            self.replies.await_answer(of, Due::List);
        }
    }
}

fn bulk(text: &str) -> Reply {
    Reply::bulk(text.as_bytes())
}

fn port_number(port: &str) -> Reply {
    Reply::Int(port.parse().unwrap_or_default())
}

fn info(topology: &Topology) -> Reply {
    let Topology { is_cut_off, groups } = topology;
    let assigned: usize = groups.iter().map(|group| group.slots.len()).sum();
    let served = if *is_cut_off { 0 } else { assigned };
    let fields = [
        ("slots_assigned", assigned as u64),
        ("slots_ok", served as u64),
        ("slots_pfail", 0),
        ("slots_fail", (assigned - served) as u64),
        ("known_nodes", groups.iter().flat_map(Group::members).count().max(1) as u64),
        ("size", groups.len() as u64),
        ("current_epoch", groups.iter().map(|group| group.term).max().unwrap_or_default()),
        ("my_epoch", topology.own_group().map_or(0, |group| group.term)),
    ];
    let state = if served == usize::from(SLOTS) { "ok" } else { "fail" };
    let lines = fields.map(|(name, value)| format!("cluster_{name}:{value}\r\n"));
    text(format!("cluster_state:{state}\r\n{}", lines.concat()))
}

/// An entry of CLUSTER SLOTS. It must have all members that can serve, because some clients forget
/// the addresses that they began with.
fn slots(group: &Group) -> Reply {
    let node = |member: &Member| {
        let (host, port) = host_and_port(&member.addr);
        Reply::Array(vec![bulk(host), port_number(port), bulk(&member.id), Reply::Map(Vec::new())])
    };
    let followers = group.followers.iter().filter(|member| member.has_data_to_offer());
    let nodes = std::iter::once(&group.leader).chain(followers).map(node);
    Reply::Array(range(group).into_iter().chain(nodes).collect())
}

fn range(group: &Group) -> [Reply; 2] {
    [group.slots.start(), group.slots.end()].map(|slot| Reply::Int((*slot).into()))
}

/// An entry of CLUSTER SHARDS.
fn shard(group: &Group) -> Reply {
    let node = |member: &Member| {
        let (host, port) = host_and_port(&member.addr);
        let health = match (member.is_down, member.is_catching_up) {
            (true, _) => "fail",
            (false, true) => "loading",
            (false, false) => "online",
        };
        let fields = [
            ("id", bulk(&member.id)),
            ("port", port_number(port)),
            ("ip", bulk(host)),
            ("endpoint", bulk(host)),
            ("role", bulk(if member.id == group.leader.id { "master" } else { "replica" })),
            ("replication-offset", Reply::Int(member.offset.try_into().unwrap_or(i64::MAX))),
            ("health", bulk(health)),
        ];
        Reply::Map(fields.map(|(name, value)| (bulk(name), value)).into())
    };
    Reply::Map(vec![
        (bulk("slots"), Reply::Array(range(group).into())),
        (bulk("nodes"), Reply::Array(group.members().map(node).collect())),
    ])
}

/// A line of CLUSTER NODES.
fn line(group: &Group, member: &Member) -> String {
    let (host, port) = host_and_port(&member.addr);
    let (_, peer_port) = host_and_port(&member.peer_addr);
    let (role, master, slots) = if member.id == group.leader.id {
        ("master", "-", format!(" {}-{}", group.slots.start(), group.slots.end()))
    } else {
        ("slave", &*group.leader.id, String::new())
    };
    let myself = if member.is_myself { "myself," } else { "" };
    // This reply has no flag for a replica that is loading.
    let fail = if member.has_data_to_offer() { "" } else { ",fail" };
    let link = if member.is_down { "disconnected" } else { "connected" };
    let (id, term) = (&member.id, group.term);
    format!("{id} {host}:{port}@{peer_port} {myself}{role}{fail} {master} 0 0 {term} {link}{slots}")
}

/// CLUSTER REPLICAS and SLAVES.
fn replicas(topology: &Topology, id: &[u8]) -> Reply {
    let is_meant = |member: &Member| member.id.as_bytes() == id;
    match topology.groups.iter().find(|group| group.members().any(is_meant)) {
        Some(group) if is_meant(&group.leader) => {
            Reply::Array(group.followers.iter().map(|it| bulk(&line(group, it))).collect())
        }
        Some(_) => Reply::err("The specified node is not a master"),
        None => Reply::err(format!("Unknown node {}", shown(id))),
    }
}
