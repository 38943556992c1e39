//! The commands of append-only files and of a replication stream, and manifests.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|file: &[u8]| {
    quorate_import::check_append_only(file);
});
