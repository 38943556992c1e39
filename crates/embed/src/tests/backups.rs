//! Tests backups of a running embedded node, and restoring them.

use std::io::{self, Cursor, Write};

use super::{LONG, alone, run, stable_leader};
use crate::testkit::Cluster;
use crate::{BackupError, Builder, Consistency, Engine, ErrorKind, Network, Node, OpenError};

/// Returns bytes that do not compress, so that a backup needs many chunks.
fn noise(bytes: usize, seed: u64) -> Vec<u8> {
    let mut state = seed + 1;
    let mut noise = Vec::with_capacity(bytes);
    while noise.len() < bytes {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        noise.extend(state.to_le_bytes());
    }
    noise
}

/// A writer that calls a closure for each write, and discards the bytes.
struct CallbackWriter<F>(F);

impl<F: FnMut() -> io::Result<()>> Write for CallbackWriter<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.0)().map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn backup_of_one_key() -> Vec<u8> {
    let node = alone().await;
    node.store().set("k", "old").await.unwrap();
    node.store().backup(Vec::new()).await.unwrap()
}

#[test]
fn a_backup_is_restored_on_another_engine_as_a_cluster_that_other_nodes_join() {
    run(async {
        let old = alone().await;
        let (store, value) = (old.store().timeout(LONG), noise(3 << 20, 0));
        store.database(3).set("large", &value).await.unwrap();
        old.versioned().put("versioned", "kept").await.unwrap();
        let backup = store.backup(Vec::new()).await.unwrap();
        store.set("later", "lost").await.unwrap();

        let (dir, network) = (tempfile::tempdir().unwrap(), Network::new());
        let builder = |name| stable_leader(Builder::new(name).in_memory()).network(&network);
        let first = builder("r1").data_dir(dir.path()).engine(Engine::disk());
        first.restore(Cursor::new(backup)).await.unwrap();
        // The nodes of a restored cluster start with `bootstrap_expect`, like those of a new one.
        let _first = first.bootstrap_expect(2, ["r1", "r2"]).start().await.unwrap();
        let second = builder("r2").bootstrap_expect(2, ["r1", "r2"]).start().await.unwrap();
        let new = second.store().timeout(LONG);
        assert!(new.database(3).get("large").await.unwrap().unwrap() == value);
        assert_eq!(new.get("later").await.unwrap(), None);
        assert_eq!(new.status().await.unwrap().members.len(), 2);
        assert!(second.versioned().get("versioned").await.unwrap().is_some());
        assert_ne!(new.status().await.unwrap().cluster, store.status().await.unwrap().cluster);
    });
}

#[test]
fn a_restore_refuses_bad_backups_and_occupied_storage_and_can_be_repeated() {
    run(async {
        let backup = backup_of_one_key().await;
        let dir = tempfile::tempdir().unwrap();
        let builder = Builder::new("n1").data_dir(dir.path());
        let refusal = async |bytes: &[u8]| match builder.restore(Cursor::new(bytes.to_vec())).await
        {
            Err(OpenError::NotRestored { reason }) => reason,
            other => panic!("{other:?}"),
        };
        assert!(refusal(b"REDIS0011").await.contains("not a Quorate backup"));
        assert!(refusal(&backup[..backup.len() - 1]).await.contains("incomplete"));
        let mut damaged = backup.clone();
        *damaged.last_mut().unwrap() ^= 1;
        assert!(refusal(&damaged).await.contains("damaged"));

        builder.restore(Cursor::new(backup.clone())).await.unwrap();
        let node = builder.clone().start().await.unwrap();
        assert_eq!(node.store().get("k").await.unwrap().unwrap(), "old");
        node.store().set("k", "new").await.unwrap();
        node.shutdown().await.unwrap();
        assert!(refusal(&backup).await.contains("belongs to a node already"));
        let node = builder.clone().start().await.unwrap();
        assert_eq!(node.store().get("k").await.unwrap().unwrap(), "new");
    });
}

#[test]
fn a_backup_fails_if_its_writer_fails_and_the_next_backup_succeeds() {
    run(async {
        let node = alone().await;
        let store = node.store().timeout(LONG);
        let full = CallbackWriter(|| Err(io::ErrorKind::StorageFull.into()));
        match store.backup(full).await.map(drop) {
            Err(BackupError::Write(error)) => assert_eq!(error.kind(), io::ErrorKind::StorageFull),
            other => panic!("{other:?}"),
        }
        store.backup(io::sink()).await.unwrap();
    });
}

#[test]
fn a_backup_fails_if_the_node_is_dropped_before_the_last_chunk() {
    let node: Node = run(alone());
    let store = node.store().timeout(LONG).blocking();
    for key in 0..12 {
        store.set(key.to_string(), noise(1 << 20, key)).unwrap();
    }
    let mut node = Some(node);
    let dropping = CallbackWriter(|| {
        drop(node.take());
        Ok(())
    });
    match store.backup(dropping).map(drop) {
        Err(BackupError::Node(error)) => assert_eq!(error.kind(), ErrorKind::Stopped, "{error}"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn without_a_majority_only_a_stale_backup_is_possible() {
    run(async {
        let mut cluster = Cluster::start(2).await.unwrap();
        let store = cluster.store("n1").timeout(LONG);
        store.set("k", "v").await.unwrap();
        cluster.caught_up().await.unwrap();
        cluster.kill("n2");
        store.wait_until(|status| status.leader == 0).await.unwrap();
        let brief = store.timeout(std::time::Duration::from_millis(200));
        match brief.backup(Vec::new()).await {
            Err(BackupError::Node(error)) => assert!(error.is_safe_to_retry(), "{error}"),
            other => panic!("{other:?}"),
        }
        let stale = store.consistency(Consistency::Stale { max_staleness: None });
        let builder = Builder::new("restored").in_memory();
        builder.restore(Cursor::new(stale.backup(Vec::new()).await.unwrap())).await.unwrap();
        let node = builder.start().await.unwrap();
        assert_eq!(node.store().get("k").await.unwrap().unwrap(), "v");
    });
}

#[test]
fn a_backup_with_shards_is_refused_with_advice() {
    run(async {
        // Applications cannot run shards, but this hidden setting lets the test back up a sharded
        // cluster.
        let sharded = Builder::new("n1")
            .in_memory()
            .network(&Network::new())
            .bootstrap()
            .configure(|config| {
                config.node.sharding = quorate_node::shards::NodeShardingRole::Root { shards: 2 };
            });
        let node = sharded.start().await.unwrap();
        let backup = node.store().timeout(LONG).backup(Vec::new()).await.unwrap();
        let error = Builder::new("n2").in_memory().restore(Cursor::new(backup)).await.unwrap_err();
        assert!(error.to_string().contains("quorate backup restore --unsharded"), "{error}");
    });
}
