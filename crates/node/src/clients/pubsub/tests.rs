//! Tests message delivery, slow subscribers, and the exchange of subscriber counts between members.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, Wake, Waker};

use quorate_api::buffers::{Pool, SharedBufferKind};
use quorate_api::channels::PubSubQuery;
use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_api::{Error, OwnedArgs, Reply, Subscriber, TopicCounts, TopicKind, glob};

use super::delivery::{ITERATION_STEPS, SEARCH_STEPS_MAX};
use super::hub::{ITERATION_TOPICS, TopicSubscribers};
use super::*;

#[derive(Default)]
struct WakeCounter(AtomicUsize);

impl Wake for WakeCounter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

fn topic(kind: TopicKind, name: &str) -> Topic {
    Topic { kind, name: Bytes::copy_from_slice(name.as_bytes()) }
}

fn channel(name: &str) -> Topic {
    topic(TopicKind::Channel, name)
}

pub(super) fn message(name: &str, payload: impl Into<Bytes>) -> Message {
    Message { topic: channel(name), payload: payload.into() }
}

fn patterns(names: impl IntoIterator<Item = String>) -> Vec<Topic> {
    names.into_iter().map(|name| topic(TopicKind::Pattern, &name)).collect()
}

/// Test helpers that stand in for the event loop, the worker thread and the other members.
impl Hub {
    /// Delivers messages for one event loop iteration. Returns true if work remains.
    fn run_iteration(&self) -> bool {
        let has_more = self.deliver_queued(&|_, _| {}, &mut Context::from_waker(Waker::noop()));
        let state = self.0.borrow();
        let steps = [state.published.steps, state.arrived.steps];
        assert!(
            steps.iter().all(|steps| *steps <= ITERATION_STEPS + 2 * SEARCH_STEPS_MAX),
            "{steps:?}"
        );
        has_more
    }

    /// Runs the hub until `response` is ready. Returns the reply and the number of worker jobs that
    /// ran.
    fn await_reply(&self, response: PubSubReply) -> (Reply, usize) {
        let mut jobs = 0;
        let mut cx = Context::from_waker(Waker::noop());
        let mut future = match response {
            PubSubReply::Now(answer) => return (answer.unwrap(), 0),
            PubSubReply::Later(future) => future,
        };
        for _ in 0..10_000 {
            if let Poll::Ready(answer) = future.as_mut().poll(&mut cx) {
                return (answer.unwrap(), jobs);
            }
            jobs += self.take_jobs().into_iter().map(|job| job()).count();
            self.run_iteration();
        }
        panic!("no answer")
    }

    fn start_publish(&self, message: Message) -> PubSubReply {
        self.send(message, &|_, _| {})
    }

    fn publish(&self, message: Message) -> i64 {
        let (Reply::Int(count), _) = self.await_reply(self.start_publish(message)) else {
            panic!("no count")
        };
        count
    }

    fn subscribers(&self, topic: &Topic) -> usize {
        self.directory().subscribers(topic.kind, &topic.name)
    }

    fn receive_counts(&self, node: NodeId, is_first: bool, counts: &[(Topic, usize)]) {
        send_counts(is_first, counts, |frame| self.receive_frame(node, frame));
        while self.apply_reports() {}
    }

    fn receive_frame(&self, node: NodeId, frame: &Frame) -> bool {
        let Frame::Subscriptions { is_first, counts } = frame else { panic!("{frame:?}") };
        self.subscriptions_told(node, *is_first, counts.clone());
        true
    }
}

/// Drains the subscriber's queue, and formats each message as `[pattern>]channel=payload`.
fn received(subscriber: &mut Box<dyn Subscriber>) -> Vec<String> {
    let shown = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    std::iter::from_fn(|| subscriber.take())
        .map(|delivery| {
            let pattern = delivery.pattern.map(|pattern| shown(&pattern) + ">").unwrap_or_default();
            let Message { topic, payload } = &*delivery.message;
            format!("{pattern}{}={}", shown(&topic.name), shown(payload))
        })
        .collect()
}

#[test]
fn a_message_reaches_the_subscribers_of_its_channel_and_of_matching_patterns() {
    let hub = Hub::default();
    let mut one = hub.new_subscriber();
    let mut two = hub.new_subscriber();
    one.subscribe(&[channel("news"), topic(TopicKind::Pattern, "n*")]).unwrap();
    two.subscribe(&[topic(TopicKind::Pattern, "N*"), topic(TopicKind::ShardChannel, "news")])
        .unwrap();
    assert_eq!(hub.publish(message("news", "a")), 2);
    assert_eq!(hub.publish(message("nothing", "b")), 1);
    let sharded = Message { topic: topic(TopicKind::ShardChannel, "news"), payload: "c".into() };
    assert_eq!(hub.publish(sharded), 1);
    assert_eq!(received(&mut one), ["news=a", "n*>news=a", "n*>nothing=b"]);
    assert_eq!(received(&mut two), ["news=c"]);
    one.unsubscribe(&[channel("news")]);
    assert_eq!(hub.publish(message("news", "d")), 1);
    assert_eq!(hub.counts(), TopicCounts { channels: 0, patterns: 2, shard_channels: 1 });
    drop((one, two));
    assert_eq!(hub.counts(), TopicCounts::default());
    assert_eq!(hub.publish(message("news", "e")), 0);
}

#[test]
fn an_unsubscribed_client_receives_no_more_messages_for_the_topic() {
    let hub = Hub::default();
    let mut one = hub.new_subscriber();
    one.subscribe(&[channel("a"), channel("b"), topic(TopicKind::Pattern, "*")]).unwrap();
    hub.publish(message("a", "1"));
    hub.publish(message("b", "2"));
    one.unsubscribe(&[channel("a")]);
    assert_eq!(received(&mut one), ["*>a=1", "b=2", "*>b=2"]);
}

/// The unread messages that the pool of a test permits.
const UNREAD_BYTES: usize = 32 << 20;

#[test]
fn a_slow_subscriber_is_cut_off_and_the_others_miss_nothing() {
    let hub = Hub::new(&Pool::with_limit(2 * UNREAD_BYTES));
    let mut slow = hub.new_subscriber();
    let mut quick = hub.new_subscriber();
    slow.subscribe(&[channel("a")]).unwrap();
    quick.subscribe(&[channel("a")]).unwrap();
    let wakes = Arc::new(WakeCounter::default());
    slow.wake(&Waker::from(Arc::clone(&wakes)));
    let payload = Bytes::from(vec![b'x'; 1 << 20]);
    let most = UNREAD_BYTES / payload.len();
    for _ in 0..=most {
        hub.publish(message("a", payload.clone()));
        assert_eq!(received(&mut quick).len(), 1);
    }
    assert!(slow.is_cut_off());
    assert_eq!(wakes.0.load(Ordering::SeqCst), 2, "at the first message, and when it was cut");
    drop(slow);
    assert_eq!(hub.publish(message("a", "b")), 1);
    assert_eq!(received(&mut quick), ["a=b"]);
}

#[test]
fn a_raised_pubsub_output_limit_lets_a_slow_subscriber_exceed_the_buffer_pool_limit() {
    let pool = Pool::with_limit(80 << 20);
    pool.set_output_limits(pool.output_limits().with("pubsub 500mb 0 0").unwrap());
    let hub = Hub::new(&pool);
    let mut slow = hub.new_subscriber();
    slow.subscribe(&[channel("a")]).unwrap();
    let payload = Bytes::from(vec![b'x'; 1 << 20]);
    for _ in 0..499 {
        hub.publish(message("a", payload.clone()));
    }
    assert!(!slow.is_cut_off() && !pool.is_over_limit());
    assert_eq!(pool.take_refusals(), []);
    hub.publish(message("a", payload));
    assert!(slow.is_cut_off());
    assert_eq!(pool.take_refusals(), [SharedBufferKind::UnreadMessages]);
}

#[test]
fn a_maximum_size_message_is_delivered_under_the_smallest_memory_limit() {
    let pool = Pool::default();
    pool.set_max_memory(1);
    let hub = Hub::new(&pool);
    let mut one = hub.new_subscriber();
    one.subscribe(&[channel("a")]).unwrap();
    hub.publish(message("a", vec![b'x'; VALUE_BYTES_MAX]));
    assert_eq!(received(&mut one).len(), 1);
}

#[test]
fn the_slowest_subscriber_is_disconnected_at_the_node_limit() {
    let hub = Hub::new(&Pool::with_limit(2 * UNREAD_BYTES));
    let mut all: Vec<_> = (0..4).map(|_| hub.new_subscriber()).collect();
    for (at, one) in all.iter_mut().enumerate() {
        one.subscribe(&[channel(&at.to_string())]).unwrap();
    }
    let payload = Bytes::from(vec![b'x'; UNREAD_BYTES / 8]);
    for (at, count) in [(0, 3), (1, 2), (2, 2), (3, 2)] {
        for _ in 0..count {
            hub.publish(message(&at.to_string(), payload.clone()));
        }
    }
    let lost: Vec<bool> = all.iter().map(|one| one.is_cut_off()).collect();
    assert_eq!(lost, [true, false, false, false]);
}

/// Messages that are dequeued but not yet read by the client still use memory in the connection's
/// output buffer.
#[test]
fn dequeued_but_unread_messages_count_when_finding_the_slowest_subscriber() {
    let hub = Hub::new(&Pool::with_limit(2 * UNREAD_BYTES));
    let mut stalled = hub.new_subscriber();
    let mut quick = hub.new_subscriber();
    stalled.subscribe(&[channel("large")]).unwrap();
    quick.subscribe(&[channel("small")]).unwrap();
    hub.publish(message("large", vec![b'x'; UNREAD_BYTES / 4 * 3]));
    let output = stalled.take().unwrap();
    for _ in 0..4 {
        hub.publish(message("small", vec![b'x'; UNREAD_BYTES / 12]));
    }
    assert!(stalled.is_cut_off() && !quick.is_cut_off());
    // No other subscriber is disconnected for memory that the stalled subscriber is about to free.
    hub.publish(message("small", "more"));
    assert!(!quick.is_cut_off());
    drop((output, stalled));
    assert_eq!(received(&mut quick).len(), 5);
}

#[test]
fn subscriber_counts_are_resent_after_a_link_was_full() {
    let hub = Hub::default();
    let wakes = Arc::new(WakeCounter::default());
    let waker = Waker::from(Arc::clone(&wakes));
    let mut one = hub.new_subscriber();
    one.subscribe(&[channel("a")]).unwrap();
    let other = Hub::default();
    let mut sent = Vec::new();
    let mut send = |has_space: bool| {
        hub.send_updates(
            &hub.take_updates(&waker),
            [NodeId(2), NodeId(3)].into_iter(),
            |node, frame| {
                let Frame::Subscriptions { is_first, counts } = frame else { panic!("{frame:?}") };
                let is_taken = node == NodeId(3) || has_space;
                if is_taken {
                    sent.push((node.0, *is_first));
                }
                if is_taken && node == NodeId(2) {
                    other.subscriptions_told(NodeId(1), *is_first, counts.clone());
                    assert!(!other.apply_reports());
                }
                is_taken
            },
        );
        std::mem::take(&mut sent)
    };
    assert_eq!(send(false), [(3, false)]);
    hub.restart_full_syncs(|_| false);
    assert_eq!(send(true), [], "there is still no space");
    hub.restart_full_syncs(|_| true);
    assert!(wakes.0.load(Ordering::SeqCst) > 0);
    assert_eq!(send(true), [(2, true)]);
    assert_eq!(other.subscribers(&channel("a")), 1);
    hub.restart_full_syncs(|_| true);
    assert_eq!(send(true), [], "once is enough");
    hub.meet(NodeId(4));
    assert_eq!(send(true), [(4, true)], "one that is about to join");
}

#[test]
fn subscribers_of_other_members_count_only_while_those_members_are_reachable() {
    let hub = Hub::default();
    let other = NodeId(2);
    let counts = |hub: &Hub| {
        let names = hub.directory().topics(TopicKind::Channel, None, &mut |_| Some(()));
        (hub.subscribers(&channel("a")), names.unwrap().len())
    };
    hub.receive_counts(other, true, &[(channel("a"), 3), (topic(TopicKind::Pattern, "a*"), 1)]);
    assert_eq!((counts(&hub), hub.publish(message("a", "x"))), ((3, 1), 4));
    hub.miss(other);
    assert_eq!((counts(&hub), hub.publish(message("a", "x"))), ((0, 0), 0));
    hub.meet(other);
    hub.receive_counts(other, false, &[(channel("a"), 2)]);
    assert_eq!(counts(&hub), (2, 1));
    hub.receive_counts(other, true, &[]);
    assert_eq!(counts(&hub), (0, 0));
    hub.receive_counts(other, true, &[(channel("a"), 3)]);
    hub.keep(|_| false);
    assert_eq!(counts(&hub), (0, 0));
}

#[test]
fn subscription_changes_are_sent_once_and_new_members_get_a_full_sync() {
    let hub = Hub::default();
    let wakes = Arc::new(WakeCounter::default());
    let waker = Waker::from(Arc::clone(&wakes));
    assert!(hub.take_updates(&waker).changes.is_empty());
    let mut one = hub.new_subscriber();
    let mut two = hub.new_subscriber();
    one.subscribe(&[channel("a"), channel("b")]).unwrap();
    two.subscribe(&[channel("a")]).unwrap();
    assert_eq!(wakes.0.load(Ordering::SeqCst), 1);
    assert_eq!(hub.take_updates(&waker).changes, [(channel("a"), 2), (channel("b"), 1)]);
    drop(two);
    one.unsubscribe(&[channel("b")]);
    hub.meet(NodeId(2));
    let updates = hub.take_updates(&waker);
    assert_eq!(updates.changes, [(channel("a"), 1), (channel("b"), 0)]);
    assert_eq!(updates.full_syncs, [(NodeId(2), (true, vec![(channel("a"), 1)]))].into());
}

#[test]
fn subscriptions_are_limited_and_added_atomically() {
    let hub = Hub::new(&Pool::with_limit(2 * UNREAD_BYTES));
    let mut one = hub.new_subscriber();
    let names = |from: usize| -> Vec<_> {
        (0..1000).map(|at| channel(&format!("{}", from + at))).collect()
    };
    let full = (0..1_000_000).step_by(1000).find(|from| one.subscribe(&names(*from)).is_err());
    assert_eq!(hub.counts().channels, full.unwrap());
    drop(one);
    while hub.collect_garbage() {}
    hub.new_subscriber().subscribe(&names(0)).unwrap();
}

#[test]
fn remote_messages_are_delivered_over_several_iterations() {
    let hub = Hub::default();
    let mut all: Vec<_> = (0..1000).map(|_| hub.new_subscriber()).collect();
    all.iter_mut().for_each(|one| one.subscribe(&[channel("a")]).unwrap());
    for at in 0..40 {
        hub.enqueue([message("a", at.to_string())], MessageKind::Published);
    }
    assert!(hub.run_iteration());
    let first = received(&mut all[0]);
    assert!((3..10).contains(&first.len()), "{}", first.len());
    while hub.run_iteration() {}
    let all: Vec<_> = first.into_iter().chain(received(&mut all[0])).collect();
    assert_eq!(all, (0..40).map(|at| format!("a={at}")).collect::<Vec<_>>());
}

#[test]
fn many_subscriptions_of_a_closed_connection_are_removed_incrementally() {
    let hub = Hub::default();
    let mut many = hub.new_subscriber();
    let mut one = hub.new_subscriber();
    many.subscribe(&(0..2000).map(|n| channel(&n.to_string())).collect::<Vec<_>>()).unwrap();
    one.subscribe(&[channel("other")]).unwrap();
    hub.take_updates(Waker::noop());
    drop((many, one));
    assert_eq!(hub.subscribers(&channel("other")), 0);
    assert_eq!([(); 3].map(|()| hub.collect_garbage()), [true, true, false]);
    assert!(hub.counts().is_zero());
}

#[test]
fn a_channel_is_matched_only_against_patterns_with_a_matching_literal_prefix() {
    let hub = Hub::default();
    let mut one = hub.new_subscriber();
    let all = patterns((0..20_000).map(|team| format!("chat#/team{team}#*")));
    one.subscribe(&all).unwrap();
    hub.receive_counts(
        NodeId(2),
        true,
        &all.into_iter().map(|topic| (topic, 2)).collect::<TopicSubscribers>(),
    );
    for team in 0..100 {
        let told = hub.start_publish(message(&format!("chat#/team{team}#talk"), "hello"));
        assert!(matches!(told, PubSubReply::Now(Ok(Reply::Int(3)))), "{team}: {told:?}");
    }
    assert_eq!(received(&mut one).len(), 100);
}

#[test]
fn the_pattern_index_agrees_with_a_linear_scan() {
    let words = |letters: &[&str], length: u32| {
        let word = |number: usize, length| -> String {
            (0..length).map(|at| letters[number / letters.len().pow(at) % letters.len()]).collect()
        };
        let of_length = |length| (0..letters.len().pow(length)).map(move |it| word(it, length));
        (0..=length).flat_map(of_length).collect::<Vec<_>>()
    };
    // Use only every third pattern, so that some prefixes are missing from the index.
    let all = patterns(words(&["a", "b", "*", "?", "[ab]", "\\a"], 4).into_iter().step_by(3));
    let hub = Hub::default();
    let mut one = hub.new_subscriber();
    one.subscribe(&all).unwrap();
    for name in words(&["a", "b", "c"], 4) {
        let names = all.iter().map(|pattern| pattern.name.clone());
        let mut expected: Vec<_> = names.filter(|it| glob::matches(it, name.as_bytes())).collect();
        expected.sort();
        let found = hub.directory().find(&channel(&name), &mut |_| Some(())).unwrap();
        assert_eq!((found.count, found.patterns), (expected.len(), expected), "{name}");
    }
}

#[test]
fn slow_pattern_matching_runs_on_a_worker_thread_and_later_messages_wait_for_it() {
    let suffixes = patterns((0..5000).map(|team| format!("*:{team}")));
    let backtracking = patterns([format!("*{}:7", "a?".repeat(500))]);
    for (all, name) in [(suffixes, "a:7".to_owned()), (backtracking, "a".repeat(9000) + ":7")] {
        let hub = Hub::default();
        let mut one = hub.new_subscriber();
        one.subscribe(&all).unwrap();
        one.subscribe(&[topic(TopicKind::ShardChannel, "quick")]).unwrap();
        let quick = Message { topic: topic(TopicKind::ShardChannel, "quick"), payload: "2".into() };
        let first = hub.start_publish(message(&name, "1"));
        let second = hub.start_publish(quick);
        hub.enqueue([message(&name, "3")], MessageKind::Published);
        assert!(
            !hub.run_iteration() && received(&mut one).is_empty(),
            "nothing is done without the lane"
        );
        assert_eq!(hub.await_reply(second), (Reply::Int(1), 2));
        assert_eq!(hub.await_reply(first), (Reply::Int(1), 0));
        let payloads: String =
            received(&mut one).iter().filter_map(|it| it.chars().last()).collect();
        assert_eq!(payloads, "123");
    }
}

#[test]
fn many_publishers_share_the_iteration_budget_and_keep_their_order() {
    let hub = Hub::default();
    let mut one = hub.new_subscriber();
    one.subscribe(&patterns((0..500).map(|team| format!("*:{team}")))).unwrap();
    let responses: Vec<_> =
        (0..300).map(|at| hub.start_publish(message("a:7", at.to_string()))).collect();
    let at_once =
        responses.iter().take_while(|response| matches!(response, PubSubReply::Now(_))).count();
    assert!((5..50).contains(&at_once), "{at_once}");
    // The messages must be delivered even if their publishers disconnect.
    drop(responses);
    while hub.run_iteration() {}
    assert_eq!(received(&mut one), (0..300).map(|at| format!("*:7>a:7={at}")).collect::<Vec<_>>());
}

#[test]
fn a_large_fan_out_spans_several_iterations_and_reaches_each_subscriber_once() {
    let hub = Hub::default();
    let mut all: Vec<_> = (0..5000).map(|_| hub.new_subscriber()).collect();
    let topics = [channel("a"), topic(TopicKind::Pattern, "a*")];
    all.iter_mut().for_each(|one| one.subscribe(&topics).unwrap());
    let response = hub.start_publish(message("a", "1"));
    assert!(received(&mut all[4999]).is_empty());
    assert_eq!(hub.await_reply(response).0, Reply::Int(10_000));
    assert!(all.iter_mut().all(|one| received(one) == ["a=1", "a*>a=1"]));
}

#[test]
fn a_queued_publish_is_delivered_before_a_later_one_and_gets_its_receiver_count() {
    let hub = Hub::default();
    let mut one = hub.new_subscriber();
    one.subscribe(&[channel("a")]).unwrap();
    let (publisher, reply) = delivery::later_reply();
    hub.0.borrow_mut().push_local(message("a", "1"), publisher);
    assert_eq!(hub.publish(message("a", "2")), 1);
    assert!(matches!(hub.await_reply(reply), (Reply::Int(1), 0)));
    assert_eq!(received(&mut one), ["a=1", "a=2"]);
}

#[test]
fn a_message_for_which_the_queue_has_no_space_is_refused() {
    for limit in [80 << 20, 256 << 20] {
        let pool = Pool::with_limit(limit);
        let hub = Hub::new(&pool);
        let mut one = hub.new_subscriber();
        one.subscribe(&patterns((0..5000).map(|team| format!("*:{team}")))).unwrap();
        let payload = Bytes::from(vec![0; limit / 8]);
        let responses = [(); 4].map(|()| hub.start_publish(message("a", payload.clone())));
        assert!(matches!(
            responses,
            [.., PubSubReply::Later(_), PubSubReply::Now(Err(Error::Overloaded { .. }))]
        ));
        assert_eq!(pool.take_refusals(), [SharedBufferKind::QueuedMessages]);
    }
}

#[test]
fn long_pubsub_queries_run_on_a_worker_and_short_queries_run_inline() {
    let hub = Hub::default();
    let mut one = hub.new_subscriber();
    let names: Vec<_> = (0..5000).map(|team| format!("team:{team}")).collect();
    one.subscribe(&names.iter().map(|name| channel(name)).collect::<Vec<_>>()).unwrap();
    one.subscribe(&patterns(names.clone())).unwrap();
    hub.receive_counts(NodeId(2), true, &[(channel("team:499"), 1), (channel("team:499x"), 1)]);
    let ask = |words: &[&str]| {
        hub.run_iteration();
        let pubsub_query = PubSubQuery::of(OwnedArgs::new(words).as_args()).unwrap();
        match hub.await_reply(hub.inquire(pubsub_query)) {
            (Reply::Array(items), jobs) => (items.len(), jobs),
            (Reply::Int(count), jobs) => (usize::try_from(count).unwrap(), jobs),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(ask(&["pubsub", "channels", "team:499*"]), (12, 0));
    assert_eq!(ask(&["pubsub", "channels", "*:499"]), (1, 1));
    assert_eq!(ask(&["pubsub", "channels"]), (5001, 1));
    assert_eq!(ask(&["pubsub", "shardchannels"]), (0, 0));
    assert_eq!(ask(&["pubsub", "numpat"]), (5000, 1));
    assert_eq!(ask(&["pubsub", "numsub", "a"]), (2, 0));
    let many: Vec<_> =
        ["pubsub", "numsub"].into_iter().chain(names.iter().map(|it| &**it)).collect();
    assert_eq!(ask(&many), (10_000, 1));
}

#[test]
fn members_exchange_many_topics_in_batches_while_subscriptions_change() {
    let hub = Hub::default();
    let other = Hub::default();
    let mut one = hub.new_subscriber();
    let all: Vec<_> = (0..5000).map(|team| channel(&format!("{team:04}"))).collect();
    one.subscribe(&all).unwrap();
    assert!(hub.is_busy());
    hub.take_updates(Waker::noop());
    assert!(!hub.is_busy());
    hub.meet(NodeId(2));
    let mut iterations = 0;
    while hub.has_full_syncs() {
        // Unsubscribe from one topic that the other member has already received, and from one that
        // it has not.
        one.unsubscribe(&[all[iterations].clone(), all[4999 - iterations].clone()]);
        let updates = hub.take_updates(Waker::noop());
        assert!(updates.full_syncs[&NodeId(2)].1.len() <= ITERATION_TOPICS);
        hub.send_updates(&updates, std::iter::empty(), |_, frame| {
            other.receive_frame(NodeId(1), frame)
        });
        iterations += 1;
    }
    assert_eq!([(); 3].map(|()| other.apply_reports()), [true, true, false]);
    assert!(all.iter().all(|topic| hub.subscribers(topic) == other.subscribers(topic)));
    assert_eq!(
        all.iter().map(|topic| other.subscribers(topic)).sum::<usize>(),
        5000 - 2 * iterations
    );
    other.keep(|_| false);
    assert_eq!([(); 2].map(|()| other.collect_garbage()), [true, false]);
}
