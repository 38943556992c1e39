//! Confines SORT to one scope, although its BY and GET patterns derive key names from stored data.
//!
//! In a spread namespace, each pattern must prove that all of its keys are in the slot of the
//! sorted key, as in Redis Cluster. Elsewhere, a pattern such as `*->field` can match keys of any
//! namespace, so the shard checks each key that the command actually reads.

use super::{DataAccess, FullScope, Scope};
use crate::command::Routing;
use crate::namespace::Namespaces;
use crate::shards::KeySet;
use crate::{Args, Reply, Spec};

/// The first cluster format in which every member calls [`check_derived_key`]. An older member
/// would read a key of another namespace as missing.
pub const DERIVED_KEYS_FORMAT: u64 = 6;

/// Checks that a shard which serves the keys `own` may read the derived `key` of the database `db`.
///
/// # Errors
/// Returns a CROSSSLOT error if the key belongs to another namespace.
pub fn check_derived_key(own: &KeySet, db: u8, key: &[u8]) -> Result<(), Reply> {
    let other = own.namespaces.of_key(db, key);
    if other == own.namespace {
        return Ok(());
    }
    let scopes = [own.namespace, other].map(|namespace| Scope::Whole.within(namespace));
    Err(own.namespaces.conflict(scopes, &[(db, key)]))
}

impl Namespaces {
    /// Refuses a SORT whose patterns may name keys outside the scope of the sorted key.
    pub(super) fn check_patterns(&self, db: u8, args: Args<'_>) -> Result<(), Reply> {
        let own = self.scope_of_key(db, args.at(1));
        for (option, start) in sort_patterns(args) {
            if let Some(other) = self.under(db, start).into_iter().find(|it| *it != own.namespace) {
                return Err(self.conflict([own, Scope::Whole.within(other)], &[(db, args.at(1))]));
            }
            if self.scope_under(db, start) != Some(own) {
                return Err(Reply::err(format!(
                    "{option} option of SORT denied in Cluster mode when keys formed by the \
                     pattern may be in different slots."
                )));
            }
        }
        Ok(())
    }

    /// Returns the scope of a SORT whose keys the shard can check one by one. That excludes a
    /// spread namespace, and a pattern that can name only keys of other namespaces.
    pub(super) fn scope_with_derived_keys(
        &self,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) -> Option<FullScope> {
        if spec.routing != Routing::KeysAndPatterns {
            return None;
        }
        let DataAccess::One(own) = self.need_of_keys(db, spec, args) else { return None };
        let can_stay = |(_, start)| self.under(db, start).contains(&own.namespace);
        let is_spread = matches!(own.scope, Scope::Slots { .. });
        (!is_spread && sort_patterns(args).into_iter().all(can_stay)).then_some(own)
    }
}

/// Returns each BY or GET option of SORT that reads keys, with the pattern's bytes before the `*`.
pub(super) fn sort_patterns(args: Args<'_>) -> Vec<(&'static str, &[u8])> {
    let mut patterns = Vec::new();
    let mut at = 2;
    while let Some(word) = args.get(at) {
        let is = |name: &&str| word.eq_ignore_ascii_case(name.as_bytes());
        let option = ["BY", "GET"].into_iter().find(is);
        let pattern = args.at(at + 1);
        if let Some(option) = option
            && let Some(star) = pattern.iter().position(|byte| *byte == b'*')
        {
            patterns.push((option, pattern.split_at(star).0));
        }
        at += if is(&"LIMIT") { 3 } else { 1 + usize::from(option.is_some() || is(&"STORE")) };
    }
    patterns
}
