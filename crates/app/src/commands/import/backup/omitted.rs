//! Reports the contents of a backup that an import does not restore, because they are not keys.

use std::io;

use quorate_api::shards::ShardId;
use quorate_client::shown;
use quorate_offline::archive::Replay;

/// The contents of all Raft groups that their RDB files do not include.
#[derive(Debug, Default)]
pub(super) struct Omitted {
    versioned_keys: u64,
    users: u64,
    caches: u64,
    /// The FT.CREATE command of each search index.
    indexes: Vec<String>,
}

impl Omitted {
    pub(super) fn add(&mut self, group: &Replay, versioned_keys: u64) -> io::Result<()> {
        let keyspace = group.keyspace();
        self.versioned_keys += versioned_keys;
        // Shards hold copies of the root group's users and cache list.
        if group.shard() == ShardId::ROOT {
            self.users = keyspace.users().len() as u64;
            self.caches = keyspace.caches().iter().count() as u64;
        }
        for definition in keyspace.index_definitions().map_err(io::Error::other)? {
            let words = Vec::from_iter(definition.iter().map(|word| shown::plain(word)));
            self.indexes.push(format!("FT.CREATE {}", words.join(" ")));
        }
        Ok(())
    }

    /// Returns one note for each kind of content. The RDB files include function `libraries`, but
    /// the import skips them.
    pub(super) fn notes(&self, libraries: u64) -> Vec<String> {
        let Self { versioned_keys, users, caches, indexes } = self;
        let mut notes = Vec::new();
        for (count, what) in [
            (*versioned_keys, "versioned keys"),
            (libraries, "function libraries"),
            (*users, "users"),
            (*caches, "entries of the cache list"),
        ] {
            if count > 0 {
                notes.push(format!(
                    "{count} {what} were skipped; only a full `quorate backup restore` restores \
                     them"
                ));
            }
        }
        if !indexes.is_empty() {
            notes.push(format!(
                "{} search indexes were skipped; create each index that FT._LIST does not \
                 show:\n  {}",
                indexes.len(),
                indexes.join("\n  ")
            ));
        }
        notes
    }
}
