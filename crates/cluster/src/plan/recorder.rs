//! Examines every request of one node during a watch, and adds the result to a summary.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::namespace::{NamespaceId, Namespaces};
use quorate_api::scope::{CrossSlotReport, FullScope, is_divided};
use quorate_api::traffic::{ObservedAccess, Observer, Origin, ScriptRun};

use super::labels::{KeyPrefix, PrefixTable};
use super::rules::{Access, AccessKind, RoutingRules, accesses, calls, is_script, scope_of_run};
use super::summary::{CALLERS_MAX, ClientInfo, EXAMPLES_MAX, ExampleRequest, Summary};

const SHOWN_BYTES_MAX: usize = 96;
const SHOWN_COMMANDS_MAX: usize = 6;
/// The number of connections whose last write is remembered.
const PIPELINES_MAX: usize = 4096;
/// The number of pairs of a connection and a namespace whose last written key is remembered.
const WRITERS_MAX: usize = 16 * 1024;

/// The details of other clients that the watching user may see, as for MONITOR.
#[derive(Clone, Copy, Debug)]
pub struct ClientVisibility {
    /// True if the user may see the addresses, names and libraries of clients.
    pub clients: bool,
    /// True if the user may see the names of other users.
    pub users: bool,
}

#[derive(Debug)]
struct LastWrite {
    current: FullScope,
    future: FullScope,
    key: String,
}

/// A key that a connection has written.
#[derive(Debug)]
struct WrittenKey {
    label: KeyPrefix,
    future: NamespaceId,
    text: String,
}

/// The observer of one node during one watch.
#[derive(Debug)]
pub struct Recorder {
    rules: RoutingRules,
    labels: PrefixTable,
    spread_caches: Namespaces,
    visibility: ClientVisibility,
    last_writes: BTreeMap<u64, LastWrite>,
    /// The last key that each connection has written in each current namespace.
    written_keys: BTreeMap<(u64, NamespaceId), WrittenKey>,
    /// The requests that were observed so far.
    pub summary: Summary,
}

fn printable(bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(SHOWN_BYTES_MAX));
    format!("{}{}", shown.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}

fn describe_access(&(usage, db, bytes): &Access<'_>) -> String {
    let text = match usage {
        AccessKind::Key => format!("\"{}\"", printable(bytes)),
        AccessKind::Pattern => format!("the pattern \"{}*\"", printable(bytes)),
        AccessKind::NoKeys => "no declared keys".to_owned(),
    };
    if db == 0 { text } else { format!("{text} in database {db}") }
}

/// Describes the first key or pattern in `accesses`, and one that has a different scope under the
/// namespaces of `table`.
fn conflicting_keys(table: &Namespaces, accesses: &[Access<'_>]) -> Vec<String> {
    let scope = |&(usage, db, bytes): &Access<'_>| match usage {
        AccessKind::Key => Some(table.scope_of_key(db, bytes)),
        AccessKind::Pattern => table.scope_under(db, bytes),
        AccessKind::NoKeys => Some(table.scope_without_keys(db)),
    };
    let Some((first, rest)) = accesses.split_first() else { return Vec::new() };
    let own = scope(first);
    let other = rest.iter().find(|access| scope(access) != own);
    [first].into_iter().chain(other).map(describe_access).collect()
}

fn describe_command(request: ObservedAccess<'_>) -> String {
    let names =
        BTreeSet::from_iter(calls(request).map(|call| CrossSlotReport::name_of(call.spec.id)));
    let names = Vec::from_iter(names.into_iter().take(SHOWN_COMMANDS_MAX)).join(", ");
    match request {
        ObservedAccess::Command(..) => names,
        ObservedAccess::Transaction(..) => format!("MULTI ({names})"),
        ObservedAccess::ScriptCall(script, ..) => {
            format!("{} ({names})", printable(script.as_bytes()))
        }
    }
}

fn is_write(request: ObservedAccess<'_>) -> bool {
    calls(request).any(|call| call.spec.asked_for(call.args).is_write())
}

impl Observer for Recorder {
    fn observe(&mut self, request: ObservedAccess<'_>) {
        if self.rules.already_fails(request) {
            return;
        }
        let accesses = accesses(request);
        let mut client = None;
        if let ObservedAccess::Command(origin, _) | ObservedAccess::Transaction(origin, _) = request
        {
            let sender = self.describe_client(origin);
            self.record_callers(request, &sender);
            self.check_order(origin, request, &accesses);
            self.join_written_keys(origin, request, &accesses);
            client = Some(sender);
        }
        self.count(request, &accesses, client.as_ref());
        if self.summary.broken.len() < EXAMPLES_MAX
            && self.rules.breaks(&self.rules.future, request)
        {
            let command = describe_command(request);
            let kind = match request {
                ObservedAccess::ScriptCall(_, run, _) => self.kind_of_script(run),
                _ => command.clone(),
            };
            let keys = conflicting_keys(&self.rules.future, &accesses);
            self.summary.broken.entry(kind).or_insert(ExampleRequest { client, command, keys });
        }
    }
}

impl Recorder {
    pub(super) fn new(rules: RoutingRules, visibility: ClientVisibility) -> Self {
        Self {
            labels: rules.labels(),
            spread_caches: rules.spread_caches(),
            rules,
            visibility,
            last_writes: BTreeMap::new(),
            written_keys: BTreeMap::new(),
            summary: Summary::default(),
        }
    }

    fn describe_client(&self, mut origin: Origin<'_>) -> ClientInfo {
        if !self.visibility.clients {
            origin = Origin { addr: "?:0", name: "", library: "", ..origin };
        }
        ClientInfo {
            addr: printable(origin.addr.as_bytes()),
            name: printable(origin.name.as_bytes()),
            user: if self.visibility.users { printable(origin.user) } else { String::new() },
            library: printable(origin.library.as_bytes()),
        }
    }

    /// Returns an identifier for a script run. The node that serves the client and the node that
    /// executes the script compute the same identifier.
    fn kind_of_script(&self, run: &ScriptRun) -> String {
        let namespace = scope_of_run(&self.rules.future, run).namespace;
        format!("{:x}/{}/{namespace}", run.fingerprint, run.db)
    }

    fn record_callers(&mut self, request: ObservedAccess<'_>, client: &ClientInfo) {
        for call in calls(request).filter(is_script) {
            if self.summary.callers.len() < CALLERS_MAX {
                let kind = self.kind_of_script(&ScriptRun::of(call.db, call.spec, call.args));
                self.summary.callers.entry(kind).or_insert_with(|| client.clone());
            }
        }
    }

    /// Counts the request in the summary rows of its keys' prefixes, and puts the rows into one
    /// group if the keys must share a shard.
    fn count(
        &mut self,
        request: ObservedAccess<'_>,
        all: &[Access<'_>],
        client: Option<&ClientInfo>,
    ) {
        let is_split_up =
            matches!(request, ObservedAccess::Command(_, call) if is_divided(call.spec.id));
        let uses_cache = all.iter().any(|(_, db, bytes)| self.rules.caches.contains(*db, bytes));
        let mut obstacle = None;
        if uses_cache && self.rules.breaks(&self.spread_caches, request) {
            let keys = conflicting_keys(&self.spread_caches, all).join(" and ");
            obstacle = Some(format!("{} with {keys}", describe_command(request)));
        }
        let mut groups = BTreeSet::new();
        for &(usage, db, bytes) in all {
            let row = self.summary.bounded_row(&self.labels, self.labels.of_key(db, bytes));
            row.is_searched |= usage == AccessKind::Pattern;
            row.has_scripts |= matches!(request, ObservedAccess::ScriptCall(..));
            if row.prevents_spreading.is_none() {
                row.prevents_spreading.clone_from(&obstacle);
            }
            let is_first_in_group = groups.insert(row.group) && (is_split_up || groups.len() == 1);
            if is_first_in_group && let Some(client) = client {
                row.requests += 1;
                row.writes += u64::from(is_write(request));
                client.add_to(&mut row.clients);
            }
        }
        if !is_split_up {
            self.summary.join(&groups);
        }
    }

    /// Puts the prefixes that one connection writes to into one group, because they belong to one
    /// application. The application's frequent requests may use one prefix each, while a rare
    /// request combines the prefixes. For example, Sidekiq enqueues with two commands, but clears a
    /// queue in a transaction.
    ///
    /// Prefixes on the cache list are exempt, because the operator has declared their keys
    /// disposable.
    fn join_written_keys(
        &mut self,
        origin: Origin<'_>,
        request: ObservedAccess<'_>,
        all: &[Access<'_>],
    ) {
        // HTTP requests have no connection ID.
        if origin.id == 0 || !is_write(request) {
            return;
        }
        for access @ &(usage, db, bytes) in all {
            if usage != AccessKind::Key || self.rules.caches.contains(db, bytes) {
                continue;
            }
            let label = self.labels.of_key(db, bytes);
            let future = self.rules.future.of_key(db, bytes);
            let writer = (origin.id, self.rules.current.of_key(db, bytes));
            let last = self.written_keys.get(&writer);
            if last.is_some_and(|last| last.label == label && last.future == future) {
                continue;
            }
            let key = WrittenKey { label: label.clone(), future, text: describe_access(access) };
            let Some(last) = self.written_keys.insert(writer, key) else { continue };
            if last.future != future && self.summary.divided_writer.is_none() {
                self.summary.divided_writer = Some(ExampleRequest {
                    client: Some(self.describe_client(origin)),
                    command: "writes".to_owned(),
                    keys: vec![last.text, describe_access(access)],
                });
            }
            let groups =
                [last.label, label].map(|it| self.summary.bounded_row(&self.labels, it).group);
            self.summary.join(&groups.into());
        }
        while self.written_keys.len() > WRITERS_MAX {
            self.written_keys.pop_first();
        }
    }

    /// Looks for consecutive pipelined writes that are ordered now, but not after the split.
    fn check_order(&mut self, origin: Origin<'_>, request: ObservedAccess<'_>, all: &[Access<'_>]) {
        if !origin.is_pipelined {
            self.last_writes.remove(&origin.id);
        }
        let Some(first) = all.first() else { return };
        if self.summary.reordered.is_some() || !is_write(request) {
            return;
        }
        let current = self.rules.current.scope_of_key(first.1, first.2);
        let future = self.rules.future.scope_of_key(first.1, first.2);
        let write = LastWrite { current, future, key: describe_access(first) };
        if let Some(last) = self.last_writes.insert(origin.id, write)
            && last.current == current
            && last.future != future
        {
            self.summary.reordered = Some(ExampleRequest {
                client: Some(self.describe_client(origin)),
                command: "pipelined writes".to_owned(),
                keys: vec![last.key, describe_access(first)],
            });
        }
        if self.last_writes.len() > PIPELINES_MAX {
            self.last_writes.pop_first();
        }
    }
}
