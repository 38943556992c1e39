//! Tests that stored scripts are found by their SHA1, and that the oldest EVAL scripts are evicted
//! first.

use super::*;
use crate::testing::{TestKeyspace, audit, records};

fn sha(n: usize) -> String {
    format!("{n:040x}")
}

fn keep(play: &mut TestKeyspace, n: usize, body: &str, origin: ScriptOrigin) {
    let words = ["SCRIPT.KEEP", &sha(n), body, std::str::from_utf8(origin.word()).unwrap()];
    let words: Vec<_> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
    assert_eq!(play.apply(&words), Reply::bulk(sha(n).as_bytes()));
}

fn there(play: &TestKeyspace, n: usize) -> Option<Bytes> {
    play.keyspace.code().script(sha(n).as_bytes()).unwrap()
}

#[test]
fn a_script_is_found_by_its_sha1_in_either_case_until_all_are_flushed() {
    let mut play = TestKeyspace::default();
    keep(&mut play, 0xab, "return 1", ScriptOrigin::Eval);
    assert_eq!(there(&play, 0xab).unwrap(), "return 1");
    let upper = sha(0xab).to_uppercase();
    assert_eq!(play.keyspace.code().script(upper.as_bytes()).unwrap().unwrap(), "return 1");
    assert_eq!(play.keyspace.code().script(b"ab").unwrap(), None);
    assert_eq!(play.say(&format!("SCRIPT.EXISTS {} {}", sha(0xab), sha(1))), "[1 0]");
    assert_eq!(play.say("FLUSHALL"), "OK");
    assert!(there(&play, 0xab).is_some(), "scripts are no keys");
    let before = play.keyspace.digest();
    assert_eq!(play.say("SCRIPT.FLUSH"), "OK");
    assert_ne!(play.keyspace.digest(), before);
    assert_eq!(there(&play, 0xab), None);
    // Only the record with the script counters is left.
    assert_eq!(records(play.keyspace.engine(), &[1, 0x21]).len(), 1);
    audit(&play.keyspace);
}

#[test]
fn the_oldest_eval_script_is_evicted_first_and_a_loaded_script_stays() {
    let mut play = TestKeyspace::default();
    keep(&mut play, 0, "loaded", ScriptOrigin::Load);
    keep(&mut play, 1, "promised later", ScriptOrigin::Eval);
    keep(&mut play, 1, "promised later", ScriptOrigin::Load);
    let (most, _) = ScriptOrigin::Eval.bounds();
    let most = usize::try_from(most).unwrap();
    (2..most + 4).for_each(|n| keep(&mut play, n, "seen", ScriptOrigin::Eval));
    let found: Vec<_> = (0..6).map(|n| there(&play, n).is_some()).collect();
    assert_eq!(found, [true, true, false, false, true, true]);
    assert_eq!(play.say("SCRIPT.FLUSH"), "OK");
    assert_eq!(records(play.keyspace.engine(), &[1, 0x21]).len(), 1);
}
