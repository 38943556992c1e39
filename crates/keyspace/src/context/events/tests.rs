//! Tests the keyspace events that the comparison with redis-server does not cover.
//!
//! The cases are writes that encounter expired keys or fields, older cluster formats, and entries
//! that are applied while a read-only copy temporarily replaces the keyspace.

use crate::store::changes::{Change, KeyChange};
use crate::testing::TestKeyspace;

impl TestKeyspace {
    /// The keyspace events since the last call, as `name key, name key`.
    pub(crate) fn events(&mut self) -> String {
        let events = self.keyspace.take_changes().into_iter().filter_map(|change| match change {
            Change::Key { key: (_, key), kind: KeyChange::Event(name), .. } => {
                Some(format!("{name} {}", key.escape_ascii()))
            }
            _ => None,
        });
        events.collect::<Vec<_>>().join(", ")
    }
}

/// Returns a test keyspace with all event classes enabled.
fn heard() -> TestKeyspace {
    let mut play = TestKeyspace::in_format(3);
    assert_eq!(play.say("KEY.EVENTS KEAnoc"), "OK");
    play
}

#[test]
fn a_write_first_emits_events_for_the_expired_data_that_it_finds() {
    for (setup, line, expected) in [
        (&["SET k v PX 5"][..], "RPUSH k a", "expired k, new k, rpush k"),
        (&["HSET h a 1 b 2", "HPEXPIRE h 5 FIELDS 1 a"], "HSET h a 2", "hexpired h, hset h"),
        (&["HSET h a 1 b 2", "HPEXPIRE h 5 FIELDS 2 a b"], "HDEL h a b", "hexpired h, del h"),
    ] {
        let mut play = heard();
        setup.iter().for_each(|line| drop(play.run(line)));
        play.events();
        play.now_ms += 10;
        play.run(line);
        assert_eq!(play.events(), expected, "{line}");
    }
}

#[test]
fn the_event_classes_n_o_and_c_are_refused_in_cluster_format_2() {
    let mut play = TestKeyspace::in_format(2);
    assert_eq!(play.say("KEY.EVENTS E$"), "OK");
    for letters in ["En", "Eo", "Ec"] {
        assert!(play.run(&format!("KEY.EVENTS {letters}")).is_error());
    }
    assert_eq!(play.keyspace.key_events().to_string(), "$E");
}

#[test]
fn events_are_delivered_after_listeners_return_from_a_read_only_keyspace_copy() {
    let mut play = heard();
    play.say("SET k v");
    assert_eq!(play.events(), "new k, set k");
    let mut copy = play.keyspace.read_only_copy().expect("the memory engine has read-only copies");
    play.keyspace.lend_listeners(&mut copy);
    assert_eq!(copy.key_events(), play.keyspace.key_events());
    play.say("DEL k");
    play.keyspace.take_listeners_back(&mut copy);
    assert_eq!(play.events(), "del k");
}
