//! Implements the reads that return JSON text: JSON.GET and JSON.MGET.

use quorate_api::{Args, Kind, Reply};
use quorate_json::limits::{PATH_BYTES_MAX, TEXT_BYTES_MAX};
use quorate_json::{Budget, Error, PrintOptions, read};

use super::{arguments, root};
use crate::context::budget::reply_too_large;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, wrong_arity};

/// JSON.GET key [INDENT indent] [NEWLINE newline] [SPACE space] [path ...].
pub(super) fn get(on: &ReadContext<'_>, args: Args<'_>, budget: &mut Budget) -> CommandResult {
    let mut options = compact(on);
    let mut paths = Vec::new();
    let mut path_bytes = 0;
    let mut positions = 2..args.len();
    while let Some(at) = positions.next() {
        arguments::refuse_format(args, at)?;
        let is = |name: &str| args.at(at).eq_ignore_ascii_case(name.as_bytes());
        let mut value =
            || positions.next().map(|at| args.at(at)).ok_or_else(|| wrong_arity(on.name));
        if is("INDENT") {
            options.indent = value()?;
        } else if is("NEWLINE") {
            options.newline = value()?;
        } else if is("SPACE") {
            options.space = value()?;
        } else if !is("NOESCAPE") {
            // A parsed path is far larger than its text, so all paths share the size limit.
            path_bytes += args.at(at).len();
            if path_bytes > PATH_BYTES_MAX {
                return Err(Error::PathTooComplex.into());
            }
            paths.push(arguments::path(args.get(at), budget)?);
        }
    }
    let Some(record) = on.find(args.at(1))? else { return Ok(Reply::Nil) };
    text_reply(on, read::get(root(&record)?, &paths, options, budget))
}

/// JSON.MGET key [key ...] path. A key without a document or without the path yields null.
pub(super) fn mget(on: &ReadContext<'_>, args: Args<'_>, budget: &mut Budget) -> CommandResult {
    let paths = [arguments::path(args.get(args.len() - 1), budget)?];
    let mut replies = Vec::new();
    for key in args.iter_from(1).take(args.len() - 2) {
        let Some(record) = on.find(key)?.filter(|record| record.kind() == Kind::Json) else {
            replies.push(Reply::Nil);
            continue;
        };
        replies.push(match read::get(root(&record)?, &paths, compact(on), budget) {
            Err(Error::PathNotFound(_)) => Reply::Nil,
            text => text_reply(on, text)?,
        });
    }
    Ok(Reply::Array(replies))
}

fn compact(on: &ReadContext<'_>) -> PrintOptions<'static> {
    PrintOptions { bytes_max: on.budgeted.reply_bytes(), ..PrintOptions::default() }
}

fn text_reply(on: &ReadContext<'_>, text: Result<Vec<u8>, Error>) -> CommandResult {
    let text = match text {
        Err(Error::TextTooLarge(..TEXT_BYTES_MAX)) => return Err(reply_too_large().into()),
        text => text?,
    };
    on.budgeted.keep(text.len())?;
    Ok(Reply::Bulk(text.into()))
}
