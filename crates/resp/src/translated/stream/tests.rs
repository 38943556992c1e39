//! Dumps of streams, as Redis writes them and as we do.

use super::super::content::Content;
use super::super::payload;
use super::*;

/// What redis-server 7.0.15 answers to DUMP of a stream with a deleted entry and two groups.
const WITH_GROUPS: &[u8] = b"\x13\x01\x10\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01@WW\x00\x00\x00\x1f\x00\x03\x01\x01\x01\x02\x01\x81a\x02\x81b\x02\x00\x01\x02\x01\x00\x01\x00\x01\x01\x01\x83two\x04\x05\x01\x03\x01\x00\x01\x01\x01\x02\x01\xd4H\x02\x05\x01\x00\x01\x04\x01\xdf\xff\x02\x01\x01\x85other\x06\x85field\x06\x06\x01\x02\x01\x05\x01\xdf\xff\x02\x09\x01\x09\x01\x05\x01\xff\x03\x06\x00\x01\x01\x01\x02\x04\x02\x01g\x05\x00\x81\xff\xff\xff\xff\xff\xff\xff\xff\x02\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01\xcb.\x82\x9c\xa2\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x00\xcb.\x82\x9c\xa2\x01\x00\x00\x01\x02\x05alice\xcb.\x82\x9c\xa2\x01\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x00\x03bob\xcb.\x82\x9c\xa2\x01\x00\x00\x00\x04idle\x06\x00\x81\xff\xff\xff\xff\xff\xff\xff\xff\x00\x00\x0a\x00\x17\xe7\xdd\xfc\xb6_\xac\x98";
/// The same for a stream with a long value.
const LONG: &[u8] = b"\x13\x01\x10\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x00\x00\x00\x00\x03\xc3/@f\x07f\x00\x00\x00\x0a\x00\x01\x01 \x02\x09\x01\x84long\x05\x00\x01\x02 \x0d\x0d\x00\x01\xe0F0123456789\xe03\x09\x03H\x04\x01\xff\x01\x03\x03\x03\x03\x00\x00\x01\x00\x0a\x00\x1c\x81\xe3o\x08\x03\x9aq";

fn words(words: &[&str]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

fn stream(dump: &[u8]) -> Stream {
    match payload::content(dump) {
        Ok(Content::Stream(stream)) => stream,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_stream_that_redis_dumps_is_understood_with_its_groups() {
    let stream = stream(WITH_GROUPS);
    let entries = [
        ((1, 1), words(&["a", "1", "b", "two"])),
        ((5, 0), words(&["other", "field"])),
        ((6, 0), words(&["a", "9", "b", "9"])),
    ];
    assert_eq!(stream.entries, entries);
    assert_eq!((stream.last, stream.deleted, stream.added), ((6, 0), (1, 2), 4));
    let [group, idle] = &stream.groups[..] else { panic!("{:?}", stream.groups) };
    assert_eq!((&group.name[..], group.last, &idle.name[..]), (&b"g"[..], (5, 0), &b"idle"[..]));
    assert_eq!((idle.last, idle.read), ((6, 0), UNKNOWN));
    let [alice, bob] = &group.consumers[..] else { panic!("{:?}", group.consumers) };
    let pending: Vec<_> = alice.pending.iter().map(|(id, _, count)| (*id, *count)).collect();
    assert_eq!((&alice.name[..], pending), (&b"alice"[..], vec![((1, 1), 1), ((5, 0), 1)]));
    assert!(bob.pending.is_empty() && bob.seen_ms > 0);
}

#[test]
fn a_stream_comes_back_from_its_dump_and_from_the_words_of_the_log() {
    for dump in [WITH_GROUPS, LONG] {
        let stream = stream(dump);
        let ours = payload::of(&Content::Stream(stream.clone()));
        assert_eq!(payload::content(&ours), Ok(Content::Stream(stream.clone())));
        let words = stream.clone().into_words().into_iter().map(|word| Reply::Bulk(word.into()));
        assert_eq!(Stream::of_words(&words.collect::<Vec<_>>()), Some(stream));
    }
}

#[test]
fn a_dump_that_is_cut_is_refused() {
    let content = &WITH_GROUPS[..WITH_GROUPS.len() - 10];
    assert!(Content::decode(content).is_some());
    for end in 0..content.len() {
        assert_eq!(Content::decode(&content[..end]), None, "{end}");
    }
}

#[test]
fn common_fields_unpack_to_no_more_than_a_command_holds() {
    let name = vec![b'n'; 1 << 20];
    let dump = |entries: i64| {
        let mut pack = Listpack::default();
        [entries, 0, 1].into_iter().for_each(|number| pack.number(number));
        pack.text(&name);
        pack.number(0);
        for nth in 0..entries {
            [SAME_FIELDS, 0, nth].into_iter().for_each(|number| pack.number(number));
            pack.text(b"v");
            pack.number(4);
        }
        let mut dump = vec![19, 1];
        put_string(&mut dump, &raw_id((1, 0)));
        put_string(&mut dump, &pack.finish());
        put_number(&mut dump, entries.cast_unsigned());
        put_id(&mut dump, (9, 9));
        dump.extend([0; 6]);
        dump
    };
    assert!(Content::decode(&dump(39)).is_some());
    assert_eq!(Content::decode(&dump(40)), None);
}

#[test]
fn what_groups_have_read_is_found_out_for_a_dump_older_than_redis_7() {
    let mut dump = vec![15, 1];
    let entries = [((5, 0), words(&["f", "e"])), ((6, 0), words(&["f", "f"]))];
    put_string(&mut dump, &raw_id((5, 0)));
    put_string(&mut dump, &packed((5, 0), &entries));
    put_number(&mut dump, 2);
    put_id(&mut dump, (6, 0));
    put_number(&mut dump, 4);
    for (name, last) in
        [("at first", (5, 0)), ("at last", (6, 0)), ("before", (0, 0)), ("behind", (7, 0))]
    {
        put_string(&mut dump, name.as_bytes());
        put_id(&mut dump, last);
        dump.extend([0, 0]);
    }
    let Some(Content::Stream(stream)) = Content::decode(&dump) else { panic!("no stream") };
    assert_eq!((stream.added, stream.deleted), (2, (0, 0)));
    let read: Vec<_> = stream.groups.iter().map(|group| group.read).collect();
    assert_eq!(read, [1, 2, 0, UNKNOWN]);
}
