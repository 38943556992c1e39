//! Formats floating-point numbers identically for replies, stored data and scripts.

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
    if number.is_nan() {
        return "nan".to_owned();
    }
    if number.is_infinite() {
        return if number > 0.0 { "inf" } else { "-inf" }.to_owned();
    }
    if number == 0.0 {
        return if number.is_sign_negative() { "-0" } else { "0" }.to_owned();
    }
    if let Some(whole) = whole(number) {
        return whole.to_string();
    }
    let scientific = format!("{number:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let digits = mantissa.chars().filter(char::is_ascii_digit).count();
    let digits = i32::try_from(digits).unwrap_or(i32::MAX);
    // The number of zeros at the end, or, if negative, of digits after the point. This is the rule
    // of Redis' fpconv.
    let trailing = exponent + 1 - digits;
    let plain =
        if trailing >= 0 { exponent < digits + 7 } else { trailing > -7 || exponent.abs() < 4 };
    if plain {
        return format!("{number}");
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{mantissa}e{sign}{}", exponent.abs())
}

#[cfg(test)]
mod tests {
    use super::*;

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
