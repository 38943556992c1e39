//! Generates the replies of the HELP subcommands from the subcommand table.

use std::borrow::Cow;

use quorate_api::{Reply, command};

use crate::commands::subcommands;

/// Builds the reply to the HELP subcommand of `container`, such as CLIENT, in the format of Redis.
pub(crate) fn help(container: &'static str) -> Reply {
    let mut lines: Vec<Cow<'static, str>> = vec![
        format!("{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:").into(),
    ];
    if container == "DEBUG" {
        lines.push("ERROR <string>".into());
        lines.push("    Replies with the given error.".into());
        lines.push("PROTOCOL <type>".into());
        lines.push("    Replies with a sample value of the given protocol type.".into());
        lines.push("SLEEP <seconds>".into());
        lines.push(
            "    Delays the replies on this connection. Other connections are not affected.".into(),
        );
    }
    let Some(spec) = command::lookup(container.as_bytes()) else { return Reply::Array(Vec::new()) };
    for row in subcommands::of(spec.id).filter(|row| row.name != "HELP") {
        lines.push(format!("{} {}", row.name, row.syntax).trim_end().to_owned().into());
        lines.push(format!("    {}", row.summary).into());
    }
    lines.push("HELP".into());
    lines.push("    Prints this help.".into());
    Reply::Array(lines.into_iter().map(Reply::Simple).collect())
}
