//! Fuzzes the decoders for all data that a peer can send: frames, handshakes, Raft messages,
//! snapshot pieces and the messages on connections to shards.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    quorate_consensus::untrusted::decode_everything(bytes);
    quorate_shards::decode_everything(bytes);
});
