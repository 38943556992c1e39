//! Tests of case folding, stemming and the punctuation of prose.

use super::{Random, SCHEMA, define, hash, matches, parse, run};
use crate::folding::fold;
use crate::limits::WORD_BYTES_MAX;
use crate::text;

#[test]
fn words_and_tags_ignore_case_in_latin_cyrillic_and_greek_text() {
    for (query, stored) in [("österreich", "Österreich"), ("МОСКВА", "Москва"), ("οδος", "ΟΔΟΣ")]
    {
        let prefix: String = query.chars().take(3).collect();
        for text in [query.to_owned(), format!("\"{query}\""), format!("{prefix}*")] {
            assert!(matches(&text, &[("t", stored)]), "{text}");
            assert!(matches(&format!("@g:{{{text}}}"), &[("g", stored)]), "{text}");
        }
        assert!(!matches(&format!("@c:{{{query}}}"), &[("c", stored)]), "{query}");
    }
    assert!(!matches("@g:{weiss}", &[("g", "weiß")]));
}

/// A change of this checksum changes the postings, and therefore needs a new cluster format.
#[test]
fn case_folding_is_fixed_and_never_maps_between_ascii_and_non_ascii() {
    let mut checksum = 0_u64;
    for character in '\0'..='\u{1ffff}' {
        let folded = String::from_utf8(fold(character.to_string().as_bytes())).unwrap();
        assert_eq!((folded.chars().count(), folded.is_ascii()), (1, character.is_ascii()));
        assert!(2 * folded.len() <= 3 * character.len_utf8(), "{character}");
        let code = u64::from(folded.chars().next().unwrap());
        checksum = checksum.wrapping_mul(1_000_003).wrapping_add(code);
    }
    assert_eq!(checksum, 2_669_093_840_678_415_884);
    let longest = "Ⱥ".repeat(WORD_BYTES_MAX / 2);
    assert!(matches(&longest, &[("t", &longest)]));
}

#[test]
fn the_stem_prefilters_never_reject_a_word_that_has_the_stem() {
    let parts = "' y s d sk l ab poss gen b at iz e ed ing ies ied ly li bil ity iti ation al \
        enc anc ous iv ness ful log er ement ate é";
    let parts = Vec::from_iter(parts.split(' '));
    let mut random = Random::new();
    for _ in 0..20_000 {
        let word: String = (0..=random.below(5)).map(|_| random.pick(&parts)).collect();
        let stem = text::stem(word.as_bytes());
        assert!(text::may_have_stem(word.as_bytes(), &stem), "{word}");
        let start = str::from_utf8(text::unstemmed_start(&stem)).unwrap();
        assert!(word.contains(start), "{word}");
    }
}

#[test]
fn a_query_can_have_the_punctuation_of_prose() {
    let document = [("t", "New! The men's jacket for l'été; kids' sizes")];
    for query in [
        "men's jacket",
        "new!",
        "l'été",
        "kids' sizes;",
        "@t:(men's | ! | _ | x)",
        "'new'",
        "'men's jacket'",
        "men'*",
        "'new jacket",
    ] {
        assert!(matches(query, &document), "{query}");
    }
    assert!(matches("men's jacket", &[("t", "a jacket for men")]));
    for query in ["-men's", "women's jacket", "d'été", "!", "(@t:()) new", "'jacket new'"] {
        assert!(!matches(query, &document), "{query}");
    }
}

#[test]
fn typographic_punctuation_separates_words_but_not_tags() {
    let text = "“Österreich”—men’s\u{a0}jacket… 你好。İstanbul";
    let queries = "österreich;men's;men’s;«jacket»;men’s—jack*;你好;istanbul;i\u{307}stanbul";
    for query in queries.split(';').chain([format!("\"{text}\"").as_str()]) {
        assert!(matches(query, &[("t", text)]), "{query}");
    }
    for query in ["women’s", "…", "…*", "\"the\""] {
        assert!(!matches(query, &[("t", text)]), "{query}");
    }
    assert!(matches("@g:{men’s}", &[("g", "men’s")]) && !matches("@g:{men}", &[("g", "men’s")]));
}

#[test]
fn verbatim_disables_stemming() {
    let definition = define(SCHEMA).unwrap();
    let documents = [hash(&[("t", "running")]), hash(&[("t", "run")])];
    for (options, total) in [("", 2), ("VERBATIM", 1)] {
        assert_eq!(run(&parse(&definition, "run", options).unwrap(), &documents).total, total);
    }
}
