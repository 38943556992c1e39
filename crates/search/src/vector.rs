//! Computes distances between vectors that are stored as unaligned little-endian floats.

use std::ops::Range;

use crate::{Error, WorkBudget};

/// Vectorized arithmetic processes this many bytes in one step of work.
const STEP_BYTES: usize = 16;
/// Within this range of squared norms, overflow and underflow cannot distort a cosine.
pub(crate) const SAFE_SQUARED_NORMS: Range<f64> = 1e-30..1e30;
/// The number of independent partial sums. The compiler cannot reorder floating-point additions,
/// so a single sum would not vectorize. The fixed order also gives every processor the same result.
/// With 16 sums, the loop is unrolled but not vectorized at optimization level 2.
const LANES: usize = 32;

/// The algorithm that a vector field declares. Both algorithms are searched exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// FLAT.
    Flat,
    /// HNSW.
    Hnsw {
        /// `M`, retained for FT.INFO.
        edges: usize,
        /// `EF_CONSTRUCTION`, retained for FT.INFO.
        ef_construction: usize,
    },
}

/// The type of a vector's elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElementType {
    /// FLOAT32.
    Float32,
    /// FLOAT64.
    Float64,
}

/// A distance metric, as Redis defines it. A smaller distance means a nearer vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// The squared Euclidean distance.
    L2,
    /// One minus the inner product.
    InnerProduct,
    /// One minus the cosine similarity. The distance to a zero vector is NaN.
    Cosine,
}

/// The attributes of a VECTOR field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VectorOptions {
    /// The declared algorithm, retained for FT.INFO.
    pub algorithm: Algorithm,
    /// TYPE.
    pub element: ElementType,
    /// DIM, the number of elements.
    pub dimension: usize,
    /// DISTANCE_METRIC.
    pub metric: Metric,
}

impl VectorOptions {
    /// Returns the size of one encoded vector.
    pub(crate) fn bytes(&self) -> usize {
        match self.element {
            ElementType::Float32 => self.dimension * size_of::<f32>(),
            ElementType::Float64 => self.dimension * size_of::<f64>(),
        }
    }
}

impl ElementType {
    pub(crate) fn encode(self, number: f64, vector: &mut Vec<u8>) {
        match self {
            Self::Float32 => vector.extend_from_slice(&narrow(number).to_le_bytes()),
            Self::Float64 => vector.extend_from_slice(&number.to_le_bytes()),
        }
    }

    /// Rounds `number` to the precision of this type, in which Redis compares distances.
    pub(crate) fn round(self, number: f64) -> f64 {
        match self {
            Self::Float32 => f64::from(narrow(number)),
            Self::Float64 => number,
        }
    }

    pub(crate) fn decode(self, vector: &[u8]) -> Vec<f64> {
        match self {
            Self::Float32 => {
                vector.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes).into()).collect()
            }
            Self::Float64 => vector.as_chunks().0.iter().copied().map(f64::from_le_bytes).collect(),
        }
    }

    /// Returns a FLOAT64 vector with the same direction, whose largest element has magnitude 1.
    fn rescale(self, vector: &[u8]) -> Vec<u8> {
        let numbers = self.decode(vector);
        let largest = numbers.iter().map(|number| number.abs()).fold(0.0, f64::max);
        numbers.iter().flat_map(|number| (number / largest).to_le_bytes()).collect()
    }

    fn inner_product(self, left: &[u8], right: &[u8]) -> f64 {
        let [product] = match self {
            Self::Float32 => sums(left, right, f32::from_le_bytes, |a, b| [a * b]),
            Self::Float64 => sums(left, right, f64::from_le_bytes, |a, b| [a * b]),
        };
        product
    }

    /// Returns the inner product and the squared norm of `right`. In a single pass, the arithmetic
    /// for both overlaps with loading `right` from memory.
    fn product_and_squared_norm(self, left: &[u8], right: &[u8]) -> [f64; 2] {
        match self {
            Self::Float32 => sums(left, right, f32::from_le_bytes, |a, b| [a * b, b * b]),
            Self::Float64 => sums(left, right, f64::from_le_bytes, |a, b| [a * b, b * b]),
        }
    }

    fn squared_distance(self, left: &[u8], right: &[u8]) -> f64 {
        let [distance] = match self {
            Self::Float32 => sums(left, right, f32::from_le_bytes, |a, b| [(a - b) * (a - b)]),
            Self::Float64 => sums(left, right, f64::from_le_bytes, |a, b| [(a - b) * (a - b)]),
        };
        distance
    }
}

#[expect(clippy::cast_possible_truncation, reason = "rounding to FLOAT32 is intended")]
pub(crate) fn narrow(number: f64) -> f32 {
    number as f32
}

/// The vector of a query, with its norm computed once for all documents.
#[derive(Debug)]
pub(crate) struct QueryVector {
    pub(crate) options: VectorOptions,
    pub(crate) bytes: Vec<u8>,
    squared_norm: f64,
}

impl QueryVector {
    pub(crate) fn new(options: VectorOptions, bytes: &[u8]) -> Self {
        let squared_norm = options.element.inner_product(bytes, bytes);
        Self { options, bytes: bytes.to_vec(), squared_norm }
    }

    /// Returns the distance to `other`, which must have the same size.
    pub(crate) fn distance(&self, other: &[u8], work: &mut WorkBudget) -> Result<f64, Error> {
        assert_eq!(self.bytes.len(), other.len());
        let element = self.options.element;
        work.charge(other.len() / STEP_BYTES)?;
        Ok(element.round(match self.options.metric {
            Metric::L2 => element.squared_distance(&self.bytes, other),
            Metric::InnerProduct => 1.0 - element.inner_product(&self.bytes, other),
            Metric::Cosine => 1.0 - self.cosine(other, work)?,
        }))
    }

    fn cosine(&self, other: &[u8], work: &mut WorkBudget) -> Result<f64, Error> {
        let element = self.options.element;
        let [product, squared_norm] = element.product_and_squared_norm(&self.bytes, other);
        if SAFE_SQUARED_NORMS.contains(&self.squared_norm)
            && SAFE_SQUARED_NORMS.contains(&squared_norm)
        {
            let norms = (self.squared_norm * squared_norm).sqrt();
            return Ok(product / norms);
        }
        // A norm that underflows to zero would make this vector the nearest to unrelated queries.
        work.charge(other.len())?;
        let left = element.rescale(&self.bytes);
        let right = element.rescale(other);
        let product = |left, right| ElementType::Float64.inner_product(left, right);
        Ok(product(&left, &right) / (product(&left, &left) * product(&right, &right)).sqrt())
    }
}

/// Sums each of the `terms` over the corresponding elements of two vectors.
fn sums<Float, const BYTES: usize, const TERMS: usize>(
    left: &[u8],
    right: &[u8],
    decode: impl Fn([u8; BYTES]) -> Float,
    terms: impl Fn(Float, Float) -> [Float; TERMS],
) -> [f64; TERMS]
where
    Float: Copy + Default + std::ops::AddAssign + Into<f64>,
{
    let (left_blocks, left_rest) = left.as_chunks::<BYTES>().0.as_chunks::<LANES>();
    let (right_blocks, right_rest) = right.as_chunks::<BYTES>().0.as_chunks::<LANES>();
    let mut partial_sums = [[Float::default(); LANES]; TERMS];
    for (left, right) in left_blocks.iter().zip(right_blocks) {
        #[expect(clippy::indexing_slicing, reason = "every array has LANES elements")]
        for lane in 0..LANES {
            let terms = terms(decode(left[lane]), decode(right[lane]));
            for (lanes, term) in partial_sums.iter_mut().zip(&terms) {
                lanes[lane] += *term;
            }
        }
    }
    let mut totals = [Float::default(); TERMS];
    for (total, lanes) in totals.iter_mut().zip(&partial_sums) {
        for lane in lanes {
            *total += *lane;
        }
    }
    for (left, right) in left_rest.iter().zip(right_rest) {
        for (total, term) in totals.iter_mut().zip(terms(decode(*left), decode(*right))) {
            *total += term;
        }
    }
    totals.map(Into::into)
}
