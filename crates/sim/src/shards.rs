//! Provides hash tags that place test keys in specific shards, and determines the database and slot
//! of a key.

use quorate_api::namespace::NamespaceId;
use quorate_api::shards::{ShardId, ShardMap};
use quorate_api::slot::slot;

/// Returns the human-readable name of a Raft group.
pub fn name_of(group: ShardId) -> String {
    if group == ShardId::ROOT { "the root".to_owned() } else { format!("shard {group}") }
}

/// Returns one hash tag, including its braces, for each shard of a new cluster with `shards`
/// shards. Returns a single empty tag if `shards` is 0.
pub fn tags(shards: u16) -> Vec<String> {
    if shards == 0 {
        return vec![String::new()];
    }
    tags_of(&ShardMap::even(shards))
}

/// For each shard of the default namespace in `map`, a hash tag of one of its slots.
pub fn tags_of(map: &ShardMap) -> Vec<String> {
    let tag = |shard| {
        let mut all = (0_u32..).map(|number| format!("{{t{number}}}"));
        all.find(|tag| map.shard_of(slot(tag.as_bytes())) == shard)
    };
    let owners = map.owners().iter().filter(|owner| owner.namespace == NamespaceId::DEFAULT);
    owners.filter_map(|owner| tag(owner.shard)).collect()
}

/// Returns the name for `key` in database `db`. The history does not record databases, so the key
/// name encodes the database.
pub fn in_database(db: u64, key: &str) -> String {
    format!("db{db}:{key}")
}

/// The database of `key`.
pub fn database(key: &str) -> u8 {
    let named = key.strip_prefix("db").and_then(|rest| rest.split_once(':'));
    named.and_then(|(db, _)| db.parse().ok()).unwrap_or(0)
}

/// Identifies a set of keys whose commands are totally ordered: one slot of database 0, or all
/// other databases (`None`).
pub type OrderingScope = Option<u16>;

/// Returns the ordering domain of `key` in a sharded cluster.
pub fn order_of(key: &str) -> OrderingScope {
    (database(key) == 0).then(|| slot(key.as_bytes()))
}
