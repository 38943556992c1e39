//! Delivery, slow subscribers, and the exchange of subscriptions between members.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Wake, Waker};

use quorate_api::limits::{MESSAGE_BYTES_MAX, SUBSCRIBER_BYTES_MAX, SUBSCRIPTION_BYTES_MAX};
use quorate_api::{Subscriber, TopicCounts, TopicKind};

use super::*;

#[derive(Default)]
struct Bell(AtomicUsize);

impl Wake for Bell {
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

fn message(name: &str, payload: impl Into<Bytes>) -> Message {
    Message { topic: channel(name), payload: payload.into() }
}

/// Everything that waits, as `[pattern>]channel=payload`.
fn heard(subscriber: &mut Box<dyn Subscriber>) -> Vec<String> {
    let shown = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    std::iter::from_fn(|| subscriber.take())
        .map(|letter| {
            let pattern = letter.pattern.map(|pattern| shown(&pattern) + ">").unwrap_or_default();
            let Message { topic, payload } = &*letter.message;
            format!("{pattern}{}={}", shown(&topic.name), shown(payload))
        })
        .collect()
}

#[test]
fn a_message_reaches_those_who_named_its_channel_and_each_pattern_that_fits() {
    let hub = Hub::default();
    let (mut one, mut two) = (hub.enter(), hub.enter());
    one.subscribe(&[channel("news"), topic(TopicKind::Pattern, "n*")]).unwrap();
    two.subscribe(&[topic(TopicKind::Pattern, "N*"), topic(TopicKind::ShardChannel, "news")])
        .unwrap();
    assert_eq!(hub.publish(message("news", "a")), 2);
    assert_eq!(hub.publish(message("nothing", "b")), 1);
    let sharded = Message { topic: topic(TopicKind::ShardChannel, "news"), payload: "c".into() };
    assert_eq!(hub.publish(sharded), 1);
    assert_eq!(heard(&mut one), ["news=a", "n*>news=a", "n*>nothing=b"]);
    assert_eq!(heard(&mut two), ["news=c"]);
    one.unsubscribe(&[channel("news")]);
    assert_eq!(hub.publish(message("news", "d")), 1);
    assert_eq!(hub.counts(), TopicCounts { channels: 0, patterns: 2, shard_channels: 1 });
    drop((one, two));
    assert_eq!(hub.counts(), TopicCounts::default());
    assert_eq!(hub.publish(message("news", "e")), 0);
}

#[test]
fn who_unsubscribes_hears_nothing_more_of_that_topic() {
    let hub = Hub::default();
    let mut one = hub.enter();
    one.subscribe(&[channel("a"), channel("b"), topic(TopicKind::Pattern, "*")]).unwrap();
    hub.publish(message("a", "1"));
    hub.publish(message("b", "2"));
    one.unsubscribe(&[channel("a")]);
    assert_eq!(heard(&mut one), ["*>a=1", "b=2", "*>b=2"]);
}

#[test]
fn a_slow_subscriber_is_cut_off_and_the_others_miss_nothing() {
    let hub = Hub::default();
    let (mut slow, mut quick) = (hub.enter(), hub.enter());
    slow.subscribe(&[channel("a")]).unwrap();
    quick.subscribe(&[channel("a")]).unwrap();
    let bell = Arc::new(Bell::default());
    slow.wake(&Waker::from(Arc::clone(&bell)));
    let payload = Bytes::from(vec![b'x'; 1 << 20]);
    let most = SUBSCRIBER_BYTES_MAX / payload.len();
    for _ in 0..=most {
        hub.publish(message("a", payload.clone()));
        assert_eq!(heard(&mut quick).len(), 1);
    }
    assert!(slow.is_cut_off());
    assert_eq!(bell.0.load(Ordering::SeqCst), 2, "at the first message, and when it was cut");
    drop(slow);
    assert_eq!(hub.publish(message("a", "b")), 1);
    assert_eq!(heard(&mut quick), ["a=b"]);
}

#[test]
fn a_single_message_of_any_size_is_taken() {
    let hub = Hub::default();
    let mut one = hub.enter();
    one.subscribe(&[channel("a")]).unwrap();
    hub.publish(message("a", vec![b'x'; SUBSCRIBER_BYTES_MAX]));
    assert_eq!(heard(&mut one).len(), 1);
}

#[test]
fn when_all_leave_too_much_the_slowest_is_cut_off() {
    let hub = Hub::default();
    let mut all: Vec<_> = (0..4).map(|_| hub.enter()).collect();
    for (at, one) in all.iter_mut().enumerate() {
        one.subscribe(&[channel(&at.to_string())]).unwrap();
    }
    // Each stays below the limit for one subscriber.
    let payload = Bytes::from(vec![b'x'; MESSAGE_BYTES_MAX / 8]);
    for (at, count) in [(0, 3), (1, 2), (2, 2), (3, 2)] {
        for _ in 0..count {
            hub.publish(message(&at.to_string(), payload.clone()));
        }
    }
    let lost: Vec<bool> = all.iter().map(|one| one.is_cut_off()).collect();
    assert_eq!(lost, [true, false, false, false]);
}

/// Messages that a client has taken but not read still use memory, in its connection's output.
#[test]
fn who_has_taken_the_most_without_reading_it_is_the_slowest() {
    let hub = Hub::default();
    let (mut deaf, mut quick) = (hub.enter(), hub.enter());
    deaf.subscribe(&[channel("large")]).unwrap();
    quick.subscribe(&[channel("small")]).unwrap();
    hub.publish(message("large", vec![b'x'; MESSAGE_BYTES_MAX / 4 * 3]));
    let output = deaf.take().unwrap();
    for _ in 0..4 {
        hub.publish(message("small", vec![b'x'; MESSAGE_BYTES_MAX / 12]));
    }
    assert!(deaf.is_cut_off() && !quick.is_cut_off());
    // No other subscriber is disconnected for the memory that this one is about to free.
    hub.publish(message("small", "more"));
    assert!(!quick.is_cut_off());
    drop((output, deaf));
    assert_eq!(heard(&mut quick).len(), 5);
}

#[test]
fn news_for_which_a_link_had_no_room_are_told_again() {
    let (hub, bell) = (Hub::default(), Arc::new(Bell::default()));
    let waker = Waker::from(Arc::clone(&bell));
    let mut one = hub.enter();
    one.subscribe(&[channel("a")]).unwrap();
    let (other, mut told) = (Hub::default(), Vec::new());
    let mut tell = |has_room: bool| {
        hub.tell(&hub.news(&waker), [NodeId(2), NodeId(3)].into_iter(), |node, frame| {
            let Frame::Subscriptions { is_first, counts } = frame else { panic!("{frame:?}") };
            let is_taken = node == NodeId(3) || has_room;
            if is_taken {
                told.push((node.0, *is_first));
            }
            if is_taken && node == NodeId(2) {
                other.hear(NodeId(1), *is_first, read_counts(counts.clone()).unwrap());
            }
            is_taken
        });
        std::mem::take(&mut told)
    };
    assert_eq!(tell(false), [(3, false)]);
    hub.repeat_news(|_| false);
    assert_eq!(tell(true), [], "there is still no room");
    hub.repeat_news(|_| true);
    assert!(bell.0.load(Ordering::SeqCst) > 0);
    assert_eq!(tell(true), [(2, true)]);
    assert_eq!(other.subscribers(&channel("a")), 1);
    hub.repeat_news(|_| true);
    assert_eq!(tell(true), [], "once is enough");
    hub.meet(NodeId(4));
    assert_eq!(tell(true), [(4, true)], "one that is about to join");
}

#[test]
fn subscribers_of_other_members_count_while_those_can_be_reached() {
    let (hub, other) = (Hub::default(), NodeId(2));
    let counts =
        |hub: &Hub| (hub.subscribers(&channel("a")), hub.topics(TopicKind::Channel, None).len());
    hub.hear(other, true, vec![(channel("a"), 3), (topic(TopicKind::Pattern, "a*"), 1)]);
    assert_eq!((counts(&hub), hub.publish(message("a", "x"))), ((3, 1), 4));
    hub.miss(other);
    assert_eq!((counts(&hub), hub.publish(message("a", "x"))), ((0, 0), 0));
    hub.meet(other);
    hub.hear(other, false, vec![(channel("a"), 2)]);
    assert_eq!(counts(&hub), (2, 1));
    hub.hear(other, true, Vec::new());
    assert_eq!(counts(&hub), (0, 0));
    hub.hear(other, true, vec![(channel("a"), 3)]);
    hub.keep(|_| false);
    assert_eq!(counts(&hub), (0, 0));
}

#[test]
fn changes_are_told_once_and_newcomers_hear_of_everything() {
    let hub = Hub::default();
    let bell = Arc::new(Bell::default());
    let waker = Waker::from(Arc::clone(&bell));
    assert!(hub.news(&waker).changes.is_empty());
    let (mut one, mut two) = (hub.enter(), hub.enter());
    one.subscribe(&[channel("a"), channel("b")]).unwrap();
    two.subscribe(&[channel("a")]).unwrap();
    assert_eq!(bell.0.load(Ordering::SeqCst), 1);
    assert_eq!(hub.news(&waker).changes, [(channel("a"), 2), (channel("b"), 1)]);
    drop(two);
    one.unsubscribe(&[channel("b")]);
    hub.meet(NodeId(2));
    let news = hub.news(&waker);
    assert_eq!(news.changes, [(channel("a"), 1), (channel("b"), 0)]);
    assert_eq!(news.newcomers.into_iter().collect::<Vec<_>>(), [NodeId(2)]);
    assert_eq!(hub.all(), [(channel("a"), 1)]);
}

#[test]
fn subscriptions_have_a_limit_and_come_all_or_none() {
    let hub = Hub::default();
    let mut one = hub.enter();
    let names = |from: usize| -> Vec<_> {
        (0..1000).map(|at| channel(&format!("{}", from + at))).collect()
    };
    let full = (0..SUBSCRIPTION_BYTES_MAX)
        .step_by(1000)
        .find(|from| one.subscribe(&names(*from)).is_err());
    assert_eq!(hub.counts().channels, full.unwrap());
    drop(one);
    hub.enter().subscribe(&names(0)).unwrap();
}

#[test]
fn what_arrives_is_handed_out_turn_by_turn() {
    let hub = Hub::default();
    let mut all: Vec<_> = (0..1000).map(|_| hub.enter()).collect();
    all.iter_mut().for_each(|one| one.subscribe(&[channel("a")]).unwrap());
    for at in 0..40 {
        hub.arrive(message("a", at.to_string()));
    }
    assert!(hub.hand_out());
    let first = heard(&mut all[0]);
    assert!((3..10).contains(&first.len()), "{}", first.len());
    while hub.hand_out() {}
    let all: Vec<_> = first.into_iter().chain(heard(&mut all[0])).collect();
    assert_eq!(all, (0..40).map(|at| format!("a={at}")).collect::<Vec<_>>());
}

#[test]
fn many_subscriptions_of_a_closed_connection_are_removed_in_several_turns() {
    let hub = Hub::default();
    let (mut many, mut one) = (hub.enter(), hub.enter());
    many.subscribe(&(0..2000).map(|n| channel(&n.to_string())).collect::<Vec<_>>()).unwrap();
    one.subscribe(&[channel("other")]).unwrap();
    drop((many, one));
    assert_eq!(hub.subscribers(&channel("other")), 0);
    assert_eq!([(); 3].map(|()| hub.remove_leaving()), [true, true, false]);
    assert!(hub.counts().is_zero());
}
