//! Applies runtime changes to settings, on behalf of CONFIG SET or the program that hosts the node.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::atomic::ThreadSafeCell;
use crate::server::Server;
use crate::settings::KEY_EVENTS;

const MAXCLIENTS: &str = "maxclients";
const TRACKED_KEYS: &str = "tracking-table-max-keys";
/// The upper bound of `maxclients`, which exceeds the number of ports on any machine.
const MAXCLIENTS_MAX: usize = 1_000_000;
/// ACL LOG builds its reply without yielding, so it must be short. The audit log keeps more.
const ACL_LOG_ROWS_MAX: usize = 10_000;
/// The upper bound of the `timeout` setting, as in Redis.
const TIMEOUT_SECONDS_MAX: usize = i32::MAX as usize;

/// A numeric setting that the front-end stores itself, with its valid range.
pub(crate) struct NumericSetting<'a> {
    pub(crate) name: &'static str,
    pub(crate) value: &'a ThreadSafeCell<usize>,
    range: RangeInclusive<usize>,
}

impl Server {
    pub(crate) fn own(&self) -> [NumericSetting<'_>; 4] {
        let own = |name, value, range| NumericSetting { name, value, range };
        [
            own("acllog-max-len", &self.shared.denials.rows_max, 0..=ACL_LOG_ROWS_MAX),
            own(MAXCLIENTS, &self.connections_max, 1..=MAXCLIENTS_MAX),
            own("timeout", &self.shared.idle_seconds_max, 0..=TIMEOUT_SECONDS_MAX),
            own(TRACKED_KEYS, &self.tracked_keys_max, 0..=isize::MAX.cast_unsigned()),
        ]
    }

    /// Returns the names and values of the changeable settings that apply only to this node.
    pub fn own_settings(&self) -> BTreeMap<String, String> {
        let settings = self.settings.borrow();
        let told = settings.iter().filter(|setting| setting.change.is_some());
        let own = self.own().map(|own| (own.name.to_owned(), own.value.get().to_string()));
        told.map(|setting| (setting.name.clone(), setting.value.clone())).chain(own).collect()
    }

    /// Returns the names and values of the cluster-wide settings, which the Raft log replicates.
    pub fn shared_settings(&self) -> BTreeMap<String, String> {
        let events = (KEY_EVENTS, self.channels().key_events().to_string());
        let all = self.api().status().eviction.pairs().into_iter().chain([events]);
        all.map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Changes one setting and returns its old value.
    ///
    /// # Errors
    /// Returns Redis' error text if the value is invalid.
    pub fn set(&self, name: &str, value: &str) -> Result<String, String> {
        if let Some(own) = self.own().into_iter().find(|own| own.name == name) {
            let number =
                value.parse().map_err(|_| "argument couldn't be parsed into an integer")?;
            if !own.range.contains(&number) {
                let (low, high) = own.range.into_inner();
                return Err(format!("argument must be between {low} and {high} inclusive"));
            }
            if own.name == MAXCLIENTS {
                let raise_file_limit = self.raise_file_limit.as_ref();
                let possible =
                    raise_file_limit.map_or(number, |raise_file_limit| raise_file_limit(number));
                if possible < number {
                    return Err(format!(
                        "The operating system is not able to handle the specified number of \
                         clients, try with {possible}"
                    ));
                }
            }
            if own.name == TRACKED_KEYS {
                self.api().limit_tracking(number);
            }
            let old = own.value.replace(number);
            // Idle connections must see the new limit, too.
            self.shared.registry.all().iter().for_each(|profile| profile.wake());
            return Ok(old.to_string());
        }
        let change = {
            let settings = self.settings.borrow();
            settings.iter().find(|setting| setting.name == name).and_then(|it| it.change.clone())
        };
        // There is nothing to do: a fixed setting only gets here with its current value, and a
        // cluster-wide setting is changed through the Raft log.
        let Some(change) = change else { return Ok(value.to_owned()) };
        let value = change(value)?;
        let mut settings = self.settings.borrow_mut();
        let setting = settings.iter_mut().find(|setting| setting.name == name);
        let setting = setting.ok_or("the setting no longer exists")?;
        Ok(std::mem::replace(&mut setting.value, value))
    }
}
