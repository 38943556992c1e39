//! Implements XCLAIM and XAUTOCLAIM, which transfer pending entries from one consumer to another.

use quorate_api::{Args, Reply};
use quorate_engine::EngineError;

use super::deliver::{group_of, no_key_or_group};
use super::editing::StreamEditor;
use super::entry::ReplyBudget;
use super::group::PendingEntry;
use super::id::{DefaultSeq, Range, StreamId};
use super::sharing::GroupEditor;
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit};

/// How many pending entries XAUTOCLAIM checks for each one that it may claim.
const ATTEMPTS: usize = 10;
/// The highest COUNT that XAUTOCLAIM accepts.
const COUNT_MAX: i64 = i64::MAX / 16;

/// The options for claimed entries.
#[derive(Debug)]
struct ClaimOptions {
    /// The minimum idle time. Entries that were delivered more recently are not claimed.
    idle_ms: u64,
    /// The delivery time to record for the claimed entries.
    delivered_ms: u64,
    /// RETRYCOUNT: the delivery count to set, if given.
    count: Option<u64>,
    /// Only the IDs are returned, and this does not count as a delivery.
    only_ids: bool,
    /// Entries that are not pending become pending.
    force: bool,
    returned: ReplyBudget,
}

/// The result of trying to claim one ID.
enum ClaimOutcome {
    Claimed(Reply),
    /// The entry was deleted, and is no longer pending.
    Deleted,
    /// The entry was not claimed.
    Left,
}

impl ClaimOptions {
    fn idle_ms(text: &[u8], name: &str) -> Result<u64, EarlyExit> {
        let wrong =
            || EarlyExit::from(Reply::err(format!("Invalid min-idle-time argument for {name}")));
        let idle_ms = number::parse(text).ok_or_else(wrong)?;
        Ok(u64::try_from(idle_ms).unwrap_or(0))
    }

    fn claim(
        &mut self,
        on: &mut WriteContext<'_>,
        stream: &StreamEditor<'_>,
        sharing: &mut GroupEditor<'_>,
        consumer: u32,
        id: StreamId,
    ) -> Result<ClaimOutcome, EngineError> {
        let old = sharing.pending(on, id)?;
        let Some(entry) = stream.view(on).get(id, on.copies)? else {
            let Some(old) = old else { return Ok(ClaimOutcome::Left) };
            sharing.forget(on, id, old)?;
            return Ok(ClaimOutcome::Deleted);
        };
        let is_ripe = match old {
            Some(old) => old.idle_ms(on.now().wall_ms()) >= self.idle_ms,
            None => self.force,
        };
        if !is_ripe {
            return Ok(ClaimOutcome::Left);
        }
        // An entry that was not pending (FORCE) counts one delivery for being claimed, and another
        // for being returned.
        let before = old.map_or(1, |old| old.count);
        let again = if self.only_ids { before } else { before.saturating_add(1) };
        let count = self.count.unwrap_or(again);
        let new = PendingEntry { consumer, delivered_ms: self.delivered_ms, count };
        sharing.give(on, id, old, new)?;
        sharing.consumer(on, consumer)?.active_ms = Some(on.now().wall_ms());
        let told = if self.only_ids { id.reply() } else { self.returned.add(on, &entry)? };
        Ok(ClaimOutcome::Claimed(told))
    }
}

/// XCLAIM key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds]
/// [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID lastid].
pub(super) fn xclaim(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let stream = StreamEditor::open(on, args.at(1))?;
    let Some(mut sharing) = group_of(on, &stream, args.at(2))? else {
        return Err(no_key_or_group(args.at(1), args.at(2), ""));
    };
    let now_ms = on.now().wall_ms();
    let mut claim = ClaimOptions {
        idle_ms: ClaimOptions::idle_ms(args.at(4), "XCLAIM")?,
        delivered_ms: now_ms,
        count: None,
        only_ids: false,
        force: false,
        returned: ReplyBudget::default(),
    };
    let id = |text: &[u8]| StreamId::parse_strict(text, DefaultSeq::First).ok();
    let ids: Vec<_> = args.iter_from(5).map_while(id).collect();
    let mut rest = args.iter_from(5 + ids.len());
    let mut last = StreamId::MIN;
    while let Some(word) = rest.next() {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let has_more = rest.len() > 0;
        if is("FORCE") {
            claim.force = true;
        } else if is("JUSTID") {
            claim.only_ids = true;
        } else if has_more && is("LASTID") {
            last = StreamId::parse_strict(rest.next().unwrap_or_default(), DefaultSeq::First)?;
        } else if has_more && (is("IDLE") || is("TIME") || is("RETRYCOUNT")) {
            let name = String::from_utf8_lossy(word).to_uppercase();
            let number = number::parse(rest.next().unwrap_or_default())
                .ok_or_else(|| Reply::err(format!("Invalid {name} option argument for XCLAIM")))?;
            if is("RETRYCOUNT") {
                claim.count = u64::try_from(number).ok();
            } else {
                let now = now_ms.cast_signed();
                let time = if is("IDLE") { now.saturating_sub(number) } else { number };
                // If the time is invalid or in the future, the current time is used.
                let time = u64::try_from(time).ok().filter(|time| *time <= now_ms);
                claim.delivered_ms = time.unwrap_or(now_ms);
            }
        } else {
            let word = String::from_utf8_lossy(word);
            return Ok(Reply::err(format!("Unrecognized XCLAIM option '{word}'")));
        }
    }
    sharing.group.last = sharing.group.last.max(last);
    let consumer = sharing.see(on, args.at(3))?;
    let mut claimed = Vec::new();
    for id in ids {
        if claim.returned.is_enough(on) {
            break;
        }
        if let ClaimOutcome::Claimed(told) = claim.claim(on, &stream, &mut sharing, consumer, id)? {
            claimed.push(told);
        }
    }
    sharing.close(on)?;
    Ok(Reply::Array(claimed))
}

/// XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID].
pub(super) fn xautoclaim(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut claim = ClaimOptions {
        idle_ms: ClaimOptions::idle_ms(args.at(4), "XAUTOCLAIM")?,
        delivered_ms: on.now().wall_ms(),
        count: None,
        only_ids: false,
        force: false,
        returned: ReplyBudget::default(),
    };
    let mut next = Range::parse_first(args.at(5))?;
    let (mut count, mut rest) = (100, args.iter_from(6));
    while let Some(word) = rest.next() {
        if word.eq_ignore_ascii_case(b"COUNT") && rest.len() > 0 {
            let number = number::parse(rest.next().unwrap_or_default());
            let Some(number @ 1..=COUNT_MAX) = number else {
                return Ok(Reply::err("COUNT must be > 0"));
            };
            count = usize::try_from(number).unwrap_or(usize::MAX);
        } else if word.eq_ignore_ascii_case(b"JUSTID") {
            claim.only_ids = true;
        } else {
            return Err(Reply::syntax().into());
        }
    }
    let stream = StreamEditor::open(on, args.at(1))?;
    let Some(mut sharing) = group_of(on, &stream, args.at(2))? else {
        return Err(no_key_or_group(args.at(1), args.at(2), ""));
    };
    let consumer = sharing.see(on, args.at(3))?;
    let (mut claimed, mut deleted) = (Vec::new(), Vec::new());
    let mut attempts = count.saturating_mul(ATTEMPTS);
    let group = sharing.group.number;
    let all = |on: &WriteContext<'_>, sharing: &GroupEditor<'_>, first, count| {
        sharing.groups(on).pending_in(group, Range::from(first), count, |_| true)
    };
    // Check only as many entries at a time as may still be claimed, so that few are checked
    // needlessly.
    let end = 'all: loop {
        let wanted = (count - claimed.len() - deleted.len()).min(attempts);
        let some = all(on, &sharing, next, wanted.max(1))?;
        let Some((first, _)) = some.first() else { break StreamId::MIN };
        if wanted == 0 {
            break *first;
        }
        attempts -= some.len();
        for (id, _) in some {
            if claim.returned.is_enough(on) {
                break 'all id;
            }
            match claim.claim(on, &stream, &mut sharing, consumer, id)? {
                ClaimOutcome::Claimed(told) => claimed.push(told),
                ClaimOutcome::Deleted => deleted.push(id.reply()),
                ClaimOutcome::Left => {}
            }
            let Some(behind) = id.next() else { break 'all StreamId::MIN };
            next = behind;
        }
    };
    sharing.close(on)?;
    Ok(Reply::Array(vec![end.reply(), Reply::Array(claimed), Reply::Array(deleted)]))
}
