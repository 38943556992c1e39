//! Implements the operations of the JSON commands that only read a document.

use std::collections::BTreeSet;

use crate::budget::Budget;
use crate::compare::equal;
use crate::error::Error;
use crate::path::{Dialect, Path, clamp_index};
use crate::print::{PrintOptions, Printer};
use crate::value::{Elements, Value};

/// `JSON.GET`: prints the matches of `paths`, or the whole document if there is no path.
///
/// Multiple paths produce an object with one member per distinct path. If all paths are legacy
/// paths, each must match and yields its first match. Otherwise each yields an array of matches.
pub fn get(
    root: Value<'_>,
    paths: &[Path],
    options: PrintOptions<'_>,
    budget: &mut Budget,
) -> Result<Vec<u8>, Error> {
    let is_legacy = paths.iter().all(|path| path.dialect() == Dialect::Legacy);
    let dialect = if is_legacy { Dialect::Legacy } else { Dialect::JsonPath };
    let mut printer = Printer::new(options, budget);
    match paths {
        [] => printer.value(root)?,
        [path] => print_matches(root, path, dialect, &mut printer)?,
        _ => {
            printer.budget.charge_slow_steps(paths.len())?;
            let mut printed = BTreeSet::new();
            printer.open(b"{")?;
            for path in paths {
                if printed.insert(path.text()) {
                    printer.start_member(path.text())?;
                    print_matches(root, path, dialect, &mut printer)?;
                }
            }
            printer.close(b"}")?;
        }
    }
    Ok(printer.finish())
}

fn print_matches(
    root: Value<'_>,
    path: &Path,
    dialect: Dialect,
    printer: &mut Printer<'_>,
) -> Result<(), Error> {
    if dialect == Dialect::JsonPath {
        let matches = path.select(root, printer.budget)?;
        return printer.array(&mut matches.into_iter());
    }
    match path.first(root, printer.budget)? {
        Some(value) => printer.value(value),
        None => Err(Error::PathNotFound(path.excerpt())),
    }
}

/// The part of an array that `JSON.ARRINDEX` searches. Negative indexes count from the end.
#[derive(Clone, Copy, Debug, Default)]
pub struct SearchRange {
    /// The first index to test, rounded to the nearest element.
    pub start: i64,
    /// The exclusive end of the search. Zero means the end of the array.
    pub stop: i64,
}

/// `JSON.ARRINDEX`: returns the first index of `wanted` among the `elements` of an array.
pub fn array_index(
    elements: Elements<'_>,
    wanted: Value<'_>,
    range: SearchRange,
    budget: &mut Budget,
) -> Result<Option<usize>, Error> {
    let length = elements.len();
    let start = clamp_index(range.start, length).min(length.saturating_sub(1));
    let stop = if range.stop == 0 { length } else { clamp_index(range.stop, length) };
    budget.charge_visits(start)?;
    for (index, element) in elements.enumerate().take(stop).skip(start) {
        if equal(element, wanted, budget)? {
            return Ok(Some(index));
        }
    }
    Ok(None)
}
