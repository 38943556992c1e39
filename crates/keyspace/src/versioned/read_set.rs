//! Predicts from its arguments which records a command on versioned keys will read, and how much
//! memory the command may need.

use std::ops::ControlFlow;

use quorate_api::command::{self, Family};
use quorate_api::limits::{TXN_OPS_TOTAL_MAX, VALUE_BYTES_MAX};
use quorate_api::versioned::parse::{self, Lease};
use quorate_api::versioned::{AccessSet, ImportStep, KeyRange};
use quorate_api::{Args, CommandId as Id};
use quorate_engine::FoundValue;

use super::layout;
use super::lease;
use crate::context::counts::KeySpan;
use crate::layout::space::KeyBuf;
use crate::store::Store;

/// The memory overhead of each key that a range operation returns or deletes.
const KEY_BYTES: usize = 512;
/// The maximum number of keys in a range that are measured here. A dry run measures larger ranges.
const KEYS_MAX: usize = 64;
/// The maximum number of ranges in a command that are measured here. A dry run measures longer
/// transactions.
const RANGES_MAX: usize = TXN_OPS_TOTAL_MAX;

/// Calls `need` with the records that the arguments name.
pub(crate) fn needs(id: Id, args: Args<'_>, need: &mut dyn FnMut(KeyBuf)) {
    match id {
        Id::VkvLease | Id::VkvLeaseKeep => match parse::lease(args) {
            Ok(Lease::Grant(grant)) if grant.id != 0 => need(layout::lease(grant.id)),
            Ok(Lease::KeepAlive(keep_alive, _)) => need(layout::lease(keep_alive.id)),
            _ => {}
        },
        _ => {
            let footprint = AccessSet::of(id, args);
            let keys = footprint.ranges.iter().filter(|it| it.range.is_single());
            keys.for_each(|it| need(layout::present(&it.range.key)));
            footprint.leases.into_iter().for_each(|id| need(layout::lease(id)));
        }
    }
}

/// Returns the engine key of the current record of `key`, which a watch on a lock holder's key
/// reads.
pub(crate) fn lock_record(key: &[u8]) -> KeyBuf {
    layout::present(key)
}

/// True for a command on versioned keys that reads records which its arguments don't name. Only
/// a dry run can bring those into memory.
pub(crate) fn reads_unnamed_records(store: &Store, id: Id, args: Args<'_>) -> bool {
    let state = &store.system.versioned;
    match id {
        Id::VkvTick => lease::clock_after(state.clock_ms, args) >= state.first_deadline_ms,
        Id::VkvLease | Id::VkvLeaseKeep => match parse::lease(args) {
            Ok(Lease::Grant(grant)) => grant.id == 0,
            Ok(Lease::KeepAlive(_, None)) | Err(_) => false,
            Ok(_) => true,
        },
        Id::VkvImport | Id::VkvImportEnd => {
            parse::import(args).is_ok_and(|import| import.step != ImportStep::End)
        }
        Id::VkvPut | Id::VkvCompact | Id::VkvForget => false,
        Id::VkvDel | Id::VkvTxn | Id::VkvTxnDel => {
            let footprint = AccessSet::of(id, args);
            footprint.has_history || footprint.ranges.iter().any(|it| !it.range.is_single())
        }
        // The remaining versioned commands are reads within an entry.
        _ => command::spec(id).family == Family::Versioned,
    }
}

/// Returns an upper bound on the memory that the command needs besides its arguments. Lease and
/// import commands name no key ranges, so they can end a lease or an import even if memory is full.
pub(crate) fn memory_bound(store: &Store, id: Id, args: Args<'_>) -> u64 {
    let footprint = AccessSet::of(id, args);
    let bound = |range: &KeyRange| bytes_in_memory(store, range).unwrap_or(u64::MAX);
    let ranges = footprint.ranges.iter().filter(|it| !it.range.is_single());
    if ranges.clone().count() > RANGES_MAX {
        return u64::MAX;
    }
    let kept = footprint.kept_values.iter().map(|key| value_bytes(store, key));
    let sum = ranges.map(|it| bound(&it.range)).chain(kept).fold(0, u64::saturating_add);
    if footprint.has_history { u64::MAX } else { sum }
}

/// The maximum number of bytes that the command loads from a disk for the single keys that it
/// names.
pub(crate) fn load_bound(store: &Store, id: Id, args: Args<'_>) -> u64 {
    let footprint = AccessSet::of(id, args);
    let keys = footprint.ranges.iter().filter(|it| it.range.is_single());
    keys.map(|it| value_bytes(store, &it.range.key)).sum()
}

/// Returns an upper bound for the size of the value of `key`.
fn value_bytes(store: &Store, key: &[u8]) -> u64 {
    let found = store.engine().resident().get(layout::present(key).as_slice());
    found.map_or(VALUE_BYTES_MAX, |found| found.as_ref().map_or(0, FoundValue::len)) as u64
}

/// Returns the size of a small range. Returns `None` for a large range, and if measuring the range
/// would need the disk.
fn bytes_in_memory(store: &Store, range: &KeyRange) -> Option<u64> {
    let [from, to] = KeySpan::of(range).present();
    let (mut keys, mut bytes) = (0, 0);
    let visited =
        store.engine().resident().visit(from.as_slice(), to.as_slice(), &mut |key, it| {
            (keys, bytes) = (keys + 1, bytes + KEY_BYTES + 3 * key.len() + it.len());
            if keys > KEYS_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
    let counted = store.meter().spend(keys as u64);
    (visited.is_ok() && counted.is_ok() && keys <= KEYS_MAX).then_some(bytes as u64)
}
