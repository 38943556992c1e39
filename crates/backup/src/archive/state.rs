//! Builds the state at a target: the last backup before it, and the entries after that.
//!
//! Only the end of a file has a digest. It covers every change before it, so the state is handed
//! out at the target, and the replay goes on to the end of that file.

use std::io;
use std::path::Path;

use quorate_api::backup::archive::Point;
use quorate_offline::archive::planted::{self, Planted};
use quorate_offline::archive::{LogEntry, Replay, logged};
use quorate_offline::backup::Header;
use quorate_offline::recover::{Step, Tell};

use super::listing::{Way, backups_of, way_from};
use super::reading::{load, point_of_backup, replay_file};
use super::spans::{end_of, named_point};
use super::{ArchiveError, exact_time, spans};
use crate::{Destination, File, Name};

/// The state that is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// That before the entry with this index.
    Before(u64),
    /// That after the last entry whose timestamp is not later than these Unix milliseconds.
    Until(u64),
    /// The latest one in the place.
    End,
}

impl Target {
    /// True if the state at `point` has something that it must not have.
    fn is_before(self, point: Point) -> bool {
        match self {
            Self::Before(index) => index <= point.index,
            Self::Until(at_ms) => at_ms < point.at_ms,
            Self::End => false,
        }
    }

    /// True if no entry after `point` can belong to it.
    fn is_reached_at(self, point: Point) -> bool {
        self.is_before(Point { index: point.index.saturating_add(1), ..point })
    }
}

/// A state that was built, and whose digest is the cluster's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Built {
    /// Its cluster, its last entry and that one's time.
    pub header: Header,
    /// Its digest.
    pub digest: u64,
    /// The name of the backup that it was built from.
    pub backup: String,
    /// How many entries were applied to that.
    pub entries: u64,
    /// The latest state of its cluster in the place.
    pub end: Point,
}

/// Builds the state of `cluster` at `target`, and shows it to `take`, once. What `take` makes of it
/// counts only if this function succeeds. The state is in memory, or in the empty directory
/// `engine_dir`.
///
/// # Errors
/// [`ArchiveError`]. It never ends early.
pub fn state_at(
    destination: &dyn Destination,
    (cluster, target): (&str, Target),
    engine_dir: Option<&Path>,
    take: &mut dyn FnMut(&Replay) -> io::Result<()>,
    tell: Tell<'_>,
) -> Result<Built, ArchiveError> {
    let backups = backups_of(destination, cluster)?;
    let search = Search { destination, cluster, backups: &backups, target };
    let (backup, from, way) = search.way()?;
    let end = backups.last().map_or(Ok(from), |(newest, _)| end_of(destination, newest))?;
    let mut loaded = |bytes| tell(Step::Load { bytes, of: backup.bytes });
    let mut replay = load(destination, backup, engine_dir, &mut loaded)?;
    let mut taken = None;
    let mut look = |replay: &Replay, next: Option<&LogEntry>| {
        let header = replay.header();
        tell(Step::Replay { entries: header.index.0 - from.index, of: way.end.index - from.index });
        let is_there = next.map_or(header.index.0 == way.end.index, |entry| {
            let at_ms = logged::timestamp_ms(entry).unwrap_or(header.timestamp_ms);
            target.is_before(Point { index: entry.index.0, at_ms })
        });
        if is_there && taken.is_none() {
            taken = Some((header, replay.keyspace().digest()));
            take(replay)
                .map_err(|it| ArchiveError::Failed(format!("can't store the state: {it}")))?;
        }
        Ok(())
    };
    look(&replay, None)?;
    for file in &way.files {
        replay_file(destination, file, &mut replay, &mut look)?;
    }
    let (header, digest) = taken.expect("the end of the way is the last state that is taken");
    let (backup, entries) = (backup.name.clone(), header.index.0 - from.index);
    Ok(Built { header, digest, backup, entries, end })
}

/// Finds the files for a target by their names, before anything long is read.
struct Search<'a> {
    destination: &'a dyn Destination,
    cluster: &'a str,
    backups: &'a [(Name, File)],
    target: Target,
}

impl<'a> Search<'a> {
    /// The last backup before the target, and its state.
    fn backup(&self) -> Result<Option<(&'a File, Point)>, ArchiveError> {
        for backup in self.backups.iter().rev() {
            if !self.target.is_before(named_point(&backup.0)) {
                // Only the header has the exact time.
                let point = point_of_backup(self.destination, backup)?;
                if !self.target.is_before(point) {
                    return Ok(Some((&backup.1, point)));
                }
            }
        }
        Ok(None)
    }

    fn way(&self) -> Result<(&'a File, Point, Way), ArchiveError> {
        let Self { destination, cluster, target, .. } = *self;
        let Some((backup, from)) = self.backup()? else {
            return Err(
                self.unreachable(&format!("{destination} has no backup that is early enough"))
            );
        };
        let way = way_from(destination, cluster, from, |way| target.is_reached_at(way.end))?;
        let is_whole = match target {
            Target::Before(_) => target.is_reached_at(way.end),
            Target::Until(at_ms) => way.end.at_ms >= at_ms,
            Target::End => way.resumes_at.is_none(),
        };
        if is_whole || (way.resumes_at.is_some() && planted::is(Planted::MissingFileIgnored)) {
            return Ok((backup, from, way));
        }
        let last = &way.files.last().map_or(backup, |(_, file)| file).name;
        Err(self.unreachable(&match way.resumes_at {
            Some(next) => format!(
                "{destination} lacks the file after {last}, with the entries {} to {}",
                way.end.index + 1,
                next - 1
            ),
            None => format!(
                "the archive in {destination} ends with {last}, before the target. Newer writes \
                 arrive within archive-every while the cluster runs, so wait, or start it again"
            ),
        }))
    }

    /// The error with this `cause`, which names the possible targets around the wanted one.
    fn unreachable(&self, cause: &str) -> ArchiveError {
        let spans = match spans(self.destination, self.cluster) {
            Ok(spans) => spans,
            Err(error) => return ArchiveError::Unreachable(format!("{cause}. Besides, {error}")),
        };
        let is_alone = |it: &Point| {
            !spans.iter().any(|span| (span.from.index..=span.to.index).contains(&it.index))
        };
        let alone = self.backups.iter().map(|(name, _)| named_point(name)).filter(is_alone);
        let all = spans.iter().flat_map(|span| [span.from, span.to]).chain(alone);
        let (later, earlier): (Vec<_>, Vec<_>) = all.partition(|it| self.target.is_before(*it));
        let nearest = earlier.into_iter().max().into_iter().chain(later.into_iter().min());
        let shown = |it: Point| {
            format!("before entry {} ({})", it.index.saturating_add(1), exact_time(it.at_ms))
        };
        let nearest = Vec::from_iter(nearest.map(shown));
        ArchiveError::Unreachable(match nearest.as_slice() {
            [] => cause.to_owned(),
            [only] => format!("{cause}. The nearest possible target is {only}"),
            both => format!("{cause}. The nearest possible targets are {}", both.join(" and ")),
        })
    }
}
