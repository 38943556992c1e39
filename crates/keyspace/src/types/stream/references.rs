//! Implements XDELEX, XACKDEL and the options KEEPREF, DELREF and ACKED, which XADD and XTRIM also
//! accept. The options control the deletion of entries that consumer groups still reference.

use quorate_api::{Args, Reply};
use quorate_engine::EngineError;

use super::change::notify;
use super::deliver::group_of;
use super::editing::StreamEditor;
use super::group::{Group, Groups};
use super::id::{DefaultSeq, StreamId};
use super::sharing::GroupEditor;
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit};

/// The reply for an ID without an entry, or one that was not pending.
const NOT_FOUND: i64 = -1;
/// The reply for an ID whose entry was deleted.
const DELETED: i64 = 1;
/// The reply for an ID whose entry stays, because a group needs it.
const NEEDED: i64 = 2;

/// What happens when a command removes an entry that a group has not read or not acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RefPolicy {
    /// KEEPREF: the entry is removed, and stays pending.
    #[default]
    Keep,
    /// DELREF: the entry is removed, and stops being pending.
    Delete,
    /// ACKED: the entry is kept.
    Respect,
}

impl RefPolicy {
    /// The option that `word` names.
    pub(super) fn parse(word: &[u8]) -> Option<Self> {
        let words = [("KEEPREF", Self::Keep), ("DELREF", Self::Delete), ("ACKED", Self::Respect)];
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        words.into_iter().find(|(name, _)| is(name)).map(|(_, references)| references)
    }
}

/// A snapshot of all groups of a stream. It does not see later changes.
pub(super) struct GroupStates<'k> {
    key: &'k [u8],
    object: u64,
    groups: Vec<(Vec<u8>, Group)>,
    /// All groups have read the entries up to this ID.
    pub(super) read_to: StreamId,
}

impl<'k> GroupStates<'k> {
    pub(super) fn of(
        on: &WriteContext<'_>,
        stream: &StreamEditor<'k>,
    ) -> Result<Self, EngineError> {
        let groups = stream.view(on).groups().map_or(Ok(Vec::new()), |groups| groups.all())?;
        let read_to = groups.iter().map(|(_, group)| group.last).min().unwrap_or(StreamId::MAX);
        // Without an object there are no groups to look up.
        Ok(Self { key: stream.key(), object: stream.object().unwrap_or_default(), groups, read_to })
    }

    fn with_pending(&self) -> impl Iterator<Item = &(Vec<u8>, Group)> {
        self.groups.iter().filter(|(_, group)| group.pending > 0)
    }

    /// True when a group has not read `id`, or has not acknowledged it.
    pub(super) fn need(&self, on: &WriteContext<'_>, id: StreamId) -> Result<bool, EngineError> {
        if id > self.read_to {
            return Ok(true);
        }
        let groups = Groups { reader: on.store.engine(), object: self.object };
        for (_, group) in self.with_pending() {
            if groups.pending(group.number, id)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes `ids` from the pending entries of all groups.
    pub(super) fn forget(
        &self,
        on: &mut WriteContext<'_>,
        ids: &[StreamId],
    ) -> Result<(), EngineError> {
        for (name, _) in self.with_pending() {
            if let Some(sharing) = GroupEditor::open(on, (self.key, self.object), name)? {
                sharing.acknowledge(on, ids)?;
            }
        }
        Ok(())
    }
}

/// `[KEEPREF | DELREF | ACKED] IDS numids id [id ...]`, in any order.
struct IdListArgs<'a> {
    references: RefPolicy,
    ids: Vec<&'a [u8]>,
}

impl<'a> IdListArgs<'a> {
    fn parse(args: Args<'a>, from: usize) -> Result<Self, EarlyExit> {
        let (mut references, mut ids, mut rest) = (None, Vec::new(), args.iter_from(from));
        while let Some(word) = rest.next() {
            if let (Some(named), None) = (RefPolicy::parse(word), references) {
                references = Some(named);
                continue;
            }
            let count = rest.next().filter(|_| word.eq_ignore_ascii_case(b"IDS"));
            let count = number::parse(count.ok_or_else(Reply::syntax)?);
            let Some(count @ 1..) = count.and_then(|count| usize::try_from(count).ok()) else {
                return Err(Reply::err("Number of IDs must be a positive integer").into());
            };
            if count > rest.len() {
                let text = "The `numids` parameter must match the number of arguments";
                return Err(Reply::err(text).into());
            }
            ids = rest.by_ref().take(count).collect();
        }
        if ids.is_empty() {
            return Err(Reply::err("IDS option is required").into());
        }
        Ok(Self { references: references.unwrap_or_default(), ids })
    }

    fn parsed_ids(&self) -> Result<Vec<StreamId>, EarlyExit> {
        self.ids.iter().map(|id| StreamId::parse_strict(id, DefaultSeq::First)).collect()
    }

    fn none_found(&self) -> Reply {
        Reply::Array(vec![Reply::Int(NOT_FOUND); self.ids.len()])
    }
}

/// Deletes the entries with these `ids`, as far as `references` allows; returns the reply for each.
fn delete(
    on: &mut WriteContext<'_>,
    mut stream: StreamEditor<'_>,
    ids: &[StreamId],
    references: RefPolicy,
) -> Result<Vec<i64>, EngineError> {
    let readers =
        (references != RefPolicy::Keep).then(|| GroupStates::of(on, &stream)).transpose()?;
    if let (RefPolicy::Delete, Some(readers)) = (references, &readers) {
        readers.forget(on, ids)?;
    }
    let respected = readers.filter(|_| references == RefPolicy::Respect);
    let mut outcomes = Vec::with_capacity(ids.len());
    for &id in ids {
        outcomes.push(match &respected {
            Some(readers) if readers.need(on, id)? => NEEDED,
            _ if stream.delete(on, id)? => DELETED,
            _ => NOT_FOUND,
        });
    }
    let key = stream.key();
    stream.close(on)?;
    if outcomes.contains(&DELETED) {
        notify(on, key, "xdel");
    }
    Ok(outcomes)
}

/// XDELEX key [KEEPREF | DELREF | ACKED] IDS numids id [id ...].
pub(super) fn xdelex(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let stream = StreamEditor::open(on, args.at(1))?;
    let request = IdListArgs::parse(args, 2)?;
    if !stream.exists() {
        return Ok(request.none_found());
    }
    let outcomes = delete(on, stream, &request.parsed_ids()?, request.references)?;
    Ok(Reply::Array(outcomes.into_iter().map(Reply::Int).collect()))
}

/// XACKDEL key group [KEEPREF | DELREF | ACKED] IDS numids id [id ...].
pub(super) fn xackdel(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let stream = StreamEditor::open(on, args.at(1))?;
    let request = IdListArgs::parse(args, 3)?;
    let Some(sharing) = group_of(on, &stream, args.at(2))? else { return Ok(request.none_found()) };
    let mut ids = request.parsed_ids()?;
    let were_pending = sharing.acknowledge(on, &ids)?;
    let mut keeps = were_pending.iter();
    ids.retain(|_| keeps.next() == Some(&true));
    let mut outcomes = delete(on, stream, &ids, request.references)?.into_iter();
    let reply = |was_pending: bool| match was_pending.then(|| outcomes.next()).flatten() {
        None => Reply::Int(NOT_FOUND),
        Some(NEEDED) => Reply::Int(NEEDED),
        // An entry that was already deleted while pending is reported as deleted, too.
        Some(_) => Reply::Int(DELETED),
    };
    Ok(Reply::Array(were_pending.into_iter().map(reply).collect()))
}
