//! Runs operations that are written as `NAME | path | argument ...`. The replies of the commands
//! are tested in `quorate-keyspace`.

use super::{text, try_document, try_path};
use crate::write::{self, Change, Condition, MemberOrder, Target, TrimRange};
use crate::{Budget, Document, Error, PrintOptions, read};

pub(super) fn run(document: &Document, command: &str) -> Result<Change, Error> {
    run_limited(document, command, usize::MAX, &mut Budget::default())
}

pub(super) fn run_limited(
    document: &Document,
    command: &str,
    bytes_max: usize,
    budget: &mut Budget,
) -> Result<Change, Error> {
    let words: Vec<&str> = command.split(" | ").collect();
    let path = try_path(words[1])?;
    let documents = words[2..].iter().map(|word| try_document(word));
    let documents = documents.collect::<Result<Vec<_>, _>>()?;
    let values: Vec<_> = documents.iter().map(Document::root).collect();
    let index = |at: usize| values.get(at).map_or(-1, |&value| text(value).parse().unwrap());
    let target = Target { root: document.root(), path: &path, bytes_max };
    Ok(match words[0] {
        "GET" => {
            read::get(document.root(), &[path], PrintOptions::default(), budget)?;
            Change::None
        }
        "SET" => write::set(target, values[0], Condition::Always, budget)?,
        "MERGE" => write::merge(target, values[0], MemberOrder::Sequential, budget)?,
        "DEL" => write::delete(target, budget)?.change,
        "CLEAR" => write::clear(target, budget)?.change,
        "TOGGLE" => write::toggle(target, budget)?.change,
        "NUMINCRBY" => write::increment(target, values[0], budget)?.change,
        "NUMMULTBY" => write::multiply(target, values[0], budget)?.change,
        "STRAPPEND" => write::string_append(target, values[0], budget)?.change,
        "ARRAPPEND" => write::array_append(target, &values, budget)?.change,
        "ARRINSERT" => write::array_insert(target, index(0), &values[1..], budget)?.change,
        "ARRPOP" => write::array_pop(target, index(0), budget)?.change,
        "ARRTRIM" => {
            write::array_trim(target, TrimRange { start: index(0), stop: index(1) }, budget)?.change
        }
        name => panic!("unknown command {name}"),
    })
}
