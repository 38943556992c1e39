//! Implements the geospatial commands. A location is stored as a sorted set member whose score
//! encodes the coordinates.

mod area;
mod point;
mod request;
mod search;

use quorate_api::{Args, CommandId as Id, Kind, OwnedArgs, Reply};
use quorate_engine::EngineError;

use self::point::Point;
use super::{change, score};
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::types::dictionary::CollectionView;

/// Executes a geospatial write. Returns `None` for any other command.
pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Geoadd => geoadd(on, args),
        Id::Geosearchstore | Id::Georadius | Id::Georadiusbymember => search::store(on, id, args),
        _ => return None,
    })
}

/// Executes a geospatial read. Returns `None` for any other command.
pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    Some(match id {
        Id::Geodist => geodist(on, args),
        Id::Geohash => of_each(on, args, |point| {
            point.map_or(Reply::Nil, |point| Reply::Bulk(point.geohash().into()))
        }),
        Id::Geopos => of_each(on, args, |point| point.map_or(Reply::NilArray, coordinates)),
        Id::Geosearch | Id::GeoradiusRo | Id::GeoradiusbymemberRo => search::search(on, id, args),
        _ => return None,
    })
}

/// Returns the coordinates of a member.
fn locate(set: &CollectionView<'_>, member: &[u8]) -> Result<Option<Point>, EngineError> {
    let score = set.get(member)?.map(|value| score::decode(&value)).transpose()?;
    Ok(score.map(Point::of_score))
}

fn coordinates(point: Point) -> Reply {
    Reply::Array(vec![Reply::Double(point.longitude), Reply::Double(point.latitude)])
}

/// A distance as a reply. It is a bulk string even in RESP3.
fn distance(number: f64) -> Reply {
    Reply::Bulk(format!("{number:.4}").into())
}

/// GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]. It runs as
/// a ZADD whose scores encode the coordinates.
fn geoadd(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let is_option = |word: &&[u8]| ["NX", "XX", "CH"].iter().any(|name| is(word, name));
    let options = args.iter_from(2).take_while(is_option).count();
    let has = |name: &str| args.iter_from(2).take(options).any(|word| is(word, name));
    let places = args.len() - 2 - options;
    if !places.is_multiple_of(3) || (has("NX") && has("XX")) {
        return Ok(Reply::syntax());
    }
    let mut words: Vec<Vec<u8>> = vec![b"ZADD".to_vec()];
    words.extend(args.iter_from(1).take(1 + options).map(<[u8]>::to_vec));
    for at in (2 + options..args.len()).step_by(3) {
        let point = Point::parse(args.at(at), args.at(at + 1))?;
        words.extend([point.score().to_string().into_bytes(), args.at(at + 2).to_vec()]);
    }
    change::zadd(on, Id::Zadd, OwnedArgs::new(words).as_args())
}

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

/// GEODIST key member1 member2 [M | KM | FT | MI].
fn geodist(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    if args.len() > 5 {
        return Ok(Reply::syntax());
    }
    let unit = args.get(4).map_or(Ok(1.0), request::meters)?;
    let Some(record) = on.find_kind(args.at(1), Kind::Zset)? else { return Ok(Reply::Nil) };
    let set = CollectionView::of(on.reader, &record)?;
    let (Some(one), Some(other)) = (locate(&set, args.at(2))?, locate(&set, args.at(3))?) else {
        return Ok(Reply::Nil);
    };
    Ok(distance(one.meters_to(&other) / unit))
}

/// GEOHASH key [member [member ...]], GEOPOS with the same arguments.
fn of_each(
    on: &ReadContext<'_>,
    args: Args<'_>,
    tell: fn(Option<Point>) -> Reply,
) -> CommandResult {
    let record = on.find_kind(args.at(1), Kind::Zset)?;
    let set = record.as_ref().map(|record| CollectionView::of(on.reader, record)).transpose()?;
    let point = |member| set.as_ref().map_or(Ok(None), |set| locate(set, member));
    let told = args.iter_from(2).map(|member| point(member).map(tell));
    Ok(Reply::Array(told.collect::<Result<_, EngineError>>()?))
}
