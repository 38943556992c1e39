//! Sizes for people to read.

/// `bytes` as a setting would give them: with a unit of Redis, if that is exact.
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
    fn measured_sizes_have_the_largest_unit_that_fits() {
        let sizes = [0, 1023, 67_111_123, 71_566 << 20].map(rounded);
        assert_eq!(sizes, ["0 B", "1023 B", "64 MiB", "69.8 GiB"]);
    }
}
