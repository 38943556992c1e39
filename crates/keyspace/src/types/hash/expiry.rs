//! Stores the expiry times of hash fields and removes expired fields.
//!
//! A hash with expiring fields always uses the large representation, with one record per field,
//! regardless of its size. Each expiring field has two additional records:
//!
//! ```text
//! 03 | object u64 | 01 | expire ms u64 | hash u32 | field  -> empty           in the order of time
//! 03 | object u64 | 02 | hash u32 | field                  -> expire ms u64
//! ```
//!
//! The header of the key's record contains the earliest expiry time of any field, and space 06
//! indexes all such hashes by that time. An expired field is invisible to clients. Housekeeping
//! removes the field, and also removes the key if no fields remain.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use quorate_api::Kind;
use quorate_engine::{EngineError, Reader};

use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::EarlyExit;
use crate::layout::codec::Decoder;
use crate::layout::copies::ReplyArena;
use crate::layout::record::Record;
use crate::layout::space::{self, KeyBuf, damaged};
use crate::store::Store;
use crate::store::first_keys;
use crate::types::dictionary::{CollectionMeta, hash};
use crate::types::editing::CollectionEditor;

const BY_TIME: u8 = 1;
const TIMES: u8 = 2;

/// How many bytes come before the field's name in the key of a `BY_TIME` record.
const FIELD_AT: usize = 22;

fn by_time(object: u64, expire_ms: u64) -> KeyBuf {
    let mut key = space::sub(object, &[BY_TIME]);
    key.push(&expire_ms.to_be_bytes());
    key
}

fn entry(object: u64, expire_ms: u64, field: &[u8]) -> KeyBuf {
    let mut key = by_time(object, expire_ms);
    key.push(&hash(field).to_be_bytes()).push(field);
    key
}

fn time_key(object: u64, field: &[u8]) -> KeyBuf {
    let mut key = space::sub(object, &[TIMES]);
    key.push(&hash(field).to_be_bytes()).push(field);
    key
}

/// The tags of the expiry records, each with about how many such records this large hash has.
pub(crate) fn records_beside(
    reader: &dyn Reader,
    record: &Record<'_>,
    object: u64,
) -> Result<Vec<(u8, u64)>, EngineError> {
    /// A sample of this size estimates the total to within about an eighth.
    const SAMPLES: usize = 64;
    if record.head().fields_expire_ms.is_none() {
        return Ok(Vec::new());
    }
    let (all, mut seen, mut last) = (space::sub(object, &[TIMES]), 0, None);
    reader.visit(all.as_slice(), &all.end(), &mut |key, _| {
        (seen, last) =
            (seen + 1, key.strip_prefix(all.as_slice()).and_then(|it| Decoder::new(it).u32()));
        if seen < SAMPLES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    // The records are sorted by hash, so the last hash seen shows what share of them was sampled.
    let count = match last {
        Some(hash) if seen == SAMPLES => ((seen as u64) << u32::BITS) / (u64::from(hash) + 1),
        _ => seen as u64,
    };
    let count = count.min(record.elements_in_records());
    Ok(vec![(BY_TIME, count), (TIMES, count)])
}

/// When a field expires, if it does.
pub(crate) fn time(
    reader: &dyn Reader,
    object: u64,
    field: &[u8],
) -> Result<Option<u64>, EngineError> {
    let found = reader.get(time_key(object, field).as_slice())?;
    let time = |bytes: &[u8]| Decoder::new(bytes).u64().ok_or_else(|| damaged("a field's time"));
    found.map(|bytes| time(&bytes)).transpose()
}

/// When a field of a hash that is being changed expires, if it does.
pub(crate) fn time_in(
    on: &WriteContext<'_>,
    of: &CollectionEditor<'_>,
    field: &[u8],
) -> Result<Option<u64>, EngineError> {
    match of.spread() {
        Some(spread) if of.fields_expire_ms().is_some() => {
            time(on.store.engine(), spread.object, field)
        }
        _ => Ok(None),
    }
}

/// Removes `field` if it has expired, so that a command does not find it.
pub(crate) fn settle(
    on: &mut WriteContext<'_>,
    of: &mut CollectionEditor<'_>,
    field: &[u8],
) -> Result<(), EngineError> {
    if of.fields_expire_ms().is_some_and(|first| first <= on.expiry_clock())
        && time_in(on, of, field)?.is_some_and(|time| time <= on.expiry_clock())
    {
        forget(on, of, field)?;
        of.remove(on, field)?;
        of.note_expired_field();
    }
    Ok(())
}

/// Removes the expiry of `field`; true if it had one.
pub(crate) fn forget(
    on: &mut WriteContext<'_>,
    of: &mut CollectionEditor<'_>,
    field: &[u8],
) -> Result<bool, EngineError> {
    let (Some(expire_ms), Some(spread)) = (time_in(on, of, field)?, of.spread()) else {
        return Ok(false);
    };
    on.store.delete(entry(spread.object, expire_ms, field).as_slice())?;
    on.store.delete(time_key(spread.object, field).as_slice())?;
    note_first(on, of, spread.object)?;
    Ok(true)
}

/// Sets when `field`, which must exist, expires.
pub(crate) fn set(
    on: &mut WriteContext<'_>,
    of: &mut CollectionEditor<'_>,
    field: &[u8],
    expire_ms: u64,
) -> Result<(), EngineError> {
    forget(on, of, field)?;
    let object = of.make_spread(on)?.object;
    on.store.put_copy(entry(object, expire_ms, field).as_slice(), b"")?;
    on.store.put_copy(time_key(object, field).as_slice(), &expire_ms.to_be_bytes())?;
    note_first(on, of, object)
}

/// Looks up the earliest expiry time of any field, and stores it in the header of the hash's
/// record.
fn note_first(
    on: &WriteContext<'_>,
    of: &mut CollectionEditor<'_>,
    object: u64,
) -> Result<(), EngineError> {
    let first = on.store.first_of(&space::sub(object, &[BY_TIME]))?;
    of.fields_expire_at(first.map(|(key, _)| time_of_entry(&key)).transpose()?);
    Ok(())
}

fn time_of_entry(key: &[u8]) -> Result<u64, EngineError> {
    let mut decoder = Decoder::new(key);
    let decoded = decoder.take(FIELD_AT - 12).and_then(|_| decoder.u64());
    decoded.ok_or_else(|| damaged("a field's entry"))
}

fn field_of_entry(key: &[u8]) -> Result<&[u8], EngineError> {
    key.get(FIELD_AT..).ok_or_else(|| damaged("a field's entry"))
}

/// Removes up to `budget` fields that have expired at `now_ms`; returns their number.
pub(crate) fn remove_due(
    store: &mut Store,
    now_ms: u64,
    revision: u64,
    budget: usize,
) -> Result<usize, EngineError> {
    let until = space::expiry_from(space::FIELDS, now_ms.saturating_add(1));
    let from = space::expiry_from(space::FIELDS, 0);
    let mut removed = 0;
    for index in first_keys(store, from.as_slice(), until.as_slice(), budget)? {
        if removed >= budget {
            break;
        }
        let (_, physical, key) = space::parts_of_expiry(&index)?;
        let Some(db) = store.system.databases.get().logical(physical) else {
            // The hash belongs to a flushed database; its other records are removed later.
            store.delete(&index)?;
            removed += 1;
            continue;
        };
        removed += store.quietly_if_foreign(db, key, |store| {
            let copies = &ReplyArena::default();
            let mut on = WriteContext { store, copies, db, revision, now_ms, name: "", seed: 0 };
            remove_due_of(&mut on, key, budget - removed)
        })?;
    }
    Ok(removed)
}

/// Removes up to `budget` expired fields of the hash `key`; returns their number.
fn remove_due_of(
    on: &mut WriteContext<'_>,
    key: &[u8],
    budget: usize,
) -> Result<usize, EngineError> {
    let wrong = |_: EarlyExit| damaged("index of hashes with fields that expire");
    let (mut hash, mut removed) = (CollectionEditor::open(on, key, Kind::Hash).map_err(wrong)?, 0);
    // If the hash is empty here, the key itself had expired: opening it has removed the key and its
    // index entry.
    if let Some(CollectionMeta { object, .. }) = hash.spread() {
        let until = by_time(object, on.now_ms.saturating_add(1));
        let from = by_time(object, 0);
        let due = first_keys(on.store, from.as_slice(), until.as_slice(), budget)?;
        for entry in &due {
            let field = field_of_entry(entry)?;
            on.store.delete(entry)?;
            on.store.delete(time_key(object, field).as_slice())?;
            hash.remove(on, field)?;
            hash.note_expired_field();
        }
        removed = due.len();
        note_first(on, &mut hash, object)?;
    }
    hash.close(on)?;
    Ok(removed)
}

/// The fields of a hash that have expired, but were not yet removed. They must not be visible to a
/// read.
pub(crate) struct ExpiredFields<'a> {
    on: &'a ReadContext<'a>,
    /// The object ID of the hash's records, or `None` while no field has expired.
    object: Option<u64>,
}

impl<'a> ExpiredFields<'a> {
    /// The expired fields of the hash with this record.
    pub(crate) fn of(on: &'a ReadContext<'a>, record: &Record<'_>) -> Self {
        let is_due = record.head().fields_expire_ms.is_some_and(|first| first <= on.expiry_clock());
        Self { on, object: record.brief().object().filter(|_| is_due) }
    }

    /// True when `field` has expired.
    pub(crate) fn has(&self, field: &[u8]) -> Result<bool, EngineError> {
        let Some(object) = self.object else { return Ok(false) };
        Ok(time(self.on.reader, object, field)?.is_some_and(|time| self.on.has_passed(time)))
    }

    /// All expired fields.
    pub(crate) fn all(&self) -> Result<BTreeSet<Vec<u8>>, EngineError> {
        let Some(object) = self.object else { return Ok(BTreeSet::new()) };
        let now_ms = self.on.expiry_clock();
        let (from, until) = (by_time(object, 0), by_time(object, now_ms.saturating_add(1)));
        let (mut gone, mut failed) = (BTreeSet::new(), None);
        self.on.reader.visit(from.as_slice(), until.as_slice(), &mut |key, _| match (
            time_of_entry(key),
            field_of_entry(key),
        ) {
            (Ok(time), Ok(field)) => {
                self.on.has_passed(time);
                gone.insert(field.to_vec());
                ControlFlow::Continue(())
            }
            (Err(error), _) | (_, Err(error)) => {
                failed = Some(error);
                ControlFlow::Break(())
            }
        })?;
        failed.map_or(Ok(gone), Err)
    }
}

/// When a field expires, for a read; `None` if it does not.
pub(crate) fn time_at(
    on: &ReadContext<'_>,
    record: &Record<'_>,
    field: &[u8],
) -> Result<Option<u64>, EngineError> {
    match (record.head().fields_expire_ms, record.brief().object()) {
        (Some(_), Some(object)) => time(on.reader, object, field),
        _ => Ok(None),
    }
}
