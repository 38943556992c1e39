//! Recopies data that replaying the source's commands does not reproduce exactly. This happens at
//! the cut-over, while writes to the source are paused, and covers two cases:
//!
//! - Consumer groups. Redis and Valkey do not replicate every delivery and every consumer. Redis
//!   7.0 and 7.2 also do not replicate a group's `entries-read` counter, which determines its lag.
//! - Results of commands that depend on the server's hash table order, locale or rounding.
//!
//! The second case also covers streams that were trimmed with `~` and ACKED or DELREF, because the
//! source replicates such a trim as a command that removes different entries. A resumed import does
//! not remember which keys the second case affected earlier; the comparison reports them if they
//! differ.

use quorate_api::Args;
use quorate_client::halt::{Outcome, StepError, key_name};
use quorate_rdb::document::may_match_many;
use quorate_rdb::{CommandBuilder, KeyMeta, ValuePiece};

use super::blocks::BlockBuilder;
use super::commands::{self, is, number};
use super::dumps::DumpFetcher;
use super::events::{DbKeySet, KeyNames};
use super::rewrite;
use super::sink::{NextPieceFn, Sink};

/// The keys that hold a result that replay may not reproduce, or a value derived from one. If the
/// set overflows or the import resumes in another process, the comparison finds the untracked keys.
#[derive(Debug, Default)]
pub(crate) struct InexactKeys(KeyNames);

impl InexactKeys {
    /// Notes a command that was executed in `db`.
    pub(crate) fn note(&mut self, db: u64, args: Args<'_>) {
        let is_inexact = is_inexact(args);
        if !is_inexact && self.0.keys().is_empty() {
            return;
        }
        let others = || commands::other_databases(args);
        if is(args.at(0), "SWAPDB") {
            let moved = self.0.keys().iter().filter(|(db, _)| others().any(|it| it == *db));
            for key in Vec::from_iter(moved.map(|(_, key)| key.clone())) {
                others().for_each(|db| self.add(db, &key));
            }
        } else if is(args.at(0), "DEL") || is(args.at(0), "UNLINK") {
            args.iter_from(1).for_each(|key| self.0.remove((db, key)));
        } else if is_inexact || commands::keys(args).into_iter().any(|key| self.0.has((db, key))) {
            commands::written(db, args).into_iter().for_each(|(db, key)| self.add(db, key));
        }
    }

    fn add(&mut self, db: u64, key: &[u8]) {
        if !self.0.add((db, key)) {
            self.0.remove((db, key));
        }
    }

    /// After a comparison of all keys, stops tracking the keys that matched, and keeps only those
    /// in `unverified`.
    pub(crate) fn retain(&mut self, unverified: &DbKeySet) {
        for (db, key) in Vec::from_iter(self.0.keys().difference(unverified).cloned()) {
            self.0.remove((db, &key));
        }
    }

    /// Copies the tracked keys from the source again.
    pub(crate) fn copy_again(
        self,
        dumps: &mut DumpFetcher<'_>,
        blocks: &mut BlockBuilder,
    ) -> Outcome<()> {
        // Do not delete the cluster's copy of a key that has expired at the source, because the
        // paused source still counts the key.
        dumps.fetch_all(self.0.into_keys(), blocks, |_, _, _| Ok(()))
    }
}

/// Copies the consumer groups of the streams among `candidates`, or of all streams.
pub(crate) fn copy_groups(
    candidates: Option<DbKeySet>,
    dumps: &mut DumpFetcher<'_>,
    blocks: &mut BlockBuilder,
) -> Outcome<()> {
    let mut groups = ConsumerGroupSink(blocks);
    let mut copy = |dumps: &mut DumpFetcher<'_>, streams: DbKeySet| {
        dumps.fetch_all(streams, &mut groups, |_, _, _| Ok(()))
    };
    let Some(candidates) = candidates else { return dumps.streams_with_groups(copy) };
    let streams = dumps.with_groups(candidates)?;
    copy(dumps, streams)
}

fn is_inexact(args: Args<'_>) -> bool {
    match args.at(0).to_ascii_uppercase().as_slice() {
        b"SORT" | b"GEOSEARCHSTORE" | b"GEORADIUS" | b"GEORADIUSBYMEMBER" => true,
        // These writes can differ if a path has repeated or nested matches, or if a number is
        // rounded or overflows (`docs/design/documents.md`).
        b"JSON.NUMINCRBY" | b"JSON.NUMMULTBY" | b"JSON.NUMPOWBY" => true,
        b"JSON.MSET" => args.iter_from(2).step_by(3).any(may_match_many),
        name if name.starts_with(b"JSON.") => may_match_many(args.at(2)),
        // The floating-point sum of three or more scores depends on the order of addition.
        b"ZUNIONSTORE" | b"ZINTERSTORE" => number(args.at(2)) > Some(2),
        // The source replicates an approximate trim as an exact trim up to the start of the first
        // stream node. With ACKED or DELREF, the source has also removed entries within nodes.
        b"XADD" | b"XTRIM" => {
            let has = |word, nth| {
                rewrite::stream_options(args).any(|it| is(args.at(it.start + nth), word))
            };
            (has("ACKED", 0) || has("DELREF", 0)) && has("=", 1)
        }
        _ => false,
    }
}

/// A sink that overwrites the consumer groups of each stream, but not the stream's entries.
struct ConsumerGroupSink<'a>(&'a mut BlockBuilder);

impl Sink for ConsumerGroupSink<'_> {
    fn key(&mut self, key: &KeyMeta, pieces: NextPieceFn<'_>) -> Outcome<()> {
        let mut rebuild = CommandBuilder::onto(&key.name, key.deadline_ms);
        let unfit = |cause| StepError::Unfit(format!("{}: {cause}", key_name(key.db, &key.name)));
        while let Some(piece) = pieces()? {
            if matches!(piece, ValuePiece::Group(_))
                && let Some(command) = rebuild.command(&piece).map_err(unfit)?
            {
                self.0.command(key.db, command.as_args())?;
            }
        }
        Ok(())
    }

    fn library(&mut self, _: Vec<u8>) -> Outcome<()> {
        Ok(())
    }
}
