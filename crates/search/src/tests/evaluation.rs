//! Tests of matching, distances and work budgets.

use super::{
    Random, SCHEMA, TestDocument, collector, define, hash, matches, parse, run, unlimited,
};
use crate::sketch::{self, QuerySketch};
use crate::vector::QueryVector;
use crate::{
    Algorithm, Document, ElementType, Error, ErrorKind, Field, Metric, SearchRequest,
    StopCondition, TermFormat, Value, Values, VectorOptions, WorkBudget, terms,
};

#[test]
fn words_are_split_at_whitespace_and_at_the_punctuation_of_redis() {
    let separates = |character: &char| matches("xx yy", &[("t", &format!("xx{character}yy"))]);
    let separators: String = ('\0'..='\u{9f}').filter(separates).collect();
    assert_eq!(separators, "\t\n\u{b}\u{c}\r !\"#$%&'()*+,-./:;<=>?@[]^`{|}~");
    for separator in separators.chars() {
        assert!(!matches("xx", &[("t", &format!("xx\\{separator}yy"))]));
    }
}

#[test]
fn a_phrase_needs_all_of_its_words_in_one_value() {
    assert!(matches("\"xx xx yy\"", &[("t", "xx xx xx yy")]));
    assert!(!matches("\"xx xx\"", &[("t", "xx")]));
    assert!(!matches("\"xx yy\"", &[("t", "xx"), ("u", "yy")]));
}

#[test]
fn distances_equal_their_definitions_for_every_block_remainder_and_unaligned_input() {
    for dimension in 1..70_u8 {
        let left: Vec<f64> = (0..dimension).map(|index| f64::from(index % 7) - 2.5).collect();
        let right: Vec<f64> = (0..dimension).map(|index| f64::from(index) + 1.0).collect();
        let dot = |a: &[f64], b: &[f64]| a.iter().zip(b).map(|(a, b)| a * b).sum::<f64>();
        let product = dot(&left, &right);
        for (metric, expected) in [
            (Metric::L2, dot(&left, &left) + dot(&right, &right) - 2.0 * product),
            (Metric::InnerProduct, 1.0 - product),
            (Metric::Cosine, 1.0 - product / (dot(&left, &left) * dot(&right, &right)).sqrt()),
        ] {
            for element in [ElementType::Float32, ElementType::Float64] {
                let dimension = left.len();
                let options =
                    VectorOptions { algorithm: Algorithm::Flat, element, dimension, metric };
                let mut bytes = vec![0];
                for number in left.iter().chain(&right) {
                    element.encode(*number, &mut bytes);
                }
                let (query, stored) = bytes[1..].split_at(options.bytes());
                let actual =
                    QueryVector::new(options, query).distance(stored, &mut unlimited()).unwrap();
                assert!((actual - expected).abs() < 1e-6, "{options:?}: {actual} != {expected}");
            }
        }
    }
}

#[test]
fn an_undefined_distance_is_the_farthest_and_ties_prefer_the_first_key() {
    let definition = define(&SCHEMA.replace("L2", "COSINE")).unwrap();
    let search = parse(&definition, "*=>[KNN 1 @v $v]", "PARAMS 2 v <1> DIALECT 2").unwrap();
    let documents =
        [0.0, -1.0, -1.0].map(|number| TestDocument(vec![("v", Value::Number(number))]));
    assert_eq!(run(&search, &documents).rows[0].key, [1]);
}

#[test]
fn a_document_that_exceeds_the_work_budget_can_be_retried_and_is_counted_once() {
    let definition = define(SCHEMA).unwrap();
    let words = "word, ".repeat(500) + "last";
    let zeros = "0".repeat(3000);
    let document = hash(&[("t", &words), ("g", &words), ("n", &zeros)]);
    for query in ["last", "\"word last\"", "*as*", "@g:{last}", "@n:[0 0]"] {
        let search = parse(&definition, query, "").unwrap();
        let mut work = unlimited();
        collector(&search).offer(b"key", &document, &mut work).unwrap();
        // The query reads 3,000 bytes, and so does the validation of the number.
        assert!(work.records() > 6000 / 256, "{query}");
        let mut collector = collector(&search);
        let refused = collector.offer(b"key", &document, &mut WorkBudget::new(work.records() - 1));
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::Budget);
        assert!(collector.offer(b"key", &document, &mut WorkBudget::new(work.records())).unwrap());
        assert_eq!(collector.finish().total, 1);
    }
}

#[test]
fn an_interrupt_stops_the_search_within_one_large_document() {
    let definition = define(SCHEMA).unwrap();
    let search = parse(&definition, "absent", "").unwrap();
    let text = "word ".repeat(100_000);
    for is_due in [false, true] {
        let mut work = unlimited().with_interrupt(Some(StopCondition::new(move || is_due)));
        let offered = collector(&search).offer(b"key", &hash(&[("t", &text)]), &mut work);
        assert_eq!(offered, if is_due { Err(Error::budget()) } else { Ok(false) });
    }
}

#[test]
fn a_sketch_never_overestimates_a_distance_and_is_close_to_it() {
    let mut random = Random::new();
    // The first value loses the most when it is rounded to 16 bits.
    let values = [1.003_906, -1.003_906, 1.0, 0.0, 0.3, -7.77, 1e-9];
    let scales = [1.0, 1.0, 1.0, 1e-40, 1e-20, 1e-14, 1e13, 1e30, 1e300, f64::NAN];
    let mut bounded = 0;
    for _ in 0..3000 {
        let dimension = [1, 2, 3, 63, 64, 65, 200][random.below(7)];
        let element = [ElementType::Float32, ElementType::Float64][random.below(2)];
        let metric = [Metric::L2, Metric::InnerProduct, Metric::Cosine][random.below(3)];
        let options = VectorOptions { algorithm: Algorithm::Flat, element, dimension, metric };
        let [query, stored] = [(); 2].map(|()| {
            let (kinds, scale) =
                (1 + random.below(values.len()), scales[random.below(scales.len())]);
            let mut bytes = Vec::new();
            (0..dimension)
                .for_each(|_| element.encode(values[random.below(kinds)] * scale, &mut bytes));
            bytes
        });
        let query = QueryVector::new(options, &query);
        let distance = query.distance(&stored, &mut unlimited()).unwrap();
        let Some(probe) = QuerySketch::new(&query) else { continue };
        let bound = probe.distance_min(&sketch::encode(options, &stored));
        assert!(bound == f64::NEG_INFINITY || bound <= distance, "{options:?}: {bound} {distance}");
        if metric == Metric::Cosine && bound.is_finite() {
            assert!(distance - bound < 0.01, "{options:?}: {bound} {distance}");
            bounded += 1;
        }
    }
    assert!(bounded > 100, "{bounded}");
}

#[test]
fn text_is_not_read_if_a_tag_excludes_the_document() {
    let definition = define(SCHEMA).unwrap();
    let search = parse(&definition, "word @g:{red}", "").unwrap();
    let text = "x".repeat(10_000);
    let offered = collector(&search).offer(b"key", &hash(&[("t", &text)]), &mut WorkBudget::new(1));
    assert_eq!(offered, Ok(false));
}

#[test]
fn the_cosine_distance_does_not_depend_on_the_magnitudes() {
    for (name, element, scales) in [
        ("FLOAT32", ElementType::Float32, [1.0, 1e-30, 1e-22, 1e19, 1e30]),
        ("FLOAT64", ElementType::Float64, [1.0, 1e-300, 1e-100, 1e100, 1e300]),
    ] {
        let schema = format!("SCHEMA v VECTOR FLAT 6 TYPE {name} DIM 2 DISTANCE_METRIC COSINE");
        let definition = define(&schema).unwrap();
        let documents = scales.map(|scale| {
            TestDocument(vec![
                ("v", Value::Number(3.0 * scale)),
                ("v", Value::Number(-4.0 * scale)),
            ])
        });
        for scale in scales {
            let mut vector = Vec::new();
            element.encode(scale, &mut vector);
            element.encode(0.0, &mut vector);
            let arguments: [&[u8]; 7] =
                [b"*=>[KNN 5 @v $v]", b"DIALECT", b"2", b"PARAMS", b"2", b"v", &vector];
            let rows =
                run(&SearchRequest::parse(&definition, &arguments).unwrap(), &documents).rows;
            assert_eq!(rows.len(), documents.len());
            for row in rows {
                assert!((row.distance.unwrap() - 0.4).abs() < 1e-6, "{name} {scale:e}: {row:?}");
            }
        }
    }
}

/// A document whose paths exceed the caller's budget.
struct OverBudgetDocument;

impl Document for OverBudgetDocument {
    fn values(&self, _: &Field) -> Result<Values<'_>, Error> {
        Err(Error::new(ErrorKind::Budget, "interrupted".to_owned()))
    }
}

#[test]
fn a_failed_lookup_is_an_error_rather_than_a_missing_field() {
    let definition = define(&format!("{SCHEMA} INDEXMISSING")).unwrap();
    for query in ["*", "word", "@g:{x}", "@n:[0 1]", "-ismissing(@v)", "@v:[VECTOR_RANGE 1 $v]"] {
        let search = parse(&definition, query, "PARAMS 2 v <1> DIALECT 2").unwrap();
        let offered = collector(&search).offer(b"key", &OverBudgetDocument, &mut unlimited());
        assert_eq!(offered.unwrap_err().to_string(), "interrupted", "{query}");
    }
    let error =
        terms(&definition, &OverBudgetDocument, TermFormat::Six, &mut unlimited()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Budget);
}
