//! Tests both ends of a connection between a router and a remote member, over an in-memory network.
//! The tests act as the router and the relay. A task runs only when it is woken, and time advances
//! only when a test advances it.

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::acl::AclVersion;
use quorate_api::audit::{Actor, Audit, AuditStats, Category, Outcome, Record, Sender, Sink};
use quorate_api::buffers::{Account, Pool};
use quorate_api::functions::RunningFunction;
use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_api::scope::Scope;
use quorate_api::{
    Consistency, Idempotency, Message, OwnedArgs, OwnedCall, Reply, Span, Topic, TopicKind,
    Transaction, Watch,
};
use quorate_env::clock::Sleep;
use quorate_env::local::Network;
use quorate_env::tasks::{Job, Task};
use quorate_env::{Clock, Lane, Mono, Net as _, Tasks};
use quorate_keyspace::reply_size::bytes_of;

use super::event_codec::{LargeResponse, MemberMessage, RemoteEvent};
use super::request_codec::RouterMessage;
use super::*;
use crate::machine::connections::LARGEST_MESSAGE_BYTES;
use crate::router::exchange::{
    Batch, BoxedRequest, Event, Request, Response, SessionId, SessionSettings, SessionWaker,
    WaitState,
};

const BEAT: Duration = Duration::from_secs(1);
const ID: SessionId = SessionId { index: 3, generation: 9 };

/// A fake clock that the test advances manually. Also runs worker thread jobs immediately on the
/// calling thread.
#[derive(Clone, Default)]
struct ManualRuntime(Arc<Mutex<Timers>>);

type Timers = (Mono, Vec<(Mono, Waker)>);

impl Clock for ManualRuntime {
    fn now(&self) -> Mono {
        self.0.lock().unwrap().0
    }
    fn wall_ms(&self) -> u64 {
        0
    }
    fn sleep_until(&self, at: Mono) -> Sleep {
        let this = self.clone();
        Box::pin(std::future::poll_fn(move |cx| {
            let (now, timers) = &mut *this.0.lock().unwrap();
            if *now >= at {
                return Poll::Ready(());
            }
            timers.push((at, cx.waker().clone()));
            Poll::Pending
        }))
    }
}

impl Tasks for ManualRuntime {
    fn spawn(&self, _: Task) {
        unreachable!("an end of a link is one task")
    }
    fn lane(&self, _: &str) -> Box<dyn Lane> {
        Box::new(self.clone())
    }
}

impl Lane for ManualRuntime {
    fn submit(&self, job: Job) {
        job();
    }
}

struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct Link {
    router: Arc<RelayChannel>,
    relay: Arc<RelayChannel>,
    applied_index: Arc<AtomicU64>,
    tasks: Vec<(Task, Arc<WakeFlag>)>,
    network: Network,
    runtime: ManualRuntime,
}

impl Link {
    fn new() -> Self {
        let runtime = ManualRuntime::default();
        let network = Network::new();
        let env = Env {
            clock: Arc::new(runtime.clone()),
            tasks: Arc::new(runtime.clone()),
            ..quorate_env::real::env()
        };
        let cx = &mut Context::from_waker(Waker::noop());
        let mut listener = network.host("far").listen("far:1").unwrap();
        let dialled = network.host("near").connect("far:1").as_mut().poll(cx);
        let (Poll::Ready(near), Poll::Ready(far)) = (dialled, listener.poll_accept(cx)) else {
            panic!("no connection")
        };
        let [near, far] =
            [near, far].map(|it| Connection::new(&env, it.unwrap(), BEAT, LARGEST_MESSAGE_BYTES));
        let [router, relay] = [(); 2].map(|()| Arc::new(RelayChannel::new(Account::default())));
        let applied_index = Arc::default();
        let near = RouterEndpoint::new(
            FramedLink::new(&env, near, Arc::default()),
            &router,
            Arc::clone(&applied_index),
            None,
        );
        let far =
            MemberEndpoint::new(FramedLink::new(&env, far, Arc::default()), Arc::clone(&relay));
        let tasks: [Task; 2] = [Box::pin(near.run()), Box::pin(far.run(|| 77))];
        let tasks = tasks.into_iter().map(|task| (task, Arc::new(WakeFlag(true.into())))).collect();
        Self { router, relay, applied_index, tasks, network, runtime }
    }

    /// Polls woken tasks until none remains. Returns whether any task ran.
    fn settle(&mut self) -> bool {
        let mut any = false;
        while let Some(at) = self.tasks.iter().position(|it| it.1.0.swap(false, Ordering::Relaxed))
        {
            let (mut task, flag) = self.tasks.remove(at);
            if task.as_mut().poll(&mut Context::from_waker(&Arc::clone(&flag).into())).is_pending()
            {
                self.tasks.push((task, flag));
            }
            any = true;
        }
        any
    }

    /// Advances the clock by `beats` heartbeat intervals. Returns whether any task ran.
    fn advance(&mut self, beats: usize) -> bool {
        let mut any = false;
        for _ in 0..beats {
            let due = {
                let (now, timers) = &mut *self.runtime.0.lock().unwrap();
                *now = *now + BEAT;
                Vec::from_iter(timers.extract_if(.., |(at, _)| at <= now))
            };
            due.into_iter().for_each(|(_, waker)| waker.wake());
            any |= self.settle();
        }
        any
    }

    fn send(&mut self, batch: Batch) {
        self.router.queued_bytes.fetch_add(batch.weight, Ordering::Relaxed);
        self.router.update_and_wake(|state| {
            state.batches.push_back(batch);
            state.relay_waker.take()
        });
        self.settle();
    }

    /// Dequeues all request batches that have reached the member's end, as a relay would.
    fn arrived(&mut self) -> Vec<Batch> {
        let mut all = Vec::new();
        while let Some(batch) = { self.relay.lock().batches.pop_front() } {
            self.relay.queued_bytes.fetch_sub(batch.weight, Ordering::Relaxed);
            all.push(batch);
        }
        all
    }

    /// Sends `event` from the member's end, and returns the events that arrive at the router's end.
    fn send_event(&mut self, event: Event) -> Vec<Event> {
        self.relay.update_and_wake(|state| {
            state.events.push((ID, event));
            state.router_waker.take()
        });
        self.settle();
        let events = std::mem::take(&mut self.router.lock().events);
        events.into_iter().map(|(_, event)| event).collect()
    }

    fn answer(&mut self, response: Response) -> Response {
        let Some(Event::Answer(response)) = self.send_event(Event::Answer(response)).pop() else {
            panic!("no answer")
        };
        response
    }

    fn is_member_closed(&self) -> bool {
        self.router.lock().is_member_closed
    }

    fn router_queued_bytes(&self) -> usize {
        self.router.queued_bytes.load(Ordering::Relaxed)
            + self.router.unanswered_bytes.load(Ordering::Relaxed)
    }
}

fn call(words: &[&[u8]]) -> Batch {
    let mut bytes = Vec::new();
    let mut spans = Vec::new();
    for word in words {
        let start = bytes.len().try_into().unwrap();
        bytes.extend_from_slice(word);
        spans.push(Span { start, end: bytes.len().try_into().unwrap() });
    }
    let spec = quorate_api::command::lookup(words[0]).unwrap();
    let consistency = Consistency::Lease;
    let request = Request::Call {
        scope: Scope::slot(5).into(),
        spec,
        db: 0,
        consistency,
        spans: 0..spans.len(),
    };
    Batch { requests: vec![(ID, request)], weight: bytes.len(), bytes, spans }
}

fn boxed_batch(all: impl IntoIterator<Item = BoxedRequest>) -> Batch {
    let requests = all.into_iter().map(|it| (ID, Request::Boxed(Box::new(it)))).collect();
    Batch { requests, weight: 1, ..Batch::default() }
}

fn words(batch: &Batch, spans: Range<usize>) -> Vec<&[u8]> {
    quorate_api::Args::new(&batch.bytes, &batch.spans[spans]).unwrap().iter_from(0).collect()
}

fn actor() -> Actor {
    Actor { protocol: "http", addr: "client:1".to_owned(), user: Some("alice".into()) }
}

fn every_boxed_request() -> Batch {
    let idempotency = Some(Idempotency { client: "c".into(), sequence: 300 });
    let consistency = Consistency::Stale { max_staleness: Some(Duration::from_millis(1500)) };
    let set = OwnedCall {
        db: 15,
        consistency,
        idempotency: idempotency.clone(),
        ..OwnedCall::new(["SET", "k", ""]).unwrap()
    };
    let sender = Some(Sender { actor: actor(), audit: Audit::default() });
    let watches = vec![Watch { db: 1, key: "w".into(), revision: 5, seen: Watch::OF_IMPORT }];
    boxed_batch([
        BoxedRequest::Caller(SessionSettings {
            consistency: Some(consistency),
            acl_version: Some(AclVersion(u64::MAX)),
            sender,
        }),
        BoxedRequest::Caller(SessionSettings::default()),
        BoxedRequest::Call(Scope::Databases.into(), set.clone()),
        BoxedRequest::Transact(
            Scope::Slots { first: 1, last: 16383 }.into(),
            Transaction { watches, calls: vec![set], idempotency },
        ),
        BoxedRequest::CutShort,
        BoxedRequest::Withdraw,
        BoxedRequest::Discard,
        BoxedRequest::ReturnMessages,
        BoxedRequest::BeginTracking,
        BoxedRequest::TrackKeys(OwnedArgs::new(["a", "b"])),
        BoxedRequest::TrackPrefixes(vec![Bytes::new(), "p".into()]),
        BoxedRequest::HearOwnWrites(false),
        BoxedRequest::EndTracking,
        BoxedRequest::Close,
    ])
}

fn every_event() -> MemberMessage {
    let reply = Reply::Array(vec![Reply::bulk(b"x"), Reply::wrong_type()]);
    let large = Some(LargeResponse { ticket: 400, bytes: bytes_of(&reply), is_read: true });
    let message = |kind| Message { topic: Topic { kind, name: "c".into() }, payload: "m".into() };
    let events = [
        RemoteEvent::Answer {
            answer: Ok(reply),
            execution_time: Duration::from_millis(3),
            large,
            messages: Box::default(),
        },
        RemoteEvent::Answer {
            answer: Ok(Reply::Nil),
            execution_time: Duration::ZERO,
            large: None,
            messages: [TopicKind::Channel, TopicKind::ShardChannel].map(message).into(),
        },
        RemoteEvent::Answer {
            answer: Err(Error::moved()),
            execution_time: Duration::ZERO,
            large: None,
            messages: Box::default(),
        },
        RemoteEvent::Waiting(WaitState::Unserved),
        RemoteEvent::Invalidation(None),
        RemoteEvent::Invalidation(Some(vec!["k".into()])),
    ];
    let running =
        RunningFunction { name: "f".into(), command: vec!["FCALL".into()], duration: BEAT };
    let flush = Record { db: Some(2), ..Record::new(Category::Flush, "flushdb").with("7 keys") };
    MemberMessage {
        answers_probe: true,
        batches: 2,
        held_bytes: 1000,
        applied: 1 << 40,
        report: Some((Some(running), 12)),
        flushes: vec![flush.by(actor())],
        events: events.into_iter().map(|event| (ID, event)).collect(),
        ..MemberMessage::default()
    }
}

#[test]
fn every_request_and_event_round_trips() {
    let bytes =
        RouterMessage::Work { released_tickets: vec![0, 500], batch: every_boxed_request() }
            .encode();
    let Ok(RouterMessage::Work { released_tickets, batch }) = RouterMessage::decode(bytes.into())
    else {
        panic!("no work")
    };
    assert_eq!(format!("{:?}", batch.requests), format!("{:?}", every_boxed_request().requests));
    assert_eq!(released_tickets, [0, 500]);
    assert_eq!(MemberMessage::decode(every_event().encode().into()), Ok(every_event()));
}

#[test]
fn a_command_and_its_response_have_a_fixed_encoding() {
    let id = u8::try_from(quorate_api::CommandId::Get as u16).unwrap();
    let bytes =
        [&b"\x01\x00\x01\x03\x09\x01\x05\x05"[..], &[id], b"\x00\x02\x02\x03GET\x01k"].concat();
    assert_eq!(
        RouterMessage::Work { released_tickets: vec![], batch: call(&[b"GET", b"k"]) }.encode(),
        bytes
    );
    let event = RemoteEvent::Answer {
        answer: Ok(Reply::Nil),
        execution_time: Duration::ZERO,
        large: None,
        messages: Box::default(),
    };
    let message = MemberMessage {
        batches: 1,
        applied: 7,
        events: vec![(ID, event)],
        ..MemberMessage::default()
    };
    assert!(
        message
            .encode()
            .ends_with(b"\x01\x00\x07\x00\x00\x01\x03\x09\x01\x00\x01\0\0\0\x06\x00\x00")
    );
}

#[test]
fn truncated_messages_are_rejected_and_corrupt_messages_cause_no_panic() {
    let [requests, events] = [
        RouterMessage::Work { released_tickets: vec![], batch: every_boxed_request() }.encode(),
        every_event().encode(),
    ]
    .map(Bytes::from);
    assert!((0..requests.len()).all(|len| RouterMessage::decode(requests.slice(..len)).is_err()));
    assert!((0..events.len()).all(|len| MemberMessage::decode(events.slice(..len)).is_err()));
    for bytes in [requests, events] {
        for (at, byte) in (0..bytes.len()).flat_map(|at| [0, 1, 0x7f, 0xff].map(|it| (at, it))) {
            let mut changed = bytes.to_vec();
            changed[at] = byte;
            crate::decode_everything(&changed);
        }
    }
    let mut beyond = call(&[b"GET", b"k"]);
    beyond.requests[0].0.index = usize::MAX;
    for batch in [beyond, call(&[b"GET"]), call(&[b"PING"])] {
        assert!(
            RouterMessage::decode(
                RouterMessage::Work { released_tickets: vec![], batch }.encode().into()
            )
            .is_err()
        );
    }
}

#[test]
fn the_router_counts_a_request_until_the_other_end_has_answered_it() {
    let mut link = Link::new();
    link.send(call(&[b"SET", b"k", b"v"]));
    assert_eq!(words(&link.arrived()[0], 0..3), [&b"SET"[..], b"k", b"v"]);
    assert_eq!((link.router_queued_bytes(), link.applied_index.load(Ordering::Relaxed)), (5, 0));
    link.relay.unanswered_bytes.store(900, Ordering::Relaxed);
    link.advance(2);
    assert_eq!(link.router_queued_bytes(), 900);
    link.relay.unanswered_bytes.store(0, Ordering::Relaxed);
    assert_eq!(link.answer(Ok(Reply::Ok).into()).answer, Ok(Reply::Ok));
    assert_eq!((link.router_queued_bytes(), link.applied_index.load(Ordering::Relaxed)), (0, 77));
}

#[test]
fn the_largest_value_passes_in_both_directions_and_nothing_overtakes_it() {
    let mut link = Link::new();
    let value = Bytes::from(b"0123456".repeat(VALUE_BYTES_MAX / 7));
    link.network.cut(&["near"], &["far"]);
    link.send(call(&[b"GET", b"first"]));
    link.send(call(&[b"SET", b"k", &value]));
    link.send(call(&[b"GET", b"last"]));
    link.network.heal();
    // Poll manually instead of calling `settle`, which would never return: the member's end keeps
    // waking itself until the large batch is dequeued.
    let mut arrived = Vec::new();
    while arrived.len() < 3 {
        for (task, flag) in &mut link.tasks {
            assert!(
                task.as_mut().poll(&mut Context::from_waker(&Arc::clone(flag).into())).is_pending()
            );
        }
        arrived.extend(link.arrived());
    }
    assert_eq!(
        Vec::from_iter(arrived.iter().map(|it| words(it, 1..2)[0])),
        [&b"first"[..], b"k", b"last"]
    );
    assert!(words(&arrived[1], 2..3)[0] == value);
    let reservation = Some(SessionWaker::new(&link.relay, ID.index).reserve(value.len()));
    let response = link.answer(Response { reservation, ..Ok(Reply::Bulk(value.clone())).into() });
    assert!(response.answer == Ok(Reply::Bulk(value)));
}

#[test]
fn a_large_response_pauses_its_own_session_until_the_client_reads_it() {
    let (mut link, value) = (Link::new(), Reply::bulk(&[0; 5000]));
    let signal = SessionWaker::new(&link.relay, ID.index);
    let large = |is_read| {
        let mut reservation = signal.reserve(5000);
        reservation.is_read = is_read;
        Response { reservation: Some(reservation), ..Ok(value.clone()).into() }
    };
    let unread = |link: &Link| [&link.router, &link.relay].map(|it| it.unread_bytes.bytes());
    let response = link.answer(large(true));
    link.advance(9);
    assert_eq!((unread(&link), signal.has_space(5000)), ([5000, 0], false));
    assert_eq!(link.answer(Ok(Reply::Nil).into()).answer, Ok(Reply::Nil));
    drop(response);
    link.settle();
    assert_eq!((unread(&link), signal.has_space(1)), ([0, 0], true));
    assert_eq!(link.relay.lock().woken, [ID.index]);

    let _others = link.router.unread_bytes.charge(2 * link.router.unread_bytes.pool().ceiling());
    let mut reservation = signal.reserve(70_000);
    reservation.is_read = true;
    let huge = Response {
        reservation: Some(reservation),
        ..Ok(Reply::Bulk(vec![0; 70_000].into())).into()
    };
    assert_eq!(link.answer(huge).answer, Err(Pool::overloaded()));
    assert!(signal.has_space(1));
    assert_eq!(link.answer(large(false)).answer, Ok(value.clone()), "a write has happened");
}

#[test]
fn an_idle_link_is_quiet_and_sends_no_write_to_a_node_that_has_failed_meanwhile() {
    let mut link = Link::new();
    for _ in 0..2 {
        link.send(call(&[b"GET", b"k"]));
        link.send(boxed_batch([
            BoxedRequest::BeginTracking,
            BoxedRequest::LimitTracking(1),
            BoxedRequest::Close,
        ]));
        assert_eq!(Vec::from_iter(link.arrived().iter().map(|it| it.requests.len())), [1, 2]);
        link.advance(6);
        assert!(!link.advance(100) && link.router_queued_bytes() == 0);
    }
    link.network.cut(&["near"], &["far"]);
    link.send(call(&[b"SET", b"k", b"v"]));
    link.advance(2);
    assert!(link.is_member_closed());
    assert_eq!(link.router.lock().batches.len(), 1);
    link.network.heal();
    link.settle();
    assert!(link.arrived().is_empty() && link.tasks.is_empty());
}

#[test]
fn a_retiring_member_does_not_wait_for_an_idle_link_to_a_failed_node() {
    let mut link = Link::new();
    link.advance(6);
    link.network.cut(&["near"], &["far"]);
    link.advance(100);
    assert_eq!(link.tasks.len(), 2);
    link.relay.update_and_wake(|state| {
        state.is_retiring = true;
        state.router_waker.take()
    });
    link.settle();
    link.advance(6);
    assert_eq!(link.tasks.len(), 1, "the member's end goes on");
}

#[test]
fn both_ends_detect_an_unresponsive_peer_while_a_client_waits_or_tracks_keys() {
    for batch in [call(&[b"BLPOP", b"k", b"0"]), boxed_batch([BoxedRequest::BeginTracking])] {
        let mut link = Link::new();
        link.send(batch);
        link.arrived();
        link.advance(100);
        assert_eq!((link.is_member_closed(), link.tasks.len()), (false, 2));
        link.network.cut(&["near"], &["far"]);
        link.advance(5);
        assert_eq!((link.is_member_closed(), link.tasks.len()), (true, 0));
    }
}

#[test]
fn a_broken_link_frees_the_pending_responses_at_both_ends() {
    let mut link = Link::new();
    let counts = [&link.router, &link.relay].map(|it| it.unread_bytes.clone());
    let (signal, value) = (SessionWaker::new(&link.relay, ID.index), Reply::bulk(&[0; 5000]));
    let large = || Response { reservation: Some(signal.reserve(5000)), ..Ok(value.clone()).into() };
    let arrived = link.answer(large());
    link.router.lock().events.push((ID, Event::Answer(arrived)));
    link.relay.lock().events.push((ID, Event::Answer(large())));
    let counted = || counts.each_ref().map(Account::bytes);
    assert_eq!(counted(), [5000, 5000]);
    drop(link);
    assert_eq!(counted(), [0, 0]);
}

#[test]
fn a_request_rejected_by_a_stopping_member_is_reported_as_moved() {
    let stopped = Error::Stopped { reason: "this node is shutting down".into() };
    assert_eq!(Link::new().answer(Err(stopped).into()).answer, Err(Error::moved()));
}

#[test]
fn a_link_ends_when_the_router_drops_it() {
    let mut link = Link::new();
    link.advance(9);
    link.router = Arc::new(RelayChannel::new(Account::default()));
    link.settle();
    assert!(link.tasks.is_empty());
}

#[derive(Debug, Default)]
struct AuditRecords(Mutex<Vec<Record>>);

impl Sink for AuditRecords {
    fn put(&self, record: &Record, _: Outcome) {
        self.0.lock().unwrap().push(record.clone());
    }
    fn wants_writes(&self) -> bool {
        true
    }
    fn has_space(&self) -> bool {
        true
    }
    fn stats(&self) -> AuditStats {
        AuditStats::default()
    }
}

#[test]
fn a_flush_is_recorded_in_the_audit_log_of_the_node_of_its_client() {
    let mut link = Link::new();
    let lines = Arc::<AuditRecords>::default();
    let sender =
        Some(Sender { actor: actor(), audit: Audit::new(Arc::<AuditRecords>::clone(&lines)) });
    link.send(boxed_batch([BoxedRequest::Caller(SessionSettings {
        sender,
        ..SessionSettings::default()
    })]));
    let Some((_, Request::Boxed(boxed))) = link.arrived()[0].requests.pop() else {
        panic!("no request")
    };
    let BoxedRequest::Caller(SessionSettings { sender: Some(sender), .. }) = *boxed else {
        panic!("no sender")
    };
    let record = Record::new(Category::Flush, "flushall").with("3 keys").by(sender.actor);
    sender.audit.note(Outcome::Ok, || record.clone());
    link.settle();
    assert_eq!(*lines.0.lock().unwrap(), [record]);
}
