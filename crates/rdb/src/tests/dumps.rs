//! Tests the reading and writing of DUMP payloads.

use quorate_api::limits::VALUE_BYTES_MAX;

use super::{field, hash, id, stream, words, zset};
use crate::format::form;
use crate::write::listpack::Listpack;
use crate::write::{framed, put_number, put_string};
use crate::{Cause, CommandBuilder, DumpReader, Entry, Error, ValuePiece, dump, libraries};

/// The replies of redis-server 7.0.15 to DUMP.
const OF_REDIS: &[(&[u8], &[u8])] = &[
        (b"", b"\x00\x00\x0a\x00]\x9b\x5c@\x0f\x7f\xa2\xda"),
        (b"foo", b"\x00\x03foo\x0a\x00sI9\xdbM\xc1\xba\x97"),
        (b"12", b"\x00\xc0\x0c\x0a\x00<*\xf8Q\x5c\x04\xbc\xd5"),
        (b"-12", b"\x00\xc0\xf4\x0a\x00Dt\xce\xd7Z\xa7\xef\x82"),
        (b"300", b"\x00\xc1,\x01\x0a\x00\x95Ba\xf2e\x82\x5c\x10"),
        (b"-70000", b"\x00\xc2\x90\xee\xfe\xff\x0a\x00(u\xde{\x13\xeb(\x00"),
        (b"123456789012", b"\x00\x0c123456789012\x0a\x00\x91\x10\x01\xb1\xd1\x16\xe7\xac"),
        (b"xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", b"\x00\xc3\x09@d\x01xx\xe0W\x00\x01xx\x0a\x00]\xb7\xf6c\xbb\x08b_"),
        (b"abcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabcabctail", b"\x00\xc3\x0d@L\x03abca\xe0;\x02\x03tail\x0a\x00x]N<\x10\x9f\xe6C"),
        (b"\x00\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10\x11\x12\x13\x14\x15\x16\x17\x18\x19\x1a\x1b\x1c\x1d\x1e\x1f !\x22#$%&'()*+,-./0123456789:;<=>?@ABCDEFGHIJKLMNOPQRSTUVWXYZ[\x5c]^_`abc", b"\x00@d\x00\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10\x11\x12\x13\x14\x15\x16\x17\x18\x19\x1a\x1b\x1c\x1d\x1e\x1f !\x22#$%&'()*+,-./0123456789:;<=>?@ABCDEFGHIJKLMNOPQRSTUVWXYZ[\x5c]^_`abc\x0a\x00sU\xfc\xc4\xaddf\xbe"),
        (b"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", b"\x00\xc3\x0cA\x90\x01aa\xe0\xff\x00\xe0{\x00\x01aa\x0a\x00\xa1\x91D\xf5\xf5\x9c%]"),
    ];

fn read(payload: &[u8]) -> Result<Vec<ValuePiece>, Error> {
    let mut dump = DumpReader::new(payload)?;
    std::iter::from_fn(|| dump.next_piece().transpose()).collect()
}

fn read_content(content: &[u8]) -> Result<Vec<ValuePiece>, Error> {
    read(&framed(content.to_vec(), 10))
}

#[test]
fn strings_that_redis_dumps_are_understood_and_refused_if_cut_or_changed() {
    for (value, payload) in OF_REDIS {
        assert_eq!(read(payload).unwrap(), [ValuePiece::String(value.to_vec())]);
        for at in 0..payload.len() {
            let mut changed = payload.to_vec();
            changed[at] ^= 1;
            assert!(matches!(read(&changed).unwrap_err().cause, Cause::Checksum), "{at}");
            assert!(read(&payload[..at]).is_err(), "{at}");
        }
    }
}

#[test]
fn strings_of_every_length_round_trip() {
    for length in [0, 1, 63, 64, 16_383, 16_384, 70_000] {
        let value = [ValuePiece::String((0..length).map(|at: u32| at.to_le_bytes()[0]).collect())];
        assert_eq!(read(&dump(&value)).unwrap(), value);
    }
}

#[test]
fn collections_that_redis_dumps_are_understood() {
    let numbers = [
        ("a", "1"),
        ("bb", "text"),
        ("neg", "-5"),
        ("mid", "-3000"),
        ("big", "123456"),
        ("huge", "123456789012"),
        ("x24", "8000000"),
    ];
    let long = "v".repeat(70);
    let dumps: [(&[u8], ValuePiece); 5] = [
            (b"\x10@JJ\x00\x00\x00\x0e\x00\x81a\x02\x01\x01\x82bb\x03\x84text\x05\x83neg\x04\xdf\xfb\x02\x83mid\x04\xd4H\x02\x83big\x04\xf2@\xe2\x01\x04\x84huge\x05\xf4\x14\x1a\x99\xbe\x1c\x00\x00\x00\x09\x83x24\x04\xf2\x00\x12z\x04\xff\x0a\x003\xd3}\x8d\x8a\xdb\x06O", hash(&numbers)),
            (b"\x04\x01\x01k\xc3\x09@F\x01vv\xe09\x00\x01vv\x0a\x00\xc9\xf3\xf5\xa3~\xf9}j", hash(&[("k", &long)])),
            (b"\x04\x02\x01b\x03two\x01a\xc0\x01\x0a\x001Y\x92\x09Q\xbc\xccN", hash(&[("b", "two"), ("a", "1")])),
            (b"\x11&&\x00\x00\x00\x08\x00\x81d\x02\x85-0.25\x06\x81a\x02\x01\x01\x81b\x02\x832.5\x04\x81c\x02\x83inf\x04\xff\x0a\x00\xcc\x89\xc0\x1d\xfcM\xb9\xce", zset(&[("d", -0.25), ("a", 1.0), ("b", 2.5), ("c", f64::INFINITY)])),
            (b"\x05\x03\x01b\x00\x00\x00\x00\x00\x00\x04@\x01a\x00\x00\x00\x00\x00\x00\xf0?\x01c\x00\x00\x00\x00\x00\x00\xf0\xff\x0a\x00\x9a$\xca\x8f\xdc\xb1\xd0\x8c", zset(&[("b", 2.5), ("a", 1.0), ("c", f64::NEG_INFINITY)])),
        ];
    for (payload, piece) in dumps {
        let pieces = [piece];
        assert_eq!(read(payload).unwrap(), pieces);
        assert_eq!(read(&dump(&pieces)).unwrap(), pieces);
    }
}

#[test]
fn a_ziplist_of_an_old_redis_is_understood() {
    // A header with size, tail offset and count, and then each element with its predecessor's
    // length.
    let mut list = b"\0\0\0\0\0\0\0\0\x06\0".to_vec();
    list.extend(b"\x00\x01a\x03\xf2\x02\x02bb\x04\xfe\xfb\x03\x01c\x03\xc0\x10\x27\xff");
    list[0] = list.len().to_le_bytes()[0];
    let mut content = vec![form::HASH_ZIPLIST];
    put_string(&mut content, &list);
    assert_eq!(
        read_content(&content).unwrap(),
        [hash(&[("a", "1"), ("bb", "-5"), ("c", "10000")])]
    );
}

#[test]
fn a_malformed_payload_with_a_valid_checksum_is_rejected_with_its_cause() {
    for (content, cause) in [
        (&b""[..], "truncated"),
        (b"\0\x05abc", "truncated"),
        (b"\0\x81\xff\xff\xff\xff\xff\xff\xff\xffabc", "truncated"),
        (b"\0\x01ab", "bytes follow the value"),
        (b"\0\xc3\x02\x09\xe0\x01", "can't be decompressed"),
        (b"\0\xc3\x01\x80\x7f\0\0\0\0", "has 2130706432 bytes, and the limit is"),
        (b"\0\xff", "unknown encoding"),
        (b"\x04\x00", "no elements"),
        (b"\x05\x01\x01k\0\0\0\0\0\0\xf8\x7f", "not a number"),
        (b"\x10\x0a\x0a\0\0\0\x01\0\x81a\x02\xff", "malformed"),
        (b"\x16\x01\x01a\x01b\xff\xff\xff\xff\xff\xff\xff\xff", "type 22 is unknown"),
        (b"\x21", "type 33 is unknown"),
        (b"\x1c\x01\0\0\x03\x01x", "can't hold an array"),
    ] {
        let error = read_content(content).unwrap_err().to_string();
        assert!(error.contains(cause), "{content:?}: {error}");
    }
}

#[test]
fn the_decompression_limit_also_counts_empty_listpacks() {
    // A list of empty listpacks, each compressed, and then one element.
    let node = b"\x02\xc3\x08\x07\x06\x07\0\0\0\0\0\xff";
    let payload = framed([&b"\x12\x0b"[..], &node.repeat(10), b"\x01\x01x"].concat(), 10);
    let mut dump = DumpReader::within(&payload, 70).unwrap();
    assert_eq!(dump.next_piece().unwrap(), Some(ValuePiece::List(words(&["x"]))));
    let error = DumpReader::within(&payload, 69).unwrap().next_piece().unwrap_err();
    assert!(matches!(error.cause, Cause::UnpacksBeyond(69)), "{error}");
}

#[test]
fn field_expiry_times_round_trip_and_the_valkey_encoding_is_read() {
    let fields = [field("a", "1", Some(1_700)), field("b", "2", None), field("c", "", Some(1))];
    let pieces = [ValuePiece::Hash(fields.to_vec())];
    assert_eq!(read(&dump(&pieces)).unwrap(), pieces);
    let of_valkey = b"\x16\x02\x01a\xc0\x01\x00@\x94R\xa3\x03\x00\x00\x01b\xc0\x02\xff\xff\xff\xff\xff\xff\xff\xffP\x00\xd7\xc8\xef\xadKc+\xce";
    let fields = vec![field("a", "1", Some(4_000_000_000_000)), field("b", "2", None)];
    assert_eq!(read(of_valkey).unwrap(), [ValuePiece::Hash(fields)]);
}

#[test]
fn padded_and_unpadded_listpack_lengths_are_both_read() {
    let long = "v".repeat(16_378);
    for (pads, end) in [(true, &b"v\0\xff\xff\x81"[..]), (false, b"v\x7f\xff\x81")] {
        let mut pack = Listpack::default();
        pack.pads = pads;
        [&long, "x"].iter().for_each(|text| pack.text(text.as_bytes()));
        let pack = pack.finish();
        assert!(pack[..pack.len() - 3].ends_with(end));
        let mut content = vec![form::SET_LISTPACK];
        put_string(&mut content, &pack);
        assert_eq!(read_content(&content).unwrap(), [ValuePiece::Set(words(&[&long, "x"]))]);
    }
}

#[test]
fn a_large_dump_is_read_in_bounded_pieces_that_round_trip() {
    let names = || (0..5000).map(|n| n.to_string().into_bytes());
    let long = vec![vec![b'x'; 100_000]; 15];
    for (value, count) in [
        (vec![ValuePiece::List(names().collect())], 5),
        (vec![ValuePiece::List(long)], 5),
        (vec![ValuePiece::Zset(names().map(|name| (name, 0.5)).collect())], 5),
        (stream(5000), 11),
    ] {
        let payload = dump(&value);
        let pieces = read(&payload).unwrap();
        assert_eq!(pieces.len(), count);
        assert!(pieces.iter().all(|piece| piece.elements() <= 1024 && piece.bytes() <= 300_000));
        let in_words = |pieces: &[ValuePiece]| {
            let mut all = Vec::new();
            crate::words::of(pieces, &mut |word| all.push(word.to_vec()));
            // Drop the consumer arguments (tag 2), because each piece repeats its consumer.
            all.retain(|word| word.first() != Some(&2));
            all
        };
        assert!(in_words(&pieces) == in_words(&value));
        assert!(in_words(&read(&dump(&pieces)).unwrap()) == in_words(&value));
    }
}

#[test]
fn a_stream_round_trips_and_a_truncated_stream_is_rejected() {
    let (pieces, mut all) = (stream(4), Vec::new());
    crate::words::of(&pieces, &mut |word| all.push(word.to_vec()));
    assert_eq!(crate::words::stream(&mut all[1..].iter().map(Vec::as_slice)).unwrap(), pieces);
    let payload = dump(&pieces);
    assert_eq!(read(&payload).unwrap(), pieces);
    for end in 0..payload.len() - 10 {
        assert!(read_content(&payload[..end]).is_err(), "{end}");
    }
}

#[test]
fn a_stream_that_contradicts_itself_is_refused() {
    let refusal = |change: fn(&mut [ValuePiece])| {
        let mut pieces = stream(4);
        change(&mut pieces);
        read(&dump(&pieces)).unwrap_err().to_string()
    };
    let swapped = refusal(|pieces| {
        if let ValuePiece::Entries(all) = &mut pieces[0] {
            all.swap(1, 2);
        }
    });
    assert!(swapped.contains("out of order"), "{swapped}");
    let early = refusal(|pieces| {
        if let ValuePiece::Counters(it) = &mut pieces[1] {
            it.last = id(1, 1);
        }
    });
    assert!(early.contains("last ID"), "{early}");
    let twice = refusal(|pieces| {
        if let ValuePiece::Group(group) = &mut pieces[2] {
            group.consumers.push(group.consumers[0].clone());
        }
    });
    assert!(twice.contains("not pending for it"), "{twice}");
}

#[test]
fn entries_read_is_derived_for_a_dump_older_than_redis_7() {
    let entries = [5, 6].map(|ms| Entry { id: id(ms, 0), fields: words(&["f", "v"]) });
    let mut content = dump(&[ValuePiece::Entries(entries.to_vec())]);
    content.truncate(content.len() - 10);
    content[0] = form::STREAM;
    content.extend([2, 6, 0, 4]);
    for (name, last) in [("at first", 5), ("at last", 6), ("before", 0), ("behind", 7)] {
        put_string(&mut content, name.as_bytes());
        put_number(&mut content, last);
        content.extend([0, 0, 0]);
    }
    let read = read_content(&content).unwrap().into_iter().filter_map(|piece| match piece {
        ValuePiece::Group(group) => Some(group.read),
        _ => None,
    });
    assert_eq!(read.collect::<Vec<_>>(), [Some(1), Some(2), Some(0), None]);
}

#[test]
fn the_first_restore_command_replaces_the_key_and_every_command_carries_the_expiry() {
    let lines = |deadline_ms, pieces: &[ValuePiece]| {
        let mut rebuild = CommandBuilder::new(b"k", deadline_ms);
        let commands = pieces.iter().filter_map(|piece| rebuild.command(piece).unwrap());
        let line = |args: quorate_api::OwnedArgs| {
            args.as_args().iter_from(0).collect::<Vec<_>>().join(&b' ')
        };
        commands.map(|args| String::from_utf8(line(args)).unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(lines(None, &[ValuePiece::String(b"v".into())]), ["SET k v"]);
    assert_eq!(lines(Some(9), &[ValuePiece::String(b"v".into())]), ["SET k v PXAT 9"]);
    let timed = ValuePiece::Hash(vec![field("b", "2", Some(5)), field("c", "3", None)]);
    assert_eq!(
        lines(Some(9), &[hash(&[("a", "1")]), timed, ValuePiece::Producers(1)]),
        ["RESTORE-PIECE k 9 REPLACE hash a 1", "RESTORE-PIECE k 9 APPEND hash-times b 2 5 c 3 0"]
    );
    let entry = Entry { id: id(1, 1), fields: vec![vec![0; VALUE_BYTES_MAX / 2]; 2] };
    let refused = CommandBuilder::new(b"k", None).command(&ValuePiece::Entries(vec![entry]));
    assert!(matches!(refused, Err(Cause::TooLong { what: "an element", .. })));
}

#[test]
fn function_dumps_round_trip_and_a_key_dump_is_rejected_as_a_function_dump() {
    let codes = words(&["#!lua name=a", "#!lua name=b"]);
    assert_eq!(libraries::read(&libraries::dump(codes.iter().map(Vec::as_slice))).unwrap(), codes);
    assert!(libraries::read(&libraries::dump([b""; 0])).unwrap().is_empty());
    assert!(matches!(libraries::read(OF_REDIS[1].1).unwrap_err().cause, Cause::UnknownType(0)));
}

/// The reply of Redis 8.8 with RedisJSON 2.8.3 to DUMP.
const DOCUMENT: &[u8] = b"\x07\x81E\xe2R8\xdf\x91,\x03\x05@E{\"a\":[1,2.5,true],\"s\":\"x\",\
    \"o\":{\"p\":1},\"b\":true,\"n\":3,\"z\":null,\"e\":[]}\x00\x0e\x00\xcc\x80\xc64\xa2\x90e\xff";

#[test]
fn a_document_is_dumped_with_the_bytes_of_redis_json() {
    let content = &DOCUMENT[..DOCUMENT.len() - 10];
    assert_eq!(dump(&read(DOCUMENT).unwrap()), framed(content.to_vec(), 8));
}

#[test]
fn a_document_in_cbor_is_read_and_its_strings_are_validated() {
    let with = |cbor: &[u8]| {
        let mut content = b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x04\x05".to_vec();
        put_string(&mut content, cbor);
        content.push(0);
        assert!(!crate::document::has_unknown_encoding(&content));
        read_content(&content)
    };
    let expected = crate::document::parse(br#"{"a":"\n","v":[0.5,1.5]}"#).unwrap();
    assert_eq!(with(b"\xa2\x61a\x61\n\x61v\xd8\x54\x44\x00\x38\x00\x3e").unwrap(), [expected]);
    for damaged in [&b"\x61\xff"[..], b"\x82\x01"] {
        assert!(with(damaged).unwrap_err().is_passable());
    }
}

#[test]
fn a_json_dump_with_an_unknown_encoding_or_invalid_text_is_refused_with_its_cause() {
    for (at, byte, message) in [(9, 5, "version 5 of the ReJSON-RL"), (13, b'?', "invalid JSON")] {
        let mut content = DOCUMENT[..DOCUMENT.len() - 10].to_vec();
        content[at] = byte;
        let error = read_content(&content).unwrap_err();
        assert!(error.is_passable() && error.to_string().contains(message), "{error}");
        assert_eq!(crate::document::has_unknown_encoding(&content), at == 9);
    }
}
