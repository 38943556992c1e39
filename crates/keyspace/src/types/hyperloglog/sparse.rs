//! Reads and writes the sparse encoding of a sketch, which stores runs of equal registers:
//!
//! ```text
//! 00llllll            l + 1 registers that are 0
//! 01llllll llllllll   l + 1 registers that are 0
//! 1vvvvvll            l + 1 registers that are v + 1
//! ```
//!
//! Quorate writes the *canonical* form, in which each run is as long and as short in bytes as
//! possible. A sketch from Redis may have another form until its first change.

use std::ops::Range;

use super::sketch::{HEAD_BYTES, REGISTERS, SPARSE, head};

/// A sparse sketch that would be longer, including its header, becomes a dense one (as Redis does
/// by default).
const BYTES_MAX: usize = 3000;
/// The highest number that a sparse register can hold.
const NUMBER_MAX: u8 = 32;
/// The longest run of zeros that takes one byte, and the longest run of another number.
const SHORT_ZEROS_MAX: usize = 64;
const RUN_MAX: usize = 4;

/// Consecutive registers with the same value.
#[derive(Clone, Copy)]
pub(super) struct RegisterRun {
    pub(super) number: u8,
    pub(super) length: usize,
    /// The size of the run's encoding.
    bytes: usize,
}

/// The runs in `bytes`, without an incomplete one at the end.
#[inline]
pub(super) fn runs(bytes: &[u8]) -> impl Iterator<Item = RegisterRun> {
    let mut at = 0;
    std::iter::from_fn(move || {
        // The kinds of runs follow no pattern, so branches on them would be mispredicted.
        use std::hint::select_unpredictable as select;
        let first = *bytes.get(at)?;
        let second = usize::from(bytes.get(at + 1).copied().unwrap_or(0));
        let (is_zero, is_long) = (first < 0x80, first >> 6 == 1);
        let short = usize::from(first & select(is_zero, 0x3f, 3));
        let run = RegisterRun {
            number: select(is_zero, 0, (first >> 2 & 0x1f) + 1),
            length: select(is_long, short << 8 | second, short) + 1,
            bytes: 1 + usize::from(is_long),
        };
        at += run.bytes;
        (at <= bytes.len()).then_some(run)
    })
}

/// The runs that must be encoded again if the registers from `first` to `last` change.
pub(super) struct RewriteWindow {
    /// The position of these runs in the encoding.
    pub(super) bytes: Range<usize>,
    /// The register at which the first of these runs begins.
    pub(super) index: usize,
}

impl RewriteWindow {
    /// Finds the runs to encode again, such that the sketch is canonical if the bytes around those
    /// runs are copied unchanged. Returns `None` if the runs do not add up to `REGISTERS`.
    pub(super) fn around(bytes: &[u8], [first, last]: [usize; 2]) -> Option<Self> {
        let whole = Self { bytes: 0..bytes.len(), index: 0 };
        let (mut window, mut is_canonical) = (Self { bytes: 0..bytes.len(), index: 0 }, true);
        let (mut at, mut index) = (0, 0);
        let mut previous = RegisterRun { number: u8::MAX, length: 0, bytes: 0 };
        for run in runs(bytes) {
            (index < REGISTERS).then_some(())?;
            // An edge lies between two runs with different values. Runs never merge across an edge,
            // unless a register next to the edge changes.
            let is_edge = run.number != previous.number;
            if index < first && is_edge {
                (window.bytes.start, window.index) = (at, index);
            } else if at < window.bytes.end && index > last + 1 && is_edge {
                window.bytes.end = at;
            }
            is_canonical &= is_edge | ((run.number != 0) & (previous.length == RUN_MAX));
            is_canonical &= (run.bytes == 1) | (run.length > SHORT_ZEROS_MAX);
            (at, index, previous) = (at + run.bytes, index + run.length, run);
        }
        (index == REGISTERS).then_some(if is_canonical && at == bytes.len() {
            window
        } else {
            whole
        })
    }
}

/// Writes a sparse sketch.
pub(super) struct SparseWriter {
    bytes: Vec<u8>,
    number: u8,
    length: usize,
    fits: bool,
}

impl SparseWriter {
    /// Starts a sketch with the encoded runs `before`.
    pub(super) fn after(before: &[u8]) -> Self {
        let mut bytes = head(SPARSE, BYTES_MAX - HEAD_BYTES);
        bytes.extend_from_slice(before);
        Self { bytes, number: 0, length: 0, fits: true }
    }

    /// Appends `length` registers with the value `number`.
    #[inline]
    pub(super) fn push(&mut self, number: u8, length: usize) {
        if length > 0 && number != self.number {
            self.end_run();
            (self.number, self.length) = (number, 0);
        }
        self.length += length;
    }

    fn end_run(&mut self) {
        self.fits &= self.number <= NUMBER_MAX && self.bytes.len() <= BYTES_MAX;
        while self.fits && self.length > 0 {
            let [low, high, ..] = (self.length - 1).to_le_bytes();
            let written = match (self.number, self.length) {
                (0, ..=SHORT_ZEROS_MAX) => {
                    self.bytes.push(low);
                    self.length
                }
                (0, _) => {
                    self.bytes.extend_from_slice(&[0x40 | high, low]);
                    self.length
                }
                (number, length) => {
                    let length = length.min(RUN_MAX);
                    let [low, ..] = (length - 1).to_le_bytes();
                    self.bytes.push(0x80 | (number - 1) << 2 | low);
                    length
                }
            };
            self.length -= written;
        }
    }

    /// Ends the sketch with the encoded runs `behind`. Returns `None` if the registers do not fit
    /// the sparse encoding.
    pub(super) fn finish(mut self, behind: &[u8]) -> Option<Vec<u8>> {
        self.end_run();
        self.bytes.extend_from_slice(behind);
        (self.fits && self.bytes.len() <= BYTES_MAX).then_some(self.bytes)
    }
}
