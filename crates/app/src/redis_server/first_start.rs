//! Imports Redis' data files into a new data directory, and only ever reads those files.
//!
//! The import writes to a temporary node in a temporary directory, which clients and health checks
//! cannot reach. Renaming the directory publishes the complete data atomically. After a crash, the
//! next start deletes the temporary directory and begins again.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use quorate::ServerConfig;
use quorate_api::{EvictionPolicy, Status};
use quorate_env::real::memory;
use quorate_import::{KeyFilter, Options, Report, SourceLocation};

use super::data_files::{at, sync_dir};
use super::known_files::KnownFiles;
use super::memory_fit::{self, MemoryLimits};
use super::translation::RedisConfig;
use crate::commands::import::temporary_node::TemporaryNode;
use crate::failure::Failure;
use crate::stop::{self, ShutdownFlag};

/// How an import reports that it has reached the memory limit.
const OUT_OF_MEMORY: &str = "OOM command not allowed";

/// Imports `source` for the node that `config` describes, and then executes the binary again. The
/// new process finds the data directory, and inherits no threads, memory or locks from the import.
/// The caller must hold the lock of Redis' `dir`. `known` describes Redis' files before the import,
/// so the next start notices if Redis changes a file during the import.
///
/// # Errors
/// The data was not imported completely, so there is still no data directory.
pub(super) fn import(
    redis: &RedisConfig,
    source: &Path,
    known: &KnownFiles,
    config: ServerConfig,
) -> Result<(), Failure> {
    let stop = stop::on_signals(false, None)
        .map_err(|error| Failure::other(format!("can't install signal handlers: {error}")))?;
    create_data_dir(redis, source, known, config, &stop).map_err(|why| {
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
    rustix::process::umask(redis.files.umask);
    let mut args = std::env::args_os();
    let error = match std::env::current_exe() {
        Ok(binary) => Command::new(binary).arg0(args.next().unwrap_or_default()).args(args).exec(),
        Err(error) => error,
    };
    Err(Failure::other(format!("can't restart after the import: {error}; start the server again")))
}

fn create_data_dir(
    redis: &RedisConfig,
    source: &Path,
    known: &KnownFiles,
    mut config: ServerConfig,
    stop: &ShutdownFlag,
) -> Result<(), String> {
    let files = &redis.files;
    let (temporary, data_dir) = (files.dir.join("quorate.importing"), files.data_dir());
    tracing::info!("importing {}; clients can connect afterwards", source.display());
    // Without `maxmemory`, Redis never evicts, whatever its policy.
    let has_limit = redis.flags.get("max-memory").is_some();
    let redis_bytes = memory_fit::used_by_redis(files, source).filter(|_| has_limit);
    let fit = MemoryLimits::new(&config.node, memory::default_limit(), redis_bytes);
    // The configured limit and eviction policy apply from the next start on.
    config.node.eviction_policy = EvictionPolicy::NoEviction;
    config.node.max_memory_bytes = fit.import_limit();
    let job = ImportJob { source: &files.import_path(source), dir: &temporary, config, stop };
    let report = job.copy_within(fit).inspect_err(|_| {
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

/// The import of one source into the temporary directory.
struct ImportJob<'a> {
    source: &'a Path,
    dir: &'a Path,
    config: ServerConfig,
    stop: &'a ShutdownFlag,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ImportPass {
    /// Only reads the source, to estimate its size.
    Check,
    /// Copies this percentage of the keys.
    Copy(u64),
}

impl ImportJob<'_> {
    /// Imports the source as far as `fit` permits, and returns the import's report.
    fn copy_within(&self, fit: MemoryLimits) -> Result<String, String> {
        let mut percent = 100;
        if fit.is_full_cache {
            let (report, status) = self.run(ImportPass::Check)?;
            if is_in_memory(&status) {
                percent = fit.kept_percent(report.memory_bytes());
            }
        }
        let (report, status) = loop {
            match self.run(ImportPass::Copy(percent)) {
                Err(why) if !why.contains(OUT_OF_MEMORY) => return Err(why),
                Err(_) if fit.is_full_cache && percent > 1 => percent = percent * 3 / 4,
                Err(_) => return Err(fit.overflow(self.run(ImportPass::Check)?.0.memory_bytes())),
                Ok(done) => break done,
            }
        };
        let mut text = Vec::new();
        report.show(false, &mut text).map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&text).into_owned();
        if report.has_problems() {
            return Err(text);
        } else if is_in_memory(&status) {
            fit.check(status.engine_memory_bytes.saturating_sub(status.engine_waiting_bytes))?;
        }
        if percent < 100 {
            tracing::warn!(
                "the cache was full, and needs more memory in Quorate, so the import has evicted \
                 about {} % of its keys",
                100 - percent
            );
        }
        Ok(text)
    }

    /// Starts an empty node, runs one pass, and stops the node. Also returns its last status.
    fn run(&self, pass: ImportPass) -> Result<(Report, Status), String> {
        if fs::exists(self.dir).map_err(at(self.dir))? {
            fs::remove_dir_all(self.dir).map_err(at(self.dir))?;
        }
        let node = TemporaryNode::start(self.config.clone(), self.dir)?;
        let options = Options {
            source: SourceLocation::Files(self.source.to_owned()),
            is_etcd: false,
            cluster: node.cluster.clone(),
            addrs: node.addrs.clone(),
            checks: pass == ImportPass::Check,
            follows: false,
            cuts_over: false,
            scans: false,
            restarts: false,
            selection: match pass {
                ImportPass::Check => KeyFilter::default(),
                ImportPass::Copy(percent) => KeyFilter::sample(percent),
            },
            users: None,
            compared_max: u64::MAX,
            spool_dir: self.dir.to_owned(),
            psync: String::new(),
        };
        let report = quorate_import::run(options, &|| self.stop.is_asked() || node.has_ended());
        // A failure of the node is also the cause of any failure of the import.
        let status = node.stop()?;
        Ok((report.map_err(|halt| halt.to_string())?, status))
    }
}

fn is_in_memory(status: &Status) -> bool {
    status.engine != "disk"
}
