//! Tests pub/sub delivery between nodes, and the ways in which a subscription can end.

use super::{LONG, alone, run, stable_leader};
use crate::testkit::Cluster;
use crate::{Error, ErrorKind, Message};

/// Formats the channel, pattern and payload of `message` as text.
fn shown(message: &Message) -> String {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let pattern = message.pattern.as_deref().map(|pattern| text(pattern) + ">").unwrap_or_default();
    format!("{pattern}{}={}", text(&message.channel), text(&message.payload))
}

#[test]
fn a_message_reaches_subscribers_of_every_node_in_order() {
    run(async {
        let cluster = Cluster::start_with(3, stable_leader).await.unwrap();
        let names: Vec<_> = cluster.names().map(str::to_owned).collect();
        let (first, last) = (cluster.store(&names[0]), cluster.store(&names[2]));
        let mut named = last.subscribe(["a", "b"]).await.unwrap();
        let mut matching = first.subscribe_to_patterns(["a*"]).await.unwrap();
        for at in 0..100 {
            first.publish("a", at.to_string()).await.unwrap();
        }
        last.publish("b", "end").await.unwrap();
        last.publish("ab", "end").await.unwrap();
        for at in 0..100 {
            assert_eq!(shown(&matching.next().await.unwrap()), format!("a*>a={at}"));
        }
        assert_eq!(shown(&matching.next().await.unwrap()), "a*>ab=end");
        let mut heard = Vec::new();
        for _ in 0..101 {
            heard.push(shown(&named.next().await.unwrap()));
        }
        heard.retain(|message| message != "b=end");
        assert_eq!(heard, (0..100).map(|at| format!("a={at}")).collect::<Vec<_>>());
    });
}

#[test]
fn a_subscription_unsubscribes_when_dropped_and_fails_when_its_node_stops() {
    run(async {
        let node = alone().await;
        let store = node.store();
        let mut one = store.subscribe(["a"]).await.unwrap();
        let other = store.subscribe(["a"]).await.unwrap();
        assert_eq!(store.publish("a", "x").await, Ok(2));
        drop(other);
        // The node's thread needs a moment to learn that the subscription has ended.
        while store.publish("b", "x").await != Ok(0) || store.publish("a", "y").await != Ok(1) {}
        assert_eq!(one.next().await.unwrap().payload, "x");
        let long = "x".repeat(1 << 17);
        assert_eq!(store.publish(&long, "x").await.unwrap_err().kind(), ErrorKind::Invalid);
        assert_eq!(store.subscribe([&long]).await.unwrap_err().kind(), ErrorKind::Invalid);
        node.shutdown().await.unwrap();
        let end = loop {
            if let Err(end) = one.next().await {
                break end;
            }
        };
        assert!(matches!(end, Error::Stopped { .. }), "{end}");
    });
}

#[test]
fn a_subscription_that_is_not_read_ends_with_a_reason() {
    run(async {
        let node = alone().await;
        let store = node.store();
        let mut idle = store.subscribe(["a"]).await.unwrap();
        let payload = vec![b'x'; 1 << 20];
        // Publish until the node cancels the idle subscription. Messages in transit to the
        // subscriber's thread count towards the backlog limit.
        let is_cancelled = (0..500).any(|_| store.blocking().publish("a", &payload) == Ok(0));
        assert!(is_cancelled);
        let end = loop {
            if let Err(end) = idle.next().await {
                break end;
            }
        };
        assert_eq!(end.kind(), ErrorKind::Overloaded);
    });
}

#[test]
fn the_messages_of_a_cancelled_subscription_do_not_end_other_subscriptions() {
    run(async {
        let node =
            crate::Builder::new("n1").in_memory().max_memory(64 << 20).start().await.unwrap();
        let store = node.store();
        let _idle = store.subscribe(["a"]).await.unwrap();
        let mut reader = store.subscribe(["a"]).await.unwrap();
        let payload = vec![b'x'; 1 << 20];
        let mut receivers = Vec::new();
        for _ in 0..100 {
            receivers.push(store.publish("a", &payload).await.unwrap());
            assert_eq!(reader.next().await.unwrap().payload.len(), payload.len());
        }
        assert_eq!((receivers[0], receivers[99]), (2, 1));
    });
}

#[test]
fn a_node_without_a_majority_refuses_to_publish() {
    run(async {
        let mut cluster = Cluster::start(3).await.unwrap();
        let names: Vec<_> = cluster.names().map(str::to_owned).collect();
        let store = cluster.store(&names[0]).timeout(LONG);
        for name in &names[1..] {
            cluster.kill(name);
        }
        store.wait_until(|status| status.is_isolated).await.unwrap();
        assert_eq!(store.publish("a", "x").await.unwrap_err().kind(), ErrorKind::NotApplied);
    });
}
