//! Translates each SCRIPT subcommand into a separate node command. For SCRIPT KILL, see
//! [`crate::commands::admin`].

use quorate_api::{Args, CommandId, OwnedArgs, Reply, command};

use super::{ReplyConversion, RewrittenCommand};
use crate::commands::help;
use crate::words::is;

pub(super) fn translate(args: Args<'_>) -> Result<RewrittenCommand, Reply> {
    let name = args.at(1);
    let id = match name {
        _ if is(name, "LOAD") => CommandId::ScriptLoad,
        _ if is(name, "EXISTS") => CommandId::ScriptExists,
        _ if is(name, "FLUSH") => {
            let is_known = args.get(2).is_none_or(|how| is(how, "ASYNC") || is(how, "SYNC"));
            if !is_known || args.len() > 3 {
                return Err(Reply::err("SCRIPT FLUSH only support SYNC|ASYNC option"));
            }
            CommandId::ScriptFlush
        }
        _ if is(name, "HELP") => return Err(help::help("SCRIPT")),
        _ => return Err(Reply::err("SCRIPT KILL is not allowed inside a transaction")),
    };
    let spec = command::spec(id);
    let words = if id == CommandId::ScriptFlush { args.len() } else { 2 };
    let args = OwnedArgs::new([spec.name.as_bytes()].into_iter().chain(args.iter_from(words)));
    Ok(RewrittenCommand { spec, args, finish: ReplyConversion::Plain })
}
