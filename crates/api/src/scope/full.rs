//! Qualifies a scope with its namespace and version, and encodes the result for log entries and for
//! connections between nodes.

use super::Scope;
use crate::namespace::NamespaceId;
use crate::slot::SLOTS;

/// The values that encode the scopes that are not slot ranges. They are above all slot numbers.
const DATABASES: u16 = SLOTS;
const ROOT: u16 = SLOTS + 1;
const SHARD: u16 = SLOTS + 2;
const WHOLE: u16 = SLOTS + 3;

/// A [`Scope`] together with its namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FullScope {
    /// The data within the namespace.
    pub scope: Scope,
    /// The namespace. The root group's scope uses the default namespace.
    pub namespace: NamespaceId,
    /// The newest [version](crate::shards::Ownership::version) of the shard for which the router
    /// has checked the request. The version is 0 until the router has chosen a shard.
    pub version: u32,
}

impl From<Scope> for FullScope {
    #[inline]
    fn from(scope: Scope) -> Self {
        scope.within(NamespaceId::DEFAULT)
    }
}

impl Scope {
    /// Qualifies this scope with `namespace`.
    #[inline]
    pub const fn within(self, namespace: NamespaceId) -> FullScope {
        FullScope { scope: self, namespace, version: 0 }
    }
}

impl FullScope {
    /// The data of the root group.
    pub const ROOT: Self = Scope::Root.within(NamespaceId::DEFAULT);
    /// The bit in the first of the [numbers](FullScope::numbers) that is set if a namespace and a
    /// version follow in the encoding. Cluster format 4 never sets this bit.
    pub const QUALIFIED: u16 = 0x8000;

    /// Returns the smallest scope that contains both scopes, with the version of `self`.
    #[inline]
    pub fn with(self, other: Self) -> Option<Self> {
        match (self.scope, other.scope) {
            _ if self.namespace != other.namespace => None,
            (Scope::Slots { first, last }, Scope::Slots { first: from, last: to }) => {
                let scope = Scope::Slots { first: first.min(from), last: last.max(to) };
                Some(Self { scope, ..self })
            }
            (own, other) => (own == other).then_some(self),
        }
    }

    /// Returns true if the encoding must include the namespace and the version.
    #[inline]
    pub fn is_qualified(self) -> bool {
        self.namespace != NamespaceId::DEFAULT || self.version != 0
    }

    /// Returns the two numbers with which every encoding of a scope begins.
    #[inline]
    pub fn numbers(self) -> [u16; 2] {
        let [first, second] = match self.scope {
            Scope::Slots { first, last } => [first, last],
            Scope::Shard { slots } => [SHARD, slots],
            Scope::Databases => [DATABASES; 2],
            Scope::Root => [ROOT; 2],
            Scope::Whole => [WHOLE; 2],
        };
        [if self.is_qualified() { first | Self::QUALIFIED } else { first }, second]
    }

    /// The reverse of [`FullScope::numbers`]. The caller reads the namespace and the version.
    #[inline]
    pub fn from_numbers(first: u16, second: u16) -> Option<Self> {
        let scope = match (first & !Self::QUALIFIED, second) {
            (first, last) if first <= last && last < SLOTS => Scope::Slots { first, last },
            (DATABASES, DATABASES) => Scope::Databases,
            (SHARD, slots) => Scope::Shard { slots },
            (ROOT, ROOT) => Scope::Root,
            (WHOLE, WHOLE) => Scope::Whole,
            _ => return None,
        };
        Some(scope.into())
    }
}
