//! Splits the command line of `redis-server` and its configuration file into directives.
//!
//! Errors never quote a value, because a value may be a password.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_api::glob;
use quorate_resp::words_of;

const COMMAND_LINE: &str = "the command line";
/// The include depth limit, which in practice only a file that includes itself exceeds.
const INCLUDE_DEPTH_MAX: usize = 16;
const WILDCARDS: [char; 3] = ['*', '?', '['];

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
/// directives in `args`. Each `include` is replaced by the directives in its files.
pub(super) fn read(args: &[String]) -> Result<Vec<Directive>, String> {
    let args = Vec::from_iter(args.iter().map(String::as_str));
    if args.first() == Some(&"-") || args.last() == Some(&"-") {
        return Err("the configuration cannot be read from standard input; use a file".to_owned());
    }
    let directives = match args.split_first() {
        Some((file, options)) if !file.starts_with('-') => {
            [of_file(file.as_ref())?, of_options(options)?].concat()
        }
        _ => of_options(&args)?,
    };
    let mut expanded = Vec::new();
    expand_includes(directives, &mut expanded, 0)?;
    Ok(expanded)
}

/// Appends `directives` and the contents of their included files to `expanded`.
fn expand_includes(
    directives: Vec<Directive>,
    expanded: &mut Vec<Directive>,
    depth: usize,
) -> Result<(), String> {
    for directive in directives {
        if directive.name != "include" {
            expanded.push(directive);
            continue;
        }
        let refused = |why: String| directive.refused(&why);
        if depth == INCLUDE_DEPTH_MAX {
            return Err(refused("a file includes itself; remove this directive".to_owned()));
        }
        // Redis changes its working directory as soon as it reads `dir`.
        let dirs = expanded.iter().filter(|it| it.name == "dir").filter_map(|it| it.values.first());
        let files = directive.value().and_then(|it| included_files(&PathBuf::from_iter(dirs), it));
        for file in files.map_err(refused)? {
            expand_includes(of_file(&file).map_err(refused)?, expanded, depth + 1)?;
        }
    }
    Ok(())
}

/// Returns the files that `pattern` names, in alphabetical order. A wildcard may match no file.
fn included_files(dir: &Path, pattern: &str) -> Result<Vec<PathBuf>, String> {
    if !pattern.contains(WILDCARDS) {
        return Ok(vec![dir.join(pattern)]);
    }
    let (parent, name) = pattern.split_at(pattern.rfind('/').map_or(0, |slash| slash + 1));
    if parent.contains(WILDCARDS) {
        return Err("only the file name can have wildcards; include each directory".to_owned());
    }
    let mut files = super::data_files::entries(&dir.join(parent).join("."))?;
    files.retain(|file| {
        let found = file.file_name().unwrap_or_default().as_encoded_bytes();
        let is_hidden = found.starts_with(b".") && !name.starts_with('.');
        // A shell pattern negates a class with `!`.
        !is_hidden && glob::matches(name.replace("[!", "[^").as_bytes(), found)
    });
    Ok(files)
}

fn of_file(file: &Path) -> Result<Vec<Directive>, String> {
    of_text(&file.display().to_string(), &read_file(file)?)
}

/// Reads a configuration file or an ACL file.
pub(super) fn read_file(file: &Path) -> Result<Vec<u8>, String> {
    let name = file.display();
    let unreadable = |error| format!("can't read the configuration file {name}: {error}");
    // The process executes itself again while it starts. A pipe would then appear empty, and the
    // node would run without its password.
    if !fs::metadata(file).map_err(unreadable)?.is_file() {
        return Err(format!("the configuration file {name} must be a regular file"));
    }
    fs::read(file).map_err(unreadable)
}

/// Parses the contents of the configuration file `file`.
pub(super) fn of_text(file: &str, text: &[u8]) -> Result<Vec<Directive>, String> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let mut directives = Vec::new();
    // A file without line feeds is split at carriage returns. Otherwise a comment on its first line
    // would extend over the whole file, including `requirepass`.
    let end = if text.trim_ascii_end().contains(&b'\n') { b'\n' } else { b'\r' };
    for (line, number) in text.split(|byte| *byte == end).zip(1_usize..) {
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
    if !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!(
            "{origin}: the name contains an invisible or non-ASCII character, such as a no-break \
             space; type the line again"
        ));
    }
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
        assert_eq!(shown(of_text("f", b"# note\rrequirepass a\r\n")), ["requirepass=a"]);
        let error = of_text("f", b"\nrequirepass \"secret").unwrap_err();
        assert_eq!(error, "f, line 2: the quotes are unbalanced");
    }

    #[test]
    fn a_byte_order_mark_is_ignored_and_a_no_break_space_is_named() {
        assert_eq!(shown(of_text("f", "\u{feff}requirepass a".as_bytes())), ["requirepass=a"]);
        let error = of_text("f", "requirepass\u{a0}secret".as_bytes()).unwrap_err();
        assert!(error.contains("no-break space") && !error.contains("secret"), "{error}");
    }

    #[test]
    fn included_files_are_read_in_place_and_relative_to_the_current_dir() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().to_str().unwrap();
        for (name, text) in [
            ("main", "port 1\ninclude *.conf\ninclude missing/*\nport 4"),
            ("b.conf", "port 3"),
            ("a.conf", "port 2"),
            (".hidden.conf", "port 9"),
            ("cycle", "include cycle"),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let include = |name: &str| read(&["--dir", root, "--include", name].map(str::to_owned));
        assert_eq!(shown(include("main"))[1..], ["port=1", "port=2", "port=3", "port=4"]);
        for (name, why) in [("cycle", "itself"), ("missing", "can't read"), ("*/a", "wildcards")] {
            assert!(include(name).unwrap_err().contains(why), "{name}");
        }
    }

    #[test]
    fn a_configuration_from_standard_input_or_a_device_file_is_refused() {
        assert!(read(&["/dev/null".into()]).unwrap_err().contains("regular file"));
        assert!(read(&["-".into()]).unwrap_err().contains("standard input"));
    }
}
