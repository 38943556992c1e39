//! Rewrites replicated commands that the cluster would reject or interpret differently. The
//! rewrites rely on the source propagating only commands that succeeded.

use std::sync::atomic::Ordering::SeqCst;

use quorate_api::{Args, OwnedArgs};

use super::commands::{CommandAction, is, number};
use super::mapping::KeyFilter;

/// A script that emulates HPEXPIREAT with both XX and LT, which Valkey allows. No single Quorate
/// command has that effect.
const SHORTEN: &str = "for at = 2, #ARGV do
  if redis.call('HPEXPIRETIME', KEYS[1], 'FIELDS', 1, ARGV[at])[1] >= 0 then
    redis.call('HPEXPIREAT', KEYS[1], ARGV[1], 'LT', 'FIELDS', 1, ARGV[at])
  end
end";

/// Returns the command that is sent to the cluster in place of `args`.
pub(crate) fn of(args: Args<'_>, selection: &KeyFilter) -> CommandAction {
    match args.at(0).to_ascii_uppercase().as_slice() {
        b"XADD" | b"XTRIM" => stream(args, selection),
        b"HPEXPIREAT" => field_deadlines(args),
        b"SET" => one_of_each(args, 3),
        b"MSETEX" => one_of_each(args, count(args.at(1)).saturating_mul(2).saturating_add(2)),
        b"HSETEX" => one_of_each(args, 2),
        b"JSON.SET" => float_type_at(args).map_or(CommandAction::Same, |at| {
            instead(args.iter_from(0).take(at).chain(args.iter_from(at + 2)))
        }),
        // The cluster may have had a library of that name before the import.
        b"FUNCTION" if is(args.at(1), "LOAD") && args.len() == 3 => {
            instead([args.at(0), args.at(1), b"REPLACE", args.at(2)])
        }
        b"FUNCTION" if is(args.at(1), "RESTORE") && !is(args.at(3), "FLUSH") => {
            instead([args.at(0), args.at(1), args.at(2), b"REPLACE"])
        }
        _ => CommandAction::Same,
    }
}

fn instead(words: impl IntoIterator<Item: AsRef<[u8]>>) -> CommandAction {
    CommandAction::Instead(OwnedArgs::new(words))
}

/// Returns true for a JSON.SET with FPHA. The source has rounded that command's numbers, but the
/// rewritten command stores them unrounded.
pub(crate) fn omits_rounding(args: Args<'_>) -> bool {
    is(args.at(0), "JSON.SET") && float_type_at(args).is_some()
}

/// Returns the position of the option FPHA in a JSON.SET. With that option, Redis 8.8 rounds arrays
/// of numbers to a smaller type of float, whereas Quorate stores only doubles.
fn float_type_at(args: Args<'_>) -> Option<usize> {
    (4..args.len().saturating_sub(1)).find(|at| is(args.at(*at), "FPHA"))
}

fn count(word: &[u8]) -> usize {
    number(word).and_then(|count| usize::try_from(count).ok()).unwrap_or(0)
}

/// Rewrites a command whose options begin at `from`. Of several expiry options, only the last is
/// kept. Several conditions are all dropped, because they were satisfied at the source.
fn one_of_each(args: Args<'_>, from: usize) -> CommandAction {
    let (mut lifetimes, mut conditions, mut at) = (Vec::new(), Vec::new(), from);
    while let Some(word) = args.get(at) {
        let (kind, words) = match word.to_ascii_uppercase().as_slice() {
            b"EX" | b"PX" | b"EXAT" | b"PXAT" => (&mut lifetimes, 2),
            b"KEEPTTL" => (&mut lifetimes, 1),
            b"IFEQ" | b"IFNE" | b"IFDEQ" | b"IFDNE" => (&mut conditions, 2),
            b"NX" | b"XX" | b"FNX" | b"FXX" => (&mut conditions, 1),
            b"GET" => (&mut Vec::new(), 1),
            _ => break,
        };
        kind.push(at..at + words);
        at += words;
    }
    if lifetimes.len() < 2 && conditions.len() < 2 {
        return CommandAction::Same;
    }
    let condition = conditions.pop().filter(|_| conditions.is_empty());
    let kept = [Some(0..from), condition, lifetimes.pop(), Some(at..args.len())];
    instead(kept.into_iter().flatten().flatten().map(|at| args.at(at)))
}

/// Rewrites HPEXPIREAT to use at most one condition. Sources allow several, and repetitions.
fn field_deadlines(args: Args<'_>) -> CommandAction {
    let Some(at) = (3..args.len()).find(|at| is(args.at(*at), "FIELDS")) else {
        return CommandAction::Same;
    };
    let end = count(args.at(at + 1)).saturating_add(at + 2).min(args.len());
    let conditions = Vec::from_iter((3..at).chain(end..args.len()).map(|at| args.at(at)));
    let has = |name: &str| conditions.iter().any(|word| is(word, name));
    let (key, ms, words) = (args.at(1), args.at(2), (at..end).map(|at| args.at(at)));
    // GT holds only for a field with a deadline, so it includes XX.
    match ["GT", "LT", "NX", "XX"].into_iter().find(|name| has(name)) {
        Some("LT") if has("XX") => {
            instead([b"EVAL", SHORTEN.as_bytes(), b"1", key, ms].into_iter().chain(words.skip(2)))
        }
        Some(one) if conditions.len() > 1 => {
            instead([args.at(0), key, ms, one.as_bytes()].into_iter().chain(words))
        }
        _ => CommandAction::Same,
    }
}

/// Returns the range of argument positions of each option of XADD or XTRIM.
pub(crate) fn stream_options(args: Args<'_>) -> impl Iterator<Item = std::ops::Range<usize>> {
    let mut at = 2;
    std::iter::from_fn(move || {
        let words = match args.at(at).to_ascii_uppercase().as_slice() {
            b"NOMKSTREAM" | b"KEEPREF" | b"DELREF" | b"ACKED" => 1,
            b"MAXLEN" | b"MINID" => 2 + usize::from(matches!(args.at(at + 1), b"=" | b"~")),
            b"LIMIT" | b"IDMPAUTO" => 2,
            b"IDMP" => 3,
            _ => return None,
        };
        at += words;
        Some(at - words..at)
    })
}

/// Removes the options of XADD or XTRIM that the cluster would reject. Redis replicates an
/// approximate trim as an exact trim but keeps its LIMIT, which is an error from any other client.
fn stream(args: Args<'_>, selection: &KeyFilter) -> CommandAction {
    let (mut kept, mut end, mut is_named) = (vec![0, 1], 2, false);
    for option in stream_options(args) {
        let name = args.at(option.start);
        end = option.end;
        if is(name, "IDMP") || is(name, "IDMPAUTO") {
            selection.has_producers.store(true, SeqCst);
            is_named = true;
        } else if !is(name, "LIMIT") {
            kept.extend(option);
        }
    }
    if is_named && args.at(end) == b"*" {
        // A duplicate IDMP request added no entry and got no ID, but Redis still replicates it.
        return CommandAction::Nothing;
    } else if kept.len() == end {
        return CommandAction::Same;
    }
    instead(kept.into_iter().chain(end..args.len()).map(|at| args.at(at)))
}
