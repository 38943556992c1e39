//! Implements RANDOMKEY, which selects keys almost uniformly without knowing the number of keys in
//! each hash slot.
//!
//! Keys are selected from the slot index. A random position in that index would be biased: a key's
//! probability would depend on the gap before it, and CRC16 clusters names such as `k0` to `k9`
//! with wide gaps around them. The command therefore uses rejection sampling. It picks a range of
//! slots, counts the keys in the range, and usually rejects a range with few keys, which makes all
//! keys equally likely. If all keys are in a few slots because of hash tags, or many keys are in a
//! few slots of one range, the command finds these slots and weights them.
//!
//! One bias remains. If some slots are much fuller than average but most keys are in other slots,
//! the keys in the fuller slots are selected less often.

use std::ops::ControlFlow;

use quorate_api::Reply;
use quorate_engine::EngineError;

use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::layout::key_set::KeyRanges;
use crate::layout::record::Record;
use crate::layout::slot::{HASH_BITS, SLOTS};
use crate::layout::space;
use crate::store::chance::SplitMix;

/// Up to this many keys, all of them are visited and one is picked.
const FEW_KEYS: u64 = 128;
/// A run is a range of consecutive slots. Its length is chosen so that it averages between this
/// many keys and twice as many.
const RUN_KEYS: u64 = 16;
/// A run of slots with this many keys is never rejected. A higher number is fairer, but causes more
/// rejections.
const RUN_KEYS_MAX: u64 = 8 * RUN_KEYS;
/// The maximum number of rejected samples. If keys are spread evenly, only one command in a
/// thousand reaches this limit.
const TRIES_MAX: u32 = 64;
/// If no more slots than this have keys, all of them are weighted.
const FEW_SLOTS: usize = 16;
/// The maximum number of slots in one run that are weighted.
const SLOTS_WEIGHED_MAX: usize = 32;
/// The number of keys used to estimate a slot's weight. Inside a slot, keys are spread evenly by
/// their hashes.
const SAMPLE_KEYS: u64 = 64;
/// The number of times that an expired key may be drawn before the command falls back to any live
/// key.
const EXPIRED_MAX: u32 = 16;
/// The maximum number of slot index records that are examined to find one of this shard's keys
/// among the keys of other namespaces.
const WINDOW_KEYS: usize = 1024;

/// RANDOMKEY.
pub(crate) fn randomkey(on: &ReadContext<'_>) -> CommandResult {
    let mut draw = KeyPicker { on, chance: SplitMix::new(on.random()) };
    if let Some(ranges) = on.databases.own_ranges(on.db) {
        let key = draw.among_foreign(ranges)?;
        return Ok(key.map_or(Reply::Nil, |key| Reply::Bulk(key.into())));
    }
    for _ in 0..EXPIRED_MAX {
        let Some(key) = draw.key()? else { break };
        if on.peek(&key)?.is_some() {
            return Ok(Reply::Bulk(key.into()));
        }
    }
    // Nearly all keys have expired, so return any live key.
    let (all, middle) = (ALL, draw.below(ALL.to));
    for span in [SlotSpan { from: middle, ..all }, SlotSpan { to: middle, ..all }] {
        if let Some(key) = draw.first_visible(span)? {
            return Ok(Reply::Bulk(key.into()));
        }
    }
    Ok(Reply::Nil)
}

/// A range of positions in the slot index; `to` is excluded.
#[derive(Clone, Copy)]
struct SlotSpan {
    from: u64,
    to: u64,
}

const ALL: SlotSpan = SlotSpan { from: 0, to: (SLOTS as u64) << HASH_BITS };

impl SlotSpan {
    /// `count` slots from `first` on.
    fn slots(first: u64, count: u64) -> Self {
        Self { from: first << HASH_BITS, to: (first + count) << HASH_BITS }
    }
}

/// A reservoir sample of one key from a scan of the slot index.
#[derive(Default)]
struct KeySample {
    count: u64,
    /// One of the visited keys, chosen uniformly at random.
    one: Vec<u8>,
    /// The position of the last key.
    last: u64,
}

/// The random choices of one command.
struct KeyPicker<'a, 'b> {
    on: &'a ReadContext<'b>,
    chance: SplitMix,
}

impl KeyPicker<'_, '_> {
    fn below(&mut self, bound: u64) -> u64 {
        self.chance.below(bound)
    }

    /// Returns a live key while a split has left keys of other namespaces in the database. These
    /// keys can outnumber this shard's keys by millions, so bounded work takes priority over
    /// fairness.
    fn among_foreign(&mut self, ranges: KeyRanges<'_>) -> Result<Option<Vec<u8>>, EngineError> {
        let on = self.on;
        if on.row().keys == 0 {
            return Ok(None);
        }
        let (middle, mut left, mut sample) =
            (self.below(ALL.to), WINDOW_KEYS, KeySample::default());
        for positions in [middle..ALL.to, 0..middle] {
            on.visit_slots_unfiltered(positions, |_, _, key| {
                if left == 0 {
                    return Ok(ControlFlow::Break(()));
                }
                left -= 1;
                if on.owns(key) {
                    self.offer(&mut sample, key);
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        if sample.count > 0 && on.peek(&sample.one)?.is_some() {
            return Ok(Some(sample.one));
        }
        self.of_ranges(ranges)
    }

    /// Returns one of the first live keys in `ranges`.
    fn of_ranges(&mut self, ranges: KeyRanges<'_>) -> Result<Option<Vec<u8>>, EngineError> {
        let (on, mut sample) = (self.on, KeySample::default());
        for range in ranges {
            let (from, to) = space::meta_range(on.row().physical, range.start, range.end);
            let mut outcome = Ok(());
            on.reader.visit(from.as_slice(), &to, &mut |meta, value| {
                outcome = space::user_key_of_meta(meta).and_then(|key| {
                    if on.owns(key) && on.visible(&Record::decode(value.lend())?) {
                        self.offer(&mut sample, key);
                    }
                    Ok(())
                });
                let continues = outcome.is_ok() && sample.count < FEW_KEYS;
                if continues { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            outcome?;
        }
        Ok((sample.count > 0).then_some(sample.one))
    }

    /// Adds `key` to a reservoir sample of one key.
    fn offer(&mut self, sample: &mut KeySample, key: &[u8]) {
        sample.count += 1;
        if self.below(sample.count) == 0 {
            key.clone_into(&mut sample.one);
        }
    }

    /// A random key, expired or not; `None` when there is none.
    fn key(&mut self) -> Result<Option<Vec<u8>>, EngineError> {
        let keys = self.on.row().keys;
        if keys <= FEW_KEYS {
            let met = self.visit(ALL, u64::MAX)?;
            return Ok((met.count > 0).then_some(met.one));
        }
        let few = self.filled_slots(ALL, FEW_SLOTS + 1)?;
        if few.len() <= FEW_SLOTS {
            return self.of_slots(&few);
        }
        let slots = u64::from(SLOTS);
        let length = (slots * RUN_KEYS / keys).clamp(1, slots).next_power_of_two();
        for _ in 0..TRIES_MAX {
            let run = SlotSpan::slots(self.below(slots / length) * length, length);
            let met = self.visit(run, RUN_KEYS_MAX + 1)?;
            if met.count > RUN_KEYS_MAX {
                let filled = self.filled_slots(run, SLOTS_WEIGHED_MAX)?;
                return self.of_slots(&filled);
            }
            if self.below(RUN_KEYS_MAX) < met.count {
                return Ok(Some(met.one));
            }
        }
        let some = self.filled_slots(ALL, SLOTS_WEIGHED_MAX)?;
        self.of_slots(&some)
    }

    /// Visits at most `most` keys in `span`.
    fn visit(&mut self, span: SlotSpan, most: u64) -> Result<KeySample, EngineError> {
        let (on, mut met) = (self.on, KeySample::default());
        on.visit_slots(span.from..span.to, |_, position, key| {
            met.last = position;
            self.offer(&mut met, key);
            Ok(if met.count < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(met)
    }

    /// Picks a key in `span`, which has too many keys to count. The key is one of the next keys
    /// after a random position, which reduces the effect of wide gaps.
    fn within(&mut self, span: SlotSpan) -> Result<Vec<u8>, EngineError> {
        let middle = span.from + self.below(span.to - span.from);
        let behind = self.visit(SlotSpan { from: middle, ..span }, SAMPLE_KEYS)?;
        let missing = SAMPLE_KEYS - behind.count;
        if missing == 0 {
            return Ok(behind.one);
        }
        let ahead = self.visit(SlotSpan { to: middle, ..span }, missing)?;
        let takes_ahead = self.below(behind.count + ahead.count) < ahead.count;
        Ok(if takes_ahead { ahead.one } else { behind.one })
    }

    /// Returns at most `most` non-empty slots in `span`, starting at a random slot.
    fn filled_slots(&mut self, span: SlotSpan, most: usize) -> Result<Vec<u64>, EngineError> {
        let [first, end] = [span.from, span.to].map(|position| position >> HASH_BITS);
        let start = first + self.below(end - first);
        let mut filled = Vec::new();
        for (mut at, end) in [(start, end), (first, start)] {
            while at < end && filled.len() < most {
                let Some(slot) = self.first_slot(at, end)? else { break };
                filled.push(slot);
                at = slot + 1;
            }
        }
        Ok(filled)
    }

    /// A key from one of these slots. The chance of a slot depends on its estimated number of keys.
    fn of_slots(&mut self, slots: &[u64]) -> Result<Option<Vec<u8>>, EngineError> {
        let weighed: Vec<(u64, u64)> = slots
            .iter()
            .map(|slot| Ok((*slot, self.weight(*slot)?)))
            .collect::<Result<_, EngineError>>()?;
        let sum = weighed.iter().map(|(_, weight)| weight).sum();
        let mut drawn = self.below(sum);
        for (slot, weight) in weighed {
            if drawn < weight {
                return self.within(SlotSpan::slots(slot, 1)).map(Some);
            }
            drawn -= weight;
        }
        Ok(None)
    }

    /// The first slot from `at` up to `end` that has keys.
    fn first_slot(&mut self, at: u64, end: u64) -> Result<Option<u64>, EngineError> {
        let met = self.visit(SlotSpan::slots(at, end - at), 1)?;
        Ok((met.count > 0).then_some(met.last >> HASH_BITS))
    }

    /// Estimates the number of keys in `slot`. A few keys are counted exactly; otherwise the
    /// estimate uses the distance between the keys.
    fn weight(&mut self, slot: u64) -> Result<u64, EngineError> {
        let span = SlotSpan::slots(slot, 1);
        let met = self.visit(span, SAMPLE_KEYS)?;
        if met.count < SAMPLE_KEYS {
            return Ok(met.count);
        }
        let taken = u128::from(met.last - span.from).max(1);
        let estimate = (u128::from(met.count) << HASH_BITS) / taken;
        // Limited to the number of all positions, so that sums of weights can't overflow.
        Ok(u64::try_from(estimate).unwrap_or(u64::MAX).min(1 << HASH_BITS))
    }

    /// The first key in `span` that has not expired.
    fn first_visible(&self, span: SlotSpan) -> Result<Option<Vec<u8>>, EngineError> {
        let (on, physical) = (self.on, self.on.row().physical);
        for own in on.databases.own_positions(on.db, span.from..span.to) {
            let mut from = space::slot(physical, own.start, b"").as_slice().to_vec();
            let to = space::slot(physical, own.end, b"");
            while let Some((mut index, _)) = on.reader.first(&from, to.as_slice())? {
                let (_, key) = space::parts_of_slot(&index)?;
                if on.peek(key)?.is_some() {
                    return Ok(Some(key.to_vec()));
                }
                index.push(0);
                from = index;
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_api::{OwnedArgs, command};

    use super::*;
    use crate::context::budget::ReadBudget;
    use crate::keyspace::ReadOutcome;
    use crate::testing::{TestKeyspace, TestRng};

    /// The lowest and highest allowed count of a key, relative to the mean.
    struct CountSpread {
        least: f64,
        most: f64,
    }

    /// Runs RANDOMKEY `each` times per key, at random times derived from `seed`.
    fn spread(names: &[String], each: u32, seed: u64) -> CountSpread {
        let mut play = TestKeyspace::default();
        for name in names {
            play.run(&format!("SET {name} v"));
        }
        let mut counts: BTreeMap<Vec<u8>, u32> = BTreeMap::new();
        let (args, spec) = (OwnedArgs::new(["RANDOMKEY"]), command::lookup(b"RANDOMKEY").unwrap());
        let mut rng = TestRng(seed);
        for _ in 0..names.len() * usize::try_from(each).unwrap() {
            let moment = play.now_ms + rng.below(1 << 30);
            let budget = ReadBudget::of_a_turn();
            let read = play.keyspace.read(&budget, moment, 0, spec, args.as_args()).unwrap();
            let ReadOutcome::Reply(Reply::Bulk(key)) = read else { panic!("no key (seed {seed})") };
            *counts.entry(key.to_vec()).or_default() += 1;
        }
        let share = |name: &String| {
            f64::from(counts.get(name.as_bytes()).copied().unwrap_or_default()) / f64::from(each)
        };
        let shares: Vec<f64> = names.iter().map(share).collect();
        let bounds = CountSpread {
            least: shares.iter().copied().fold(f64::INFINITY, f64::min),
            most: shares.iter().copied().fold(0.0, f64::max),
        };
        println!(
            "seed {seed}: {} keys, from {:.2} to {:.2}",
            names.len(),
            bounds.least,
            bounds.most
        );
        bounds
    }

    fn names(prefix: &str, count: u32) -> Vec<String> {
        (0..count).map(|number| format!("{prefix}{number}")).collect()
    }

    #[test]
    fn randomkey_is_uniform_in_a_database_of_ten_keys() {
        // Each key is chosen 400 times on average, so a standard deviation is 5 %.
        for (prefix, seed) in [("k", 1), ("{tag}", 2), ("user:", 3)] {
            let spread = spread(&names(prefix, 10), 400, seed);
            assert!(spread.least > 0.75 && spread.most < 1.25, "{prefix} (seed {seed})");
        }
    }

    #[test]
    fn keys_of_all_slots_are_equally_likely() {
        // Each key is chosen 100 times on average, so a standard deviation is 10 %, and there are
        // hundreds of keys.
        for (prefix, count, seed) in [("k", 129, 4), ("k", 500, 5), ("user:", 300, 6)] {
            let spread = spread(&names(prefix, count), 100, seed);
            assert!(spread.least > 0.5 && spread.most < 1.6, "{prefix} {count} (seed {seed})");
        }
    }

    #[test]
    fn randomkey_is_roughly_uniform_across_hash_tags_with_unequal_key_counts() {
        // The bounds are wide, because the estimated weight of a slot and the correction for gaps
        // between keys each have an error of about an eighth.
        let mut all = names("{one}", 150);
        all.extend(names("{two}", 600));
        all.extend(names("{three}", 30));
        let spread = spread(&all, 50, 7);
        assert!(spread.least > 0.3 && spread.most < 2.5, "seed 7");
    }
}
