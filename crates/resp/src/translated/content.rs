//! What a dump holds: a value of any type, in any of the forms in which versions of Redis write it.

use quorate_api::limits::{ARGS_MAX, COMMAND_BYTES_MAX};
use quorate_api::{Reply, ReplyError};

use super::compact::{integers, listpack, ziplist};
use super::lengths::{array, length, number, put_length, put_number, put_string, string, take};
use super::stream::{Stream, Version};

/// An element's name and its value.
type Pair = (Vec<u8>, Vec<u8>);

/// A value, and how it goes into the log: see `KV.RESTORE`.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Content {
    String(Vec<u8>),
    Hash(Vec<Pair>),
    /// A hash whose fields expire, each at its time in Unix milliseconds; 0: never.
    HashWithTimes(Vec<(Pair, u64)>),
    List(Vec<Vec<u8>>),
    Set(Vec<Vec<u8>>),
    Zset(Vec<(Vec<u8>, f64)>),
    Stream(Stream),
}

/// The forms, by the byte with which a dump begins.
mod form {
    pub(super) const STRING: u8 = 0;
    pub(super) const LIST: u8 = 1;
    pub(super) const SET: u8 = 2;
    pub(super) const ZSET_OF_TEXT: u8 = 3;
    pub(super) const HASH: u8 = 4;
    pub(super) const ZSET: u8 = 5;
    pub(super) const LIST_ZIPLIST: u8 = 10;
    pub(super) const SET_OF_INTEGERS: u8 = 11;
    pub(super) const ZSET_ZIPLIST: u8 = 12;
    pub(super) const HASH_ZIPLIST: u8 = 13;
    pub(super) const QUICKLIST: u8 = 14;
    pub(super) const STREAM: u8 = 15;
    pub(super) const HASH_LISTPACK: u8 = 16;
    pub(super) const ZSET_LISTPACK: u8 = 17;
    pub(super) const QUICKLIST_2: u8 = 18;
    pub(super) const STREAM_2: u8 = 19;
    pub(super) const SET_LISTPACK: u8 = 20;
    pub(super) const STREAM_3: u8 = 21;
    pub(super) const HASH_WITH_TIMES: u8 = 24;
    pub(super) const HASH_LISTPACK_WITH_TIMES: u8 = 25;
}

/// The memory that the elements of a dump may still take. It needs a limit, because a small dump
/// can unpack to a huge value.
pub(super) struct DecodingBudget {
    bytes: usize,
    elements: usize,
}

impl Default for DecodingBudget {
    /// More than one command's worth could not go into the log.
    fn default() -> Self {
        Self { bytes: COMMAND_BYTES_MAX, elements: ARGS_MAX }
    }
}

impl DecodingBudget {
    pub(super) fn string(&mut self, bytes: &mut &[u8]) -> Option<Vec<u8>> {
        let string = string(bytes)?;
        self.take(string.len(), 1)?;
        Some(string)
    }

    pub(super) fn take(&mut self, bytes: usize, elements: usize) -> Option<()> {
        self.bytes = self.bytes.checked_sub(bytes)?;
        self.elements = self.elements.checked_sub(elements)?;
        Some(())
    }
}

impl Content {
    /// Reads all of `bytes`.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (&form, mut rest) = bytes.split_first()?;
        let mut room = DecodingBudget::default();
        let content = match form {
            form::STRING => Self::String(string(&mut rest)?),
            form::HASH => {
                let fields = (0..length(&mut rest)?)
                    .map(|_| Some((room.string(&mut rest)?, room.string(&mut rest)?)))
                    .collect::<Option<_>>()?;
                Self::Hash(fields)
            }
            form::HASH_ZIPLIST => Self::Hash(pairs(ziplist(&string(&mut rest)?)?)?),
            form::HASH_LISTPACK => Self::Hash(pairs(listpack(&string(&mut rest)?)?)?),
            form::HASH_WITH_TIMES => Self::HashWithTimes(fields_with_times(&mut rest, &mut room)?),
            form::HASH_LISTPACK_WITH_TIMES => {
                array::<8>(&mut rest)?;
                Self::HashWithTimes(triples(listpack(&string(&mut rest)?)?)?)
            }
            form::ZSET | form::ZSET_OF_TEXT => {
                let score = if form == form::ZSET { score } else { score_of_text };
                let members = (0..length(&mut rest)?)
                    .map(|_| Some((room.string(&mut rest)?, score(&mut rest)?)))
                    .collect::<Option<_>>()?;
                Self::Zset(members)
            }
            form::ZSET_ZIPLIST => Self::Zset(scored(ziplist(&string(&mut rest)?)?)?),
            form::ZSET_LISTPACK => Self::Zset(scored(listpack(&string(&mut rest)?)?)?),
            form::LIST => {
                let count = length(&mut rest)?;
                Self::List((0..count).map(|_| room.string(&mut rest)).collect::<Option<_>>()?)
            }
            form::LIST_ZIPLIST => Self::List(ziplist(&string(&mut rest)?)?),
            form::QUICKLIST | form::QUICKLIST_2 => {
                Self::List(quicklist(&mut rest, form, &mut room)?)
            }
            form::SET => {
                let count = length(&mut rest)?;
                Self::Set((0..count).map(|_| room.string(&mut rest)).collect::<Option<_>>()?)
            }
            form::SET_LISTPACK => Self::Set(listpack(&string(&mut rest)?)?),
            form::SET_OF_INTEGERS => Self::Set(integers(&string(&mut rest)?)?),
            form::STREAM => Self::Stream(Stream::decode(&mut rest, Version::First, &mut room)?),
            form::STREAM_2 => Self::Stream(Stream::decode(&mut rest, Version::Second, &mut room)?),
            form::STREAM_3 => Self::Stream(Stream::decode(&mut rest, Version::Third, &mut room)?),
            _ => return None,
        };
        let is_valid = match &content {
            Self::Hash(fields) => !fields.is_empty(),
            Self::HashWithTimes(fields) => !fields.is_empty(),
            Self::Set(members) | Self::List(members) => !members.is_empty(),
            Self::Zset(members) => {
                !members.is_empty() && members.iter().all(|(_, score)| !score.is_nan())
            }
            Self::String(_) | Self::Stream(_) => true,
        };
        (rest.is_empty() && is_valid).then_some(content)
    }

    /// Encodes in the plain form, which every Redis that has the type understands.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::String(value) => {
                out.push(form::STRING);
                put_string(&mut out, value);
            }
            Self::Hash(fields) => {
                out.push(form::HASH);
                put_length(&mut out, fields.len());
                for (field, value) in fields {
                    put_string(&mut out, field);
                    put_string(&mut out, value);
                }
            }
            Self::HashWithTimes(fields) => {
                out.push(form::HASH_WITH_TIMES);
                put_fields_with_times(&mut out, fields);
            }
            Self::Set(members) | Self::List(members) => {
                let form = if matches!(self, Self::List(_)) { form::LIST } else { form::SET };
                out.push(form);
                put_length(&mut out, members.len());
                members.iter().for_each(|member| put_string(&mut out, member));
            }
            Self::Zset(members) => {
                out.push(form::ZSET);
                put_length(&mut out, members.len());
                for (member, score) in members {
                    put_string(&mut out, member);
                    out.extend(score.to_le_bytes());
                }
            }
            Self::Stream(stream) => {
                out.push(form::STREAM_2);
                stream.encode(&mut out);
            }
        }
        out
    }

    /// Its type's name, and its elements as KV.RESTORE takes them.
    pub(super) fn into_elements(self) -> (&'static str, Vec<Vec<u8>>) {
        match self {
            Self::Hash(fields) => {
                ("hash", fields.into_iter().flat_map(|(field, value)| [field, value]).collect())
            }
            Self::HashWithTimes(fields) => {
                let words =
                    |((field, value), time): (Pair, u64)| [field, value, time.to_string().into()];
                ("hash-times", fields.into_iter().flat_map(words).collect())
            }
            Self::List(elements) => ("list", elements),
            Self::Set(members) => {
                ("set", members.into_iter().flat_map(|member| [member, Vec::new()]).collect())
            }
            Self::Zset(members) => {
                let words =
                    |(member, score): (_, f64)| [member, score.to_bits().to_be_bytes().to_vec()];
                ("zset", members.into_iter().flat_map(words).collect())
            }
            Self::Stream(stream) => ("stream", stream.into_words()),
            // They go into the log as a SET.
            Self::String(_) => ("", Vec::new()),
        }
    }

    /// Reads the reply to KV.CONTENT.
    pub(super) fn of_reply(reply: &Reply) -> Result<Option<Self>, ReplyError> {
        let bytes = |reply: &Reply| match reply {
            Reply::Bulk(bytes) => Some(bytes.to_vec()),
            _ => None,
        };
        let content = match reply {
            Reply::Nil => return Ok(None),
            Reply::Bulk(value) => Some(Self::String(value.to_vec())),
            Reply::Array(words) if matches!(words.first(), Some(Reply::Simple(_))) => {
                words.get(1..).and_then(Stream::of_words).map(Self::Stream)
            }
            Reply::Array(elements) => {
                elements.iter().map(bytes).collect::<Option<_>>().map(Self::List)
            }
            Reply::Set(members) => members.iter().map(bytes).collect::<Option<_>>().map(Self::Set),
            Reply::Map(pairs) => match pairs.first() {
                Some((_, Reply::Double(_))) => pairs
                    .iter()
                    .map(|(member, score)| match score {
                        Reply::Double(score) => Some((bytes(member)?, *score)),
                        _ => None,
                    })
                    .collect::<Option<_>>()
                    .map(Self::Zset),
                _ if pairs.iter().any(|(_, value)| matches!(value, Reply::Array(_))) => pairs
                    .iter()
                    .map(|(field, value)| {
                        let (value, time) = match value {
                            Reply::Array(both) => match both.as_slice() {
                                [value, Reply::Int(time)] => (value, u64::try_from(*time).ok()?),
                                _ => return None,
                            },
                            value => (value, 0),
                        };
                        Some(((bytes(field)?, bytes(value)?), time))
                    })
                    .collect::<Option<_>>()
                    .map(Self::HashWithTimes),
                _ => pairs
                    .iter()
                    .map(|(field, value)| Some((bytes(field)?, bytes(value)?)))
                    .collect::<Option<_>>()
                    .map(Self::Hash),
            },
            _ => None,
        };
        let unknown = || match Reply::err("this node can't dump a value of this type") {
            Reply::Error(error) => error,
            _ => unreachable!("an error is one"),
        };
        content.map(Some).ok_or_else(unknown)
    }
}

fn pairs(elements: Vec<Vec<u8>>) -> Option<Vec<Pair>> {
    let mut rest = elements.into_iter();
    let mut pairs = Vec::new();
    while let Some(name) = rest.next() {
        pairs.push((name, rest.next()?));
    }
    Some(pairs)
}

/// Lists in pieces: each a ziplist, or, since Redis 7, one element (1) or a listpack (2).
fn quicklist(bytes: &mut &[u8], form: u8, room: &mut DecodingBudget) -> Option<Vec<Vec<u8>>> {
    let mut elements = Vec::new();
    for _ in 0..length(bytes)? {
        let kind = if form == form::QUICKLIST { 0 } else { length(bytes)? };
        let piece = string(bytes)?;
        let unpacked = piece.len();
        let found = match kind {
            0 => ziplist(&piece)?,
            1 => vec![piece],
            2 => listpack(&piece)?,
            _ => return None,
        };
        room.take(unpacked, found.len())?;
        elements.extend(found);
    }
    Some(elements)
}

fn triples(elements: Vec<Vec<u8>>) -> Option<Vec<(Pair, u64)>> {
    let mut rest = elements.into_iter();
    let mut triples = Vec::new();
    while let Some(field) = rest.next() {
        let value = rest.next()?;
        let time = std::str::from_utf8(&rest.next()?).ok()?.parse().ok()?;
        triples.push(((field, value), time));
    }
    Some(triples)
}

/// The earliest time u64 | number of fields | { 0, or how much later the field expires, plus 1 |
/// field | value } ...
fn fields_with_times(bytes: &mut &[u8], room: &mut DecodingBudget) -> Option<Vec<(Pair, u64)>> {
    let (first, count) = (u64::from_le_bytes(array(bytes)?), length(bytes)?);
    let field = |_| {
        let later = number(bytes)?;
        let time = if later == 0 { 0 } else { first.checked_add(later - 1)? };
        Some(((room.string(bytes)?, room.string(bytes)?), time))
    };
    (0..count).map(field).collect()
}

fn put_fields_with_times(out: &mut Vec<u8>, fields: &[(Pair, u64)]) {
    let times = fields.iter().map(|(_, time)| *time);
    let first = times.filter(|time| *time > 0).min().unwrap_or_default();
    out.extend(first.to_le_bytes());
    put_length(out, fields.len());
    for ((field, value), time) in fields {
        put_number(out, if *time == 0 { 0 } else { time - first + 1 });
        put_string(out, field);
        put_string(out, value);
    }
}

fn scored(elements: Vec<Vec<u8>>) -> Option<Vec<(Vec<u8>, f64)>> {
    let score = |text: &[u8]| std::str::from_utf8(text).ok()?.parse().ok();
    pairs(elements)?.into_iter().map(|(member, text)| Some((member, score(&text)?))).collect()
}

fn score(bytes: &mut &[u8]) -> Option<f64> {
    array(bytes).map(f64::from_le_bytes)
}

/// A score as it was written before Redis 4.
fn score_of_text(bytes: &mut &[u8]) -> Option<f64> {
    match array(bytes)? {
        [253] => Some(f64::NAN),
        [254] => Some(f64::INFINITY),
        [255] => Some(f64::NEG_INFINITY),
        [length] => std::str::from_utf8(take(bytes, length.into())?).ok()?.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::payload;
    use super::*;

    fn hash(fields: &[(&str, &str)]) -> Content {
        let bytes =
            |(field, value): &(&str, &str)| (field.as_bytes().to_vec(), value.as_bytes().to_vec());
        Content::Hash(fields.iter().map(bytes).collect())
    }

    fn zset(members: &[(&str, f64)]) -> Content {
        let bytes = |(member, score): &(&str, f64)| (member.as_bytes().to_vec(), *score);
        Content::Zset(members.iter().map(bytes).collect())
    }

    /// What redis-server 7.0.15 answers to DUMP, with small and large collections.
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
        let dumps: [(&[u8], Content); 5] = [
            (b"\x10@JJ\x00\x00\x00\x0e\x00\x81a\x02\x01\x01\x82bb\x03\x84text\x05\x83neg\x04\xdf\xfb\x02\x83mid\x04\xd4H\x02\x83big\x04\xf2@\xe2\x01\x04\x84huge\x05\xf4\x14\x1a\x99\xbe\x1c\x00\x00\x00\x09\x83x24\x04\xf2\x00\x12z\x04\xff\x0a\x003\xd3}\x8d\x8a\xdb\x06O", hash(&numbers)),
            (b"\x04\x01\x01k\xc3\x09@F\x01vv\xe09\x00\x01vv\x0a\x00\xc9\xf3\xf5\xa3~\xf9}j", hash(&[("k", &long)])),
            (b"\x04\x02\x01b\x03two\x01a\xc0\x01\x0a\x001Y\x92\x09Q\xbc\xccN", hash(&[("b", "two"), ("a", "1")])),
            (b"\x11&&\x00\x00\x00\x08\x00\x81d\x02\x85-0.25\x06\x81a\x02\x01\x01\x81b\x02\x832.5\x04\x81c\x02\x83inf\x04\xff\x0a\x00\xcc\x89\xc0\x1d\xfcM\xb9\xce", zset(&[("d", -0.25), ("a", 1.0), ("b", 2.5), ("c", f64::INFINITY)])),
            (b"\x05\x03\x01b\x00\x00\x00\x00\x00\x00\x04@\x01a\x00\x00\x00\x00\x00\x00\xf0?\x01c\x00\x00\x00\x00\x00\x00\xf0\xff\x0a\x00\x9a$\xca\x8f\xdc\xb1\xd0\x8c", zset(&[("b", 2.5), ("a", 1.0), ("c", f64::NEG_INFINITY)])),
        ];
        for (dump, content) in dumps {
            assert_eq!(payload::content(dump).as_ref(), Ok(&content));
            assert_eq!(payload::content(&payload::of(&content)), Ok(content));
            for at in 0..dump.len() {
                let mut changed = dump.to_vec();
                changed[at] ^= 1;
                assert!(payload::content(&changed).is_err(), "byte {at}");
            }
        }
    }

    #[test]
    fn a_ziplist_of_an_old_redis_is_understood() {
        // Bytes, last, elements; then each with the length of the one before.
        let mut list = b"\0\0\0\0\0\0\0\0\x06\0".to_vec();
        list.extend(b"\x00\x01a\x03\xf2\x02\x02bb\x04\xfe\xfb\x03\x01c\x03\xc0\x10\x27\xff");
        let total = u32::try_from(list.len()).unwrap();
        list[..4].copy_from_slice(&total.to_le_bytes());
        let mut dump = vec![form::HASH_ZIPLIST];
        put_string(&mut dump, &list);
        assert_eq!(Content::decode(&dump), Some(hash(&[("a", "1"), ("bb", "-5"), ("c", "10000")])));
        for end in 0..dump.len() {
            assert_eq!(Content::decode(&dump[..end]), None, "{end}");
        }
    }

    #[test]
    fn a_small_dump_does_not_unpack_to_more_than_a_command_holds() {
        // A byte, then copies of it: 264 for each three bytes.
        let packed = |copies: usize| [&b"\x00x"[..], &b"\xe0\xff\x00".repeat(copies)].concat();
        let list = |count: usize| {
            let mut dump = vec![form::LIST];
            put_length(&mut dump, count);
            for _ in 0..count {
                let packed = packed(10_000);
                dump.push(0xc3);
                put_length(&mut dump, packed.len());
                put_length(&mut dump, 1 + 264 * 10_000);
                dump.extend(packed);
            }
            dump
        };
        assert!(matches!(Content::decode(&list(15)), Some(Content::List(it)) if it.len() == 15));
        assert_eq!(Content::decode(&list(16)), None);
        let elements = |count: usize| {
            let mut pack = vec![0; 6];
            pack.extend(b"\x01\x01".repeat(count));
            pack.push(0xff);
            let total = u32::try_from(pack.len()).unwrap();
            pack[..4].copy_from_slice(&total.to_le_bytes());
            let mut dump = vec![form::SET_LISTPACK];
            put_string(&mut dump, &pack);
            dump
        };
        assert!(Content::decode(&elements(ARGS_MAX)).is_some());
        assert_eq!(Content::decode(&elements(ARGS_MAX + 1)), None);
    }

    #[test]
    fn times_of_fields_come_back_and_those_of_a_listpack_are_understood() {
        let field = |name: &str, time| ((name.as_bytes().to_vec(), b"v".to_vec()), time);
        let content =
            Content::HashWithTimes(vec![field("a", 1_700), field("b", 0), field("c", 1_000)]);
        assert_eq!(payload::content(&payload::of(&content)).as_ref(), Ok(&content));
        // The earliest time, then how much later each is.
        let bytes = content.encode();
        assert_eq!(bytes[..14], *b"\x18\xe8\x03\0\0\0\0\0\0\x03\x80\0\0\x02");

        let mut list = b"\0\0\0\0\x03\0\x81a\x02\x81v\x02\xc3\xe8\x02\xff".to_vec();
        list[0] = list.len().to_le_bytes()[0];
        let mut dump = vec![form::HASH_LISTPACK_WITH_TIMES];
        dump.extend(1_000u64.to_le_bytes());
        put_string(&mut dump, &list);
        let one = Content::HashWithTimes(vec![field("a", 1_000)]);
        assert_eq!(Content::decode(&dump), Some(one));
    }

    #[test]
    fn lists_and_sets_of_redis_are_understood_and_what_is_no_collection_is_refused() {
        let hash_of_nothing = b"\x04\x00";
        let half_a_field = b"\x04\x01\x01k";
        let no_number = b"\x05\x01\x01k\0\0\0\0\0\0\xf8\x7f";
        for bytes in [&hash_of_nothing[..], half_a_field, no_number] {
            assert_eq!(Content::decode(bytes), None, "{bytes:?}");
        }
        let list = Content::List(vec![b"a".to_vec(), b"b".to_vec()]);
        let of_redis = b"\x12\x01\x02\x0d\x0d\0\0\0\x02\0\x81a\x02\x81b\x02\xff";
        assert_eq!(Content::decode(of_redis).as_ref(), Some(&list));
        assert_eq!(Content::decode(&list.encode()), Some(list));
        let set = Content::Set(vec![b"1".to_vec(), b"2".to_vec(), b"3".to_vec()]);
        let integers = b"\x0b\x0e\x02\0\0\0\x03\0\0\0\x01\0\x02\0\x03\0";
        assert_eq!(Content::decode(integers).as_ref(), Some(&set));
        assert_eq!(Content::decode(&set.encode()), Some(set));
    }
}
