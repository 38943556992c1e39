//! Queues the searches that wait for one worker thread, and selects the next search fairly.
//!
//! Users and connections take [turns](AdmissionQueue) as they do for writes. A turn is charged with
//! the time that its search has occupied the thread.

use std::collections::BTreeMap;

use quorate_env::Mono;
use quorate_keyspace::search_timeout;

use crate::commands::read::deferred::QueuedRead;
use crate::context::admission::{AdmissionQueue, UserConnectionKey};
use crate::context::local::ReplicaContext;
use crate::encoding::entry::PartDecoder;

/// The expected duration of a search, and the minimum that the fair queue charges for one search,
/// in microseconds.
const COST_MIN: u64 = 1000;

/// Returns when the TIMEOUT of an encoded request that starts `now` ends.
pub(super) fn deadline_of(request: &[u8], now: Mono) -> Option<Mono> {
    let mut parts = PartDecoder::bare(request, Vec::new());
    let part = parts.next().ok()??;
    let mut commands = part.commands().iter().map(|command| (command.spec, parts.args(command)));
    now.0.checked_add(search_timeout(&mut commands)?).map(Mono)
}

#[derive(Default)]
pub(super) struct SearchQueue {
    /// The order of the waiting searches, by their keys in `waiting`.
    turns: AdmissionQueue<u64>,
    waiting: BTreeMap<u64, (UserConnectionKey, QueuedRead)>,
    arrivals: u64,
    /// The job that occupies the thread: its number, its owner and its start.
    running: Option<(u64, UserConnectionKey, Mono)>,
}

impl SearchQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn push(&mut self, search: QueuedRead) {
        let flow = search.batch.reply_handles.first().expect("a search has a client").flow();
        self.arrivals += 1;
        self.turns.push(flow.clone(), COST_MIN, self.arrivals);
        self.waiting.insert(self.arrivals, (flow, search));
    }

    /// Removes the next search that `is_ready`, unless the thread is occupied. The caller must run
    /// the search as the job `number`.
    pub(super) fn begin(
        &mut self,
        number: u64,
        now: Mono,
        is_ready: fn(&QueuedRead) -> bool,
    ) -> Option<QueuedRead> {
        if self.running.is_some() || !self.waiting.values().any(|(_, search)| is_ready(search)) {
            return None;
        }
        let mut skipped = Vec::new();
        let (flow, search) = loop {
            let (flow, key) = self.turns.begin(now).expect("each waiting search has a turn");
            if self.waiting.get(&key).is_some_and(|(_, search)| is_ready(search)) {
                break self.waiting.remove(&key).expect("the search is waiting");
            }
            self.turns.end(&flow, 0, None);
            skipped.push((flow, key));
        };
        for (flow, key) in skipped {
            self.turns.push(flow, COST_MIN, key);
        }
        self.running = Some((number, flow, now));
        Some(search)
    }

    /// Frees the thread if it ran the job `number`, and charges the job's owner.
    pub(super) fn end(&mut self, number: u64, on: &ReplicaContext) {
        if let Some((_, flow, began)) = self.running.take_if(|(running, ..)| *running == number) {
            let micros = u32::try_from(on.now().since(began).as_micros()).unwrap_or(u32::MAX);
            self.turns.end(&flow, COST_MIN.max(micros.into()), None);
        }
    }

    /// Removes the waiting searches that are `unwanted`.
    pub(super) fn extract(
        &mut self,
        now: Mono,
        unwanted: impl Fn(&QueuedRead) -> bool,
    ) -> Vec<QueuedRead> {
        let mut extracted = Vec::new();
        for (key, (flow, search)) in self.waiting.extract_if(.., |_, (_, search)| unwanted(search))
        {
            self.turns.withdraw(&flow, |other| *other == key, now);
            extracted.push(search);
        }
        extracted
    }
}
