//! Records the requests that clients sent and the replies that they received. The checks of
//! client-visible behaviour use this history as their evidence.

use std::fmt;
use std::rc::Rc;

use crate::shards::{self, OrderingScope};
use crate::world::SimTime;

/// A key.
pub type Key = Rc<str>;
/// A value. Every write of a register has a unique one, so a read shows which write it comes from.
pub type Value = Rc<str>;

/// One command, in the form that the checks need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// GET.
    Get(Key),
    /// SET.
    Set(Key, Value),
    /// SET IFEQ: sets the new value if the old one is as expected.
    SetIfEq {
        /// The key.
        key: Key,
        /// The value that the key must have.
        expected: Value,
        /// The value to write.
        value: Value,
    },
    /// DEL.
    Del(Key),
    /// INCR.
    Incr(Key),
    /// APPEND of a token that is used only once.
    Append(Key, Value),
    /// SET PX: writes a value with a TTL in milliseconds.
    SetPx(Key, Value, u64),
    /// SET PXAT: writes a value with a deadline in Unix milliseconds.
    SetPxAt(Key, Value, u64),
    /// HTTP GET: the value and its revision.
    Read(Key),
    /// HTTP PUT.
    Put {
        /// The key.
        key: Key,
        /// The value to write.
        value: Value,
        /// The condition.
        condition: Condition,
        /// The `Idempotency-Key`, if any. Such a write is retried until its outcome is certain.
        name: Option<Rc<str>>,
    },
    /// HTTP DELETE of the value at this revision (`If-Match`).
    Remove(Key, u64),
}

/// The condition of a PUT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The write is unconditional.
    None,
    /// The key is absent (`If-None-Match: *`).
    Absent,
    /// The key is at this revision (`If-Match`).
    At(u64),
}

impl Command {
    /// The key.
    pub fn key(&self) -> &Key {
        match self {
            Self::Get(key)
            | Self::Set(key, _)
            | Self::SetIfEq { key, .. }
            | Self::Del(key)
            | Self::Incr(key)
            | Self::Append(key, _)
            | Self::SetPx(key, ..)
            | Self::SetPxAt(key, ..)
            | Self::Read(key)
            | Self::Put { key, .. }
            | Self::Remove(key, _) => key,
        }
    }

    /// Returns the unique value that the command may have written.
    pub fn written(&self) -> Option<&Value> {
        match self {
            Self::Set(_, value)
            | Self::SetIfEq { value, .. }
            | Self::SetPx(_, value, _)
            | Self::SetPxAt(_, value, _)
            | Self::Put { value, .. } => Some(value),
            Self::Get(_)
            | Self::Del(_)
            | Self::Incr(_)
            | Self::Append(..)
            | Self::Read(_)
            | Self::Remove(..) => None,
        }
    }

    /// Returns true if the command is read-only.
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Get(_) | Self::Read(_))
    }

    /// Returns true if the command writes a value that expires.
    pub fn is_expiring(&self) -> bool {
        matches!(self, Self::SetPx(..) | Self::SetPxAt(..))
    }

    /// Returns true if the command may delete its key.
    pub fn is_deletion(&self) -> bool {
        matches!(self, Self::Del(_) | Self::Remove(..))
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get(key) => write!(f, "GET {key}"),
            Self::Set(key, value) => write!(f, "SET {key} {value}"),
            Self::SetIfEq { key, expected, value } => {
                write!(f, "SET {key} {value} IFEQ {expected}")
            }
            Self::Del(key) => write!(f, "DEL {key}"),
            Self::Incr(key) => write!(f, "INCR {key}"),
            Self::Append(key, token) => write!(f, "APPEND {key} {token}"),
            Self::SetPx(key, value, ms) => write!(f, "SET {key} {value} PX {ms}"),
            Self::SetPxAt(key, value, ms) => write!(f, "SET {key} {value} PXAT {ms}"),
            Self::Read(key) => write!(f, "read {key}"),
            Self::Put { key, value, condition, name } => {
                write!(f, "put {key} {value}")?;
                match condition {
                    Condition::None => {}
                    Condition::Absent => f.write_str(" if absent")?,
                    Condition::At(revision) => write!(f, " if at {revision}")?,
                }
                name.as_ref().map_or(Ok(()), |name| write!(f, " named {name}"))
            }
            Self::Remove(key, revision) => write!(f, "remove {key} if at {revision}"),
        }
    }
}

/// A command's reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// `+OK`.
    Ok,
    /// No value.
    Nil,
    /// A number.
    Int(i64),
    /// A value.
    Value(Value),
    /// A value and its revision.
    At(Value, u64),
    /// The write was done, at this revision.
    Revision(u64),
    /// The write was refused, because its condition was not met.
    Refused,
    /// The key is deleted. Whether it existed is unknown, because the reply also counts other keys.
    Gone,
    /// A reply that none of our commands should get.
    Unexpected(Rc<str>),
}

impl Reply {
    /// The value in the reply.
    pub fn value(&self) -> Option<&Value> {
        match self {
            Self::Value(value) | Self::At(value, _) => Some(value),
            _ => None,
        }
    }

    /// Returns true if the reply acknowledges a write to a register.
    pub fn is_done(&self) -> bool {
        matches!(self, Self::Ok | Self::Revision(_))
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok => f.write_str("OK"),
            Self::Nil => f.write_str("nil"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Value(value) => write!(f, "{value}"),
            Self::At(value, revision) => write!(f, "{value} at {revision}"),
            Self::Revision(revision) => write!(f, "at {revision}"),
            Self::Refused => f.write_str("refused"),
            Self::Gone => f.write_str("gone"),
            Self::Unexpected(what) => write!(f, "unexpected {what}"),
        }
    }
}

/// What the client knows about an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The operation has taken effect, with a reply for each of its commands.
    Done(Vec<Reply>),
    /// Nothing was changed and nothing will be.
    NotApplied(Rc<str>),
    /// The operation may have taken effect, or may still do so.
    Unknown(Rc<str>),
}

/// The time of a call or return, with its position in the total order of these events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventTime {
    /// The position in the total order.
    pub order: u64,
    /// The simulated time.
    pub at: SimTime,
}

/// An operation's number.
pub type OperationId = usize;

/// A session and its connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientId {
    /// The session.
    pub session: u32,
    /// The unique number of the session's connection.
    pub connection: u64,
    /// Whether the session's reads may return stale data.
    pub stale: bool,
    /// Whether the session's reads use the leader's lease.
    pub lease: bool,
}

/// One command, or the commands of one transaction (MULTI/EXEC).
#[derive(Clone, Debug)]
pub struct Operation {
    /// The session that sent the operation.
    pub client_id: ClientId,
    /// The commands.
    pub commands: Vec<Command>,
    /// When the operation was sent.
    pub called: EventTime,
    /// When the outcome was known; `None` until then.
    pub returned: Option<EventTime>,
    /// The outcome, which is unknown until the reply arrives.
    pub outcome: Outcome,
    /// Whether this is a final read, sent after all faults had ended and all other clients had
    /// stopped.
    pub last: bool,
}

impl Operation {
    /// Returns the replies if the operation has certainly taken effect.
    pub fn replies(&self) -> Option<&[Reply]> {
        match &self.outcome {
            Outcome::Done(replies) => Some(replies),
            Outcome::NotApplied(_) | Outcome::Unknown(_) => None,
        }
    }

    /// Returns each command with its reply if the operation has certainly taken effect.
    pub fn answered(&self) -> impl Iterator<Item = (&Command, &Reply)> {
        self.commands.iter().zip(self.replies().unwrap_or_default())
    }

    /// Returns true if the operation is a read in a session that allows stale reads.
    pub fn is_stale(&self) -> bool {
        self.client_id.stale && self.commands.iter().all(Command::is_read)
    }

    /// Returns the session and connection whose order the operation must respect. Returns `None` if
    /// the operation may have used several connections, or has no reply.
    pub fn connection(&self) -> Option<(u32, u64)> {
        let ClientId { session, connection, .. } = self.client_id;
        (connection != 0 && self.replies().is_some()).then_some((session, connection))
    }

    /// Returns true if this operation completed with a known outcome before `other` was called.
    pub fn precedes(&self, other: &Self) -> bool {
        let known = !matches!(self.outcome, Outcome::Unknown(_));
        known && self.returned.is_some_and(|returned| returned < other.called)
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let returned = self.returned.map_or_else(|| "never".to_owned(), |it| it.at.to_string());
        write!(f, "[{} .. {returned}] s{}", self.called.at, self.client_id.session)?;
        for (number, command) in self.commands.iter().enumerate() {
            write!(f, "{} {command}", if number == 0 { "" } else { ";" })?;
        }
        match &self.outcome {
            Outcome::Done(replies) => replies.iter().try_for_each(|reply| write!(f, " -> {reply}")),
            Outcome::NotApplied(why) => write!(f, " not applied ({why})"),
            Outcome::Unknown(why) => write!(f, " unknown ({why})"),
        }
    }
}

/// An idempotent write that was repeated after its response, and the second response.
#[derive(Clone, Debug)]
pub struct RepeatedWrite {
    /// The operation.
    pub of: OperationId,
    /// The response to the repeated request.
    pub reply: Reply,
}

/// All operations of a run, in the order in which they were called.
#[derive(Clone, Debug, Default)]
pub struct History {
    order: u64,
    /// The operations.
    pub operations: Vec<Operation>,
    /// The idempotent writes that received two responses.
    pub repeats: Vec<RepeatedWrite>,
    /// Whether the cluster is sharded, so that its keys do not share one total order.
    pub has_shards: bool,
}

impl History {
    fn moment(&mut self, at: SimTime) -> EventTime {
        self.order += 1;
        EventTime { order: self.order, at }
    }

    /// Records that a client has sent an operation.
    pub fn call(
        &mut self,
        at: SimTime,
        client_id: ClientId,
        commands: Vec<Command>,
    ) -> OperationId {
        let called = self.moment(at);
        let outcome = Outcome::Unknown("under way".into());
        let last = false;
        self.operations.push(Operation {
            client_id,
            commands,
            called,
            returned: None,
            outcome,
            last,
        });
        self.operations.len() - 1
    }

    /// Records the outcome of operation `id`.
    pub fn finish(&mut self, at: SimTime, id: OperationId, outcome: Outcome) {
        let returned = self.moment(at);
        if let Some(operation) = self.operations.get_mut(id) {
            operation.returned = Some(returned);
            operation.outcome = outcome;
        }
    }

    /// Marks an operation as a final read.
    pub fn mark_last(&mut self, id: OperationId) {
        if let Some(operation) = self.operations.get_mut(id) {
            operation.last = true;
        }
    }

    /// Treats lease reads as stale reads. This is for runs in which clocks were wrong by more than
    /// leases allow.
    pub fn distrust_leases(&mut self) {
        for operation in &mut self.operations {
            operation.client_id.stale |= operation.client_id.lease;
        }
    }

    /// Returns the ordering domain of `key`. An unsharded cluster has only one.
    pub fn order_of(&self, key: &str) -> OrderingScope {
        if self.has_shards { shards::order_of(key) } else { None }
    }

    /// Every key, sorted.
    pub fn keys(&self) -> Vec<Key> {
        let commands = self.operations.iter().flat_map(|operation| &operation.commands);
        let mut keys: Vec<Key> = commands.map(|command| Rc::clone(command.key())).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Returns the numbers of operations that completed, were not applied, and have an unknown
    /// outcome.
    pub fn outcomes(&self) -> (u64, u64, u64) {
        let mut counts = (0, 0, 0);
        for operation in &self.operations {
            match operation.outcome {
                Outcome::Done(_) => counts.0 += 1,
                Outcome::NotApplied(_) => counts.1 += 1,
                Outcome::Unknown(_) => counts.2 += 1,
            }
        }
        counts
    }
}
