//! Compares the settings of a running source on which an application may depend with those of the
//! cluster, because an import does not copy settings.

use quorate_api::limits::DATABASES;
use quorate_api::{EvictionSettings, KeyEvents};
use quorate_client::halt::Outcome;
use quorate_client::redis::connection::{Connection, items, text};
use quorate_client::shown;

const NOTIFICATIONS: &str = "notify-keyspace-events";

/// The compared settings of one server. A value is `None` if the server does not report it.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    notifications: Option<String>,
    policy: Option<String>,
    timeout: Option<String>,
    databases: Option<String>,
}

impl Settings {
    pub(crate) fn read(server: &mut Connection) -> Outcome<Self> {
        // Unlike CONFIG, INFO is available on hosted services.
        let policy = server.info("memory")?.get("maxmemory_policy").map(str::to_owned);
        let mut get = |name: &str| -> Outcome<Option<String>> {
            Ok(items(&server.call(&["CONFIG", "GET", name])?).get(1).and_then(text))
        };
        Ok(Self {
            notifications: get(NOTIFICATIONS)?,
            policy,
            timeout: get("timeout")?,
            databases: get("databases")?,
        })
    }

    /// Returns the names of the settings that the server does not report.
    pub(crate) fn unknown(&self) -> impl Iterator<Item = &'static str> {
        let all = [
            (NOTIFICATIONS, &self.notifications),
            (EvictionSettings::POLICY, &self.policy),
            ("timeout", &self.timeout),
            ("databases", &self.databases),
        ];
        all.into_iter().filter(|(_, value)| value.is_none()).map(|(name, _)| name)
    }

    /// Returns a note for each setting of a source that has another effect than in `cluster`.
    pub(crate) fn notes(&self, cluster: &Self) -> Vec<String> {
        let notes = [
            self.notifications.as_deref().and_then(|flags| notifications(flags, cluster)),
            self.policy.as_deref().and_then(|policy| eviction(policy, cluster)),
            self.timeout.as_deref().and_then(|seconds| timeout(seconds, cluster)),
            self.databases.as_deref().and_then(databases),
        ];
        notes.into_iter().flatten().collect()
    }
}

fn notifications(flags: &str, cluster: &Settings) -> Option<String> {
    let events = KeyEvents::parse(flags.as_bytes());
    let own = cluster.notifications.as_ref().and_then(|it| KeyEvents::parse(it.as_bytes()));
    if events.is_some_and(|events| events.is_silent() || Some(events) == own) {
        return None;
    }
    let flags = shown::plain(flags.as_bytes());
    let unsupported =
        if events.is_none() { ", without the flags that Quorate rejects" } else { "" };
    Some(format!(
        "the source publishes keyspace notifications, but its settings are not copied; if your \
         application subscribes to them, run CONFIG SET {NOTIFICATIONS} {flags} in the \
         cluster{unsupported}"
    ))
}

fn eviction(policy: &str, cluster: &Settings) -> Option<String> {
    if policy == "noeviction" || cluster.policy.as_deref() == Some(policy) {
        return None;
    }
    let is_supported = EvictionSettings::default().set(EvictionSettings::POLICY, policy).is_ok();
    let policy = shown::plain(policy.as_bytes());
    let (but, own) = match is_supported {
        true => ("but its settings are not copied", policy.as_str()),
        false => ("which Quorate does not support", "allkeys-lru"),
    };
    Some(format!(
        "the source evicts keys with the maxmemory-policy {policy}, {but}; for a cache, run \
         `quorate config set max-memory-policy {own}` after the import. `quorate cache add` limits \
         eviction to some keys"
    ))
}

fn timeout(seconds: &str, cluster: &Settings) -> Option<String> {
    let own = cluster.timeout.as_deref().unwrap_or("0");
    if seconds == own {
        return None;
    }
    let seconds = shown::plain(seconds.as_bytes());
    Some(format!(
        "the timeout for idle connections is {seconds} seconds on the source and {own} in the \
         cluster, where 0 means never; to apply the source's value, run `quorate config set \
         timeout {seconds}`"
    ))
}

fn databases(count: &str) -> Option<String> {
    let count: u64 = count.parse().ok()?;
    (count > DATABASES.into()).then(|| {
        format!(
            "the source has {count} databases, but Quorate has {DATABASES}; if your application \
             selects a higher database, choose a lower number, and map it with --db FROM:TO"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(values: [&str; 4]) -> Settings {
        let [notifications, policy, timeout, databases] = values.map(|it| Some(it.to_owned()));
        Settings { notifications, policy, timeout, databases }
    }

    fn defaults() -> Settings {
        settings(["", "noeviction", "0", "16"])
    }

    #[test]
    fn the_import_warns_about_keyspace_notifications_only_if_the_source_publishes_any() {
        for silent in ["", "KE", "x"] {
            assert_eq!(notifications(silent, &defaults()), None, "{silent}");
        }
        let note = notifications("xE", &defaults()).unwrap();
        assert!(note.ends_with("CONFIG SET notify-keyspace-events xE in the cluster"), "{note}");
        assert!(notifications("Em", &defaults()).unwrap().ends_with("flags that Quorate rejects"));
    }

    #[test]
    fn each_source_setting_that_differs_from_the_cluster_is_reported_with_a_remedy() {
        assert_eq!(defaults().notes(&defaults()), [""; 0]);
        let source = settings(["xE", "volatile-ttl", "300", "32"]);
        let notes = source.notes(&defaults());
        let remedies = ["events xE", "max-memory-policy volatile-ttl`", "timeout 300`", "--db"];
        assert_eq!(notes.len(), remedies.len());
        for (note, remedy) in notes.iter().zip(remedies) {
            assert!(note.contains(remedy), "{note}");
        }
        assert_eq!(source.notes(&settings(["Ex", "volatile-ttl", "300", "16"])), notes[3..]);
        assert!(eviction("newest-first", &defaults()).unwrap().contains("does not support"));
    }

    #[test]
    fn a_setting_that_the_source_does_not_report_is_named() {
        let source = Settings { notifications: None, ..defaults() };
        assert_eq!(Vec::from_iter(source.unknown()), [NOTIFICATIONS]);
        assert_eq!(Settings::default().notes(&defaults()), [""; 0]);
    }
}
