//! Tells the engine which records the next commands will use, so that the engine can prefetch them
//! into the CPU cache in parallel.
//!
//! Prefetching for a large collection takes up to three steps, because each record identifies the
//! next. The key's record contains the object ID, and a sorted set member's record contains the
//! score that locates the member in the score index.

use quorate_api::command::Family;
use quorate_api::limits::DATABASES;
use quorate_api::{Args, CommandId as Id, Spec};

use crate::keyspace::Keyspace;
use crate::layout::{slot, space};
use crate::store::chance::SplitMix;
use crate::store::hint::{EXPECTED_MAX, PrefetchHint};
use crate::types::dictionary::CollectionMeta;
use crate::types::{random, sorted_set};

/// A command with its database.
pub type UpcomingCommand<'a> = (u8, &'static Spec, Args<'a>);

/// Collections with fewer elements get no hints: if they are used often, their records stay in the
/// processor's cache anyway.
const ELEMENTS_MIN: u64 = 8192;

impl Keyspace {
    /// Hints to the engine that `commands` come next. This is worthwhile for up to [`EXPECTED_MAX`]
    /// keys, and never changes a reply.
    pub fn expect<'a>(&self, commands: impl Iterator<Item = UpcomingCommand<'a>>) {
        let mut commands = commands.take(EXPECTED_MAX).filter(|(db, ..)| *db < DATABASES);
        let Some(first) = commands.next() else { return };
        let (mut all, mut count) = ([first; EXPECTED_MAX], 1);
        commands.for_each(|command| {
            all.get_mut(count).into_iter().for_each(|place| *place = command);
            count += 1;
        });
        self.expect_all(all.get(..count).unwrap_or_default());
    }

    fn expect_all(&self, commands: &[UpcomingCommand<'_>]) {
        let (databases, mut hint) =
            (self.store.system.databases.get(), PrefetchHint::new(self.engine()));
        let (mut last, mut first_with_element, mut first_popped) = (None, None, None);
        for &(db, spec, args) in commands {
            if matches!(spec.family, Family::Hash | Family::List | Family::Set | Family::SortedSet)
                || spec.id == Id::Xadd
            {
                // Consecutive commands often use the same collection, which needs only one hint.
                if last.replace((db, args.at(1))) == last {
                    continue;
                }
                if element(spec.id, args).is_some() {
                    first_with_element = first_with_element.or(last);
                } else if pops_one(spec.id, args) {
                    first_popped = first_popped.or(last);
                }
            }
            for at in spec.key_positions(args).take(EXPECTED_MAX) {
                hint.next_key().set_meta(databases.row(db).physical, args.at(at));
            }
        }
        hint.give();
        // If many keys were created or removed lately, most writes will change the slot index, too.
        if self.store.take_index_changes() >= EXPECTED_MAX / 4 {
            for &(db, spec, args) in commands.iter().filter(|(_, spec, _)| !spec.is_read()) {
                if let Some(key) = spec.key_positions(args).next().map(|at| args.at(at)) {
                    *hint.next_key() =
                        space::slot(databases.row(db).physical, slot::position(key), key);
                }
            }
            hint.give();
        }
        // Only the first collection is checked, so that small collections do not each cost an extra
        // lookup.
        if first_with_element.is_some_and(|(db, key)| self.large(db, key).is_some()) {
            self.expect_elements(commands, &mut hint);
        }
        if first_popped.is_some_and(|(db, key)| self.large(db, key).is_some()) {
            self.expect_pops(commands);
        }
    }

    fn expect_pops(&self, commands: &[UpcomingCommand<'_>]) {
        let (mut last, mut set) = (None, None);
        let pops =
            commands.iter().zip(self.next_seeds()).filter_map(|(&(db, spec, args), seed)| {
                pops_one(spec.id, args).then_some(())?;
                if last.replace((db, args.at(1))) != last {
                    set = self.large(db, args.at(1));
                }
                let before = set?;
                set = Some(CollectionMeta { count: before.count.saturating_sub(1), ..before });
                Some((before, SplitMix::new(seed)))
            });
        random::expect(self.engine(), pops);
    }

    fn expect_elements(&self, commands: &[UpcomingCommand<'_>], hint: &mut PrefetchHint<'_>) {
        let (mut last, mut collection) = (None, None);
        let mut moving = [None; EXPECTED_MAX];
        for (&(db, spec, args), moves) in commands.iter().zip(&mut moving) {
            let Some(name) = element(spec.id, args) else { continue };
            if last.replace((db, args.at(1))) != last {
                collection = self.large(db, args.at(1));
            }
            let Some(collection) = collection else { continue };
            *hint.next_key() = collection.key(name);
            if matches!(spec.id, Id::Zadd | Id::Zincrby | Id::Zrem) {
                *moves = Some((collection, name, spec.id, args));
            }
        }
        hint.give();
        for (set, member, id, args) in moving.iter().flatten() {
            // Errors are ignored here: the command will encounter the same error and report it.
            let Ok(old) = self.engine().resident().get(set.key(member).as_slice()) else {
                continue;
            };
            for place in sorted_set::places(set, *id, *args, old.as_deref()).into_iter().flatten() {
                *hint.next_key() = place;
            }
        }
        hint.give();
    }

    /// Returns the number of elements of `key` that are stored in separate records, or 0 if the
    /// key's record is only on disk.
    pub fn element_records(&self, db: u8, key: &[u8]) -> u64 {
        self.record_in_memory(db, key).map_or(0, |record| record.elements_in_records())
    }

    /// Returns the collection at `key` if it is large enough for prefetch hints to pay off.
    fn large(&self, db: u8, key: &[u8]) -> Option<CollectionMeta> {
        let record = self.record_in_memory(db, key)?;
        (record.elements_in_records() >= ELEMENTS_MIN)
            .then(|| CollectionMeta::decode(record.payload()).ok())?
    }
}

fn pops_one(id: Id, args: Args<'_>) -> bool {
    id == Id::Spop && args.len() == 2
}

/// The name of an element that a command looks up.
#[inline]
fn element(id: Id, args: Args<'_>) -> Option<&[u8]> {
    match id {
        Id::Hset | Id::Hsetnx | Id::Hget | Id::Hdel | Id::Hexists | Id::Hincrby => args.get(2),
        Id::Sadd | Id::Srem | Id::Sismember | Id::Zscore => args.get(2),
        Id::Zadd | Id::Zincrby | Id::Zrem => args.get(args.len().checked_sub(1)?),
        _ => None,
    }
}
