//! What happens to keys, in the words of Redis' keyspace notifications.
//!
//! The store notes which records a command writes and removes; here they get the names that clients
//! know. Each replica does that for its own subscribers, so nothing of it is in the log. Which
//! events are told is one setting of the whole cluster, a system record.

use std::borrow::Cow;
use std::collections::BTreeSet;

use quorate_api::command::Family;
use quorate_api::{Args, CommandId as Id, KeyEvents, Reply, Spec, command};

use crate::applying::Applying;
use crate::feed::{Change, Fate, KeyEvent};
use crate::stop::Outcome;
use crate::{staging, system};

#[cfg(test)]
mod tests;

/// `classes`: chooses which events are told.
pub(crate) fn choose(on: &mut Applying<'_>, args: Args<'_>) -> Outcome {
    let Some(events) = KeyEvents::parse(args.at(1)) else { return Ok(Reply::syntax()) };
    if events != on.store.key_events() {
        on.store.put(system::key_events_key().as_slice(), events.to_string().into())?;
        on.store.set_key_events(events);
    }
    Ok(Reply::Ok)
}

/// The events that `changes` of one command are, as far as `told` has them.
pub(crate) fn of_command(
    spec: &Spec,
    args: Args<'_>,
    changes: &[Change],
    told: KeyEvents,
) -> Vec<KeyEvent> {
    let spec = staging::published(spec, args).unwrap_or(spec);
    let (mut events, mut seen) = (Vec::new(), BTreeSet::new());
    for (db, key, fate) in changes {
        for (class, name) in names(spec, args, key, *fate) {
            // A command may write a record more than once, and it may have a million keys.
            if told.has(class) && seen.insert((*db, &**key, name.clone())) {
                events.push(KeyEvent { db: *db, key: key.clone(), name });
            }
        }
    }
    events
}

/// Removed because their time had come, while no command was under way.
pub(crate) fn of_housekeeping(changes: Vec<Change>, told: KeyEvents) -> Vec<KeyEvent> {
    let name = |fate| match fate {
        // Of a hash, fields may expire by themselves.
        Fate::Written => (b'h', "hexpired"),
        Fate::Removed => (b'g', "del"),
        Fate::Expired => (b'x', "expired"),
    };
    let named = changes.into_iter().map(|(db, key, fate)| (db, key, name(fate)));
    let named = named.filter(|(_, _, (class, _))| told.has(*class));
    named.map(|(db, key, (_, name))| KeyEvent { db, key, name: name.into() }).collect()
}

type Named = (u8, Cow<'static, str>);

fn names(spec: &Spec, args: Args<'_>, key: &[u8], fate: Fate) -> Vec<Named> {
    let generic = |name: &'static str| vec![(b'g', Cow::Borrowed(name))];
    match (fate, spec.id) {
        (Fate::Expired, _) => vec![(b'x', "expired".into())],
        (Fate::Removed, Id::Rename | Id::Renamenx) => generic("rename_from"),
        (Fate::Written, Id::Rename | Id::Renamenx) => generic("rename_to"),
        (Fate::Removed, Id::Move) => generic("move_from"),
        (Fate::Written, Id::Move) => generic("move_to"),
        (Fate::Written, Id::Copy) => generic("copy_to"),
        (Fate::Written, Id::KvRestore) => generic("restore"),
        (Fate::Written, Id::Persist) => generic("persist"),
        (Fate::Written, Id::Expire | Id::Pexpire | Id::Expireat | Id::Pexpireat) => {
            generic("expire")
        }
        (Fate::Written, Id::Getex) => {
            let persists = args.get(2).is_some_and(|word| word.eq_ignore_ascii_case(b"PERSIST"));
            generic(if persists { "persist" } else { "expire" })
        }
        (Fate::Written, _) => written(spec, args, key),
        (Fate::Removed, id) => {
            // What has taken the last element is told before the collection goes.
            let mut names = if replaces(id) { Vec::new() } else { written(spec, args, key) };
            names.extend(generic("del"));
            names
        }
    }
}

/// True for a command that removes keys, or puts something new in their place.
fn replaces(id: Id) -> bool {
    let family = command::spec(id).family;
    matches!(family, Family::String | Family::Bitmap | Family::Generic | Family::Internal)
        || matches!(
            id,
            Id::Sinterstore
                | Id::Sunionstore
                | Id::Sdiffstore
                | Id::Zinterstore
                | Id::Zunionstore
                | Id::Zdiffstore
                | Id::Zrangestore
                | Id::Geosearchstore
                | Id::Georadius
                | Id::Georadiusbymember
        )
}

/// The class of a family's events.
fn class(family: Family) -> u8 {
    match family {
        Family::Hash => b'h',
        Family::List => b'l',
        Family::Set => b's',
        Family::SortedSet | Family::Geo => b'z',
        Family::Stream => b't',
        Family::Generic => b'g',
        _ => b'$',
    }
}

/// The options of ZADD, which end before the first score.
const ZADD_OPTIONS: [&str; 6] = ["NX", "XX", "GT", "LT", "CH", "INCR"];

fn is_one_of(word: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

/// What a command that writes a value is called.
fn written(spec: &Spec, args: Args<'_>, key: &[u8]) -> Vec<Named> {
    // Keys and values may be called like options.
    let expires = || args.iter_from(3).any(|word| is_one_of(word, &["EX", "PX", "EXAT", "PXAT"]));
    let increments = || {
        let mut options = args.iter_from(2).take_while(|word| is_one_of(word, &ZADD_OPTIONS));
        options.any(|word| is_one_of(word, &["INCR"]))
    };
    let has_behind_keys = |name: &str| {
        let word = spec.key_positions(args).last().and_then(|last| args.get(last + 1));
        word.is_some_and(|word| is_one_of(word, &[name]))
    };
    let is_source = key == args.at(1);
    let end = |at: usize| args.at(at).eq_ignore_ascii_case(b"LEFT");
    let name = match spec.id {
        Id::Set if expires() => {
            return vec![(b'$', "set".into()), (b'g', "expire".into())];
        }
        Id::Setex | Id::Psetex => return vec![(b'$', "set".into()), (b'g', "expire".into())],
        Id::Setnx | Id::Getset | Id::Mset | Id::Msetnx | Id::Bitop | Id::KvPut => "set",
        Id::Incr | Id::Decr | Id::Decrby => "incrby",
        Id::Bitfield => "setbit",
        Id::Pfmerge => "pfadd",
        Id::Hmset | Id::Hsetnx => "hset",
        Id::Hpexpire | Id::Hexpireat | Id::Hpexpireat => "hexpire",
        Id::Lpushx => "lpush",
        Id::Rpushx => "rpush",
        Id::Blpop => "lpop",
        Id::Brpop => "rpop",
        Id::Lmpop | Id::Blmpop => {
            if has_behind_keys("LEFT") {
                "lpop"
            } else {
                "rpop"
            }
        }
        Id::Lmove | Id::Blmove | Id::Rpoplpush | Id::Brpoplpush => {
            let by_word = matches!(spec.id, Id::Lmove | Id::Blmove);
            let pushed = if !by_word || end(4) { "lpush" } else { "rpush" };
            let popped = if by_word && end(3) { "lpop" } else { "rpop" };
            if args.at(1) == args.at(2) {
                return vec![(b'l', pushed.into()), (b'l', popped.into())];
            }
            if is_source { popped } else { pushed }
        }
        Id::Smove if is_source => "srem",
        Id::Smove => "sadd",
        Id::Zadd if increments() => "zincr",
        Id::Zincrby => "zincr",
        Id::Geoadd => "zadd",
        Id::Georadius | Id::Georadiusbymember => "georadiusstore",
        Id::Bzpopmin => "zpopmin",
        Id::Bzpopmax => "zpopmax",
        Id::Zmpop | Id::Bzmpop if has_behind_keys("MIN") => "zpopmin",
        Id::Zmpop | Id::Bzmpop => "zpopmax",
        Id::Xgroup => {
            let name = format!("xgroup-{}", String::from_utf8_lossy(args.at(1)));
            return vec![(b't', name.to_ascii_lowercase().into())];
        }
        // They change what a group knows, and no entry.
        Id::Xack | Id::Xclaim | Id::Xautoclaim | Id::Xreadgroup => return Vec::new(),
        _ => return vec![(class(spec.family), spec.name.to_ascii_lowercase().into())],
    };
    vec![(class(spec.family), name.into())]
}
