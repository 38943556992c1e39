//! Defines the shard map, which assigns the hash slots of every namespace to shards.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::{Ownership, ShardId, Slots, Split};
use crate::limits::SHARDS_MAX;
use crate::namespace::{NamespaceId, Namespaces};
use crate::prefix::Prefix;
use crate::scope::{FullScope, Scope};
use crate::slot::SLOTS;

/// Maps each key to a shard. The map is used only for routing: each shard's own replicated state
/// determines which keys the shard serves.
///
/// Before the first split, the map is empty and the root group stores all keys.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ShardMap {
    /// The keys that each shard owns, starting with shard 1. All records share the table
    /// `namespaces`.
    shards: Vec<Ownership>,
    namespaces: Arc<Namespaces>,
    /// The shard of each slot of the default namespace.
    by_slot: Vec<ShardId>,
    /// The shard of each slot, for every other namespace that is spread.
    spread: BTreeMap<NamespaceId, Vec<ShardId>>,
}

impl fmt::Debug for ShardMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()?;
        if self.namespaces.is_slots_only() {
            return Ok(());
        }
        let owners = Vec::from_iter(self.shards.iter().map(|it| (it.namespace, it.version)));
        write!(f, " {owners:?} {:?}", self.namespaces)
    }
}

/// Returns the shard of each slot of `namespace`, or `None` if there is a gap or an overlap.
fn index_slots(shards: &[Ownership], namespace: NamespaceId) -> Option<Vec<ShardId>> {
    let mut by_slot = vec![None; usize::from(SLOTS)];
    for owner in shards.iter().filter(|owner| owner.namespace == namespace) {
        for slot in owner.slots.ranges().iter().cloned().flatten() {
            if by_slot.get_mut(usize::from(slot))?.replace(owner.shard).is_some() {
                return None;
            }
        }
    }
    by_slot.into_iter().collect()
}

impl ShardMap {
    /// Creates a map without prefixes from the slots of each shard. Returns `None` if there are too
    /// many shards, or if a slot does not belong to exactly one shard. An empty list produces the
    /// map of an unsharded cluster.
    pub fn new(shards: Vec<Slots>) -> Option<Self> {
        let blank = Ownership::default();
        let owner = |(shard, slots)| Ownership { shard: ShardId(shard), slots, ..blank.clone() };
        Self::of_owners((1..=u16::MAX).zip(shards).map(owner).collect())
    }

    /// Creates a map from the records of all shards, in order, and merges their namespace tables.
    /// Returns `None` unless every key belongs to exactly one shard.
    pub fn of_owners(mut shards: Vec<Ownership>) -> Option<Self> {
        let Some(first) = shards.first() else { return Some(Self::default()) };
        if shards.len() > SHARDS_MAX {
            return None;
        }
        let mut namespaces = Arc::clone(&first.namespaces);
        for owner in &shards {
            if owner.namespaces != namespaces {
                namespaces = namespaces.union(&owner.namespaces)?.into();
            }
        }
        for (number, owner) in (1..).zip(&mut shards) {
            let stored = owner.keys();
            owner.namespaces = Arc::clone(&namespaces);
            let is_current = stored.namespaces == namespaces || stored.has_same_keys(&owner.keys());
            if owner.shard != ShardId(number) || !is_current {
                return None;
            }
        }
        let exists =
            |id: NamespaceId| id.first_shard().pick(&shards).is_some_and(|it| it.namespace == id);
        if !namespaces.prefixes().iter().all(|(_, namespace)| exists(namespace)) {
            return None;
        }
        let mut spread = BTreeMap::new();
        for Ownership { shard, slots, namespace, .. } in &shards {
            let is_first = namespace.first_shard() == *shard;
            let is_named = namespaces.prefixes().iter().any(|(_, id)| id == *namespace);
            let is_spread = namespaces.is_spread(*namespace);
            let is_valid = exists(*namespace)
                && is_named != (*namespace == NamespaceId::DEFAULT)
                && (is_spread || (is_first && slots.is_all()));
            if !is_valid {
                return None;
            }
            if is_first && is_named && is_spread {
                spread.insert(*namespace, index_slots(&shards, *namespace)?);
            }
        }
        let by_slot = index_slots(&shards, NamespaceId::DEFAULT)?;
        Some(Self { shards, namespaces, by_slot, spread })
    }

    /// The map of a new cluster: `count` shards with one range each, of nearly the same size.
    ///
    /// # Panics
    /// `count` is 0, or above [`SHARDS_MAX`].
    pub fn even(count: u16) -> Self {
        let start = |shard: u16| shard * (SLOTS / count) + shard.min(SLOTS % count);
        let slots = |shard| Slots(Vec::from([start(shard)..=start(shard + 1) - 1]));
        Self::new((0..count).map(slots).collect()).expect("a number of shards within the limit")
    }

    /// Returns a plan that moves `slots` of `parent` to the next shard. The plan has no number and
    /// no nodes yet.
    pub fn plan_slots(&self, parent: ShardId, slots: Slots) -> Split {
        Split {
            parent,
            child: ShardId(self.count() + 1),
            slots,
            namespaces: Arc::clone(&self.namespaces),
            parent_version: self.version_of(parent),
            ..Split::default()
        }
    }

    /// Returns a plan that moves `prefixes` to a new namespace in the next shard. The plan has no
    /// number and no nodes yet. The map must have a shard.
    ///
    /// # Errors
    /// Explains why one split cannot create this namespace.
    pub fn plan_namespace(&self, prefixes: &[Prefix]) -> Result<Split, String> {
        let mut prefixes = prefixes.to_vec();
        prefixes.sort_unstable();
        prefixes.dedup();
        let first = prefixes.first().ok_or("specify a prefix or a database")?;
        let parent = self.only_shard_of(first)?;
        for prefix in &prefixes {
            let other = self.only_shard_of(prefix)?;
            if other != parent {
                return Err(format!(
                    "{first} is in shard {parent} and {prefix} is in shard {other}, and shards \
                     can't be merged: split them separately"
                ));
            }
        }
        if let Some(namespace) = self.namespaces.find(&prefixes) {
            return Err(format!("{} already exists", self.namespaces.describe(namespace)));
        }
        let namespace = NamespaceId::new(self.count() + 1)
            .ok_or_else(|| format!("a cluster can have 1 to {SHARDS_MAX} shards"))?;
        self.namespaces.with_namespace(namespace, &prefixes)?;
        let plan = Split { prefixes, ..self.plan_slots(parent, Slots::all()) };
        if self.after(&plan).is_none() {
            return Err(format!("{} would keep no keys: specify fewer prefixes", parent.name()));
        }
        Ok(plan)
    }

    /// Returns the shard from which a new namespace would take the keys of `prefix`.
    fn only_shard_of(&self, prefix: &Prefix) -> Result<ShardId, String> {
        let namespace = self.namespaces.of_key(prefix.db(), prefix.bytes());
        match self.shards_in(namespace, prefix.db()).count() {
            0 | 1 => Ok(namespace.first_shard()),
            count => Err(format!(
                "the keys of {prefix} are already spread over {count} shards, and shards can't be \
                 merged: move the application to another database, and split that database"
            )),
        }
    }

    /// Returns the map that results from `split`. Returns `None` unless the split was planned from
    /// this map, and [can divide](Split::divide) its parent.
    pub fn after(&self, split: &Split) -> Option<Self> {
        if self.shards.is_empty() {
            return Self::of_owners(vec![split.first_shard()?]);
        }
        if split.namespaces != self.namespaces {
            return None;
        }
        let (left, child) = split.divide(self.owner(split.parent)?)?;
        let updated = |owner: &Ownership| {
            let owner = if owner.shard == left.shard { &left } else { owner };
            Ownership { namespaces: Arc::clone(&left.namespaces), ..owner.clone() }
        };
        Self::of_owners(self.shards.iter().map(updated).chain([child]).collect())
    }

    /// Returns the table that assigns keys to namespaces.
    #[inline]
    pub fn namespaces(&self) -> &Arc<Namespaces> {
        &self.namespaces
    }

    /// Returns the Raft group that owns `slot` of the default namespace.
    #[inline]
    pub fn shard_of(&self, slot: u16) -> ShardId {
        self.by_slot.get(usize::from(slot)).copied().unwrap_or(ShardId::ROOT)
    }

    /// Returns the Raft group that owns `slot` of `namespace`.
    #[inline]
    pub fn shard_of_slot(&self, namespace: NamespaceId, slot: u16) -> ShardId {
        if namespace == NamespaceId::DEFAULT {
            return self.shard_of(slot);
        }
        let owner = self.spread.get(&namespace).and_then(|shards| shards.get(usize::from(slot)));
        owner.copied().unwrap_or(namespace.first_shard())
    }

    /// Returns the Raft group that owns `scope`. For a slot range, the first slot decides.
    #[inline]
    pub fn shard_of_scope(&self, FullScope { namespace, scope, .. }: FullScope) -> ShardId {
        match scope {
            Scope::Slots { first, .. } => self.shard_of_slot(namespace, first),
            Scope::Whole | Scope::Databases if !self.shards.is_empty() => namespace.first_shard(),
            Scope::Whole | Scope::Databases | Scope::Root | Scope::Shard { .. } => ShardId::ROOT,
        }
    }

    /// Returns the Raft group that owns `key` of the database `db`.
    pub fn shard_of_key(&self, db: u8, key: &[u8]) -> ShardId {
        self.shard_of_scope(self.namespaces.scope_of_key(db, key))
    }

    /// Returns the shards of `namespace` that can have keys in the database `db`.
    pub fn shards_in(&self, namespace: NamespaceId, db: u8) -> impl Iterator<Item = ShardId> {
        let is_in_first = namespace == NamespaceId::DEFAULT && db != 0;
        let shards = self.shards.iter().filter(move |owner| owner.namespace == namespace);
        shards.map(|owner| owner.shard).take(if is_in_first { 1 } else { SHARDS_MAX })
    }

    /// Returns the shard of this map that had the keys of `owner`, a shard of a later map.
    pub fn ancestor_of(&self, owner: &Ownership) -> ShardId {
        let slot = owner.slots.ranges().first().map_or(0, |range| *range.start());
        let prefixes = owner.namespaces.prefixes_of(owner.namespace);
        let Some(prefix) = prefixes.first() else { return self.shard_of(slot) };
        let namespace = self.namespaces.of_key(prefix.db(), prefix.bytes());
        self.shard_of_scope(self.namespaces.scope_in(namespace, prefix.db(), || slot))
    }

    /// Returns all shards in order. Shards of different namespaces can have the same slots.
    pub fn iter(&self) -> impl Iterator<Item = (ShardId, &Slots)> {
        self.shards.iter().map(|owner| (owner.shard, &owner.slots))
    }

    /// Returns the records of all shards, in order.
    pub fn owners(&self) -> &[Ownership] {
        &self.shards
    }

    /// Returns the record of `shard`.
    #[inline]
    pub fn owner(&self, shard: ShardId) -> Option<&Ownership> {
        shard.pick(&self.shards)
    }

    /// Returns the slots that `shard` owns in its namespace.
    pub fn slots(&self, shard: ShardId) -> Option<&Slots> {
        self.owner(shard).map(|owner| &owner.slots)
    }

    /// Returns the [version](Ownership::version) of `shard`, or 0 for any other group.
    #[inline]
    pub fn version_of(&self, shard: ShardId) -> u32 {
        self.owner(shard).map_or(0, |owner| owner.version)
    }

    /// Returns the number of shards.
    pub fn count(&self) -> u16 {
        u16::try_from(self.shards.len()).unwrap_or(u16::MAX)
    }

    /// Encodes what cluster format 5 adds to the slots: the namespace and the version of each
    /// shard, and then the table. The result is empty if format 4 can represent the map.
    pub fn encode_namespaces(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if !self.namespaces.is_slots_only() {
            for owner in &self.shards {
                out.push(owner.namespace.number());
                out.extend(owner.version.to_le_bytes());
            }
            out.extend(self.namespaces.encode());
        }
        out
    }

    /// Creates a map from the slots of each shard and the output of
    /// [`ShardMap::encode_namespaces`].
    pub fn with_namespaces(shards: Vec<Slots>, encoded: &[u8]) -> Option<Self> {
        const ROW_BYTES: usize = 5;
        if encoded.is_empty() {
            return Self::new(shards);
        }
        let (rows, table) = encoded.split_at_checked(shards.len() * ROW_BYTES)?;
        let namespaces = Arc::new(Namespaces::decode(table)?);
        let mut owners = Vec::new();
        for (slots, [namespace, version @ ..]) in
            shards.into_iter().zip(rows.as_chunks::<ROW_BYTES>().0)
        {
            owners.push(Ownership {
                shard: ShardId(u16::try_from(owners.len() + 1).ok()?),
                slots,
                namespace: NamespaceId::new((*namespace).into())?,
                namespaces: Arc::clone(&namespaces),
                version: u32::from_le_bytes(*version),
            });
        }
        Self::of_owners(owners)
    }
}
