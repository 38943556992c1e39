//! Describes the keys that one Raft group owns, and how a split divides those keys.

use std::sync::Arc;

use super::{ShardId, Slots};
use crate::namespace::{NamespaceId, Namespaces};
use crate::prefix::Prefix;
use crate::slot::{slot, tagged_slot};

/// A set of Redis keys: some hash slots of one namespace. The default set is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet {
    /// The table that assigns keys to namespaces.
    pub namespaces: Arc<Namespaces>,
    /// The namespace of all keys in the set.
    pub namespace: NamespaceId,
    /// The hash slots. In the default namespace, they apply only to database 0.
    pub slots: Slots,
    /// Whether the set has the default namespace's keys in databases 1 to 15.
    pub has_databases: bool,
}

impl KeySet {
    /// Returns the set of all keys.
    pub fn all() -> Self {
        Self { slots: Slots::all(), has_databases: true, ..Self::default() }
    }

    /// Returns true if the set has `key` of the database `db`.
    pub fn contains(&self, db: u8, key: &[u8]) -> bool {
        if self.namespaces.of_key(db, key) != self.namespace {
            return false;
        }
        if self.namespace == NamespaceId::DEFAULT && db != 0 {
            return self.has_databases;
        }
        self.slots.is_all() || self.slots.contains(slot(key))
    }

    /// Returns true if the set has every key of the database `db` that starts with `prefix`.
    pub fn contains_prefix(&self, db: u8, prefix: &[u8]) -> bool {
        let has_keys = if self.namespace == NamespaceId::DEFAULT && db != 0 {
            self.has_databases
        } else {
            self.slots.is_all() || tagged_slot(prefix).is_some_and(|slot| self.slots.contains(slot))
        };
        has_keys && self.namespaces.under(db, prefix).into_iter().eq([self.namespace])
    }

    /// Returns true if both sets have the same keys, even if their tables differ in the prefixes of
    /// unrelated namespaces.
    pub fn has_same_keys(&self, other: &Self) -> bool {
        let is_within = |inner: &Self, outer: &Self| {
            let overlapping = outer.namespaces.overlapping(&inner.namespaces, inner.namespace);
            overlapping.iter().all(|namespace| *namespace == outer.namespace)
        };
        // `filter` merges adjacent slot ranges, so that equal sets compare equal.
        self.slots.filter(|_| true) == other.slots.filter(|_| true)
            && self.has_databases == other.has_databases
            && self.namespace == other.namespace
            && if self.namespace == NamespaceId::DEFAULT && !self.has_databases {
                self.default_ranges() == other.default_ranges()
            } else {
                is_within(self, other) && is_within(other, self)
            }
    }

    /// Returns the key ranges of the default namespace in database 0.
    fn default_ranges(&self) -> Vec<(&[u8], Option<&[u8]>)> {
        let ranges = self.namespaces.prefixes().ranges(0).into_iter();
        ranges.filter(|range| range.value.is_none()).map(|range| (range.start, range.end)).collect()
    }
}

/// The keys that a shard serves. Each shard stores this record in its own replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ownership {
    /// The shard's ID.
    pub shard: ShardId,
    /// The shard's slots of its namespace.
    pub slots: Slots,
    /// The shard's namespace.
    pub namespace: NamespaceId,
    /// The cluster's namespace table as of the shard's last split. Later splits of other shards are
    /// missing, but cannot affect the keys of this shard.
    pub namespaces: Arc<Namespaces>,
    /// The number of the last split in which this shard handed a namespace over to a new shard,
    /// or 0. Such a split leaves the slots unchanged, so only the version reveals that a router is
    /// outdated.
    pub version: u32,
}

impl Ownership {
    /// Returns the keys that the shard serves.
    pub fn keys(&self) -> KeySet {
        KeySet {
            namespaces: Arc::clone(&self.namespaces),
            namespace: self.namespace,
            slots: self.slots.clone(),
            has_databases: self.shard == ShardId::FIRST,
        }
    }
}

/// A shard split that is planned or in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Split {
    /// An increasing number that is unique among all splits of the cluster, including cancelled
    /// splits.
    pub number: u64,
    /// The Raft group that is being split. If this is the root group, it hands over all Redis keys.
    pub parent: ShardId,
    /// The new shard, which gets the next number.
    pub child: ShardId,
    /// The slots of the new shard. A new namespace has all slots.
    pub slots: Slots,
    /// The names of the nodes that will be the new shard's voters. The first node is the preferred
    /// leader.
    pub machines: Vec<String>,
    /// The prefixes of the new shard's namespace. If the list is empty, the new shard takes `slots`
    /// of the parent's namespace instead.
    pub prefixes: Vec<Prefix>,
    /// The cluster's namespace table before the split. The split of the root group chooses the
    /// first table.
    pub namespaces: Arc<Namespaces>,
    /// The parent's [version](Ownership::version) before the split. The version is restored if the
    /// parent takes back the keys of a lost new shard.
    pub parent_version: u32,
}

impl Split {
    /// Returns true if cluster format 4 can represent this split.
    pub fn is_slots_only(&self) -> bool {
        self.prefixes.is_empty() && self.namespaces.is_slots_only() && self.parent_version == 0
    }

    /// Formats the keys that move, as in `slots 0-99` or `database 3`.
    pub fn describe_keys(&self) -> String {
        if self.prefixes.is_empty() {
            format!("slots {}", self.slots)
        } else {
            Prefix::describe_all(&self.prefixes)
        }
    }

    /// Returns the record of shard 1, if this split takes all keys from the root group.
    pub fn first_shard(&self) -> Option<Ownership> {
        let is_valid = (self.parent, self.child) == (ShardId::ROOT, ShardId::FIRST)
            && self.slots.is_all()
            && self.prefixes.is_empty()
            && self.namespaces.prefixes().is_empty();
        is_valid.then(|| Ownership {
            shard: self.child,
            slots: self.slots.clone(),
            namespaces: Arc::clone(&self.namespaces),
            ..Ownership::default()
        })
    }

    /// Returns the records of the parent and the child after the split. Returns `None` unless
    /// `parent` owns all keys that move, and keeps a slot or a prefix.
    pub fn divide(&self, parent: &Ownership) -> Option<(Ownership, Ownership)> {
        if parent.shard != self.parent || parent.version != self.parent_version {
            return None;
        }
        let mut left = parent.clone();
        let mut namespace = parent.namespace;
        if self.prefixes.is_empty() {
            left.slots = parent.slots.filter(|slot| !self.slots.contains(slot));
            left.namespaces = self.namespaces.with_spread(namespace).into();
            let counts = [left.slots.count(), self.slots.count()];
            if counts.contains(&0) || counts.iter().sum::<usize>() != parent.slots.count() {
                return None;
            }
        } else {
            namespace = NamespaceId::new(self.child.0).filter(|new| *new > parent.namespace)?;
            left.namespaces =
                self.namespaces.with_namespace(namespace, &self.prefixes).ok()?.into();
            left.version = u32::try_from(self.number).ok()?;
            let keeps_keys = parent.namespace == NamespaceId::DEFAULT
                || !left.namespaces.prefixes_of(parent.namespace).is_empty();
            let owns_all = self.prefixes.iter().all(|prefix| self.is_owned_by(parent, prefix));
            if !(keeps_keys && owns_all && self.slots.is_all()) {
                return None;
            }
        }
        let namespaces = Arc::clone(&left.namespaces);
        let slots = self.slots.clone();
        Some((left, Ownership { shard: self.child, slots, namespace, namespaces, version: 0 }))
    }

    fn is_owned_by(&self, parent: &Ownership, prefix: &Prefix) -> bool {
        let has_all_slots = if parent.namespace == NamespaceId::DEFAULT && prefix.db() != 0 {
            parent.shard == ShardId::FIRST
        } else {
            parent.slots.is_all()
        };
        has_all_slots && self.namespaces.of_key(prefix.db(), prefix.bytes()) == parent.namespace
    }

    /// Returns the record that the parent had before the split, given its record `left` after the
    /// split.
    pub fn revert(&self, left: &Ownership) -> Ownership {
        let has_moved = |slot| self.prefixes.is_empty() && self.slots.contains(slot);
        Ownership {
            slots: Slots::all().filter(|slot| left.slots.contains(slot) || has_moved(slot)),
            namespaces: Arc::clone(&self.namespaces),
            version: self.parent_version,
            ..*left
        }
    }
}
