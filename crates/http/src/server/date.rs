//! Formats the `Date` header of responses, once per second.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use axum::http::HeaderValue;

/// The first second of the year 10000, which the header's format can't express.
const SECONDS_END: u64 = 253_402_300_800;

/// The most recent header, and its time in Unix seconds.
#[derive(Default)]
pub(super) struct DateHeader(Mutex<Option<(u64, HeaderValue)>>);

impl DateHeader {
    /// Returns the header of a response at `wall_ms`, or `None` if the year has over four digits.
    pub(super) fn at(&self, wall_ms: u64) -> Option<HeaderValue> {
        let seconds = wall_ms / 1000;
        if seconds >= SECONDS_END {
            return None;
        }
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last.as_ref().is_none_or(|(at, _)| *at != seconds) {
            let text = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds));
            *last = Some((seconds, HeaderValue::try_from(text).ok()?));
        }
        last.as_ref().map(|(_, header)| header.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cached_date_header_follows_the_clock_forwards_and_backwards() {
        let date = DateHeader::default();
        for (wall_ms, second) in [(1000, "01"), (1999, "01"), (2000, "02"), (999, "00")] {
            assert_eq!(date.at(wall_ms).unwrap(), format!("Thu, 01 Jan 1970 00:00:{second} GMT"));
        }
        assert_eq!(date.at(SECONDS_END * 1000), None);
    }
}
