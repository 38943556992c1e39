//! A TOML file as a layer. Its only keys are the names of flags.

use crate::failure::Failure;
use crate::flags::table::{CommandTable, Flag, ValueKind};
use crate::layers::{Layer, Source};
use crate::{encoding, path};

/// Reads the file called `name`.
///
/// # Errors
/// It can't be read or is not valid.
pub(crate) fn read(table: &CommandTable, name: &str) -> Result<Layer, Failure> {
    let refused = |why: String| Failure::usage(format!("--config is {name:?}: {why}"));
    let file = path::resolve(name).map_err(refused)?;
    let bytes = std::fs::read(&file).map_err(|error| refused(error.to_string()))?;
    layer(table, name, encoding::text(&bytes).map_err(refused)?)
}

/// The settings in `text`, the content of the file called `name`.
///
/// # Errors
/// It is not TOML, or has keys that are not flags, or values of the wrong type.
pub(crate) fn layer(table: &CommandTable, name: &str, text: &str) -> Result<Layer, Failure> {
    let document = text.parse::<toml::Table>();
    let document =
        document.map_err(|error| Failure::usage(format!("{name} is no TOML: {error}")))?;
    let mut layer = Layer::new(Source::File(name.to_owned()));
    for (key, value) in document {
        let flag = table
            .flag(&key)
            .filter(|flag| !flag.on_command_line_only && flag.name != "config")
            .ok_or_else(|| Failure::usage(unknown(table, name, &key)))?;
        let text = text_of(flag, &value)
            .ok_or_else(|| Failure::usage(wrong_kind(flag, name, value.type_str())))?;
        if !text.is_empty() || flag.kind == ValueKind::List {
            layer.put(flag.name, text);
        }
    }
    Ok(layer)
}

/// The value as text, as a flag would have it.
fn text_of(flag: &Flag, value: &toml::Value) -> Option<String> {
    match (flag.kind, value) {
        (ValueKind::Switch, toml::Value::Boolean(truth)) => Some(truth.to_string()),
        (ValueKind::Value, toml::Value::Integer(number)) if is_number(flag) => {
            Some(number.to_string())
        }
        (ValueKind::Value | ValueKind::List, toml::Value::String(text)) => Some(text.clone()),
        (ValueKind::List, toml::Value::Array(values)) => {
            let items: Option<Vec<&str>> = values.iter().map(toml::Value::as_str).collect();
            items.map(|items| items.join(","))
        }
        _ => None,
    }
}

/// True for a setting whose value needs no quotes in the file.
fn is_number(flag: &Flag) -> bool {
    ["NUMBER", "SIZE", "MS"].contains(&flag.value)
}

fn unknown(table: &CommandTable, name: &str, key: &str) -> String {
    let dashed = key.replace('_', "-").to_ascii_lowercase();
    let advice = match table.flag(&dashed) {
        Some(flag) if flag.name != key => format!("it is written {}", flag.name),
        Some(_) => "it belongs on the command line".to_owned(),
        None => format!("`quorate {} --help` lists the settings", table.name),
    };
    format!("{name} has the unknown key {key:?}: {advice}")
}

fn wrong_kind(flag: &Flag, name: &str, kind: &str) -> String {
    let wanted = match flag.kind {
        ValueKind::Switch => "true or false",
        ValueKind::Value if is_number(flag) => "a string or a number",
        ValueKind::Value | ValueKind::Word => "a string",
        ValueKind::List => "a string or an array of strings",
    };
    format!("{} in {name} is of the kind {kind}: it must be {wanted}", flag.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::SERVE;

    fn refusal(text: &str) -> String {
        layer(SERVE, "q.toml", text).unwrap_err().to_string()
    }

    #[test]
    fn values_become_what_a_flag_would_have() {
        let text = "id = \"n1\"\ntick-ms = 20\nbootstrap = true\njoin = [\"a:1\", \"b:2\"]\nhttp-host = \"x\"";
        let layer = layer(SERVE, "q.toml", text).unwrap();
        for (name, text) in [
            ("id", "n1"),
            ("tick-ms", "20"),
            ("bootstrap", "true"),
            ("join", "a:1,b:2"),
            ("http-host", "x"),
        ] {
            assert_eq!(layer.get(name), Some(text), "{name}");
        }
    }

    #[test]
    fn unknown_keys_are_errors_with_a_hint() {
        assert!(refusal("lisen = \"x\"").contains("unknown key \"lisen\""));
        assert!(refusal("data_dir = \"x\"").contains("it is written data-dir"));
        assert!(refusal("print-config = true").contains("belongs on the command line"));
        assert!(refusal("[serve]\nid = \"x\"").contains("unknown key \"serve\""));
    }

    #[test]
    fn values_of_the_wrong_kind_are_errors() {
        assert!(refusal("bootstrap = \"true\"").contains("must be true or false"));
        assert!(refusal("tick-ms = true").contains("must be a string or a number"));
        assert!(refusal("data-dir = 5").ends_with("it must be a string"));
        assert!(refusal("id = true").ends_with("it must be a string"));
        assert!(refusal("join = [1]").contains("array of strings"));
        assert!(refusal("id = ").contains("no TOML"));
    }
}
