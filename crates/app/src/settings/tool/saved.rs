//! Reads the saved connection, and decides which of its settings a command uses.
//!
//! Invariant: a command that is directed at any address outside the saved list uses none of the
//! saved settings, so that a mistyped `--addr` cannot reveal the password.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_client::progress::say;
use quorate_client::{encoding, shown};

use super::url;
use crate::failure::Failure;
use crate::flags::{HEALTH, connection};
use crate::settings::layers::{Layer, Layers, Source};
use crate::settings::{self, file};

/// Names another file for the saved connection, or disables the saved connection with `off`.
pub(crate) const VARIABLE: &str = "QUORATE_CONNECTION";
/// The saved settings. Overriding one setting of a group discards the whole group.
pub(crate) const GROUPS: [&[&str]; 6] = [
    &["addr"],
    &["user", "password-file"],
    &["tls"],
    &["tls-ca"],
    &["tls-name"],
    &["tls-cert", "tls-key"],
];
/// The last word of each command that destroys nothing. All other commands print the cluster's
/// addresses when those come from the saved connection.
const HARMLESS: [&str; 16] = [
    "get", "keys", "watch", "lock", "locks", "leases", "status", "doctor", "slowlog", "clients",
    "export", "list", "show", "plan", "create", "log",
];
const WRITABLE_BY_OTHERS: u32 = 0o022;

/// The cluster that a command without an address refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DefaultCluster {
    SavedConnection,
    /// The command has a node's configuration file, and that node listens on the default address.
    LocalNode,
}

/// Returns the path of the file, or `None` if the file is disabled or there is no home directory.
pub(crate) fn location() -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).filter(|it| !it.is_empty());
    if let Some(file) = variable(VARIABLE) {
        return (file != "off").then(|| PathBuf::from(file));
    }
    let configured = variable("XDG_CONFIG_HOME").map(PathBuf::from).filter(|it| it.is_absolute());
    let dir =
        configured.or_else(|| variable("HOME").map(|it| PathBuf::from(it).join(".config")))?;
    Some(dir.join("quorate/connection.toml"))
}

/// Reads the saved settings, which include at least one valid address.
///
/// # Errors
/// The file is unreadable or invalid, or another user can modify the file.
pub(crate) fn read(path: &Path) -> Result<Layers, Failure> {
    parse(path).map_err(|why| {
        Failure::usage(format!(
            "can't use the saved connection in {}: {why}. Replace the file with `quorate \
             connection save`, or ignore the file with {VARIABLE}=off",
            path.display()
        ))
    })
}

fn parse(path: &Path) -> Result<Layers, Failure> {
    let unreadable = |error: std::io::Error| Failure::other(error.to_string());
    let metadata = fs::metadata(path).map_err(unreadable)?;
    let is_owner_trusted = [0, rustix::process::geteuid().as_raw()].contains(&metadata.uid());
    if !is_owner_trusted || metadata.mode() & WRITABLE_BY_OTHERS != 0 {
        return Err(Failure::other("another user can modify the file and redirect your password"));
    }
    let bytes = fs::read(path).map_err(unreadable)?;
    let text = encoding::text(&bytes).map_err(Failure::other)?;
    let layer = file::layer(&[&connection::SAVE], "the file", text)?;
    let saved = url::expand(Layers::new(&connection::SAVE, vec![layer]))?;
    if settings::addrs(&saved, "addr")?.is_empty() {
        return Err(Failure::other("the file has no addr"));
    }
    Ok(saved)
}

/// Adds the applicable saved settings below `given`, which must not contain the defaults yet.
///
/// # Errors
/// The command needs the saved address, but the file is unusable.
pub(super) fn apply(given: &mut Layers, fallback: DefaultCluster) -> Result<(), Failure> {
    let table = given.table;
    let has_addr = given.get("addr").is_some();
    // A health probe and a node's file without `listen` both refer to the local node.
    let is_local =
        !has_addr && (table.name == HEALTH.name || fallback == DefaultCluster::LocalNode);
    // `backup list` and `backup log` connect only to ask for the location.
    let is_offline = table.flag("place").is_some() && given.get("place").is_some();
    if is_offline {
        return Ok(());
    }
    if table.flag("addr").is_none() || table.name == connection::SAVE.name || is_local {
        return Ok(());
    }
    let Some(path) = location().filter(|path| path.exists()) else {
        // After a typing error in the variable, the default address could be the wrong cluster.
        let is_named = std::env::var_os(VARIABLE).is_some_and(|it| !it.is_empty() && it != "off");
        if is_named && !has_addr {
            return Err(Failure::usage(format!(
                "the file in {VARIABLE} does not exist: correct the variable, or create the file \
                 with `quorate connection save`"
            )));
        }
        return Ok(());
    };
    let saved = match read(&path) {
        Err(failure) if has_addr => {
            say(&format!("warning: {failure}"));
            return Ok(());
        }
        saved => saved?,
    };
    let addrs = settings::addrs(&saved, "addr")?;
    if settings::addrs(given, "addr")?.iter().any(|addr| !addrs.contains(addr)) {
        return Ok(());
    }
    let mut layer = Layer::new(Source::File(path.display().to_string()));
    let is_free = |group: &&[&str]| group.iter().all(|name| given.get(name).is_none());
    for &name in GROUPS.into_iter().filter(is_free).flatten() {
        if let Some(value) = saved.get(name) {
            layer.put(name, value.text);
        }
    }
    given.push(layer);
    if !has_addr && !HARMLESS.contains(&table.name.rsplit(' ').next().unwrap_or_default()) {
        say(&format!("Cluster: {} (saved connection)", shown::plain(addrs.join(",").as_bytes())));
    }
    Ok(())
}
