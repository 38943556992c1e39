//! Implements the internal commands KV.GET, KV.PUT, KV.DELETE and REVISIONS. They expose the
//! revisions of keys, which Quorate's front-ends need for HTTP ETags and for WATCH.

use quorate_api::{Args, Reply};
use quorate_engine::EngineError;

use crate::context::applying::{StringExpiry, WriteContext};
use crate::context::expiry::{TimeBase, invalid};
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::{Record, RecordSummary};
use crate::store::KeyLocation;

/// The condition of a KV.PUT or KV.DELETE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    /// No condition.
    None,
    /// `*`: the key must be absent (`If-None-Match: *`).
    Absent,
    /// `+`: the key must exist (`If-Match: *`).
    Present,
    /// The key must have this revision (`If-Match: "..."`).
    Revision(u64),
}

impl Condition {
    fn parse(text: &[u8]) -> Result<Self, EarlyExit> {
        match text {
            b"" => Ok(Self::None),
            b"*" => Ok(Self::Absent),
            b"+" => Ok(Self::Present),
            text => {
                let revision = number::parse_u64(text).map(Self::Revision);
                revision.ok_or_else(|| Reply::err("invalid condition").into())
            }
        }
    }

    fn holds(self, found: Option<u64>) -> bool {
        match self {
            Self::None => true,
            Self::Absent => found.is_none(),
            Self::Present => found.is_some(),
            Self::Revision(revision) => found == Some(revision),
        }
    }
}

/// The record at `place`, and its revision if `condition` may need it (else 0).
fn find(
    on: &mut WriteContext<'_>,
    place: &KeyLocation<'_>,
    condition: Condition,
) -> Result<Option<(RecordSummary, u64)>, EngineError> {
    if condition == Condition::None {
        return Ok(on.find_brief(place)?.map(|old| (old, 0)));
    }
    on.find_revision(place)
}

/// A revision or a time as a number in the protocol; both stay below 2^63.
fn int(number: u64) -> Reply {
    Reply::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

/// The reply to a conditional write: whether it was done, and the key's revision afterwards (0 if
/// it is absent). A deletion returns its own revision.
fn done(done: bool, revision: u64) -> Reply {
    Reply::Array(vec![Reply::Int(i64::from(done)), int(revision)])
}

/// KV.GET key: value, revision, and expiry in Unix milliseconds or nil.
pub(crate) fn get(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let Some(record) = on.find_string(args.at(1))? else { return Ok(Reply::Nil) };
    let date = |ms| Reply::Int(on.report(ms, record.revision(), TimeBase::Epoch));
    let expire_ms = record.expire_ms().map_or(Reply::Nil, date);
    Ok(Reply::Array(vec![record.reply(on.copies), int(record.revision()), expire_ms]))
}

/// KV.PUT key value condition ttl-ms.
pub(crate) fn put(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let condition = Condition::parse(args.at(3))?;
    let ttl_ms = number::parse_u64(args.at(4)).ok_or_else(|| invalid(on.name))?;
    let lifetime = match ttl_ms {
        0 => StringExpiry::Endless,
        ttl_ms => {
            let deadline = on.now().deadline(ttl_ms, TimeBase::Timestamp);
            StringExpiry::Until(deadline.ok_or_else(|| invalid(on.name))?)
        }
    };
    WriteContext::check_length(args.at(2).len())?;
    let place = on.place(args.at(1));
    let found = find(on, &place, condition)?;
    let revision = found.map(|(_, revision)| revision);
    if !condition.holds(revision) {
        return Ok(done(false, revision.unwrap_or(0)));
    }
    let old = found.map(|(old, _)| old);
    on.set_string(&place, old.as_ref(), lifetime, args.at(2))?;
    Ok(done(true, on.revision))
}

/// KV.DELETE key condition: returns 1 and this command's revision. If the condition was not met,
/// returns 0 and the key's revision, which is 0 for a missing key.
pub(crate) fn delete(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let condition = Condition::parse(args.at(2))?;
    let place = on.place(args.at(1));
    let Some((old, revision)) = find(on, &place, condition)? else { return Ok(done(false, 0)) };
    if !condition.holds(Some(revision)) {
        return Ok(done(false, revision));
    }
    on.remove(&place, &old)?;
    Ok(done(true, on.revision))
}

/// REVISIONS key [key ...]: each key's revision or 0, and last the revision of the state read.
pub(crate) fn revisions(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let mut replies = Vec::with_capacity(args.len());
    for key in args.iter_from(1) {
        replies.push(int(on.peek(key)?.as_ref().map_or(0, Record::revision)));
    }
    replies.push(int(on.seen));
    Ok(Reply::Array(replies))
}
