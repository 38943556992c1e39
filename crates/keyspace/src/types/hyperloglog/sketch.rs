//! Encodes and decodes HyperLogLog sketches in the same format as Redis.
//!
//! ```text
//! "HYLL" [encoding u8] [0 0 0] [count u64, little-endian] [registers]
//! ```
//!
//! The count field caches the cardinality. Its highest bit marks the cache as invalid, and Quorate
//! always sets that bit. The dense encoding (0) stores each register in 6 bits, least significant
//! bits first. The [sparse](super::sparse) encoding (1) stores runs of equal registers.

use quorate_api::{Reply, ReplyError};

use super::registers::Registers;
use super::sparse::{self, RewriteWindow, SparseWriter};
use crate::context::stop::EarlyExit;

/// How many registers there are.
pub(super) const REGISTERS: usize = 1 << 14;
/// The number of hash bits that remain after selecting the register.
pub(super) const HASH_BITS: u32 = 64 - REGISTERS.trailing_zeros();

const MAGIC: &[u8] = b"HYLL";
const DENSE: u8 = 0;
pub(super) const SPARSE: u8 = 1;
pub(super) const HEAD_BYTES: usize = 16;
/// Bits of a dense register.
const WIDTH: usize = 6;
pub(super) const DENSE_BYTES: usize = REGISTERS * WIDTH / 8;

/// How many registers hold each value.
pub(super) type Histogram = [u16; 1 << WIDTH];

/// Starts a sketch, with capacity for `registers_bytes` after its header.
pub(super) fn head(encoding: u8, registers_bytes: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEAD_BYTES + registers_bytes);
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

/// Overwrites registers of a dense sketch, without copying the other registers.
#[derive(Debug, Default)]
pub(super) struct DenseChange {
    /// Each changed byte's offset in the sketch and its new value, in ascending order.
    pub(super) bytes: Vec<(usize, [u8; 1])>,
}

impl DenseChange {
    /// Sets the register `index` of `dense`. It must be above all registers that were set before.
    fn set(&mut self, dense: &[u8], index: usize, number: u8) {
        let (first, bit) = start(index);
        let masks = (0x3f_u16 << bit).to_le_bytes();
        let news = (u16::from(number) << bit).to_le_bytes();
        for ((at, mask), new) in (first..).zip(masks).zip(news).filter(|((_, mask), _)| *mask != 0)
        {
            // The previous register may share this byte.
            let changed = self.bytes.pop_if(|(last, _)| *last == HEAD_BYTES + at);
            let old = changed.map(|(_, [byte])| byte).or(dense.get(at).copied());
            self.bytes.push((HEAD_BYTES + at, [old.unwrap_or_default() & !mask | new]));
        }
    }
}

/// How a sketch changes when elements are added.
pub(super) enum SketchUpdate {
    /// No register has changed.
    None,
    /// Some registers of a dense sketch have changed.
    Dense(DenseChange),
    /// The new encoding of a sketch that was sparse.
    Whole(Vec<u8>),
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
        [self.head().as_slice(), self.registers].concat()
    }

    /// The header with which Quorate stores this sketch.
    pub(super) fn head(self) -> Vec<u8> {
        head(if self.is_dense { DENSE } else { SPARSE }, 0)
    }

    /// True for the dense encoding, which stores every register separately.
    pub(super) fn is_dense(&self) -> bool {
        self.is_dense
    }

    /// Raises the registers to the values in `seen` (pairs of index and value).
    pub(super) fn with(self, mut seen: Vec<(usize, u8)>) -> Result<SketchUpdate, EarlyExit> {
        // Keep only the highest value for each register.
        seen.sort_unstable_by_key(|(index, number)| (*index, u8::MAX - number));
        seen.dedup_by_key(|(index, _)| *index);
        if !self.is_dense {
            return self.sparse_with(&seen);
        }
        let mut change = DenseChange::default();
        for (index, number) in seen {
            if get(self.registers, index) < number {
                change.set(self.registers, index, number);
            }
        }
        Ok(if change.bytes.is_empty() { SketchUpdate::None } else { SketchUpdate::Dense(change) })
    }

    fn sparse_with(self, seen: &[(usize, u8)]) -> Result<SketchUpdate, EarlyExit> {
        let ends = [seen.first(), seen.last()].map(|end| end.map_or(0, |(index, _)| *index));
        let window = RewriteWindow::around(self.registers, ends).ok_or_else(damaged)?;
        let (rest, behind) = self.registers.split_at(window.bytes.end);
        let (before, inside) = rest.split_at(window.bytes.start);
        let (mut runs, mut at, mut is_changed) = (SparseWriter::after(before), window.index, false);
        let mut news = seen.iter().copied().peekable();
        for run in sparse::runs(inside) {
            let end = at + run.length;
            while let Some((index, new)) = news.next_if(|(index, _)| *index < end) {
                runs.push(run.number, index - at);
                runs.push(run.number.max(new), 1);
                is_changed |= new > run.number;
                at = index + 1;
            }
            runs.push(run.number, end - at);
            at = end;
        }
        if !is_changed {
            return Ok(SketchUpdate::None);
        }
        if let Some(bytes) = runs.finish(behind) {
            return Ok(SketchUpdate::Whole(bytes));
        }
        let mut all = Registers::ZERO;
        self.merge_into(&mut all)?;
        seen.iter().for_each(|(index, number)| all.raise(*index, *number));
        Ok(SketchUpdate::Whole(encode(&all, true)))
    }

    /// Raises each register of `all` to at least its value in this sketch.
    pub(super) fn merge_into(self, all: &mut Registers) -> Result<(), EarlyExit> {
        if self.is_dense {
            all.merge_dense(self.registers);
            return Ok(());
        }
        let mut at = 0;
        for run in sparse::runs(self.registers) {
            if at + run.length > REGISTERS {
                return Err(damaged());
            }
            if run.number > 0 {
                (at..at + run.length).for_each(|index| all.raise(index, run.number));
            }
            at += run.length;
        }
        if at == REGISTERS { Ok(()) } else { Err(damaged()) }
    }
}

/// The error for a sparse sketch whose runs do not add up to `REGISTERS`.
fn damaged() -> EarlyExit {
    Reply::Error(ReplyError::own("INVALIDOBJ Corrupted HLL object detected")).into()
}

/// Encodes a sketch: dense if `is_dense` is set or the registers do not fit the sparse encoding.
pub(super) fn encode(all: &Registers, is_dense: bool) -> Vec<u8> {
    if !is_dense {
        let mut runs = SparseWriter::after(b"");
        for group in all.groups() {
            match group {
                [0, 0, 0, 0] => runs.push(0, group.len()),
                _ => group.iter().for_each(|number| runs.push(*number, 1)),
            }
        }
        if let Some(bytes) = runs.finish(b"") {
            return bytes;
        }
    }
    let mut bytes = head(DENSE, DENSE_BYTES);
    bytes.resize(HEAD_BYTES + DENSE_BYTES, 0);
    all.pack(bytes.get_mut(HEAD_BYTES..).unwrap_or_default());
    bytes
}
