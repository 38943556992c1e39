//! Serializes an audit record as one line of JSON. `docs/operate/users.md` describes the fields.
//!
//! Log collectors depend on the following contents of `action`, `targets` and `detail`. A line
//! omits the fields that do not apply.
//!
//! | `event` | Recorded when | `action` | `targets` | `detail` |
//! | --- | --- | --- | --- | --- |
//! | `login` | A client presents an invalid password, HTTP bearer token or etcd token. | `password`, `bearer` or `token`, respectively | | |
//! | `login` | A client presents a valid certificate whose names do not authenticate a user. | `certificate` | The names in the certificate | The reason for the failure |
//! | `login` | A TLS handshake fails because of a TLS error, such as an untrusted client certificate. | `handshake` | | The TLS error |
//! | `login` | The node has accepted a login based on its outdated copy of the users, and then learns that the credentials had already been revoked. | `revoked` | | |
//! | `denial` | A user has insufficient permissions for a request. | The command or request | The denied key or channel, if any | The missing permission, such as `command`, `key` or `channel` |
//! | `users` | A client creates, changes or deletes a user. | `acl\|setuser`, `acl\|deluser` | The user names | For `ACL SETUSER`, the rules, with passwords and hashes replaced by `***` |
//! | `users` | An etcd client changes a user, a role or the authentication setting. | The etcdctl subcommand, such as `user\|add`, `role\|grant-permission` or `auth\|enable` | The user or role | The role or permission that is granted or revoked, if any |
//! | `settings` | A client changes or resets settings. | `config\|set`, `config\|reset` | The setting names | `NAME=VALUE` for each value that is set |
//! | `settings` | The node reloads its configuration file on SIGHUP, and a setting changes. | `sighup` | | The changes |
//! | `settings` | The node learns of a cluster-wide `quorate config set` or `reset` from another member, and applies it. | `adopt` | | The command that made the change |
//! | `settings` | An etcd client raises or disarms an alarm. | `alarm\|raise`, `alarm\|disarm` | The numeric member ID | |
//! | `members` | A client requests a change of the membership, the leader or the member policy. | `join`, `leave`, `promote`, `demote`, `transfer`, `policy` | The member's name, if the request specifies one | For `join`, the address. For a forced `leave` or `demote`, `forced`. For `policy`, the new member policy or `removed`. |
//! | `members` | A shard operation is requested. | `shards` | | The operation, such as `grow to 8` or `balance` |
//! | `members` | The node applies a Raft log entry that changes the cluster, such as its membership, member policy or shard layout. | The name of the cluster event, such as `member-added` or `member-removed` | The member's name, if any | The entry's log index, and a description of the change |
//! | `backup` | A client starts to download a backup or an RDB export. | `backup`, `export` | | `stale: no majority` for an etcd snapshot from a node without a quorum |
//! | `backup` | A client reads Raft log entries over HTTP. | `read-log` | The log index of a single entry, or the shard whose log is listed | For a list of entries, the requested range |
//! | `flush` | A client of this node has flushed or swapped databases. | `flushall`, `flushdb`, `swapdb` | | The Raft log index, and the number of keys removed or swapped in each database |
//! | `flush` | The node applies a flush or swap from the Raft log. | `flushed`, `swapped` | | The Raft log index, and the number of keys removed or swapped in each database |
//! | `write` | A client writes data, and `--audit-writes` is enabled. | The command | The keys. For Redis keys, the field `db` specifies the database. | |
//! | `start` | The node starts. | `start`, or `start-unlocked` if the node runs with `--unlock`, the flag for regaining access after an ACL lockout | | The Quorate version |
//! | `dropped` | The node has dropped audit records. The field `lines` contains their number. | | | |
//!
//! A script produces one `write` record with its declared keys. A denial inside a script has the
//! action `script`, and is not recorded if the script catches the error. If a flush inside a
//! transaction or script has an unknown outcome, no record identifies the client.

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
struct AuditEventFields<'a> {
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
struct DroppedLineCount {
    lines: u64,
}

/// Appends `record` to `out` as one line of JSON.
pub(super) fn put(out: &mut Vec<u8>, wall_ms: u64, node: &str, record: &Record, outcome: Outcome) {
    let actor = record.actor.as_ref();
    let user = actor.and_then(|actor| actor.user.as_ref());
    let fields = AuditEventFields {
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

/// Appends a `dropped` record, which reports that `lines` audit records were lost.
pub(super) fn put_dropped(out: &mut Vec<u8>, wall_ms: u64, node: &str, lines: u64) {
    let fields = DroppedLineCount { lines };
    append(out, &Line { time: time(wall_ms), node, event: "dropped", fields });
}

fn append(out: &mut Vec<u8>, line: &impl Serialize) {
    serde_json::to_writer(&mut *out, line).expect("strings and numbers are written to memory");
    out.push(b'\n');
}

/// Formats a Unix time in milliseconds as an RFC 3339 timestamp in UTC.
fn time(wall_ms: u64) -> String {
    let (date, time) = calendar::utc(wall_ms);
    format!("{date}T{time}.{:03}Z", wall_ms % 1000)
}
