//! Finds the members within a geographic area for GEOSEARCH, GEOSEARCHSTORE, GEORADIUS and
//! GEORADIUSBYMEMBER.

use std::ops::ControlFlow;

use quorate_api::{Args, CommandId as Id, Kind, Reply};

use super::area::Area;
use super::point::Point;
use super::request::{Order, Request};
use super::{coordinates, distance};
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::wrong_type;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::types::dictionary::CollectionView;
use crate::types::sorted_set::order::{self, Direction};
use crate::types::sorted_set::slice::MemberRange;
use crate::types::sorted_set::{change, score};

/// A member that was found.
struct FoundMember {
    member: Vec<u8>,
    score: f64,
    point: Point,
    meters: f64,
}

/// Returns the members of `set` that match `request`, in the requested order.
fn find(set: &CollectionView<'_>, request: &Request<'_>) -> Result<Vec<FoundMember>, EarlyExit> {
    let area = Area::new(request.middle, request.shape);
    let most = request.count.filter(|_| request.is_any).unwrap_or(usize::MAX);
    let mut found: Vec<FoundMember> = Vec::new();
    for cell in area.cells() {
        if found.len() >= most {
            break;
        }
        let between = cell.scores().map(|score| order::place(score, b""));
        let slice = MemberRange { between, direction: Direction::Up, skip: 0, take: u64::MAX };
        slice.visit_until(set, &mut |member, score| {
            let point = Point::of_score(score);
            if let Some(meters) = area.distance(&point) {
                found.push(FoundMember { member: member.to_vec(), score, point, meters });
            }
            if found.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
    }
    match request.order {
        Order::Any => {}
        Order::NearestFirst => found.sort_by(|one, other| one.meters.total_cmp(&other.meters)),
        Order::FarthestFirst => found.sort_by(|one, other| other.meters.total_cmp(&one.meters)),
    }
    found.truncate(request.count.unwrap_or(usize::MAX));
    Ok(found)
}

/// GEOSEARCH, GEORADIUS_RO, GEORADIUSBYMEMBER_RO, and GEORADIUS and GEORADIUSBYMEMBER without STORE
/// or STOREDIST.
pub(super) fn search(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    let record = on.find_kind(args.at(1), Kind::Zset)?;
    let set = record.as_ref().map(|record| CollectionView::of(on.reader, record)).transpose()?;
    let request = Request::parse(id, args, set.as_ref())?;
    let Some(set) = set else { return Ok(Reply::Array(Vec::new())) };
    let found = find(&set, &request)?;
    let tell = |found: FoundMember| {
        let member = Reply::Bulk(found.member.into());
        let details = [
            request.with_distance.then(|| distance(found.meters / request.unit)),
            request.with_score.then(|| Reply::Int(score::whole(found.score))),
            request.with_coordinates.then(|| coordinates(found.point)),
        ];
        if details.iter().all(Option::is_none) {
            return member;
        }
        Reply::Array(std::iter::once(member).chain(details.into_iter().flatten()).collect())
    };
    Ok(Reply::Array(found.into_iter().map(tell).collect()))
}

/// GEOSEARCHSTORE, and GEORADIUS and GEORADIUSBYMEMBER with STORE or STOREDIST.
pub(super) fn store(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    let source = args.at(if id == Id::Geosearchstore { 2 } else { 1 });
    let place = on.place(source);
    let record = on.find(&place)?;
    if record.as_ref().is_some_and(|record| record.kind() != Kind::Zset) {
        return Err(wrong_type());
    }
    let engine = on.store.engine();
    let set = record.as_ref().map(|record| CollectionView::of(engine, record)).transpose()?;
    let request = Request::parse(id, args, set.as_ref())?;
    let Some(destination) = request.destination else { return Ok(Reply::syntax()) };
    let found = set.map_or(Ok(Vec::new()), |set| find(&set, &request))?;
    let mut members = on.gather();
    for found in found {
        let distance = found.meters / request.unit;
        members.push(&found.member, if request.stores_distance { distance } else { found.score });
    }
    change::store(on, id, destination, members.whole()?)
}
