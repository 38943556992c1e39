//! Represents the circle or rectangle of a geospatial search, and computes the geohash cells that
//! cover it.

use super::point::{Cell, Point, STEPS, degrees_of, meters_between};

/// The shape of a search area, with its size in metres.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Rectangle { width: f64, height: f64 },
}

/// The area that is searched: a shape around a center.
#[derive(Debug)]
pub(super) struct Area {
    pub(super) middle: Point,
    pub(super) shape: Shape,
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
    /// Returns the distance from `point` to the area's center, or `None` if the point is outside
    /// the area.
    pub(super) fn distance(&self, point: &Point) -> Option<f64> {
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
    pub(super) fn cells(&self) -> Vec<Cell> {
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
        let mut cell = Cell::of(&self.middle, steps);
        let ends = |cell: &Cell, east: i64, north: i64| cell.neighbour(east, north).bounds();
        let is_covered = ends(&cell, 0, 1)[1][1] >= north
            && ends(&cell, 0, -1)[1][0] <= south
            && ends(&cell, 1, 0)[0][1] >= east
            && ends(&cell, -1, 0)[0][0] <= west;
        if steps > 1 && !is_covered {
            cell = Cell::of(&self.middle, steps - 1);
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
    use crate::testing::play;

    #[test]
    fn a_member_at_the_eastern_end_of_the_map_is_near_itself() {
        play(&[
            ("GEOADD g 180 10 east", "1"),
            ("GEOSEARCH g FROMMEMBER east BYRADIUS 1 km", "[\"east\"]"),
            ("GEOSEARCH g FROMLONLAT 180 10 BYBOX 2 2 km", "[\"east\"]"),
        ]);
    }
}
