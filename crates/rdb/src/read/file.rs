//! Reads an RDB file incrementally, and verifies its checksum at the end.
//!
//! ```text
//! REDIS0014 or VALKEY080 | { opcode and its data, or: type | key | value } ... | ff | CRC-64 u64
//! ```

use std::io::BufRead;

use super::collection::deadline;
use super::input::Input;
use super::value::{self, ValueReader};
use super::{foreign, template};
use crate::error::{Cause, Error};
use crate::format::{BROKEN_OFF, Version, opcode};
use crate::piece::{KeyMeta, ValuePiece};

/// The first version whose files end with a checksum.
const VERSION_OF_CHECKSUMS: u16 = 5;

/// A top-level item of an RDB file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A key. Call [`Reader::next_piece`] to read its value.
    Key(KeyMeta),
    /// The code of a function library.
    Library(Vec<u8>),
    /// An auxiliary metadata field, such as `repl-offset`.
    Aux {
        /// The field's name.
        name: Vec<u8>,
        /// The field's value.
        value: Vec<u8>,
    },
    /// A size hint that precedes the keys of a database.
    Sizes {
        /// The database.
        db: u64,
        /// The approximate number of keys in the database.
        keys: u64,
    },
    /// Skipped module data that is not a key's value, such as an index definition. Some modules
    /// write such data even if they were never used. The string identifies the data's owner.
    ModuleData(String),
}

/// Reads an RDB file from its start, and never consumes bytes beyond its end.
///
/// The reader keeps at most one piece, one listpack, one consumer group's pending entries, and the
/// hash templates in memory. The checksum is verified only at the end of the file.
#[derive(Debug)]
pub struct Reader<R> {
    input: Input<R>,
    version: Version,
    db: u64,
    /// The expiry time of the next key.
    deadline_ms: Option<u64>,
    /// The name of the most recently read key.
    key: Vec<u8>,
    value: ValueReader,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Reading,
    Complete,
    Failed,
}

/// The result of reading one opcode or type byte.
enum ReadOutcome {
    Item(Item),
    Value(u8),
    Nothing,
}

impl<R: BufRead> Reader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// The input is not an RDB file, or reading failed.
    pub fn new(input: R) -> Result<Self, Error> {
        let mut input = Input::new(input);
        input.crc = Some(0);
        let header = input.array::<9>().map_err(|cause| Error::at(input.offset, cause))?;
        let version = Version::of_header(&header).ok_or(Error::at(0, Cause::NotRdb))?;
        let (key, value, state) = (Vec::new(), ValueReader::End, State::Reading);
        Ok(Self { input, version, db: 0, deadline_ms: None, key, value, state })
    }

    /// The version in the header.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Returns the number of bytes read so far.
    pub fn offset(&self) -> u64 {
        self.input.offset
    }

    /// Returns the input, positioned after the bytes read so far.
    pub fn into_inner(self) -> R {
        self.input.inner
    }

    /// Returns the next item, or `None` at the end of a file with a valid checksum. First skips any
    /// unread pieces of the previous key.
    ///
    /// # Errors
    /// Something can't be read. See [`Error::is_passable`].
    pub fn next_item(&mut self) -> Result<Option<Item>, Error> {
        while self.next_piece()?.is_some() {}
        while self.state == State::Reading {
            let found = self.opcode().map_err(|cause| self.failed(cause))?;
            match (found, self.input.flaw.take()) {
                (_, Some(cause)) => {
                    return Err(Error { is_passable: true, ..Error::at(self.offset(), cause) });
                }
                (ReadOutcome::Item(item), None) => return Ok(Some(item)),
                (ReadOutcome::Value(form), None) => {
                    return self.key(form).map(|key| Some(Item::Key(key)));
                }
                (ReadOutcome::Nothing, None) => {}
            }
        }
        Ok(None)
    }

    /// Returns the next piece of the current key's value. The value is known to be valid only once
    /// this returns `None`.
    ///
    /// # Errors
    /// The value can't be read. See [`Error::is_passable`].
    pub fn next_piece(&mut self) -> Result<Option<ValuePiece>, Error> {
        if self.state == State::Failed {
            return Err(self.failed(Cause::Damaged("nothing can be read after an earlier error")));
        }
        self.value.next_piece(&mut self.input).map_err(|error| self.of_key(error))
    }

    fn failed(&mut self, cause: Cause) -> Error {
        self.state = State::Failed;
        Error::at(self.offset(), cause)
    }

    fn of_key(&mut self, error: Error) -> Error {
        if !error.is_passable {
            self.state = State::Failed;
        }
        Error { key: Some((self.db, self.key.clone())), ..error }
    }

    fn key(&mut self, form: u8) -> Result<KeyMeta, Error> {
        let (name, deadline_ms) = (self.input.key(), self.deadline_ms.take());
        let is_known = value::is_known(form, self.version);
        let name = match name {
            Ok(name) => name,
            Err(cause) if is_known => return Err(self.failed(cause)),
            Err(_) => return Err(self.failed(Cause::UnknownType(form))),
        };
        self.key.clone_from(&name);
        if !is_known {
            return Err(self.of_key(Error::at(self.offset(), Cause::UnknownType(form))));
        }
        let (kind, value) =
            ValueReader::begin(form, &mut self.input).map_err(|it| self.of_key(it))?;
        self.value = value;
        Ok(KeyMeta { db: self.db, name, deadline_ms, kind })
    }

    fn opcode(&mut self) -> Result<ReadOutcome, Cause> {
        let input = &mut self.input;
        let is_redis = matches!(self.version, Version::Redis(_));
        match input.byte()? {
            opcode::END => self.end()?,
            opcode::DATABASE => self.db = input.number()?,
            opcode::DEADLINE_MS => self.deadline_ms = Some(deadline(input.u64()?)),
            opcode::DEADLINE_SECONDS => {
                let ms = i64::from(i32::from_le_bytes(input.array()?)) * 1000;
                self.deadline_ms = Some(deadline(ms.cast_unsigned()));
            }
            opcode::FREQUENCY => input.skip(1)?,
            opcode::IDLE => input.skip_numbers(1)?,
            opcode::ENTERPRISE_LRU | opcode::ENTERPRISE_SLOT if is_redis => {
                input.skip_numbers(1)?;
            }
            opcode::HASH_TEMPLATE if is_redis => template::define(input)?,
            opcode::SLOT_SIZES => input.skip_numbers(3)?,
            opcode::SIZES => {
                let (keys, _with_deadlines) = (input.number()?, input.number()?);
                return Ok(ReadOutcome::Item(Item::Sizes { db: self.db, keys }));
            }
            opcode::AUX => {
                let (name, value) = (input.text()?, input.text()?);
                if name == BROKEN_OFF.as_bytes() {
                    let reason = String::from_utf8_lossy(&value).replace(char::is_control, " ");
                    return Err(Cause::BrokenOff(reason));
                }
                return Ok(ReadOutcome::Item(Item::Aux { name, value }));
            }
            opcode::LIBRARY => return Ok(ReadOutcome::Item(Item::Library(input.text()?))),
            opcode::MODULE_DATA => {
                return Ok(ReadOutcome::Item(Item::ModuleData(foreign::module(
                    input.number()?,
                    input,
                )?)));
            }
            // In Valkey, this opcode marks a slot that is being imported. The file has only some of
            // that slot's keys, and does not identify them.
            opcode::KEY_META if !is_redis => {
                let what = "a slot that is being migrated; save the file again after the \
                            migration has finished";
                return Err(Cause::Unsupported(what.to_owned()));
            }
            opcode::KEY_META => {
                foreign::key_metadata(input)?;
                return Ok(ReadOutcome::Item(Item::ModuleData("the metadata of a key".to_owned())));
            }
            // Report an unknown opcode here, because unlike a type byte it is not followed by a
            // key.
            unknown @ 0xe0.. => return Err(Cause::UnknownType(unknown)),
            form => return Ok(ReadOutcome::Value(form)),
        }
        Ok(ReadOutcome::Nothing)
    }

    fn end(&mut self) -> Result<(), Cause> {
        let crc = self.input.crc.take();
        // A server with `rdbchecksum no` writes 0.
        let written =
            if self.version.number() < VERSION_OF_CHECKSUMS { 0 } else { self.input.u64()? };
        if written != 0 && Some(written) != crc {
            return Err(Cause::Checksum);
        }
        self.state = State::Complete;
        Ok(())
    }
}
