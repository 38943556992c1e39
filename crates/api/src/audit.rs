//! What front-ends report to the audit log (`docs/decisions/0027`).
//!
//! A [`Record`] names users, commands, keys and settings. It never holds a password or the value of
//! a key: those are left out where the record is made.

use std::fmt::{Debug, Write as _};
use std::sync::Arc;

use bytes::Bytes;

use crate::acl::{Denied, full_name};
use crate::command::Family;
use crate::versioned::Footprint;
use crate::{Answer, Args, CommandId, Error, Reply, Spec};

/// A record names this many targets, and counts the others.
const TARGETS_MAX: usize = 16;
/// A longer name of a target is cut.
const TARGET_BYTES_MAX: usize = 256;
/// A longer detail is cut.
const DETAIL_BYTES_MAX: usize = 16 * 1024;

/// What a record is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The node has started.
    Start,
    /// A login has failed.
    Login,
    /// A user lacks a right.
    Denial,
    /// A change of users.
    Users,
    /// A change of settings.
    Settings,
    /// A change of members, or a request for one.
    Members,
    /// A read of a backup or of the Raft log, which show the data of all users.
    Backup,
    /// FLUSHALL, FLUSHDB or SWAPDB.
    Flush,
    /// A command that may change data.
    Write,
}

impl Subject {
    /// The word in the log.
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

/// How a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was executed.
    Ok,
    /// It was refused, or has ended with an error.
    Failed,
    /// It may have taken effect: the node could not tell, or the client left before the answer.
    Unknown,
}

impl Outcome {
    /// The outcome of a command with this answer.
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

    /// The word in the log.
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
    /// `resp`, `http`, `etcd` or `tls`.
    pub protocol: &'static str,
    /// Its `host:port`.
    pub addr: String,
    /// Its user. `None` after a failed login under a name that no user has, because that may be a
    /// password in the wrong place.
    pub user: Option<Bytes>,
}

/// The client of a session, and the log that records its flushes. Only the node can tell that a
/// script has flushed.
#[derive(Clone, Debug)]
pub struct Sender {
    /// The client.
    pub actor: Actor,
    /// The audit log of its node.
    pub audit: Audit,
}

/// One line of the audit log, without its time and outcome. Its size is limited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// What it is about.
    pub subject: Subject,
    /// `None` for something that the node reports by itself.
    pub actor: Option<Actor>,
    /// The command or request, such as `acl|setuser`.
    pub action: String,
    /// The database of the keys.
    pub db: Option<u8>,
    /// The first keys, channels, users, settings or members.
    pub targets: Vec<String>,
    /// The number of further targets.
    pub more_targets: usize,
    /// Anything else worth knowing.
    pub detail: Option<String>,
}

impl Record {
    /// A record without an actor or targets.
    pub fn new(subject: Subject, action: impl Into<String>) -> Self {
        let (action, targets) = (action.into(), Vec::new());
        Self { subject, actor: None, action, db: None, targets, more_targets: 0, detail: None }
    }

    /// A write with its keys. Internal commands get the names that clients know.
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
            let ranges = Footprint::of(spec.id, args).ranges;
            let keys = ranges.iter().filter(|it| it.writes).map(|it| &*it.range.key);
            let action = String::from_utf8_lossy(args.at(0)).to_ascii_lowercase();
            return Self::new(Subject::Write, action).on(keys);
        }
        let keys = spec.key_positions(args).map(|at| args.at(at));
        Self { db: Some(db), ..Self::new(Subject::Write, action) }.on(keys)
    }

    /// A denied command, with the key or channel that caused it.
    pub fn of_denial(denied: Denied, spec: &Spec, args: Args<'_>) -> Self {
        let (lacks, at) = match denied {
            Denied::Command => ("command", None),
            Denied::Key(at) => ("key", Some(at)),
            Denied::Channel(at) => ("channel", Some(at)),
            Denied::AllKeys(_) | Denied::AllData => ("all keys", None),
        };
        let record = Self::new(Subject::Denial, full_name(spec, args));
        record.on(at.map(|at| args.at(at))).with(lacks)
    }

    /// An ACL SETUSER, with `***` in place of passwords and their hashes. The rules must be valid,
    /// because an invalid one may be a password without its `>`, and would be logged.
    pub fn of_rules(user: &[u8], rules: impl Iterator<Item: AsRef<[u8]>>) -> Self {
        let hidden = rules.map(|rule| match rule.as_ref() {
            [sign @ (b'>' | b'<' | b'#' | b'!'), ..] => vec![*sign, b'*', b'*', b'*'],
            rule => rule.to_vec(),
        });
        let rules = hidden.collect::<Vec<_>>().join(&b' ');
        Self::new(Subject::Users, "acl|setuser").on([user]).with(rules)
    }

    /// The record for a valid certificate with these names that did not log anybody in.
    pub fn of_certificate(names: &[String], why: &str) -> Self {
        Self::new(Subject::Login, "certificate").on(names).with(why)
    }

    /// A node that was behind has accepted a login, and has now learnt that it was wrong.
    pub fn of_revoked_login() -> Self {
        Self::new(Subject::Login, "revoked")
    }

    /// Names the client.
    #[must_use]
    pub fn by(self, actor: Actor) -> Self {
        Self { actor: Some(actor), ..self }
    }

    /// Names the targets.
    #[must_use]
    pub fn on(self, targets: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        let mut all = targets.into_iter().fuse();
        let first = all.by_ref().take(TARGETS_MAX);
        let targets = first.map(|name| printable(name.as_ref(), TARGET_BYTES_MAX)).collect();
        Self { targets, more_targets: all.count(), ..self }
    }

    /// Adds the detail.
    #[must_use]
    pub fn with(self, detail: impl AsRef<[u8]>) -> Self {
        Self { detail: Some(printable(detail.as_ref(), DETAIL_BYTES_MAX)), ..self }
    }
}

/// The first `bytes_max` bytes as text that is safe on a terminal. Backslashes, control characters
/// and bytes that are not UTF-8 become `\xNN`. `...` marks a cut.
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

/// Where records go.
///
/// Must: never wait for a device; count every record that it drops.
pub trait Sink: Debug + Send + Sync {
    /// Takes a record.
    fn put(&self, record: &Record, outcome: Outcome);
    /// True if writes of data are to be recorded.
    fn wants_writes(&self) -> bool;
    /// False when so many records are queued that administrative requests must be refused.
    fn has_space(&self) -> bool;
    /// Its figures.
    fn stats(&self) -> AuditStats;
}

/// The figures of an audit log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditStats {
    /// Lines that were written.
    pub written: u64,
    /// Lines that were dropped.
    pub dropped: u64,
    /// Failed attempts to write.
    pub errors: u64,
}

/// The audit log of a node. By default there is none, and no record is even made.
#[derive(Clone, Debug, Default)]
pub struct Audit(Option<Arc<dyn Sink>>);

impl Audit {
    /// An audit log that ends in `sink`.
    pub fn new(sink: Arc<dyn Sink>) -> Self {
        Self(Some(sink))
    }

    /// True if there is an audit log.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// True if writes of data are recorded.
    pub fn wants_writes(&self) -> bool {
        self.0.as_ref().is_some_and(|sink| sink.wants_writes())
    }

    /// Its figures.
    pub fn stats(&self) -> AuditStats {
        self.0.as_ref().map(|sink| sink.stats()).unwrap_or_default()
    }

    /// Records something that is over.
    pub fn note(&self, outcome: Outcome, record: impl FnOnce() -> Record) {
        if let Some(sink) = &self.0 {
            sink.put(&record(), outcome);
        }
    }

    /// Begins the record of an administrator's request, before it is executed.
    ///
    /// # Errors
    /// The log is full. The request must not be executed, because it would leave no trace.
    pub fn begin(&self, record: impl FnOnce() -> Record) -> Result<OpenRecord, Error> {
        if self.0.as_ref().is_some_and(|sink| !sink.has_space()) {
            let reason = "this node can't write its audit log: check the log's destination, or use another \
                 node";
            return Err(Error::Overloaded { reason: reason.into() });
        }
        Ok(self.open(record))
    }

    /// Begins the record of a write, if writes are recorded.
    pub fn begin_write(&self, record: impl FnOnce() -> Record) -> OpenRecord {
        if self.wants_writes() { self.open(record) } else { OpenRecord::default() }
    }

    fn open(&self, record: impl FnOnce() -> Record) -> OpenRecord {
        OpenRecord(self.0.as_ref().map(|sink| Box::new((Arc::clone(sink), record()))))
    }
}

/// A record that waits for its outcome. If it is dropped, the outcome is unknown: a client can't
/// avoid the line by disconnecting.
#[derive(Debug, Default)]
#[must_use]
pub struct OpenRecord(Option<Box<(Arc<dyn Sink>, Record)>>);

impl OpenRecord {
    /// Completes the record.
    pub fn end(mut self, outcome: Outcome) {
        self.put(outcome);
    }

    fn put(&mut self, outcome: Outcome) {
        if let Some((sink, record)) = self.0.take().as_deref() {
            sink.put(record, outcome);
        }
    }
}

impl Drop for OpenRecord {
    fn drop(&mut self) {
        self.put(Outcome::Unknown);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OwnedCall;

    #[test]
    fn a_write_names_its_first_keys_and_no_value() {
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
    fn any_bytes_become_harmless_text() {
        assert_eq!(printable(b"caf\xc3\xa9 \n\x1b\\\xff", 99), "caf\u{e9} \\x0a\\x1b\\x5c\\xff");
        assert_eq!(printable("\u{2028}".as_bytes(), 99), "\\xe2\\x80\\xa8");
        assert_eq!(printable(b"abcd", 3), "abc...");
    }
}
