//! Parses and formats durations such as `30s`, `1h30m` and `2 days` for all flags, settings and
//! HTTP routes.

use std::ops::RangeInclusive;
use std::time::Duration;

/// A millisecond.
pub const MILLISECOND: Duration = Duration::from_millis(1);
/// A second.
pub const SECOND: Duration = Duration::from_secs(1);
/// The longest accepted duration, 100 years. A longer value probably uses the wrong unit.
pub const LONGEST: Duration = Duration::from_hours(100 * 365 * 24);

/// The units in milliseconds, the largest first. The first name of each is the one that is shown.
const UNITS: [(u64, &[&str]); 6] = [
    (604_800_000, &["w", "wk", "week", "weeks"]),
    (86_400_000, &["d", "day", "days"]),
    (3_600_000, &["h", "hr", "hrs", "hour", "hours"]),
    (60_000, &["m", "min", "mins", "minute", "minutes"]),
    (1000, &["s", "sec", "secs", "second", "seconds"]),
    (1, &["ms", "msec", "millisecond", "milliseconds"]),
];
const FORMS: &str =
    "it must be a time with the units ms, s, m, h, d or w, as in 30m, 1.5h or 1h30m";

/// Returns `duration` in whole milliseconds, or `u64::MAX` if it is longer.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Parses a duration with millisecond resolution. A number without a unit is multiplied by `plain`.
/// If `plain` is `None`, every value except 0 requires a unit.
///
/// # Errors
/// `text` is not a duration within `range`. The message describes the accepted values.
pub fn parse(
    text: &str,
    plain: Option<Duration>,
    range: RangeInclusive<Duration>,
) -> Result<Duration, String> {
    let text = text.trim();
    let plain = plain.or((text == "0").then_some(SECOND));
    let ms = match plain.filter(|_| !text.contains(char::is_alphabetic)) {
        Some(unit) => scaled(text, millis(unit))?,
        None => sum(text)?,
    };
    Some(Duration::from_millis(ms)).filter(|time| range.contains(time)).ok_or_else(|| {
        format!("it must be from {} to {}", show(*range.start()), show(*range.end()))
    })
}

/// Like [`parse`], but for a setting that is stored in whole seconds.
///
/// # Errors
/// [`parse`] fails, or the duration includes a fraction of a second.
pub fn parse_seconds(
    text: &str,
    plain: Option<Duration>,
    range: RangeInclusive<Duration>,
) -> Result<Duration, String> {
    let time = parse(text, plain, range)?;
    (time.subsec_millis() == 0)
        .then_some(time)
        .ok_or_else(|| "it must be in whole seconds".to_owned())
}

/// Formats `time` in the syntax of settings, such as `1h30m` or `14d`. The largest unit used is
/// days.
pub fn show(time: Duration) -> String {
    let mut left = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let mut text = String::new();
    for (ms, names) in UNITS.into_iter().skip(1) {
        if let (count @ 1.., Some(name)) = (left / ms, names.first()) {
            text += &format!("{count}{name}");
        }
        left %= ms;
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// Formats a measured time, rounded down to a few digits: `0.35 ms`, `1.5 s`, `5 min`.
pub fn rounded(time: Duration) -> String {
    let (us, seconds) = (time.subsec_micros(), time.as_secs());
    match seconds {
        0 if us == 0 => "0 s".to_owned(),
        0 if us < 10_000 && us % 1000 > 0 => format!("{}.{:02} ms", us / 1000, us % 1000 / 10),
        0 => format!("{} ms", us / 1000),
        1..10 if us >= 100_000 => format!("{seconds}.{} s", us / 100_000),
        1..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        172_800.. => format!("{} days", seconds / 86_400),
    }
}

/// Sums numbers with units into milliseconds. The units must be in descending order, because
/// `1m30m` is a typo.
fn sum(text: &str) -> Result<u64, String> {
    let (mut rest, mut units, mut all) = (text, UNITS.iter(), 0_u64);
    loop {
        let (number, after) = rest.split_at(rest.find(char::is_alphabetic).ok_or(FORMS)?);
        let end = after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len());
        let (name, after) = after.split_at(end);
        if name == "M" {
            return Err("M could be minutes or months: write m for minutes, d for days".to_owned());
        }
        let is_named = |names: &[&str]| names.iter().any(|it| it.eq_ignore_ascii_case(name));
        let (unit, _) = units.find(|(_, names)| is_named(names)).ok_or(FORMS)?;
        all = all.saturating_add(scaled(number.trim(), *unit)?);
        rest = after;
        if rest.is_empty() {
            return Ok(all);
        }
    }
}

/// Multiplies a decimal number by `unit`. A very large result saturates, and so is outside every
/// accepted range.
fn scaled(number: &str, unit: u64) -> Result<u64, String> {
    let (whole, decimals) = number.split_once('.').unwrap_or((number, "0"));
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    if !is_number(whole) || !is_number(decimals) {
        return Err(FORMS.to_owned());
    }
    // Work from the last digit to the first, so that any number of digits can be parsed without
    // overflow.
    let fraction = decimals.bytes().rev().try_fold(0, |after, digit| {
        let tenths = u64::from(digit - b'0').saturating_mul(unit).saturating_add(after);
        tenths.is_multiple_of(10).then_some(tenths / 10)
    });
    let fraction = fraction.ok_or("it must be in whole milliseconds")?;
    Ok(whole.parse::<u64>().unwrap_or(u64::MAX).saturating_mul(unit).saturating_add(fraction))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(text: &str, plain: Option<Duration>) -> Result<u128, String> {
        parse(text, plain, Duration::ZERO..=LONGEST).map(|time| time.as_millis())
    }

    #[test]
    fn durations_are_parsed_in_go_systemd_and_plain_english_notation() {
        for (text, expected) in [
            ("500ms", 500),
            ("10s", 10_000),
            (" 10 S\n", 10_000),
            ("1.5s", 1500),
            ("0.125s", 125),
            ("0.001h", 3600),
            ("30min", 1_800_000),
            ("5m0s", 300_000),
            ("1h30m", 5_400_000),
            ("1 hour 30 minutes", 5_400_000),
            ("1s500ms", 1500),
            ("4w", 28 * 86_400_000),
            ("36500d", LONGEST.as_millis()),
            ("0", 0),
        ] {
            assert_eq!(ms(text, None), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_duration_without_a_unit_is_accepted_only_if_the_setting_has_a_default_unit() {
        assert_eq!((ms("10", Some(SECOND)), ms("0.5", Some(SECOND))), (Ok(10_000), Ok(500)));
        assert_eq!((ms("10", Some(MILLISECOND)), ms("5s", Some(MILLISECOND))), (Ok(10), Ok(5000)));
        assert_eq!(ms("10", None), Err(FORMS.to_owned()));
    }

    #[test]
    fn an_invalid_duration_is_rejected_with_the_accepted_forms() {
        let wrong =
            ["", "s", "-1", "+1s", "1,5s", ".5s", "1.s", "1h30", "1m30m", "1s1h", "1y", "é"];
        for text in wrong.into_iter().chain(["1é", "1:30", "1 5s", "PT5M", "1e3s", "1h,30m"]) {
            assert_eq!(ms(text, Some(SECOND)), Err(FORMS.to_owned()), "{text}");
        }
        for (text, advice) in [
            ("1M", "minutes or months"),
            ("0.5ms", "whole milliseconds"),
            ("36501d", "from 0s to 36500d"),
            ("99999999999999999999w1s", "from 0s to 36500d"),
        ] {
            assert!(ms(text, None).unwrap_err().contains(advice), "{text}");
        }
        let fraction = parse_seconds("1500ms", None, SECOND..=LONGEST);
        assert_eq!(fraction, Err("it must be in whole seconds".to_owned()));
    }

    #[test]
    fn measured_times_have_the_unit_that_fits() {
        let short = [0, 357, 2000, 61_900, 1_550_000, 12_900_000].map(Duration::from_micros);
        assert_eq!(short.map(rounded), ["0 s", "0.35 ms", "2 ms", "61 ms", "1.5 s", "12 s"]);
        let long = [3, 7_199, 7_200, 864_000].map(Duration::from_secs);
        assert_eq!(long.map(rounded), ["3 s", "119 min", "2 h", "10 days"]);
    }

    #[test]
    fn a_formatted_value_parses_to_the_same_value() {
        for number in [0, 1, 999, 1000, 61_001, 5_400_000, 14 * 86_400_000] {
            assert_eq!(ms(&show(Duration::from_millis(number)), None), Ok(number.into()));
        }
        assert_eq!(show(Duration::from_mins(90)), "1h30m");
    }
}
