//! Implements OBJECT. The command reports the encoding that Redis would use for a value, although
//! Quorate stores values in its own formats.

use std::time::Duration;

use quorate_api::{Args, EvictionOrder, Reply};

use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, wrong_arity};
use crate::layout::record::Record;
use crate::store::eviction::EvictionState;
use crate::store::usage::KeyHash;
use crate::types::data_type::TypeOps;
use crate::types::string;

/// Redis uses shared objects for integers below this value.
const SHARED_INTEGERS: i64 = 10_000;
/// The reference count that Redis reports for a shared object.
const SHARED_REFERENCES: i64 = 2_147_483_647;

const HELP: [&str; 15] = [
    "OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "ENCODING <key>",
    "    Return the kind of internal representation used in order to store the value",
    "    associated with a <key>.",
    "FREQ <key>",
    "    Return the access frequency index of the <key>. The returned integer is",
    "    proportional to the logarithm of the recent access frequency of the key.",
    "IDLETIME <key>",
    "    Return the idle time of the <key>, that is the approximated number of",
    "    seconds elapsed since the last access to the key.",
    "REFCOUNT <key>",
    "    Return the number of references of the value associated with the specified",
    "    <key>.",
    "HELP",
    "    Prints this help.",
];

/// OBJECT ENCODING | FREQ | HELP | IDLETIME | REFCOUNT.
pub(crate) fn object(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let word = args.at(1);
    let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let (name, wanted): (_, fn(&ReadContext<'_>, KeyHash, &Record<'_>) -> CommandResult) =
        if is("HELP") {
            let lines = HELP.into_iter().map(|line| Reply::Simple(line.into()));
            let help = || Reply::Array(lines.collect());
            return Ok(if args.len() == 2 { help() } else { wrong_arity("object|help") });
        } else if is("ENCODING") {
            ("object|encoding", |_, _, record| {
                Ok(Reply::bulk((TypeOps::of(record.kind()).encoding)(record).as_bytes()))
            })
        } else if is("REFCOUNT") {
            ("object|refcount", |_, _, record| Ok(Reply::Int(references(record))))
        } else if is("IDLETIME") {
            ("object|idletime", |on, hash, _| Ok(idle_time(on, hash)))
        } else if is("FREQ") {
            ("object|freq", |on, hash, _| frequency(on, hash))
        } else {
            let word = String::from_utf8_lossy(word);
            return Ok(Reply::err(format!("unknown subcommand '{word}'. Try OBJECT HELP.")));
        };
    if args.len() != 3 {
        return Ok(wrong_arity(name));
    }
    let found = on.peek(args.at(2))?;
    let hash = KeyHash::of(on.row().physical, args.at(2));
    found.map_or(Ok(Reply::Nil), |record| wanted(on, hash, &record))
}

/// OBJECT IDLETIME. It is 0 if the policy needs no usage table, because tracking uses would slow
/// every read needlessly. Under LFU it is an error.
fn idle_time(on: &ReadContext<'_>, hash: KeyHash) -> Reply {
    match on.usage.map_or(Some(Duration::ZERO), |usage| usage.idle_time(hash)) {
        Some(time) => Reply::Int(time.as_secs().cast_signed()),
        None => not_tracked("is selected, idle time"),
    }
}

fn frequency(on: &ReadContext<'_>, hash: KeyHash) -> CommandResult {
    if let Some(counter) = on.usage.and_then(|usage| usage.frequency(hash)) {
        return Ok(Reply::Int(counter.into()));
    }
    if on.is_replicated
        && EvictionState::load(on.reader)?.settings.policy.order() == Some(EvictionOrder::Lfu)
    {
        let text = "each node counts for itself: send OBJECT FREQ outside of a transaction with \
            writes";
        return Ok(Reply::err(text));
    }
    Ok(not_tracked("is not selected, access frequency"))
}

fn not_tracked(what: &str) -> Reply {
    Reply::err(format!(
        "An LFU maxmemory policy {what} not tracked. Please note that when switching between \
         policies at runtime LRU and LFU data will take some time to adjust."
    ))
}

fn references(record: &Record<'_>) -> i64 {
    let shared = |number: i64| (0..SHARED_INTEGERS).contains(&number);
    if string::integer(record).is_some_and(shared) { SHARED_REFERENCES } else { 1 }
}
