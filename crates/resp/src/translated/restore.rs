//! RESTORE: a SET of what DUMP returned, here or in Redis.

use quorate_api::limits::{ARGS_MAX, COMMAND_BYTES_MAX};
use quorate_api::{Args, CommandId, ErrorCode, OwnedArgs, Reply, command};
use quorate_rdb::{Cause, Dump, Piece, words};

use super::{Finish, Translation};
use crate::decode::integer;
use crate::words::is;

#[derive(Default)]
struct Options {
    replaces: bool,
    /// The time to live is a point in time.
    is_absolute: bool,
}

/// Parses the options after the value. IDLETIME and FREQ are checked, but have no effect.
fn options(args: Args<'_>) -> Result<Options, Reply> {
    let mut options = Options::default();
    let (mut idle, mut frequency) = (false, false);
    let mut words = args.iter_from(4);
    while let Some(word) = words.next() {
        if is(word, "REPLACE") {
            options.replaces = true;
        } else if is(word, "ABSTTL") {
            options.is_absolute = true;
        } else if is(word, "IDLETIME") && !frequency {
            idle = true;
            let seconds = integer(words.next().ok_or_else(Reply::syntax)?);
            if seconds.ok_or_else(Reply::not_an_integer)? < 0 {
                return Err(Reply::err("Invalid IDLETIME value, must be >= 0"));
            }
        } else if is(word, "FREQ") && !idle {
            frequency = true;
            let count = integer(words.next().ok_or_else(Reply::syntax)?);
            if !(0..=255).contains(&count.ok_or_else(Reply::not_an_integer)?) {
                return Err(Reply::err("Invalid FREQ value, must be >= 0 and <= 255"));
            }
        } else {
            return Err(Reply::syntax());
        }
    }
    Ok(options)
}

pub(super) fn translate(args: Args<'_>) -> Result<Translation, Reply> {
    let options = options(args)?;
    let key = args.at(1);
    let ttl = integer(args.at(2)).ok_or_else(Reply::not_an_integer).and_then(|ttl| match ttl {
        ..0 => Err(Reply::err("Invalid TTL value, must be >= 0")),
        ttl => Ok(ttl.to_string()),
    });
    let value = ttl.and_then(|ttl| Ok((ttl, pieces(args.at(3))?)));
    let (ttl, pieces) = match value {
        Ok(value) => value,
        Err(why) if options.replaces => return Err(why),
        // As in Redis, the error for an existing key comes first.
        Err(why) => {
            let spec = command::spec(CommandId::Exists);
            let args = OwnedArgs::new([spec.name.as_bytes(), key]);
            return Ok(Translation { spec, args, finish: Finish::NotRestored(why) });
        }
    };
    let [Piece::String(value)] = pieces.as_slice() else {
        return collection(key, &ttl, &options, &pieces);
    };
    let spec = command::spec(CommandId::Set);
    let mut words = vec![spec.name.as_bytes(), key, value];
    if ttl != "0" {
        words.push(if options.is_absolute { b"PXAT" } else { b"PX" });
        words.push(ttl.as_bytes());
    }
    if !options.replaces {
        words.push(b"NX");
    }
    Ok(Translation { spec, args: OwnedArgs::new(words), finish: Finish::Restore })
}

/// Translates the RESTORE of a collection. KV.RESTORE takes plain elements, so the log does not
/// depend on the formats of dumps.
fn collection(
    key: &[u8],
    ttl: &str,
    options: &Options,
    pieces: &[Piece],
) -> Result<Translation, Reply> {
    let spec = command::spec(CommandId::KvRestore);
    let flag = |is_set, flag: &'static [u8]| if is_set { flag } else { b"" };
    let (replaces, is_absolute) =
        (flag(options.replaces, b"REPLACE"), flag(options.is_absolute, b"ABSTTL"));
    let head = [spec.name.as_bytes(), key, ttl.as_bytes(), replaces, is_absolute];
    let mut all = head.map(<[u8]>::to_vec).to_vec();
    words::of(pieces, &mut |word| all.push(word.to_vec()));
    if all.len() > ARGS_MAX {
        return Err(too_large());
    }
    Ok(Translation { spec, args: OwnedArgs::new(all), finish: Finish::Restore })
}

/// All pieces of a payload. They need a limit, because a small one can unpack to a huge value.
fn pieces(payload: &[u8]) -> Result<Vec<Piece>, Reply> {
    let mut dump = Dump::new(payload).map_err(|error| refusal(&error.cause))?;
    let (mut pieces, mut bytes, mut elements) = (Vec::new(), 0, 0);
    while let Some(piece) = dump.next_piece().map_err(|error| refusal(&error.cause))? {
        bytes += piece.bytes();
        elements += piece.elements();
        if bytes > COMMAND_BYTES_MAX || elements > ARGS_MAX {
            return Err(too_large());
        }
        pieces.push(piece);
    }
    // KV.RESTORE takes the groups of a stream in this order.
    pieces.sort_by_cached_key(|piece| match piece {
        Piece::Group(group) => Some(group.name.clone()),
        _ => None,
    });
    Ok(pieces)
}

fn refusal(cause: &Cause) -> Reply {
    match cause {
        Cause::Checksum => Reply::err("DUMP payload version or checksum are wrong"),
        Cause::Unsupported(_) | Cause::TooLong { .. } => Reply::err(cause.to_string()),
        _ => Reply::err(format!("Bad data format: {cause}")),
    }
}

fn too_large() -> Reply {
    Reply::err("the value is too large for one command: 'quorate import' writes it in pieces")
}

pub(super) fn busy_key() -> Reply {
    Reply::error(ErrorCode::BusyKey, "Target key name already exists.")
}
