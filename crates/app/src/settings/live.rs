//! Parses the settings that can change without a restart, according to [`quorate_api::settings`].

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_api::duration::{self, LONGEST, MILLISECOND, SECOND};
use quorate_api::settings::{
    ALL, Definition, FieldAccessor, Kind, LOG_LEVEL, LiveSettings, MAX_CONNECTIONS, MAX_MEMORY,
    SettingOwner, find, find_by_redis_name,
};
use quorate_api::size;
use quorate_backup::ScheduleConfig;
use quorate_env::real::memory;
use tracing_subscriber::EnvFilter;

use crate::commands::backup;
use crate::failure::Failure;
use crate::flags::SERVE;
use crate::flags::table::ValueKind;
use crate::settings::layers::{Layers, Source, truth};
use crate::settings::{self, MB};

/// The range of a [`Kind::Milliseconds`] flag, which is the same as in Redis.
const MILLISECONDS: RangeInclusive<Duration> =
    Duration::ZERO..=Duration::from_millis(i64::MAX.unsigned_abs());

/// The action that applies a changed setting to a running node.
pub(crate) enum LiveUpdate {
    /// A new memory limit, which the node checks against its data and the other members.
    Memory(u64),
    /// A new value for another field of the node's [`LiveSettings`].
    Node(&'static Definition, FieldAccessor, u64),
    Connections(usize),
    Log(Box<EnvFilter>),
    Backups(Option<ScheduleConfig>),
}

impl LiveUpdate {
    /// Parses the flag `name`, which must need no restart. May read files.
    ///
    /// # Errors
    /// The flag's value is not valid.
    pub(crate) fn of(name: &str, layers: &Layers) -> Result<Self, Failure> {
        Ok(match find(name).map(|definition| (definition, definition.target)) {
            _ if name == MAX_MEMORY.name => Self::Memory(max_memory(layers)?),
            _ if name == MAX_CONNECTIONS.name => Self::Connections(connections(layers)?),
            Some((definition, SettingOwner::Node(field))) => {
                Self::Node(definition, field, number(definition, layers)?)
            }
            Some((_, SettingOwner::Log)) => Self::Log(Box::new(log_filter(layers)?)),
            // The flags of the backup destination have no `Definition`, but also belong to the
            // backup plan.
            _ => Self::Backups(backup::plan::of_node(layers)?),
        })
    }
}

/// Parses the live settings with which a node starts.
pub(super) fn of_node(layers: &Layers) -> Result<LiveSettings, Failure> {
    let mut live =
        LiveSettings { max_memory_bytes: max_memory(layers)?, ..LiveSettings::default() };
    for definition in ALL.iter().filter(|definition| definition.name != MAX_MEMORY.name) {
        if let SettingOwner::Node(field) = definition.target {
            (field.set)(&mut live, number(definition, layers)?);
        }
    }
    Ok(live)
}

/// Parses a numeric flag. A duration is returned in milliseconds, and a missing size as 0.
fn number(definition: &Definition, layers: &Layers) -> Result<u64, Failure> {
    let name = definition.name;
    let range = match definition.kind {
        Kind::Size { bytes_min } => {
            let bytes = layers.parse(name, |text| settings::bytes(text, bytes_min..=u64::MAX))?;
            return Ok(bytes.unwrap_or_default());
        }
        Kind::Milliseconds => {
            let parse = |text: &str| duration::parse(text, Some(MILLISECOND), MILLISECONDS);
            let time = layers.require(name, parse, "specify a duration")?;
            return Ok(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        }
        Kind::Number { min, max } => min..=max,
        Kind::Custom => 0..=u64::MAX,
    };
    layers.require(name, |text| settings::number(text, range), "specify a number")
}

fn max_memory(layers: &Layers) -> Result<u64, Failure> {
    if let Some(given) = layers.get(MAX_MEMORY.name)
        && let Some(percent) = given.text.trim().strip_suffix('%')
    {
        // Members exchange and compare a cluster-wide limit as a size.
        if *given.source == Source::Stored {
            return Err(given.refused(
                "a percentage is valid only in a node's flags, environment or configuration \
                 file; specify a size such as 4gb",
            ));
        }
        let percent = given.parse(|_| settings::number(percent.trim(), 1..=100))?;
        let unknown = || given.refused("the host's memory is unknown; specify a size such as 4gb");
        return Ok((memory::share(percent).ok_or_else(unknown)? / MB).max(1) * MB);
    }
    let bytes = number(&MAX_MEMORY, layers)?;
    Ok(if bytes == 0 { u64::MAX } else { bytes })
}

pub(super) fn connections(layers: &Layers) -> Result<usize, Failure> {
    Ok(usize::try_from(number(&MAX_CONNECTIONS, layers)?).unwrap_or(usize::MAX))
}

pub(super) fn log_filter(layers: &Layers) -> Result<EnvFilter, Failure> {
    Ok(layers.parse(LOG_LEVEL.name, settings::filter)?.unwrap_or_default())
}

/// The name that CONFIG has for the setting `name`.
pub(crate) fn in_config(name: &str) -> &str {
    find(name).and_then(|definition| definition.redis_name).unwrap_or(name)
}

/// The name of the setting that `typed` means, which may be its name in CONFIG.
pub(crate) fn name_of(typed: &str) -> String {
    let name = typed.trim().to_ascii_lowercase().replace('_', "-");
    find_by_redis_name(&name).map_or(name, |definition| definition.name.to_owned())
}

/// Normalizes `text`, a value of the setting `name`, so that equivalent values such as `1gb` and
/// `1024mb` are displayed identically.
pub(crate) fn normal(name: &str, text: &str) -> String {
    let Some(flag) = SERVE.flag(name) else { return text.to_owned() };
    let time = |plain| duration::parse(text, plain, Duration::ZERO..=LONGEST).map(duration::show);
    let normal = match flag.value {
        _ if flag.kind == ValueKind::Switch => Ok(truth(text).unwrap_or_default().to_string()),
        "SIZE" => size::parse(text).map(size::show),
        "TIME" => time(None),
        "MS" => time(Some(MILLISECOND)),
        // A URL may have a password.
        _ if text.contains("://") && text.contains('@') => Ok("(hidden)".to_owned()),
        _ => Ok(text.to_owned()),
    };
    normal.unwrap_or_else(|_| text.to_owned())
}

/// Converts `text` to the form that CONFIG accepts for `name`, in which durations have no unit.
///
/// # Errors
/// `text` has a unit, but is not a valid duration for the setting.
pub(crate) fn for_config(name: &str, text: &str) -> Result<String, String> {
    let unit = find(name).and_then(|definition| definition.redis_unit);
    let Some(unit) = unit.filter(|_| text.contains(char::is_alphabetic)) else {
        return Ok(text.trim().to_owned());
    };
    if let (Some(number), 1) = (text.trim().strip_suffix("us"), unit.as_micros()) {
        return Ok(number.trim().to_owned());
    }
    let parse = if unit == SECOND { duration::parse_seconds } else { duration::parse };
    Ok((parse(text, None, Duration::ZERO..=LONGEST)?.as_micros() / unit.as_micros()).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_setting_values_are_normalized_to_the_same_text() {
        for (name, texts, shown) in [
            ("max-memory", ["1024mb", "1 GiB"], "1gb"),
            ("backup-every", ["90m", "1.5h"], "1h30m"),
            ("busy-reply-threshold", ["5000", "5s"], "5s"),
            ("cluster-mode", ["", "off"], "false"),
            ("s3-endpoint", ["https://a:b@h", "http://a@h"], "(hidden)"),
        ] {
            assert_eq!(texts.map(|text| normal(name, text)), [shown, shown]);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_memory_limit_of_a_node_can_be_a_percentage() {
        let limit = |source: Source, text: &str| {
            let mut layer = settings::layers::Layer::new(source);
            layer.put("max-memory", text);
            max_memory(&Layers::new(SERVE, vec![layer]))
        };
        assert_eq!(limit(Source::Flag, "75%"), Ok(memory::default_limit() / MB * MB));
        for text in ["0%", "101%", "%", "-5%"] {
            assert!(limit(Source::Flag, text).is_err(), "{text}");
        }
        assert!(limit(Source::Stored, "75%").is_err());
    }

    #[test]
    fn a_live_setting_has_a_help_placeholder_exactly_if_it_has_a_serve_flag() {
        for definition in ALL {
            let has_flag = SERVE.flag(definition.name).is_some();
            assert_eq!(has_flag, definition.placeholder.is_some(), "{}", definition.name);
        }
    }

    #[test]
    fn redis_setting_names_are_accepted_and_durations_are_converted_to_redis_units() {
        assert_eq!(["maxmemory", "MAX_MEMORY"].map(name_of), ["max-memory", "max-memory"]);
        assert_eq!(for_config("timeout", "5m").unwrap(), "300");
        assert_eq!(for_config("slowlog-log-slower-than", "20ms").unwrap(), "20000");
        assert_eq!(for_config("slowlog-log-slower-than", "500us").unwrap(), "500");
        assert_eq!(for_config("slowlog-log-slower-than", "-1").unwrap(), "-1");
        assert!(for_config("timeout", "500ms").unwrap_err().contains("whole seconds"));
    }
}
