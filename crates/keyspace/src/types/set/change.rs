//! Implements the set write commands SADD, SREM, SMOVE and SPOP.

use quorate_api::{Args, Kind, Reply};
use quorate_engine::EngineError;

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::CommandResult;
use crate::context::stop::wrong_type;
use crate::store::chance::SplitMix;
use crate::store::event::KeyspaceEvent;
use crate::types::editing::CollectionEditor;
use crate::types::gathered::MemberBuffer;
use crate::types::random;

/// Adds a member; false when it already existed, which changes nothing.
pub(crate) fn add(
    on: &mut WriteContext<'_>,
    to: &mut CollectionEditor<'_>,
    member: &[u8],
) -> Result<bool, EngineError> {
    // Update the encoding before adding, because it decides how many members the compact form may
    // have. If the member already exists, the encoding was updated when it was added.
    if number::parse(member).is_none() {
        to.note_text();
    }
    to.add(on, member, b"")
}

/// Adds distinct members to an empty set.
pub(super) fn fill(
    on: &mut WriteContext<'_>,
    set: &mut CollectionEditor<'_>,
    members: &mut MemberBuffer,
) -> Result<(), EngineError> {
    if members.iter().any(|(member, _)| number::parse(member).is_none()) {
        set.note_text();
    }
    set.fill(on, members, |_| b"")
}

/// SADD key member [member ...].
pub(super) fn sadd(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut set = CollectionEditor::open(on, args.at(1), Kind::Set)?;
    let mut added = 0;
    for (nth, member) in args.iter_from(2).enumerate() {
        set.expect(on, nth, args.iter_from(2 + nth));
        added += i64::from(add(on, &mut set, member)?);
    }
    set.close_as(on, KeyspaceEvent::set("sadd"))?;
    Ok(Reply::Int(added))
}

/// SREM key member [member ...].
pub(super) fn srem(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut set = CollectionEditor::open(on, args.at(1), Kind::Set)?;
    let mut removed = 0;
    for (nth, member) in args.iter_from(2).enumerate() {
        set.expect(on, nth, args.iter_from(2 + nth));
        removed += i64::from(set.remove(on, member)?);
    }
    set.close_as(on, KeyspaceEvent::set("srem"))?;
    Ok(Reply::Int(removed))
}

/// SMOVE source destination member.
pub(super) fn smove(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let (from, to, member) = (args.at(1), args.at(2), args.at(3));
    let mut source = CollectionEditor::open(on, from, Kind::Set)?;
    let place = on.place(to);
    if source.len() > 0 && on.find(&place)?.is_some_and(|record| record.kind() != Kind::Set) {
        return Err(wrong_type());
    }
    if from == to {
        return Ok(Reply::Int(i64::from(source.get(on, member)?.is_some())));
    }
    if !source.remove(on, member)? {
        return Ok(Reply::Int(0));
    }
    source.close_as(on, KeyspaceEvent::set("srem"))?;
    let mut destination = CollectionEditor::open(on, to, Kind::Set)?;
    add(on, &mut destination, member)?;
    destination.close_as(on, KeyspaceEvent::set("sadd"))?;
    Ok(Reply::Int(1))
}

/// SPOP key [count].
pub(super) fn spop(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let count = match args.get(2) {
        None => None,
        Some(_) if args.len() > 3 => return Err(Reply::syntax().into()),
        Some(count) => {
            let count = number::parse(count).and_then(|count| u64::try_from(count).ok());
            let out_of_range = || Reply::err("value is out of range, must be positive");
            Some(count.ok_or_else(out_of_range)?)
        }
    };
    let mut set = CollectionEditor::open(on, args.at(1), Kind::Set)?;
    let mut chance = SplitMix::new(on.random());
    let reply = if let Some(count) = count {
        let popped = random::different(
            &set.dictionary(on),
            count,
            random::DrawCost::REPLICATED,
            &mut chance,
        )?;
        let members = popped.iter().map(|(member, _)| pop(on, &mut set, member));
        Reply::Set(members.collect::<Result<_, _>>()?)
    } else {
        let popped = random::one(&set.dictionary(on), &mut chance)?;
        popped.map_or(Ok(Reply::Nil), |(member, _)| pop(on, &mut set, &member))?
    };
    set.close_as(on, KeyspaceEvent::set("spop"))?;
    Ok(reply)
}

fn pop(
    on: &mut WriteContext<'_>,
    set: &mut CollectionEditor<'_>,
    member: &[u8],
) -> Result<Reply, EngineError> {
    set.remove_found(on, member)?;
    Ok(on.copies.uncounted_reply(member))
}
