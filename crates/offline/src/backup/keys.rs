//! The keys of a backup as an RDB file, the same that an export makes of a running node.

use std::io::{self, Cursor, Read};

use quorate_api::backup::{Export, Target};
use quorate_keyspace::snapshot::Restore;
use quorate_keyspace::{Keyspace, RdbError, RdbFile};
use quorate_node::Config;
use quorate_node::backup::Unpacker;

use super::{Header, Progress, RestoreError, failed, told};

const PART_BYTES: usize = 256 * 1024;

/// A file that is made while it is read.
#[derive(Debug)]
pub struct KeysFile {
    /// What the backup says of itself.
    pub header: Header,
    file: RdbFile,
    part: Cursor<Vec<u8>>,
    /// Last, so that its engine outlives the view in `file`.
    keyspace: Keyspace,
}

impl KeysFile {
    /// Loads and checks a whole backup. Of `config` count the engine, and the directory in which
    /// that may keep files. The caller removes those.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn load(
        input: &mut dyn Read,
        config: &Config,
        progress: Progress<'_>,
    ) -> Result<Self, RestoreError> {
        let mut unpacker = Unpacker::new(input)?;
        let mut restore = Restore::new(config.cellar.fresh(&config.data_dir).map_err(failed)?);
        while let Some(raw) = unpacker.block()? {
            restore.feed(&raw).map_err(told)?;
            progress(unpacker.file_bytes());
        }
        let keyspace = restore.finish().map_err(told)?;
        // Only Valkey's form takes every value.
        let file = keyspace.rdb_file(Export { target: Target::Valkey, is_functions_only: false });
        Ok(Self { header: unpacker.header(), file, part: Cursor::default(), keyspace })
    }

    /// How many versioned keys the backup has. The file has none of them.
    pub fn versioned_keys(&self) -> u64 {
        self.keyspace.versioned().keys
    }
}

impl Read for KeysFile {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        // A part may be empty.
        while self.part.position() == self.part.get_ref().len() as u64 {
            match self.file.next_part(PART_BYTES) {
                Ok(Some(part)) => self.part = Cursor::new(part),
                Ok(None) => break,
                Err(RdbError::State(error)) => return Err(io::Error::other(error)),
                Err(RdbError::NoForm(error)) => return Err(io::Error::other(error)),
            }
        }
        self.part.read(into)
    }
}
