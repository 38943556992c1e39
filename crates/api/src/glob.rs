//! Matches glob patterns exactly like Redis' `stringmatchlen`, including its special cases.
//!
//! `*` matches any bytes and `?` matches one byte. `[abc]`, `[a-c]` and `[^a]` are character
//! classes, and `\x` is a literal byte. Redis backtracks to every `*`. This module backtracks only
//! to the last `*`, which gives the same results. If that is still slow, the pattern is compiled
//! into an automaton.

mod automaton;

use std::borrow::Cow;
use std::cell::OnceCell;

use self::automaton::{Automaton, ELEMENTS_MAX};

/// The backtracking budget, in pattern bytes read for each byte of the text.
const STEPS_PER_BYTE: usize = 8;
/// An additional fixed backtracking budget, which costs as much as compiling a short pattern.
const STEPS_FREE: usize = 512;

/// True when all of `text` matches all of `pattern`.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    Pattern::new(pattern).matches(text)
}

/// A glob pattern for repeated matching. The pattern is compiled at most once.
#[derive(Debug)]
pub struct Pattern<'a> {
    bytes: &'a [u8],
    compiled: OnceCell<Option<Automaton>>,
}

impl<'a> Pattern<'a> {
    /// Creates a pattern without compiling it.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, compiled: OnceCell::new() }
    }

    /// Returns true if the pattern matches the whole of `text`.
    pub fn matches(&self, text: &[u8]) -> bool {
        // As in Redis, an empty text matches nothing but an empty pattern.
        if text.is_empty() {
            return self.bytes.is_empty();
        }
        if self.compiled.get().is_none()
            && let Some(found) =
                backtrack(self.bytes, text, STEPS_FREE + STEPS_PER_BYTE * text.len())
        {
            return found;
        }
        match self.compiled.get_or_init(|| Automaton::new(self.bytes)) {
            Some(automaton) => automaton.matches(text),
            None => backtrack(self.bytes, text, usize::MAX) == Some(true),
        }
    }

    /// Estimates the worst-case cost of matching `text`, in steps of a few nanoseconds each.
    pub fn cost(&self, text: &[u8]) -> usize {
        let length = self.bytes.len();
        let compiling = if self.compiled.get().is_none() { length } else { 0 };
        let per_byte = if length > ELEMENTS_MAX { length } else { 1 + length.min(text.len()) / 64 };
        text.len().saturating_mul(per_byte).saturating_add(compiling)
    }
}

/// Whether `text` matches; `None` after reading more than `steps` bytes of the pattern.
fn backtrack(mut pattern: &[u8], mut text: &[u8], mut steps: usize) -> Option<bool> {
    // The pattern after the last `*`, and the text from which it was last tried.
    let mut retry: Option<(&[u8], &[u8])> = None;
    loop {
        while let [b'*', tail @ ..] = pattern {
            steps = steps.checked_sub(1)?;
            (retry, pattern) = (Some((tail, text)), tail);
        }
        let Some((byte, text_tail)) = text.split_first() else { return Some(pattern.is_empty()) };
        let mut is_listed = false;
        if let Some((next, tail)) =
            element(pattern, |low, high| is_listed |= (low..=high).contains(byte))
        {
            steps = steps.checked_sub(pattern.len() - tail.len())?;
            let is_taken = match next {
                ByteMatcher::Any => true,
                ByteMatcher::Byte(literal) => literal == *byte,
                ByteMatcher::Class { is_negated } => is_listed != is_negated,
            };
            if is_taken {
                (pattern, text) = (tail, text_tail);
                continue;
            }
        }
        // The last `*` consumes one more byte. Earlier stars need not be retried: if an earlier `*`
        // consumed more, the last one would only find the same text later.
        let Some((tail, [_, next @ ..])) = retry else { return Some(false) };
        (retry, pattern, text) = (Some((tail, next)), tail, next);
    }
}

/// A part of a pattern that matches exactly one byte.
enum ByteMatcher {
    Any,
    Byte(u8),
    Class { is_negated: bool },
}

/// Splits `pattern`, which must not start with `*`, into its first element and the rest. Calls
/// `list` with each range of a character class.
fn element(pattern: &[u8], list: impl FnMut(u8, u8)) -> Option<(ByteMatcher, &[u8])> {
    Some(match pattern {
        [] => return None,
        [b'?', tail @ ..] => (ByteMatcher::Any, tail),
        [b'[', b'^', tail @ ..] => (ByteMatcher::Class { is_negated: true }, class(tail, list)),
        [b'[', tail @ ..] => (ByteMatcher::Class { is_negated: false }, class(tail, list)),
        [b'\\', literal, tail @ ..] | [literal, tail @ ..] => (ByteMatcher::Byte(*literal), tail),
    })
}

/// Calls `list` with each range of a character class, and returns the rest of the pattern. A class
/// without a closing `]` continues to the end of the pattern.
fn class(mut rest: &[u8], mut list: impl FnMut(u8, u8)) -> &[u8] {
    loop {
        let (first, last, tail) = match rest {
            [] => return rest,
            [b'\\', literal, tail @ ..] => (literal, literal, tail),
            [b']', tail @ ..] => return tail,
            [first, b'-', last, tail @ ..] => (first, last, tail),
            [literal, tail @ ..] => (literal, literal, tail),
        };
        list(*first.min(last), *first.max(last));
        rest = tail;
    }
}

/// Escapes `text` into a pattern that matches only `text`.
pub fn escaped(text: &[u8]) -> Vec<u8> {
    let of_byte = |byte: &u8| [b"*?[]\\".contains(byte).then_some(b'\\'), Some(*byte)];
    text.iter().flat_map(of_byte).flatten().collect()
}

/// Returns the part of `pattern` before its first special character. Every matching text starts
/// with this prefix.
pub fn literal_prefix(pattern: &[u8]) -> &[u8] {
    let special = |byte: &u8| matches!(byte, b'*' | b'?' | b'[' | b'\\');
    let end = pattern.iter().position(special).unwrap_or(pattern.len());
    pattern.get(..end).unwrap_or_default()
}

/// Returns the prefix of a pattern that matches exactly the texts with that prefix. Such a pattern
/// is an [`escaped`] text followed by `*`.
pub fn covered_prefix(pattern: &[u8]) -> Option<Cow<'_, [u8]>> {
    let plain = literal_prefix(pattern);
    let mut prefix = Cow::Borrowed(plain);
    let mut rest = pattern.get(plain.len()..)?;
    while rest != b"*" {
        if rest.starts_with(b"*") {
            return None;
        }
        let (ByteMatcher::Byte(byte), tail) = element(rest, |_, _| ())? else { return None };
        prefix.to_mut().push(byte);
        rest = tail;
    }
    Some(prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_a_prefix_only_if_its_one_wildcard_is_a_final_star() {
        for prefix in ["", "a:", "t[1]:", "*", "a?b", "\\", "]"] {
            let pattern = [escaped(prefix.as_bytes()), b"*".to_vec()].concat();
            assert_eq!(covered_prefix(&pattern).as_deref(), Some(prefix.as_bytes()), "{prefix}");
        }
        for pattern in ["", "a", "a\\*", "a\\", "a*b", "*a*", "a?*", "a[bc]*", "a[*", "\\[a?*"] {
            assert_eq!(covered_prefix(pattern.as_bytes()), None, "{pattern}");
        }
    }

    /// Redis' own algorithm. As in its strings, the byte after the end is 0.
    fn reference(pattern: &[u8], text: &[u8]) -> bool {
        let at = |index: usize| pattern.get(index).copied().unwrap_or(0);
        let (mut p, mut t) = (0, 0);
        while p < pattern.len() && t < text.len() {
            match at(p) {
                b'*' => {
                    while p < pattern.len() && at(p + 1) == b'*' {
                        p += 1;
                    }
                    if pattern.len() - p == 1 {
                        return true;
                    }
                    return (t..text.len()).any(|from| reference(&pattern[p + 1..], &text[from..]));
                }
                b'?' => t += 1,
                b'[' => {
                    p += 1;
                    let not = at(p) == b'^';
                    p += usize::from(not);
                    let mut found = false;
                    loop {
                        let left = pattern.len().saturating_sub(p);
                        if left >= 2 && at(p) == b'\\' {
                            p += 1;
                            found |= at(p) == text[t];
                        } else if at(p) == b']' {
                            break;
                        } else if left == 0 {
                            p -= 1;
                            break;
                        } else if left >= 3 && at(p + 1) == b'-' {
                            let (low, high) = (at(p).min(at(p + 2)), at(p).max(at(p + 2)));
                            p += 2;
                            found |= (low..=high).contains(&text[t]);
                        } else {
                            found |= at(p) == text[t];
                        }
                        p += 1;
                    }
                    if found == not {
                        return false;
                    }
                    t += 1;
                }
                byte => {
                    let mut byte = byte;
                    if byte == b'\\' && pattern.len() - p >= 2 {
                        p += 1;
                        byte = at(p);
                    }
                    if byte != text[t] {
                        return false;
                    }
                    t += 1;
                }
            }
            p += 1;
            if t == text.len() {
                while at(p) == b'*' {
                    p += 1;
                }
                break;
            }
        }
        p == pattern.len() && t == text.len()
    }

    #[test]
    fn patterns_match_as_in_redis() {
        let cases: [(&str, &str, bool); 26] = [
            ("*", "anything", true),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h*llo", "heeeello", true),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hallo", true),
            ("h\\?llo", "h?llo", true),
            ("h\\?llo", "hello", false),
            ("a*b*c", "a1b2c", true),
            ("a*b*c", "a1b2", false),
            ("", "", true),
            ("*", "", false),
            ("", "a", false),
            ("[", "[", false),
            ("[^", "x", true),
            ("[]", "]", false),
            ("[^]", "x", true),
            ("[a-]", "]", true),
            ("[\\]]", "]", true),
            ("a\\", "a\\", true),
            ("[abc", "b", true),
            ("a**", "a", true),
        ];
        for (pattern, text, expected) in cases {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
            assert_eq!(
                reference(pattern.as_bytes(), text.as_bytes()),
                expected,
                "{pattern} {text}"
            );
        }
    }

    #[test]
    fn all_short_patterns_agree_with_redis_own_algorithm() {
        let alphabet = b"*?[]^-\\ab";
        let texts: [&[u8]; 9] = [b"", b"a", b"b", b"ab", b"aab", b"]", b"-", b"^a", b"\\a"];
        let mut patterns: Vec<Vec<u8>> = vec![Vec::new()];
        for _ in 0..5 {
            let longer = patterns.iter().flat_map(|pattern| {
                alphabet.iter().map(move |byte| [pattern.as_slice(), &[*byte]].concat())
            });
            patterns = longer.collect();
            for pattern in &patterns {
                let compiled = Pattern { bytes: pattern, compiled: Automaton::new(pattern).into() };
                for text in texts {
                    assert_eq!(
                        [matches(pattern, text), compiled.matches(text)],
                        [reference(pattern, text); 2],
                        "{:?} {:?}",
                        String::from_utf8_lossy(pattern),
                        String::from_utf8_lossy(text)
                    );
                }
            }
        }
    }

    #[test]
    fn a_pattern_with_heavy_backtracking_is_compiled_and_matches_the_same_texts() {
        let long_class = format!("*[{}b]", "z".repeat(2000));
        let runs = [62, 63, 64, 127, 200].map(|count| format!("*{}b*[^a]?", "a".repeat(count)));
        for bytes in runs.iter().chain([&long_class]).map(String::as_bytes) {
            let pattern = Pattern::new(bytes);
            for count in [400, 200, 199, 127, 126, 64, 63, 62, 61] {
                for end in ["", "b", "bcb", "baac", "baacc"] {
                    let text = ("a".repeat(count) + end).into_bytes();
                    assert_eq!(pattern.matches(&text), reference(bytes, &text), "{count} {end}");
                }
            }
            assert!(pattern.compiled.get().is_some());
        }
        let usual = Pattern::new(b"user:*:[a-f]*");
        assert!(usual.matches(b"user:1234567890:cart") && usual.compiled.get().is_none());
    }

    #[test]
    fn many_stars_do_not_blow_up() {
        let pattern = [b"a*".repeat(200), b"b".to_vec()].concat();
        assert!(!matches(&pattern, &[b'a'; 4000]));
    }

    #[test]
    fn the_literal_prefix_ends_at_the_first_special_byte() {
        for (pattern, prefix) in
            [("abc", "abc"), ("ab*c", "ab"), ("a[b]", "a"), ("\\a", ""), ("?", "")]
        {
            assert_eq!(literal_prefix(pattern.as_bytes()), prefix.as_bytes());
        }
    }
}
