//! Determines the scope of a transaction, and checks the calls of a script against its scope.

use super::errors::cross_slot;
use super::{FullScope, Need, Scope, is_of_import, named_keys, searched_prefixes};
use crate::command::Family;
use crate::namespace::Namespaces;
use crate::{Args, CommandId as Id, Reply, Spec, Transaction, Watch};

/// The rejection of a command that a script has called.
#[derive(Clone, Debug, PartialEq)]
pub struct Denial {
    /// The error reply.
    pub reply: Reply,
    /// True if the script must end without effect, even if it has used `pcall`. Programs in a
    /// namespace were written for a single Redis server, and do not expect this error.
    pub aborts_script: bool,
}

impl Namespaces {
    /// Returns the common scope of a transaction's commands and watched keys.
    ///
    /// # Errors
    /// Returns the error reply if there is no common scope.
    pub fn scope_of_transaction(&self, transaction: &Transaction) -> Result<FullScope, Reply> {
        let calls = transaction.calls.iter();
        if calls.clone().any(|call| is_of_import(call.spec.id)) {
            return self.scope_of_import(transaction);
        }
        let calls = calls.map(|call| (call.db, call.spec, call.args.as_args()));
        self.scope_of_all(calls, &transaction.watches)
    }

    /// Returns the smallest range of slots that covers a transaction's commands, which must share
    /// one slot, and its watched keys. A shard that owns the range checks all watches atomically.
    ///
    /// Returns `None` for a script, which could access every slot of the range, and for an
    /// idempotency key, whose retry could be rejected after a split although it was applied.
    pub fn range_with_watches(&self, transaction: &Transaction) -> Option<FullScope> {
        let Transaction { calls, watches, idempotency } = transaction;
        if idempotency.is_some() || calls.iter().any(|call| call.spec.family == Family::Scripting) {
            return None;
        }
        let calls = calls.iter().map(|call| (call.db, call.spec, call.args.as_args()));
        let of_calls = self.scope_of_all(calls, &[]).ok()?;
        watches.iter().try_fold(of_calls, |all, it| all.with(self.scope_of_key(it.db, &it.key)))
    }

    #[expect(single_use_lifetimes, reason = "a lifetime can't be left out within `impl Trait`")]
    pub(super) fn scope_of_all<'a>(
        &self,
        mut calls: impl Iterator<Item = (u8, &'static Spec, Args<'a>)> + Clone,
        watches: &[Watch],
    ) -> Result<FullScope, Reply> {
        let of_calls = calls.clone().map(|(db, spec, args)| self.scope_of_part(db, spec, args));
        let of_watches = watches.iter().map(|it| Ok(Some(self.scope_of_key(it.db, &it.key))));
        let mut found = None;
        for scope in of_calls.chain(of_watches).filter_map(Result::transpose) {
            let scope = scope?;
            let first = *found.get_or_insert(scope);
            if first != scope {
                let mut keys = Vec::from_iter(watches.iter().map(|it| (it.db, &*it.key)));
                for (db, spec, args) in calls {
                    keys.append(&mut named_keys(db, spec, args));
                }
                return Err(self.conflict([first, scope], &keys));
            }
        }
        let without_keys = || calls.next().map(|(db, _, _)| self.scope_without_keys(db));
        Ok(found.or_else(without_keys).unwrap_or(FullScope::ROOT))
    }

    /// Returns the scope of an import's transaction, which has all slots between those of its keys.
    /// The import knows the shard map, and a transaction for each slot would cost a commit for
    /// every few keys. Import commands and flushes apply only to the group that has these keys.
    fn scope_of_import(&self, transaction: &Transaction) -> Result<FullScope, Reply> {
        let watches = transaction.watches.iter().filter(|it| it.seen != Watch::OF_IMPORT);
        let mut scopes = Vec::from_iter(watches.map(|it| self.scope_of_key(it.db, &it.key)));
        for call in transaction.calls.iter().filter(|call| !is_of_import(call.spec.id)) {
            let args = call.args.as_args();
            match self.need(call.db, call.spec, args)? {
                Need::One(scope) => scopes.push(scope),
                Need::SeveralSlots => {
                    let keys = named_keys(call.db, call.spec, args).into_iter();
                    scopes.extend(keys.map(|(db, key)| self.scope_of_key(db, key)));
                }
                Need::Nothing | Need::AllShards => {}
            }
        }
        let first = scopes.pop().unwrap_or(FullScope::ROOT);
        let add = |all: FullScope, one| all.with(one).ok_or_else(|| self.conflict([all, one], &[]));
        scopes.into_iter().try_fold(first, add)
    }

    /// Checks that a script running in the scope `own` may call the given command.
    ///
    /// # Errors
    /// The command accesses data outside the scope.
    pub fn admit_call(
        &self,
        own: FullScope,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) -> Result<(), Denial> {
        let reply = match self.scope_of_part(db, spec, args) {
            Ok(None) => return Ok(()),
            Ok(Some(other)) if own.with(other) == Some(own) => return Ok(()),
            Ok(Some(other)) => match (own.scope, other.scope) {
                (Scope::Root, _) => cross_slot(
                    "Script attempted to access a key, but was called without keys: with shards, \
                     pass it a key of the same slot",
                ),
                // A stale read can reach a replica from before the namespace was spread.
                (_, Scope::Whole) if own.namespace == other.namespace => return Ok(()),
                (Scope::Slots { .. }, Scope::Slots { .. }) => {
                    cross_slot("Script attempted to access keys that do not hash to the same slot")
                }
                _ => self.conflict([own, other], &[]),
            },
            Err(reply) => reply,
        };
        Err(match self.foreign_access(own, db, spec, args) {
            Some(reply) => Denial { reply, aborts_script: true },
            None => Denial { reply, aborts_script: own.scope == Scope::Whole },
        })
    }

    /// Returns the error for a script's call that accesses a namespace other than that of `own`.
    #[cold]
    fn foreign_access(&self, own: FullScope, db: u8, spec: &Spec, args: Args<'_>) -> Option<Reply> {
        if own.scope == Scope::Root {
            return None;
        }
        let keys = named_keys(db, spec, args);
        let named = keys.iter().map(|(db, key)| self.of_key(*db, key));
        let searched = searched_prefixes(db, spec, args).into_iter();
        let searched = searched.flat_map(|(db, start)| self.under(db, start));
        let other = named.chain(searched).find(|namespace| *namespace != own.namespace)?;
        Some(cross_slot(&format!(
            "Script runs in {}, but its {} accesses {}. The script had no effect: pass it a key of \
             the namespace that it uses, and use only that namespace",
            self.describe(own.namespace),
            spec.name,
            self.example_of(other, &keys)
        )))
    }

    /// Returns the scope of a command that is part of a transaction or a script.
    fn scope_of_part(
        &self,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) -> Result<Option<FullScope>, Reply> {
        match self.need(db, spec, args)? {
            Need::Nothing => Ok(None),
            Need::One(scope) => Ok(Some(scope)),
            Need::SeveralSlots => Err(self.several_scopes(db, spec, args)),
            // The router caches the script's body, and sends the body to other shards on demand.
            Need::AllShards if spec.id == Id::ScriptLoad && !self.is_slots_only() => Ok(None),
            Need::AllShards => Err(cross_slot(&format!(
                "{} works on all shards, so it can't be part of a transaction or a script",
                spec.name.replace('.', " ")
            ))),
        }
    }
}
