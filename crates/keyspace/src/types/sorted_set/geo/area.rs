//! Represents the circle or rectangle of a geospatial search, and computes the geohash cells that
//! cover it.

use std::f64::consts::{FRAC_PI_2, PI};

use super::point::{GeohashCell, Point, STEPS, degrees_of, meters_between};

/// The shape of a search area, with its size in metres.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Rectangle { width: f64, height: f64 },
}

/// The area that is searched: a shape around a center.
#[derive(Debug)]
pub(super) struct Area {
    middle: Point,
    shape: Shape,
    bound: DistanceFilter,
}

/// Rules out most points around an area without trigonometric functions. It computes a lower bound
/// for the haversine of their distance, so it never changes a result.
#[derive(Debug)]
struct DistanceFilter {
    /// The largest difference in latitude, in radians.
    up_max: f64,
    /// The weights of the squared sines of half the differences in latitude and in longitude.
    weights: [f64; 2],
    haversine_max: f64,
}

impl DistanceFilter {
    /// A safety margin far above all rounding errors. It is added both as a relative error and as
    /// an absolute error in radians (6 mm).
    const MARGIN: f64 = 1e-9;

    fn of(middle: Point, shape: Shape) -> Self {
        let widen = |number: f64| number * (1.0 + Self::MARGIN) + Self::MARGIN;
        let angle = |meters: f64| widen(degrees_of(meters).to_radians());
        let (up_max, reach) = match shape {
            Shape::Circle { radius } => (angle(radius), angle(radius)),
            Shape::Rectangle { width, height } => (angle(height / 2.0), angle(width / 2.0)),
        };
        let latitude = middle.latitude.to_radians().abs();
        let cosine_min = libm::cos((latitude + up_max).min(FRAC_PI_2));
        let weights = match shape {
            Shape::Circle { .. } => [1.0, libm::cos(latitude) * cosine_min],
            // A rectangle's width is measured at the latitude of the point.
            Shape::Rectangle { .. } => [0.0, cosine_min * cosine_min],
        };
        let sine = widen(libm::sin(reach.min(PI) / 2.0));
        Self { up_max, weights, haversine_max: sine * sine }
    }

    #[inline]
    fn excludes(&self, middle: &Point, point: &Point) -> bool {
        let up = (point.latitude - middle.latitude).abs().to_radians();
        let across = (point.longitude - middle.longitude).abs().to_radians();
        // The first two terms of the sine's series are a lower bound for it.
        let [up_sine, across_sine] = [up, across.min(2.0 * PI - across)]
            .map(|angle| angle / 2.0 - angle * angle * angle * (1.0 / 48.0));
        let haversine =
            self.weights[0] * up_sine * up_sine + self.weights[1] * across_sine * across_sine;
        up > self.up_max || haversine > self.haversine_max
    }
}

/// Half of the map's width at the equator, in metres.
const HALF_MAP_METERS: f64 = 20_037_726.37;

/// The precision, in bits per coordinate, at which a few cells cover a radius of `meters` at
/// `latitude`.
fn steps(mut meters: f64, latitude: f64) -> u32 {
    if meters == 0.0 {
        return STEPS;
    }
    let mut doubled: u32 = 0;
    while meters < HALF_MAP_METERS {
        meters *= 2.0;
        doubled += 1;
    }
    // Near the poles the same distance spans more degrees, so larger cells are needed.
    let polar = u32::from(latitude.abs() > 66.0) + u32::from(latitude.abs() > 80.0);
    doubled.saturating_sub(1 + polar).clamp(1, STEPS)
}

impl Area {
    pub(super) fn new(middle: Point, shape: Shape) -> Self {
        Self { middle, shape, bound: DistanceFilter::of(middle, shape) }
    }

    /// Returns the distance from `point` to the area's center, or `None` if the point is outside
    /// the area.
    #[inline]
    pub(super) fn distance(&self, point: &Point) -> Option<f64> {
        if self.bound.excludes(&self.middle, point) { None } else { self.exact_distance(point) }
    }

    fn exact_distance(&self, point: &Point) -> Option<f64> {
        let is_inside = match self.shape {
            Shape::Circle { radius } => {
                let distance = self.middle.meters_to(point);
                return (distance <= radius).then_some(distance);
            }
            Shape::Rectangle { width, height } => {
                let beside = Point { longitude: self.middle.longitude, ..*point };
                meters_between(point.latitude, self.middle.latitude) <= height / 2.0
                    && point.meters_to(&beside) <= width / 2.0
            }
        };
        is_inside.then(|| self.middle.meters_to(point))
    }

    /// The bounding box: `[[west, east], [south, north]]`, in degrees.
    fn bounds(&self) -> [[f64; 2]; 2] {
        let [width, height] = match self.shape {
            Shape::Circle { radius } => [radius; 2],
            Shape::Rectangle { width, height } => [width / 2.0, height / 2.0],
        };
        let Point { longitude, latitude } = self.middle;
        let up = degrees_of(height);
        // Use the edge nearer to the pole, where the same width spans the most degrees.
        let polar = if latitude < 0.0 { latitude - up } else { latitude + up };
        let across = degrees_of(width / libm::cos(polar.to_radians()));
        [[longitude - across, longitude + across], [latitude - up, latitude + up]]
    }

    /// Returns the cells that cover the area, in the order in which Redis visits them.
    pub(super) fn cells(&self) -> Vec<GeohashCell> {
        const AROUND: [(i64, i64); 9] =
            [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
        let [[west, east], [south, north]] = self.bounds();
        let reach = match self.shape {
            Shape::Circle { radius } => radius,
            Shape::Rectangle { width, height } => {
                (width / 2.0 * (width / 2.0) + height / 2.0 * (height / 2.0)).sqrt()
            }
        };
        let steps = steps(reach, self.middle.latitude);
        let mut cell = GeohashCell::of(&self.middle, steps);
        let ends = |cell: &GeohashCell, east: i64, north: i64| cell.neighbour(east, north).bounds();
        let is_covered = ends(&cell, 0, 1)[1][1] >= north
            && ends(&cell, 0, -1)[1][0] <= south
            && ends(&cell, 1, 0)[0][1] >= east
            && ends(&cell, -1, 0)[0][0] <= west;
        if steps > 1 && !is_covered {
            cell = GeohashCell::of(&self.middle, steps - 1);
        }
        let own = cell.bounds();
        let is_needed = |(x, y): &(i64, i64)| {
            cell.steps < 2
                || !((*x < 0 && own[0][0] < west)
                    || (*x > 0 && own[0][1] > east)
                    || (*y < 0 && own[1][0] < south)
                    || (*y > 0 && own[1][1] > north))
        };
        let mut cells = Vec::new();
        for (x, y) in AROUND.into_iter().filter(is_needed) {
            // Don't call `neighbour` for the center: the cell of longitude 180 lies past the map's
            // last cell, and would wrap around to the first.
            let next = if (x, y) == (0, 0) { cell } else { cell.neighbour(x, y) };
            // If a few cells span the whole map, the same cell is a neighbour on both sides.
            if !cells.contains(&next) {
                cells.push(next);
            }
        }
        cells
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::chance::SplitMix;
    use crate::testing::play;

    #[test]
    fn the_search_prefilter_rejects_most_outside_points_and_no_point_on_the_edge() {
        const SEED: u64 = 1;
        println!("seed {SEED}");
        let mut chance = SplitMix::new(SEED);
        let mut within = |most: f64| (chance.below(1 << 40) as f64 / 2_f64.powi(39) - 1.0) * most;
        let (mut outside, mut excluded) = (0, 0);
        for _ in 0..20_000 {
            let middle = Point { longitude: within(180.0), latitude: within(85.0) };
            let degrees = libm::pow(10.0, within(5.5) - 3.0);
            let point = Point {
                longitude: (middle.longitude + within(degrees) + 540.0) % 360.0 - 180.0,
                latitude: (middle.latitude + within(degrees)).clamp(-85.0, 85.0),
            };
            let radius = middle.meters_to(&point);
            let width = 2.0 * point.meters_to(&Point { longitude: middle.longitude, ..point });
            let height = 2.0 * meters_between(point.latitude, middle.latitude);
            for shape in [Shape::Circle { radius }, Shape::Rectangle { width, height }] {
                let area = Area::new(middle, shape);
                assert_eq!(area.distance(&point), Some(radius), "{area:?} {point:?}");
            }
            let smaller = Area::new(middle, Shape::Circle { radius: 0.9 * radius });
            if (10.0..100_000.0).contains(&radius) {
                outside += 1;
                excluded += usize::from(smaller.bound.excludes(&middle, &point));
            }
        }
        assert!(excluded > outside * 99 / 100, "{excluded} of {outside}");
    }

    #[test]
    fn a_member_at_the_eastern_end_of_the_map_is_near_itself() {
        play(&[
            ("GEOADD g 180 10 east", "1"),
            ("GEOSEARCH g FROMMEMBER east BYRADIUS 1 km", "[\"east\"]"),
            ("GEOSEARCH g FROMLONLAT 180 10 BYBOX 2 2 km", "[\"east\"]"),
        ]);
    }
}
