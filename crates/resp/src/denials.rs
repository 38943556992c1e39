//! Stores the entries of ACL LOG: the requests that this node has recently denied, and their users.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_api::Reply;
use quorate_api::audit::{Actor, Record};
use quorate_env::Mono;

use crate::access::AuthState;
use crate::atomic::ThreadSafeCell;
use crate::diagnostics::REDACTED;
use crate::diagnostics::sight::{DiagnosticKind, HIDDEN_ADDR, ViewPermissions};
use crate::server::PerThreadServer;

/// The default number of ACL LOG entries, as in Redis.
const ROWS_MAX: usize = 128;
/// A new denial is compared with this many of the latest ACL LOG entries to find a repetition.
const ROWS_COMPARED: usize = 10;
/// A denial that repeats within this time increments the count of the existing ACL LOG entry.
const SAME_TIME: Duration = Duration::from_secs(60);
/// A logged key, channel or user name is truncated to this many bytes.
const OBJECT_BYTES_MAX: usize = 256;
/// The client's description is truncated to this size, because the client chooses its own name.
const CLIENT_BYTES_MAX: usize = 1024;

/// The kind of access that was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DenialReason {
    Auth,
    Command,
    Key,
    Channel,
}

impl DenialReason {
    pub(crate) const ALL: [Self; 4] = [Self::Auth, Self::Command, Self::Key, Self::Channel];

    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Command => "command",
            Self::Key => "key",
            Self::Channel => "channel",
        }
    }

    /// Returns the name of the INFO field that counts denials for this reason.
    pub(crate) fn field(self) -> &'static str {
        match self {
            Self::Auth => "acl_access_denied_auth",
            Self::Command => "acl_access_denied_cmd",
            Self::Key => "acl_access_denied_key",
            Self::Channel => "acl_access_denied_channel",
        }
    }
}

/// One denied command or failed login.
#[derive(Debug)]
pub(crate) struct Denial {
    pub(crate) reason: DenialReason,
    /// Where the denied command was called: `toplevel`, `multi` or `lua`.
    pub(crate) context: &'static str,
    /// The name of the command, key or channel to which access was denied.
    pub(crate) object: Bytes,
    /// The denied key belongs to the versioned (etcd) keyspace.
    pub(crate) is_versioned: bool,
    pub(crate) user: Bytes,
    /// The client's description, in the format of CLIENT LIST.
    pub(crate) client: String,
    pub(crate) at: Mono,
    pub(crate) wall_ms: u64,
}

impl Denial {
    fn shows_object(&self, reader: &AuthState, view_permissions: ViewPermissions) -> bool {
        match self.reason {
            DenialReason::Auth | DenialReason::Command => true,
            DenialReason::Key if self.is_versioned => {
                view_permissions.has(DiagnosticKind::VersionedKeys)
            }
            DenialReason::Key => reader.may_know(&self.object),
            DenialReason::Channel => {
                view_permissions.has(DiagnosticKind::ChannelNames) || reader.may_reach(&self.object)
            }
        }
    }
}

#[derive(Debug)]
struct AclLogEntry {
    count: i64,
    id: i64,
    created_ms: u64,
    last: Denial,
}

#[derive(Debug)]
pub(crate) struct AclLog {
    /// The setting `acllog-max-len`.
    pub(crate) rows_max: ThreadSafeCell<usize>,
    /// The log entries, newest first.
    rows: Mutex<VecDeque<AclLogEntry>>,
    next_id: ThreadSafeCell<i64>,
    counts: [ThreadSafeCell<u64>; 4],
}

impl Default for AclLog {
    fn default() -> Self {
        let (rows, next_id, counts) = Default::default();
        Self { rows_max: ROWS_MAX.into(), rows, next_id, counts }
    }
}

fn cut(text: &Bytes) -> Bytes {
    // Copy the bytes, because a slice would keep the whole buffer alive.
    Bytes::copy_from_slice(text.get(..OBJECT_BYTES_MAX).unwrap_or(text))
}

/// Copies at most `CLIENT_BYTES_MAX` bytes of `line`, so that the original can be freed.
fn cut_line(line: &str) -> String {
    line.get(..line.floor_char_boundary(CLIENT_BYTES_MAX)).unwrap_or_default().to_owned()
}

impl AclLog {
    fn counter(&self, reason: DenialReason) -> Option<&ThreadSafeCell<u64>> {
        let at = DenialReason::ALL.iter().position(|one| *one == reason);
        at.and_then(|at| self.counts.get(at))
    }

    /// Returns the number of denials for `reason` since the node started.
    pub(crate) fn count(&self, reason: DenialReason) -> u64 {
        self.counter(reason).map_or(0, ThreadSafeCell::get)
    }

    pub(crate) fn note(&self, mut denial: Denial) {
        // The lock also serializes the updates of the counters.
        let mut rows = self.rows.lock();
        if let Some(counter) = self.counter(denial.reason) {
            counter.set(counter.get() + 1);
        }
        denial.object = cut(&denial.object);
        denial.user = cut(&denial.user);
        denial.client = cut_line(&denial.client);
        let is_same = |row: &AclLogEntry| {
            let last = &row.last;
            (last.reason, last.context, last.is_versioned)
                == (denial.reason, denial.context, denial.is_versioned)
                && (&last.object, &last.user) == (&denial.object, &denial.user)
                && denial.at.since(last.at) <= SAME_TIME
        };
        let known = rows.iter().take(ROWS_COMPARED).position(is_same);
        let row = match known.and_then(|at| rows.remove(at)) {
            Some(row) => AclLogEntry { count: row.count + 1, last: denial, ..row },
            None => {
                let id = self.next_id.get();
                self.next_id.set(id + 1);
                AclLogEntry { count: 1, id, created_ms: denial.wall_ms, last: denial }
            }
        };
        rows.push_front(row);
        rows.truncate(self.rows_max.get());
    }

    pub(crate) fn forget(&self) {
        self.rows.lock().clear();
    }

    /// Builds the ACL LOG reply from the newest `count` rows, redacting names hidden from `reader`.
    pub(crate) fn tell(&self, count: usize, now: Mono, reader: &AuthState) -> Reply {
        let (view_permissions, own) = (ViewPermissions::of(reader), reader.name());
        let name = |name: &Bytes, is_shown| Reply::bulk(if is_shown { name } else { REDACTED });
        let field = |name: &str, value: Reply| (Reply::bulk(name.as_bytes()), value);
        let text = |text: &str| Reply::bulk(text.as_bytes());
        let time = |ms: u64| Reply::Int(i64::try_from(ms).unwrap_or(i64::MAX));
        let one = |row: &AclLogEntry| {
            let last = &row.last;
            let is_own = last.user == own;
            let client = match view_permissions.has(DiagnosticKind::Clients) {
                true => view_permissions.client_line(last.client.clone(), &own),
                false => format!("addr={HIDDEN_ADDR}"),
            };
            Reply::Map(vec![
                field("count", Reply::Int(row.count)),
                field("reason", text(last.reason.word())),
                field("context", text(last.context)),
                field(
                    "object",
                    name(&last.object, is_own || last.shows_object(reader, view_permissions)),
                ),
                field(
                    "username",
                    name(&last.user, is_own || view_permissions.has(DiagnosticKind::Users)),
                ),
                field("age-seconds", Reply::Double(now.since(last.at).as_secs_f64())),
                field("client-info", text(&client)),
                field("entry-id", Reply::Int(row.id)),
                field("timestamp-created", time(row.created_ms)),
                field("timestamp-last-updated", time(last.wall_ms)),
            ])
        };
        Reply::Array(self.rows.lock().iter().take(count).map(one).collect())
    }
}

impl PerThreadServer {
    /// Adds a request that the node's HTTP server has denied to ACL LOG. `record` is the denial's
    /// audit log record.
    pub fn note_denial(&self, record: Record) {
        let Some(Actor { protocol, addr, user }) = record.actor else { return };
        let (reason, object) = match (record.detail.as_deref(), record.targets.first()) {
            (Some("key"), Some(key)) => (DenialReason::Key, key),
            _ => (DenialReason::Command, &record.action),
        };
        self.shared.denials.note(Denial {
            reason,
            context: "toplevel",
            object: object.clone().into(),
            is_versioned: record.action.starts_with("vkv."),
            user: user.unwrap_or_default(),
            client: format!("addr={addr} cmd={} protocol={protocol}", record.action),
            at: self.env.clock.now(),
            wall_ms: self.env.clock.wall_ms(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(object: String, seconds: u64) -> Denial {
        Denial {
            reason: DenialReason::Key,
            context: "toplevel",
            object: object.into(),
            is_versioned: false,
            user: Bytes::from_static(b"ann"),
            client: String::new(),
            at: Mono(Duration::from_secs(seconds)),
            wall_ms: seconds * 1000,
        }
    }

    #[test]
    fn a_denial_that_is_soon_repeated_is_counted_in_the_same_entry() {
        let denials = AclLog::default();
        for seconds in [1, 2, 100] {
            denials.note(denial("k".to_owned(), seconds));
        }
        let counts: Vec<_> = denials.rows.lock().iter().map(|row| (row.id, row.count)).collect();
        assert_eq!(counts, [(1, 1), (0, 2)]);
        assert_eq!((denials.count(DenialReason::Key), denials.count(DenialReason::Auth)), (3, 0));
    }

    #[test]
    fn the_acl_log_keeps_only_the_latest_entries_and_truncates_long_names() {
        let denials = AclLog::default();
        for n in 0..ROWS_MAX + 3 {
            let client = "\u{e9}".repeat(CLIENT_BYTES_MAX);
            denials.note(Denial { client, ..denial(format!("{n}{}", "x".repeat(1000)), 1) });
        }
        let rows = denials.rows.lock();
        assert!(rows.iter().all(|row| row.last.client.len() == CLIENT_BYTES_MAX));
        assert_eq!(rows.len(), ROWS_MAX);
        assert!(rows.iter().all(|row| row.last.object.len() == OBJECT_BYTES_MAX));
        assert_eq!(rows.front().unwrap().id, i64::try_from(ROWS_MAX).unwrap() + 2);
        drop(rows);
        denials.rows_max.set(5);
        denials.note(denial("k".to_owned(), 1));
        assert_eq!(denials.rows.lock().len(), 5);
    }
}
