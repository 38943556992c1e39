//! Detects cluster clients that combine the replies or messages of several nodes
//! (`docs/decisions/0055`).
//!
//! Every node knows all keys and subscriber counts, so only the first master reports them to such a
//! client. Otherwise the client would see each key and subscriber several times. When in doubt, a
//! node reports all keys, because a duplicate does less harm than a missing key.

use quorate_api::slot::slot;
use quorate_api::{Args, CommandId as Id, Consistency, Reply, TopicKind, Topology};

use crate::commands::role::host_and_port;
use crate::server::Server;
use crate::session::Session;
use crate::slot_map::KnownMap;

/// The name of a second connection that Valkey Glide's client of Cluster has to each node.
const GLIDE_CLUSTER: &str = "glide_management_connection";
/// The beginning of the name of the connections that ioredis uses with `shardedSubscribers`.
const IOREDIS_SUBSCRIBER: &str = "ioredis-cluster(ssubscriber)";

impl Server {
    /// Notifies the connections that depend on the slot map, if `topology` changes the map.
    pub(crate) fn update_slot_map(&self, topology: &Topology) {
        if !self.is_cluster_mode
            || !self.slot_map.borrow_mut().update(topology, self.env.clock.now())
        {
            return;
        }
        for profile in self.registry.all() {
            if profile.known_map.get() == KnownMap::Current {
                profile.known_map.set(KnownMap::Outdated);
            }
            if profile.name.borrow().starts_with(IOREDIS_SUBSCRIBER) {
                profile.must_check_channels.set(true);
                profile.wake();
            }
        }
    }
}

impl Session {
    /// Records that the client receives the slot map of `topology`.
    pub(crate) fn note_slot_map_read(&self, topology: &Topology) {
        self.server.update_slot_map(topology);
        let is_settled = self.server.slot_map.borrow().is_settled(self.server.env.clock.now());
        if is_settled || self.profile.known_map.get() == KnownMap::None {
            self.profile.known_map.set(KnownMap::Current);
        }
    }

    /// Returns true if the command's reply may be left to the first master.
    #[inline]
    pub(crate) fn may_defer(&self, id: Id) -> bool {
        self.server.is_cluster_mode && matches!(id, Id::Dbsize | Id::Keys | Id::Scan)
    }

    /// Returns an empty reply to DBSIZE, KEYS or SCAN if the client gets the keys from the first
    /// master.
    pub(crate) fn deferred_reply(&self, id: Id, args: Args<'_>) -> Option<Reply> {
        if !self.may_defer(id) || self.needs_all_keys(id, args) || !self.knows_current_map() {
            return None;
        }
        // The notification of a change may still be pending.
        self.server.update_slot_map(&self.server.api.topology());
        if !self.knows_current_map() || !self.server.slot_map.borrow().defers_to_first() {
            return None;
        }
        Some(match id {
            Id::Dbsize => Reply::Int(0),
            Id::Scan => Reply::Array(vec![Reply::bulk(b"0"), Reply::Array(Vec::new())]),
            _ => Reply::Array(Vec::new()),
        })
    }

    /// Returns true if even a client that knows the slot map may send the command to one node only.
    fn needs_all_keys(&self, id: Id, args: Args<'_>) -> bool {
        let continues_scan = id == Id::Scan && args.at(1) != b"0";
        // Clients send a pattern with a hash tag to the master of the tag's slot.
        let has_hash_tag = args.iter_from(1).any(|arg| arg.contains(&b'{'));
        // `quorate import` selects this consistency, reads the map, and then relies on DBSIZE.
        let has_opted_out = matches!(self.consistency, Some(Consistency::Linearizable));
        continues_scan
            || has_hash_tag
            || has_opted_out
            || self.db != 0
            || self.profile.is_http.get()
    }

    fn knows_current_map(&self) -> bool {
        match self.profile.known_map.get() {
            KnownMap::Current => true,
            KnownMap::Outdated => false,
            KnownMap::None => self.is_glide_with_current_map(),
        }
    }

    /// Glide's Cluster client has one management connection and one data connection to each node.
    /// If a host has more data connections, any of them could belong to a standalone client.
    fn is_glide_with_current_map(&self) -> bool {
        if !self.profile.library.borrow().starts_with("Glide") {
            return false;
        }
        let host = host_and_port(&self.profile.addr).0;
        let mut management_count = 0_usize;
        let mut data_count = 0_usize;
        for other in self.server.registry.all() {
            if host_and_port(&other.addr).0 != host {
                continue;
            }
            if *other.name.borrow() == GLIDE_CLUSTER {
                management_count += usize::from(other.known_map.get() == KnownMap::Current);
            } else if other.library.borrow().starts_with("Glide") {
                data_count += 1;
            }
        }
        (1..=management_count).contains(&data_count)
    }

    /// Closes an ioredis connection that has a shard channel of another master. ioredis subscribes
    /// on the new master without unsubscribing here, and would receive each message twice.
    ///
    /// Redis sends `sunsubscribe` instead. However, ioredis then subscribes again only if its next
    /// slot map differs, and that map may come from a node that has not seen the change yet.
    #[cold]
    pub(crate) fn close_if_channels_moved(&self) {
        self.profile.must_check_channels.set(false);
        let map = self.server.slot_map.borrow();
        let mut channels = self.subscriptions.of_kind(TopicKind::ShardChannel);
        if channels.any(|channel| map.is_foreign(slot(&channel.name))) && self.has_shards() {
            self.profile.dismiss();
        }
    }

    /// True if the client of this connection gets the subscribers from another node.
    pub(crate) fn counts_at_the_master(&self) -> bool {
        let (library, is_readonly) = (self.profile.library.borrow(), self.profile.adds_up.get());
        // These send READONLY to all nodes but their master, which may not lead any more: without
        // a MOVED they keep it.
        if ["ioredis", "iovalkey"].iter().any(|name| library.starts_with(name)) {
            return is_readonly;
        }
        // Glide sends no READONLY unless it reads from replicas.
        (is_readonly || library.starts_with("Glide") && self.has_neighbour_called(GLIDE_CLUSTER))
            && self.is_other_master_first()
    }

    /// True if CLUSTER SLOTS begins with another node. redis-py asks only that one.
    fn is_other_master_first(&self) -> bool {
        let topology = self.server.api.topology();
        let first = topology.masters.first();
        topology.own_group().is_some() && first.is_some_and(|master| !master.member.is_myself)
    }

    /// True if a connection of this name comes from the same host.
    fn has_neighbour_called(&self, name: &str) -> bool {
        let (host, all) = (host_and_port(&self.profile.addr).0, self.server.registry.all());
        all.iter().any(|it| *it.name.borrow() == name && host_and_port(&it.addr).0 == host)
    }
}
