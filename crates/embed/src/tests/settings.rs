//! Tests that the builder rejects, or warns about, the settings that the binary rejects.

use std::time::Duration;

use super::{LONG, run, stable_leader};
use crate::{Builder, Engine, ErrorKind, JoinMode, Network, OpenError, Pace, Secret};

fn warnings(builder: Builder) -> Vec<String> {
    builder.plan().unwrap().warnings
}

#[test]
fn each_unsafe_setting_that_earlier_releases_accepted_gets_one_warning() {
    let node = || Builder::new("n1");
    let strong = || Secret::new(&[b'x'; 16]);
    assert_eq!(warnings(node().cluster_secret(strong()).password("p").max_memory(0)), [""; 0]);
    let cases = [
        (node().cluster_secret(Secret::new(&[b'x'; 15])), "cluster_secret is shorter than 16"),
        (node().cluster_secret(strong().also_accepting(b"x")), "also_accepting secret is shorter"),
        (node().cluster_secret(Secret::default().also_accepting(&[b'x'; 16])), "secret is empty"),
        (node().password(""), "the password is empty"),
        (node().master_name("a b"), "the master_name is \"a b\""),
        (node().max_memory(1000), "max_memory is 1000 bytes"),
        (node().history_size(1000), "history_size is 1000 bytes"),
        (node().data_dir("d").engine(Engine::Disk { cache_bytes: 1 }), "cache_bytes is 1 bytes"),
        (node().pace(Pace { tick: Duration::from_millis(1), ..Pace::default() }), "tick of 1ms"),
        (node().configure(|config| config.node.segment_bytes = 1 << 40), "use at most"),
        (node().configure(|config| config.node.unlock = true), "unlock needs a password"),
        (node().configure(|config| config.node.entrance = JoinMode::Expect(3)), "no addresses"),
        (node().join(["not an address"]).bootstrap(), "this node creates its own cluster"),
        (node().listen("127.0.0.1:0").bootstrap().join(["n2:1"]), "this node joins"),
    ];
    for (builder, expected) in cases {
        let warnings = warnings(builder);
        assert!(matches!(&warnings[..], [only] if only.contains(expected)), "{warnings:?}");
    }
}

#[test]
fn a_node_with_a_short_secret_starts_and_reports_the_warning() {
    let node = run(Builder::new("n1").cluster_secret(Secret::new(b"x")).start()).unwrap();
    assert!(node.warnings()[0].contains("shorter than 16 bytes"), "{:?}", node.warnings());
}

#[test]
fn wrong_uses_of_bootstrap_expect_are_rejected() {
    let node = || Builder::new("n1").listen("127.0.0.1:0");
    let cases = [
        (node().bootstrap_expect(3, ["n2:1"]).bootstrap(), "call only one"),
        (node().join(["n2:1"]).bootstrap_expect(3, ["n2:1"]), "call only one"),
        (node().bootstrap_expect(0, ["n2:1"]), "expect 1 to 7 nodes"),
        (node().bootstrap_expect(8, ["n2:1"]), "expect 1 to 7 nodes"),
        (node().bootstrap_expect(3, [""; 0]), "needs the addresses"),
        (node().bootstrap_expect(3, ["n2:0"]), "bootstrap_expect has \"n2:0\""),
        (node().bootstrap_expect(1, [""; 0]).replace_lost(), "replace_lost can't be combined"),
        (Builder::new("n1").bootstrap_expect(3, ["n2:1"]), "call Builder::listen"),
    ];
    for (builder, expected) in cases {
        match builder.plan().map(drop) {
            Err(OpenError::Invalid(text)) => assert!(text.contains(expected), "{text}"),
            other => panic!("{expected}: {other:?}"),
        }
    }
}

#[test]
fn a_node_that_expects_missing_peers_says_how_many_it_has_found() {
    let builder = Builder::new("n1").network(&Network::new()).bootstrap_expect(3, ["n2", "n3"]);
    let error = run(builder.join_time(Duration::from_secs(2)).start()).unwrap_err();
    assert!(matches!(error, OpenError::NotJoined { .. }), "{error}");
    assert!(error.to_string().contains("3 nodes"), "{error}");
}

#[test]
fn join_on_all_nodes_and_bootstrap_on_one_still_forms_one_cluster() {
    run(async {
        let network = Network::new();
        let builder = |name| stable_leader(Builder::new(name)).network(&network).join(["n1", "n2"]);
        let n1 = builder("n1").bootstrap().start().await.unwrap();
        n1.store().timeout(LONG).set("k", "v").await.unwrap();
        let n2 = builder("n2").start().await.unwrap();
        assert_eq!(n2.store().timeout(LONG).get("k").await.unwrap().unwrap(), "v");
    });
}

#[test]
fn join_and_bootstrap_on_all_nodes_does_not_let_several_clusters_acknowledge_writes() {
    run(async {
        let (network, names) = (Network::new(), ["n1", "n2", "n3"]);
        let mut nodes = Vec::new();
        for name in names {
            let builder = Builder::new(name).network(&network).join(names).bootstrap();
            nodes.push(builder.start().await.unwrap());
        }
        // The last node sees the others before it serves. The first node sees them only later.
        for node in nodes.iter().rev() {
            let store = node.store();
            let is_split = |status: &crate::Status| {
                status.trouble.as_ref().is_some_and(|text| text.contains("peer is in another"))
            };
            store.timeout(LONG).wait_until(is_split).await.unwrap();
            let error = store.timeout(Duration::from_secs(2)).set("k", "v").await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::NotApplied, "{error}");
        }
    });
}

#[test]
fn at_the_memory_limit_writes_are_rejected_and_deletions_succeed() {
    run(async {
        let node = Builder::new("n1").max_memory(1 << 20).start().await.unwrap();
        let store = node.store().timeout(LONG);
        let mut refusal = None;
        for key in 0..100 {
            refusal = store.set(key.to_string(), vec![0; 100_000]).await.err();
            if refusal.is_some() {
                break;
            }
        }
        let refusal = refusal.expect("10 MB exceed the limit");
        assert_eq!(refusal.kind(), ErrorKind::Rejected, "{refusal}");
        assert!(refusal.to_string().contains("memory"), "{refusal}");
        assert!(store.delete("0").await.unwrap());
    });
}
