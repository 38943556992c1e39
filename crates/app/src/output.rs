//! Formats the output of commands as text or JSON.

pub(crate) mod advice;
pub(crate) mod moment;
pub(crate) mod table;

use std::io::{self, Write};

use serde_json::{Value, json};

use crate::failure::Failure;
use crate::flags::table::CommandSpec;
use crate::settings;
use crate::settings::layers::{Layer, Layers};

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Human-readable text.
    Table,
    /// JSON, for programs.
    Json,
}

/// The value of `--output`.
///
/// # Errors
/// The value is not a known format.
pub(crate) fn chosen(layers: &Layers) -> Result<Output, Failure> {
    let words = [("table", Output::Table), ("json", Output::Json)];
    let output = layers.parse("output", |text| settings::choice(text, &words))?;
    Ok(output.unwrap_or(Output::Table))
}

/// Standard output, and whether anything was written to it.
#[derive(Debug)]
pub(crate) struct TrackedStdout<W> {
    inner: W,
    any: bool,
}

impl<W: Write> TrackedStdout<W> {
    /// Wraps `inner`; nothing was written yet.
    pub(crate) fn new(inner: W) -> Self {
        Self { inner, any: false }
    }

    /// Writes the failure as JSON, so that a program always receives exactly one value. Writes
    /// nothing after earlier output, which has already reported the failure.
    ///
    /// # Errors
    /// The output can't be written.
    pub(crate) fn fail(&mut self, text: &str) -> io::Result<()> {
        if !self.any {
            writeln!(self, "{:#}", json!({ "error": text }))?;
        }
        self.flush()
    }
}

impl<W: Write> Write for TrackedStdout<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.any = true;
        self.inner.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Whether the output must be JSON, also when the command fails. False if `--output` is invalid, or
/// if the command's FILE is `-`.
pub(crate) fn is_for_programs(table: &'static CommandSpec, flags: &Layer) -> bool {
    if table.flag("output").is_none() || flags.get("file") == Some("-") {
        return false;
    }
    let Ok(env) = Layer::of_env(table, |name| std::env::var_os(name)) else { return false };
    matches!(chosen(&Layers::new(table, vec![flags.clone(), env])), Ok(Output::Json))
}

/// The JSON `object` with one more field, if there is one.
pub(crate) fn with(mut object: Value, field: Option<(&str, Value)>) -> Value {
    if let (Some(fields), Some((name, value))) = (object.as_object_mut(), field) {
        fields.insert(name.to_owned(), value);
    }
    object
}

/// Shows some values with their names.
pub(crate) fn show(
    facts: &[(&str, Value)],
    as_json: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if as_json {
        let named = facts.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
        let object = Value::Object(named.collect());
        return Ok(writeln!(out, "{object:#}")?);
    }
    let now_ms = quorate::env::real::env().clock.wall_ms();
    for (name, value) in facts {
        let (name, text) = match (name.strip_suffix("_ms"), value.as_u64()) {
            (Some(name), Some(ms)) => (name, moment::show(ms, now_ms)),
            _ => (*name, value.as_str().map_or_else(|| value.to_string(), str::to_owned)),
        };
        writeln!(out, "{:<16}{text}", name.replace('_', " "))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_error_is_written_only_if_there_was_no_output() {
        let mut said = TrackedStdout::new(Vec::new());
        said.fail("down").unwrap();
        let value: Value = serde_json::from_slice(&said.inner).unwrap();
        assert_eq!(value, json!({ "error": "down" }));
        let mut said = TrackedStdout::new(Vec::new());
        said.write_all(b"{}").unwrap();
        said.fail("down").unwrap();
        assert_eq!(said.inner, b"{}");
    }
}
