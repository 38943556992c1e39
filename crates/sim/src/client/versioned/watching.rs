//! Implements watchers that move between nodes and resume in the same way as etcd's Go client.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;

use quorate_api::acl::AclVersion;
use quorate_api::versioned::watch::{WatchId, WatchNotification, WatchRequest, WatchStream};
use quorate_api::versioned::{Event, EventKind, KeyRange};

use super::{Client, SharedState};
use crate::check::versioned::WatchBatch;
use crate::client::within;

/// The watchers of one stream, each with the revision at which it must resume.
#[derive(Debug, Default)]
pub(super) struct Cursors(BTreeMap<WatchId, WatchRequest>);

impl Cursors {
    pub(super) fn first() -> Vec<Self> {
        let (all, prefix) = (KeyRange::all, |prefix: &'static str| KeyRange::prefix(prefix));
        let between = KeyRange { key: "a2".into(), range_end: "c1".into() };
        let streams = [
            vec![all()],
            vec![prefix("a"), KeyRange::key("b1"), between],
            vec![all(), prefix("c"), prefix("nothing")],
            vec![prefix("b"), prefix("lease/")],
        ];
        let watcher = |(id, range): (WatchId, KeyRange)| {
            (
                id,
                WatchRequest {
                    prev_kv: id != 1,
                    progress_notify: true,
                    ..WatchRequest::new(range)
                },
            )
        };
        streams.into_iter().map(|ranges| Self((0..).zip(ranges).map(watcher).collect())).collect()
    }
}

/// The watchers that are open on a node. They are released when the node's process ends.
struct OpenWatchers {
    cursors: Cursors,
    shared: Rc<SharedState>,
    /// The highest known revision when the watchers were created.
    before: i64,
}

impl Drop for OpenWatchers {
    fn drop(&mut self) {
        self.shared.free.borrow_mut().insert(0, std::mem::take(&mut self.cursors));
    }
}

impl Client {
    pub(super) async fn follow(self) {
        while self.goes_on_after(10..400).await {
            let Ok(mut stream) = self.api.watch(AclVersion::TRUSTED) else { continue };
            let Some(cursors) = self.shared.free.borrow_mut().pop() else { continue };
            let mut taken =
                OpenWatchers { cursors, shared: Rc::clone(&self.shared), before: self.highest() };
            for (id, request) in &mut taken.cursors.0 {
                match self.below(8) {
                    0 => request.start_revision = None,
                    1 => {
                        request.start_revision =
                            Some((taken.before - self.below(200).cast_signed()).max(1));
                    }
                    _ => {}
                }
                stream.create(Some(*id), request.clone()).expect("a right request");
            }
            let time = self.millis(100..7000);
            within(&self.env, time, self.listen(&mut *stream, &mut taken)).await;
        }
    }

    async fn listen(&self, stream: &mut dyn WatchStream, taken: &mut OpenWatchers) {
        loop {
            match self.below(200) {
                // Stall for so long that the node no longer keeps a page of events for this stream.
                0 | 1 => drop(self.goes_on_after(2000..3500).await),
                2..20 => drop(self.goes_on_after(0..100).await),
                20..70 => stream.request_progress(),
                _ => {}
            }
            match poll_fn(|cx| stream.poll_next(cx)).await {
                WatchNotification::NoLeader => {
                    self.shared.now.count("a watcher heard of no leader");
                }
                WatchNotification::Ended(_) => return,
                WatchNotification::Cancelled { reason, .. } => {
                    return self.shared.now.tell(&reason);
                }
                WatchNotification::Compacted { id, compact_revision } => {
                    let Some(request) = taken.cursors.0.get_mut(&id) else { return };
                    if request.start_revision.is_none_or(|next| next >= compact_revision) {
                        self.violation("watch", format!("{request:?} ends for {compact_revision}"));
                    }
                    self.shared.now.count("a watcher was below the compaction");
                    request.start_revision = Some(compact_revision);
                    stream.create(Some(id), request.clone()).expect("it has ended");
                }
                notice => self.hear(taken, notice),
            }
        }
    }

    fn hear(&self, taken: &mut OpenWatchers, notice: WatchNotification) {
        let (id, revision, events) = match notice {
            WatchNotification::Created { id, revision } => {
                match taken.cursors.0.get_mut(&id).map(|request| &mut request.start_revision) {
                    Some(start @ None) => {
                        self.saw(revision, taken.before);
                        *start = Some(revision + 1);
                    }
                    Some(Some(next)) if *next > revision + 1 => {
                        self.shared.now.count("a watcher resumed on a node that was behind");
                    }
                    _ => {}
                }
                return;
            }
            WatchNotification::Events { id, revision, events } => (Some(id), revision, events),
            WatchNotification::Progress { id, revision } => (id, revision, Vec::new()),
            other => unreachable!("{other:?} is handled by the caller"),
        };
        let events: Vec<Event> = events.iter().map(|event| Event::clone(event)).collect();
        self.saw(revision, 0);
        for event in events.iter().filter(|event| event.kind == EventKind::Delete) {
            self.key_is_gone(&event.kv.key);
        }
        let about =
            taken.cursors.0.iter_mut().filter(|(other, _)| id.is_none_or(|id| id == **other));
        for (_, request) in about {
            let next = request.start_revision.replace(revision + 1).unwrap_or(i64::MAX);
            if revision < next - 1 {
                let property = if events.is_empty() { "progress" } else { "watch" };
                self.violation(
                    property,
                    format!("{:?}: {revision} after {}", request.range, next - 1),
                );
            }
            let (range, events, prev_kv) = (request.range.clone(), events.clone(), request.prev_kv);
            let delivery = WatchBatch { range, revisions: next..=revision, events, prev_kv };
            self.record(|record| record.deliveries.push(delivery));
        }
    }
}
