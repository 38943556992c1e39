//! Applies the router's rules to an observed request, for namespaces that do not exist yet.

use quorate_api::command::{Family, Flags, Routing};
use quorate_api::namespace::{NamespaceId, Namespaces};
use quorate_api::prefix::{Prefix, PrefixSet};
use quorate_api::scope::{ClientRequest, FullScope, decide, named_keys, searched_prefixes};
use quorate_api::shards::ShardMap;
use quorate_api::traffic::{ObservedAccess, ScriptRun};
use quorate_api::{Call, OwnedCall};

use super::labels::PrefixTable;

/// The current and the planned namespaces, under both of which each observed request is routed.
#[derive(Clone, Debug)]
pub(super) struct RoutingRules {
    pub(super) is_sharded: bool,
    /// [`Namespaces::whole`] if the cluster is unsharded.
    pub(super) current: Namespaces,
    pub(super) future: Namespaces,
    pub(super) caches: PrefixSet,
}

impl RoutingRules {
    /// Returns rules that find only the requests that any first split would break.
    pub(super) fn new(map: &ShardMap, caches: PrefixSet) -> Self {
        let is_sharded = map.count() > 0;
        let current =
            if is_sharded { Namespaces::clone(map.namespaces()) } else { Namespaces::whole() };
        Self { is_sharded, future: current.clone(), current, caches }
    }

    /// Makes `prefixes` a future namespace, unless they already are one, and returns its number.
    pub(super) fn separate(&mut self, prefixes: &[Prefix]) -> Result<NamespaceId, String> {
        if let Some(namespace) = self.future.find(prefixes) {
            return Ok(namespace);
        }
        let highest = self.future.prefixes().iter().map(|(_, id)| id).max().unwrap_or_default();
        let namespace = NamespaceId::new(u16::from(highest.number()) + 1)
            .ok_or("the cluster already has the maximum number of shards")?;
        self.future = self.future.with_namespace(namespace, prefixes)?;
        Ok(namespace)
    }

    pub(super) fn labels(&self) -> PrefixTable {
        PrefixTable::new(&self.current, &self.caches)
    }

    /// Returns a layout in which all caches form one spread namespace.
    pub(super) fn spread_caches(&self) -> Namespaces {
        let namespace = NamespaceId::new(2).expect("a cluster can have two shards");
        let prefixes = Vec::from_iter(self.caches.iter().map(|(prefix, ())| prefix.clone()));
        let table = Namespaces::whole().with_namespace(namespace, &prefixes);
        table.expect("both tables have the same limit").with_spread(namespace)
    }

    /// Returns true if `request` fails even without a further split.
    pub(super) fn already_fails(&self, request: ObservedAccess<'_>) -> bool {
        // A replica reports only the calls of a script that it has allowed, so those calls do not
        // fail under the current layout.
        let is_admitted = matches!(request, ObservedAccess::ScriptCall(..));
        self.is_sharded && !is_admitted && self.refuses(&self.current, request)
    }

    /// Returns true if changing the layout to `table` can break `request`.
    pub(super) fn breaks(&self, table: &Namespaces, request: ObservedAccess<'_>) -> bool {
        self.refuses(table, request)
            || (displaces_script(table, request) && !displaces_script(&self.current, request))
            || calls(request).any(|call| self.may_move_derived_keys(table, &call))
    }

    /// Returns true if `table` moves keys that a BY or GET pattern of SORT can name. The observed
    /// request does not show which of those keys the command reads.
    fn may_move_derived_keys(&self, table: &Namespaces, call: &Call<'_>) -> bool {
        let is_divided_further = |(db, start)| {
            let namespaces = table.under(db, start);
            namespaces.len() > 1 && namespaces != self.current.under(db, start)
        };
        call.spec.routing == Routing::KeysAndPatterns
            && searched_prefixes(call.db, call.spec, call.args).into_iter().any(is_divided_further)
    }

    fn refuses(&self, table: &Namespaces, request: ObservedAccess<'_>) -> bool {
        let request = match request {
            ObservedAccess::Command(_, call) => ClientRequest::Command(call),
            ObservedAccess::Transaction(_, transaction) => ClientRequest::Transaction(transaction),
            ObservedAccess::ScriptCall(_, run, Call { db, spec, args, .. }) => {
                return table.admit_call(scope_of_run(table, run), db, spec, args).is_err();
            }
        };
        decide(table, || &self.caches, request).may_be_refused()
    }
}

pub(super) fn scope_of_run(table: &Namespaces, run: &ScriptRun) -> FullScope {
    match &run.key {
        Some(key) => table.scope_of_key(run.db, key),
        None => table.scope_without_keys(run.db),
    }
}

/// Returns true if a transaction makes a script without keys run in another scope than the script
/// would have alone. The script's observed calls are checked against the scope that it has alone,
/// so they do not prove that the transaction works.
fn displaces_script(table: &Namespaces, request: ObservedAccess<'_>) -> bool {
    let ObservedAccess::Transaction(_, transaction) = request else { return false };
    let mut scripts = calls(request).filter(is_script_without_keys).peekable();
    scripts.peek().is_some()
        && table
            .scope_of_transaction(transaction)
            .is_ok_and(|scope| scripts.any(|call| table.scope_without_keys(call.db) != scope))
}

pub(super) fn is_script(call: &Call<'_>) -> bool {
    call.spec.family == Family::Scripting && call.spec.flags.has(Flags::TRIED)
}

fn is_script_without_keys(call: &Call<'_>) -> bool {
    is_script(call) && named_keys(call.db, call.spec, call.args).is_empty()
}

/// Returns the commands of `request`.
pub(super) fn calls(request: ObservedAccess<'_>) -> impl Iterator<Item = Call<'_>> {
    let (single, queued): (_, &[OwnedCall]) = match request {
        ObservedAccess::Command(_, call) | ObservedAccess::ScriptCall(_, _, call) => {
            (Some(call), &[])
        }
        ObservedAccess::Transaction(_, transaction) => (None, transaction.calls.as_slice()),
    };
    single.into_iter().chain(queued.iter().map(OwnedCall::as_call))
}

/// How a request uses a key or a key prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccessKind {
    Key,
    /// The request can access any key that starts with the prefix.
    Pattern,
    /// A script without keys runs in the namespace of the empty prefix.
    NoKeys,
}

/// The kind of access, a database, and a key or prefix.
pub(super) type Access<'a> = (AccessKind, u8, &'a [u8]);

/// Returns everything that determines the scope of `request`.
pub(super) fn accesses(request: ObservedAccess<'_>) -> Vec<Access<'_>> {
    let mut all: Vec<Access<'_>> = Vec::new();
    match request {
        ObservedAccess::Command(..) => {}
        ObservedAccess::Transaction(_, transaction) => {
            all.extend(transaction.watches.iter().map(|it| (AccessKind::Key, it.db, &*it.key)));
        }
        ObservedAccess::ScriptCall(_, run, _) => {
            let usage = if run.key.is_some() { AccessKind::Key } else { AccessKind::NoKeys };
            all.push((usage, run.db, run.key.as_deref().unwrap_or_default()));
        }
    }
    for call in calls(request) {
        let keys = named_keys(call.db, call.spec, call.args);
        if keys.is_empty() && is_script(&call) {
            all.push((AccessKind::NoKeys, call.db, b"".as_slice()));
        }
        // The router sends a top-level SCAN, KEYS or FLUSHDB to every shard that is involved.
        let is_top_level = matches!(request, ObservedAccess::Command(..));
        let needs_one_shard =
            matches!(call.spec.routing, Routing::TwoDatabases | Routing::NewIndex);
        if is_top_level && keys.is_empty() && !needs_one_shard {
            continue;
        }
        all.extend(keys.into_iter().map(|(db, key)| (AccessKind::Key, db, key)));
        let patterns = searched_prefixes(call.db, call.spec, call.args);
        all.extend(patterns.into_iter().map(|(db, start)| (AccessKind::Pattern, db, start)));
    }
    all
}
