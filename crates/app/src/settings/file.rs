//! Parses a TOML configuration file into a layer of raw settings. Every key must be a flag name.

use quorate_client::encoding;

use crate::failure::Failure;
use crate::flags::foreign;
use crate::flags::table::{CommandSpec, Completion, Flag, ValueKind};
use crate::settings::layers::{Layer, Source};
use crate::settings::path;

/// Reads the file called `name`, which may have the settings of all `tables`.
///
/// # Errors
/// The file can't be read or is invalid.
pub(crate) fn read(tables: &[&CommandSpec], name: &str) -> Result<Layer, Failure> {
    let refused = |why: String| Failure::usage(format!("--config is {name:?}: {why}"));
    let file = path::resolve(name).map_err(refused)?;
    let bytes = std::fs::read(&file).map_err(|error| refused(error.to_string()))?;
    layer(tables, name, encoding::text(&bytes).map_err(refused)?)
}

/// The settings in `text`, the content of the file called `name`.
///
/// # Errors
/// The text is not TOML, has keys that are not flags, or has values of the wrong type.
pub(crate) fn layer(tables: &[&CommandSpec], name: &str, text: &str) -> Result<Layer, Failure> {
    let document = text.parse::<toml::Table>();
    let document = document.map_err(|error| Failure::usage(no_toml(name, text, &error)))?;
    let mut layer = Layer::new(Source::File(name.to_owned()));
    for (key, value) in document {
        let flags = tables.iter().filter_map(|table| table.flag(&key));
        let flags: Vec<_> =
            flags.filter(|flag| !flag.on_command_line_only && flag.name != "config").collect();
        let flag = flags.last().ok_or_else(|| Failure::usage(unknown(tables, name, &key)))?;
        let text = flags.iter().find_map(|flag| text_of(flag, &value));
        let text = text.ok_or_else(|| Failure::usage(wrong_kind(flag, name, value.type_str())))?;
        if !text.is_empty() || flag.kind == ValueKind::List {
            layer.put(flag.name, text);
        } else {
            layer.note_empty(flag.name);
        }
    }
    Ok(layer)
}

/// Explains why `text` is not valid TOML. Text pasted from a web page or a word processor can
/// contain lookalike characters that the parser's own message does not reveal.
fn no_toml(name: &str, text: &str, error: &toml::de::Error) -> String {
    let at = error.span().map_or(0, |span| span.start);
    let number = text.get(..at).unwrap_or_default().matches('\n').count();
    let line = text.lines().nth(number).unwrap_or_default();
    let lookalike = line.chars().take_while(|c| *c != '#').find_map(|c| match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some((c, "a no-break space", "an ordinary space")),
        '\u{200b}' | '\u{feff}' => Some((c, "an invisible character", "the line again")),
        '\u{2018}'..='\u{201f}' => Some((c, "a typographic quote", "a straight quote (\")")),
        _ => None,
    });
    match lookalike {
        Some((c, what, instead)) => format!(
            "{name} is not valid TOML: line {} has {what} (U+{:04X}); type {instead}",
            number + 1,
            u32::from(c)
        ),
        None => format!("{name} is not valid TOML: {error}"),
    }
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

fn unknown(tables: &[&CommandSpec], name: &str, key: &str) -> String {
    let dashed = key.replace('_', "-").to_ascii_lowercase();
    let instead = tables.iter().find_map(|table| foreign::instead_of(table, &dashed));
    let advice = match (tables.iter().find_map(|table| table.flag(&dashed)), instead) {
        (Some(flag), _) if flag.name != key => format!("the correct spelling is {}", flag.name),
        (Some(_), _) => "this option is only valid on the command line".to_owned(),
        (None, Some(instead)) => format!("use {instead}"),
        (None, None) => {
            let command = tables.first().map_or("", |table| table.name);
            format!("`quorate {command} --help` lists the settings")
        }
    };
    format!("{name} has the unknown key {key:?}: {advice}")
}

fn wrong_kind(flag: &Flag, name: &str, kind: &str) -> String {
    let words = match flag.offer {
        Completion::OneOf(words) => format!(": \"{}\"", words.join("\" or \"")),
        Completion::Nothing | Completion::Also(_) | Completion::File | Completion::Directory => {
            String::new()
        }
    };
    let wanted = match flag.kind {
        ValueKind::Switch => "true or false",
        ValueKind::Value if is_number(flag) => "a string or a number",
        ValueKind::Value | ValueKind::Word => "a string",
        ValueKind::List => "a string or an array of strings",
    };
    format!("{} in {name} has the wrong type ({kind}): it must be {wanted}{words}", flag.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::SERVE;

    fn refusal(text: &str) -> String {
        layer(&[SERVE], "q.toml", text).unwrap_err().to_string()
    }

    #[test]
    fn toml_values_are_converted_to_the_equivalent_flag_values() {
        let text = "id = \"n1\"\ntick-ms = 20\nbootstrap = true\njoin = [\"a:1\", \"b:2\"]\nhttp-host = \"x\"";
        let layer = layer(&[SERVE], "q.toml", text).unwrap();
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
        assert!(refusal("data_dir = \"x\"").contains("the correct spelling is data-dir"));
        assert!(refusal("print-config = true").contains("only valid on the command line"));
        assert!(refusal("[serve]\nid = \"x\"").contains("unknown key \"serve\""));
    }

    #[test]
    fn values_of_the_wrong_kind_are_errors() {
        assert!(refusal("bootstrap = \"true\"").contains("must be true or false"));
        assert!(refusal("tick-ms = true").contains("must be a string or a number"));
        assert!(refusal("data-dir = 5").ends_with("it must be a string"));
        assert!(refusal("id = true").ends_with("it must be a string"));
        assert!(refusal("join = [1]").contains("array of strings"));
        assert!(refusal("id = ").contains("not valid TOML"));
        assert!(refusal("tls = true").ends_with(r#"a string: "off" or "allow" or "require""#));
    }

    #[test]
    fn a_redis_setting_gets_a_hint_with_the_equivalent_setting() {
        assert!(refusal("port = 6379").ends_with("use listen, with HOST:PORT"));
        assert!(refusal("password = 'x'").contains("use password-file"));
    }

    #[test]
    fn a_no_break_space_or_typographic_quote_is_named_in_the_parse_error() {
        let text = refusal("id = 'n1'\nengine =\u{a0}\"disk\"");
        assert!(text.contains("line 2 has a no-break space (U+00A0)"), "{text}");
        assert!(refusal("id = \u{201c}n1\u{201d}").contains("line 1 has a typographic quote"));
    }
}
