//! Locates or builds the programs that a benchmark run requires, before any server starts.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::case::Case;
use crate::fault::{BenchError, Context};
use crate::flags::Flags;
use crate::fleet::ServerKind;
use crate::jobs;

#[derive(Debug)]
pub(crate) struct Binaries {
    pub(crate) quorate: PathBuf,
    pub(crate) before: Option<PathBuf>,
    /// Whether `serve` supports `--read-mode`: older binaries have no leases to measure.
    pub(crate) read_mode: bool,
    /// Whether every Quorate cluster uses a cluster secret.
    pub(crate) secret: bool,
}

pub(crate) fn find(flags: &Flags, cases: &[Case]) -> Result<Binaries, BenchError> {
    let has_peers = flags.peers || flags.jobs;
    if flags.set || flags.get || flags.types || flags.tls || flags.memory || has_peers {
        present("redis-server", "redis-server")?;
        present("redis-benchmark", "redis-tools")?;
    }
    if has_peers {
        present("valkey-server", "valkey-server")?;
    }
    if flags.jobs {
        present("node", "nodejs")?;
        if !Path::new(jobs::FOLDER).join("node_modules").exists() {
            let install = format!("npm ci --ignore-scripts --prefix {}", jobs::FOLDER);
            return Err(BenchError::new(format!("BullMQ is needed: run {install}")));
        }
    }
    let needs_etcd = cases.iter().flat_map(|case| &case.contenders).any(|it| it.kind.is_etcd());
    if needs_etcd {
        present("etcd", "etcd-server")?;
    }
    let quorate = match &flags.quorate {
        Some(path) => std::fs::canonicalize(path).context(path.display())?,
        None => build()?,
    };
    let help = Command::new(&quorate).args(["serve", "--help"]).output();
    let help = help.context(format_args!("run {}", quorate.display()))?;
    let read_mode = String::from_utf8_lossy(&help.stdout).contains("--read-mode");
    let wanted =
        cases.iter().flat_map(|it| &it.contenders).any(|it| it.kind == ServerKind::Quorate3Lease);
    if wanted && !read_mode {
        eprintln!("{} has no --read-mode: no lease is measured", quorate.display());
    }
    let before =
        flags.before.as_ref().map(|path| std::fs::canonicalize(path).context(path.display()));
    Ok(Binaries { quorate, before: before.transpose()?, read_mode, secret: flags.secret })
}

/// Checks that `program` runs, and prints its version because the `PATH` decides which one is
/// measured.
pub(crate) fn present(program: &str, package: &str) -> Result<(), BenchError> {
    match Command::new(program).arg("--version").output() {
        Ok(said) => {
            let version = String::from_utf8_lossy(&said.stdout);
            eprintln!("{}", version.lines().next().unwrap_or(program));
            Ok(())
        }
        Err(error) => Err(BenchError::new(format!(
            "{program} is needed and does not start ({error}): install the package {package}"
        ))),
    }
}

/// Builds the binary unless it is up to date, so that no stale binary is measured.
fn build() -> Result<PathBuf, BenchError> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--profile", "dist", "--package", "quorate"]).current_dir(&root);
    let status = cargo.status().context("run cargo")?;
    if !status.success() {
        return Err(BenchError::new(
            "building quorate failed; --quorate PATH takes a finished binary",
        ));
    }
    let path = root.join("target/dist/quorate");
    std::fs::canonicalize(&path).context(path.display())
}
