//! Determines whether a certificate has expired or is due for renewal.

use std::fmt;

use crate::calendar;

const DAY_S: i64 = 24 * 60 * 60;
/// How long before its expiry a certificate is due for renewal. This covers a holiday, and
/// automatic renewal of 90-day certificates happens earlier.
const SOON_S: i64 = 14 * DAY_S;

/// A certificate's expiry time, relative to a given current time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    expires_s: i64,
    left_s: i64,
}

impl Expiry {
    /// Compares the expiry time `expires_s` (Unix seconds) with the current time `wall_ms` (Unix
    /// milliseconds).
    pub fn at(expires_s: i64, wall_ms: u64) -> Self {
        let now_s = i64::try_from(wall_ms / 1000).unwrap_or(i64::MAX);
        Self { expires_s, left_s: expires_s.saturating_sub(now_s) }
    }

    /// Returns true if the certificate has expired.
    pub fn is_over(self) -> bool {
        self.left_s < 0
    }

    /// Returns true if the certificate has expired or is due for renewal.
    pub fn is_due(self) -> bool {
        self.left_s < SOON_S
    }
}

/// `expires on 2030-01-01 12:00:00 UTC, in 3 days`, or `expired on` that date.
impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = u64::try_from(self.expires_s).unwrap_or(0).saturating_mul(1000);
        let (day, time) = calendar::utc(ms);
        match self.left_s / DAY_S {
            _ if self.is_over() => write!(f, "expired on {day} {time} UTC"),
            0 => write!(f, "expires on {day} {time} UTC, in less than a day"),
            1 => write!(f, "expires on {day} {time} UTC, in 1 day"),
            days => write!(f, "expires on {day} {time} UTC, in {days} days"),
        }
    }
}
