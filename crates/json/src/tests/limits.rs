//! Tests every limit at its value and just beyond it.

use super::commands::{run, run_limited};
use super::{check, document, text, try_document, try_path};
use crate::limits::{
    DEPTH_MAX, DOCUMENT_BYTES_MAX, EXCERPT_BYTES_MAX, FILTER_DEPTH_MAX, MATCHES_MAX,
    NUMBER_BYTES_MAX, PATH_BYTES_MAX, PATH_STEPS_MAX, TEXT_BYTES_MAX, WORK_MAX,
};
use crate::write::Change;
use crate::{Budget, Document, Error, InputExcerpt, PrintOptions, format, parse, print, validate};

fn nested(levels: usize) -> String {
    format!("{}1{}", r#"{"a":"#.repeat(levels), "}".repeat(levels))
}

/// Builds a large value directly, because parsing is slow in unoptimized builds.
fn encode(tag: u8, fields: &[usize], body: &[u8]) -> Document {
    let mut bytes = vec![tag];
    for &field in fields {
        bytes.extend(u32::try_from(field).unwrap().to_le_bytes());
    }
    bytes.extend_from_slice(body);
    Document(bytes)
}

fn nulls(count: usize) -> Document {
    encode(format::ARRAY, &[count, count], &vec![format::NULL; count])
}

#[test]
fn a_document_can_grow_to_the_size_limit_but_not_beyond() {
    let length = DOCUMENT_BYTES_MAX - 6;
    let almost = encode(format::LONG_STRING, &[length], &vec![b'x'; length]);
    let append = r#"STRAPPEND | $ | "x""#;
    let Change::Store(full) = run(&almost, append).unwrap() else { panic!("no change") };
    assert_eq!(check(&full.0).unwrap().as_bytes().len(), DOCUMENT_BYTES_MAX);
    let too_large = Some(Error::DocumentTooLarge(DOCUMENT_BYTES_MAX));
    assert_eq!(run(&full, append).err(), too_large);
    assert_eq!(check(&vec![0; DOCUMENT_BYTES_MAX + 1]).err(), too_large);
}

#[test]
fn json_set_on_many_matches_checks_the_document_size_before_copying_the_value() {
    let command = format!("SET | $.* | \"{}\"", "x".repeat(40_000));
    let result = run_limited(&nulls(1000), &command, usize::MAX, &mut Budget::new(20_000));
    assert_eq!(result.err(), Some(Error::DocumentTooLarge(DOCUMENT_BYTES_MAX)));
}

#[test]
fn parsing_and_validation_limit_the_depth() {
    let deepest = document(&nested(DEPTH_MAX));
    assert_eq!(text(deepest.root()), nested(DEPTH_MAX));
    assert_eq!(try_document(&nested(DEPTH_MAX + 1)), Err(Error::TooDeep));
    let deeper = encode(format::ARRAY, &[deepest.0.len(), 1], &deepest.0);
    assert_eq!(check(&deeper.0).err(), Some(Error::TooDeep));
}

#[test]
fn writes_limit_the_depth() {
    let original = document(r#"[[],{"a":1}]"#);
    for command in ["SET | [1].a", "SET | [1].b", "MERGE | [1].a", "ARRAPPEND | [0]"] {
        for (levels, error) in [(DEPTH_MAX - 2, None), (DEPTH_MAX - 1, Some(Error::TooDeep))] {
            for value in [nested(levels), format!("[{}]", nested(levels - 1))] {
                assert_eq!(run(&original, &format!("{command} | {value}")).err(), error);
            }
        }
    }
}

#[test]
fn parsing_limits_text_size_number_length_and_document_size() {
    let error = |json: &[u8], bytes_max| parse(json, bytes_max, &mut Budget::default()).err();
    let zeros = vec![0; TEXT_BYTES_MAX + 1];
    assert!(matches!(error(&zeros[1..], 9), Some(Error::InvalidJson(_))));
    assert_eq!(error(&zeros, 9), Some(Error::TextTooLarge(TEXT_BYTES_MAX)));
    assert_eq!(error(b" [\r\n\t] ", 9), None);
    assert_eq!(error(b"[]", 8), Some(Error::DocumentTooLarge(8)));
    let number = format!("-0.{}", "1".repeat(NUMBER_BYTES_MAX - 2)).into_bytes();
    assert_eq!(error(&number[1..], 9), None);
    assert!(matches!(error(&number, 9), Some(Error::InvalidJson(_))));
}

#[test]
fn the_output_limit_includes_formatting() {
    let array = document("[1]");
    let attempt = |indent, bytes_max| {
        let options = PrintOptions { indent, bytes_max, ..PrintOptions::default() };
        print(array.root(), options, &mut Budget::default())
    };
    assert_eq!(attempt(b"  ", 5).unwrap(), b"[  1]");
    assert_eq!(attempt(b"  ", 4), Err(Error::TextTooLarge(4)));
    let huge = vec![0; TEXT_BYTES_MAX];
    assert_eq!(attempt(&huge, usize::MAX).err(), Some(Error::TextTooLarge(TEXT_BYTES_MAX)));
}

#[test]
fn paths_are_limited_in_size_steps_and_nesting() {
    let check_limit = |limit: usize, build: fn(usize) -> String| {
        let path = try_path(&build(limit)).unwrap();
        path.first(document(&nested(DEPTH_MAX)).root(), &mut Budget::default()).unwrap();
        assert_eq!(try_path(&build(limit + 1)).err(), Some(Error::PathTooComplex));
    };
    check_limit(PATH_BYTES_MAX, |count| "a".repeat(count));
    check_limit(PATH_STEPS_MAX, |count| "..[?@]".repeat(count));
    check_limit(FILTER_DEPTH_MAX, |count| "..[?$".repeat(count) + &"]".repeat(count));
    check_limit(FILTER_DEPTH_MAX - 1, |count| {
        format!("[?{}@{}]", "(".repeat(count), ")".repeat(count))
    });
}

#[test]
fn the_number_of_matches_is_limited() {
    let path = try_path("$.*").unwrap();
    let select = |count| Ok(path.select(nulls(count).root(), &mut Budget::default())?.len());
    assert_eq!(select(MATCHES_MAX), Ok(MATCHES_MAX));
    assert_eq!(select(MATCHES_MAX + 1), Err(Error::TooManyMatches));
}

#[test]
fn a_filter_comparison_limits_its_matches_and_charges_the_budget_per_pair() {
    let path = try_path("$[0][?($.*<$.*)]").unwrap();
    let error = |count, mut budget| path.select(nulls(count).root(), &mut budget).err();
    assert_eq!(error(50, Budget::new(5000)), None);
    assert_eq!(error(100, Budget::new(5000)), Some(Error::BudgetExceeded));
    assert_eq!(error(MATCHES_MAX + 1, Budget::default()), Some(Error::TooManyMatches));
}

#[test]
fn nested_recursive_paths_stop_when_the_work_budget_is_exhausted() {
    let original = document(&nested(DEPTH_MAX));
    for command in ["GET | $..*..*..*..*..z", "DEL | $..[?$..[?$..[?$..z]]]"] {
        let mut budget = Budget::new(5000);
        let result = run_limited(&original, command, usize::MAX, &mut budget);
        assert_eq!(result.err(), Some(Error::BudgetExceeded));
        assert_eq!(budget.spent(), 5001);
    }
}

/// Replicas must agree on which writes exceed the limit, so these counts are part of the format.
#[test]
fn json_commands_cost_fixed_work_units_and_fail_one_unit_over_the_work_limit() {
    let original = document(r#"{"a":[1,2.5,"x\n",{"b":true}],"c":{"d":null}}"#);
    let commands = [
        "GET | $..*",
        "SET | $.c.e | [1]",
        r#"MERGE | $ | {"c":{"e":1}}"#,
        "DEL | $.a[?(@>1||@==$.c)]",
        "ARRPOP | $.a",
        "ARRTRIM | $.a | 1 | 2",
    ];
    let counts = commands.map(|command| {
        let mut budget = Budget::default();
        assert!(run_limited(&original, command, usize::MAX, &mut budget).is_ok());
        let count = budget.spent();
        for (available, error) in [(count, None), (count - 1, Some(Error::TooMuchWork))] {
            let mut budget = Budget::new(u64::MAX);
            budget.charge(WORK_MAX - available).unwrap();
            assert_eq!(run_limited(&original, command, usize::MAX, &mut budget).err(), error);
        }
        count
    });
    assert_eq!(counts, [51, 21, 125, 94, 26, 21]);
}

#[test]
fn appending_does_not_visit_existing_elements() {
    let mut budget = Budget::new(1100);
    let outcome = run_limited(&nulls(32_000), "ARRAPPEND | . | null", usize::MAX, &mut budget);
    assert_eq!(outcome, Ok(Change::Store(nulls(32_001))));
}

#[test]
fn input_excerpts_in_errors_are_truncated_and_have_no_line_breaks() {
    let quote = |input: &str| InputExcerpt::new(input.as_bytes()).to_string();
    let longest = "x".repeat(EXCERPT_BYTES_MAX);
    assert_eq!(quote(&longest), longest);
    assert_eq!(quote(&format!("{longest}y")), format!("{longest}..."));
    assert_eq!(quote("a\r\nb"), "a  b");
}

/// Writes can build a document in parts, but an export or import must process it in one command.
#[test]
fn the_densest_documents_can_be_restored_within_the_work_limit() {
    let members: Vec<_> = (0..128).map(|code| format!(r#""\u{code:04x}":false"#)).collect();
    let object = format!("{{{}}}", members.join(","));
    let escapes = format!("\"{}\"", r"\u0000".repeat(255));
    for element in [&object, &escapes, "false", "0.5", r#"{"":null,"a":null}"#] {
        let json = format!("[{}]", [element; 32].join(","));
        let [mut parsing, mut validation, mut printing] = <[Budget; 3]>::default();
        let sample = parse(json.as_bytes(), usize::MAX, &mut parsing).unwrap();
        validate(&sample.0, &mut validation).unwrap();
        print(sample.root(), PrintOptions::default(), &mut printing).unwrap();
        let copies = DOCUMENT_BYTES_MAX / (sample.0.len() - format::CONTAINER_HEADER_BYTES);
        for budget in [parsing, validation, printing] {
            let work = budget.spent() * copies as u64;
            assert!(work <= WORK_MAX, "{work} units for an array of {element:.40}");
        }
    }
}
