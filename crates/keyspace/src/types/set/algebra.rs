//! Computes set intersections, unions and differences for SINTER, SUNION, SDIFF, their STORE
//! variants and SINTERCARD.

use std::ops::ControlFlow;

use quorate_api::encoded::ReplyShape;
use quorate_api::{Args, CommandId as Id, Kind, Reply};
use quorate_engine::{EngineError, Reader};

use super::change;
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::wrong_type;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::Record;
use crate::types::candidates::Candidates;
use crate::types::candidates::subtracted::ExcludedSets;
use crate::types::dictionary::CollectionView;
use crate::types::editing::CollectionEditor;
use crate::types::gathered::MemberBuffer;

/// How sets are combined.
#[derive(Clone, Copy)]
enum Operation {
    /// The members that are in all sets.
    Intersect,
    /// The members that are in any set.
    Unite,
    /// The members that are only in the first set.
    Subtract,
}

impl Operation {
    fn of(id: Id) -> Self {
        match id {
            Id::Sunion | Id::Sunionstore => Self::Unite,
            Id::Sdiff | Id::Sdiffstore => Self::Subtract,
            _ => Self::Intersect,
        }
    }
}

/// Receives members.
type MemberSink<'a> = &'a mut dyn FnMut(&[u8]) -> ControlFlow<()>;

/// Adds the members of the result to `members`, in the order in which they are first encountered.
fn gather(
    reader: &dyn Reader,
    records: &[Option<Record<'_>>],
    operation: Operation,
    mut members: MemberBuffer,
) -> Result<MemberBuffer, EarlyExit> {
    let add = |members: &mut MemberBuffer, records| {
        operate(reader, records, operation, &mut |member| {
            members.push(member, 0.0);
            ControlFlow::Continue(())
        })
    };
    if matches!(operation, Operation::Unite) {
        for set in records.chunks(1) {
            add(&mut members, set)?;
            members.end_set(|first, _| first);
        }
        members.unite(|first, _| first);
    } else {
        add(&mut members, records)?;
    }
    members.whole()
}

/// Passes each member of the result to `take`. A missing key counts as an empty set. A union passes
/// a member once for each set that has it.
fn operate(
    reader: &dyn Reader,
    records: &[Option<Record<'_>>],
    operation: Operation,
    take: MemberSink<'_>,
) -> Result<(), EngineError> {
    let set = |record: Option<_>| record.map(|it| CollectionView::of(reader, it)).transpose();
    let mut sets: Vec<_> = records.iter().map(Option::as_ref).map(set).collect::<Result<_, _>>()?;
    match operation {
        Operation::Unite => {
            sets.iter().flatten().try_for_each(|set| set.visit(&mut |member, _| take(member)))
        }
        Operation::Intersect => {
            // Starting with the smallest set means the fewest lookups in the others.
            sets.sort_by_key(|set| set.as_ref().map_or(0, CollectionView::len));
            let Some(sets) = sets.into_iter().collect::<Option<Vec<_>>>() else { return Ok(()) };
            let Some((first, others)) = sets.split_first() else { return Ok(()) };
            let keep_common = |batch: &mut Candidates| {
                others.iter().try_for_each(|other| batch.intersect(other, &mut |_, _| Ok(())))
            };
            Candidates::select(first, |_| Ok(0.0), keep_common, &mut |member, _| take(member))
        }
        Operation::Subtract => {
            let Some((Some(first), others)) = sets.split_first() else { return Ok(()) };
            let others = ExcludedSets::new(others.iter().flatten().collect(), first.len())?;
            let remove_others = |batch: &mut Candidates| others.remove_from(batch);
            Candidates::select(first, |_| Ok(0.0), remove_others, &mut |member, _| take(member))
        }
    }
}

/// SINTER, SUNION, SDIFF key [key ...].
pub(super) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    let find = |key| on.find_kind(key, Kind::Set);
    let records: Vec<_> = args.iter_from(1).map(find).collect::<Result<_, _>>()?;
    let members = gather(on.reader, &records, Operation::of(id), on.gather())?;
    let mut list = on.list_reply(ReplyShape::Set);
    members.iter().for_each(|(member, _)| list.push(member));
    Ok(list.finish())
}

/// SINTERCARD numkeys key [key ...] [LIMIT limit].
pub(super) fn sintercard(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let count = number::parse(args.at(1)).and_then(|count| usize::try_from(count).ok());
    let Some(count @ 1..) = count else {
        return Ok(Reply::err("numkeys should be greater than 0"));
    };
    if count > args.len() - 2 {
        return Ok(Reply::err("Number of keys can't be greater than number of args"));
    }
    let mut limit = 0;
    let mut rest = args.iter_from(2 + count);
    while let Some(word) = rest.next() {
        let value = rest.next().filter(|_| word.eq_ignore_ascii_case(b"LIMIT"));
        let number = number::parse(value.ok_or_else(Reply::syntax)?);
        let number = number.and_then(|number| u64::try_from(number).ok());
        limit = number.ok_or_else(|| Reply::err("LIMIT can't be negative"))?;
    }
    let find = |key| on.find_kind(key, Kind::Set);
    let records: Vec<_> = args.iter_from(2).take(count).map(find).collect::<Result<_, _>>()?;
    let mut found = 0;
    operate(on.reader, &records, Operation::Intersect, &mut |_| {
        found += 1;
        if found == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(Reply::Int(i64::try_from(found).unwrap_or(i64::MAX)))
}

/// SINTERSTORE, SUNIONSTORE, SDIFFSTORE destination key [key ...].
pub(super) fn store(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    let mut records = Vec::new();
    for key in args.iter_from(2) {
        let place = on.place(key);
        let record = on.find(&place)?;
        if record.as_ref().is_some_and(|record| record.kind() != Kind::Set) {
            return Err(wrong_type());
        }
        records.push(record);
    }
    let mut members = gather(on.store.engine(), &records, Operation::of(id), on.gather())?;
    let place = on.place(args.at(1));
    let old = on.find_brief(&place)?;
    let mut destination = CollectionEditor::new(on, place, old, Kind::Set);
    change::fill(on, &mut destination, &mut members)?;
    destination.close_result(on, id)?;
    Ok::<_, EarlyExit>(Reply::Int(i64::try_from(members.len()).unwrap_or(i64::MAX)))
}
