//! What the maker of a backup does for the archive: it removes the files that no backup needs, and
//! finds out how far back the others reach.

use std::io;

use quorate_api::backup::Restorable;
use quorate_api::backup::archive::Point;

use super::listing::{extend, files_after};
use super::name;
use crate::{Destination, Name, backups_among};

/// The scheduled backups, in the order of the log. An operator's backup keeps no entries, or the
/// archive would grow for ever.
fn scheduled(destination: &dyn Destination, cluster: &str) -> io::Result<Vec<Point>> {
    let backups = backups_among(&destination.list(&Name::prefix_of(cluster))?).into_iter();
    let mut points =
        Vec::from_iter(backups.map(|(it, _)| Point { index: it.index, at_ms: it.at_ms }));
    points.sort();
    Ok(points)
}

/// Removes the files that end at or before the oldest scheduled backup, the oldest first, while it
/// `goes_on`. The newest file stays, because it says where the archive ends.
///
/// # Errors
/// The destination failed. Nothing later was removed, so there is no gap.
pub fn prune(
    destination: &dyn Destination,
    cluster: &str,
    goes_on: &dyn Fn() -> bool,
) -> io::Result<()> {
    let Some(oldest) = scheduled(destination, cluster)?.first().copied() else { return Ok(()) };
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
    Ok(())
}

/// How far back the archive reaches from its end; `None` if no backup leads there. `known` is the
/// last result, after which the listing begins. Also removes what failed attempts have left there.
///
/// # Errors
/// The destination failed.
pub fn restorable(
    destination: &dyn Destination,
    cluster: &str,
    known: Option<Restorable>,
    step: &dyn Fn(),
) -> io::Result<Option<Restorable>> {
    let known = known.unwrap_or_default();
    let (mut chains, mut partial) = (Vec::new(), Vec::new());
    for file in files_after(destination, cluster, known.checked.saturating_sub(1)) {
        let file = file?;
        step();
        if let Some(run) = name::parse(&file.name) {
            extend(&mut chains, &run);
            // Whoever still writes one of these has been overtaken.
            partial.drain(..).try_for_each(|name: String| destination.remove(&name))?;
        } else if name::parse_partial(&file.name).is_some() {
            partial.push(file.name);
        }
    }
    let backups = scheduled(destination, cluster)?;
    let Some(chain) = chains.last() else {
        return Ok(backups.last().map(|from| Restorable { from: *from, checked: 0 }));
    };
    let is_overtaken = |it: &str| name::parse_partial(it).is_some_and(|run| run.end < chain.end);
    destination.abort_uploads(&name::prefix_of(cluster), &is_overtaken)?;
    let is_unbroken = known.checked > 0 && chain.after <= known.checked;
    let after = if is_unbroken { known.from.index } else { chain.after };
    let from = backups.into_iter().find(|backup| backup.index >= after);
    Ok(from.map(|from| Restorable { from, checked: chain.end.index }))
}
