//! RESTORE: a SET of what DUMP returned, here or in Redis.

use quorate_api::{Args, CommandId, ErrorCode, OwnedArgs, Reply, command};

use super::content::Content;
use super::{Finish, Translation, payload};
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
    let value = ttl.and_then(|ttl| Ok((ttl, payload::content(args.at(3))?)));
    let (ttl, content) = match value {
        Ok(value) => value,
        Err(why) if options.replaces => return Err(why),
        // As in Redis, the error for an existing key comes first.
        Err(why) => {
            let spec = command::spec(CommandId::Exists);
            let args = OwnedArgs::new([spec.name.as_bytes(), key]);
            return Ok(Translation { spec, args, finish: Finish::NotRestored(why) });
        }
    };
    let value = match content {
        Content::String(value) => value,
        content => return Ok(collection(key, &ttl, &options, content)),
    };
    let spec = command::spec(CommandId::Set);
    let mut words = vec![spec.name.as_bytes(), key, &value];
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
fn collection(key: &[u8], ttl: &str, options: &Options, content: Content) -> Translation {
    let spec = command::spec(CommandId::KvRestore);
    let (kind, elements) = content.into_elements();
    let flag = |is_set, flag: &'static str| if is_set { flag } else { "" };
    let replaces = flag(options.replaces, "REPLACE");
    let is_absolute = flag(options.is_absolute, "ABSTTL");
    let words = [spec.name, "", ttl, replaces, is_absolute, kind].map(str::as_bytes);
    let mut words: Vec<&[u8]> = words.to_vec();
    if let Some(place) = words.get_mut(1) {
        *place = key;
    }
    words.extend(elements.iter().map(Vec::as_slice));
    Translation { spec, args: OwnedArgs::new(words), finish: Finish::Restore }
}

pub(super) fn busy_key() -> Reply {
    Reply::error(ErrorCode::BusyKey, "Target key name already exists.")
}
