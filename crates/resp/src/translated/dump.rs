//! Implements DUMP, which serializes a value in the format that RESTORE accepts in Quorate and
//! Redis.

use quorate_api::{Args, CommandId, Kind, OwnedArgs, Reply, command};
use quorate_rdb::{Field, ValuePiece, words};

use super::{ReplyConversion, RewrittenCommand};

/// Translates DUMP into KV.CONTENT. If the cluster's format version supports only strings, the
/// translation is GET instead, which older members implement.
pub(super) fn translate(args: Args<'_>, format: u64) -> RewrittenCommand {
    let content = command::spec(CommandId::KvContent);
    let spec = if format < content.format { command::spec(CommandId::Get) } else { content };
    let args = OwnedArgs::new([spec.name.as_bytes(), args.at(1)]);
    RewrittenCommand { spec, args, finish: ReplyConversion::Dump }
}

pub(super) fn reply(value: &Reply) -> Reply {
    match (value, pieces(value)) {
        (Reply::Nil, _) => Reply::Nil,
        (_, Some(pieces)) => Reply::Bulk(quorate_rdb::dump(&pieces).into()),
        (_, None) => Reply::err("this node can't dump a value of this type"),
    }
}

/// Converts the node's reply to KV.CONTENT into the pieces of a DUMP payload.
fn pieces(content: &Reply) -> Option<Vec<ValuePiece>> {
    let all = |replies: &[Reply]| replies.iter().map(bytes).collect::<Option<_>>();
    let piece = match content {
        Reply::Bulk(value) => ValuePiece::String(value.to_vec()),
        Reply::Array(elements) => match elements.split_first() {
            Some((Reply::Simple(kind), words)) => return named(kind.as_bytes(), words),
            _ => ValuePiece::List(all(elements)?),
        },
        Reply::Set(members) => ValuePiece::Set(all(members)?),
        Reply::Map(pairs) if matches!(pairs.first(), Some((_, Reply::Double(_)))) => {
            ValuePiece::Zset(pairs.iter().map(member).collect::<Option<_>>()?)
        }
        Reply::Map(pairs) => ValuePiece::Hash(pairs.iter().map(field).collect::<Option<_>>()?),
        _ => return None,
    };
    Some(vec![piece])
}

/// Decodes a stream or a JSON document, which KV.CONTENT returns as a type name followed by
/// `words`.
fn named(kind: &[u8], words: &[Reply]) -> Option<Vec<ValuePiece>> {
    // A reply that is not a bulk string becomes an empty word, which the decoder rejects.
    let mut words = words.iter().map(|word| bulk(word).unwrap_or_default());
    match Kind::from_name(kind)? {
        Kind::Stream => words::stream(&mut words),
        Kind::Json => words::document(words.next()?).map(|piece| vec![piece]),
        // KV.CONTENT never prefixes these types with a type name. Each type has its own reply
        // format, which must stay compatible with released versions.
        Kind::String | Kind::List | Kind::Set | Kind::Zset | Kind::Hash => None,
    }
}

fn bulk(reply: &Reply) -> Option<&[u8]> {
    match reply {
        Reply::Bulk(bytes) => Some(bytes),
        _ => None,
    }
}

fn bytes(reply: &Reply) -> Option<Vec<u8>> {
    bulk(reply).map(<[u8]>::to_vec)
}

fn member((member, score): &(Reply, Reply)) -> Option<(Vec<u8>, f64)> {
    let Reply::Double(score) = score else { return None };
    Some((bytes(member)?, *score))
}

fn field((name, value): &(Reply, Reply)) -> Option<Field> {
    let (value, deadline_ms) = match value {
        Reply::Array(both) => match both.as_slice() {
            [value, Reply::Int(time)] => (value, Some(u64::try_from(*time).ok()?)),
            _ => return None,
        },
        value => (value, None),
    };
    Some(Field { name: bytes(name)?, value: bytes(value)?, deadline_ms })
}
