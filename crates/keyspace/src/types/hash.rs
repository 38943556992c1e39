//! Dispatches the commands of the hash type, which stores fields and their values under one key.
//!
//! HLEN and HRANDFIELD exclude expired fields that housekeeping has not removed yet. Redis counts
//! such fields in HLEN, but that would contradict HGET at the same revision.

pub(crate) mod change;
mod data_type;
pub(crate) mod expiry;
mod fields;
pub(crate) mod read;
pub(crate) mod times;

use quorate_api::{Args, CommandId as Id};

pub(crate) use self::data_type::TYPE;
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;

/// Executes a hash write. Returns `None` for any other command.
pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Hset | Id::Hmset => change::hset(on, id, args),
        Id::Hsetnx => change::hsetnx(on, args),
        Id::Hdel => change::hdel(on, args),
        Id::Hincrby => change::hincrby(on, args),
        Id::Hincrbyfloat => change::hincrbyfloat(on, args),
        Id::Hexpire | Id::Hpexpire | Id::Hexpireat | Id::Hpexpireat => times::hexpire(on, id, args),
        Id::Hpersist => times::hpersist(on, args),
        Id::Hsetex => fields::hsetex(on, args),
        Id::Hgetex => fields::hgetex(on, args),
        Id::Hgetdel => fields::hgetdel(on, args),
        _ => return None,
    })
}

/// Executes a hash read. Returns `None` for any other command.
pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Hget => read::hget(on, args),
        Id::Hmget => read::hmget(on, args),
        Id::Hexists => read::hexists(on, args),
        Id::Hstrlen => read::hstrlen(on, args),
        Id::Hlen => read::hlen(on, args),
        Id::Hgetall => read::hgetall(on, args),
        Id::Hkeys => read::hkeys(on, args),
        Id::Hvals => read::hvals(on, args),
        Id::Hscan => read::hscan(on, args),
        Id::Hrandfield => read::hrandfield(on, args),
        Id::Httl | Id::Hpttl | Id::Hexpiretime | Id::Hpexpiretime => times::httl(on, id, args),
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
