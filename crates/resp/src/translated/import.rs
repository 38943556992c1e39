//! Translates each IMPORT subcommand into a separate node command.

use quorate_api::prefix::Prefix;
use quorate_api::{Args, CommandId, OwnedArgs, OwnedCall, Reply, Watch, command};

use super::{ReplyConversion, RewrittenCommand};
use crate::commands::help;
use crate::decode::integer;
use crate::words::is;

pub(super) fn translate(args: Args<'_>) -> Result<RewrittenCommand, Reply> {
    let id = match args.at(1) {
        name if is(name, "CACHES") => CommandId::CacheList,
        name if is(name, "STATUS") => CommandId::ImportStatus,
        name if is(name, "STEP") => CommandId::ImportStep,
        name if is(name, "END") => CommandId::ImportEnd,
        _ => return Err(help::help("IMPORT")),
    };
    let spec = command::spec(id);
    let args = OwnedArgs::new([spec.name.as_bytes()].into_iter().chain(args.iter_from(2)));
    let finish =
        if id == CommandId::CacheList { ReplyConversion::Caches } else { ReplyConversion::Plain };
    Ok(RewrittenCommand { spec, args, finish })
}

/// Builds the reply to IMPORT CACHES: converts the node's encoded list of cache key prefixes into
/// pairs of a database and a prefix.
pub(super) fn caches(reply: &Reply) -> Reply {
    let prefixes = match reply {
        Reply::Bulk(bytes) => Prefix::decode_all(bytes),
        _ => None,
    };
    let Some(prefixes) = prefixes else {
        return Reply::err("the node returned a malformed cache list; please report this bug");
    };
    let pair =
        |it: &Prefix| Reply::Array(vec![Reply::Int(it.db().into()), Reply::bulk(it.bytes())]);
    Reply::Array(prefixes.iter().map(pair).collect())
}

/// Returns the watch that a transaction needs if `call` is IMPORT STEP. The watch aborts the
/// transaction unless the step that `call` names as its predecessor is the last recorded step.
pub(crate) fn watch(call: &OwnedCall) -> Option<Watch> {
    // A non-numeric argument matches no step, so the transaction aborts.
    let previous = || integer(call.args.as_args().at(1)).map_or(u64::MAX, i64::cast_unsigned);
    (call.spec.id == CommandId::ImportStep).then(|| Watch::of_import(previous()))
}
