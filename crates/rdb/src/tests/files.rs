//! Tests the reading and writing of RDB files. `testdata/make` generates the files that come from
//! real servers.

use std::collections::BTreeMap;
use std::io::BufReader;

use super::{field, hash, id, stream, words, zset};
use crate::write::put_string;
use crate::{
    Cause, Entry, Error, Item, KeyMeta, Reader, StreamMeta, Target, UnsupportedValue, ValuePiece,
    ValueSummary, Version, Writer,
};

pub(super) const REDIS_7: &[u8] = include_bytes!("../../testdata/redis-7.0.rdb");
pub(super) const REDIS_8: &[u8] = include_bytes!("../../testdata/redis-8.8.rdb");
pub(super) const VALKEY: &[u8] = include_bytes!("../../testdata/valkey-9.1.rdb");

#[derive(Debug, Default, PartialEq)]
pub(super) struct Contents {
    pub(super) keys: BTreeMap<String, (KeyMeta, Vec<ValuePiece>)>,
    libraries: Vec<Vec<u8>>,
    pub(super) passed_over: Vec<String>,
}

pub(super) fn read(file: &[u8]) -> Result<Contents, Error> {
    // Use a tiny buffer, so that almost every read spans several refills.
    let mut reader = Reader::new(BufReader::with_capacity(3, file))?;
    let mut all = Contents::default();
    loop {
        let added = match reader.next_item() {
            Ok(None) => return Ok(all),
            Ok(Some(Item::Key(key))) => std::iter::from_fn(|| reader.next_piece().transpose())
                .collect::<Result<_, _>>()
                .map(|pieces| {
                    all.keys.insert(key.name.escape_ascii().to_string(), (key, pieces));
                }),
            Ok(Some(Item::Library(code))) => {
                all.libraries.push(code);
                Ok(())
            }
            other => other.map(drop),
        };
        match added {
            Err(error) if error.is_passable() => all.passed_over.push(error.to_string()),
            other => other?,
        }
    }
}

fn write(contents: &Contents, target: Target) -> Result<Vec<u8>, UnsupportedValue> {
    let mut writer = Writer::new(target);
    writer.aux("name", "value");
    contents.libraries.iter().for_each(|code| writer.library(code));
    for (key, pieces) in contents.keys.values() {
        let mut value_summary = ValueSummary::default();
        pieces.iter().for_each(|piece| value_summary.add(piece));
        writer.key(key, value_summary)?;
        pieces.iter().for_each(|piece| writer.piece(piece));
    }
    Ok([writer.take(), writer.finish()].concat())
}

#[test]
fn every_value_encoding_of_redis_7_redis_8_and_valkey_is_read() {
    let long = &format!("{}7", "x".repeat(69));
    for file in [REDIS_7, REDIS_8, VALKEY] {
        let Contents { keys, libraries, .. } = read(file).unwrap();
        for (name, piece) in [
            ("string", ValuePiece::String(b"hello".into())),
            ("number", ValuePiece::String(b"-70000".into())),
            ("compressed", ValuePiece::String(long.clone().into())),
            ("list", ValuePiece::List(words(&["a", "1", "-5000", long]))),
            ("integers", ValuePiece::Set(words(&["1", "2", "70000"]))),
            ("small-set", ValuePiece::Set(words(&["a"]))),
            ("set", ValuePiece::Set(words(&[long]))),
            ("small-zset", zset(&[("a", 1.0), ("b", 2.5), ("c", f64::INFINITY)])),
            ("zset", zset(&[(long, -0.25)])),
            ("small-hash", hash(&[("a", "1"), ("b", "two")])),
            ("hash", hash(&[("a", long)])),
        ] {
            let (key, pieces) = &keys[name];
            let deadline_ms = (name == "string").then_some(4_000_000_000_000);
            assert_eq!((key.db, key.deadline_ms, key.kind), (0, deadline_ms, piece.kind()));
            assert_eq!(*pieces, [piece]);
        }
        assert_eq!(keys["far"].0.db, 9);
        assert!(matches!(&libraries[..], [code] if code.starts_with(b"#!lua name=lib\n")));
        let at = |ms: u64| (file != REDIS_7).then_some(4_000_000_000_000 + ms);
        assert_eq!(keys["small-ttl"].1, [ValuePiece::Hash(vec![field("a", "1", at(1))])]);
        let [ValuePiece::Hash(fields)] = &keys["ttl"].1[..] else { panic!("{:?}", keys["ttl"]) };
        let expected = [field("a", "1", at(9)), field("b", "2", at(2)), field("c", long, None)];
        assert!(fields.len() == 3 && expected.iter().all(|it| fields.contains(it)), "{fields:?}");
    }
}

#[test]
fn streams_and_consumer_groups_of_redis_7_redis_8_and_valkey_are_read() {
    for file in [REDIS_7, REDIS_8, VALKEY] {
        let pieces = &read(file).unwrap().keys["stream"].1;
        let [entries, counters, ValuePiece::Group(group), ValuePiece::Group(idle)] = &pieces[..]
        else {
            panic!("{pieces:?}")
        };
        let entry = |id, fields| Entry { id, fields: words(fields) };
        let expected = vec![
            entry(id(1, 1), &["a", "1", "b", "two"]),
            entry(id(5, 0), &["other", "field"]),
            entry(id(6, 0), &["a", "9", "b", "9"]),
        ];
        assert_eq!(*entries, ValuePiece::Entries(expected));
        let expected = StreamMeta { last: id(6, 0), deleted: id(1, 2), added: 4 };
        assert_eq!(*counters, ValuePiece::Counters(expected));
        assert_eq!(
            (group.last, group.read, idle.last, idle.read),
            (id(5, 0), Some(3), id(6, 0), None)
        );
        let owned = group.consumers.iter().map(|consumer| {
            let ids = consumer.pending.iter().map(|it| format!(" {}x{}", it.id, it.count));
            format!("{}:{}", consumer.name.escape_ascii(), ids.collect::<String>())
        });
        let expected: &[&str] = if file == REDIS_8 {
            &["alice: 1-1x1 1-2x1", "bob:", ": 5-0x1"]
        } else {
            &["alice: 1-1x1 1-2x1 5-0x1", "bob:"]
        };
        assert_eq!(owned.collect::<Vec<_>>(), expected);
    }
    assert_eq!(read(REDIS_8).unwrap().keys["requests"].1.last(), Some(&ValuePiece::Producers(1)));
}

#[test]
fn unsupported_values_are_reported_and_skipped() {
    let mut errors = read(REDIS_8).unwrap().passed_over;
    errors.sort();
    let expected = [
        ("array", "an array"),
        ("ring", "an array"),
        ("vectors", "a value of the module type vectorset"),
    ];
    assert_eq!(errors.len(), expected.len(), "{errors:?}");
    for (error, (key, what)) in errors.iter().zip(expected) {
        assert!(error.starts_with(&format!("key \"{key}\" of database 0, at byte ")), "{error}");
        assert!(error.ends_with(&format!(": Quorate can't hold {what}")), "{error}");
    }
}

/// A file without a checksum, with `middle` before a last key.
fn file_with(middle: &[u8]) -> Vec<u8> {
    [b"REDIS0014", middle, b"\0\x04last\x01v\xff\0\0\0\0\0\0\0\0"].concat()
}

#[test]
fn a_damaged_value_is_skipped_if_its_end_can_be_found() {
    let mut long_key = b"\xfc\x01\0\0\0\0\0\0\0\x02".to_vec();
    put_string(&mut long_key, &[b'k'; 70_000]);
    long_key.extend(b"\x01\x01m");
    for (middle, text) in [
        (&b"\x12\x02k\n\x02\x02\x03bad\x01\x01x"[..], "key \"k\\n\" of database 0"),
        (b"\x13\x01k\x01\x01i\x01p\0\0\0\0\0\0\0\0\0", "malformed"),
        (&long_key, "kkk\"... of database 0"),
        (&long_key, "the key has 70000 bytes, and the limit is 65536"),
    ] {
        let contents = read(&file_with(middle)).unwrap();
        assert!(matches!(&contents.passed_over[..], [it] if it.contains(text)), "{contents:?}");
        assert_eq!((contents.keys.len(), contents.keys["last"].0.deadline_ms), (1, None));
    }
}

#[test]
fn an_unknown_type_names_its_key_and_ends_the_file() {
    let file = file_with(b"\xfe\x03\x63\x03new");
    let mut reader = Reader::new(file.as_slice()).unwrap();
    let error = reader.next_item().unwrap_err();
    assert!(error.to_string().starts_with("key \"new\" of database 3, at byte 16: type 99 is"));
    assert!(!error.is_passable() && reader.next_item().is_err());
}

#[test]
fn the_rarer_opcodes_are_understood() {
    let middle: [&[u8]; 5] = [
        b"\x6b\x41\x00\x79\x05",
        b"\xf4\x05\x01\x00",
        b"\xf7\x81\xbd\xe7-\xa2\xbb\x1e\xb4\x00\x02\x01\x04abcdefgh\x03abcd\0",
        b"\xfd\x02\0\0\0\xf8\x09\xf9\xc8",
        b"\xf3\x01name\x05\x01x\0",
    ];
    let file = file_with(&middle.concat());
    let mut reader = Reader::new(file.as_slice()).unwrap();
    let items: Vec<_> = std::iter::from_fn(|| reader.next_item().unwrap()).collect();
    let [Item::ModuleData(module), Item::ModuleData(_), Item::Key(key)] = &items[..] else {
        panic!("{items:?}")
    };
    assert_eq!((module.as_str(), key.deadline_ms), ("vectorset", Some(2000)));
}

#[test]
fn a_file_that_is_cut_or_changed_anywhere_is_refused() {
    for file in [REDIS_7, REDIS_8, VALKEY] {
        for at in 0..file.len() {
            assert!(matches!(read(&file[..at]).unwrap_err().cause, Cause::Cut), "{at}");
            let mut changed = file.to_vec();
            changed[at] ^= 0x41;
            assert!(read(&changed).is_err(), "{at}");
        }
    }
}

#[test]
fn nothing_after_the_checksum_is_read() {
    let more = [VALKEY, b"*1\r\n"].concat();
    let mut reader = Reader::new(more.as_slice()).unwrap();
    while reader.next_item().unwrap().is_some() {}
    assert_eq!((reader.version(), reader.offset()), (Version::Valkey(80), VALKEY.len() as u64));
    assert_eq!(reader.into_inner(), b"*1\r\n");
}

#[test]
fn files_round_trip_and_a_value_that_the_target_cannot_load_is_an_error() {
    for (file, target) in
        [(REDIS_7, Target::Any), (VALKEY, Target::Valkey), (VALKEY, Target::Redis)]
    {
        let mut contents = read(file).unwrap();
        let key = KeyMeta { name: b"long".into(), ..contents.keys["stream"].0.clone() };
        contents.keys.insert("long".into(), (key, stream(250)));
        assert_eq!(read(&write(&contents, target).unwrap()).unwrap(), contents);
    }
    let error = write(&read(VALKEY).unwrap(), Target::Any).unwrap_err().to_string();
    assert!(error.starts_with("key \"small-ttl\" of database 0 has fields with a TTL"), "{error}");
}
