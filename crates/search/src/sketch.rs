//! Encodes the *sketch* of a vector, and computes a lower bound of a distance from a sketch.
//!
//! A sketch has 16 bits per element, and is stored in the index in a form that can be scanned
//! directly. A search reads a document only if the bound shows that the document could be among the
//! results. Distances always come from the documents, so the search remains exact.
//!
//! ```text
//! norm f32 | { element bfloat16 }    little-endian, padded to an even number of elements
//! ```
//!
//! The sketch of a vector with an extreme or undefined norm is empty, and excludes nothing.

use multiversion::multiversion;

use crate::vector::{QueryVector, SAFE_SQUARED_NORMS, narrow};
use crate::work::VISIT_STEPS;
use crate::{Definition, Document, Error, FieldKind, Metric, VectorOptions, WorkBudget, document};

/// The error of an inner product, relative to the product of the norms. Rounding to 16 bits causes
/// at most 2^-8. The rest covers the rounding in both sums at the largest dimension.
const PRODUCT_ERROR: f64 = 0.0042;
/// The rounding error of a squared distance, relative to the sum of the squared norms.
const SQUARES_ERROR: f64 = 0.0003;
/// The number of independent partial sums, which lets the compiler vectorize the loop.
const LANES: usize = 32;

/// Returns the sketch of each well-formed vector of a document, with the position of its field.
pub fn sketches(
    definition: &Definition,
    document: &dyn Document,
    work: &mut WorkBudget,
) -> Result<Vec<(usize, Vec<u8>)>, Error> {
    let mut sketches = Vec::new();
    for field in definition.fields() {
        if let FieldKind::Vector(options) = field.kind
            && let Some(vector) = document::vector(document, field, options, work)?
        {
            work.charge(VISIT_STEPS + options.dimension)?;
            sketches.push((field.position, encode(options, &vector)));
        }
    }
    Ok(sketches)
}

pub(crate) fn encode(options: VectorOptions, vector: &[u8]) -> Vec<u8> {
    let numbers = options.element.decode(vector);
    let Some(norm) = safe_norm(&numbers) else { return Vec::new() };
    let mut sketch = narrow(norm).to_le_bytes().to_vec();
    sketch.reserve_exact(numbers.len().next_multiple_of(2) * 2);
    for number in &numbers {
        // Adding half of the last retained bit rounds to the nearest value.
        let [_, _, low, high] = (narrow(*number).to_bits() + 0x8000).to_le_bytes();
        sketch.extend([low, high]);
    }
    sketch.resize(sketch.len().next_multiple_of(4), 0);
    sketch
}

/// Returns the norm, unless overflow or underflow could invalidate the error bounds.
fn safe_norm(numbers: &[f64]) -> Option<f64> {
    let squared_norm: f64 = numbers.iter().map(|number| number * number).sum();
    SAFE_SQUARED_NORMS.contains(&squared_norm).then(|| squared_norm.sqrt())
}

/// A query's vector in the form for the comparison with sketches.
#[derive(Debug)]
pub(crate) struct QuerySketch {
    options: VectorOptions,
    norm: f64,
    /// The elements at even and at odd positions. Each 32 bits of a sketch contain one of each.
    even: Vec<f32>,
    odd: Vec<f32>,
}

impl QuerySketch {
    /// Returns `None` if the query's norm is extreme or undefined.
    pub(crate) fn new(query: &QueryVector) -> Option<Self> {
        let numbers = query.options.element.decode(&query.bytes);
        let norm = safe_norm(&numbers)?;
        let even = Vec::from_iter(numbers.iter().copied().step_by(2).map(narrow));
        let mut odd = Vec::from_iter(numbers.iter().copied().skip(1).step_by(2).map(narrow));
        odd.resize(even.len(), 0.0);
        Some(Self { options: query.options, norm, even, odd })
    }

    /// Returns a lower bound for the exact distance to the sketched vector.
    pub(crate) fn distance_min(&self, sketch: &[u8]) -> f64 {
        let Some((norm, pairs)) = sketch.as_chunks().0.split_first() else {
            return f64::NEG_INFINITY;
        };
        assert_eq!(pairs.len(), self.even.len(), "a sketch has the dimension of its field");
        let norm = f64::from(f32::from_le_bytes(*norm));
        let norms = self.norm * norm;
        let product = f64::from(inner_product(&self.even, &self.odd, pairs));
        let product_max = product + PRODUCT_ERROR * norms;
        self.options.element.round(match self.options.metric {
            Metric::L2 => {
                (self.norm * self.norm + norm * norm) * (1.0 - SQUARES_ERROR) - 2.0 * product_max
            }
            Metric::InnerProduct => 1.0 - product_max,
            Metric::Cosine => 1.0 - product_max / norms,
        })
    }
}

/// Multiplies a query with the elements of a sketch. The first call selects AVX2 if the processor
/// has it. A bfloat16 is the upper half of an `f32`, so decoding takes one shift or one mask.
#[multiversion(targets("x86_64+avx+avx2"))]
fn inner_product(even: &[f32], odd: &[f32], pairs: &[[u8; 4]]) -> f32 {
    let product = |even: f32, odd: f32, pair: [u8; 4]| {
        let bits = u32::from_le_bytes(pair);
        even * f32::from_bits(bits << 16) + odd * f32::from_bits(bits & 0xffff_0000)
    };
    let (even_blocks, even_rest) = even.as_chunks::<LANES>();
    let (odd_blocks, odd_rest) = odd.as_chunks::<LANES>();
    let (pair_blocks, pair_rest) = pairs.as_chunks::<LANES>();
    let mut sums = [0.0; LANES];
    for ((even, odd), pairs) in even_blocks.iter().zip(odd_blocks).zip(pair_blocks) {
        #[expect(clippy::indexing_slicing, reason = "every array has LANES elements")]
        for lane in 0..LANES {
            sums[lane] += product(even[lane], odd[lane], pairs[lane]);
        }
    }
    let mut total: f32 = sums.iter().sum();
    for ((even, odd), pair) in even_rest.iter().zip(odd_rest).zip(pair_rest) {
        total += product(*even, *odd, *pair);
    }
    total
}
