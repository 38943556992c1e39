//! Folds the case of text, so that comparisons ignore case in every script.
//!
//! Postings store folded text, so all members must fold alike. The standard library's tables change
//! with the compiler, and therefore cannot be used.

const _: () = assert!(
    matches!(unicode_case_mapping::UNICODE_VERSION, (16, 0, 0)),
    "cluster format 6 folds text by Unicode 16.0"
);

/// Returns `text` with its case folded. Invalid UTF-8 is unchanged.
pub(crate) fn fold(text: &[u8]) -> Vec<u8> {
    let mut folded = Vec::with_capacity(text.len());
    fold_into(text, &mut folded);
    folded
}

/// Folds a word. The Turkish `İ` also becomes `i`, as does the pair of characters to which clients
/// lowercase that letter. Unicode has no simple folding for it.
pub(crate) fn fold_word(word: &[u8]) -> Vec<u8> {
    let folded = fold(word);
    match str::from_utf8(&folded) {
        Ok(text) if text.contains(['İ', '\u{307}']) => {
            text.replace('İ', "i").replace("i\u{307}", "i").into_bytes()
        }
        _ => folded,
    }
}

/// Appends `text` to `folded`, with its case folded.
pub(crate) fn fold_into(text: &[u8], folded: &mut Vec<u8>) {
    if text.is_ascii() {
        return folded.extend(text.iter().map(u8::to_ascii_lowercase));
    }
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars().map(fold_character) {
            folded.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        folded.extend_from_slice(chunk.invalid());
    }
}

/// Applies Unicode's simple case folding, which keeps names such as `weiß` and `weiss` distinct.
///
/// The Kelvin sign and the long s are not folded, because they would become ASCII letters. The
/// postings of cluster format 5 could then no longer find every matching tag.
fn fold_character(character: char) -> char {
    let folded = unicode_case_mapping::case_folded(character);
    let folded = folded.and_then(|code| char::from_u32(code.get()));
    folded.filter(|folded| folded.is_ascii() == character.is_ascii()).unwrap_or(character)
}
