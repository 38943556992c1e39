//! Imports from an RDB file or an append-only file. The input contains a snapshot, commands, or a
//! snapshot followed by commands.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_api::Args;
use quorate_client::halt::{Outcome, StepError};
use quorate_client::progress::Unit;
use quorate_client::redis::transfer::MARK_BYTES;
use xxhash_rust::xxh3::Xxh3;

use super::blocks::BlockBuilder;
use super::board::{ImportState, SourceShard};
use super::commands::{self, CommandAction, CommandReader, ReadError, SourceKind};
use super::compare::{KeyComparer, TouchedKeys};
use super::manifest;
use super::mapping::KeyFilter;
use super::record::{Position, ProgressRecord};
use super::routes::Routes;
use super::sink::{self, CountingReader, Sink};
use super::source::Source;
use super::survey::SourceStats;
use super::translation;

const BUFFER_BYTES: usize = 256 * 1024;
/// A file's fingerprint covers its length and this many bytes at each end. An RDB file ends with
/// its checksum.
const FINGERPRINT_BYTES: u64 = 64 * 1024;
/// The longest incomplete write accepted at the end of a file. A longer one could be damage that
/// hides all later writes.
const CUT_BYTES_MAX: u64 = 64 * 1024;
const MANIFEST_BYTES_MAX: u64 = 1024 * 1024;

/// The remedy for a command of an append-only file that can't be replayed.
pub(crate) const WITHOUT_COMMANDS: &str =
    "import an RDB file instead, which you can create with BGSAVE";

/// An input file. It stays open, so that every pass reads the same data even if Redis replaces it.
#[derive(Debug)]
pub(crate) struct InputFile {
    pub(crate) path: PathBuf,
    file: File,
    /// The offset at which the file's usable data ends.
    pub(crate) end: u64,
}

pub(crate) fn failed(path: &Path, why: impl std::fmt::Display) -> StepError {
    StepError::Failed(format!("{}: {why}", path.display()))
}

impl InputFile {
    pub(crate) fn open(path: &Path) -> Outcome<Self> {
        let facts = fs::metadata(path).map_err(|error| failed(path, error))?;
        if !facts.is_file() {
            return Err(failed(
                path,
                "the source must be a regular file, because the import reads it several times",
            ));
        }
        let file = File::open(path).map_err(|error| failed(path, error))?;
        Ok(Self { path: path.to_owned(), file, end: facts.len() })
    }

    /// Returns a reader that starts at offset `at`, and adds the bytes read to the progress.
    pub(crate) fn read<'a>(
        &'a self,
        at: u64,
        import_state: &'a ImportState,
    ) -> BufReader<CountingReader<'a, FileReader<'a>>> {
        BufReader::with_capacity(
            BUFFER_BYTES,
            CountingReader(FileReader { part: self, at }, &import_state.done),
        )
    }

    fn bytes(&self, at: u64, count: u64) -> Outcome<Vec<u8>> {
        let mut bytes = Vec::new();
        let read = FileReader { part: self, at }.take(count).read_to_end(&mut bytes);
        read.map(|_| bytes).map_err(|error| failed(&self.path, error))
    }

    /// Fails unless the data after `at` can be a final write that a crash has truncated.
    /// `command_at` is the offset of the incomplete command.
    fn check_cut(&self, at: u64, command_at: u64) -> Outcome<()> {
        let command = self.bytes(command_at, CUT_BYTES_MAX)?;
        let is_count = |line: &[u8]| matches!(line, [b'*', b'1'..=b'9', .., b'\r']);
        let has_commands = command.split(|byte| *byte == b'\n').skip(1).any(is_count);
        let bytes = self.end - at;
        if bytes > CUT_BYTES_MAX || has_commands {
            return Err(StepError::Failed(format!(
                "the command or transaction at byte {at} does not end within the remaining \
                 {bytes} bytes, so the file may be damaged. If a crash truncated the file, keep \
                 a copy, and remove the incomplete write with: truncate -s {at} FILE"
            )));
        }
        Ok(())
    }

    /// Returns true if the last byte is zero. A complete command ends with a newline.
    fn ends_with_zero(&self) -> Outcome<bool> {
        Ok(self.bytes(self.end.saturating_sub(1), 1)? == [0])
    }

    /// Returns true if the file begins with a snapshot, and false if it begins with a command.
    fn has_snapshot(&self) -> Outcome<bool> {
        let why = match self.bytes(0, 8)?.as_slice() {
            head if head.starts_with(b"REDIS") || head.starts_with(b"VALKEY") => return Ok(true),
            [] | [b'*' | b'#', ..] => return Ok(false),
            [0x1f, 0x8b, ..]
            | [0x28, 0xb5, 0x2f, 0xfd, ..]
            | [b'P', b'K', ..]
            | [0xfd, b'7', ..] => "the file is compressed; decompress it first",
            _ => "the file is not an RDB file, an append-only file or a Quorate backup",
        };
        Err(failed(&self.path, why))
    }
}

/// Reads an [`InputFile`] from an offset to its end.
pub(crate) struct FileReader<'a> {
    part: &'a InputFile,
    at: u64,
}

impl Read for FileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.part.end.saturating_sub(self.at)).unwrap_or(usize::MAX);
        let (buffer, _) = buffer.split_at_mut(left.min(buffer.len()));
        let read = self.part.file.read_at(buffer, self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}

/// Opens the files that make up the source at `path`, in load order.
fn parts(path: &Path) -> Outcome<Vec<InputFile>> {
    let is_manifest = |path: &Path| path.extension().is_some_and(|it| it == "manifest");
    let mut manifest = path.to_owned();
    if path.is_dir() {
        let entries = fs::read_dir(path).map_err(|error| failed(path, error))?;
        let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
        // Ignore Redis's temporary manifests, and the `._` files that macOS adds to copies.
        let is_own = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            is_manifest(path) && !name.starts_with("temp-") && !name.starts_with("._")
        };
        manifest = match Vec::from_iter(paths.filter(is_own)).as_slice() {
            [one] => one.clone(),
            [] => {
                return Err(failed(
                    path,
                    "the directory contains no manifest; specify Redis's appendonlydir directory \
                     or an RDB file",
                ));
            }
            _ => {
                return Err(failed(
                    path,
                    "the directory contains several manifests; specify the manifest file to import",
                ));
            }
        };
    } else if !path.exists() && path.to_string_lossy().contains(':') {
        return Err(failed(
            path,
            "no such file. To import from a server, use a URL that begins with redis://",
        ));
    } else if !is_manifest(path) {
        return Ok(vec![InputFile::open(path)?]);
    }
    let text = InputFile::open(&manifest)?;
    if text.end > MANIFEST_BYTES_MAX {
        return Err(failed(&manifest, "the file is too large to be an AOF manifest"));
    }
    let names = manifest::files(&text.bytes(0, text.end)?).map_err(|why| failed(&manifest, why))?;
    names.iter().map(|name| InputFile::open(&manifest.with_file_name(name))).collect()
}

/// Returns the files that an import of `path` would read, or `None` if the manifest is invalid or
/// one of the files cannot be opened.
pub fn source_files(path: &Path) -> Option<Vec<PathBuf>> {
    Some(parts(path).ok()?.into_iter().map(|part| part.path).collect())
}

pub(crate) struct FileSource<'a> {
    import_state: &'a ImportState,
    selection: &'a KeyFilter,
    routes: Arc<Routes>,
    shards: [Arc<SourceShard>; 1],
    parts: Vec<InputFile>,
    fingerprint: u64,
    /// The length of the snapshot at the start of the first part; 0 if there is none.
    snapshot_bytes: u64,
    /// The keys that the commands change; `None` if there are no commands.
    touched: Option<TouchedKeys>,
}

impl<'a> FileSource<'a> {
    pub(crate) fn open(
        path: &Path,
        import_state: &'a ImportState,
        selection: &'a KeyFilter,
        routes: Arc<Routes>,
    ) -> Outcome<Self> {
        let (parts, mut hash) = (parts(path)?, Xxh3::new());
        if parts.iter().all(|part| part.end == 0) {
            return Err(failed(path, "the source is empty"));
        }
        for part in &parts {
            hash.update(&part.end.to_le_bytes());
            for at in [0, part.end.saturating_sub(FINGERPRINT_BYTES)] {
                hash.update(&part.bytes(at, FINGERPRINT_BYTES)?);
            }
        }
        let (shards, fingerprint) = ([SourceShard::new("")], hash.digest());
        Ok(Self {
            import_state,
            selection,
            routes,
            shards,
            parts,
            fingerprint,
            snapshot_bytes: 0,
            touched: None,
        })
    }

    fn begin(&self, what: &'static str) {
        self.import_state.begin(what, Unit::Bytes, self.parts.iter().map(|part| part.end).sum());
    }

    /// Passes the snapshot, if there is one, to `sink`, and returns its length.
    fn snapshot(&self, done: u64, sink: &mut dyn Sink) -> Outcome<u64> {
        let Some(first) = self.parts.first() else { return Ok(0) };
        if !first.has_snapshot()? {
            return Ok(0);
        }
        let mut input = first.read(0, self.import_state);
        sink::snapshot(&mut input, [0, done], self.selection, sink)
            .map_err(|halt| halt.within(first.path.display()))?;
        Ok(input.get_ref().0.at - input.buffer().len() as u64)
    }

    /// Returns the planned action `meaning` unchanged, or fails if a sharded cluster can't replay
    /// the command.
    fn routable(
        &self,
        (db, args): (u64, Args<'_>),
        meaning: CommandAction,
    ) -> Outcome<CommandAction> {
        let sent = match &meaning {
            CommandAction::Same if self.routes.has_shards() => args,
            CommandAction::Instead(other) if self.routes.has_shards() => other.as_args(),
            _ => return Ok(meaning),
        };
        if ["EVAL", "EVALSHA", "FCALL"].iter().any(|name| commands::is(args.at(0), name)) {
            return Err(translation::unfollowable(args, "a script can access keys of any shard"));
        }
        self.routes.divide(self.selection.mapping.database(db).unwrap_or(0), sent)?;
        Ok(meaning)
    }

    /// Inspects the commands of one file. Returns the end offset of the last complete command that
    /// is not inside an open transaction.
    fn survey_commands(
        &self,
        (part, from): (&InputFile, u64),
        source_stats: &mut SourceStats,
        touched: &mut Option<TouchedKeys>,
    ) -> Outcome<u64> {
        let mut commands = CommandReader::new(part.read(from, self.import_state), from);
        let (mut db, mut multi_at) = (0, None);
        loop {
            let offset = commands.offset;
            let command = match commands.next() {
                Ok(Some(command)) => command,
                Ok(None) | Err(ReadError::Cut) => {
                    let end = multi_at.unwrap_or(commands.offset);
                    return part.check_cut(end, commands.offset).map(|()| end);
                }
                Err(error @ ReadError::Damaged(_)) if part.ends_with_zero()? => {
                    let end = multi_at.unwrap_or(offset);
                    return Err(StepError::Failed(format!(
                        "{}. The file ends with zero bytes, which a power failure can leave. To \
                         discard the last {} bytes and any writes in them, keep a copy, and run: \
                         truncate -s {end} FILE",
                        error.at(offset),
                        part.end - end
                    )));
                }
                Err(error) => return Err(error.at(offset)),
            };
            let meaning = commands::meaning(&command, db, SourceKind::Whole, self.selection);
            match meaning.and_then(|meaning| self.routable((db, command.args), meaning)) {
                Ok(CommandAction::Select(selected)) => db = selected,
                Ok(CommandAction::Multi) => {
                    if let Some(open) = multi_at.replace(offset) {
                        return Err(ReadError::Damaged("this MULTI has no EXEC").at(open));
                    }
                }
                Ok(CommandAction::Exec) => multi_at = None,
                Ok(CommandAction::Nothing)
                    if translation::index_command(command.args).is_some() =>
                {
                    source_stats.note_indexes();
                }
                Ok(CommandAction::Nothing) => {}
                Ok(meaning) => {
                    source_stats.command((db, command.args), &meaning, self.selection)?;
                    touched.get_or_insert_default().add(command.args, &self.selection.mapping);
                }
                Err(StepError::Unfit(why)) => source_stats.unfit(format!(
                    "{why}; to copy only the command's result, {WITHOUT_COMMANDS}"
                ))?,
                Err(StepError::Spoiled(why)) => {
                    return Err(StepError::Failed(format!("{why}; {WITHOUT_COMMANDS}")));
                }
                Err(halt) => return Err(halt),
            }
        }
    }
}

impl Source for FileSource<'_> {
    fn identity(&self) -> String {
        format!("files with the fingerprint {:016x}", self.fingerprint)
    }

    fn shards(&self) -> &[Arc<SourceShard>] {
        &self.shards
    }

    fn prepare(&mut self, _: &ProgressRecord, source_stats: &mut SourceStats) -> Outcome<()> {
        self.begin("checked");
        self.snapshot_bytes = self.snapshot(0, source_stats)?;
        // `redis-cli --rdb -` leaves the transfer's EOF marker after the snapshot.
        if let [only] = self.parts.as_mut_slice()
            && self.snapshot_bytes > 0
            && only.end - self.snapshot_bytes == MARK_BYTES as u64
            && only.bytes(self.snapshot_bytes, u64::MAX)?.iter().all(u8::is_ascii_hexdigit)
        {
            only.end = self.snapshot_bytes;
        }
        let (mut from, mut touched, mut last_end) = (self.snapshot_bytes, None, 0);
        for (part, number) in self.parts.iter().zip(1..) {
            last_end = self
                .survey_commands((part, from), source_stats, &mut touched)
                .map_err(|halt| halt.within(part.path.display()))?;
            // Only the last file, which Redis was writing when it stopped, may be truncated.
            if last_end < part.end && number < self.parts.len() {
                return Err(ReadError::Cut.at(last_end).within(part.path.display()));
            }
            from = 0;
        }
        let is_alone = self.parts.len() == 1;
        if let Some(last) = self.parts.last_mut() {
            let (path, cut) = (last.path.display(), last.end - last_end);
            if cut > 0 {
                source_stats.notes.push(format!(
                    "{path} ends with an incomplete command or transaction; its last {cut} bytes \
                     are ignored, as they would be by Redis"
                ));
            }
            let name = path.to_string();
            if is_alone
                && [".base.rdb", ".base.aof", ".incr.aof"].iter().any(|it| name.ends_with(it))
            {
                source_stats.notes.push(format!(
                    "{path} is only one part of a multi-part AOF; to import all parts, specify \
                     its directory"
                ));
            }
            last.end = last_end;
        }
        self.touched = touched;
        self.begin("copied");
        Ok(())
    }

    fn holds_expiry(&self) -> bool {
        self.touched.is_some()
    }

    /// Copies the snapshot and the commands. Offsets refer to the concatenation of all files.
    fn copy(&self, _: usize, from: Position, blocks: &mut BlockBuilder) -> Outcome<()> {
        let (offset, mut db) = match from {
            Position::Commands { offset, db } => (offset, db),
            Position::Snapshot { items, .. } => (self.snapshot(items, blocks)?, 0),
            _ => (self.snapshot(0, blocks)?, 0),
        };
        self.import_state.done.store(offset, std::sync::atomic::Ordering::SeqCst);
        let mut start = 0;
        for part in &self.parts {
            let at = offset.saturating_sub(start);
            if start >= offset {
                // Redis loads each file with a new client, which starts in database 0.
                db = 0;
            }
            let mut commands = CommandReader::new(part.read(at, self.import_state), start + at);
            let within = |halt: StepError| halt.within(part.path.display());
            loop {
                let at = commands.offset - start;
                let command = commands.next().map_err(|error| within(error.at(at)))?;
                let Some(command) = command else { break };
                commands::replay(&command, &mut db, (SourceKind::Whole, self.selection), blocks)
                    .map_err(within)?;
            }
            start += part.end;
        }
        Ok(())
    }

    fn compare(&self, source_stats: &SourceStats, comparison: &mut KeyComparer) -> Outcome<()> {
        self.import_state.begin("compared", Unit::Bytes, self.snapshot_bytes);
        if let Some(touched) = &self.touched {
            comparison.notes.push(
                "keys modified by commands in the append-only file are not compared, because the \
                 file does not contain their final values"
                    .to_owned(),
            );
            return self.snapshot(0, &mut touched.without(comparison)).map(drop);
        }
        if comparison.wants_keys() {
            self.snapshot(0, comparison)?;
        }
        comparison.count(&source_stats.databases)
    }
}
