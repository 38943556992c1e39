//! Parses sorted set scores as Redis does, and encodes them so that their bytes sort in numeric
//! order.

use quorate_api::Reply;
use quorate_engine::EngineError;

use crate::context::long_double::LongDouble;
use crate::context::stop::EarlyExit;
use crate::layout::space::damaged;

/// The sign of a double.
const SIGN: u64 = 1 << 63;

/// Maps a score to an integer that sorts in the same order. The score must not be -0, which
/// [`plain`] turns into 0.
pub(crate) fn ordered(score: f64) -> u64 {
    let bits = score.to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

/// The reverse of [`ordered`].
pub(super) fn disordered(number: u64) -> f64 {
    f64::from_bits(if number & SIGN == 0 { !number } else { number & !SIGN })
}

/// Turns -0 into 0. The two are equal, so they must get the same position in the score index.
pub(crate) fn plain(score: f64) -> f64 {
    if score == 0.0 { 0.0 } else { score }
}

/// The score of a geo member as an integer, for WITHHASH.
#[expect(clippy::cast_possible_truncation, reason = "others are as far as a number goes")]
pub(super) fn whole(score: f64) -> i64 {
    score as i64
}

/// The value of a member's record.
pub(super) fn encode(score: f64) -> [u8; 8] {
    score.to_bits().to_be_bytes()
}

/// The reverse of [`encode`].
pub(crate) fn decode(value: &[u8]) -> Result<f64, EngineError> {
    let bytes = value.try_into().map_err(|_| damaged("score"))?;
    Ok(f64::from_bits(u64::from_be_bytes(bytes)))
}

/// The result of parsing a floating-point number.
struct ParsedFloat {
    number: f64,
    /// The number overflowed to infinity or underflowed to 0.
    is_out_of_range: bool,
}

/// Parses all of `text` as C's `strtod` does, but refuses NaN.
fn read(text: &[u8]) -> Option<ParsedFloat> {
    let (is_negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] | rest => (false, rest),
    };
    let (magnitude, is_out_of_range) = match digits {
        [b'+' | b'-', ..] => return None,
        [b'0', b'x' | b'X', ..] => {
            let number = LongDouble::parse(digits)?;
            let magnitude = number.to_double();
            let is_lost = magnitude == 0.0 && number != LongDouble::ZERO;
            (magnitude, is_lost || magnitude.is_infinite())
        }
        digits => {
            let magnitude: f64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
            let mut mantissa = digits.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
            let is_named = digits.first().is_some_and(u8::is_ascii_alphabetic);
            let is_lost = magnitude == 0.0 && mantissa.any(|byte| matches!(byte, b'1'..=b'9'));
            (magnitude, is_lost || (magnitude.is_infinite() && !is_named))
        }
    };
    let number = if is_negative { -magnitude } else { magnitude };
    (!number.is_nan()).then_some(ParsedFloat { number, is_out_of_range })
}

/// Parses a score; `None` if `text` is not a valid one.
pub(super) fn parse(text: &[u8]) -> Option<f64> {
    // Most scores are counters or times. A double holds any 15 digits exactly.
    if (1..=15).contains(&text.len()) && text.iter().all(u8::is_ascii_digit) {
        let whole = text.iter().fold(0, |sum, digit| 10 * sum + i64::from(digit - b'0'));
        #[expect(clippy::cast_precision_loss, reason = "at most 15 digits")]
        return Some(whole as f64);
    }
    read(text).filter(|read| !read.is_out_of_range).map(|read| read.number)
}

/// As [`parse`], but returns Redis' error reply for an invalid score.
pub(super) fn parse_or_error(text: &[u8]) -> Result<f64, EarlyExit> {
    parse(text).ok_or_else(|| Reply::err("value is not a valid float").into())
}

/// Parses leniently, as Redis does in some places: an empty text is 0, leading blanks are skipped,
/// and a zero byte ends the text.
fn read_loosely(text: &[u8]) -> Option<ParsedFloat> {
    let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
    if text.is_empty() {
        return Some(ParsedFloat { number: 0.0, is_out_of_range: false });
    }
    let is_blank = |byte: &u8| matches!(byte, b' ' | b'\t'..=b'\r');
    let blanks = text.iter().take_while(|byte| is_blank(byte)).count();
    read(text.get(blanks..).unwrap_or_default())
}

/// A bound of a range of scores.
pub(super) fn parse_bound(text: &[u8]) -> Option<f64> {
    read_loosely(text).map(|read| plain(read.number))
}

/// A number by which SORT puts elements in order.
pub(crate) fn parse_weight(text: &[u8]) -> Option<f64> {
    read_loosely(text).filter(|read| !read.is_out_of_range).map(|read| read.number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_scores_sort_in_numeric_order_and_round_trip() {
        let scores = [
            f64::NEG_INFINITY,
            f64::MIN,
            -1.5,
            -f64::MIN_POSITIVE,
            -5e-324,
            0.0,
            5e-324,
            1.0,
            1.5,
            f64::MAX,
            f64::INFINITY,
        ];
        let numbers = scores.map(ordered);
        assert!(numbers.is_sorted());
        assert_eq!(numbers.map(disordered), scores);
        assert_eq!(ordered(plain(-0.0)), ordered(0.0));
        assert_eq!(ordered(1.0).to_be_bytes(), [0xbf, 0xf0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(ordered(-1.0).to_be_bytes(), [0x40, 0x0f, 255, 255, 255, 255, 255, 255]);
    }

    #[test]
    fn scores_are_what_strtod_reads() {
        let cases: [(&str, f64); 15] = [
            ("1", 1.0),
            ("+1.5", 1.5),
            ("-.5", -0.5),
            ("5.", 5.0),
            ("1e3", 1000.0),
            ("1E-3", 0.001),
            ("0x10", 16.0),
            ("-0x1.8p1", -3.0),
            ("0X.8", 0.5),
            ("0x1p-1074", 5e-324),
            ("inf", f64::INFINITY),
            ("+inf", f64::INFINITY),
            ("-Infinity", f64::NEG_INFINITY),
            ("4.9e-324", 5e-324),
            ("0e999999", 0.0),
        ];
        for (text, score) in cases {
            assert_eq!(parse(text.as_bytes()), Some(score), "{text}");
        }
        let wrong = [
            "", " 1", "1 ", "x", "nan", "-nan", ".", "e5", "1e", "0x", "--1", "+-1", "1e999",
            "1e-999", "infin", "1_0",
        ];
        for text in wrong {
            assert_eq!(parse(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn range_bounds_are_parsed_leniently() {
        let cases: [(&[u8], Option<f64>); 8] = [
            (b"", Some(0.0)),
            (b" \t1", Some(1.0)),
            (b"1\0x", Some(1.0)),
            (b"1e999", Some(f64::INFINITY)),
            (b"1e-999", Some(0.0)),
            (b" ", None),
            (b"1 ", None),
            (b"nan", None),
        ];
        for (text, bound) in cases {
            assert_eq!(parse_bound(text), bound, "{text:?}");
            let weight = bound.filter(|_| !text.contains(&b'e'));
            assert_eq!(parse_weight(text), weight, "{text:?}");
        }
    }
}
