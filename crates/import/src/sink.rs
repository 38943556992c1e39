//! Defines the trait through which the three passes of an import (inspection, copy and comparison)
//! receive keys, and feeds snapshots and DUMP payloads to its implementations.

use std::io::{self, BufRead};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use quorate_api::limits::{DATABASES, KEY_BYTES_MAX};
use quorate_client::halt::{Halt, Outcome, key_name};
use quorate_rdb::{Cause, Dump, Item, Key, Kind, Piece, Reader};

use super::mapping::{Mapping, Selection};
use super::record::Position;

/// Gives the pieces of one value, and then `None`.
pub(crate) type Pieces<'a> = &'a mut dyn FnMut() -> Outcome<Option<Piece>>;

/// Takes what a source has, with the databases and names that it has in the cluster.
pub(crate) trait Sink {
    /// A key, which replaces the one of that name.
    fn key(&mut self, key: &Key, pieces: Pieces<'_>) -> Outcome<()>;

    /// The code of a library of functions.
    fn library(&mut self, code: Vec<u8>) -> Outcome<()>;

    /// Something can't be taken.
    fn unfit(&mut self, why: String) -> Outcome<()> {
        Err(Halt::Failed(format!("{why}; {WAY_OUT}")))
    }

    /// Data of a module that belong to no key were passed over.
    fn module(&mut self, _name: String) {}

    /// Everything up to `position` was given.
    fn reach(&mut self, _: Position) {}

    /// False if it needs no more keys of `db`.
    fn wants(&self, _db: u64) -> bool {
        true
    }
}

pub(crate) const WAY_OUT: &str = "change or delete that at the source, or name its key with --skip";

/// True if the message of `halt` ends an import with the advice [`WAY_OUT`].
pub(crate) fn advises_skip(halt: &Halt) -> bool {
    halt.to_string().contains(WAY_OUT)
}

/// Gives `sink` the source's `key`, with the database and the name that it has in the cluster.
fn give(sink: &mut dyn Sink, mapping: &Mapping, key: &Key, pieces: Pieces<'_>) -> Outcome<()> {
    let named = |key: &Key| key_name(key.db, &key.name);
    let Some(db) = mapping.database(key.db) else { return Ok(()) };
    let mapped = (!mapping.is_whole()).then(|| Key { db, name: mapping.name(&key.name), ..*key });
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
        // The way out needs the name at the source.
        Err(Halt::Unfit(why)) => sink.unfit(match why.strip_prefix(&named(mapped)) {
            Some(cause) if !why.starts_with(&named(key)) => named(key) + cause,
            _ => why,
        }),
        other => other,
    }
}

/// True if `sink` needs more keys of the source's `db`.
pub(crate) fn wants(sink: &dyn Sink, selection: &Selection, db: u64) -> bool {
    selection.mapping.database(db).is_some_and(|db| sink.wants(db))
}

/// Gives `sink` the snapshot at the start of `input`, without its first `done` items. `base` is for
/// the positions. Returns the database in which the commands after it begin.
pub(crate) fn snapshot(
    input: impl BufRead,
    [base, done]: [u64; 2],
    selection: &Selection,
    sink: &mut dyn Sink,
) -> Outcome<u64> {
    let halt = |error: quorate_rdb::Error| match error.is_passable() {
        true => Halt::Unfit(error.to_string()),
        false => Halt::Failed(error.to_string()),
    };
    let (mut reader, mut db) = (Reader::new(input).map_err(halt)?, 0);
    // From the first block on, so that no other snapshot is ever copied over a part of this one.
    sink.reach(Position::Snapshot { base, items: done });
    let mut skipped = None;
    for items in 1.. {
        // An error may be about the key before, whose pieces were passed over: that is counted.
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

/// Gives `sink` the key with the value that DUMP has returned. Returns its type, if it has one.
pub(crate) fn dump(
    (db, name): (u64, &[u8]),
    deadline_ms: Option<u64>,
    payload: &[u8],
    selection: &Selection,
    sink: &mut dyn Sink,
) -> Outcome<Option<Kind>> {
    let why = |cause: &Cause| format!("{}: {cause}", key_name(db, name));
    let mut dump = match Dump::new(payload) {
        Ok(dump) => dump,
        Err(error) => return sink.unfit(why(&error.cause)).map(|()| None),
    };
    let key = Key { db, name: name.to_vec(), deadline_ms, kind: dump.kind() };
    give(sink, &selection.mapping, &key, &mut || {
        dump.next_piece().map_err(|error| Halt::Unfit(why(&error.cause)))
    })?;
    Ok(Some(key.kind))
}

/// Counts the bytes that are read through it.
pub(crate) struct Counted<'a, R>(pub(crate) R, pub(crate) &'a AtomicU64);

impl<R: io::Read> io::Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.0.read(buffer)?;
        self.1.fetch_add(bytes as u64, SeqCst);
        Ok(bytes)
    }
}
