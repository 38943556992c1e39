//! Tests the postings against a scan, and the lifecycle and permissions of indexes.

mod format_6;

use quorate_api::search::{no_such_index, restrict};
use quorate_api::shards::KeySet;
use quorate_api::{OwnedArgs, Reply};

use super::IndexingLimits;
use crate::layout::space;
use crate::snapshot::SnapshotRestorer;
use crate::testing::{TestKeyspace, TestRng, audit, engine, records, show, words};

const HASHES: &str = "FT.CREATE h PREFIX 2 a: b: SCHEMA g TAG n NUMERIC";
const DOCUMENTS: &str = "FT.CREATE j ON JSON SCHEMA $[0] AS g TAG $[1] AS n NUMERIC";

fn with(lines: &[&str]) -> TestKeyspace {
    let mut play = TestKeyspace::in_format(5);
    for line in lines {
        assert!(!play.run(line).is_error(), "{line}");
    }
    play
}

fn index_while(play: &mut TestKeyspace, is_full: bool) {
    let limits = IndexingLimits { records_max: 500, is_full, pauses_upgrades: false };
    while play.keyspace.has_index_work(limits) {
        play.entry(|keyspace| keyspace.update_indexes(limits).unwrap());
    }
}

fn finish_indexing(play: &mut TestKeyspace) {
    index_while(play, false);
}

fn restart(play: &mut TestKeyspace) {
    let mut restore = SnapshotRestorer::new(engine());
    restore.feed(&play.snapshot()).unwrap();
    let restored = restore.finish().unwrap();
    assert_eq!(restored.store.indexes(), play.keyspace.store.indexes());
    play.keyspace = restored;
}

fn random_write(rng: &mut TestRng) -> String {
    let [key, other] = [(); 2].map(|()| rng.pick(&["a:", "a:1", "a:2", "b:1", "b:2", "c:1"]));
    let tag = rng.pick(&["x", "X", "y", "x,y", "xy"]);
    let number = rng.pick(&["1", "2", "-3", "true"]);
    match rng.below(40) {
        0..=9 => format!("HSET {key} g {tag} n {number}"),
        10..=17 => format!(r#"JSON.SET {key} $ ["{tag}",{number}]"#),
        18..=19 => format!("JSON.NUMINCRBY {key} $[1] 1"),
        20..=21 => format!("HINCRBY {key} n 1"),
        22..=23 => format!("RENAME {key} {other}"),
        24..=25 => format!("COPY {key} {other} REPLACE"),
        26 => format!("SET {key} text"),
        27..=28 => format!("DEL {key}"),
        29 => format!("MOVE {key} 1"),
        30 => format!("PEXPIRE {key} 5"),
        31..=32 => format!("HPEXPIRE {key} 5 FIELDS 1 n"),
        33 => format!("HDEL {key} g"),
        34 => rng.pick(&["FLUSHALL", "FT.DROPINDEX h", "FT.DROPINDEX j DD"]).to_owned(),
        _ => rng.pick(&[HASHES, DOCUMENTS]).to_owned(),
    }
}

#[test]
fn postings_find_the_same_documents_as_a_scan_however_far_indexing_lags() {
    let seed = std::env::var("QUORATE_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("QUORATE_TEST_SEED={seed}");
    let mut rng = TestRng(seed);
    let mut play = with(&[]);
    let mut nonempty = 0;
    for _ in 0..1500 {
        play.run(&random_write(&mut rng));
        play.now_ms += 1;
        let records_max = rng.pick(&[0, 0, 1, 10, 100]);
        let limits = IndexingLimits {
            records_max,
            is_full: rng.below(10) == 0,
            ..IndexingLimits::default()
        };
        play.entry(|keyspace| keyspace.update_indexes(limits).unwrap());
        let index = rng.pick(&["h", "j"]);
        let query = rng.pick(&["@g:{x}", "@n:[2 9]", "@g:{y} @n:[-5 1]", "@g:{xy*}|@n:[1 1]"]);
        let found = play.run(&format!("FT.SEARCH {index} \"{query}\" DIALECT 2"));
        let scanned = play.run(&format!("FT.SEARCH {index} \"-(-({query}))\" DIALECT 2"));
        assert_eq!(found, scanned, "{query}");
        nonempty += usize::from(matches!(found, Reply::Array(items) if items.len() > 1));
        if rng.below(20) == 0 {
            play.entry(|keyspace| keyspace.housekeep(100, 100).unwrap());
            restart(&mut play);
            let info = play.say(&format!("FT.INFO {index}"));
            let total = play.say(&format!("FT.SEARCH {index} * LIMIT 0 0"));
            let expected = format!("num_docs {} ", total.trim_matches(['[', ']']));
            assert!(!info.contains("indexing 0") || info.contains(&expected), "{total} {info}");
        }
    }
    assert!(nonempty > 100, "only {nonempty} searches had results");
    play.run("FLUSHALL");
    while play.entry(|keyspace| keyspace.housekeep(100, 100).unwrap().more) {}
    assert_eq!(records(play.keyspace.engine(), &[space::SUB]).len(), 0);
    audit(&play.keyspace);
}

#[test]
fn a_search_reads_only_the_postings_of_its_most_selective_clause() {
    let mut play = with(&[]);
    for number in 0..1000 {
        play.run(&format!("HSET a:{number} g common n {number}"));
    }
    play.run(HASHES);
    finish_indexing(&mut play);
    let work = |query| {
        let before = play.keyspace.spent().records;
        play.read(&format!("FT.SEARCH h \"{query}\" DIALECT 2"));
        play.keyspace.spent().records - before
    };
    assert!(work("@g:{common} @n:[7 7]") < 100);
    assert!(work("-(-(@n:[7 7]))") > 1000, "the oracle of the random test must scan");
}

#[test]
fn dropping_with_dd_deletes_exactly_the_documents_that_a_search_finds_at_any_size() {
    let seed = std::env::var("QUORATE_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("QUORATE_TEST_SEED={seed}");
    let mut rng = TestRng(seed);
    let mut play = with(&["FT.CREATE j ON JSON SCHEMA $[0][*] AS a NUMERIC $[1] AS n NUMERIC"]);
    let keys = ["a", "b", "c", "d", "e", "f"];
    for (key, length) in keys.into_iter().zip([1, 1, 2_000, 2_000, 20_000, 20_000]) {
        let numbers = vec!["1"; length].join(",");
        let last = if key == "f" { "true" } else { rng.pick(&["1", "null", "true", "{}"]) };
        assert_eq!(play.run(&format!("JSON.SET {key} $ [[{numbers}],{last}]")), Reply::Ok);
    }
    let found = play.say("FT.SEARCH j * NOCONTENT");
    assert_eq!(play.run("FT.DROPINDEX j DD"), Reply::Ok);
    for key in keys {
        let is_deleted = play.run(&format!("EXISTS {key}")) == Reply::Int(0);
        assert_eq!(is_deleted, found.contains(key), "{key} in {found}");
    }
}

#[test]
fn a_document_with_5000_tags_is_searchable_and_leaves_no_postings_when_deleted() {
    let tags = Vec::from_iter((0..5000).map(|number| format!("t{number}"))).join(",");
    let mut play = with(&[HASHES, &format!("HSET a:1 g {tags}"), "HSET a:2 g t1"]);
    finish_indexing(&mut play);
    assert_eq!(play.say("FT.SEARCH h @g:{t4999} NOCONTENT"), r#"[1 "a:1"]"#);
    play.run("DEL a:1 a:2");
    finish_indexing(&mut play);
    play.entry(|keyspace| keyspace.housekeep(100, 100).unwrap());
    assert_eq!(records(play.keyspace.engine(), &[space::SUB]).len(), 0);
}

#[test]
fn at_the_memory_limit_indexing_frees_old_postings_and_defers_new_postings() {
    let mut play = with(&[HASHES, "HSET a:1 g x"]);
    finish_indexing(&mut play);
    play.run("RENAME a:1 a:2");
    for (is_full, count) in [(true, 0), (false, 2)] {
        index_while(&mut play, is_full);
        assert_eq!(records(play.keyspace.engine(), &[space::SUB]).len(), count);
        assert_eq!(play.say("FT.SEARCH h @g:{x} NOCONTENT"), r#"[1 "a:2"]"#);
    }
}

#[test]
fn dropindex_dd_keeps_keys_that_do_not_match_the_index_prefix_type_or_schema() {
    let mut play = with(&[HASHES, "HSET a:1 n 1", "HSET a:2 n x", "SET b:1 1", "HSET c:1 n 1"]);
    assert_eq!(play.say("FT.DROPINDEX h DD"), "OK");
    assert_eq!(play.say("KEYS *"), r#"["a:2" "b:1" "c:1"]"#);
}

#[test]
fn index_commands_need_permission_for_every_indexed_prefix_even_if_args_are_forged() {
    let mut play = with(&[HASHES]);
    let mut run = |args: &OwnedArgs, prefixes: &[&[u8]]| {
        let args = restrict(args.as_args(), prefixes);
        show(&play.apply(&Vec::from_iter(args.as_args().iter_from(0).map(Vec::from))))
    };
    let search = OwnedArgs::new(words("FT.SEARCH h *"));
    assert_eq!(run(&search, &[b"b:", b"a:1", b"a"]), "[0]");
    let forged = restrict(search.as_args(), &[b""]);
    let others = ["FT.INFO h", "FT.DROPINDEX h", DOCUMENTS].map(|it| OwnedArgs::new(words(it)));
    for args in [search, forged].iter().chain(&others) {
        assert!(run(args, &[b"a:", b"b:1"]).starts_with("(NoPerm)"));
    }
    assert_eq!(run(&OwnedArgs::new(["FT._LIST"]), &[]), "~[]");
}

#[test]
fn an_index_hidden_by_a_shard_split_is_recoverable_until_the_split_ends() {
    let mut play = with(&[HASHES, "HSET a:1 g x"]);
    play.entry(|keyspace| keyspace.keep_only(&KeySet::default(), true).unwrap());
    restart(&mut play);
    assert_eq!(play.run("FT.SEARCH h *"), no_such_index());
    play.entry(|keyspace| keyspace.keep_only(&KeySet::all(), true).unwrap());
    finish_indexing(&mut play);
    assert_eq!(play.say("FT.SEARCH h @g:{x} NOCONTENT"), r#"[1 "a:1"]"#);
    play.entry(|keyspace| keyspace.keep_only(&KeySet::default(), true).unwrap());
    play.entry(|keyspace| keyspace.remove_foreign().unwrap());
    assert_eq!(play.keyspace.store.indexes().all(), []);
    audit(&play.keyspace);
}

#[test]
fn an_incremental_dropindex_dd_is_refused_in_format_5() {
    let mut play = with(&[HASHES, "HSET a:1 n 1"]);
    let step =
        super::DropCursor::default().command(OwnedArgs::new(words("FT.DROPINDEX h DD")).as_args());
    assert!(play.apply(&Vec::from_iter(step.as_args().iter_from(0).map(Vec::from))).is_error());
    assert_eq!(play.run("EXISTS a:1"), Reply::Int(1));
}

#[test]
fn eviction_counts_search_index_postings_in_the_bytes_that_a_key_frees() {
    let mut play = TestKeyspace::in_format(6);
    play.say("EVICTION.SET maxmemory-policy allkeys-random");
    play.say("FT.CREATE i SCHEMA g TAG");
    for key in 0..300 {
        let tags = Vec::from_iter((0..40).map(|tag| ((key + tag) % 100).to_string()));
        assert_eq!(play.say(&format!("HSET document:{key} g {}", tags.join(","))), "1");
    }
    finish_indexing(&mut play);
    let before = play.keyspace.evictable_bytes().unwrap();
    let victims = play.keyspace.freeze().victims(before / 10, before, 1).unwrap().keys;
    assert!((20..=40).contains(&victims.len()), "{} of 300 documents", victims.len());
}
