//! Inserts the retry (*attempt*) of a blocked command directly after the push that unblocks it, in
//! the same entry (`docs/design/blocking-commands.md`).
//!
//! ```text
//!   as submitted   | RPUSH q a |                    | LPOP q |
//!   as proposed    | RPUSH q a | attempt: BRPOP q 0 | LPOP q |
//! ```
//!
//! The blocked client thus gets its reply when the push commits, and no later command can take its
//! element. A speculative execution (*trial*) checks which keys each request changed, and asks a
//! [`RetrySelector`] for the next blocked client. Trials must wait for all earlier entries,
//! so plain pushes use a fast path, [`BlockedRetries`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::limits::{ENTRY_BYTES_MAX, ENTRY_BYTES_TARGET};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_keyspace::{AwaitedType, Change, Keyspace, is_sure_push, may_supply, push_of};

use crate::commands::tickets::queue::{ATTEMPTS_MAX, is_enough};
use crate::commands::tickets::waiting::{AwaitedKey, BlockedCommand, BlockedCommandIndex};
use crate::encoding::entry::{self, Command, Part, PartDecoder, WorkEstimate};

/// Selects the blocked commands to retry while an entry is built, the oldest first.
#[derive(Debug)]
pub(crate) struct RetrySelector<'a> {
    waiting: &'a BlockedCommandIndex,
    chosen: BTreeSet<u64>,
    work: WorkEstimate,
    /// For each key that clients are blocked on, the lowest ID of a blocked command that may still
    /// be selected.
    passed: BTreeMap<&'a AwaitedKey, u64>,
    /// The awaited keys that may have elements, each with the ID of its next blocked command. The
    /// oldest command comes first.
    due: BTreeSet<(u64, &'a AwaitedKey)>,
}

impl<'a> RetrySelector<'a> {
    /// Starts an entry. The `supplied` keys already have elements.
    pub(crate) fn new(waiting: &'a BlockedCommandIndex, supplied: &'a [AwaitedKey]) -> Self {
        let (chosen, work, passed, due) = Default::default();
        let mut retry_selector = Self { waiting, chosen, work, passed, due };
        supplied.iter().for_each(|place| retry_selector.add_due(place));
        retry_selector
    }

    /// Marks the awaited keys that a request's `changes` affect as candidates for a retry.
    pub(crate) fn note(&mut self, changes: Vec<Change>) {
        let waiting = self.waiting;
        if changes.iter().any(Change::concerns_any_key) {
            return waiting.places.keys().for_each(|place| self.add_due(place));
        }
        for key in changes.into_iter().filter_map(|change| change.record().cloned()) {
            waiting.places_at(key).for_each(|place| self.add_due(place));
        }
    }

    fn add_due(&mut self, place: &'a AwaitedKey) {
        let passed = self.passed.entry(place).or_default();
        let mut next = self.waiting.first_free(place, *passed);
        while let Some(ticket) = next.filter(|ticket| self.chosen.contains(ticket)) {
            next = self.waiting.first_free(place, ticket + 1);
        }
        *passed = next.unwrap_or(u64::MAX);
        self.due.extend(next.map(|ticket| (ticket, place)));
    }

    /// Returns the oldest blocked command, with its ID, on a key for which `has_supply` is true. No
    /// command is returned twice.
    pub(crate) fn next(
        &mut self,
        mut has_supply: impl FnMut(&'a AwaitedKey, &BlockedCommand) -> bool,
    ) -> Option<(u64, &'a BlockedCommand)> {
        while let Some((number, place)) = self.due.pop_first() {
            let Some(ticket) = self.waiting.free(number) else { continue };
            // A client that waits at several keys takes only one of their elements.
            if self.chosen.contains(&number) {
                self.add_due(place);
            } else if has_supply(place, ticket) {
                self.chosen.insert(number);
                self.add_due(place);
                return Some((number, ticket));
            }
        }
        None
    }

    /// Adds the work of retrying the blocked command `ticket`. Returns false if the entry can hold
    /// no more retries.
    pub(crate) fn admit(&mut self, ticket: &BlockedCommand) -> bool {
        let has_space = self.chosen.len() < ATTEMPTS_MAX && !is_enough(self.work);
        self.work.add(WorkEstimate::of_parts(&ticket.part));
        has_space
    }
}

/// The retries of blocked commands for an entry that is built without speculative execution.
#[derive(Debug, Default)]
pub(crate) struct BlockedRetries {
    pub(crate) tickets: Vec<u64>,
    /// All retries, in the encoding of a log entry.
    pub(crate) parts: Vec<u8>,
    pub(crate) work: WorkEstimate,
    /// The index of each request that retries follow, and the end offset of those retries in
    /// `parts`.
    ends: Vec<(usize, usize)>,
}

impl BlockedRetries {
    /// Computes the retries for an entry of `batches`, whose estimated work is `work`. Returns
    /// `None` if the arguments don't determine which clients are unblocked. Scripts are skipped,
    /// because their speculative execution finds the clients that they unblock.
    pub(crate) fn of_plain_pushes(
        waiting: &BlockedCommandIndex,
        keyspace: &Keyspace,
        batches: &mut dyn Iterator<Item = &[u8]>,
        work: WorkEstimate,
    ) -> Option<Self> {
        let (mut carried, mut nth) = (Self::default(), 0);
        if !work.pushes {
            return Some(carried);
        }
        let mut pushes =
            UnblockPredictor { retry_selector: RetrySelector::new(waiting, &[]), keyspace };
        for bytes in batches {
            let (mut parts, mut is_named) = (PartDecoder::bare(bytes, Vec::new()), false);
            while let Ok(Some(part)) = parts.next() {
                if matches!(part, Part::Once { .. }) {
                    is_named = true;
                    continue;
                }
                if !part.is_tried() && part.commands().iter().any(|it| pushes.supplies(&parts, it))
                {
                    // An idempotent write may have been applied before, and then pushes nothing.
                    let left = pushes.sure_elements(&parts, &part).filter(|_| !is_named)?;
                    pushes.serve(left, &mut carried)?;
                    carried.ends.push((nth, carried.parts.len()));
                }
                (nth, is_named) = (nth + 1, false);
            }
        }
        let fits = work.bytes + carried.parts.len() < ENTRY_BYTES_MAX - ENTRY_BYTES_TARGET;
        (fits || carried.tickets.is_empty()).then_some(carried)
    }

    /// True if no request of the entry adds elements to a key that a client is blocked on.
    pub(crate) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns `entry` with the retries inserted after the pushes that unblock them.
    pub(crate) fn put_into(&self, entry: Vec<u8>) -> Vec<u8> {
        if self.tickets.is_empty() {
            return entry;
        }
        let (header, parts) = entry.split_at(entry::HEADER_BYTES);
        let mut out = Vec::with_capacity(entry.capacity() + self.parts.len());
        out.extend_from_slice(header);
        let (mut ends, mut start) = (self.ends.iter().peekable(), 0);
        for (nth, (request, _)) in entry::requests(parts).enumerate() {
            out.extend_from_slice(request);
            if let Some((_, end)) = ends.next_if(|(behind, _)| *behind == nth) {
                let attempts = std::mem::replace(&mut start, *end)..*end;
                out.extend_from_slice(self.parts.get(attempts).unwrap_or_default());
            }
        }
        out
    }
}

/// Determines from the arguments of writes which blocked clients the writes unblock.
struct UnblockPredictor<'a> {
    retry_selector: RetrySelector<'a>,
    keyspace: &'a Keyspace,
}

impl<'a> UnblockPredictor<'a> {
    /// True if `command` names an awaited key, or no key at all.
    fn concerns_clients(&self, parts: &PartDecoder<'_>, command: &Command) -> bool {
        let args = parts.args(command);
        let mut keys = command.spec.key_positions(args).peekable();
        keys.peek().is_none() || keys.any(|at| self.keyspace.listens_to(args.at(at)))
    }

    /// Returns the awaited keys to which `command` pushes, each with the number of elements, or
    /// `None` if the command is not a push.
    fn pushed(
        &self,
        parts: &PartDecoder<'_>,
        command: &Command,
    ) -> Option<BTreeMap<&'a AwaitedKey, u64>> {
        let args = parts.args(command);
        let push = push_of(command.spec, args)?;
        let key = Some(args.at(push.at)).filter(|key| self.keyspace.listens_to(key));
        let waiting = self.retry_selector.waiting;
        let places = key.into_iter().flat_map(|key| waiting.places_at((command.db, key.into())));
        Some(places.filter(|place| push.supplies(&place.1)).map(|it| (it, push.count)).collect())
    }

    /// Returns whether `command` may add elements that unblock a client.
    fn supplies(&self, parts: &PartDecoder<'_>, command: &Command) -> bool {
        may_supply(command.spec)
            && match self.pushed(parts, command) {
                Some(places) => !places.is_empty(),
                None => self.concerns_clients(parts, command),
            }
    }

    /// Returns how many elements the request `part` adds to each awaited key, assuming that the key
    /// has the right type. Returns `None` unless `part` is a single push that is sure to happen,
    /// alone or in a transaction whose other commands write no awaited key.
    fn sure_elements(
        &self,
        parts: &PartDecoder<'_>,
        part: &Part,
    ) -> Option<BTreeMap<&'a AwaitedKey, u64>> {
        let concerns = |it: &&Command| it.spec.is_write() && self.concerns_clients(parts, it);
        let mut writes = part.commands().iter().filter(concerns);
        let push = writes.next()?;
        let may_abort = matches!(part, Part::Transaction { watches, .. } if !watches.is_empty());
        let is_sure = !may_abort && is_sure_push(push.spec, parts.args(push));
        let is_alone = writes.next().is_none() || planted::is(PlantedBug::TransactionIsSure);
        (is_alone && (is_sure || planted::is(PlantedBug::PushInDoubtIsSure))).then_some(())?;
        self.pushed(parts, push)
    }

    /// Adds retries of blocked commands that consume the elements in `left`. Returns `None` if only
    /// a speculative execution can select those commands.
    fn serve(
        &mut self,
        mut left: BTreeMap<&'a AwaitedKey, u64>,
        carried: &mut BlockedRetries,
    ) -> Option<()> {
        for place in left.keys() {
            let waiting = self.retry_selector.waiting;
            let is_new = !self.retry_selector.passed.contains_key(place);
            // Two cases need a speculative execution. Clients that also wait for idle stream
            // entries compete with the stream's other blocked clients for new entries. And while an
            // older client's retry may find nothing, a younger client must not be served.
            let oldest = is_new.then(|| waiting.first_free(place, 0)).flatten();
            if matches!(place.1, AwaitedType::EntriesOrIdle(..))
                || oldest.is_some_and(|oldest| waiting.may_miss_before(place, oldest))
            {
                return None;
            }
            self.retry_selector.add_due(place);
        }
        let mut takes = |place, ticket: &BlockedCommand| {
            let left = left.get_mut(&place).filter(|left| **left > 0);
            left.map(|left| *left = left.saturating_sub(ticket.most)).is_some()
        };
        while let Some((number, ticket)) = self.retry_selector.next(&mut takes) {
            // A blocked move, such as BLMOVE, also pushes. If that may serve another client, a
            // speculative execution is needed.
            let (parts, command) = entry::check_waiting(&ticket.part).ok()?;
            (self.retry_selector.admit(ticket) && !self.supplies(&parts, &command)).then_some(())?;
            entry::put_attempt(&mut carried.parts, number, &ticket.part);
            carried.tickets.push(number);
        }
        carried.work = self.retry_selector.work;
        Some(())
    }
}
