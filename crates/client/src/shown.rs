//! Formats keys, values and replies for a terminal. Control characters are escaped, so that stored
//! data cannot control the terminal.

use std::fmt::Write as _;

use quorate_resp::Value;

/// Returns true if `letter` is safe to print. Other characters move the cursor or reorder the line.
fn is_harmless(letter: char) -> bool {
    !letter.is_control() && !matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats `bytes`, and escapes each character for which `kept` returns false.
fn escaped(bytes: &[u8], kept: impl Fn(char) -> bool) -> String {
    let mut shown = String::new();
    let hex = |shown: &mut String, bytes: &[u8]| {
        bytes.iter().for_each(|byte| write!(shown, "\\x{byte:02x}").expect("a string takes all"));
    };
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                _ if kept(letter) => shown.push(letter),
                '"' | '\\' | '\n' | '\r' | '\t' => shown.extend(letter.escape_default()),
                _ => hex(&mut shown, letter.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        hex(&mut shown, chunk.invalid());
    }
    shown
}

/// Quotes and escapes `bytes` in the syntax of an inline Redis command.
fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", escaped(bytes, |letter| is_harmless(letter) && !"\"\\".contains(letter)))
}

/// Quotes and escapes `bytes` for an inline Redis command, unless they form a simple word.
pub fn plain(bytes: &[u8]) -> String {
    let is_simple = |letter| is_harmless(letter) && !" \"'".contains(letter);
    let word = str::from_utf8(bytes).ok().filter(|it| !it.is_empty() && it.chars().all(is_simple));
    word.map_or_else(|| quoted(bytes), str::to_owned)
}

/// Escapes the control characters in `bytes`, except newlines and tabs.
pub fn text(bytes: &[u8]) -> String {
    escaped(bytes, |letter| is_harmless(letter) || "\n\t".contains(letter))
}

/// Quotes `word` as a single shell argument, if necessary.
pub fn for_shell(word: impl AsRef<[u8]>) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_./:,=@%+".contains(letter);
    match text(word.as_ref()) {
        word if !word.is_empty() && word.chars().all(is_plain) => word,
        word => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// Formats a reply much as redis-cli does. Lines after the first are indented by `indent` spaces.
pub fn reply(value: &Value, indent: usize) -> String {
    let list = |count: usize, mark: char, item: &dyn Fn(usize, usize) -> String| {
        let width = count.to_string().len();
        let line = |at| format!("{:width$}{mark} {}", at + 1, item(at, indent + width + 2));
        let lines = Vec::from_iter((0..count).map(line));
        if count == 0 { "(empty)".to_owned() } else { lines.join(&format!("\n{:indent$}", "")) }
    };
    match value {
        Value::Simple(line) | Value::BigNumber(line) => text(line.as_bytes()),
        Value::Error(line) => format!("(error) {}", text(line.as_bytes())),
        Value::Int(number) => format!("(integer) {number}"),
        Value::Double(number) => format!("(double) {number}"),
        Value::Bool(truth) => format!("({truth})"),
        Value::Nil => "(nil)".to_owned(),
        Value::Bulk(bytes) => quoted(bytes),
        Value::Verbatim(_, bytes) => {
            let lines = bytes.trim_ascii_end().split(|byte| *byte == b'\n');
            Vec::from_iter(lines.map(|line| text(line.trim_ascii_end()))).join("\n")
        }
        Value::Array(items) | Value::Set(items) | Value::Push(items) => {
            let item = |at, indent| items.get(at).map(|it| reply(it, indent)).unwrap_or_default();
            list(items.len(), ')', &item)
        }
        Value::Map(pairs) => list(pairs.len(), '#', &|at, indent| {
            let Some((name, value)) = pairs.get(at) else { return String::new() };
            let name = format!("{} => ", reply(name, indent));
            let value = reply(value, indent + name.chars().count());
            name + &value
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_is_shown_as_one_safe_word_that_parses_back_to_the_key() {
        let keys: [&[u8]; 6] =
            [b"", b"a b", b"\x1b[2J\r\n\xff", b"\"\\'", "größe\u{202e}".as_bytes(), br"a\b"];
        for key in keys {
            let shown = plain(key);
            assert!(shown.chars().all(is_harmless), "{shown}");
            assert_eq!(quorate_resp::words_of(shown.as_bytes()), Some(vec![key.to_vec()]));
        }
        assert_eq!(plain("größe:1".as_bytes()), "größe:1");
    }

    #[test]
    fn nested_replies_are_indented() {
        let bulk = |text: &'static str| Value::Bulk(text.into());
        let list = Value::Array(vec![Value::Int(1), Value::Nil]);
        let map = Value::Map(vec![(bulk("a"), list), (bulk("b"), Value::Set(Vec::new()))]);
        let expected =
            "1) 1# \"a\" => 1) (integer) 1\n             2) (nil)\n   2# \"b\" => (empty)";
        assert_eq!(reply(&Value::Array(vec![map]), 0), expected);
    }
}
