//! Reports the settings of a running source on which an application may depend, because an import
//! does not copy settings.

use quorate_api::KeyEvents;
use quorate_client::halt::Outcome;
use quorate_client::redis::connection::{Connection, items, text};
use quorate_client::shown;
use quorate_resp::Value;

const NOTIFICATIONS: &str = "notify-keyspace-events";

/// Returns a note for each setting that changes what the source's clients observe.
pub(crate) fn notes(connection: &mut Connection) -> Outcome<Vec<String>> {
    let notifications = notifications(&connection.call(&["CONFIG", "GET", NOTIFICATIONS])?);
    // Unlike CONFIG, INFO is available on hosted services.
    let eviction = connection.info("memory")?.get("maxmemory_policy").and_then(eviction);
    Ok(notifications.into_iter().chain(eviction).collect())
}

/// Returns the note for the source's reply to CONFIG GET, unless the source publishes no events.
fn notifications(reply: &Value) -> Option<String> {
    let Some(flags) = items(reply).get(1).and_then(text) else {
        return Some(format!(
            "the source does not report its setting {NOTIFICATIONS}, which is not copied; if your \
             application subscribes to keyspace notifications, enable them in the cluster with \
             CONFIG SET"
        ));
    };
    let events = KeyEvents::parse(flags.as_bytes());
    if events.is_some_and(KeyEvents::is_silent) {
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

fn eviction(policy: &str) -> Option<String> {
    (policy != "noeviction").then(|| {
        format!(
            "the source evicts keys with the policy {}, but its settings are not copied; for a \
             cache, run `quorate cache add` and set max-memory-policy after the import",
            shown::plain(policy.as_bytes())
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note_for(flags: &'static str) -> Option<String> {
        let pair = [NOTIFICATIONS, flags].map(|word| Value::Bulk(word.into()));
        notifications(&Value::Array(pair.into()))
    }

    #[test]
    fn notifications_are_reported_if_the_source_publishes_any_or_does_not_tell() {
        for silent in ["", "KE", "x"] {
            assert_eq!(note_for(silent), None, "{silent}");
        }
        let note = note_for("xE").unwrap();
        assert!(note.ends_with("CONFIG SET notify-keyspace-events xE in the cluster"), "{note}");
        assert!(note_for("Em").unwrap().ends_with("flags that Quorate rejects"));
        let denied = notifications(&Value::Error("NOPERM config|get".to_owned())).unwrap();
        assert!(denied.contains("does not report"), "{denied}");
    }

    #[test]
    fn only_a_policy_that_evicts_is_reported() {
        assert_eq!(eviction("noeviction"), None);
        assert!(eviction("allkeys-lru").unwrap().contains("policy allkeys-lru"));
    }
}
