//! Runs commands in the notation of `testdata`, and shapes their RESP2 replies as a caller would.

use super::{text, try_document, try_path};
use crate::read::{self, SearchRange};
use crate::write::{self, Change, Condition, Outcome, Target, TrimRange};
use crate::{Budget, Dialect, Document, Error, Number, PerMatch, PrintOptions, Value};

pub(super) fn run(document: &Document, command: &str) -> Result<Outcome<String>, Error> {
    run_limited(document, command, usize::MAX, &mut Budget::default())
}

pub(super) fn run_limited(
    document: &Document,
    command: &str,
    bytes_max: usize,
    budget: &mut Budget,
) -> Result<Outcome<String>, Error> {
    let words: Vec<&str> = command.split(" | ").collect();
    let root = document.root();
    let unchanged = |result| Outcome { change: Change::None, result };
    if words[0] == "GET" {
        return get(root, &words[1..], bytes_max, budget).map(unchanged);
    }
    let path = try_path(words[1])?;
    let (condition, arguments) = match &words[2..] {
        [rest @ .., "NX"] => (Condition::IfMissing, rest),
        [rest @ .., "XX"] => (Condition::IfExists, rest),
        rest => (Condition::Always, rest),
    };
    let documents = arguments.iter().map(|word| try_document(word));
    let documents = documents.collect::<Result<Vec<_>, _>>()?;
    let values = documents.iter().map(Document::root).collect();
    let target = Target { root, path: &path, bytes_max };
    let command = Command { name: words[0], target, values, condition };
    match command.name {
        "TYPE" | "STRLEN" | "ARRLEN" | "OBJLEN" | "OBJKEYS" | "ARRINDEX" => {
            command.read(budget).map(unchanged)
        }
        _ => command.write(budget),
    }
}

fn get(
    root: Value<'_>,
    words: &[&str],
    bytes_max: usize,
    budget: &mut Budget,
) -> Result<String, Error> {
    let mut options = PrintOptions { bytes_max, ..PrintOptions::default() };
    let mut paths = Vec::new();
    let mut words = words.iter();
    while let Some(&word) = words.next() {
        match word {
            "INDENT" => options.indent = words.next().unwrap().as_bytes(),
            "NEWLINE" => options.newline = words.next().unwrap().as_bytes(),
            "SPACE" => options.space = words.next().unwrap().as_bytes(),
            _ => paths.push(try_path(word)?),
        }
    }
    Ok(String::from_utf8(read::get(root, &paths, options, budget)?).unwrap())
}

struct Command<'a> {
    name: &'a str,
    target: Target<'a>,
    values: Vec<Value<'a>>,
    condition: Condition,
}

impl Command<'_> {
    fn integer(&self, index: usize) -> Option<i64> {
        self.values.get(index).map(|&value| text(value).parse().unwrap())
    }

    fn is_legacy(&self) -> bool {
        self.target.path.dialect() == Dialect::Legacy
    }

    fn read(&self, budget: &mut Budget) -> Result<String, Error> {
        let Target { root, path, .. } = self.target;
        let results = match self.name {
            "TYPE" => {
                let kinds = read::kinds(root, path, budget)?;
                kinds.iter().map(|kind| Ok(kind.name().to_owned())).collect()
            }
            "STRLEN" => show(&read::string_length(root, path, budget)?, usize::to_string),
            "ARRLEN" => show(&read::array_length(root, path, budget)?, usize::to_string),
            "OBJLEN" => show(&read::object_length(root, path, budget)?, usize::to_string),
            "OBJKEYS" => show(&read::object_keys(root, path, budget)?, |names| {
                format!("({})", String::from_utf8(names.join(&b' ')).unwrap())
            }),
            _ => {
                let start = self.integer(1).unwrap_or(0);
                let range = SearchRange { start, stop: self.integer(2).unwrap_or(0) };
                let results = read::array_index(root, path, self.values[0], range, budget)?;
                show(&results, |index| index.map_or("-1".to_owned(), |index| index.to_string()))
            }
        };
        if !self.is_legacy() {
            return Ok(format!("({})", join(&results, "nil", " ")));
        }
        Ok(match (results.first(), self.name) {
            (Some(Ok(result)), _) => result.clone(),
            (None, "TYPE" | "OBJLEN" | "OBJKEYS") => "nil".to_owned(),
            _ => "error".to_owned(),
        })
    }

    fn write(&self, budget: &mut Budget) -> Result<Outcome<String>, Error> {
        let target = self.target;
        let values = self.values.as_slice();
        let lengths = |outcome| self.reply(outcome, usize::to_string);
        let numbers = |outcome| self.reply(outcome, Number::to_string);
        let index = || self.integer(0).unwrap_or(-1);
        Ok(match self.name {
            "SET" => status(write::set(target, values[0], self.condition, budget)?),
            "MERGE" => status(write::merge(target, values[0], budget)?),
            "DEL" => count(write::delete(target, budget)?),
            "CLEAR" => count(write::clear(target, budget)?),
            "TOGGLE" if self.is_legacy() => {
                self.reply(write::toggle(target, budget)?, bool::to_string)
            }
            "TOGGLE" => {
                self.reply(write::toggle(target, budget)?, |&new| u8::from(new).to_string())
            }
            "NUMINCRBY" => numbers(write::increment(target, values[0], budget)?),
            "NUMMULTBY" => numbers(write::multiply(target, values[0], budget)?),
            "STRAPPEND" => lengths(write::string_append(target, values[0], budget)?),
            "ARRAPPEND" => lengths(write::array_append(target, values, budget)?),
            "ARRINSERT" => lengths(write::array_insert(target, index(), &values[1..], budget)?),
            "ARRPOP" => self.reply(write::array_pop(target, index(), budget)?, |element| {
                element.map_or("nil".to_owned(), text)
            }),
            "ARRTRIM" => {
                let range = TrimRange { start: index(), stop: self.integer(1).unwrap() };
                lengths(write::array_trim(target, range, budget)?)
            }
            name => panic!("unknown command {name}"),
        })
    }

    fn reply<T>(&self, outcome: Outcome<PerMatch<T>>, format: fn(&T) -> String) -> Outcome<String> {
        let results = show(&outcome.result, format);
        let result = if self.is_legacy() {
            results.into_iter().flatten().next_back().unwrap_or("error".to_owned())
        } else if self.name.starts_with("NUM") {
            format!("[{}]", join(&results, "null", ","))
        } else {
            format!("({})", join(&results, "nil", " "))
        };
        Outcome { change: outcome.change, result }
    }
}

fn status(change: Change) -> Outcome<String> {
    let result = if change == Change::None { "nil" } else { "OK" };
    Outcome { change, result: result.to_owned() }
}

fn count(outcome: Outcome<usize>) -> Outcome<String> {
    Outcome { change: outcome.change, result: outcome.result.to_string() }
}

fn show<T>(results: &PerMatch<T>, format: fn(&T) -> String) -> PerMatch<String> {
    results.iter().map(|result| result.as_ref().map(format).map_err(|&kind| kind)).collect()
}

fn join(results: &PerMatch<String>, wrong_type: &str, separator: &str) -> String {
    let items = results.iter().map(|result| result.as_deref().unwrap_or(wrong_type));
    items.collect::<Vec<_>>().join(separator)
}
