//! Merges raw settings from flags, environment variables, the configuration file and defaults, in
//! that order of precedence. Each source is a layer.
//!
//! Values remain strings here, except that this module parses booleans. `settings.rs` validates
//! them afterwards.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;

use crate::failure::Failure;
use crate::flags::FOR_TOOLS;
use crate::flags::table::{CommandSpec, Completion, ValueKind};
use crate::settings::path;

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// `quorate config set`.
    Stored,
    /// The command line.
    Flag,
    /// The environment.
    Env,
    /// A file of this name.
    File(String),
    /// The default.
    Default,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stored => "quorate config set",
            Self::Flag => "flag",
            Self::Env => "variable",
            Self::File(file) => file,
            Self::Default => "default",
        })
    }
}

/// The settings from one source.
#[derive(Clone, Debug)]
pub(crate) struct Layer {
    source: Source,
    values: BTreeMap<&'static str, String>,
    /// Settings that were given as an empty string, and count as not set.
    empty: Vec<&'static str>,
}

impl Layer {
    /// A source without settings.
    pub(crate) fn new(source: Source) -> Self {
        Self { source, values: BTreeMap::new(), empty: Vec::new() }
    }

    /// Adds a setting.
    pub(crate) fn put(&mut self, name: &'static str, text: impl Into<String>) {
        drop(self.values.insert(name, text.into()));
    }

    /// Removes a setting.
    pub(crate) fn remove(&mut self, name: &str) {
        self.values.remove(name);
    }

    /// Notes that a setting was given as an empty string.
    pub(crate) fn note_empty(&mut self, name: &'static str) {
        self.empty.push(name);
    }

    /// The value of a setting.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// The settings in the environment. Empty variables are ignored, because many tools can't leave
    /// out a variable.
    ///
    /// # Errors
    /// A variable is not UTF-8.
    pub(crate) fn of_env(
        table: &CommandSpec,
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Self, Failure> {
        let mut layer = Self::new(Source::Env);
        for flag in table.flags().filter(|flag| !flag.on_command_line_only) {
            let name = table.env(flag);
            let Some(value) = variable(&name).filter(|value| !value.is_empty()) else { continue };
            let text = value.into_string();
            layer.put(flag.name, text.map_err(|_| Failure::usage(format!("{name} is not UTF-8")))?);
        }
        Ok(layer)
    }

    /// The default values.
    pub(crate) fn of_defaults(table: &CommandSpec) -> Self {
        let mut layer = Self::new(Source::Default);
        for flag in table.flags().filter(|flag| !flag.default.is_empty()) {
            layer.put(flag.name, flag.default);
        }
        layer
    }
}

/// A value and its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SourcedValue<'a> {
    /// The value.
    pub(crate) text: &'a str,
    /// The source of the value.
    pub(crate) source: &'a Source,
    /// The name of the setting, in the form in which it was given.
    pub(crate) place: String,
}

/// All sources of settings, in descending order of precedence.
#[derive(Clone, Debug)]
pub(crate) struct Layers {
    /// The command with these flags.
    pub(crate) table: &'static CommandSpec,
    layers: Vec<Layer>,
}

impl Layers {
    /// Creates the layers for `table`, in descending order of precedence.
    pub(crate) fn new(table: &'static CommandSpec, layers: Vec<Layer>) -> Self {
        Self { table, layers }
    }

    /// Adds a source with the lowest precedence.
    pub(crate) fn push(&mut self, layer: Layer) {
        self.layers.push(layer);
    }

    /// Returns a copy with `layer` added at the highest precedence.
    pub(crate) fn below(&self, layer: Layer) -> Self {
        Self::new(self.table, [layer].into_iter().chain(self.layers.clone()).collect())
    }

    /// Returns the value of `name` from the highest-precedence source that has one.
    pub(crate) fn get(&self, name: &str) -> Option<SourcedValue<'_>> {
        self.layers.iter().find_map(|layer| self.given(layer, name))
    }

    /// Returns the values of `names` from the highest-precedence source that has any of them. Use
    /// this for mutually exclusive settings.
    pub(crate) fn get_together<const N: usize>(
        &self,
        names: [&str; N],
    ) -> [Option<SourcedValue<'_>>; N] {
        let has_any = |layer: &&Layer| names.iter().any(|name| layer.get(name).is_some());
        let winner = self.layers.iter().find(has_any);
        names.map(|name| winner.and_then(|layer| self.given(layer, name)))
    }

    fn given<'a>(&self, layer: &'a Layer, name: &str) -> Option<SourcedValue<'a>> {
        let text = layer.get(name)?;
        let place = match (&layer.source, self.table.flag(name)) {
            (Source::Env, Some(flag)) => self.table.env(flag),
            (Source::File(file), _) => format!("{name} in {file}"),
            (Source::Stored, _) => name.to_owned(),
            // A positional argument has no flag name, so use its placeholder.
            (_, Some(flag)) if flag.kind == ValueKind::Word => flag.value.to_owned(),
            _ => format!("--{name}"),
        };
        Some(SourcedValue { text, source: &layer.source, place })
    }

    /// The value of `name`, parsed; `None` when no source has it.
    ///
    /// # Errors
    /// `parse` rejects the value. The error includes its advice.
    pub(crate) fn parse<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, Failure> {
        self.get(name).map(|given| given.parse(parse)).transpose()
    }

    /// As [`Layers::parse`], for a setting that is required.
    ///
    /// # Errors
    /// The setting is missing, or `parse` rejects the value.
    pub(crate) fn require<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
        advice: &str,
    ) -> Result<T, Failure> {
        let missing = || Failure::usage(format!("--{name} is missing: {advice}"));
        self.parse(name, parse)?.ok_or_else(missing)
    }

    /// Whether a switch is on.
    ///
    /// # Errors
    /// The value is neither true nor false.
    pub(crate) fn is_on(&self, name: &str) -> Result<bool, Failure> {
        Ok(self.parse(name, truth)?.unwrap_or_default())
    }

    /// Returns a warning for each empty string in a file. Templates produce these for unset values,
    /// so they are not errors, but an empty `password-file` may mean that a password is missing.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let of_layer = |layer: &Layer| match &layer.source {
            Source::File(file) => {
                let warning = |name| format!("{name} in {file} is empty, and counts as not set");
                layer.empty.iter().map(warning).collect()
            }
            Source::Stored | Source::Flag | Source::Env | Source::Default => Vec::new(),
        };
        self.layers.iter().flat_map(of_layer).collect()
    }

    /// The present settings as a file for `--config`.
    pub(crate) fn as_toml(&self) -> String {
        let mut text = String::new();
        let flags = self.table.flags().filter(|flag| !flag.on_command_line_only);
        let flags = flags.chain(FOR_TOOLS.flags().filter(|flag| self.get(flag.name).is_some()));
        for flag in flags.filter(|flag| flag.name != "config") {
            let Some(given) = self.get(flag.name) else {
                text.push_str(&format!("# {} is not set\n", flag.name));
                continue;
            };
            let value = match flag.kind {
                ValueKind::Switch => truth(given.text).unwrap_or_default().to_string(),
                ValueKind::Value
                    if matches!(flag.offer, Completion::File | Completion::Directory) =>
                {
                    quoted(&path::resolve(given.text).unwrap_or_else(|_| given.text.to_owned()))
                }
                ValueKind::Value | ValueKind::Word => quoted(given.text),
                ValueKind::List => {
                    let items: Vec<String> = items(given.text).map(quoted).collect();
                    format!("[{}]", items.join(", "))
                }
            };
            text.push_str(&format!("{} = {value} # {}\n", flag.name, given.origin()));
        }
        text
    }
}

impl SourcedValue<'_> {
    /// The value, parsed.
    ///
    /// # Errors
    /// `parse` rejects the value. The error includes its advice.
    pub(crate) fn parse<T>(
        &self,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, Failure> {
        parse(self.text).map_err(|advice| self.refused(&advice))
    }

    /// Names the flag, variable or file that provides the value.
    pub(crate) fn origin(&self) -> String {
        match self.source {
            Source::Flag | Source::Env => self.place.clone(),
            source => source.to_string(),
        }
    }

    /// The error for a value that is not allowed.
    pub(crate) fn refused(&self, advice: &str) -> Failure {
        Failure::usage(format!("{} is {:?}: {advice}", self.place, self.text))
    }
}

/// The items of a list.
pub(crate) fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// True or false, in the forms that people use in environment variables.
pub(crate) fn truth(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("it must be true or false".to_owned()),
    }
}

fn quoted(text: &str) -> String {
    match text.parse::<u32>() {
        Ok(number) => number.to_string(),
        Err(_) => toml::Value::from(text).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::SERVE;

    fn layer(source: Source, values: &[(&'static str, &str)]) -> Layer {
        let mut layer = Layer::new(source);
        for (name, text) in values {
            layer.put(name, *text);
        }
        layer
    }

    #[test]
    fn the_environment_is_read_by_the_flags_names() {
        let layer = Layer::of_env(SERVE, |name| match name {
            "QUORATE_TICK_MS" => Some("7".into()),
            "QUORATE_JOIN" => Some(OsString::new()),
            "QUORATE_PRINT_CONFIG" => Some("true".into()),
            _ => None,
        });
        let layer = layer.unwrap();
        assert_eq!(layer.get("tick-ms"), Some("7"));
        assert_eq!(layer.get("join"), None, "an empty variable says nothing");
        assert_eq!(layer.get("print-config"), None, "only the command line asks for that");
    }

    #[test]
    fn the_first_layer_with_a_value_wins() {
        let layers = Layers::new(
            SERVE,
            vec![
                layer(Source::Flag, &[("id", "flag")]),
                layer(Source::Env, &[("id", "env"), ("listen", "env:1")]),
                layer(Source::File("q.toml".to_owned()), &[("listen", "file:1"), ("tick-ms", "9")]),
                Layer::of_defaults(SERVE),
            ],
        );
        let place = |name| layers.get(name).map(|given| (given.text.to_owned(), given.place));
        let expected = |text: &str, place: &str| Some((text.to_owned(), place.to_owned()));
        assert_eq!(place("id"), expected("flag", "--id"));
        assert_eq!(place("listen"), expected("env:1", "QUORATE_LISTEN"));
        assert_eq!(place("tick-ms"), expected("9", "tick-ms in q.toml"));
        assert_eq!(place("log-level"), expected("info", "--log-level"));
        assert_eq!(place("advertise"), None);
    }

    #[test]
    fn settings_that_exclude_each_other_come_from_one_layer() {
        let layers = Layers::new(
            SERVE,
            vec![
                layer(Source::Flag, &[("join", "a:1")]),
                layer(Source::File("q.toml".to_owned()), &[("bootstrap", "true")]),
            ],
        );
        let [bootstrap, join] = layers.get_together(["bootstrap", "join"]);
        assert_eq!(bootstrap, None);
        assert_eq!(join.unwrap().text, "a:1");
    }

    #[test]
    fn a_printed_configuration_reads_back_as_the_same() {
        let layers = Layers::new(
            SERVE,
            vec![
                layer(Source::Flag, &[("id", "n\"1"), ("join", "a:1, b:2"), ("insecure", "yes")]),
                Layer::of_defaults(SERVE),
            ],
        );
        let text = layers.as_toml();
        assert!(text.contains("listen = \"127.0.0.1:7400\" # default\n"), "{text}");
        assert!(text.contains("# advertise is not set\n"), "{text}");
        let read = crate::settings::file::layer(&[SERVE], "q.toml", &text).unwrap();
        assert_eq!(read.get("id"), Some("n\"1"));
        assert_eq!(read.get("join"), Some("a:1,b:2"));
        assert_eq!(read.get("insecure"), Some("true"));
        assert_eq!(read.get("tick-ms"), Some("30"));
    }
}
