//! Batches the keys and commands of one source shard into blocks. A block is a transaction for the
//! destination cluster that also stores the import's position in the source.
//!
//! Keys are not sorted before they are sent. Sorting gains nothing within a block, and sorting
//! larger runs costs the importer as much as it saves the node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use quorate_api::limits::{COMMAND_BYTES_MAX, IMPORT_POSITION_BYTES_MAX, UNSTAGED_COMMANDS_MAX};
use quorate_api::{Args, OwnedArgs};
use quorate_client::halt::{Outcome, StepError, key_name};
use quorate_client::redis::connection::{put_command, put_header, put_word};
use quorate_rdb::{CommandBuilder, KeyMeta, ValuePiece};

use super::commands::{self, CommandReader};
use super::record::Position;
use super::routes::{OUTER_TAGS, Route, Routes};
use super::sink::{NextPieceFn, Sink};

/// A block is full at either limit. With more arguments, nodes would apply the block outside their
/// event loop.
pub(crate) const ARGS_TARGET: usize = 8000;
pub(crate) const BYTES_TARGET: usize = 1024 * 1024;
/// The hard size limit of a block, excluding its `IMPORT STEP` and SELECT commands. A node counts 8
/// bytes of overhead per argument.
pub(crate) const BYTES_MAX: usize = COMMAND_BYTES_MAX - 2 * IMPORT_POSITION_BYTES_MAX;
pub(crate) const BYTES_PER_ARG: usize = 8;
const COMMANDS_MAX: usize = UNSTAGED_COMMANDS_MAX - 6;
/// The longest string that is batched into an MSET. A longer string gets its own SET, which saves a
/// copy and lets an error name the key.
const GATHERED_BYTES_MAX: usize = 16 * 1024;

/// A batch of commands that the cluster applies atomically, together with the source position.
#[derive(Debug, Default)]
pub(crate) struct CommandBlock {
    /// The index of the source shard.
    pub(crate) shard: usize,
    /// The index of the block's route; see [`Route::at`].
    pub(crate) route: usize,
    /// The encoded commands, followed by EXEC.
    pub(crate) bytes: Vec<u8>,
    /// The number of commands, excluding EXEC.
    pub(crate) commands: usize,
    pub(crate) position: Position,
    /// For a shard's block: signals to the root group's block that this block has been applied.
    pub(crate) precedes: Option<SyncSender<()>>,
    /// For the root group's block: the signals of the shards' blocks that must be applied first.
    pub(crate) follows: Vec<Receiver<()>>,
}

impl CommandBlock {
    /// Describes the command at index `at` and its key, for a message.
    pub(crate) fn describe(&self, at: usize) -> String {
        self.inspect(at, commands::describe).unwrap_or_else(|| "a command".to_owned())
    }

    /// Returns true if the command at `at` writes keys that it names.
    pub(crate) fn writes_keys(&self, at: usize) -> bool {
        self.inspect(at, |db, args| !commands::written(db, args).is_empty()) == Some(true)
    }

    /// Calls `look` with the command at `at` and its database.
    fn inspect<T>(&self, at: usize, look: impl FnOnce(u64, Args<'_>) -> T) -> Option<T> {
        let (mut commands, mut db) = (CommandReader::new(self.bytes.as_slice(), 0), 0);
        for _ in 0..at {
            if let Ok(Some(command)) = commands.next() {
                db = commands::selected(command.args).unwrap_or(db);
            }
        }
        commands.next().ok().flatten().map(|command| look(db, command.args))
    }
}

/// The commands collected for one route's next block.
#[derive(Default)]
struct PendingBlock {
    bytes: Vec<u8>,
    commands: usize,
    /// The database that these commands have selected.
    db: Option<u64>,
    /// Strings without an expiry, batched into one MSET, which is much faster than many SETs.
    pairs: Vec<u8>,
    pair_count: usize,
}

impl PendingBlock {
    fn end_pairs(&mut self) {
        if self.pair_count > 0 {
            put_header(&mut self.bytes, '*', 1 + 2 * self.pair_count);
            put_word(&mut self.bytes, b"MSET");
            self.bytes.append(&mut self.pairs);
            self.commands += 1;
            self.pair_count = 0;
        }
    }
}

pub(crate) struct BlockBuilder {
    routes: Arc<Routes>,
    /// The writer's queue for each Raft group of the cluster.
    writers: Vec<SyncSender<CommandBlock>>,
    shard: usize,
    /// The pending commands of each route.
    parts: Vec<PendingBlock>,
    position: Position,
    /// The position of the last block that was sent.
    sent: Position,
    /// For each route, indexed by [`Route::at`]: the source offset up to which an earlier import
    /// process has replayed the commands.
    pub(crate) replayed: BTreeMap<usize, u64>,
    /// The total arguments and bytes of all parts, counted as a node counts them.
    args: usize,
    bytes: usize,
    /// True within a source transaction, whose commands stay in one block if they fit.
    pub(crate) is_in_transaction: bool,
}

impl BlockBuilder {
    pub(crate) fn new(
        (routes, writers): (Arc<Routes>, Vec<SyncSender<CommandBlock>>),
        shard: usize,
        position: Position,
    ) -> Self {
        Self {
            parts: routes.all().map(|_| PendingBlock::default()).collect(),
            routes,
            writers,
            shard,
            position,
            sent: Position::Start,
            replayed: BTreeMap::new(),
            args: 0,
            bytes: 0,
            is_in_transaction: false,
        }
    }

    /// Adds a command for `db`.
    pub(crate) fn command(&mut self, db: u64, args: Args<'_>) -> Outcome<()> {
        let is_flush = ["FLUSHALL", "FLUSHDB"].iter().any(|name| commands::is(args.at(0), name));
        if !self.routes.has_shards() {
            if is_flush {
                // Add keys in the first and the last slot. If the cluster is split into shards
                // meanwhile, a block without keys would go to the root group, and flush nothing.
                self.put(0, 0, OwnedArgs::new(["EXISTS"].into_iter().chain(OUTER_TAGS)).as_args())?;
            }
            return self.put(0, db, args);
        }
        if is_flush && self.routes.has_scattered_shard() {
            // Order matters: the command also removes keys sent on the shard's other routes.
            self.flush()?;
        }
        let routes = Arc::clone(&self.routes);
        routes.divide(db, args)?.into_iter().try_for_each(|(route, db, other)| {
            self.put(route.at, db, other.as_ref().map_or(args, OwnedArgs::as_args))
        })
    }

    fn put(&mut self, route: usize, db: u64, args: Args<'_>) -> Outcome<()> {
        if let Some(part) = self.make_space((route, db), args.len(), args.payload_bytes())? {
            part.end_pairs();
            put_header(&mut part.bytes, '*', args.len());
            args.iter_from(0).for_each(|word| put_word(&mut part.bytes, word));
            part.commands += 1;
        }
        Ok(())
    }

    /// Begins a transaction of the source, in a new block if this one is full.
    pub(crate) fn begin_transaction(&mut self) -> Outcome<()> {
        if self.args >= ARGS_TARGET || self.bytes >= BYTES_TARGET {
            self.flush()?;
        }
        self.is_in_transaction = true;
        Ok(())
    }

    /// True if an earlier import process has already sent `route` the data at the current position,
    /// which must then be skipped. A command must not run twice, and a key from the snapshot would
    /// undo the commands that followed it.
    fn is_replayed(&self, route: usize) -> bool {
        self.replayed.get(&route).is_some_and(|replayed| match self.position {
            Position::Commands { offset, .. } => offset < *replayed,
            Position::Changes { .. } | Position::Again => false,
            _ => true,
        })
    }

    /// Sends the block if the next command would not fit, and selects `db` in the part for `route`.
    /// Returns `None` if that route has already received the command.
    fn make_space(
        &mut self,
        (route, db): (usize, u64),
        args: usize,
        bytes: usize,
    ) -> Outcome<Option<&mut PendingBlock>> {
        if self.is_replayed(route) {
            return Ok(None);
        }
        let bytes = bytes + args * BYTES_PER_ARG;
        let commands = self.parts.get(route).map_or(0, |part| part.commands);
        let is_full = match self.is_in_transaction {
            true => self.bytes + bytes > BYTES_MAX || commands >= COMMANDS_MAX,
            false => self.args + args > ARGS_TARGET || self.bytes + bytes > BYTES_TARGET,
        };
        if is_full {
            self.flush()?;
        }
        let part = self.parts.get_mut(route).expect("each route has a part");
        if part.db != Some(db) {
            part.end_pairs();
            put_command(&mut part.bytes, &["SELECT", &db.to_string()]);
            part.commands += 1;
            self.bytes += "SELECT15".len() + 2 * BYTES_PER_ARG;
            part.db = Some(db);
        }
        self.args += args;
        self.bytes += bytes;
        Ok(Some(part))
    }

    /// Sends the current block if it has commands or a new position. The root group's part is last.
    pub(crate) fn flush(&mut self) -> Outcome<()> {
        if self.args == 0 && self.position == self.sent {
            return Ok(());
        }
        (self.sent, self.args, self.bytes) = (self.position, 0, 0);
        let (routes, mut follows) = (Arc::clone(&self.routes), Vec::new());
        for route in routes.all().skip(1) {
            if let Some(block) =
                Some(self.take(route)).filter(|it| it.commands > route.added_commands())
            {
                let (precedes, applied) = sync_channel(1);
                follows.push(applied);
                self.send(route, CommandBlock { precedes: Some(precedes), ..block })?;
            }
        }
        let block = self.take(routes.root());
        self.send(routes.root(), CommandBlock { follows, ..block })
    }

    fn take(&mut self, route: &Route) -> CommandBlock {
        let mut part = self.parts.get_mut(route.at).map(std::mem::take).unwrap_or_default();
        part.end_pairs();
        route.put_exec(&mut part.bytes);
        let (shard, position, commands) =
            (self.shard, self.position, part.commands + route.added_commands());
        CommandBlock {
            shard,
            route: route.at,
            bytes: part.bytes,
            commands,
            position,
            ..CommandBlock::default()
        }
    }

    fn send(&self, route: &Route, block: CommandBlock) -> Outcome<()> {
        self.writers.get(route.chain).and_then(|it| it.send(block).ok()).ok_or(StepError::Elsewhere)
    }
}

impl Sink for BlockBuilder {
    fn key(&mut self, key: &KeyMeta, pieces: NextPieceFn<'_>) -> Outcome<()> {
        let route = self.routes.of_key(key.db, &key.name).at;
        let mut rebuild = CommandBuilder::new(&key.name, key.deadline_ms);
        while let Some(piece) = pieces()? {
            if let ValuePiece::String(value) = &piece
                && key.deadline_ms.is_none()
                && key.name.len() + value.len() <= GATHERED_BYTES_MAX
            {
                let bytes = key.name.len() + value.len();
                if let Some(part) = self.make_space((route, key.db), 2, bytes)? {
                    put_word(&mut part.pairs, &key.name);
                    put_word(&mut part.pairs, value);
                    part.pair_count += 1;
                    // Count the command name MSET as one argument.
                    self.args += usize::from(part.pair_count == 1);
                }
                continue;
            }
            let unfit =
                |cause| StepError::Unfit(format!("{}: {cause}", key_name(key.db, &key.name)));
            if let Some(command) = rebuild.command(&piece).map_err(unfit)? {
                self.put(route, key.db, command.as_args())?;
            }
        }
        Ok(())
    }

    fn library(&mut self, code: Vec<u8>) -> Outcome<()> {
        let words = OwnedArgs::new([&b"FUNCTION"[..], b"LOAD", b"REPLACE", &code]);
        self.command(0, words.as_args())
    }

    fn reach(&mut self, position: Position) {
        self.position = position;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the blocks that `work` produces.
    fn made(work: impl FnOnce(&mut BlockBuilder)) -> Vec<CommandBlock> {
        made_for(Routes::default(), work)
    }

    fn made_for(routes: Routes, work: impl FnOnce(&mut BlockBuilder)) -> Vec<CommandBlock> {
        let (writer, written) = sync_channel(100);
        let mut blocks = BlockBuilder::new((routes.into(), vec![writer; 3]), 0, Position::Start);
        work(&mut blocks);
        blocks.flush().unwrap();
        written.try_iter().collect()
    }

    fn increments(blocks: &mut BlockBuilder, count: u64) {
        for offset in 1..=count {
            let key = format!("n{offset}");
            blocks.command(3, OwnedArgs::new(["INCR", &key]).as_args()).unwrap();
            blocks.reach(Position::Commands { offset, db: 3 });
        }
    }

    #[test]
    fn the_position_of_a_block_is_that_of_its_last_command() {
        let blocks = made(|blocks| increments(blocks, 10_000));
        assert_eq!(blocks.len(), 3);
        for block in blocks {
            let offset = block.position.reached().unwrap();
            let last = block.describe(block.commands - 1);
            assert_eq!(last, format!("\"INCR\" of key \"n{offset}\" of database 3"));
        }
    }

    #[test]
    fn each_shard_skips_commands_it_has_applied_and_the_root_group_block_comes_last() {
        // b is in shard 1, and a in shard 2.
        let blocks = made_for(Routes::of_info("0-8191 8192-16383", "").unwrap(), |blocks| {
            blocks.replayed = [(1, 2), (3, 3)].into();
            for offset in 1..=3 {
                for (db, key) in [(0, "a"), (0, "b"), (1, "a")] {
                    blocks.command(db, OwnedArgs::new(["INCR", key]).as_args()).unwrap();
                }
                blocks.reach(Position::Commands { offset, db: 0 });
            }
        });
        let increments =
            |block: &CommandBlock| block.bytes.windows(4).filter(|it| it == b"INCR").count();
        let found =
            blocks.iter().map(|block| (block.route, increments(block), block.follows.len()));
        assert_eq!(Vec::from_iter(found), [(1, 1, 0), (2, 3, 0), (0, 0, 2)]);
    }

    #[test]
    fn keys_recopied_after_replay_stops_are_sent_even_to_a_shard_that_is_ahead() {
        let blocks = made_for(Routes::of_info("0-16383", "").unwrap(), |blocks| {
            blocks.replayed = [(1, 9)].into();
            blocks.reach(Position::Changes { offset: 1, db: 0 });
            blocks.command(0, OwnedArgs::new(["DEL", "a"]).as_args()).unwrap();
        });
        assert_eq!(blocks[0].describe(1), "\"DEL\" of key \"a\" of database 0");
    }

    #[test]
    fn a_transaction_is_split_only_if_it_exceeds_the_node_limit() {
        let blocks = made(|blocks| {
            blocks.begin_transaction().unwrap();
            increments(blocks, 70_000);
        });
        let sizes: Vec<_> = blocks.iter().map(|block| block.commands).collect();
        assert_eq!(sizes, [COMMANDS_MAX, 70_002 - COMMANDS_MAX]);
    }
}
