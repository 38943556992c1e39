//! Dispatches the commands of the sorted set type, whose members are ordered by score and then by
//! name.
//!
//! [`members`] modifies a sorted set, [`slice`] iterates over a range of members, [`order`] defines
//! the score index of a large set, and [`combine`] computes unions, intersections and differences.

mod change;
mod combine;
mod data_type;
pub(crate) mod fences;
pub(crate) mod geo;
mod known_fences;
mod members;
mod order;
mod read;
mod read_set;
mod request;
pub(crate) mod score;
mod slice;

use quorate_api::{Args, CommandId as Id, Kind};
use quorate_engine::Reader;

pub(crate) use self::change::{adds_one, first_score};
pub(crate) use self::data_type::TYPE;
use self::order::Direction;
pub(crate) use self::read::members_in_order;
pub use self::read_set::FenceGrowth;
use self::request::RangeKind;
pub(crate) use self::score::parse_weight;
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::Record;
use crate::layout::space::KeyBuf;
use crate::types::dictionary::{CollectionMeta, CollectionView};
use crate::types::returns::with_former_expiry;

/// Executes a sorted set write. Returns `None` for any other command.
pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Zadd | Id::Zincrby => change::zadd(on, id, args),
        Id::ZsetReturn => with_former_expiry(on, args.at(1), |on| change::zadd(on, Id::Zadd, args)),
        Id::Zrem => change::zrem(on, args),
        Id::Zremrangebyrank => change::zremrange(on, RangeKind::Rank, args),
        Id::Zremrangebyscore => change::zremrange(on, RangeKind::Score, args),
        Id::Zremrangebylex => change::zremrange(on, RangeKind::Name, args),
        Id::Zpopmin => change::zpop(on, Direction::Up, args),
        Id::Zpopmax => change::zpop(on, Direction::Down, args),
        Id::Zmpop => change::zmpop(on, 1, args),
        Id::Bzpopmin => change::bzpop(on, Direction::Up, args),
        Id::Bzpopmax => change::bzpop(on, Direction::Down, args),
        Id::Bzmpop => change::bzmpop(on, args),
        Id::Zrangestore => change::zrangestore(on, args),
        _ => return combine::write(on, id, args),
    })
}

/// Executes a sorted set read. Returns `None` for any other command.
pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Zscore => read::zscore(on, args),
        Id::Zmscore => read::zmscore(on, args),
        Id::Zcard => read::zcard(on, args),
        Id::Zrank => read::zrank(on, Direction::Up, args),
        Id::Zrevrank => read::zrank(on, Direction::Down, args),
        Id::Zcount => read::zcount(on, RangeKind::Score, args),
        Id::Zlexcount => read::zcount(on, RangeKind::Name, args),
        Id::Zrange
        | Id::Zrevrange
        | Id::Zrangebyscore
        | Id::Zrevrangebyscore
        | Id::Zrangebylex
        | Id::Zrevrangebylex => read::zrange(on, id, args),
        Id::Zrandmember => read::zrandmember(on, args),
        Id::Zscan => read::zscan(on, args),
        _ => return combine::read(on, id, args),
    })
}

/// Estimates how many members ZRANGESTORE copies from the set with this record.
pub(crate) fn reach(reader: &dyn Reader, record: &Record<'_>, args: Args<'_>) -> u64 {
    let reach = || {
        if record.kind() != Kind::Zset {
            return Ok(0);
        }
        let set = CollectionView::of(reader, record)?;
        Ok::<_, EarlyExit>(change::source(args)?.slice(&set)?.reach(&set)?)
    };
    // Ignore errors here: they are reported when the command is applied.
    reach().unwrap_or_default()
}

/// Predicts which score index records of a large set a command will remove and add for its last
/// member, and returns their two keys. `old` is that member's current encoded score.
pub(crate) fn places(
    set: &CollectionMeta,
    id: Id,
    args: Args<'_>,
    old: Option<&[u8]>,
) -> [Option<KeyBuf>; 2] {
    let last = args.len().saturating_sub(1);
    let old = old.and_then(|old| score::decode(old).ok());
    let given = || score::parse(args.at(last.saturating_sub(1)));
    let new = match id {
        Id::Zadd => given(),
        Id::Zincrby => given().map(|increment| increment + old.unwrap_or_default()),
        _ => None,
    };
    [old, new].map(|score| Some(order::member_key(set, score?, args.at(last))))
}

#[cfg(test)]
mod tests;
