//! Records in the data directory which cluster-wide setting updates a node has processed.
//!
//! The effective values are in `StoredSettings`. This record ensures that the node applies each
//! update only once, so an old update cannot undo a later change that was made on this node alone.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use quorate_node::cluster_settings::{SETTINGS_MAX, Update, Updates};
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::settings::stored::{read_json, write_json};

const FILE: &str = "cluster-settings.json";

/// The version of a value that was set before the node joined a cluster. It is never published.
pub(crate) const BEFORE_JOINING: u64 = 0;

/// The last processed update of each setting, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterSettingUpdates(BTreeMap<String, Entry>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    version: u64,
    value: Option<String>,
    /// Why this node could not apply the update.
    refusal: Option<String>,
}

impl Entry {
    fn update(&self) -> Update {
        Update { version: self.version, value: self.value.clone() }
    }
}

impl ClusterSettingUpdates {
    /// Reads the file in the data directory `dir`.
    ///
    /// # Errors
    /// The file exists and can't be read.
    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        read_json(dir, FILE)
    }

    /// Replaces the file in `dir`, atomically and durably.
    ///
    /// # Errors
    /// The file can't be written.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        write_json(dir, FILE, self)
    }

    pub(crate) fn get(&self, name: &str) -> Option<Update> {
        self.0.get(name).map(Entry::update)
    }

    /// The version of the last update of `name`, or 0 if this node could not apply that update.
    pub(crate) fn applied_version(&self, name: &str) -> u64 {
        self.0.get(name).filter(|entry| entry.refusal.is_none()).map_or(0, |entry| entry.version)
    }

    /// True if this node could not apply the last update of `name`.
    pub(crate) fn is_refused(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|entry| entry.refusal.is_some())
    }

    pub(crate) fn highest_version(&self) -> u64 {
        self.0.values().map(|entry| entry.version).max().unwrap_or(0)
    }

    /// Records a processed update. Returns false if nothing has changed.
    pub(crate) fn record(&mut self, name: &str, update: Update, refusal: Option<String>) -> bool {
        let entry = Entry { version: update.version, value: update.value, refusal };
        let has_space = self.0.len() < SETTINGS_MAX || self.0.contains_key(name);
        has_space && self.0.insert(name.to_owned(), entry.clone()) != Some(entry)
    }

    /// Stops retrying a refused update, because the operator has chosen a value for this node.
    pub(crate) fn dismiss_refusal(&mut self, name: &str) {
        if let Some(entry) = self.0.get_mut(name) {
            entry.refusal = None;
        }
    }

    /// Returns the refused updates and the unprocessed updates in `received`, oldest first.
    pub(crate) fn pending(&self, received: &Updates) -> Vec<(String, Update)> {
        let refused = self.0.iter().filter(|(_, entry)| entry.refusal.is_some());
        let mut pending: Updates = refused.map(|(name, it)| (name.clone(), it.update())).collect();
        for (name, update) in received {
            if self.get(name).as_ref() < Some(update) {
                pending.insert(name.clone(), update.clone());
            }
        }
        let mut pending = Vec::from_iter(pending);
        pending.sort_by_key(|(_, update)| update.version);
        pending
    }

    /// Returns the updates to send to other members. An update is never withdrawn, even if this
    /// node overrides it: a member that has missed the update would then enforce an older value.
    pub(crate) fn published(&self) -> Updates {
        let current = self.0.iter().filter(|(_, entry)| entry.version != BEFORE_JOINING);
        current.map(|(name, entry)| (name.clone(), entry.update())).collect()
    }

    /// Describes the updates that this node could not apply.
    pub(crate) fn warning(&self) -> Option<String> {
        let refusals = Vec::from_iter(self.0.values().filter_map(|it| it.refusal.as_deref()));
        (!refusals.is_empty()).then(|| refusals.join("; "))
    }
}
