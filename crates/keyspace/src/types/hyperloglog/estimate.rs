//! Estimates the number of distinct elements that were added to a HyperLogLog sketch.
//!
//! The module uses Otmar Ertl's improved estimator ("New cardinality estimation algorithms for
//! HyperLogLog sketches", arXiv:1702.01284, algorithm 6). The estimator needs only basic arithmetic
//! and square roots, which every CPU rounds identically, so all replicas compute the same estimate.

use super::registers::Registers;
use super::sketch::{HASH_BITS, REGISTERS};

/// The estimator's term for the registers that are still zero. `share` is their fraction of all
/// registers.
fn sigma(share: f64) -> f64 {
    let (mut power, mut factor, mut sum) = (share, 1.0, share);
    loop {
        power *= power;
        let before = sum;
        sum += power * factor;
        factor += factor;
        // The sum diverges if all registers are zero.
        if sum.to_bits() == before.to_bits() || sum.is_infinite() {
            return sum;
        }
    }
}

/// The estimator's term for the registers at the highest value. `share` is the fraction of the
/// registers that are below it.
fn tau(share: f64) -> f64 {
    if share <= 0.0 || share >= 1.0 {
        return 0.0;
    }
    let (mut root, mut factor, mut sum) = (share, 1.0, 1.0 - share);
    loop {
        root = root.sqrt();
        let before = sum;
        factor *= 0.5;
        sum -= (1.0 - root) * (1.0 - root) * factor;
        if sum.to_bits() == before.to_bits() {
            return sum / 3.0;
        }
    }
}

/// Estimates the number of distinct elements from the registers.
#[expect(clippy::cast_possible_truncation, reason = "it is at most a few times 2^64 / 2^14")]
pub(super) fn estimate(registers: &Registers) -> i64 {
    let all = REGISTERS as f64;
    let counts = registers.histogram().map(f64::from);
    let highest = HASH_BITS as usize + 1;
    let count = |number: usize| counts.get(number).copied().unwrap_or_default();
    let mut sum = all * tau((all - count(highest)) / all);
    for number in (1..highest).rev() {
        sum = 0.5 * (sum + count(number));
    }
    sum += all * sigma(count(0) / all);
    (0.5 / std::f64::consts::LN_2 * all * all / sum).round() as i64
}
