//! Formats floating-point numbers identically for replies, stored data and scripts.

use std::fmt::{self, Write as _};

/// Returns `number` as an integer if it is a whole number of at most half of the largest `i64`.
/// Redis prints all digits of such numbers.
#[expect(clippy::cast_possible_truncation, reason = "what does not fit is not the same")]
#[expect(clippy::cast_precision_loss, reason = "a whole double comes back as it was")]
fn whole(number: f64) -> Option<i64> {
    let whole = number as i64;
    let is_small = number.abs() <= (i64::MAX / 2) as f64;
    (is_small && whole as f64 == number).then_some(whole)
}

/// Formats `number` as Redis 7.2 does, with the fewest digits that parse back to the same value.
pub fn double(number: f64) -> String {
    String::from_utf8_lossy(DoubleText::new(number).as_bytes()).into_owned()
}

/// The text of [`double`], without an allocation.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct DoubleText {
    /// The longest text has 17 digits, a sign, a point and 7 more characters.
    bytes: [u8; 32],
    len: usize,
}

impl DoubleText {
    /// Formats `number`.
    #[inline]
    pub fn new(number: f64) -> Self {
        let mut text = Self::default();
        if number.is_nan() {
            text.push(b"nan");
            return text;
        }
        if number.is_sign_negative() {
            text.push(b"-");
        }
        match whole(number.abs()) {
            Some(whole) => text.push(itoa::Buffer::new().format(whole).as_bytes()),
            None if number.is_infinite() => text.push(b"inf"),
            None => text.push_shortest(number.abs()),
        }
        text
    }

    /// The text, which is ASCII.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or_default()
    }

    #[inline]
    fn push(&mut self, bytes: &[u8]) {
        let end = self.len + bytes.len();
        self.bytes.get_mut(self.len..end).expect("no double is that long").copy_from_slice(bytes);
        self.len = end;
    }

    /// Appends a positive, finite number.
    fn push_shortest(&mut self, number: f64) {
        const ZEROS: &[u8] = b"0000000";
        let mut scientific = Self::default();
        write!(scientific, "{number:e}").expect("`write_str` never fails");
        let mut parts = scientific.as_bytes().rsplitn(2, |byte| *byte == b'e');
        let exponent = parts.next().and_then(|text| str::from_utf8(text).ok()?.parse().ok());
        let exponent: isize = exponent.unwrap_or_default();
        let mantissa = parts.next().unwrap_or_default();
        let (first, rest) = (mantissa.split_at(1).0, mantissa.get(2..).unwrap_or_default());
        // The number of zeros at the end, or, if negative, of digits after the point.
        let trailing = exponent - rest.len().cast_signed();
        let zeros = |count: isize| ZEROS.split_at(count.unsigned_abs()).0;
        // This is the rule of Redis' fpconv.
        let is_plain =
            if trailing >= 0 { trailing < 8 } else { trailing > -7 || exponent.abs() < 4 };
        let mut buffer = itoa::Buffer::new();
        let parts = if !is_plain {
            let sign = if exponent < 0 { b"e-" } else { b"e+" };
            [mantissa, sign, buffer.format(exponent.abs()).as_bytes(), b""]
        } else if trailing >= 0 {
            [first, rest, zeros(trailing), b""]
        } else if exponent < 0 {
            [b"0.", zeros(exponent + 1), first, rest]
        } else {
            let (before, behind) = rest.split_at(exponent.unsigned_abs());
            [first, before, b".", behind]
        };
        parts.iter().for_each(|part| self.push(part));
    }
}

impl fmt::Write for DoubleText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.push(text.as_bytes());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored values contain formatted doubles, so the formatting must never change.
    #[test]
    fn doubles_have_the_same_digits_as_in_rust_in_plain_and_scientific_notation() {
        let mantissas =
            ["1", "1.5", "2.98023223876953125", "1.234567", "1.2345678", "9.87654321012"];
        for (mantissa, exponent) in
            mantissas.iter().flat_map(|it| (-323..308).map(move |e| (it, e)))
        {
            let number: f64 = format!("-{mantissa}e{exponent}").parse().unwrap();
            let scientific = format!("{number:e}");
            let (mantissa, exponent) = scientific.split_once('e').unwrap();
            let exponent: isize = exponent.parse().unwrap();
            let digits = mantissa.bytes().filter(u8::is_ascii_digit).count().cast_signed();
            let expected = match (whole(number), exponent + 1 - digits) {
                (Some(whole), _) => whole.to_string(),
                (_, -6..8) => number.to_string(),
                _ if exponent.abs() < 4 => number.to_string(),
                _ => format!("{mantissa}e{exponent:+}"),
            };
            assert_eq!(double(number), expected);
        }
    }

    #[test]
    fn doubles_are_printed_as_redis_does() {
        let cases = [
            (0.0, "0"),
            (-0.0, "-0"),
            (3.0, "3"),
            (-3.5, "-3.5"),
            (0.1, "0.1"),
            (1e7, "10000000"),
            (1e18, "1000000000000000000"),
            (-4_611_686_018_427_387_904.0, "-4611686018427387904"),
            (1e19, "1e+19"),
            (1e20, "1e+20"),
            (1e21, "1e+21"),
            (123_456_789_012_345_680_000.0, "123456789012345680000"),
            (123_456.789, "123456.789"),
            (1e-7, "1e-7"),
            (0.001, "0.001"),
            (1.0 / 3.0, "0.3333333333333333"),
            (f64::MAX, "1.7976931348623157e+308"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ];
        for (number, text) in cases {
            assert_eq!(double(number), text);
        }
    }
}
