//! Tests of scores and of the default order.

use super::{SCHEMA, TestDocument, define, hash, parse, run};
use crate::Value;

/// Returns the position and the score of each row, for documents with these texts.
fn ranked(texts: &[&str], query: &str, options: &str) -> Vec<(u8, f64)> {
    let definition = define(SCHEMA).unwrap();
    let documents = Vec::from_iter(texts.iter().map(|text| hash(&[("t", text), ("n", "1")])));
    let search = parse(&definition, query, &format!("WITHSCORES {options}")).unwrap();
    run(&search, &documents).rows.iter().map(|row| (row.key[0], row.score.unwrap())).collect()
}

fn order(texts: &[&str], query: &str, options: &str) -> Vec<u8> {
    ranked(texts, query, options).into_iter().map(|(position, _)| position).collect()
}

#[test]
fn a_score_equals_the_formula_of_bm25() {
    let texts = ["tea tea cup pot", "cup", "pot"];
    let rarity = (1.0_f64 + 2.5 / 1.5).ln();
    let score = rarity * 2.0 * 2.2 / (2.0 + 1.2 * (0.25 + 0.75 * 4.0 / 2.0));
    for (scorer, expected) in [
        ("BM25STD", score),
        ("bm25", score),
        ("BM25STD.NORM", 1.0),
        ("BM25STD.TANH", (score / 4.0).tanh()),
        ("TFIDF", rarity * 2.0 / 4.0),
    ] {
        let rows = ranked(&texts, "tea", &format!("SCORER {scorer}"));
        assert!(matches!(rows[..], [(0, found)] if (found - expected).abs() < 1e-12), "{rows:?}");
    }
}

#[test]
fn rare_words_repeated_words_and_short_documents_come_first() {
    assert_eq!(order(&["green x", "green x", "tea x", "green tea"], "green|tea", ""), [3, 2, 0, 1]);
    assert_eq!(order(&["tea x y", "tea tea y"], "tea", ""), [1, 0]);
    assert_eq!(order(&["green tea x", "green tea"], "\"green tea\"", "LIMIT 0 1"), [1]);
}

/// The JavaScript store of `LangGraph` looks up an item by searching for its namespace and taking
/// the first result, so the exact match must rank first.
#[test]
fn an_exact_match_ranks_above_longer_dotted_names_and_stemmed_matches() {
    for other in ["team.ada", "team.ada.notes", "team.it", "teams"] {
        assert_eq!(order(&[other, "team"], "(@t:(team))", ""), [1, 0], "{other}");
    }
}

#[test]
fn the_weight_of_a_field_multiplies_its_occurrences() {
    for (weight, first) in [("5", 1), ("inf", 1), ("-1", 0)] {
        let definition = define(&format!("SCHEMA t TEXT WEIGHT {weight} u TEXT")).unwrap();
        let documents = [hash(&[("t", "x"), ("u", "tea")]), hash(&[("t", "tea"), ("u", "x")])];
        let rows = run(&parse(&definition, "tea", "").unwrap(), &documents).rows;
        assert_eq!((rows[0].key[0], rows[0].score), (first, None), "{weight}");
    }
}

#[test]
fn sortby_and_queries_without_positive_words_keep_their_order() {
    let texts = ["tea x y", "tea"];
    assert_eq!(order(&texts, "tea", "SORTBY n"), [0, 1]);
    for query in ["*", "@n:[1 1]", "-cup"] {
        assert_eq!(ranked(&texts, query, ""), [(0, 1.0), (1, 1.0)], "{query}");
    }
}

#[test]
fn knn_returns_the_nearest_vector_first_even_with_a_text_filter() {
    let definition = define(SCHEMA).unwrap();
    let documents = [("tea", 3.0), ("tea x y", 1.0), ("tea x", 2.0)].map(|(text, at)| {
        TestDocument(vec![("t", Value::Bytes(text.as_bytes())), ("v", Value::Number(at))])
    });
    let search = parse(&definition, "tea=>[KNN 3 @v $v]", "PARAMS 2 v <0> DIALECT 2").unwrap();
    let rows = run(&search, &documents).rows;
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.key[0])), [1, 2, 0]);
}
