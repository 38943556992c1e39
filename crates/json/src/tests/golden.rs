//! Compares the errors of operations with their expected causes and messages.

use super::commands::run;
use super::{document, try_path};
use crate::write::{Change, Condition, create};
use crate::{Budget, Error};

#[test]
fn a_document_is_created_only_at_the_root() {
    let value = document("1");
    let attempt = |path, condition, bytes_max| {
        create(&try_path(path)?, value.root(), condition, bytes_max, &mut Budget::default())
    };
    assert_eq!(attempt(".", Condition::IfMissing, 3), Ok(Change::Store(value.clone())));
    assert_eq!(attempt("$", Condition::Always, 2), Err(Error::DocumentTooLarge(2)));
    assert_eq!(attempt("$", Condition::IfExists, 3), Ok(Change::None));
    assert_eq!(attempt("$.a", Condition::Always, 3), Err(Error::NotRoot));
}

#[test]
fn errors_name_their_cause() {
    let original = document(r#"[1e308,"a"]"#);
    for (command, start) in [
        ("GET | a", "Path '$.a' does not exist"),
        ("GET | $[?(@ =~ 'a')]", "regular expressions (=~) are not supported"),
        ("GET | $[::0]", "invalid JSON path: expected a positive slice step at offset 5"),
        ("SET | $ | [1,]", "invalid JSON: expected value at offset 3"),
        ("SET | $..a | 1", "wrong static path"),
        ("SET | $[2] | 1", "array index out of range"),
        ("ARRINSERT | $ | -9223372036854775808 | 1", "index out of bounds"),
        ("NUMMULTBY | $.* | 2", "result is not a number"),
        ("NUMINCRBY | $.* | []", "bad input number"),
        ("STRAPPEND | $.* | 1", "the value to append is not a JSON string"),
    ] {
        let message = run(&original, command).unwrap_err().to_string();
        assert!(message.starts_with(start), "{command}: {message}");
    }
}
