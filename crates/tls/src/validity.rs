//! Reads the times in certificates and revocation lists.
//!
//! ```text
//! time  17 "YYMMDDhhmmssZ", from 1950 to 2049, or 18 "YYYYMMDDhhmmssZ"
//! ```

use crate::der::element;

const SHORT_TIME: u8 = 0x17;
const LONG_TIME: u8 = 0x18;

/// The time at the start of `der` in Unix seconds, and the rest.
pub(crate) fn time(der: &[u8]) -> Option<(i64, &[u8])> {
    if let Some((text, rest)) = element(der, SHORT_TIME) {
        let year = number(text.get(..2)?)?;
        let year = if year < 50 { 2000 + year } else { 1900 + year };
        return Some((seconds(year, text.get(2..)?)?, rest));
    }
    let (text, rest) = element(der, LONG_TIME)?;
    Some((seconds(number(text.get(..4)?)?, text.get(4..)?)?, rest))
}

fn number(digits: &[u8]) -> Option<i64> {
    let digit = |byte: &u8| byte.is_ascii_digit().then(|| i64::from(byte - b'0'));
    digits.iter().try_fold(0, |number, byte| Some(number * 10 + digit(byte)?))
}

/// The Unix time of a date in `year`; `rest` is `MMDDhhmmssZ`.
fn seconds(year: i64, rest: &[u8]) -> Option<i64> {
    let part = |at: usize| number(rest.get(at..at + 2)?);
    if rest.len() != 11 || rest.last() != Some(&b'Z') {
        return None;
    }
    let (month, day) = (part(0)?, part(2)?);
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) {
        return None;
    }
    // Counted from March, so that a leap day is the last day of its year.
    let (year, month) = if month < 3 { (year - 1, month + 9) } else { (year, month - 3) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 1;
    // Days from 1 March of the year 0 to 1 January 1970.
    const TO_1970: i64 = 719_468;
    Some(((days - TO_1970) * 24 + part(4)?) * 3600 + part(6)? * 60 + part(8)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(tag: u8, time: &str) -> Vec<u8> {
        [&[tag, u8::try_from(time.len()).unwrap()], time.as_bytes()].concat()
    }

    fn end(der: &[u8]) -> Option<i64> {
        time(der).map(|(seconds, _)| seconds)
    }

    #[test]
    fn expiry_dates_are_read_in_both_formats() {
        for (tag, time, expected) in [
            (SHORT_TIME, "700101000000Z", Some(0)),
            (SHORT_TIME, "240229235959Z", Some(1_709_251_199)),
            (SHORT_TIME, "491231235959Z", Some(2_524_607_999)),
            (LONG_TIME, "20500101000000Z", Some(2_524_608_000)),
            // This date means "never".
            (LONG_TIME, "99991231235959Z", Some(253_402_300_799)),
            (SHORT_TIME, "2402292359Z", None),
            (SHORT_TIME, "241329235959Z", None),
            (LONG_TIME, "", None),
            (LONG_TIME, "2050010100000xZ", None),
        ] {
            assert_eq!(end(&encoded(tag, time)), expected, "{time}");
        }
    }

    #[test]
    fn broken_times_never_cause_a_panic() {
        let whole = encoded(LONG_TIME, "20500101000000Z");
        for at in 0..whole.len() {
            assert_eq!(end(&whole[..at]), None);
            for value in 0..=u8::MAX {
                let mut changed = whole.clone();
                changed[at] = value;
                let _end = end(&changed);
            }
        }
    }
}
