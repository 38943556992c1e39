//! Fuzzes the validation of documents in binary form, which clients can send with RESTORE-PIECE.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_fuzz::json::round_trip;
use quorate_json::{Budget, validate};

fuzz_target!(|bytes: &[u8]| {
    if let Ok(root) = validate(bytes, &mut Budget::default()) {
        round_trip(root);
    }
});
