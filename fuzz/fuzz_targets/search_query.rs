//! Fuzzes index definitions and queries. A document that matches must be a candidate of the plan.
//!
//! The input has one line with the arguments of FT.CREATE, one with those of FT.SEARCH, and one per
//! hash with its values in schema order. Tabs separate the arguments and the values.
#![no_main]

use std::collections::BTreeSet;

use libfuzzer_sys::fuzz_target;
use quorate_search::{
    Collector, Definition, Document, Error, Field, Plan, SearchRequest, Term, TermFormat, Terms,
    Value, Values, WORDS_POSITION, WorkBudget, terms, word_terms,
};

/// The work per document. A small budget keeps each run short.
const RECORDS_MAX: u64 = 256;

struct HashDocument<'a>(Vec<&'a [u8]>);

impl Document for HashDocument<'_> {
    fn values(&self, field: &Field) -> Result<Values<'_>, Error> {
        let value: Option<&[u8]> = self.0.get(field.position).copied();
        Ok(Box::new(value.map(Value::Bytes).into_iter()))
    }
}

fn split(line: &[u8]) -> Vec<&[u8]> {
    line.split(|byte| *byte == b'\t').collect()
}

fn is_candidate(plan: &Plan, terms: &BTreeSet<Term>) -> bool {
    match plan {
        Plan::Scan => true,
        Plan::Terms { field, range } => {
            terms.iter().any(|term| term.field == *field && range.contains(&term.bytes))
        }
        Plan::Intersection(plans) => plans.iter().all(|plan| is_candidate(plan, terms)),
        Plan::Union(plans) => plans.iter().any(|plan| is_candidate(plan, terms)),
    }
}

fn run(input: &[u8]) -> Result<(), Error> {
    let mut lines = input.split(|byte| *byte == b'\n').map(split);
    let definition = Definition::parse(&lines.next().unwrap_or_default())?;
    let search = SearchRequest::parse(&definition, &lines.next().unwrap_or_default())?;
    let plan = search.plan(TermFormat::Six);
    let hashes = Vec::from_iter(lines.map(HashDocument));
    let mut statistics = search.statistics().unwrap_or_default();
    for hash in &hashes {
        statistics.add(&definition, hash, &mut WorkBudget::new(RECORDS_MAX))?;
    }
    let mut collector = Collector::new(&search, &statistics);
    let mut matches = 0;
    for (number, hash) in hashes.iter().enumerate() {
        let mut work = WorkBudget::new(RECORDS_MAX);
        let posted = terms(&definition, hash, TermFormat::Six, &mut work)?;
        let words = word_terms(&definition, hash, &mut work)?.terms;
        if collector.offer(&number.to_be_bytes(), hash, &mut work)? {
            matches += 1;
            if let Terms::Listed(mut listed) = posted {
                listed.extend(words.into_iter().map(|bytes| Term { field: WORDS_POSITION, bytes }));
                assert!(is_candidate(&plan, &listed), "{plan:?} misses {listed:?}");
            }
        }
    }
    let results = collector.finish();
    assert!(results.rows.len() <= results.total && results.total <= matches);
    assert!(results.rows.iter().all(|row| row.score.is_none_or(f64::is_finite)));
    Ok(())
}

fuzz_target!(|input: &[u8]| {
    if let Err(error) = run(input) {
        assert!(!error.to_string().contains(['\r', '\n']), "an error reply is one line: {error}");
    }
});
