//! Implements arithmetic on numbers and the fixed rule for printing them.

use std::cmp::Ordering;
use std::fmt;

/// A JSON number. Integers and doubles are distinct types, so `1` and `1.0` keep their spelling.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    /// An integer from `i64::MIN` to `u64::MAX`.
    Integer(i128),
    /// A finite double.
    Double(f64),
}

impl Number {
    /// Returns the nearest double.
    pub fn to_f64(self) -> f64 {
        match self {
            Self::Integer(integer) => integer as f64,
            Self::Double(double) => double,
        }
    }

    /// Returns `None` if the binary form cannot hold the integer.
    pub(crate) fn from_integer(integer: i128) -> Option<Self> {
        let range = i128::from(i64::MIN)..=i128::from(u64::MAX);
        range.contains(&integer).then_some(Self::Integer(integer))
    }

    /// Returns `None` if JSON cannot express the double.
    pub(crate) fn from_double(double: f64) -> Option<Self> {
        double.is_finite().then_some(Self::Double(double))
    }

    pub(crate) fn checked_add(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => Self::from_integer(a.checked_add(b)?),
            _ => Self::from_double(self.to_f64() + other.to_f64()),
        }
    }

    pub(crate) fn checked_mul(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => Self::from_integer(a.checked_mul(b)?),
            _ => Self::from_double(self.to_f64() * other.to_f64()),
        }
    }

    pub(crate) fn checked_pow(self, exponent: Self, pow: fn(f64, f64) -> f64) -> Option<Self> {
        match (self, exponent) {
            (Self::Integer(base), Self::Integer(exponent @ 0..)) => {
                Self::from_integer(base.checked_pow(u32::try_from(exponent).ok()?)?)
            }
            _ => Self::from_double(pow(self.to_f64(), exponent.to_f64())),
        }
    }

    /// Compares two integers exactly, and any other pair as doubles.
    pub(crate) fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => Some(a.cmp(&b)),
            _ => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }
}

impl fmt::Display for Number {
    /// Prints the number as JSON. A double always has a fraction or an exponent.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Integer(integer) => write!(f, "{integer}"),
            Self::Double(double) => write_double(double, f),
        }
    }
}

/// Uses decimal notation for exponents from -5 to 15, and scientific notation otherwise.
fn write_double(double: f64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    if double.is_sign_negative() {
        f.write_str("-")?;
    }
    let scientific = shortest_scientific(double.abs());
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return f.write_str(&scientific);
    };
    let exponent: isize = exponent.parse().map_err(|_| fmt::Error)?;
    let (first, rest) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let shift = exponent.unsigned_abs();
    match exponent {
        -5..=-1 => write!(f, "0.{first:0>shift$}{rest}"),
        0..=15 if rest.len() <= shift => write!(f, "{first}{rest:0<shift$}.0"),
        0..=15 => {
            let (whole, fraction) = rest.split_at(shift);
            write!(f, "{first}{whole}.{fraction}")
        }
        _ => f.write_str(&scientific),
    }
}

/// Returns the fewest digits that parse back to `magnitude`, in scientific notation.
///
/// With 16 or 17 digits, two candidates can be equally near. The standard library breaks that tie
/// to even only when it is given a precision, so an odd candidate is formatted a second time.
fn shortest_scientific(magnitude: f64) -> String {
    let shortest = format!("{magnitude:e}");
    let fraction = shortest.split(['.', 'e']).nth(1).unwrap_or_default();
    let precision = fraction.len();
    if precision >= 15 && fraction.ends_with(['1', '3', '5', '7', '9']) {
        let rounded = format!("{magnitude:.precision$e}");
        if rounded != shortest && rounded.parse() == Ok(magnitude) {
            return rounded;
        }
    }
    shortest
}
