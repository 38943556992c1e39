//! `quorate backup`: saves the state of a cluster to a file, and makes a new cluster from such a
//! file.

mod download;

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::Path;

use quorate::NodeConfig;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use quorate_offline::backup::{self, Checked, RestoreError, Verified};
use serde_json::Value;

use self::download::Source;
use crate::destination::{self, STANDARD, within};
use crate::failure::Failure;
use crate::flags::table::CommandTable;
use crate::flags::{BACKUP_CREATE, BACKUP_RESTORE, BACKUP_VERIFY};
use crate::http::Server;
use crate::layers::{Layer, Layers};
use crate::login::Login;
use crate::output::show;
use crate::progress::{Progress, Unit};
use crate::{advice, path, settings, tls, tool};

/// The cache of the disk engine during a restore. It can be small, because nothing is read again.
const CACHE_BYTES: u64 = 1024 * 1024;

fn layers(table: &'static CommandTable, flags: Layer) -> Result<Layers, Failure> {
    let env = Layer::of_env(table, |name| std::env::var_os(name))?;
    Ok(Layers::new(table, vec![flags, env, Layer::of_defaults(table)]))
}

/// True for JSON.
fn wants_json(layers: &Layers) -> Result<bool, Failure> {
    let words = [("table", false), ("json", true)];
    let output = layers.parse("output", |text| settings::choice(text, &words))?;
    Ok(output.unwrap_or(false))
}

/// `quorate backup create`.
///
/// # Errors
/// There is no backup.
pub(crate) fn create(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(BACKUP_CREATE, flags, Protocol::Http)?;
    let json = wants_json(&layers)?;
    let target = destination::name(&layers)?;
    let addrs = tool::addrs(&layers)?;
    let stale = layers
        .parse("stale", |text| settings::choice(text, &[("true", true), ("false", false)]))?;
    let (env, executor) = (tls::env(&layers)?, Executor::new()?);
    let server = executor.run(Server::first_of(&env, &addrs, Login::of(&layers)?));
    let Server { addr, login } = server.map_err(advice::on_asking)?;
    let source = Source { net: env.net, addr, login, stale: stale.unwrap_or(false) };
    let fetch = |sink: &mut dyn Write| {
        let mut progress = Progress::new();
        let fetching = source.fetch(sink, &mut progress);
        executor.run(fetching).map_err(Failure::other)
    };
    let Some(checked) = destination::write(&target, "a backup", out, fetch)? else { return Ok(()) };
    let Checked { header, file_bytes, raw_bytes } = checked;
    let facts = [
        ("file", Value::from(target)),
        ("cluster", header.cluster.to_string().into()),
        ("index", header.index.0.into()),
        ("term", header.term.0.into()),
        ("taken_at_ms", header.taken_ms.into()),
        ("last_write_ms", header.stamp_ms.into()),
        ("bytes", file_bytes.into()),
        ("bytes_restored", raw_bytes.into()),
    ];
    show(&facts, json, out)
}

/// Opens a backup for reading. Also returns its length, if known.
fn open(name: &str) -> Result<(Box<dyn Read>, Option<u64>), Failure> {
    if name == STANDARD {
        return Ok((Box::new(io::stdin().lock()), None));
    }
    let path = Path::new(name);
    let file = File::open(path).map_err(|error| within(path, &error))?;
    let bytes = file.metadata().ok().filter(fs::Metadata::is_file).map(|file| file.len());
    Ok((Box::new(BufReader::with_capacity(1 << 20, file)), bytes))
}

fn unusable(name: &str, error: &RestoreError) -> Failure {
    Failure::other(format!("{name}: {error}"))
}

fn facts(verified: &Verified) -> Vec<(&'static str, Value)> {
    let header = verified.header;
    vec![
        ("cluster", header.cluster.to_string().into()),
        ("index", header.index.0.into()),
        ("term", header.term.0.into()),
        ("taken_at_ms", header.taken_ms.into()),
        ("last_write_ms", header.stamp_ms.into()),
        ("keys", verified.keys.into()),
        ("records", verified.records.into()),
        ("bytes", verified.file_bytes.into()),
        ("bytes_restored", verified.raw_bytes.into()),
    ]
}

/// Reads the whole backup `name`, and checks that it is complete.
fn checked(name: &str) -> Result<Verified, Failure> {
    let (mut input, bytes) = open(name)?;
    let mut progress = Progress::new();
    let verified =
        backup::verify(&mut *input, &mut |done| progress.show("checked", Unit::Bytes, done, bytes));
    drop(progress);
    verified.map_err(|error| unusable(name, &error))
}

/// `quorate backup verify`.
///
/// # Errors
/// It is not complete.
pub(crate) fn verify(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = layers(BACKUP_VERIFY, flags)?;
    let json = wants_json(&layers)?;
    let name = destination::name(&layers)?;
    let verified = checked(&name)?;
    show(&facts(&verified), json, out)
}

/// `quorate backup restore`.
///
/// # Errors
/// There is no new cluster.
pub(crate) fn restore(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = layers(BACKUP_RESTORE, flags)?;
    let json = wants_json(&layers)?;
    let name = destination::name(&layers)?;
    let advice = "say where the new node keeps its data";
    let dir = layers.require("data-dir", path::resolve, advice)?;
    let id = layers.require("id", settings::id, "name the new node")?;
    let mut config = NodeConfig::new(&id, &dir);
    if layers.parse("engine", settings::on_disk)? == Some(true) {
        config.keep_on_disk(CACHE_BYTES);
    }
    let env = quorate::env::real::env();
    #[cfg(feature = "failpoints")]
    let env = crate::failpoints::armed(env, Path::new(&dir))?;
    backup::check_place(&env, Path::new(&dir))
        .map_err(|error| Failure::other(error.to_string()))?;
    if name != STANDARD {
        // Checked first, so that nothing is changed if the backup is damaged.
        checked(&name)?;
    }
    let (mut input, bytes) = open(&name)?;
    let mut progress = Progress::new();
    let executor = Executor::new()?;
    let mut tell = |done| progress.show("restored", Unit::Bytes, done, bytes);
    let restoring = backup::restore(&env, &mut *input, &config, &mut tell);
    let restored = executor.run(restoring);
    drop(progress);
    let restored = restored.map_err(|error| unusable(&name, &error))?;
    let steps = next_steps(&dir, &id, config.cellar.kind().name());
    let mut all = vec![
        ("data_dir", Value::from(dir)),
        ("id", id.into()),
        ("engine", config.cellar.kind().name().into()),
        ("new_cluster", restored.cluster.to_string().into()),
        ("new_index", restored.index.0.into()),
    ];
    all.extend(facts(&restored.verified));
    show(&all, json, out)?;
    if !json {
        write!(out, "{steps}")?;
    }
    Ok(())
}

/// What to do after a restore. Users of etcd would restore on every machine.
fn next_steps(dir: &str, id: &str, engine: &str) -> String {
    format!(
        "\nRestored: a new cluster of one member. Do not restore on other machines: each would be \
         a cluster of its own.\n\
         1. Start this node: quorate serve --data-dir {dir} --id {id} --engine {engine}, with its \
         other settings.\n\
         2. Start the other nodes with empty data directories, and with --join and this node's \
         address, or with --bootstrap-expect and --peers as usual. They fetch the data from it.\n"
    )
}
