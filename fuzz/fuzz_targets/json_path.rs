//! Fuzzes the parser of JSON paths, and the writes through each accepted path.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_fuzz::json::round_trip;
use quorate_json::write::{self, Change, Condition, MemberOrder, Target};
use quorate_json::{Budget, Path, may_match_many, parse};

const DOCUMENT: &[u8] = br#"{"a":[1,2.5,"x",[],{"a":[true]}],"b":{"a":{"b":null},"c":""}}"#;

fuzz_target!(|text: &[u8]| {
    // The work of nested filters multiplies, so a small budget keeps each run short.
    let budget = || Budget::new(100_000);
    let Ok(path) = Path::parse(text, &mut budget()) else { return };
    let document = parse(DOCUMENT, usize::MAX, &mut budget()).expect("valid JSON");
    let root = document.root();
    let Ok(matches) = path.select(root, &mut budget()) else { return };
    assert!(matches.len() <= 1 || may_match_many(text));
    let target = Target { root, path: &path, bytes_max: usize::MAX };
    for change in [
        write::set(target, root, Condition::Always, &mut budget()),
        write::merge(target, root, MemberOrder::Sequential, &mut budget()),
        write::delete(target, &mut budget()).map(|outcome| outcome.change),
        write::array_insert(target, 0, &[root], &mut budget()).map(|outcome| outcome.change),
        write::array_pop(target, -1, &mut budget()).map(|outcome| outcome.change),
    ] {
        if let Ok(Change::Store(new)) = change {
            round_trip(new.root());
        }
    }
});
