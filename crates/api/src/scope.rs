//! Determines the scope of a request in a sharded cluster, which is the part of the data that the
//! request accesses (`docs/design/shards.md`).
//!
//! [`decide`] turns the [routing](Routing) of a request's commands into the decision that the
//! router executes, and a script's calls are checked against the script's scope.
//!
//! The rules depend on the [namespaces](crate::namespace), but not on the number of shards. A
//! spread namespace follows Redis Cluster, so a request that works with two shards works with any
//! number.

mod cache_writes;
mod commands;
mod compound;
mod decision;
mod derived_keys;
mod errors;
mod full;
mod refused;
mod resubmission;

pub use self::commands::{is_scoped_by_first_key, matched_start, named_keys, searched_prefixes};
pub use self::compound::CallRejection;
pub use self::decision::{BroadcastTargets, ClientRequest, RoutingDecision, decide};
pub use self::derived_keys::{DERIVED_KEYS_FORMAT, check_derived_key};
pub use self::errors::{is_cross_slot, search_in_several_shards, several_slots};
pub use self::full::FullScope;
pub use self::refused::{CrossSlotReport, may_refuse, refuses, refuses_together};
pub use self::resubmission::{Request, Resubmission};
use crate::command::{self, Keys, Routing};
use crate::namespace::SLOTS_ONLY;
use crate::{Args, CommandId as Id, OwnedArgs, Reply, Session, Spec, Transaction};

/// The data that a single Raft group must own completely in order to execute a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// An inclusive range of hash slots in a spread namespace.
    Slots {
        /// The first slot of the range.
        first: u16,
        /// The last slot of the range.
        last: u16,
    },
    /// All data of a shard, provided that the shard owns exactly `slots` slots. A split changes
    /// that count, so a request sent to all shards can neither miss a new shard nor process its
    /// keys twice.
    Shard {
        /// The number of slots that the shard is expected to own.
        slots: u16,
    },
    /// Databases 1 to 15 of the default namespace, when its database 0 is divided by hash slots.
    Databases,
    /// The data of the root group: versioned keys, users, functions and settings.
    Root,
    /// All keys of a whole namespace.
    Whole,
}

/// A session on a member of one Raft group in a sharded cluster.
pub trait ScopedSession: Session {
    /// Sets the scope of subsequent submissions. The Raft group refuses them unless it owns the
    /// data in `scope`.
    fn set_scope(&mut self, scope: FullScope);
    /// Calls [`ScopedSession::set_scope`] with a scope of the default namespace.
    fn act_in(&mut self, scope: Scope) {
        self.set_scope(scope.into());
    }
    /// Clears the scope for subsequent submissions. A new session also has no scope.
    fn forget_scope(&mut self);
    /// If an XREAD is blocked, returns for each stream the ID after which the command awaits
    /// entries. Any `$` has been resolved to an actual ID.
    fn awaited_ids(&self) -> Option<OwnedArgs>;
    /// Wakes the task that is waiting for the session's next reply.
    fn wake(&mut self);
    /// Returns the request whose reply was collected last, if that request had no scope and was
    /// still waiting to start when the cluster's first split was planned.
    fn take_resubmission(&mut self) -> Option<Resubmission> {
        None
    }
    /// Leaves it to the caller to publish the messages of scripts that have a scope. The caller
    /// must then call [`ScopedSession::take_messages`] after each reply.
    fn hold_messages(&mut self) {}
    /// Returns the unpublished messages of the request whose reply was collected last.
    fn take_messages(&mut self) -> Vec<crate::Message> {
        Vec::new()
    }
}

/// The data that a command accesses, which determines how it is routed to shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataAccess<S = Scope> {
    /// The call accesses no data. The command may accept keys, but this call specifies none.
    Nothing,
    /// The command accesses a single scope.
    One(S),
    /// The command's keys are in several slots or namespaces.
    SeveralSlots,
    /// The command must run on every shard that can have matching data.
    AllShards,
}

/// Returns true if the command changes state that shards copy from the root group: users,
/// functions, and the settings for eviction and keyspace notifications.
#[inline]
pub fn changes_shared(id: Id) -> bool {
    command::spec(id).routing == Routing::Shared
}

/// Returns true if the command accesses keys in the Redis databases. Intended only for commands
/// that [`DataAccess::of`] rejects.
pub fn reaches_keys(spec: &Spec) -> bool {
    spec.keys != Keys::NONE || matches!(spec.routing, Routing::TwoDatabases | Routing::NewIndex)
}

/// Returns true if the router splits the command into parts when its keys hash to several slots.
#[inline]
pub fn is_divided(id: Id) -> bool {
    matches!(command::spec(id).routing, Routing::Divided(_))
}

/// True for a command that marks its transaction as part of an import.
fn is_of_import(id: Id) -> bool {
    matches!(id, Id::ImportStep | Id::ImportStatus)
}

impl Scope {
    /// Returns the scope that consists of one hash slot.
    #[inline]
    pub fn slot(slot: u16) -> Self {
        Self::Slots { first: slot, last: slot }
    }

    /// Returns the scope of `key` in the database `db`, in the layout [`SLOTS_ONLY`].
    pub fn of_key(db: u8, key: &[u8]) -> Self {
        SLOTS_ONLY.scope_of_key(db, key).scope
    }

    /// Returns the common scope of a transaction's commands and watched keys in the layout
    /// [`SLOTS_ONLY`], or [`Scope::Root`] if they access no data.
    ///
    /// # Errors
    /// Returns the error reply if there is no common scope.
    pub fn of_transaction(transaction: &Transaction) -> Result<Self, Reply> {
        Ok(SLOTS_ONLY.scope_of_transaction(transaction)?.scope)
    }

    /// Checks that a script running in this scope may call the given command, in the layout
    /// [`SLOTS_ONLY`].
    ///
    /// # Errors
    /// Returns the error reply for a call outside the scope.
    pub fn admit_call(self, db: u8, spec: &Spec, args: Args<'_>) -> Result<(), Reply> {
        SLOTS_ONLY.admit_call(self.into(), db, spec, args).map_err(|denial| denial.reply)
    }
}

impl DataAccess {
    /// Determines the data that a command accesses when executed in the database `db`, in the
    /// layout [`SLOTS_ONLY`].
    ///
    /// # Errors
    /// Returns the error reply if a sharded cluster does not support the call.
    #[inline]
    pub fn of(db: u8, spec: &Spec, args: Args<'_>) -> Result<Self, Reply> {
        Ok(SLOTS_ONLY.need(db, spec, args)?.map(|full| full.scope))
    }
}

impl<S> DataAccess<S> {
    #[inline]
    fn map<T>(self, convert: impl FnOnce(S) -> T) -> DataAccess<T> {
        match self {
            Self::Nothing => DataAccess::Nothing,
            Self::One(scope) => DataAccess::One(convert(scope)),
            Self::SeveralSlots => DataAccess::SeveralSlots,
            Self::AllShards => DataAccess::AllShards,
        }
    }
}

#[cfg(test)]
mod namespace_tests;
#[cfg(test)]
mod tests;
