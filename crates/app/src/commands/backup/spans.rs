//! Lists the time ranges that a log archive can restore, and detects archived writes that are
//! newer than the backup being restored.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use quorate_backup::archive::{self, RecoveryPoint, RestorableSpan, exact_time};
use quorate_backup::{Destination, Directory, EncryptedDestination, File, all_backups_among};
use quorate_client::progress;
use quorate_client::shown::for_shell;
use serde_json::{Value, json};

use super::input::BackupInput;
use super::place::failed;
use crate::failure::Failure;
use crate::output::table;
use crate::settings::path;

/// The ids of clusters, and how many shards each has.
type ShardsByCluster = BTreeMap<String, u16>;

/// Treats a denied listing as empty, because an access policy that predates the archive may allow
/// only the names of backups.
fn unless_forbidden<T: Default>(listed: io::Result<T>) -> Result<T, Failure> {
    match listed {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            progress::say(&format!("can't check the backup location for a log archive: {error}"));
            Ok(T::default())
        }
        listed => listed.map_err(failed),
    }
}

fn of_all<'a>(
    destination: &dyn Destination,
    clusters: &'a ShardsByCluster,
) -> Result<Vec<(&'a str, RestorableSpan)>, Failure> {
    let mut all = Vec::new();
    for (cluster, shards) in clusters {
        let has_shards = *shards > 0 || archive::has_split(destination, cluster).unwrap_or(false);
        let spans = match has_shards {
            // `has_split` errors are ignored above, because this call reports an inaccessible
            // location.
            false => unless_forbidden(archive::spans(destination, cluster))?,
            // The time ranges of a sharded cluster require reading files. Only warn on failure,
            // because `backup list` must work without read permission.
            true => archive::spans_with_shards(destination, cluster).unwrap_or_else(|error| {
                progress::say(&format!(
                    "can't list the restorable time ranges of cluster {cluster}: {error}"
                ));
                Vec::new()
            }),
        };
        all.extend(spans.into_iter().map(|span| (cluster.as_str(), span)));
    }
    all.sort_by_key(|(_, span)| span.to.at_ms);
    Ok(all)
}

/// Returns the restorable time ranges of `clusters` as JSON.
pub(super) fn as_json(
    destination: &dyn Destination,
    clusters: &ShardsByCluster,
) -> Result<Value, Failure> {
    let index = |point: RecoveryPoint| Some(point.index).filter(|index| *index > 0);
    let object = |(cluster, RestorableSpan { from, to })| {
        json!({
            "cluster": cluster, "from_index": index(from), "from_ms": from.at_ms,
            "to_index": index(to), "to_ms": to.at_ms,
        })
    };
    Ok(of_all(destination, clusters)?.into_iter().map(object).collect())
}

/// Prints the restorable time ranges of `clusters` as a table, or nothing if there are none.
pub(super) fn show(
    destination: &dyn Destination,
    clusters: &ShardsByCluster,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let row = |(cluster, RestorableSpan { from, to }): (&str, RestorableSpan)| {
        let entries =
            if to.index == 0 { "-".to_owned() } else { format!("{} to {}", from.index, to.index) };
        vec![cluster.to_owned(), exact_time(from.at_ms), exact_time(to.at_ms), entries]
    };
    let rows = Vec::from_iter(of_all(destination, clusters)?.into_iter().map(row));
    if !rows.is_empty() {
        let lines = table::lines(&["CLUSTER", "RESTORABLE FROM", "TO", "ENTRIES"], &rows);
        writeln!(out, "\n{}", lines.join("\n"))?;
    }
    Ok(())
}

/// Returns true if `backup` was chosen as the newest of a location whose archive continues after
/// it. A backup that the user has named only causes a warning.
pub(crate) fn is_outdated(backup: &BackupInput) -> Result<bool, Failure> {
    let Some(((destination, file), name)) = backup.stored.as_ref().zip(backup.chosen.as_ref())
    else {
        // An explicitly named file must be restorable without access to the files next to it.
        if let Err(error) = warn_about_named(backup) {
            progress::say(&format!("can't check the backup location for a log archive: {error}"));
        }
        return Ok(false);
    };
    unless_forbidden(archive::goes_on_after(&**destination, &(name.clone(), file.clone())))
}

/// Returns the highest index and time that any cluster has stored in the location of `backup`, so
/// that the restored cluster reuses no revision. Returns zeros if the user has named the backup.
pub(super) fn end_beside(backup: &BackupInput) -> Result<RecoveryPoint, Failure> {
    match backup.stored.as_ref().filter(|_| backup.chosen.is_some()) {
        Some((destination, _)) => unless_forbidden(archive::end_of_all(&**destination)),
        None => Ok(RecoveryPoint::default()),
    }
}

/// Warns if the archive continues in the directory or prefix of a backup that was named.
fn warn_about_named(backup: &BackupInput) -> io::Result<()> {
    let path = path::in_full(Path::new(&backup.name));
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(()) };
    let Some(bytes) = backup.bytes() else { return Ok(()) };
    let file = File { name: name.to_string_lossy().into_owned(), bytes };
    let Some(named) = all_backups_among(&[file]).pop() else { return Ok(()) };
    let destination: &dyn Destination = match &backup.stored {
        Some((destination, _)) => &**destination,
        None => &EncryptedDestination::new(Box::new(Directory::new(parent)), backup.keys.clone()),
    };
    if archive::goes_on_after(destination, &named)? {
        let (location, cluster) = (for_shell(destination.to_string()), named.0.cluster);
        progress::say(&format!(
            "warning: the archive contains writes that were made after this backup. To restore \
             them too, replace the file argument with {location} --cluster {cluster}, and add \
             --until end, or --before with the index of the first log entry to exclude"
        ));
    }
    Ok(())
}
