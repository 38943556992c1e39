//! Applies runtime changes to settings, on behalf of CONFIG SET or the program that hosts the node.

use std::collections::BTreeMap;

use quorate_api::settings::{
    ACLLOG_MAX_LEN, Definition, MAX_CONNECTIONS, TIMEOUT, TRACKING_TABLE_MAX_KEYS,
};

use crate::atomic::ThreadSafeCell;
use crate::options::ValidatedChange;
use crate::server::PerThreadServer;
use crate::settings::KEY_EVENTS;

/// A numeric setting that the front-end stores itself.
pub(crate) struct NumericSetting<'a> {
    pub(crate) name: &'static str,
    pub(crate) value: &'a ThreadSafeCell<usize>,
    definition: &'static Definition,
}

/// A validated change of a setting. Calling the function applies the change.
pub(crate) type ApplyChangeFn<'a> = Box<dyn FnOnce() + 'a>;

impl PerThreadServer {
    pub(crate) fn own(&self) -> [NumericSetting<'_>; 4] {
        let own = |definition: &'static Definition, value| NumericSetting {
            name: definition.config_name(),
            value,
            definition,
        };
        [
            own(&ACLLOG_MAX_LEN, &self.shared.denials.rows_max),
            own(&MAX_CONNECTIONS, &self.connections_max),
            own(&TIMEOUT, &self.shared.idle_seconds_max),
            own(&TRACKING_TABLE_MAX_KEYS, &self.tracked_keys_max),
        ]
    }

    /// Returns the names and values of the changeable settings that apply only to this node.
    pub fn own_settings(&self) -> BTreeMap<String, String> {
        let settings = self.settings.borrow();
        let told = settings.iter().filter(|setting| setting.change.is_some());
        let own = self.own().map(|own| (own.name.to_owned(), own.value.get().to_string()));
        told.map(|setting| (setting.name.clone(), setting.current())).chain(own).collect()
    }

    /// Returns the names and values of the cluster-wide settings, which the Raft log replicates.
    pub fn shared_settings(&self) -> BTreeMap<String, String> {
        let events = (KEY_EVENTS, self.channels().key_events().to_string());
        let all = self.api().status().eviction.pairs().into_iter().chain([events]);
        all.map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Changes one setting.
    ///
    /// # Errors
    /// Returns Redis' error text if the value is invalid.
    pub fn set(&self, name: &str, value: &str) -> Result<(), String> {
        self.validate(name, value).map(|apply| apply())
    }

    /// Checks the value of one setting like [`PerThreadServer::set`], but changes nothing.
    ///
    /// # Errors
    /// Returns Redis' error text if the value is invalid.
    pub fn check(&self, name: &str, value: &str) -> Result<(), String> {
        self.validate(name, value).map(drop)
    }

    /// Checks that the open file limit can be raised for `connections` clients.
    ///
    /// # Errors
    /// Returns Redis' error text, which includes the highest possible number.
    pub fn check_connections_max(&self, connections: usize) -> Result<(), String> {
        let Some(raise_file_limit) = &self.raise_file_limit else { return Ok(()) };
        // Only an attempt shows whether the open file limit can be raised. The attempt also changes
        // how many connections the listeners accept, so the second call restores that.
        let possible = raise_file_limit(connections);
        raise_file_limit(self.connections_max.get());
        if possible < connections {
            return Err(format!(
                "The operating system is not able to handle the specified number of clients, try \
                 with {possible}"
            ));
        }
        Ok(())
    }

    /// Changes the connection limit to a value that [`PerThreadServer::check_connections_max`] has
    /// accepted.
    pub fn set_connections_max(&self, connections: usize) {
        self.store(&MAX_CONNECTIONS, &self.connections_max, connections);
    }

    /// Validates the new value of one setting without changing the setting.
    pub(crate) fn validate<'a>(
        &'a self,
        name: &'a str,
        value: &str,
    ) -> Result<ApplyChangeFn<'a>, String> {
        if let Some(own) = self.own().into_iter().find(|own| own.name == name) {
            let number = usize::try_from(own.definition.parse_config(value)?).unwrap_or(usize::MAX);
            if own.definition.name == MAX_CONNECTIONS.name {
                self.check_connections_max(number)?;
            }
            return Ok(Box::new(move || self.store(own.definition, own.value, number)));
        }
        let change = {
            let settings = self.settings.borrow();
            settings.iter().find(|setting| setting.name == name).and_then(|it| it.change.clone())
        };
        // A setting without a change function needs no action here: a fixed setting only gets here
        // with its current value, and a cluster-wide one is changed through the Raft log.
        let Some(change) = change else { return Ok(Box::new(|| ())) };
        let ValidatedChange { value, apply } = change(value)?;
        Ok(Box::new(move || {
            apply();
            let mut settings = self.settings.borrow_mut();
            if let Some(setting) = settings.iter_mut().find(|setting| setting.name == name) {
                setting.value = value;
            }
        }))
    }

    fn store(&self, definition: &Definition, cell: &ThreadSafeCell<usize>, number: usize) {
        if definition.name == MAX_CONNECTIONS.name
            && let Some(raise_file_limit) = &self.raise_file_limit
        {
            raise_file_limit(number);
        }
        if definition.name == TRACKING_TABLE_MAX_KEYS.name {
            self.api().limit_tracking(number);
        }
        cell.set(number);
        // Wake all connections, so that idle ones also see the new value, such as a new timeout.
        self.shared.registry.all().iter().for_each(|profile| profile.wake());
    }
}
