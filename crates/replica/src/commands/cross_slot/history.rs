//! Records the kinds of cross-slot requests that clients have sent recently, with one example of
//! each.

use std::time::Duration;

use quorate_api::audit::{Actor, printable};
use quorate_api::slot::slot;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};

/// Each member sends its history to all others once a second, so the history must stay small.
const KINDS_MAX: usize = 8;
const NAME_CHARS_MAX: usize = 64;
const EXAMPLE_CHARS_MAX: usize = 256;
/// An example shows this many bytes of a key or a user name.
const SHOWN_BYTES_MAX: usize = 48;

/// One kind of cross-slot request, which a sharded cluster would reject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CrossSlotCommand {
    /// A command name, `MULTI`, `script` followed by a SHA1, or `function` followed by a name.
    pub name: String,
    /// When a request of this kind was last seen, in Unix milliseconds.
    pub last_ms: u64,
    /// The keys and the client of a recent request. Empty if neither is known.
    pub example: String,
}

/// The most recently seen kinds of cross-slot requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CrossSlotHistory(Vec<CrossSlotCommand>);

fn shortened(text: &str, chars_max: usize) -> impl Iterator<Item = char> {
    text.chars().filter(|it| !it.is_control()).take(chars_max)
}

impl CrossSlotHistory {
    /// A kind of request is forgotten if it is not seen for this long. The time covers a weekly
    /// job.
    pub const RETENTION: Duration = Duration::from_hours(8 * 24);

    /// The recorded kinds of cross-slot requests, in the order in which they were added.
    pub fn kinds(&self) -> &[CrossSlotCommand] {
        &self.0
    }

    /// Records a request. Formatting is slow, so a kind gets a new `example` once a second at most.
    pub(crate) fn record(&mut self, name: &str, at_ms: u64, example: impl FnOnce() -> String) {
        let Some(kind) = self.find_or_add(name, at_ms) else { return };
        if kind.example.is_empty() || at_ms / 1000 > kind.last_ms / 1000 {
            let example = example();
            if !example.is_empty() {
                kind.example = shortened(&example, EXAMPLE_CHARS_MAX).collect();
            }
        }
        kind.last_ms = kind.last_ms.max(at_ms);
    }

    /// Records a request from the log. The log names no client, so an existing example is kept.
    pub(crate) fn record_replayed(
        &mut self,
        name: &str,
        at_ms: u64,
        example: impl FnOnce() -> String,
    ) {
        if self.0.iter().any(|kind| kind.name == name && !kind.example.is_empty()) {
            self.record(name, at_ms, String::new);
        } else {
            self.record(name, at_ms, example);
        }
    }

    /// Returns the record of the kind `name`, which replaces the oldest record if the history is
    /// full. Returns `None` if the history is full of kinds seen at `at_ms` or later.
    fn find_or_add(&mut self, name: &str, at_ms: u64) -> Option<&mut CrossSlotCommand> {
        let name = || shortened(name, NAME_CHARS_MAX);
        if let Some(at) = self.0.iter().position(|kind| kind.name.chars().eq(name())) {
            return self.0.get_mut(at);
        }
        if self.0.len() >= KINDS_MAX {
            let (at, oldest) = self.0.iter().enumerate().min_by_key(|(_, kind)| kind.last_ms)?;
            if oldest.last_ms >= at_ms {
                return None;
            }
            self.0.remove(at);
        }
        self.0.push(CrossSlotCommand {
            name: name().collect(),
            last_ms: at_ms,
            example: String::new(),
        });
        self.0.last_mut()
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for kind in other.0 {
            self.record(&kind.name, kind.last_ms, || kind.example);
        }
    }

    /// Forgets old kinds. A time in the future comes from a wrong clock, and is reset to `now_ms`.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        self.0.retain_mut(|kind| {
            kind.last_ms = kind.last_ms.min(now_ms);
            Duration::from_millis(now_ms - kind.last_ms) < Self::RETENTION
        });
    }

    /// Appends the encoding that `docs/internals/format.md` describes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.0.len() as u64);
        for kind in &self.0 {
            put_bytes(out, kind.name.as_bytes());
            put_varint(out, kind.last_ms);
            put_bytes(out, kind.example.as_bytes());
        }
    }

    /// Reads what [`CrossSlotHistory::encode`] wrote.
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn decode(reader: &mut WireReader) -> Result<Self, DecodeError> {
        let mut history = Self::default();
        for _ in 0..reader.count(3)? {
            let name = reader.text()?;
            let last_ms = reader.varint()?;
            let example = reader.text()?;
            history.record(&name, last_ms, || example);
        }
        Ok(history)
    }
}

/// Describes a request by its first key, its first key in another slot, and its client.
pub(crate) fn example(
    mut keys: impl Iterator<Item: AsRef<[u8]>>,
    client: Option<&Actor>,
) -> String {
    let shown = |bytes: &[u8]| printable(bytes, SHOWN_BYTES_MAX);
    let mut parts = Vec::new();
    if let Some(first) = keys.next() {
        let first = first.as_ref();
        let first_slot = slot(first);
        parts.push(match keys.find(|key| slot(key.as_ref()) != first_slot) {
            Some(other) => format!("keys \"{}\" and \"{}\"", shown(first), shown(other.as_ref())),
            None => format!("key \"{}\"", shown(first)),
        });
    }
    if let Some(client) = client {
        parts.push(format!("client {}", client.addr));
        parts.extend(client.user.iter().map(|user| format!("user {}", shown(user))));
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * 3_600_000;

    fn names(history: &CrossSlotHistory) -> String {
        Vec::from_iter(history.0.iter().map(|kind| kind.name.as_str())).join(" ")
    }

    #[test]
    fn an_old_cross_slot_request_expires_even_if_another_member_still_reports_it() {
        let mut history = CrossSlotHistory::default();
        for (name, day) in [("fixed", 1), ("weekly", 1), ("weekly", 8), ("wrong-clock", 900)] {
            history.record(name, day * DAY_MS, String::new);
        }
        let reported = history.clone();
        history.expire(10 * DAY_MS);
        history.merge(reported);
        history.expire(15 * DAY_MS);
        assert_eq!(names(&history), "weekly wrong-clock");
        history.expire(23 * DAY_MS);
        assert_eq!(names(&history), "");
    }

    #[test]
    fn a_full_history_keeps_the_most_recently_seen_request_types() {
        let mut history = CrossSlotHistory::default();
        (1..=10).chain([1]).for_each(|n| history.record(&n.to_string(), n, || "x\n".repeat(999)));
        assert_eq!(names(&history), "3 4 5 6 7 8 9 10");
        assert_eq!(history.0[0].example, "x".repeat(EXAMPLE_CHARS_MAX));
    }

    #[test]
    fn the_example_cross_slot_request_is_replaced_by_a_newer_one_but_not_by_log_replay() {
        let mut history = CrossSlotHistory::default();
        for (at_ms, text) in [(2000, "first"), (3000, "newer"), (1000, "older"), (4000, "")] {
            history.record("MSET", at_ms, || text.to_owned());
        }
        history.record_replayed("MSET", 5000, || "replayed".to_owned());
        let mut bytes = Vec::new();
        history.encode(&mut bytes);
        assert_eq!(bytes, b"\x01\x04MSET\x88\x27\x05newer");
        assert_eq!(CrossSlotHistory::decode(&mut WireReader::new(bytes.into())), Ok(history));
    }
}
