//! Reports the result of `backup restore --unsharded`, including the content that needs shards.

use quorate_api::size;
use quorate_client::shown;
use quorate_cluster::content::Content;
use quorate_offline::backup::{OmittedContents, RestoreSummary};
use serde_json::Value;

const NO_EFFECT: &str = "\nThe restored data had no shards, so --unsharded had no effect.\n";
const MERGED: &str = "\nThe new cluster has no shards, so every node stores all data. Check that \
    max-memory and the disk of each node are large enough, and remove the setting `shards`.\n";
const IMPORT: &str = "the progress of an unfinished import, which each shard recorded separately. \
    The imported keys were restored, and can expire. Start the import again.";

/// Returns the output fields that `--unsharded` adds to the fields of a normal restore.
pub(super) fn facts(restored: &RestoreSummary, json: bool) -> Vec<(&'static str, Value)> {
    let mut facts = vec![("merged_shards", restored.verified.shards.into())];
    if json {
        facts.push(("omitted", notes(&restored.omissions).into()));
    }
    facts
}

/// Returns the notice that the text output includes.
pub(super) fn notice(restored: &RestoreSummary) -> String {
    let mut text = if restored.verified.shards == 0 { NO_EFFECT } else { MERGED }.to_owned();
    text.extend(notes(&restored.omissions).iter().map(|note| format!("Omitted: {note}\n")));
    text
}

fn notes(omissions: &OmittedContents) -> Vec<String> {
    let mut notes = Vec::from_iter(Content::all().flat_map(|it| notes_about(it, omissions)));
    if omissions.has_import {
        notes.push(IMPORT.to_owned());
    }
    notes
}

/// Describes each item of `content` that only a restore with shards would keep.
fn notes_about(content: Content, omissions: &OmittedContents) -> Vec<String> {
    match content {
        // Merging the shards copies keys and scripts from every shard, without interpreting the
        // data types. Any new content that shards store needs its own step in
        // `quorate_keyspace::snapshot::Merge`.
        Content::Keys(_) | Content::Scripts => Vec::new(),
        Content::SearchIndexes => {
            omissions.duplicate_indexes.iter().map(|it| describe_index(it)).collect()
        }
        // The root group stores these kinds of content, and merging the shards keeps the root
        // group's records.
        Content::VersionedKeys
        | Content::Leases
        | Content::Functions
        | Content::Users
        | Content::Roles
        | Content::Caches
        | Content::ReplicatedSettings
        | Content::MemberPolicy => Vec::new(),
        Content::Quotas => omissions.quotas.iter().map(describe_quota).collect(),
        // No restore keeps node settings or members, and the user has asked to remove the layout.
        Content::NodeSettings | Content::Members | Content::ShardLayout => Vec::new(),
    }
}

fn describe_quota((namespace, bytes): &(String, u64)) -> String {
    format!(
        "the quota of {} for {namespace}, because a quota requires a shard. Only max-memory now \
         limits these keys.",
        size::rounded(*bytes)
    )
}

fn describe_index(arguments: &[Vec<u8>]) -> String {
    let words = Vec::from_iter(arguments.iter().map(|word| shown::plain(word)));
    format!(
        "a search index whose name another shard also used. Its documents were restored. Create \
         the index again under a new name: FT.CREATE {}",
        words.join(" ")
    )
}
