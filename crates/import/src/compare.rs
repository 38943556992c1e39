//! Verifies a completed copy by reading the source's keys back from the cluster, and comparing
//! values and key counts.
//!
//! The comparison covers logical content, regardless of encoding: values, expiry times of keys and
//! fields, the counters of streams, consumer groups with their pending entries, and the code of
//! function libraries. It ignores when a consumer was last seen, and tolerates differences in keys
//! that expire within `CLOCKS_MS`. Key counts of a running source are not compared if the import
//! selects keys by pattern or merges them with existing keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::Args;
use quorate_client::halt::{Outcome, StepError, key_name};
use quorate_client::redis::connection::{field, items, put_command, text};
use quorate_rdb::{KeyMeta, QuotedName};
use quorate_resp::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::commands;
use super::job::now_ms;
use super::mapping::{KeyFilter, Mapping};
use super::probes::{CheckBuilder, MatchRule, ReadCheck};
use super::sink::{NextPieceFn, Sink};
use super::survey::{KeyCount, ProblemList};
use super::target::TargetClient;
use super::unverified::UnverifiedKeys;

/// The limits of one pipelined batch: the number of reads, and the approximate size of the replies.
const BATCH_PROBES: usize = 4096;
const BATCH_BYTES: usize = 1024 * 1024;
/// The tolerated clock skew between the source, the cluster and the importer's host.
pub(crate) const CLOCKS_MS: u64 = 5000;

pub(crate) struct KeyComparer {
    pub(crate) target: TargetClient,
    /// How many keys of each database are compared.
    pub(crate) keys_max: u64,
    mapping: Mapping,
    merges: bool,
    /// The tolerance for expiry times, which is needed if the source reports only relative TTLs.
    pub(crate) tolerance_ms: u64,
    /// The keys that were compared, by database.
    compared: BTreeMap<u64, u64>,
    /// Overrides the sum of `compared` if most keys were compared in an earlier pass.
    pub(crate) total: Option<u64>,
    libraries: Vec<Vec<u8>>,
    /// The reads that have not been sent yet, each with its key's sequence number and database.
    batch: Vec<(u64, u64, ReadCheck)>,
    batch_bytes: usize,
    /// The sequence number of the current key, and of the last key for which a difference was
    /// found.
    number: u64,
    reported: u64,
    pub(crate) differences: ProblemList,
    /// If set, keys missing from the cluster are listed here instead of in `differences`.
    pub(crate) missing: Option<ProblemList>,
    /// If set, the keys that differ are added to this set for another comparison, because the
    /// source may still be writing those keys.
    pub(crate) deferred: Option<Arc<UnverifiedKeys>>,
    /// A likely cause of differences.
    pub(crate) hint: &'static str,
    pub(crate) notes: Vec<String>,
}

impl KeyComparer {
    pub(crate) fn new(target: TargetClient, selection: &KeyFilter, keys_max: u64) -> Self {
        Self {
            target,
            keys_max,
            mapping: selection.mapping.clone(),
            merges: selection.merges,
            tolerance_ms: 0,
            compared: BTreeMap::new(),
            total: None,
            libraries: Vec::new(),
            batch: Vec::new(),
            batch_bytes: 0,
            number: 0,
            reported: 0,
            differences: ProblemList::default(),
            missing: None,
            deferred: None,
            hint: "",
            notes: Vec::new(),
        }
    }

    pub(crate) fn wants_keys(&self) -> bool {
        self.keys_max > 0
    }

    fn add(&mut self, db: u64, probes: Vec<ReadCheck>, bytes: usize) -> Outcome<()> {
        self.batch.extend(probes.into_iter().map(|probe| (self.number, db, probe)));
        self.batch_bytes += bytes;
        if self.batch.len() >= BATCH_PROBES || self.batch_bytes >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Sends the queued reads, and checks their replies.
    pub(crate) fn flush(&mut self) -> Outcome<()> {
        let (mut commands, mut selected, mut places) = (Vec::new(), None, Vec::new());
        put_command(&mut commands, &["TIME"]);
        let mut count = 1;
        for (_, db, probe) in &self.batch {
            if selected.replace(*db) != Some(*db) {
                put_command(&mut commands, &["SELECT", &db.to_string()]);
                count += 1;
            }
            put_command(&mut commands, &probe.words);
            places.push(count);
            count += 1;
        }
        put_command(&mut commands, &["TIME"]);
        let mut replies = self.target.read(&commands, count + 1)?;
        let no_time = || StepError::Failed("the cluster sent an invalid reply to TIME".to_owned());
        let [from, to] = [replies.first(), replies.last()].map(|it| it.and_then(time_ms));
        let during = [from.ok_or_else(no_time)?, to.ok_or_else(no_time)?];
        let settled_ms = now_ms() + CLOCKS_MS;
        for ((number, db, probe), place) in std::mem::take(&mut self.batch).into_iter().zip(places)
        {
            let reply = replies.get_mut(place).map(|reply| std::mem::replace(reply, Value::Nil));
            let found = (probe.shape)(reply.unwrap_or(Value::Nil));
            let has_expired = probe.deadline_ms.is_some_and(|ms| ms <= settled_ms);
            if !self.agrees(&probe, &found, during) && !has_expired && self.reported != number {
                self.reported = number;
                match (&mut self.missing, &found, probe.words.as_slice()) {
                    (Some(missing), Value::Simple(kind), [_, key]) if kind == "none" => {
                        missing.add(key_name(db, key));
                    }
                    _ => self.differ((db, key_of(&probe)), &difference(&probe, &found)),
                }
            }
        }
        self.batch_bytes = 0;
        Ok(())
    }

    /// Records that the cluster's `key` in its `db` differs, and `how`.
    fn differ(&mut self, (db, key): (u64, &[u8]), how: &str) {
        let at_source = self.mapping.source_database(db).zip(self.mapping.source_name(key));
        match (&self.deferred, at_source) {
            (Some(deferred), Some(key)) => deferred.add(key),
            (Some(deferred), None) => deferred.add_all(),
            (None, _) => self.differences.add(format!("{}: {how}", key_name(db, key))),
        }
    }

    /// Verifies that the cluster has none of `keys`, which are absent from the source's `db`.
    pub(crate) fn expect_absent(&mut self, db: u64, keys: &[Vec<u8>]) -> Outcome<()> {
        let Some(to) = self.mapping.database(db).filter(|_| !keys.is_empty()) else {
            return Ok(());
        };
        let keys = Vec::from_iter(keys.iter().map(|key| self.mapping.name(key)));
        let mut commands = Vec::new();
        put_command(&mut commands, &["SELECT", &to.to_string()]);
        keys.iter().for_each(|key| put_command(&mut commands, &[b"PEXPIRETIME", key.as_slice()]));
        let deadlines = self.target.read(&commands, 1 + keys.len())?;
        let settled_ms = (now_ms() + CLOCKS_MS).cast_signed();
        for (key, deadline) in keys.iter().zip(deadlines.iter().skip(1)) {
            if matches!(deadline, Value::Int(ms) if *ms == -1 || *ms > settled_ms) {
                self.differ((to, key), "the source lacks it");
            }
        }
        Ok(())
    }

    /// Returns how many keys were compared.
    pub(crate) fn compared(&self) -> u64 {
        self.total.unwrap_or_else(|| self.compared.values().sum())
    }

    /// True if the reply `found` is what the read `probe` expects. The read ran between `from_ms`
    /// and `to_ms` on the cluster's clock.
    fn agrees(&self, probe: &ReadCheck, found: &Value, [from_ms, to_ms]: [i64; 2]) -> bool {
        let all = |agree: &dyn Fn(&Value, &Value) -> bool| {
            let (found, expected) = (items(found), items(&probe.expected));
            found.len() == expected.len() && found.iter().zip(expected).all(|(a, b)| agree(a, b))
        };
        match (probe.rule, found, &probe.expected) {
            (MatchRule::Deadline, Value::Int(found @ 0..), Value::Int(expected @ 0..)) => {
                found.abs_diff(*expected) <= self.tolerance_ms
            }
            (MatchRule::DownTo(least), Value::Int(found), Value::Int(most)) => {
                (least.cast_signed()..=*most).contains(found)
            }
            (MatchRule::EqualOrGone, ..) => {
                all(&|one, other| one == other || *one == Value::Int(-2))
            }
            (MatchRule::Since, ..) => all(&|found, expected| {
                let ([Value::Int(idle)], Value::Int(ms)) = (items(found), expected) else {
                    return false;
                };
                if (*idle, *ms) == (-1, 0) {
                    // XNACK has released this pending entry.
                    return true;
                }
                // The cluster treats a negative delivery time as far in the future.
                let since = |now: i64| now.cast_unsigned().saturating_sub(ms.cast_unsigned());
                let least = since(from_ms).saturating_sub(CLOCKS_MS);
                (least..=since(to_ms) + CLOCKS_MS).contains(&idle.unsigned_abs())
            }),
            (_, found, expected) => found == expected,
        }
    }

    /// Compares the cluster's key counts with a snapshot's, allowing for keys that have expired.
    pub(crate) fn count(&mut self, snapshot: &BTreeMap<u64, KeyCount>) -> Outcome<()> {
        let mut sizes = self.target.sizes(&self.mapping, None)?;
        for db in snapshot.keys() {
            sizes.entry(*db).or_default();
        }
        for (db, size) in sizes {
            let KeyCount { keys, expiring } = snapshot.get(&db).copied().unwrap_or_default();
            if size < keys - expiring || (size > keys && !self.merges) {
                self.differ_in_size(db, keys, size);
            }
        }
        Ok(())
    }

    pub(crate) fn differ_in_size(&mut self, db: u64, source: u64, cluster: u64) {
        let text =
            format!("database {db} has {source} keys at the source, {cluster} in the cluster");
        self.differences.add(text);
    }

    /// Finishes the comparison, appends its notes to `notes`, and returns the number of keys
    /// compared.
    pub(crate) fn finish(mut self, notes: &mut Vec<String>) -> Outcome<u64> {
        self.flush()?;
        if !self.libraries.is_empty() {
            let listed = self.target.retry(|it| it.demand(&["FUNCTION", "LIST", "WITHCODE"]))?;
            let has = |code: &[u8]| {
                let mut codes = items(&listed).iter().map(|it| field(it, "library_code"));
                codes.any(|known| matches!(known, Value::Bulk(known) if known == code))
            };
            for code in self.libraries.iter().filter(|code| !has(code)) {
                let head = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
                self.differences.add(format!(
                    "the function library {} is missing or different in the cluster",
                    QuotedName(head)
                ));
            }
        }
        if self.differences.count > 0 {
            let (lines, hint) = (self.differences.lines(), self.hint);
            let text = format!("the cluster differs from the source:{lines}\n{hint}");
            return Err(StepError::Spoiled(text.trim_end().to_owned()));
        }
        notes.append(&mut self.notes);
        Ok(self.compared())
    }
}

/// The time in a reply of TIME.
pub(crate) fn time_ms(reply: &Value) -> Option<i64> {
    let number = |at: usize| text(items(reply).get(at)?)?.parse::<i64>().ok();
    Some(number(0)? * 1000 + number(1)? / 1000)
}

/// Returns the key that `probe` reads.
fn key_of(probe: &ReadCheck) -> &[u8] {
    let is_xinfo = probe.words.first().is_some_and(|name| name == b"XINFO");
    probe.words.get(1 + usize::from(is_xinfo)).map_or(&[][..], Vec::as_slice)
}

/// Describes a difference without quoting the values, which may be secret.
fn difference(probe: &ReadCheck, found: &Value) -> String {
    let names = probe.words.get(probe.words.len() - probe.named..).unwrap_or_default();
    let mut named = names.iter().zip(items(found).iter().zip(items(&probe.expected)));
    let what = probe.what;
    match (found, &probe.expected, named.find(|(_, (one, other))| one != other)) {
        (Value::Error(why), ..) => format!("reading the key from the cluster failed: {why}"),
        (Value::Nil, ..) => "the key is missing from the cluster".to_owned(),
        (Value::Int(found), Value::Int(expected), _) => {
            format!("its {what} is {expected} at the source, {found} in the cluster")
        }
        (.., Some((name, _))) => {
            format!("there is a difference in the {what} {}", QuotedName(name))
        }
        _ => format!("there is a difference in its {what}"),
    }
}

impl Sink for KeyComparer {
    fn key(&mut self, key: &KeyMeta, pieces: NextPieceFn<'_>) -> Outcome<()> {
        self.number += 1;
        *self.compared.entry(key.db).or_default() += 1;
        let mut probes = CheckBuilder::new(key, now_ms() + CLOCKS_MS);
        if self.missing.is_some() {
            probes.add_type();
        }
        while let Some(piece) = pieces()? {
            let bytes = key.name.len() + piece.bytes() + piece.elements() * size_of::<Value>();
            self.add(key.db, probes.of(piece), bytes)?;
        }
        self.add(key.db, probes.finish(), 0)
    }

    fn library(&mut self, code: Vec<u8>) -> Outcome<()> {
        if !self.libraries.contains(&code) {
            self.libraries.push(code);
        }
        Ok(())
    }

    fn wants(&self, db: u64) -> bool {
        self.compared.get(&db).copied().unwrap_or(0) < self.keys_max
    }
}

/// A fixed-size hash bitmap of the keys that an append-only file's commands modify. A false
/// positive only excludes a key from the comparison.
pub(crate) struct TouchedKeys {
    /// The bitmap, indexed by the hash of a key.
    bits: Vec<u64>,
    /// True after a command without keys, such as FLUSHDB, which may have modified any key.
    is_all: bool,
    has_functions: bool,
}

impl Default for TouchedKeys {
    fn default() -> Self {
        Self { bits: vec![0; Self::WORDS], is_all: false, has_functions: false }
    }
}

impl TouchedKeys {
    const WORDS: usize = 1 << 21;

    fn place(key: &[u8]) -> (usize, u64) {
        let hash = xxh3_64(key);
        (usize::try_from(hash >> 32).unwrap_or_default() % Self::WORDS, 1 << (hash % 64))
    }

    pub(crate) fn add(&mut self, args: Args<'_>, mapping: &Mapping) {
        let keys = commands::keys(args);
        let is_function = args.at(0).eq_ignore_ascii_case(b"FUNCTION");
        self.has_functions |= is_function;
        self.is_all |= keys.is_empty() && !is_function;
        for (word, bit) in keys.into_iter().map(|key| Self::place(&mapping.name(key))) {
            self.bits.get_mut(word).into_iter().for_each(|word| *word |= bit);
        }
    }

    /// Returns a sink that passes only the unmodified keys to `comparison`.
    pub(crate) fn without<'a>(&'a self, comparison: &'a mut KeyComparer) -> impl Sink + 'a {
        UntouchedSink(self, comparison)
    }
}

struct UntouchedSink<'a>(&'a TouchedKeys, &'a mut KeyComparer);

impl Sink for UntouchedSink<'_> {
    fn key(&mut self, key: &KeyMeta, pieces: NextPieceFn<'_>) -> Outcome<()> {
        let (word, bit) = TouchedKeys::place(&key.name);
        let is_touched = self.0.bits.get(word).is_some_and(|word| word & bit != 0);
        if is_touched { Ok(()) } else { self.1.key(key, pieces) }
    }

    fn library(&mut self, code: Vec<u8>) -> Outcome<()> {
        if self.0.has_functions { Ok(()) } else { self.1.library(code) }
    }

    fn wants(&self, db: u64) -> bool {
        !self.0.is_all && self.1.wants(db)
    }
}
