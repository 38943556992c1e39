//! Reports the search indexes of a running source, because an import does not copy them.

use quorate_rdb::QuotedName;
use quorate_resp::Value;

use super::survey::ProblemList;

/// The start of every note about search indexes.
pub(crate) const NOT_COPIED: &str = "search indexes are not copied";

/// True if `note` is about search indexes.
pub(crate) fn is_note(note: &str) -> bool {
    note.starts_with(NOT_COPIED)
}

/// Returns the note for a reply to `FT._LIST`, or `None` if the source has no index or no search
/// module.
pub(crate) fn note(reply: &Value) -> Option<String> {
    const UNEXPECTED: &str = "unexpected reply";
    let names = match reply {
        Value::Array(names) if names.is_empty() => return None,
        Value::Array(names) => names,
        Value::Error(why) if why.starts_with("ERR unknown command") => return None,
        Value::Error(why) => return Some(failure_note(why)),
        _ => return Some(failure_note(UNEXPECTED)),
    };
    let mut indexes = ProblemList::default();
    for name in names {
        let name: &[u8] = match name {
            Value::Bulk(name) => name,
            Value::Simple(name) => name.as_bytes(),
            _ => return Some(failure_note(UNEXPECTED)),
        };
        indexes.add(QuotedName(name).to_string());
    }
    Some(format!("{NOT_COPIED}; create these indexes with FT.CREATE:{}", indexes.lines()))
}

fn failure_note(why: &str) -> String {
    format!(
        "{NOT_COPIED}, and the source may have some: FT._LIST failed with {}. List them as an \
         administrator of the source, and create them with FT.CREATE",
        QuotedName(why.as_bytes())
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sink::Sink as _;
    use crate::survey::SourceStats;

    #[test]
    fn index_names_are_escaped_and_limited_in_length_and_number() {
        let mut names = vec![Value::Simple("orders".into()), Value::Bulk("a\n\x1b\"".into())];
        names.resize(53, Value::Simple("x".repeat(1000)));
        let note = note(&Value::Array(names)).unwrap();
        assert!(note.contains(":\n  \"orders\"\n  \"a\\n\\x1b\\\"\"\n"), "{note}");
        assert!(note.ends_with("x\"...\n  and 3 more"), "{note}");
    }

    #[test]
    fn a_failed_listing_differs_from_a_source_without_indexes() {
        assert_eq!(note(&Value::Array(Vec::new())), None);
        assert_eq!(note(&Value::Error("ERR unknown command 'FT._LIST'".into())), None);
        for (reply, why) in [
            (Value::Error("NOPERM \x1b".into()), "NOPERM \\x1b"),
            (Value::Nil, "unexpected reply"),
            (Value::Array(vec![Value::Nil]), "unexpected reply"),
        ] {
            let note = note(&reply).unwrap();
            assert!(note.contains("may have some") && note.contains(why), "{note}");
        }
    }

    #[test]
    fn a_search_index_in_an_rdb_file_adds_a_warning_only_if_ft_list_gave_none() {
        let listed = note(&Value::Array(vec![Value::Simple("orders".into())]));
        for (earlier, expected) in [(listed, "orders"), (None, "FT._LIST")] {
            let mut source_stats = SourceStats::default();
            source_stats.notes.extend(earlier);
            source_stats.module("ft_index0".to_owned());
            let notes = source_stats.notes;
            assert!(matches!(notes.as_slice(), [only] if only.contains(expected)), "{notes:?}");
        }
    }
}
