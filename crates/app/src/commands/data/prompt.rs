//! Provides tab completion, argument hints and help for `quorate shell`, based on the command
//! table.

use std::borrow::Cow;

use quorate_api::command::{self, subcommand};
use rustyline::completion::Completer;
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hint, Hinter};
use rustyline::validate::Validator;
use rustyline::{Context, Helper};

/// Provides completions and hints to the line editor.
pub(super) struct Prompt;

/// A hint that shows a command's arguments. Unlike a string hint, it is never inserted into the
/// line.
pub(super) struct SyntaxHint(&'static str);

/// The arguments and the summary of the command or subcommand that is exactly `words`.
fn described(words: &[&str]) -> Option<(&'static str, &'static str)> {
    let spec = command::all()
        .find(|it| words.first().is_some_and(|word| word.eq_ignore_ascii_case(it.name)))?;
    match words {
        [_] => Some((spec.syntax, spec.summary)),
        [_, name] => subcommand::find(spec.id, name.as_bytes()).map(|it| (it.syntax, it.summary)),
        _ => None,
    }
}

/// Returns the output of `help` for the command named by `words`.
pub(super) fn help(words: &[&str]) -> String {
    let Some((syntax, summary)) = described(words) else {
        return "Type a Redis command. Tab completes command names, `help COMMAND` describes a \
             command, and Ctrl-D exits the shell."
            .to_owned();
    };
    format!("{}\n  {summary}", format!("{} {syntax}", words.join(" ").to_uppercase()).trim_end())
}

/// Returns the offset of the last word in `line`, and its completions in the user's letter case.
fn completions(line: &str) -> (usize, Vec<String>) {
    let (before, begun) = line.rsplit_once(' ').unwrap_or(("", line));
    let words = before.split_whitespace().skip_while(|word| word.eq_ignore_ascii_case("help"));
    let names: Vec<&str> = match Vec::from_iter(words).as_slice() {
        [] => command::all().map(|spec| spec.name).collect(),
        [name] => command::lookup(name.as_bytes()).map_or(&[][..], |it| it.subcommands).to_vec(),
        _ => Vec::new(),
    };
    let is_lower = line.chars().any(char::is_lowercase);
    let fitting = names.into_iter().filter(|name| name.starts_with(&begun.to_ascii_uppercase()));
    let cased = |name: &str| if is_lower { name.to_ascii_lowercase() } else { name.to_owned() };
    let mut found = Vec::from_iter(fitting.map(|name| cased(name) + " "));
    found.sort();
    (line.len() - begun.len(), found)
}

impl Completer for Prompt {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        at: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        Ok(completions(line.get(..at).unwrap_or(line)))
    }
}

impl Hint for SyntaxHint {
    fn display(&self) -> &str {
        self.0
    }

    fn completion(&self) -> Option<&str> {
        None
    }
}

impl Hinter for Prompt {
    type Hint = SyntaxHint;

    fn hint(&self, line: &str, at: usize, _: &Context<'_>) -> Option<SyntaxHint> {
        let words = Vec::from_iter(line.strip_suffix(' ')?.split_whitespace());
        described(&words).filter(|_| at == line.len()).map(|(syntax, _)| SyntaxHint(syntax))
    }
}

impl Highlighter for Prompt {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        format!("\x1b[2m{hint}\x1b[0m").into()
    }
}

impl Validator for Prompt {}

impl Helper for Prompt {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tab_completion_of_commands_and_subcommands_keeps_the_typed_letter_case() {
        let one = |at, name: &str| (at, vec![name.to_owned()]);
        assert_eq!(completions("hgeta"), one(0, "hgetall "));
        assert_eq!(completions("SLOWLOG L"), one(8, "LEN "));
        assert_eq!(completions("help client track").1, ["tracking ", "trackinginfo "]);
        assert_eq!([completions("get k").1, completions("kv.").1], [[""; 0]; 2]);
        assert!(help(&["slowlog", "get"]).starts_with("SLOWLOG GET [count]\n  Returns"));
    }
}
