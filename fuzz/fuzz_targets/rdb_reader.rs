//! Fuzzes the RDB reader, which must either reject a file or return its values in pieces of limited
//! size. After an error that affects only one key, the reader must have advanced in the file.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_fuzz::rdb::{carry, pieces};
use quorate_rdb::{Item, Reader};

fuzz_target!(|file: &[u8]| {
    // A file's checksum comes last, so it does not shield the value parser from corrupt input.
    let Ok(mut reader) = Reader::new(file) else { return };
    loop {
        let before = reader.offset();
        let value = match reader.next_item() {
            Ok(None) => return,
            Ok(Some(Item::Key(_))) => pieces(|| reader.next_piece()),
            Ok(Some(_)) => continue,
            Err(error) => Err(error),
        };
        match value {
            Ok(Some(value)) => carry(&value),
            Err(error) if error.is_passable() => assert!(reader.offset() > before, "{error}"),
            Ok(None) | Err(_) => return,
        }
    }
});
