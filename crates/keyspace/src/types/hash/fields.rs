//! Implements HSETEX, HGETEX and HGETDEL, which set or read hash fields and, in the same step,
//! change their expiry or delete them.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_api::{Args, Kind, Reply};
use quorate_engine::EngineError;

use super::expiry;
use crate::context::applying::WriteContext;
use crate::context::expiry::TimeArg;
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::store::event::KeyspaceEvent;
use crate::types::dictionary;
use crate::types::editing::CollectionEditor;

/// What happens to the expiry of the fields.
#[derive(Clone, Copy, PartialEq)]
enum FieldExpiry {
    Keep,
    Persist,
    Until(u64),
}

/// The command whose options are parsed.
#[derive(Clone, Copy, PartialEq)]
enum CommandKind {
    Set,
    Get,
}

/// The options of HSETEX and HGETEX, which may come in any order.
#[derive(Default)]
struct Options {
    lifetime: Option<FieldExpiry>,
    /// Whether all fields must exist (FXX), or none (FNX).
    fields_exist: Option<bool>,
    /// Whether the key must exist (XX) or must not (NX), as in Valkey.
    key_exists: Option<bool>,
    /// The arguments with the fields, and with their values if they are set.
    fields: Range<usize>,
}

impl Options {
    fn parse(on: &WriteContext<'_>, args: Args<'_>, verb: CommandKind) -> Result<Self, EarlyExit> {
        let (untimed, means) = match verb {
            CommandKind::Set => ("KEEPTTL", FieldExpiry::Keep),
            CommandKind::Get => ("PERSIST", FieldExpiry::Persist),
        };
        let only_one = |of: &str| wrong(&format!("Only one of {of} arguments can be specified"));
        let (mut options, mut at) = (Self::default(), 2);
        while let Some(word) = args.get(at) {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            let time = TimeArg::of_option(word, args.at(at + 1));
            at += 1;
            if is("FIELDS") {
                if !options.fields.is_empty() {
                    return Err(wrong("FIELDS keyword specified multiple times"));
                }
                options.fields = fields_behind(args, at, verb)?;
                at = options.fields.end;
            } else if (time.is_some() || is(untimed)) && options.lifetime.is_some() {
                return Err(only_one(&format!("EX, PX, EXAT, PXAT or {untimed}")));
            } else if let Some(time) = time {
                if at == args.len() {
                    return Err(wrong("missing expire time"));
                }
                options.lifetime = Some(FieldExpiry::Until(super::times::deadline(on, time)?));
                at += 1;
            } else if is(untimed) {
                options.lifetime = Some(means);
            } else if verb == CommandKind::Set && (is("FXX") || is("FNX")) {
                if options.fields_exist.replace(is("FXX")).is_some() {
                    return Err(only_one("FXX or FNX"));
                }
            } else if verb == CommandKind::Set && (is("XX") || is("NX")) {
                if options.key_exists.replace(is("XX")).is_some() {
                    return Err(only_one("XX or NX"));
                }
            } else {
                return Err(wrong(&format!("unknown argument: {}", String::from_utf8_lossy(word))));
            }
        }
        if options.fields.is_empty() {
            return Err(wrong("missing FIELDS argument"));
        }
        Ok(options)
    }
}

/// The range of the arguments that `numfields` counts. `numfields` is argument `at`.
fn fields_behind(args: Args<'_>, at: usize, verb: CommandKind) -> Result<Range<usize>, EarlyExit> {
    let count = number::parse(args.at(at)).and_then(|count| usize::try_from(count).ok());
    let Some(count @ 1..) = count else { return Err(wrong("invalid number of fields")) };
    let words = if verb == CommandKind::Set { count.saturating_mul(2) } else { count };
    let end = words.saturating_add(at + 1);
    if end > args.len() { Err(wrong("wrong number of arguments")) } else { Ok(at + 1..end) }
}

fn wrong(text: &str) -> EarlyExit {
    Reply::err(text.to_owned()).into()
}

/// Applies `lifetime` to `field`, which must exist. A deadline that has passed removes the field.
/// Returns the event to emit, or `None` if nothing has changed.
fn give(
    on: &mut WriteContext<'_>,
    hash: &mut CollectionEditor<'_>,
    field: &[u8],
    lifetime: FieldExpiry,
) -> Result<Option<KeyspaceEvent>, EngineError> {
    let name = match lifetime {
        FieldExpiry::Keep => None,
        FieldExpiry::Persist => expiry::forget(on, hash, field)?.then_some("hpersist"),
        FieldExpiry::Until(expire_ms) if expire_ms > on.expiry_clock() => {
            expiry::set(on, hash, field, expire_ms)?;
            Some("hexpire")
        }
        FieldExpiry::Until(_) => {
            expiry::forget(on, hash, field)?;
            hash.remove(on, field)?.then_some("hdel")
        }
    };
    Ok(name.map(KeyspaceEvent::hash))
}

/// HSETEX key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT ... | PXAT ... | KEEPTTL]
/// FIELDS numfields field value [field value ...].
pub(crate) fn hsetex(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let options = Options::parse(on, args, CommandKind::Set)?;
    let pairs = options.fields.step_by(2).map(|at| (args.at(at), args.at(at + 1)));
    let mut hash = CollectionEditor::open(on, args.at(1), Kind::Hash)?;
    let mut fits = options.key_exists.is_none_or(|wanted| wanted == (hash.len() > 0));
    for (field, _) in pairs.clone() {
        expiry::settle(on, &mut hash, field)?;
        if let Some(wanted) = options.fields_exist {
            fits &= hash.get(on, field)?.is_some() == wanted;
        }
    }
    let (lifetime, mut event) = (options.lifetime.unwrap_or(FieldExpiry::Persist), None);
    for (field, value) in pairs.filter(|_| fits) {
        hash.put(on, field, value)?;
        event = give(on, &mut hash, field, lifetime)?;
    }
    // Clearing the expiry is part of setting a field, so it emits no `hpersist` event.
    let event = event.filter(|_| lifetime != FieldExpiry::Persist);
    hash.close_with(on, &[fits.then_some(KeyspaceEvent::hash("hset")), event])?;
    Ok(Reply::Int(fits.into()))
}

/// Returns the value of `field`, or nil if it is missing, and then applies `lifetime` to it. If
/// that changes the field, `event` is set to the event to emit.
fn get_and_give(
    on: &mut WriteContext<'_>,
    hash: &mut CollectionEditor<'_>,
    field: &[u8],
    lifetime: FieldExpiry,
    event: &mut Option<KeyspaceEvent>,
) -> Result<Reply, EngineError> {
    expiry::settle(on, hash, field)?;
    let value = hash.get(on, field)?.map(|value| dictionary::reply(&value, on.copies));
    let Some(value) = value else { return Ok(Reply::Nil) };
    *event = give(on, hash, field, lifetime)?.or(*event);
    Ok(value)
}

/// HGETEX key [EX seconds | PX milliseconds | EXAT ... | PXAT ... | PERSIST] FIELDS numfields field
/// [field ...].
pub(crate) fn hgetex(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut hash = CollectionEditor::open(on, args.at(1), Kind::Hash)?;
    let options = Options::parse(on, args, CommandKind::Get)?;
    let lifetime = options.lifetime.unwrap_or(FieldExpiry::Keep);
    let removes =
        matches!(lifetime, FieldExpiry::Until(expire_ms) if expire_ms <= on.expiry_clock());
    // A repeated field shares its first reply, because a copy per mention could fill the memory.
    let mut known = BTreeMap::<&[u8], Reply>::new();
    let (mut values, mut event) = (Vec::with_capacity(options.fields.len()), None);
    for field in options.fields.map(|at| args.at(at)) {
        if let Some(value) = known.get(field) {
            values.push(value.clone());
            continue;
        }
        let value = get_and_give(on, &mut hash, field, lifetime, &mut event)?;
        if !removes {
            known.insert(field, value.clone());
        }
        values.push(value);
    }
    hash.close_with(on, &[event])?;
    Ok(Reply::Array(values))
}

/// HGETDEL key FIELDS numfields field [field ...].
pub(crate) fn hgetdel(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut hash = CollectionEditor::open(on, args.at(1), Kind::Hash)?;
    let fields = super::times::fields(args, 2, "Number of fields must be a positive integer")?;
    let (over, mut event) = (FieldExpiry::Until(0), None);
    let values = fields.map(|field| get_and_give(on, &mut hash, field, over, &mut event));
    let values = values.collect::<Result<_, _>>()?;
    hash.close_with(on, &[event])?;
    Ok(Reply::Array(values))
}
