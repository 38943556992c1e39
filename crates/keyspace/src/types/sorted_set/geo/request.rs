//! Parses the arguments of GEOSEARCH, GEORADIUS and their variants.

use quorate_api::{Args, CommandId as Id, Reply};

use super::area::Shape;
use super::point::Point;
use super::{is, locate};
use crate::context::number;
use crate::context::stop::EarlyExit;
use crate::types::dictionary::CollectionView;
use crate::types::sorted_set::score;

/// The center of the search, given either as coordinates or as a member.
#[derive(Debug)]
enum SearchCenter {
    Place(Point),
    Member(Point),
}

impl SearchCenter {
    /// The position of `member`. Without a set nothing is searched, so any point will do.
    fn member(set: Option<&CollectionView<'_>>, member: &[u8]) -> Result<Self, EarlyExit> {
        let nowhere = Point { longitude: 0.0, latitude: 0.0 };
        let found = set.map_or(Ok(Some(nowhere)), |set| locate(set, member))?;
        let refusal = || Reply::err("could not decode requested zset member");
        Ok(Self::Member(found.ok_or_else(refusal)?))
    }
}

/// In which order members are returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Any,
    NearestFirst,
    FarthestFirst,
}

/// The parsed arguments of a geospatial search.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "as many words as GEOSEARCH knows")]
pub(super) struct Request<'a> {
    /// Where the result is stored.
    pub(super) destination: Option<&'a [u8]>,
    pub(super) middle: Point,
    pub(super) shape: Shape,
    /// The length in metres of the unit in which distances are returned.
    pub(super) unit: f64,
    pub(super) order: Order,
    /// The maximum number of members to return (COUNT).
    pub(super) count: Option<usize>,
    /// ANY: stop at the first `count` matches instead of finding the nearest ones.
    pub(super) is_any: bool,
    pub(super) with_distance: bool,
    pub(super) with_score: bool,
    pub(super) with_coordinates: bool,
    /// STOREDIST: the stored scores are distances, not positions.
    pub(super) stores_distance: bool,
}

/// How many metres a unit has.
pub(super) fn meters(unit: &[u8]) -> Result<f64, EarlyExit> {
    let units = [("M", 1.0), ("KM", 1000.0), ("FT", 0.3048), ("MI", 1609.34)];
    let found = units.into_iter().find(|(name, _)| is(unit, name));
    let refusal = "unsupported unit provided. please use M, KM, FT, MI";
    found.map(|(_, meters)| meters).ok_or_else(|| Reply::err(refusal).into())
}

fn size(text: &[u8], refusal: &'static str) -> Result<f64, EarlyExit> {
    score::parse(text).ok_or_else(|| Reply::err(refusal).into())
}

/// A radius and its unit.
fn circle(radius: &[u8], unit: &[u8]) -> Result<(Shape, f64), EarlyExit> {
    let radius = size(radius, "need numeric radius")?;
    if radius < 0.0 {
        return Err(Reply::err("radius cannot be negative").into());
    }
    let unit = meters(unit)?;
    Ok((Shape::Circle { radius: radius * unit }, unit))
}

/// Width, height and their unit.
fn rectangle(width: &[u8], height: &[u8], unit: &[u8]) -> Result<(Shape, f64), EarlyExit> {
    let width = size(width, "need numeric width")?;
    let height = size(height, "need numeric height")?;
    if width < 0.0 || height < 0.0 {
        return Err(Reply::err("height or width cannot be negative").into());
    }
    let unit = meters(unit)?;
    Ok((Shape::Rectangle { width: width * unit, height: height * unit }, unit))
}

/// The options of a geospatial search, which may come in any order.
#[derive(Default)]
struct Options<'a> {
    middle: Option<SearchCenter>,
    shape: Option<(Shape, f64)>,
    destination: Option<&'a [u8]>,
    order: Option<Order>,
    count: Option<usize>,
    is_any: bool,
    with: [bool; 3],
    stores_distance: bool,
}

impl<'a> Options<'a> {
    /// Parses the option at argument `at`, and returns the index of the next option.
    fn read(
        &mut self,
        id: Id,
        args: Args<'a>,
        at: usize,
        set: Option<&CollectionView<'_>>,
    ) -> Result<usize, EarlyExit> {
        let is_search = matches!(id, Id::Geosearch | Id::Geosearchstore);
        let may_store = matches!(id, Id::Georadius | Id::Georadiusbymember);
        let named = |name: &str, behind: usize| is(args.at(at), name) && at + behind < args.len();
        let mut behind = 0;
        if let Some(with) = ["WITHDIST", "WITHHASH", "WITHCOORD"]
            .iter()
            .zip(&mut self.with)
            .find_map(|(name, with)| named(name, 0).then_some(with))
        {
            *with = true;
        } else if named("ANY", 0) {
            self.is_any = true;
        } else if named("ASC", 0) {
            self.order = Some(Order::NearestFirst);
        } else if named("DESC", 0) {
            self.order = Some(Order::FarthestFirst);
        } else if named("COUNT", 1) {
            let count = number::parse_or_error(args.at(at + 1))?;
            let count = usize::try_from(count).ok().filter(|count| *count > 0);
            self.count = Some(count.ok_or_else(|| Reply::err("COUNT must be > 0"))?);
            behind = 1;
        } else if may_store && (named("STORE", 1) || named("STOREDIST", 1)) {
            self.destination = args.get(at + 1);
            self.stores_distance = named("STOREDIST", 1);
            behind = 1;
        } else if id == Id::Geosearchstore && named("STOREDIST", 0) {
            self.stores_distance = true;
        } else if is_search
            && named("FROMMEMBER", 1)
            && !matches!(self.middle, Some(SearchCenter::Place(_)))
        {
            self.middle = Some(SearchCenter::member(set, args.at(at + 1))?);
            behind = 1;
        } else if is_search
            && named("FROMLONLAT", 2)
            && !matches!(self.middle, Some(SearchCenter::Member(_)))
        {
            self.middle =
                Some(SearchCenter::Place(Point::parse(args.at(at + 1), args.at(at + 2))?));
            behind = 2;
        } else if is_search
            && named("BYRADIUS", 2)
            && !matches!(self.shape, Some((Shape::Rectangle { .. }, _)))
        {
            self.shape = Some(circle(args.at(at + 1), args.at(at + 2))?);
            behind = 2;
        } else if is_search
            && named("BYBOX", 3)
            && !matches!(self.shape, Some((Shape::Circle { .. }, _)))
        {
            self.shape = Some(rectangle(args.at(at + 1), args.at(at + 2), args.at(at + 3))?);
            behind = 3;
        } else {
            return Err(Reply::syntax().into());
        }
        Ok(at + 1 + behind)
    }
}

impl<'a> Request<'a> {
    /// Parses the arguments of a search in `set`, which is `None` if the key is missing. The order
    /// of the checks matters: of several errors, the one that Redis reports must come first.
    pub(super) fn parse(
        id: Id,
        args: Args<'a>,
        set: Option<&CollectionView<'_>>,
    ) -> Result<Self, EarlyExit> {
        let mut options = Options::default();
        let mut at = match id {
            Id::Georadius | Id::GeoradiusRo => {
                options.middle = Some(SearchCenter::Place(Point::parse(args.at(2), args.at(3))?));
                options.shape = Some(circle(args.at(4), args.at(5))?);
                6
            }
            Id::Georadiusbymember | Id::GeoradiusbymemberRo => {
                options.middle = Some(SearchCenter::member(set, args.at(2))?);
                options.shape = Some(match set {
                    Some(_) => circle(args.at(3), args.at(4))?,
                    None => (Shape::Circle { radius: 0.0 }, 1.0),
                });
                5
            }
            Id::Geosearchstore => 3,
            _ => 2,
        };
        while at < args.len() {
            at = options.read(id, args, at, set)?;
        }
        let is_search_store = id == Id::Geosearchstore;
        let destination = if is_search_store { args.get(1) } else { options.destination };
        if destination.is_some() && options.with.contains(&true) {
            let what = if is_search_store { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            let refusal = "is not compatible with WITHDIST, WITHHASH and WITHCOORD options";
            return Err(Reply::err(format!("{what} {refusal}")).into());
        }
        let one_of = |words: &str| -> EarlyExit {
            let name = String::from_utf8_lossy(args.at(0));
            Reply::err(format!("exactly one of {words} can be specified for {name}")).into()
        };
        let (SearchCenter::Place(middle) | SearchCenter::Member(middle)) =
            options.middle.ok_or_else(|| one_of("FROMMEMBER or FROMLONLAT"))?;
        let (shape, unit) = options.shape.ok_or_else(|| one_of("BYRADIUS and BYBOX"))?;
        if options.is_any && options.count.is_none() {
            return Err(Reply::err("the ANY argument requires COUNT argument").into());
        }
        // COUNT without ANY returns the nearest members, so it implies ascending order.
        let nearest = options.count.is_some() && !options.is_any;
        let order = if nearest { Order::NearestFirst } else { Order::Any };
        let [with_distance, with_score, with_coordinates] = options.with;
        Ok(Self {
            destination,
            middle,
            shape,
            unit,
            order: options.order.unwrap_or(order),
            count: options.count,
            is_any: options.is_any,
            with_distance,
            with_score,
            with_coordinates,
            stores_distance: options.stores_distance,
        })
    }
}
