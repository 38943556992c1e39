//! Fuzzes the parser of JSON text. `serde_json` must accept all text that this parser accepts.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_fuzz::json::round_trip;
use quorate_json::{Budget, parse};

fuzz_target!(|text: &[u8]| {
    let Ok(document) = parse(text, usize::MAX, &mut Budget::default()) else { return };
    round_trip(document.root());
    if let Err(error) = serde_json::from_slice::<serde_json::Value>(text) {
        // `serde_json` allows one nesting level less, and rounds the largest doubles inexactly.
        let message = error.to_string();
        assert!(message.contains("recursion limit") || message.contains("out of range"), "{error}");
    }
});
