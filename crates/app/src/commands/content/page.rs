//! Generates the table in `docs/reference/content.md`, and tests that the page is up to date.

use quorate_cluster::content::{Content, ToolSupport};

use super::{backup_coverage, command_that_shows, export, import};
use crate::flags::page::check_section;

fn cell(coverage: ToolSupport) -> String {
    match coverage {
        ToolSupport::Included => "yes".to_owned(),
        ToolSupport::WithFlag(flag) => format!("with `{flag}`"),
        ToolSupport::Omitted => "no".to_owned(),
    }
}

#[test]
fn the_page_on_stored_content_has_every_kind_of_content() {
    let mut table = "\n| content | shown by | backup and restore | import from a backup | import \
                     from Redis | import from etcd | export |\n| --- | --- | --- \
                     | --- | --- | --- | --- |\n"
        .to_owned();
    for content in Content::all() {
        let cells = [
            content.name().to_owned(),
            command_that_shows(content).to_owned(),
            cell(backup_coverage(content)),
            cell(import::backup_coverage(content)),
            cell(quorate_import::coverage(content)),
            cell(quorate_import::etcd_coverage(content)),
            cell(export::coverage(content)),
        ];
        table.push_str(&format!("| {} |\n", cells.join(" | ")));
    }
    check_section("content", &table);
}
