//! Tests that an exported RDB file contains the state as of the start of the export, for all data
//! types, and omits expired data.

use quorate_api::Reply;
use quorate_api::backup::ExportOptions;
use quorate_rdb::{CommandBuilder, Item, Reader, Target, Version};

use super::{RdbExportError, RdbFile};
use crate::testing::TestKeyspace;

fn file(play: &TestKeyspace, target: Target) -> RdbFile {
    play.keyspace.rdb_file(ExportOptions { target, is_functions_only: false })
}

fn bytes(mut file: RdbFile) -> Vec<u8> {
    let parts: Vec<_> = std::iter::from_fn(|| file.next_part(1000).unwrap()).collect();
    assert!(parts.iter().all(|part| part.len() < 300_000));
    parts.concat()
}

/// Imports the keys in database 0 of `file` into a new keyspace. Also returns the databases and
/// names of all other keys.
fn imported(file: &[u8]) -> (TestKeyspace, Vec<(u64, Vec<u8>)>) {
    let (mut play, mut others) = (TestKeyspace::in_format(7), Vec::new());
    let mut reader = Reader::new(file).unwrap();
    while let Some(item) = reader.next_item().unwrap() {
        let Item::Key(key) = item else { continue };
        if key.db > 0 {
            others.push((key.db, key.name));
            continue;
        }
        let mut rebuild = CommandBuilder::new(&key.name, key.deadline_ms);
        while let Some(piece) = reader.next_piece().unwrap() {
            let command = rebuild.command(&piece).unwrap().unwrap();
            let words: Vec<_> = command.as_args().iter_from(0).map(Vec::from).collect();
            assert_eq!(play.apply(&words), Reply::Ok);
        }
    }
    (play, others)
}

#[test]
fn a_file_has_the_state_at_the_start_of_the_export_for_every_type_and_size() {
    let mut play = TestKeyspace::in_format(7);
    let many = |word: fn(u32) -> String| (1..=2500).map(word).collect::<Vec<_>>().join(" ");
    for (size, one, two) in [
        ("small", "a b".to_owned(), "1 a 2 b".to_owned()),
        ("large", many(|n| format!("e{n}")), many(|n| format!("{n} e{n}"))),
    ] {
        for (name, words) in [("RPUSH", &one), ("SADD", &one), ("ZADD", &two), ("HSET", &two)] {
            play.run(&format!("{name} {size}-{name} {words}"));
        }
    }
    (1..=2500).for_each(|n| drop(play.run(&format!("XADD x {n}-1 f {n}"))));
    play.run(&format!("MSET {}", many(|n| format!("k{n} v"))));
    for line in [
        "SET \"\" empty PXAT 1900000000000",
        "SET far 1",
        "MOVE far 3",
        "SWAPDB 3 15",
        "HPEXPIREAT large-HSET 1800000000000 FIELDS 2 7 2000",
        "XGROUP CREATE x g 0",
        "XREADGROUP GROUP g second COUNT 3 STREAMS x >",
        "XREADGROUP GROUP g first COUNT 2000 STREAMS x >",
        "XGROUP CREATECONSUMER x g idle",
        "XGROUP CREATE x full 0",
        "XREADGROUP GROUP full one COUNT 1024 STREAMS x >",
        "XNACK x g FAIL IDS 1 20-1",
        "XTRIM x MINID 10",
        "XGROUP CREATE empty g $ MKSTREAM",
        "XADD highest 18446744073709551615-18446744073709551615 f v",
    ] {
        assert!(!play.run(line).is_error(), "{line}");
    }
    let Reply::Array(keys) = play.run("KEYS *") else { panic!("no keys") };
    let contents = |play: &mut TestKeyspace| {
        let of_key = |key: &Reply| {
            let Reply::Bulk(key) = key else { panic!("{key:?}") };
            let key = key.escape_ascii();
            ["KV.CONTENT", "PEXPIRETIME"].map(|read| play.run(&format!("{read} \"{key}\"")))
        };
        keys.iter().map(of_key).collect::<Vec<_>>()
    };
    let expected = contents(&mut play);
    let files = [Target::Any, Target::Valkey].map(|target| file(&play, target));
    play.run("FLUSHALL");
    for file in files {
        let (mut again, others) = imported(&bytes(file));
        assert!(contents(&mut again) == expected);
        assert_eq!(again.run("DBSIZE"), Reply::Int(keys.len().try_into().unwrap()));
        assert_eq!(others, [(15, b"far".to_vec())]);
    }
}

#[test]
fn an_export_omits_expired_data_and_needs_rdb_version_12_only_for_field_ttls() {
    let version = |play: &TestKeyspace| {
        Reader::new(bytes(file(play, Target::Any)).as_slice()).unwrap().version()
    };
    let mut play = TestKeyspace::in_format(3);
    for line in ["SET gone 1 PX 50", "HSET all a 1", "HSET some a 1 b 2"] {
        play.run(line);
    }
    assert_eq!(version(&play), Version::Redis(10));
    play.run("HPEXPIRE all 50 FIELDS 1 a");
    play.run("HPEXPIRE some 50 FIELDS 1 a");
    assert_eq!(version(&play), Version::Redis(12));

    let mut old = file(&play, Target::Redis7);
    let Err(RdbExportError::NoForm(error)) = old.next_part(usize::MAX) else {
        panic!("it has a form")
    };
    let broken = old.break_off(&error.to_string());
    let mut reader = Reader::new(broken.as_slice()).unwrap();
    let error = std::iter::repeat_with(|| reader.next_item()).find_map(Result::err).unwrap();
    assert!(
        error.to_string().contains("key \"all\" of database 0 has fields with a TTL"),
        "{error}"
    );

    play.now_ms += 100;
    play.entry(|_| ());
    let (mut again, _) = imported(&bytes(file(&play, Target::Any)));
    assert_eq!([again.say("KEYS *"), again.say("HKEYS some")], ["[\"some\"]", "[\"b\"]"]);
    play.run("FLUSHALL");
    assert_eq!(version(&play), Version::Redis(10));
}
