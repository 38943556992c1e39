//! Determines the scope of a transaction, and checks the calls of a script against its scope.

use super::errors::cross_slot;
use super::{DataAccess, FullScope, Scope, is_of_import, named_keys, searched_prefixes};
use crate::command::{Family, Routing};
use crate::namespace::Namespaces;
use crate::{Args, CommandId as Id, Reply, Spec, Transaction, Watch};

/// The rejection of a command that a script has called.
#[derive(Clone, Debug, PartialEq)]
pub struct CallRejection {
    /// The error reply.
    pub reply: Reply,
    /// True if the script must end without effect, even if it has used `pcall`. Programs in a
    /// namespace were written for a single Redis server, and do not expect this error.
    pub aborts_script: bool,
}

/// The commands of a transaction, each with its database. An iterator avoids copying the commands
/// of a log entry.
pub(super) trait TransactionCalls<'a>:
    Iterator<Item = (u8, &'static Spec, Args<'a>)> + Clone
{
}

impl<'a, T: Iterator<Item = (u8, &'static Spec, Args<'a>)> + Clone> TransactionCalls<'a> for T {}

/// A borrowed transaction, from a client or from a log entry.
pub(super) struct TransactionRef<'w, C> {
    pub(super) calls: C,
    pub(super) watches: &'w [Watch],
    pub(super) has_idempotency_key: bool,
}

pub(super) fn queued(transaction: &Transaction) -> TransactionRef<'_, impl TransactionCalls<'_>> {
    TransactionRef {
        calls: transaction.calls.iter().map(|call| (call.db, call.spec, call.args.as_args())),
        watches: &transaction.watches,
        has_idempotency_key: transaction.idempotency.is_some(),
    }
}

impl<'a, C: TransactionCalls<'a>> TransactionRef<'_, C> {
    pub(super) fn is_of_import(&self) -> bool {
        self.calls.clone().any(|(_, spec, _)| is_of_import(spec.id))
    }

    /// Returns whether the transaction names a search index, and is harmless on any shard: it only
    /// reads, and has no script that could access further keys.
    pub(super) fn is_search(&self) -> bool {
        let is_plain_read = |(_, spec, args): (u8, &'static Spec, Args<'a>)| {
            spec.asked_for(args).is_read() && spec.family != Family::Scripting
        };
        self.watches.is_empty()
            && self.calls.clone().any(|(_, spec, _)| spec.routing == Routing::Index)
            && self.calls.clone().all(is_plain_read)
    }
}

impl Namespaces {
    /// Returns the common scope of a transaction's commands and watched keys.
    ///
    /// # Errors
    /// Returns the error reply if there is no common scope.
    pub fn scope_of_transaction(&self, transaction: &Transaction) -> Result<FullScope, Reply> {
        let queued = queued(transaction);
        if queued.is_of_import() {
            return self.scope_of_import(&queued);
        }
        self.scope_of_all(queued.calls, queued.watches)
    }

    /// Returns the smallest range of slots that covers a transaction's commands, which must share
    /// one slot, and its watched keys. A shard that owns the range checks all watches atomically.
    ///
    /// Returns `None` if the transaction has a script, which could access every slot of the range.
    /// Also returns `None` if the transaction has an idempotency key, because a retry after a split
    /// could be rejected although the first attempt was applied.
    pub fn range_with_watches(&self, transaction: &Transaction) -> Option<FullScope> {
        self.watched_range(&queued(transaction))
    }

    pub(super) fn watched_range<'a>(
        &self,
        queued: &TransactionRef<'_, impl TransactionCalls<'a>>,
    ) -> Option<FullScope> {
        let has_script = queued.calls.clone().any(|(_, spec, _)| spec.family == Family::Scripting);
        if queued.has_idempotency_key || has_script {
            return None;
        }
        let of_calls = self.scope_of_all(queued.calls.clone(), &[]).ok()?;
        let mut of_watches = queued.watches.iter().map(|it| self.scope_of_key(it.db, &it.key));
        of_watches.try_fold(of_calls, FullScope::with)
    }

    pub(super) fn scope_of_all<'a>(
        &self,
        calls: impl TransactionCalls<'a>,
        watches: &[Watch],
    ) -> Result<FullScope, Reply> {
        self.common_scope(calls, watches, Self::scope_of_part)
    }

    /// Returns the common scope of the commands of a transaction that do not name a search index,
    /// or `None` if those commands access no data.
    ///
    /// # Errors
    /// Returns the error reply if there is no common scope.
    pub fn scope_beside_searches(
        &self,
        transaction: &Transaction,
    ) -> Result<Option<FullScope>, Reply> {
        self.scope_without_searches(&queued(transaction))
    }

    pub(super) fn scope_without_searches<'a>(
        &self,
        queued: &TransactionRef<'_, impl TransactionCalls<'a>>,
    ) -> Result<Option<FullScope>, Reply> {
        let others = queued.calls.clone().filter(|(_, spec, _)| spec.routing != Routing::Index);
        if others.clone().all(|(db, spec, args)| self.scope_of_part(db, spec, args) == Ok(None)) {
            return Ok(None);
        }
        self.scope_of_all(others, &[]).map(Some)
    }

    /// Like [`Namespaces::scope_of_all`], but lets the shard check the keys that SORT derives from
    /// its patterns.
    pub(super) fn scope_of_all_with_derived_keys<'a>(
        &self,
        queued: &TransactionRef<'_, impl TransactionCalls<'a>>,
    ) -> Option<FullScope> {
        let mut routings = queued.calls.clone().map(|(_, spec, _)| spec.routing);
        if !routings.any(|routing| routing == Routing::KeysAndPatterns) {
            return None;
        }
        self.common_scope(
            queued.calls.clone(),
            queued.watches,
            Self::scope_of_part_with_derived_keys,
        )
        .ok()
    }

    fn common_scope<'a>(
        &self,
        mut calls: impl TransactionCalls<'a>,
        watches: &[Watch],
        scope_of: impl Fn(&Self, u8, &Spec, Args<'_>) -> Result<Option<FullScope>, Reply>,
    ) -> Result<FullScope, Reply> {
        let of_calls = calls.clone().map(|(db, spec, args)| scope_of(self, db, spec, args));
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

    /// Returns the scope of an import's transaction: the slot range from its lowest to its highest
    /// key slot. The import knows the shard map, and a transaction for each slot would cost a
    /// commit for every few keys. Import commands and flushes in the transaction apply only to the
    /// Raft group that owns the transaction's keys.
    pub(super) fn scope_of_import<'a>(
        &self,
        queued: &TransactionRef<'_, impl TransactionCalls<'a>>,
    ) -> Result<FullScope, Reply> {
        let watches = queued.watches.iter().filter(|it| it.seen != Watch::OF_IMPORT);
        let mut scopes = Vec::from_iter(watches.map(|it| self.scope_of_key(it.db, &it.key)));
        for (db, spec, args) in queued.calls.clone().filter(|(_, spec, _)| !is_of_import(spec.id)) {
            match self.need(db, spec, args)? {
                DataAccess::One(scope) => scopes.push(scope),
                DataAccess::SeveralSlots => {
                    let keys = named_keys(db, spec, args).into_iter();
                    scopes.extend(keys.map(|(db, key)| self.scope_of_key(db, key)));
                }
                DataAccess::Nothing | DataAccess::AllShards => {}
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
    ) -> Result<(), CallRejection> {
        let reply = match self.scope_of_part_with_derived_keys(db, spec, args) {
            Ok(None) => return Ok(()),
            Ok(Some(other)) if own.with(other) == Some(own) => return Ok(()),
            Ok(Some(other)) => match (own.scope, other.scope) {
                (Scope::Root, _) => cross_slot(
                    "Script attempted to access a key, but was called without keys: with shards, \
                     pass it a key of the same slot",
                ),
                // A stale read can reach a lagging replica whose namespace is not yet divided by
                // hash slots.
                (_, Scope::Whole) if own.namespace == other.namespace => return Ok(()),
                (Scope::Slots { .. }, Scope::Slots { .. }) => {
                    cross_slot("Script attempted to access keys that do not hash to the same slot")
                }
                _ => self.conflict([own, other], &[]),
            },
            Err(reply) => reply,
        };
        Err(match self.foreign_access(own, db, spec, args) {
            Some(reply) => CallRejection { reply, aborts_script: true },
            None => CallRejection { reply, aborts_script: own.scope == Scope::Whole },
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

    fn scope_of_part_with_derived_keys(
        &self,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) -> Result<Option<FullScope>, Reply> {
        match self.scope_with_derived_keys(db, spec, args) {
            Some(scope) => Ok(Some(scope)),
            None => self.scope_of_part(db, spec, args),
        }
    }

    /// Returns the scope of a command that is part of a transaction or a script.
    fn scope_of_part(
        &self,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) -> Result<Option<FullScope>, Reply> {
        match self.need(db, spec, args)? {
            DataAccess::Nothing => Ok(None),
            DataAccess::One(scope) => Ok(Some(scope)),
            DataAccess::SeveralSlots => Err(self.several_scopes(db, spec, args)),
            // The router caches the script's body, and sends the body to other shards on demand.
            DataAccess::AllShards if spec.id == Id::ScriptLoad => Ok(None),
            DataAccess::AllShards if spec.family == Family::Search => Err(cross_slot(&format!(
                "With shards, a transaction can search or read an index, but only without writes, \
                 scripts, watched keys and FT._LIST: send {} outside the transaction",
                spec.name
            ))),
            DataAccess::AllShards => Err(cross_slot(&format!(
                "{} works on all shards, so it can't be part of a transaction or a script",
                spec.name.replace('.', " ")
            ))),
        }
    }
}
