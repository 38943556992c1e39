//! The three passes over a source take its keys in the same way, and these are the ways to them.

use std::io::{self, BufRead};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use quorate_api::glob;
use quorate_api::limits::DATABASES;
use quorate_client::halt::{Halt, Outcome, key_name};
use quorate_rdb::{Cause, Dump, Item, Key, Kind, Piece, Reader};

use super::record::Position;

/// Gives the pieces of one value, and then `None`.
pub(crate) type Pieces<'a> = &'a mut dyn FnMut() -> Outcome<Option<Piece>>;

/// Takes what a source has.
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

/// What is left out, and must be reported.
#[derive(Debug, Default)]
pub struct Skip {
    /// The keys that the user leaves out.
    pub(crate) patterns: Vec<String>,
    /// Keys that were left out in the present pass.
    pub(crate) count: AtomicU64,
    /// A command was about the requests that XADD IDMP remembers.
    pub(crate) has_producers: AtomicBool,
}

impl Skip {
    /// Leaves out the keys that match one of `patterns`.
    pub fn of(patterns: Vec<String>) -> Self {
        Self { patterns, ..Self::default() }
    }

    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.patterns.iter().any(|pattern| glob::matches(pattern.as_bytes(), key))
    }

    /// As [`Skip::has`], and counts it.
    pub(crate) fn takes(&self, key: &[u8]) -> bool {
        let has = self.has(key);
        if has {
            self.count.fetch_add(1, SeqCst);
        }
        has
    }
}

fn no_such_database(db: u64, key: &[u8]) -> Option<String> {
    let why = || format!("{}: Quorate has {DATABASES} databases", key_name(db, key));
    (db >= DATABASES.into()).then(why)
}

fn give(sink: &mut dyn Sink, key: &Key, pieces: Pieces<'_>) -> Outcome<()> {
    if let Some(why) = no_such_database(key.db, &key.name) {
        return sink.unfit(why);
    }
    match sink.key(key, pieces) {
        Err(Halt::Unfit(why)) => sink.unfit(why),
        other => other,
    }
}

/// Gives `sink` the snapshot at the start of `input`, without its first `done` items. `base` is for
/// the positions. Returns the database in which the commands after it begin.
pub(crate) fn snapshot(
    input: impl BufRead,
    [base, done]: [u64; 2],
    skip: &Skip,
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
            key.is_some() && *key == before || key.iter().any(|it| skip.takes(&it.1))
        };
        match reader.next_item() {
            Ok(None) => break,
            Ok(Some(Item::Aux { name, value })) if name == b"repl-stream-db" => {
                db = String::from_utf8_lossy(&value).parse().unwrap_or_default();
            }
            Err(error) if !error.is_passable() => return Err(halt(error)),
            _ if items <= done => continue,
            Ok(Some(Item::Key(key))) if skip.takes(&key.name) => skipped = Some((key.db, key.name)),
            Ok(Some(Item::Key(key))) if sink.wants(key.db) => {
                give(sink, &key, &mut || reader.next_piece().map_err(halt))?;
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
    sink: &mut dyn Sink,
) -> Outcome<Option<Kind>> {
    let why = |cause: &Cause| format!("{}: {cause}", key_name(db, name));
    let mut dump = match Dump::new(payload) {
        Ok(dump) => dump,
        Err(error) => return sink.unfit(why(&error.cause)).map(|()| None),
    };
    let key = Key { db, name: name.to_vec(), deadline_ms, kind: dump.kind() };
    give(sink, &key, &mut || dump.next_piece().map_err(|error| Halt::Unfit(why(&error.cause))))?;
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
