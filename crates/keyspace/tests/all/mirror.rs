//! Compares the disk engine with the memory engine for every command in the command table, in a
//! process that is repeatedly killed with SIGKILL.
//!
//! The content of entry n is derived from n and the seed. After each kill, the test rebuilds the
//! memory engine by replaying entries up to the last entry that the disk engine has retained. Both
//! engines must then hold byte-identical records, including the digest. A mirror engine applies the
//! subsequent entries to both engines and compares every read.
//!
//! To specify the seed and the number of process runs:
//!
//! ```text
//! QUORATE_TEST_SEED=7 QUORATE_MIRROR_LIVES=200 \
//!     cargo test -p quorate-keyspace --test all mirror -- --nocapture
//! ```

mod arguments;
mod changes;

use std::io::BufRead;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_api::command::Flags;
use quorate_api::{Spec, command};
use quorate_engine::testing::{MirrorEngine, ThreadedEngine};
use quorate_engine::{
    DiskFactory, DiskOptions, Engine, EngineError, EngineFactory, MemoryEngine, Reader as _,
};
use quorate_keyspace::{
    CLUSTER_FORMAT, EntryContext, Keyspace, ReadBudget, ReadOutcome, RecordAccess, WatchRef,
};

use self::arguments::call;

const SEED: &str = "QUORATE_TEST_SEED";
const LIVES: &str = "QUORATE_MIRROR_LIVES";
/// The environment variable that passes the data directory to the child process that is killed.
const CHILD: &str = "QUORATE_MIRROR_CHILD";
/// The default number of process runs, each of which ends with a kill.
const LIVES_DEFAULT: u64 = 4;
/// Buffers so small that everything is flushed, compacted, evicted and read back all the time.
const SMALL: DiskOptions = DiskOptions { cache_bytes: 256 * 1024, flush_bytes: 96 * 1024 };
/// This entry raises the cluster format, so that the newest format encounters records of an older
/// format.
const UPGRADE_INDEX: u64 = 100;
/// Commands that empty or scan everything are rare.
const RARE: [&str; 4] = ["FLUSHDB", "FLUSHALL", "SWAPDB", "KEYS"];

struct TestRng(u64);

impl TestRng {
    fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.roll() % bound
    }

    fn index(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(bound as u64)).unwrap()
    }

    fn word(&mut self, choices: &[&str]) -> Vec<u8> {
        choices[self.index(choices.len())].as_bytes().to_vec()
    }

    fn text(&mut self, bound: u64) -> Vec<u8> {
        self.below(bound).to_string().into_bytes()
    }

    fn key(&mut self) -> Vec<u8> {
        let n = self.below(400);
        match self.below(200) {
            // A key that is too long for the disk engine's tree.
            0 => vec![b'l'; 60_000 + usize::try_from(n * 13).unwrap()],
            1..30 => format!("{{tag{}}}:{n}", n % 7).into_bytes(),
            _ => format!("key:{n}").into_bytes(),
        }
    }

    /// Returns the key of a collection, usually one of a few keys, so that the collections grow.
    fn collection(&mut self, prefix: &str) -> Vec<u8> {
        if self.below(20) == 0 {
            self.key()
        } else {
            format!("{prefix}:{}", self.below(6)).into_bytes()
        }
    }

    fn member(&mut self) -> Vec<u8> {
        format!("m{}", self.below(600)).into_bytes()
    }

    fn keys(&mut self) -> Vec<Vec<u8>> {
        (0..=self.below(4)).map(|_| self.key()).collect()
    }

    fn value(&mut self) -> Vec<u8> {
        let byte = b'a' + u8::try_from(self.below(26)).unwrap();
        match self.below(40) {
            0 => vec![byte; self.index(40_000)],
            1..10 => self.text(1_000_000),
            _ => vec![byte; self.index(600)],
        }
    }

    /// Returns one of a few scores, so that many are equal. Occasionally the score is infinite.
    fn score(&mut self) -> Vec<u8> {
        match self.below(40) {
            0 => self.word(&["inf", "-inf", "-0", "0x1p-3"]),
            1..10 => format!("{}.5", self.below(100)).into_bytes(),
            _ => self.number(),
        }
    }

    /// Returns `numkeys`, followed by the keys of several sorted sets.
    fn sorted_sets(&mut self) -> Vec<Vec<u8>> {
        let keys: Vec<_> = (0..=self.below(2)).map(|_| self.collection("z")).collect();
        [vec![keys.len().to_string().into_bytes()], keys].concat()
    }

    fn number(&mut self) -> Vec<u8> {
        (i64::try_from(self.below(2_000)).unwrap() - 1_000).to_string().into_bytes()
    }
}

/// True for a read, and for a write that can appear in the log. A script is logged as the commands
/// that it called, and SORT as the list that it produced.
fn is_of_keys(spec: &Spec) -> bool {
    let is_tried =
        spec.flags.has(Flags::TRIED) || (spec.is_write() && spec.flags.has(Flags::SEEKS));
    (spec.is_write() || spec.is_read()) && !is_tried
}

/// One of the commands that touch keys.
fn any_command(writes: bool, rng: &mut TestRng) -> &'static Spec {
    let all: Vec<_> = command::all().filter(|spec| is_of_keys(spec)).collect();
    loop {
        let spec = all[rng.index(all.len())];
        let rare = RARE.contains(&spec.name) && rng.below(40) > 0;
        if spec.is_write() == writes && !rare {
            return spec;
        }
    }
}

fn timestamp_of(index: u64) -> u64 {
    1_700_000_000_000 + index * 20
}

/// A transaction that watches a key.
fn transact(keyspace: &mut Keyspace, db: u8, index: u64, rng: &mut TestRng) -> quorate_api::Reply {
    let key = rng.key();
    let watch = WatchRef { db, key: &key, revision: 0, seen: rng.below(index << 20) };
    let now_ms = timestamp_of(index);
    let calls: Vec<_> = (0..3)
        .map(|_| {
            let spec = any_command(true, rng);
            (spec, call(spec, now_ms, rng))
        })
        .collect();
    let calls = calls.iter().map(|(spec, args)| (db, *spec, args.as_args()));
    keyspace.transact([watch], calls).unwrap()
}

/// Applies entry `index` of `seed`: the same on every engine.
fn apply(keyspace: &mut Keyspace, seed: u64, index: u64) {
    let mut rng = TestRng(seed ^ index.wrapping_mul(0x2545_f491_4f6c_dd1d));
    let now_ms = timestamp_of(index);
    keyspace.begin(EntryContext { index, timestamp_ms: now_ms, seed: rng.roll() });
    if index == UPGRADE_INDEX {
        keyspace.system_put(CLUSTER_FORMAT, vec![3].into()).unwrap();
    }
    for _ in 0..=rng.below(12) {
        let db = u8::try_from(rng.below(3)).unwrap();
        let (client, sequence) = (format!("client{}", rng.below(5)), rng.below(50));
        let named = rng.below(10) == 0;
        if named && keyspace.once_before(client.as_bytes(), sequence, 7).unwrap().is_some() {
            continue;
        }
        let reply = if rng.below(10) == 0 {
            transact(keyspace, db, index, &mut rng)
        } else {
            let spec = any_command(rng.below(8) > 0, &mut rng);
            keyspace.apply(db, spec, call(spec, now_ms, &mut rng).as_args()).unwrap()
        };
        if named {
            keyspace.once_after(client.as_bytes(), sequence, 7, &reply).unwrap();
        }
    }
    if index.is_multiple_of(5) {
        keyspace.housekeep(64, 256).unwrap();
        keyspace
            .update_indexes(quorate_keyspace::IndexingLimits {
                records_max: 64,
                ..Default::default()
            })
            .unwrap();
    }
    keyspace.finish().unwrap();
}

/// Executes a random read as a node does: from memory if possible, and otherwise from a frozen
/// state.
fn read(keyspace: &mut Keyspace, rng: &mut TestRng) {
    let now_ms = keyspace.timestamp_ms();
    let spec = any_command(false, rng);
    let (db, args) = (u8::try_from(rng.below(3)).unwrap(), call(spec, now_ms, rng));
    let answer = match keyspace.read(&ReadBudget::of_a_turn(), now_ms, db, spec, args.as_args()) {
        Err(EngineError::Deferred(_)) => {
            let frozen = keyspace.freeze();
            let answer = frozen.read(&ReadBudget::of_an_entry(), now_ms, db, spec, args.as_args());
            keyspace.admit(frozen.end());
            answer
        }
        answer => answer,
    };
    assert!(matches!(answer, Ok(ReadOutcome::Reply(_))), "{}: {answer:?}", spec.name);
}

/// Prefetches the records of some random writes, as a node does.
fn read_ahead(keyspace: &mut Keyspace, rng: &mut TestRng) {
    let now_ms = keyspace.timestamp_ms();
    let mut needs = Vec::new();
    for _ in 0..=rng.below(4) {
        let (db, spec) = (u8::try_from(rng.below(3)).unwrap(), any_command(true, rng));
        let args = call(spec, now_ms, rng);
        let args = args.as_args();
        for at in spec.key_positions(args) {
            keyspace.add_needs_of(
                &RecordAccess::Key { db, command: spec.id, args, at },
                0,
                &mut needs,
            );
        }
    }
    let Some(fetch) = keyspace.fetch(&needs) else { return };
    let read = fetch.run().into();
    if rng.below(2) == 0 {
        keyspace.admit(read);
    } else {
        keyspace.hold(read).unwrap();
    }
}

/// Replays the entries of `seed` up to `applied` into a memory engine.
fn replayed(seed: u64, applied: u64) -> MemoryEngine {
    let mut engine = MemoryEngine::new();
    if applied == 0 {
        return engine;
    }
    let mut keyspace = Keyspace::open(Box::new(MemoryEngine::new())).unwrap();
    (1..=applied).for_each(|index| apply(&mut keyspace, seed, index));
    let copied = keyspace.view().visit(b"", b"", &mut |key, value| {
        engine.put(key, value.to_bytes()).unwrap();
        ControlFlow::Continue(())
    });
    copied.unwrap();
    engine.write(applied).unwrap();
    engine
}

/// Opens the disk engine in `dir`, compares it with the replayed state, and mirrors it with a
/// memory engine.
fn mirrored(dir: &Path, seed: u64) -> (Keyspace, u64) {
    let factory = DiskFactory::new(SMALL);
    let disk = factory.open(dir).unwrap().unwrap_or_else(|| {
        let mut fresh = factory.fresh(dir).unwrap();
        fresh.seal(b"").unwrap();
        fresh
    });
    let applied = disk.applied();
    let mirror = MirrorEngine::new(ThreadedEngine::threaded(disk), replayed(seed, applied));
    (Keyspace::open(Box::new(mirror)).unwrap(), applied)
}

/// One run of the child process, which applies entries and reads until it is killed.
fn live(dir: &Path, seed: u64) {
    let (mut keyspace, applied) = mirrored(dir, seed);
    println!("opened at {applied}");
    let mut rng = TestRng(seed ^ applied);
    for index in applied + 1.. {
        if rng.below(2) == 0 {
            read_ahead(&mut keyspace, &mut rng);
        }
        let copy = if rng.below(8) == 0 { keyspace.read_only_copy() } else { None };
        apply(&mut keyspace, seed, index);
        keyspace.release();
        if let Some(mut copy) = copy {
            assert_eq!(copy.applied(), index - 1);
            (0..4).for_each(|_| read(&mut copy, &mut rng));
        }
        for _ in 0..rng.below(6) {
            read(&mut keyspace, &mut rng);
        }
        keyspace.engine_mut().maintain(64);
        if index.is_multiple_of(64) {
            println!("at {index} durable {}", keyspace.engine().durable_applied());
        }
    }
}

fn number_of(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

/// Runs a child process for a while and kills it. Returns the last index that the child reported as
/// durable.
fn one_life(dir: &Path, seed: u64, durable: u64, rng: &mut TestRng) -> u64 {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "mirror::the_disk_engine_matches_the_memory_engine_after_repeated_sigkills",
        ])
        .args(["--nocapture", "--test-threads=1"])
        .env(CHILD, dir)
        .env(SEED, seed.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // Kill the child shortly after this many reports, so that a flush, a compaction or neither is
    // in progress.
    let (reports, mut told, mut until) = (1 + rng.below(12), 0, durable);
    let mut lines = std::io::BufReader::new(child.stdout.take().unwrap()).lines();
    while told < reports {
        let Some(line) = lines.next() else {
            panic!("a life ended by itself: {}; seed {seed}", child.wait().unwrap());
        };
        let line = line.unwrap();
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["opened", "at", index] => {
                let index: u64 = index.parse().unwrap();
                assert!(index >= durable, "{durable} was durable, {index} is left; seed {seed}");
            }
            ["at", _, "durable", index] => {
                until = index.parse().unwrap();
                told += 1;
            }
            _ => {}
        }
    }
    std::thread::sleep(Duration::from_micros(rng.below(30_000)));
    child.kill().unwrap();
    child.wait().unwrap();
    until
}

#[test]
fn the_disk_engine_matches_the_memory_engine_after_repeated_sigkills() {
    if let Ok(dir) = std::env::var(CHILD) {
        return live(Path::new(&dir), number_of(SEED, 0));
    }
    let seed = number_of(SEED, 1);
    let lives = number_of(LIVES, LIVES_DEFAULT);
    println!("{SEED}={seed} {LIVES}={lives} cargo test -p quorate-keyspace --test all mirror");
    let dir = tempfile::tempdir().unwrap();
    let mut rng = TestRng(seed);
    let mut durable = 0;
    for _ in 0..lives {
        durable = one_life(dir.path(), seed, durable, &mut rng);
    }
    let (_, applied) = mirrored(dir.path(), seed);
    println!("{lives} lives: entry {durable} was durable, the last kill left {applied}");
    assert!(applied >= durable && applied > 0);
}

#[test]
fn the_generator_produces_a_valid_argument_count_for_every_key_command() {
    for spec in command::all().filter(|spec| is_of_keys(spec)) {
        for seed in 0..50 {
            let args = call(spec, timestamp_of(1), &mut TestRng(seed));
            assert!(spec.arity_fits(args.as_args().len()), "{}", spec.name);
        }
    }
}
