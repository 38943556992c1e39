//! Defines namespaces, which give applications their own shards (`docs/design/shards.md`).
//!
//! A namespace is a set of key prefixes, and all other keys form the default namespace. Each
//! namespace has its own 16,384 hash slots, and a shard owns slots of exactly one namespace. A
//! *whole* namespace has one shard, and permits any request on its keys. A *spread* namespace is
//! divided by hash slots, and follows the rules of Redis Cluster.

use std::collections::BTreeSet;
use std::fmt;

use crate::limits::{DATABASES, PREFIXES_MAX, SHARDS_MAX};
use crate::prefix::{Prefix, PrefixMap};
use crate::shards::ShardId;

/// The first cluster format with namespaces.
pub const NAMESPACES_FORMAT: u64 = 5;

/// Identifies a namespace by the number of its first shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamespaceId(u8);

impl NamespaceId {
    /// The namespace of all keys that match no prefix.
    pub const DEFAULT: Self = Self(1);

    /// Returns the namespace whose first shard has this number, if a shard can have the number.
    #[inline]
    pub fn new(number: u16) -> Option<Self> {
        let is_valid = (1..=SHARDS_MAX).contains(&usize::from(number));
        if is_valid { u8::try_from(number).ok().map(Self) } else { None }
    }

    /// Returns the number of the namespace.
    #[inline]
    pub fn number(self) -> u8 {
        self.0
    }

    /// Returns the shard that was created for the namespace.
    #[inline]
    pub fn first_shard(self) -> ShardId {
        ShardId(self.0.into())
    }

    #[inline]
    const fn bit(self) -> u128 {
        const { assert!(SHARDS_MAX <= u128::BITS as usize) };
        1 << (self.0 - 1)
    }
}

impl Default for NamespaceId {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl fmt::Display for NamespaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Assigns each key to a namespace, and records which namespaces are spread.
///
/// The default namespace is spread in database 0 only: its other databases stay in shard 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespaces {
    prefixes: PrefixMap<NamespaceId>,
    /// One bit for each spread namespace.
    spread: u128,
}

/// The layout of cluster format 4: no prefixes, and a spread default namespace.
pub static SLOTS_ONLY: Namespaces =
    Namespaces { prefixes: PrefixMap::EMPTY, spread: NamespaceId::DEFAULT.bit() };

impl Default for Namespaces {
    /// Returns [`SLOTS_ONLY`].
    fn default() -> Self {
        SLOTS_ONLY.clone()
    }
}

impl Namespaces {
    /// Returns a table with only the default namespace, which is not divided by hash slots. An
    /// unsharded cluster starts from this table if its first split names a prefix or a database.
    pub fn whole() -> Self {
        Self { prefixes: PrefixMap::EMPTY, spread: 0 }
    }

    /// Returns true if the table equals [`SLOTS_ONLY`], and so needs no cluster format 5.
    #[inline]
    pub fn is_slots_only(&self) -> bool {
        self.prefixes.is_empty() && self.is_spread(NamespaceId::DEFAULT)
    }

    /// Returns true if `namespace` is divided by hash slots.
    #[inline]
    pub fn is_spread(&self, namespace: NamespaceId) -> bool {
        self.spread & namespace.bit() != 0
    }

    /// Returns the namespace of `key` in the database `db`.
    #[inline]
    pub fn of_key(&self, db: u8, key: &[u8]) -> NamespaceId {
        self.prefixes.get(db, key).unwrap_or_default()
    }

    /// Returns the namespaces that can have keys beginning with `start` in the database `db`.
    pub fn under(&self, db: u8, start: &[u8]) -> BTreeSet<NamespaceId> {
        let mut found = BTreeSet::from([self.of_key(db, start)]);
        for (prefix, namespace) in self.prefixes.iter() {
            if prefix.db() == db && prefix.bytes().starts_with(start) {
                found.insert(namespace);
            }
        }
        found
    }

    /// Returns the namespaces of this table that share keys with `namespace` of the table `other`.
    pub fn overlapping(&self, other: &Self, namespace: NamespaceId) -> BTreeSet<NamespaceId> {
        // Every key belongs to the same namespaces as its longest prefix from either table, so it
        // is enough to check those prefixes and the empty key of each database.
        let prefixes = self.prefixes.iter().chain(other.prefixes.iter());
        let keys = prefixes.map(|(prefix, _)| (prefix.db(), prefix.bytes()));
        let keys = keys.chain((0..DATABASES).map(|db| (db, &b""[..])));
        keys.filter(|(db, key)| other.of_key(*db, key) == namespace)
            .map(|(db, key)| self.of_key(db, key))
            .collect()
    }

    /// Returns all prefixes. The default namespace has none.
    pub fn prefixes(&self) -> &PrefixMap<NamespaceId> {
        &self.prefixes
    }

    /// Returns the prefixes of `namespace` in ascending order.
    pub fn prefixes_of(&self, namespace: NamespaceId) -> Vec<Prefix> {
        let own = self.prefixes.iter().filter(|(_, owner)| *owner == namespace);
        own.map(|(prefix, _)| prefix.clone()).collect()
    }

    /// Returns the namespace that has exactly `prefixes`, in any order. An empty list finds the
    /// default namespace.
    pub fn find(&self, prefixes: &[Prefix]) -> Option<NamespaceId> {
        let Some(first) = prefixes.first() else { return Some(NamespaceId::DEFAULT) };
        let namespace = self.of_key(first.db(), first.bytes());
        self.prefixes_of(namespace).iter().eq(BTreeSet::from_iter(prefixes)).then_some(namespace)
    }

    /// Formats `namespace` for a message, as in `namespace 2 (database 3)`.
    pub fn describe(&self, namespace: NamespaceId) -> String {
        if namespace == NamespaceId::DEFAULT {
            return "the default namespace".to_owned();
        }
        format!("namespace {namespace} ({})", Prefix::describe_all(&self.prefixes_of(namespace)))
    }

    /// Returns the table in which `prefixes` form the new, whole namespace `namespace`.
    ///
    /// # Errors
    /// The table would have too many prefixes.
    pub fn with_namespace(
        &self,
        namespace: NamespaceId,
        prefixes: &[Prefix],
    ) -> Result<Self, String> {
        let all = self.prefixes.iter().chain(prefixes.iter().map(|prefix| (prefix, namespace)));
        let Some(prefixes) = PrefixMap::new(all.map(|(prefix, id)| (prefix.clone(), id))) else {
            return Err(format!(
                "the namespaces of a cluster can have at most {PREFIXES_MAX} prefixes in total: \
                 use a shorter prefix that several of them have in common"
            ));
        };
        Ok(Self { prefixes, spread: self.spread })
    }

    /// Returns the table in which `namespace` is spread.
    #[must_use]
    pub fn with_spread(&self, namespace: NamespaceId) -> Self {
        Self { prefixes: self.prefixes.clone(), spread: self.spread | namespace.bit() }
    }

    /// Combines two tables from the history of one cluster. A prefix only ever moves to a newer
    /// namespace, so the higher number wins. Returns `None` if there are too many prefixes.
    pub fn union(&self, other: &Self) -> Option<Self> {
        let mut all = Vec::from_iter(self.prefixes.iter().chain(other.prefixes.iter()));
        all.sort_unstable();
        let prefixes = PrefixMap::new(all.into_iter().map(|(prefix, id)| (prefix.clone(), id)))?;
        Some(Self { prefixes, spread: self.spread | other.spread })
    }

    /// Encodes the 16 bytes of the spread bits, and then each prefix after its namespace.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.spread.to_le_bytes().to_vec();
        for (prefix, namespace) in self.prefixes.iter() {
            out.push(namespace.0);
            prefix.encode(&mut out);
        }
        out
    }

    /// Decodes the output of [`Namespaces::encode`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (spread, mut input) = bytes.split_first_chunk()?;
        let mut entries = Vec::new();
        while let Some(&number) = input.split_off_first() {
            let namespace = NamespaceId::new(number.into())?;
            if namespace == NamespaceId::DEFAULT || entries.len() == PREFIXES_MAX {
                return None;
            }
            entries.push((Prefix::decode(&mut input)?, namespace));
        }
        Some(Self { prefixes: PrefixMap::new(entries)?, spread: u128::from_le_bytes(*spread) })
    }
}
