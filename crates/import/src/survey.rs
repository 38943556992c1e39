//! Inspects a source before anything is written: it counts the keys, estimates their memory usage,
//! and lists the data that cannot be imported.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::Args;
use quorate_api::functions::Library;
use quorate_api::limits::LIBRARIES_BYTES_MAX;
use quorate_client::halt::{Outcome, StepError, key_name};
use quorate_client::redis::connection::{field, items};
use quorate_rdb::{CommandBuilder, KeyMeta, Kind, QuotedName, ValuePiece, libraries};
use quorate_resp::Value;
use quorate_script::portable;

use super::commands::{self, CommandAction, is};
use super::mapping::KeyFilter;
use super::search_indexes::{self, NOT_COPIED};
use super::sink::{NextPieceFn, Sink};

/// How many problems are listed.
const LISTED_MAX: usize = 50;
/// A chunk of a value that is below both this size and `HARMLESS_ELEMENTS` cannot exceed any of the
/// cluster's limits.
const HARMLESS_BYTES: usize = 64 * 1024;
const HARMLESS_ELEMENTS: usize = 8 * 1024;
/// The memory engine's overhead per key, and its additional overhead for an expiry time.
const KEY_BYTES: u64 = 72;
const DEADLINE_BYTES: u64 = 40;
/// The additional overhead for a hash field with an expiry time, and for a consumer group.
const FIELD_DEADLINE_BYTES: u64 = 110;
const GROUP_BYTES: u64 = 280;

/// A count of problems, with the text of the first few.
#[derive(Debug, Default)]
pub(crate) struct ProblemList {
    pub(crate) listed: Vec<String>,
    pub(crate) count: u64,
}

impl ProblemList {
    pub(crate) fn add(&mut self, text: String) {
        self.count += 1;
        if self.listed.len() < LISTED_MAX {
            self.listed.push(text);
        }
    }

    /// Formats the listed problems, one per line.
    pub(crate) fn lines(&self) -> String {
        let more = self.count - self.listed.len() as u64;
        let more = (more > 0).then(|| format!("and {more} more"));
        self.listed.iter().chain(&more).map(|line| format!("\n  {line}")).collect()
    }
}

/// The keys of one database.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeyCount {
    pub(crate) keys: u64,
    /// The number of keys that have an expiry time, or a field with an expiry time.
    pub(crate) expiring: u64,
}

#[derive(Debug, Default)]
pub(crate) struct SourceStats {
    pub(crate) databases: BTreeMap<u64, KeyCount>,
    pub(crate) kinds: BTreeMap<&'static str, u64>,
    /// The function libraries, keyed by name because every source shard has a copy.
    pub(crate) libraries: BTreeMap<Vec<u8>, Library>,
    libraries_bytes: usize,
    pub(crate) commands: u64,
    /// The estimated memory usage with the memory engine.
    pub(crate) memory_bytes: u64,
    pub(crate) problems: ProblemList,
    pub(crate) notes: Vec<String>,
    /// True if a stream has idempotency records from XADD IDMP.
    pub(crate) has_producers: bool,
}

impl SourceStats {
    /// Counts a command of an append-only file, and checks any value or library code that it
    /// carries.
    pub(crate) fn command(
        &mut self,
        (db, args): (u64, Args<'_>),
        meaning: &CommandAction,
        selection: &KeyFilter,
    ) -> Outcome<()> {
        self.commands += 1;
        // Use a separate survey, because later commands may remove what this command adds.
        let mut alone = Self::default();
        let is_function = |name| is(args.at(0), "FUNCTION") && is(args.at(1), name);
        if matches!(meaning, CommandAction::Restore) {
            commands::restore(db, args, selection, &mut alone)?;
        } else if is_function("LOAD") {
            alone.library(args.at(args.len() - 1).to_vec())?;
        } else if is_function("RESTORE") {
            match libraries::read(args.at(2)) {
                Ok(codes) => codes.into_iter().try_for_each(|code| alone.library(code))?,
                Err(error) => alone.unfit(format!("FUNCTION RESTORE: {}", error.cause))?,
            }
        }
        alone.problems.listed.into_iter().try_for_each(|why| self.unfit(why))
    }

    /// Notes that the source has search indexes, unless a note already says so.
    pub(crate) fn note_indexes(&mut self) {
        if !self.notes.iter().any(|note| search_indexes::is_note(note)) {
            self.notes.push(format!(
                "{NOT_COPIED}: list them with FT._LIST on the source, and create them with \
                 FT.CREATE"
            ));
        }
    }

    /// Checks for conflicts with the cluster's libraries, given its reply to FUNCTION LIST
    /// WITHCODE.
    pub(crate) fn own_libraries(&mut self, listed: &Value, selection: &KeyFilter) {
        // Libraries are global, so a mapping can't separate the libraries of two applications.
        let replaces = selection.merges || selection.mapping.is_whole();
        let name = |of: &Value, name| match field(of, name) {
            Value::Bulk(name) => name.to_vec(),
            _ => Vec::new(),
        };
        let functions = self.libraries.values().flat_map(|library| &library.functions);
        let functions = BTreeSet::from_iter(functions.map(|it| it.name.to_ascii_lowercase()));
        for own in items(listed) {
            let library = name(own, "library_name");
            let text =
                format!("the cluster already has the function library {}", QuotedName(&library));
            if let Some(new) = self.libraries.get(&library) {
                if !replaces && new.code != name(own, "library_code") {
                    self.problems.add(format!(
                        "{text}, with different code; pass --merge to replace the library"
                    ));
                }
                continue;
            }
            let mut names = items(field(own, "functions")).iter().map(|it| name(it, "name"));
            if let Some(name) = names.find(|name| functions.contains(&name.to_ascii_lowercase())) {
                self.problems.add(format!(
                    "{text}, and the source defines its function {} in a different library; to \
                     resolve the conflict, send the cluster FUNCTION DELETE {}",
                    QuotedName(&name),
                    library.escape_ascii()
                ));
            } else if self.notes.len() < LISTED_MAX {
                self.notes.push(format!("{text}, which is not in the source's snapshot"));
            }
        }
    }
}

impl Sink for SourceStats {
    fn key(&mut self, key: &KeyMeta, pieces: NextPieceFn<'_>) -> Outcome<()> {
        let mut expires = key.deadline_ms.is_some();
        let mut bytes = KEY_BYTES + u64::from(expires) * DEADLINE_BYTES + key.name.len() as u64;
        while let Some(piece) = pieces()? {
            let (size, elements) = (piece.bytes(), piece.elements());
            if size > HARMLESS_BYTES || elements > HARMLESS_ELEMENTS {
                let unfit =
                    |why| StepError::Unfit(format!("{}: {why}", key_name(key.db, &key.name)));
                CommandBuilder::new(&key.name, None).command(&piece).map_err(unfit)?;
            }
            bytes += (size + elements * element_bytes(key.kind, elements)) as u64;
            match &piece {
                ValuePiece::Hash(fields) => {
                    let count = fields.iter().filter(|it| it.deadline_ms.is_some()).count() as u64;
                    expires |= count > 0;
                    bytes += count * FIELD_DEADLINE_BYTES;
                }
                ValuePiece::Group(_) => bytes += GROUP_BYTES,
                ValuePiece::Producers(_) => self.has_producers = true,
                _ => {}
            }
        }
        let count = self.databases.entry(key.db).or_default();
        count.keys += 1;
        count.expiring += u64::from(expires);
        *self.kinds.entry(key.kind.name()).or_default() += 1;
        self.memory_bytes += bytes;
        Ok(())
    }

    fn library(&mut self, code: Vec<u8>) -> Outcome<()> {
        let library = match portable::load(&code) {
            Ok(library) => library,
            Err(why) => {
                let head = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
                return self
                    .unfit(format!("Quorate can't load the library {}: {why}", QuotedName(head)));
            }
        };
        if self.libraries_bytes > LIBRARIES_BYTES_MAX {
            return Ok(());
        }
        self.libraries_bytes += library.bytes();
        let replaced = self.libraries.insert(library.name.to_vec(), library);
        self.libraries_bytes -= replaced.map_or(0, |library| library.bytes());
        if self.libraries_bytes > LIBRARIES_BYTES_MAX {
            self.problems.add(format!(
                "the function libraries exceed the total limit of {LIBRARIES_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }

    fn module(&mut self, name: String) {
        if matches!(name.as_str(), "scdtype00" | "ft_index0") {
            return self.note_indexes();
        }
        let note = format!("the settings of the module {name} are not copied");
        if !self.notes.contains(&note) && self.notes.len() < LISTED_MAX {
            self.notes.push(note);
        }
    }

    fn unfit(&mut self, why: String) -> Outcome<()> {
        self.problems.add(why);
        Ok(())
    }
}

/// Returns the memory overhead per element. Small collections are packed into one record.
fn element_bytes(kind: Kind, elements: usize) -> usize {
    match kind {
        Kind::String | Kind::Json => 0,
        _ if elements <= 128 && kind != Kind::Stream => 3,
        Kind::List => 24,
        Kind::Hash | Kind::Set => 32,
        Kind::Stream => 40,
        Kind::Zset => 80,
    }
}
