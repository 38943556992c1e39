//! Applies changed settings to the components of a running node.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use quorate::{Env, Server};
use quorate_api::settings::{MAX_CONNECTIONS, MAX_MEMORY};
use quorate_api::status::Role;
use quorate_api::{Api, size};
use quorate_backup::{ScheduleConfig, SchedulerHandle};
use quorate_env::real::memory;
use quorate_node::Node;

use crate::flags::SERVE;
use crate::serve::logging::SetFilterFn;
use crate::settings::live::{self, LiveUpdate};

/// A running node.
pub(crate) struct RunningNode {
    pub(super) env: Env,
    pub(super) node: Node,
    /// The memory of the machine or the control group when the node started.
    pub(super) memory_capacity_bytes: u64,
    /// The node's API. With shards, it covers all replicas in the process.
    api: Rc<dyn Api>,
    pub(super) resp: Rc<quorate_resp::PerThreadServer>,
    pub(super) http: Arc<quorate_http::Server>,
    refilter: SetFilterFn,
    backups: SchedulerHandle,
    /// The values of CONFIG at the start.
    defaults: BTreeMap<String, String>,
    /// The values of the CONFIG settings at startup, or as last set through this struct. A current
    /// value that differs comes from a client's CONFIG SET.
    pub(super) applied: BTreeMap<String, String>,
}

impl RunningNode {
    pub(crate) fn new(
        env: &Env,
        server: &Server,
        refilter: SetFilterFn,
        backups: SchedulerHandle,
    ) -> Self {
        let (node, (resp, http)) = (server.node().clone(), server.front_ends());
        let defaults = resp.own_settings();
        Self {
            env: env.clone(),
            node,
            memory_capacity_bytes: memory::in_all(),
            api: server.api(),
            resp,
            http,
            refilter,
            backups,
            applied: defaults.clone(),
            defaults,
        }
    }

    /// Returns the names of the node's CONFIG settings that have no flag.
    pub(super) fn names_without_flag(&self) -> Vec<String> {
        let names = self.defaults.keys().filter(|name| SERVE.flag(&live::name_of(name)).is_none());
        names.cloned().collect()
    }

    /// Returns the value that the CONFIG setting `name` had at startup.
    pub(super) fn default(&self, name: &str) -> String {
        self.defaults.get(name).cloned().unwrap_or_default()
    }

    /// Rejects a change that this member can't apply, even if other members can.
    pub(super) fn check(&self, effect: &LiveUpdate, is_forced: bool) -> Result<(), String> {
        let status = self.api.status();
        let used = status.engine_memory_bytes.saturating_sub(status.engine_waiting_bytes);
        let is_lower = |bytes| status.max_memory_bytes == 0 || bytes < status.max_memory_bytes;
        match *effect {
            LiveUpdate::Connections(connections) => self.resp.check_connections_max(connections),
            LiveUpdate::Memory(_) if is_forced || self.is_on_disk() => Ok(()),
            // A typo such as `4mb` for `4gb` would empty a cache.
            LiveUpdate::Memory(bytes) if bytes < used && is_lower(bytes) => Err(format!(
                "the data already uses {}, so a max-memory of {} means that {}. To lower the \
                 limit anyway, add --force",
                size::rounded(used),
                size::show(bytes),
                if status.eviction.policy.evicts() { "keys are evicted" } else { "writes fail" }
            )),
            _ => Ok(()),
        }
    }

    /// The ids of the keys with which backups are made.
    pub(super) fn key_ids(&self) -> String {
        self.node.status().backup.map(|backup| backup.schedule.key_ids).unwrap_or_default()
    }

    /// False while the node waits to be added to a cluster.
    pub(super) fn is_member(&self) -> bool {
        self.node.status().role != Role::Waiting
    }

    fn is_on_disk(&self) -> bool {
        self.node.status().engine == "disk"
    }

    /// Puts a setting into force.
    pub(super) fn apply(&mut self, effect: LiveUpdate) -> Result<(), String> {
        match effect {
            LiveUpdate::Memory(bytes) => {
                self.node.change_settings(|live| live.max_memory_bytes = bytes);
                self.record_applied(MAX_MEMORY.config_name());
            }
            LiveUpdate::Node(definition, field, number) => {
                self.node.change_settings(|live| (field.set)(live, number));
                self.record_applied(definition.config_name());
            }
            LiveUpdate::Connections(connections) => {
                self.resp.check_connections_max(connections)?;
                self.resp.set_connections_max(connections);
                self.record_applied(MAX_CONNECTIONS.config_name());
            }
            LiveUpdate::Log(filter) => {
                (self.refilter)(*filter).map_err(|error| error.to_string())?;
            }
            LiveUpdate::Backups(plan) => {
                let schedule = plan.as_ref().map(ScheduleConfig::schedule);
                self.backups.follow(plan).map_err(|error| error.to_string())?;
                self.node.set_backups(schedule);
            }
        }
        Ok(())
    }

    /// Validates a value for one of the settings that only CONFIG has.
    pub(super) fn check_without_flag(&self, name: &str, value: &str) -> Result<(), String> {
        self.resp.check(name, value)
    }

    /// Changes one of the settings that only CONFIG has.
    pub(super) fn set_without_flag(&mut self, name: &str, value: &str) -> Result<(), String> {
        self.resp.set(name, value)?;
        self.record_applied(name);
        Ok(())
    }

    /// Records the current value of `name` in CONFIG, so that a later CONFIG SET can be detected.
    fn record_applied(&mut self, name: &str) {
        self.applied.extend(self.resp.own_settings().remove_entry(name));
    }
}
