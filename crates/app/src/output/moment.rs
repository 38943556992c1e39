//! Formats timestamps as human-readable dates and ages.

use std::time::Duration;

use quorate_api::duration;
use quorate_env::calendar;

/// How long ago `timestamp_ms` was; `never` for 0.
pub(crate) fn age(timestamp_ms: u64, now_ms: u64) -> String {
    if timestamp_ms == 0 {
        return "never".to_owned();
    }
    let seconds = now_ms.saturating_sub(timestamp_ms) / 1000;
    format!("{} ago", duration::rounded(Duration::from_secs(seconds)))
}

/// Date, time and age of Unix milliseconds, in UTC; 0 means that the time is not known.
pub(crate) fn show(ms: u64, now_ms: u64) -> String {
    if ms == 0 {
        return "not known".to_owned();
    }
    let (date, time) = calendar::utc(ms);
    let moment = format!("{date} {time} UTC");
    // Clocks differ, so a time in the future gets no age.
    if ms > now_ms { moment } else { format!("{moment}, {}", age(ms, now_ms)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_are_shown_in_a_suitable_unit() {
        for (seconds, expected) in
            [(5, "5 s ago"), (3_600, "60 min ago"), (7_200, "2 h ago"), (864_000, "10 days ago")]
        {
            assert_eq!(age(1_000, 1_000 + seconds * 1000), expected);
        }
        assert_eq!(age(0, 5), "never");
    }

    #[test]
    fn a_moment_is_shown_with_its_date_and_its_age() {
        for (seconds, expected) in [
            (1, "1970-01-01 00:00:01 UTC"),
            (951_782_399, "2000-02-28 23:59:59 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (951_868_800, "2000-03-01 00:00:00 UTC"),
            (1_704_067_199, "2023-12-31 23:59:59 UTC"),
            (1_704_067_200, "2024-01-01 00:00:00 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
        ] {
            assert_eq!(show(seconds * 1000, 0), expected);
        }
        assert_eq!(show(1_000, 121_000), "1970-01-01 00:00:01 UTC, 2 min ago");
        assert_eq!(show(0, 9), "not known");
    }
}
