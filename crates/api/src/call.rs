//! Defines the commands and transactions that are submitted to a session, with their consistency
//! and idempotency options.

use std::time::Duration;

use bytes::Bytes;

use crate::{Args, OwnedArgs, Spec};

/// The consistency level of a read, which determines whether the read can return stale data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Uses the session's level, or the node's default if the session has none.
    #[default]
    Configured,
    /// Returns the state at some instant between the request and the reply. This guarantee does not
    /// depend on clocks.
    Linearizable,
    /// Relies on the leader's lease. Reads are linearizable as long as the clock *rates* of all
    /// nodes stay within the documented limit.
    Lease,
    /// Reads this node's local state, which may be stale but is never older than a state that the
    /// session has already seen.
    Stale {
        /// The read fails if the node has had no update from a leader for longer than this. `None`
        /// accepts data of any age.
        max_staleness: Option<Duration>,
    },
}

/// Identifies a write, so that it takes effect only once even if it is sent again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Idempotency {
    /// The sender: an HTTP `Idempotency-Key` or the id of an embedded client.
    pub client: Bytes,
    /// The sender's request number. Always 0 for an HTTP idempotency key, which identifies a single
    /// request.
    pub sequence: u64,
}

/// A command to execute; its arguments are in the connection's buffer.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The command's entry in the command table. The arity must already have been checked with
    /// [`Spec::arity_fits`].
    pub spec: &'static Spec,
    /// The logical database, below [`crate::limits::DATABASES`].
    pub db: u8,
    /// The arguments, starting with the command name.
    pub args: Args<'a>,
    /// The consistency level of a read. Ignored for writes.
    pub consistency: Consistency,
    /// An optional idempotency key, which makes a retried write take effect only once.
    pub idempotency: Option<&'a Idempotency>,
}

/// A [`Call`] that owns its arguments.
#[derive(Clone, Debug)]
pub struct OwnedCall {
    /// The command's entry in the command table.
    pub spec: &'static Spec,
    /// The number of the database.
    pub db: u8,
    /// The arguments, with the command's name first.
    pub args: OwnedArgs,
    /// The consistency level of a read. Ignored for writes.
    pub consistency: Consistency,
    /// An optional idempotency key, which makes a retried write take effect only once.
    pub idempotency: Option<Idempotency>,
}

impl OwnedCall {
    /// Creates a linearizable call in database 0 from a command name and its arguments. Returns
    /// `None` if the command is unknown or the arity is wrong.
    pub fn new(parts: impl IntoIterator<Item: AsRef<[u8]>>) -> Option<Self> {
        let args = OwnedArgs::new(parts);
        let spec = crate::command::lookup(args.as_args().at(0))?;
        spec.arity_fits(args.as_args().len()).then_some(Self {
            spec,
            db: 0,
            args,
            consistency: Consistency::Linearizable,
            idempotency: None,
        })
    }

    /// Borrows the command as a [`Call`].
    pub fn as_call(&self) -> Call<'_> {
        Call {
            spec: self.spec,
            db: self.db,
            args: self.args.as_args(),
            consistency: self.consistency,
            idempotency: self.idempotency.as_ref(),
        }
    }
}

/// A key whose change aborts a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// The logical database.
    pub db: u8,
    /// The watched key.
    pub key: Bytes,
    /// The key's revision when it was watched; 0 when it did not exist.
    pub revision: u64,
    /// The revision of the state in which the key was read. Absent keys need it: the transaction
    /// must also abort if the key was created and deleted since then.
    pub seen: u64,
}

impl Watch {
    /// A sentinel value of [`Watch::seen`] that marks a watch on the progress of an import instead
    /// of a key. No real revision has this value.
    pub const OF_IMPORT: u64 = u64::MAX;

    /// Creates a watch that aborts the transaction unless the last recorded import step is `step`.
    /// With 0, the transaction aborts if any import is in progress.
    pub fn of_import(step: u64) -> Self {
        Self { db: 0, key: Bytes::new(), revision: step, seen: Self::OF_IMPORT }
    }

    /// A sentinel value of [`Watch::db`] that marks a watch on a lock instead of a Redis key.
    pub const OF_LOCK: u8 = u8::MAX;

    /// The first cluster format that evaluates a watch on a lock. In older formats, such a watch
    /// names a database that does not exist, and therefore always aborts its transaction.
    pub const LOCK_FORMAT: u64 = 7;

    /// Creates a watch that aborts the transaction unless the versioned key `key` exists and has
    /// the create revision `token`, like [`is_held`](crate::versioned::lock::is_held).
    pub fn of_lock(key: Bytes, token: i64) -> Self {
        Self { db: Self::OF_LOCK, key, revision: token.cast_unsigned(), seen: 0 }
    }
}

/// MULTI/EXEC: commands that take effect together, or not at all when a watched key has changed.
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    /// The keys that must not have changed.
    pub watches: Vec<Watch>,
    /// The queued commands; `consistency` and `idempotency` of each are ignored. A SELECT inside of
    /// the transaction has already been resolved into `db`.
    pub calls: Vec<OwnedCall>,
    /// An optional idempotency key, which makes a retried transaction take effect only once.
    pub idempotency: Option<Idempotency>,
}
