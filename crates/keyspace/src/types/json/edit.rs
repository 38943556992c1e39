//! Implements the writes that modify an existing document, such as JSON.DEL and JSON.ARRAPPEND.
//!
//! With a JSONPath, most replies contain one result per match, and null for a match of the wrong
//! type. With a legacy path, the reply is the result of the last match of the right type.

use quorate_api::{Args, CommandId as Id, Reply};
use quorate_json::limits::{DOCUMENT_BYTES_MAX, TEXT_BYTES_MAX};
use quorate_json::write::{self, Change, Target, TrimRange};
use quorate_json::{Budget, Dialect, Document, Error, MatchResults, Path, PrintOptions};

use super::replies::{count, missing_key, no_match};
use super::{arguments, root, stored};
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit, wrong_arity};

/// The change to the key, and the reply.
type EditResult = Result<(Change, Reply), EarlyExit>;

pub(super) fn edit(
    on: &mut WriteContext<'_>,
    id: Id,
    args: Args<'_>,
    budget: &mut Budget,
) -> CommandResult {
    if id == Id::JsonArrpop {
        arguments::refuse_format(args, 2)?;
    }
    let args_max = match id {
        Id::JsonDel | Id::JsonForget | Id::JsonClear => 3,
        Id::JsonStrappend | Id::JsonArrpop => 4,
        _ => usize::MAX,
    };
    if args.len() > args_max {
        return Ok(wrong_arity(on.name));
    }
    let omits_path = id == Id::JsonStrappend && args.len() == 3;
    let path = arguments::path(if omits_path { None } else { args.get(2) }, budget)?;
    let record = match on.find(&on.place(args.at(1)))? {
        Some(record) => record,
        None if matches!(id, Id::JsonDel | Id::JsonForget) => return Ok(Reply::Int(0)),
        None => return Err(missing_key()),
    };
    let target = Target { root: root(&record)?, path: &path, bytes_max: DOCUMENT_BYTES_MAX };
    let counted = |outcome: write::CommandResult<usize>| (outcome.change, count(outcome.result));
    let (event, (change, reply)) = match id {
        Id::JsonDel | Id::JsonForget => ("json.del", counted(write::delete(target, budget)?)),
        Id::JsonClear => ("json.clear", counted(write::clear(target, budget)?)),
        Id::JsonToggle => ("json.toggle", toggle(target, budget)?),
        Id::JsonNumincrby => ("json.numincrby", calculate(target, id, args, budget)?),
        Id::JsonNummultby => ("json.nummultby", calculate(target, id, args, budget)?),
        Id::JsonNumpowby => ("json.numpowby", calculate(target, id, args, budget)?),
        Id::JsonStrappend => ("json.strappend", append_string(target, args, budget)?),
        Id::JsonArrappend => ("json.arrappend", insert(target, None, args, budget)?),
        Id::JsonArrinsert => {
            ("json.arrinsert", insert(target, arguments::index(args, 3)?, args, budget)?)
        }
        Id::JsonArrtrim => ("json.arrtrim", trim(target, args, budget)?),
        Id::JsonArrpop => ("json.arrpop", pop(on, target, args, budget)?),
        _ => unreachable!("{id:?} does not modify a document"),
    };
    // Order matters: building the reply can fail, and a failed command must change nothing.
    stored::save(on, args.at(1), Some(record.brief()), change, event)?;
    Ok(reply)
}

/// Builds the reply for the dialect of `path`. `expected` names the type for the error message.
fn shape<T>(
    outcome: write::CommandResult<MatchResults<T>>,
    path: &Path,
    expected: &str,
    reply_for: &mut dyn FnMut(T) -> CommandResult,
) -> EditResult {
    if path.dialect() == Dialect::Legacy {
        let last = outcome.result.into_iter().flatten().next_back();
        return Ok((outcome.change, reply_for(last.ok_or_else(|| no_match(path, expected))?)?));
    }
    let mut replies = Vec::with_capacity(outcome.result.len());
    for result in outcome.result {
        replies.push(result.map_or(Ok(Reply::Nil), &mut *reply_for)?);
    }
    Ok((outcome.change, Reply::Array(replies)))
}

fn toggle(target: Target<'_>, budget: &mut Budget) -> EditResult {
    shape(write::toggle(target, budget)?, target.path, "a bool", &mut |new| {
        Ok(match target.path.dialect() {
            Dialect::Legacy => Reply::Bulk(new.to_string().into()),
            Dialect::JsonPath => Reply::Int(new.into()),
        })
    })
}

/// Replies with JSON text in both dialects: one number, or an array of numbers and nulls.
fn calculate(target: Target<'_>, id: Id, args: Args<'_>, budget: &mut Budget) -> EditResult {
    let operand = arguments::document(args.at(3), budget)?;
    let outcome = match id {
        Id::JsonNumincrby => write::increment(target, operand.root(), budget)?,
        Id::JsonNummultby => write::multiply(target, operand.root(), budget)?,
        _ => write::power(target, operand.root(), libm::pow, budget)?,
    };
    if target.path.dialect() == Dialect::Legacy {
        return shape(outcome, target.path, "a number", &mut |new| {
            Ok(Reply::Bulk(new.to_string().into()))
        });
    }
    budget.charge_slow_steps(outcome.result.len())?;
    let mut text = "[".to_owned();
    for (index, result) in outcome.result.iter().enumerate() {
        if index > 0 {
            text.push(',');
        }
        match result {
            Ok(number) => text.push_str(&number.to_string()),
            Err(_) => text.push_str("null"),
        }
    }
    text.push(']');
    Ok((outcome.change, Reply::Bulk(text.into())))
}

fn append_string(target: Target<'_>, args: Args<'_>, budget: &mut Budget) -> EditResult {
    let suffix = arguments::document(args.at(args.len() - 1), budget)?;
    let outcome = write::string_append(target, suffix.root(), budget)?;
    shape(outcome, target.path, "a string", &mut |length| Ok(count(length)))
}

/// Inserts the values before `index`, or appends them if the command has no index.
fn insert(
    target: Target<'_>,
    index: Option<i64>,
    args: Args<'_>,
    budget: &mut Budget,
) -> EditResult {
    let mut documents = Vec::new();
    let mut bytes = 0;
    for text in args.iter_from(if index.is_some() { 4 } else { 3 }) {
        let document = arguments::document(text, budget)?;
        bytes += document.root().as_bytes().len();
        if bytes > DOCUMENT_BYTES_MAX {
            return Err(Error::DocumentTooLarge(DOCUMENT_BYTES_MAX).into());
        }
        documents.push(document);
    }
    let values: Vec<_> = documents.iter().map(Document::root).collect();
    let outcome = match index {
        Some(index) => write::array_insert(target, index, &values, budget)?,
        None => write::array_append(target, &values, budget)?,
    };
    shape(outcome, target.path, "an array", &mut |length| Ok(count(length)))
}

fn trim(target: Target<'_>, args: Args<'_>, budget: &mut Budget) -> EditResult {
    let start = number::parse_or_error(args.at(3))?;
    let stop = number::parse_or_error(args.at(4))?;
    let outcome = write::array_trim(target, TrimRange { start, stop }, budget)?;
    shape(outcome, target.path, "an array", &mut |length| Ok(count(length)))
}

fn pop(
    on: &WriteContext<'_>,
    target: Target<'_>,
    args: Args<'_>,
    budget: &mut Budget,
) -> EditResult {
    let outcome = write::array_pop(target, arguments::index(args, 3)?.unwrap_or(-1), budget)?;
    // All elements share one size limit, because repeated matches multiply the reply.
    let mut options = PrintOptions::default();
    shape(outcome, target.path, "an array", &mut |element| {
        let Some(element) = element else { return Ok(Reply::Nil) };
        let text = match quorate_json::print(element, options, budget) {
            Err(Error::TextTooLarge(_)) => return Err(Error::TextTooLarge(TEXT_BYTES_MAX).into()),
            text => text?,
        };
        options.bytes_max -= text.len();
        on.store.metered().keep_reply(text.len())?;
        Ok(Reply::Bulk(text.into()))
    })
}
