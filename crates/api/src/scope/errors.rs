//! Builds the CROSSSLOT errors, which reject requests that need more than one scope.

use super::{FullScope, Scope, named_keys};
use crate::namespace::{NamespaceId, Namespaces};
use crate::{Args, ErrorCode, Reply, ReplyError, Spec};

const CROSS_SLOT: &str = "CROSSSLOT";
/// An error shows at most this many bytes of a key.
const SHOWN_KEY_BYTES: usize = 160;

/// Returns true if `error` is a CROSSSLOT error.
pub fn is_cross_slot(error: &ReplyError) -> bool {
    error.code == ErrorCode::Own && error.message.starts_with(CROSS_SLOT)
}

pub(super) fn cross_slot(text: &str) -> Reply {
    Reply::Error(ReplyError::own(format!("{CROSS_SLOT} {text}")))
}

/// Returns Redis Cluster's error reply for keys that hash to different slots.
pub fn several_slots() -> Reply {
    cross_slot("Keys in request don't hash to the same slot")
}

/// Returns the error for a transaction whose search indexes and keys are not all in one shard.
pub fn search_in_several_shards() -> Reply {
    cross_slot(
        "The search indexes and the keys of this transaction are in different shards: send a \
         separate request for each search",
    )
}

pub(super) fn two_databases() -> Reply {
    cross_slot("With shards, no request can use both database 0 and another database")
}

impl Namespaces {
    /// Returns the error for a command whose keys have [several
    /// scopes](super::DataAccess::SeveralSlots).
    #[cold]
    pub fn several_scopes(&self, db: u8, spec: &Spec, args: Args<'_>) -> Reply {
        let keys = named_keys(db, spec, args);
        let mut scopes = keys.iter().map(|(db, key)| self.scope_of_key(*db, key));
        if let Some(first) = scopes.next()
            && let Some(other) = scopes.find(|other| other.namespace != first.namespace)
        {
            return self.conflict([first, other], &keys);
        }
        several_slots()
    }

    /// Returns the error for a request that needs two scopes, with examples from its `keys`.
    #[cold]
    pub(super) fn conflict(&self, [one, other]: [FullScope; 2], keys: &[(u8, &[u8])]) -> Reply {
        match (one.scope, other.scope) {
            (Scope::Root, _) | (_, Scope::Root) => cross_slot(
                "With shards, versioned keys and FUNCTION can't be in one request with other keys",
            ),
            _ if one.namespace != other.namespace => cross_slot(&format!(
                "Request uses both {} and {}: send a separate request for each namespace",
                self.example_of(one.namespace, keys),
                self.example_of(other.namespace, keys)
            )),
            (Scope::Databases, _) | (_, Scope::Databases) => two_databases(),
            (Scope::Slots { .. } | Scope::Shard { .. } | Scope::Whole, _) => several_slots(),
        }
    }

    /// Describes the first of `keys` that is in `namespace`, or else only the namespace.
    pub(super) fn example_of(&self, namespace: NamespaceId, keys: &[(u8, &[u8])]) -> String {
        let name = self.describe(namespace);
        let Some((_, key)) = keys.iter().find(|(db, key)| self.of_key(*db, key) == namespace)
        else {
            return name;
        };
        let (shown, rest) = key.split_at(key.len().min(SHOWN_KEY_BYTES));
        let ellipsis = if rest.is_empty() { "" } else { "..." };
        format!("key \"{}{ellipsis}\" of {name}", shown.escape_ascii())
    }

    /// Returns the error for a SWAPDB whose databases are not entirely in one scope.
    pub(super) fn separate_databases(&self, one: u8, other: u8) -> Reply {
        if self.is_slots_only() {
            return two_databases();
        }
        cross_slot(&format!(
            "SWAPDB requires all keys of databases {one} and {other} to be in one shard: see \
             `quorate shard list`"
        ))
    }
}
