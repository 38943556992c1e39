//! Parses byte sizes with Redis units, such as `512mb`, and formats sizes for display.

/// The unit suffixes with their factors. If one suffix ends with another, the longer suffix comes
/// first.
const UNITS: [(&str, u64); 17] = [
    ("kib", 1 << 10),
    ("mib", 1 << 20),
    ("gib", 1 << 30),
    ("tib", 1 << 40),
    ("ki", 1 << 10),
    ("mi", 1 << 20),
    ("gi", 1 << 30),
    ("ti", 1 << 40),
    ("kb", 1 << 10),
    ("mb", 1 << 20),
    ("gb", 1 << 30),
    ("tb", 1 << 40),
    ("k", 1_000),
    ("m", 1_000_000),
    ("g", 1_000_000_000),
    ("t", 1_000_000_000_000),
    ("b", 1),
];
/// The maximum number of decimal places. Further digits would represent less than a byte.
const DECIMALS_MAX: usize = 12;

/// Parses a size such as `512mb` into a number of bytes.
///
/// # Errors
/// `text` is not a valid size. The message describes the accepted values.
pub fn parse(text: &str) -> Result<u64, String> {
    let lower = text.trim().to_ascii_lowercase();
    let unit = UNITS.iter().find_map(|(unit, factor)| Some((lower.strip_suffix(unit)?, *factor)));
    let (number, factor) = unit.unwrap_or((&lower, 1));
    let (whole, decimals) = match number.trim_end().split_once('.') {
        // A number of bytes can't have a fraction.
        Some((whole, decimals)) if factor > 1 && !decimals.is_empty() => (whole, decimals),
        Some(_) => return Err(advice()),
        None => (number.trim_end(), ""),
    };
    let is_number = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !is_number(whole) || !is_number(decimals) {
        return Err(advice());
    }
    let decimals = decimals.get(..DECIMALS_MAX).unwrap_or(decimals);
    let scale = (0..decimals.len()).fold(1_u128, |scale, _| scale * 10);
    let scaled = format!("{whole}{decimals}").parse::<u128>().ok();
    let bytes = scaled.and_then(|scaled| Some(scaled.checked_mul(factor.into())? / scale));
    bytes.and_then(|bytes| u64::try_from(bytes).ok()).ok_or_else(|| "it is too large".to_owned())
}

fn advice() -> String {
    "it must be a number of bytes, or a size with a unit, such as 512mb or 1.5gb: kb, mb, gb and \
     tb (or kib, ki, ...) are powers of 1024; k, m, g and t are powers of 1000"
        .to_owned()
}

/// Formats `bytes` in the syntax of settings, using a Redis unit if the size is an exact multiple
/// of that unit.
pub fn show(bytes: u64) -> String {
    for (unit, factor) in [("gb", 1_u64 << 30), ("mb", 1 << 20), ("kb", 1 << 10)] {
        if bytes > 0 && bytes.is_multiple_of(factor) {
            return format!("{}{unit}", bytes / factor);
        }
    }
    bytes.to_string()
}

/// Formats a measured size with up to one decimal, in the largest unit that it reaches.
pub fn rounded(bytes: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let (unit, shift) = units.into_iter().find(|(_, shift)| bytes >> shift > 0).unwrap_or(("B", 0));
    let tenths = (u128::from(bytes) * 10) >> shift;
    match tenths % 10 {
        0 => format!("{} {unit}", tenths / 10),
        tenth => format!("{}.{tenth} {unit}", tenths / 10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_those_of_redis() {
        for (text, bytes) in [
            ("0", 0),
            ("12", 12),
            ("12b", 12),
            ("1k", 1000),
            ("1kb", 1024),
            ("512mb", 512 << 20),
            ("2G", 2_000_000_000),
            ("2GB", 2 << 30),
            (" 1tb ", 1 << 40),
            ("1GiB", 1 << 30),
            ("1Gi", 1 << 30),
            ("3ki", 3 << 10),
            ("512 MB", 512 << 20),
            ("0.5 GB", 512 << 20),
            ("1.5gb", 1536 << 20),
            ("1.5g", 1_500_000_000),
            ("0.3gb", 322_122_547),
            ("0.000000000000000001tb", 0),
        ] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn invalid_sizes_are_rejected() {
        for text in [
            "", "mb", "-1", "+1", "1.5", "1.5b", "1.gb", ".5gb", "1,5gb", "1.5.5gb", "1 5gb",
            "1xb", "1ib", "50%",
        ] {
            assert!(parse(text).unwrap_err().contains("kb, mb, gb and tb"), "{text}");
        }
        for text in ["99999999999999999999", "99999999tb", &"9".repeat(99)] {
            assert_eq!(parse(text).unwrap_err(), "it is too large", "{text}");
        }
    }

    #[test]
    fn a_formatted_value_parses_to_the_same_value() {
        for bytes in [0, 1, 1023, 1024, 3 << 20, 5 << 30, (5 << 30) + 1, u64::MAX] {
            assert_eq!(parse(&show(bytes)), Ok(bytes));
        }
        assert_eq!(show(3 << 20), "3mb");
    }

    #[test]
    fn measured_sizes_have_the_largest_unit_that_fits() {
        let sizes = [0, 1023, 67_111_123, 71_566 << 20].map(rounded);
        assert_eq!(sizes, ["0 B", "1023 B", "64 MiB", "69.8 GiB"]);
    }
}
