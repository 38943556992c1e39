//! Imports with SCAN and DUMP from a server that does not allow PSYNC. With `--follow`, each key
//! that changes is copied again.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use quorate_api::OwnedArgs;
use quorate_api::limits::{DATABASES, KEY_BYTES_MAX};
use quorate_client::halt::{Outcome, StepError};
use quorate_client::progress::Unit;
use quorate_client::redis::connection::Endpoint;

use super::blocks::BlockBuilder;
use super::board::{ImportState, SourceShard, locked};
use super::compare::KeyComparer;
use super::dumps::DumpFetcher;
use super::events::KeyEventTracker;
use super::options::Options;
use super::pause::{self, WritePause};
use super::record::{Position, ProgressRecord};
use super::servers::SourceTopology;
use super::sink::Sink as _;
use super::source::Source;
use super::survey::SourceStats;
use super::target::TargetClient;
use super::verifier::Verifier;

/// The limits of the delay between two rounds of recopying. The delay coalesces writes to a hot
/// key.
const REST_MIN: Duration = Duration::from_millis(50);
const REST_MAX: Duration = Duration::from_secs(10);

pub(crate) struct ScanSource<'a> {
    options: &'a Options,
    import_state: &'a Arc<ImportState>,
    addr: String,
    servers: SourceTopology,
    shards: Vec<Arc<SourceShard>>,
    /// One keyspace event subscription per source shard. Empty unless `--follow` is set.
    events: Vec<Arc<KeyEventTracker>>,
    is_pausing: AtomicBool,
    is_cut_over: AtomicBool,
}

impl<'a> ScanSource<'a> {
    pub(crate) fn open(
        server: &Endpoint,
        options: &'a Options,
        import_state: &'a Arc<ImportState>,
    ) -> Outcome<Self> {
        let servers = SourceTopology::discover(server)?;
        let shards = servers.shards.iter().map(|(name, _)| SourceShard::new(name)).collect();
        let (addr, (events, is_pausing, is_cut_over)) = (server.addr.clone(), Default::default());
        Ok(Self { options, import_state, addr, servers, shards, events, is_pausing, is_cut_over })
    }
}

/// Removes a key that the source no longer has.
pub(crate) fn delete(blocks: &mut BlockBuilder, db: u64, key: &[u8]) -> Outcome<()> {
    match db < DATABASES.into() && key.len() <= KEY_BYTES_MAX {
        true => blocks.command(db, OwnedArgs::new([b"DEL", key]).as_args()),
        false => Ok(()),
    }
}

/// Sleeps for as long as the round that began at `started` took, so that a large, frequently
/// written key does not keep the source busy with DUMP.
pub(crate) fn rest(started: Instant, is_pausing: impl Fn() -> bool) {
    let rested = Instant::now() + started.elapsed().clamp(REST_MIN, REST_MAX);
    std::thread::sleep(REST_MIN);
    pause::until(|| is_pausing() || Instant::now() >= rested);
}

impl Source for ScanSource<'_> {
    fn identity(&self) -> String {
        let how = if self.options.follows { "that is followed" } else { "that is read once" };
        format!("a scan of {}{} {how}", self.addr, self.servers.layout())
    }

    fn shards(&self) -> &[Arc<SourceShard>] {
        &self.shards
    }

    fn servers(&self) -> Option<&SourceTopology> {
        Some(&self.servers)
    }

    fn prepare(&mut self, record: &ProgressRecord, source_stats: &mut SourceStats) -> Outcome<()> {
        self.servers.check_slots()?;
        if self.options.follows && !record.shards.is_empty() {
            return Err(StepError::Spoiled(
                "the source's keyspace events since the interruption are lost".to_owned(),
            ));
        }
        let what = if self.options.checks { "checked" } else { "copied" };
        self.import_state.begin(what, Unit::Keys, 0);
        for (server, shard) in self.servers.firsts().zip(&self.shards) {
            // A SCAN cursor is valid only for the server process that issued it.
            let id = server.connect()?.info("server")?.get("run_id").unwrap_or("").to_owned();
            if record.shards.get(&shard.name).is_some_and(|(known, _)| *known != id) {
                return Err(StepError::Spoiled(format!(
                    "{} has restarted, so the saved SCAN cursor is invalid",
                    server.addr
                )));
            }
            *locked(&shard.id) = id;
            // Order matters: subscribe first, so that the scan or an event covers every change.
            if self.options.follows {
                self.events.push(KeyEventTracker::subscribe(
                    server,
                    shard,
                    self.import_state,
                    &mut source_stats.notes,
                )?);
            }
            let mut dumps = DumpFetcher::open(server, &self.options.selection)?;
            let databases = dumps.databases()?;
            self.import_state.total.fetch_add(databases.values().flatten().sum(), SeqCst);
            if !dumps.libraries(source_stats)? {
                source_stats.notes.push(format!(
                    "{} rejected FUNCTION LIST, so no functions are copied",
                    server.addr
                ));
            }
            if databases.len() == 1 && databases.get(&0) == Some(&None) {
                source_stats
                    .notes
                    .push(format!("{} allows access only to database 0", server.addr));
            }
            if self.options.checks {
                dumps.scan([0, 0], self.import_state, source_stats)?;
            }
        }
        if self.options.follows && !self.options.checks {
            *locked(&self.import_state.followed) = (self.shards.clone(), "events");
        }
        Ok(())
    }

    /// Expiry can continue, because a key that expires too early is recopied when its TTL is
    /// renewed.
    fn holds_expiry(&self) -> bool {
        false
    }

    fn copy(&self, at: usize, from: Position, blocks: &mut BlockBuilder) -> Outcome<()> {
        let (server, shard) =
            self.servers.firsts().zip(&self.shards).nth(at).ok_or(StepError::Elsewhere)?;
        let mut dumps = DumpFetcher::open(server, &self.options.selection)?;
        dumps.events = self.events.get(at).map(Arc::as_ref);
        let from = if let Position::Scan { db, cursor } = from { [db, cursor] } else { [0, 0] };
        dumps.scan(from, self.import_state, blocks)?;
        while let Some(events) = self.events.get(at).filter(|_| !self.is_cut_over.load(SeqCst)) {
            let (started, (keys, count)) = (Instant::now(), events.take(shard));
            dumps.fetch_all(keys, blocks, delete)?;
            blocks.reach(Position::Events { count });
            blocks.flush()?;
            rest(started, || self.is_pausing.load(SeqCst));
        }
        // Copy the function libraries last, because no keyspace event reports their changes.
        dumps.libraries(blocks).map(drop)
    }

    /// Compares nothing before the pause, because events do not reveal every write.
    fn cut_over(&self, _: &TargetClient) -> Outcome<Vec<String>> {
        self.is_pausing.store(true, SeqCst);
        let mut pauses = Vec::new();
        for server in self.servers.firsts() {
            let pause = WritePause::begin(self.import_state, std::slice::from_ref(server))?;
            // A replica publishes the event for a write only after it has received the write.
            if pause.primary.addr != server.addr {
                pause.await_replica(server)?;
            }
            pauses.push(pause);
        }
        for events in &self.events {
            // Wait for two replies, because the first may be to a PING from before the pause.
            let pongs = events.pongs.load(SeqCst);
            pause::until(|| events.pongs.load(SeqCst) >= pongs + 2);
        }
        pauses.iter_mut().try_for_each(|pause| pause.extend(self.import_state))?;
        // Order matters: the set of streams is complete only after catching up.
        pause::catch_up(&self.shards);
        self.events.iter().zip(&self.shards).for_each(|(it, shard)| it.change_streams(shard));
        pause::catch_up(&self.shards);
        self.is_cut_over.store(true, SeqCst);
        locked(&self.import_state.followed).0.clear();
        Ok(pause::notes(self.import_state, pauses))
    }

    fn compare(&self, _: &SourceStats, comparison: &mut KeyComparer) -> Outcome<()> {
        self.servers.check_slots()?;
        let servers: Vec<_> = self.servers.firsts().cloned().collect();
        Verifier::open((self, &servers), self.options, self.import_state)?
            .compare_all(comparison)?;
        comparison.hint = match self.options.follows {
            true => "FLUSHDB, FLUSHALL and SWAPDB cause no keyspace notification.",
            false => "If clients are writing to the source, stop them or pass --follow.",
        };
        Ok(())
    }
}
