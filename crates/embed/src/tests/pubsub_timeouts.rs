//! Tests that pub/sub requests time out, using a fake node whose pub/sub makes no progress.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::channels::{NoChannels, PubSubReply};
use quorate_api::stub::Stub;
use quorate_api::{Channels, KeyEvents, Message, Subscriber, Topic, TopicCounts, TopicKind};
use tokio::sync::{mpsc, oneshot};

use crate::ErrorKind;
use crate::requests::{self, StoreRequest};
use crate::versioned::local::InProcessClient;

struct StalledPubSub;

impl Channels for StalledPubSub {
    fn publish(&self, _: Message) -> usize {
        0
    }
    fn send(&self, _: Message) -> PubSubReply {
        PubSubReply::Later(Box::pin(std::future::pending()))
    }
    fn is_busy(&self) -> bool {
        true
    }
    fn enter(&self) -> Box<dyn Subscriber> {
        Box::new(NoChannels)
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

#[test]
fn publishing_and_subscribing_end_at_the_timeout() {
    let node = Rc::new(Stub { channels: Box::new(|| Rc::new(StalledPubSub)), ..Stub::default() });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, async move {
        let (requests, asked) = requests::channel();
        let env = quorate_env::real::env();
        let tasks = std::sync::Arc::clone(&env.tasks);
        let local = InProcessClient { env, handle: quorate_api::handle::channel().0 };
        tasks.spawn(Box::pin(requests::serve(
            local,
            node,
            std::rc::Weak::new(),
            Duration::ZERO,
            asked,
        )));
        let timeout = Duration::from_millis(1);
        let topic = || Topic { kind: TopicKind::Channel, name: Bytes::from_static(b"news") };

        let message = Message { topic: topic(), payload: Bytes::new() };
        let (answer, answered) = oneshot::channel();
        drop(requests.send(StoreRequest::Publish(message, timeout, answer)).await);
        assert_eq!(answered.await.unwrap().unwrap_err().kind(), ErrorKind::Unknown);

        let (sender, _receiver) = mpsc::channel(1);
        let (answer, answered) = oneshot::channel();
        drop(requests.send(StoreRequest::Subscribe(vec![topic()], timeout, sender, answer)).await);
        assert_eq!(answered.await.unwrap().unwrap_err().kind(), ErrorKind::NotApplied);
    });
}
