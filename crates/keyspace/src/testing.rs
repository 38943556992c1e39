//! Provides test support: a keyspace that executes commands given as text, and a consistency check
//! of all its records.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_api::{Kind, OwnedArgs, Reply, command, double};
use quorate_engine::{Engine, FoundValue, Reader};

use crate::context::budget::ReadBudget;
use crate::keyspace::{Keyspace, ReadOutcome};
use crate::layout::index_counts::KeyCount;
use crate::layout::list_reply::ListFormat;
use crate::layout::record::Record;
use crate::layout::revision::EntryContext;
use crate::layout::{slot, space, system_space};
use crate::snapshot::{SnapshotRestorer, export};
use crate::types::dictionary::CollectionMeta;
use crate::types::sorted_set::fences::FENCES_MAX;
use crate::types::{list, packed};

/// The time at which every test keyspace starts.
pub(crate) const START_MS: u64 = 1_700_000_000_000;

/// A fresh engine.
pub(crate) fn engine() -> Box<dyn Engine> {
    Box::new(quorate_engine::MemoryEngine::new())
}

/// A test keyspace, with the timestamp of its next entry.
pub(crate) struct TestKeyspace {
    pub(crate) keyspace: Keyspace,
    pub(crate) now_ms: u64,
    pub(crate) db: u8,
}

impl Default for TestKeyspace {
    fn default() -> Self {
        let keyspace = Keyspace::open(engine()).expect("a fresh keyspace");
        Self { keyspace, now_ms: START_MS, db: 0 }
    }
}

impl TestKeyspace {
    /// A fresh keyspace of a cluster in this format. The default is format 1.
    pub(crate) fn in_format(format: u8) -> Self {
        Self::on(engine(), format)
    }

    /// As [`TestKeyspace::in_format`], on an empty `engine`.
    pub(crate) fn on(engine: Box<dyn Engine>, format: u8) -> Self {
        let keyspace = Keyspace::open(engine).expect("a fresh keyspace");
        let mut play = Self { keyspace, now_ms: START_MS, db: 0 };
        play.set_format(format);
        play
    }

    /// Raises the cluster format, in an entry of its own.
    pub(crate) fn set_format(&mut self, format: u8) {
        let record = Bytes::from(vec![format]);
        self.entry(|keyspace| {
            keyspace.system_put(system_space::CLUSTER_FORMAT, record).expect("put");
        });
    }

    /// Runs `work` as one entry.
    pub(crate) fn entry<T>(&mut self, work: impl FnOnce(&mut Keyspace) -> T) -> T {
        let index = self.keyspace.applied() + 1;
        let seed = index.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.keyspace.begin(EntryContext { index, timestamp_ms: self.now_ms, seed });
        let result = work(&mut self.keyspace);
        self.keyspace.finish().expect("the entry is written");
        result
    }

    /// Applies a command, given as arguments, as an entry of its own.
    pub(crate) fn apply(&mut self, words: &[Vec<u8>]) -> Reply {
        let (db, args) = (self.db, OwnedArgs::new(words));
        let spec = command::lookup(args.as_args().at(0)).expect("a command of the table");
        self.entry(|keyspace| keyspace.apply(db, spec, args.as_args()).expect("applied"))
    }

    /// Executes a read at the test keyspace's current time.
    pub(crate) fn read(&self, line: &str) -> ReadOutcome {
        let args = OwnedArgs::new(words(line));
        let spec = command::lookup(args.as_args().at(0)).expect("a command of the table");
        let budget = ReadBudget::of_an_entry();
        self.keyspace.read(&budget, self.now_ms, self.db, spec, args.as_args()).expect("read")
    }

    /// Executes a read that needs no later timestamp, without counting it, and with its lists in
    /// `form`.
    pub(crate) fn reply_in(&self, form: ListFormat, line: &str) -> Reply {
        let args = OwnedArgs::new(words(line));
        let spec = command::lookup(args.as_args().at(0)).expect("a command of the table");
        let (budget, view) = (ReadBudget::of_an_entry(), self.keyspace.freeze());
        let read = || view.read(&budget, self.now_ms, self.db, spec, args.as_args());
        match budget.with_form(form, read).expect("read") {
            ReadOutcome::Reply(reply) => reply,
            waits @ ReadOutcome::NeedsTimestamp(_) => panic!("{line}: {waits:?}"),
        }
    }

    /// Executes a command line as a client would see it. A write is applied. A read is executed, if
    /// necessary after an entry with a later timestamp. The read must return the same reply inside
    /// an entry, and with encoded lists.
    pub(crate) fn run(&mut self, line: &str) -> Reply {
        let words = words(line);
        let spec = command::lookup(&words[0]).expect("a command of the table");
        if spec.is_write() {
            return self.apply(&words);
        }
        let reply = loop {
            match self.read(line) {
                ReadOutcome::Reply(reply) => break reply,
                ReadOutcome::NeedsTimestamp(timestamp_ms) => {
                    assert!(
                        timestamp_ms <= self.now_ms && timestamp_ms > self.keyspace.timestamp_ms()
                    );
                    self.entry(|_| ());
                }
            }
        };
        if matches!(reply, Reply::Array(_) | Reply::Set(_) | Reply::Map(_))
            && !spec.name.contains("RAND")
        {
            let encoded = self.reply_in(ListFormat::Encoded, line);
            assert!(expand_all(encoded) == reply, "{line}: encoded");
        }
        // Inside of an entry, SCAN returns other cursors.
        let is_random = spec.tips.contains(&"nondeterministic_output") && spec.name != "OBJECT";
        if !is_random && !["REVISIONS", "SCAN"].contains(&spec.name) {
            assert_eq!(self.apply(&words), reply, "{line}: read and applied");
        }
        reply
    }

    /// As [`TestKeyspace::run`], with the reply as text.
    pub(crate) fn say(&mut self, line: &str) -> String {
        if let Some(db) = line.strip_prefix("SELECT ") {
            self.db = db.parse().expect("a database");
            return "OK".to_owned();
        }
        if let Some(ms) = line.strip_prefix("wait ") {
            self.now_ms += ms.parse::<u64>().expect("milliseconds");
            return String::new();
        }
        show(&self.run(line))
    }

    /// The whole snapshot of the current state.
    pub(crate) fn snapshot(&self) -> Vec<u8> {
        let mut stream = Vec::new();
        export(&*self.keyspace.view(), &mut |piece| {
            stream.extend_from_slice(piece);
            ControlFlow::Continue(())
        })
        .expect("exported");
        stream
    }
}

/// Expands the encoded lists in `reply`, at any depth.
fn expand_all(reply: Reply) -> Reply {
    match quorate_api::encoded::expand(reply) {
        Reply::Array(items) => Reply::Array(items.into_iter().map(expand_all).collect()),
        Reply::Map(pairs) => {
            Reply::Map(pairs.into_iter().map(|it| (it.0, expand_all(it.1))).collect())
        }
        other => other,
    }
}

/// Executes command lines on a new keyspace and compares the replies. Then checks all records, and
/// that a snapshot of them can be restored.
pub(crate) fn play(lines: &[(&str, &str)]) {
    play_on(TestKeyspace::default(), lines);
}

/// Like `play`, but uses the keyspace of the given `play`.
pub(crate) fn play_on(mut play: TestKeyspace, lines: &[(&str, &str)]) {
    println!("~ fresh");
    for (line, expected) in lines {
        let reply = play.say(line);
        println!("~ {line}\n= {reply}");
        assert_eq!(reply, *expected, "{line}");
    }
    audit(&play.keyspace);
    let stream = play.snapshot();
    let mut restore = SnapshotRestorer::new(engine());
    restore.feed(&stream).expect("fed");
    let restored = restore.finish().expect("restored");
    assert_eq!(restored.digest(), play.keyspace.digest());
    let again = TestKeyspace { keyspace: restored, ..TestKeyspace::default() };
    assert_eq!(again.snapshot(), stream);
}

/// Splits a line into arguments as redis-cli does: at spaces, with double quotes and `\xNN` and
/// `\"` in them.
pub(crate) fn words(line: &str) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    let mut bytes = line.bytes().peekable();
    while let Some(byte) = bytes.next() {
        let mut word = Vec::new();
        match byte {
            b' ' => continue,
            b'"' => {
                while let Some(byte) = bytes.next().filter(|byte| *byte != b'"') {
                    match byte {
                        b'\\' => match bytes.next() {
                            Some(b'x') => {
                                let hex = [bytes.next(), bytes.next()].map(Option::unwrap);
                                let hex = String::from_utf8(hex.to_vec()).unwrap();
                                word.push(u8::from_str_radix(&hex, 16).unwrap());
                            }
                            Some(escaped) => word.push(escaped),
                            None => panic!("an unfinished escape in {line}"),
                        },
                        byte => word.push(byte),
                    }
                }
            }
            byte => {
                word.push(byte);
                while let Some(byte) = bytes.next_if(|byte| *byte != b' ') {
                    word.push(byte);
                }
            }
        }
        words.push(word);
    }
    words
}

/// A reply as text, on one line.
pub(crate) fn show(reply: &Reply) -> String {
    match reply {
        Reply::Ok => "OK".to_owned(),
        Reply::Simple(text) => text.to_string(),
        Reply::Error(error) => format!("({:?}) {}", error.code, error.message),
        Reply::Int(number) => number.to_string(),
        Reply::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Reply::Nil => "nil".to_owned(),
        Reply::NilArray => "nil array".to_owned(),
        Reply::Array(items) => {
            let items: Vec<_> = items.iter().map(show).collect();
            format!("[{}]", items.join(" "))
        }
        Reply::Set(items) => {
            let mut items: Vec<_> = items.iter().map(show).collect();
            items.sort();
            format!("~[{}]", items.join(" "))
        }
        Reply::Map(pairs) => {
            let items: Vec<_> = pairs.iter().flat_map(|(a, b)| [show(a), show(b)]).collect();
            format!("{{{}}}", items.join(" "))
        }
        Reply::Double(number) => double(*number),
        other => format!("{other:?}"),
    }
}

/// All records whose key starts with `prefix`.
pub(crate) fn records(reader: &dyn Reader, prefix: &[u8]) -> BTreeMap<Vec<u8>, Bytes> {
    let mut found = BTreeMap::new();
    reader
        .visit(prefix, &[], &mut |key, value| {
            if !key.starts_with(prefix) {
                return ControlFlow::Break(());
            }
            found.insert(key.to_vec(), value.to_bytes());
            ControlFlow::Continue(())
        })
        .expect("visited");
    found
}

/// Checks that a sorted set's members are in order, and that its fences have the right counts.
fn audit_order(engine: &dyn Engine, record: &Record<'_>) {
    let score = |value: &[u8]| f64::from_be_bytes(value.try_into().unwrap());
    let by_score = |one: &(f64, Vec<u8>), other: &(f64, Vec<u8>)| {
        one.0.partial_cmp(&other.0).unwrap().then_with(|| one.1.cmp(&other.1))
    };
    if !record.head().is_spread {
        let members = packed::elements(record.payload());
        let members: Vec<_> = members.map(|it| (score(it.value), it.name.to_vec())).collect();
        assert!(members.is_sorted_by(|one, other| by_score(one, other).is_lt()), "{members:?}");
        return;
    }
    let set = CollectionMeta::decode(record.payload()).unwrap();
    let all = |tag| records(engine, space::sub(set.object, &[tag]).as_slice());
    let members = all(0).into_iter().map(|(key, value)| (score(&value), key[14..].to_vec()));
    let mut members: Vec<_> = members.collect();
    members.sort_by(by_score);
    let order: Vec<_> = all(1).into_keys().map(|key| key[10..].to_vec()).collect();
    let in_order: Vec<_> = order.iter().map(|place| place[8..].to_vec()).collect();
    assert_eq!(in_order, members.into_iter().map(|(_, name)| name).collect::<Vec<_>>(), "order");
    let level = |level: u8| {
        let count = |value: Bytes| u64::from_be_bytes(value[..].try_into().unwrap());
        let fences = all(2 + level).into_iter();
        Vec::from_iter(fences.map(|(key, value)| (key[10..].to_vec(), count(value))))
    };
    assert_eq!(u32::try_from(level(0).len()).unwrap(), set.fences, "fences");
    assert_eq!(level(set.top_level + 1), []);
    let is_narrow = |fences: usize| set.top_level == 0 || fences <= FENCES_MAX as usize;
    assert!(is_narrow(level(set.top_level).len()));
    for nth in 0..=set.top_level {
        let (fences, above) = (level(nth), level(nth + 1));
        let first = fences.first().map(|(place, _)| place);
        assert!(first.map_or(set.fences == 0, Vec::is_empty), "the first stretch has a fence");
        assert!(above.iter().all(|(place, _)| fences.iter().any(|(it, _)| it == place)));
        let below = nth.checked_sub(1).map(level).unwrap_or_default();
        for (at, (fence, count)) in fences.iter().enumerate() {
            let is_inside = |place: &Vec<u8>| {
                place >= fence && fences.get(at + 1).is_none_or(|(next, _)| place < next)
            };
            let inside = order.iter().filter(|place| is_inside(place)).count() as u64;
            assert_eq!(*count, inside, "stretch {at} of level {nth}");
            let is_held = at == 0 || above.iter().any(|(place, _)| place == fence);
            assert!((nth > 0 || inside <= 2048) && (inside > 0 || is_held), "{inside} in {at}");
            assert!(is_narrow(below.iter().filter(|(place, _)| is_inside(place)).count()));
        }
    }
    assert!(set.fences > 0 || order.len() <= 2048, "{} members without fences", order.len());
}

/// Checks that each large collection has as many elements as its key's record says, and that all
/// elements belong to a key or will be removed.
fn audit_elements(engine: &dyn Engine) {
    let mut spread = BTreeMap::new();
    for value in records(engine, &[space::META]).into_values() {
        let record = Record::decode(FoundValue::Given(value)).unwrap();
        if record.kind() == Kind::Zset {
            audit_order(engine, &record);
        }
        if record.head().is_spread {
            let number =
                |at: usize| u64::from_be_bytes(record.payload()[at..at + 8].try_into().unwrap());
            // For every type, the payload starts with the object ID and the number of elements.
            let is_list = record.kind() == Kind::List;
            let count =
                if is_list { list::tests::layout::audit(engine, &record) } else { number(8) };
            assert!(spread.insert(number(0), count).is_none(), "one object, two keys");
        }
    }
    let mut counts: BTreeMap<u64, u64> = BTreeMap::new();
    for key in records(engine, &[space::SUB]).into_keys() {
        let object = u64::from_be_bytes(key[1..9].try_into().unwrap());
        if spread.contains_key(&object) {
            *counts.entry(object).or_default() += u64::from(key[9] == 0);
        } else {
            let orphan = engine.get(system_space::orphan_key(object).as_slice()).unwrap();
            assert!(orphan.is_some(), "elements of {object} that nobody will clear");
        }
    }
    for (object, count) in spread {
        assert_eq!(counts.get(&object).copied().unwrap_or_default(), count, "elements of {object}");
    }
}

/// Checks that a snapshot of this state could be read.
fn audit_snapshot(keyspace: &Keyspace) {
    let mut reader = crate::snapshot::StreamReader::default();
    let exported = export(&*keyspace.view(), &mut |piece| {
        reader.feed(piece, &mut |_| Ok(())).expect("a snapshot that can be read");
        ControlFlow::Continue(())
    });
    exported.unwrap();
    reader.finish().unwrap();
}

/// Checks that all indexes and counts match the records of the keys.
pub(crate) fn audit(keyspace: &Keyspace) {
    let engine = keyspace.engine();
    audit_elements(engine);
    audit_snapshot(keyspace);
    let databases = engine.get(system_space::databases_key().as_slice()).unwrap().unwrap();
    let mut databases = crate::layout::database::Databases::decode(&databases).unwrap();
    databases.caches = system_space::caches(engine).unwrap().into();
    let (mut slots, mut expiries) = (BTreeSet::new(), BTreeSet::new());
    let mut counts: BTreeMap<(u32, bool), KeyCount> = BTreeMap::new();
    let mut counted = databases.clone();
    let subsets = counted.counts.iter_mut().map(|split| &mut split.counts);
    for subset in subsets.chain(counted.cache_counts.as_deref_mut()) {
        subset.databases.iter_mut().for_each(|(_, tallies)| tallies.fill(KeyCount::default()));
    }
    for (meta, value) in records(engine, &[space::META]) {
        let physical = u32::from_be_bytes(meta[1..5].try_into().unwrap());
        let key = space::user_key_of_meta(&meta).unwrap();
        let record = Record::decode(FoundValue::Given(value)).unwrap();
        let db = databases.logical(physical);
        let is_foreign = db.is_some_and(|db| databases.is_foreign(db, key));
        let mut count = |indexes: &mut BTreeSet<Vec<u8>>, index: &[u8]| {
            counts.entry((physical, is_foreign)).or_default().count(index, 1);
            db.into_iter().for_each(|db| counted.count(db, key, index, 1));
            indexes.insert(index.to_vec());
        };
        count(&mut slots, space::slot(physical, slot::position(key), key).as_slice());
        if let Some(expire_ms) = record.expire_ms() {
            count(&mut expiries, space::expiry(expire_ms, physical, key).as_slice());
        }
    }
    assert_eq!(databases.counts, counted.counts, "the counts of a split");
    assert_eq!(databases.cache_counts, counted.cache_counts, "the counts of the caches");
    let keys_of = |prefix| records(engine, &[prefix]).into_keys().collect::<BTreeSet<_>>();
    assert_eq!(keys_of(space::SLOT), slots, "the slot index");
    // For a flushed database, the entries of the expiry index may already be removed.
    let live =
        |index: &Vec<u8>| databases.logical(space::parts_of_expiry(index).unwrap().1).is_some();
    let indexed = keys_of(space::EXPIRY);
    assert!(indexed.is_subset(&expiries), "the expiry index names too much");
    let (indexed, expiries): (BTreeSet<_>, BTreeSet<_>) =
        (indexed.into_iter().filter(live).collect(), expiries.into_iter().filter(live).collect());
    assert_eq!(indexed, expiries, "the expiry index");
    for (db, row) in databases.rows() {
        let [KeyCount { keys, expiring }, foreign] =
            [false, true].map(|it| counts.remove(&(row.physical, it)).unwrap_or_default());
        assert_eq!(databases.foreign_tally(db), foreign, "the foreign keys of database {db}");
        assert_eq!((row.keys, row.expiring), (keys, expiring), "the counts of database {db}");
    }
    for (physical, _) in counts.into_keys() {
        let garbage = engine.get(system_space::garbage_key(physical).as_slice()).unwrap();
        assert!(garbage.is_some(), "records of {physical} that nobody will clear");
    }
}

/// A simple random generator; its seed is printed.
pub(crate) struct TestRng(pub(crate) u64);

impl TestRng {
    pub(crate) fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.roll() % bound
    }

    /// One of `choices`.
    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len() as u64)).unwrap()]
    }
}

/// Bytes as hexadecimal text, for golden tests.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string takes everything");
        text
    })
}
