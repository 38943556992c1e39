//! Implements the library's pub/sub API. A message that is published on any node is delivered to
//! the subscribers on all nodes.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::channels::PubSubReply;
use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_api::{Api, Channels, Delivery, Subscriber, Topic, TopicKind};
use quorate_env::Env;
use tokio::sync::{Mutex, mpsc};

use crate::error::Error;
use crate::requests::StoreRequest;
use crate::store::Store;

/// The capacity of the channel from the node's thread to a `Subscription`. Further messages wait in
/// the node, which limits the backlog of a slow subscriber.
const ON_THE_WAY_MAX: usize = 64;

/// A pub/sub message received by a [`Subscription`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The channel that the message was published to.
    pub channel: Bytes,
    /// The pattern that matched the channel, or `None` if the subscription is to an exact channel
    /// name.
    pub pattern: Option<Bytes>,
    /// The body of the message.
    pub payload: Bytes,
}

/// A pub/sub subscription, created by [`Store::subscribe`] or [`Store::subscribe_to_patterns`].
/// Drop it to unsubscribe.
#[derive(Debug)]
pub struct Subscription {
    store: Store,
    messages: mpsc::Receiver<Result<Message, Error>>,
}

fn topic(kind: TopicKind, name: &[u8]) -> Result<Topic, Error> {
    Topic::named(kind, name).map_err(Error::invalid)
}

impl Store {
    /// Publishes a message to the current subscribers of `channel`, on all nodes and protocols.
    /// Returns the number of subscribers.
    ///
    /// Each subscription receives the message once, or ends with an error. A subscriber that
    /// receives the message can read every write that completed before `publish` was called.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// let mut news = store.subscribe(["news"]).await?;
    /// assert_eq!(store.publish("news", "hello").await?, 1);
    /// assert_eq!(news.next().await?.payload, "hello");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the channel name or the payload is too long, or if the channel
    /// is reserved for Sentinel events. Returns [`Error::Unknown`] if [`Store::timeout`] expires;
    /// the message may still be delivered. See [`Error`] for other failures.
    pub async fn publish(
        &self,
        channel: impl AsRef<[u8]>,
        payload: impl AsRef<[u8]>,
    ) -> Result<usize, Error> {
        let (topic, payload) = (topic(TopicKind::Channel, channel.as_ref())?, payload.as_ref());
        topic.check_publishing().map_err(Error::invalid)?;
        if payload.len() > VALUE_BYTES_MAX {
            return Err(Error::invalid(format!(
                "the message exceeds the limit of {VALUE_BYTES_MAX} bytes"
            )));
        }
        let message = quorate_api::Message { topic, payload: Bytes::copy_from_slice(payload) };
        self.ask(|answer| StoreRequest::Publish(message, self.request_timeout(), answer)).await?
    }

    /// Subscribes to `channels`. The subscription receives the messages that are published after
    /// this method returns.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn subscribe(
        &self,
        channels: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<Subscription, Error> {
        self.listen(TopicKind::Channel, channels).await
    }

    /// Subscribes to all channels that match one of the glob `patterns`, such as `news.*`. A
    /// message is delivered once for each matching pattern.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn subscribe_to_patterns(
        &self,
        patterns: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<Subscription, Error> {
        self.listen(TopicKind::Pattern, patterns).await
    }

    async fn listen(
        &self,
        kind: TopicKind,
        names: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<Subscription, Error> {
        let topics: Result<_, _> =
            names.into_iter().map(|name| topic(kind, name.as_ref())).collect();
        let topics = topics?;
        let (sender, messages) = mpsc::channel(ON_THE_WAY_MAX);
        self.ask(|answer| StoreRequest::Subscribe(topics, self.request_timeout(), sender, answer))
            .await??;
        Ok(Subscription { store: self.clone(), messages })
    }
}

impl Subscription {
    /// Waits for the next message. This method is cancel-safe: dropping the future does not lose a
    /// message.
    ///
    /// # Errors
    /// Returns [`Error::Overloaded`] if the node cancelled the subscription because too many
    /// messages were unread or a message may be missing, and [`Error::Stopped`] if the node has
    /// stopped. Create a new subscription to continue. Messages published in the meantime are lost.
    pub async fn next(&mut self) -> Result<Message, Error> {
        match self.messages.recv().await {
            Some(message) => message,
            None => Err(self.store.is_over()),
        }
    }
}

/// Publishes `message`. Unless the node [is heard](Channels::is_heard), the message first waits for
/// a read barrier. Each waiting message holds a reference to `queue`, a fair lock that keeps the
/// messages in order.
pub(crate) fn publish(
    api: Rc<dyn Api>,
    queue: &Rc<Mutex<()>>,
    message: quorate_api::Message,
) -> PubSubReply {
    let channels = api.channels();
    if channels.is_heard() && Rc::strong_count(queue) == 1 {
        return channels.send(message);
    }
    let queue = Rc::clone(queue);
    PubSubReply::Later(Box::pin(async move {
        let first = queue.lock().await;
        if !channels.is_heard() {
            api.catch_up().await?;
        }
        let reply = channels.send(message);
        drop(first);
        drop(queue);
        match reply {
            PubSubReply::Now(answer) => answer,
            PubSubReply::Later(answer) => answer.await,
        }
    }))
}

/// Subscribes to all `topics`, or to none on failure. Subscribes in batches, and yields to other
/// tasks while many subscriptions are changing on the node.
pub(crate) async fn subscribe(
    env: &Env,
    channels: &dyn Channels,
    topics: &[Topic],
) -> Result<Box<dyn Subscriber>, quorate_api::Error> {
    const STEP_TOPICS: usize = 512;
    const START_PAUSE: Duration = Duration::from_millis(20);
    while channels.is_starting() {
        env.clock.sleep(START_PAUSE).await;
    }
    let mut subscriber = channels.enter();
    for topics in topics.chunks(STEP_TOPICS) {
        poll_fn(|cx| {
            if !channels.is_busy() {
                return Poll::Ready(());
            }
            env.tasks.wake_later(cx.waker());
            Poll::Pending
        })
        .await;
        subscriber.subscribe(topics)?;
    }
    Ok(subscriber)
}

/// Forwards messages to a `Subscription` until the application drops the subscription, or the node
/// cancels the subscription because too many messages are unread.
pub(crate) async fn relay(
    mut subscriber: Box<dyn Subscriber>,
    topics: &[Topic],
    messages: mpsc::Sender<Result<Message, Error>>,
) {
    loop {
        // A cancelled subscription must end even if the application never reads again.
        let mut reserved = pin!(messages.reserve());
        let permit = poll_fn(|cx| {
            subscriber.wake(cx.waker());
            if subscriber.is_cut_off() {
                return Poll::Ready(None);
            }
            reserved.as_mut().poll(cx).map(Result::ok)
        });
        let Some(permit) = permit.await else { break };
        let mut gone = pin!(messages.closed());
        let next = poll_fn(|cx| {
            subscriber.wake(cx.waker());
            match subscriber.take() {
                Some(delivery) => Poll::Ready(Some(delivery)),
                None if subscriber.is_cut_off() => Poll::Ready(None),
                None => gone.as_mut().poll(cx).map(|()| None),
            }
        });
        let Some(Delivery { message, pattern }) = next.await else { break };
        let channel = message.topic.name.clone();
        permit.send(Ok(Message { channel, pattern, payload: message.payload.clone() }));
    }
    if subscriber.is_cut_off() {
        subscriber.unsubscribe(topics);
        // Keep the subscriber until the application has read all buffered messages. Otherwise the
        // node would attribute the memory of those messages to other subscribers.
        drop(messages.reserve_many(ON_THE_WAY_MAX).await);
        let reason = if subscriber.has_gap() {
            "the node cancelled the subscription because messages may be missing; subscribe again"
        } else {
            "the node cancelled the subscription because too many messages were unread; subscribe \
             again and read messages faster"
        };
        let reason = reason.into();
        // Ignore a send error, which means that the application has dropped the subscription.
        drop(messages.send(Err(Error::Overloaded { reason })).await);
    }
}
