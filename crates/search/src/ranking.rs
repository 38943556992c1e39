//! Scores the relevance of a document to the words of a query.

use std::collections::BTreeMap;

use crate::error::quote;
use crate::pattern::{has_stem, occurrences};
use crate::query::{Clause, TextPattern};
use crate::words::TextFields;
use crate::{
    Definition, Document, Error, Field, FieldKind, SearchRequest, WorkBudget, is_indexable, terms,
};

/// BM25's `k1`, which limits the gain from repeating a word. Redis uses the same value.
const SATURATION: f64 = 1.2;
/// BM25's `b`, which sets how much the length of a document lowers its score.
const LENGTH_EFFECT: f64 = 0.75;
/// The fraction of an occurrence that an inflected form of the query's word counts as.
const INFLECTED_WEIGHT: f64 = 0.5;
/// The maximum size of a text that the statistics count.
const COUNTED_BYTES_MAX: usize = 1024 * 1024;
/// The divisor of `BM25STD.TANH`, which is the default of Redis.
const TANH_FACTOR: f64 = 4.0;

/// The formula that SCORER selects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scorer {
    #[default]
    Bm25,
    /// BM25, divided by the best score of the search.
    Bm25Normalized,
    /// The hyperbolic tangent of BM25.
    Bm25Tanh,
    /// The frequency of each word, times its rarity, divided by the length of the document.
    TfIdf,
}

impl Scorer {
    pub(crate) fn parse(name: &[u8]) -> Result<Self, Error> {
        match name.to_ascii_uppercase().as_slice() {
            b"BM25" | b"BM25STD" => Ok(Self::Bm25),
            b"BM25STD.NORM" => Ok(Self::Bm25Normalized),
            b"BM25STD.TANH" => Ok(Self::Bm25Tanh),
            b"TFIDF" | b"TFIDF.DOCNORM" => Ok(Self::TfIdf),
            _ => Err(Error::unsupported(&format!("the scorer {}", quote(name)), "use BM25STD")),
        }
    }

    /// Converts a `score` for the reply. The conversion preserves the order of the scores.
    pub(crate) fn report(self, score: f64, best_score: f64) -> f64 {
        match self {
            Self::Bm25Normalized if best_score > 0.0 => score / best_score,
            Self::Bm25Tanh => libm::tanh(score / TANH_FACTOR),
            _ => score,
        }
    }
}

/// The index statistics on which the scores of one search depend. They cover only valid documents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The number of documents.
    pub documents: u64,
    /// The total length of the documents, in words.
    pub length: u64,
    /// For each word of the query: the number of documents that have it as a word or as a stem.
    pub frequencies: BTreeMap<Vec<u8>, u64>,
}

impl Statistics {
    /// Returns empty statistics for the words that `filter` scores.
    pub(crate) fn of(filter: &Clause<'_>) -> Self {
        let mut frequencies = BTreeMap::new();
        for (_, pattern) in scored_clauses(filter) {
            let words: Vec<&Vec<u8>> = match pattern {
                TextPattern::Word { word, stem } => std::iter::once(word).chain(stem).collect(),
                TextPattern::Phrase(words) => words.iter().collect(),
                TextPattern::Empty | TextPattern::Affix(..) => Vec::new(),
            };
            frequencies.extend(words.into_iter().map(|word| (terms::encode(word), 0)));
        }
        Self { frequencies, ..Self::default() }
    }

    /// Adds a document whose words are not indexed to the statistics, with the same counts that its
    /// [`WordTerms`](crate::WordTerms) would contribute. A document with a very large text is
    /// skipped.
    pub fn add(
        &mut self,
        definition: &Definition,
        document: &dyn Document,
        work: &mut WorkBudget,
    ) -> Result<(), Error> {
        let mut texts = TextFields::new(definition, document);
        if texts.exceeds(COUNTED_BYTES_MAX, work)? || !is_indexable(definition, document, work)? {
            return Ok(());
        }
        self.documents += 1;
        self.length += texts.length(work)? as u64;
        for (wanted, frequency) in &mut self.frequencies {
            *frequency += u64::from(contains(definition, &mut texts, wanted, work)?);
        }
        Ok(())
    }

    /// Returns the inverse document frequency of a pattern, which is always positive.
    fn rarity(&self, pattern: &TextPattern) -> f64 {
        let of_frequency = |frequency: u64| {
            let having = frequency.min(self.documents) as f64;
            libm::log1p((self.documents as f64 - having + 0.5) / (having + 0.5))
        };
        let frequency = |word: &Vec<u8>| {
            self.frequencies.get(&terms::encode(word)).copied().unwrap_or_default()
        };
        match pattern {
            TextPattern::Word { word, stem } => {
                of_frequency(frequency(word).max(stem.as_ref().map_or(0, frequency)))
            }
            TextPattern::Phrase(words) => words.iter().map(frequency).map(of_frequency).sum(),
            // The index counts only whole words, so assume that half of the documents match.
            TextPattern::Empty | TextPattern::Affix(..) => of_frequency(self.documents / 2),
        }
    }
}

/// Returns whether a document has `wanted` as a word or as a stem.
fn contains(
    definition: &Definition,
    texts: &mut TextFields<'_>,
    wanted: &[u8],
    work: &mut WorkBudget,
) -> Result<bool, Error> {
    for field in definition.text_fields() {
        let words = texts.words(field, work)?;
        work.charge(words.count)?;
        for word in words.iter() {
            // An empty word only separates values, and an empty stem is not indexed.
            if !wanted.is_empty() && (word == wanted || has_stem(word, wanted, work)?) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the text clauses that add to a score: all clauses that are not negated.
pub(crate) fn scored_clauses<'c>(
    clause: &'c Clause<'c>,
) -> Vec<(&'c [&'c Field], &'c TextPattern)> {
    match clause {
        Clause::And(operands) | Clause::Or(operands) => {
            operands.iter().flat_map(scored_clauses).collect()
        }
        Clause::Text(_, TextPattern::Empty) => Vec::new(),
        Clause::Text(fields, pattern) => vec![(fields, pattern)],
        _ => Vec::new(),
    }
}

/// A text clause with its inverse document frequency.
#[derive(Debug)]
struct ScoredClause<'a> {
    fields: &'a [&'a Field],
    pattern: &'a TextPattern,
    rarity: f64,
}

/// Scores the documents of one search. All members compute the same scores, because the order of
/// the operations is fixed and `libm` does not depend on the platform.
#[derive(Debug)]
pub(crate) struct Ranker<'a> {
    scorer: Scorer,
    clauses: Vec<ScoredClause<'a>>,
    /// `None` if the statistics cover no word.
    average_length: Option<f64>,
}

impl<'a> Ranker<'a> {
    pub(crate) fn new(search: &'a SearchRequest<'a>, statistics: &Statistics) -> Self {
        let mut clauses = Vec::new();
        for (fields, pattern) in scored_clauses(&search.query.filter) {
            clauses.push(ScoredClause { fields, pattern, rarity: statistics.rarity(pattern) });
        }
        let average_length = (statistics.length > 0 && statistics.documents > 0)
            .then(|| statistics.length as f64 / statistics.documents as f64);
        Self { scorer: search.scorer, clauses, average_length }
    }

    /// Returns the score of a matching document. Without text clauses, every score is 1.
    pub(crate) fn score(
        &self,
        texts: &mut TextFields<'_>,
        work: &mut WorkBudget,
    ) -> Result<f64, Error> {
        if self.clauses.is_empty() {
            return Ok(1.0);
        }
        let length = texts.length(work)?.max(1) as f64;
        let relative_length = self.average_length.map_or(1.0, |average| length / average);
        let damping = SATURATION * (1.0 - LENGTH_EFFECT + LENGTH_EFFECT * relative_length);
        let mut score = 0.0;
        for clause in &self.clauses {
            let frequency = clause.weighted_frequency(texts, work)?;
            let relevance = match self.scorer {
                Scorer::TfIdf => frequency / length,
                _ => frequency * (SATURATION + 1.0) / (frequency + damping),
            };
            score += clause.rarity * relevance;
        }
        Ok(score)
    }
}

impl ScoredClause<'_> {
    /// Counts the occurrences in all fields of the clause, each multiplied by its field's WEIGHT.
    fn weighted_frequency(
        &self,
        texts: &mut TextFields<'_>,
        work: &mut WorkBudget,
    ) -> Result<f64, Error> {
        let mut frequency = 0.0;
        for field in self.fields {
            let FieldKind::Text { weight, .. } = field.kind else { continue };
            let words = texts.words(field, work)?;
            let found = occurrences(self.pattern, field, &words, work)?;
            // FT.CREATE accepts negative and infinite weights, which would make the score NaN.
            let weight = weight.clamp(0.0, f32::MAX.into());
            frequency += weight * (found.exact as f64 + INFLECTED_WEIGHT * found.inflected as f64);
        }
        Ok(frequency)
    }
}
