//! Adopts cluster-wide setting updates from other members, and publishes this node's updates.

use std::time::Duration;

use quorate_api::audit::{Category, Outcome, Record};
use quorate_http::settings::ChangeRequest;
use quorate_node::cluster_settings::{MAX_MEMORY, PublishedSettings, Update, VALUE_BYTES_MAX};

use super::{ChangeOrigin, SettingsTask};
use crate::settings::cluster_wide::BEFORE_JOINING;

/// How far a request may advance the version: a century in milliseconds. That tolerates a wrong
/// clock, but prevents a version so high that no later change could exceed it.
const VERSION_STEP_MAX: u64 = 100 * 365 * 86_400_000;
/// How often a node retries a cluster-wide memory limit that it has refused.
const ADOPT_PAUSE: Duration = Duration::from_secs(5);

impl SettingsTask {
    /// The version for the next cluster-wide change, or `None` outside a cluster. The wall clock
    /// orders changes that were made on different sides of a network partition.
    pub(super) fn next_version(&self) -> Option<u64> {
        let next = self.sources.cluster_wide.highest_version().saturating_add(1);
        self.running.is_member().then(|| next.max(self.running.env.clock.wall_ms()))
    }

    /// Refuses a request that can't become the cluster-wide value.
    pub(super) fn check_update(&self, changing: &ChangeRequest) -> Result<(), String> {
        let ChangeRequest { name, value, version, .. } = changing;
        let Some(version) = *version else { return Ok(()) };
        if value.as_ref().is_some_and(|value| value.len() > VALUE_BYTES_MAX) {
            return Err(format!(
                "a cluster-wide value is limited to {VALUE_BYTES_MAX} bytes; set {name} on each \
                 member with --node"
            ));
        }
        let next = self.next_version().ok_or(
            "this node has not joined a cluster, so it cannot set a cluster-wide value; omit the \
             version",
        )?;
        if version > next.saturating_add(VERSION_STEP_MAX) {
            return Err(format!("version {version} is too high; the next version is {next}"));
        }
        if self.sources.cluster_wide.get(name) > Some(Update { version, value: value.clone() }) {
            return Err(format!("a newer request has changed {name}; check its value and retry"));
        }
        Ok(())
    }

    /// Records and publishes a request that has been applied.
    pub(super) fn record_request(&mut self, changing: &ChangeRequest) {
        let ChangeRequest { name, value, version, .. } = changing;
        let cluster_wide = &mut self.sources.cluster_wide;
        match version.or((!self.running.is_member()).then_some(BEFORE_JOINING)) {
            Some(version) => {
                cluster_wide.record(name, Update { version, value: value.clone() }, None);
            }
            None => cluster_wide.dismiss_refusal(name),
        }
        self.publish();
    }

    pub(super) fn publish(&self) {
        let cluster_wide = &self.sources.cluster_wide;
        self.running.node.publish_settings(PublishedSettings {
            updates: cluster_wide.published(),
            // The version is 0 if this node has refused the last `max-memory` update, because the
            // data may have outgrown the limit that the node still has.
            limit_version: cluster_wide.applied_version(MAX_MEMORY),
            memory_capacity_bytes: self.running.memory_capacity_bytes,
        });
    }

    /// Applies the new updates of other members, and retries the updates that were refused.
    pub(super) async fn adopt_updates(&mut self) {
        let received = self.updates.borrow_and_update().clone();
        // One update can enable another, as a higher backup-keep allows a shorter backup-every.
        let mut count = usize::MAX;
        loop {
            let pending = self.sources.cluster_wide.pending(&received);
            if pending.len() >= count {
                break;
            }
            count = pending.len();
            for (name, update) in pending {
                self.adopt(&name, update).await;
            }
        }
        self.publish();
        self.store().await;
        // Whether this node may adopt a memory limit depends on the other members' current limits.
        let is_refused = self.sources.cluster_wide.is_refused(MAX_MEMORY);
        self.retry_adopt_at = is_refused.then(|| self.running.env.clock.now() + ADOPT_PAUSE);
    }

    async fn adopt(&mut self, name: &str, update: Update) {
        let known = self.sources.cluster_wide.get(name);
        // The node was admitted to the cluster with its current value, so a cluster-wide reset from
        // before it joined must not undo that value.
        if update.value.is_none() && known.is_some_and(|it| it.version == BEFORE_JOINING) {
            self.sources.cluster_wide.record(name, update, None);
            return;
        }
        let changing = ChangeRequest {
            name: name.to_owned(),
            value: update.value.clone(),
            is_check: false,
            // Force an explicit value, because other members have accepted it. A reset is not
            // forced: it restores this node's own memory limit, which nobody has compared with the
            // size of the data.
            is_forced: update.value.is_some(),
            version: Some(update.version),
        };
        let command = match &update.value {
            Some(value) => format!("config set {name} {value}"),
            None => format!("config reset {name}"),
        };
        let applied = self.apply(&changing, ChangeOrigin::Member).await;
        let mut outcome = applied
            .map_err(|why| format!("the cluster-wide `{command}` is not applied here: {why}"));
        if outcome.is_ok() && name == MAX_MEMORY {
            // A higher limit is always applied, but may still be below the other members' limits.
            let node = &self.running.node;
            outcome = node
                .check_adopted_memory_limit(node.own_memory_limit())
                .map_err(|why| format!("the other members ignore this node's max-memory: {why}"));
        }
        match outcome {
            Ok(()) => {
                self.sources.cluster_wide.record(name, update, None);
                tracing::info!("applied the cluster-wide `{command}`");
                let record = || Record::new(Category::Settings, "adopt").with(command);
                self.audit.note(Outcome::Ok, record);
            }
            Err(warning) => {
                if self.sources.cluster_wide.record(name, update, Some(warning.clone())) {
                    tracing::warn!("{warning}");
                }
            }
        }
    }
}
