//! Maintains a local copy of an application's configuration keys. The copy always matches the
//! cluster's state at some revision.
//!
//! The application lists the keys, and then watches them from the following revision. All changes
//! of a transaction arrive in the same batch, so the copy never contains a partial transaction.
//!
//! `cargo run --example watched_config`

#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::collections::BTreeMap;

use quorate::testkit::Cluster;
use quorate::versioned::{
    EventKind, KeyRange, Op, Put, Refusal, Txn, Versioned, Watch, WatchRequest,
};
use quorate::{Bytes, Error, ErrorKind};

type Outcome = Result<(), Box<dyn std::error::Error>>;

const PREFIX: &str = "config/";

struct Config {
    keys: Versioned,
    watch: Watch,
    values: BTreeMap<Bytes, Bytes>,
    revision: i64,
}

impl Config {
    async fn load(keys: Versioned) -> Result<Self, Error> {
        let list = keys.list(PREFIX).await?;
        let request = WatchRequest::new(KeyRange::prefix(PREFIX)).starting_at(list.revision + 1);
        let watch = keys.watch(request).await?;
        let values = list.kvs.into_iter().map(|kv| (kv.key, kv.value)).collect();
        Ok(Self { keys, watch, values, revision: list.revision })
    }

    /// Waits for the next batch of changes, and applies the batch to the local copy.
    async fn follow(&mut self) -> Result<(), Error> {
        match self.watch.next().await {
            Ok(batch) => {
                for event in batch.events {
                    match event.kind {
                        EventKind::Put => self.values.insert(event.kv.key, event.kv.value),
                        EventKind::Delete => self.values.remove(&event.kv.key),
                    };
                }
                self.revision = batch.revision;
            }
            // The watch fell behind, and the changes that it needs were compacted. Reload all keys.
            Err(error) if matches!(error.refusal(), Some(Refusal::Compacted { .. })) => {
                *self = Self::load(self.keys.clone()).await?;
            }
            Err(error) if error.kind() == ErrorKind::NotApplied => {
                println!("the configuration may be stale: {error}");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn get(&self, name: &str) -> Option<&[u8]> {
        self.values.get(format!("{PREFIX}{name}").as_bytes()).map(|value| &**value)
    }
}

async fn configure() -> Outcome {
    let mut cluster = Cluster::start(3).await?;
    let operator = cluster.store("n2").versioned();
    operator.put("config/host", "db1").await?;
    let mut config = Config::load(cluster.store("n3").versioned()).await?;
    assert_eq!(config.get("host"), Some(&b"db1"[..]));

    // The watch continues when another node crashes, even if that node was the leader.
    cluster.kill("n1");
    let puts = [Put::new("config/host", "db2"), Put::new("config/port", "5433")];
    let txn = Txn { success: puts.map(Op::Put).into(), ..Txn::default() };
    let changed = operator.execute(&txn).await?.revision;
    while config.revision < changed {
        config.follow().await?;
    }
    assert_eq!((config.get("host"), config.get("port")), (Some(&b"db2"[..]), Some(&b"5433"[..])));
    println!("at revision {}: {:?}", config.revision, config.values);
    Ok(())
}

fn main() -> Outcome {
    quorate::blocking::run(configure())
}

#[test]
fn the_local_configuration_copy_stays_current_when_a_node_fails() {
    main().expect("the example succeeds");
}
