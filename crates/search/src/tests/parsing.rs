//! Tests of options, refusals and malformed input.

use std::time::Duration;

use super::{Random, SCHEMA, define, hash, parse, run};
use crate::{Content, Error, ErrorKind, ReturnField, timeout_of};

#[track_caller]
fn assert_error(error: &Error, kind: ErrorKind, words: &str) {
    assert_eq!(error.kind(), kind, "{error}");
    assert!(error.to_string().contains(words), "{error}");
}

#[test]
fn overlapping_prefixes_are_scanned_once() {
    let definition = define("prefix 4 b ab a b schema g tag").unwrap();
    assert_eq!(definition.scan_prefixes(), [b"a", b"b"]);
    assert!(definition.covers(b"b1"));
    assert!(!definition.covers(b"c"));
    assert!(define(SCHEMA).unwrap().covers(b"c"));
}

#[test]
fn the_options_of_the_reply_are_passed_to_the_caller() {
    let definition = define(SCHEMA).unwrap();
    let options = "RETURN 3 $.x AS y TIMEOUT 5 SORTBY n PARAMS 2 v <1> DIALECT 2";
    let search = parse(&definition, "*=>[KNN 1 @v $v]", options).unwrap();
    let field = ReturnField { identifier: b"$.x".to_vec(), name: b"y".to_vec() };
    assert_eq!(search.content(), &Content::Fields(vec![field]));
    assert_eq!(search.distance_name().unwrap(), b"__v_score");
    assert_eq!(search.sort_field().unwrap().name, b"n");
    for (options, content) in
        [("", Content::All), ("RETURN 0", Content::None), ("NOCONTENT RETURN 1 t", Content::None)]
    {
        assert_eq!(parse(&definition, "*", options).unwrap().content(), &content);
    }
}

#[test]
fn the_timeout_option_of_a_search_is_parsed_without_the_index_definition() {
    let timeout = |line: &str| timeout_of(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
    assert_eq!(timeout("* NOCONTENT timeout 5"), Some(Duration::from_millis(5)));
    for line in ["*", "* TIMEOUT 0", "* RETURN 2 TIMEOUT 5", "* TIMEOUT x"] {
        assert_eq!(timeout(line), None, "{line}");
    }
}

#[test]
fn comparisons_and_filters_select_numbers() {
    let definition = define(SCHEMA).unwrap();
    let documents = [hash(&[("n", "1")]), hash(&[("n", "2")]), hash(&[("n", "3")]), hash(&[])];
    for (query, options, expected) in [
        ("@n>2", "", &[2][..]),
        ("@n >= 2", "", &[1, 2]),
        ("@n<$p", "PARAMS 2 p 2", &[0]),
        ("@n<=2 @n>-inf", "", &[0, 1]),
        ("@n==2|@n==3", "", &[1, 2]),
        ("@n!=2", "", &[0, 2]),
        ("*", "FILTER n (1 +inf", &[1, 2]),
        ("@n<3", "FILTER n -inf 2 FILTER n 2 3", &[1]),
    ] {
        let search = parse(&definition, query, &format!("{options} DIALECT 2")).unwrap();
        let keys = Vec::from_iter(run(&search, &documents).rows.iter().map(|row| row.key[0]));
        assert_eq!(keys, expected, "{query} {options}");
    }
    for (query, options, cause) in [
        ("@g>1", "", "NUMERIC"),
        ("@n>1,000", "", "separators"),
        ("@n=1", "", "`==`"),
        ("*", "FILTER g 1 2", "NUMERIC"),
        ("*", "FILTER n 1 x", "a number"),
        ("*", "FILTER n 1", "a value is missing"),
        ("=>[KNN 1 @v $v]", "PARAMS 2 v <1>", "a clause"),
    ] {
        let error = parse(&definition, query, &format!("DIALECT 2 {options}")).unwrap_err();
        assert_error(&error, ErrorKind::Invalid, cause);
    }
}

#[test]
fn unsupported_definitions_are_refused_by_name() {
    for (arguments, name) in [
        ("FILTER @n>1 SCHEMA n NUMERIC", "FILTER"),
        ("SKIPINITIALSCAN SCHEMA n NUMERIC", "SKIPINITIALSCAN"),
        ("LANGUAGE german SCHEMA t TEXT", "german"),
        ("SCHEMA p GEO", "GEO"),
        ("SCHEMA t TEXT PHONETIC dm:en", "PHONETIC"),
        ("SCHEMA v VECTOR SVS-VAMANA 0", "SVS-VAMANA"),
        ("SCHEMA v VECTOR FLAT 2 TYPE FLOAT16", "FLOAT16"),
    ] {
        assert_error(&define(arguments).unwrap_err(), ErrorKind::Unsupported, name);
    }
}

#[test]
fn malformed_definitions_are_rejected_with_the_cause() {
    for (arguments, cause) in [
        ("ON HASH", "No schema"),
        ("SCHEMA", "No schema"),
        ("ON LIST", "HASH or JSON"),
        ("PREFIX 2 a", "fewer than 2"),
        ("SCHEMA g", "Invalid field type"),
        ("SCHEMA g TAG t AS g TEXT", "Duplicate field"),
        ("SCHEMA g TAG SEPARATOR ab", "single character"),
        (&SCHEMA.replace("DIM 1", "DIM 0"), "positive DIM"),
    ] {
        assert_error(&define(arguments).unwrap_err(), ErrorKind::Invalid, cause);
    }
}

#[test]
fn unsupported_searches_are_refused_by_name() {
    let definition = define(SCHEMA).unwrap();
    for (query, options, name) in [
        ("*", "SCORER DISMAX", "DISMAX"),
        ("*", "HIGHLIGHT", "HIGHLIGHT"),
        ("*", "DIALECT 3", "DIALECT 3"),
        ("*", "SORTBY v", "VECTOR"),
        ("%word%", "", "fuzzy"),
        ("~word", "", "optional"),
        ("@g:{w'r?d'}", "", "wildcard"),
        ("word=>{$weight: 2}", "", "$weight"),
        ("-word pre*", "", "after a negation"),
        ("@t:word 12", "", "text field clause"),
        ("-info", "", "`inf`"),
        ("@c:{New York}", "", "unescaped separator"),
        ("@v:[VECTOR_RANGE 1 $v]=>{$YIELD_DISTANCE_AS: d}=>[KNN 1 @v $v]", "", "one distance"),
    ] {
        let options = format!("DIALECT 2 PARAMS 2 v <1> {options}");
        let error = parse(&definition, query, &options).unwrap_err();
        assert_error(&error, ErrorKind::Unsupported, name);
    }
}

#[test]
fn an_apostrophe_in_a_tag_is_refused_after_a_text_clause() {
    let definition = define(SCHEMA).unwrap();
    let error = parse(&definition, "@t:x the y @g:{b'c}", "").unwrap_err();
    assert_error(&error, ErrorKind::Invalid, "Syntax error");
}

#[test]
fn a_query_that_depends_on_the_dialect_requires_dialect_2() {
    let definition = define(SCHEMA).unwrap();
    let queries = r#"-x y;-x|y;@t:(x) y;@g:{x}|@g:{y};"x-y";"x the";"1.5";@g:{x the y};$v;
        @n>1;@t:x y|z;@t:x|y z;@t:x-y-z;@t:x -y z;
        @g:{"x"};@n:[1];@n:[1 1e+3];@n:[1 INF];(*);*=>[KNN 1 @v $v];@v:[VECTOR_RANGE 1 $v]"#;
    for query in queries.split(';') {
        let error = parse(&definition, query, "PARAMS 2 v <1>").unwrap_err();
        assert_error(&error, ErrorKind::Unsupported, "add DIALECT 2");
        parse(&definition, query, "PARAMS 2 v <1> DIALECT 2").unwrap();
    }
}

#[test]
fn a_query_must_fit_the_schema() {
    let definition = define("SCHEMA g TAG t TEXT NOINDEX").unwrap();
    for (query, cause) in [("@G:{x}", "Unknown field"), ("@t:x", "NOINDEX"), ("@g:x", "TEXT")] {
        assert_error(&parse(&definition, query, "").unwrap_err(), ErrorKind::Invalid, cause);
    }
}

#[test]
fn random_fragments_either_run_or_fail_with_one_line() {
    let fragments =
        r#"( ) | - * " \ @t: @g:{ } @n:[ ] 1 . e x é _ $v => [KNN @v the ␊ ␉ ␀ ' s ! @n >="#;
    let fragments: Vec<_> = fragments.split(' ').collect();
    let definition = define(SCHEMA).unwrap();
    let mut random = Random::new();
    for _ in 0..3000 {
        let query: String = (0..random.below(8)).map(|_| random.pick(&fragments)).collect();
        match parse(&definition, &query, random.pick(&["", "PARAMS 2 v <1> DIALECT 2"])) {
            Ok(search) => drop(run(&search, &[hash(&[("t", &query), ("g", &query)])])),
            Err(error) => assert!(!error.to_string().contains(char::is_control), "{query}"),
        }
    }
}
