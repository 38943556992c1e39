//! Delivery, slow subscribers, and the exchange of subscriptions between members.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, Wake, Waker};

use quorate_api::channels::Inquiry;
use quorate_api::limits::{MESSAGE_BYTES_MAX, SUBSCRIBER_BYTES_MAX, SUBSCRIPTION_BYTES_MAX};
use quorate_api::{Error, OwnedArgs, Reply, Subscriber, TopicCounts, TopicKind, glob};

use super::delivery::{SEARCH_STEPS_MAX, TURN_STEPS};
use super::hub::{Counts, TURN_TOPICS};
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

pub(super) fn message(name: &str, payload: impl Into<Bytes>) -> Message {
    Message { topic: channel(name), payload: payload.into() }
}

fn patterns(names: impl IntoIterator<Item = String>) -> Vec<Topic> {
    names.into_iter().map(|name| topic(TopicKind::Pattern, &name)).collect()
}

/// The parts of the loop, the lane and the other members.
impl Hub {
    /// Delivers for one turn; true if there is more to do.
    fn turn(&self) -> bool {
        let has_more = self.hand_out(&|_, _| {}, &mut Context::from_waker(Waker::noop()));
        let state = self.0.borrow();
        let steps = [state.published.steps, state.arrived.steps];
        assert!(steps.iter().all(|steps| *steps <= TURN_STEPS + 2 * SEARCH_STEPS_MAX), "{steps:?}");
        has_more
    }

    /// The reply, and how many jobs the lane did for it.
    fn settle(&self, told: Told) -> (Reply, usize) {
        let (mut jobs, mut cx) = (0, Context::from_waker(Waker::noop()));
        let mut telling = match told {
            Told::Now(answer) => return (answer.unwrap(), 0),
            Told::Later(telling) => telling,
        };
        for _ in 0..10_000 {
            if let Poll::Ready(answer) = telling.as_mut().poll(&mut cx) {
                return (answer.unwrap(), jobs);
            }
            jobs += self.take_jobs().into_iter().map(|job| job()).count();
            self.turn();
        }
        panic!("no answer")
    }

    fn post(&self, message: Message) -> Told {
        self.send(message, &|_, _| {})
    }

    fn publish(&self, message: Message) -> i64 {
        let (Reply::Int(count), _) = self.settle(self.post(message)) else { panic!("no count") };
        count
    }

    fn subscribers(&self, topic: &Topic) -> usize {
        self.directory().subscribers(topic.kind, &topic.name)
    }

    fn hear(&self, node: NodeId, is_first: bool, counts: &[(Topic, usize)]) {
        tell_of_topics(is_first, counts, |frame| self.take_frame(node, frame));
        while self.take_reports() {}
    }

    fn take_frame(&self, node: NodeId, frame: &Frame) -> bool {
        let Frame::Subscriptions { is_first, counts } = frame else { panic!("{frame:?}") };
        self.subscriptions_told(node, *is_first, counts.clone());
        true
    }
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
fn news_for_which_a_link_had_no_space_are_told_again() {
    let (hub, bell) = (Hub::default(), Arc::new(Bell::default()));
    let waker = Waker::from(Arc::clone(&bell));
    let mut one = hub.enter();
    one.subscribe(&[channel("a")]).unwrap();
    let (other, mut told) = (Hub::default(), Vec::new());
    let mut tell = |has_space: bool| {
        hub.tell(&hub.news(&waker), [NodeId(2), NodeId(3)].into_iter(), |node, frame| {
            let Frame::Subscriptions { is_first, counts } = frame else { panic!("{frame:?}") };
            let is_taken = node == NodeId(3) || has_space;
            if is_taken {
                told.push((node.0, *is_first));
            }
            if is_taken && node == NodeId(2) {
                other.subscriptions_told(NodeId(1), *is_first, counts.clone());
                assert!(!other.take_reports());
            }
            is_taken
        });
        std::mem::take(&mut told)
    };
    assert_eq!(tell(false), [(3, false)]);
    hub.repeat_news(|_| false);
    assert_eq!(tell(true), [], "there is still no space");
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
    let counts = |hub: &Hub| {
        let names = hub.directory().topics(TopicKind::Channel, None, &mut |_| Some(()));
        (hub.subscribers(&channel("a")), names.unwrap().len())
    };
    hub.hear(other, true, &[(channel("a"), 3), (topic(TopicKind::Pattern, "a*"), 1)]);
    assert_eq!((counts(&hub), hub.publish(message("a", "x"))), ((3, 1), 4));
    hub.miss(other);
    assert_eq!((counts(&hub), hub.publish(message("a", "x"))), ((0, 0), 0));
    hub.meet(other);
    hub.hear(other, false, &[(channel("a"), 2)]);
    assert_eq!(counts(&hub), (2, 1));
    hub.hear(other, true, &[]);
    assert_eq!(counts(&hub), (0, 0));
    hub.hear(other, true, &[(channel("a"), 3)]);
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
    assert_eq!(news.newcomers, [(NodeId(2), (true, vec![(channel("a"), 1)]))].into());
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
    while hub.remove_leaving() {}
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
    assert!(hub.turn());
    let first = heard(&mut all[0]);
    assert!((3..10).contains(&first.len()), "{}", first.len());
    while hub.turn() {}
    let all: Vec<_> = first.into_iter().chain(heard(&mut all[0])).collect();
    assert_eq!(all, (0..40).map(|at| format!("a={at}")).collect::<Vec<_>>());
}

#[test]
fn many_subscriptions_of_a_closed_connection_are_removed_in_several_turns() {
    let hub = Hub::default();
    let (mut many, mut one) = (hub.enter(), hub.enter());
    many.subscribe(&(0..2000).map(|n| channel(&n.to_string())).collect::<Vec<_>>()).unwrap();
    one.subscribe(&[channel("other")]).unwrap();
    hub.news(Waker::noop());
    drop((many, one));
    assert_eq!(hub.subscribers(&channel("other")), 0);
    assert_eq!([(); 3].map(|()| hub.remove_leaving()), [true, true, false]);
    assert!(hub.counts().is_zero());
}

#[test]
fn a_message_is_compared_only_with_the_patterns_that_begin_as_its_channel() {
    let hub = Hub::default();
    let mut one = hub.enter();
    let all = patterns((0..20_000).map(|team| format!("chat#/team{team}#*")));
    one.subscribe(&all).unwrap();
    hub.hear(NodeId(2), true, &all.into_iter().map(|topic| (topic, 2)).collect::<Counts>());
    for team in 0..100 {
        let told = hub.post(message(&format!("chat#/team{team}#talk"), "hello"));
        assert!(matches!(told, Told::Now(Ok(Reply::Int(3)))), "{team}: {told:?}");
    }
    assert_eq!(heard(&mut one).len(), 100);
}

#[test]
fn the_index_finds_what_trying_every_pattern_finds() {
    let words = |letters: &[&str], length: u32| {
        let word = |number: usize, length| -> String {
            (0..length).map(|at| letters[number / letters.len().pow(at) % letters.len()]).collect()
        };
        let of_length = |length| (0..letters.len().pow(length)).map(move |it| word(it, length));
        (0..=length).flat_map(of_length).collect::<Vec<_>>()
    };
    // Every third, so that some prefixes are missing.
    let all = patterns(words(&["a", "b", "*", "?", "[ab]", "\\a"], 4).into_iter().step_by(3));
    let hub = Hub::default();
    let mut one = hub.enter();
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
fn a_long_search_leaves_the_loop_and_later_messages_wait_behind_it() {
    let suffixes = patterns((0..5000).map(|team| format!("*:{team}")));
    let backtracking = patterns([format!("*{}:7", "a?".repeat(500))]);
    for (all, name) in [(suffixes, "a:7".to_owned()), (backtracking, "a".repeat(9000) + ":7")] {
        let hub = Hub::default();
        let mut one = hub.enter();
        one.subscribe(&all).unwrap();
        one.subscribe(&[topic(TopicKind::ShardChannel, "quick")]).unwrap();
        let quick = Message { topic: topic(TopicKind::ShardChannel, "quick"), payload: "2".into() };
        let (first, second) = (hub.post(message(&name, "1")), hub.post(quick));
        hub.arrive(message(&name, "3"));
        assert!(!hub.turn() && heard(&mut one).is_empty(), "nothing is done without the lane");
        assert_eq!(hub.settle(second), (Reply::Int(1), 2));
        assert_eq!(hub.settle(first), (Reply::Int(1), 0));
        let payloads: String = heard(&mut one).iter().filter_map(|it| it.chars().last()).collect();
        assert_eq!(payloads, "123");
    }
}

#[test]
fn many_publishers_share_the_work_of_a_turn_and_keep_their_order() {
    let hub = Hub::default();
    let mut one = hub.enter();
    one.subscribe(&patterns((0..500).map(|team| format!("*:{team}")))).unwrap();
    let told: Vec<_> = (0..300).map(|at| hub.post(message("a:7", at.to_string()))).collect();
    let at_once = told.iter().take_while(|told| matches!(told, Told::Now(_))).count();
    assert!((5..50).contains(&at_once), "{at_once}");
    // Their publishers have gone.
    drop(told);
    while hub.turn() {}
    assert_eq!(heard(&mut one), (0..300).map(|at| format!("*:7>a:7={at}")).collect::<Vec<_>>());
}

#[test]
fn one_message_for_very_many_takes_several_turns_and_reaches_each_once() {
    let hub = Hub::default();
    let mut all: Vec<_> = (0..5000).map(|_| hub.enter()).collect();
    let topics = [channel("a"), topic(TopicKind::Pattern, "a*")];
    all.iter_mut().for_each(|one| one.subscribe(&topics).unwrap());
    let told = hub.post(message("a", "1"));
    assert!(heard(&mut all[4999]).is_empty());
    assert_eq!(hub.settle(told).0, Reply::Int(10_000));
    assert!(all.iter_mut().all(|one| heard(one) == ["a=1", "a*>a=1"]));
}

#[test]
fn a_message_for_which_the_queue_has_no_space_is_refused() {
    let hub = Hub::default();
    let mut one = hub.enter();
    one.subscribe(&patterns((0..5000).map(|team| format!("*:{team}")))).unwrap();
    let payload = Bytes::from(vec![0; MESSAGE_BYTES_MAX / 4]);
    let told = [(); 4].map(|()| hub.post(message("a", payload.clone())));
    assert!(matches!(told, [.., Told::Later(_), Told::Now(Err(Error::Overloaded { .. }))]));
}

#[test]
fn long_inquiries_are_answered_on_the_lane_and_short_ones_at_once() {
    let hub = Hub::default();
    let mut one = hub.enter();
    let names: Vec<_> = (0..5000).map(|team| format!("team:{team}")).collect();
    one.subscribe(&names.iter().map(|name| channel(name)).collect::<Vec<_>>()).unwrap();
    one.subscribe(&patterns(names.clone())).unwrap();
    hub.hear(NodeId(2), true, &[(channel("team:499"), 1), (channel("team:499x"), 1)]);
    let ask = |words: &[&str]| {
        hub.turn();
        let inquiry = Inquiry::of(OwnedArgs::new(words).as_args()).unwrap();
        match hub.settle(hub.inquire(inquiry)) {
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
fn members_exchange_many_topics_in_pieces_while_these_change() {
    let (hub, other) = (Hub::default(), Hub::default());
    let mut one = hub.enter();
    let all: Vec<_> = (0..5000).map(|team| channel(&format!("{team:04}"))).collect();
    one.subscribe(&all).unwrap();
    assert!(hub.is_busy());
    hub.news(Waker::noop());
    assert!(!hub.is_busy());
    hub.meet(NodeId(2));
    let mut turns = 0;
    while hub.has_newcomers() {
        // One that is told already, and one that is not.
        one.unsubscribe(&[all[turns].clone(), all[4999 - turns].clone()]);
        let news = hub.news(Waker::noop());
        assert!(news.newcomers[&NodeId(2)].1.len() <= TURN_TOPICS);
        hub.tell(&news, std::iter::empty(), |_, frame| other.take_frame(NodeId(1), frame));
        turns += 1;
    }
    assert_eq!([(); 3].map(|()| other.take_reports()), [true, true, false]);
    assert!(all.iter().all(|topic| hub.subscribers(topic) == other.subscribers(topic)));
    assert_eq!(all.iter().map(|topic| other.subscribers(topic)).sum::<usize>(), 5000 - 2 * turns);
    other.keep(|_| false);
    assert_eq!([(); 2].map(|()| other.remove_leaving()), [true, false]);
}
