//! Implements the CLUSTER command for nodes with `--cluster-mode` (`docs/design/clients.md`).
//!
//! CLUSTER replies encode ports as integers, whereas SENTINEL replies use strings.

use std::ops::RangeInclusive;

use quorate_api::slot::{SLOTS, slot};
use quorate_api::topology::{Master, Member, Topology};
use quorate_api::{Args, CommandId as Id, OwnedArgs, Reply, Status, command};

use crate::calls::CommandStatsIndex;
use crate::commands::help::help;
use crate::commands::role::host_and_port;
use crate::commands::text;
use crate::replies::{CommandKind, ResponseAction};
use crate::server::PerThreadServer;
use crate::session::Session;
use crate::words::{is, shown};

/// The error for CLUSTER without cluster mode. Clients match the wording of Redis in this text, and
/// then fall back to standalone mode.
const DISABLED: &str =
    "This instance has cluster support disabled; start the nodes with the setting cluster-mode";

impl PerThreadServer {
    /// Returns true if Cluster clients see the leaders of the shards as masters
    /// (`docs/design/clients.md`).
    fn routes_directly(&self, status: &Status) -> bool {
        self.is_cluster_mode && !status.shards.is_empty() && status.has_direct_routing
    }

    /// Returns the topology that Cluster clients see.
    pub(crate) fn cluster_topology(&self) -> Topology {
        let topology = self.api().topology();
        if self.routes_directly(&self.api().status()) {
            topology
        } else {
            topology.with_one_master()
        }
    }
}

impl Session {
    /// Executes CLUSTER. The caller has validated the subcommand and the argument count.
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
        let topology = self.server.cluster_topology();
        let masters = topology.masters.iter();
        if asks("INFO") {
            info(&topology)
        } else if topology.masters.is_empty() {
            crate::error::no_topology()
        } else if asks("SLOTS") {
            slots(&topology.masters)
        } else if asks("SHARDS") {
            Reply::Array(masters.map(shard).collect())
        } else if asks("NODES") {
            let lines =
                masters.flat_map(|master| master.members().map(|it| line(master, it) + "\n"));
            text(lines.collect())
        } else {
            replicas(&topology, args.at(2))
        }
    }

    /// Returns true for COUNTKEYSINSLOT and GETKEYSINSLOT in cluster mode, which read stored data.
    pub(crate) fn asks_for_keys(&self, args: Args<'_>) -> bool {
        self.server.is_cluster_mode
            && (is(args.at(1), "COUNTKEYSINSLOT") || is(args.at(1), "GETKEYSINSLOT"))
    }

    /// Submits CLUSTER COUNTKEYSINSLOT or GETKEYSINSLOT to the node.
    pub(crate) fn ask_for_keys(&mut self, of: CommandStatsIndex, args: Args<'_>) {
        let counts = is(args.at(1), "COUNTKEYSINSLOT");
        let spec = command::spec(if counts { Id::SlotCount } else { Id::SlotKeys });
        if spec.format > self.format() {
            let text = "listing or counting the keys of a slot requires all members to be \
                upgraded; use SCAN until then";
            return self.reply(Reply::err(text));
        }
        let asked = OwnedArgs::new([spec.name.as_bytes()].into_iter().chain(args.iter_from(2)));
        self.submit(spec, asked.as_args());
        if self.muted {
            self.replies.await_other(ResponseAction::Dropped(of));
        } else {
            self.replies.await_answer(of, CommandKind::List);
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
    let Topology { is_cut_off, masters, .. } = topology;
    let assigned: usize = masters.iter().flat_map(|it| &it.slots).map(ExactSizeIterator::len).sum();
    let own = masters.iter().find(|master| master.members().any(|it| it.is_myself));
    let served = if *is_cut_off { 0 } else { assigned };
    let fields = [
        ("slots_assigned", assigned as u64),
        ("slots_ok", served as u64),
        ("slots_pfail", 0),
        ("slots_fail", (assigned - served) as u64),
        ("known_nodes", masters.iter().flat_map(Master::members).count().max(1) as u64),
        ("size", masters.len() as u64),
        ("current_epoch", masters.iter().map(|master| master.epoch).max().unwrap_or_default()),
        ("my_epoch", own.map_or(0, |master| master.epoch)),
    ];
    let state = if served == usize::from(SLOTS) { "ok" } else { "fail" };
    let lines = fields.map(|(name, value)| format!("cluster_{name}:{value}\r\n"));
    text(format!("cluster_state:{state}\r\n{}", lines.concat()))
}

/// Builds the reply to CLUSTER SLOTS. The reply must list every member that can serve requests,
/// because some clients forget their seed addresses.
fn slots(masters: &[Master]) -> Reply {
    let node = |member: &Member| {
        let (host, port) = host_and_port(&member.addr);
        Reply::Array(vec![bulk(host), port_number(port), bulk(&member.id), Reply::Map(Vec::new())])
    };
    let mut entries = Vec::new();
    for master in masters {
        let replicas = master.replicas.iter().filter(|member| member.has_data_to_offer());
        let nodes = Vec::from_iter(std::iter::once(&master.member).chain(replicas).map(node));
        let entry = |slots| Reply::Array(range(slots).into_iter().chain(nodes.clone()).collect());
        entries.extend(master.slots.iter().map(entry));
    }
    Reply::Array(entries)
}

fn range(slots: &RangeInclusive<u16>) -> [Reply; 2] {
    [slots.start(), slots.end()].map(|slot| Reply::Int((*slot).into()))
}

/// Builds the CLUSTER SHARDS entry for one master and its replicas.
fn shard(master: &Master) -> Reply {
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
            ("role", bulk(if member.id == master.member.id { "master" } else { "replica" })),
            ("replication-offset", Reply::Int(member.offset.try_into().unwrap_or(i64::MAX))),
            ("health", bulk(health)),
        ];
        Reply::Map(fields.map(|(name, value)| (bulk(name), value)).into())
    };
    Reply::Map(vec![
        (bulk("slots"), Reply::Array(master.slots.iter().flat_map(range).collect())),
        (bulk("nodes"), Reply::Array(master.members().map(node).collect())),
    ])
}

/// Formats one member's line of CLUSTER NODES.
fn line(master: &Master, member: &Member) -> String {
    let (host, port) = host_and_port(&member.addr);
    let (_, peer_port) = host_and_port(&member.peer_addr);
    let (role, follows, slots) = if member.id == master.member.id {
        let slots = master.slots.iter().map(|it| format!(" {}-{}", it.start(), it.end()));
        ("master", "-", slots.collect())
    } else {
        ("slave", &*master.member.id, String::new())
    };
    let myself = if member.is_myself { "myself," } else { "" };
    // CLUSTER NODES has no flag for a replica that is still loading, so such a replica gets the
    // `fail` flag too.
    let fail = if member.has_data_to_offer() { "" } else { ",fail" };
    let link = if member.is_down { "disconnected" } else { "connected" };
    let (id, epoch) = (&member.id, master.epoch);
    format!(
        "{id} {host}:{port}@{peer_port} {myself}{role}{fail} {follows} 0 0 {epoch} {link}{slots}"
    )
}

/// Builds the reply to CLUSTER REPLICAS or CLUSTER SLAVES for the master `id`.
fn replicas(topology: &Topology, id: &[u8]) -> Reply {
    let is_meant = |member: &Member| member.id.as_bytes() == id;
    match topology.masters.iter().find(|master| master.members().any(is_meant)) {
        Some(master) if is_meant(&master.member) => {
            Reply::Array(master.replicas.iter().map(|it| bulk(&line(master, it))).collect())
        }
        Some(_) => Reply::err("The specified node is not a master"),
        None => Reply::err(format!("Unknown node {}", shown(id))),
    }
}
