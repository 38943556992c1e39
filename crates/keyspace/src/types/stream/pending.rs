//! Implements XPENDING, which summarizes or lists the pending entries of a consumer group.

use std::collections::BTreeMap;

use quorate_api::{Args, Kind, Reply};

use super::change::count;
use super::deliver::no_key_or_group;
use super::group::{Group, Groups};
use super::id::Range;
use super::release::NOBODY;
use super::view::StreamView;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;

/// `[IDLE min-idle-time] start end count [consumer]`.
struct XpendingArgs<'a> {
    idle_ms: u64,
    range: Range,
    count: usize,
    consumer: Option<&'a [u8]>,
}

impl<'a> XpendingArgs<'a> {
    fn parse(args: Args<'a>) -> Result<Option<Self>, crate::context::stop::EarlyExit> {
        if args.len() == 3 {
            return Ok(None);
        }
        if !(6..=9).contains(&args.len()) {
            return Err(Reply::syntax().into());
        }
        let (mut at, mut idle_ms) = (3, 0);
        if args.at(3).eq_ignore_ascii_case(b"IDLE") {
            idle_ms = u64::try_from(number::parse_or_error(args.at(4))?).unwrap_or(0);
            if args.len() < 8 {
                return Err(Reply::syntax().into());
            }
            at = 5;
        }
        let count = usize::try_from(number::parse_or_error(args.at(at + 2))?).unwrap_or(0);
        let range = Range::parse(args.at(at), args.at(at + 1))?;
        Ok(Some(Self { idle_ms, range, count, consumer: args.get(at + 3) }))
    }
}

/// XPENDING key group [[IDLE min-idle-time] start end count [consumer]].
pub(super) fn xpending(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let request = XpendingArgs::parse(args)?;
    let record = on.find_kind(args.at(1), Kind::Stream)?;
    let stream = record.as_ref().map(|record| StreamView::of(on.reader, record)).transpose()?;
    let groups = stream.and_then(|stream| stream.groups());
    let found = match groups {
        Some(groups) => groups.find(args.at(2))?.map(|group| (groups, group)),
        None => None,
    };
    let Some((groups, group)) = found else {
        return Err(no_key_or_group(args.at(1), args.at(2), ""));
    };
    match request {
        None => summary(groups, &group),
        Some(request) => listed(on, groups, &group, &request),
    }
}

fn summary(groups: Groups<'_>, group: &Group) -> CommandResult {
    let first = groups.pending_in(group.number, Range::ALL, 1, |_| true)?.pop();
    let (Some((first, _)), Some(last)) = (first, groups.last_pending(group.number)?) else {
        return Ok(Reply::Array(vec![Reply::Int(0), Reply::Nil, Reply::Nil, Reply::NilArray]));
    };
    let consumers = groups.consumers(group.number)?.into_iter();
    let consumers = consumers.filter(|consumer| consumer.pending > 0).map(|consumer| {
        let pending = Reply::Bulk(consumer.pending.to_string().into());
        Reply::Array(vec![Reply::Bulk(consumer.name.into()), pending])
    });
    let consumers = Reply::Array(consumers.collect());
    Ok(Reply::Array(vec![count(group.pending), first.reply(), last.reply(), consumers]))
}

fn listed(
    on: &ReadContext<'_>,
    groups: Groups<'_>,
    group: &Group,
    request: &XpendingArgs<'_>,
) -> CommandResult {
    let &XpendingArgs { idle_ms, range, count: most, consumer } = request;
    // The memory per listed entry: the pending entry itself, and five replies.
    const LISTED_BYTES: usize = 320;
    let listed = most.min(usize::try_from(group.pending).unwrap_or(usize::MAX));
    on.budgeted.keep(listed.saturating_mul(LISTED_BYTES))?;
    let is_idle =
        |pending: &super::group::PendingEntry| pending.idle_ms(on.now().wall_ms()) >= idle_ms;
    let found = match consumer {
        None => groups.pending_in(group.number, range, most, is_idle)?,
        Some(name) => match groups.number_of(group.number, name)? {
            Some(number) => groups.pending_of(group.number, number, range, most, is_idle)?,
            None => Vec::new(),
        },
    };
    let mut names = BTreeMap::new();
    let mut told = Vec::new();
    for (id, pending) in found {
        let name = match names.get(&pending.consumer) {
            Some(name) => Reply::clone(name),
            None => {
                let name = Reply::Bulk(groups.consumer(pending.consumer)?.name.into());
                names.insert(pending.consumer, name.clone());
                name
            }
        };
        let is_given_back = pending.delivered_ms == 0 && name == Reply::Bulk(NOBODY.into());
        let idle =
            if is_given_back { Reply::Int(-1) } else { count(pending.idle_ms(on.now().wall_ms())) };
        told.push(Reply::Array(vec![id.reply(), name, idle, count(pending.count)]));
    }
    Ok(Reply::Array(told))
}
