//! Decides which content an import copies from a Redis server, and reports the content of a running
//! source that the import omits.

use quorate_api::Kind;
use quorate_client::content::{self, Content, ToolSupport};
use quorate_client::halt::Outcome;
use quorate_client::redis::connection::{Connection, items, text};

use super::options::Options;
use super::search_indexes;

/// Asks the source for one kind of content, and returns notes if the source has such content.
type ContentProbe = fn(&mut Connection) -> Outcome<Vec<String>>;

enum ContentPolicy {
    Copied,
    /// The content is copied with `--users`, and reported otherwise.
    CopiedWithUsers(ContentProbe),
    Reported(ContentProbe),
    /// The content is reported if it differs from the cluster's; see [`crate::settings`].
    ReportedIfDifferent,
    /// Only a source that is a Quorate cluster has the content. One note names all such content.
    ReportedForQuorate,
}

fn handling(content: Content) -> ContentPolicy {
    match content {
        Content::Keys(
            Kind::String
            | Kind::List
            | Kind::Set
            | Kind::Zset
            | Kind::Hash
            | Kind::Stream
            | Kind::Json,
        )
        | Content::Functions => ContentPolicy::Copied,
        Content::Users => ContentPolicy::CopiedWithUsers(users),
        Content::SearchIndexes => ContentPolicy::Reported(indexes),
        Content::Scripts => ContentPolicy::Reported(scripts),
        Content::ReplicatedSettings => ContentPolicy::ReportedIfDifferent,
        Content::VersionedKeys
        | Content::Leases
        | Content::Roles
        | Content::Caches
        | Content::Quotas
        | Content::NodeSettings
        | Content::Members
        | Content::MemberPolicy
        | Content::ShardLayout => ContentPolicy::ReportedForQuorate,
    }
}

/// Returns whether an import from a server that uses the Redis protocol copies `content`.
pub fn coverage(content: Content) -> ToolSupport {
    match handling(content) {
        ContentPolicy::Copied => ToolSupport::Included,
        ContentPolicy::CopiedWithUsers(_) => ToolSupport::WithFlag("--users"),
        ContentPolicy::Reported(_)
        | ContentPolicy::ReportedIfDifferent
        | ContentPolicy::ReportedForQuorate => ToolSupport::Omitted,
    }
}

/// Returns the notes about the content of `source` that the import omits.
pub(crate) fn notes(source: &mut Connection, options: &Options) -> Outcome<Vec<String>> {
    let mut notes = Vec::new();
    for content in Content::all() {
        match handling(content) {
            ContentPolicy::CopiedWithUsers(_) if options.users.is_some() => {}
            ContentPolicy::CopiedWithUsers(probe) | ContentPolicy::Reported(probe) => {
                notes.extend(probe(source)?);
            }
            ContentPolicy::Copied
            | ContentPolicy::ReportedIfDifferent
            | ContentPolicy::ReportedForQuorate => {}
        }
    }
    if source.info("server")?.get("quorate_version").is_some() {
        let names =
            content::alternatives(|it| matches!(handling(it), ContentPolicy::ReportedForQuorate));
        notes.push(format!(
            "the source is a Quorate cluster, and an import does not copy {names}; to copy a whole \
             cluster, use `quorate backup create` and `quorate backup restore`"
        ));
    }
    Ok(notes)
}

fn users(source: &mut Connection) -> Outcome<Vec<String>> {
    let names = source.call(&["ACL", "USERS"])?;
    let count = items(&names).iter().filter_map(text).filter(|name| name != "default").count();
    if count == 0 {
        return Ok(Vec::new());
    }
    let advice = "to copy them, run the same command with --only-users before the cut-over";
    Ok(vec![format!("the source's {count} users are not copied: {advice}")])
}

fn indexes(source: &mut Connection) -> Outcome<Vec<String>> {
    Ok(Vec::from_iter(search_indexes::note(&source.call(&["FT._LIST"])?)))
}

fn scripts(source: &mut Connection) -> Outcome<Vec<String>> {
    let count = source.info("memory")?.number("number_of_cached_scripts").unwrap_or(0);
    if count == 0 {
        return Ok(Vec::new());
    }
    Ok(vec![format!(
        "the source's {count} cached scripts are not copied; a client that receives NOSCRIPT must \
         load its script again, which most libraries do automatically"
    )])
}
