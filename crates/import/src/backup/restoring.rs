//! Writes restored keys atomically, so that concurrent clients never see a partial value.
//!
//! A small key is written in one transaction. A large key is built under a temporary name and then
//! renamed. Each transaction carries an `IMPORT STEP` number, so it cannot be applied twice.

use std::mem::take;
use std::sync::Arc;

use quorate_client::halt::{Outcome, StepError, key_name};
use quorate_client::redis::connection::{Connection, encoded, put_command};
use quorate_rdb::{CommandBuilder, KeyMeta, Kind, PieceSize, ValuePiece};
use quorate_resp::Value;

use super::RestoreMode;
use crate::blocks::{ARGS_TARGET, BYTES_TARGET};
use crate::board::OUTAGE_MAX;
use crate::chains::{Checkpoint, Checkpoints};
use crate::clock::ClusterClock;
use crate::job::random_step;
use crate::record::ProgressRecord;
use crate::routes::{Route, Routes};
use crate::sink::{NextPieceFn, Sink};
use crate::survey::ProblemList;
use crate::target::{self, END, TargetClient};

/// The source name that a restore stores in the cluster's import record.
const SOURCE: &str = "a backup";
/// A collection that exceeds either limit is large. The commands for a small one fit in one block.
const SMALL_ELEMENTS_MAX: usize = 2 * PieceSize::ELEMENTS_MAX;
const SMALL_BYTES_MAX: usize = BYTES_TARGET / 2;
/// The TTL of the temporary key, renewed with each piece, so that a killed process leaks no key.
const ABANDONED_AFTER_MS: u64 = OUTAGE_MAX.as_secs() * 1000;

/// Encoded commands.
#[derive(Default)]
struct EncodedCommands {
    bytes: Vec<u8>,
    count: usize,
    args: usize,
}

impl EncodedCommands {
    fn put(&mut self, words: &[&[u8]]) {
        put_command(&mut self.bytes, words);
        self.count += 1;
        self.args += words.len();
    }

    /// Adds the command that writes a piece of `key`, with `option` appended.
    fn put_piece(
        &mut self,
        (key, piece): (&KeyMeta, &ValuePiece),
        rebuild: &mut CommandBuilder<'_>,
        option: Option<&[u8]>,
    ) -> Outcome<()> {
        let unfit = |cause| StepError::Unfit(format!("{}: {cause}", key_name(key.db, &key.name)));
        if let Some(command) = rebuild.command(piece).map_err(unfit)? {
            self.put(&Vec::from_iter(command.as_args().iter_from(0).chain(option)));
        }
        Ok(())
    }

    fn append(&mut self, mut more: Self) {
        self.bytes.append(&mut more.bytes);
        self.count += more.count;
        self.args += more.args;
    }
}

/// True if `more` fits in a block of `args` arguments and `bytes` bytes, or the block is empty.
fn fits([args, bytes]: [usize; 2], more: &EncodedCommands) -> bool {
    args == 0 || (args + more.args <= ARGS_TARGET && bytes + more.bytes.len() <= BYTES_TARGET)
}

/// Returns the run ID of an unfinished restore in the cluster, which a new restore will end.
///
/// # Errors
/// The cluster has an unfinished import from another source, which may still be resumed.
pub(super) fn earlier_run(target: &mut TargetClient) -> Outcome<Option<u64>> {
    let status = target.status()?;
    match status.record {
        Some(record) if record.source == SOURCE => Ok(Some(record.run)),
        _ if status.step == 0 => Ok(None),
        _ => Err(StepError::Failed(
            "the cluster has an unfinished import, and only one import can run at a time; finish \
             that import, or abandon it with the Redis command IMPORT END"
                .to_owned(),
        )),
    }
}

/// Fails if the user's ACL key patterns exclude the temporary keys. Such a user could write some
/// keys but never end the import, which would then block imports from other sources.
pub(super) fn check_rights(target: &mut TargetClient) -> Outcome<()> {
    let name = Route::default().temporary_name(0, 0);
    target.retry(|connection| match connection.call(&[b"EXISTS", name.as_slice()])? {
        Value::Error(why) if why.starts_with("NOPERM") => Err(StepError::Failed(format!(
            "{why}: an import also writes temporary keys named quorate-import:*, so its user \
             needs the permissions +@all ~*"
        ))),
        _ => Ok(()),
    })
}

/// Ends the import `run` in every Raft group that has it, and removes its temporary keys. Blocks
/// that are still in flight can no longer run afterwards.
fn end(connection: &mut Connection, run: u64) -> Outcome<()> {
    // Reload the routes, because a shard created by a split has a copy of the import record.
    let routes = target::routes(connection)?;
    for route in routes.all().rev() {
        let status = target::status(connection, route)?;
        let Some(record) = status.record.filter(|record| record.run == run) else { continue };
        let mut commands = EncodedCommands::default();
        for &db in &route.databases {
            commands.put(&[b"SELECT", db.to_string().as_bytes()]);
            commands.put(&[b"DEL", &route.temporary_name(run, db)]);
        }
        if routes.is_first(route) {
            commands.put(END);
        }
        let head = target::head([status.step, random_step()], &record, false);
        target::execute(connection, route, &[head, commands.bytes].concat(), commands.count)?
            .ok_or_else(|| {
                connection.broken("a delayed transaction was applied while the import was ending")
            })?;
    }
    Ok(())
}

/// Watches `key`, and returns whether it exists. The next block runs only if the key is unchanged.
fn watch(connection: &mut Connection, db: &str, key: &[u8]) -> Outcome<bool> {
    connection.demand(&["SELECT", db])?;
    // Use `call`, which accepts binary arguments, because the key begins with the prefix of its
    // namespace, which can contain any bytes.
    if let Value::Error(why) = connection.call(&[b"WATCH", key])? {
        return Err(StepError::Failed(format!("{} refuses WATCH: {why}", connection.addr)));
    }
    Ok(connection.call(&[b"EXISTS", key])? == Value::Int(1))
}

/// A small key whose commands are queued for the next block.
struct QueuedKey {
    name: Vec<u8>,
    commands: EncodedCommands,
    /// The index of the command whose reply shows whether the key was written.
    deciding: usize,
}

pub(super) struct RestoreSink {
    target: TargetClient,
    pub(super) clock: ClusterClock,
    replaces: bool,
    routes: Arc<Routes>,
    checkpoints: Checkpoints,
    run: u64,
    /// The database of the keys that are being written.
    db: u64,
    waiting: Vec<QueuedKey>,
    /// The total arguments and bytes of the `waiting` keys.
    waiting_size: [usize; 2],
    pub(super) restored: u64,
    /// The keys that were skipped because they already existed in the cluster.
    pub(super) left: ProblemList,
    /// Keys whose deadline has passed while they were written.
    pub(super) expired: u64,
}

impl RestoreSink {
    pub(super) fn begin(mut target: TargetClient, mode: RestoreMode) -> Outcome<Self> {
        let routes = target.routes();
        if let Some(run) = earlier_run(&mut target)? {
            target.retry(|connection| end(connection, run))?;
        }
        let run = random_step();
        // Set `merges`, so that a later import with --restart does not remove the cluster's keys.
        let record = ProgressRecord {
            run,
            source: SOURCE.to_owned(),
            merges: true,
            ..ProgressRecord::default()
        };
        let root = Checkpoint::begin(&mut target, routes.root(), record, false)?;
        Ok(Self {
            checkpoints: Checkpoints::of(&mut target, root, false)?,
            // Order matters: read the cluster's clock after the `IMPORT STEP` writes above, which
            // have given the log a current timestamp.
            clock: ClusterClock::of(&mut target)?,
            target,
            replaces: mode == RestoreMode::Merge,
            routes,
            run,
            db: 0,
            waiting: Vec::new(),
            waiting_size: [0, 0],
            restored: 0,
            left: ProblemList::default(),
            expired: 0,
        })
    }

    pub(super) fn finish(&mut self) -> Outcome<()> {
        self.flush()?;
        self.target.retry(|connection| end(connection, self.run))
    }

    /// Cleans up the cluster after `halt`, and adds advice for the operator to the error.
    pub(super) fn give_up(&mut self, halt: &StepError) -> StepError {
        let mut text = format!(
            "{halt}\n{} keys were restored, and no key was restored partially. Run the same \
             command again to restore the remaining keys.",
            self.restored
        );
        if self.target.has_other_routes(&self.routes) {
            text = format!("{}\n{text}", target::SPLIT_MEANWHILE);
        }
        // Do not retry, because the cluster itself may be the cause of the failure.
        if let Err(why) = self.target.connection().and_then(|it| end(it, self.run)) {
            let name = self.routes.root().temporary_name(self.run, self.db);
            let (key, time) = (String::from_utf8_lossy(&name), OUTAGE_MAX.as_secs());
            text += &format!(
                "\nThe cleanup failed. If the temporary key {key} still exists, it expires within \
                 {time} s. Cause: {why}"
            );
        }
        StepError::Failed(text)
    }

    /// Runs `commands` as the next step on `route`. Returns their replies, or an empty list if the
    /// replies were lost. `growing` is the large key being built, if the commands require its
    /// temporary key to be unchanged since the last step.
    fn run(
        &mut self,
        route: &Route,
        commands: &EncodedCommands,
        growing: Option<&KeyMeta>,
    ) -> Outcome<Vec<Value>> {
        let (db, temporary) = (self.db.to_string(), route.temporary_name(self.run, self.db));
        let Checkpoint { step, record } = self.checkpoints.at(route);
        let previous = *step;
        let head = target::head([previous, previous + 1], record, false);
        let block = [head.as_slice(), &encoded(&["SELECT", &db]), &commands.bytes].concat();
        let replies = self.target.retry(|connection| {
            let is_lost = growing.is_some() && !watch(connection, &db, &temporary)?;
            if is_lost {
                connection.demand(&["UNWATCH"])?;
            } else if let Some(replies) =
                target::execute(connection, route, &block, commands.count + 1)?
            {
                return Ok(Vec::from_iter(replies.into_iter().skip(2)));
            }
            match (target::status(connection, route)?.step, growing) {
                (step, _) if step == previous + 1 => Ok(Vec::new()),
                (step, Some(key)) if step == previous => Err(StepError::Failed(format!(
                    "{}: its temporary key was flushed, evicted, modified or expired before the \
                     value was completely restored",
                    key_name(key.db, &key.name)
                ))),
                _ => Err(target::displaced()),
            }
        })?;
        *step += 1;
        let refusal = replies.iter().find_map(|reply| match reply {
            Value::Error(why) if !why.ends_with("no such key") => Some(why),
            _ => None,
        });
        match refusal {
            Some(why) => {
                Err(target::refusal(format!("the cluster rejected the write of a key: {why}")))
            }
            None => Ok(replies),
        }
    }

    /// Counts a key's outcome from the reply to the command that wrote it. A lost reply counts as
    /// restored, because the check just before the transaction found that the key should be
    /// written.
    fn count(&mut self, name: &[u8], reply: Option<&Value>) {
        match reply {
            Some(Value::Nil | Value::Int(0)) => self.left.add(key_name(self.db, name)),
            Some(Value::Error(_)) => self.expired += 1,
            _ => self.restored += 1,
        }
    }

    /// Returns whether each of `names` should be written. This check only saves work: the write
    /// itself is conditional when existing keys must be kept.
    fn wanted(&mut self, names: &[&[u8]]) -> Outcome<Vec<bool>> {
        if self.replaces {
            return Ok(vec![true; names.len()]);
        }
        let mut reads = encoded(&["SELECT", &self.db.to_string()]);
        names.iter().for_each(|name| put_command(&mut reads, &[b"EXISTS", *name]));
        let replies = self.target.read(&reads, 1 + names.len())?;
        let wanted = Vec::from_iter(replies.iter().skip(1).map(|reply| *reply != Value::Int(1)));
        for (name, _) in names.iter().zip(&wanted).filter(|(_, is_wanted)| !**is_wanted) {
            self.left.add(key_name(self.db, name));
        }
        Ok(wanted)
    }

    /// Writes the queued keys.
    fn flush(&mut self) -> Outcome<()> {
        let waiting = take(&mut self.waiting);
        self.waiting_size = [0, 0];
        let wanted = self.wanted(&Vec::from_iter(waiting.iter().map(|key| key.name.as_slice())))?;
        let routes = Arc::clone(&self.routes);
        let mut blocks =
            Vec::from_iter(routes.all().map(|_| (EncodedCommands::default(), Vec::new())));
        for (key, _) in waiting.into_iter().zip(wanted).filter(|(_, is_wanted)| *is_wanted) {
            let block = blocks.get_mut(routes.of_key(self.db, &key.name).at);
            let (block, deciding) = block.expect("each route has a block");
            deciding.push((key.name, block.count + key.deciding));
            block.append(key.commands);
        }
        for (route, (block, deciding)) in routes.all().zip(blocks) {
            if !deciding.is_empty() {
                let replies = self.run(route, &block, None)?;
                deciding.into_iter().for_each(|(name, at)| self.count(&name, replies.get(at)));
            }
        }
        Ok(())
    }

    /// Returns the temporary name under which `key` is built.
    fn temporary(&self, key: &KeyMeta) -> Vec<u8> {
        self.routes.of_key(key.db, &key.name).temporary_name(self.run, key.db)
    }

    /// Adds commands that rename the temporary key to `key`. Returns the index of the rename.
    fn put_rename(&self, commands: &mut EncodedCommands, key: &KeyMeta) -> usize {
        let (rename, deciding) =
            (if self.replaces { "RENAME" } else { "RENAMENX" }, commands.count);
        let temporary = self.temporary(key);
        commands.put(&[rename.as_bytes(), &temporary, &key.name]);
        commands.put(&[b"DEL", &temporary]);
        deciding
    }

    fn small(&mut self, key: &KeyMeta, pieces: &[ValuePiece]) -> Outcome<()> {
        // Only SET has an NX option. Other types are protected by RENAMENX.
        let is_renamed = !self.replaces && key.kind != Kind::String;
        let option = (!self.replaces && !is_renamed).then_some(b"NX".as_slice());
        let name = if is_renamed { &self.temporary(key) } else { &key.name };
        let (mut rebuild, mut commands) =
            (CommandBuilder::new(name, key.deadline_ms), EncodedCommands::default());
        pieces
            .iter()
            .try_for_each(|piece| commands.put_piece((key, piece), &mut rebuild, option))?;
        let deciding = if is_renamed { self.put_rename(&mut commands, key) } else { 0 };
        if !fits(self.waiting_size, &commands) {
            self.flush()?;
        }
        let [args, bytes] = self.waiting_size;
        self.waiting_size = [args + commands.args, bytes + commands.bytes.len()];
        self.waiting.push(QueuedKey { name: key.name.clone(), commands, deciding });
        Ok(())
    }

    fn large(&mut self, key: &KeyMeta, pieces: NextPieceFn<'_>) -> Outcome<()> {
        if self.wanted(&[&key.name])? == [false] {
            return Ok(());
        }
        let (routes, temporary) = (Arc::clone(&self.routes), self.temporary(key));
        let route = routes.of_key(key.db, &key.name);
        let (mut block, mut growing) = (EncodedCommands::default(), None);
        while let Some(piece) = pieces()? {
            let is_first = growing.is_none() && block.count == 0;
            let rebuild = if is_first { CommandBuilder::new } else { CommandBuilder::onto };
            let deadline_ms = Some(self.clock.now_ms() + ABANDONED_AFTER_MS);
            let mut more = EncodedCommands::default();
            more.put_piece((key, &piece), &mut rebuild(&temporary, deadline_ms), None)?;
            if !fits([block.args, block.bytes.len()], &more) {
                self.run(route, &take(&mut block), growing.replace(key))?;
            }
            block.append(more);
        }
        self.run(route, &block, growing)?;
        // The rename needs its own block, because it must not run if a piece was rejected.
        let mut last = EncodedCommands::default();
        match key.deadline_ms {
            Some(ms) => last.put(&[b"PEXPIREAT", &temporary, ms.to_string().as_bytes()]),
            None => last.put(&[b"PERSIST", &temporary]),
        }
        let deciding = self.put_rename(&mut last, key);
        let replies = self.run(route, &last, Some(key))?;
        self.count(&key.name, replies.get(deciding));
        Ok(())
    }
}

impl Sink for RestoreSink {
    fn key(&mut self, key: &KeyMeta, pieces: NextPieceFn<'_>) -> Outcome<()> {
        if key.db != self.db {
            self.flush()?;
            self.db = key.db;
        }
        let (mut first, mut elements, mut bytes) = (Vec::new(), 0, 0);
        while key.kind == Kind::String
            || (elements <= SMALL_ELEMENTS_MAX && bytes <= SMALL_BYTES_MAX)
        {
            let Some(piece) = pieces()? else { return self.small(key, &first) };
            elements += piece.elements().max(1);
            bytes += key.name.len() + piece.bytes();
            first.push(piece);
        }
        let mut first = first.into_iter();
        self.large(key, &mut || first.next().map_or_else(&mut *pieces, |piece| Ok(Some(piece))))
    }

    fn library(&mut self, _: Vec<u8>) -> Outcome<()> {
        Ok(())
    }
}
