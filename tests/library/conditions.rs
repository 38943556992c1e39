//! Tests the conditions of a `Transaction` that the cluster evaluates: held locks and absent keys.

use std::time::Duration;

use futures_util::future::join;
use quorate::blocking::run;
use quorate::testkit::Cluster;
use quorate::versioned::{LeaseRevoke, Lock};
use quorate::{Builder, Engine, ErrorKind, Network, Reply, Transaction};

use crate::Outcome;

/// A time limit and a TTL that a busy machine does not exceed.
const LONG: Duration = Duration::from_mins(1);

fn write(lock: &Lock, value: &str) -> Transaction {
    Transaction::new().require_held(lock).set("report", value).increment("runs", 1)
}

#[test]
fn a_delayed_transaction_of_a_former_lock_holder_has_no_effect() -> Outcome {
    run(async {
        let cluster = Cluster::start(3).await?;
        let leader = cluster.leader().await?;
        let followers = Vec::from_iter(cluster.names().filter(|name| *name != leader));
        let [old, new] = [0, 1].map(|at| cluster.store(followers[at]).database(3).timeout(LONG));
        let first = old.versioned().campaign("task", "old", Duration::from_secs(5)).await?;
        assert!(old.transaction(write(&first, "first")).await?.is_some());

        // The old holder's write starts while it holds the lock, and reaches the leader after the
        // new holder's write.
        cluster.partition(&[followers[0]]);
        let succession = async {
            let second = new.versioned().campaign("task", "new", LONG).await.unwrap();
            assert!(new.transaction(write(&second, "second")).await.unwrap().is_some());
            cluster.heal();
        };
        let (delayed, ()) = join(old.transaction(write(&first, "late")), succession).await;
        assert_eq!(delayed?, None);
        assert_eq!(old.transaction(write(&first, "later")).await?, None);
        for name in cluster.names() {
            let store = cluster.store(name).database(3).timeout(LONG);
            let values: Vec<String> = store.query(["MGET", "report", "runs"]).await?;
            assert_eq!(values, ["second", "2"], "{name}");
        }
        Ok(())
    })
}

#[test]
fn require_held_fails_once_its_lock_is_lost_even_if_the_lock_is_acquired_again() -> Outcome {
    run(async {
        let node = Builder::new("n1").in_memory().start().await?;
        let (store, keys) = (node.store(), node.versioned());
        let first = keys.campaign("task", "a", LONG).await?;
        assert!(first.proclaim("b").await?);
        store.command(["FLUSHALL"]).await?;
        let script = write(&first, "first").command(["EVAL", "return 7", "0"]);
        assert_eq!(store.transaction(script.clone()).await?.unwrap()[2], Reply::Int(7));
        let also_absent = write(&first, "no").require_absent("report");
        assert_eq!(store.transaction(also_absent).await?, None);

        // The lock is lost without a successor, and then its key is created again.
        keys.execute(&LeaseRevoke { id: first.lease().id() }).await?;
        assert_eq!(store.transaction(script).await?, None);
        keys.put(first.key(), "").await?;
        assert_eq!(store.transaction(write(&first, "no")).await?, None);
        keys.delete(first.key()).await?;

        let second = keys.lock("task", LONG).await?;
        assert_eq!(store.transaction(write(&first, "no").require_held(&second)).await?, None);
        assert!(store.transaction(write(&second, "second")).await?.is_some());
        assert_eq!(store.get("runs").await?, Some("2".into()));
        Ok(())
    })
}

#[test]
fn a_transaction_retried_by_idempotency_key_returns_its_replies_after_lock_release() -> Outcome {
    run(async {
        let node = Builder::new("n1").in_memory().start().await?;
        let lock = node.versioned().lock("task", LONG).await?;
        let (once, fenced) = (node.store().idempotency_key("run 1"), write(&lock, "done"));
        let replies = once.transaction(fenced.clone()).await?;
        assert!(replies.is_some() && lock.release().await?);
        assert_eq!(once.transaction(fenced.clone()).await?, replies);
        assert_eq!(node.store().transaction(fenced).await?, None);
        assert_eq!(node.store().get("runs").await?, Some("1".into()));
        Ok(())
    })
}

#[test]
fn require_held_still_checks_its_lock_after_a_restart_with_the_disk_engine() -> Outcome {
    let dir = tempfile::tempdir()?;
    let builder = || Builder::new("n1").data_dir(dir.path()).engine(Engine::disk());
    run(async {
        let node = builder().start().await?;
        let lock = node.versioned().lock("task", LONG).await?;
        assert!(node.store().transaction(write(&lock, "before")).await?.is_some());
        drop(node);
        let node = builder().start().await?;
        assert!(node.store().transaction(write(&lock, "after")).await?.is_some());
        node.versioned().delete(lock.key()).await?;
        assert_eq!(node.store().transaction(write(&lock, "no")).await?, None);
        assert_eq!(node.store().get("runs").await?, Some("2".into()));
        Ok(())
    })
}

#[test]
fn require_held_is_refused_until_all_members_support_its_cluster_format() -> Outcome {
    let network = Network::new();
    let builder = |name: &str| Builder::new(name).in_memory().network(&network);
    run(async {
        let old = builder("n1").configure(|config| config.node.formats.highest = 6);
        let _n1 = old.bootstrap().start().await?;
        let n2 = builder("n2").join(["n1"]).start().await?;
        let store = n2.store().timeout(LONG);
        let lock = store.versioned().lock("task", LONG).await?;
        let error = store.transaction(write(&lock, "early")).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Rejected);
        assert!(error.to_string().contains("upgrade the other members"), "{error}");

        store.remove_member("n1").await?;
        store.wait_until(|status| status.format >= 7).await?;
        assert!(store.transaction(write(&lock, "upgraded")).await?.is_some());
        assert_eq!(store.get("runs").await?, Some("1".into()));
        Ok(())
    })
}

#[test]
fn require_absent_fails_only_while_the_key_exists() -> Outcome {
    let node = Builder::new("n1").in_memory().start_blocking()?;
    let store = node.store();
    let create = |value: &str| Transaction::new().require_absent("owner").set("owner", value);
    assert!(store.transaction(create("ann"))?.is_some());
    assert_eq!(store.transaction(create("bob"))?, None);
    assert_eq!(store.get("owner")?, Some("ann".into()));
    store.delete("owner")?;
    assert!(store.transaction(create("bob"))?.is_some());
    Ok(())
}
