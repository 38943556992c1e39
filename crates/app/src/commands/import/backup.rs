//! Implements `quorate import` from a backup or a log archive. The command rebuilds the stored
//! state locally, and then writes the keys to the cluster.

mod omitted;

use std::fs;
use std::io::{self, Read, Seek as _, Write};
use std::path::Path;

use quorate_backup::archive::Target;
use quorate_backup::s3::Location;
use quorate_backup::{Destination as _, Directory, Keys, Name};
use quorate_import::KeyFilter;
use quorate_import::backup::{RestoreClient, RestoreCounts, RestoreMode};
use quorate_offline::archive::ReplayState;
use quorate_offline::backup::{self, BackupError, Header};
use serde_json::Value;

use self::omitted::OmittedData;
pub(crate) use self::omitted::coverage;
use crate::commands::backup::input::{BackupInput, ClusterChoice};
use crate::commands::backup::state::{self, TempStorage};
use crate::commands::backup::{show_warnings, spans};
use crate::commands::destination::{STANDARD, within};
use crate::failure::Failure;
use crate::output;
use crate::settings::layers::{Layers, Source, SourcedValue};
use crate::settings::{path, tool};
use crate::stop::ShutdownFlag;

/// The number of leading bytes that suffice to identify a file's format.
const START_BYTES: u64 = 64;
/// The flags that do not apply to an import from a backup.
const FOREIGN: [&str; 9] = [
    "follow",
    "cut-over",
    "scan",
    "restart",
    "compare",
    "users",
    "only-users",
    "replace-users",
    "skip-user",
];

/// Returns true if SOURCE is a backup or a location that contains backups.
///
/// # Errors
/// SOURCE is missing, and the location in `--config` can't replace it.
pub(super) fn is_source(layers: &Layers) -> Result<bool, Failure> {
    let Some(SourcedValue { text, source, .. }) = layers.get("source") else {
        return Err(Failure::usage(
            "SOURCE is missing: specify a file, a server or a backup, or pass --config with a file \
             that sets backup-to",
        ));
    };
    let has_target = state::target(layers)?.is_some();
    let is_from_config = *source != Source::Flag;
    // A script with an unset variable for its Redis source must not overwrite keys from a backup.
    if is_from_config && !has_target && layers.is_on("merge")? {
        return Err(Failure::usage(
            "SOURCE is missing: with --merge, backup-to in the --config file is the source only if \
             you also pass --before or --until",
        ));
    }
    if is_from_config || has_target || text == STANDARD || text.starts_with(Location::SCHEME) {
        return Ok(true);
    }
    // An invalid path is reported later, as for any other source.
    let Ok(path) = path::resolve(text) else { return Ok(false) };
    let path = Path::new(&path);
    if path.is_dir() {
        let files = Directory::new(path).list(Name::PREFIX);
        return Ok(files.is_ok_and(|files| !quorate_backup::all_backups_among(&files).is_empty()));
    }
    let mut start = Vec::new();
    if path.is_file() {
        let read = fs::File::open(path).and_then(|it| it.take(START_BYTES).read_to_end(&mut start));
        read.map_err(|error| within(path, &error))?;
    }
    let is_foreign = matches!(backup::header(&mut start.as_slice()), Err(BackupError::Foreign));
    Ok(Keys::is_encrypted(&start) || !is_foreign)
}

fn mode(layers: &Layers) -> Result<RestoreMode, Failure> {
    if let Some(given) =
        FOREIGN.iter().find_map(|it| layers.get(it).filter(|it| *it.source == Source::Flag))
    {
        return Err(Failure::usage(format!(
            "{} cannot be used when SOURCE is a backup",
            given.place
        )));
    }
    match (super::is_check(layers)?, layers.is_on("missing")?, layers.is_on("merge")?) {
        (true, ..) => Ok(RestoreMode::Check),
        (_, true, false) => Ok(RestoreMode::Missing),
        (_, false, true) => Ok(RestoreMode::Merge),
        _ => Err(Failure::usage(
            "SOURCE is a backup, so one of these flags is required: --check compares the backup's \
             keys with the cluster, --missing imports only the keys that the cluster does not \
             have, and --merge also overwrites existing keys",
        )),
    }
}

/// A file whose reads fail once a signal has requested a shutdown.
struct StoppableFile(fs::File, ShutdownFlag);

impl Read for StoppableFile {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.1.is_asked() {
            Err(io::Error::other("stopped by a signal"))
        } else {
            self.0.read(into)
        }
    }
}

/// The keys of a backup or of a replayed archive, as one RDB file for each Raft group, concatenated
/// in a temporary file.
struct RdbStream {
    file: fs::File,
    omitted: OmittedData,
    last_write_ms: u64,
}

impl RdbStream {
    fn add(&mut self, group: &ReplayState) -> io::Result<()> {
        let versioned_keys = group.write_rdb(&mut self.file)?;
        self.omitted.add(group, versioned_keys)?;
        self.last_write_ms = self.last_write_ms.max(group.header().timestamp_ms);
        Ok(())
    }
}

/// Returns the name of the source, and its header.
fn write_backup(
    layers: &Layers,
    scratch: TempStorage<'_>,
    written: &mut RdbStream,
) -> Result<(String, Header), Failure> {
    let input = BackupInput::of(layers, "source", ClusterChoice::OfOneCluster)?;
    // Make the user choose the state. The end of the archive is not a safe default, because it
    // includes the accidental write that the import is meant to undo.
    if spans::is_outdated(&input)? {
        return Err(Failure::other(format!(
            "the archive contains writes that were made after the newest backup, so the backup's \
             values may be outdated. Choose a state: add --before with the first log entry to \
             exclude, add --until end, or specify the backup {}",
            input.name
        )));
    }
    let header = state::visit_backup(&input, scratch, &mut |group| written.add(group))?;
    Ok((input.name, header))
}

/// Writes the keys of the archived state at `target`. Returns the source's name and header.
fn write_replayed(
    layers: &Layers,
    target: Target,
    scratch: TempStorage<'_>,
    written: &mut RdbStream,
) -> Result<(String, Header), Failure> {
    let place = state::destination(layers, "source")?;
    let built = state::visit(layers, &*place, target, scratch, &mut |group| written.add(group))?;
    Ok((place.to_string(), built.root.header))
}

fn notes(mut omitted: OmittedData, tally: &RestoreCounts) -> Vec<String> {
    omitted.libraries = tally.libraries;
    let left_out = omitted.notes();
    let none = "the backup contains no matching keys; `quorate backup list` shows the number of \
                keys in each backup";
    (tally.keys == 0).then(|| none.to_owned()).into_iter().chain(left_out).collect()
}

/// # Errors
/// Not all keys were compared or written.
pub(super) fn run(layers: &Layers, as_json: bool, out: &mut dyn Write) -> Result<(), Failure> {
    show_warnings();
    let mode = mode(layers)?;
    let skipped = super::list(layers.get("skip").map_or("", |given| given.text));
    let selection = KeyFilter::new(super::mapping(layers)?, skipped, true);
    let (target, parent) = (
        state::target(layers)?,
        layers.require("spool-dir", path::resolve, "specify a directory for temporary files")?,
    );
    super::confirm(layers)?;
    let cluster = RestoreClient::open(&tool::way_in(layers)?, &tool::addrs(layers)?, mode)?;
    let scratch =
        TempStorage { parent: Path::new(&parent), is_on_disk: true, handles_signals: true };
    let file = state::unlinked_file(scratch.parent).map_err(|failure| {
        Failure::other(format!(
            "{failure}; use --spool-dir to choose another directory for temporary files"
        ))
    })?;
    let mut written = RdbStream { file, omitted: OmittedData::default(), last_write_ms: 0 };
    let (source, header) = match target {
        Some(target) => write_replayed(layers, target, scratch, &mut written)?,
        None => write_backup(layers, scratch, &mut written)?,
    };
    let RdbStream { mut file, omitted, last_write_ms } = written;
    file.rewind().map_err(|error| within(scratch.parent, &error))?;
    let tally = cluster.take(&mut StoppableFile(file, super::on_signals()?), &selection, mode)?;
    let notes = notes(omitted, &tally);
    let mut facts = vec![
        ("source", Value::from(source)),
        ("cluster", header.cluster.to_string().into()),
        ("index", header.index.0.into()),
        ("last_write_ms", last_write_ms.into()),
    ];
    facts.extend(tally.facts(as_json));
    if as_json {
        facts.push(("notes", notes.into()));
        return output::show(&facts, true, out);
    }
    output::show(&facts, false, out)?;
    Ok(notes.iter().try_for_each(|note| writeln!(out, "note: {note}"))?)
}
