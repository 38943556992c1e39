//! Estimates upper bounds for the size of a script's string constants and bytecode, without parsing
//! the source.

use std::collections::BTreeSet;

use memchr::memmem;

/// Identifiers up to this length are ignored in the estimate of the bytecode size, because their
/// copies add little to it.
const SHORT_NAME_BYTES: usize = 64;
/// The minimum number of bytes that the compiler allocates for each upvalue of a function.
const UPVALUE_BYTES: usize = 12;

/// Returns an upper bound for the length of any string constant in `text`. A name or a quoted
/// string ends with its line, unless the line ends with a backslash. A long string ends at `]]`.
pub(crate) fn constant_bytes(text: &[u8]) -> usize {
    // Long strings with a level, such as `[=[`, end elsewhere. They are rare, so use the whole
    // length.
    if memmem::find(text, b"[=").is_some() {
        return text.len();
    }
    let (mut longest, mut continued) = (0, 0);
    for line in text.split(|byte| *byte == b'\n') {
        let bytes = continued + line.len() + 1;
        longest = longest.max(bytes);
        continued = if line.ends_with(b"\\") || line.ends_with(b"\\\r") { bytes } else { 0 };
    }
    let mut rest = text;
    while let Some(long) = memmem::find(rest, b"[[").and_then(|start| rest.get(start..)) {
        let bytes = memmem::find(long, b"]]").unwrap_or(long.len());
        longest = longest.max(bytes);
        rest = long.get(bytes..).unwrap_or_default();
    }
    longest
}

/// Returns an approximate upper bound for the bytecode size of `text`, given the bytes that the
/// compiler has `allocated`. The VM stores an upvalue's name once, but bytecode repeats it for each
/// nested function.
pub(crate) fn bytecode_bytes(text: &[u8], allocated: usize) -> usize {
    let words = text.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
    let mut seen = BTreeSet::new();
    // Only an identifier that occurs at least twice can be an upvalue, which must be both declared
    // and used.
    let repeated = words.filter(|word| word.len() > SHORT_NAME_BYTES && !seen.insert(*word));
    allocated.saturating_mul(repeated.map(|name| name.len() / UPVALUE_BYTES).max().unwrap_or(1))
}

#[cfg(test)]
mod tests {
    use mlua::Lua;

    use super::*;
    use crate::bytecode::examine;

    #[test]
    fn the_bound_on_constant_length_is_never_too_low_and_is_small_for_short_lines() {
        let lines = "x\n".repeat(500);
        let texts = [
            format!("return '{}'", "x".repeat(1000)),
            format!("return '{}'", lines.replace('\n', "\\\n")),
            format!("return '{}'", lines.replace('\n', "\\\r\n")),
            format!("return '{}'", lines.replace('\n', "\\\n\r")),
            format!("local a = '[[' --[[ a ]] return [[{lines}]]"),
            format!("return [==[]]{lines}]==]"),
            format!("return {}", "x".repeat(1000)),
        ];
        let lua = Lua::new();
        for text in texts {
            let real = examine(&lua.load(&text).into_function().unwrap().dump(false));
            assert!(real.constant_bytes >= 1000, "{text}");
            assert!(constant_bytes(text.as_bytes()) >= real.constant_bytes, "{text}");
        }
        assert!(constant_bytes("--[[ one\ntwo ]] f('a')\n".repeat(1000).as_bytes()) < 20);
    }

    #[test]
    fn a_long_name_in_nested_functions_raises_the_bound_of_the_bytecode() {
        let (name, lua) = ("n".repeat(20_000), Lua::new());
        let nested =
            format!("{}return {name}{}", "return function() ".repeat(90), " end".repeat(90));
        let text = format!("local {name} {nested}");
        let before = lua.used_memory();
        let chunk = lua.load(&text).into_function().unwrap();
        let (allocated, bytes) = (lua.used_memory() - before, chunk.dump(false).len());
        assert!(bytes > 10 * allocated && bytes < bytecode_bytes(text.as_bytes(), allocated));
        assert_eq!(bytecode_bytes(format!("return '{name}'").as_bytes(), 7), 7);
    }
}
