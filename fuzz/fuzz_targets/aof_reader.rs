//! Fuzzes the parsers for Redis' append-only files, their manifests and the commands of a
//! replication stream.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|file: &[u8]| {
    quorate_import::check_append_only(file);
});
