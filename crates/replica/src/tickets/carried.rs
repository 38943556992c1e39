//! Attempts that go into the entry of their push, right behind it (`docs/decisions/0023`).
//!
//! ```text
//!   as handed in   | RPUSH q a |                    | LPOP q |
//!   as proposed    | RPUSH q a | attempt: BRPOP q 0 | LPOP q |
//! ```
//!
//! So a blocked client is answered with the commit of the push, and no later command takes its
//! element. An attempt is always safe: one that finds nothing leaves its client waiting.
//!
//! The leader first copies the [`Candidates`] out of its queue, because a trial may put the entry
//! together on a lane, and more than once. The tickets count as attempted when it is proposed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_api::limits::ENTRY_BYTES_MAX;
use quorate_keyspace::{AwaitedKind, DbKey, Push, push_of};

use super::queue::{ATTEMPTS_MAX, Attempts, Place, Queue};
use crate::entry::{self, Part, Work};
use crate::write::batch::Writes;
use crate::write::placed::each_command;

/// The cluster format from which an attempt that meets a key of another type finds nothing. Before,
/// it ends the wait with an error, so a leader must see the element before it attempts.
pub(crate) const CARRIED_FORMAT: u64 = 3;
/// The most bytes of these attempts in one entry. Further clients are served by the next one.
const BYTES_MAX: usize = 256 * 1024;
/// A script is expected to add at most this many elements to a key that it names.
const SCRIPT_ELEMENTS: u64 = 16;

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
        while let Some((place, mut left)) = supplied.pop_front() {
            let listed = found.places.entry(place.clone()).or_default();
            for (ticket, part, most) in self.free_at(place, listed.last().copied()) {
                let is_full = found.tickets.len() + attempts.len() >= ATTEMPTS_MAX
                    || found.work.bytes + part.len() > BYTES_MAX;
                if is_full {
                    return found;
                }
                if left == 0 {
                    break;
                }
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
        }
        found
    }

    /// Adds the places that `parts` may supply, each with the number of elements.
    fn add_supplied<'a>(&'a self, parts: &[u8], supplied: &mut VecDeque<(&'a Place, u64)>) {
        each_command(parts, |command, args| {
            let mut add = |at, push: Option<Push>| {
                let count = push.map_or(SCRIPT_ELEMENTS, |push| push.count);
                let places = places_at(&self.places, (command.db, args.at(at).into()), push);
                supplied.extend(places.map(|(place, _)| (place, count)));
            };
            if command.is_script() {
                command.spec.key_positions(args).for_each(|at| add(at, None));
            } else if let Some(push) = push_of(command.spec, args) {
                add(push.at, Some(push));
            }
        });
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
    due: VecDeque<&'a [u8]>,
}

impl<'a> Carrier<'a> {
    pub(crate) fn new(candidates: &'a Candidates) -> Self {
        let (chosen, passed, due) = Default::default();
        Self { candidates, chosen, passed, due }
    }

    /// `part` has gone into the entry.
    pub(crate) fn note(&mut self, part: &[u8]) {
        let Self { candidates, chosen, passed, due } = self;
        if chosen.len() == candidates.len() {
            return;
        }
        each_command(part, |command, args| {
            let Some(push) = push_of(command.spec, args) else { return };
            let key = (command.db, args.at(push.at).into());
            for (place, tickets) in places_at(&candidates.places, key, Some(push)) {
                let (passed, mut left) = (passed.entry(place).or_default(), push.count);
                while let Some(ticket) = tickets.get(*passed).filter(|_| left > 0) {
                    *passed += 1;
                    if let Some(next) =
                        candidates.tickets.get(ticket).filter(|_| chosen.insert(*ticket))
                    {
                        due.push_back(&next.attempt);
                        left = left.saturating_sub(next.most);
                    }
                }
            }
        });
    }

    /// The attempt that must come next. The caller notes it in turn, because BLMOVE pushes, too.
    pub(crate) fn next_attempt(&mut self) -> Option<&'a [u8]> {
        self.due.pop_front()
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
                next = self.next_attempt();
            }
        }
        out.extend_from_slice(parts.get(copied..).unwrap_or_default());
    }
}
