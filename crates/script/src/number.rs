//! Parses and formats floating-point numbers like C's `strtod` and the `%g` format of `printf`.

use std::fmt::NumBuffer;

/// The precision with which Lua converts a number to a string.
pub(crate) const LUA_PRECISION: usize = 14;

/// Calls `take` with the decimal digits of `number`.
#[inline]
pub(crate) fn with_digits<T>(number: i64, take: impl FnOnce(&[u8]) -> T) -> T {
    take(number.format_into(&mut NumBuffer::new()).as_bytes())
}

/// Returns whether `%.14g` prints all digits of `number`.
pub(crate) fn is_printed_in_full(number: i64) -> bool {
    number.unsigned_abs() < 100_000_000_000_000
}

/// `number` as `%.{precision}g` prints it.
pub(crate) fn general(number: f64, precision: usize) -> String {
    let sign = if number.is_sign_negative() { "-" } else { "" };
    if !number.is_finite() {
        return [sign, if number.is_nan() { "nan" } else { "inf" }].concat();
    }
    let precision = precision.max(1);
    let scientific = format!("{:.*e}", precision - 1, number.abs());
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: isize = exponent.parse().unwrap_or_default();
    let (first, rest) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let point = |fraction: &str| if fraction.is_empty() { "" } else { "." };
    match exponent.unsigned_abs() {
        zeros @ ..=4 if exponent < 0 => {
            let front = "0.000".get(..=zeros).unwrap_or_default();
            [sign, front, first, rest.trim_end_matches('0')].concat()
        }
        more if exponent >= 0 && more < precision => {
            let (whole, fraction) = rest.split_at_checked(more).unwrap_or_default();
            let fraction = fraction.trim_end_matches('0');
            [sign, first, whole, point(fraction), fraction].concat()
        }
        _ => {
            let fraction = rest.trim_end_matches('0');
            format!("{sign}{first}{}{fraction}e{exponent:+03}", point(fraction))
        }
    }
}

/// Parses the number at the start of `text` as `strtod` does. Returns the number and its length.
pub(crate) fn leading(text: &[u8]) -> Option<(f64, usize)> {
    let signed = usize::from(matches!(text.first(), Some(b'+' | b'-')));
    let negative = text.first() == Some(&b'-');
    let rest = text.get(signed..)?;
    let begins = |word: &str| {
        rest.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()))
    };
    let (number, length) = match rest.first()? {
        b'0'..=b'9' | b'.' => hexadecimal(rest).or_else(|| decimal(rest))?,
        _ if begins("infinity") => (f64::INFINITY, 8),
        _ if begins("inf") => (f64::INFINITY, 3),
        _ if begins("nan") => (f64::NAN, 3),
        _ => return None,
    };
    Some((if negative { -number } else { number }, signed + length))
}

fn decimal(text: &[u8]) -> Option<(f64, usize)> {
    let digits =
        |from: usize| text.iter().skip(from).take_while(|byte| byte.is_ascii_digit()).count();
    let mut length = digits(0);
    let mut any = length > 0;
    if text.get(length) == Some(&b'.') {
        let behind = digits(length + 1);
        any |= behind > 0;
        if any {
            length += 1 + behind;
        }
    }
    if !any {
        return None;
    }
    if matches!(text.get(length), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(text.get(length + 1), Some(b'+' | b'-')));
        let exponent = digits(length + 1 + sign);
        if exponent > 0 {
            length += 1 + sign + exponent;
        }
    }
    let number = std::str::from_utf8(text.get(..length)?).ok()?.parse().ok()?;
    Some((number, length))
}

/// Parses a hexadecimal number such as `0x1F`, with an optional fraction. Digits beyond a double's
/// precision are lost.
fn hexadecimal(text: &[u8]) -> Option<(f64, usize)> {
    let rest = text.strip_prefix(b"0x").or_else(|| text.strip_prefix(b"0X"))?;
    let mut number = 0.0;
    let mut unit = 1.0;
    let mut length = 0;
    let mut behind = false;
    let mut any = false;
    for byte in rest {
        match char::from(*byte).to_digit(16) {
            Some(digit) if behind => {
                unit /= 16.0;
                number += f64::from(digit) * unit;
                any = true;
            }
            Some(digit) => {
                number = number * 16.0 + f64::from(digit);
                any = true;
            }
            None if *byte == b'.' && !behind => behind = true,
            None => break,
        }
        length += 1;
    }
    any.then_some((number, length + 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_printed_as_c_does() {
        for (number, precision, text) in [
            (0.0, 14, "0"),
            (-0.0, 14, "-0"),
            (1.0, 14, "1"),
            (0.1, 14, "0.1"),
            (1.0 / 3.0, 14, "0.33333333333333"),
            (1e14, 14, "1e+14"),
            (12_345_678_901_234.0, 14, "12345678901234"),
            (1e-5, 14, "1e-05"),
            (1e-4, 14, "0.0001"),
            (99.96, 3, "100"),
            (1234.5, 3, "1.23e+03"),
            (-0.001_25, 14, "-0.00125"),
            (-1200.5, 14, "-1200.5"),
            (1200.0, 4, "1200"),
            (9.6, 1, "1e+01"),
            (0.000_099_999, 3, "0.0001"),
            (-2.5e-7, 14, "-2.5e-07"),
            (1e300, 14, "1e+300"),
            (f64::INFINITY, 14, "inf"),
        ] {
            assert_eq!(general(number, precision), text);
        }
    }

    #[test]
    fn a_leading_number_is_parsed_and_trailing_text_is_ignored() {
        for (text, number, length) in [
            ("12,", 12.0, 2),
            ("-1.5e3x", -1500.0, 6),
            ("1e+", 1.0, 1),
            ("0x1fz", 31.0, 4),
            ("-inf", f64::NEG_INFINITY, 4),
            ("1.]", 1.0, 2),
        ] {
            assert_eq!(leading(text.as_bytes()), Some((number, length)), "{text}");
        }
        assert_eq!(leading(b"-x"), None);
        assert_eq!(leading(b"."), None);
    }
}
