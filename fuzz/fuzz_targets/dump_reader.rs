//! Fuzzes the readers of RESTORE and FUNCTION RESTORE payloads. The target appends a valid checksum
//! to each input, because corrupt inputs would otherwise be rejected before they are parsed.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_fuzz::rdb::{carry, read};
use quorate_rdb::libraries;

fn crc(bytes: &[u8]) -> u64 {
    let shift = |crc: u64, _| (crc >> 1) ^ ((crc & 1) * 0x95ac_9329_ac4b_c9b5);
    bytes.iter().fold(0, |crc, byte| (0..8).fold(crc ^ u64::from(*byte), shift))
}

fuzz_target!(|content: &[u8]| {
    let payload = [content, &crc(content).to_le_bytes()].concat();
    if let Ok(Some(value)) = read(&payload) {
        carry(&value);
    }
    if let Ok(codes) = libraries::read(&payload) {
        assert_eq!(libraries::read(&libraries::dump(&codes)).expect("our own payload"), codes);
    }
});
