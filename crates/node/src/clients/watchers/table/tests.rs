//! Tests the watcher table against an in-memory list of events, without a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;

use bytes::Bytes;
use quorate_api::versioned::{Event, EventKind, KeyRange, KeyValue};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::clients::watchers::page::HistoryPage;

const HISTORY_TIME: Duration = Duration::from_secs(3600);

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A watcher table, together with the history that a real node would read for it.
#[derive(Default)]
struct Fixture {
    table: Table,
    history: Vec<Event>,
    revisions: Revisions,
    now: Mono,
    catch_up_reads: usize,
    woken: BTreeMap<StreamId, Arc<WakeFlag>>,
}

impl Fixture {
    fn new() -> Self {
        let table = Table::new(HISTORY_TIME, Duration::from_secs(5), &Pool::with_limit(80 << 20));
        let revisions = Revisions { current: 1, compacted: 0 };
        let mut fixture = Self { table, revisions, ..Self::default() };
        fixture.table.observe(fixture.revisions);
        fixture
    }

    fn write(&mut self, kind: EventKind, keys: impl IntoIterator<Item = String>) {
        self.revisions.current += 1;
        for key in keys {
            let key = Bytes::from(key);
            let mod_revision = self.revisions.current;
            let kv = KeyValue { key, mod_revision, ..KeyValue::default() };
            self.history.push(Event { kind, prev_kv: Some(kv.clone()), kv });
        }
    }

    fn put(&mut self, key: &str) {
        self.write(EventKind::Put, [key.to_owned()]);
    }

    fn open(&mut self) -> StreamId {
        let stream = self.table.open().unwrap();
        self.woken.insert(stream, Arc::new(WakeFlag(AtomicBool::new(true))));
        stream
    }

    fn create(&mut self, stream: StreamId, request: &WatchRequest) -> WatchId {
        self.table.observe(self.revisions);
        self.table.create((stream, None), request, self.now).unwrap()
    }

    fn page(&self, interval: Interval, from: i64) -> HistoryPage {
        let through = self.revisions.current.min(from + 99);
        let is_in = |event: &&Event| {
            (from..=through).contains(&event.kv.mod_revision) && interval.contains(&event.kv.key)
        };
        let events = self.history.iter().filter(is_in).cloned().collect();
        HistoryPage::new(interval, from, through, events)
    }

    /// Runs one event loop iteration. Returns true if the table did any work.
    fn run_iteration(&mut self) -> bool {
        self.table.observe(self.revisions);
        if let Some(barrier) = self.table.take_barrier() {
            self.table.complete_barrier(&barrier, Ok(self.revisions.current));
        }
        if let Some(from) = self.table.next_to_read() {
            self.table.add_recent(self.page(Interval::ALL, from), self.now);
        }
        if let Some((interval, from)) = self.table.next_catch_up() {
            self.catch_up_reads += 1;
            if from < self.revisions.compacted {
                self.table.fail_catch_up(&interval, from, "compacted".to_owned());
            } else {
                self.table.add_catch_up(self.page(interval, from), self.now);
            }
        }
        self.table.work();
        let steps = std::mem::take(&mut self.table.steps);
        assert!(steps <= STEPS_MAX + WATCHER_STEPS, "{steps} steps in one turn");
        steps > 0
    }

    /// Returns the stream's next notification. Like a real task, it polls only after a wake-up.
    fn poll(&mut self, stream: StreamId) -> Option<WatchNotification> {
        let woken = &self.woken[&stream];
        while woken.0.load(Ordering::Relaxed) {
            match self.table.poll(stream, &Arc::clone(woken).into()) {
                PollResult::Notice(notice) => return Some(notice),
                PollResult::Pending => woken.0.store(false, Ordering::Relaxed),
                PollResult::Yield => {}
            }
        }
        None
    }

    /// Runs the table until no work remains, and returns all notifications of `stream`.
    fn drain(&mut self, stream: StreamId) -> Vec<WatchNotification> {
        let mut notices = Vec::new();
        loop {
            let before = notices.len();
            notices.extend(std::iter::from_fn(|| self.poll(stream)));
            let is_busy = self.run_iteration() || self.woken[&stream].0.load(Ordering::Relaxed);
            if !is_busy && notices.len() == before {
                return notices;
            }
        }
    }

    fn wait(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        self.table.on_tick(self.now);
    }
}

fn prefix(prefix: &str) -> WatchRequest {
    WatchRequest::new(KeyRange::prefix(prefix.to_owned()))
}

fn events_in(notices: &[WatchNotification]) -> impl Iterator<Item = &Arc<Event>> {
    notices.iter().flat_map(|it| {
        if let WatchNotification::Events { events, .. } = it { &**events } else { &[] }
    })
}

#[test]
fn ten_thousand_watchers_share_one_event_allocation_and_one_history_read() {
    let mut fixture = Fixture::new();
    let stream = fixture.open();
    fixture.put("a");
    for _ in 0..10_000 {
        fixture.create(stream, &prefix("a").starting_at(2));
    }
    let caught_up = fixture.drain(stream);
    fixture.put("ab");
    for notices in [caught_up, fixture.drain(stream)] {
        let events: Vec<_> = events_in(&notices).collect();
        assert_eq!(events.len(), 10_000);
        assert!(events.iter().all(|event| Arc::ptr_eq(event, events[0])));
    }
    assert_eq!(fixture.catch_up_reads, 1);
    fixture.table.close(stream);
    while fixture.run_iteration() {}
    assert_eq!(
        (fixture.table.streams(), fixture.table.watchers(), fixture.table.charge.bytes()),
        (0, 0, 0)
    );
}

#[test]
fn unpolled_watchers_add_no_work_per_write_and_later_receive_every_event() {
    let mut fixture = Fixture::new();
    let stream = fixture.open();
    (0..100).for_each(|_| _ = fixture.create(stream, &prefix("a")));
    fixture.drain(stream);
    for round in 0..500 {
        fixture.put("a");
        fixture.table.observe(fixture.revisions);
        let from = fixture.table.next_to_read().unwrap();
        fixture.table.add_recent(fixture.page(Interval::ALL, from), fixture.now);
        fixture.table.work();
        assert!(std::mem::take(&mut fixture.table.steps) == 1 || round == 0);
        fixture.wait(1);
    }
    assert!(fixture.table.pages.find(&Interval::ALL, 400).is_none(), "nothing is kept for them");
    assert_eq!(events_in(&fixture.drain(stream)).count(), 100 * 500);
    assert_eq!(fixture.catch_up_reads, 5);
}

#[test]
fn a_watcher_far_behind_does_not_delay_one_that_has_nearly_caught_up() {
    let mut fixture = Fixture::new();
    (0..2000).for_each(|_| fixture.put("a"));
    let far = fixture.open();
    let near = fixture.open();
    fixture.create(far, &prefix("a").starting_at(1));
    fixture.create(near, &prefix("a").starting_at(2000));
    let mut received = Vec::new();
    for _ in 0..3 {
        while fixture.poll(far).is_some() {}
        received.extend(std::iter::from_fn(|| fixture.poll(near)));
        fixture.run_iteration();
    }
    assert_eq!(events_in(&received).count(), 2);
}

#[test]
fn a_watcher_starts_at_the_compacted_revision_but_not_below_it() {
    let mut fixture = Fixture::new();
    (0..5).for_each(|_| fixture.put("a"));
    fixture.revisions.compacted = 4;
    let stream = fixture.open();
    let id = fixture.create(stream, &prefix("a").starting_at(3));
    let ended = [
        WatchNotification::Created { id, revision: 6 },
        WatchNotification::Compacted { id, compact_revision: 4 },
    ];
    assert_eq!(fixture.drain(stream), ended);
    assert!(!fixture.table.cancel((stream, id)));
    fixture.create(stream, &prefix("a").starting_at(4));
    assert_eq!(events_in(&fixture.drain(stream)).count(), 3);
}

#[test]
fn a_progress_notification_waits_until_every_watcher_has_started_and_caught_up() {
    let mut fixture = Fixture::new();
    let stream = fixture.open();
    let quiet = fixture.create(stream, &WatchRequest { progress_notify: true, ..prefix("q") });
    fixture.drain(stream);
    fixture.put("a");
    fixture.wait(4);
    assert_eq!(fixture.drain(stream), []);
    fixture.wait(1);
    assert_eq!(
        fixture.drain(stream),
        [WatchNotification::Progress { id: Some(quiet), revision: 2 }]
    );

    fixture.put("a");
    fixture.create(stream, &prefix("a").starting_at(2));
    fixture.table.request_progress(stream);
    let notices = fixture.drain(stream);
    assert_eq!(events_in(&notices).count(), 2);
    assert_eq!(notices.last(), Some(&WatchNotification::Progress { id: None, revision: 3 }));

    fixture.table.cancel((stream, quiet));
    let early = WatchRequest { progress_notify: true, ..prefix("q").starting_at(9) };
    let id = fixture.create(stream, &early);
    fixture.table.request_progress(stream);
    assert_eq!(fixture.drain(stream), [WatchNotification::Created { id, revision: 3 }]);
    fixture.wait(5);
    assert_eq!(fixture.drain(stream), []);
    fixture.table.cancel((stream, id));
    assert_eq!(fixture.drain(stream), [WatchNotification::Progress { id: None, revision: 3 }]);
}

#[test]
fn an_idle_watcher_gets_unrequested_progress_before_its_revision_is_compacted() {
    let mut fixture = Fixture::new();
    let stream = fixture.open();
    let id = fixture.create(stream, &prefix("q"));
    fixture.drain(stream);
    let mut after_a_quarter = |key: Option<&str>| {
        if let Some(key) = key {
            fixture.put(key);
        }
        fixture.drain(stream);
        fixture.wait(HISTORY_TIME.as_secs() / 4 - 1);
        assert_eq!(fixture.drain(stream), []);
        fixture.wait(1);
        fixture.drain(stream)
    };
    assert_eq!(after_a_quarter(None), [], "there is no progress");
    assert_eq!(
        after_a_quarter(Some("a")),
        [WatchNotification::Progress { id: Some(id), revision: 2 }]
    );
    assert_eq!(after_a_quarter(None), []);
    assert_eq!(after_a_quarter(Some("q")), [], "it is not quiet");
    assert_eq!(after_a_quarter(None), [], "its event has told it");
    assert_eq!(
        after_a_quarter(Some("a")),
        [WatchNotification::Progress { id: Some(id), revision: 4 }]
    );
}

#[test]
fn a_failed_history_read_cancels_only_the_watchers_of_the_affected_key_range() {
    let mut fixture = Fixture::new();
    let stream = fixture.open();
    let small = fixture.create(stream, &prefix("a"));
    let large = fixture.create(stream, &prefix("b"));
    fixture.drain(stream);
    fixture.write(EventKind::Delete, ["a".to_owned(), "b".to_owned()]);
    fixture.table.observe(fixture.revisions);
    fixture.table.skip_recent(2);
    let mut notices = Vec::new();
    for _ in 0..6 {
        fixture.table.steps = 0;
        fixture.table.work();
        notices.extend(std::iter::from_fn(|| fixture.poll(stream)));
        match fixture.table.next_catch_up() {
            Some((interval, 2)) if interval.contains(b"b") => {
                fixture.table.fail_catch_up(&interval, 2, "too large".to_owned());
            }
            Some((interval, from)) => {
                fixture.table.add_catch_up(fixture.page(interval, from), fixture.now);
            }
            None => {}
        }
    }
    assert_eq!(notices.len(), 2, "{notices:?}");
    assert!(
        notices
            .contains(&WatchNotification::Cancelled { id: large, reason: "too large".to_owned() })
    );
    assert!(
        notices.iter().any(|it| matches!(it, WatchNotification::Events { id, .. } if *id == small))
    );
}

#[test]
fn invalid_watchers_and_watchers_above_the_limit_are_rejected() {
    let mut fixture = Fixture::new();
    let stream = fixture.open();
    let mut create = |id, key: &[u8], end: &[u8]| {
        let range = KeyRange { key: key.to_vec().into(), range_end: end.to_vec().into() };
        fixture.table.create((stream, id), &WatchRequest::new(range), Mono::default())
    };
    assert_eq!(create(Some(1), b"a", b""), Ok(1));
    assert_eq!(create(Some(1), b"b", b""), Err(WatchRefusal::DuplicateId));
    assert_eq!([create(None, b"a", b""), create(None, b"a", b"")], [Ok(0), Ok(2)]);
    assert_eq!(create(None, b"b", b"b"), Err(WatchRefusal::EmptyRange));
    assert_eq!(create(None, &vec![1; KEY_BYTES_MAX + 1], b""), Err(WatchRefusal::KeyTooLong));
    // The fixture's buffer pool has a ceiling of 120 MiB. Each watcher's key range takes 3 bytes:
    // the key `a`, and the range end `a\0`.
    let fitting = ((120 << 20) - STREAM_BYTES) / (WATCHER_BYTES + 3);
    let created = 3 + (0..2 * fitting).take_while(|_| create(None, b"a", b"").is_ok()).count();
    assert!((fitting..fitting + 64).contains(&created), "the pool counts in steps: {created}");
    assert_eq!(create(None, b"a", b""), Err(WatchRefusal::TooMany));
    assert_eq!(fixture.table.open(), Err(WatchRefusal::TooMany));
    let pool = fixture.table.charge.account().pool().clone();
    assert_eq!(pool.take_refusals(), [SharedBufferKind::Watchers]);

    fixture.table.close(stream);
    while fixture.table.work() {
        fixture.table.steps = 0;
    }
    assert_eq!(fixture.table.charge.bytes(), 0);
}

/// The randomized test's model of a watcher: its request, and the revision up to which it has
/// received all events.
struct ModelWatcher {
    request: WatchRequest,
    through: Option<i64>,
}

impl ModelWatcher {
    /// Asserts that `events` are exactly the watcher's outstanding changes up to `revision`, and
    /// marks them as received.
    fn receive(&mut self, history: &[Event], revision: i64, events: &[Arc<Event>], seed: u64) {
        let request = &self.request;
        let through = self.through.unwrap();
        assert!(revision >= through, "seed {seed}");
        let is_wanted = |it: &&Event| {
            let is_put = it.kind == EventKind::Put;
            (through + 1..=revision).contains(&it.kv.mod_revision)
                && request.range.contains(&it.kv.key)
                && !(if is_put { request.no_put } else { request.no_delete })
        };
        let form = |it: &Event| Event {
            prev_kv: if request.prev_kv { it.prev_kv.clone() } else { None },
            ..it.clone()
        };
        let wanted = history.iter().filter(is_wanted).map(form);
        assert!(wanted.eq(events.iter().map(|it| Event::clone(it))), "seed {seed}");
        self.through = Some(revision);
    }
}

type Model = BTreeMap<WatcherKey, ModelWatcher>;

fn check_notice(
    fixture: &Fixture,
    all: &mut Model,
    stream: StreamId,
    notice: WatchNotification,
    seed: u64,
) {
    let mut one = |id| all.remove(&(stream, id)).unwrap_or_else(|| panic!("seed {seed}"));
    let (id, mut watcher, revision, events) = match notice {
        WatchNotification::Created { id, revision } => {
            let mut watcher = one(id);
            watcher.through = Some(watcher.request.start_revision.map_or(revision, |it| it - 1));
            return drop(all.insert((stream, id), watcher));
        }
        WatchNotification::Compacted { id, compact_revision } => {
            return assert!(one(id).through.unwrap() + 1 < compact_revision, "seed {seed}");
        }
        WatchNotification::Events { id, revision, events } => (id, one(id), revision, events),
        WatchNotification::Progress { id: Some(id), revision } => {
            (id, one(id), revision, Vec::new())
        }
        WatchNotification::Progress { id: None, revision } => {
            let of_stream = all.iter_mut().filter(|(key, _)| key.0 == stream);
            return of_stream.for_each(|(_, it)| it.receive(&fixture.history, revision, &[], seed));
        }
        other => panic!("seed {seed}: {other:?}"),
    };
    watcher.receive(&fixture.history, revision, &events, seed);
    all.insert((stream, id), watcher);
}

#[test]
fn random_watchers_get_each_of_their_changes_once_and_in_order() {
    for seed in 0..6 {
        let mut drawn = 0_u64;
        let mut below = |limit: i64| {
            drawn += 1;
            (xxh3_64_with_seed(&drawn.to_le_bytes(), seed) >> 1).cast_signed() % limit
        };
        let mut fixture = Fixture::new();
        let mut all = Model::new();
        let streams = [fixture.open(), fixture.open(), fixture.open()];
        for _ in 0..2000 {
            let stream = streams[usize::try_from(below(3)).unwrap()];
            let current = fixture.revisions.current;
            match below(100) {
                0..30 => {
                    let kind = if below(3) == 0 { EventKind::Delete } else { EventKind::Put };
                    let count = if below(40) == 0 { 200 } else { 1 + below(3) };
                    fixture.write(kind, (0..count).map(|_| format!("{:02}", below(100))));
                }
                30..40 => {
                    let key = format!("{:02}", below(100)).into();
                    let ends = [String::new(), "\0".to_owned(), format!("{:02}", below(100))];
                    let range_end = ends[usize::try_from(below(3)).unwrap()].clone().into();
                    let request = WatchRequest {
                        range: KeyRange { key, range_end },
                        start_revision: (below(3) > 0).then(|| 1 + below(current + 5)),
                        prev_kv: below(2) == 0,
                        no_put: below(8) == 0,
                        no_delete: below(8) == 0,
                        progress_notify: below(2) == 0,
                    };
                    if !request.range.is_empty() {
                        let id = fixture.create(stream, &request);
                        all.insert((stream, id), ModelWatcher { request, through: None });
                    }
                }
                40..44 => {
                    let key = (stream, below(60));
                    assert_eq!(
                        fixture.table.cancel(key),
                        all.remove(&key).is_some(),
                        "seed {seed}"
                    );
                }
                44..47 => fixture.table.request_progress(stream),
                47..50 => fixture.wait(1),
                50 => {
                    fixture.revisions.compacted =
                        fixture.revisions.compacted.max(below(current + 1));
                }
                51..70 => drop(fixture.run_iteration()),
                _ => {
                    for _ in 0..below(40) {
                        let Some(notice) = fixture.poll(stream) else { break };
                        check_notice(&fixture, &mut all, stream, notice, seed);
                    }
                }
            }
        }
        (0..5).for_each(|_| fixture.put("00"));
        for stream in streams {
            for notice in fixture.drain(stream) {
                check_notice(&fixture, &mut all, stream, notice, seed);
            }
        }
        assert!(all.len() > 10, "seed {seed}");
        let current = fixture.revisions.current;
        all.values_mut().for_each(|it| it.receive(&fixture.history, current, &[], seed));
    }
}

#[test]
fn a_change_that_takes_seconds_to_dispatch_reaches_all_its_watchers() {
    let mut fixture = Fixture::new();
    let stream = fixture.open();
    let count = 2 * STEPS_MAX / WATCHER_STEPS;
    for _ in 0..count {
        fixture.create(stream, &prefix("k"));
    }
    fixture.drain(stream);
    fixture.put("k");
    for _ in 0..8 {
        fixture.run_iteration();
        fixture.wait(3);
    }
    let notices = fixture.drain(stream);
    assert_eq!(
        notices.iter().filter(|it| matches!(it, WatchNotification::Events { .. })).count(),
        count
    );
}
