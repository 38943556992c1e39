//! Holds the decoded registers of a sketch, and merges, counts and packs them in vectorized loops.
//!
//! Three bytes of the dense encoding contain four registers. The first, second, third and fourth
//! registers of all such groups are stored in separate *planes*, so that each plane is computed
//! with the same shifts throughout.

use multiversion::multiversion;

use super::sketch::{DENSE_BYTES, Histogram, REGISTERS};

const PLANES: usize = 4;
const GROUPS: usize = REGISTERS / PLANES;
const MASK: u8 = 0x3f;
/// The number of one-byte counters that count the occurrences of one register value in parallel.
const LANES: usize = 128;

const _: () = assert!(3 * GROUPS == DENSE_BYTES && REGISTERS.is_multiple_of(LANES));
const _: () = assert!(REGISTERS / LANES <= u8::MAX as usize, "a lane's counter can't overflow");

type RegisterPlanes = [[u8; GROUPS]; PLANES];

/// All registers, decoded to one byte each.
pub(super) struct Registers(RegisterPlanes);

impl Registers {
    pub(super) const ZERO: Self = Self([[0; GROUPS]; PLANES]);

    /// Raises the register `index` to at least `number`.
    #[inline]
    pub(super) fn raise(&mut self, index: usize, number: u8) {
        let plane = self.0.get_mut(index % PLANES);
        if let Some(register) = plane.and_then(|plane| plane.get_mut(index / PLANES)) {
            *register = number.max(*register);
        }
    }

    /// Raises each register to at least its value in the `dense` encoding.
    pub(super) fn merge_dense(&mut self, dense: &[u8]) {
        merge(&mut self.0, dense.as_chunks().0);
    }

    /// Writes the dense encoding into `dense`.
    pub(super) fn pack(&self, dense: &mut [u8]) {
        pack(&self.0, dense.as_chunks_mut().0);
    }

    /// The registers in order, four at a time.
    pub(super) fn groups(&self) -> impl Iterator<Item = [u8; PLANES]> {
        let [a, b, c, d] = &self.0;
        a.iter().zip(b).zip(c).zip(d).map(|(((a, b), c), d)| [*a, *b, *c, *d])
    }

    pub(super) fn histogram(&self) -> Histogram {
        histogram(self.0.as_flattened())
    }
}

#[multiversion(targets("x86_64+avx+avx2"))]
fn merge(planes: &mut RegisterPlanes, groups: &[[u8; 3]]) {
    let [a, b, c, d] = planes;
    for ((((a, b), c), d), [low, middle, high]) in a.iter_mut().zip(b).zip(c).zip(d).zip(groups) {
        *a = (low & MASK).max(*a);
        *b = ((low >> 6 | middle << 2) & MASK).max(*b);
        *c = ((middle >> 4 | high << 4) & MASK).max(*c);
        *d = (high >> 2).max(*d);
    }
}

#[multiversion(targets("x86_64+avx+avx2"))]
fn pack(planes: &RegisterPlanes, groups: &mut [[u8; 3]]) {
    let [a, b, c, d] = planes;
    for ((((a, b), c), d), [low, middle, high]) in a.iter().zip(b).zip(c).zip(d).zip(groups) {
        *low = a | b << 6;
        *middle = b >> 2 | c << 4;
        *high = c >> 4 | d << 2;
    }
}

/// Counts one value in each pass. Registers rarely span more than 20 values, so that is faster than
/// one pass that increments a counter for each register.
#[multiversion(targets("x86_64+avx+avx2"))]
fn histogram(registers: &[u8]) -> Histogram {
    let (mut counts, mut left) = ([0; 64], registers.len());
    for (count, number) in counts.iter_mut().zip(0_u8..) {
        let mut lanes = [0_u8; LANES];
        for block in registers.as_chunks::<LANES>().0 {
            for (lane, register) in lanes.iter_mut().zip(block) {
                *lane = lane.wrapping_add(u8::from(*register == number));
            }
        }
        *count = lanes.iter().fold(0, |sum: u16, lane| sum.wrapping_add(u16::from(*lane)));
        left -= usize::from(*count);
        if left == 0 {
            break;
        }
    }
    counts
}
