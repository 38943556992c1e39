//! Decides which content an import copies from a Redis server, and reports the content of a running
//! source that the import omits.

use quorate_api::Kind;
use quorate_client::content::{self, Content, Coverage};
use quorate_client::halt::Outcome;
use quorate_client::redis::connection::{Connection, items, text};

use super::options::Options;
use super::search_indexes;

/// Asks the source for one kind of content, and returns notes if the source has such content.
type Probe = fn(&mut Connection) -> Outcome<Vec<String>>;

enum Handling {
    Copied,
    /// The content is copied with `--users`, and reported otherwise.
    CopiedWithUsers(Probe),
    Reported(Probe),
    /// The content is reported if it differs from the cluster's; see [`crate::settings`].
    ReportedIfDifferent,
    /// Only a source that is a Quorate cluster has the content. One note names all such content.
    ReportedForQuorate,
}

fn handling(content: Content) -> Handling {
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
        | Content::Functions => Handling::Copied,
        Content::Users => Handling::CopiedWithUsers(users),
        Content::SearchIndexes => Handling::Reported(indexes),
        Content::Scripts => Handling::Reported(scripts),
        Content::ReplicatedSettings => Handling::ReportedIfDifferent,
        Content::VersionedKeys
        | Content::Leases
        | Content::Roles
        | Content::Caches
        | Content::Quotas
        | Content::NodeSettings
        | Content::Members
        | Content::MemberPolicy
        | Content::ShardLayout => Handling::ReportedForQuorate,
    }
}

/// Returns whether an import from a server that uses the Redis protocol copies `content`.
pub fn coverage(content: Content) -> Coverage {
    match handling(content) {
        Handling::Copied => Coverage::Included,
        Handling::CopiedWithUsers(_) => Coverage::WithFlag("--users"),
        Handling::Reported(_) | Handling::ReportedIfDifferent | Handling::ReportedForQuorate => {
            Coverage::Omitted
        }
    }
}

/// Returns the notes about the content of `source` that the import omits.
pub(crate) fn notes(source: &mut Connection, options: &Options) -> Outcome<Vec<String>> {
    let mut notes = Vec::new();
    for content in Content::all() {
        match handling(content) {
            Handling::CopiedWithUsers(_) if options.users.is_some() => {}
            Handling::CopiedWithUsers(probe) | Handling::Reported(probe) => {
                notes.extend(probe(source)?);
            }
            Handling::Copied | Handling::ReportedIfDifferent | Handling::ReportedForQuorate => {}
        }
    }
    if source.info("server")?.get("quorate_version").is_some() {
        let names =
            content::alternatives(|it| matches!(handling(it), Handling::ReportedForQuorate));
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
