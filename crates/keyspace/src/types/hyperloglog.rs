//! Implements the HyperLogLog commands PFADD, PFCOUNT and PFMERGE, which estimate the number of
//! distinct elements.
//!
//! A HyperLogLog value, called a sketch, is a string in Redis' own format, so it can be dumped from
//! Redis and restored in Quorate.

mod estimate;
mod hash;
mod registers;
mod sketch;
mod sparse;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use quorate_api::{Args, CommandId as Id, ErrorCode, Reply};
use quorate_engine::Patch;

use crate::context::applying::WriteContext;
use crate::context::estimates::ValueVersion;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::{Encoding, Record};
use crate::store::KeyLocation;
use crate::store::event::KeyspaceEvent;
use crate::types::string::range::put_parts;
use registers::Registers;
use sketch::{Sketch, SketchUpdate};

/// Merging the registers of one sketch takes about as long as reading this many records.
const MERGE_RECORDS: u64 = 24;

/// Executes a HyperLogLog write. Returns `None` for any other command.
pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Pfadd => pfadd(on, args),
        Id::Pfmerge => pfmerge(on, args),
        _ => return None,
    })
}

/// Executes a HyperLogLog read. Returns `None` for any other command.
pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    (id == Id::Pfcount).then(|| pfcount(on, args))
}

/// Parses a string as a sketch, or returns the WRONGTYPE error if it is not one.
fn sketch<'a>(record: &'a Record<'_>) -> Result<Sketch<'a>, EarlyExit> {
    let refusal = "Key is not a valid HyperLogLog string value.";
    Sketch::parse(record.payload())
        .ok_or_else(|| Reply::error(ErrorCode::WrongType, refusal).into())
}

fn put(
    on: &mut WriteContext<'_>,
    place: &KeyLocation<'_>,
    old: Option<&Record<'static>>,
    new: &[u8],
) -> Result<(), EarlyExit> {
    let head = on.string_head(Encoding::Raw, old.and_then(Record::expire_ms));
    on.write_string_as(place, old.map(Record::brief), head, new)?;
    on.notify(place, KeyspaceEvent::string("pfadd"));
    Ok(())
}

/// PFADD key [element [element ...]].
fn pfadd(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let place = on.place(args.at(1));
    let old = on.find_string(&place)?;
    let before = old.as_ref().map(sketch).transpose()?;
    let seen = args.iter_from(2).map(hash::register).collect();
    let before = before.unwrap_or(Sketch::EMPTY);
    match before.with(seen)? {
        SketchUpdate::None if old.is_some() => return Ok(Reply::Int(0)),
        SketchUpdate::None => put(on, &place, None, &Sketch::EMPTY.to_bytes())?,
        SketchUpdate::Whole(new) => put(on, &place, old.as_ref(), &new)?,
        SketchUpdate::Dense(change) => {
            // Replace the header too, because a sketch from Redis may have cached its count there.
            let head = before.head();
            let mut patches = vec![Patch { offset: 0, bytes: &head }];
            patches.extend(change.bytes.iter().map(|(at, bytes)| Patch { offset: *at, bytes }));
            put_parts(on, &place, old, &patches, KeyspaceEvent::string("pfadd"))?;
        }
    }
    Ok(Reply::Int(1))
}

/// The command's keys, without repeats. Merging a sketch again would cost time and change nothing.
fn distinct(args: Args<'_>) -> impl Iterator<Item = &[u8]> {
    let mut seen = BTreeSet::new();
    args.iter_from(1).filter(move |key| seen.insert(*key))
}

/// PFCOUNT key [key ...].
fn pfcount(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    if args.len() == 2 {
        return count_one(on, args.at(1)).map(Reply::Int);
    }
    let mut all = Registers::ZERO;
    for key in distinct(args) {
        if let Some(record) = on.find_string(key)? {
            merge(on, &record, &mut all)?;
        }
    }
    Ok(Reply::Int(estimate::estimate(&all)))
}

fn merge(on: &ReadContext<'_>, record: &Record<'_>, all: &mut Registers) -> Result<(), EarlyExit> {
    on.budgeted.spend_bytes(MERGE_RECORDS, 0)?;
    sketch(record)?.merge_into(all)
}

/// The estimate for one key. Redis caches it in the value, which would turn a read into a write
/// here, so each node caches it in memory.
fn count_one(on: &ReadContext<'_>, key: &[u8]) -> Result<i64, EarlyExit> {
    let Some(record) = on.find_string(key)? else { return Ok(0) };
    let version = ValueVersion { physical: on.row().physical, key, revision: record.revision() };
    let cache = on.counts.map(|counts| &counts.estimates);
    if let Some(known) = cache.and_then(|cache| cache.get(version)) {
        return Ok(known);
    }
    let mut all = Registers::ZERO;
    merge(on, &record, &mut all)?;
    let estimate = estimate::estimate(&all);
    cache.inspect(|cache| cache.put(version, estimate));
    Ok(estimate)
}

/// PFMERGE destkey [sourcekey [sourcekey ...]].
fn pfmerge(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let (mut all, mut is_dense) = (Registers::ZERO, false);
    for key in distinct(args) {
        let place = on.place(key);
        if let Some(record) = on.find_string(&place)? {
            let sketch = sketch(&record)?;
            on.store.meter().spend(MERGE_RECORDS)?;
            is_dense |= sketch.is_dense();
            sketch.merge_into(&mut all)?;
        }
    }
    let place = on.place(args.at(1));
    let old = on.find_string(&place)?;
    put(on, &place, old.as_ref(), &sketch::encode(&all, is_dense))?;
    Ok(Reply::Ok)
}
