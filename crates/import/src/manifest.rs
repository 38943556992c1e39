//! Parses the manifest of an AOF directory, which lists the files to load and their order.

use quorate_client::encoding;

/// Returns the names of the base file and the incremental files, in load order.
///
/// # Errors
/// The manifest is invalid. The message names the line and the problem.
pub(crate) fn files(bytes: &[u8]) -> Result<Vec<String>, String> {
    let (mut base, mut increments) = (None, Vec::<(u64, String)>::new());
    let text = encoding::text(bytes)?.replace("\r\n", "\n");
    for (line, number) in text.split(['\n', '\r']).map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let wrong = |why: &str| format!("line {number}: {why}");
        let (name, sequence, kind) = entry(line).map_err(wrong)?;
        if base.iter().chain(increments.iter().map(|(_, name)| name)).any(|known| *known == name) {
            return Err(wrong("the manifest lists this file twice"));
        }
        match kind.to_ascii_lowercase().as_str() {
            "b" if base.is_some() => return Err(wrong("the manifest lists a second base file")),
            "b" => base = Some(name),
            "i" if increments.last().is_some_and(|(last, _)| *last >= sequence) => {
                return Err(wrong(
                    "the incremental files are not in the order of their seq numbers",
                ));
            }
            "i" => increments.push((sequence, name)),
            // Skip a history file, which an AOF rewrite has replaced.
            "h" => {}
            _ => return Err(wrong("the type must be b, i or h")),
        }
    }
    let names: Vec<_> = base.into_iter().chain(increments.into_iter().map(|it| it.1)).collect();
    if names.is_empty() {
        Err("the manifest lists no base or incremental file".to_owned())
    } else {
        Ok(names)
    }
}

/// Parses the file name, sequence number and type in a line. Ignores other pairs, which later
/// versions may add.
fn entry(line: &str) -> Result<(String, u64, String), &'static str> {
    let words = words(line).ok_or("a quote is not closed")?;
    let value = |name: &str| {
        let mut pairs = words.as_chunks().0.iter().map(|[name, value]| (name, value));
        let found = pairs.find(|(known, _)| known.eq_ignore_ascii_case(name));
        let found = found.filter(|_| words.len().is_multiple_of(2));
        found
            .map(|(_, value)| value.clone())
            .ok_or("expected the format: file NAME seq NUMBER type b|i|h")
    };
    let name = value("file")?;
    if name.contains(['/', '\\']) {
        return Err("a file must be in the manifest's own directory");
    }
    Ok((name, value("seq")?.parse().map_err(|_| "seq must be a number")?, value("type")?))
}

/// Splits a line into words. Redis quotes and escapes a name that contains spaces or unusual bytes.
fn words(line: &str) -> Option<Vec<String>> {
    let (mut words, mut bytes) = (Vec::new(), line.bytes());
    while let Some(first) = bytes.find(|byte| !byte.is_ascii_whitespace()) {
        let mut word = Vec::new();
        if first == b'"' || first == b'\'' {
            loop {
                word.push(match bytes.next()? {
                    byte if byte == first => break,
                    b'\\' => match bytes.next()? {
                        b'x' => {
                            let digits = [bytes.next()?, bytes.next()?];
                            u8::from_str_radix(str::from_utf8(&digits).ok()?, 16).ok()?
                        }
                        b't' => b'\t',
                        b'n' => b'\n',
                        other => other,
                    },
                    byte => byte,
                });
            }
        } else {
            word.push(first);
            word.extend(bytes.by_ref().take_while(|byte| !byte.is_ascii_whitespace()));
        }
        words.push(String::from_utf8_lossy(&word).into_owned());
    }
    Some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_aof_manifest_yields_the_base_file_first_and_skips_history_files() {
        let text = "\u{feff}# copied on Monday\r\nfile a.1.incr.aof seq 1 type h\r\n\r\n\
            file a.2.incr.aof seq 2 type i startoffset 7 endoffset 9\r\n\
            type b\tseq 2  file \"gr\\xc3\\xbcn 2.base.rdb\" \r\nfile a.3.incr.aof seq 3 type i";
        let expected = ["grün 2.base.rdb", "a.2.incr.aof", "a.3.incr.aof"];
        assert_eq!(files(text.as_bytes()).unwrap(), expected);
    }

    #[test]
    fn an_invalid_manifest_is_rejected_with_the_line_number() {
        for (second, expected) in [
            ("file b seq 1 type i", "not in the order"),
            ("file a seq 3 type i", "lists this file twice"),
            ("file b seq 3 type x", "b, i or h"),
            ("file b seq 3 type", "file NAME seq NUMBER"),
            ("file ../b seq 3 type i", "own directory"),
            ("file \"b seq 3 type i", "quote"),
        ] {
            let why = files(format!("file a seq 2 type i\n{second}\n").as_bytes()).unwrap_err();
            assert!(why.starts_with("line 2: ") && why.contains(expected), "{why}");
        }
        assert_eq!(
            files(b"# nothing\n").unwrap_err(),
            "the manifest lists no base or incremental file"
        );
    }
}
