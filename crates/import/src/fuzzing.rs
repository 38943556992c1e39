//! Checks properties that must hold when arbitrary bytes are parsed as an append-only file or a
//! manifest. `fuzz/` and a unit test call these checks.

use std::io::BufReader;

use super::commands::{self, CommandReader, SourceKind};
use super::manifest;
use super::mapping::{KeyFilter, Mapping};

/// Returns the end offset and handling of each command after `from`, and why reading stopped.
fn read(file: &[u8], from: u64, buffer_bytes: usize) -> (Vec<(u64, String)>, String) {
    let rest = usize::try_from(from).ok().and_then(|from| file.get(from..));
    let input = BufReader::with_capacity(buffer_bytes, rest.expect("an offset is in the file"));
    let (mut commands, mut all) = (CommandReader::new(input, from), Vec::new());
    let (databases, prefix) = ([(0, 1), (2, 0)].into(), "p:".to_owned());
    let selections = [Mapping::default(), Mapping { databases, prefix, matches: Vec::new() }]
        .map(|mapping| KeyFilter::new(mapping, vec!["tmp*".to_owned()], false));
    loop {
        let command = match commands.next() {
            Ok(Some(command)) => command,
            end => return (all, format!("{:?}", end.err())),
        };
        let meanings = [SourceKind::Whole, SourceKind::Shard { is_first: false }].map(|origin| {
            selections.each_ref().map(|it| commands::meaning(&command, 0, origin, it))
        });
        let name = commands::describe(0, command.args);
        all.push((command.end, format!("{name}: {meanings:?}")));
    }
}

/// Returns the number of commands in `file`.
///
/// # Panics
/// If the parsed commands depend on the buffer size or on the offset at which reading resumes, or
/// if a manifest names a file outside its directory.
pub fn check_append_only(file: &[u8]) -> usize {
    assert!(manifest::files(file).iter().flatten().all(|name| !name.contains('/')));
    let whole = read(file, 0, 64 * 1024);
    assert_eq!(read(file, 0, 3), whole);
    let (all, end) = whole;
    if let Some([(offset, _), rest @ ..]) = all.get(all.len() / 2..) {
        assert_eq!(read(file, *offset, 16), (rest.to_vec(), end));
    }
    all.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_client::redis::connection::encoded;

    const LINES: [&str; 9] = [
        "SELECT 2",
        "MULTI",
        "XADD s IDMP p 7 MAXLEN ~ 5 LIMIT 9 1-1 f v",
        "XGROUP CREATE tmp g 0",
        "ZUNIONSTORE to 2 a tmp WEIGHTS 1 2",
        "SORT list BY nosort STORE to",
        "MSETEX 2 a 1 b 2 PXAT 9",
        "RESTORE k 0 x ABSTTL",
        "EXEC",
    ];

    #[test]
    fn parsing_an_aof_with_a_changed_byte_or_a_missing_argument_never_panics() {
        let all = LINES.map(|line| Vec::from_iter(line.split(' ')));
        let file: Vec<u8> = all.iter().flat_map(|words| encoded(words)).collect();
        assert_eq!(check_append_only(&file), LINES.len());
        for (at, byte) in (0..file.len()).flat_map(|at| b"09-*$#\n\xff".map(|byte| (at, byte))) {
            let mut changed = file.clone();
            changed[at] = byte;
            check_append_only(&changed);
        }
        for words in all {
            for at in 1..words.len() {
                for changed in [words[..at].to_vec(), [&words[..at], &words[at + 1..]].concat()] {
                    assert_eq!(check_append_only(&encoded(&changed)), 1, "{changed:?}");
                }
            }
        }
    }
}
