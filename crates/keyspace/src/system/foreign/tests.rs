//! Tests how keys that belong to another Raft group after a split are hidden and removed. Random
//! splits on both engines are compared with a reference model.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::backup::Export;
use quorate_api::{OwnedArgs, Reply, command};
use quorate_engine::testing::Attended;
use quorate_engine::{DiskFactory, DiskOptions, EngineFactory as _};

use super::*;
use crate::keyspace::Keyspace;
use crate::layout::slot::slot;
use crate::snapshot::{Census, Restore};
use crate::testing::{Dice, Play, audit, engine, hex, records, show, words};

fn range(first: u16, last: u16) -> Slots {
    Slots::all().filter(|slot| (first..=last).contains(&slot))
}

fn keep(play: &mut Play, slots: &Slots, databases: bool, versioned: bool) {
    play.entry(|keyspace| keyspace.keep_only(slots, databases, versioned).unwrap());
}

fn housekeep_to_the_end(play: &mut Play) {
    while play.keyspace.housekeeping_due(play.now_ms).unwrap() {
        play.entry(|keyspace| keyspace.housekeep(64, 64).unwrap());
    }
}

fn remove_all_foreign(play: &mut Play) {
    play.entry(|keyspace| keyspace.remove_foreign().unwrap());
    housekeep_to_the_end(play);
    assert!(!play.keyspace.has_foreign());
}

fn fill(play: &mut Play, prefix: &str, keys: usize, value: &str) {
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
    plays: [Play; 2],
    dice: Dice,
    /// Own and foreign keys, with their deadlines.
    keys: BTreeMap<(u8, String), Option<u64>>,
    slots: Slots,
    databases: bool,
}

impl Model {
    fn owns(&self, db: u8, key: &str) -> bool {
        if db == 0 { self.slots.contains(slot(key.as_bytes())) } else { self.databases }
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
        let db = self.dice.pick(&[0, 0, 0, 0, 3]);
        let key = format!("{}k{}", self.dice.pick(&["", "", "{tag}"]), self.dice.below(150));
        if !self.owns(db, &key) {
            return;
        }
        let at = self.plays[0].now_ms + 1 + self.dice.below(300);
        self.run(db, &format!("DEL {key}"));
        self.keys.remove(&(db, key.clone()));
        let (line, deadline) = match self.dice.below(8) {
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
        let (now_ms, budget) = (self.plays[0].now_ms + self.dice.below(8), self.dice.pick(&[1, 9]));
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
        for _ in 0..self.dice.below(steps) {
            match self.dice.below(300) {
                0 => {
                    self.run(0, "FLUSHALL");
                    self.keys.clear();
                }
                1..100 => self.housekeep(),
                _ => self.write(),
            }
        }
        self.check();
    }

    fn keep(&mut self, slots: &Slots, databases: bool) {
        self.entry(|keyspace| keyspace.keep_only(slots, databases, true).unwrap());
        (self.slots, self.databases) = (slots.clone(), databases);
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
        let policy = self.dice.pick(&["allkeys-random", "volatile-random", "volatile-ttl"]);
        self.run(0, &format!("EVICTION.SET maxmemory-policy {policy}"));
        let victims = self.plays[1].keyspace.freeze().victims(1 << 30, 1 << 20, 7).unwrap().keys;
        assert!(victims.is_subset(&all), "{policy}");
        assert!(policy != "allkeys-random" || victims == all);
        audit(&self.plays[0].keyspace);

        // The engine in memory goes on from the other one's snapshot.
        let stream = self.plays[1].snapshot();
        assert!(stream == self.plays[0].snapshot());
        assert_eq!(Census::of(&stream).unwrap().counts.keys, all.len() as u64);
        let mut restore = Restore::new(engine());
        restore.feed(&stream).unwrap();
        self.plays[0].keyspace = restore.finish().unwrap();
        self.plays[0].keyspace.listen_to_all(true);
    }

    /// The next split may begin before the foreign keys of this one are gone.
    fn split(&mut self) {
        let (before, had_databases) = (self.slots.clone(), self.databases);
        let (middle, stripe) = (self.dice.below(SLOTS.into()), self.dice.pick(&[1000, 7000]));
        let is_given = |slot: u16| ((u64::from(slot) + middle) / stripe).is_multiple_of(2);
        let parts = [before.filter(|slot| !is_given(slot)), before.filter(is_given)];
        if self.dice.below(4) > 0 {
            self.entry(|keyspace| keyspace.count_slots(&parts));
        }
        self.work(300);
        self.keep(&parts[0], had_databases);
        self.work(60);
        match self.dice.below(3) {
            0 => self.keep(&parts[1], false),
            1 => self.keep(&before, had_databases),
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
    let keyspace = Keyspace::open(Box::new(Attended::inline(disk))).unwrap();
    let plays = [Play::default(), Play { keyspace, ..Play::default() }];
    let (dice, keys, slots) = (Dice(seed), BTreeMap::new(), Slots::all());
    let mut model = Model { plays, dice, keys, slots, databases: true };
    model.entry(|keyspace| keyspace.system_put(crate::CLUSTER_FORMAT, vec![4].into()).unwrap());
    model.run(0, &format!("{} KEA", command::spec(quorate_api::CommandId::KeyEvents).name));
    (0..300).for_each(|_| model.write());
    (0..3).for_each(|_| model.split());
    model.plays.iter_mut().for_each(housekeep_to_the_end);
    model.check();
    let own = model.keys.keys().filter(|(db, key)| model.owns(*db, key)).count();
    assert_eq!(records(model.plays[1].keyspace.engine(), &[space::META]).len(), own);
    assert_eq!(model.plays[1].keyspace.store.system.databases.get().encode().len(), 452);
}

#[test]
fn random_splits_show_what_a_model_shows_and_leave_no_foreign_record() {
    let given = std::env::var("QUORATE_TEST_SEED").ok().map(|seed| seed.parse().unwrap());
    let first: u64 = given.unwrap_or(1);
    let seeds = if std::env::var("QUORATE_TEST_ALL").is_ok() { 60 } else { 6 };
    for seed in first..first + seeds {
        println!("QUORATE_TEST_SEED={seed} cargo test -p quorate-keyspace random_splits");
        compare_with_model(seed);
    }
}

#[test]
fn counted_slots_are_kept_without_reading_their_keys_and_removed_in_small_steps() {
    let mut play = Play::in_format(4);
    fill(&mut play, "k", 3000, "v");
    let parts = [range(0, 3999), range(4000, 7999)];
    play.entry(|keyspace| keyspace.count_slots(&parts));
    assert!(play.keyspace.is_counting());
    housekeep_to_the_end(&mut play);
    play.entry(|keyspace| keyspace.count_slots(&parts));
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
fn foreign_keys_are_not_evicted_exported_or_swapped() {
    let mut play = Play::in_format(4);
    play.say("MSET own-key 1 foreign-key 2");
    play.say("EVICTION.SET maxmemory-policy allkeys-lru");
    keep(&mut play, &range(slot(b"own-key"), slot(b"own-key")), true, true);
    let export = Export { target: quorate_rdb::Target::Any, is_functions_only: false };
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
fn the_root_keeps_the_versioned_keys_and_its_child_all_others() {
    let [mut root, mut child] = [(); 2].map(|()| {
        let mut play = Play::in_format(4);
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
    assert_eq!(Census::of(&child.snapshot()).unwrap().counts.versioned_keys, Some(0));
    assert_eq!(child.say("VKV.RANGE v"), "(Err) the versioned keys are in the root");
    assert!(child.keyspace.raised_alarms().is_empty() && child.keyspace.backups().0 == 0);
    assert!(root.keyspace.raised_alarms() == [0] && root.keyspace.backups().0 == 1);
    let spaces = |play: &mut Play| {
        remove_all_foreign(play);
        audit(&play.keyspace);
        BTreeSet::from_iter(records(play.keyspace.engine(), &[]).keys().map(|key| key[0]))
    };
    assert_eq!(spaces(&mut child), [space::SYSTEM, space::META, space::SLOT].into());
    assert!(spaces(&mut root).iter().all(|it| !(space::META..=space::FIELDS).contains(it)));
    assert_eq!((root.keyspace.versioned().keys, root.keyspace.versioned().leases), (1, 1));
}

#[test]
fn the_record_has_its_documented_bytes() {
    let mut play = Play::in_format(4);
    play.say("MSET a 1 b 2");
    play.entry(|keyspace| keyspace.count_slots(&[range(0, 0x1fff)]));
    keep(&mut play, &range(0, 0x1fff), false, true);
    let foreign = format!("0000000400001fff0100{:016x}{}00", 1, "00".repeat(31 * 8));
    let counts = format!("00000001040000000400001fff{}", "00".repeat(16));
    let bytes = play.keyspace.store.system.databases.get().encode();
    assert_eq!(hex(&bytes[452..]), format!("06{foreign}{counts}"));
}

#[test]
fn the_upper_half_has_about_half_of_the_bytes() {
    let mut play = Play::in_format(4);
    let upper = |play: &Play, slots: &Slots| {
        play.keyspace.freeze().upper_half(slots).unwrap().map(|(half, _)| half)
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
