//! Derives the log ranges and gaps of an archive from its file names. An archive can contain
//! millions of files, so listings are paginated and start at the required log index.

use std::io;

use quorate_api::backup::archive::{ArchiveExtent, EntryRange, Gap, RecoveryPoint};

use super::name;
use crate::{Destination, File, Name, all_backups_among};

/// The page sizes of a listing. The first page is one S3 request. Later pages grow, because each
/// page of a directory requires reading the whole directory.
const PAGE_MIN: usize = 1000;
const PAGE_MAX: usize = 64_000;
/// If the archive ends before the expected entry, the search for its end starts at earlier and
/// earlier indexes. The distance grows by this factor with each attempt.
const BACK_TIMES: u64 = 256;

/// Lists the files whose last entry is after `index`, including unverified files. The files are
/// ordered by their last entries, and the iterator ends at the first error.
pub(super) fn files_after<'a>(
    destination: &'a dyn Destination,
    cluster: &str,
    index: u64,
) -> impl Iterator<Item = io::Result<File>> + use<'a> {
    let (prefix, mut after) = (name::prefix_of(cluster), Some(name::after(cluster, index)));
    let mut count = PAGE_MIN;
    let pages = std::iter::from_fn(move || {
        let page = destination.list_after(&prefix, &after.take()?, count);
        count = PAGE_MAX.min(4 * count);
        // A short page is not the end, because files may have been removed during the listing.
        after = page.as_ref().ok().and_then(|page| Some(page.last()?.name.clone()));
        Some(page)
    });
    pages.flat_map(|page| match page {
        Ok(files) => Vec::from_iter(files.into_iter().map(Ok)),
        Err(error) => vec![Err(error)],
    })
}

/// The verified files of `cluster` that have an entry after `index`, in the order of their last
/// entries. They may overlap.
pub fn runs_after<'a>(
    destination: &'a dyn Destination,
    cluster: &str,
    index: u64,
) -> impl Iterator<Item = io::Result<(EntryRange, File)>> + use<'a> {
    let named = |file: File| Some((name::parse(&file.name)?, file));
    files_after(destination, cluster, index).filter_map(move |file| file.map(named).transpose())
}

/// Returns the scheduled and manual backups of `cluster`, in log order.
pub(super) fn backups_of(
    destination: &dyn Destination,
    cluster: &str,
) -> io::Result<Vec<(Name, File)>> {
    let mut backups = all_backups_among(&destination.list(&Name::prefix_of(cluster))?);
    backups.sort_by_key(|(name, _)| name.index);
    Ok(backups)
}

/// A contiguous range of entries that archive files cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CoveredRange {
    /// The index just before the range's first entry.
    pub(super) after: u64,
    pub(super) end: RecoveryPoint,
}

/// Adds the entries of one file, `run`, to the contiguous ranges in `chains`, and merges the ranges
/// that the file connects. `run` must not end before any of the ranges.
pub(super) fn extend(chains: &mut Vec<CoveredRange>, run: &EntryRange) {
    let mut after = run.first - 1;
    while let Some(joined) = chains.pop_if(|last| last.end.index >= after) {
        after = after.min(joined.after);
    }
    chains.push(CoveredRange { after, end: run.end });
}

/// Returns the contiguous ranges that the files with an entry after `index` cover, oldest first.
pub(super) fn chains_after(
    destination: &dyn Destination,
    cluster: &str,
    index: u64,
) -> io::Result<Vec<CoveredRange>> {
    let mut chains = Vec::new();
    for found in runs_after(destination, cluster, index) {
        extend(&mut chains, &found?.0);
    }
    Ok(chains)
}

/// Returns the end of the archive, and its last gap if that gap is after the entry `since`.
pub(super) fn reach(
    destination: &dyn Destination,
    cluster: &str,
    since: u64,
) -> io::Result<ArchiveExtent> {
    if runs_after(destination, cluster, 0).next().transpose()?.is_none() {
        return Ok(ArchiveExtent::default());
    }
    let mut back = 1;
    let chains = loop {
        let chains = chains_after(destination, cluster, since.saturating_sub(back))?;
        if !chains.is_empty() || back >= since {
            break chains;
        }
        back = back.saturating_mul(BACK_TIMES);
    };
    let Some((last, earlier)) = chains.split_last() else { return Ok(ArchiveExtent::default()) };
    let missing = match earlier.last().map_or(since, |before| before.end.index) {
        0 => Gap { first: 0, last: last.after },
        before if before < last.after => Gap { first: before + 1, last: last.after },
        _ => Gap::default(),
    };
    Ok(ArchiveExtent { end: last.end, missing })
}

/// A sequence of archive files whose replay leads from one state to a later state.
pub(super) struct ReplayPath {
    pub(super) files: Vec<(EntryRange, File)>,
    /// The last entry that the files reach.
    pub(super) end: RecoveryPoint,
    /// If the files end at a gap, the first entry after the gap.
    pub(super) resumes_at: Option<u64>,
}

/// Collects consecutive files after `from`, until `is_enough` returns true or no file continues.
pub(super) fn way_from(
    destination: &dyn Destination,
    cluster: &str,
    from: RecoveryPoint,
    is_enough: impl Fn(&ReplayPath) -> bool,
) -> io::Result<ReplayPath> {
    let mut way = ReplayPath { files: Vec::new(), end: from, resumes_at: None };
    let mut runs = runs_after(destination, cluster, from.index);
    while !is_enough(&way)
        && let Some((run, file)) = runs.next().transpose()?
    {
        if run.first - 1 > way.end.index {
            // A later file may still begin early enough.
            way.resumes_at = Some(way.resumes_at.map_or(run.first, |first| first.min(run.first)));
        } else if run.end.index > way.end.index {
            (way.end, way.resumes_at) = (run.end, None);
            way.files.push((run, file));
        }
    }
    Ok(way)
}
