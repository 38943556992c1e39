//! Generates the numbers for `math.random` with the `lrand48` algorithm, so that a seed produces
//! the same sequence on every platform.

/// The generator state. It is reseeded for every script, so that no script influences the numbers
/// of the next one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Random(u64);

impl Random {
    /// Creates a generator from a scrambled `seed`, so that similar seeds produce unrelated
    /// numbers.
    pub(crate) fn mixed(seed: u64) -> Self {
        let mix = |bits: u64| (bits ^ bits >> 31).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        Self(mix(mix(mix(!seed))) >> 16)
    }

    /// As `srand48`.
    pub(crate) fn seeded(seed: u32) -> Self {
        Self(u64::from(seed) << 16 | 0x330E)
    }

    /// The next number, of 31 bits.
    pub(crate) fn draw(&mut self) -> u32 {
        self.0 = self.0.wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB) & ((1 << 48) - 1);
        u32::try_from(self.0 >> 17).unwrap_or_default()
    }

    /// The next number, at least 0 and less than 1.
    pub(crate) fn fraction(&mut self) -> f64 {
        const RANGE: u32 = i32::MAX.unsigned_abs();
        f64::from(self.draw() % RANGE) / f64::from(RANGE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_those_of_lrand48() {
        let mut random = Random::seeded(0);
        assert_eq!([(); 3].map(|()| random.draw()), [366_850_414, 1_610_402_240, 206_956_554]);
    }
}
