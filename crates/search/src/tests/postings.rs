//! Tests terms and plans, with the scan as the oracle.

use super::{Pairs, Random, SCHEMA, define, hash, parse, run, unlimited};
use crate::{Plan, Term, Terms, terms};

const TAGS: &[&str] = &["red", "RED", "redder", "re", "reé", "é", "É", "éa", "日本", "12"];
const NUMBERS: &[&str] = &["-inf", "-2.5", "-1", "-0", "0", "5e-324", "1", "1e300", "inf"];

fn listed(document: &Pairs<'_>) -> Vec<Term> {
    match terms(&define(SCHEMA).unwrap(), document, &mut unlimited()).unwrap() {
        Terms::Listed(terms) => terms.into_iter().collect(),
        Terms::TooMany => panic!("too many terms"),
    }
}

fn is_candidate(plan: &Plan, terms: &[Term], key: &[u8]) -> bool {
    match plan {
        Plan::Scan => true,
        Plan::Terms { field, range } => terms
            .iter()
            .any(|term| term.field == *field && range.contains(&[&term.bytes, key].concat())),
        Plan::Intersection(plans) => plans.iter().all(|plan| is_candidate(plan, terms, key)),
        Plan::Union(plans) => plans.iter().any(|plan| is_candidate(plan, terms, key)),
    }
}

fn random_query(random: &mut Random, depth: usize) -> String {
    match random.below(if depth == 0 { 5 } else { 10 }) {
        0 | 1 => {
            let pattern = random.pick(&["@g:{X}", "@c:{X}", "@g:{X*}", "@c:{X*|12}", "@g:{*X}"]);
            pattern.replace('X', random.pick(TAGS))
        }
        2 | 3 => {
            let mut bound = || format!("{}{}", random.pick(&["", "("]), random.pick(NUMBERS));
            format!("@n:[{} {}]", bound(), bound())
        }
        4 => random.pick(&["red", "the", "@g:{\"\"}"]).to_owned(),
        _ => {
            let left = random_query(random, depth - 1);
            let right = random_query(random, depth - 1);
            format!("({left}{}{right})", random.pick(&[" ", "|", " -", "|-"]))
        }
    }
}

#[test]
fn the_candidates_include_every_match() {
    let definition = define(SCHEMA).unwrap();
    let mut random = Random::new();
    let mut documents = Vec::new();
    for _ in 0..30 {
        let mut fields = vec![("g", random.pick(&["", " Red , é", "re\0d"]))];
        for _ in 0..random.below(4) {
            fields.push((random.pick(&["g", "c", "t"]), random.pick(TAGS)));
            fields.push(("n", random.pick(NUMBERS)));
        }
        documents.push(hash(&fields));
    }
    let terms: Vec<_> = documents.iter().map(listed).collect();
    let mut planned_matches = 0;
    for _ in 0..600 {
        let query = random_query(&mut random, 2);
        let search = parse(&definition, &query, "LIMIT 0 30 DIALECT 2").unwrap();
        let plan = search.plan();
        for row in run(&search, &documents).rows {
            let terms = &terms[usize::from(row.key[0])];
            assert!(is_candidate(&plan, terms, b""), "{query}: {terms:?}");
            assert!(is_candidate(&plan, terms, b"\xff\xff"), "{query}: {terms:?}");
            planned_matches += usize::from(plan != Plan::Scan);
        }
    }
    assert!(planned_matches > 500, "{planned_matches}");
}

#[test]
fn tags_and_ranges_exclude_other_documents() {
    let definition = define(SCHEMA).unwrap();
    let terms = listed(&hash(&[("g", "red"), ("n", "1")]));
    for query in ["@g:{re} word", "@c:{red}", "@g:{ra*|x}", "@n:[(1 2]", "@g:{red} @n:[0 (1]"] {
        let plan = parse(&definition, query, "").unwrap().plan();
        assert!(!is_candidate(&plan, &terms, b"key"), "{query}");
    }
}

#[test]
fn the_encoding_of_terms_is_fixed() {
    let terms =
        listed(&hash(&[("t", "word"), ("c", "AÉ日"), ("n", "-1"), ("n", "-0"), ("n", "1")]));
    let expected = [
        Term { field: 3, bytes: vec![b'a', 0x80, 0x80, 0] },
        Term { field: 4, bytes: vec![0x40, 0x0f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff] },
        Term { field: 4, bytes: vec![0x80, 0, 0, 0, 0, 0, 0, 0] },
        Term { field: 4, bytes: vec![0xbf, 0xf0, 0, 0, 0, 0, 0, 0] },
    ];
    assert_eq!(terms, expected);
}
