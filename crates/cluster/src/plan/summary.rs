//! Holds the bounded summary of the traffic that one node, or the whole cluster, has seen.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::labels::{KeyPrefix, PrefixTable, covers};

/// The summary has one row per key prefix. Beyond this number of rows, only databases and
/// configured prefixes get a new row.
const ROWS_MAX: usize = 1024;
/// The maximum number of rows under one prefix, such as the `user:NAME:` rows under `user:`. The
/// traffic of further names is counted in the row of `user:`.
const CHILDREN_MAX: usize = 64;
pub(super) const CLIENTS_MAX: usize = 8;
pub(super) const EXAMPLES_MAX: usize = 16;
pub(super) const CALLERS_MAX: usize = 1024;

/// A client. All fields are printable ASCII.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct ClientInfo {
    pub(super) addr: String,
    pub(super) name: String,
    pub(super) user: String,
    pub(super) library: String,
}

impl ClientInfo {
    /// Omits the port, so that the connections of one pool count as one client.
    fn identity(&self) -> [&str; 4] {
        let host = self.addr.rsplit_once(':').map_or(self.addr.as_str(), |(host, _)| host);
        [host, &self.name, &self.user, &self.library]
    }

    pub(super) fn add_to(&self, clients: &mut Vec<Self>) {
        if clients.len() < CLIENTS_MAX && clients.iter().all(|it| it.identity() != self.identity())
        {
            clients.push(self.clone());
        }
    }
}

impl fmt::Display for ClientInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.addr)?;
        let fields = [("name", &self.name), ("user", &self.user), ("library", &self.library)];
        for (field, value) in fields.into_iter().filter(|(_, value)| !value.is_empty()) {
            write!(f, " {field}={value}")?;
        }
        Ok(())
    }
}

/// A request that a split would affect. All text is printable ASCII.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct ExampleRequest {
    pub(super) client: Option<ClientInfo>,
    pub(super) command: String,
    pub(super) keys: Vec<String>,
}

impl fmt::Display for ExampleRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.client {
            Some(client) => write!(f, "client {client} sent {}", self.command)?,
            None => write!(f, "an unknown client sent {}", self.command)?,
        }
        if self.keys.is_empty() { Ok(()) } else { write!(f, " with {}", self.keys.join(" and ")) }
    }
}

/// One row of a summary: the traffic of the keys that are counted under the prefix `label`.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct PrefixTraffic {
    pub(super) label: KeyPrefix,
    /// Rows whose keys were used together have the same number.
    pub(super) group: usize,
    pub(super) requests: u64,
    pub(super) writes: u64,
    pub(super) clients: Vec<ClientInfo>,
    /// Unused, but a coordinator of 0.6.0 requires this field.
    pub(super) has_scripts: bool,
    /// True if a request needs all keys under the label in one shard, like KEYS in a script.
    pub(super) is_searched: bool,
    /// A request that would fail if this cache were spread by hash slots.
    pub(super) prevents_spreading: Option<String>,
}

/// The traffic of one node, or of several nodes. Nodes of different versions exchange summaries as
/// JSON, so a new field needs a default, and no field can be removed.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Summary {
    /// Sorted by label.
    pub(super) rows: Vec<PrefixTraffic>,
    pub(super) has_overflowed: bool,
    /// One example of each kind of request that would fail.
    pub(super) broken: BTreeMap<String, ExampleRequest>,
    /// A client that has run each script. The map key is the one that the script would have in
    /// `broken`.
    pub(super) callers: BTreeMap<String, ClientInfo>,
    /// Two pipelined writes that would lose their order.
    pub(super) reordered: Option<ExampleRequest>,
    /// Two keys that one connection has written, and that the split would separate.
    pub(super) divided_writer: Option<ExampleRequest>,
    /// The lowest number of CPU cores among the nodes that have reported theirs.
    pub cores: Option<usize>,
}

impl Summary {
    fn position(&self, label: &KeyPrefix) -> Result<usize, usize> {
        self.rows.binary_search_by(|row| row.label.cmp(label))
    }

    /// Returns the row of `label`, and creates the row regardless of any limit.
    pub(super) fn row(&mut self, label: &KeyPrefix) -> &mut PrefixTraffic {
        let at = self.position(label).unwrap_or_else(|at| {
            let row = PrefixTraffic {
                label: label.clone(),
                group: self.rows.len(),
                ..PrefixTraffic::default()
            };
            self.rows.insert(at, row);
            at
        });
        self.rows.get_mut(at).expect("the row was found or inserted")
    }

    /// Returns the row of the prefix `label`, or of a shorter prefix if a new row would exceed
    /// `ROWS_MAX` or `CHILDREN_MAX`.
    pub(super) fn bounded_row(
        &mut self,
        labels: &PrefixTable,
        mut label: KeyPrefix,
    ) -> &mut PrefixTraffic {
        while self.position(&label).is_err()
            && let Some(parent) = labels.parent(&label)
        {
            let (Ok(first) | Err(first)) = self.position(&parent);
            let last_child = self.rows.get(first + CHILDREN_MAX);
            let is_crowded = last_child.is_some_and(|row| covers(&parent, &row.label));
            if self.rows.len() >= ROWS_MAX {
                self.has_overflowed = true;
            } else if parent.1.is_empty() || !is_crowded {
                break;
            }
            label = parent;
        }
        self.row(&label)
    }

    /// Merges `groups` into one group.
    pub(super) fn join(&mut self, groups: &BTreeSet<usize>) {
        if groups.len() > 1
            && let Some(first) = groups.first()
        {
            for row in self.rows.iter_mut().filter(|row| groups.contains(&row.group)) {
                row.group = *first;
            }
        }
    }

    /// Returns the rows of each group.
    pub(super) fn groups(&self) -> Vec<Vec<&PrefixTraffic>> {
        let mut groups = BTreeMap::<usize, Vec<&PrefixTraffic>>::new();
        for row in &self.rows {
            groups.entry(row.group).or_default().push(row);
        }
        groups.into_values().collect()
    }

    /// Adds the summary of another node.
    pub(super) fn merge(&mut self, labels: &PrefixTable, other: Self) {
        for rows in other.groups() {
            let mut groups = BTreeSet::new();
            for from in rows {
                let row = self.bounded_row(labels, from.label.clone());
                row.requests += from.requests;
                row.writes += from.writes;
                row.has_scripts |= from.has_scripts;
                row.is_searched |= from.is_searched;
                if row.prevents_spreading.is_none() {
                    row.prevents_spreading.clone_from(&from.prevents_spreading);
                }
                from.clients.iter().for_each(|client| client.add_to(&mut row.clients));
                groups.insert(row.group);
            }
            self.join(&groups);
        }
        self.has_overflowed |= other.has_overflowed;
        self.broken.extend(other.broken);
        self.callers.extend(other.callers);
        self.reordered = self.reordered.take().or(other.reordered);
        self.divided_writer = self.divided_writer.take().or(other.divided_writer);
        self.cores = self.cores.into_iter().chain(other.cores).min();
    }

    /// Returns the requests that would fail. The node that executes a script may not know the
    /// client, which is then taken from `callers`.
    pub(super) fn broken_requests(&self) -> Vec<ExampleRequest> {
        let complete = |(kind, example): (&String, &ExampleRequest)| ExampleRequest {
            client: example.client.as_ref().or_else(|| self.callers.get(kind)).cloned(),
            ..example.clone()
        };
        self.broken.iter().take(EXAMPLES_MAX).map(complete).collect()
    }
}
