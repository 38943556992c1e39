//! Parses the credential formats that AWS tools produce: profiles, shell variables, command output,
//! and the console's CSV files. Errors never quote the file, because it contains secrets.

use std::collections::BTreeMap;
use std::io::Read;

use serde_json::Value;

/// The profile that is used if none is named. It includes the settings outside of any section.
pub(super) const DEFAULT: &str = "default";
const FILE_BYTES_MAX: u64 = 4 << 20;
/// The prefixes with which shells set a variable.
const SETTERS: [&str; 6] = ["export ", "declare -x ", "set -gx ", "set -x ", "set ", "$env:"];
/// For each first word of a line in the AWS CLI's `--output text` format, the names of the columns
/// that follow the word.
const TEXT_LINES: [(&str, &[&str]); 3] = [
    ("CREDENTIALS", &["AccessKeyId", "Expiration", "SecretAccessKey", "SessionToken"]),
    ("ROLECREDENTIALS", &["AccessKeyId", "Expiration", "SecretAccessKey", "SessionToken"]),
    ("ACCESSKEY", &["AccessKeyId", "CreateDate", "SecretAccessKey"]),
];

/// The settings of a profile or another section. A nested setting is named like
/// `s3.addressing_style`.
#[derive(Clone, Default)]
pub(super) struct Section {
    values: BTreeMap<String, String>,
    /// The values are from variables or JSON, where no comment follows them.
    is_exact: bool,
}

/// The sections of a file by their names, without the word `profile`.
pub(super) type Sections = BTreeMap<String, Section>;

/// Normalizes a name, so that `aws_access_key_id`, `AccessKeyId` and `Access key ID` are equal.
fn plain(name: &str) -> String {
    let name = name.to_ascii_lowercase().replace(['_', ' ', '"'], "");
    name.strip_prefix("aws").unwrap_or(&name).to_owned()
}

/// A value without its quotes, or without the comment after it.
pub(super) fn unquoted(text: &str) -> &str {
    let text = text.trim();
    let quoted = |quote| {
        let (inner, rest) = text.strip_prefix(quote)?.split_once(quote)?;
        (rest.is_empty() || rest.starts_with([' ', '\t', ';', '#'])).then_some(inner)
    };
    let comments = [" #", "\t#", " ;", "\t;"].into_iter().filter_map(|mark| text.find(mark));
    let uncommented = comments.min().and_then(|end| text.get(..end)).unwrap_or(text);
    quoted('"').or(quoted('\'')).unwrap_or(uncommented).trim()
}

impl Section {
    /// Returns a section whose values are not stripped of comments, since a secret may contain any
    /// character.
    pub(super) fn exact() -> Self {
        Self { is_exact: true, ..Self::default() }
    }

    /// A later value replaces an earlier one: renewed credentials may have been appended.
    pub(super) fn put(&mut self, name: &str, value: &str) {
        self.values.insert(plain(name), value.trim().to_owned());
    }

    /// The value as it is written, unless it is empty.
    pub(super) fn raw(&self, name: &str) -> Option<&str> {
        self.values.get(&plain(name)).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let value = self.raw(name)?;
        // Docker's --env-file leaves the quotes in a variable.
        let within_quotes = || value.strip_prefix('"')?.strip_suffix('"');
        let value = if self.is_exact { within_quotes().unwrap_or(value) } else { unquoted(value) };
        Some(value).filter(|value| !value.is_empty())
    }
}

/// Parses a file in any of the supported formats.
pub(super) fn read(file: impl Read) -> Result<Sections, String> {
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err("the content is too large for a credentials file".to_owned());
    }
    let text = decoded(&bytes);
    let text = text.trim_start_matches(|it: char| it == '\u{feff}' || it.is_whitespace());
    let only = if text.starts_with('{') { Some(of_json(text)?) } else { of_csv(text)? };
    Ok(only.map_or_else(|| of_lines(text), |only| Sections::from([(DEFAULT.to_owned(), only)])))
}

/// Decodes UTF-8, or the UTF-16 that Windows PowerShell writes when it redirects output.
fn decoded(bytes: &[u8]) -> String {
    let (unit, rest): (fn([u8; 2]) -> u16, _) = match bytes {
        [0xff, 0xfe, rest @ ..] => (u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        _ => return String::from_utf8_lossy(bytes).into_owned(),
    };
    String::from_utf16_lossy(&Vec::from_iter(rest.as_chunks().0.iter().copied().map(unit)))
}

fn of_json(text: &str) -> Result<Section, String> {
    let top: Value = serde_json::from_str(text).map_err(|it| format!("invalid JSON: {it}"))?;
    let inner = ["Credentials", "AccessKey", "roleCredentials"].iter().find_map(|it| top.get(it));
    let mut section = Section::exact();
    for (name, value) in inner.unwrap_or(&top).as_object().into_iter().flatten() {
        match value {
            Value::String(text) => section.put(name, text),
            Value::Number(number) => section.put(name, &number.to_string()),
            _ => {}
        }
    }
    Ok(section)
}

/// Parses a CSV file of credentials. Returns `None` if `text` is not such a file.
fn of_csv(text: &str) -> Result<Option<Section>, String> {
    let is_head = |line: &str, separator| {
        let names = Vec::from_iter(line.split(separator).map(plain));
        ["accesskeyid", "secretaccesskey"].iter().all(|it| names.iter().any(|name| name == it))
    };
    let mut lines = text.split(['\r', '\n']).filter(|line| line.contains(char::is_alphanumeric));
    let head = |line| Some((line, [',', ';', '\t'].into_iter().find(|it| is_head(line, *it))?));
    let Some((head, separator)) = lines.by_ref().filter(|it| !is_comment(it)).find_map(head) else {
        return Ok(None);
    };
    let fits = |row: &&str| row.split(separator).count() == head.split(separator).count();
    let (Some(row), None) = (lines.next().filter(fits), lines.next()) else {
        return Err(
            "a CSV credentials file must have exactly one data row, with a value for each column"
                .to_owned(),
        );
    };
    let mut section = Section::default();
    head.split(separator).zip(row.split(separator)).for_each(|(name, it)| section.put(name, it));
    Ok(Some(section))
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with(['#', ';'])
}

fn of_lines(text: &str) -> Sections {
    let mut sections = Sections::new();
    let mut current: Option<String> = None;
    // The setting without a value that more deeply indented lines belong to.
    let mut parent: Option<(&str, usize)> = None;
    for line in text.split(['\r', '\n']).filter(|it| !it.trim().is_empty() && !is_comment(it)) {
        let (indent, line) = (line.len() - line.trim_start().len(), line.trim());
        parent = parent.filter(|(_, outer)| indent > *outer);
        if let Some(header) = line.strip_prefix('[') {
            let name = section_name(header.split(']').next().unwrap_or_default());
            sections.entry(name.clone()).or_default();
            (current, parent) = (Some(name), None);
            continue;
        }
        for (name, value) in assignments(line) {
            let section = sections.entry(current.as_deref().unwrap_or(DEFAULT).to_owned());
            match parent {
                Some((outer, _)) => section.or_default().put(&format!("{outer}.{name}"), value),
                None => section.or_default().put(name, value),
            }
            // Outside of a section, nesting is YAML, which lists the keys under `Credentials:`.
            if parent.is_none() && value.is_empty() && current.is_some() {
                parent = Some((name, indent));
            }
        }
    }
    sections
}

fn section_name(header: &str) -> String {
    match header.trim().split_once(char::is_whitespace) {
        Some(("profile", name)) => unquoted(name).to_owned(),
        Some(("services", name)) => format!("services {}", unquoted(name)),
        _ => header.trim().to_owned(),
    }
}

fn assignments(line: &str) -> Vec<(&str, &str)> {
    let mut words = line.split_whitespace();
    let first = words.next();
    if let Some((_, names)) = TEXT_LINES.iter().find(|(word, _)| first == Some(word)) {
        return names.iter().copied().zip(words).collect();
    }
    let after = |setter: &str| {
        let (beginning, rest) = line.split_at_checked(setter.len())?;
        let rest = rest.trim_start().trim_end_matches(';');
        // Windows has `set "NAME=value"`.
        let rest = rest.strip_prefix('"').map_or(rest, |it| it.strip_suffix('"').unwrap_or(it));
        beginning.eq_ignore_ascii_case(setter).then_some(rest)
    };
    let pair = match SETTERS.into_iter().find_map(after) {
        // The fish shell separates the name and the value with a space.
        Some(rest) => rest
            .split_once(['=', ' '])
            .map(|(name, value)| (name, value.trim_start().strip_prefix('=').unwrap_or(value))),
        None => line.split_once(['=', ':']),
    };
    Vec::from_iter(pair.map(|(name, value)| (name.trim(), value.trim())))
}
