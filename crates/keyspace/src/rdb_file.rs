//! Exports a frozen view of the state as an RDB file. The file is generated incrementally, because
//! its consumer may be slow.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::ops::ControlFlow;

use quorate_api::backup::ExportOptions;
use quorate_api::limits::DATABASES;
use quorate_engine::{EngineError, FoundValue, View};
use quorate_rdb::{KeyMeta, PieceSize, Target, UnsupportedValue, ValueSummary, Writer};

use crate::context::expiry::CommandTime;
use crate::keyspace::Keyspace;
use crate::keyspace::code::StoredCode;
use crate::layout::database::Databases;
use crate::layout::record::Record;
use crate::layout::space;
use crate::types::data_type::TypeOps;
use crate::types::pieces::{self, Cursor};

/// The maximum number of steps per part of the file. A step handles about one piece of a value. A
/// limit in bytes is not enough, because measuring a value takes steps but adds no bytes.
const STEPS_MAX: usize = 1024;

/// Makes the parts of an RDB file from a view. Between two parts it keeps the view, and one batch
/// of keys.
pub struct RdbFile {
    view: Box<dyn View>,
    databases: Databases,
    timestamp_ms: u64,
    /// Keys and fields with a deadline up to this time are left out.
    expired_ms: u64,
    /// The number of versioned keys that are omitted, because the RDB format cannot represent them.
    left_out: u64,
    has_libraries: bool,
    stage: Stage,
    /// The database of `keys`, and the record with which its next batch begins, if there is one.
    db: u8,
    from: Option<Vec<u8>>,
    keys: VecDeque<(Vec<u8>, Record<'static>)>,
    /// The progress on the first of `keys`.
    pass: ValuePass,
}

enum Stage {
    Head(Target),
    Keys(Box<Writer>),
    Over,
}

/// A value may need two passes, because the file stores a value's counts before its elements.
enum ValuePass {
    Begin,
    Measure(ValueSummary, Cursor),
    Write(Cursor),
}

/// Why a file ends early.
#[derive(Debug)]
pub enum RdbExportError {
    /// The engine has failed.
    State(EngineError),
    /// The target server's format cannot represent a value.
    NoForm(UnsupportedValue),
}

impl From<EngineError> for RdbExportError {
    fn from(error: EngineError) -> Self {
        Self::State(error)
    }
}

impl std::fmt::Debug for RdbFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RdbFile(at {}, database {})", self.view.applied(), self.db)
    }
}

impl Keyspace {
    /// Returns an RDB export of the current state, to be generated on another thread. If any hash
    /// field has a TTL, [`Target::Any`] produces a file for Redis.
    ///
    /// # Panics
    /// Within an entry.
    pub fn rdb_file(&self, ExportOptions { target, is_functions_only }: ExportOptions) -> RdbFile {
        RdbFile {
            view: self.view(),
            databases: self.store.system.databases.get().clone(),
            timestamp_ms: self.clock_offset().to_wall(self.timestamp_ms()),
            expired_ms: self.store.system.databases.get().expiry_clock(self.timestamp_ms()),
            left_out: if is_functions_only { 0 } else { self.versioned().keys },
            has_libraries: true,
            stage: Stage::Head(target),
            db: if is_functions_only { DATABASES } else { 0 },
            from: (!is_functions_only).then(Vec::new),
            keys: VecDeque::new(),
            pass: ValuePass::Begin,
        }
    }
}

impl RdbFile {
    /// Omits the function libraries. Used for a shard, whose libraries are copies of the root
    /// group's.
    #[must_use]
    pub fn without_libraries(self) -> Self {
        Self { has_libraries: false, ..self }
    }

    /// Returns the next part of the file, of about `enough` bytes or fewer, or `None` after the
    /// last part.
    ///
    /// # Errors
    /// The file can't be completed. [`RdbFile::break_off`] returns its last bytes.
    pub fn next_part(&mut self, enough: usize) -> Result<Option<Vec<u8>>, RdbExportError> {
        let mut writer = match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Head(target) => Box::new(self.head(target)?),
            Stage::Keys(writer) => writer,
            Stage::Over => return Ok(None),
        };
        let mut goes_on = Ok(true);
        for _ in 0..STEPS_MAX {
            goes_on = self.step(&mut writer);
            // Drop the fetched records: they are meant for the cache, which an export must not
            // flood.
            drop(self.view.take_fetched());
            if !matches!(goes_on, Ok(true)) || writer.bytes() >= enough {
                break;
            }
        }
        if matches!(goes_on, Ok(false)) {
            return Ok(Some(writer.finish()));
        }
        let part = goes_on.map(|_| Some(writer.take()));
        self.stage = Stage::Keys(writer);
        part
    }

    /// Aborts the file after [`RdbExportError::NoForm`], and returns its remaining bytes, which
    /// include `reason` as an auxiliary field. No server loads an aborted file.
    pub fn break_off(&mut self, reason: &str) -> Vec<u8> {
        match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Keys(writer) => writer.break_off(reason),
            Stage::Head(_) | Stage::Over => Vec::new(),
        }
    }

    fn head(&self, target: Target) -> Result<Writer, EngineError> {
        let is_for_redis =
            target == Target::Any && self.db < DATABASES && self.has_fields_that_expire()?;
        let mut writer = Writer::new(if is_for_redis { Target::Redis } else { target });
        writer.aux("ctime", &(self.timestamp_ms / 1000).to_string());
        if self.left_out > 0 {
            writer.aux(ExportOptions::LEFT_OUT, &self.left_out.to_string());
        }
        if self.has_libraries {
            StoredCode(&*self.view).libraries()?.iter().for_each(|code| writer.library(code));
        }
        Ok(writer)
    }

    fn has_fields_that_expire(&self) -> Result<bool, EngineError> {
        let (all, mut found) = (space::KeyBuf::new(space::FIELDS), Ok(false));
        self.view.visit(all.as_slice(), &all.end(), &mut |index, _| {
            // The keys of a flushed database stay until housekeeping has cleared them.
            found = space::parts_of_expiry(index)
                .map(|(_, physical, key)| self.databases.of_own(physical, key).is_some());
            if matches!(found, Ok(false)) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        found
    }

    /// Reads the next batch of keys, or handles the next piece of a value. Returns false at the
    /// end.
    fn step(&mut self, writer: &mut Writer) -> Result<bool, RdbExportError> {
        let Some((name, record)) = self.keys.front() else { return Ok(self.next_batch()?) };
        let next = |cursor: &mut Cursor| cursor.next(&*self.view, record);
        let outline = match &mut self.pass {
            ValuePass::Begin => pieces::outline(&*self.view, record)?,
            ValuePass::Measure(outline, cursor) => {
                if let Some(piece) = next(cursor)? {
                    outline.add(&piece);
                    return Ok(true);
                } else if let Some(part) = cursor.next_group_part(&*self.view, record)? {
                    outline.add_group_part(&part);
                    return Ok(true);
                }
                Some(std::mem::take(outline))
            }
            ValuePass::Write(cursor) => {
                if let Some(piece) = next(cursor)? {
                    writer.piece(&piece);
                    return Ok(true);
                } else if let Some(part) = cursor.next_group_part(&*self.view, record)? {
                    writer.group_part(&part);
                    return Ok(true);
                }
                Some(ValueSummary::default())
            }
        };
        let now = CommandTime {
            log_ms: self.expired_ms,
            offset: self.databases.offset_of(record.revision()),
        };
        self.pass = match outline {
            None => ValuePass::Measure(ValueSummary::default(), Cursor::new(now)),
            // The value is completely written, or is a hash whose fields have all expired.
            Some(outline) if outline.is_empty() => {
                self.keys.pop_front();
                ValuePass::Begin
            }
            Some(outline) => {
                let deadline_ms = record.expire_ms().map(|ms| now.offset.to_wall(ms));
                let kind = TypeOps::of(record.kind()).rdb;
                let key = KeyMeta { db: self.db.into(), name: name.clone(), deadline_ms, kind };
                writer.key(&key, outline).map_err(RdbExportError::NoForm)?;
                ValuePass::Write(Cursor::new(now))
            }
        };
        Ok(true)
    }

    /// Reads the next batch of keys, or moves to the next database. Returns false if none is left.
    fn next_batch(&mut self) -> Result<bool, EngineError> {
        let Some(from) = self.from.take() else {
            (self.db, self.from) = (self.db + 1, Some(Vec::new()));
            return Ok(self.db < DATABASES);
        };
        let physical = self.databases.row(self.db).physical;
        let (from, to) = (space::meta(physical, &from), space::meta(physical, b"").end());
        let (mut found, mut fill) = (Vec::new(), PieceSize::default());
        self.view.visit(from.as_slice(), &to, &mut |key, value| {
            found.push((key.to_vec(), value.to_bytes()));
            fill.add(key.len() + value.len());
            if fill.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if let Some((last, _)) = found.last().filter(|_| fill.is_full()) {
            self.from = Some([space::user_key_of_meta(last)?, &[0]].concat());
        }
        for (key, value) in found {
            let record = Record::decode(FoundValue::Given(value))?;
            let key = space::user_key_of_meta(&key)?;
            if !record.expired_at(self.expired_ms) && !self.databases.is_foreign(self.db, key) {
                self.keys.push_back((key.to_vec(), record));
            }
        }
        Ok(true)
    }
}
