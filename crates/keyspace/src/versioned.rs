//! Implements the versioned keys, which follow etcd's data model and are stored separately from the
//! Redis keys (`docs/design/etcd.md`).
//!
//! [`layout`] defines the records. A [`View`] reads them at a given revision, and a [`Writer`]
//! creates the next revision. Redis commands, expiry and eviction never affect versioned keys.

pub(crate) mod alarms;
mod counts;
mod history;
mod import;
mod layout;
pub(crate) mod lease;
mod range;
pub(crate) mod read_set;
mod txn;
mod view;
mod waiting;
mod writer;

use quorate_api::versioned::parse::{self, Lease, RANGES_FORMAT};
use quorate_api::versioned::{ALARM_RAISED, Refusal, Response as _};
use quorate_api::{Args, CommandId as Id, Reply, command};
use quorate_engine::EngineError;

pub(crate) use self::history::clean;
pub(crate) use self::read_set::{lock_record, needs};
use self::view::View;
pub(crate) use self::waiting::ChangesCursor;
pub use self::waiting::VERSIONED_KEYS;
use self::writer::Writer;
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::system_space::cluster_format;
use crate::layout::versioned_state::State;
use crate::store::Store;

const FOREIGN: &str = "the versioned keys are in the root";

impl From<Refusal> for EarlyExit {
    fn from(refusal: Refusal) -> Self {
        Self::Answer(refusal.into())
    }
}

/// Returns true if the lock holder's `key` exists and has the create revision `token`.
///
/// The lease is irrelevant: the next contender acquires the lock only after this key is deleted,
/// even if the lease has expired earlier.
pub(crate) fn is_lock_held(store: &Store, key: &[u8], token: i64) -> Result<bool, EngineError> {
    // The records are incomplete during an import, and obsolete if another group owns them.
    if store.system.versioned.is_importing || store.system.databases.get().has_foreign_versioned() {
        return Ok(false);
    }
    let Some(record) = store.engine().get(lock_record(key).as_slice())? else { return Ok(false) };
    Ok(layout::KeyHeader::of(&record)?.create_revision == token)
}

/// Executes a write of versioned keys; `None` for any other command.
pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    let command: fn(&mut Writer<'_>, Args<'_>) -> CommandResult = match id {
        Id::VkvPut => |writer, args| txn::put(writer, &parse::put(args)?),
        Id::VkvDel => |writer, args| txn::delete(writer, &parse::delete(args)?),
        Id::VkvTxn | Id::VkvTxnDel => |writer, args| {
            let request = txn::parse_in_format(args, || Ok(writer.store.format()))?;
            txn::write(writer, &request)
        },
        Id::VkvCompact => |writer, args| history::compact(writer, parse::compact(args)?),
        Id::VkvLease | Id::VkvLeaseKeep => |writer, args| {
            let is_new = writer.store.format() >= RANGES_FORMAT;
            match parse::lease_in_format(args, is_new)? {
                Lease::Grant(grant) => lease::grant(writer, grant),
                Lease::Revoke(revoke, within) => lease::revoke(writer, revoke, within.as_ref()),
                Lease::KeepAlive(lease, within) => {
                    lease::keep_alive(writer, lease, within.as_ref())
                }
                read => writer.look(|view| lease::read(view, &read, is_new)),
            }
        },
        Id::VkvForget => |writer, args| history::forget(writer, parse::compact(args)?),
        Id::VkvTick => lease::tick,
        Id::VkvImport | Id::VkvImportEnd => {
            |writer, args| import::step(writer, parse::import(args)?)
        }
        _ => return None,
    };
    if on.store.system.databases.get().has_foreign_versioned() {
        return Some(Ok(Reply::err(FOREIGN)));
    }
    if on.store.system.versioned.is_importing && !matches!(id, Id::VkvImport | Id::VkvImportEnd) {
        return Some(Err(Refusal::Importing.into()));
    }
    if !on.store.system.alarms.is_empty() && command::spec(id).needs_free_space_for(args) {
        return Some(Ok(Reply::err(ALARM_RAISED)));
    }
    let mut writer = Writer::new(on);
    let outcome = command(&mut writer, args);
    Some(match outcome {
        Err(EarlyExit::Engine(_)) => outcome,
        _ => writer.finish().map_err(EarlyExit::from).and(outcome),
    })
}

/// Executes a read of versioned keys; `None` for any other command.
pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    let command: &dyn Fn(&View<'_>) -> CommandResult = match id {
        Id::VkvRange => &|view| Ok(range::read(view, &parse::range(args)?)?.into_reply()),
        Id::VkvTxn | Id::VkvTxnRo => &|view| {
            // The cluster format restricts the syntax even outside of log entries. An older member
            // may have forwarded this read, and cannot check the permissions for a transaction that
            // it cannot parse.
            txn::read(view, &txn::parse_in_format(args, || cluster_format(view.reader))?)
        },
        Id::VkvLease | Id::VkvLeaseRo => &|view| {
            let is_new = on.may_answer_as_in(RANGES_FORMAT)?;
            lease::read(view, &parse::lease_in_format(args, is_new)?, is_new)
        },
        Id::VkvChanges => &|view| history::changes(view, &parse::changes(args)?),
        Id::VkvHistory => &|view| history::oldest(view, args),
        _ => return None,
    };
    if on.databases.has_foreign_versioned() {
        return Some(Ok(Reply::err(FOREIGN)));
    }
    Some(State::load(on.reader).map_err(EarlyExit::from).and_then(|state| {
        if state.is_importing {
            return Err(Refusal::Importing.into());
        }
        let keep = |bytes| Ok(on.budgeted.keep(bytes)?);
        command(&View { reader: on.reader, state, counts: on.counts, keep: &keep })
    }))
}
