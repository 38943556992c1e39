//! Tests each limit at its value and just above it.

use super::{SCHEMA, collector, define, hash, matches, parse, run, unlimited};
use crate::{
    Definition, Error, ErrorKind, TermFormat, Terms, WordTerms, limits, terms, word_terms,
};

#[track_caller]
fn assert_limit(limit: usize, attempt: &dyn Fn(usize) -> Result<(), Error>) {
    attempt(limit).unwrap();
    let error = attempt(limit + 1).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Limit);
    assert!(error.to_string().contains(&format!("maximum of {limit};")), "{error}");
}

fn search(query: &str, options: &str) -> Result<(), Error> {
    let definition = define(SCHEMA)?;
    let search = parse(&definition, query, &format!("DIALECT 2 {options}"))?;
    search.plan(TermFormat::Six);
    run(&search, &[hash(&[("t", "word")])]);
    Ok(())
}

#[test]
fn the_size_prefixes_fields_and_vector_dimension_of_an_index_are_limited() {
    assert_limit(limits::ARGUMENTS_BYTES_MAX, &|bytes| {
        Definition::parse(&[b"SCHEMA", &vec![b'x'; bytes - "SCHEMATAG".len()], b"TAG"]).map(drop)
    });
    assert_limit(limits::LIST_ITEMS_MAX, &|count| {
        define(&format!("PREFIX {count} {} {SCHEMA}", "p ".repeat(count))).map(drop)
    });
    assert_limit(limits::FIELDS_MAX, &|count| {
        let fields: String = (0..count).map(|index| format!(" f{index} TAG")).collect();
        define(&format!("SCHEMA{fields}")).map(drop)
    });
    assert_limit(limits::DIMENSION_MAX, &|dimension| {
        define(&SCHEMA.replace("DIM 1", &format!("DIM {dimension}"))).map(drop)
    });
}

#[test]
fn the_size_of_a_query_includes_each_use_of_a_parameter() {
    let parameters = format!("PARAMS 2 p {}", "x".repeat(1021));
    assert_limit(limits::QUERY_BYTES_MAX, &|bytes| {
        search(&("$p ".repeat(bytes / 1024) + &" ".repeat(bytes % 1024)), &parameters)
    });
}

#[test]
fn the_items_and_depth_of_a_query_are_limited() {
    assert_limit(limits::QUERY_ITEMS_MAX, &|count| {
        search(&format!("@g:{{x{}}}", "|x".repeat(count - 3)), "")
    });
    assert_limit(limits::QUERY_ITEMS_MAX, &|count| {
        search(&format!("\"{}\"", "x ".repeat(count - 1)), "")
    });
    assert_limit(limits::QUERY_DEPTH_MAX, &|depth| search(&("-".repeat(depth - 1) + "x"), ""));
    assert_limit(limits::QUERY_DEPTH_MAX, &|depth| {
        search(&("(x|word ".repeat(depth - 1) + &")".repeat(depth - 1)), "")
    });
}

#[test]
fn the_rows_and_fields_of_a_reply_are_limited() {
    assert_limit(limits::ROWS_MAX, &|rows| search("*", &format!("LIMIT 1 {}", rows - 1)));
    assert_limit(limits::ROWS_MAX, &|rows| {
        search(&format!("*=>[KNN {rows} @v $v]"), "PARAMS 2 v <1>")
    });
    assert_limit(limits::LIST_ITEMS_MAX, &|count| search("*", &"RETURN 1 t ".repeat(count)));
}

#[test]
fn only_retained_rows_count_toward_the_size_of_the_results() {
    let definition = define(SCHEMA).unwrap();
    let search = parse(&definition, "*", "SORTBY g LIMIT 0 2").unwrap();
    assert_limit(limits::COLLECTED_BYTES_MAX, &|bytes| {
        let mut collector = collector(&search);
        collector.offer(b"replaced", &hash(&[("g", "z")]), &mut unlimited())?;
        collector.offer(b"k", &hash(&[("g", "a")]), &mut unlimited())?;
        collector.offer(&vec![0; bytes - 3], &hash(&[("g", "b")]), &mut unlimited()).map(drop)
    });
}

#[test]
fn long_words_and_tags_are_truncated() {
    let word = "q".repeat(limits::WORD_BYTES_MAX);
    assert!(matches(&word, &[("t", &format!("{word}x"))]));
    assert!(!matches(&word[1..], &[("t", &word)]));
    let tag = "q".repeat(limits::TAG_BYTES_MAX);
    assert!(matches(&format!("@g:{{{tag}}}"), &[("g", &format!("{tag}x"))]));
    assert!(!matches(&format!("@g:{{{}}}", &tag[1..]), &[("g", &tag)]));
}

#[test]
fn the_size_and_number_of_terms_are_limited() {
    let definition = define(SCHEMA).unwrap();
    let terms = |tags: &str| {
        terms(&definition, &hash(&[("c", tags)]), TermFormat::Six, &mut unlimited()).unwrap()
    };
    let tag = "q".repeat(limits::TERM_BYTES_MAX);
    assert_eq!(terms(&tag), terms(&format!("{tag}x")));
    assert_ne!(terms(&tag), terms(&tag[1..]));
    let tags: String = (0..limits::TERMS_MAX).map(|index| format!("{index},")).collect();
    assert_ne!(terms(&tags), Terms::TooMany);
    assert_eq!(terms(&format!("{tags}x")), Terms::TooMany);
}

#[test]
fn the_words_of_a_large_text_are_not_indexed() {
    let definition = define(SCHEMA).unwrap();
    let is_indexed = |text: &str| {
        let document = hash(&[("t", "x"), ("u", text)]);
        word_terms(&definition, &document, &mut unlimited()).unwrap() != WordTerms::oversized()
    };
    for (unit, limit) in
        [("the x ", limits::INDEXED_WORDS_MAX), (" ", limits::INDEXED_TEXT_BYTES_MAX)]
    {
        assert!(is_indexed(&unit.repeat(limit - 1)));
        assert!(!is_indexed(&unit.repeat(limit)));
    }
}

#[test]
fn errors_truncate_and_escape_the_text_of_clients() {
    let message = |option: &str| search("*", option).unwrap_err().to_string();
    let option = "x".repeat(limits::QUOTED_BYTES_MAX);
    assert!(message(&option).contains(&format!("`{option}`")));
    assert!(message(&format!("{option}y")).contains(&format!("`{option}...`")));
    assert!(message("x␊y").contains(r"`x\ny`"));
}
