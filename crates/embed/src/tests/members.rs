//! Tests adding, replacing, removing, promoting and demoting members through the library.

use std::time::{Duration, Instant};

use super::{LONG, run, stable_leader, time_limit};
use crate::testkit::Cluster;
use crate::{Builder, Error, ErrorKind, Network, Node, OpenError, Store};

fn builder(network: &Network, name: &str) -> Builder {
    stable_leader(Builder::new(name).in_memory()).network(network)
}

async fn first_node(network: &Network) -> Node {
    builder(network, "n1").bootstrap().start().await.unwrap()
}

async fn voters(store: &Store) -> Vec<String> {
    let members = store.status().await.unwrap().members.into_iter();
    members.filter(|member| member.voter).map(|member| member.id).collect()
}

#[track_caller]
fn assert_rejected(outcome: Result<(), Error>, words: &str) {
    let error = outcome.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
    assert!(error.to_string().contains(words), "{error}");
}

#[test]
fn a_node_is_started_as_a_learner_and_reads_what_was_written() {
    run(async {
        let network = Network::new();
        let n1 = first_node(&network).await;
        n1.store().set("k", "v").await.unwrap();
        let learner = builder(&network, "n2").join(["n1"]).learner().start().await.unwrap();
        assert_eq!(learner.store().get("k").await.unwrap().unwrap(), "v");
        assert_eq!(voters(&n1.store()).await, ["n1"]);
        let configured = builder(&network, "n3").join(["n1"]);
        let configured = configured.configure(|config| config.node.learner = true);
        let configured = configured.start().await.unwrap();
        assert_eq!(configured.store().status().await.unwrap().role.as_str(), "learner");
    });
}

#[test]
fn add_promote_and_demote_return_only_after_the_membership_has_changed() {
    run(async {
        let network = Network::new();
        let n1 = first_node(&network).await;
        let _n2 = builder(&network, "n2").start().await.unwrap();
        let _n3 = builder(&network, "n3").start().await.unwrap();
        let store = n1.store().timeout(LONG);
        store.add_member("n2", "n2").await.unwrap();
        assert_eq!(voters(&store).await, ["n1", "n2"]);
        store.add_learner("n3", "n3").await.unwrap();
        assert_eq!(voters(&store).await, ["n1", "n2"]);
        store.promote_member("n3").await.unwrap();
        assert_eq!(voters(&store).await, ["n1", "n2", "n3"]);
        store.demote_member("n3").await.unwrap();
        assert_eq!(voters(&store).await, ["n1", "n2"]);
        assert_rejected(store.add_member("n4", "n3").await, "has the id \"n3\"");
        assert_rejected(store.add_member("n4", "nowhere").await, "can't be reached");
        assert_rejected(store.promote_member("n9").await, "no member");
    });
}

#[test]
fn replace_member_replaces_a_voter_with_an_existing_learner() {
    run(async {
        let network = Network::new();
        let n1 = first_node(&network).await;
        let n2 = builder(&network, "n2").join(["n1"]).start().await.unwrap();
        let _n3 = builder(&network, "n3").join(["n1"]).start().await.unwrap();
        let _n4 = builder(&network, "n4").join(["n1"]).learner().start().await.unwrap();
        // A follower also accepts the request to replace a member.
        n2.store().timeout(LONG).replace_member("n3", "n4", "n4").await.unwrap();
        assert_eq!(voters(&n2.store()).await, ["n1", "n2", "n4"]);
        n1.store().timeout(LONG).set("k", "v").await.unwrap();
    });
}

#[test]
fn an_empty_node_replaces_its_old_membership_via_replace_lost_or_replace_member() {
    run(async {
        let network = Network::new();
        let n1 = first_node(&network).await;
        let _n2 = builder(&network, "n2").join(["n1"]).start().await.unwrap();
        let n3 = builder(&network, "n3").join(["n1"]).start().await.unwrap();
        let store = n1.store().timeout(LONG);
        store.set("k", "v").await.unwrap();

        n3.shutdown().await.unwrap();
        let n3 = builder(&network, "n3").join(["n1"]).replace_lost().start().await.unwrap();
        assert_eq!(n3.store().status().await.unwrap().node, 4);

        n3.shutdown().await.unwrap();
        let n3 = builder(&network, "n3").start().await.unwrap();
        store.replace_member("n3", "n3", "n3").await.unwrap();
        let members = store.status().await.unwrap().members;
        assert!(members.iter().any(|it| it.node == 5 && it.voter), "{members:?}");
        assert_eq!(n3.store().timeout(LONG).get("k").await.unwrap().unwrap(), "v");
    });
}

#[test]
fn an_existing_voter_is_rejected_as_a_replacement_or_as_a_new_learner() {
    run(async {
        let network = Network::new();
        let n1 = first_node(&network).await;
        let _n2 = builder(&network, "n2").join(["n1"]).start().await.unwrap();
        let n3 = builder(&network, "n3").join(["n1"]).start().await.unwrap();
        for store in [n1.store(), n3.store()] {
            assert_rejected(store.replace_member("n3", "n2", "n2").await, "is already a voter");
            assert_rejected(store.replace_member("n2", "n2", "n2").await, "replace itself");
            assert_rejected(store.add_learner("n2", "n2").await, "`Store::demote_member` for n2");
            // Adding n2 succeeds, because n2 is already a member.
            store.add_member("n2", "n2").await.unwrap();
        }
        assert_eq!(voters(&n1.store()).await, ["n1", "n2", "n3"]);
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "what is tested is how long a call takes")]
fn transfer_leadership_without_a_majority_fails_at_the_callers_timeout() {
    run(async {
        let mut cluster = Cluster::start(3).await.unwrap();
        let leader = cluster.leader().await.unwrap();
        let store = cluster.store(&leader).timeout(Duration::from_millis(300));
        let others: Vec<_> =
            cluster.names().filter(|name| **name != leader).map(str::to_owned).collect();
        others.iter().for_each(|name| cluster.kill(name));
        let began = Instant::now();
        let error = store.transfer_leadership(Some(&others[0])).await.unwrap_err();
        // Without the timeout, the node itself would give up after five seconds.
        let limit = time_limit(Duration::from_secs(4));
        assert!(began.elapsed() < limit, "{:?}: {error}", began.elapsed());
        assert!(matches!(error.kind(), ErrorKind::Unknown | ErrorKind::NotApplied), "{error}");
    });
}

#[test]
fn a_permanently_rejected_node_stops_immediately_and_reports_why() {
    run(async {
        let network = Network::new();
        let n1 = first_node(&network).await;
        let n2 = builder(&network, "n2").join(["n1"]).start().await.unwrap();
        n1.store().timeout(LONG).remove_member("n2").await.unwrap();
        drop(n2);
        let again = builder(&network, "n2").join(["n1"]).join_time(LONG).start().await;
        let error = again.unwrap_err();
        assert!(matches!(error, OpenError::Refused { .. }), "{error}");
        assert!(error.to_string().contains("names are never given twice"), "{error}");
    });
}

#[test]
fn a_node_beyond_bootstrap_expect_joins_as_a_non_voter_and_can_restart() {
    let (network, names) = (Network::new(), ["n1", "n2", "n3"]);
    let instance = |name| builder(&network, name).bootstrap_expect(3, names);
    let [n1, _n2, n3] = std::thread::scope(|scope| {
        let threads = names.map(|name| scope.spawn(move || run(instance(name).start())));
        threads.map(|thread| thread.join().unwrap().unwrap())
    });
    run(async {
        let (store, fourth) = (n1.store().timeout(LONG), instance("n4"));
        let n4 = fourth.clone().start().await.unwrap();
        assert_eq!(voters(&n4.store()).await, names);
        n4.shutdown().await.unwrap();
        drop(n3);
        store.set("k", "v").await.unwrap();
        let n4 = fourth.start().await.unwrap();
        assert_eq!(n4.store().timeout(LONG).get("k").await.unwrap().unwrap(), "v");
    });
}

#[test]
fn a_node_beyond_bootstrap_expect_becomes_a_spare_without_a_member_policy() {
    run(async {
        let network = Network::new();
        let _n1 = first_node(&network).await;
        let _n2 = builder(&network, "n2").join(["n1"]).start().await.unwrap();
        let _n3 = builder(&network, "n3").join(["n1"]).start().await.unwrap();
        let n4 = builder(&network, "n4").bootstrap_expect(3, ["n1"]).start().await.unwrap();
        assert_eq!(voters(&n4.store()).await, ["n1", "n2", "n3"]);
        assert!(n4.store().status().await.unwrap().members[3].is_spare);
    });
}
