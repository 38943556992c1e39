//! Tests one document against a query, and counts the work.

use std::collections::VecDeque;
use std::ops::RangeBounds;

use crate::query::{Affix, Clause, TagSet, TextPattern};
use crate::text::{self, STEMMED_BYTES_MIN};
use crate::vector::QueryVector;
use crate::work::{STEM_STEPS, VISIT_STEPS};
use crate::{Document, Error, Field, FieldKind, Search, Work, document};

/// A shorter prefix, suffix or infix matches nothing, as with the default MINPREFIX of Redis.
const AFFIX_BYTES_MIN: usize = 2;
/// Comparisons process this many bytes in one step of work.
const STEP_BYTES: usize = 16;

/// A document that matches the query.
pub(crate) struct Match {
    pub(crate) distance: Option<f64>,
}

/// Tests `document`. With KNN, every document that passes the filter and has a vector matches,
/// unless its distance exceeds `distance_max`.
pub(crate) fn evaluate(
    search: &Search<'_>,
    document: &dyn Document,
    distance_max: f64,
    work: &mut Work,
) -> Result<Option<Match>, Error> {
    let mut matcher = Matcher { search, document, work, distance: None };
    if !matcher.clause(&search.query.filter)? {
        return Ok(None);
    }
    if let Some(knn) = &search.query.knn {
        matcher.distance = matcher.distance_to(knn.field, &knn.vector)?;
        if matcher.distance.is_none_or(|distance| distance > distance_max) {
            return Ok(None);
        }
    }
    // Validation reads every field, so it comes last.
    let is_valid = document::is_indexable(search.definition, document, matcher.work)?;
    Ok(is_valid.then_some(Match { distance: matcher.distance }))
}

struct Matcher<'a> {
    search: &'a Search<'a>,
    document: &'a dyn Document,
    work: &'a mut Work,
    /// The distance that the matching clauses have yielded so far.
    distance: Option<f64>,
}

impl Matcher<'_> {
    fn clause(&mut self, clause: &Clause<'_>) -> Result<bool, Error> {
        self.work.charge(VISIT_STEPS)?;
        let previous_distance = self.distance;
        let matches = match clause {
            Clause::And(operands) => self.intersection(operands)?,
            Clause::Or(operands) => self.union(operands)?,
            Clause::Not(operand) => !self.clause(operand)?,
            Clause::Missing(field) => self.document.values(field)?.next().is_none(),
            Clause::Tags(field, set) => self.tags(field, set)?,
            Clause::Range(field, range) => self.range(field, range)?,
            Clause::Text(fields, pattern) => self.text(fields, pattern)?,
            Clause::VectorRange { field, vector, radius, yields_distance } => {
                let distance = self.distance_to(field, vector)?;
                if *yields_distance {
                    self.distance = distance;
                }
                distance.is_some_and(|distance| distance <= *radius)
            }
        };
        if !matches {
            self.distance = previous_distance;
        }
        Ok(matches)
    }

    fn intersection(&mut self, operands: &[Clause<'_>]) -> Result<bool, Error> {
        for operand in operands {
            if !self.clause(operand)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn union(&mut self, operands: &[Clause<'_>]) -> Result<bool, Error> {
        // After the first match, a later VECTOR_RANGE may still have to yield its distance.
        let query = &self.search.query;
        let may_yield = query.knn.is_none() && query.distance_name.is_some();
        let mut matches = false;
        for operand in operands {
            matches |= self.clause(operand)?;
            if matches && !may_yield {
                break;
            }
        }
        Ok(matches)
    }

    fn range(&mut self, field: &Field, range: &impl RangeBounds<f64>) -> Result<bool, Error> {
        for value in self.document.values(field)? {
            if value.number(self.work)?.is_some_and(|number| range.contains(&number)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn tags(&mut self, field: &Field, set: &TagSet) -> Result<bool, Error> {
        let mut folded = Vec::new();
        for value in self.document.values(field)? {
            let Some(string) = value.string(self.work)? else { continue };
            for tag in set.options.split(string) {
                self.work.charge(VISIT_STEPS)?;
                tag.clone_into(&mut folded);
                if !set.options.case_sensitive {
                    folded.make_ascii_lowercase();
                }
                if set.exact.contains(&folded) {
                    return Ok(true);
                }
                for (affix, part) in &set.affixes {
                    if self.has_affix(&folded, *affix, part)? {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    fn text(&mut self, fields: &[&Field], pattern: &TextPattern) -> Result<bool, Error> {
        for field in fields {
            self.work.charge(VISIT_STEPS)?;
            for value in self.document.values(field)? {
                if let Some(string) = value.string(self.work)?
                    && self.text_value(field, string, pattern)?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn text_value(
        &mut self,
        field: &Field,
        string: &[u8],
        pattern: &TextPattern,
    ) -> Result<bool, Error> {
        if string.is_empty() {
            return Ok(field.index_empty && matches!(pattern, TextPattern::Empty));
        }
        let mut word = Vec::new();
        let mut recent_words = VecDeque::new();
        for token in text::split(string) {
            self.work.charge(VISIT_STEPS)?;
            text::normalize(token, &mut word);
            if word.is_empty() || self.search.definition.stop_words.contains(&word) {
                continue;
            }
            let matches = match pattern {
                TextPattern::Empty => return Ok(false),
                TextPattern::Word { word: wanted, stem: None } => word == *wanted,
                TextPattern::Word { word: wanted, stem: Some(stem) } => {
                    word == *wanted || word == *stem || self.has_stem(field, &word, stem)?
                }
                TextPattern::Affix(affix, part) => {
                    self.word_has_affix(field, &word, *affix, part)?
                }
                TextPattern::Phrase(words) => {
                    self.work.charge(words.len() * (1 + word.len() / STEP_BYTES))?;
                    if recent_words.len() >= words.len() {
                        recent_words.pop_front();
                    }
                    recent_words.push_back(word.clone());
                    recent_words == *words
                }
            };
            if matches {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the stem under which Redis indexes a document's word, if any.
    fn stem(&mut self, field: &Field, word: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let no_stem = matches!(field.kind, FieldKind::Text { no_stem: true, .. });
        if no_stem || word.len() < STEMMED_BYTES_MIN {
            return Ok(None);
        }
        self.work.charge(STEM_STEPS)?;
        Ok(Some(text::stem(word)))
    }

    fn has_stem(&mut self, field: &Field, word: &[u8], stem: &[u8]) -> Result<bool, Error> {
        // Stemming preserves the first byte unless it is an apostrophe, which rules out most words.
        if word.first() != stem.first() && !word.starts_with(b"'") {
            return Ok(false);
        }
        Ok(self.stem(field, word)?.as_deref() == Some(stem))
    }

    /// Tests a word for an affix. In Redis, suffixes and infixes also match the word's stem.
    fn word_has_affix(
        &mut self,
        field: &Field,
        word: &[u8],
        affix: Affix,
        part: &[u8],
    ) -> Result<bool, Error> {
        if self.has_affix(word, affix, part)? {
            return Ok(true);
        }
        if affix != Affix::Prefix
            && let Some(stem) = self.stem(field, word)?
        {
            return self.has_affix(&stem, affix, part);
        }
        Ok(false)
    }

    fn has_affix(&mut self, string: &[u8], affix: Affix, part: &[u8]) -> Result<bool, Error> {
        self.work.charge(1)?;
        if part.len() < AFFIX_BYTES_MIN || part.len() > string.len() {
            return Ok(false);
        }
        let comparisons = if affix == Affix::Infix { string.len() - part.len() + 1 } else { 1 };
        self.work.charge(comparisons.saturating_mul(part.len().div_ceil(STEP_BYTES)))?;
        Ok(match affix {
            Affix::Prefix => string.starts_with(part),
            Affix::Suffix => string.ends_with(part),
            Affix::Infix => string.windows(part.len()).any(|window| window == part),
        })
    }

    fn distance_to(&mut self, field: &Field, query: &QueryVector) -> Result<Option<f64>, Error> {
        let Some(vector) = document::vector(self.document, field, query.options, self.work)? else {
            return Ok(None);
        };
        query.distance(&vector, self.work).map(Some)
    }
}
