//! What other members report about their subscribers. Each turn processes a bounded amount of it.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_api::Topic;
use quorate_api::limits::SUBSCRIPTION_BYTES_MAX;
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, Reader};
use quorate_replica::frames::read_topic;

use super::hub::{Hub, State, TURN_TOPICS};

/// Memory that a waiting report takes beside its topics.
const REPORT_BYTES: usize = 128;

/// Topics with how many subscribers each has on a member: `(topic | count)*`.
struct Report {
    from: NodeId,
    /// It replaces all earlier ones.
    is_first: bool,
    counts: Reader,
    bytes: usize,
}

/// The reports that are not taken yet, in the order of their arrival.
#[derive(Default)]
pub(super) struct Reports {
    waiting: VecDeque<Report>,
    bytes: usize,
}

impl Reports {
    /// Drops the reports of members for which `is_kept` is false.
    pub(super) fn keep(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        self.waiting.retain(|report| is_kept(report.from));
        self.bytes = self.waiting.iter().map(|report| report.bytes).sum();
    }
}

fn read_count(counts: &mut Reader) -> Result<(Topic, usize), DecodeError> {
    Ok((read_topic(counts)?, usize::try_from(counts.varint()?).unwrap_or(usize::MAX)))
}

impl State {
    /// Takes one topic of the oldest report; false if there is none.
    fn take_count(&mut self) -> bool {
        let Some(report) = self.reports.waiting.front_mut() else { return false };
        let (from, is_first) = (report.from, std::mem::take(&mut report.is_first));
        let count = (report.counts.left() > 0).then(|| read_count(&mut report.counts));
        if report.counts.left() == 0 || matches!(count, Some(Err(_))) {
            self.reports.bytes -= report.bytes;
            self.reports.waiting.pop_front();
        }
        if is_first {
            self.forget(from);
        }
        match count {
            Some(Ok((topic, count))) => {
                self.directory.others.entry(from).or_default().set(&topic, count);
            }
            Some(Err(error)) => tracing::warn!(from = from.0, %error, "malformed subscriptions"),
            None => {}
        }
        true
    }
}

impl Hub {
    /// Queues a member's report of how many subscribers its topics have.
    pub(crate) fn subscriptions_told(&self, from: NodeId, is_first: bool, counts: Bytes) {
        let mut state = self.0.borrow_mut();
        let bytes = counts.len() + REPORT_BYTES;
        // No report may be dropped. So if the queue is full, process old reports now until the new
        // one fits.
        while state.reports.bytes + bytes > SUBSCRIPTION_BYTES_MAX && state.take_count() {}
        state.reports.bytes += bytes;
        let report = Report { from, is_first, counts: Reader::new(counts), bytes };
        state.reports.waiting.push_back(report);
    }

    /// Takes as many topics as one turn may; true when more are left.
    pub(super) fn take_reports(&self) -> bool {
        let mut state = self.0.borrow_mut();
        (0..2 * TURN_TOPICS).all(|_| state.take_count()) && !state.reports.waiting.is_empty()
    }
}
