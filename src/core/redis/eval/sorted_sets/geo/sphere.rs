//! Positions on the earth, their 52-bit geohashes, and the ranges of hashes that cover an area.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "a score holds a geohash exactly"
)]

use std::collections::BTreeSet;
use std::f64::consts::FRAC_PI_2;

use crate::api::collection::Score;

/// The radius with which Redis calculates, in metres.
const EARTH_RADIUS: f64 = 6_372_797.560_856;
/// The bounds of the Web Mercator projection, in degrees.
const LONGITUDE_MAX: f64 = 180.0;
const LATITUDE_MAX: f64 = 85.051_128_78;
/// The bits of each coordinate, and the number of its cells.
const BITS: u32 = 26;
const CELLS: i64 = 1 << BITS;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

/// An area around a point, in metres.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

/// A cell of the quadtree: the geohashes from `start` on that differ only in the last `shift` bits
/// of each coordinate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quad {
    start: u64,
    shift: u32,
}

impl Point {
    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// The centre of the cell that a score names.
    pub(super) fn of(score: Score) -> Self {
        let centre = |bits: u64, max: f64| {
            let cell: u64 = (0..32).map(|bit| (bits >> (2 * bit) & 1) << bit).sum();
            let edge = |cell: u64| cell as f64 / CELLS as f64 * (2.0 * max) - max;
            edge(cell).midpoint(edge(cell + 1)).clamp(-max, max)
        };
        let hash = score.number() as u64;
        Self { longitude: centre(hash >> 1, LONGITUDE_MAX), latitude: centre(hash, LATITUDE_MAX) }
    }

    pub(super) fn score(self) -> Score {
        score(self.hash(LATITUDE_MAX))
    }

    /// The standard geohash, whose latitudes reach the poles. Redis pads it to 11 characters.
    pub(super) fn text(self) -> Vec<u8> {
        const DIGITS: &[u8] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let hash = self.hash(90.0);
        let digit = |place: u32| DIGITS[(hash >> (2 * BITS - 5 * place) & 31) as usize];
        (1..=10).map(digit).chain(*b"0").collect()
    }

    /// The great-circle distance in metres, by the haversine formula.
    pub(super) fn distance(self, other: Self) -> f64 {
        let half_sine = |from: f64, to: f64| ((to.to_radians() - from.to_radians()) / 2.0).sin();
        let north = half_sine(self.latitude, other.latitude);
        let east = half_sine(self.longitude, other.longitude);
        let narrowing = self.latitude.to_radians().cos() * other.latitude.to_radians().cos();
        2.0 * EARTH_RADIUS * (north * north + narrowing * east * east).sqrt().min(1.0).asin()
    }

    fn hash(self, latitude_max: f64) -> u64 {
        interleave(cell(self.longitude, LONGITUDE_MAX), cell(self.latitude, latitude_max))
    }
}

impl Shape {
    pub(super) fn contains(self, centre: Point, point: Point) -> bool {
        match self {
            Self::Circle { radius } => centre.distance(point) <= radius,
            Self::Box { width, height } => {
                let corner = Point { latitude: point.latitude, ..centre };
                corner.distance(centre) <= height / 2.0 && corner.distance(point) <= width / 2.0
            }
        }
    }

    /// No point of the area is farther from its centre.
    pub(super) fn reach(self) -> f64 {
        match self {
            Self::Circle { radius } => radius,
            Self::Box { width, height } => width.midpoint(height),
        }
    }

    /// A few disjoint cells that hold every point of the area.
    pub(super) fn cover(self, centre: Point) -> Vec<Quad> {
        let (east, north) = match self {
            Self::Circle { radius } => (radius, radius),
            Self::Box { width, height } => (width / 2.0, height / 2.0),
        };
        let north = (north / EARTH_RADIUS).to_degrees().min(180.0);
        // A distance spans the most degrees on the parallel that is nearest to a pole.
        let narrowing = (centre.latitude.abs() + north).min(LATITUDE_MAX).to_radians().cos();
        let half_sine = (east / EARTH_RADIUS / 2.0).min(FRAC_PI_2).sin() / narrowing;
        let east = 2.0 * half_sine.min(1.0).asin().to_degrees();
        let span = |middle: f64, reach: f64, max| {
            [cell(middle - reach, max) - 1, cell(middle + reach, max) + 1]
        };
        let [left, right] = span(centre.longitude, east, LONGITUDE_MAX);
        let [low, high] = span(centre.latitude, north, LATITUDE_MAX).map(|it| it.clamp(0, CELLS));
        let shift = (right - left).max(high - low).ilog2() - 1;
        let mut starts = BTreeSet::new();
        for column in left >> shift..=right >> shift {
            let column = (column << shift).rem_euclid(CELLS);
            // The meridian of exactly 180 degrees has a column of its own.
            for column in [column, if column == 0 { CELLS } else { column }] {
                starts.extend(
                    (low >> shift..=high >> shift).map(|row| interleave(column, row << shift)),
                );
            }
        }
        starts.into_iter().map(|start| Quad { start, shift }).collect()
    }
}

impl Quad {
    /// Its first score, and the first one after it.
    pub(super) fn scores(self) -> [Score; 2] {
        [self.start, self.start + (1 << (2 * self.shift))].map(score)
    }

    /// `None` if it is a single geohash.
    pub(super) fn quarters(self) -> Option<[Self; 4]> {
        let shift = self.shift.checked_sub(1)?;
        Some([0, 1, 2, 3].map(|index| Self { start: self.start + (index << (2 * shift)), shift }))
    }

    /// Its middle, and a distance in metres within which all its points lie from there.
    pub(super) fn enclosing_circle(self) -> (Point, f64) {
        let middle = Point::of(score(self.quarters().map_or(self.start, |all| all[3].start)));
        // Two more hashes allow for rounding.
        let share = ((1_u64 << self.shift) + 2) as f64 / CELLS as f64;
        (middle, EARTH_RADIUS * (share * LONGITUDE_MAX.hypot(LATITUDE_MAX)).to_radians())
    }
}

fn cell(degrees: f64, max: f64) -> i64 {
    ((degrees + max) / (2.0 * max) * CELLS as f64).floor() as i64
}

fn interleave(column: i64, row: i64) -> u64 {
    let spread =
        |cell: i64| (0..=BITS).map(|bit| (cell as u64 >> bit & 1) << (2 * bit)).sum::<u64>();
    spread(column) << 1 | spread(row)
}

fn score(hash: u64) -> Score {
    Score::new(hash as f64).expect("an integer is a number")
}
