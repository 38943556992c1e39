//! Defines the records that front-ends write to the audit log (`docs/design/security.md`).
//!
//! A [`Record`] contains the names of users, commands, keys and settings. It never contains a
//! password or the value of a key: the code that creates the record omits them.

use std::fmt::{Debug, Write as _};
use std::sync::Arc;

use bytes::Bytes;

use crate::acl::{AclDenial, full_name};
use crate::command::Family;
use crate::versioned::AccessSet;
use crate::{Answer, Args, CommandId, Error, Reply, Spec};

/// The maximum number of targets that a record lists. Further targets are only counted.
const TARGETS_MAX: usize = 16;
/// Longer target names are truncated.
const TARGET_BYTES_MAX: usize = 256;
/// Longer detail texts are truncated.
const DETAIL_BYTES_MAX: usize = 16 * 1024;

/// The category of an audit record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// The node has started.
    Start,
    /// A login has failed.
    Login,
    /// A request was denied because the user is missing a permission.
    Denial,
    /// A change to ACL users.
    Users,
    /// A change of settings.
    Settings,
    /// A membership change, or a request for one.
    Members,
    /// A read of a backup or of the Raft log, both of which expose the data of all users.
    Backup,
    /// FLUSHALL, FLUSHDB or SWAPDB.
    Flush,
    /// A command that may change data.
    Write,
}

impl Category {
    /// Returns the category's name in the audit log.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Login => "login",
            Self::Denial => "denial",
            Self::Users => "users",
            Self::Settings => "settings",
            Self::Members => "members",
            Self::Backup => "backup",
            Self::Flush => "flush",
            Self::Write => "write",
        }
    }
}

/// The result of an audited request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request succeeded.
    Ok,
    /// The request was refused or returned an error.
    Failed,
    /// The request may have taken effect. The node could not determine the result, or the client
    /// disconnected before the reply.
    Unknown,
}

impl Outcome {
    /// The outcome of a command that returned a reply or a node failure.
    pub fn of(answer: &Answer) -> Self {
        answer.as_ref().map_or_else(Self::of_error, Self::of_reply)
    }

    /// The outcome of a command with this reply.
    pub fn of_reply(reply: &Reply) -> Self {
        if reply.is_error() { Self::Failed } else { Self::Ok }
    }

    /// The outcome of a request that has ended with `error`.
    pub fn of_error(error: &Error) -> Self {
        if matches!(error, Error::Unknown { .. }) { Self::Unknown } else { Self::Failed }
    }

    /// Returns the outcome's name in the audit log.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// The client that has made a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Actor {
    /// The client's protocol: `resp`, `http`, `etcd` or `tls`.
    pub protocol: &'static str,
    /// The client's `host:port`.
    pub addr: String,
    /// The client's user name. `None` after a failed login with an unknown name, because the client
    /// may have sent a password as the name by mistake.
    pub user: Option<Bytes>,
}

/// The client of a session, and the audit log that records the client's database flushes. The node
/// writes these records, because a front-end cannot tell whether a script has flushed.
#[derive(Clone, Debug)]
pub struct Sender {
    /// The client that uses the session.
    pub actor: Actor,
    /// The audit log of the node to which the client is connected.
    pub audit: Audit,
}

/// One line of the audit log, without its time and outcome. Its size is limited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The category of the record.
    pub subject: Category,
    /// The client that made the request, or `None` for an event that the node itself reports.
    pub actor: Option<Actor>,
    /// The command or request, such as `acl|setuser`.
    pub action: String,
    /// The logical database of the affected keys.
    pub db: Option<u8>,
    /// The affected keys, channels, users, settings or members, up to a fixed number.
    pub targets: Vec<String>,
    /// The number of targets omitted from `targets`.
    pub more_targets: usize,
    /// Additional information as free text.
    pub detail: Option<String>,
}

impl Record {
    /// A record without an actor or targets.
    pub fn new(subject: Category, action: impl Into<String>) -> Self {
        let (action, targets) = (action.into(), Vec::new());
        Self { subject, actor: None, action, db: None, targets, more_targets: 0, detail: None }
    }

    /// Creates the record for a write command, with the command's keys as targets. Internal
    /// commands are recorded under the names that clients use.
    pub fn of_write(spec: &Spec, db: u8, args: Args<'_>) -> Self {
        let action = match spec.id {
            CommandId::KvPut => "set".to_owned(),
            CommandId::KvDelete => "del".to_owned(),
            CommandId::KvRestore | CommandId::KvLoad | CommandId::KvUsed => "restore".to_owned(),
            CommandId::ScriptLoad => "script|load".to_owned(),
            CommandId::ScriptFlush => "script|flush".to_owned(),
            CommandId::FunctionLoad => "function|load".to_owned(),
            CommandId::FunctionRestore => "function|restore".to_owned(),
            CommandId::FunctionDelete => "function|delete".to_owned(),
            CommandId::FunctionFlush => "function|flush".to_owned(),
            _ => full_name(spec, args),
        };
        if spec.family == Family::Versioned {
            let ranges = AccessSet::of(spec.id, args).ranges;
            let keys = ranges.iter().filter(|it| it.writes).map(|it| &*it.range.key);
            let action = String::from_utf8_lossy(args.at(0)).to_ascii_lowercase();
            return Self::new(Category::Write, action).on(keys);
        }
        let keys = spec.key_positions(args).map(|at| args.at(at));
        Self { db: Some(db), ..Self::new(Category::Write, action) }.on(keys)
    }

    /// Creates the record for a denied command, including the denied key or channel.
    pub fn of_denial(denied: AclDenial, spec: &Spec, args: Args<'_>) -> Self {
        let (lacks, at) = match denied {
            AclDenial::Command => ("command", None),
            AclDenial::Key(at) => ("key", Some(at)),
            AclDenial::Channel(at) => ("channel", Some(at)),
            AclDenial::AllKeys(_) | AclDenial::AllData => ("all keys", None),
        };
        let record = Self::new(Category::Denial, full_name(spec, args));
        record.on(at.map(|at| args.at(at))).with(lacks)
    }

    /// Creates the record for an ACL SETUSER, replacing passwords and their hashes with `***`. The
    /// rules must be valid, because an invalid rule may be a password without its `>`, and would be
    /// logged.
    pub fn of_rules(user: &[u8], rules: impl Iterator<Item: AsRef<[u8]>>) -> Self {
        let hidden = rules.map(|rule| match rule.as_ref() {
            [sign @ (b'>' | b'<' | b'#' | b'!'), ..] => vec![*sign, b'*', b'*', b'*'],
            rule => rule.to_vec(),
        });
        let rules = hidden.collect::<Vec<_>>().join(&b' ');
        Self::new(Category::Users, "acl|setuser").on([user]).with(rules)
    }

    /// Creates the record for a valid client certificate whose `names` did not authenticate any
    /// user.
    pub fn of_certificate(names: &[String], why: &str) -> Self {
        Self::new(Category::Login, "certificate").on(names).with(why)
    }

    /// Creates the record for a login that a lagging node accepted and later found to be invalid.
    pub fn of_revoked_login() -> Self {
        Self::new(Category::Login, "revoked")
    }

    /// Sets the client that made the request.
    #[must_use]
    pub fn by(self, actor: Actor) -> Self {
        Self { actor: Some(actor), ..self }
    }

    /// Sets the record's targets, truncating long names and long lists.
    #[must_use]
    pub fn on(self, targets: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        let mut all = targets.into_iter().fuse();
        let first = all.by_ref().take(TARGETS_MAX);
        let targets = first.map(|name| printable(name.as_ref(), TARGET_BYTES_MAX)).collect();
        Self { targets, more_targets: all.count(), ..self }
    }

    /// Sets the record's detail text, truncating it if necessary.
    #[must_use]
    pub fn with(self, detail: impl AsRef<[u8]>) -> Self {
        Self { detail: Some(printable(detail.as_ref(), DETAIL_BYTES_MAX)), ..self }
    }
}

/// Converts the first `bytes_max` bytes to text that is safe to print on a terminal. Backslashes,
/// control characters and invalid UTF-8 become `\xNN`. Truncated text ends with `...`.
pub fn printable(bytes: &[u8], bytes_max: usize) -> String {
    fn escape(text: &mut String, bytes: &[u8]) {
        for byte in bytes {
            write!(text, "\\x{byte:02x}").expect("writing to a string can't fail");
        }
    }
    let mut text = String::new();
    for chunk in bytes.get(..bytes_max).unwrap_or(bytes).utf8_chunks() {
        for letter in chunk.valid().chars() {
            // Besides control characters, escape those that end a line or change text direction.
            if letter.is_control()
                || matches!(letter, '\\' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
            {
                escape(&mut text, letter.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                text.push(letter);
            }
        }
        escape(&mut text, chunk.invalid());
    }
    if bytes.len() > bytes_max {
        text.push_str("...");
    }
    text
}

/// A destination for audit records.
///
/// Must: never block on I/O; count every dropped record.
pub trait Sink: Debug + Send + Sync {
    /// Queues `record` for writing, together with its outcome.
    fn put(&self, record: &Record, outcome: Outcome);
    /// True if writes of data are to be recorded.
    fn wants_writes(&self) -> bool;
    /// False when so many records are queued that administrative requests must be refused.
    fn has_space(&self) -> bool;
    /// Returns the audit log's statistics.
    fn stats(&self) -> AuditStats;
}

/// The counters of an audit log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditStats {
    /// Lines that were written.
    pub written: u64,
    /// Lines that were dropped.
    pub dropped: u64,
    /// Failed attempts to write.
    pub errors: u64,
}

/// A handle to a node's audit log. The default value is disabled and does not even construct
/// records.
#[derive(Clone, Debug, Default)]
pub struct Audit(Option<Arc<dyn Sink>>);

impl Audit {
    /// Creates an audit log that writes to `sink`.
    pub fn new(sink: Arc<dyn Sink>) -> Self {
        Self(Some(sink))
    }

    /// Returns true if audit logging is enabled.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// True if writes of data are recorded.
    pub fn wants_writes(&self) -> bool {
        self.0.as_ref().is_some_and(|sink| sink.wants_writes())
    }

    /// Returns the audit log's statistics.
    pub fn stats(&self) -> AuditStats {
        self.0.as_ref().map(|sink| sink.stats()).unwrap_or_default()
    }

    /// Records an event whose outcome is already known.
    pub fn note(&self, outcome: Outcome, record: impl FnOnce() -> Record) {
        if let Some(sink) = &self.0 {
            sink.put(&record(), outcome);
        }
    }

    /// Opens the record for an administrative request. Call this before executing the request.
    ///
    /// # Errors
    /// The audit queue is full. The request must not be executed, because it could not be recorded.
    pub fn begin(&self, record: impl FnOnce() -> Record) -> Result<PendingRecord, Error> {
        if self.0.as_ref().is_some_and(|sink| !sink.has_space()) {
            let reason = "this node can't write its audit log: check the log's destination, or \
                          use another node";
            return Err(Error::Overloaded { reason: reason.into() });
        }
        Ok(self.open(record))
    }

    /// Opens the record for a write command, if auditing of writes is enabled.
    pub fn begin_write(&self, record: impl FnOnce() -> Record) -> PendingRecord {
        if self.wants_writes() { self.open(record) } else { PendingRecord::default() }
    }

    fn open(&self, record: impl FnOnce() -> Record) -> PendingRecord {
        PendingRecord(self.0.as_ref().map(|sink| Box::new((Arc::clone(sink), record()))))
    }
}

/// An audit record for a request in progress. Dropping it writes the record with the outcome
/// `Unknown`, so a client cannot avoid auditing by disconnecting.
#[derive(Debug, Default)]
#[must_use]
pub struct PendingRecord(Option<Box<(Arc<dyn Sink>, Record)>>);

impl PendingRecord {
    /// Writes the record with the given outcome.
    pub fn end(mut self, outcome: Outcome) {
        self.put(outcome);
    }

    fn put(&mut self, outcome: Outcome) {
        if let Some((sink, record)) = self.0.take().as_deref() {
            sink.put(record, outcome);
        }
    }
}

impl Drop for PendingRecord {
    fn drop(&mut self) {
        self.put(Outcome::Unknown);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OwnedCall;

    #[test]
    fn the_record_of_a_write_lists_its_first_keys_and_no_value() {
        let pairs = (0..20).flat_map(|n| [format!("k{n}"), "secret".to_owned()]);
        let call = OwnedCall::new(["MSET".to_owned()].into_iter().chain(pairs)).unwrap();
        let record = Record::of_write(call.spec, 0, call.args.as_args());
        assert_eq!((record.targets.len(), record.more_targets), (TARGETS_MAX, 4));
        assert!(!format!("{record:?}").contains("secret"));
        let call = OwnedCall::new(["XGROUP", "DESTROY", "jobs", "group"]).unwrap();
        let record = Record::of_write(call.spec, 0, call.args.as_args());
        assert_eq!(
            (record.action.as_str(), record.targets.concat().as_str()),
            ("xgroup|destroy", "jobs")
        );
    }

    #[test]
    fn passwords_and_their_hashes_are_hidden() {
        let rules = ["on", ">a", "<b", "#c", "!d", "~app:*"].map(str::as_bytes);
        let record = Record::of_rules(b"ann", rules.into_iter());
        assert_eq!(record.detail.unwrap(), "on >*** <*** #*** !*** ~app:*");
    }

    #[test]
    fn audit_text_escapes_control_characters_and_invalid_utf_8_and_is_truncated() {
        assert_eq!(printable(b"caf\xc3\xa9 \n\x1b\\\xff", 99), "caf\u{e9} \\x0a\\x1b\\x5c\\xff");
        assert_eq!(printable("\u{2028}".as_bytes(), 99), "\\xe2\\x80\\xa8");
        assert_eq!(printable(b"abcd", 3), "abc...");
    }
}
