//! Follows a source server whose commands cannot be replayed. The replication stream is used only
//! to find the modified keys, which are then copied again with DUMP.
//!
//! Replaying requires suspending expiry, which would also keep the cluster's other keys alive. In a
//! sharded cluster, it also requires all keys of a command to be in one slot. Here expiry
//! continues: if a key expires in the cluster but the source extends its TTL, the key is copied
//! again.
//!
//! An import that began by replaying switches to this method at the first write that can't be
//! replayed. It never switches back, because a copy can include the effects of later commands.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

use quorate_client::halt::Outcome;

use super::blocks::BlockBuilder;
use super::board::{ImportState, SourceShard, locked};
use super::commands::{self, Command, CommandAction, SourceKind};
use super::dumps::DumpFetcher;
use super::events::KeyNames;
use super::mapping::KeyFilter;
use super::record::Position;
use super::sink::Sink as _;
use super::{scan, translation};

pub(crate) struct ChangedKeys<'a> {
    dumps: DumpFetcher<'a>,
    selection: &'a KeyFilter,
    keys: KeyNames,
    /// The stream offset at which the current round ends and the collected keys are copied.
    round_end: u64,
    /// The source position at the end of the last round of copying.
    position: Position,
}

impl<'a> ChangedKeys<'a> {
    pub(crate) fn new(
        dumps: DumpFetcher<'a>,
        selection: &'a KeyFilter,
        position: Position,
    ) -> Self {
        Self { dumps, selection, keys: KeyNames::default(), round_end: 0, position }
    }

    /// Notes the keys of `command`. `db` is the selected database.
    pub(crate) fn note(
        &mut self,
        command: &Command<'_>,
        (db, origin): (&mut u64, SourceKind),
        blocks: &mut BlockBuilder,
    ) -> Outcome<()> {
        let (args, selection) = (command.args, self.selection);
        let meaning = match commands::apart_from_keys(args, origin, selection)? {
            None => translation::of_databases(*db, args, selection)?,
            meaning => meaning,
        };
        match meaning {
            Some(CommandAction::Select(selected)) => *db = selected,
            // A flush may remove keys that were copied after it ran at the source. The commands
            // that wrote those keys follow in the stream, so the keys are copied again.
            Some(CommandAction::Flush(databases)) => commands::flush(&databases, blocks)?,
            Some(CommandAction::Same) if commands::is(args.at(0), "FLUSHALL") => {
                blocks.command(0, args)?;
            }
            // SWAPDB would move keys that were copied after it ran at the source, and no later
            // command would cause them to be copied again.
            Some(CommandAction::Same | CommandAction::Instead(_)) => {
                return Err(translation::unfollowable(
                    args,
                    "the import fetches changed keys with DUMP, because the cluster is sharded, \
                     contains other keys, or could not replay an earlier command",
                ));
            }
            Some(_) => {}
            None if command.hides_keys() && selection.mapping.database(*db).is_some() => {
                let why = "the command exceeds Quorate's size limit";
                return Err(translation::unfollowable(args, why));
            }
            None => {
                // Treating a non-key argument as a key would delete an unrelated key in a merge,
                // and cause MOVED in a Redis Cluster.
                let written = match origin == SourceKind::Whole && !selection.merges {
                    true => commands::possibly_written(*db, args),
                    false => commands::written(*db, args),
                };
                for key in written {
                    if !selection.leaves_out(key) && !self.keys.add(key) {
                        self.round_end = 0;
                    }
                }
            }
        }
        Ok(())
    }

    /// Copies the collected keys, if the stream has reached the end of the current round at
    /// `offset`.
    ///
    /// Invariant: the position moves only here, so the commands after it name all keys that the
    /// cluster may lack.
    pub(crate) fn copy(
        &mut self,
        (offset, db): (u64, u64),
        (import_state, shard): (&ImportState, &SourceShard),
        blocks: &mut BlockBuilder,
    ) -> Outcome<()> {
        if offset < self.round_end {
            return Ok(());
        }
        let (started, keys) = (Instant::now(), std::mem::take(&mut self.keys).into_keys());
        let has_keys = !keys.is_empty();
        self.dumps.fetch_all(keys, blocks, scan::delete)?;
        self.position = match self.position {
            Position::Changes { .. } => Position::Changes { offset, db },
            _ => Position::Commands { offset, db },
        };
        blocks.reach(self.position);
        blocks.flush()?;
        if has_keys {
            scan::rest(started, || {
                locked(&import_state.paused).as_ref().is_none_or(|it| !it.is_empty())
            });
        }
        self.round_end = shard.received.load(SeqCst);
        Ok(())
    }

    /// Copies the function libraries. No library is removed, because other applications may use it.
    /// Returns the position of the last round.
    pub(crate) fn finish(mut self, blocks: &mut BlockBuilder) -> Outcome<Position> {
        self.dumps.libraries(blocks).map(|_| self.position)
    }
}
