//! Fuzzes a node with gRPC calls and arbitrary HTTP/2 frames. The node must keep running, respond
//! with well-formed frames, and close the connection after the client has finished.
#![no_main]

use arbitrary::Arbitrary;
use libfuzzer_sys::fuzz_target;
use quorate_etcd::Method;
use quorate_fuzz::node::converse_with_pause;

#[derive(Arbitrary, Debug)]
enum Step {
    /// A new call with its messages.
    Call { method: u8, header: u8, value: Vec<u8>, messages: Vec<Vec<u8>>, ends: bool },
    /// Any frame.
    Frame { kind: u8, flags: u8, stream: u8, payload: Vec<u8> },
}

const HEADERS: [&str; 4] = ["grpc-timeout", "token", "hasleader", "grpc-encoding"];

fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.extend(&(payload.len() as u32).to_be_bytes()[1..]);
    out.extend([kind, flags]);
    out.extend(stream.to_be_bytes());
    out.extend(payload);
}

/// Encodes request headers as HPACK literals.
fn headers(path: &str, name: &str, value: &[u8]) -> Vec<u8> {
    let fixed = [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", "n1"),
        (":path", path),
        ("content-type", "application/grpc"),
    ];
    let all = fixed.into_iter().map(|(name, value)| (name, value.as_bytes()));
    let literal = |(name, value): (&str, &[u8])| {
        let value = &value[..value.len().min(100)];
        [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value].concat()
    };
    all.chain([(name, value)]).flat_map(literal).collect()
}

fuzz_target!(|input: (u8, Vec<Step>)| {
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    frame(&mut bytes, 4, 0, 0, &[]);
    for (step, id) in input.1.iter().take(16).zip((1..).step_by(2)) {
        match step {
            Step::Call { method, header, value, messages, ends } => {
                let path = Method::ALL[usize::from(*method) % Method::ALL.len()].path();
                let name = HEADERS[usize::from(*header) % HEADERS.len()];
                frame(&mut bytes, 1, 4, id, &headers(path, name, value));
                let framed =
                    |it: &Vec<u8>| [&[0][..], &(it.len() as u32).to_be_bytes(), it].concat();
                let data: Vec<u8> = messages.iter().flat_map(framed).collect();
                frame(&mut bytes, 0, u8::from(*ends), id, &data);
            }
            Step::Frame { kind, flags, stream, payload } => {
                frame(&mut bytes, kind % 11, *flags, u32::from(stream % 32), payload);
            }
        }
    }
    let answer = converse_with_pause(&bytes, usize::from(input.0) * 4 + 1);
    let mut rest = &*answer;
    // A connection that was reset may have lost the end of its last frame.
    while let Some((&[a, b, c, kind, ..], after)) = rest.split_first_chunk::<9>() {
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        assert!(kind <= 9, "a frame of the kind {kind}");
        rest = after.get(length..).unwrap_or_default();
    }
});
