//! Encodes and decodes HyperLogLog sketches in the same format as Redis.
//!
//! ```text
//! "HYLL" [encoding u8] [0 0 0] [count u64, little-endian] [registers]
//! ```
//!
//! The count field caches the cardinality. Its highest bit marks the cache as invalid, and Quorate
//! always sets that bit. The dense encoding (0) stores each register in 6 bits, least significant
//! bits first. The sparse encoding (1) stores runs of equal registers:
//!
//! ```text
//! 00llllll            l + 1 registers that are 0
//! 01llllll llllllll   l + 1 registers that are 0
//! 1vvvvvll            l + 1 registers that are v + 1
//! ```

use quorate_api::{Reply, ReplyError};

use crate::context::stop::EarlyExit;

/// How many registers there are.
pub(super) const REGISTERS: usize = 1 << 14;
/// The number of hash bits that remain after selecting the register.
pub(super) const HASH_BITS: u32 = 64 - REGISTERS.trailing_zeros();

const MAGIC: &[u8] = b"HYLL";
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const HEAD_BYTES: usize = 16;
/// Bits of a dense register.
const WIDTH: usize = 6;
const DENSE_BYTES: usize = REGISTERS * WIDTH / 8;
/// A sparse sketch that would be longer, including its header, becomes a dense one (as Redis does
/// by default).
const SPARSE_BYTES_MAX: usize = 3000;
/// The highest number that a sparse register can hold.
const SPARSE_MAX: u8 = 32;

fn head(encoding: u8) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEAD_BYTES + DENSE_BYTES);
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&[encoding, 0, 0, 0]);
    bytes.extend_from_slice(&(1_u64 << 63).to_le_bytes());
    bytes
}

/// Returns the byte and the bit at which the dense register `index` begins.
fn start(index: usize) -> (usize, usize) {
    (index * WIDTH / 8, index * WIDTH % 8)
}

fn get(dense: &[u8], index: usize) -> u8 {
    let (byte, bit) = start(index);
    let at = |at| dense.get(at).copied().map_or(0, u16::from);
    let both = at(byte) | (at(byte + 1) << 8);
    let [number, _] = ((both >> bit) & 0x3f).to_le_bytes();
    number
}

fn set(dense: &mut [u8], index: usize, number: u8) {
    let (byte, bit) = start(index);
    let mask = (0x3f_u16 << bit).to_le_bytes();
    let new = (u16::from(number) << bit).to_le_bytes();
    for ((target, mask), new) in dense.iter_mut().skip(byte).zip(mask).zip(new) {
        *target = (*target & !mask) | new;
    }
}

/// An encoded sketch, dense or sparse.
#[derive(Clone, Copy)]
pub(super) struct Sketch<'a> {
    is_dense: bool,
    registers: &'a [u8],
}

impl<'a> Sketch<'a> {
    /// A sketch that has seen no elements.
    pub(super) const EMPTY: Self = Sketch { is_dense: false, registers: &[0x7f, 0xff] };

    /// Parses a string; `None` if it is not a sketch.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (head, registers) = bytes.split_at_checked(HEAD_BYTES)?;
        let encoding = *head.strip_prefix(MAGIC)?.first()?;
        let is_dense = encoding == DENSE;
        let fits = if is_dense { registers.len() == DENSE_BYTES } else { encoding == SPARSE };
        fits.then_some(Self { is_dense, registers })
    }

    /// Encodes the sketch as the string that is stored.
    pub(super) fn to_bytes(self) -> Vec<u8> {
        [head(if self.is_dense { DENSE } else { SPARSE }).as_slice(), self.registers].concat()
    }

    /// True for the dense encoding, which stores every register separately.
    pub(super) fn is_dense(&self) -> bool {
        self.is_dense
    }

    /// The runs of a sparse sketch, each as a value and the number of registers that have it.
    fn runs(&self) -> impl Iterator<Item = (u8, usize)> + use<'a> {
        let mut bytes = self.registers.iter().map(|byte| usize::from(*byte));
        std::iter::from_fn(move || {
            let first = bytes.next()?;
            Some(match first >> 6 {
                0 => (0, first + 1),
                1 => (0, ((first & 0x3f) << 8 | bytes.next()?) + 1),
                _ => (u8::try_from((first >> 2) & 0x1f).unwrap_or_default() + 1, (first & 3) + 1),
            })
        })
    }

    /// Raises the registers to the values in `seen` (pairs of index and value), and returns the
    /// encoded sketch; `None` if no register has changed.
    pub(super) fn with(self, mut seen: Vec<(usize, u8)>) -> Result<Option<Vec<u8>>, EarlyExit> {
        // Keep only the highest value for each register.
        seen.sort_unstable_by_key(|(index, number)| (*index, u8::MAX - number));
        seen.dedup_by_key(|(index, _)| *index);
        if self.is_dense {
            let is_news = |(index, number): &(usize, u8)| get(self.registers, *index) < *number;
            seen.retain(is_news);
            let mut bytes = self.to_bytes();
            let registers = bytes.get_mut(HEAD_BYTES..).unwrap_or_default();
            seen.iter().for_each(|(index, number)| set(registers, *index, *number));
            return Ok((!seen.is_empty()).then_some(bytes));
        }
        let (mut runs, mut at, mut is_changed) = (SparseWriter::default(), 0, false);
        let mut news = seen.iter().copied().peekable();
        for (number, length) in self.runs() {
            let end = at + length;
            while let Some((index, new)) = news.next_if(|(index, _)| *index < end) {
                runs.push(number, index - at);
                runs.push(number.max(new), 1);
                is_changed |= new > number;
                at = index + 1;
            }
            runs.push(number, end - at);
            at = end;
        }
        if at != REGISTERS {
            return Err(damaged());
        }
        if !is_changed {
            return Ok(None);
        }
        if let Some(bytes) = runs.finish() {
            return Ok(Some(bytes));
        }
        let mut all = Registers::default();
        all.merge(&self)?;
        seen.iter().for_each(|(index, number)| all.raise(*index, *number));
        Ok(Some(all.to_bytes(true)))
    }
}

/// The error for a sparse sketch whose runs do not add up to `REGISTERS`.
fn damaged() -> EarlyExit {
    Reply::Error(ReplyError::own("INVALIDOBJ Corrupted HLL object detected")).into()
}

/// Writes a sparse sketch.
struct SparseWriter {
    bytes: Vec<u8>,
    number: u8,
    length: usize,
    fits: bool,
}

impl Default for SparseWriter {
    fn default() -> Self {
        Self { bytes: head(SPARSE), number: 0, length: 0, fits: true }
    }
}

impl SparseWriter {
    /// Appends `length` registers with the value `number`.
    fn push(&mut self, number: u8, length: usize) {
        if length > 0 && number != self.number {
            self.end_run();
            (self.number, self.length) = (number, 0);
        }
        self.length += length;
    }

    fn end_run(&mut self) {
        self.fits &= self.number <= SPARSE_MAX && self.bytes.len() <= SPARSE_BYTES_MAX;
        while self.fits && self.length > 0 {
            let [low, high, ..] = (self.length - 1).to_le_bytes();
            let written = match (self.number, self.length) {
                (0, ..=64) => {
                    self.bytes.push(low);
                    self.length
                }
                (0, _) => {
                    self.bytes.extend_from_slice(&[0x40 | high, low]);
                    self.length
                }
                (number, length) => {
                    let length = length.min(4);
                    let [low, ..] = (length - 1).to_le_bytes();
                    self.bytes.push(0x80 | (number - 1) << 2 | low);
                    length
                }
            };
            self.length -= written;
        }
    }

    /// The encoded sketch; `None` if the registers do not fit the sparse encoding.
    fn finish(mut self) -> Option<Vec<u8>> {
        self.end_run();
        (self.fits && self.bytes.len() <= SPARSE_BYTES_MAX).then_some(self.bytes)
    }
}

/// All registers, decoded to one byte each.
pub(super) struct Registers(Vec<u8>);

impl Default for Registers {
    fn default() -> Self {
        Self(vec![0; REGISTERS])
    }
}

impl Registers {
    /// Returns how many registers hold each value.
    pub(super) fn histogram(&self) -> [u32; 64] {
        let mut counts = [0; 64];
        for number in &self.0 {
            if let Some(count) = counts.get_mut(usize::from(*number)) {
                *count += 1;
            }
        }
        counts
    }

    fn raise(&mut self, index: usize, number: u8) {
        if let Some(register) = self.0.get_mut(index) {
            *register = number.max(*register);
        }
    }

    /// Merges another sketch by taking the maximum of each register.
    pub(super) fn merge(&mut self, other: &Sketch<'_>) -> Result<(), EarlyExit> {
        if other.is_dense {
            for (index, register) in self.0.iter_mut().enumerate() {
                *register = get(other.registers, index).max(*register);
            }
            return Ok(());
        }
        let mut rest = self.0.as_mut_slice();
        for (number, length) in other.runs() {
            let (run, behind) = rest.split_at_mut_checked(length).ok_or_else(damaged)?;
            run.iter_mut().for_each(|register| *register = number.max(*register));
            rest = behind;
        }
        if rest.is_empty() { Ok(()) } else { Err(damaged()) }
    }

    /// Encodes the sketch: dense if `is_dense` is set or the registers do not fit the sparse
    /// encoding.
    pub(super) fn to_bytes(&self, is_dense: bool) -> Vec<u8> {
        let sparse = || {
            let mut runs = SparseWriter::default();
            self.0.iter().for_each(|number| runs.push(*number, 1));
            runs.finish()
        };
        if let Some(bytes) = (!is_dense).then(sparse).flatten() {
            return bytes;
        }
        let mut bytes = head(DENSE);
        bytes.resize(HEAD_BYTES + DENSE_BYTES, 0);
        let registers = bytes.get_mut(HEAD_BYTES..).unwrap_or_default();
        self.0.iter().enumerate().for_each(|(index, number)| set(registers, index, *number));
        bytes
    }
}
