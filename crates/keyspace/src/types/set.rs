//! Dispatches the commands of the set type, which stores distinct members under one key.

mod algebra;
mod change;
mod data_type;
mod read;

pub(crate) use change::add;
use quorate_api::{Args, CommandId as Id};

pub(crate) use self::data_type::TYPE;
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;

/// Executes a set write. Returns `None` for any other command.
pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Sadd => change::sadd(on, args),
        Id::Srem => change::srem(on, args),
        Id::Smove => change::smove(on, args),
        Id::Spop => change::spop(on, args),
        Id::Sinterstore | Id::Sunionstore | Id::Sdiffstore => algebra::store(on, id, args),
        _ => return None,
    })
}

/// Executes a set read. Returns `None` for any other command.
pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Sismember => read::sismember(on, args),
        Id::Smismember => read::smismember(on, args),
        Id::Scard => read::scard(on, args),
        Id::Smembers => read::smembers(on, args),
        Id::Srandmember => read::srandmember(on, args),
        Id::Sscan => read::sscan(on, args),
        Id::Sinter | Id::Sunion | Id::Sdiff => algebra::read(on, id, args),
        Id::Sintercard => algebra::sintercard(on, args),
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
