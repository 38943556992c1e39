//! Reads one page of history at a time from this node's own state.

use std::task::{Context, Poll};

use quorate_api::versioned::{Changes, Refusal, Request};
use quorate_api::{Consistency, OwnedCall, Reply};
use quorate_consensus::planted::{self, Planted};
use quorate_env::{Lane, Tasks};
use quorate_replica::Replica;
use tokio::sync::oneshot;

use super::interval::Interval;
use super::page::Page;
use crate::internal_session::InternalSession;

/// A page ends with the revision in which it reaches so many events.
const PAGE_EVENTS: i64 = 512;
/// A reply with more events has a very large revision, and is turned into a page on a lane.
const LOOP_EVENTS_MAX: usize = 2048;

/// A read of the history that the node has refused.
pub(super) struct Refused {
    pub(super) interval: Interval,
    pub(super) from: i64,
    pub(super) why: Refusal,
}

#[derive(Default)]
pub(super) struct Reader {
    errand: InternalSession<(Interval, i64)>,
    on_lane: Option<oneshot::Receiver<Result<Page, Refused>>>,
    lane: Option<Box<dyn Lane>>,
    /// The node could not execute the last read. It is repeated after the next tick.
    pub(super) is_resting: bool,
}

impl Reader {
    pub(super) fn is_idle(&self) -> bool {
        self.errand.is_idle() && self.on_lane.is_none() && !self.is_resting
    }

    pub(super) fn begin(&mut self, replica: &mut Replica, interval: Interval, from: i64) {
        let (range, limit) = (interval.to_range(), PAGE_EVENTS);
        let prev_kv = interval == Interval::ALL || !planted::is(Planted::PassWithoutPrevKv);
        let changes = Changes { range, start_revision: from, limit, prev_kv, block: None };
        let consistency = Consistency::Stale { max_staleness: None };
        self.errand.begin(replica, &OwnedCall { consistency, ..changes.call() }, (interval, from));
    }

    pub(super) fn take(
        &mut self,
        replica: &mut Replica,
        tasks: &dyn Tasks,
        cx: &mut Context<'_>,
    ) -> Option<Result<Page, Refused>> {
        match self.errand.take(replica) {
            None => {}
            Some((Err(error), _)) => {
                tracing::debug!(%error, "the changes for watchers can't be read at the moment");
                self.is_resting = true;
            }
            Some((Ok(reply), (interval, from))) if events_in(&reply) <= LOOP_EVENTS_MAX => {
                return Some(page_of(reply, interval, from));
            }
            Some((Ok(reply), (interval, from))) => {
                let (sender, receiver) = oneshot::channel();
                // The node may have stopped meanwhile.
                let job = move || drop(sender.send(page_of(reply, interval, from)));
                self.lane.get_or_insert_with(|| tasks.lane("watches")).submit(Box::new(job));
                self.on_lane = Some(receiver);
            }
        }
        let Poll::Ready(made) = std::pin::Pin::new(self.on_lane.as_mut()?).poll(cx) else {
            return None;
        };
        self.on_lane = None;
        Some(made.expect("a lane runs every job"))
    }
}

/// The length of the only list in the reply.
fn events_in(reply: &Reply) -> usize {
    let Reply::Map(fields) = reply else { return 0 };
    fields.iter().map(|(_, it)| if let Reply::Array(events) = it { events.len() } else { 0 }).sum()
}

fn page_of(reply: Reply, interval: Interval, from: i64) -> Result<Page, Refused> {
    match Changes::parse(reply) {
        Ok(changes) => Ok(Page::new(interval, from, changes.next_revision - 1, changes.events)),
        Err(why) => Err(Refused { interval, from, why }),
    }
}
