//! Maintains the archive after a scheduled backup: removes the archive files that no backup needs,
//! and determines the earliest point that the remaining files can restore.

use std::io;
use std::iter::repeat;

use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::backup::{RecoveryStart, ShardHistory};
use quorate_api::shards::ShardId;

use super::forks::forks_after;
use super::group::{cluster_of, if_intact, if_readable};
use super::listing::{CoveredRange, extend, files_after};
use super::spans::named_point;
use super::{ends, name, watermark};
use crate::{Destination, File, Name, backups_among};

/// Returns the scheduled backups in log order. Manual backups do not retain archive files, because
/// the archive would otherwise grow without limit.
fn scheduled(destination: &dyn Destination, cluster: &str) -> io::Result<Vec<(Name, File)>> {
    let mut backups = backups_among(&destination.list(&Name::prefix_of(cluster))?);
    backups.sort_by_key(|(name, _)| named_point(name));
    Ok(backups)
}

/// Removes each group's files that end at or before the oldest scheduled backup, oldest first,
/// while `goes_on` returns true. The newest file is kept, because it marks the end of the archive.
///
/// If that backup is unreadable, for example with the current keys, the positions of its shards are
/// unknown, and the shards keep all their files.
///
/// # Errors
/// The destination failed. Nothing later was removed, so there is no gap.
pub fn prune(
    destination: &dyn Destination,
    cluster: &str,
    goes_on: &dyn Fn() -> bool,
) -> io::Result<()> {
    let backups = scheduled(destination, cluster)?;
    let Some(oldest @ (name, _)) = backups.first() else { return Ok(()) };
    prune_until(destination, cluster, named_point(name), goes_on)?;
    if name.shards > 0
        && let Some(contents) = if_intact(destination, oldest)?
    {
        for (id, state) in contents.groups().skip(1).take_while(|_| goes_on()) {
            prune_until(destination, &id.to_string(), state, goes_on)?;
        }
    }
    if let Some((newest, _)) = backups.last()
        && newest.shards == 0
    {
        ends::remove_if_covered(destination, cluster, newest.index)?;
    }
    Ok(())
}

fn prune_until(
    destination: &dyn Destination,
    cluster: &str,
    oldest: RecoveryPoint,
    goes_on: &dyn Fn() -> bool,
) -> io::Result<()> {
    let mut surplus: Option<String> = None;
    for file in files_after(destination, cluster, 0) {
        let file = file?;
        let Some(run) = name::parse(&file.name) else {
            if name::parse_partial(&file.name).is_some_and(|run| run.end.index <= oldest.index) {
                destination.remove(&file.name)?;
            }
            continue;
        };
        surplus.replace(file.name).map_or(Ok(()), |name| destination.remove(&name))?;
        if run.end.index > oldest.index || !goes_on() {
            break;
        }
    }
    watermark::prune(destination, cluster, oldest.index)
}

/// Returns the oldest backup from which the archive is contiguous up to its end, or `None` if there
/// is none. `known` is the previous result, from which the listing resumes. Also removes the
/// leftovers of failed uploads.
///
/// # Errors
/// The destination failed.
pub fn restorable(
    destination: &dyn Destination,
    cluster: &str,
    known: Option<RecoveryStart>,
    step: &dyn Fn(),
) -> io::Result<Option<RecoveryStart>> {
    let known = known.unwrap_or_default();
    let chain = last_chain(destination, cluster, (known.from.index, known.checked), step)?;
    let mut backups = scheduled(destination, cluster)?.into_iter().map(|it| named_point(&it.0));
    let Some(chain) = chain else {
        return Ok(backups.next_back().map(|from| RecoveryStart { from, checked: 0 }));
    };
    let from = backups.find(|backup| backup.index >= chain.after);
    Ok(from.map(|from| RecoveryStart { from, checked: chain.end.index }))
}

/// Returns the oldest backup of `cluster`, at or after the root group's entry `index`, after which
/// no shard's archive has a gap. A shard that is not in the backup must be archived from its fork
/// on. Updates the previous results in `shards`.
pub(crate) fn restorable_with_shards(
    destination: &dyn Destination,
    (cluster, index): (&str, u64),
    shards: &mut [ShardHistory],
    step: &dyn Fn(),
) -> io::Result<Option<RecoveryPoint>> {
    let mut least = Vec::new();
    for (known, shard) in shards.iter_mut().zip((1..).map(ShardId)) {
        let own = cluster_of(cluster, shard);
        let chain = last_chain(destination, &own, (known.from, known.checked), step)?;
        let is_from_fork = match chain {
            Some(CoveredRange { after, .. }) if after > 0 && known.from == 0 => {
                forks_after(destination, &own, after)?
            }
            chain => chain.is_none_or(|chain| chain.after == 0),
        };
        least.push((chain.map_or(known.last, |chain| chain.after), is_from_fork));
        known.checked = chain.map_or(0, |chain| chain.end.index);
    }
    for backup in scheduled(destination, cluster)?.iter().filter(|(name, _)| name.index >= index) {
        step();
        let Some(contents) = if_readable(destination, backup)? else { continue };
        let parts = || contents.shards.iter().map(|it| Some(it.state.index)).chain(repeat(None));
        let mut all = parts().zip(&least);
        if all.all(|(part, (least, is_from_fork))| part.map_or(*is_from_fork, |it| it >= *least)) {
            shards.iter_mut().zip(parts()).for_each(|(known, part)| known.from = part.unwrap_or(0));
            return Ok(Some(named_point(&backup.0)));
        }
    }
    Ok(None)
}

/// Returns the contiguous range at the end of an archive. The archive is already known to have no
/// gap from the entry `from` to the entry `checked`. Removes later leftovers of failed uploads.
fn last_chain(
    destination: &dyn Destination,
    cluster: &str,
    (from, checked): (u64, u64),
    step: &dyn Fn(),
) -> io::Result<Option<CoveredRange>> {
    let (mut chains, mut partial) = (Vec::new(), Vec::new());
    for file in files_after(destination, cluster, checked.saturating_sub(1)) {
        let file = file?;
        step();
        if let Some(run) = name::parse(&file.name) {
            extend(&mut chains, &run);
            // A verified file has superseded these uploads, even if they are still in progress.
            partial.drain(..).try_for_each(|name: String| destination.remove(&name))?;
        } else if name::parse_partial(&file.name).is_some() {
            partial.push(file.name);
        }
    }
    let Some(chain) = chains.pop() else { return Ok(None) };
    let is_overtaken = |it: &str| name::parse_partial(it).is_some_and(|run| run.end < chain.end);
    destination.abort_uploads(&name::prefix_of(cluster), &is_overtaken)?;
    let is_unbroken = checked > 0 && chain.after <= checked;
    Ok(Some(CoveredRange { after: if is_unbroken { from } else { chain.after }, ..chain }))
}
