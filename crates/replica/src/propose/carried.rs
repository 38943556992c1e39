//! Attempts that go into the entry of their push, right behind it (`docs/decisions/0023`).
//!
//! ```text
//!   as handed in   | RPUSH q a |                    | LPOP q |
//!   as proposed    | RPUSH q a | attempt: BRPOP q 0 | LPOP q |
//! ```
//!
//! So a blocked client is answered with the commit of the push, and no later command takes its
//! element. An attempt is always safe: one that finds nothing leaves its client waiting. But until
//! that is known, the next push would serve a younger client. So where an attempt may find nothing,
//! the entry has a trial, which shows what is there.
//!
//! The leader first copies the [`Candidates`] out of its queue, because a trial may put the entry
//! together on a lane, and more than once. The tickets count as attempted when it is proposed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_api::command::Flags;
use quorate_api::limits::ENTRY_BYTES_MAX;
use quorate_keyspace::{AwaitedKind, DbKey, Push, is_sure_push, push_of};

use crate::entry::{self, Part, Parts, Work};
use crate::tickets::queue::{ATTEMPTS_MAX, Attempts, Place, Queue};
use crate::write::batch::Writes;
use crate::write::placed::each_command;

/// The cluster format from which an attempt that meets a key of another type finds nothing. Before,
/// it ends the wait with an error, so a leader must see the element before it attempts.
pub(crate) const CARRIED_FORMAT: u64 = 3;
/// The most bytes of these attempts in one entry. Further clients are served by the next one.
const BYTES_MAX: usize = 256 * 1024;
/// A trial can serve this many elements of a key beyond those that the arguments tell of: a script
/// may push any number, and a client may take its element from another key.
const SPARE_ELEMENTS: u64 = 16;

#[derive(Debug)]
struct Candidate {
    /// Its attempt, as a part.
    attempt: Vec<u8>,
    /// How much it takes at most.
    most: u64,
}

/// The oldest tickets at the keys that the next entry may push to.
#[derive(Debug, Default)]
pub(crate) struct Candidates {
    tickets: BTreeMap<u64, Candidate>,
    /// The oldest first. No ticket without an attempt is left out between them.
    places: BTreeMap<Place, Vec<u64>>,
    /// The work of all their attempts.
    pub(crate) work: Work,
    /// Only a trial can tell which of them the entry should attempt.
    pub(crate) needs_trial: bool,
}

/// Elements that the next entry may bring to a place.
struct Supplied<'a> {
    place: &'a Place,
    count: u64,
    /// They will be there right after their push.
    is_sure: bool,
}

/// The places of `all` at `key` that `push` supplies. `None`: a script, which may push anything.
fn places_at<T>(
    all: &BTreeMap<Place, T>,
    key: DbKey,
    push: Option<Push>,
) -> impl Iterator<Item = (&Place, &T)> {
    let from_key = all.range((key.clone(), AwaitedKind::Elements)..);
    let at_key = from_key.take_while(move |(place, _)| place.0 == key);
    at_key.filter(move |(place, _)| push.is_none_or(|push| push.supplies(&place.1)))
}

impl Queue {
    /// The candidates for the next entry, which begins with `attempts`.
    pub(crate) fn candidates(&self, attempts: &Attempts, writes: &Writes) -> Candidates {
        let mut found = Candidates::default();
        if self.places.is_empty() {
            return found;
        }
        let mut work = writes.next_work();
        work.add(attempts.work);
        if !work.pushes || work.bytes > ENTRY_BYTES_MAX - 2 * BYTES_MAX {
            return found;
        }
        let mut supplied = VecDeque::new();
        for parts in std::iter::once(&*attempts.parts).chain(writes.next_parts()) {
            self.add_supplied(parts, &mut supplied);
        }
        self.list(supplied, attempts, &mut found);
        if found.needs_trial {
            let places = found.places.keys().filter_map(|place| self.places.get_key_value(place));
            let spare =
                places.map(|(place, _)| Supplied { place, count: SPARE_ELEMENTS, is_sure: false });
            self.list(spare.collect(), attempts, &mut found);
        }
        found
    }

    /// Adds the tickets for the `supplied` elements to those that were `found`.
    fn list<'a>(
        &'a self,
        mut supplied: VecDeque<Supplied<'a>>,
        attempts: &Attempts,
        found: &mut Candidates,
    ) {
        // Each further push would pass the attempted tickets of these places again, and find none.
        let mut exhausted = BTreeSet::new();
        while let Some(Supplied { place, count: mut left, is_sure }) = supplied.pop_front() {
            let listed = found.places.entry(place.clone()).or_default();
            found.needs_trial |= !is_sure && !listed.is_empty();
            if exhausted.contains(place) {
                continue;
            }
            for (ticket, part, most) in self.free_at(place, listed.last().copied()) {
                let is_full = found.tickets.len() + attempts.len() >= ATTEMPTS_MAX
                    || found.work.bytes + part.len() > BYTES_MAX;
                if is_full {
                    return;
                }
                if left == 0 {
                    break;
                }
                found.needs_trial |=
                    !is_sure || (listed.is_empty() && self.may_miss_before(place, ticket));
                listed.push(ticket);
                // A client that waits at several keys takes only one of their elements.
                if found.tickets.contains_key(&ticket) {
                    continue;
                }
                let mut attempt = Vec::new();
                entry::put_attempt(&mut attempt, ticket, part);
                found.work.add(Work::of_parts(&attempt));
                self.add_supplied(part, &mut supplied);
                found.tickets.insert(ticket, Candidate { attempt, most });
                left = left.saturating_sub(most);
            }
            if left > 0 {
                exhausted.insert(place);
            }
        }
    }

    /// Adds what `parts` may supply.
    fn add_supplied<'a>(&'a self, parts: &[u8], supplied: &mut VecDeque<Supplied<'a>>) {
        let (mut parts, mut is_named) = (Parts::bare(parts, Vec::new()), false);
        while let Ok(Some(part)) = parts.next() {
            // A write with a name may have been applied before.
            let mut is_in_doubt =
                std::mem::replace(&mut is_named, matches!(part, Part::Once { .. }))
                    || matches!(&part, Part::Transaction { watches, .. } if !watches.is_empty());
            let first = supplied.len();
            for command in part.commands() {
                let (spec, args) = (command.spec, parts.args(command));
                let places = |at, push| {
                    let key = (command.db, args.at(at).into());
                    places_at(&self.places, key, push).map(|(place, _)| place)
                };
                // The attempts follow the whole transaction, which may take an element back, or
                // push one more that the first client takes as well.
                if supplied.len() > first && spec.flags.has(Flags::WRITE) {
                    let mut keys = spec.key_positions(args).peekable();
                    is_in_doubt |=
                        keys.peek().is_none() || keys.any(|at| places(at, None).next().is_some());
                }
                if command.is_script() {
                    // It has a trial anyway.
                    let named = spec.key_positions(args).flat_map(|at| places(at, None));
                    supplied.extend(named.map(|place| Supplied {
                        place,
                        count: SPARE_ELEMENTS,
                        is_sure: true,
                    }));
                } else if let Some(push) = push_of(spec, args) {
                    supplied.extend(places(push.at, Some(push)).map(|place| {
                        // Those who wait for idle entries share the new ones with another place.
                        let is_shared = matches!(place.1, AwaitedKind::EntriesOrIdle(..));
                        Supplied {
                            place,
                            count: push.count,
                            is_sure: !is_shared && is_sure_push(spec, args),
                        }
                    }));
                }
            }
            supplied.range_mut(first..).for_each(|it| it.is_sure &= !is_in_doubt);
        }
    }
}

impl Candidates {
    pub(crate) fn len(&self) -> usize {
        self.tickets.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tickets.is_empty()
    }

    /// The attempts of all.
    pub(crate) fn attempts(&self) -> impl Iterator<Item = &[u8]> {
        self.tickets.values().map(|candidate| &*candidate.attempt)
    }

    /// Those whose attempts are in `entry`.
    pub(crate) fn carried_by(&self, entry: &[u8]) -> Vec<u64> {
        let parts = entry.get(entry::HEADER_BYTES..).filter(|_| !self.is_empty());
        let carried =
            entry::requests(parts.unwrap_or_default()).filter_map(|(_, part)| match part {
                Part::Attempt { ticket, .. } if self.tickets.contains_key(&ticket) => Some(ticket),
                _ => None,
            });
        carried.collect()
    }

    /// `entry`, which has no scripts, with the attempts behind its pushes.
    pub(crate) fn put_into(&self, entry: Vec<u8>) -> Vec<u8> {
        if self.is_empty() {
            return entry;
        }
        let (header, parts) = entry.split_at(entry::HEADER_BYTES);
        let mut out = Vec::with_capacity(entry.capacity() + self.work.bytes);
        out.extend_from_slice(header);
        Carrier::new(self).copy(parts, &mut out);
        out
    }
}

/// Chooses the attempts while one entry is put together.
#[derive(Debug)]
pub(crate) struct Carrier<'a> {
    candidates: &'a Candidates,
    chosen: BTreeSet<u64>,
    /// How many tickets of each place were passed.
    passed: BTreeMap<&'a Place, usize>,
    /// The next ticket of each place that was pushed to, with the elements that should be left.
    due: BTreeMap<(u64, &'a Place), u64>,
}

impl<'a> Carrier<'a> {
    pub(crate) fn new(candidates: &'a Candidates) -> Self {
        let (chosen, passed, due) = Default::default();
        Self { candidates, chosen, passed, due }
    }

    pub(crate) fn has_chosen(&self) -> bool {
        !self.chosen.is_empty()
    }

    /// `part` has gone into the entry.
    pub(crate) fn note(&mut self, part: &[u8]) {
        let candidates = self.candidates;
        if self.chosen.len() == candidates.len() {
            return;
        }
        each_command(part, |command, args| {
            let Some(push) = push_of(command.spec, args) else { return };
            let key = (command.db, args.at(push.at).into());
            for (place, _) in places_at(&candidates.places, key, Some(push)) {
                self.add_due(place, push.count);
            }
        });
    }

    fn add_due(&mut self, place: &'a Place, elements: u64) {
        let passed = self.passed.get(place).copied().unwrap_or(0);
        if let Some(ticket) = self.candidates.places.get(place).and_then(|all| all.get(passed)) {
            *self.due.entry((*ticket, place)).or_default() += elements;
        }
    }

    /// The attempt that must come next: that of the oldest ticket whose place `has_supply`, given
    /// the elements that should be left. The caller notes it in turn, because BLMOVE pushes, too.
    pub(crate) fn next_attempt(
        &mut self,
        has_supply: impl Fn(&Place, u64) -> bool,
    ) -> Option<&'a [u8]> {
        loop {
            let ((ticket, place), left) = self.due.pop_first()?;
            if !has_supply(place, left) {
                continue;
            }
            *self.passed.entry(place).or_default() += 1;
            let next = self.candidates.tickets.get(&ticket).filter(|_| self.chosen.insert(ticket));
            self.add_due(place, left.saturating_sub(next.map_or(0, |next| next.most)));
            if let Some(next) = next {
                return Some(&next.attempt);
            }
        }
    }

    /// Appends `parts`, which are not tried, with their attempts.
    pub(crate) fn copy(&mut self, parts: &[u8], out: &mut Vec<u8>) {
        let (mut requests, mut copied) = (entry::requests(parts), 0);
        while self.chosen.len() < self.candidates.len()
            && let Some((part, _)) = requests.next()
        {
            copied += part.len();
            let mut next = Some(part);
            while let Some(part) = next {
                out.extend_from_slice(part);
                self.note(part);
                next = self.next_attempt(|_, left| left > 0);
            }
        }
        out.extend_from_slice(parts.get(copied..).unwrap_or_default());
    }
}
