//! Translates each FUNCTION subcommand into a separate node command. For FUNCTION KILL, see
//! [`crate::commands::admin`].

use quorate_api::functions::{self, RestorePolicy, RunningFunction};
use quorate_api::limits::{ARGS_MAX, LIBRARIES_BYTES_MAX};
use quorate_api::{Args, CommandId, OwnedArgs, Reply, command};
use quorate_rdb::{Cause, libraries};

use super::{ReplyConversion, RewrittenCommand};
use crate::commands::help;
use crate::words::{is, shown};

pub(super) fn translate(args: Args<'_>) -> Result<RewrittenCommand, Reply> {
    match args.at(1) {
        name if is(name, "LOAD") => load(args),
        name if is(name, "DELETE") => Ok(ask(CommandId::FunctionDelete, &[args.at(2)])),
        name if is(name, "FLUSH") => flush(args),
        name if is(name, "LIST") => list(args),
        name if is(name, "DUMP") => Ok(RewrittenCommand {
            finish: ReplyConversion::FunctionDump,
            ..ask(CommandId::FunctionDump, &[])
        }),
        name if is(name, "RESTORE") => restore(args),
        name if is(name, "STATS") => Ok(stats(None, false)),
        name if is(name, "HELP") => Err(help::help("FUNCTION")),
        _ => Err(Reply::err("FUNCTION KILL is not allowed inside a transaction")),
    }
}

fn ask(id: CommandId, words: &[&[u8]]) -> RewrittenCommand {
    let spec = command::spec(id);
    let args = OwnedArgs::new([spec.name.as_bytes()].iter().chain(words));
    RewrittenCommand { spec, args, finish: ReplyConversion::Plain }
}

/// Rewrites a library change so that it succeeds if it has already been applied. Cluster clients
/// send the change to every master, but the masters of a sharded cluster share their libraries.
pub(crate) fn repeatable(translation: RewrittenCommand) -> RewrittenCommand {
    let args = translation.args.as_args();
    match translation.spec.id {
        id @ (CommandId::FunctionLoad | CommandId::FunctionRestore)
            if args.at(1) == RestorePolicy::Append.word() =>
        {
            ask(id, &Vec::from_iter([functions::REPEAT].into_iter().chain(args.iter_from(2))))
        }
        CommandId::FunctionDelete => {
            RewrittenCommand { finish: ReplyConversion::FunctionGone, ..translation }
        }
        _ => translation,
    }
}

fn too_many_arguments(args: Args<'_>) -> Reply {
    let name = shown(args.at(1));
    Reply::err(format!(
        "unknown subcommand or wrong number of arguments for '{name}'. Try FUNCTION HELP."
    ))
}

fn load(args: Args<'_>) -> Result<RewrittenCommand, Reply> {
    let mut options = args.iter_from(2).take(args.len() - 3);
    if let Some(unknown) = options.find(|option| !is(option, "REPLACE")) {
        return Err(Reply::err(format!("Unknown option given: {}", shown(unknown))));
    }
    let policy = if args.len() > 3 { RestorePolicy::Replace } else { RestorePolicy::Append };
    Ok(ask(CommandId::FunctionLoad, &[policy.word(), args.at(args.len() - 1)]))
}

fn flush(args: Args<'_>) -> Result<RewrittenCommand, Reply> {
    if args.len() > 3 {
        return Err(too_many_arguments(args));
    }
    if !args.get(2).is_none_or(|how| is(how, "ASYNC") || is(how, "SYNC")) {
        return Err(Reply::err("FUNCTION FLUSH only supports SYNC|ASYNC option"));
    }
    Ok(ask(CommandId::FunctionFlush, &[]))
}

fn list(args: Args<'_>) -> Result<RewrittenCommand, Reply> {
    let (mut options, mut pattern, mut with_code) = (args.iter_from(2), None, None);
    while let Some(option) = options.next() {
        if with_code.is_none() && is(option, "WITHCODE") {
            with_code = Some(option);
        } else if pattern.is_none() && is(option, "LIBRARYNAME") {
            let missing = || Reply::err("library name argument was not given");
            pattern = Some(options.next().ok_or_else(missing)?);
        } else {
            return Err(Reply::err(format!("Unknown argument {}", shown(option))));
        }
    }
    let words = [pattern.unwrap_or(b"*")].into_iter().chain(with_code);
    Ok(ask(CommandId::FunctionList, &Vec::from_iter(words)))
}

fn restore(args: Args<'_>) -> Result<RewrittenCommand, Reply> {
    if args.len() > 4 {
        return Err(too_many_arguments(args));
    }
    let policy = args
        .get(3)
        .map_or(Some(RestorePolicy::Append), RestorePolicy::from_word)
        .ok_or_else(|| {
            Reply::err(
                "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            )
        })?;
    let codes = libraries::read(args.at(2)).map_err(|error| match error.cause {
        Cause::Checksum => Reply::err("DUMP payload version or checksum are wrong"),
        Cause::UnknownType(_) => Reply::err("given type is not a function"),
        Cause::TooLong { .. } => Reply::err(functions::too_large()),
        _ => Reply::err(format!("failed loading the given functions payload: {error}")),
    })?;
    const _: () = assert!(LIBRARIES_BYTES_MAX / functions::OVERHEAD_BYTES < ARGS_MAX);
    let bytes: usize = codes.iter().map(|code| functions::OVERHEAD_BYTES + code.len()).sum();
    if bytes > LIBRARIES_BYTES_MAX {
        return Err(Reply::err(functions::too_large()));
    }
    let words = [policy.word()].into_iter().chain(codes.iter().map(Vec::as_slice));
    Ok(ask(CommandId::FunctionRestore, &Vec::from_iter(words)))
}

/// Builds the payload of FUNCTION DUMP from the node's list of libraries.
pub(super) fn dumped(reply: Reply) -> Reply {
    let Reply::Array(libraries) = &reply else { return reply };
    let codes = libraries.iter().filter_map(|library| match library {
        Reply::Bulk(code) => Some(&**code),
        _ => None,
    });
    Reply::Bulk(libraries::dump(codes).into())
}

/// Translates FUNCTION STATS. `running` is the function that the node is executing, if any.
pub(crate) fn stats(
    mut running: Option<RunningFunction>,
    shows_arguments: bool,
) -> RewrittenCommand {
    // Redact everything after FCALL and the function's name: these are another client's keys and
    // values.
    if let Some(running) = running.as_mut().filter(|it| !shows_arguments && it.command.len() > 2) {
        running.command.splice(2.., [crate::diagnostics::REDACTED.into()]);
    }
    let finish = ReplyConversion::FunctionStats(running.map(Box::new));
    RewrittenCommand { finish, ..ask(CommandId::FunctionStats, &[]) }
}

/// Builds the reply to FUNCTION STATS from the node's `counts` of libraries and functions.
pub(super) fn stated(running: Option<&RunningFunction>, counts: Reply) -> Reply {
    let field = |name: &'static str, value| (Reply::Bulk(name.into()), value);
    let running = running.map_or(Reply::Nil, |RunningFunction { name, command, duration }| {
        Reply::Map(vec![
            field("name", Reply::Bulk(name.clone())),
            field("command", Reply::Array(command.iter().cloned().map(Reply::Bulk).collect())),
            field("duration_ms", Reply::Int(duration.as_millis().try_into().unwrap_or(i64::MAX))),
        ])
    });
    let engines = Reply::Map(vec![field("LUA", counts)]);
    Reply::Map(vec![field("running_script", running), field("engines", engines)])
}
