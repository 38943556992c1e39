//! Fuzzes a node with arbitrary bytes on a RESP connection. Every reply must be valid RESP, and the
//! number of replies must not depend on how the input is split.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_fuzz::frame::count;
use quorate_fuzz::node::converse;

fuzz_target!(|input: (u8, Vec<u8>)| {
    let (step, bytes) = (usize::from(input.0) + 1, input.1);
    // Start with PING so that the connection is detected as RESP. Other targets cover the other
    // protocols.
    let bytes = [b"*1\r\n$4\r\nPING\r\n", &*bytes].concat();
    let whole = count(&converse(&bytes, bytes.len()));
    assert!(whole > 0);
    assert_eq!(count(&converse(&bytes, step)), whole);
});
