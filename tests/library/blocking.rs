//! Tests the API for applications without an async runtime.

use std::time::Duration;

use quorate::{Builder, Bytes, Error, ErrorKind, MemberPolicy, Put, Reply, Transaction};

use crate::{Outcome, free_port};

#[test]
fn the_blocking_store_supports_the_key_and_membership_calls_of_the_async_store() -> Outcome {
    let node: quorate::blocking::Node = Builder::new("n1").in_memory().start_blocking()?;
    let store: quorate::blocking::Store = node.store();
    let revision = store.set("greeting", "hello")?;
    assert_eq!(store.get("greeting")?.as_deref(), Some(&b"hello"[..]));
    assert_eq!(store.get_entry("greeting")?.map(|entry| entry.revision), Some(revision));
    let swapped =
        store.compare_and_swap("greeting", revision, "hi")?.done().ok_or("not swapped")?;
    assert!(store.put(Put::new("p", "1"))?.done().is_some());
    assert!(store.delete_if("greeting", swapped)?);
    assert!(!store.delete("greeting")?);
    assert_eq!(store.increment("n", 2)?, 2);
    assert!(store.expire("n", Duration::from_secs(9))?);
    assert!(store.persist("n")?);
    assert_eq!(store.command(["INCR", "n"])?, Reply::Int(3));
    let watched = store.watch(["n"])?;
    let block = Transaction::new().require_unchanged(&watched).increment("n", 1);
    assert_eq!(store.transaction(block)?, Some(vec![Reply::Int(4)]));
    let keys: Result<Vec<Bytes>, Error> = store.scan("").collect();
    assert_eq!(keys?.len(), 2);
    assert_eq!(store.status()?.id, "n1");
    store.wait_until(|status| status.leader != 0)?;
    assert_eq!(store.remove_member("nobody").unwrap_err().kind(), ErrorKind::Rejected);
    let brief = store.as_async().timeout(Duration::from_millis(50)).blocking();
    let nobody = format!("127.0.0.1:{}", free_port());
    assert!(brief.add_member("n2", &nobody).is_err());
    assert!(brief.add_learner("n2", &nobody).is_err());
    assert!(brief.replace_member("n1", "n2", &nobody).is_err());
    assert!(brief.promote_member("n2").is_err());
    assert!(brief.demote_member("n2").is_err());
    assert!(brief.transfer_leadership(Some("n2")).is_err());
    assert_eq!(node.as_async().name(), "n1");
    node.shutdown()?;
    Ok(())
}

#[test]
fn messages_reach_blocking_subscribers() -> Outcome {
    let node = Builder::new("n1").in_memory().start_blocking()?;
    let store = node.store();
    let mut news: quorate::blocking::Subscription = store.subscribe(["news"])?;
    let mut all = store.subscribe_to_patterns(["n*"])?;
    assert_eq!(store.publish("news", "hello")?, 2);
    assert_eq!(news.next()?.payload, "hello");
    assert_eq!(all.next()?.channel, "news");
    Ok(())
}

#[test]
fn the_blocking_store_sets_a_member_policy() -> Outcome {
    let node = Builder::new("n1").in_memory().start_blocking()?;
    node.store().set_member_policy(Some(MemberPolicy::default()))?;
    assert_eq!(node.store().status()?.policy, Some(MemberPolicy::default()));
    Ok(())
}
