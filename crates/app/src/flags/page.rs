//! Generates the tables in `docs/reference/settings.md` from the flags of `quorate serve`, and
//! tests that the page is up to date.

use std::path::Path;

use super::SERVE;
use super::table::Flag;

const MARKS: [&str; 2] = ["<!-- settings -->", "<!-- /settings -->"];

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

#[test]
fn the_page_on_configuration_has_every_setting() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/settings.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = page.split_once(MARKS[0]).unwrap();
    let (_, after) = rest.split_once(MARKS[1]).unwrap();
    let fresh = format!("{before}{}\n{}\n{}{after}", MARKS[0], settings(), MARKS[1]);
    if std::env::var_os("QUORATE_BLESS").is_some() {
        std::fs::write(path, fresh).unwrap();
        return;
    }
    assert!(
        page == fresh,
        "docs/reference/settings.md is out of date: QUORATE_BLESS=1 cargo test -p quorate-app \
         configuration"
    );
}
