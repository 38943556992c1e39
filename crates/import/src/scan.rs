//! Imports with SCAN and DUMP from a server that does not allow PSYNC. With `--follow`, each key
//! that changes is copied again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use quorate_api::OwnedArgs;
use quorate_api::limits::DATABASES;
use quorate_client::halt::{Halt, Outcome, key_name};
use quorate_client::progress::Unit;
use quorate_client::redis::connection::{Endpoint, put_command};
use quorate_resp::Value;

use super::blocks::Blocks;
use super::board::{Board, Shard, locked};
use super::compare::{CLOCKS_MS, Comparison};
use super::dumps::Dumps;
use super::events::Events;
use super::job::now_ms;
use super::mapping::Mapping;
use super::options::Options;
use super::pause::{self, Pause};
use super::record::{Position, Record};
use super::servers::Servers;
use super::sink::Sink as _;
use super::source::Source;
use super::survey::Survey;

/// The rest between two rounds of changed keys, in which the changes of a busy key add up to one.
const REST_MIN: Duration = Duration::from_millis(50);
const REST_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Scan<'a> {
    options: &'a Options,
    board: &'a Arc<Board>,
    addr: String,
    servers: Servers,
    shards: Vec<Arc<Shard>>,
    /// Of each shard, if they are followed.
    events: Vec<Arc<Events>>,
    is_pausing: AtomicBool,
    is_cut_over: AtomicBool,
}

impl<'a> Scan<'a> {
    pub(crate) fn open(
        server: &Endpoint,
        options: &'a Options,
        board: &'a Arc<Board>,
    ) -> Outcome<Self> {
        let servers = Servers::discover(server)?;
        let shards = servers.shards.iter().map(|(name, _)| Shard::new(name)).collect();
        let (addr, (events, is_pausing, is_cut_over)) = (server.addr.clone(), Default::default());
        Ok(Self { options, board, addr, servers, shards, events, is_pausing, is_cut_over })
    }
}

/// Removes a key that the source no longer has.
pub(crate) fn delete(blocks: &mut Blocks, db: u64, key: &[u8]) -> Outcome<()> {
    match db < DATABASES.into() {
        true => blocks.command(db, OwnedArgs::new([b"DEL", key]).as_args()),
        false => Ok(()),
    }
}

/// Rests after a round that began at `started`, for as long as it took: a busy large key must not
/// keep the source busy dumping it.
pub(crate) fn rest(started: Instant, is_pausing: impl Fn() -> bool) {
    let rested = Instant::now() + started.elapsed().clamp(REST_MIN, REST_MAX);
    std::thread::sleep(REST_MIN);
    pause::until(|| is_pausing() || Instant::now() >= rested);
}

impl Source for Scan<'_> {
    fn identity(&self) -> String {
        let how = if self.options.follows { "that is followed" } else { "that is read once" };
        format!("a scan of {}{} {how}", self.addr, self.servers.layout())
    }

    fn shards(&self) -> &[Arc<Shard>] {
        &self.shards
    }

    fn prepare(&mut self, record: &Record, survey: &mut Survey) -> Outcome<()> {
        survey.notes.extend(self.servers.notes(self.options)?);
        self.servers.check_slots()?;
        if self.options.follows && !record.shards.is_empty() {
            return Err(Halt::Spoiled(
                "the source's keyspace events since the interruption are lost".to_owned(),
            ));
        }
        let what = if self.options.checks { "checked" } else { "copied" };
        self.board.begin(what, Unit::Keys, 0);
        for (server, shard) in self.servers.firsts().zip(&self.shards) {
            // A cursor means nothing to another process.
            let id = server.connect()?.info("server")?.get("run_id").unwrap_or("").to_owned();
            if record.shards.get(&shard.name).is_some_and(|(known, _)| *known != id) {
                return Err(Halt::Spoiled(format!(
                    "{} has restarted, so the saved SCAN cursor is invalid",
                    server.addr
                )));
            }
            *locked(&shard.id) = id;
            // Order matters: a change is either seen by the scan, or told.
            if self.options.follows {
                self.events.push(Events::subscribe(server, shard, self.board, &mut survey.notes)?);
            }
            let mut dumps = Dumps::open(server, &self.options.selection)?;
            let databases = dumps.databases()?;
            self.board.total.fetch_add(databases.values().flatten().sum(), SeqCst);
            if !dumps.libraries(survey)? {
                survey.notes.push(format!(
                    "{} rejected FUNCTION LIST, so no functions are copied",
                    server.addr
                ));
            }
            if databases.len() == 1 && databases.get(&0) == Some(&None) {
                survey.notes.push(format!("{} allows access only to database 0", server.addr));
            }
            if self.options.checks {
                dumps.scan([0, 0], self.board, survey)?;
            }
        }
        if self.options.follows && !self.options.checks {
            *locked(&self.board.followed) = (self.shards.clone(), "events");
        }
        Ok(())
    }

    /// A key that expires too early is copied again when it is renewed.
    fn holds_expiry(&self) -> bool {
        false
    }

    fn copy(&self, at: usize, from: Position, blocks: &mut Blocks) -> Outcome<()> {
        let (server, shard) =
            self.servers.firsts().zip(&self.shards).nth(at).ok_or(Halt::Elsewhere)?;
        let mut dumps = Dumps::open(server, &self.options.selection)?;
        dumps.events = self.events.get(at).map(Arc::as_ref);
        let from = if let Position::Scan { db, cursor } = from { [db, cursor] } else { [0, 0] };
        dumps.scan(from, self.board, blocks)?;
        while let Some(events) = self.events.get(at).filter(|_| !self.is_cut_over.load(SeqCst)) {
            let (started, (keys, count)) = (Instant::now(), events.take(shard));
            dumps.fetch_all(keys, blocks, delete)?;
            blocks.reach(Position::Events { count });
            blocks.flush()?;
            rest(started, || self.is_pausing.load(SeqCst));
        }
        // Last, because no event tells when they change.
        dumps.libraries(blocks).map(drop)
    }

    fn cut_over(&self) -> Outcome<Vec<String>> {
        self.is_pausing.store(true, SeqCst);
        let mut pauses = Vec::new();
        for server in self.servers.firsts() {
            let pause = Pause::begin(self.board, std::slice::from_ref(server))?;
            // A replica tells of a write only when it has it.
            if pause.primary.addr != server.addr {
                pause.await_replica(server)?;
            }
            pauses.push(pause);
        }
        for events in &self.events {
            // The first answer may be to a PING from before the pause.
            let pongs = events.pongs.load(SeqCst);
            pause::until(|| events.pongs.load(SeqCst) >= pongs + 2);
        }
        pauses.iter_mut().try_for_each(|pause| pause.extend(self.board))?;
        // Order matters: only now have all streams been seen.
        pause::catch_up(&self.shards);
        self.events.iter().zip(&self.shards).for_each(|(it, shard)| it.change_streams(shard));
        pause::catch_up(&self.shards);
        self.is_cut_over.store(true, SeqCst);
        locked(&self.board.followed).0.clear();
        Ok(pause::notes(self.board, pauses))
    }

    fn compare(&self, _: &Survey, comparison: &mut Comparison) -> Outcome<()> {
        self.servers.check_slots()?;
        let servers: Vec<_> = self.servers.firsts().cloned().collect();
        compare((self, &servers), self.options, self.board, comparison)?;
        comparison.hint = match self.options.follows {
            true => "FLUSHDB, FLUSHALL and SWAPDB cause no keyspace notification.",
            false => "If clients are writing to the source, stop them or pass --follow.",
        };
        Ok(())
    }
}

/// Compares the cluster with what `servers`, the shards of a source, have now.
pub(crate) fn compare(
    (source, servers): (&dyn Source, &[Endpoint]),
    options: &Options,
    board: &Board,
    comparison: &mut Comparison,
) -> Outcome<()> {
    let (selection, mapping) = (&options.selection, &options.selection.mapping);
    let open = |server| Dumps::open(server, &options.selection);
    let mut shards = servers.iter().map(open).collect::<Outcome<Vec<_>>>()?;
    let mut sizes = BTreeMap::<u64, u64>::new();
    for dumps in &mut shards {
        for (db, keys) in dumps.databases()? {
            *sizes.entry(db).or_default() += keys.unwrap_or(0);
        }
    }
    board.begin("compared", Unit::Keys, sizes.values().sum());
    for dumps in &mut shards {
        comparison.tolerance_ms = if dumps.is_exact { 0 } else { CLOCKS_MS };
        dumps.libraries(comparison)?;
        dumps.scan([0, 0], board, comparison)?;
    }
    let found = comparison.target.sizes(mapping, None)?;
    for db in found.keys().filter_map(|db| mapping.source_database(*db)) {
        sizes.entry(db).or_default();
    }
    // While expiry is held back, the cluster has even the expired keys that the source counts.
    let is_exact = source.holds_expiry() && !selection.has_patterns();
    let lasting = match is_exact || selection.has_patterns() {
        true => None,
        false => lasting_keys(&mut shards)?,
    };
    if !is_exact && lasting.is_none() && comparison.keys_max < u64::MAX {
        let note = "key counts are not compared, because the source does not report them or a \
                    pattern excludes some keys; only a comparison of all keys can detect missing \
                    keys";
        comparison.notes.push(note.to_owned());
    }
    for (db, size) in sizes.into_iter().filter(|_| !options.selection.merges) {
        let Some(to) = mapping.database(db) else { continue };
        let found = found.get(&to).copied().unwrap_or(0);
        let least = lasting.as_ref().and_then(|lasting| lasting.get(&db)).copied().unwrap_or(0);
        if found < least || (found != size && is_exact) {
            comparison.differ_in_size(to, size, found);
        }
        if found > 0 && (found != size || !is_exact) && comparison.wants_keys() {
            find_extras([db, to], mapping, &mut shards, comparison)?;
        }
    }
    Ok(())
}

/// How many keys of each database have no deadline; `None` if a shard does not tell.
fn lasting_keys(shards: &mut [Dumps<'_>]) -> Outcome<Option<BTreeMap<u64, u64>>> {
    let mut lasting = BTreeMap::new();
    for dumps in shards {
        let Some(info) = dumps.keyspace()? else { return Ok(None) };
        // A hash goes with its last field.
        let figures = ["keys=", "expires=", "subexpiry=", "keys_with_volatile_items="];
        let [keys, expiring @ ..] = figures.map(|figure| info.databases(figure));
        keys.for_each(|(db, keys)| *lasting.entry(db).or_default() += keys);
        for (db, count) in expiring.into_iter().flatten() {
            lasting.entry(db).and_modify(|keys: &mut u64| *keys = keys.saturating_sub(count));
        }
    }
    Ok(Some(lasting))
}

/// Looks for keys that the cluster has in its database `to`, and the source lacks in its `db`.
fn find_extras(
    [db, to]: [u64; 2],
    mapping: &Mapping,
    shards: &mut [Dumps<'_>],
    comparison: &mut Comparison,
) -> Outcome<()> {
    let (Comparison { target, differences, keys_max, .. }, mut seen) = (comparison, 0);
    target.each_page(to, mapping, |target, keys| {
        seen += keys.len() as u64;
        let mut keys =
            Vec::from_iter(keys.iter().filter_map(|it| mapping.source_name(it)).map(Vec::from));
        shards.iter_mut().try_for_each(|dumps| dumps.keep_missing(db, &mut keys))?;
        let keys = Vec::from_iter(keys.iter().map(|key| mapping.name(key)));
        let mut commands = Vec::new();
        put_command(&mut commands, &["SELECT", &to.to_string()]);
        keys.iter().for_each(|key| put_command(&mut commands, &[b"PEXPIRETIME", key.as_slice()]));
        let deadlines = target.read(&commands, 1 + keys.len())?;
        let settled_ms = (now_ms() + CLOCKS_MS).cast_signed();
        for (key, deadline) in keys.iter().zip(deadlines.iter().skip(1)) {
            if matches!(deadline, Value::Int(ms) if *ms == -1 || *ms > settled_ms) {
                differences.add(format!("{}: the source lacks it", key_name(to, key)));
            }
        }
        Ok(seen < *keys_max)
    })
}
