//! Recognizes the multi-key writes of a cache, which the router divides among the shards of a
//! spread namespace. A cache can lose any key at any time, so its clients cannot rely on atomicity.

use super::Scope;
use super::compound::{TransactionCalls, TransactionRef, queued};
use crate::namespace::Namespaces;
use crate::prefix::PrefixSet;
use crate::{Args, Call, CommandId as Id, Spec, Transaction};

/// Returns true if the command's effect on each key is independent of all other keys and of any
/// condition on the key's value.
fn is_unconditional(spec: &Spec, args: Args<'_>) -> bool {
    let has_option = |name: &&str| args.at(3).eq_ignore_ascii_case(name.as_bytes());
    match (spec.id, args.len()) {
        (Id::Set, 3) => true,
        (Id::Set, 4) => has_option(&"KEEPTTL"),
        (Id::Set, 5) => ["EX", "PX", "EXAT", "PXAT"].iter().any(has_option),
        (Id::Set, _) => false,
        // If the last key has no value, only one part of the command would fail.
        (_, count) => spec.is_cache_write() && (count - 1).is_multiple_of(spec.args_per_key()),
    }
}

impl Namespaces {
    /// Returns true if the router divides this MSET instead of rejecting it, given the list of
    /// `caches`.
    pub fn divides_cache_write(&self, caches: &PrefixSet, call: &Call<'_>) -> bool {
        call.idempotency.is_none()
            && self.are_cache_writes(caches, [(call.db, call.spec, call.args)].into_iter())
    }

    /// Returns true if the router divides this transaction instead of rejecting it, given the list
    /// of `caches`.
    pub fn divides_cache_transaction(&self, caches: &PrefixSet, transaction: &Transaction) -> bool {
        self.divides_queued(caches, &queued(transaction))
    }

    pub(super) fn divides_queued<'a>(
        &self,
        caches: &PrefixSet,
        queued: &TransactionRef<'_, impl TransactionCalls<'a>>,
    ) -> bool {
        queued.watches.is_empty()
            && !queued.has_idempotency_key
            && self.are_cache_writes(caches, queued.calls.clone())
    }

    fn are_cache_writes<'a>(
        &self,
        caches: &PrefixSet,
        mut calls: impl TransactionCalls<'a>,
    ) -> bool {
        let mut namespace = None;
        let mut is_spread_cache_key = |db, key: &[u8]| {
            let found = self.scope_in(self.of_key(db, key), db, || 0);
            caches.contains(db, key)
                && matches!(found.scope, Scope::Slots { .. })
                && *namespace.get_or_insert(found.namespace) == found.namespace
        };
        calls.all(|(db, spec, args)| {
            is_unconditional(spec, args)
                && spec.key_positions(args).all(|at| is_spread_cache_key(db, args.at(at)))
        })
    }
}
