//! Tests intersections and differences of sets of very different sizes against a model.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::Reply;

use crate::testing::TestKeyspace;
use crate::types::dictionary::hash;

fn names(reply: Reply) -> Vec<String> {
    let (Reply::Set(items) | Reply::Array(items)) = reply else { panic!("{reply:?}") };
    let name = |item| match item {
        Reply::Bulk(name) => String::from_utf8(name.to_vec()).unwrap(),
        other => panic!("{other:?}"),
    };
    items.into_iter().map(name).collect()
}

/// Two numbers whose decimal names have the same hash.
fn colliding() -> [u32; 2] {
    let mut seen = BTreeMap::new();
    let earlier = |n: u32| Some([seen.insert(hash(n.to_string().as_bytes()), n)?, n]);
    (0..).find_map(earlier).unwrap()
}

#[test]
fn set_intersection_and_difference_keep_the_order_of_the_first_set_at_any_size() {
    let [one, other] = colliding();
    let is_crowded = |n: &u32| hash(n.to_string().as_bytes()) < u32::MAX / 50;
    let sets: [Vec<u32>; 7] = [
        vec![other, 6, 0],
        (0..100).rev().chain([one]).collect(),
        (0..300).map(|n| 3 * n).chain([other]).collect(),
        (0..1200).map(|n| 2 * n).chain([one, other]).collect(),
        (0..3000).chain([one]).collect(),
        // These members have similar hashes, so the hash range of a few candidates contains far
        // more members than the size of the set suggests.
        (0..).filter(is_crowded).take(1500).collect(),
        (0..).filter(is_crowded).step_by(9).take(150).collect(),
    ];
    let mut play = TestKeyspace::in_format(7);
    let sets = sets.map(|set| Vec::from_iter(set.iter().map(u32::to_string)));
    for (key, set) in sets.iter().enumerate() {
        play.run(&format!("SADD {key} {}", set.join(" ")));
    }
    let models = sets.each_ref().map(BTreeSet::from_iter);
    for (a, b) in (0..sets.len()).flat_map(|a| (0..sets.len()).map(move |b| (a, b))) {
        let mut ordered = |key, is_wanted: &dyn Fn(&String) -> bool| {
            Vec::from_iter(
                names(play.run(&format!("SMEMBERS {key}"))).into_iter().filter(is_wanted),
            )
        };
        let smaller = if sets[b].len() < sets[a].len() { b } else { a };
        let both = ordered(smaller, &|it| models[a].contains(it) && models[b].contains(it));
        let rest = ordered(a, &|it| !models[b].contains(it));
        assert!(names(play.run(&format!("SINTER {a} {b}"))) == both, "{a} {b}");
        assert!(names(play.run(&format!("SDIFF {a} {b} none {b} {b}"))) == rest, "{a} {b}");
        let count = |limit| both.len().min(limit).to_string();
        assert_eq!(play.say(&format!("SINTERCARD 2 {a} {b} LIMIT 33")), count(33));
        // Each match adds its weight exactly once.
        play.run(&format!("ZINTERSTORE z 3 {a} {b} {a} WEIGHTS 1 2 4"));
        assert_eq!(play.say("ZCOUNT z 7 7"), count(usize::MAX), "{a} {b}");
    }
}

#[test]
fn sinter_scans_sets_of_similar_size_but_only_probes_a_much_larger_set() {
    let mut play = TestKeyspace::in_format(7);
    for (key, step) in [("all", 1), ("few", 25)] {
        let members = (0..5000).step_by(step).map(|n| format!(" {n}"));
        play.run(&format!("SADD {key}{}", String::from_iter(members)));
    }
    play.run(&format!("SADD half{}", String::from_iter((0..2500).map(|n| format!(" {n}")))));
    let records = |line| {
        let before = play.keyspace.spent().records;
        play.read(line);
        play.keyspace.spent().records - before
    };
    assert!((400..410).contains(&records("SINTER all few")));
    assert!((7400..7510).contains(&records("SINTER all half")));
}
