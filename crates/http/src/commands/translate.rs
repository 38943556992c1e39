//! From a reply in RESP3 to JSON, as it arrives. No tree of it is built, and other tasks run
//! between its pieces.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_env::tasks::yield_now;

use super::link::{Broken, Link};
use super::output::Output;

/// JavaScript's numbers are exact up to this.
const EXACT_MAX: u64 = (1 << 53) - 1;
/// A long string is encoded in pieces of this size. Base64 needs a multiple of three.
const PIECE_BYTES: usize = 3 * 8 * 1024;
/// The `txt:` before a verbatim string.
const FORMAT_BYTES: usize = 4;

/// An array or a map whose end has not come yet. A map counts its keys and its values.
struct Open {
    is_map: bool,
    done: usize,
    all: usize,
}

/// Reads one reply and writes it.
pub(super) async fn reply(link: &mut Link, output: &mut Output<'_>) -> Result<(), Broken> {
    let mut open = Vec::new();
    loop {
        let (kind, line) = link.line().await?;
        let text = String::from_utf8_lossy(&line);
        let length = || text.parse::<usize>().map_err(|_| Broken::Malformed);
        match kind {
            b'_' => output.put("null"),
            b'#' => output.put(if text == "t" { "true" } else { "false" }),
            b':' if text.parse::<i64>().is_ok_and(|it| it.unsigned_abs() <= EXACT_MAX) => {
                output.put(&text);
            }
            b':' | b'(' => output.put_named("integer", &text),
            b',' => output.put_named("double", &text),
            b'+' => output.put_named("status", &text),
            b'-' => output.put_named("error", &text),
            b'$' => string(link, length()?, 0, output).await?,
            b'=' => string(link, length()?, FORMAT_BYTES, output).await?,
            b'*' | b'~' if length()? == 0 => output.put("[]"),
            b'%' if length()? == 0 => output.put(r#"{"map":[]}"#),
            b'*' | b'~' | b'%' => {
                let is_map = kind == b'%';
                output.put(if is_map { r#"{"map":[["# } else { "[" });
                open.push(Open { is_map, done: 0, all: length()? << u8::from(is_map) });
                continue;
            }
            _ => return Err(Broken::Malformed),
        }
        // One value may end several arrays and maps.
        loop {
            let Some(inner) = open.last_mut() else { return Ok(()) };
            inner.done += 1;
            if inner.done < inner.all {
                output.put(if inner.is_map && inner.done % 2 == 0 { "],[" } else { "," });
                break;
            }
            output.put(if inner.is_map { "]]}" } else { "]" });
            open.pop();
        }
    }
}

/// Passes on a string of `length` bytes without its first `skipped` ones. It is kept whole, because
/// only its last byte tells whether it is UTF-8.
async fn string(
    link: &mut Link,
    length: usize,
    skipped: usize,
    output: &mut Output<'_>,
) -> Result<(), Broken> {
    let reserved = output.reserve(length);
    let mut bytes = Vec::with_capacity(if reserved.is_some() { length } else { 0 });
    let mut missing = length;
    while missing > 0 {
        let piece = link.bytes(missing).await?;
        missing -= piece.len();
        if reserved.is_some() {
            bytes.extend_from_slice(&piece);
        }
    }
    for _ in b"\r\n" {
        link.bytes(1).await?;
    }
    let bytes = bytes.get(skipped..).unwrap_or_default();
    let Ok(mut text) = str::from_utf8(bytes) else {
        output.put(r#"{"base64":""#);
        for piece in bytes.chunks(PIECE_BYTES) {
            output.put(&BASE64_STANDARD.encode(piece));
            pause_after(piece.len()).await;
        }
        output.put(r#""}"#);
        return Ok(());
    };
    output.put("\"");
    while !text.is_empty() {
        let (piece, rest) = text.split_at(text.ceil_char_boundary(PIECE_BYTES));
        output.put_escaped(piece);
        pause_after(piece.len()).await;
        text = rest;
    }
    output.put("\"");
    Ok(())
}

async fn pause_after(bytes: usize) {
    if bytes >= PIECE_BYTES {
        yield_now().await;
    }
}
