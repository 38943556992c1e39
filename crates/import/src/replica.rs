//! Imports from a running server through the replication protocol: first a snapshot and then, with
//! `--follow`, the subsequent commands.

use std::io::BufReader;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use quorate_client::halt::{Outcome, StepError};
use quorate_client::progress::{Unit, say};
use quorate_client::redis::connection::{Connection, Endpoint};

use super::again::{self, InexactKeys};
use super::blocks::BlockBuilder;
use super::board::{ImportState, SourceShard, locked};
use super::changed::ChangedKeys;
use super::commands::{self, Command, CommandReader, SourceKind};
use super::compare::KeyComparer;
use super::dumps::DumpFetcher;
use super::files::{InputFile, failed};
use super::link::ReplicationLink;
use super::options::Options;
use super::pause::{self, WritePause};
use super::record::{Position, ProgressRecord};
use super::rewrite;
use super::routes::Routes;
use super::servers::{SourceTopology, primary_of_any};
use super::sink::{self, Sink};
use super::source::Source;
use super::spool::Spool;
use super::survey::SourceStats;
use super::target::TargetClient;
use super::unverified::UnverifiedKeys;
use super::verifier::Verifier;

const BUFFER_BYTES: usize = 64 * 1024;

pub(crate) struct ReplicaSource<'a> {
    options: &'a Options,
    import_state: &'a Arc<ImportState>,
    addr: String,
    /// True if the import does not replay the source's commands, and instead copies the keys that
    /// each command writes again.
    copies_again: bool,
    /// Some shard began by replaying commands, and has switched to copying keys again.
    has_stopped_replay: AtomicBool,
    servers: SourceTopology,
    shards: Vec<Arc<SourceShard>>,
    spools: Vec<Arc<Spool>>,
    /// Each shard's snapshot and its replication offset, until the snapshot is no longer needed.
    snapshots: Vec<Mutex<Option<(u64, InputFile)>>>,
    /// The primary of each shard, as found by the cut-over.
    primaries: Mutex<Vec<Endpoint>>,
    unverified: Arc<UnverifiedKeys>,
    /// How many keys the scan before the pause has compared.
    scanned: AtomicU64,
}

impl<'a> ReplicaSource<'a> {
    pub(crate) fn open(
        server: &Endpoint,
        options: &'a Options,
        import_state: &'a Arc<ImportState>,
        spool_dir: &Path,
        (routes, is_shared): (&Routes, bool),
    ) -> Outcome<Self> {
        let servers = SourceTopology::discover(server)?;
        // Only Redis Cluster keeps the keys of each command in one slot. A prefix changes slots.
        let keeps_slots = servers.is_cluster && options.selection.mapping.prefix.is_empty();
        // Even the keys of one slot can belong to different namespaces.
        let keeps_routes = keeps_slots && !routes.has_namespaces();
        let copies_again = is_shared || (routes.has_shards() && !keeps_routes);
        let shards: Vec<_> =
            servers.shards.iter().map(|(name, _)| SourceShard::new(name)).collect();
        let spool = |at: usize| Spool::open(spool_dir.join(at.to_string())).map(Arc::new);
        Ok(Self {
            options,
            import_state,
            addr: server.addr.clone(),
            copies_again,
            has_stopped_replay: AtomicBool::new(false),
            spools: (0..shards.len()).map(spool).collect::<Outcome<_>>()?,
            servers,
            shards,
            snapshots: Vec::new(),
            primaries: Mutex::default(),
            unverified: Arc::default(),
            scanned: AtomicU64::new(0),
        })
    }

    fn follows(&self) -> bool {
        self.options.follows && !self.options.checks
    }

    fn link(&self, at: usize) -> Outcome<ReplicationLink> {
        let ((_, servers), shard) =
            self.servers.shards.get(at).zip(self.shards.get(at)).ok_or(StepError::Elsewhere)?;
        let spool = self.spools.get(at).cloned().ok_or(StepError::Elsewhere)?;
        let psync = self.options.psync.clone();
        Ok(ReplicationLink { servers: servers.clone(), psync, shard: Arc::clone(shard), spool })
    }

    /// Fetches a shard's snapshot if it is needed, and starts spooling the shard's commands.
    fn connect(&self, at: usize, record: &ProgressRecord) -> Outcome<Option<(u64, InputFile)>> {
        let mut link = self.link(at)?;
        let (id, position) = record.position(&link.shard.name);
        id.clone_into(&mut locked(&link.shard.id));
        let mut connection: Option<Connection> = None;
        let (offset, has_snapshot) = match position {
            Position::Commands { offset, .. } | Position::Changes { offset, .. } => (offset, false),
            Position::Snapshot { base, .. } => (base, true),
            Position::Again => {
                let why = "the cut-over was interrupted while keys were being recopied";
                return Err(StepError::Spoiled(why.to_owned()));
            }
            _ => {
                let (base, fetched_on) = link.fetch(self.import_state, self.follows())?;
                connection = Some(fetched_on);
                (base, true)
            }
        };
        let path = link.spool.snapshot(offset);
        if has_snapshot && !path.exists() {
            let why = "the snapshot of the unfinished import is missing; pass the same \
                       --spool-dir as before, or pass --restart";
            return Err(failed(&path, why));
        }
        let snapshot = has_snapshot.then(|| InputFile::open(&path)).transpose()?;
        if self.follows() {
            let end = link.spool.recover(offset, connection.is_none());
            link.shard.received.store(end.map_err(|error| failed(&path, error))?, SeqCst);
            let connection = connection.map_or_else(|| link.resume(), Ok)?;
            self.import_state.spawn("link", move || link.follow(connection));
        }
        Ok(snapshot.map(|part| (offset, part)))
    }

    fn begin(&self, what: &'static str) {
        let bytes = |one: &Mutex<Option<(u64, InputFile)>>| locked(one).as_ref().map(|it| it.1.end);
        self.import_state.begin(what, Unit::Bytes, self.snapshots.iter().filter_map(bytes).sum());
    }

    /// Passes a shard's snapshot to `sink`. Returns the position of the commands that follow it.
    fn snapshot(&self, at: usize, done: u64, sink: &mut dyn Sink) -> Outcome<Position> {
        let snapshot = locked(self.snapshots.get(at).ok_or(StepError::Elsewhere)?);
        let Some((base, part)) = &*snapshot else { return Ok(Position::Start) };
        let db = sink::snapshot(
            part.read(0, self.import_state),
            [*base, done],
            &self.options.selection,
            sink,
        );
        Ok(Position::Commands { offset: *base, db: db.map_err(|halt| halt.within(self.name(at)))? })
    }

    fn name(&self, at: usize) -> &str {
        self.servers.firsts().nth(at).map_or("", |server| &server.addr)
    }

    /// Recopies the data of a paused shard that replaying its commands may not have reproduced.
    fn copy_again(
        &self,
        at: usize,
        mut inexact: InexactKeys,
        blocks: &mut BlockBuilder,
    ) -> Outcome<()> {
        if self.options.compared_max == 0 {
            return Ok(());
        }
        let primary = locked(&self.primaries).get(at).cloned().ok_or(StepError::Elsewhere)?;
        blocks.reach(Position::Again);
        let unverified = self.unverified.keys();
        if let (Some(keys), u64::MAX) = (&unverified, self.options.compared_max) {
            inexact.retain(keys);
        }
        let mut dumps = DumpFetcher::open(&primary, &self.options.selection)?;
        inexact.copy_again(&mut dumps, blocks)?;
        again::copy_groups(unverified, &mut dumps, blocks)?;
        // Fail if the pause has ended: the copies may include writes that would also be replayed.
        locked(&self.import_state.paused).as_ref().map(drop).ok_or(StepError::Elsewhere)
    }

    /// Compares as many keys as possible while the source still accepts writes.
    fn compare_before_pause(&self, target: &TargetClient) -> Outcome<()> {
        say("comparing the keys while the source still accepts writes");
        let primary = |(_, servers): &(String, Vec<Endpoint>)| Ok(primary_of_any(servers)?.0);
        let primaries = self.servers.shards.iter().map(primary).collect::<Outcome<Vec<_>>>()?;
        let mut verifier = Verifier::open((self, &primaries), self.options, self.import_state)?;
        self.scanned.store(verifier.before_pause(target, &self.unverified)?, SeqCst);
        pause::catch_up(&self.shards);
        Ok(())
    }

    /// Prepares to copy the keys that the commands of a shard change after `position`.
    fn changed(&self, at: usize, position: Position) -> Outcome<ChangedKeys<'_>> {
        self.has_stopped_replay.fetch_or(matches!(position, Position::Changes { .. }), SeqCst);
        let server = self.servers.firsts().nth(at).ok_or(StepError::Elsewhere)?;
        let selection = &self.options.selection;
        Ok(ChangedKeys::new(DumpFetcher::open(server, selection)?, selection, position))
    }

    /// Replays `command`, or returns why its keys must be copied instead.
    fn try_replay(
        &self,
        command: &Command<'_>,
        (db, origin): (&mut u64, SourceKind),
        blocks: &mut BlockBuilder,
    ) -> Outcome<Option<String>> {
        let (args, selection) = (command.args, &self.options.selection);
        if rewrite::omits_rounding(args) && !selection.leaves_out((*db, args.at(1))) {
            return Ok(Some(format!(
                "{}: Quorate does not support FPHA",
                commands::describe(*db, args)
            )));
        }
        match commands::replay(command, db, (origin, selection), blocks) {
            // A resumed import would receive this command again, and the command does not reveal
            // which keys to copy instead.
            Err(StepError::Unfit(why))
                if command.hides_keys() || commands::written(*db, args).is_empty() =>
            {
                Err(StepError::Spoiled(format!("{why}; {}", sink::WAY_OUT)))
            }
            Err(StepError::Unfit(why)) => Ok(Some(why)),
            outcome => outcome.map(|()| None),
        }
    }

    /// Follows the commands of a shard from `from` on, until its spool is closed.
    fn follow(&self, at: usize, from: Position, blocks: &mut BlockBuilder) -> Outcome<()> {
        let (Position::Commands { offset, mut db } | Position::Changes { offset, mut db }) = from
        else {
            return Err(StepError::Failed(format!(
                "can't follow commands from the position {from:?}"
            )));
        };
        let ReplicationLink { spool, shard, .. } = self.link(at)?;
        let is_first = at == 0;
        let origin = if self.servers.is_cluster {
            SourceKind::Shard { is_first }
        } else {
            SourceKind::Whole
        };
        let input = BufReader::with_capacity(BUFFER_BYTES, spool.reader(offset));
        let mut commands = CommandReader::new(input, offset);
        blocks.reach(from);
        blocks.flush()?;
        // Keep the snapshot until the cluster has all of it, because a resumed import may need it.
        pause::until(|| shard.has_reached(offset));
        if let Some((_, part)) = self.snapshots.get(at).and_then(|it| locked(it).take()) {
            std::fs::remove_file(&part.path).map_err(|error| failed(&part.path, error))?;
        }
        let (mut inexact, selection) = (InexactKeys::default(), &self.options.selection);
        let replays = !self.copies_again && matches!(from, Position::Commands { .. });
        let mut changed = (!replays).then(|| self.changed(at, from)).transpose()?;
        shard.can_rewind.store(replays, SeqCst);
        loop {
            let (input, offset) = (&commands.input, commands.offset);
            if let Some(changed) = &mut changed {
                changed.copy((offset, db), (self.import_state, &shard), blocks)?;
            } else if !blocks.is_in_transaction
                && input.buffer().is_empty()
                && input.get_ref().would_wait()
            {
                blocks.flush()?;
            }
            match commands.next() {
                _ if spool.is_closed() => {
                    shard.can_rewind.store(false, SeqCst);
                    let end = changed.map(|changed| changed.finish(blocks)).transpose()?;
                    self.copy_again(at, inexact, blocks)?;
                    blocks.reach(end.unwrap_or(Position::Commands { offset, db }));
                    return Ok(());
                }
                Ok(Some(command)) => {
                    // Order matters: a write's keys must be in `unverified` before the cluster
                    // applies the write.
                    self.unverified.note(&command, db, selection);
                    if let Some(changed) = &mut changed {
                        changed.note(&command, (&mut db, origin), blocks)?;
                    } else if let Some(why) =
                        self.try_replay(&command, (&mut db, origin), blocks)?
                    {
                        let position = Position::Changes { offset, db };
                        stop_replay(&why, position, blocks)?;
                        let changed = changed.insert(self.changed(at, position)?);
                        changed.note(&command, (&mut db, origin), blocks)?;
                    } else {
                        inexact.note(db, command.args);
                    }
                }
                Ok(None) => {
                    return Err(StepError::Spoiled(
                        "data is missing from the spool directory".to_owned(),
                    ));
                }
                Err(error) => return Err(error.at(offset)),
            }
        }
    }
}

/// Ends the replay of commands. Flushes the commands replayed so far, so that every later
/// transaction stores a position from which a resumed import does not replay.
fn stop_replay(why: &str, position: Position, blocks: &mut BlockBuilder) -> Outcome<()> {
    say(&format!(
        "can't replay {why}. From now on, the import fetches changed keys with DUMP instead"
    ));
    blocks.is_in_transaction = false;
    blocks.flush()?;
    blocks.reach(position);
    Ok(())
}

impl Source for ReplicaSource<'_> {
    fn identity(&self) -> String {
        // Omit the address when following: after a failover, another server has the same stream,
        // and PSYNC verifies that.
        match self.options.follows {
            true => format!("a server that is followed{}", self.servers.layout()),
            false => format!("a snapshot of {}{}", self.addr, self.servers.layout()),
        }
    }

    fn shards(&self) -> &[Arc<SourceShard>] {
        &self.shards
    }

    fn servers(&self) -> Option<&SourceTopology> {
        Some(&self.servers)
    }

    fn prepare(&mut self, record: &ProgressRecord, source_stats: &mut SourceStats) -> Outcome<()> {
        self.servers.check_slots()?;
        self.import_state.begin("received", Unit::Bytes, 0);
        let snapshots = self.import_state.each(self.shards.len(), |at| self.connect(at, record))?;
        self.snapshots = snapshots.into_iter().map(Mutex::new).collect();
        self.servers.check_slots()?;
        if self.follows() {
            *locked(&self.import_state.followed) = (self.shards.clone(), "bytes");
        }
        self.begin("checked");
        (0..self.shards.len()).try_for_each(|at| self.snapshot(at, 0, source_stats).map(drop))?;
        self.begin("copied");
        Ok(())
    }

    fn holds_expiry(&self) -> bool {
        self.options.follows && !self.copies_again
    }

    /// DUMP does not return an expired key, even if the source still counts it.
    fn has_exact_counts(&self) -> bool {
        self.holds_expiry() && !self.has_stopped_replay.load(SeqCst)
    }

    fn copy(&self, at: usize, from: Position, blocks: &mut BlockBuilder) -> Outcome<()> {
        let reached = match from {
            Position::Commands { .. } | Position::Changes { .. } => from,
            Position::Snapshot { items, .. } => self.snapshot(at, items, blocks)?,
            _ => self.snapshot(at, 0, blocks)?,
        };
        if !self.follows() {
            return Ok(());
        }
        self.follow(at, reached, blocks).map_err(|halt| halt.within(self.name(at)))
    }

    fn cut_over(&self, target: &TargetClient) -> Outcome<Vec<String>> {
        if self.options.compared_max > 0 {
            self.compare_before_pause(target)?;
        }
        say("pausing writes on the source");
        let begin = |at| WritePause::begin(self.import_state, &self.link(at)?.servers);
        let mut pauses = self.import_state.each(self.shards.len(), begin)?;
        if !pauses.iter().all(WritePause::is_certain) {
            // Only a comparison of all keys can notice a client that continues to write.
            self.unverified.add_all();
        }
        for (pause, shard) in pauses.iter_mut().zip(&self.shards) {
            pause::await_offset(shard, pause.offset()?)
                .map_err(|halt| halt.within(&pause.primary.addr))?;
            pause.extend(self.import_state)?;
            locked(&self.primaries).push(pause.primary.clone());
        }
        // Keys that migrated to a new source shard would only have been seen as deletions.
        self.servers.check_slots_at(&locked(&self.primaries))?;
        // Order matters: once the application writes to the cluster, no more source commands may
        // reach it. The source's expirations would delete live keys.
        self.spools.iter().for_each(|spool| spool.close());
        locked(&self.import_state.followed).0.clear();
        Ok(pause::notes(self.import_state, pauses))
    }

    fn compare(&self, source_stats: &SourceStats, comparison: &mut KeyComparer) -> Outcome<()> {
        if self.follows() {
            if !comparison.wants_keys() {
                let note = "with --compare 0, nothing is recopied at the cut-over, so the \
                            delivery counts and the lag of consumer groups may be inaccurate, as \
                            on a Redis replica";
                comparison.notes.push(note.to_owned());
            }
            let primaries = locked(&self.primaries);
            let mut verifier = Verifier::open((self, &primaries), self.options, self.import_state)?;
            return match self.unverified.take() {
                Some(keys) => verifier.compare_rest(keys, self.scanned.load(SeqCst), comparison),
                None => verifier.compare_all(comparison),
            };
        }
        self.begin("compared");
        for at in (0..self.shards.len()).filter(|_| self.options.compared_max > 0) {
            self.snapshot(at, 0, comparison)?;
        }
        comparison.count(&source_stats.databases)
    }
}
