//! Defines the pub/sub interface. A subscriber receives each message once, or is cut off.
//! Messages that are published on the same node keep their order.

use std::fmt;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Waker;

use bytes::Bytes;

use crate::limits::CHANNEL_BYTES_MAX;
use crate::{Answer, Args, Error, KeyEvents, OwnedArgs, Reply, glob};

/// The first cluster format in which the client's node publishes the pub/sub messages of a script.
/// That node receives the messages in the script's log entry or with a shard's reply.
pub const SCRIPT_MESSAGES_FORMAT: u64 = 7;

/// Whether a topic is a channel, a pattern or a shard channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKind {
    /// One channel.
    Channel,
    /// All channels whose names match a glob pattern.
    Pattern,
    /// One shard channel (SSUBSCRIBE). Patterns don't match shard channels.
    ShardChannel,
}

/// A channel or pattern to which a client can subscribe.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic {
    /// Whether a topic is a channel, a pattern or a shard channel.
    pub kind: TopicKind,
    /// The channel or the pattern.
    pub name: Bytes,
}

impl Topic {
    /// Creates a topic, after checking the length of its name.
    ///
    /// # Errors
    /// The name is too long.
    pub fn named(kind: TopicKind, name: &[u8]) -> Result<Self, String> {
        if name.len() > CHANNEL_BYTES_MAX {
            return Err(format!(
                "a channel name or pattern can have at most {CHANNEL_BYTES_MAX} bytes"
            ));
        }
        Ok(Self { kind, name: Bytes::copy_from_slice(name) })
    }

    /// Checks that clients may publish to this topic.
    ///
    /// # Errors
    /// The topic is a Sentinel event channel, to which only the node may publish.
    pub fn check_publishing(&self) -> Result<(), String> {
        if self.kind == TopicKind::Channel && SENTINEL_CHANNELS.contains(&&*self.name) {
            return Err(format!(
                "only the node publishes to '{}', because Sentinel clients act on the messages in \
                 that channel; use another channel",
                String::from_utf8_lossy(&self.name)
            ));
        }
        Ok(())
    }
}

/// A Redis Sentinel event, which each node publishes to its local subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SentinelEvent {
    /// The leader has changed.
    SwitchMaster,
    /// A member has become unreachable.
    Down,
    /// A previously unreachable member is reachable again.
    Up,
    /// A member has become a follower.
    Replica,
    /// There is a new member.
    Sentinel,
}

impl SentinelEvent {
    /// The channel of this event.
    pub fn topic(self) -> Topic {
        let name: &[u8] = match self {
            Self::SwitchMaster => b"+switch-master",
            Self::Down => b"+sdown",
            Self::Up => b"-sdown",
            Self::Replica => b"+slave",
            Self::Sentinel => b"+sentinel",
        };
        Topic { kind: TopicKind::Channel, name: Bytes::from_static(name) }
    }
}

/// The channels of [`SentinelEvent`], and Sentinel's other channels that clients act on. Only the
/// node may publish here: some clients send their password to any address in such a message.
const SENTINEL_CHANNELS: [&[u8]; 9] = [
    b"+switch-master",
    b"+sdown",
    b"-sdown",
    b"+slave",
    b"+sentinel",
    b"+odown",
    b"-odown",
    b"+replica-reconf-done",
    b"+slave-reconf-done",
];

/// A published pub/sub message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The channel: never [`TopicKind::Pattern`].
    pub topic: Topic,
    /// The message body.
    pub payload: Bytes,
}

impl Message {
    /// Returns the memory accounted for the message while it is queued. A fixed overhead ensures
    /// that tiny messages also count.
    #[must_use]
    pub fn weight(&self) -> usize {
        const OWN_BYTES: usize = 128;
        self.payload.len() + self.topic.name.len() + OWN_BYTES
    }
}

/// A message for one subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The message, shared by all of its recipients on this node.
    pub message: Rc<Message>,
    /// The pattern that matched; `None` if the subscription is to the channel itself.
    pub pattern: Option<Bytes>,
}

/// The number of distinct subscribed topics of each kind, for one connection or for a whole node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCounts {
    /// The number of channels (SUBSCRIBE).
    pub channels: usize,
    /// The number of patterns (PSUBSCRIBE).
    pub patterns: usize,
    /// The number of shard channels (SSUBSCRIBE).
    pub shard_channels: usize,
}

impl TopicCounts {
    /// Returns true if all counts are zero.
    #[must_use]
    pub fn is_zero(self) -> bool {
        self == Self::default()
    }

    /// The counter for `kind`.
    pub fn of(&mut self, kind: TopicKind) -> &mut usize {
        match kind {
            TopicKind::Channel => &mut self.channels,
            TopicKind::Pattern => &mut self.patterns,
            TopicKind::ShardChannel => &mut self.shard_channels,
        }
    }
}

/// A query about the subscribers in the cluster. The result is the reply of the corresponding Redis
/// command.
#[derive(Clone, Debug)]
pub enum PubSubQuery {
    /// Counts the subscribers that would receive a message on this topic, as PUBLISH does.
    Receivers(Topic),
    /// Lists the channels that have subscribers (PUBSUB CHANNELS and SHARDCHANNELS).
    Topics {
        /// Selects regular channels or shard channels.
        kind: TopicKind,
        /// An optional glob pattern that filters the channel names.
        pattern: Option<Bytes>,
    },
    /// Counts the subscribers of the given channels (PUBSUB NUMSUB and SHARDNUMSUB).
    Subscribers {
        /// Selects regular channels or shard channels.
        kind: TopicKind,
        /// The complete PUBSUB command. The channel names start at index 2.
        command: OwnedArgs,
    },
    /// Counts the subscribed patterns (PUBSUB NUMPAT).
    Patterns,
}

impl PubSubQuery {
    /// Parses a PUBSUB command; `None` for any other subcommand, or a wrong number of arguments.
    #[must_use]
    pub fn of(args: Args<'_>) -> Option<Self> {
        let is = |word: &str| args.at(1).eq_ignore_ascii_case(word.as_bytes());
        let is_shard = is("SHARDCHANNELS") || is("SHARDNUMSUB");
        let kind = if is_shard { TopicKind::ShardChannel } else { TopicKind::Channel };
        if (is("CHANNELS") || is("SHARDCHANNELS")) && args.len() <= 3 {
            Some(Self::Topics { kind, pattern: args.get(2).map(Bytes::copy_from_slice) })
        } else if is("NUMSUB") || is("SHARDNUMSUB") {
            Some(Self::Subscribers { kind, command: args.into() })
        } else {
            (is("NUMPAT") && args.len() == 2).then_some(Self::Patterns)
        }
    }
}

/// A future that resolves to the reply of a pub/sub operation.
pub type ReplyFuture = Pin<Box<dyn Future<Output = Answer>>>;

/// The immediate or deferred reply of a [`Channels`] operation.
pub enum PubSubReply {
    /// The operation was cheap, and its reply is ready.
    Now(Answer),
    /// The operation needs further event loop iterations. The caller should yield to other tasks.
    Later(ReplyFuture),
}

impl fmt::Debug for PubSubReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now(answer) => f.debug_tuple("Now").field(answer).finish(),
            Self::Later(_) => f.write_str("Later"),
        }
    }
}

fn number(count: usize) -> Reply {
    Reply::Int(i64::try_from(count).unwrap_or(i64::MAX))
}

/// The interface to cluster-wide pub/sub for the front-ends on the node's thread.
pub trait Channels {
    /// Delivers a message to this node's subscribers and then forwards it to the other members.
    /// Never blocks. Returns the number of subscribers in the cluster, as far as this node knows.
    ///
    /// Counting the subscribers can take unbounded time, so front-ends use [`Channels::send`]
    /// instead.
    fn publish(&self, message: Message) -> usize;
    /// Like [`Channels::publish`], but does a bounded amount of work before returning. Messages are
    /// delivered in call order, even if the reply is never awaited. [`Error::Overloaded`] means
    /// that the message was not sent.
    fn send(&self, message: Message) -> PubSubReply {
        PubSubReply::Now(Ok(number(self.publish(message))))
    }
    /// Returns false if other members could miss this node's messages without noticing, because the
    /// node has had no leader since its start, is isolated, or is no member. A message must then
    /// wait until the cluster has confirmed a command.
    fn is_heard(&self) -> bool {
        true
    }
    /// Returns true for up to a second after the node's start, until it knows where each member's
    /// messages continue. A new subscription should wait, because it might be disconnected.
    fn is_starting(&self) -> bool {
        false
    }
    /// Publishes a Sentinel event to this node's subscribers only, because every node generates
    /// these events itself. The default implementation is for test doubles, which have no other
    /// nodes.
    fn announce(&self, event: SentinelEvent, text: Bytes) {
        self.publish(Message { topic: event.topic(), payload: text });
    }
    /// Executes a query about subscribers. Unlike [`Channels::topics`], this does a bounded amount
    /// of work before returning.
    fn inquire(&self, pubsub_query: PubSubQuery) -> PubSubReply {
        let count = |kind, name: &[u8]| {
            self.subscribers(&Topic { kind, name: Bytes::copy_from_slice(name) })
        };
        PubSubReply::Now(Ok(match pubsub_query {
            PubSubQuery::Receivers(Topic { kind, name }) => {
                let patterns = self.topics(TopicKind::Pattern, None).into_iter();
                let hears = |it: &Bytes| kind == TopicKind::Channel && glob::matches(it, &name);
                let others = patterns.filter(hears).map(|it| count(TopicKind::Pattern, &it));
                number(count(kind, &name) + others.sum::<usize>())
            }
            PubSubQuery::Topics { kind, pattern } => {
                let names = self.topics(kind, pattern.as_deref());
                Reply::Array(names.into_iter().map(Reply::Bulk).collect())
            }
            PubSubQuery::Subscribers { kind, command } => {
                let row = |name| [Reply::bulk(name), number(count(kind, name))];
                Reply::Array(command.as_args().iter_from(2).flat_map(row).collect())
            }
            PubSubQuery::Patterns => number(self.topics(TopicKind::Pattern, None).len()),
        }))
    }
    /// Returns true if so many subscriptions have changed that the caller should yield to the event
    /// loop before changing more.
    fn is_busy(&self) -> bool {
        false
    }
    /// Creates a subscriber without subscriptions.
    fn enter(&self) -> Box<dyn Subscriber>;
    /// How many subscribers `topic` has in the cluster.
    fn subscribers(&self, topic: &Topic) -> usize;
    /// Lists the topics of `kind` that have subscribers in the cluster, optionally filtered by the
    /// glob `pattern`.
    fn topics(&self, kind: TopicKind, pattern: Option<&[u8]>) -> Vec<Bytes>;
    /// How many topics have subscribers on this node.
    fn counts(&self) -> TopicCounts;
    /// Returns the classes of keyspace notifications that are enabled.
    fn key_events(&self) -> KeyEvents;
}

/// A receiver of messages. Dropping it ends its subscriptions.
pub trait Subscriber {
    /// Subscribes to all of `topics`, or on error to none. Subscribing twice is not an error.
    ///
    /// # Errors
    /// [`Error::Overloaded`] when the node has no memory for more subscriptions.
    fn subscribe(&mut self, topics: &[Topic]) -> Result<(), Error>;
    /// Unsubscribes from `topics`, and discards their queued messages.
    fn unsubscribe(&mut self, topics: &[Topic]);
    /// The next message, in the order of arrival.
    fn take(&mut self) -> Option<Delivery>;
    /// Returns the size of the messages that [`Subscriber::take`] has yet to return.
    fn queued_bytes(&self) -> usize {
        0
    }
    /// True if the subscriber let too many messages queue up, or [has a gap](Self::has_gap). The
    /// subscriber then receives no further messages.
    fn is_cut_off(&self) -> bool;
    /// True if the subscriber was cut off because a message may not have reached its node.
    fn has_gap(&self) -> bool {
        false
    }
    /// Wakes `waker` when a message arrives in an empty queue, or when the subscriber is cut off.
    fn wake(&self, waker: &Waker);
}

/// A no-op pub/sub implementation, used before a member's pub/sub is available and in front-end
/// tests.
#[derive(Clone, Copy, Debug)]
pub struct NoChannels;

impl Channels for NoChannels {
    fn publish(&self, _: Message) -> usize {
        0
    }
    fn enter(&self) -> Box<dyn Subscriber> {
        Box::new(Self)
    }
    fn subscribers(&self, _: &Topic) -> usize {
        0
    }
    fn topics(&self, _: TopicKind, _: Option<&[u8]>) -> Vec<Bytes> {
        Vec::new()
    }
    fn counts(&self) -> TopicCounts {
        TopicCounts::default()
    }
    fn key_events(&self) -> KeyEvents {
        KeyEvents::default()
    }
}

impl Subscriber for NoChannels {
    fn subscribe(&mut self, _: &[Topic]) -> Result<(), Error> {
        Err(Error::not_applied("pub/sub is currently unavailable on this node"))
    }
    fn unsubscribe(&mut self, _: &[Topic]) {}
    fn take(&mut self) -> Option<Delivery> {
        None
    }
    fn is_cut_off(&self) -> bool {
        false
    }
    fn wake(&self, _: &Waker) {}
}
