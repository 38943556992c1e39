//! Converts between geographic coordinates and sorted set scores, and computes distances.
//!
//! Longitude and latitude are each divided into 2^26 steps, and the bits of the two step numbers
//! are interleaved. Nearby locations therefore usually have similar scores.
//!
//! The trigonometric functions come from `libm`, which returns identical results on every platform.
//! Otherwise, GEOSEARCHSTORE could store different results on different replicas.

use quorate_api::Reply;

use super::super::score::parse_or_error;
use crate::context::stop::EarlyExit;

/// The number of bits that each coordinate has in a score.
pub(super) const STEPS: u32 = 26;
const LONGITUDE_MAX: f64 = 180.0;
/// The highest latitude that a score can encode, which is the edge of the square world map.
const LATITUDE_MAX: f64 = 85.051_128_78;
const EARTH_RADIUS_METERS: f64 = 6_372_797.560_856;

/// A geographic location, in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

/// Divides the range from -`most` to `most` into 2^`steps` steps, and returns the one that contains
/// `degrees`.
#[expect(clippy::cast_possible_truncation, reason = "at most 2^26")]
#[expect(clippy::cast_sign_loss, reason = "no coordinate is below the lowest one")]
fn step(degrees: f64, most: f64, steps: u32) -> u64 {
    (((degrees + most) / (most + most)) * f64::from(1_u32 << steps)) as u64
}

/// Puts a zero in front of each of the 32 lowest bits.
fn spread(bits: u64) -> u64 {
    let halves = [
        (16, 0x0000_ffff_0000_ffff),
        (8, 0x00ff_00ff_00ff_00ff),
        (4, 0x0f0f_0f0f_0f0f_0f0f),
        (2, 0x3333_3333_3333_3333),
        (1, 0x5555_5555_5555_5555),
    ];
    halves.into_iter().fold(bits, |bits, (by, mask)| (bits | (bits << by)) & mask)
}

/// The reverse of [`spread`].
#[inline]
fn gather(bits: u64) -> u32 {
    let halves = [
        (1, 0x3333_3333_3333_3333),
        (2, 0x0f0f_0f0f_0f0f_0f0f),
        (4, 0x00ff_00ff_00ff_00ff),
        (8, 0x0000_ffff_0000_ffff),
        (16, 0x0000_0000_ffff_ffff),
    ];
    let bits = bits & 0x5555_5555_5555_5555;
    let bits = halves.into_iter().fold(bits, |bits, (by, mask)| (bits | (bits >> by)) & mask);
    u32::try_from(bits).unwrap_or(u32::MAX)
}

/// Interleaves the bits of the longitude's and the latitude's step numbers.
fn interleave(longitude: u64, latitude: u64) -> u64 {
    (spread(longitude) << 1) | spread(latitude)
}

/// A rectangle of the map: one step in each direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GeohashCell {
    /// The step numbers of longitude and latitude, with their bits interleaved.
    pub(super) bits: u64,
    /// The number of bits per coordinate.
    pub(super) steps: u32,
}

impl GeohashCell {
    /// The cell that contains `point`, with `steps` bits per coordinate.
    pub(super) fn of(point: &Point, steps: u32) -> Self {
        let longitude = step(point.longitude, LONGITUDE_MAX, steps);
        let latitude = step(point.latitude, LATITUDE_MAX, steps);
        Self { bits: interleave(longitude, latitude), steps }
    }

    /// The cell's edges: `[[west, east], [south, north]]`, in degrees.
    #[inline(always)]
    pub(super) fn bounds(&self) -> [[f64; 2]; 2] {
        let degrees = |step: u32, most: f64| {
            let share = |step: f64| step / f64::from(1_u32 << self.steps);
            let step = f64::from(step);
            [step, step + 1.0].map(|step| share(step) * (most + most) - most)
        };
        [degrees(gather(self.bits >> 1), LONGITUDE_MAX), degrees(gather(self.bits), LATITUDE_MAX)]
    }

    /// The cell `east` steps to the east and `north` steps to the north. The map wraps around.
    pub(super) fn neighbour(&self, east: i64, north: i64) -> Self {
        let last = (1 << self.steps) - 1;
        let moved = |step: u32, by: i64| u64::from(step).wrapping_add_signed(by) & last;
        let longitude = moved(gather(self.bits >> 1), east);
        Self { bits: interleave(longitude, moved(gather(self.bits), north)), ..*self }
    }

    /// The range of the scores of all locations in the cell. The second bound is exclusive.
    pub(super) fn scores(&self) -> [f64; 2] {
        let shift = 2 * (STEPS - self.steps);
        [self.bits, self.bits + 1].map(|bits| exact(bits << shift))
    }
}

/// Converts a score to a double without loss. Every location's score is an integer below 2^54, and
/// its lowest bits are clear if it has more than 53 bits.
#[expect(clippy::cast_precision_loss, reason = "see above")]
fn exact(score: u64) -> f64 {
    score as f64
}

impl Point {
    /// Reads both coordinates.
    pub(super) fn parse(longitude: &[u8], latitude: &[u8]) -> Result<Self, EarlyExit> {
        let (longitude, latitude) = (parse_or_error(longitude)?, parse_or_error(latitude)?);
        if longitude.abs() > LONGITUDE_MAX || latitude.abs() > LATITUDE_MAX {
            let refusal = format!("invalid longitude,latitude pair {longitude:.6},{latitude:.6}");
            return Err(Reply::err(refusal).into());
        }
        Ok(Self { longitude, latitude })
    }

    /// Returns the sorted set score that encodes this location.
    pub(super) fn score(&self) -> u64 {
        GeohashCell::of(self, STEPS).bits
    }

    /// Returns the center of the cell that `score` encodes.
    #[expect(clippy::cast_possible_truncation, reason = "a score of something else is no place")]
    #[expect(clippy::cast_sign_loss, reason = "likewise")]
    pub(super) fn of_score(score: f64) -> Self {
        let cell = GeohashCell { bits: score as u64, steps: STEPS };
        let [longitude, latitude] = cell.bounds().map(|[low, high]| f64::midpoint(low, high));
        Self {
            longitude: longitude.clamp(-LONGITUDE_MAX, LONGITUDE_MAX),
            latitude: latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX),
        }
    }

    /// The standard geohash of 11 letters. Unlike a score, it covers latitudes up to 90 degrees.
    pub(super) fn geohash(&self) -> String {
        const LETTERS: &[u8] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let steps = (step(self.longitude, 180.0, STEPS), step(self.latitude, 90.0, STEPS));
        let bits = interleave(steps.0, steps.1);
        let letter = |nth: u32| {
            let at = (bits >> (2 * STEPS - 5 * nth)) & 0x1f;
            usize::try_from(at).ok().and_then(|at| LETTERS.get(at)).copied().map_or('0', char::from)
        };
        // There are only enough bits for ten letters, so the eleventh is always `0`.
        (1..=10).map(letter).chain(['0']).collect()
    }

    /// Returns the great-circle distance to `other`, in metres.
    pub(super) fn meters_to(&self, other: &Self) -> f64 {
        let half_sine =
            |one: f64, other: f64| libm::sin((other.to_radians() - one.to_radians()) / 2.0);
        let across = half_sine(self.longitude, other.longitude);
        if across == 0.0 {
            return meters_between(self.latitude, other.latitude);
        }
        let up = half_sine(self.latitude, other.latitude);
        let cosines =
            libm::cos(self.latitude.to_radians()) * libm::cos(other.latitude.to_radians());
        let haversine = up * up + cosines * across * across;
        2.0 * EARTH_RADIUS_METERS * libm::asin(haversine.sqrt())
    }
}

/// Returns the distance between two latitudes, in metres.
pub(super) fn meters_between(one: f64, other: f64) -> f64 {
    EARTH_RADIUS_METERS * (other.to_radians() - one.to_radians()).abs()
}

/// Converts a distance along a meridian to degrees of latitude.
pub(super) fn degrees_of(meters: f64) -> f64 {
    (meters / EARTH_RADIUS_METERS).to_degrees()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_is_recovered_from_its_score_within_one_step() {
        for (longitude, latitude) in [(0.0, 0.0), (13.361_389, 38.115_556), (-179.9, -85.0)] {
            let point = Point { longitude, latitude };
            let back = Point::of_score(exact(point.score()));
            assert!((back.longitude - longitude).abs() < 1e-5, "{point:?} {back:?}");
            assert!((back.latitude - latitude).abs() < 1e-5, "{point:?} {back:?}");
        }
        let palermo = Point { longitude: 13.361_389, latitude: 38.115_556 };
        assert_eq!(palermo.score(), 3_479_099_956_230_698);
    }

    #[test]
    fn neighbouring_geohash_cells_share_an_edge_and_wrap_around_in_longitude() {
        let cell = GeohashCell::of(&Point { longitude: 2.35, latitude: 48.85 }, 9);
        let [[west, east], [south, north]] = cell.bounds();
        assert!(west <= 2.35 && 2.35 < east && south <= 48.85 && 48.85 < north);
        assert_eq!(cell.neighbour(1, 0).bounds()[0][0], east);
        assert_eq!(cell.neighbour(0, -1).bounds()[1][1], south);
        assert_eq!(cell.neighbour(1, 1).neighbour(-1, -1), cell);
        assert_eq!(cell.neighbour(1 << 9, 0), cell);
    }
}
