//! Encodes the pieces of a value as arguments of the commands that recreate the value
//! (`docs/internals/format.md`). The Raft log stores these arguments, so the log format does not
//! depend on any server's RDB format.
//!
//! ```text
//! list         element ...
//! set          member, and an empty word ...
//! zset         member, the bits of its score u64 ...
//! hash         field, value ...
//! hash-times   field, value, deadline in decimal or 0 ...
//! ReJSON-RL    the document in binary form
//! stream       last ID | highest deleted ID | entries added u64      first; empty in other pieces
//!              00 | ID | fields                                      an entry
//!              01 | last delivered ID | entries read u64 | name      a group
//!              02 | last seen ms u64 | last active ms u64 | name     a consumer of that group
//!              03 | ID | delivered ms u64 | how often u64            pending for that consumer
//! ```

use quorate_api::stream_fields;

use crate::format::{UNKNOWN, known};
use crate::piece::{Consumer, Entry, EntryId, Group, PendingEntry, StreamMeta, ValuePiece};

const ENTRY: u8 = 0;
const GROUP: u8 = 1;
const CONSUMER: u8 = 2;
const PENDING: u8 = 3;

/// The type name for a hash in which some field has an expiry time.
const HASH_TIMES: &str = "hash-times";

/// Returns the type name under which a command accepts `pieces`, which belong to one value.
pub(crate) fn type_of(pieces: &[ValuePiece]) -> &'static str {
    let has_deadline = |piece: &ValuePiece| match piece {
        ValuePiece::Hash(fields) => fields.iter().any(|field| field.deadline_ms.is_some()),
        _ => false,
    };
    match pieces.first() {
        _ if pieces.iter().any(has_deadline) => HASH_TIMES,
        first => first.map_or("", |piece| piece.kind().name()),
    }
}

/// Passes the type name and then the encoded arguments for `pieces` to `put`. The pieces must
/// belong to one collection.
pub fn of(pieces: &[ValuePiece], put: &mut dyn FnMut(&[u8])) {
    let kind = type_of(pieces);
    put(kind.as_bytes());
    if kind == "stream" {
        let counters = pieces.iter().find_map(|piece| match piece {
            ValuePiece::Counters(StreamMeta { last, deleted, added }) => {
                Some([&last.to_bytes()[..], &deleted.to_bytes(), &added.to_be_bytes()].concat())
            }
            _ => None,
        });
        put(&counters.unwrap_or_default());
    }
    let mut open_group = None;
    for piece in pieces {
        match piece {
            ValuePiece::List(elements) => elements.iter().for_each(|element| put(element)),
            ValuePiece::Set(members) => {
                members.iter().flat_map(|it| [it, &b""[..]]).for_each(&mut *put);
            }
            ValuePiece::Zset(members) => members.iter().for_each(|(member, score)| {
                put(member);
                put(&score.to_be_bytes());
            }),
            ValuePiece::Hash(fields) => fields.iter().for_each(|field| {
                put(&field.name);
                put(&field.value);
                if kind == HASH_TIMES {
                    put(field.deadline_ms.unwrap_or(0).to_string().as_bytes());
                }
            }),
            ValuePiece::Entries(entries) => entries.iter().for_each(|entry| {
                let mut word = [&[ENTRY][..], &entry.id.to_bytes()].concat();
                entry.fields.iter().for_each(|field| stream_fields::put(&mut word, field));
                put(&word);
            }),
            ValuePiece::Group(group) => {
                if open_group.replace(&group.name) != Some(&group.name) {
                    let read = group.read.unwrap_or(UNKNOWN).to_be_bytes();
                    put(&[&[GROUP][..], &group.last.to_bytes(), &read, &group.name].concat());
                }
                group.consumers.iter().for_each(|consumer| of_consumer(consumer, put));
            }
            ValuePiece::Json(document) => put(document.root().as_bytes()),
            ValuePiece::String(_) | ValuePiece::Counters(_) | ValuePiece::Producers(_) => {}
        }
    }
}

fn of_consumer(consumer: &Consumer, put: &mut dyn FnMut(&[u8])) {
    let [seen, active] =
        [consumer.seen_ms, consumer.active_ms.unwrap_or(UNKNOWN)].map(u64::to_be_bytes);
    put(&[&[CONSUMER][..], &seen, &active, &consumer.name].concat());
    for PendingEntry { id, delivered_ms, count } in &consumer.pending {
        let [delivered, count] = [*delivered_ms, *count].map(u64::to_be_bytes);
        put(&[&[PENDING][..], &id.to_bytes(), &delivered, &count].concat());
    }
}

/// Decodes a document from its command argument. Returns `None` if the argument is malformed.
#[must_use]
pub fn document(word: &[u8]) -> Option<ValuePiece> {
    let root = quorate_json::validate(word, &mut quorate_json::Budget::default()).ok()?;
    Some(ValuePiece::Json(root.to_document()))
}

/// Decodes a whole stream from its command arguments. Returns `None` if they are malformed.
pub fn stream(words: &mut dyn Iterator<Item = &[u8]>) -> Option<Vec<ValuePiece>> {
    let first = &mut words.next()?;
    let counters = StreamMeta { last: id(first)?, deleted: id(first)?, added: number(first)? };
    let (mut entries, mut groups) = (Vec::new(), Vec::<Group>::new());
    for mut word in words {
        let word = &mut word;
        match *word.split_off_first()? {
            ENTRY => {
                let id = id(word)?;
                let fields =
                    stream_fields::read(word, |at| word.get(at).unwrap_or_default().into());
                entries.push(Entry { id, fields: fields? });
            }
            GROUP => {
                let (last, read) = (id(word)?, known(number(word)?));
                groups.push(Group { name: word.to_vec(), last, read, consumers: Vec::new() });
            }
            CONSUMER => {
                let (seen_ms, active_ms) = (number(word)?, known(number(word)?));
                let (name, pending) = (word.to_vec(), Vec::new());
                groups.last_mut()?.consumers.push(Consumer { name, seen_ms, active_ms, pending });
            }
            PENDING => {
                let one = PendingEntry {
                    id: id(word)?,
                    delivered_ms: number(word)?,
                    count: number(word)?,
                };
                groups.last_mut()?.consumers.last_mut()?.pending.push(one);
            }
            _ => return None,
        }
    }
    let entries = (!entries.is_empty()).then_some(ValuePiece::Entries(entries));
    let rest = [ValuePiece::Counters(counters)]
        .into_iter()
        .chain(groups.into_iter().map(ValuePiece::Group));
    Some(entries.into_iter().chain(rest).collect())
}

fn id(word: &mut &[u8]) -> Option<EntryId> {
    word.split_off(..16)?.try_into().ok().map(EntryId::from_bytes)
}

fn number(word: &mut &[u8]) -> Option<u64> {
    word.split_off(..8)?.try_into().ok().map(u64::from_be_bytes)
}
