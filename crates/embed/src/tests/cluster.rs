//! Tests that in-process clusters tolerate network partitions, crashes and the shutdown of the
//! leader.

use std::time::Duration;

use super::{LONG, run, stable_leader};
use crate::testkit::Cluster;
use crate::{ErrorKind, Reply};

#[test]
fn a_leader_partitioned_from_the_majority_serves_no_stale_read() {
    run(async {
        let cluster = Cluster::start(3).await.unwrap();
        let leader = cluster.leader().await.unwrap();
        let other = cluster.names().find(|name| *name != leader).unwrap().to_owned();
        cluster.store(&other).timeout(LONG).set("k", "old").await.unwrap();
        cluster.partition(&[&leader]);
        cluster.store(&other).timeout(LONG).set("k", "new").await.unwrap();
        let cut_off = cluster.store(&leader).timeout(Duration::from_secs(2));
        let error = cut_off.get("k").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotApplied, "{error}");
        assert!(cut_off.set("k", "lost?").await.is_err());
        assert_ne!(cluster.leader().await.unwrap(), leader);
        cluster.heal();
        cluster.caught_up().await.unwrap();
        let found = cut_off.timeout(LONG).get("k").await.unwrap().unwrap();
        assert!(found == "new" || found == "lost?", "{found:?}");
    });
}

#[test]
fn a_one_way_cut_does_not_keep_the_rest_from_writing() {
    run(async {
        let cluster = Cluster::start_with(3, stable_leader).await.unwrap();
        let leader = cluster.leader().await.unwrap();
        let others: Vec<&str> = cluster.names().filter(|name| *name != leader).collect();
        cluster.network().cut_one_way(&leader, others[0]);
        cluster.store(others[1]).timeout(LONG).set("k", "v").await.unwrap();
        // A node that receives nothing from the leader must fail a read instead of returning stale
        // data. The read lasts long enough for that node to attempt an election.
        let deaf = cluster.store(others[0]).timeout(Duration::from_secs(5));
        assert!(deaf.get("k").await.is_err());
        cluster.heal();
        cluster.caught_up().await.unwrap();
        assert_eq!(deaf.timeout(LONG).get("k").await.unwrap().unwrap(), "v");
    });
}

#[test]
fn all_nodes_die_and_everything_acknowledged_comes_back() {
    run(async {
        let mut cluster = Cluster::start(3).await.unwrap();
        for n in 0..20 {
            cluster.store("n2").timeout(LONG).set(format!("k{n}"), n.to_string()).await.unwrap();
        }
        let names: Vec<String> = cluster.names().map(str::to_owned).collect();
        names.iter().for_each(|name| cluster.kill(name));
        for name in &names {
            cluster.restart(name).await.unwrap();
        }
        assert_eq!(cluster.store("n3").timeout(LONG).scan("k").collect().await.unwrap().len(), 20);
    });
}

#[test]
fn after_the_leader_shuts_down_a_new_leader_accepts_writes() {
    run(async {
        let mut cluster = Cluster::start(3).await.unwrap();
        let leader = cluster.leader().await.unwrap();
        cluster.shut_down(&leader).await.unwrap();
        let next = cluster.leader().await.unwrap();
        assert_ne!(next, leader);
        cluster.store(&next).timeout(LONG).set("k", "v").await.unwrap();
        cluster.restart(&leader).await.unwrap();
        cluster.caught_up().await.unwrap();
        assert_eq!(cluster.store(&leader).timeout(LONG).get("k").await.unwrap().unwrap(), "v");
    });
}

#[test]
fn start_with_applies_a_custom_memory_limit_to_the_node() {
    run(async {
        let start = Cluster::start_with(1, |builder| {
            builder.configure(|config| config.node.max_memory_bytes = 1 << 20)
        });
        let cluster = start.await.unwrap();
        let store = cluster.store("n1");
        store.wait_until(|status| status.max_memory_bytes == 1 << 20).await.unwrap();
        let mut outcome = Ok(());
        for n in 0..1000 {
            outcome = store.set(format!("k{n}"), vec![0; 100_000]).await.map(|_| ());
            if outcome.is_err() {
                break;
            }
        }
        assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Rejected);
    });
}

#[test]
fn flushall_at_the_memory_limit_lets_the_next_write_succeed() {
    run(async {
        let start = Cluster::start_with(1, |builder| {
            builder.configure(|config| config.node.max_memory_bytes = 4 << 20)
        });
        let cluster = start.await.unwrap();
        let store = cluster.store("n1").timeout(LONG);
        let value = "v".repeat(100);
        let mut sets = (0..).map(|first: u32| {
            let pairs = (0..500).flat_map(|n| [format!("{first}:{n}"), value.clone()]);
            ["MSET".to_owned()].into_iter().chain(pairs).collect::<Vec<_>>()
        });
        while store.command(sets.next().unwrap()).await.is_ok_and(|reply| reply == Reply::Ok) {}
        assert_eq!(store.set("k", "v").await.unwrap_err().kind(), ErrorKind::Rejected);
        store.command(["FLUSHALL"]).await.unwrap();
        store.set("k", "v").await.unwrap();
        // The engine frees the deleted keys' memory even if no further write needs that memory.
        store.wait_until(|status| status.engine_waiting == 0).await.unwrap();
    });
}
