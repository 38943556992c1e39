//! Compares the commands of a running source with Quorate's: the commands that the source's clients
//! have used but Quorate does not support, and the commands that the source has disabled.

use std::collections::BTreeMap;
use std::fmt;

use quorate_api::command::{self, missing, subcommand};
use quorate_client::halt::Outcome;
use quorate_client::redis::connection::{Connection, Info, items, text};
use quorate_client::shown;
use quorate_resp::Value;

/// The start of the summary of a subcommand that Quorate declares only to reject it.
const NOT_SUPPORTED: &str = "Not supported: ";
/// The commands with which Redis Cluster moves keys. They write, but not for an application.
const RESHARDING: [&str; 2] = ["migrate", "restore-asking"];
/// The commands that only a node that runs as `redis-server` supports.
const REDIS_SERVER_ONLY: [&str; 4] = ["bgsave", "lastsave", "save", "shutdown"];
/// The last version whose commands both Redis and Valkey have.
const COMMON_VERSION: [u64; 2] = [7, 2];

/// The calls of each command on all servers, by names such as `get` and `acl|save`.
#[derive(Debug, Default)]
pub(crate) struct CommandUsage(BTreeMap<String, u64>);

/// A command that the source has executed, and that Quorate does not support.
#[derive(Debug)]
pub(crate) struct UnsupportedCommand {
    name: String,
    calls: u64,
    advice: Option<&'static str>,
}

impl CommandUsage {
    /// Adds one server's reply to INFO commandstats.
    pub(crate) fn add(&mut self, stats: &Info) {
        for (name, figures) in stats.fields() {
            let calls = figures.split(',').find_map(|it| it.strip_prefix("calls=")?.parse().ok());
            if let Some((name, calls)) = name.strip_prefix("cmdstat_").zip(calls) {
                let total = self.0.entry(name.to_ascii_lowercase()).or_default();
                *total = total.saturating_add(calls);
            }
        }
    }

    /// Removes the calls of sentinels, which send one CONFIG REWRITE with each change of a role.
    pub(crate) fn remove_sentinels(&mut self) {
        for name in ["slaveof", "replicaof"] {
            let changes = self.0.remove(name).unwrap_or(0);
            if let Some(calls) = self.0.get_mut("config|rewrite") {
                *calls = calls.saturating_sub(changes);
            }
        }
    }

    pub(crate) fn unsupported(self) -> Vec<UnsupportedCommand> {
        let used = self.0.into_iter().filter(|(name, calls)| *calls > 0 && !is_internal(name));
        used.filter_map(|(name, calls)| UnsupportedCommand::of(name, calls)).collect()
    }
}

/// Returns true for a command that only replicas and modules send.
fn is_internal(name: &str) -> bool {
    name == "psync" || name.starts_with('_') || name.contains("._")
}

impl UnsupportedCommand {
    /// Returns `None` if Quorate supports the command.
    fn of(name: String, calls: u64) -> Option<Self> {
        let (container, sub) = name.split_once('|').unwrap_or((&name, ""));
        let spec = command::lookup(container.as_bytes());
        let advice = match (missing::why(container.as_bytes()), spec) {
            (Some(advice), _) => Some(advice),
            (None, None) => None,
            (None, Some(spec)) if sub.is_empty() || subcommand::of(spec.id).next().is_none() => {
                return None;
            }
            (None, Some(spec)) => match subcommand::find(spec.id, sub.as_bytes()) {
                Some(row) => Some(row.summary.strip_prefix(NOT_SUPPORTED)?.trim_end_matches('.')),
                None => missing::why_not_in(spec.name, sub.as_bytes()),
            },
        };
        Some(Self { name, calls, advice })
    }

    /// Asks `source` whether the command reads or writes an application's data.
    pub(crate) fn accesses_data(&self, source: &mut Connection) -> Outcome<bool> {
        if RESHARDING.contains(&self.name.as_str()) {
            return Ok(false);
        }
        let reply = source.call(&["COMMAND", "INFO", &self.name])?;
        let Some([_, _, flags, first_key, ..]) = items(&reply).first().map(items) else {
            return Ok(false);
        };
        let has = |flag: &str| items(flags).iter().filter_map(text).any(|it| it == flag);
        // A query of a module can read data without naming a key.
        let has_keys = *first_key != Value::Int(0) || has("movablekeys") || has("module");
        Ok((has("write") || has("readonly")) && has_keys && !has("admin"))
    }
}

impl fmt::Display for UnsupportedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.name.split('|').map(|word| shown::plain(word.to_uppercase().as_bytes()));
        let name = Vec::from_iter(words).join(" ");
        let unit = if self.calls == 1 { "call" } else { "calls" };
        write!(f, "{name} ({} {unit})", self.calls)?;
        self.advice.map_or(Ok(()), |advice| write!(f, ": {advice}"))?;
        if REDIS_SERVER_ONLY.contains(&self.name.as_str()) {
            f.write_str("; a node that runs as `redis-server` supports this command")?;
        }
        Ok(())
    }
}

/// Returns the commands that `rename-command` has removed from `source`, in lower case, or `None`
/// if the source does not describe its commands.
pub(crate) fn disabled(source: &mut Connection) -> Outcome<Option<Vec<String>>> {
    let Some(release) = source.info("server")?.get("redis_version").and_then(version) else {
        return Ok(None);
    };
    // Skip Quorate's own commands, whose `since` version is below 1, and the commands of modules,
    // whose names contain a dot.
    let expected = [1, 0]..=release.min(COMMON_VERSION);
    let specs = command::all()
        .filter(|spec| version(spec.since).is_some_and(|since| expected.contains(&since)))
        .filter(|spec| !spec.name.contains('.') && spec.name != "SENTINEL");
    let names = Vec::from_iter(specs.map(|spec| spec.name));
    let reply = source.call(&[&["COMMAND", "INFO"][..], &names].concat())?;
    if items(&reply).len() != names.len() {
        return Ok(None);
    }
    let absent = names.iter().zip(items(&reply)).filter(|(_, row)| items(row).is_empty());
    Ok(Some(absent.map(|(name, _)| name.to_ascii_lowercase()).collect()))
}

/// Parses the major and the minor number of a version.
fn version(text: &str) -> Option<[u64; 2]> {
    let mut numbers = text.split('.').map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(servers: &[&[(&str, u64)]]) -> CommandUsage {
        let mut usage = CommandUsage::default();
        for stats in servers {
            let line = |(name, calls): &(&str, u64)| {
                format!("cmdstat_{name}:calls={calls},usec=7,rejected_calls=1,failed_calls=0\r\n")
            };
            usage.add(&Info(stats.iter().map(line).collect()));
        }
        usage
    }

    fn listed(usage: CommandUsage) -> Vec<String> {
        usage.unsupported().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn unsupported_commands_and_subcommands_are_listed_with_their_calls_and_advice() {
        let supported = ["get", "client|setname", "xinfo|groups", "function|load", "JSON.SET"];
        let internal = ["psync", "replconf", "_FT._CREATEIFNX", "FT._ALTERIFNX"];
        let lines = listed(usage(&[
            &supported.map(|name| (name, 5)),
            &internal.map(|name| (name, 5)),
            &[("bgsave", 2), ("acl|save", 1), ("commandlog|get", 1), ("shutdown", 0)],
            &[("bgsave", 1), ("module|load", 1)],
        ]));
        let starts = [
            "ACL SAVE (1 call): changes to users are persisted automatically",
            "BGSAVE (3 calls): writes are always on disk",
            "COMMANDLOG GET (1 call)",
            "MODULE LOAD (1 call): Quorate cannot load modules",
        ];
        assert_eq!(lines.len(), starts.len(), "{lines:?}");
        for (line, start) in lines.iter().zip(starts) {
            assert!(line.starts_with(start), "{line}");
            assert_eq!(line.contains("`redis-server`"), start.starts_with("BGSAVE"), "{line}");
        }
    }

    #[test]
    fn config_rewrite_is_listed_as_unsupported_only_for_calls_not_made_by_sentinel() {
        for (rewrites, expected) in [(2, None), (3, Some("CONFIG REWRITE (1 call)"))] {
            let mut usage = usage(&[&[("slaveof", 2), ("config|rewrite", rewrites)]]);
            usage.remove_sentinels();
            let lines = listed(usage);
            let names = lines.iter().filter_map(|line| line.split(':').next());
            assert_eq!(Vec::from_iter(names), Vec::from_iter(expected));
        }
    }
}
