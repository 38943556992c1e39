//! Imports Redis' data files into a new data directory, and only ever reads those files.
//!
//! The import writes to a temporary node in a temporary directory, which clients and health checks
//! cannot reach. Renaming the directory publishes the complete data atomically. After a crash, the
//! next start deletes the temporary directory and begins again.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;

use quorate::{End, Listen, Server, ServerConfig};
use quorate_api::EvictionPolicy;
use quorate_client::Login;
use quorate_client::redis::connection::Endpoint;
use quorate_env::mux::Protocol;
use quorate_import::{Mapping, Options, Place, Selection};
use tokio::sync::oneshot;

use super::data_files::{DataFiles, at, sync_dir};
use super::known_files::KnownFiles;
use crate::failure::Failure;
use crate::serve::memory;
use crate::settings::secret;
use crate::stop::{self, Stop};

/// Imports `source` for the node that `config` describes, and then executes the binary again. The
/// new process finds the data directory, and inherits no threads, memory or locks from the import.
/// The caller must hold [`DataFiles::lock`]. `known` describes Redis' files before the import, so
/// the next start notices if Redis changes a file during the import.
///
/// # Errors
/// The data was not imported completely, so there is still no data directory.
pub(super) fn import(
    files: &DataFiles,
    source: &Path,
    known: &KnownFiles,
    config: ServerConfig,
) -> Result<(), Failure> {
    let stop = stop::on_signals(false, None)
        .map_err(|error| Failure::other(format!("can't install signal handlers: {error}")))?;
    create_data_dir(files, source, known, config, &stop).map_err(|why| {
        Failure::other(format!(
            "can't import {}: {why}\nRedis' files are unchanged, so Redis can still start with \
             them. The next start of Quorate repeats the import. To select or skip keys, move the \
             files away, start Quorate, and run `quorate import`.",
            source.display()
        ))
    })?;
    if stop.is_asked() {
        return Ok(());
    }
    // The new process must inherit the operator's umask.
    rustix::process::umask(files.umask);
    let mut args = std::env::args_os();
    let error = match std::env::current_exe() {
        Ok(binary) => Command::new(binary).arg0(args.next().unwrap_or_default()).args(args).exec(),
        Err(error) => error,
    };
    Err(Failure::other(format!("can't restart after the import: {error}; start the server again")))
}

fn create_data_dir(
    files: &DataFiles,
    source: &Path,
    known: &KnownFiles,
    config: ServerConfig,
    stop: &Stop,
) -> Result<(), String> {
    let (temporary, data_dir) = (files.dir.join("quorate.importing"), files.data_dir());
    if fs::exists(&temporary).map_err(at(&temporary))? {
        fs::remove_dir_all(&temporary).map_err(at(&temporary))?;
    }
    tracing::info!("importing {}; clients can connect afterwards", source.display());
    let path = files.import_path(source);
    let report = copy(&path, temporary_node(config, &temporary), stop).inspect_err(|_| {
        // This only frees disk space. The next start deletes whatever remains.
        drop(fs::remove_dir_all(&temporary));
    })?;
    known.write(&temporary)?;
    // This cannot replace a directory that has contents.
    fs::rename(&temporary, &data_dir).map_err(at(&data_dir))?;
    sync_dir(&files.dir)?;
    let (rows, notes) = report.split_once("note: ").unwrap_or((&report, ""));
    let rows = rows.lines().map(|row| Vec::from_iter(row.split_whitespace()).join(" "));
    tracing::info!("imported {}: {}", source.display(), Vec::from_iter(rows).join("; "));
    for note in notes.split_terminator("\nnote: ") {
        tracing::warn!("{}", note.trim_end());
    }
    Ok(())
}

/// Returns the configuration of the node that receives the import. A random password makes its port
/// private. A Unix socket would not work with long paths, or on some shared volumes.
fn temporary_node(mut config: ServerConfig, dir: &Path) -> ServerConfig {
    config.password = Some(secret::random());
    config.listeners = vec![Listen::only("127.0.0.1:0", [Protocol::Resp])];
    config.connections_max = quorate_api::limits::CONNECTIONS_MAX;
    let node = &mut config.node;
    dir.clone_into(&mut node.data_dir);
    node.unix_socket = None;
    node.metrics_addr = None;
    node.backups = None;
    // Like Redis, load all data regardless of `maxmemory`. The configured limit and eviction policy
    // apply from the next start on.
    node.eviction_policy = EvictionPolicy::NoEviction;
    node.max_memory_bytes = node.max_memory_bytes.max(memory::default_limit());
    config
}

/// Starts a node, imports `source`, and stops the node. Returns the import's report.
fn copy(source: &Path, config: ServerConfig, stop: &Stop) -> Result<String, String> {
    let password = config.password.clone().unwrap_or_default();
    let spool_dir = config.node.data_dir.clone();
    let (listening, address) = mpsc::channel();
    let (shut_down, shutdown) = oneshot::channel::<()>();
    let serve = move || {
        let served = quorate_env::real::run(async {
            let server = Server::start_async(&quorate::env::real::env(), config).await;
            let server = server.map_err(|error| error.to_string())?;
            drop(listening.send(server.addrs().to_vec()));
            match server.run(async { shutdown.await.unwrap_or_default() }).await {
                End::ShutDown => Ok(()),
                End::Stopped(why) => Err(why),
            }
        });
        served.map_err(|error| error.to_string())?
    };
    let node = std::thread::Builder::new().name("import-node".to_owned()).spawn(serve);
    let node = node.map_err(|error| format!("can't start a thread: {error}"))?;
    let imported = address.recv().map(|addrs| {
        let login = Some(Login { user: "default".to_owned(), password });
        let net = quorate::env::real::env().net;
        let options = Options {
            source: Place::Files(source.to_owned()),
            is_etcd: false,
            cluster: Endpoint { addr: String::new(), net, login, flags: "--" },
            addrs,
            checks: false,
            follows: false,
            cuts_over: false,
            scans: false,
            restarts: false,
            selection: Selection::new(Mapping::default(), Vec::new(), false),
            users: None,
            compared_max: u64::MAX,
            spool_dir,
            psync: String::new(),
        };
        quorate_import::run(options, &|| stop.is_asked() || node.is_finished())
    });
    drop(shut_down);
    // A failure of the node is also the cause of any failure of the import.
    node.join().map_err(|_| "the node has panicked")??;
    let report = imported.map_err(|error| error.to_string())?.map_err(|halt| halt.to_string())?;
    let mut text = Vec::new();
    report.show(false, &mut text).map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&text).into_owned();
    if report.has_problems() { Err(text) } else { Ok(text) }
}
