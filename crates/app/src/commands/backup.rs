//! Implements `quorate backup create`, `list`, `verify` and `restore`. These commands save a
//! cluster's state to a file, inspect such files, and create a new cluster from one.

mod discovery;
mod download;
pub(crate) mod encryption;
pub(crate) mod input;
mod keys;
pub(crate) mod log;
mod place;
pub(crate) mod plan;
mod replay;
pub(crate) mod spans;
pub(crate) mod state;
mod unsharded;
mod upload;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use quorate::NodeConfig;
use quorate_api::size;
use quorate_backup::archive::RecoveryPoint;
use quorate_backup::s3::Location;
use quorate_backup::{File, Name};
use quorate_client::http::NodeEndpoint;
use quorate_client::progress::{self, Progress, Unit};
use quorate_client::shown::for_shell;
use quorate_env::Env;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use quorate_offline::backup::{
    self, ChecksummedBackup, KeyCounts, RestoreError, RestoreSummary, ShardMode, VerifiedBackup,
};
use serde_json::{Value, json};

use self::download::SourceNode;
use self::input::{BackupInput, ClusterChoice};
use self::keys::KeyCounter;
use self::place::{BackupLocation, failed};
use self::upload::{Target, is_unread};
use crate::commands::destination::{self, STANDARD};
use crate::failure::Failure;
use crate::flags::{BACKUP_CREATE, BACKUP_LIST, BACKUP_RESTORE, BACKUP_VERIFY};
use crate::output::{self, moment, table};
use crate::settings::layers::{Layer, Layers};
use crate::settings::{self, path, tls, tool};
use crate::stop::{self, ShutdownFlag};

/// The cache of the disk engine during a restore. It can be small, because nothing is read again.
const CACHE_BYTES: u64 = 1024 * 1024;
/// The assumed data size if the node does not report its size to this user. The value allows a
/// backup of up to a terabyte.
const GUESSED_BYTES: u64 = 256 << 30;

/// Shows the warnings that a node would log: a transfer may wait for S3 for minutes.
pub(crate) fn show_warnings() {
    struct ReportedError;
    impl Write for ReportedError {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            progress::say(String::from_utf8_lossy(line).trim_end());
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let lines = tracing_subscriber::fmt().without_time().with_level(false).with_target(false);
    // Initialization fails only if a subscriber is already installed.
    drop(lines.with_env_filter("quorate_backup=warn").with_writer(|| ReportedError).try_init());
}

/// Returns true if `--output json` is selected.
fn wants_json(layers: &Layers) -> Result<bool, Failure> {
    let words = [("table", false), ("json", true)];
    let output = layers.parse("output", |text| settings::choice(text, &words))?;
    Ok(output.unwrap_or(false))
}

/// Prints the named output fields in `facts`. Tables show sizes with units, and JSON has exact byte
/// counts.
fn show(facts: &[(&str, Value)], json: bool, out: &mut dyn Write) -> Result<(), Failure> {
    let shown = facts.iter().map(|(name, value)| match (*name, value.as_u64().filter(|_| !json)) {
        ("bytes", Some(bytes)) => ("size", size::rounded(bytes).into()),
        ("bytes_restored", Some(bytes)) => ("size_restored", size::rounded(bytes).into()),
        _ => (*name, value.clone()),
    });
    output::show(&Vec::from_iter(shown), json, out)
}

/// Returns the `shards` field for a sharded backup. The index, term and last write of such a backup
/// refer to the root group.
fn of_shards(shards: u16) -> Option<(&'static str, Value)> {
    (shards > 0).then(|| ("shards", shards.into()))
}

/// `quorate backup create`.
///
/// # Errors
/// The backup could not be created.
pub(crate) fn create(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    show_warnings();
    let layers = tool::layers(BACKUP_CREATE, flags, Protocol::Http)?;
    let json = wants_json(&layers)?;
    let missing = || Failure::usage("specify a file, a directory, or - for standard output");
    let target = BackupLocation::of(&layers, "file")?.ok_or_else(missing)?;
    let (addrs, keys) = (tool::addrs(&layers)?, encryption::keys(&layers)?);
    let stale = layers
        .parse("stale", |text| settings::choice(text, &[("true", true), ("false", false)]))?;
    let (env, executor) = (tls::env(&layers)?, Executor::new()?);
    let server = executor.run(NodeEndpoint::first_of(&env, &addrs, tool::login(&layers)?));
    let server = server.map_err(Failure::unanswered)?;
    let source = SourceNode {
        net: Arc::clone(&env.net),
        server: server.clone(),
        stale: stale.unwrap_or(false),
    };
    // Only the backup's header has the cluster ID, and the log index for the file name.
    let begin = || source.clone().begin().with_header().map_err(Failure::other);
    let (begun, target) = if target.holds_files(&layers)? {
        let (begun, contents) = begin()?;
        (Some(begun), target.file_for(&layers, &contents)?)
    } else if let Some(parent) = target.parent_with_backups(&layers)? {
        let (begun, contents) = begin()?;
        place::check_key(&*parent, &contents.header.cluster.to_string())?;
        (Some(begun), target)
    } else {
        (None, target)
    };
    let fetch = |sink: &mut dyn Write, stop: Option<&ShutdownFlag>| {
        let transfer = begun.unwrap_or_else(|| source.begin());
        transfer
            .write_to(sink, &keys, &|| stop.is_some_and(ShutdownFlag::is_asked))
            .map_err(Failure::other)
    };
    // Handle signals, so that an incomplete backup is removed before the command exits.
    let on_signals = || stop::on_signals(false, None).map_err(failed);
    let (checked, target) = match target {
        BackupLocation::Local(path) => {
            let stop = (path != STANDARD).then(on_signals).transpose()?;
            let fill = |sink: &mut dyn Write| fetch(sink, stop.as_ref());
            (destination::write(&path, "a backup", out, fill)?, path)
        }
        BackupLocation::S3(location) => {
            let target = Target::of(&layers, &location, keys.clone())?;
            // Ignore a failure here, because the request for the backup reports any problem of the
            // node.
            let node = executor.run(server.ask(&env, "GET /v1/node", &Value::Null)).ok();
            let bytes = node.and_then(|node| node.pointer("/engine/payload_bytes")?.as_u64());
            let (bytes, stop) = (bytes.unwrap_or(GUESSED_BYTES), on_signals()?);
            let checked = target.upload(bytes, stop.clone(), |sink| fetch(sink, Some(&stop)))?;
            (Some(checked), location.to_string())
        }
    };
    let Some(checked) = checked else { return Ok(()) };
    let ChecksummedBackup { header, shards, file_bytes, raw_bytes } = checked;
    let mut facts = vec![
        ("file", Value::from(target)),
        ("cluster", header.cluster.to_string().into()),
        ("index", header.index.0.into()),
        ("term", header.term.0.into()),
        ("taken_at_ms", header.taken_ms.into()),
        ("last_write_ms", header.timestamp_ms.into()),
        ("bytes", file_bytes.into()),
        ("bytes_restored", raw_bytes.into()),
    ];
    facts.extend(of_shards(shards));
    facts.extend(
        keys.ids().rsplit(',').next().filter(|id| !id.is_empty()).map(|id| ("key_id", id.into())),
    );
    show(&facts, json, out)
}

/// `quorate backup list`.
///
/// # Errors
/// The backup location can't be listed.
pub(crate) fn list(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    show_warnings();
    let layers = tool::layers(BACKUP_LIST, flags, Protocol::Http)?;
    let json = wants_json(&layers)?;
    let layers = discovery::with_location(layers)?;
    let missing = || Failure::usage(state::NO_LOCATION);
    let destination =
        BackupLocation::of(&layers, "place")?.ok_or_else(missing)?.destination(&layers)?;
    let mut counter = KeyCounter::new(&*destination);
    let backups = place::backups_in(&*destination)?;
    let clusters =
        BTreeMap::from_iter(backups.iter().map(|(it, _)| (it.cluster.clone(), it.shards)));
    let backups = backups.into_iter();
    let backups = Vec::from_iter(backups.map(|(name, file)| (counter.count(&file), name, file)));
    let keys = |counts: Option<KeyCounts>| counts.map(|it| it.keys);
    let versioned = |counts: Option<KeyCounts>| counts?.versioned_keys;
    if json {
        let object = |(counts, Name { at_ms, index, cluster, shards }, File { name, bytes })| {
            let object = json!({
                "name": name, "cluster": cluster, "at_ms": at_ms, "index": index, "bytes": bytes,
                "keys": keys(counts), "versioned_keys": versioned(counts),
            });
            output::with(object, of_shards(shards))
        };
        let backups = Vec::from_iter(backups.into_iter().map(object));
        let spans = spans::as_json(&*destination, &clusters)?;
        return Ok(writeln!(out, "{:#}", json!({ "backups": backups, "spans": spans }))?);
    }
    if backups.is_empty() {
        return Ok(writeln!(
            out,
            "{destination} has no backups with a file name generated by Quorate"
        )?);
    }
    let now_ms = quorate::env::real::env().clock.wall_ms();
    let number = |count: Option<u64>| count.map_or_else(|| "-".to_owned(), |it| it.to_string());
    let row = |(counts, name, file): (Option<KeyCounts>, Name, File)| {
        let (size, taken) = (size::rounded(file.bytes), moment::show(name.at_ms, now_ms));
        vec![file.name, number(keys(counts)), number(versioned(counts)), size, taken]
    };
    let rows = Vec::from_iter(backups.into_iter().map(row));
    let lines = table::lines(&["NAME", "KEYS", "VERSIONED", "SIZE", "TAKEN AT"], &rows);
    lines.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    // A long archive takes a while to list.
    out.flush()?;
    spans::show(&*destination, &clusters, out)
}

fn unusable(name: &str, error: &RestoreError) -> Failure {
    Failure::other(format!("{name}: {error}"))
}

fn facts(backup: &BackupInput, verified: &VerifiedBackup) -> Vec<(&'static str, Value)> {
    let header = verified.header;
    let facts = [
        ("file", backup.name.clone().into()),
        ("cluster", header.cluster.to_string().into()),
        ("index", header.index.0.into()),
        ("term", header.term.0.into()),
        ("taken_at_ms", header.taken_ms.into()),
        ("last_write_ms", header.timestamp_ms.into()),
        ("keys", verified.keys.into()),
        ("versioned_keys", verified.versioned_keys.into()),
        ("revision", verified.revision.into()),
        ("records", verified.records.into()),
        ("bytes", backup.bytes().unwrap_or(verified.file_bytes).into()),
        ("bytes_restored", verified.raw_bytes.into()),
    ];
    facts.into_iter().chain(of_shards(verified.shards)).collect()
}

/// Reads the whole backup, and checks that it is complete.
fn checked(backup: &BackupInput) -> Result<VerifiedBackup, Failure> {
    let read = || {
        let (mut progress, bytes) = (Progress::new(), backup.bytes());
        let mut tell = |done| progress.show("checked", Unit::Bytes, done, bytes);
        backup::verify(&mut *backup.open()?, &mut tell)
    };
    let is_remote = backup.name.starts_with(Location::SCHEME);
    let verified = match read() {
        // Read again, so that corruption in transit does not make a valid backup look damaged.
        Err(RestoreError::Backup(error)) if is_remote && !is_unread(&error) => read(),
        verified => verified,
    };
    verified.map_err(|error| unusable(&backup.name, &error))
}

/// `quorate backup verify`.
///
/// # Errors
/// The backup is incomplete or damaged.
pub(crate) fn verify(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    show_warnings();
    let layers = tool::layers(BACKUP_VERIFY, flags, Protocol::Http)?;
    let json = wants_json(&layers)?;
    if layers.is_on("replay")? {
        return replay::verify(&layers, json, out);
    }
    state::refuse(&layers, &["since", "cluster"], "this flag requires --replay")?;
    let backup = BackupInput::of(&layers, "file", ClusterChoice::OfAll)?;
    let verified = checked(&backup)?;
    show(&facts(&backup, &verified), json, out)
}

/// `quorate backup restore`.
///
/// # Errors
/// The new cluster could not be created.
pub(crate) fn restore(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    show_warnings();
    let layers = tool::layers(BACKUP_RESTORE, flags, Protocol::Http)?;
    let json = wants_json(&layers)?;
    let advice = "specify the data directory of the new node";
    let dir = layers.require("data-dir", path::resolve, advice)?;
    let id = layers.require("id", settings::id, "specify a name for the new node")?;
    let mut config = NodeConfig::new(&id, &dir);
    if layers.parse("engine", settings::on_disk)? == Some(true) {
        config.keep_on_disk(CACHE_BYTES);
    }
    let env = quorate::env::real::env();
    #[cfg(feature = "failpoints")]
    let env = crate::serve::failpoints::armed(env, Path::new(&dir))?;
    backup::check_place(&env, Path::new(&dir))
        .map_err(|error| Failure::other(error.to_string()))?;
    let shards = if layers.is_on("unsharded")? { ShardMode::Merge } else { ShardMode::Keep };
    let node = RestoredNodeSpec { env: &env, config: &config, shards };
    let (restored, source, mut notice) = match state::target(&layers)? {
        Some(target) => replay::restore(&layers, (target, json), node)?,
        None => restore_newest(&layers, (&dir, json), node)?,
    };
    let file = layers.get("config").map(|given| given.text);
    let steps = next_steps(file, &for_shell(&dir), &id, config.cellar.kind().name());
    let mut all = vec![
        ("data_dir", Value::from(dir)),
        ("id", id.into()),
        ("engine", config.cellar.kind().name().into()),
        ("new_cluster", restored.cluster.to_string().into()),
        ("new_index", restored.index.0.into()),
    ];
    all.extend(source);
    if shards == ShardMode::Merge {
        all.extend(unsharded::facts(&restored, json));
        notice += &unsharded::notice(&restored);
    }
    show(&all, json, out)?;
    if !json {
        write!(out, "{notice}{steps}")?;
    }
    Ok(())
}

/// The node that a restore creates.
#[derive(Clone, Copy)]
struct RestoredNodeSpec<'a> {
    env: &'a Env,
    config: &'a NodeConfig,
    shards: ShardMode,
}

/// The result of a restore, the output fields that describe its source, and a notice for the user.
type RestoreOutput = (RestoreSummary, Vec<(&'static str, Value)>, String);

/// Restores the file that the user has named, or the newest state of a location.
fn restore_newest(
    layers: &Layers,
    (dir, json): (&str, bool),
    node: RestoredNodeSpec<'_>,
) -> Result<RestoreOutput, Failure> {
    let backup = BackupInput::of(layers, "file", ClusterChoice::OfOneCluster)?;
    keys::warn_of_loss(layers, &backup, dir);
    if spans::is_outdated(&backup)? {
        progress::say(&format!(
            "the archive continues after the newest backup, so the restore includes the archived \
             writes, as with --until end. To restore only that backup, specify {} instead",
            for_shell(&backup.name)
        ));
        return replay::restore(layers, (quorate_backup::archive::Target::End, json), node);
    }
    let end = spans::end_beside(&backup)?;
    if backup.name != STANDARD {
        // Checked first, so that nothing is changed if the backup is damaged.
        checked(&backup)?;
    }
    let input = backup.open().map_err(|error| unusable(&backup.name, &error.into()))?;
    let restored = make_node(node, (&backup.name, (input, backup.bytes())), end)?;
    let facts = facts(&backup, &restored.verified);
    Ok((restored, facts, String::new()))
}

/// Restores the backup `name`. `end` is the latest point that the old cluster is known to have
/// reached.
fn make_node(
    RestoredNodeSpec { env, config, shards }: RestoredNodeSpec<'_>,
    (name, (mut input, bytes)): (&str, (Box<dyn Read>, Option<u64>)),
    end: RecoveryPoint,
) -> Result<RestoreSummary, Failure> {
    let mut progress = Progress::new();
    let mut tell = |done| progress.show("restored", Unit::Bytes, done, bytes);
    let restoring = backup::restore_with(env, &mut *input, config, (end, shards), &mut tell);
    Executor::new()?.run(restoring).map_err(|error| unusable(name, &error))
}

/// Returns the instructions to print after a restore. etcd users might otherwise restore on every
/// machine.
fn next_steps(config: Option<&str>, dir: &str, id: &str, engine: &str) -> String {
    let config = config.map(|file| format!(" --config {}", for_shell(file))).unwrap_or_default();
    format!(
        "\nRestored: a new cluster of one member. Do not restore on other machines, because each \
         restore creates a separate cluster.\n\
         1. Start this node: `quorate serve --data-dir {dir} --id {id} --engine \
         {engine}{config}`, plus any other flags that the old node used.\n\
         2. Start the other nodes with empty data directories. Pass --join with this node's \
         address, or --bootstrap-expect and --peers as usual. They replicate the data from this \
         node.\n"
    )
}
