//! Decodes text files that users have edited. It removes a UTF-8 byte-order mark, and rejects
//! UTF-16 with an error that explains the fix.

/// The byte-order mark of UTF-8.
const MARK: &[u8] = b"\xef\xbb\xbf";

/// The text in a file's `bytes`, without a byte-order mark.
///
/// # Errors
/// The file is not UTF-8. The error text explains how to fix it.
pub fn text(bytes: &[u8]) -> Result<&str, String> {
    if is_utf_16(bytes) {
        return Err("the file is encoded as UTF-16 (\"Unicode\"); save it as UTF-8".to_owned());
    }
    let bytes = bytes.strip_prefix(MARK).unwrap_or(bytes);
    std::str::from_utf8(bytes).map_err(|error| {
        format!("byte {} is not valid UTF-8; save the file as UTF-8", error.valid_up_to() + 1)
    })
}

/// Detects UTF-16 by its byte-order mark, or by the zero byte next to an ASCII character.
fn is_utf_16(bytes: &[u8]) -> bool {
    matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, (1..), ..] | [(1..), 0, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_removed() {
        assert_eq!(text(b"\xef\xbb\xbfid"), Ok("id"));
        assert_eq!(text("ü".as_bytes()), Ok("ü"));
        assert_eq!(text(b""), Ok(""));
    }

    #[test]
    fn utf_16_and_invalid_utf_8_are_rejected_with_an_error_that_names_the_encoding() {
        for utf_16 in [b"\xff\xfei\0d\0", b"\xfe\xff\0i\0d", b"i\0d\0=\0", b"\0i\0d\0="] {
            assert!(text(utf_16).unwrap_err().contains("UTF-16"), "{}", utf_16.escape_ascii());
        }
        assert!(text(b"f\xfcr").unwrap_err().starts_with("byte 2 is not valid UTF-8"));
    }
}
