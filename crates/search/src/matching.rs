//! Tests one document against a query, and counts the work.

use std::ops::RangeBounds;

use crate::pattern::{has_affix, occurrences};
use crate::query::{Clause, TagSet, TextPattern};
use crate::vector::QueryVector;
use crate::words::TextFields;
use crate::work::VISIT_STEPS;
use crate::{Document, Error, Field, SearchRequest, WorkBudget, document, folding};

/// A document that matches the query.
pub(crate) struct Match {
    pub(crate) distance: Option<f64>,
}

/// Tests `document`. With KNN, every document that passes the filter and has a vector matches,
/// unless its distance exceeds `distance_max`.
pub(crate) fn evaluate(
    search: &SearchRequest<'_>,
    document: &dyn Document,
    texts: &mut TextFields<'_>,
    distance_max: f64,
    work: &mut WorkBudget,
) -> Result<Option<Match>, Error> {
    let mut matcher = Matcher { search, document, texts, work, distance: None };
    if !matcher.clause(&search.query.filter)? {
        return Ok(None);
    }
    if let Some(knn) = &search.query.knn {
        matcher.distance = matcher.distance_to(knn.field, &knn.vector)?;
        if matcher.distance.is_none_or(|distance| distance > distance_max) {
            return Ok(None);
        }
    }
    // Validate the document last, because validation reads every field. Skip the KNN field, whose
    // vector is already known to be valid.
    let known = search.query.knn.as_ref().map(|knn| knn.field.position);
    let mut others = search.definition.fields().iter().filter(|it| Some(it.position) != known);
    let is_valid = document::are_valid(&mut others, document, matcher.work)?;
    Ok(is_valid.then_some(Match { distance: matcher.distance }))
}

struct Matcher<'a, 't> {
    search: &'a SearchRequest<'a>,
    document: &'a dyn Document,
    texts: &'a mut TextFields<'t>,
    work: &'a mut WorkBudget,
    /// The distance that the matching clauses have yielded so far.
    distance: Option<f64>,
}

impl Matcher<'_, '_> {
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
        // Evaluate the remaining operands even after a match if one of them may be a VECTOR_RANGE
        // whose distance the query returns.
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
                folded.clear();
                if set.options.case_sensitive {
                    folded.extend_from_slice(tag);
                } else {
                    folding::fold_into(tag, &mut folded);
                }
                if set.exact.contains(&folded) {
                    return Ok(true);
                }
                for (affix, part) in &set.affixes {
                    if has_affix(&folded, *affix, part, self.work)? {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    fn text(&mut self, fields: &[&Field], pattern: &TextPattern) -> Result<bool, Error> {
        for field in fields {
            let words = self.texts.words(field, self.work)?;
            if occurrences(pattern, field, &words, self.work)?.any() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn distance_to(&mut self, field: &Field, query: &QueryVector) -> Result<Option<f64>, Error> {
        let Some(vector) = document::vector(self.document, field, query.options, self.work)? else {
            return Ok(None);
        };
        query.distance(&vector, self.work).map(Some)
    }
}
