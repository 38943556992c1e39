//! Implements the reads that describe the matches of a path, such as JSON.TYPE and JSON.OBJKEYS.
//!
//! With a JSONPath, the reply contains one result per match, and null for a match of the wrong
//! type. With a legacy path, the reply is the result of the first match. RedisJSON treats missing
//! keys and paths differently in each command, and clients depend on those replies.

use quorate_api::limits::JSON_RESP_DEPTH_MAX;
use quorate_api::{Args, CommandId as Id, ErrorCode, Reply};
use quorate_json::read::{self, SearchRange};
use quorate_json::{Budget, Content, Dialect, Document, Number, Path, Value};

use super::replies::{count, missing_key, missing_path, no_match};
use super::{arguments, root};
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit, wrong_arity};

const HELP: [&str; 2] = [
    "MEMORY <key> [path] - Return the stored size of each value at the path, in bytes.",
    "HELP - Print this help.",
];

/// JSON.DEBUG MEMORY key \[path\] | HELP.
pub(super) fn debug(on: &ReadContext<'_>, args: Args<'_>, budget: &mut Budget) -> CommandResult {
    if args.at(1).eq_ignore_ascii_case(b"MEMORY") {
        inspect(on, Id::JsonDebug, args.inner(1), budget)
    } else if args.at(1).eq_ignore_ascii_case(b"HELP") {
        Ok(Reply::Array(HELP.map(|line| Reply::bulk(line.as_bytes())).into()))
    } else {
        Ok(Reply::err("unknown subcommand. Try JSON.DEBUG HELP."))
    }
}

pub(super) fn inspect(
    on: &ReadContext<'_>,
    id: Id,
    args: Args<'_>,
    budget: &mut Budget,
) -> CommandResult {
    let args_max = if id == Id::JsonArrindex { 6 } else { 3 };
    if !(2..=args_max).contains(&args.len()) {
        return Ok(wrong_arity(on.name));
    }
    let path = arguments::path(args.get(2), budget)?;
    let wanted = args.get(3).map(|text| arguments::document(text, budget)).transpose()?;
    let start = arguments::index(args, 4)?.unwrap_or(0);
    let range = SearchRange { start, stop: arguments::index(args, 5)?.unwrap_or(0) };
    let Some(record) = on.find(args.at(1))? else { return without_key(id, &path) };
    let mut inspection = ReadCommand { on, id, wanted, range, budget };
    if path.dialect() == Dialect::Legacy {
        return match path.first(root(&record)?, inspection.budget)? {
            Some(value) => inspection.describe(value)?.ok_or_else(|| mismatch(id, &path, value)),
            None if matches!(id, Id::JsonType | Id::JsonObjlen | Id::JsonObjkeys) => Ok(Reply::Nil),
            None => Err(missing_path(&path)),
        };
    }
    let mut replies = Vec::new();
    for value in path.select(root(&record)?, inspection.budget)? {
        inspection.reserve(0)?;
        replies.push(inspection.describe(value)?.unwrap_or(Reply::Nil));
    }
    Ok(Reply::Array(replies))
}

fn without_key(id: Id, path: &Path) -> CommandResult {
    match (id, path.dialect()) {
        (Id::JsonDebug, Dialect::Legacy) => Ok(Reply::Int(0)),
        (Id::JsonDebug, Dialect::JsonPath) => Ok(Reply::Array(Vec::new())),
        (Id::JsonArrindex, _) => Err(missing_path(path)),
        (Id::JsonType | Id::JsonResp, _) | (_, Dialect::Legacy) => Ok(Reply::Nil),
        (Id::JsonObjlen, Dialect::JsonPath) => Err(no_match(path, "an object")),
        (_, Dialect::JsonPath) => Err(missing_key()),
    }
}

/// The error for a legacy path whose first match has the wrong type.
fn mismatch(id: Id, path: &Path, found: Value<'_>) -> EarlyExit {
    let expected = match id {
        Id::JsonArrlen => return no_match(path, "an array"),
        Id::JsonObjkeys => return no_match(path, "an object"),
        Id::JsonStrlen => "string",
        Id::JsonObjlen => "object",
        _ => "array",
    };
    let found = found.kind().name();
    let text = format!("wrong type of path value - expected {expected} but found {found}");
    Reply::error(ErrorCode::WrongType, text).into()
}

struct ReadCommand<'a> {
    on: &'a ReadContext<'a>,
    id: Id,
    /// The value that JSON.ARRINDEX searches for within `range`.
    wanted: Option<Document>,
    range: SearchRange,
    budget: &'a mut Budget,
}

impl ReadCommand<'_> {
    /// Returns the result for one match, or `None` if the command does not apply to its type.
    fn describe(&mut self, value: Value<'_>) -> Result<Option<Reply>, EarlyExit> {
        Ok(Some(match (self.id, value.content(), &self.wanted) {
            (Id::JsonType, ..) => Reply::Bulk(value.kind().name().into()),
            (Id::JsonDebug, ..) => count(value.as_bytes().len()),
            (Id::JsonResp, ..) => self.nested(value, 0)?,
            (Id::JsonStrlen, Content::String(string), _) => count(string.len()),
            (Id::JsonArrlen, Content::Array(elements), _) => count(elements.len()),
            (Id::JsonObjlen, Content::Object(members), _) => count(members.len()),
            (Id::JsonObjkeys, Content::Object(members), _) => {
                Reply::Array(members.map(|(name, _)| self.string(name)).collect::<Result<_, _>>()?)
            }
            (Id::JsonArrindex, Content::Array(elements), Some(wanted)) => {
                let index = read::array_index(elements, wanted.root(), self.range, self.budget)?;
                index.map_or(Reply::Int(-1), count)
            }
            _ => return Ok(None),
        }))
    }

    /// Converts a value inside `depth` containers for JSON.RESP.
    fn nested(&mut self, value: Value<'_>, depth: usize) -> CommandResult {
        self.reserve(0)?;
        Ok(match value.content() {
            Content::Null => Reply::Nil,
            Content::Boolean(true) => Reply::Simple("true".into()),
            Content::Boolean(false) => Reply::Simple("false".into()),
            Content::Number(number @ Number::Integer(integer)) => {
                i64::try_from(integer).map_or(Reply::Double(number.to_f64()), Reply::Int)
            }
            Content::Number(Number::Double(double)) => Reply::Double(double),
            Content::String(string) => self.string(string)?,
            Content::Array(_) | Content::Object(_) if depth == JSON_RESP_DEPTH_MAX => {
                let text = format!("JSON.RESP returns at most {depth} levels; use JSON.GET");
                return Err(Reply::err(text).into());
            }
            Content::Array(elements) => {
                let mut items = vec![Reply::Simple("[".into())];
                for element in elements {
                    items.push(self.nested(element, depth + 1)?);
                }
                Reply::Array(items)
            }
            Content::Object(members) => {
                let mut items = vec![Reply::Simple("{".into())];
                for (name, member) in members {
                    items.extend([self.string(name)?, self.nested(member, depth + 1)?]);
                }
                Reply::Array(items)
            }
        })
    }

    fn string(&mut self, bytes: &[u8]) -> CommandResult {
        self.reserve(bytes.len())?;
        Ok(self.on.copies.uncounted_reply(bytes))
    }

    /// Charges for a part of the reply before it is allocated. Repeated matches can make a reply
    /// far larger than its document.
    fn reserve(&mut self, bytes: usize) -> Result<(), EarlyExit> {
        self.budget.charge_slow_steps(1)?;
        self.budget.charge_bytes(bytes)?;
        Ok(self.on.budgeted.keep(bytes)?)
    }
}
