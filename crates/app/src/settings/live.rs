//! Defines which settings can change without a restart, and parses their values.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_api::duration::{self, LONGEST, MILLISECOND, SECOND};
use quorate_api::size;
use quorate_backup::Plan;
use quorate_http::settings::Change;
use tracing_subscriber::EnvFilter;

use crate::commands::backup;
use crate::failure::Failure;
use crate::flags::SERVE;
use crate::flags::table::ValueKind;
use crate::serve::memory;
use crate::settings::layers::{Layers, Source, truth};
use crate::settings::{self, MB};

const HISTORY_BYTES: RangeInclusive<u64> = 64 * 1024..=u64::MAX;
/// Even an empty node needs this much.
const MAX_MEMORY_BYTES: RangeInclusive<u64> = MB..=u64::MAX;
const BUSY: RangeInclusive<Duration> =
    Duration::ZERO..=Duration::from_millis(i64::MAX.unsigned_abs());
const CONNECTIONS: RangeInclusive<u64> = 1..=1_000_000;

/// Flags, and their names in CONFIG.
const IN_CONFIG: [(&str, &str); 6] = [
    ("max-memory", "maxmemory"),
    ("max-memory-policy", "maxmemory-policy"),
    ("max-connections", "maxclients"),
    ("busy-reply-threshold", "busy-reply-threshold"),
    ("busy-reply-threshold", "lua-time-limit"),
    ("log-level", "loglevel"),
];
/// The settings of CONFIG that are times, and their units.
const TIMES: [(&str, Duration); 4] = [
    ("timeout", SECOND),
    ("tcp-keepalive", SECOND),
    ("latency-monitor-threshold", MILLISECOND),
    ("slowlog-log-slower-than", Duration::from_micros(1)),
];

/// What must be done to put a setting into force.
pub(crate) enum Effect {
    Memory(u64),
    History(Option<u64>),
    Log(Box<EnvFilter>),
    Backups(Option<Plan>),
    /// CONFIG SET of this name and value.
    Config(String, String),
}

/// What it takes to change the flag `name`. No request can name a place for backups: whoever has
/// stolen a password could write files on the machine, or sign requests with its credentials.
/// Nor can one change their key, or turn encryption off.
pub(crate) fn change(name: &str) -> Change {
    match name {
        "max-memory-policy" => Change::Cluster,
        "backup-to" | "backup-key-file" => Change::Sighup,
        _ if name.starts_with("s3-") => Change::Sighup,
        "max-memory"
        | "max-connections"
        | "busy-reply-threshold"
        | "history-size"
        | "archive-every"
        | "log-level" => Change::Node,
        _ if name.starts_with("backup-") => Change::Node,
        _ => Change::Restart,
    }
}

/// The effect of the flag `name`, one that needs no restart. May read files.
///
/// # Errors
/// Its value is not valid.
pub(crate) fn effect(name: &str, layers: &Layers) -> Result<Effect, Failure> {
    let config = |value: String| Effect::Config(in_config(name).to_owned(), value);
    Ok(match name {
        "max-memory" => Effect::Memory(max_memory(layers)?),
        "max-connections" => config(connections(layers)?.to_string()),
        "busy-reply-threshold" => config(busy_threshold(layers)?.as_millis().to_string()),
        "history-size" => Effect::History(history_bytes(layers)?),
        "log-level" => Effect::Log(Box::new(log_filter(layers)?)),
        _ => Effect::Backups(backup::plan::of_node(layers)?),
    })
}

pub(super) fn max_memory(layers: &Layers) -> Result<u64, Failure> {
    if let Some(given) = layers.get("max-memory")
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
    let mut bytes = u64::MAX;
    settings::set(layers, "max-memory", MAX_MEMORY_BYTES, &mut bytes)?;
    Ok(bytes)
}

pub(super) fn connections(layers: &Layers) -> Result<usize, Failure> {
    let most = |text: &str| settings::number(text, CONNECTIONS);
    let most = layers.require("max-connections", most, "specify a number")?;
    Ok(usize::try_from(most).unwrap_or(usize::MAX))
}

pub(super) fn busy_threshold(layers: &Layers) -> Result<Duration, Failure> {
    let time = |text: &str| duration::parse(text, Some(MILLISECOND), BUSY);
    layers.require("busy-reply-threshold", time, "specify a duration")
}

pub(super) fn history_bytes(layers: &Layers) -> Result<Option<u64>, Failure> {
    let mut bytes = 0;
    settings::set(layers, "history-size", HISTORY_BYTES, &mut bytes)?;
    Ok((bytes > 0).then_some(bytes))
}

pub(super) fn log_filter(layers: &Layers) -> Result<EnvFilter, Failure> {
    Ok(layers.parse("log-level", settings::filter)?.unwrap_or_default())
}

/// The name that CONFIG has for the setting `name`.
pub(crate) fn in_config(name: &str) -> &str {
    IN_CONFIG.iter().find(|(flag, _)| *flag == name).map_or(name, |(_, other)| other)
}

/// The name of the setting that `typed` means, which may be its name in CONFIG.
pub(crate) fn name_of(typed: &str) -> String {
    let name = typed.trim().to_ascii_lowercase().replace('_', "-");
    IN_CONFIG.iter().find(|(_, other)| *other == name).map_or(name, |(flag, _)| (*flag).to_owned())
}

/// `text` in the one form that is shown for its meaning, so that `1gb` and `1024mb` don't differ.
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

/// `text` as CONFIG takes it for `name`: a time has no unit there.
///
/// # Errors
/// It has a unit, but is not a time that the setting can have.
pub(crate) fn for_config(name: &str, text: &str) -> Result<String, String> {
    let unit = TIMES.iter().find(|(known, _)| *known == name && text.contains(char::is_alphabetic));
    let Some((_, unit)) = unit else { return Ok(text.trim().to_owned()) };
    if let (Some(number), 1) = (text.trim().strip_suffix("us"), unit.as_micros()) {
        return Ok(number.trim().to_owned());
    }
    let parse = if *unit == SECOND { duration::parse_seconds } else { duration::parse };
    Ok((parse(text, None, Duration::ZERO..=LONGEST)?.as_micros() / unit.as_micros()).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_mean_the_same_are_shown_alike() {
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
    fn names_and_times_of_redis_are_understood() {
        assert_eq!(["maxmemory", "MAX_MEMORY"].map(name_of), ["max-memory", "max-memory"]);
        assert_eq!(for_config("timeout", "5m").unwrap(), "300");
        assert_eq!(for_config("slowlog-log-slower-than", "20ms").unwrap(), "20000");
        assert_eq!(for_config("slowlog-log-slower-than", "500us").unwrap(), "500");
        assert_eq!(for_config("slowlog-log-slower-than", "-1").unwrap(), "-1");
        assert!(for_config("timeout", "500ms").unwrap_err().contains("whole seconds"));
    }
}
