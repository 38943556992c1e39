//! Formats and parses the timestamps of log entries. Every printed timestamp is valid as a restore
//! target.

use jiff::Timestamp;
use quorate_env::calendar;

/// Unix milliseconds as `2026-12-30 14:02:07.311 UTC`.
pub fn exact_time(at_ms: u64) -> String {
    let (date, time) = calendar::utc(at_ms);
    format!("{date} {time}.{:03} UTC", at_ms % 1000)
}

/// The Unix milliseconds of a date with a time and its zone.
///
/// # Errors
/// The text is not a valid time. The message describes the expected format.
pub fn parse_time(text: &str) -> Result<u64, String> {
    let text = text.trim().replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    let at_ms = text.parse::<Timestamp>().ok().and_then(|at| at.as_millisecond().try_into().ok());
    at_ms.ok_or_else(|| {
        "expected a date and time with a time zone, such as 2026-12-30T14:02:07Z, '2026-12-30 \
         14:02:07.311 UTC' or 2026-12-30T15:02+01:00"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_date_and_its_zone() {
        assert_eq!(exact_time(951_782_399_040), "2000-02-28 23:59:59.040 UTC");
        assert_eq!(parse_time(&exact_time(951_782_399_040)), Ok(951_782_399_040));
        for text in ["2000-02-29T00:00:00Z", "2000-02-29T01:00+01:00", "2000-02-28 19:00:00 -0500"]
        {
            assert_eq!(parse_time(text), Ok(951_782_400_000), "{text}");
        }
        for text in ["2000-02-29T00:00:00", "14:02 UTC", "2000-02-29", "1960-01-01T00:00Z", "17"] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
