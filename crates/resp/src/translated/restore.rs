//! Implements RESTORE by translating a DUMP payload from Quorate, Redis or Valkey into one write.
//! The write contains decoded elements, so the Raft log does not depend on any dump format.

use quorate_api::limits::{ARGS_MAX, COMMAND_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_api::{Args, CommandId, ErrorCode, Kind, OwnedArgs, Reply, command, stream_fields};
use quorate_rdb::{Cause, DumpReader, ValuePiece, words};

use super::{ReplyConversion, RewrittenCommand};
use crate::decode::integer;
use crate::words::is;

/// A value that decodes into more pieces (batches of elements) than this is written to the Raft log
/// in packed form (KV.LOAD), so that the event loop does not have to unpack it.
const FEW_PIECES: usize = 4;
/// The part of a command's size limit that is available for the restored value.
const BYTES_MAX: usize = COMMAND_BYTES_MAX - 2 * KEY_BYTES_MAX;
/// The limit for decompressing a payload. It exceeds `BYTES_MAX` because a stream's payload may
/// also contain deleted entries.
const UNPACKED_BYTES_MAX: usize = 4 * BYTES_MAX;

#[derive(Default)]
struct RestoreOptions {
    replaces: bool,
    /// ABSTTL was specified, so the TTL argument is a Unix timestamp.
    is_absolute: bool,
    /// The IDLETIME option. Like FREQ below, it only affects eviction.
    idle_seconds: Option<i64>,
    frequency: Option<i64>,
}

/// Parses the options after the value.
fn options(args: Args<'_>) -> Result<RestoreOptions, Reply> {
    let mut options = RestoreOptions::default();
    let mut words = args.iter_from(4);
    while let Some(word) = words.next() {
        if is(word, "REPLACE") {
            options.replaces = true;
        } else if is(word, "ABSTTL") {
            options.is_absolute = true;
        } else if is(word, "IDLETIME") && options.frequency.is_none() {
            options.idle_seconds = integer(words.next().ok_or_else(Reply::syntax)?);
            if options.idle_seconds.ok_or_else(Reply::not_an_integer)? < 0 {
                return Err(Reply::err("Invalid IDLETIME value, must be >= 0"));
            }
        } else if is(word, "FREQ") && options.idle_seconds.is_none() {
            options.frequency = integer(words.next().ok_or_else(Reply::syntax)?);
            if !(0..=255).contains(&options.frequency.ok_or_else(Reply::not_an_integer)?) {
                return Err(Reply::err("Invalid FREQ value, must be >= 0 and <= 255"));
            }
        } else {
            return Err(Reply::syntax());
        }
    }
    Ok(options)
}

/// The decoded value of a payload, in the form that the node command requires.
enum DumpPayload {
    /// The value's decoded pieces (a string, or batches of elements), which are written with SET or
    /// KV.RESTORE.
    Pieces(Vec<ValuePiece>),
    /// The value's pieces (batches of elements), each packed into one argument of KV.LOAD.
    Packed(Vec<Vec<u8>>),
}

pub(super) fn translate(
    args: Args<'_>,
    format: impl Fn() -> u64,
) -> Result<RewrittenCommand, Reply> {
    let options = options(args)?;
    let key = args.at(1);
    let ttl = integer(args.at(2)).ok_or_else(Reply::not_an_integer).and_then(|ttl| match ttl {
        ..0 => Err(Reply::err("Invalid TTL value, must be >= 0")),
        ttl => Ok(ttl.to_string()),
    });
    match ttl.and_then(|ttl| write(key, &ttl, &options, &value(args.at(3), &format)?)) {
        Err(why) if !options.replaces => {
            // As in Redis, BUSYKEY takes precedence over an invalid payload or TTL, so ask the node
            // whether the key exists.
            let spec = command::spec(CommandId::Exists);
            let args = OwnedArgs::new([spec.name.as_bytes(), key]);
            Ok(RewrittenCommand { spec, args, finish: ReplyConversion::NotRestored(why) })
        }
        translation => translation.map(|write| with_uses(write, &options, format)),
    }
}

/// Adds IDLETIME or FREQ to a write. If the cluster's format version is too old for these options,
/// they are ignored, because such a cluster evicts nothing.
fn with_uses(
    write: RewrittenCommand,
    options: &RestoreOptions,
    format: impl FnOnce() -> u64,
) -> RewrittenCommand {
    let (spec, uses) =
        (command::spec(CommandId::KvUsed), [options.idle_seconds, options.frequency]);
    if uses == [None; 2] || format() < spec.format {
        return write;
    }
    let [seconds, frequency] = uses.map(|it| it.map_or_else(String::new, |it| it.to_string()));
    let inner = write.args.as_args();
    let head = [spec.name.as_bytes(), inner.at(1), seconds.as_bytes(), frequency.as_bytes()];
    let args = OwnedArgs::new(head.into_iter().chain(inner.iter_from(0)));
    RewrittenCommand { spec, args, finish: write.finish }
}

fn write(
    key: &[u8],
    ttl: &str,
    options: &RestoreOptions,
    value: &DumpPayload,
) -> Result<RewrittenCommand, Reply> {
    let mut unpacked = Vec::new();
    let (id, elements) = match value {
        DumpPayload::Packed(pieces) => (CommandId::KvLoad, pieces),
        DumpPayload::Pieces(pieces) => {
            if let [ValuePiece::String(value)] = pieces.as_slice() {
                return Ok(set(key, ttl, options, value));
            }
            words::of(pieces, &mut |word| unpacked.push(word.to_vec()));
            (CommandId::KvRestore, &unpacked)
        }
    };
    let spec = command::spec(id);
    let flag = |is_set, flag: &'static [u8]| if is_set { flag } else { b"" };
    let (replaces, is_absolute) =
        (flag(options.replaces, b"REPLACE"), flag(options.is_absolute, b"ABSTTL"));
    let head = [spec.name.as_bytes(), key, ttl.as_bytes(), replaces, is_absolute];
    if head.len() + elements.len() > ARGS_MAX {
        return Err(needs_format());
    }
    if elements.iter().any(|word| word.len() > VALUE_BYTES_MAX) {
        return Err(too_large());
    }
    let args = OwnedArgs::new(head.into_iter().chain(elements.iter().map(Vec::as_slice)));
    Ok(RewrittenCommand { spec, args, finish: ReplyConversion::Restore })
}

fn set(key: &[u8], ttl: &str, options: &RestoreOptions, value: &[u8]) -> RewrittenCommand {
    let spec = command::spec(CommandId::Set);
    let mut words = vec![spec.name.as_bytes(), key, value];
    if ttl != "0" {
        words.push(if options.is_absolute { b"PXAT" } else { b"PX" });
        words.push(ttl.as_bytes());
    }
    if !options.replaces {
        words.push(b"NX");
    }
    RewrittenCommand { spec, args: OwnedArgs::new(words), finish: ReplyConversion::Restore }
}

/// Decodes a payload within size limits, because a short payload can decompress to a huge value.
fn value(payload: &[u8], format: impl FnOnce() -> u64) -> Result<DumpPayload, Reply> {
    let mut dump =
        DumpReader::within(payload, UNPACKED_BYTES_MAX).map_err(|error| refusal(&error.cause))?;
    let is_document = dump.kind() == quorate_rdb::Kind::Json;
    let next = || dump.next_piece().map_err(|error| refusal(&error.cause)).transpose();
    let mut rest = std::iter::from_fn(next);
    if is_document {
        if format() < Kind::Json.format() {
            return Err(command::needs_upgrade(Kind::Json.name()));
        }
        // Submit a document as KV.LOAD. Validating a large document takes long, and only KV.LOAD
        // has a work budget for that validation, whereas KV.RESTORE has none.
        return packed(rest).map(DumpPayload::Packed);
    }
    let (mut pieces, mut bytes, mut elements) = (Vec::new(), 0, 0);
    let mut format = Some(format);
    while let Some(piece) = rest.next().transpose()? {
        bytes += piece.bytes();
        elements += piece.elements();
        pieces.push(piece);
        if bytes > BYTES_MAX {
            return Err(too_large());
        }
        if elements > ARGS_MAX {
            return Err(needs_format());
        }
        if pieces.len() > FEW_PIECES
            && format.take().is_some_and(|it| it() >= command::spec(CommandId::KvLoad).format)
        {
            return packed(pieces.into_iter().map(Ok).chain(rest)).map(DumpPayload::Packed);
        }
    }
    // KV.RESTORE requires a stream's consumer groups last, sorted by name.
    pieces.sort_by_cached_key(|piece| match piece {
        ValuePiece::Group(group) => Some(group.name.clone()),
        _ => None,
    });
    Ok(DumpPayload::Pieces(pieces))
}

fn packed(pieces: impl Iterator<Item = Result<ValuePiece, Reply>>) -> Result<Vec<Vec<u8>>, Reply> {
    // The overhead per piece, which covers the encoded length of its argument.
    const PIECE_BYTES: usize = 16;
    let (mut all, mut bytes) = (Vec::new(), 0);
    for piece in pieces {
        let mut packed = Vec::new();
        words::of(&[piece?], &mut |word| stream_fields::put(&mut packed, word));
        bytes += PIECE_BYTES + packed.len();
        if bytes > BYTES_MAX {
            return Err(too_large());
        }
        all.push(packed);
    }
    Ok(all)
}

fn refusal(cause: &Cause) -> Reply {
    match cause {
        Cause::Checksum => Reply::err("DUMP payload version or checksum are wrong"),
        Cause::Unsupported(_) | Cause::TooLong { .. } => Reply::err(cause.to_string()),
        Cause::UnpacksBeyond(_) => too_large(),
        _ => Reply::err(format!("Bad data format: {cause}")),
    }
}

fn too_large() -> Reply {
    Reply::err(format!(
        "the decoded value exceeds the size limit of a command ({COMMAND_BYTES_MAX} bytes in \
         total, {VALUE_BYTES_MAX} per element); use `quorate import`, which writes large \
         collections in batches"
    ))
}

fn needs_format() -> Reply {
    Reply::err("restoring a collection with this many elements requires all members to be upgraded")
}

pub(super) fn busy_key() -> Reply {
    Reply::error(ErrorCode::BusyKey, "Target key name already exists.")
}
