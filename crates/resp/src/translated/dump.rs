//! DUMP: a value as RESTORE takes it, here and in Redis.

use quorate_api::{Args, CommandId, OwnedArgs, Reply, command};

use super::content::Content;
use super::{Finish, Translation, payload};

/// Translates DUMP. While the cluster's format has only strings, it uses GET, which older members
/// know.
pub(super) fn translate(args: Args<'_>, format: u64) -> Translation {
    let content = command::spec(CommandId::KvContent);
    let spec = if format < content.format { command::spec(CommandId::Get) } else { content };
    let args = OwnedArgs::new([spec.name.as_bytes(), args.at(1)]);
    Translation { spec, args, finish: Finish::Dump }
}

pub(super) fn reply(value: &Reply) -> Reply {
    match Content::of_reply(value) {
        Ok(None) => Reply::Nil,
        Ok(Some(content)) => Reply::Bulk(payload::of(&content).into()),
        Err(error) => Reply::Error(error),
    }
}
