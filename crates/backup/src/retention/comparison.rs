//! Determines how many keys of an earlier backup can remain in a later backup, separately for each
//! database of each namespace.
//!
//! A database is followed by its physical ID, so SWAPDB loses nothing, whereas a flush loses all
//! keys even if clients have refilled the database. Keys that a split has moved to a new shard
//! still count for the database that they came from.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::namespace::NamespaceId;
use quorate_offline::backup::{BackupCounts, DatabaseCounts, ShardCounts};

/// A set of keys whose losses are judged separately. No scope includes the keys under the prefixes
/// that the operator has declared to be caches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeyScope {
    /// The keys of all databases and namespaces.
    Cluster,
    VersionedKeys,
    /// The keys of one namespace in one logical database.
    Database(NamespaceId, u8),
}

/// The numbers of keys in one scope of two backups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyCountChange {
    before: u64,
    after: u64,
}

impl KeyCountChange {
    /// Returns the number of lost keys, if more than one in `parts` of the keys was lost.
    pub(super) fn lost_keys(self, parts: u64) -> Option<u64> {
        self.before.checked_sub(self.after).filter(|lost| *lost > self.before / parts)
    }

    fn add(&mut self, before: u64, after: u64) {
        self.before = self.before.saturating_add(before);
        self.after = self.after.saturating_add(after);
    }
}

/// Returns the change of each scope. Growth in one database never offsets a loss in another.
pub(super) fn compare(
    earlier: &BackupCounts,
    later: &BackupCounts,
) -> BTreeMap<KeyScope, KeyCountChange> {
    let mut changes = BTreeMap::<KeyScope, KeyCountChange>::new();
    let mut flushed = BTreeSet::new();
    for (old, new) in earlier.shards.iter().zip(&later.shards) {
        if old.databases.is_empty() || new.databases.is_empty() {
            let scope = KeyScope::Database(old.namespace, main_database(earlier, old));
            changes.entry(scope).or_default().add(old.keys, new.keys);
            continue;
        }
        for (db, database) in (0..).zip(&old.databases) {
            let scope = KeyScope::Database(old.namespace, db);
            let successor = successor_in(new, database);
            // A database that is missing from the shard was not necessarily flushed: a shard also
            // discards a database that a split has moved to another namespace.
            let has_moved = || !later.namespaces.under(db, b"").contains(&old.namespace);
            if successor.is_none() && database.keys > 0 && !has_moved() {
                flushed.insert(scope);
            }
            changes.entry(scope).or_default().add(database.keys, successor.map_or(0, |it| it.keys));
        }
    }
    for child in later.shards.iter().skip(earlier.shards.len()) {
        for (scope, keys) in inherited_keys(earlier, later, child) {
            changes.entry(scope).or_default().add(0, keys);
        }
    }
    changes.retain(|_, change| change.before > 0);

    let mut cluster = KeyCountChange::default();
    for (scope, change) in &mut changes {
        // A flush reaches all shards of a database, including those whose databases are unknown.
        if flushed.contains(scope) {
            change.after = 0;
        }
        cluster.add(change.before, change.after.min(change.before));
    }
    changes.insert(KeyScope::Cluster, cluster);
    if let Some((before, after)) = earlier.versioned_keys.zip(later.versioned_keys) {
        changes.insert(KeyScope::VersionedKeys, KeyCountChange { before, after });
    }
    changes
}

/// Returns the database of `shard` with the same physical ID as `database`, or `None` after a
/// flush.
fn successor_in<'a>(
    shard: &'a ShardCounts,
    database: &DatabaseCounts,
) -> Option<&'a DatabaseCounts> {
    shard.databases.iter().find(|it| it.physical == database.physical)
}

/// Returns the database to which all keys of `shard` are attributed if its databases are unknown.
fn main_database(census: &BackupCounts, shard: &ShardCounts) -> u8 {
    census.namespaces.prefixes_of(shard.namespace).first().map_or(0, |prefix| prefix.db())
}

/// Attributes the keys of `child`, which a split created after the `earlier` backup, to the scopes
/// that can have contained those keys. A new shard starts with its parent's physical IDs.
fn inherited_keys(
    earlier: &BackupCounts,
    later: &BackupCounts,
    child: &ShardCounts,
) -> BTreeMap<KeyScope, u64> {
    let namespaces = earlier.namespaces.overlapping(&later.namespaces, child.namespace);
    let mut inherited = BTreeMap::new();
    for parent in earlier.shards.iter().filter(|it| namespaces.contains(&it.namespace)) {
        if parent.databases.is_empty() || child.databases.is_empty() {
            let scope = KeyScope::Database(parent.namespace, main_database(later, child));
            inherited.insert(scope, child.keys);
        }
        for (db, database) in (0..).zip(&parent.databases) {
            if let Some(successor) = successor_in(child, database) {
                inherited.insert(KeyScope::Database(parent.namespace, db), successor.keys);
            }
        }
    }
    inherited
}

#[cfg(test)]
pub(super) mod tests {
    use quorate_api::namespace::Namespaces;
    use quorate_api::prefix::Prefix;

    use super::*;

    /// A shard with the physical ID and key count of its first databases.
    pub(in crate::retention) fn shard(namespace: u16, databases: &[(u32, u64)]) -> ShardCounts {
        let database = |&(physical, keys)| DatabaseCounts { physical, keys };
        ShardCounts {
            namespace: NamespaceId::new(namespace).unwrap(),
            keys: databases.iter().map(|(_, keys)| keys).sum(),
            databases: databases.iter().map(database).collect(),
        }
    }

    /// Returns a shard whose total key count is known but whose databases are not, as in the header
    /// of a backup from an earlier release.
    fn unread(namespace: u16, keys: u64) -> ShardCounts {
        ShardCounts { keys, ..shard(namespace, &[]) }
    }

    /// A cluster in which namespace 2, if it has a shard, is database 1.
    fn cluster(shards: &[ShardCounts]) -> BackupCounts {
        let second = NamespaceId::new(2).unwrap();
        let mut namespaces = Namespaces::whole();
        if shards.iter().any(|shard| shard.namespace == second) {
            namespaces = namespaces.with_namespace(second, &[Prefix::new(1, "").unwrap()]).unwrap();
        }
        BackupCounts { versioned_keys: None, namespaces, shards: shards.to_vec() }
    }

    /// Returns the namespace, the database and the lost keys of each large loss.
    fn losses(earlier: &[ShardCounts], later: &[ShardCounts]) -> Vec<(u8, u8, u64)> {
        let loss = |(scope, change): (KeyScope, KeyCountChange)| match scope {
            KeyScope::Database(namespace, db) => {
                Some((namespace.number(), db, change.lost_keys(2)?))
            }
            KeyScope::Cluster | KeyScope::VersionedKeys => None,
        };
        compare(&cluster(earlier), &cluster(later)).into_iter().filter_map(loss).collect()
    }

    #[test]
    fn mass_deletion_or_a_flush_with_new_writes_counts_as_key_loss_but_swapdb_does_not() {
        let before = [shard(1, &[(0, 9000), (1, 10)])];
        assert_eq!(losses(&before, &[shard(1, &[(0, 9999), (1, 4)])]), [(1, 1, 6)]);
        assert_eq!(losses(&before, &[shard(1, &[(0, 9000), (16, 50)])]), [(1, 1, 10)]);
        assert_eq!(losses(&before, &[shard(1, &[(1, 10), (0, 9000)])]), []);
    }

    #[test]
    fn a_flush_with_new_writes_counts_as_key_loss_in_a_database_with_its_own_shard() {
        let default = shard(1, &[(0, 9000), (1, 0)]);
        let before = [default.clone(), shard(2, &[(0, 0), (1, 10)])];
        assert_eq!(losses(&before, &[default, shard(2, &[(0, 0), (16, 50)])]), [(2, 1, 10)]);
    }

    #[test]
    fn a_shard_split_does_not_count_as_key_loss_but_a_simultaneous_flush_does() {
        let before = [shard(1, &[(0, 90), (1, 10)])];
        let by_slots = [shard(1, &[(0, 20), (1, 10)]), shard(1, &[(0, 70), (1, 0)])];
        assert_eq!(losses(&before, &by_slots), []);
        let by_database = |id| [shard(1, &[(0, 90), (1, 0)]), shard(2, &[(0, 0), (id, 10)])];
        assert_eq!(losses(&before, &by_database(1)), []);
        assert_eq!(losses(&before, &by_database(16)), [(1, 1, 10)]);
    }

    #[test]
    fn a_database_that_its_old_shard_has_discarded_after_a_split_is_no_loss() {
        let before = [shard(1, &[(0, 90), (1, 10)])];
        let after = |id, keys| [shard(1, &[(0, 90), (16, 0)]), shard(2, &[(16, 0), (id, keys)])];
        assert_eq!(losses(&before, &after(1, 10)), []);
        assert_eq!(losses(&before, &after(1, 4)), [(1, 1, 6)]);
        assert_eq!(losses(&before, &after(17, 50)), [(1, 1, 10)]);
    }

    #[test]
    fn shards_with_unknown_databases_are_compared_by_their_totals() {
        let old = [unread(1, 9000), unread(2, 10)];
        let new = |keys| [shard(1, &[(0, 1), (1, 0), (2, 8999)]), shard(2, &[(0, 0), (1, keys)])];
        assert_eq!(losses(&old, &new(10)), []);
        assert_eq!(losses(&old, &new(0)), [(2, 1, 10)]);
        let spread = |physical| [shard(1, &[(physical, 10)]), unread(1, 90)];
        assert_eq!(losses(&spread(0), &spread(16)), [(1, 0, 100)]);
    }
}
