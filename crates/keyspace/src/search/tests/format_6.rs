//! Tests the postings of words and vectors, the upgrade of older indexes, and other databases.

use bytes::Bytes;
use quorate_api::search::{no_such_index, timed_out};
use quorate_api::{OwnedArgs, Reply, command};

use super::{IndexingLimits, finish_indexing, random_write, restart, with};
use crate::layout::{space, system_space};
use crate::testing::{TestKeyspace, TestRng, audit, records, words};
use crate::{ReadBudget, ReadOutcome};

const VECTOR: &str = "VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
const WORDS: &[&str] = &["tea", "Teas", "cup", "cups", "the", "Été", "green"];
/// Four letters are a little-endian float, so these vectors are close to each other.
const VECTORS: &[&str] = &["AAAA", "BAAA", "AABA", "AAZA", "AAAB", "x"];
const SEARCHES: &[&str] = &[
    "tea WITHSCORES",
    "cups|été WITHSCORES LIMIT 1 2",
    r#""@g:{é} gre*" WITHSCORES"#,
    r#""\"green tea\"" WITHSCORES"#,
    r#""tea -cup" SORTBY n"#,
    "* LIMIT 0 0",
    "* LIMIT 1 1",
    "* SORTBY n LIMIT 0 1",
    "* SORTBY n DESC LIMIT 1 2",
    r#""*=>[KNN 2 @v $v]" PARAMS 2 v AAAA"#,
    r#""tea=>[KNN 1 @v $v]" PARAMS 2 v AAAB"#,
    r#""@v:[VECTOR_RANGE 1 $v]" PARAMS 2 v AAAA"#,
];

fn upgrade(play: &mut TestKeyspace) {
    let format = Bytes::from_static(&[6]);
    play.entry(|keyspace| keyspace.system_put(system_space::CLUSTER_FORMAT, format).unwrap());
}

fn random_text_write(rng: &mut TestRng) -> String {
    let key = rng.pick(&["a:", "a:1", "a:2", "b:1", "b:2", "b:3"]);
    let text = [(); 3].map(|()| rng.pick(WORDS)).join(".");
    let (tag, first, second) = (rng.pick(&["é", "É", "ü"]), rng.below(4), rng.below(4));
    match rng.below(40) {
        0..=7 => format!("HSET {key} t {text} g {tag} n {first}"),
        8..=11 => format!("HSET {key} v {}", rng.pick(VECTORS)),
        12..=17 => format!(r#"JSON.SET {key} $ ["{tag}",[{first},{second}],"{text}",[1{first}]]"#),
        18 => format!("HPEXPIRE {key} 5 FIELDS 1 {}", rng.pick(&["t", "v"])),
        19 => format!("HSET {key} t {}", "tea.".repeat(rng.pick(&[1, 1, 1, 4100]))),
        20..=22 => format!("FT.CREATE h PREFIX 2 a: b: SCHEMA g TAG n NUMERIC t TEXT v {VECTOR}"),
        23..=25 => format!(
            "FT.CREATE j ON JSON SCHEMA $[0] AS g TAG $[1] AS n NUMERIC SORTABLE NOINDEX \
             $[2] AS t TEXT $[3] AS v {VECTOR}"
        ),
        _ => Some(random_write(rng)).filter(|it| !it.contains("SCHEMA")).unwrap_or("DBSIZE".into()),
    }
}

/// The oracle receives the same entries, but never indexes, so each of its searches scans.
#[test]
fn results_order_and_scores_equal_those_of_a_scan_before_during_and_after_the_upgrade() {
    let seed = std::env::var("QUORATE_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("QUORATE_TEST_SEED={seed}");
    let mut rng = TestRng(seed);
    let (mut nonempty, mut while_upgrading) = (0, 0);
    for _ in 0..12 {
        let [mut play, mut oracle] = [with(&[]), with(&[])];
        for step in 0..200 {
            let write = random_text_write(&mut rng);
            let removes_expired = rng.below(10) == 0;
            for side in [&mut play, &mut oracle] {
                side.now_ms += 1;
                side.run(&write);
                side.entry(|it| it.housekeep(usize::from(removes_expired), 100).unwrap());
                if step == 60 {
                    upgrade(side);
                }
            }
            let limits = IndexingLimits {
                records_max: rng.pick(&[0, 1, 10, 100]),
                is_full: rng.below(30) == 0,
                pauses_upgrades: step < 80,
            };
            play.entry(|keyspace| keyspace.update_indexes(limits).unwrap());
            if rng.below(40) == 0 {
                restart(&mut play);
            }
            for index in ["h", "j"] {
                let search = format!("FT.SEARCH {index} {} DIALECT 2", rng.pick(SEARCHES));
                let found = play.run(&search);
                assert_eq!(found, oracle.run(&search), "{search}");
                nonempty += usize::from(matches!(found, Reply::Array(items) if items.len() > 1));
            }
            let indexes = play.keyspace.store.indexes().all();
            while_upgrading +=
                usize::from(indexes.iter().any(|it| it.state.upgrade_cursor.is_some()));
        }
        play.run("DEL a: a:1 a:2 b:1 b:2 b:3 c:1");
        finish_indexing(&mut play);
        while play.entry(|keyspace| keyspace.housekeep(100, 100).unwrap().more) {}
        play.db = 1;
        play.run("FLUSHDB");
        while play.entry(|keyspace| keyspace.housekeep(100, 100).unwrap().more) {}
        assert_eq!(records(play.keyspace.engine(), &[space::SUB]).len(), 0);
        audit(&play.keyspace);
    }
    assert!(nonempty > 500 && while_upgrading > 20, "{nonempty} {while_upgrading}");
}

/// Returns the work of a search, in records.
fn work(play: &TestKeyspace, search: &str) -> u64 {
    let before = play.keyspace.spent().records;
    play.read(&format!("FT.SEARCH h {search} DIALECT 2"));
    play.keyspace.spent().records - before
}

fn with_documents(count: u32) -> TestKeyspace {
    let mut play = with(&[&format!("FT.CREATE h SCHEMA g TAG n NUMERIC t TEXT v {VECTOR}")]);
    for number in 0..count {
        let tag = char::from_u32(0x4e00 + number).unwrap();
        let text = if number == 7 { "tea.green.sapphire" } else { "green.tea" };
        let vector = if number == 0 { "AAAA" } else { "AAAB" };
        play.run(&format!("HSET {number:04} g {tag} n {number} t {text} v {vector}"));
    }
    finish_indexing(&mut play);
    upgrade(&mut play);
    play
}

#[test]
fn the_work_of_a_selective_search_does_not_grow_with_the_index() {
    let [mut small, mut large] = [100, 600].map(with_documents);
    finish_indexing(&mut small);
    finish_indexing(&mut large);
    let phrase = r#""\"tea green\"""#;
    for search in ["sapphire", phrase, "@g:{一}", "* LIMIT 0 0", "*", "* SORTBY n DESC"] {
        assert_eq!(work(&small, search), work(&large, search), "{search}");
    }
    let knn = r#""*=>[KNN 1 @v $v]" PARAMS 2 v AAAA"#;
    assert_eq!(work(&large, knn) - work(&small, knn), 500, "one sketch for each document");
}

/// No document has the tag, so the search has no candidate at which it could stop instead.
#[test]
fn a_search_notices_its_timeout_while_it_reads_postings() {
    let mut play = with_documents(10);
    finish_indexing(&mut play);
    let args = OwnedArgs::new(words("FT.SEARCH h @g:{absent} DIALECT 2"));
    let spec = command::lookup(b"FT.SEARCH").unwrap();
    for (is_due, expected) in [(false, Reply::Array(vec![Reply::Int(0)])), (true, timed_out())] {
        let budget = ReadBudget::of_a_lane().interrupted_by(move || is_due);
        let read = play.keyspace.read(&budget, play.now_ms, 0, spec, args.as_args());
        assert_eq!(read.unwrap(), ReadOutcome::Reply(expected));
    }
}

#[test]
fn a_paused_upgrade_adds_no_records_and_searches_use_the_old_postings() {
    let mut play = with_documents(200);
    let paused = IndexingLimits { records_max: 500, is_full: false, pauses_upgrades: true };
    assert!(!play.keyspace.has_index_work(paused));
    assert!(play.say("FT.INFO h").contains("upgrading 1"));
    let count = |play: &TestKeyspace| records(play.keyspace.engine(), &[space::SUB]).len();
    let before = count(&play);
    play.run("HSET 0100 n -1 t other.words");
    for is_full in [true, false] {
        let limits = IndexingLimits { is_full, ..paused };
        while play.keyspace.has_index_work(limits) {
            play.entry(|keyspace| keyspace.update_indexes(limits).unwrap());
        }
    }
    assert_eq!(count(&play), before);

    let started = IndexingLimits { pauses_upgrades: false, ..paused };
    play.entry(|keyspace| keyspace.update_indexes(started).unwrap());
    assert!(play.keyspace.has_index_work(started) && !play.keyspace.has_index_work(paused));
    let info = play.say("FT.INFO h");
    assert!(info.contains("indexing 0") && info.contains("upgrading 1"), "{info}");
    assert!(work(&play, "@n:[7]") < 50);
    assert!(work(&play, r#""@n:[7] tea""#) < 200);
    finish_indexing(&mut play);
    assert!(!play.say("FT.INFO h").contains("upgrading"));
}

#[test]
fn each_database_has_its_own_indexes_from_format_6() {
    let create = "FT.CREATE h SCHEMA t TEXT";
    let mut play = with(&[create, "HSET first t tea"]);
    play.db = 3;
    assert!(play.say(create).contains("db != 0"));
    upgrade(&mut play);
    assert_eq!(play.run("FT.SEARCH h tea"), no_such_index());
    assert_eq!(play.run(create), Reply::Ok);
    play.run("HSET second t tea");
    finish_indexing(&mut play);
    restart(&mut play);
    assert_eq!(play.say("FT.SEARCH h tea NOCONTENT"), r#"[1 "second"]"#);
    assert!(play.say("SWAPDB 3 4").contains("database 3 can't be swapped"));
    play.run("FLUSHDB");
    assert_eq!(play.say("FT._LIST"), "~[]");
    play.db = 0;
    assert_eq!(play.say("FT.SEARCH h tea NOCONTENT"), r#"[1 "first"]"#);
}
