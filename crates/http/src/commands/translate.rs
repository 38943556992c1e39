//! Converts RESP3 replies to JSON as they arrive, without building a tree. The conversion yields to
//! other tasks between chunks.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_env::tasks::yield_now;
use serde::Deserialize;

use super::link::{ReadError, RespConnection};
use super::output::ResponseBuilder;

/// The largest integer that a JavaScript number represents exactly.
const EXACT_MAX: u64 = (1 << 53) - 1;
/// A long string is encoded in pieces of this size. Base64 needs a multiple of three.
const PIECE_BYTES: usize = 3 * 8 * 1024;
/// The `txt:` before a verbatim string.
const FORMAT_BYTES: usize = 4;

/// Selects how many RESP3 types the JSON distinguishes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum TypeFidelity {
    /// Sets become arrays, verbatim strings become strings, and big numbers become integers.
    #[default]
    Simple,
    /// Each type has its own JSON form.
    Exact,
}

/// An array, set or map that is still being translated. For a map, both keys and values are
/// counted.
struct OpenContainer {
    is_map: bool,
    /// The JSON that follows the last element.
    end: &'static str,
    done: usize,
    all: usize,
}

/// Reads one reply and writes it.
pub(super) async fn reply(
    link: &mut RespConnection,
    types: TypeFidelity,
    output: &mut ResponseBuilder<'_>,
) -> Result<(), ReadError> {
    let is_exact = types == TypeFidelity::Exact;
    let mut open = Vec::new();
    loop {
        let (kind, line) = link.line().await?;
        let text = String::from_utf8_lossy(&line);
        let length = || text.parse::<usize>().map_err(|_| ReadError::Malformed);
        match kind {
            b'_' => output.put("null"),
            b'#' => output.put(if text == "t" { "true" } else { "false" }),
            b':' if text.parse::<i64>().is_ok_and(|it| it.unsigned_abs() <= EXACT_MAX) => {
                output.put(&text);
            }
            b'(' if is_exact => output.put_named("big_number", &text),
            b':' | b'(' => output.put_named("integer", &text),
            b',' => output.put_named("double", &text),
            b'+' => output.put_named("status", &text),
            b'-' => output.put_named("error", &text),
            b'$' => string(link, length()?, 0, output).await?,
            b'=' if is_exact => {
                output.put(r#"{"verbatim":"#);
                string(link, length()?, FORMAT_BYTES, output).await?;
                output.put("}");
            }
            b'=' => string(link, length()?, FORMAT_BYTES, output).await?,
            b'~' if is_exact && length()? == 0 => output.put(r#"{"set":[]}"#),
            b'*' | b'~' if length()? == 0 => output.put("[]"),
            b'%' if length()? == 0 => output.put(r#"{"map":[]}"#),
            b'*' | b'~' | b'%' => {
                let is_map = kind == b'%';
                let (start, end) = match kind {
                    b'%' => (r#"{"map":[["#, "]]}"),
                    b'~' if is_exact => (r#"{"set":["#, "]}"),
                    _ => ("[", "]"),
                };
                output.put(start);
                open.push(OpenContainer {
                    is_map,
                    end,
                    done: 0,
                    all: length()? << u8::from(is_map),
                });
                continue;
            }
            _ => return Err(ReadError::Malformed),
        }
        // One value may end several arrays and maps.
        loop {
            let Some(inner) = open.last_mut() else { return Ok(()) };
            inner.done += 1;
            if inner.done < inner.all {
                output.put(if inner.is_map && inner.done % 2 == 0 { "],[" } else { "," });
                break;
            }
            output.put(inner.end);
            open.pop();
        }
    }
}

/// Translates a string of `length` bytes, omitting the first `skipped`. The string is buffered
/// whole, because whether it is UTF-8 is known only after its last byte.
async fn string(
    link: &mut RespConnection,
    length: usize,
    skipped: usize,
    output: &mut ResponseBuilder<'_>,
) -> Result<(), ReadError> {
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
    if !is_text(bytes).await {
        output.put(r#"{"base64":""#);
        for piece in bytes.chunks(PIECE_BYTES) {
            output.put(&BASE64_STANDARD.encode(piece));
            pause_after(piece.len()).await;
        }
        output.put(r#""}"#);
        return Ok(());
    }
    output.put("\"");
    for piece in pieces_of_text(bytes) {
        output.put_escaped(str::from_utf8(piece).map_err(|_| ReadError::Malformed)?);
        pause_after(piece.len()).await;
    }
    output.put("\"");
    Ok(())
}

async fn is_text(bytes: &[u8]) -> bool {
    for piece in pieces_of_text(bytes) {
        if str::from_utf8(piece).is_err() {
            return false;
        }
        pause_after(piece.len()).await;
    }
    true
}

/// Splits `bytes` so that no character of UTF-8 is cut.
fn pieces_of_text(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let behind = bytes.iter().skip(PIECE_BYTES).take(3);
        let end = PIECE_BYTES + behind.take_while(|byte| **byte & 0xc0 == 0x80).count();
        bytes.split_off(..end.min(bytes.len())).filter(|piece| !piece.is_empty())
    })
}

async fn pause_after(bytes: usize) {
    if bytes >= PIECE_BYTES {
        yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_split_only_at_utf_8_character_boundaries() {
        for shift in 0..4 {
            let text = "a".repeat(shift) + &"\u{1f600}".repeat(PIECE_BYTES);
            let pieces = pieces_of_text(text.as_bytes()).map(|it| str::from_utf8(it).unwrap());
            let pieces = Vec::from_iter(pieces);
            assert!(pieces.len() >= 4 && pieces.concat() == text);
        }
    }
}
