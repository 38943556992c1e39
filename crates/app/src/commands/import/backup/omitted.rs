//! Decides which content an import restores from a backup, and reports the content that the import
//! omits.

use std::io;

use quorate_api::Kind;
use quorate_api::shards::ShardId;
use quorate_client::shown;
use quorate_cluster::content::{self, Content, ToolSupport};
use quorate_offline::archive::ReplayState;

use crate::commands::content::command_that_shows;

/// The content of all Raft groups that the import omits.
#[derive(Debug, Default)]
pub(super) struct OmittedData {
    versioned_keys: u64,
    leases: u64,
    /// The RDB files include the function libraries, so the import counts them while it reads.
    pub(super) libraries: u64,
    users: u64,
    roles: u64,
    caches: u64,
    /// The FT.CREATE command of each search index.
    indexes: Vec<String>,
}

enum ContentPolicy<'a> {
    Restored,
    /// A note reports the number of omitted items, unless the backup has none.
    Counted(u64),
    /// A note lists the commands that create the omitted items.
    Listed(&'a [String]),
    /// One shared note names all kinds of content with this policy, whether or not the backup
    /// contains them.
    Named,
}

/// Returns whether an import from a backup restores `content`.
pub(crate) fn coverage(content: Content) -> ToolSupport {
    match OmittedData::default().handling(content) {
        ContentPolicy::Restored => ToolSupport::Included,
        ContentPolicy::Counted(_) | ContentPolicy::Listed(_) | ContentPolicy::Named => {
            ToolSupport::Omitted
        }
    }
}

impl OmittedData {
    pub(super) fn add(&mut self, group: &ReplayState, versioned_keys: u64) -> io::Result<()> {
        let keyspace = group.keyspace();
        self.versioned_keys += versioned_keys;
        self.leases += keyspace.versioned().leases;
        // Shards hold copies of the root group's users, roles and cache list.
        if group.shard() == ShardId::ROOT {
            self.users = keyspace.users().len() as u64;
            self.roles = keyspace.users().roles().names().count() as u64;
            self.caches = keyspace.caches().iter().count() as u64;
        }
        for definition in keyspace.index_definitions().map_err(io::Error::other)? {
            let words = Vec::from_iter(definition.arguments.iter().map(|word| shown::plain(word)));
            let selection = match definition.db {
                0 => String::new(),
                db => format!("in database {db}: "),
            };
            self.indexes.push(format!("{selection}FT.CREATE {}", words.join(" ")));
        }
        Ok(())
    }

    fn handling(&self, content: Content) -> ContentPolicy<'_> {
        match content {
            Content::Keys(
                Kind::String
                | Kind::List
                | Kind::Set
                | Kind::Zset
                | Kind::Hash
                | Kind::Stream
                | Kind::Json,
            ) => ContentPolicy::Restored,
            Content::VersionedKeys => ContentPolicy::Counted(self.versioned_keys),
            Content::Leases => ContentPolicy::Counted(self.leases),
            Content::SearchIndexes => ContentPolicy::Listed(&self.indexes),
            Content::Functions => ContentPolicy::Counted(self.libraries),
            Content::Users => ContentPolicy::Counted(self.users),
            Content::Roles => ContentPolicy::Counted(self.roles),
            Content::Caches => ContentPolicy::Counted(self.caches),
            Content::Scripts
            | Content::Quotas
            | Content::ReplicatedSettings
            | Content::NodeSettings
            | Content::Members
            | Content::MemberPolicy
            | Content::ShardLayout => ContentPolicy::Named,
        }
    }

    /// Returns the notes, which together cover all omitted content.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for content in Content::all() {
            let (name, command) = (content.name(), command_that_shows(content));
            match self.handling(content) {
                ContentPolicy::Restored
                | ContentPolicy::Named
                | ContentPolicy::Counted(0)
                | ContentPolicy::Listed([]) => {}
                ContentPolicy::Counted(count) => notes.push(format!(
                    "{count} {name} were skipped; check the cluster with {command}. Only a full \
                     `quorate backup restore` restores them"
                )),
                ContentPolicy::Listed(commands) => notes.push(format!(
                    "{} {name} were skipped; create each one that {command} does not show:\n  {}",
                    commands.len(),
                    commands.join("\n  ")
                )),
            }
        }
        let names = content::alternatives(|it| matches!(self.handling(it), ContentPolicy::Named));
        notes.push(format!("an import never restores {names}"));
        notes
    }
}
