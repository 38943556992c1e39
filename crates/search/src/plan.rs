//! Computes the ranges of terms whose postings contain every match of a query.

use std::ops::{Bound, Range};

use crate::pattern::AFFIX_BYTES_MIN;
use crate::query::{Affix, Clause, TagSet, TextPattern};
use crate::terms::{ABOVE_ALL, END, encode, encode_tag, rank, word_term};
use crate::{Field, TermFormat, WORDS_POSITION};

/// The plan of a phrase uses at most this many pairs of words, which are selective enough.
const PHRASE_PAIRS_MAX: usize = 8;

/// Describes which postings contain the candidates of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Postings cannot narrow the search. This variant is never nested in another plan.
    Scan,
    /// The documents that have a term in a range. A document can have several such terms.
    Terms {
        /// The field's position in the schema, or [`WORDS_POSITION`].
        field: usize,
        /// A non-empty range of encoded terms. The same bounds are valid for postings, in which the
        /// document's key is appended to the term.
        range: Range<Vec<u8>>,
    },
    /// Each plan contains every match, so the caller may read only the most selective plan.
    Intersection(Vec<Self>),
    /// The candidates of all plans. An empty union has no candidates.
    Union(Vec<Self>),
}

/// Plans the search in an index whose documents all have terms of the format `oldest` or later.
pub(crate) fn plan(clause: &Clause<'_>, oldest: TermFormat) -> Plan {
    match clause {
        Clause::And(operands) => intersection(operands.iter().map(|it| plan(it, oldest)).collect()),
        Clause::Or(operands) => union(operands.iter().map(|it| plan(it, oldest)).collect()),
        Clause::Tags(field, set) => plan_tags(field, set, oldest),
        Clause::Range(field, bounds) => plan_range(field, *bounds),
        Clause::Text(_, pattern) if oldest == TermFormat::Six => {
            union(vec![plan_text(pattern), oversized_texts()])
        }
        Clause::Not(_) | Clause::Missing(_) | Clause::Text(..) | Clause::VectorRange { .. } => {
            Plan::Scan
        }
    }
}

fn intersection(mut plans: Vec<Plan>) -> Plan {
    plans.retain(|plan| *plan != Plan::Scan);
    if plans.len() > 1 {
        return Plan::Intersection(plans);
    }
    plans.pop().unwrap_or(Plan::Scan)
}

/// Returns the union of `operands`, with nested unions flattened. The plan of every word includes
/// the documents whose text is too large to index, and the union keeps only one copy of that part.
fn union(operands: Vec<Plan>) -> Plan {
    let mut plans = Vec::new();
    for operand in operands {
        match operand {
            Plan::Scan => return Plan::Scan,
            Plan::Union(mut nested) => plans.append(&mut nested),
            other => plans.push(other),
        }
    }
    let oversized = oversized_texts();
    let mut is_repeated = false;
    plans.retain(|plan| *plan != oversized || !std::mem::replace(&mut is_repeated, true));
    if plans.len() == 1 { plans.remove(0) } else { Plan::Union(plans) }
}

fn oversized_texts() -> Plan {
    equal_to(WORDS_POSITION, b"")
}

/// Returns the plan for the tag or word with the encoding `text`.
fn equal_to(field: usize, text: &[u8]) -> Plan {
    Plan::Terms { field, range: [text, &[END]].concat()..[text, &[END + 1]].concat() }
}

/// Returns the plan for the tags or words whose encoding starts with `prefix`.
fn starting_with(field: usize, prefix: &[u8]) -> Plan {
    Plan::Terms { field, range: prefix.to_vec()..[prefix, &[ABOVE_ALL]].concat() }
}

fn plan_text(pattern: &TextPattern) -> Plan {
    let of_word = |word: &Vec<u8>| equal_to(WORDS_POSITION, &encode(word));
    match pattern {
        TextPattern::Word { word, stem } => {
            let stem = stem.iter().filter(|stem| *stem != word);
            union(stem.chain([word]).map(of_word).collect())
        }
        TextPattern::Affix(_, part) if part.len() < AFFIX_BYTES_MIN => Plan::Union(Vec::new()),
        TextPattern::Affix(Affix::Prefix, part) => starting_with(WORDS_POSITION, &encode(part)),
        TextPattern::Phrase(words) if words.len() < 2 => union(words.iter().map(of_word).collect()),
        TextPattern::Phrase(words) => {
            let pairs = words.iter().zip(words.iter().skip(1)).take(PHRASE_PAIRS_MAX);
            intersection(pairs.map(|(word, next)| plan_pair(word, next)).collect())
        }
        TextPattern::Empty | TextPattern::Affix(..) => Plan::Scan,
    }
}

fn plan_pair(word: &[u8], next: &[u8]) -> Plan {
    let term = word_term(word, next);
    // Compute the exclusive end of the range by incrementing the term. The byte after the word is
    // zero, so the increment cannot overflow.
    let mut end = term.clone();
    while end.pop_if(|last| *last == u8::MAX).is_some() {}
    *end.last_mut().expect("a term has a zero byte") += 1;
    Plan::Terms { field: WORDS_POSITION, range: term..end }
}

fn plan_tags(field: &Field, set: &TagSet, oldest: TermFormat) -> Plan {
    // While an index is upgraded, each document has the terms of one of the two formats.
    let encodings = |tag: &[u8]| {
        let mut encodings = vec![encode_tag(tag, oldest), encode_tag(tag, TermFormat::Six)];
        encodings.dedup();
        encodings
    };
    let mut plans = Vec::new();
    for tag in &set.exact {
        plans.extend(encodings(tag).iter().map(|tag| equal_to(field.position, tag)));
    }
    for (affix, part) in &set.affixes {
        if *affix != Affix::Prefix {
            return Plan::Scan;
        }
        plans.extend(encodings(part).iter().map(|part| starting_with(field.position, part)));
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
