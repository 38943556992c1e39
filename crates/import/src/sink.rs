//! Defines the trait through which the three passes of an import (inspection, copy and comparison)
//! receive keys, and feeds snapshots and DUMP payloads to its implementations.

use std::io::{self, BufRead};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use quorate_api::limits::{DATABASES, KEY_BYTES_MAX};
use quorate_client::halt::{Outcome, StepError, key_name};
use quorate_rdb::{Cause, DumpReader, Item, KeyMeta, Kind, Reader, ValuePiece};

use super::mapping::{KeyFilter, Mapping};
use super::record::Position;

/// Returns the next piece of one value on each call, and `None` after the last piece.
pub(crate) type NextPieceFn<'a> = &'a mut dyn FnMut() -> Outcome<Option<ValuePiece>>;

/// Receives a source's contents, with keys already mapped to the cluster's databases and names.
pub(crate) trait Sink {
    /// Receives a key, which replaces any key of the same name.
    fn key(&mut self, key: &KeyMeta, pieces: NextPieceFn<'_>) -> Outcome<()>;

    /// Receives the code of a function library.
    fn library(&mut self, code: Vec<u8>) -> Outcome<()>;

    /// Handles data that can't be imported. By default, the import fails.
    fn unfit(&mut self, why: String) -> Outcome<()> {
        Err(StepError::Failed(format!("{why}; {WAY_OUT}")))
    }

    /// Reports that a module's auxiliary data, which belongs to no key, was skipped.
    fn module(&mut self, _name: String) {}

    /// Reports that everything up to the position has been passed to the sink.
    fn reach(&mut self, _: Position) {}

    /// Returns false if the sink needs no more keys of `db`.
    fn wants(&self, _db: u64) -> bool {
        true
    }
}

pub(crate) const WAY_OUT: &str = "change or delete that at the source, or name its key with --skip";

/// True if the message of `halt` ends an import with the advice [`WAY_OUT`].
pub(crate) fn advises_skip(halt: &StepError) -> bool {
    halt.to_string().contains(WAY_OUT)
}

/// Maps the source's `key` to its database and name in the cluster, and passes it to `sink`.
fn give(
    sink: &mut dyn Sink,
    mapping: &Mapping,
    key: &KeyMeta,
    pieces: NextPieceFn<'_>,
) -> Outcome<()> {
    let named = |key: &KeyMeta| key_name(key.db, &key.name);
    let Some(db) = mapping.database(key.db) else { return Ok(()) };
    let mapped =
        (!mapping.is_whole()).then(|| KeyMeta { db, name: mapping.name(&key.name), ..*key });
    let mapped = mapped.as_ref().unwrap_or(key);
    if db >= DATABASES.into() {
        let why = format!(
            "Quorate supports only {DATABASES} databases; use --db FROM:TO to import into another \
             database"
        );
        return sink.unfit(format!("{}: {why}", named(key)));
    } else if mapped.name.len() > KEY_BYTES_MAX {
        let why =
            format!("with the prefix added, the key exceeds the limit of {KEY_BYTES_MAX} bytes");
        return sink.unfit(format!("{}: {why}", named(key)));
    }
    match sink.key(mapped, pieces) {
        // The advice to use --skip needs the key's name at the source.
        Err(StepError::Unfit(why)) => sink.unfit(match why.strip_prefix(&named(mapped)) {
            Some(cause) if !why.starts_with(&named(key)) => named(key) + cause,
            _ => why,
        }),
        other => other,
    }
}

/// True if `sink` needs more keys of the source's `db`.
pub(crate) fn wants(sink: &dyn Sink, selection: &KeyFilter, db: u64) -> bool {
    selection.mapping.database(db).is_some_and(|db| sink.wants(db))
}

/// Passes the snapshot at the start of `input` to `sink`, skipping its first `done` items. `base`
/// is the snapshot's offset, for the positions. Returns the database that the subsequent commands
/// start in.
pub(crate) fn snapshot(
    input: impl BufRead,
    [base, done]: [u64; 2],
    selection: &KeyFilter,
    sink: &mut dyn Sink,
) -> Outcome<u64> {
    let halt = |error: quorate_rdb::Error| match error.is_passable() {
        true => StepError::Unfit(error.to_string()),
        false => StepError::Failed(error.to_string()),
    };
    let (mut reader, mut db) = (Reader::new(input).map_err(halt)?, 0);
    // Store the snapshot's offset with the first transaction, so that a resumed import never copies
    // a different snapshot over this one.
    sink.reach(Position::Snapshot { base, items: done });
    let mut skipped = None;
    for items in 1.. {
        // An error may concern the previous key, which was skipped and has already been counted.
        let before = skipped.take();
        let is_skipped = |key: &Option<(u64, Vec<u8>)>| {
            key.is_some() && *key == before
                || key.iter().any(|it| selection.passes_over((it.0, &it.1)))
        };
        match reader.next_item() {
            Ok(None) => break,
            Ok(Some(Item::Aux { name, value })) if name == b"repl-stream-db" => {
                db = String::from_utf8_lossy(&value).parse().unwrap_or_default();
            }
            Err(error) if !error.is_passable() => return Err(halt(error)),
            _ if items <= done => continue,
            Ok(Some(Item::Key(key))) if selection.passes_over((key.db, &key.name)) => {
                skipped = Some((key.db, key.name));
            }
            Ok(Some(Item::Key(key))) if wants(sink, selection, key.db) => {
                give(sink, &selection.mapping, &key, &mut || reader.next_piece().map_err(halt))?;
            }
            Ok(Some(Item::Library(code))) => sink.library(code)?,
            Ok(Some(Item::ModuleData(name))) => sink.module(name),
            Err(error) if !is_skipped(&error.key) => sink.unfit(error.to_string())?,
            Ok(Some(_)) | Err(_) => {}
        }
        if items > done {
            sink.reach(Position::Snapshot { base, items });
        }
    }
    Ok(db)
}

/// Decodes a DUMP payload and passes the key to `sink`. Returns the type, unless the payload is
/// unusable.
pub(crate) fn dump(
    (db, name): (u64, &[u8]),
    deadline_ms: Option<u64>,
    payload: &[u8],
    selection: &KeyFilter,
    sink: &mut dyn Sink,
) -> Outcome<Option<Kind>> {
    let why = |cause: &Cause| format!("{}: {cause}", key_name(db, name));
    let mut dump = match DumpReader::new(payload) {
        Ok(dump) => dump,
        Err(error) => return sink.unfit(why(&error.cause)).map(|()| None),
    };
    let key = KeyMeta { db, name: name.to_vec(), deadline_ms, kind: dump.kind() };
    give(sink, &selection.mapping, &key, &mut || {
        dump.next_piece().map_err(|error| StepError::Unfit(why(&error.cause)))
    })?;
    Ok(Some(key.kind))
}

/// A reader that adds the number of bytes read to a counter.
pub(crate) struct CountingReader<'a, R>(pub(crate) R, pub(crate) &'a AtomicU64);

impl<R: io::Read> io::Read for CountingReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.0.read(buffer)?;
        self.1.fetch_add(bytes as u64, SeqCst);
        Ok(bytes)
    }
}
