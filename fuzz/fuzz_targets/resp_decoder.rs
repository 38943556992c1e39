//! Fuzzes the RESP request decoder. It must produce the same commands however the input is split,
//! and every argument span must lie within the input.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_api::{Args, Span};
use quorate_resp::decode::{AuthStatus, DecodeResult, Decoder};

/// Decodes `input` in chunks of `step` bytes. Returns the commands, and whether decoding ended with
/// an error.
fn commands(input: &[u8], step: usize) -> (Vec<Vec<Vec<u8>>>, bool) {
    let (mut decoder, mut spans, mut found) = (Decoder::new(), Vec::<Span>::new(), Vec::new());
    let (mut start, mut end) = (0, 0);
    loop {
        let rest = &input[start..end];
        let (length, buffer) = match decoder.decode(rest, &mut spans, AuthStatus::Known) {
            Err(_) => return (found, true),
            Ok(DecodeResult::Incomplete { .. }) if end == input.len() => return (found, false),
            Ok(DecodeResult::Incomplete { .. }) => {
                end = (end + step).min(input.len());
                continue;
            }
            Ok(DecodeResult::Nothing { length } | DecodeResult::Refusing { length }) => {
                start += length;
                continue;
            }
            Ok(DecodeResult::Refused { length, why }) => {
                start += length;
                found.push(vec![format!("{why:?}").into_bytes()]);
                continue;
            }
            Ok(DecodeResult::Command { length }) => (length, rest),
            Ok(DecodeResult::Inline { length }) => (length, decoder.line()),
        };
        let args = Args::new(buffer, &spans).expect("spans lie in the input");
        found.push(args.iter_from(0).map(<[u8]>::to_vec).collect());
        start += length;
    }
}

fuzz_target!(|input: (u8, Vec<u8>)| {
    let (step, bytes) = (usize::from(input.0) + 1, input.1);
    assert_eq!(commands(&bytes, bytes.len().max(1)), commands(&bytes, step));
});
