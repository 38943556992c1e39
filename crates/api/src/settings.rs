//! Defines the settings that a request can change on a running node.
//!
//! Flags, configuration files, `CONFIG` and `/v1/settings` all read the rows of [`ALL`].

mod table;

use std::time::Duration;

pub use self::table::*;
use crate::size;

/// Accesses one field of [`LiveSettings`] as a number of bytes or milliseconds. A size of 0 means
/// that the setting has no value.
#[derive(Clone, Copy, Debug)]
pub struct FieldAccessor {
    /// Reads the field.
    pub get: fn(&LiveSettings) -> u64,
    /// Writes the field.
    pub set: fn(&mut LiveSettings, u64),
}

/// The component that holds a setting's value, which determines how a change takes effect.
#[derive(Clone, Copy, Debug)]
pub enum SettingOwner {
    /// The node's [`LiveSettings`].
    Node(FieldAccessor),
    /// The node's Redis front-end.
    FrontEnd,
    /// The log filter of the process.
    Log,
    /// The node's backup plan.
    Backups,
    /// The Raft log, which replicates the value to all members.
    Cluster,
}

/// The type and range of a setting's value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// A number of bytes, with an optional unit.
    Size {
        /// The smallest value of the flag. Like Redis, `CONFIG SET` has no minimum.
        bytes_min: u64,
    },
    /// A duration whose default unit is the millisecond.
    Milliseconds,
    /// An unsigned integer.
    Number {
        /// The smallest value.
        min: u64,
        /// The largest value.
        max: u64,
    },
    /// A value that the setting's [`SettingOwner`] parses.
    Custom,
}

/// One setting.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// The name of the flag, or the name in `CONFIG` if the setting has no flag.
    pub name: &'static str,
    /// The setting's name in Redis, if Redis has the setting.
    pub redis_name: Option<&'static str>,
    /// An older name that Redis still accepts.
    pub redis_alias: Option<&'static str>,
    /// The unit in which `CONFIG` counts a duration that has no flag.
    pub redis_unit: Option<Duration>,
    /// The type and range of the value.
    pub kind: Kind,
    /// The component that holds the value.
    pub target: SettingOwner,
    /// The flag's default. Empty if there is none, or if the default depends on the machine.
    pub default: &'static str,
    /// The placeholder for the flag's value in the help, or `None` if the setting has no flag.
    pub placeholder: Option<&'static str>,
    /// The help text. Only the `quorate` binary shows this text, so the text may mention flags.
    pub help: &'static str,
}

impl Definition {
    const fn new(name: &'static str, help: &'static str, target: SettingOwner) -> Self {
        Self {
            name,
            redis_name: None,
            redis_alias: None,
            redis_unit: None,
            kind: Kind::Custom,
            target,
            default: "",
            placeholder: None,
            help,
        }
    }

    /// A setting that is a flag of `quorate serve`.
    const fn flag(
        name: &'static str,
        placeholder: &'static str,
        help: &'static str,
        target: SettingOwner,
    ) -> Self {
        Self { placeholder: Some(placeholder), ..Self::new(name, help, target) }
    }

    /// A Redis setting that has no flag.
    const fn config(name: &'static str, help: &'static str, target: SettingOwner) -> Self {
        Self::new(name, help, target).in_redis(name)
    }

    const fn in_redis(self, name: &'static str) -> Self {
        Self { redis_name: Some(name), ..self }
    }

    const fn alias(self, name: &'static str) -> Self {
        Self { redis_alias: Some(name), ..self }
    }

    const fn unit(self, unit: Duration) -> Self {
        Self { redis_unit: Some(unit), ..self }
    }

    const fn kind(self, kind: Kind) -> Self {
        Self { kind, ..self }
    }

    const fn default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    /// Returns the name that `CONFIG` uses for this setting.
    pub fn config_name(&self) -> &'static str {
        self.redis_name.unwrap_or(self.name)
    }

    /// Parses the value of a numeric setting in `CONFIG SET`.
    ///
    /// # Errors
    /// Returns Redis' error text if the value is invalid.
    pub fn parse_config(&self, text: &str) -> Result<u64, String> {
        if matches!(self.kind, Kind::Size { .. }) {
            return size::parse(text).map_err(|_| "argument must be a memory value".to_owned());
        }
        let number: u64 =
            text.parse().map_err(|_| "argument couldn't be parsed into an integer")?;
        match self.kind {
            Kind::Number { min, max } if !(min..=max).contains(&number) => {
                Err(format!("argument must be between {min} and {max} inclusive"))
            }
            _ => Ok(number),
        }
    }
}

/// Returns the setting whose [`Definition::name`] is `name`.
pub fn find(name: &str) -> Option<&'static Definition> {
    ALL.iter().find(|definition| definition.name == name)
}

/// Returns the setting that Redis calls `name`, which must be in lower case.
pub fn find_by_redis_name(name: &str) -> Option<&'static Definition> {
    ALL.iter().find(|it| it.redis_name == Some(name) || it.redis_alias == Some(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_identifies_one_setting() {
        for definition in ALL {
            assert_eq!(ALL.iter().filter(|other| other.name == definition.name).count(), 1);
            for name in definition.redis_name.into_iter().chain(definition.redis_alias) {
                assert_eq!(find_by_redis_name(name).unwrap().name, definition.name);
            }
        }
    }

    #[test]
    fn every_field_reads_back_what_was_written() {
        for definition in ALL {
            let SettingOwner::Node(field) = definition.target else { continue };
            let mut live = LiveSettings::default();
            for number in [1 << 30, 0] {
                (field.set)(&mut live, number);
                assert_eq!((field.get)(&live), number, "{}", definition.name);
            }
        }
    }
}
