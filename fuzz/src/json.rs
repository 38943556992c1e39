//! Checks that a JSON document is valid, and survives a round trip through its text.

use quorate_json::{Budget, PrintOptions, Value, parse, print, validate};

pub fn round_trip(root: Value<'_>) {
    validate(root.as_bytes(), &mut Budget::default()).expect("a valid document");
    let text = print(root, PrintOptions::default(), &mut Budget::default()).expect("printed");
    let again = parse(&text, usize::MAX, &mut Budget::default()).expect("our own text");
    assert_eq!(again.root().as_bytes(), root.as_bytes());
}
