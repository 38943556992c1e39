//! Tests how `quorate get` and `quorate shell` read and write the data types.

use std::io::{Seek as _, Write as _};

use crate::connection::SavedLogin;
use crate::process::run_command;

const DOCUMENT: &str = r#"{"name":"a b","items":[1,2]}"#;

#[test]
fn a_json_document_is_written_from_a_file_and_printed_without_escapes() {
    let operator = SavedLogin::new();
    let mut file = tempfile::tempfile().unwrap();
    writeln!(file, "{DOCUMENT}").unwrap();
    file.rewind().unwrap();
    let written = run_command(operator.command("shell --stdin JSON.SET order $").stdin(file));
    assert_eq!(written.out, "OK\n", "{written:?}");

    assert_eq!(operator.succeeds("get order").out, DOCUMENT);
    assert_eq!(operator.succeeds("shell --raw JSON.GET order").out, format!("{DOCUMENT}\n"));
    operator.fails("shell --stdin", "--stdin requires a COMMAND");
}

#[test]
fn get_on_a_hash_suggests_a_shell_command_that_prints_one_element_per_line() {
    let operator = SavedLogin::new();
    assert_eq!(operator.succeeds("shell --raw HSET cart apples 3").out, "1\n");
    operator.fails("get cart", "read it with `quorate shell HGETALL KEY");
    assert_eq!(operator.succeeds("shell --raw HGETALL cart").out, "apples\n3\n");
    assert_eq!(operator.succeeds("shell --raw MGET missing greeting").out, "\nhello\n");
    assert_eq!(operator.run("shell --raw GET cart").code, Some(1));
}
