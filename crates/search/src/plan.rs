//! Computes the terms under which a document is posted, and the term ranges that a query reads.
//!
//! Postings only propose candidates, which the collector tests. Terms may therefore lose detail,
//! but every matching document must be a candidate. Terms are meant to be replicated, so they do
//! not depend on Unicode tables, which change with the compiler.
//!
//! ```text
//! tag     ASCII in lowercase, 0x80 for each other character, truncated, then 0x00
//! number  the 8 big-endian bytes of the double; the sign bit inverted, or all bits if negative
//! ```

use std::collections::BTreeSet;
use std::ops::{Bound, Range};

use crate::limits::{TERM_CHARACTERS_MAX, TERMS_MAX};
use crate::query::{Affix, Clause, TagSet};
use crate::work::VISIT_STEPS;
use crate::{Definition, Document, Error, Field, FieldKind, Work};

/// Terminates a tag's term. A document's tag never contains this byte.
const TAG_END: u8 = 0;
const NON_ASCII: u8 = 0x80;

/// An encoded value of a TAG or NUMERIC field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term {
    /// The field's position in the schema.
    pub field: usize,
    /// The encoded value, which is never a proper prefix of another term of the field.
    pub bytes: Vec<u8>,
}

/// The terms of a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Terms {
    /// All of the document's terms.
    Listed(BTreeSet<Term>),
    /// There are more than [`TERMS_MAX`] terms. The caller must make the document a candidate of
    /// every search, because an index must neither reject a write nor miss a match.
    TooMany,
}

/// Describes which postings contain the candidates of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Postings cannot narrow the search. This variant is never nested in another plan.
    Scan,
    /// The documents that have a term in a range. A document can have several such terms.
    Terms {
        /// The field's position in the schema.
        field: usize,
        /// A non-empty range, which also applies to terms that have a key appended.
        range: Range<Vec<u8>>,
    },
    /// Each plan contains every match, so the caller may read only the most selective plan.
    Intersection(Vec<Self>),
    /// The candidates of all plans. An empty union has no candidates.
    Union(Vec<Self>),
}

/// Returns the terms of a document's TAG and NUMERIC fields. Fails only if `work` is exhausted or
/// a lookup in `document` fails.
///
/// Values of the wrong type are skipped, and do not affect other fields. The terms therefore remain
/// sufficient if a malformed hash field expires.
pub fn terms(
    definition: &Definition,
    document: &dyn Document,
    work: &mut Work,
) -> Result<Terms, Error> {
    let mut terms = BTreeSet::new();
    for field in definition.fields() {
        work.charge(VISIT_STEPS)?;
        if field.no_index || !matches!(field.kind, FieldKind::Tag(_) | FieldKind::Numeric) {
            continue;
        }
        for value in document.values(field)? {
            if let FieldKind::Tag(options) = field.kind {
                let Some(string) = value.string(work)? else { continue };
                for tag in options.split(string) {
                    work.charge(VISIT_STEPS)?;
                    if field.index_empty || !tag.is_empty() {
                        terms.insert(Term { field: field.position, bytes: fold(tag, TAG_END) });
                    }
                    if terms.len() > TERMS_MAX {
                        break;
                    }
                }
            } else if let Some(number) = value.number(work)? {
                terms.insert(Term { field: field.position, bytes: encode_number(number).to_vec() });
            }
            if terms.len() > TERMS_MAX {
                return Ok(Terms::TooMany);
            }
        }
    }
    Ok(Terms::Listed(terms))
}

/// Folds and truncates a tag, and appends `last`. Each byte is folded independently, so prefixes
/// remain prefixes even in invalid UTF-8.
fn fold(tag: &[u8], last: u8) -> Vec<u8> {
    let characters = tag.iter().filter_map(|byte| match byte {
        0x00..=0x7f => Some(byte.to_ascii_lowercase()),
        0x80..=0xbf => None,
        0xc0..=0xff => Some(NON_ASCII),
    });
    characters.take(TERM_CHARACTERS_MAX).chain([last]).collect()
}

/// Encodes a number so that byte order is numeric order. Both zeros are equal, and NaN is last.
pub(crate) fn encode_number(number: f64) -> [u8; 8] {
    rank(number).to_be_bytes()
}

fn rank(number: f64) -> u64 {
    if number.is_nan() {
        u64::MAX
    } else if number < 0.0 {
        !number.to_bits()
    } else {
        number.to_bits() | (1 << 63)
    }
}

pub(crate) fn plan(clause: &Clause<'_>) -> Plan {
    match clause {
        Clause::And(operands) => {
            let mut plans: Vec<Plan> = operands.iter().map(plan).collect();
            plans.retain(|plan| *plan != Plan::Scan);
            if plans.len() > 1 {
                return Plan::Intersection(plans);
            }
            plans.pop().unwrap_or(Plan::Scan)
        }
        Clause::Or(operands) => union(operands.iter().map(plan).collect()),
        Clause::Tags(field, set) => plan_tags(field, set),
        Clause::Range(field, bounds) => plan_range(field, *bounds),
        Clause::Not(_) | Clause::Missing(_) | Clause::Text(..) | Clause::VectorRange { .. } => {
            Plan::Scan
        }
    }
}

fn union(mut plans: Vec<Plan>) -> Plan {
    if plans.contains(&Plan::Scan) {
        return Plan::Scan;
    }
    if plans.len() == 1 { plans.remove(0) } else { Plan::Union(plans) }
}

fn plan_tags(field: &Field, set: &TagSet) -> Plan {
    let field = field.position;
    let mut plans = Vec::new();
    for tag in &set.exact {
        plans.push(Plan::Terms { field, range: fold(tag, TAG_END)..fold(tag, TAG_END + 1) });
    }
    for (affix, part) in &set.affixes {
        if *affix != Affix::Prefix {
            return Plan::Scan;
        }
        plans.push(Plan::Terms { field, range: fold(part, TAG_END)..fold(part, NON_ASCII + 1) });
    }
    union(plans)
}

fn plan_range(field: &Field, (min, max): (Bound<f64>, Bound<f64>)) -> Plan {
    // Invariant: a bound is never NaN, so its rank has a successor.
    let start = match min {
        Bound::Included(number) => rank(number),
        Bound::Excluded(number) => rank(number) + 1,
        Bound::Unbounded => 0,
    };
    let end = match max {
        Bound::Included(number) => rank(number) + 1,
        Bound::Excluded(number) => rank(number),
        Bound::Unbounded => u64::MAX,
    };
    if start >= end {
        return Plan::Union(Vec::new());
    }
    let range = start.to_be_bytes().to_vec()..end.to_be_bytes().to_vec();
    Plan::Terms { field: field.position, range }
}
