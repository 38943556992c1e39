//! Tests terms and plans, with the scan as the oracle.

use super::{Random, SCHEMA, TestDocument, define, hash, parse, run, unlimited};
use crate::{Plan, Term, TermFormat, Terms, WORDS_POSITION, sketches, terms, word_terms};

const TAGS: &[&str] = &["red", "RED", "redder", "re", "reé", "é", "É", "éa", "日本", "12"];
const WORDS: &[&str] =
    &["red", "Reds", "the", "running", "run", "dying", "die", "Été", "été", "ad"];
const NUMBERS: &[&str] = &["-inf", "-2.5", "-1", "-0", "0", "5e-324", "1", "1e300", "inf"];

fn listed(document: &TestDocument<'_>, format: TermFormat) -> Vec<Term> {
    let definition = define(SCHEMA).unwrap();
    let Terms::Listed(mut terms) = terms(&definition, document, format, &mut unlimited()).unwrap()
    else {
        panic!("too many terms")
    };
    if format == TermFormat::Six {
        let words = word_terms(&definition, document, &mut unlimited()).unwrap().terms;
        terms.extend(words.into_iter().map(|bytes| Term { field: WORDS_POSITION, bytes }));
    }
    terms.into_iter().collect()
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
        4 => {
            let pattern = random.pick(&["X", "(@t:X)", "(X*)", "\"X Y\"", "\"X\"", "@g:{\"\"}"]);
            pattern.replace('X', random.pick(WORDS)).replace('Y', random.pick(WORDS))
        }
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
    let mut texts = Vec::new();
    texts.resize_with(30, || [(); 4].map(|()| random.pick(WORDS)).join(" "));
    for text in &texts {
        let mut fields = vec![("g", random.pick(&["", " Red , é", "re\0d"]))];
        for _ in 0..random.below(4) {
            fields.push((random.pick(&["g", "c", "t"]), random.pick(TAGS)));
            fields.push(("n", random.pick(NUMBERS)));
        }
        fields.push((random.pick(&["t", "u"]), text));
        documents.push(hash(&fields));
    }
    // The format that the plan assumes, and the format of the document's terms.
    let formats = [
        (TermFormat::Five, TermFormat::Five),
        (TermFormat::Five, TermFormat::Six),
        (TermFormat::Six, TermFormat::Six),
    ];
    let terms =
        formats.map(|(_, format)| Vec::from_iter(documents.iter().map(|it| listed(it, format))));
    let mut planned_matches = 0;
    for _ in 0..400 {
        let query = random_query(&mut random, 2);
        let search = parse(&definition, &query, "LIMIT 0 30 DIALECT 2").unwrap();
        let rows = run(&search, &documents).rows;
        for ((oldest, _), terms) in formats.iter().zip(&terms) {
            let plan = search.plan(*oldest);
            for row in &rows {
                let terms = &terms[usize::from(row.key[0])];
                assert!(is_candidate(&plan, terms, b""), "{query}: {terms:?}");
                assert!(is_candidate(&plan, terms, b"\xff\xff"), "{query}: {terms:?}");
                planned_matches += usize::from(plan != Plan::Scan);
            }
        }
    }
    assert!(planned_matches > 1500, "{planned_matches}");
}

#[test]
fn words_phrases_tags_and_ranges_exclude_other_documents() {
    let definition = define(SCHEMA).unwrap();
    let document = hash(&[("t", "green tea cups"), ("g", "red,日本"), ("n", "1")]);
    let terms = listed(&document, TermFormat::Six);
    let queries = r#"@g:{re} -word;@c:{red};@g:{ra*|x};@n:[(1 2];@g:{red} @n:[0 (1];@g:{中国};
        gree;coffee|milk;green coffee;co*;"tea green";"green cups""#;
    for query in queries.split(';') {
        let plan = parse(&definition, query, "").unwrap().plan(TermFormat::Six);
        assert!(!is_candidate(&plan, &terms, b"key"), "{query}");
    }
}

#[test]
fn the_encoding_of_terms_is_fixed() {
    let document = hash(&[("t", "Cats É"), ("g", "AÉ日"), ("n", "-1"), ("n", "-0"), ("n", "1")]);
    let term = |field, bytes: &[u8]| Term { field, bytes: bytes.to_vec() };
    let numbers = [
        term(4, &[0x40, 0x0f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]),
        term(4, &[0x80, 0, 0, 0, 0, 0, 0, 0]),
        term(4, &[0xbf, 0xf0, 0, 0, 0, 0, 0, 0]),
    ];
    let tag = [term(2, b"a\x80\x80\0")];
    assert_eq!(listed(&document, TermFormat::Five), [tag.as_slice(), &numbers].concat());
    let tag = [term(2, "aé日\0".as_bytes())];
    let words = [b"cat\0\x1c\xd9".as_slice(), b"cats\0\xf6\x5c", b"\xc3\xa9\0\x1c\xd9"];
    let words = words.map(|bytes| term(WORDS_POSITION, bytes));
    assert_eq!(listed(&document, TermFormat::Six), [tag.as_slice(), &numbers, &words].concat());

    let vector = TestDocument(vec![("v", crate::Value::Number(-1.01))]);
    let sketches = sketches(&define(SCHEMA).unwrap(), &vector, &mut unlimited()).unwrap();
    assert_eq!(sketches, [(5, vec![0xae, 0x47, 0x81, 0x3f, 0x81, 0xbf, 0, 0])]);
}
