//! Restores keys from a backup into a cluster that is serving clients (`docs/design/backups.md`).
//!
//! The input consists of one RDB file per Raft group. Each key is restored atomically, so there is
//! no progress to save: after an interruption, the same command starts from the beginning.

mod restoring;

use std::io::{BufRead as _, BufReader, Read};

use quorate_client::halt::{Outcome, StepError};
use quorate_client::progress::{Progress, Unit};
use quorate_client::redis::connection::Endpoint;
use quorate_rdb::{KeyMeta, ValuePiece};
use serde_json::Value;

use self::restoring::RestoreSink;
use crate::clock::ClusterClock;
use crate::compare::KeyComparer;
use crate::mapping::KeyFilter;
use crate::sink::{self, NextPieceFn, Sink};
use crate::survey::ProblemList;
use crate::target::TargetClient;

/// What a restore does with each key of the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreMode {
    /// Compare the key with the cluster's key.
    Check,
    /// Write the key unless the cluster has a key of that name.
    Missing,
    /// Write the key, replacing any existing key.
    Merge,
}

/// The counts of what a restore did with the backup's keys.
#[derive(Debug, Default)]
pub struct RestoreCounts {
    /// The keys that were selected.
    pub keys: u64,
    /// The number of function libraries in the backup. Libraries are never copied.
    pub libraries: u64,
    /// For each outcome: the number of keys, and for some outcomes the names of the first keys.
    outcomes: Vec<(&'static str, ProblemList)>,
}

impl RestoreCounts {
    /// Returns the count of each outcome by name, for the report.
    pub fn facts(self, as_json: bool) -> Vec<(&'static str, Value)> {
        let mut facts = Vec::new();
        for (name, keys) in self.outcomes {
            let list = match name {
                "missing" => Some("first_missing"),
                "different" => Some("first_different"),
                "left_alone" => Some("first_left_alone"),
                _ => None,
            };
            if list.is_some() && !as_json {
                facts.push((name, format!("{}{}", keys.count, keys.lines()).into()));
            } else {
                facts.push((name, keys.count.into()));
                facts.extend(list.map(|list| (list, keys.listed.into())));
            }
        }
        facts
    }
}

fn unlisted(count: u64) -> ProblemList {
    ProblemList { count, listed: Vec::new() }
}

/// A connection to the cluster into which keys are restored.
pub struct RestoreClient(TargetClient);

impl std::fmt::Debug for RestoreClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RestoreClient")
    }
}

impl RestoreClient {
    /// Connects to the cluster. Call this first, so that a large backup is not read in vain.
    ///
    /// # Errors
    /// No node answers, or the cluster can't take the import now.
    pub fn open(way_in: &Endpoint, addrs: &[String], mode: RestoreMode) -> Outcome<Self> {
        let mut target = TargetClient::open(way_in, addrs)?;
        if mode != RestoreMode::Check {
            target.find_routes()?;
            restoring::earlier_run(&mut target)?;
            restoring::check_rights(&mut target)?;
        }
        Ok(Self(target))
    }

    /// Compares or writes the keys of `selection` in `input`, which has one RDB file or several.
    ///
    /// # Errors
    /// Some keys were not processed. The message explains how to continue.
    pub fn take(
        self,
        input: &mut dyn Read,
        selection: &KeyFilter,
        mode: RestoreMode,
    ) -> Outcome<RestoreCounts> {
        let Self(mut target) = self;
        let mut give = |clock: ClusterClock, sink: &mut dyn Sink| {
            let (tally, progress) = (RestoreCounts::default(), Progress::new());
            let mut living = UnexpiredSink { sink, clock, tally, expired: 0, progress };
            let mut input = BufReader::new(&mut *input);
            while !input.fill_buf().map_err(|it| StepError::Failed(it.to_string()))?.is_empty() {
                sink::snapshot(&mut input, [0, 0], selection, &mut living)?;
            }
            Ok::<_, StepError>((living.tally, living.expired))
        };
        if mode == RestoreMode::Check {
            let clock = ClusterClock::of(&mut target)?;
            let mut comparison = KeyComparer::new(target, selection, u64::MAX);
            comparison.missing = Some(ProblemList::default());
            let (tally, expired) = give(clock, &mut comparison)?;
            comparison.flush()?;
            let (missing, different) =
                (comparison.missing.unwrap_or_default(), comparison.differences);
            let equal = unlisted(tally.keys - expired - missing.count - different.count);
            let outcomes = vec![
                ("missing", missing),
                ("different", different),
                ("equal", equal),
                ("expired", unlisted(expired)),
            ];
            return Ok(RestoreCounts { outcomes, ..tally });
        }
        let mut restoring = RestoreSink::begin(target, mode)?;
        let given = give(restoring.clock, &mut restoring)
            .and_then(|given| restoring.finish().map(|()| given));
        let (tally, expired) = given.map_err(|halt| restoring.give_up(&halt))?;
        let mut outcomes = vec![("restored", unlisted(restoring.restored))];
        outcomes.extend((mode == RestoreMode::Missing).then_some(("left_alone", restoring.left)));
        outcomes.push(("expired", unlisted(expired + restoring.expired)));
        Ok(RestoreCounts { outcomes, ..tally })
    }
}

/// Passes only unexpired keys and hash fields to `sink`. An expired key must not replace, and
/// thereby delete, a key that was written after the backup.
struct UnexpiredSink<'a> {
    sink: &'a mut dyn Sink,
    clock: ClusterClock,
    tally: RestoreCounts,
    expired: u64,
    progress: Progress,
}

impl Sink for UnexpiredSink<'_> {
    fn key(&mut self, key: &KeyMeta, pieces: NextPieceFn<'_>) -> Outcome<()> {
        self.tally.keys += 1;
        self.progress.show("done", Unit::Keys, self.tally.keys, None);
        let now_ms = self.clock.now_ms();
        let lives = |deadline_ms: Option<u64>| deadline_ms.is_none_or(|ms| ms > now_ms);
        let mut next = || loop {
            match pieces()? {
                Some(ValuePiece::Hash(mut fields)) => {
                    fields.retain(|field| lives(field.deadline_ms));
                    if !fields.is_empty() {
                        return Ok(Some(ValuePiece::Hash(fields)));
                    }
                }
                other => return Outcome::Ok(other),
            }
        };
        let mut first = if lives(key.deadline_ms) { next()? } else { None };
        if first.is_none() {
            self.expired += 1;
            return Ok(());
        }
        self.sink.key(key, &mut || first.take().map_or_else(&mut next, |piece| Ok(Some(piece))))
    }

    fn library(&mut self, _: Vec<u8>) -> Outcome<()> {
        self.tally.libraries += 1;
        Ok(())
    }
}
