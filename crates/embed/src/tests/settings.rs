//! Tests that the builder rejects the settings that the binary rejects.

use std::time::Duration;

use super::{LONG, run};
use crate::{Builder, Engine, ErrorKind, JoinMode, Network, OpenError, Pace, Secret};

#[track_caller]
fn assert_invalid(builder: Builder, expected: &str) {
    match builder.plan().map(drop) {
        Err(OpenError::Invalid(text)) => assert!(text.contains(expected), "{text}"),
        other => panic!("{expected}: {other:?}"),
    }
}

#[test]
fn a_node_stores_its_data_only_in_memory_if_that_was_chosen() {
    assert_invalid(Builder::new("n1"), "call data_dir to keep its data, or in_memory");
    let restored = run(Builder::new("n1").restore(std::io::empty()));
    assert!(matches!(restored, Err(OpenError::Invalid(_))), "{restored:?}");
}

#[test]
fn an_embedded_node_has_the_same_default_memory_limit_as_the_server() {
    let limit = |builder: Builder| builder.in_memory().plan().unwrap().config.node.max_memory_bytes;
    let expected = quorate_env::real::memory::default_limit();
    assert!(limit(Builder::new("n1")).abs_diff(expected) < 1 << 20);
    assert_eq!(limit(Builder::new("n1").max_memory(0)), u64::MAX);
}

#[test]
fn each_unsafe_or_contradictory_setting_is_an_error() {
    let node = || Builder::new("n1").in_memory();
    let strong = || Secret::new(&[b'x'; 16]);
    node().cluster_secret(strong()).password("p").plan().map(drop).unwrap();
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
        (node().join(["n2:1"]).bootstrap(), "call only one"),
        (node().listen("127.0.0.1:0").bootstrap().join(["n2:1"]), "call only one"),
    ];
    for (builder, expected) in cases {
        assert_invalid(builder, expected);
    }
}

#[test]
fn wrong_uses_of_bootstrap_expect_are_rejected() {
    let node = || Builder::new("n1").in_memory().listen("127.0.0.1:0");
    let cases = [
        (node().bootstrap_expect(3, ["n2:1"]).bootstrap(), "call only one"),
        (node().join(["n2:1"]).bootstrap_expect(3, ["n2:1"]), "call only one"),
        (node().bootstrap_expect(0, ["n2:1"]), "expect 1 to 7 nodes"),
        (node().bootstrap_expect(8, ["n2:1"]), "expect 1 to 7 nodes"),
        (node().bootstrap_expect(3, [""; 0]), "needs the addresses"),
        (node().bootstrap_expect(3, ["n2:0"]), "bootstrap_expect has \"n2:0\""),
        (node().bootstrap_expect(1, [""; 0]).replace_lost(), "replace_lost can't be combined"),
        (Builder::new("n1").in_memory().bootstrap_expect(3, ["n2:1"]), "call Builder::listen"),
    ];
    for (builder, expected) in cases {
        assert_invalid(builder, expected);
    }
}

#[test]
fn a_node_that_expects_missing_peers_says_how_many_it_has_found() {
    let builder =
        Builder::new("n1").in_memory().network(&Network::new()).bootstrap_expect(3, ["n2", "n3"]);
    let error = run(builder.join_time(Duration::from_secs(2)).start()).unwrap_err();
    assert!(matches!(error, OpenError::NotJoined { .. }), "{error}");
    assert!(error.to_string().contains("3 nodes"), "{error}");
}

#[test]
fn at_the_memory_limit_writes_are_rejected_and_deletions_succeed() {
    run(async {
        let node = Builder::new("n1").in_memory().max_memory(1 << 20).start().await.unwrap();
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
