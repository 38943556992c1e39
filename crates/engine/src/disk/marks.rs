//! Caches *marks*, which let a write replace or delete a record without reading it from disk. A
//! mark states either that the key has no record, or that the record is "plain", meaning that it
//! has no associated data besides an expiry time ([`crate::Engine::mark_plain`]). A mark takes ten
//! bytes, or twenty with an expiry time, where a record would take hundreds. This cache therefore
//! covers far more keys than the record cache.
//!
//! A key is identified by 80 bits of a keyed hash, which are compared with the hashes of the twelve
//! keys in its bucket. The probability of a false match is 1 in 10^23 per write. An attacker can't
//! search for collisions, because the hash is SipHash-1-3 with a random per-process key.
//!
//! Invariant: a mark describes the last put of its key, or the key was found absent and has not
//! been put since. Every put and delete updates the marks. The changes of the open batch are
//! applied when the batch ends, so that the batch never evicts a mark that it still needs. Until
//! then, lookups find the changed keys in the overlay, which is checked first; removing a key from
//! the overlay without a tombstone requires [`PresenceTable::turn_absent`]. Between batches, a
//! caller that marks an absent key is told if this evicted another key's mark.

use std::hash::{BuildHasher, RandomState};

use siphasher::sip128::SipHasher13;

/// The number of keys per bucket: as many as fit into two cache lines, which the processor fetches
/// together.
const KEYS: usize = 12;
const WORDS: usize = 64;
const BUCKET_BYTES: usize = 128;
const TAG_WORDS: usize = 5;
const HEAD_WORDS: usize = 4;
/// Memory is allocated in pages of this size.
const PAGE_BYTES: u64 = 4096;
const _: () = assert!(HEAD_WORDS + KEYS * TAG_WORDS == WORDS && WORDS * 2 == BUCKET_BYTES);
// A bucket stores one flag per key in a `u16`.
const _: () = assert!(KEYS <= u16::BITS as usize);
/// The number of changes whose buckets are loaded together.
const TOGETHER: usize = 16;
/// Memory for this many changes is kept after a batch.
const CHANGES_KEPT: usize = 4096;

/// A bucket begins with four words: (1) a bit for each key that was marked again since the clock
/// hand passed; (2) the clock hand; (3) a bit for each key that is absent; (4) a bit for each slot
/// that holds an expiry time. Then come the first words of all slots, their second words, and so
/// on.
///
/// A slot holds either a key's tag, or a [reference](owner_word) to a key's slot and that key's
/// expiry time.
type Bucket = [u16; WORDS];
/// A key's hash tag. The first word is never 0, because 0 marks a free slot.
type HashTag = [u16; TAG_WORDS];

/// A key's mark, which states whether the key has a plain record or no record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PresenceMark {
    /// The record exists, and has no associated data besides this expiry time.
    Plain(Option<u64>),
    /// There is no record.
    Absent,
}

/// The bucket and the hash tag that identify a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KeySlot {
    bucket: usize,
    tag: HashTag,
}

/// A key that was put or deleted in the open batch, and its new mark, if it has one.
#[derive(Clone, Copy, Debug)]
struct PendingMark {
    identity: KeySlot,
    mark: Option<PresenceMark>,
}

/// A hash table of fixed size with the marks of keys. In a full bucket, a new mark evicts another.
pub(super) struct PresenceTable {
    words: Vec<u16>,
    /// The index of the first bucket's first word. It aligns the buckets, so that each fills two
    /// cache lines and does not touch a third.
    start: usize,
    buckets: usize,
    hasher: SipHasher13,
    /// First bytes of all keys that were ever marked. Keys with another first byte need no lookup.
    spaces: [bool; 256],
    changes: Vec<PendingMark>,
    /// True if the most recent put or delete was noted, as the last element of `changes`.
    last_is_noted: bool,
    /// The number of marks that have been stored in a free slot so far.
    placed: u64,
}

fn new_hasher() -> SipHasher13 {
    let random = |n: u64| RandomState::new().hash_one(n);
    SipHasher13::new_with_keys(random(0), random(1))
}

fn tags(bucket: &Bucket) -> &[u16] {
    let [_, _, _, _, tags @ ..] = bucket;
    tags
}

fn position(bucket: &Bucket, tag: HashTag) -> Option<usize> {
    let same = |at: usize| {
        tag.iter().zip(tags(bucket).chunks(KEYS)).all(|(word, words)| words.get(at) == Some(word))
    };
    let [first, ..] = tag;
    let firsts = tags(bucket).iter().take(KEYS);
    firsts.enumerate().find(|(at, word)| **word == first && same(*at)).map(|(at, _)| at)
}

fn place(bucket: &mut Bucket, at: usize, tag: HashTag) {
    let [_, _, _, _, tags @ ..] = bucket;
    for (words, word) in tags.chunks_mut(KEYS).zip(tag) {
        if let Some(place) = words.get_mut(at) {
            *place = word;
        }
    }
}

fn holds_expiry(bucket: &Bucket, at: usize) -> bool {
    bucket[3] & (1 << at) != 0
}

/// The first word of the slot that holds the expiry time of the key at `at`. It is never 0.
fn owner_word(at: usize) -> u16 {
    1 << at
}

/// Returns the slot with the expiry time of the key at `at`.
fn expiry_slot(bucket: &Bucket, at: usize) -> Option<usize> {
    (bucket[3] != 0).then_some(())?;
    (0..KEYS).find(|it| holds_expiry(bucket, *it) && tags(bucket).get(*it) == Some(&owner_word(at)))
}

fn mark_at(bucket: &Bucket, at: usize) -> PresenceMark {
    if bucket[2] & (1 << at) != 0 {
        return PresenceMark::Absent;
    }
    PresenceMark::Plain(expiry_slot(bucket, at).map(|slot| {
        let words = tags(bucket).iter().skip(KEYS + slot).step_by(KEYS);
        words.fold(0, |time, word| time << u16::BITS | u64::from(*word))
    }))
}

/// Where a mark was placed, from the least to the most consequential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum InsertResult {
    /// The key already had a slot.
    Again,
    /// The mark was stored in a free slot.
    Free,
    /// The mark evicted another key's mark.
    DrivingOut,
}

fn free_expiry(bucket: &mut Bucket, at: usize) {
    if let Some(slot) = expiry_slot(bucket, at) {
        bucket[3] &= !(1 << slot);
        place(bucket, slot, [0; TAG_WORDS]);
    }
}

/// Frees the slots of the key at `at`.
fn free(bucket: &mut Bucket, at: usize) {
    free_expiry(bucket, at);
    bucket[0] &= !(1 << at);
    bucket[2] &= !(1 << at);
    place(bucket, at, [0; TAG_WORDS]);
}

/// Chooses the mark to evict, other than the plain mark at `kept`. Absent keys go first, because
/// many are looked up once and never written. Otherwise the clock algorithm decides: a key that was
/// written again since the clock hand passed stays for another round.
fn victim(bucket: &mut Bucket, kept: Option<usize>) -> usize {
    if bucket[2] != 0 {
        return bucket[2].trailing_zeros() as usize;
    }
    let mut at = usize::from(bucket[1]) % KEYS;
    while bucket[0] & (1 << at) != 0 || holds_expiry(bucket, at) || kept == Some(at) {
        bucket[0] &= !(1 << at);
        at = (at + 1) % KEYS;
    }
    bucket[1] = u16::try_from((at + 1) % KEYS).unwrap_or(0);
    at
}

/// Returns a free slot. In a full bucket, evicts a mark other than the plain mark at `kept`.
fn allocate(bucket: &mut Bucket, kept: Option<usize>) -> (usize, InsertResult) {
    if let Some(at) = tags(bucket).iter().take(KEYS).position(|first| *first == 0) {
        return (at, InsertResult::Free);
    }
    let at = victim(bucket, kept);
    free(bucket, at);
    (at, InsertResult::DrivingOut)
}

/// Sets the mark of the key at `at`. Only a new expiry time can evict another mark.
fn set_mark(bucket: &mut Bucket, at: usize, mark: PresenceMark) -> InsertResult {
    free_expiry(bucket, at);
    bucket[2] &= !(1 << at);
    bucket[2] |= u16::from(mark == PresenceMark::Absent) << at;
    let PresenceMark::Plain(Some(time)) = mark else { return InsertResult::Again };
    let (slot, result) = allocate(bucket, Some(at));
    let [a, b, c, d, e, f, g, h] = time.to_be_bytes();
    let words = [owner_word(at).to_be_bytes(), [a, b], [c, d], [e, f], [g, h]];
    place(bucket, slot, words.map(u16::from_be_bytes));
    bucket[3] |= 1 << slot;
    // `Free` would count the bucket as newly touched memory at each change of the expiry time.
    if result == InsertResult::Free { InsertResult::Again } else { result }
}

fn put(bucket: &mut Bucket, tag: HashTag, mark: PresenceMark) -> InsertResult {
    if let Some(at) = position(bucket, tag) {
        // Protect the mark from eviction only if the key was written before, and so is marked as
        // plain. A key that was only looked up and found absent gets no such protection.
        bucket[0] |= !bucket[2] & (1 << at);
        return set_mark(bucket, at, mark);
    }
    let (at, result) = allocate(bucket, None);
    place(bucket, at, tag);
    result.max(set_mark(bucket, at, mark))
}

impl PresenceTable {
    /// Marks for as many keys as fit into `bytes`. Memory that is never used is not allocated.
    pub(super) fn new(bytes: u64) -> Self {
        let buckets = usize::try_from(bytes).unwrap_or(usize::MAX) / BUCKET_BYTES;
        let buckets = buckets.max(1);
        let words = vec![0_u16; (buckets + 1) * WORDS];
        let start = words.as_ptr().align_offset(BUCKET_BYTES).min(WORDS);
        Self {
            words,
            start,
            buckets,
            hasher: new_hasher(),
            spaces: [false; 256],
            changes: Vec::new(),
            last_is_noted: false,
            placed: 0,
        }
    }

    fn identity(&self, key: &[u8]) -> KeySlot {
        let hash = self.hasher.hash(key);
        let place = (u128::from(hash.h1) * self.buckets as u128) >> 64;
        let [a, b, c, d, e, f, g, h] = hash.h2.to_le_bytes();
        let [i, j, ..] = hash.h1.to_le_bytes();
        let words = [[a, b], [c, d], [e, f], [g, h], [i, j]];
        let [first, rest @ ..] = words.map(u16::from_le_bytes);
        let [second, third, fourth, fifth] = rest;
        KeySlot {
            bucket: usize::try_from(place).unwrap_or(0),
            tag: [first.max(1), second, third, fourth, fifth],
        }
    }

    fn bucket(&self, at: usize) -> Option<&Bucket> {
        let (buckets, _) = self.words.get(self.start..)?.as_chunks();
        buckets.get(at)
    }

    fn bucket_mut(&mut self, at: usize) -> Option<&mut Bucket> {
        let (buckets, _) = self.words.get_mut(self.start..)?.as_chunks_mut();
        buckets.get_mut(at)
    }

    fn may_have(&self, key: &[u8]) -> bool {
        key.first().and_then(|space| self.spaces.get(usize::from(*space))) == Some(&true)
    }

    /// Returns the mark of `key` as of the end of the last batch.
    pub(super) fn of(&self, key: &[u8]) -> Option<PresenceMark> {
        if !self.may_have(key) {
            return None;
        }
        let KeySlot { bucket, tag } = self.identity(key);
        let bucket = self.bucket(bucket)?;
        position(bucket, tag).map(|at| mark_at(bucket, at))
    }

    /// Marks `key` as absent. Only between batches, because the changes of an open one are not
    /// known here. Returns true if this has evicted another key's mark.
    pub(super) fn mark_absent(&mut self, key: &[u8]) -> bool {
        assert!(self.changes.is_empty(), "what is absent is found out between batches");
        let KeySlot { bucket, tag } = self.identity(key);
        if !self.note_space(key) {
            return false;
        }
        let placed = self.bucket_mut(bucket).map(|bucket| put(bucket, tag, PresenceMark::Absent));
        self.placed += u64::from(placed == Some(InsertResult::Free));
        placed == Some(InsertResult::DrivingOut)
    }

    /// Changes the mark of `key`, if it has one, to absent, before the batch ends. No other mark is
    /// lost.
    pub(super) fn turn_absent(&mut self, key: &[u8]) {
        if !self.may_have(key) {
            return;
        }
        let KeySlot { bucket, tag } = self.identity(key);
        if let Some(bucket) = self.bucket_mut(bucket)
            && let Some(at) = position(bucket, tag)
        {
            set_mark(bucket, at, PresenceMark::Absent);
        }
    }

    /// Notes the first byte of `key`. False for the empty key, which is never marked.
    fn note_space(&mut self, key: &[u8]) -> bool {
        let space = key.first().and_then(|at| self.spaces.get_mut(usize::from(*at)));
        space.map(|space| *space = true).is_some()
    }

    /// Notes that `key` was put or deleted.
    pub(super) fn change(&mut self, key: &[u8]) {
        self.last_is_noted = self.may_have(key);
        if self.last_is_noted {
            let identity = self.identity(key);
            self.changes.push(PendingMark { identity, mark: None });
        }
    }

    /// Marks `key`, which was put last, as plain.
    pub(super) fn mark(&mut self, key: &[u8], expire_ms: Option<u64>) {
        if !self.note_space(key) {
            return;
        }
        if !self.last_is_noted {
            self.change(key);
        }
        let identity = cfg!(debug_assertions).then(|| self.identity(key));
        if let Some(last) = self.changes.last_mut() {
            assert!(
                identity.is_none_or(|identity| identity == last.identity),
                "only what was put last can be marked"
            );
            last.mark = Some(PresenceMark::Plain(expire_ms));
        }
    }

    /// Applies the changes of the finished batch to the marks.
    pub(super) fn end_batch(&mut self) {
        let changes = std::mem::take(&mut self.changes);
        for changes in changes.chunks(TOGETHER) {
            // This loop loads the buckets into the CPU cache in parallel, and the next loop uses
            // them.
            let bits =
                |change: &PendingMark| self.bucket(change.identity.bucket).map_or(0, |it| it[0]);
            std::hint::black_box(changes.iter().map(bits).fold(0, |all, bits| all | bits));
            for PendingMark { identity, mark } in changes {
                let Some(bucket) = self.bucket_mut(identity.bucket) else { continue };
                if let Some(mark) = mark {
                    let placed = put(bucket, identity.tag, *mark);
                    self.placed += u64::from(placed == InsertResult::Free);
                } else if let Some(at) = position(bucket, identity.tag) {
                    free(bucket, at);
                }
            }
        }
        self.changes = changes;
        self.changes.clear();
        self.changes.shrink_to(CHANGES_KEPT);
        self.last_is_noted = false;
    }

    /// Forgets everything, by changing the key of the hash. Old marks no longer match and are
    /// replaced in time.
    pub(super) fn clear(&mut self) {
        self.hasher = new_hasher();
        self.changes.clear();
        self.last_is_noted = false;
    }

    /// An upper bound for the bytes of the table that were ever touched, and so take memory.
    pub(super) fn bytes(&self) -> u64 {
        let all = (self.words.len() * size_of::<u16>()) as u64;
        all.min(self.placed.saturating_mul(PAGE_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use std::hash::Hasher as _;

    use super::*;

    fn key(n: u32) -> [u8; 5] {
        let [a, b, c, d] = n.to_be_bytes();
        [7, a, b, c, d]
    }

    fn has(keys: &PresenceTable, key: &[u8]) -> bool {
        keys.of(key) == Some(PresenceMark::Plain(None))
    }

    fn mark(keys: &mut PresenceTable, all: impl Iterator<Item = u32>) {
        for n in all {
            keys.change(&key(n));
            keys.mark(&key(n), None);
        }
        keys.end_batch();
    }

    #[test]
    fn a_key_presence_mark_is_set_or_cleared_only_when_the_write_batch_ends() {
        let mut keys = PresenceTable::new(64 * 1024);
        keys.change(&key(1));
        keys.mark(&key(1), None);
        assert!(!has(&keys, &key(1)), "the batch is open");
        keys.end_batch();
        assert!(has(&keys, &key(1)));
        assert!(!has(&keys, &key(2)) && !has(&keys, b"") && !has(&keys, b"other"));
        keys.change(&key(1));
        assert!(has(&keys, &key(1)), "the batch is open");
        keys.end_batch();
        assert!(!has(&keys, &key(1)));
        // If a batch changes a key several times, the last change determines its mark.
        mark(&mut keys, [3, 4].into_iter());
        for n in [3, 4] {
            keys.change(&key(n));
        }
        keys.change(&key(4));
        keys.mark(&key(4), None);
        keys.end_batch();
        assert!(!has(&keys, &key(3)) && has(&keys, &key(4)));
    }

    #[test]
    fn a_full_bucket_never_returns_an_outdated_mark_or_another_keys_expiry_time() {
        for seed in 0..20 {
            println!("seed {seed}");
            let mut keys = PresenceTable::new(1);
            let mut state = SipHasher13::new_with_keys(seed, 0);
            let mut random = || {
                state.write_u8(0);
                state.finish()
            };
            let mut latest = [None; 16];
            for _ in 0..2_000 {
                let [n, kind, action, ..] = random().to_le_bytes();
                let (key, n) = (key(u32::from(n % 16)), usize::from(n % 16));
                let time = [None, Some(0), Some(u64::MAX), Some(random())][usize::from(kind % 4)];
                latest[n] = match action % 6 {
                    0 => {
                        keys.change(&key);
                        None
                    }
                    1 => {
                        keys.mark_absent(&key);
                        Some(PresenceMark::Absent)
                    }
                    _ => {
                        keys.change(&key);
                        keys.mark(&key, time);
                        Some(PresenceMark::Plain(time))
                    }
                };
                keys.end_batch();
                assert_eq!(keys.of(&key), latest[n]);
                for (n, latest) in (0..).zip(latest) {
                    assert!(keys.of(&self::key(n)).is_none_or(|mark| Some(mark) == latest), "{n}");
                }
            }
            mark(&mut keys, (100..112).cycle().take(48));
            assert_eq!((100..112).filter(|n| has(&keys, &key(*n))).count(), 12, "no slot leaks");
        }
    }

    #[test]
    fn marking_a_key_does_not_mark_a_key_changed_earlier_in_the_batch() {
        let mut keys = PresenceTable::new(64 * 1024);
        mark(&mut keys, [1].into_iter());
        keys.change(&key(1));
        // No key with this first byte has been marked before.
        keys.change(b"other");
        keys.mark(b"other", None);
        keys.end_batch();
        assert!(!has(&keys, &key(1)) && has(&keys, b"other"));
    }

    #[test]
    fn marking_the_empty_key_has_no_effect_on_any_key() {
        let mut keys = PresenceTable::new(64 * 1024);
        mark(&mut keys, [1].into_iter());
        keys.change(&key(1));
        keys.change(b"");
        keys.mark(b"", None);
        keys.end_batch();
        assert!(!has(&keys, b"") && !has(&keys, &key(1)));
    }

    #[test]
    fn a_key_stays_marked_as_absent_until_it_is_put_or_deleted() {
        let mut keys = PresenceTable::new(64 * 1024);
        for n in 1..=3 {
            keys.mark_absent(&key(n));
            assert_eq!(keys.of(&key(n)), Some(PresenceMark::Absent));
        }
        mark(&mut keys, [1].into_iter());
        keys.change(&key(2));
        keys.end_batch();
        assert_eq!(
            [1, 2, 3, 4].map(|n| keys.of(&key(n))),
            [Some(PresenceMark::Plain(None)), None, Some(PresenceMark::Absent), None]
        );
        keys.clear();
        assert_eq!(keys.of(&key(3)), None);
        // An evicted mark must not describe the next key that gets its slot.
        let mut keys = PresenceTable::new(1);
        assert!((0..12).all(|n| !keys.mark_absent(&key(n))), "there are twelve places");
        mark(&mut keys, 100..112);
        assert_eq!((0..12).filter(|n| keys.of(&key(*n)).is_some()).count(), 0);
        assert_eq!((100..112).filter(|n| has(&keys, &key(*n))).count(), 12);
    }

    #[test]
    fn new_keys_first_marked_as_absent_do_not_evict_frequently_rewritten_keys() {
        let mut keys = PresenceTable::new(1);
        mark(&mut keys, (0..6).chain(0..6));
        for n in 10..100 {
            keys.mark_absent(&key(n));
            mark(&mut keys, [n].into_iter());
            mark(&mut keys, 0..6);
        }
        assert_eq!((0..6).filter(|n| has(&keys, &key(*n))).count(), 6);
    }

    #[test]
    fn absent_marks_are_evicted_first_and_evictions_are_reported() {
        let mut keys = PresenceTable::new(1);
        mark(&mut keys, 0..10);
        assert!(!keys.mark_absent(&key(100)) && !keys.mark_absent(&key(101)));
        for n in 102..200 {
            assert!(keys.mark_absent(&key(n)));
            assert_eq!(keys.of(&key(n)), Some(PresenceMark::Absent));
        }
        assert_eq!((0..10).filter(|n| has(&keys, &key(*n))).count(), 10);
        // If the bucket has no mark of an absent key, plain marks are evicted by age as usual.
        mark(&mut keys, 300..312);
        assert_eq!((300..312).filter(|n| has(&keys, &key(*n))).count(), 12);
        assert!(keys.mark_absent(&key(400)), "somebody has gone");
        assert_eq!((300..312).filter(|n| has(&keys, &key(*n))).count(), 11);
        assert!(!keys.mark_absent(b""), "the empty key is never known");
    }

    #[test]
    fn reported_memory_grows_with_the_number_of_marks_up_to_the_capacity() {
        let mut keys = PresenceTable::new(1 << 30);
        assert_eq!(keys.bytes(), 0);
        mark(&mut keys, 0..100);
        assert!((100 * 128..=100 * PAGE_BYTES).contains(&keys.bytes()));
        let mut keys = PresenceTable::new(64 * 1024);
        mark(&mut keys, 0..10_000);
        assert!((64 * 1024..66 * 1024).contains(&keys.bytes()), "{}", keys.bytes());
    }

    #[test]
    fn a_full_key_presence_table_keeps_the_marks_of_frequently_rewritten_keys() {
        // Enough for 12,288 keys.
        let mut keys = PresenceTable::new(128 * 1024);
        let known = |keys: &PresenceTable, all: std::ops::Range<u32>| {
            all.filter(|n| has(keys, &key(*n))).count()
        };
        mark(&mut keys, 0..5_000);
        assert!(known(&keys, 0..5_000) > 4_900, "{}", known(&keys, 0..5_000));
        for round in 1..20 {
            mark(&mut keys, round * 5_000..(round + 1) * 5_000);
            mark(&mut keys, 0..2_000);
        }
        assert!(known(&keys, 0..2_000) > 1_800, "{}", known(&keys, 0..2_000));
        let all = known(&keys, 0..100_000);
        assert!((11_000..=12_288).contains(&all), "{all}");
        keys.clear();
        assert_eq!(known(&keys, 0..100_000), 0);
        mark(&mut keys, 0..5_000);
        assert!(known(&keys, 0..5_000) > 4_000, "what was there before gives way");
    }

    #[test]
    fn a_tiny_key_presence_table_evicts_keys_but_has_no_false_positives() {
        let mut keys = PresenceTable::new(1);
        mark(&mut keys, 0..100);
        assert_eq!((0..200).filter(|n| has(&keys, &key(*n))).count(), 12);
        assert_eq!((100..200).filter(|n| has(&keys, &key(*n))).count(), 0);
    }
}
