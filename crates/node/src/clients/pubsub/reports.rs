//! Queues the subscriber counts that other members report, and applies a bounded number of them in
//! each event loop iteration.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_api::Topic;
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, WireReader};
use quorate_replica::frames::read_topic;

use super::hub::{Hub, ITERATION_TOPICS, State};

/// The maximum size of the reports that wait to be applied.
const QUEUED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The memory overhead of a queued report of subscriber counts, excluding the encoded counts.
const REPORT_BYTES: usize = 128;

/// One frame of per-topic subscriber counts from another member, encoded as `(topic | count)*`.
struct SubscriptionReport {
    from: NodeId,
    /// This report starts a complete list, and replaces all earlier subscriber counts from its
    /// sender.
    is_first: bool,
    counts: WireReader,
    bytes: usize,
}

/// The reports of subscriber counts that have not been applied yet, in order of arrival.
#[derive(Default)]
pub(super) struct PendingReports {
    queue: VecDeque<SubscriptionReport>,
    bytes: usize,
}

impl PendingReports {
    /// Drops the queued reports from members for which `should_keep` returns false.
    pub(super) fn retain(&mut self, should_keep: impl Fn(NodeId) -> bool) {
        self.queue.retain(|report| should_keep(report.from));
        self.bytes = self.queue.iter().map(|report| report.bytes).sum();
    }
}

fn read_count(counts: &mut WireReader) -> Result<(Topic, usize), DecodeError> {
    Ok((read_topic(counts)?, usize::try_from(counts.varint()?).unwrap_or(usize::MAX)))
}

impl State {
    /// Applies the next subscriber count of the oldest queued report. Returns false if no report is
    /// queued.
    fn apply_next_count(&mut self) -> bool {
        let Some(report) = self.reports.queue.front_mut() else { return false };
        let from = report.from;
        let is_first = std::mem::take(&mut report.is_first);
        let count = (report.counts.left() > 0).then(|| read_count(&mut report.counts));
        if report.counts.left() == 0 || matches!(count, Some(Err(_))) {
            assert!(self.reports.bytes >= report.bytes, "the total includes every queued report");
            self.reports.bytes -= report.bytes;
            self.reports.queue.pop_front();
        }
        if is_first {
            self.discard_counts(from);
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
    /// Queues a report from member `from` with its subscriber counts per topic.
    pub(crate) fn subscriptions_told(&self, from: NodeId, is_first: bool, counts: Bytes) {
        let mut state = self.0.borrow_mut();
        let bytes = counts.len() + REPORT_BYTES;
        // Dropping a report would leave wrong subscriber counts. If the queue is full, apply the
        // oldest reports now until the new report fits.
        while state.reports.bytes + bytes > QUEUED_BYTES_MAX && state.apply_next_count() {}
        state.reports.bytes += bytes;
        let report = SubscriptionReport { from, is_first, counts: WireReader::new(counts), bytes };
        state.reports.queue.push_back(report);
    }

    /// Applies other members' queued subscriber counts, within the budget of one event loop
    /// iteration. Returns true if counts remain in the queue.
    pub(super) fn apply_reports(&self) -> bool {
        let mut state = self.0.borrow_mut();
        (0..2 * ITERATION_TOPICS).all(|_| state.apply_next_count())
            && !state.reports.queue.is_empty()
    }
}
