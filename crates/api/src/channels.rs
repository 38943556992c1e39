//! Pub/sub: messages for whoever listens at the moment. They are delivered at most once, and in the
//! order of each node that publishes.

use std::fmt;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Waker;

use bytes::Bytes;

use crate::limits::CHANNEL_BYTES_MAX;
use crate::{Answer, Args, Error, KeyEvents, OwnedArgs, Reply, glob};

/// The kind of a subscription's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKind {
    /// One channel.
    Channel,
    /// All channels whose names fit a glob pattern.
    Pattern,
    /// One shard channel (SSUBSCRIBE). Patterns don't match these.
    ShardChannel,
}

/// What one subscribes to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic {
    /// What the name stands for.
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

    /// Checks that clients may publish here.
    ///
    /// # Errors
    /// It is a channel of Sentinel, to which only the node may publish.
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

/// An event of Redis Sentinel, which a node tells its own subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SentinelEvent {
    /// Another member leads.
    SwitchMaster,
    /// A member can't be reached.
    Down,
    /// It can be reached again.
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

/// What is published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The channel: never [`TopicKind::Pattern`].
    pub topic: Topic,
    /// What subscribers are told.
    pub payload: Bytes,
}

impl Message {
    /// The memory that it takes while queued. A fixed overhead makes tiny messages count, too.
    #[must_use]
    pub fn weight(&self) -> usize {
        const OWN_BYTES: usize = 128;
        self.payload.len() + self.topic.name.len() + OWN_BYTES
    }
}

/// A message for one subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The message, shared with all who hear it on this node.
    pub message: Rc<Message>,
    /// The pattern that matched; `None` if the subscription is to the channel itself.
    pub pattern: Option<Bytes>,
}

/// The numbers of distinct topics that one connection, or all on this node, have subscribed to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCounts {
    /// Channels.
    pub channels: usize,
    /// Patterns.
    pub patterns: usize,
    /// Channels of SSUBSCRIBE.
    pub shard_channels: usize,
}

impl TopicCounts {
    /// True when there are none.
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

/// A question about the subscribers in the cluster. Its answer is the reply of a command.
#[derive(Clone, Debug)]
pub enum Inquiry {
    /// What PUBLISH would answer.
    Receivers(Topic),
    /// PUBSUB CHANNELS and SHARDCHANNELS.
    Topics {
        /// Which of the two.
        kind: TopicKind,
        /// Only names that match.
        pattern: Option<Bytes>,
    },
    /// PUBSUB NUMSUB and SHARDNUMSUB.
    Subscribers {
        /// Which of the two.
        kind: TopicKind,
        /// The whole command: the names follow its first two words.
        command: OwnedArgs,
    },
    /// PUBSUB NUMPAT.
    Patterns,
}

impl Inquiry {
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

/// An answer that is not there yet.
pub type Telling = Pin<Box<dyn Future<Output = Answer>>>;

/// An answer of the [`Channels`].
pub enum Told {
    /// The answer took little work, and is ready.
    Now(Answer),
    /// It takes more turns of the node's loop. The caller should let other tasks run.
    Later(Telling),
}

impl fmt::Debug for Told {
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

/// The channels of a cluster, as a front-end on the node's thread sees them.
pub trait Channels {
    /// Hands a message to all subscribers of this node, then to the other members. Never blocks.
    /// Returns how many subscribers there are in the cluster, as far as this node has heard.
    ///
    /// The work of counting them is unbounded, so front-ends use [`Channels::send`].
    fn publish(&self, message: Message) -> usize;
    /// As [`Channels::publish`], with a bounded amount of work. Messages keep the order of the
    /// calls, and are delivered even if nobody awaits the answer. [`Error::Overloaded`] means that
    /// the message was not sent.
    fn send(&self, message: Message) -> Told {
        Told::Now(Ok(number(self.publish(message))))
    }
    /// Hands an event to the subscribers of this node only, because every node tells its own. A
    /// test double has no other nodes.
    fn announce(&self, event: SentinelEvent, text: Bytes) {
        self.publish(Message { topic: event.topic(), payload: text });
    }
    /// Answers with a bounded amount of work, unlike [`Channels::topics`].
    fn inquire(&self, inquiry: Inquiry) -> Told {
        let count = |kind, name: &[u8]| {
            self.subscribers(&Topic { kind, name: Bytes::copy_from_slice(name) })
        };
        Told::Now(Ok(match inquiry {
            Inquiry::Receivers(Topic { kind, name }) => {
                let patterns = self.topics(TopicKind::Pattern, None).into_iter();
                let hears = |it: &Bytes| kind == TopicKind::Channel && glob::matches(it, &name);
                let others = patterns.filter(hears).map(|it| count(TopicKind::Pattern, &it));
                number(count(kind, &name) + others.sum::<usize>())
            }
            Inquiry::Topics { kind, pattern } => {
                let names = self.topics(kind, pattern.as_deref());
                Reply::Array(names.into_iter().map(Reply::Bulk).collect())
            }
            Inquiry::Subscribers { kind, command } => {
                let row = |name| [Reply::bulk(name), number(count(kind, name))];
                Reply::Array(command.as_args().iter_from(2).flat_map(row).collect())
            }
            Inquiry::Patterns => number(self.topics(TopicKind::Pattern, None).len()),
        }))
    }
    /// True when so many subscriptions have changed that the node's loop should have a turn before
    /// more do.
    fn is_busy(&self) -> bool {
        false
    }
    /// Creates a subscriber without subscriptions.
    fn enter(&self) -> Box<dyn Subscriber>;
    /// How many subscribers `topic` has in the cluster.
    fn subscribers(&self, topic: &Topic) -> usize;
    /// Topics that have subscribers in the cluster: all of a kind, or those whose names fit
    /// `pattern`.
    fn topics(&self, kind: TopicKind, pattern: Option<&[u8]>) -> Vec<Bytes>;
    /// How many topics have subscribers on this node.
    fn counts(&self) -> TopicCounts;
    /// The keyspace notifications that are published.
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
    /// True if the subscriber let too many messages queue up. It receives nothing from then on.
    fn is_cut_off(&self) -> bool;
    /// Wakes `waker` when a message arrives in an empty queue, or when the subscriber is cut off.
    fn wake(&self, waker: &Waker);
}

/// A stand-in for a member that has no channels yet, and for the test doubles of front-ends.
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
