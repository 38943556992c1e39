//! Reads the history of versioned keys from this node's local state, one page at a time.

use std::task::{Context, Poll};

use quorate_api::versioned::{Changes, Refusal, Request};
use quorate_api::{Consistency, OwnedCall, Reply};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_env::{Lane, Tasks};
use quorate_replica::Replica;
use tokio::sync::oneshot;

use super::interval::Interval;
use super::page::HistoryPage;
use crate::context::internal_session::InternalSession;

/// The target number of events in a page of history. A page can be larger, because a revision is
/// never split.
const PAGE_EVENTS: i64 = 512;
/// A reply with more events than this contains a very large revision, and is converted to a page on
/// a worker thread instead of the event loop.
const LOOP_EVENTS_MAX: usize = 2048;

/// A history read that the node has rejected, and the reason.
pub(super) struct RejectedRead {
    pub(super) interval: Interval,
    pub(super) from: i64,
    pub(super) why: Refusal,
}

#[derive(Default)]
pub(super) struct HistoryReader {
    session: InternalSession<(Interval, i64)>,
    pending_page: Option<oneshot::Receiver<Result<HistoryPage, RejectedRead>>>,
    lane: Option<Box<dyn Lane>>,
    /// The node could not execute the last history read, so no read starts until the next tick.
    pub(super) is_backing_off: bool,
}

impl HistoryReader {
    pub(super) fn is_idle(&self) -> bool {
        self.session.is_idle() && self.pending_page.is_none() && !self.is_backing_off
    }

    pub(super) fn begin(&mut self, replica: &mut Replica, interval: Interval, from: i64) {
        let range = interval.to_range();
        let limit = PAGE_EVENTS;
        let prev_kv = interval == Interval::ALL || !planted::is(PlantedBug::PassWithoutPrevKv);
        let changes = Changes { range, start_revision: from, limit, prev_kv, block: None };
        let consistency = Consistency::Stale { max_staleness: None };
        self.session.begin(replica, &OwnedCall { consistency, ..changes.call() }, (interval, from));
    }

    pub(super) fn take(
        &mut self,
        replica: &mut Replica,
        tasks: &dyn Tasks,
        cx: &mut Context<'_>,
    ) -> Option<Result<HistoryPage, RejectedRead>> {
        match self.session.take(replica) {
            None => {}
            Some((Err(error), _)) => {
                tracing::debug!(%error, "the changes for watchers can't be read at the moment");
                self.is_backing_off = true;
            }
            Some((Ok(reply), (interval, from))) if event_count(&reply) <= LOOP_EVENTS_MAX => {
                return Some(parse_page(reply, interval, from));
            }
            Some((Ok(reply), (interval, from))) => {
                let (sender, receiver) = oneshot::channel();
                // The send fails only if the node has stopped in the meantime.
                let job = move || drop(sender.send(parse_page(reply, interval, from)));
                self.lane.get_or_insert_with(|| tasks.lane("watches")).submit(Box::new(job));
                self.pending_page = Some(receiver);
            }
        }
        let Poll::Ready(result) = std::pin::Pin::new(self.pending_page.as_mut()?).poll(cx) else {
            return None;
        };
        self.pending_page = None;
        Some(result.expect("a lane runs every job"))
    }
}

/// Returns the number of events in a history reply. The events are the reply's only array.
fn event_count(reply: &Reply) -> usize {
    let Reply::Map(fields) = reply else { return 0 };
    fields
        .iter()
        .map(|(_, value)| if let Reply::Array(events) = value { events.len() } else { 0 })
        .sum()
}

fn parse_page(reply: Reply, interval: Interval, from: i64) -> Result<HistoryPage, RejectedRead> {
    match Changes::parse(reply) {
        Ok(changes) => {
            Ok(HistoryPage::new(interval, from, changes.next_revision - 1, changes.events))
        }
        Err(why) => Err(RejectedRead { interval, from, why }),
    }
}
