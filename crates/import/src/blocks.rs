//! Makes blocks for the cluster out of one shard's keys and commands.

use std::sync::mpsc::SyncSender;

use quorate_api::Args;
use quorate_api::limits::{COMMAND_BYTES_MAX, IMPORT_POSITION_BYTES_MAX, TRANSACTION_COMMANDS_MAX};
use quorate_client::halt::{Halt, Outcome, key_name};
use quorate_client::redis::connection::{put_command, put_header, put_word};
use quorate_rdb::{Key, Piece, Rebuild};

use super::commands::{self, Commands};
use super::record::Position;
use super::sink::{Pieces, Sink};

/// A block is full at these. With more arguments, nodes would apply it beside their loop.
pub(crate) const ARGS_TARGET: usize = 8000;
pub(crate) const BYTES_TARGET: usize = 1024 * 1024;
/// What a block may have at most, beside its step and its SELECTs. A node counts 8 bytes for each
/// argument.
pub(crate) const BYTES_MAX: usize = COMMAND_BYTES_MAX - 2 * IMPORT_POSITION_BYTES_MAX;
pub(crate) const BYTES_PER_ARG: usize = 8;
const COMMANDS_MAX: usize = TRANSACTION_COMMANDS_MAX - 4;
/// A longer string gets a SET of its own, which saves a copy and lets an error name it.
const GATHERED_BYTES_MAX: usize = 16 * 1024;

/// Commands that take effect together with a position.
#[derive(Debug, Default)]
pub(crate) struct Block {
    pub(crate) shard: usize,
    /// The commands, and EXEC.
    pub(crate) bytes: Vec<u8>,
    /// Their number, without EXEC.
    pub(crate) commands: usize,
    pub(crate) position: Position,
}

impl Block {
    /// Names the command at `at` and its key.
    pub(crate) fn describe(&self, at: usize) -> String {
        let (mut commands, mut db) = (Commands::new(self.bytes.as_slice(), 0), 0);
        for _ in 0..at {
            if let Ok(Some(command)) = commands.next() {
                db = commands::selected(command.args).unwrap_or(db);
            }
        }
        let command = commands.next().ok().flatten();
        command.map_or_else(|| "a command".to_owned(), |it| commands::describe(db, it.args))
    }
}

pub(crate) struct Blocks {
    writer: SyncSender<Block>,
    block: Block,
    /// The position of the last block that was sent.
    sent: Position,
    /// The database that the block has selected.
    db: Option<u64>,
    /// Arguments and bytes of the block, as a node counts them.
    args: usize,
    bytes: usize,
    /// Strings without a deadline, for one MSET: a node takes that much faster than many SETs.
    pairs: Vec<u8>,
    pair_count: usize,
    /// A transaction of the source is under way. It stays in one block if it can.
    pub(crate) is_in_transaction: bool,
}

impl Blocks {
    pub(crate) fn new(writer: SyncSender<Block>, shard: usize, position: Position) -> Self {
        Self {
            writer,
            block: Block { shard, position, ..Block::default() },
            sent: Position::Start,
            db: None,
            args: 0,
            bytes: 0,
            pairs: Vec::new(),
            pair_count: 0,
            is_in_transaction: false,
        }
    }

    /// Adds a command for `db`.
    pub(crate) fn command(&mut self, db: u64, args: Args<'_>) -> Outcome<()> {
        self.make_space(db, args.len(), args.payload_bytes())?;
        self.end_pairs();
        put_header(&mut self.block.bytes, '*', args.len());
        args.iter_from(0).for_each(|word| put_word(&mut self.block.bytes, word));
        self.block.commands += 1;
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

    /// Sends the block if more would not fit, and selects `db`.
    fn make_space(&mut self, db: u64, args: usize, bytes: usize) -> Outcome<()> {
        let bytes = bytes + args * BYTES_PER_ARG;
        let is_full = match self.is_in_transaction {
            true => self.bytes + bytes > BYTES_MAX || self.block.commands >= COMMANDS_MAX,
            false => self.args + args > ARGS_TARGET || self.bytes + bytes > BYTES_TARGET,
        };
        if is_full {
            self.flush()?;
        }
        if self.db != Some(db) {
            self.end_pairs();
            put_command(&mut self.block.bytes, &["SELECT", &db.to_string()]);
            self.block.commands += 1;
            self.bytes += "SELECT15".len() + 2 * BYTES_PER_ARG;
            self.db = Some(db);
        }
        self.args += args;
        self.bytes += bytes;
        Ok(())
    }

    fn end_pairs(&mut self) {
        if self.pair_count > 0 {
            put_header(&mut self.block.bytes, '*', 1 + 2 * self.pair_count);
            put_word(&mut self.block.bytes, b"MSET");
            self.block.bytes.append(&mut self.pairs);
            self.block.commands += 1;
            self.args += 1;
            self.pair_count = 0;
        }
    }

    /// Sends the block as it is, if it has commands or a new position.
    pub(crate) fn flush(&mut self) -> Outcome<()> {
        self.end_pairs();
        let Block { shard, position, commands, .. } = self.block;
        if commands == 0 && position == self.sent {
            return Ok(());
        }
        put_command(&mut self.block.bytes, &["EXEC"]);
        (self.sent, self.db, self.args, self.bytes) = (position, None, 0, 0);
        let next = Block { shard, position, ..Block::default() };
        self.writer.send(std::mem::replace(&mut self.block, next)).map_err(|_| Halt::Elsewhere)
    }
}

impl Sink for Blocks {
    fn key(&mut self, key: &Key, pieces: Pieces<'_>) -> Outcome<()> {
        let mut rebuild = Rebuild::new(&key.name, key.deadline_ms);
        while let Some(piece) = pieces()? {
            if let Piece::String(value) = &piece
                && key.deadline_ms.is_none()
                && key.name.len() + value.len() <= GATHERED_BYTES_MAX
            {
                self.make_space(key.db, 2, key.name.len() + value.len())?;
                put_word(&mut self.pairs, &key.name);
                put_word(&mut self.pairs, value);
                self.pair_count += 1;
                continue;
            }
            let unfit = |cause| Halt::Unfit(format!("{}: {cause}", key_name(key.db, &key.name)));
            if let Some(command) = rebuild.command(&piece).map_err(unfit)? {
                self.command(key.db, command.as_args())?;
            }
        }
        Ok(())
    }

    fn library(&mut self, code: Vec<u8>) -> Outcome<()> {
        let words = quorate_api::OwnedArgs::new([&b"FUNCTION"[..], b"LOAD", b"REPLACE", &code]);
        self.command(0, words.as_args())
    }

    fn reach(&mut self, position: Position) {
        self.block.position = position;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use quorate_api::OwnedArgs;

    use super::*;

    /// The blocks that `work` makes.
    fn made(work: impl FnOnce(&mut Blocks)) -> Vec<Block> {
        let (writer, written) = sync_channel(100);
        let mut blocks = Blocks::new(writer, 0, Position::Start);
        work(&mut blocks);
        blocks.flush().unwrap();
        written.try_iter().collect()
    }

    fn increments(blocks: &mut Blocks, count: u64) {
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
    fn a_transaction_is_cut_only_where_a_node_would_refuse_it() {
        let blocks = made(|blocks| {
            blocks.begin_transaction().unwrap();
            increments(blocks, 70_000);
        });
        let sizes: Vec<_> = blocks.iter().map(|block| block.commands).collect();
        assert_eq!(sizes, [COMMANDS_MAX, 70_002 - COMMANDS_MAX]);
    }
}
