//! Serializes an audit record as one line of JSON. `docs/reference/audit-log.md` describes the
//! fields.

use quorate_api::audit::{Outcome, Record, printable};
use quorate_api::limits::USER_NAME_BYTES_MAX;
use quorate_env::calendar;
use serde::Serialize;

#[derive(Serialize)]
struct Line<'a, T> {
    time: String,
    node: &'a str,
    event: &'a str,
    #[serde(flatten)]
    fields: T,
}

#[derive(Serialize)]
struct RecordFields<'a> {
    outcome: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    protocol: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    action: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    db: Option<u8>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    targets: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    more_targets: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<&'a str>,
}

#[derive(Serialize)]
struct DroppedFields {
    lines: u64,
}

/// Appends the line of `record`.
pub(super) fn put(out: &mut Vec<u8>, wall_ms: u64, node: &str, record: &Record, outcome: Outcome) {
    let actor = record.actor.as_ref();
    let user = actor.and_then(|actor| actor.user.as_ref());
    let fields = RecordFields {
        outcome: outcome.as_str(),
        protocol: actor.map(|actor| actor.protocol),
        client: actor.map(|actor| actor.addr.as_str()),
        user: user.map(|name| printable(name, USER_NAME_BYTES_MAX)),
        action: &record.action,
        db: record.db,
        targets: &record.targets,
        more_targets: Some(record.more_targets).filter(|more| *more > 0),
        detail: record.detail.as_deref(),
    };
    append(out, &Line { time: time(wall_ms), node, event: record.subject.as_str(), fields });
}

/// Appends a line that says how many `lines` are missing.
pub(super) fn put_dropped(out: &mut Vec<u8>, wall_ms: u64, node: &str, lines: u64) {
    let fields = DroppedFields { lines };
    append(out, &Line { time: time(wall_ms), node, event: "dropped", fields });
}

fn append(out: &mut Vec<u8>, line: &impl Serialize) {
    serde_json::to_writer(&mut *out, line).expect("strings and numbers are written to memory");
    out.push(b'\n');
}

/// As in RFC 3339.
fn time(wall_ms: u64) -> String {
    let (date, time) = calendar::utc(wall_ms);
    format!("{date}T{time}.{:03}Z", wall_ms % 1000)
}
