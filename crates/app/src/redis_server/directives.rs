//! Splits the command line of `redis-server` and its configuration file into directives.
//!
//! Errors never quote a value, because a value may be a password.

use std::fs;

use quorate_resp::words_of;

const COMMAND_LINE: &str = "the command line";

/// One line of `redis.conf`, or one option with its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Directive {
    /// The name, in lower case.
    pub(super) name: String,
    pub(super) values: Vec<String>,
    /// Where the directive was specified, for error messages.
    origin: String,
}

impl Directive {
    /// Returns the error for this directive.
    pub(super) fn refused(&self, why: &str) -> String {
        // What follows `=` in a mistaken `--requirepass=VALUE` is a value.
        let name = self.name.split('=').next().unwrap_or_default();
        format!("{name} ({}): {why}", self.origin)
    }

    /// Returns true if the directive was specified on the command line.
    pub(super) fn is_argument(&self) -> bool {
        self.origin == COMMAND_LINE
    }

    /// Returns the value of a directive that takes exactly one.
    pub(super) fn value(&self) -> Result<&str, String> {
        match self.values.as_slice() {
            [value] => Ok(value),
            [] => Err("the value is missing; write \"\" for an empty value".to_owned()),
            _ => Err("expected one value; put a value with spaces in quotes".to_owned()),
        }
    }
}

/// Returns the directive `name` with the `value` of an environment variable, unless that is empty.
pub(super) fn of_variable(name: &str, variable: &str, value: Option<String>) -> Option<Directive> {
    let values = vec![value.filter(|value| !value.is_empty())?];
    Some(Directive { name: name.to_owned(), values, origin: variable.to_owned() })
}

/// Returns the directives of the configuration file, if `args` begins with one, followed by the
/// directives in `args`.
pub(super) fn read(args: &[String]) -> Result<Vec<Directive>, String> {
    let args = Vec::from_iter(args.iter().map(String::as_str));
    if args.first() == Some(&"-") || args.last() == Some(&"-") {
        return Err("the configuration cannot be read from standard input; use a file".to_owned());
    }
    match args.split_first() {
        Some((file, options)) if !file.starts_with('-') => {
            let mut directives = of_text(file, &read_file(file)?)?;
            directives.extend(of_options(options)?);
            Ok(directives)
        }
        _ => of_options(&args),
    }
}

fn read_file(file: &str) -> Result<Vec<u8>, String> {
    let unreadable = |error| format!("can't read the configuration file {file}: {error}");
    // The process executes itself again while it starts. A pipe would then appear empty, and the
    // node would run without its password.
    if !fs::metadata(file).map_err(unreadable)?.is_file() {
        return Err(format!("the configuration file {file} must be a regular file"));
    }
    fs::read(file).map_err(unreadable)
}

/// Parses the contents of the configuration file `file`.
pub(super) fn of_text(file: &str, text: &[u8]) -> Result<Vec<Directive>, String> {
    let mut directives = Vec::new();
    for (line, number) in text.split(|byte| *byte == b'\n').zip(1_usize..) {
        let line = line.trim_ascii();
        if !line.is_empty() && !line.starts_with(b"#") {
            directives.push(of_line(line, format!("{file}, line {number}"))?);
        }
    }
    Ok(directives)
}

fn of_line(line: &[u8], origin: String) -> Result<Directive, String> {
    let words = words_of(line).ok_or_else(|| format!("{origin}: the quotes are unbalanced"))?;
    let words: Result<Vec<String>, _> = words.into_iter().map(String::from_utf8).collect();
    let mut words = words.map_err(|_| format!("{origin}: a value is not valid UTF-8"))?.into_iter();
    let name = words.next().unwrap_or_default().to_ascii_lowercase();
    Ok(Directive { name, values: words.collect(), origin })
}

/// Parses options as Redis 7 does. An argument can contain both a name and its values. The argument
/// after a bare name is a value even if it begins with `--`, except that `--save` needs no value.
fn of_options(args: &[&str]) -> Result<Vec<Directive>, String> {
    let mut directives: Vec<Directive> = Vec::new();
    for arg in args {
        let needs_value = |last: &Directive| last.values.is_empty() && last.name != "save";
        match arg.strip_prefix("--") {
            Some(line) if !directives.last().is_some_and(needs_value) => {
                directives.push(of_line(line.as_bytes(), COMMAND_LINE.to_owned())?);
            }
            _ => {
                let last = directives.last_mut().ok_or(
                    "the command line must have the form [FILE] [--DIRECTIVE VALUE...]...",
                )?;
                last.values.push((*arg).to_owned());
            }
        }
    }
    Ok(directives)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(directives: Result<Vec<Directive>, String>) -> Vec<String> {
        let show = |it: Directive| format!("{}={}", it.name, it.values.join("|"));
        directives.unwrap().into_iter().map(show).collect()
    }

    #[test]
    fn options_are_grouped_as_in_redis() {
        let args =
            ["--save", "60", "1", "--PORT 7", "--requirepass", "--a b", "--save", "--dir", ""];
        let expected = ["save=60|1", "port=7", "requirepass=--a b", "save=", "dir="];
        assert_eq!(shown(of_options(&args)), expected);
        assert!(of_options(&["-p", "1"]).unwrap_err().contains("must have the form"));
    }

    #[test]
    fn a_file_has_comments_and_quotes_and_its_errors_name_the_line() {
        let text = b"# caf\xe9\r\n\n  requirepass \"a \\x41#\"\r\nsave ''";
        assert_eq!(shown(of_text("f", text)), ["requirepass=a A#", "save="]);
        let error = of_text("f", b"\nrequirepass \"secret").unwrap_err();
        assert_eq!(error, "f, line 2: the quotes are unbalanced");
    }

    #[test]
    fn a_configuration_that_cannot_be_read_twice_is_refused() {
        assert!(read(&["/dev/null".into()]).unwrap_err().contains("regular file"));
        assert!(read(&["-".into()]).unwrap_err().contains("standard input"));
    }
}
