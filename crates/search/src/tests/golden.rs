//! Compares results with those recorded from Redis Stack 7.4. `golden.txt` describes its format.

use super::{TestDocument, decode, define, parse, run};
use crate::{KeyType, Results, Value};

fn value(storage: KeyType, bytes: &[u8]) -> Value<'_> {
    match bytes {
        _ if storage == KeyType::Hash => Value::Bytes(bytes),
        [b'"', string @ .., b'"'] => Value::String(string),
        b"true" | b"false" => Value::Boolean(bytes == b"true"),
        b"null" => Value::Null,
        b"{}" => Value::Container,
        _ => Value::Number(str::from_utf8(bytes).unwrap().parse().unwrap()),
    }
}

fn describe(results: &Results) -> String {
    let mut text = format!("{}:", results.total);
    for row in &results.rows {
        text += &format!(" {}", row.key[0]);
        if let Some(distance) = row.distance {
            text += &format!("={distance:.3}");
        }
    }
    text
}

/// Runs the searches of one index, and returns those whose results differ from the recording.
fn differences(section: &str) -> Vec<String> {
    let definition = define(section.lines().next().unwrap()).unwrap();
    let mut decoded: Vec<Vec<_>> = Vec::new();
    for line in section.lines().filter_map(|line| line.strip_prefix("+ ")) {
        let pairs = line.split(" ¦ ").map(|pair| pair.split_once('=').unwrap());
        decoded.push(pairs.map(|(name, text)| (name, decode(text))).collect());
    }
    let mut documents = Vec::new();
    for pairs in &decoded {
        let pairs = pairs.iter().map(|(name, bytes)| (*name, value(definition.storage(), bytes)));
        documents.push(TestDocument(pairs.collect()));
    }
    let mut differences = Vec::new();
    for line in section.lines().filter_map(|line| line.strip_prefix("? ")) {
        let (request, expected) = line.split_once(" → ").unwrap();
        let (query, options) = request.split_once(" ¦ ").unwrap_or((request, ""));
        let actual = match parse(&definition, query, options) {
            Ok(search) => {
                let mut results = run(&search, &documents);
                if !options.contains("SORTBY") {
                    results.rows.sort_by(|one, other| one.key.cmp(&other.key));
                }
                describe(&results)
            }
            Err(_) if expected == "error" => continue,
            Err(error) => format!("error: {error}"),
        };
        if actual != expected {
            differences.push(format!("{line}, but got {actual}"));
        }
    }
    differences
}

#[test]
fn searches_return_the_recorded_results_of_redis() {
    let sections: Vec<_> = include_str!("golden.txt").split("\nindex ").skip(1).collect();
    assert!(!sections.is_empty());
    let differences: Vec<_> = sections.into_iter().flat_map(differences).collect();
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}
