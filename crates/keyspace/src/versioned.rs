//! The versioned keys: etcd's data model, in spaces of its own (`docs/decisions/0045`).
//!
//! [`layout`] draws the records. A [`View`] reads them at a revision, and a [`Writer`] makes the
//! next revision. No Redis command touches them, and neither do expiry and eviction.

mod counts;
mod history;
mod import;
mod layout;
mod lease;
mod range;
mod read_set;
mod state;
mod txn;
mod view;
mod waiting;
mod writer;

use quorate_api::versioned::parse::{self, Lease};
use quorate_api::versioned::{Refusal, Response as _};
use quorate_api::{Args, CommandId as Id};

pub(crate) use self::counts::Counts;
pub(crate) use self::history::clean;
pub(crate) use self::read_set::needs;
pub(crate) use self::state::State;
pub use self::state::VersionedFigures;
use self::view::View;
pub(crate) use self::waiting::AwaitedChanges;
pub use self::waiting::VERSIONED_KEYS;
use self::writer::Writer;
use crate::applying::Applying;
use crate::reading::Reading;
use crate::stop::{Outcome, Stop};

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Answer(refusal.into())
    }
}

/// Carries out a write; `None` for a command that is none.
pub(crate) fn write(on: &mut Applying<'_>, id: Id, args: Args<'_>) -> Option<Outcome> {
    let command: fn(&mut Writer<'_>, Args<'_>) -> Outcome = match id {
        Id::VkvPut => |writer, args| txn::put(writer, &parse::put(args)?),
        Id::VkvDel => |writer, args| txn::delete(writer, &parse::delete(args)?),
        Id::VkvTxn | Id::VkvTxnDel => |writer, args| txn::write(writer, &parse::txn(args)?),
        Id::VkvCompact => |writer, args| history::compact(writer, parse::compact(args)?),
        Id::VkvLease | Id::VkvLeaseKeep => |writer, args| match parse::lease(args)? {
            Lease::Grant(grant) => lease::grant(writer, grant),
            Lease::Revoke(revoke, within) => lease::revoke(writer, revoke, within.as_deref()),
            Lease::KeepAlive(keep_alive) => lease::keep_alive(writer, keep_alive),
            read => writer.look(|view| lease::read(view, &read)),
        },
        Id::VkvForget => |writer, args| history::forget(writer, parse::compact(args)?),
        Id::VkvTick => lease::tick,
        Id::VkvImport | Id::VkvImportEnd => {
            |writer, args| import::step(writer, parse::import(args)?)
        }
        _ => return None,
    };
    if on.store.versioned.is_importing && !matches!(id, Id::VkvImport | Id::VkvImportEnd) {
        return Some(Err(Refusal::Importing.into()));
    }
    let mut writer = Writer::new(on);
    let outcome = command(&mut writer, args);
    Some(match outcome {
        Err(Stop::Engine(_)) => outcome,
        _ => writer.finish().map_err(Stop::from).and(outcome),
    })
}

/// Carries out a read; `None` for a command that is none.
pub(crate) fn read(on: &Reading<'_>, id: Id, args: Args<'_>) -> Option<Outcome> {
    let command: fn(&View<'_>, Args<'_>) -> Outcome = match id {
        Id::VkvRange => |view, args| Ok(range::read(view, &parse::range(args)?)?.into_reply()),
        Id::VkvTxn | Id::VkvTxnRo => |view, args| txn::read(view, &parse::txn(args)?),
        Id::VkvLease | Id::VkvLeaseRo => |view, args| lease::read(view, &parse::lease(args)?),
        Id::VkvChanges => |view, args| history::changes(view, &parse::changes(args)?),
        Id::VkvHistory => history::oldest,
        _ => return None,
    };
    Some(State::load(on.reader).map_err(Stop::from).and_then(|state| {
        if state.is_importing {
            return Err(Refusal::Importing.into());
        }
        let keep = |bytes| Ok(on.budgeted.keep(bytes)?);
        command(&View { reader: on.reader, state, counts: on.counts, keep: &keep }, args)
    }))
}
