//! Tests that a bulk load through the library waits for the cluster instead of failing.

use futures_util::StreamExt as _;
use futures_util::stream::iter;

use super::{LONG, run, stable_leader};
use crate::testkit::Cluster;

/// Far more writes than the request queue or the admission window hold.
const CONCURRENCY: usize = 3000;
const WRITES: usize = 2 * CONCURRENCY;
const VALUE_BYTES: usize = 4000;

#[test]
fn a_bulk_load_through_the_leader_and_a_follower_completes_without_an_error() {
    run(async {
        let cluster = Cluster::start_with(3, stable_leader).await.unwrap();
        let leader = cluster.leader().await.unwrap();
        let follower = cluster.names().find(|name| *name != leader).unwrap();
        for name in [&leader, follower] {
            let store = cluster.store(name).timeout(LONG);
            let write =
                async |n: usize| store.set(format!("{name}:{n}"), vec![b'v'; VALUE_BYTES]).await;
            let mut results = iter(0..WRITES).map(write).buffer_unordered(CONCURRENCY);
            while let Some(result) = results.next().await {
                result.unwrap();
            }
            let stored = store.scan(format!("{name}:")).collect().await.unwrap();
            assert_eq!(stored.len(), WRITES);
        }
    });
}
