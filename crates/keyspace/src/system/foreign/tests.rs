//! Tests how keys that belong to another Raft group after a split are hidden and removed. Random
//! splits on both engines are compared with a reference model.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::backup::ExportOptions;
use quorate_api::namespace::NamespaceId;
use quorate_api::prefix::Prefix;
use quorate_api::shards::Slots;
use quorate_api::{OwnedArgs, Reply, command};
use quorate_engine::testing::ThreadedEngine;
use quorate_engine::{DiskFactory, DiskOptions, EngineFactory as _};

use super::*;
use crate::keyspace::Keyspace;
use crate::layout::slot::{SLOTS, slot};
use crate::snapshot::{GroupCounts, SnapshotRestorer};
use crate::testing::{TestKeyspace, TestRng, audit, engine, hex, records, show, words};

fn range(first: u16, last: u16) -> Slots {
    Slots::all().filter(|slot| (first..=last).contains(&slot))
}

fn of_slots(slots: &Slots, has_databases: bool) -> KeySet {
    KeySet { slots: slots.clone(), has_databases, ..KeySet::default() }
}

/// Returns the keys that stay in `parent`, and the keys of the new namespace `number`.
fn split_off(parent: &KeySet, number: u16, prefixes: &[(u8, &str)]) -> [KeySet; 2] {
    let prefixes = Vec::from_iter(prefixes.iter().map(|&(db, it)| Prefix::new(db, it).unwrap()));
    let namespace = NamespaceId::new(number).unwrap();
    let namespaces = Arc::new(parent.namespaces.with_namespace(namespace, &prefixes).unwrap());
    [
        KeySet { namespaces: Arc::clone(&namespaces), ..parent.clone() },
        KeySet { namespaces, namespace, slots: Slots::all(), has_databases: false },
    ]
}

fn keep(play: &mut TestKeyspace, slots: &Slots, databases: bool, versioned: bool) {
    play.entry(|keyspace| keyspace.keep_only(&of_slots(slots, databases), versioned).unwrap());
}

fn housekeep_to_the_end(play: &mut TestKeyspace) {
    while play.keyspace.housekeeping_due(play.now_ms).unwrap() {
        play.entry(|keyspace| keyspace.housekeep(64, 64).unwrap());
    }
}

fn remove_all_foreign(play: &mut TestKeyspace) {
    play.entry(|keyspace| keyspace.remove_foreign().unwrap());
    housekeep_to_the_end(play);
    assert!(!play.keyspace.has_foreign());
}

fn fill(play: &mut TestKeyspace, prefix: &str, keys: usize, value: &str) {
    let pairs = Vec::from_iter((0..keys).map(|n| format!("{prefix}{n} {value}")));
    play.say(&format!("MSET {}", pairs.join(" ")));
}

fn names(reply: &Reply) -> Vec<String> {
    let Reply::Array(items) = reply else { panic!("{reply:?}") };
    let name = |item: &Reply| match item {
        Reply::Array(row) => show(&row[0]),
        item => show(item),
    };
    items.iter().map(|item| name(item).trim_matches('"').to_owned()).collect()
}

/// Two keyspaces, one on each engine, and what they should hold.
struct Model {
    plays: [TestKeyspace; 2],
    rng: TestRng,
    /// Own and foreign keys, with their deadlines.
    keys: BTreeMap<(u8, String), Option<u64>>,
    own: KeySet,
    caches: BTreeSet<(u8, &'static str)>,
    /// False if the run uses only the features of cluster format 4.
    has_prefixes: bool,
}

const PREFIXES: [(u8, &str); 8] =
    [(0, "k"), (0, "k1"), (0, "k12"), (0, "{tag}"), (3, ""), (3, "k"), (3, "k1"), (3, "{")];

impl Model {
    fn owns(&self, db: u8, key: &str) -> bool {
        self.own.contains(db, key.as_bytes())
    }

    fn is_cached(&self, db: u8, key: &[u8]) -> bool {
        self.caches.is_empty()
            || self.caches.iter().any(|(of, it)| *of == db && key.starts_with(it.as_bytes()))
    }

    fn toggle_cache(&mut self) {
        let (db, prefix) = self.rng.pick(&PREFIXES);
        let mut action = "REMOVE FORCE";
        if !self.caches.remove(&(db, prefix)) {
            self.caches.insert((db, prefix));
            action = "ADD";
        }
        let prefix = if prefix.is_empty() { "\"\"" } else { prefix };
        assert!(!self.run(0, &format!("CACHE.{action} {db} {prefix}")).is_error());
    }

    /// Like the router, swaps only databases that the group owns entirely.
    fn swap(&mut self) {
        let is_own = [0, 3].map(|db| key_set::coverage(&self.own, db)) == [Coverage::Full; 2];
        if is_own && self.run(0, "SWAPDB 0 3") == Reply::Ok {
            let keys = std::mem::take(&mut self.keys).into_iter();
            self.keys = keys.map(|((db, key), deadline)| ((3 - db, key), deadline)).collect();
        }
    }

    fn entry(&mut self, work: impl Fn(&mut Keyspace)) {
        self.plays.iter_mut().for_each(|play| play.entry(&work));
    }

    /// Within an entry a read may wait for the disk.
    fn run(&mut self, db: u8, line: &str) -> Reply {
        let [one, other] = self.plays.each_mut().map(|play| {
            play.db = db;
            play.apply(&words(line))
        });
        assert_eq!(one, other, "{line}");
        one
    }

    fn write(&mut self) {
        let db = self.rng.pick(&[0, 0, 0, 0, 3]);
        let key = format!("{}k{}", self.rng.pick(&["", "", "{tag}"]), self.rng.below(150));
        if !self.owns(db, &key) {
            return;
        }
        let at = self.plays[0].now_ms + 1 + self.rng.below(300);
        self.run(db, &format!("DEL {key}"));
        self.keys.remove(&(db, key.clone()));
        let (line, deadline) = match self.rng.below(8) {
            0 => return,
            1 | 2 => (format!("SET {key} v PXAT {at}"), Some(at)),
            3 => (format!("HSETEX {key} PXAT {at} FIELDS 1 f v"), Some(at)),
            4 => (format!("RPUSH {key} {} b", "a".repeat(1500)), None),
            _ => (format!("SET {key} v"), None),
        };
        self.run(db, &line);
        self.keys.insert((db, key), deadline);
    }

    /// Lets time pass, and removes all that has expired and a few other records.
    fn housekeep(&mut self) {
        let (now_ms, budget) = (self.plays[0].now_ms + self.rng.below(8), self.rng.pick(&[1, 9]));
        self.plays.iter_mut().for_each(|play| play.now_ms = now_ms);
        self.plays[0].keyspace.take_changes();
        self.entry(|keyspace| _ = keyspace.housekeep(usize::MAX, budget).unwrap());
        self.keys.retain(|_, deadline| deadline.is_none_or(|at| at > now_ms));
        for change in self.plays[0].keyspace.take_changes() {
            let crate::Change::Key { key: (db, key), .. } = &change else { panic!("{change:?}") };
            assert!(self.owns(*db, str::from_utf8(key).unwrap()), "{change:?}");
        }
    }

    fn work(&mut self, steps: u64) {
        for _ in 0..self.rng.below(steps) {
            match self.rng.below(300) {
                0 => {
                    self.run(0, "FLUSHALL");
                    self.keys.clear();
                }
                1..100 => self.housekeep(),
                100 => {
                    self.run(3, "FLUSHDB");
                    self.keys.retain(|(db, _), _| *db != 3);
                }
                101..104 => self.swap(),
                104..107 if self.has_prefixes => self.toggle_cache(),
                _ => self.write(),
            }
        }
        self.check();
    }

    fn keep(&mut self, keys: &KeySet) {
        self.entry(|keyspace| keyspace.keep_only(keys, true).unwrap());
        self.own = keys.clone();
        self.check();
    }

    fn scan(&mut self, db: u8) -> Vec<String> {
        let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
        loop {
            let Reply::Array(page) = self.run(db, &format!("SCAN {cursor} COUNT 7")) else {
                panic!()
            };
            found.extend(names(&page[1]));
            cursor = show(&page[0]).replace('"', "");
            if cursor == "0" {
                found.sort();
                return found;
            }
        }
    }

    fn check(&mut self) {
        let mut all = BTreeSet::new();
        for db in [0, 3] {
            let own = self.keys.keys().filter(|(of, key)| *of == db && self.owns(db, key));
            let own = Vec::from_iter(own.map(|(_, key)| key.clone()));
            assert_eq!(show(&self.run(db, "DBSIZE")), own.len().to_string());
            assert_eq!(names(&self.run(db, "KEYS *")), own);
            assert_eq!(self.scan(db), own);
            let Reply::Array(page) = self.run(db, "KV.LIST \"\" \"\" * * 1000") else { panic!() };
            assert_eq!(names(&page[0]), own);
            let drawn = show(&self.run(db, "RANDOMKEY")).replace('"', "");
            assert!(own.contains(&drawn) || (own.is_empty() && drawn == "nil"), "{drawn}");
            all.extend(own.into_iter().map(|key| (db, key.into_bytes())));
        }
        let policy = self.rng.pick(&["allkeys-random", "volatile-random", "volatile-ttl"]);
        self.run(0, &format!("EVICTION.SET maxmemory-policy {policy}"));
        let victims = self.plays[1].keyspace.freeze().victims(1 << 30, 1 << 20, 7).unwrap().keys;
        let cached = all.iter().filter(|(db, key)| self.is_cached(*db, key));
        let cached = BTreeSet::from_iter(cached.cloned());
        assert!(victims.is_subset(&cached), "{policy}");
        assert!(policy != "allkeys-random" || victims == cached);
        let databases = self.plays[0].keyspace.store.system.databases.get();
        if !databases.is_counting_caches() {
            let counted: u64 = databases.rows().map(|(db, _)| databases.cache_tally(db).keys).sum();
            assert_eq!(counted, cached.len() as u64);
        }
        audit(&self.plays[0].keyspace);

        // The memory engine continues from the disk engine's snapshot.
        let stream = self.plays[1].snapshot();
        assert!(stream == self.plays[0].snapshot());
        assert_eq!(GroupCounts::of(&stream).unwrap().counts.keys, all.len() as u64);
        let mut restore = SnapshotRestorer::new(engine());
        restore.feed(&stream).unwrap();
        self.plays[0].keyspace = restore.finish().unwrap();
        self.plays[0].keyspace.listen_to_all(true);
    }

    /// Divides the own keys by random prefixes if possible, and otherwise by slots.
    fn divide(&mut self, number: u16) -> [KeySet; 2] {
        let own = &self.own;
        let mut prefixes = Vec::from_iter((0..3).map(|_| self.rng.pick(&PREFIXES)));
        prefixes.retain(|&(db, it)| key_set::has_all_slots(own, db) && self.owns(db, it));
        if self.has_prefixes && !prefixes.is_empty() && self.rng.below(4) > 0 {
            return split_off(own, number, &prefixes);
        }
        let (middle, stripe) = (self.rng.below(SLOTS.into()), self.rng.pick(&[1000, 7000]));
        let is_given = |slot: u16| ((u64::from(slot) + middle) / stripe).is_multiple_of(2);
        [
            KeySet { slots: own.slots.filter(|slot| !is_given(slot)), ..own.clone() },
            KeySet { slots: own.slots.filter(is_given), has_databases: false, ..own.clone() },
        ]
    }

    /// The next split may begin before the foreign keys of this one are gone.
    fn split(&mut self, number: u16) {
        let (before, parts) = (self.own.clone(), self.divide(number));
        if self.rng.below(4) > 0 {
            self.entry(|keyspace| keyspace.count_keys(&parts));
        }
        self.work(300);
        self.keep(&parts[0]);
        self.work(60);
        match self.rng.below(3) {
            0 => self.keep(&parts[1]),
            1 => self.keep(&before),
            _ => {}
        }
        self.entry(|keyspace| keyspace.remove_foreign().unwrap());
        self.work(100);
    }
}

fn compare_with_model(seed: u64) {
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions { cache_bytes: 256 * 1024, flush_bytes: 256 * 1024 };
    let mut disk = DiskFactory::new(options).fresh(dir.path()).unwrap();
    disk.seal(b"").unwrap();
    let keyspace = Keyspace::open(Box::new(ThreadedEngine::inline(disk))).unwrap();
    let plays = [TestKeyspace::default(), TestKeyspace { keyspace, ..TestKeyspace::default() }];
    let (rng, keys, caches) = (TestRng(seed), BTreeMap::new(), BTreeSet::new());
    let has_prefixes = !seed.is_multiple_of(3);
    let mut model = Model { plays, rng, keys, own: KeySet::all(), caches, has_prefixes };
    model.entry(|keyspace| keyspace.system_put(crate::CLUSTER_FORMAT, vec![5].into()).unwrap());
    model.run(0, &format!("{} KEA", command::spec(quorate_api::CommandId::KeyEvents).name));
    (0..300).for_each(|_| model.write());
    (2..5).for_each(|number| model.split(number));
    model.plays.iter_mut().for_each(housekeep_to_the_end);
    model.check();
    let own = model.keys.keys().filter(|(db, key)| model.owns(*db, key)).count();
    assert_eq!(records(model.plays[1].keyspace.engine(), &[space::META]).len(), own);
    let record = model.plays[1].keyspace.store.system.databases.get().encode();
    assert!(record.len() == 452 || (!model.caches.is_empty() && record[452] == 0x20));
}

#[test]
fn random_splits_match_a_model_and_leave_no_foreign_record() {
    let given = std::env::var("QUORATE_TEST_SEED").ok().map(|seed| seed.parse().unwrap());
    let first: u64 = given.unwrap_or(1);
    let seeds = if std::env::var("QUORATE_TEST_ALL").is_ok() { 120 } else { 12 };
    for seed in first..first + seeds {
        println!("QUORATE_TEST_SEED={seed} cargo test -p quorate-keyspace random_splits");
        compare_with_model(seed);
    }
}

#[test]
fn a_split_of_precounted_slots_scans_no_keys_and_cleans_up_in_small_steps() {
    let mut play = TestKeyspace::in_format(4);
    fill(&mut play, "k", 3000, "v");
    let parts = [range(0, 3999), range(4000, 7999)];
    let sets = [of_slots(&parts[0], true), of_slots(&parts[1], false)];
    play.entry(|keyspace| keyspace.count_keys(&sets));
    assert!(play.keyspace.is_counting());
    housekeep_to_the_end(&mut play);
    play.entry(|keyspace| keyspace.count_keys(&sets));
    assert!(!play.keyspace.is_counting());
    for slots in [&parts[0], &Slots::default(), &Slots::all(), &range(0, 7999), &parts[1]] {
        play.keyspace.take_spent();
        keep(&mut play, slots, true, false);
        assert!(play.keyspace.take_spent().records < 30, "{slots}");
        audit(&play.keyspace);
    }
    let (held, live) = (play.keyspace.used_bytes(), play.keyspace.evictable_bytes().unwrap());
    assert!(live < held / 3 && !play.keyspace.housekeeping_due(play.now_ms).unwrap());
    play.entry(|keyspace| keyspace.remove_foreign().unwrap());
    assert!(play.keyspace.used_bytes() < held / 3);
    let round = play.entry(|keyspace| keyspace.housekeep(0, 100).unwrap());
    assert!((50..=100).contains(&round.cleared) && round.more, "{round:?}");
}

#[test]
fn a_split_by_prefixes_reads_few_records_however_many_keys_it_keeps() {
    let mut play = TestKeyspace::in_format(5);
    fill(&mut play, "a", 1000, "v");
    fill(&mut play, "m", 10, "v");
    play.say("SELECT 3");
    fill(&mut play, "a", 1000, "v");
    let [before, _] = split_off(&KeySet::all(), 2, &[(0, "z")]);
    let parts = split_off(&before, 3, &[(0, "m"), (3, "")]);
    play.entry(|keyspace| keyspace.count_keys(&parts));
    housekeep_to_the_end(&mut play);
    for keys in [&parts[1], &before, &parts[0]] {
        play.keyspace.take_spent();
        play.entry(|keyspace| keyspace.keep_only(keys, false).unwrap());
        assert!(play.keyspace.take_spent().records < 30, "{keys:?}");
        audit(&play.keyspace);
    }
    assert_eq!(play.say("SWAPDB 1 3"), "(Err) database 3 can't be swapped during a split");
    play.entry(|keyspace| keyspace.remove_foreign().unwrap());
    play.entry(|keyspace| keyspace.housekeep(0, 10).unwrap());
    assert!(!play.keyspace.has_foreign() && play.keyspace.has_garbage());
}

#[test]
fn reads_do_bounded_work_among_many_keys_of_another_namespace() {
    let mut play = TestKeyspace::in_format(5);
    play.say("SELECT 3");
    fill(&mut play, "hidden", 5000, "v");
    play.say("SET own v");
    let [_, own] = split_off(&KeySet::all(), 2, &[(3, "o")]);
    play.entry(|keyspace| keyspace.keep_only(&own, false).unwrap());
    let read = |line: &str| {
        let (args, budget) = (OwnedArgs::new(words(line)), crate::ReadBudget::of_a_turn());
        let spec = command::lookup(args.as_args().at(0)).unwrap();
        let read = play.keyspace.read(&budget, play.now_ms, 3, spec, args.as_args());
        let Ok(crate::ReadOutcome::Reply(reply)) = read else {
            panic!("{line} exceeds its budget")
        };
        reply
    };
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    for _ in 0..5 {
        assert_eq!(read("RANDOMKEY"), Reply::bulk(b"own"));
        let Reply::Array(page) = read(&format!("SCAN {cursor}")) else { panic!() };
        found.extend(names(&page[1]));
        cursor = show(&page[0]).replace('"', "");
    }
    assert_eq!((cursor.as_str(), found), ("0", vec!["own".to_owned()]));
    assert_eq!(read("SLOT.COUNT 0"), Reply::Int(0));
    assert_eq!(read(&format!("SLOT.COUNT {}", slot(b"own"))), Reply::Int(1));
    let half = play.keyspace.freeze().upper_half(own.namespace, &own.slots).unwrap();
    assert!((1..1000).contains(&(half.unwrap().1 - u64::from(SLOTS))));
}

#[test]
fn keys_of_another_raft_group_are_not_evicted_exported_or_swapped() {
    let mut play = TestKeyspace::in_format(4);
    play.say("MSET own-key 1 foreign-key 2");
    play.say("EVICTION.SET maxmemory-policy allkeys-lru");
    keep(&mut play, &range(slot(b"own-key"), slot(b"own-key")), true, true);
    let export = ExportOptions { target: quorate_rdb::Target::Any, is_functions_only: false };
    let file = play.keyspace.rdb_file(export).next_part(1 << 20).unwrap().unwrap();
    let file = String::from_utf8_lossy(&file);
    assert!(file.contains("own-key") && !file.contains("foreign-key"), "{file}");
    assert_eq!(play.say("SWAPDB 0 1"), "(Err) database 0 can't be swapped during a split");
    let args = OwnedArgs::new(["EVICT", &u64::MAX.to_string(), "own-key", "foreign-key"]);
    let evict = command::spec(quorate_api::CommandId::Evict);
    assert_eq!(play.entry(|it| it.apply(0, evict, args.as_args()).unwrap()), Reply::Int(1));
    keep(&mut play, &Slots::all(), true, true);
    assert_eq!(play.say("KEYS *"), "[\"foreign-key\"]");
    assert!(!play.keyspace.has_foreign());
}

#[test]
fn after_a_split_the_root_group_has_the_versioned_keys_and_the_shard_the_redis_keys() {
    let [mut root, mut child] = [(); 2].map(|()| {
        let mut play = TestKeyspace::in_format(4);
        for line in ["VKV.LEASE GRANT 60 ID 7", "VKV.PUT v 1 LEASE 7", "VKV.PUT v 2", "SET a 1"] {
            assert!(!matches!(play.run(line), Reply::Error(_)), "{line}");
        }
        play.say("BACKUP.RECORD 0 0 content");
        play.say("ALARM.SET 0 1");
        play.say("SELECT 5");
        play.say("SET b 2");
        keep(&mut play, &Slots::default(), false, true);
        assert!(play.keyspace.databases().is_empty() && play.keyspace.has_foreign());
        play
    });
    keep(&mut child, &Slots::all(), true, false);
    assert_eq!((child.keyspace.databases().len(), child.keyspace.versioned().leases), (2, 0));
    assert_eq!(GroupCounts::of(&child.snapshot()).unwrap().counts.versioned_keys, Some(0));
    assert_eq!(child.say("VKV.RANGE v"), "(Err) the versioned keys are in the root");
    assert!(child.keyspace.raised_alarms().is_empty() && child.keyspace.backups().0 == 0);
    assert!(root.keyspace.raised_alarms() == [0] && root.keyspace.backups().0 == 1);
    let spaces = |play: &mut TestKeyspace| {
        remove_all_foreign(play);
        audit(&play.keyspace);
        BTreeSet::from_iter(records(play.keyspace.engine(), &[]).keys().map(|key| key[0]))
    };
    assert_eq!(spaces(&mut child), [space::SYSTEM, space::META, space::SLOT].into());
    assert!(spaces(&mut root).iter().all(|it| !(space::META..=space::FIELDS).contains(it)));
    assert_eq!((root.keyspace.versioned().keys, root.keyspace.versioned().leases), (1, 1));
}

#[test]
fn the_record_of_foreign_slots_and_key_counts_has_its_documented_bytes() {
    let mut play = TestKeyspace::in_format(4);
    play.say("MSET a 1 b 2");
    play.entry(|keyspace| keyspace.count_keys(&[of_slots(&range(0, 0x1fff), true)]));
    keep(&mut play, &range(0, 0x1fff), false, true);
    let foreign = format!("0000000400001fff0100{:016x}{}00", 1, "00".repeat(31 * 8));
    let counts = format!("00000001040000000400001fff{}", "00".repeat(16));
    let bytes = play.keyspace.store.system.databases.get().encode();
    assert_eq!(hex(&bytes[452..]), format!("06{foreign}{counts}"));
}

#[test]
fn the_split_point_divides_a_slot_range_into_about_equal_bytes() {
    let mut play = TestKeyspace::in_format(4);
    let upper = |play: &TestKeyspace, slots: &Slots| {
        play.keyspace
            .freeze()
            .upper_half(NamespaceId::DEFAULT, slots)
            .unwrap()
            .map(|(half, _)| half)
    };
    assert_eq!(upper(&play, &range(100, 199)), Some(range(150, 199)));
    assert_eq!(upper(&play, &range(7, 7)), None);

    // One slot in the lowest quarter has a third of all keys, so its side needs fewer slots.
    fill(&mut play, "key:", 4000, &"v".repeat(100));
    fill(&mut play, "{b}:", 2000, &"v".repeat(100));
    let first = *upper(&play, &Slots::all()).unwrap().ranges()[0].start();
    assert!((slot(b"b") + 1..6000).contains(&first), "{first}");

    // A key in the last of the slots outweighs all others.
    play.say(&format!("SET a {}", "v".repeat(4 << 20)));
    assert_eq!(upper(&play, &range(0, slot(b"a"))), Some(range(slot(b"a"), slot(b"a"))));
}
