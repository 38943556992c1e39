//! One request to a session: a command or a transaction, and how to execute it.

use std::time::Duration;

use bytes::Bytes;

use crate::{Args, OwnedArgs, Spec};

/// How old the result of a read may be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The session's setting, or else the node's default.
    #[default]
    Configured,
    /// The state at some moment between call and reply; depends on no clock.
    Linearizable,
    /// As linearizable, as long as the *rates* of all clocks stay within the documented limit.
    Lease,
    /// This node's own state, never older than what the session has seen. With a limit, this is an
    /// error when the node has not heard of a leader's state for longer.
    Stale {
        /// The limit; `None`: any age.
        max_staleness: Option<Duration>,
    },
}

/// Identifies a write, so that it takes effect only once even if it is sent again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Idempotency {
    /// The sender: an HTTP `Idempotency-Key` or the id of an embedded client.
    pub client: Bytes,
    /// The number of the sender's request (0 for HTTP keys, which name only one request).
    pub sequence: u64,
}

/// A command to execute; its arguments are in the connection's buffer.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// Its row in the command table. The number of arguments was already checked
    /// ([`Spec::arity_fits`]).
    pub spec: &'static Spec,
    /// The logical database, below [`crate::limits::DATABASES`].
    pub db: u8,
    /// Its arguments, the name included.
    pub args: Args<'a>,
    /// For reads; ignored for writes.
    pub consistency: Consistency,
    /// For writes that must not be repeated.
    pub idempotency: Option<&'a Idempotency>,
}

/// A command with arguments of its own.
#[derive(Clone, Debug)]
pub struct OwnedCall {
    /// The command.
    pub spec: &'static Spec,
    /// The number of the database.
    pub db: u8,
    /// The arguments, with the command's name first.
    pub args: OwnedArgs,
    /// How current a read must be.
    pub consistency: Consistency,
    /// The name under which a write takes effect only once.
    pub idempotency: Option<Idempotency>,
}

impl OwnedCall {
    /// A linearizable call in database 0; `None` when no command has that name or the number of
    /// arguments is wrong.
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

    /// Borrows it.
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
    /// The key.
    pub key: Bytes,
    /// The key's revision when it was watched; 0 when it did not exist.
    pub revision: u64,
    /// The revision of the state in which the key was read. Absent keys need it: the transaction
    /// must also abort if the key was created and deleted since then.
    pub seen: u64,
}

impl Watch {
    /// [`Watch::seen`] of a watch on the import instead of a key. No state has this revision.
    pub const OF_IMPORT: u64 = u64::MAX;

    /// A watch that aborts the transaction unless the import's last step is `step`. With 0, it
    /// aborts if any import is under way.
    pub fn of_import(step: u64) -> Self {
        Self { db: 0, key: Bytes::new(), revision: step, seen: Self::OF_IMPORT }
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
    /// Makes the transaction as a whole take effect only once.
    pub idempotency: Option<Idempotency>,
}
