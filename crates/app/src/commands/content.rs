//! Relates the command line to each kind of [`Content`]: which command shows the content, whether a
//! backup restores the content, and what the help of a command says about omitted content.

#[cfg(test)]
mod page;

use quorate_api::Kind;
use quorate_cluster::content::{Content, ToolSupport, alternatives};

use super::{export, import};
use crate::flags::table::CommandSpec;
use crate::flags::{BACKUP_CREATE, BACKUP_RESTORE, EXPORT, IMPORT};

/// Returns the command that shows `content`, between backticks.
pub(crate) fn command_that_shows(content: Content) -> &'static str {
    match content {
        Content::Keys(Kind::String | Kind::Json) => "`quorate get KEY`",
        Content::Keys(Kind::Hash) => "`quorate shell HGETALL KEY`",
        Content::Keys(Kind::List) => "`quorate shell LRANGE KEY 0 -1`",
        Content::Keys(Kind::Set) => "`quorate shell SMEMBERS KEY`",
        Content::Keys(Kind::Zset) => "`quorate shell ZRANGE KEY 0 -1 WITHSCORES`",
        Content::Keys(Kind::Stream) => "`quorate shell XRANGE KEY - +`",
        Content::VersionedKeys => "`quorate keys --versioned`",
        Content::Leases => "`quorate leases`",
        Content::SearchIndexes => "`quorate shell FT._LIST`",
        Content::Functions => "`quorate shell FUNCTION LIST`",
        Content::Scripts => "`quorate shell SCRIPT EXISTS SHA1`",
        Content::Users => "`quorate user list`",
        Content::Roles => "`etcdctl role list`",
        Content::Caches => "`quorate cache list`",
        Content::Quotas => "`quorate quota list`",
        Content::ReplicatedSettings => "`quorate shell CONFIG GET '*'`",
        Content::NodeSettings => "`quorate config show`",
        Content::Members => "`quorate member list`",
        Content::MemberPolicy => "`quorate member policy`",
        Content::ShardLayout => "`quorate shard list`",
    }
}

/// Returns whether a cluster that is restored from a backup has `content`.
fn backup_coverage(content: Content) -> ToolSupport {
    match content {
        // A backup copies the stored records without interpreting their data types.
        Content::Keys(_)
        | Content::VersionedKeys
        | Content::Leases
        | Content::SearchIndexes
        | Content::Functions
        | Content::Scripts
        | Content::Users
        | Content::Roles
        | Content::Caches
        | Content::Quotas
        | Content::ReplicatedSettings
        | Content::MemberPolicy
        | Content::ShardLayout => ToolSupport::Included,
        Content::NodeSettings | Content::Members => ToolSupport::Omitted,
    }
}

/// Names the content that a tool omits, for a negative sentence.
pub(crate) fn omitted_by(coverage: fn(Content) -> ToolSupport) -> String {
    alternatives(|content| coverage(content) == ToolSupport::Omitted)
}

/// Returns the paragraph of the long help that names the content which the command omits.
pub(crate) fn help(table: &CommandSpec) -> Option<String> {
    if [BACKUP_CREATE.name, BACKUP_RESTORE.name].contains(&table.name) {
        Some(format!("A backup does not restore {}.", omitted_by(backup_coverage)))
    } else if table.name == EXPORT.name {
        Some(format!("The file does not contain {}.", omitted_by(export::coverage)))
    } else if table.name == IMPORT.name {
        Some(format!(
            "From a Redis server, the command does not copy {}. From a backup, it does not restore \
             {}. From etcd, it does not copy {}.",
            omitted_by(quorate_import::coverage),
            omitted_by(import::backup_coverage),
            omitted_by(quorate_import::etcd_coverage)
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use crate::cli;

    #[test]
    fn the_help_of_each_command_that_copies_data_names_the_omitted_content() {
        for (command, sentence) in [
            ("backup create", "A backup does not restore node settings or members."),
            ("backup restore", "A backup does not restore node settings or members."),
            ("export", "does not contain versioned keys, leases, search indexes, cached scripts"),
            ("import", "not restore versioned keys, leases, search indexes, function libraries"),
            ("import", "From etcd, it does not copy strings, hashes, lists"),
        ] {
            let words = ["quorate", "help"].into_iter().chain(command.split(' '));
            let help = cli::parse(words.map(Into::into)).unwrap_err().to_string();
            let help = Vec::from_iter(help.split_whitespace()).join(" ");
            assert!(help.contains(sentence), "{help}");
        }
    }
}
