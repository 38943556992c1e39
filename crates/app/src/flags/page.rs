//! Generates the tables in `docs/reference/settings.md` from the flags of `quorate serve`, and
//! tests that generated sections of the reference are up to date.

use std::path::Path;

use super::SERVE;
use super::table::Flag;

/// The settings, a table for each family.
fn settings() -> String {
    let mut text = String::new();
    for family in SERVE.families {
        let flags = || family.flags.iter().filter(|flag| !flag.on_command_line_only);
        text.push_str(&format!(
            "\n### {}\n\n| setting | default | description |\n| --- | --- | --- |\n",
            family.heading
        ));
        for flag in flags() {
            text.push_str(&row(flag));
        }
    }
    text
}

fn row(flag: &Flag) -> String {
    let default = match flag.default {
        "" => String::new(),
        default => format!("`{default}`"),
    };
    let help = flag.help.replace('|', "\\|").replace('*', "\\*").replace('<', "\\<");
    format!("| `--{} {}` | {default} | {help} |\n", flag.name, flag.value)
}

/// Checks that `docs/reference/NAME.md` has `text` between its two marks. With `QUORATE_BLESS`,
/// rewrites the page instead.
pub(crate) fn check_section(name: &str, text: &str) {
    let file = format!("docs/reference/{name}.md");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(&file);
    let page = std::fs::read_to_string(&path).unwrap();
    let (start, end) = (format!("<!-- {name} -->"), format!("<!-- /{name} -->"));
    let (before, rest) = page.split_once(&start).unwrap();
    let (_, after) = rest.split_once(&end).unwrap();
    let fresh = format!("{before}{start}\n{text}\n{end}{after}");
    if std::env::var_os("QUORATE_BLESS").is_some() {
        std::fs::write(path, fresh).unwrap();
        return;
    }
    assert!(page == fresh, "{file} is out of date: QUORATE_BLESS=1 cargo test -p quorate-app page");
}

#[test]
fn the_page_on_configuration_has_every_setting() {
    check_section("settings", &settings());
}
