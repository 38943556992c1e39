//! Describes log entries for an operator.

pub mod logged;

use std::fmt::Write as _;

use quorate_api::AdminReply;
use quorate_consensus::log::LogEntry;
use quorate_consensus::{ConfigurationChange, Group, MemberChange, NodeId};

use crate::encoding::entry::{Part, PartDecoder};
use crate::encoding::members::ConfChangeMetadata;

/// The maximum number of commands shown per entry.
const SHOWN_MAX: usize = 64;

/// Returns a human-readable description of a log entry.
pub fn entry(entry: &LogEntry) -> AdminReply {
    let (kind, data) = if Group::is_change(entry.kind) {
        let text = Group::change_of(entry).and_then(|change| self::change(&change, by_id));
        ("configuration", text.unwrap_or_else(|| "unreadable".to_owned()))
    } else if entry.data.is_empty() {
        ("empty", String::new())
    } else {
        ("command", parts(&entry.data))
    };
    AdminReply::LogEntry { index: entry.index.0, term: entry.term.0, kind, data }
}

/// Formats a member by its ID, for use when its name is unknown.
pub(crate) fn by_id(node: NodeId) -> String {
    format!("node {node}")
}

/// Describes a configuration change, including its change to the member table.
pub(crate) fn change(
    change: &ConfigurationChange,
    name: impl Fn(NodeId) -> String,
) -> Option<String> {
    let metadata = ConfChangeMetadata::decode(change.context.clone()).ok()?;
    let mut clauses = Vec::new();
    for step in change.steps.iter().filter(|step| !is_redundant(step, &metadata)) {
        clauses.push(match step {
            MemberChange::AddLearner(node) => format!("{} is a learner", name(*node)),
            MemberChange::Promote(node) => format!("{} is a voter", name(*node)),
            MemberChange::Remove(node) => format!("{} is removed", name(*node)),
            MemberChange::Fork(node) => format!("{} moves to the new shard", name(*node)),
        });
    }
    if change.steps.is_empty() {
        clauses.push("the membership change is complete".to_owned());
    }
    clauses.extend(metadata_change(metadata, name));
    Some(clauses.join("; "))
}

/// Returns whether `step` adds nothing to the description of `metadata`.
fn is_redundant(step: &MemberChange, metadata: &ConfChangeMetadata) -> bool {
    match (step, metadata) {
        // A Raft configuration change needs at least one step, so a change of metadata alone is
        // logged as a no-op promotion of the leader.
        (
            MemberChange::Promote(_),
            ConfChangeMetadata::Format(_)
            | ConfChangeMetadata::Presentation(_)
            | ConfChangeMetadata::Zone(..)
            | ConfChangeMetadata::Policy(..)
            | ConfChangeMetadata::Layout(_)
            | ConfChangeMetadata::OfSplit(_),
        ) => true,
        (MemberChange::Remove(removed), ConfChangeMetadata::Gone(gone)) => removed == gone,
        _ => false,
    }
}

fn metadata_change(
    metadata: ConfChangeMetadata,
    name: impl Fn(NodeId) -> String,
) -> Option<String> {
    Some(match metadata {
        ConfChangeMetadata::Put(node, member) => {
            format!("node {node} is {} at {}", member.name, member.peer_addr)
        }
        ConfChangeMetadata::Gone(node) => format!("{} is removed permanently", name(node)),
        ConfChangeMetadata::Replace(old, new, member) => {
            format!("{} rejoins as node {new}, and was node {old}", member.name)
        }
        ConfChangeMetadata::Succeed(old, new) => format!("{} replaces {}", name(new), name(old)),
        ConfChangeMetadata::Format(format) => format!("the cluster writes format {format}"),
        ConfChangeMetadata::Presentation(presentation) => format!(
            "the cluster writes format {}, with always-primary={} and cluster-direct-routing={}",
            crate::encoding::presentation::PRESENTATION_FORMAT,
            presentation.is_always_primary,
            presentation.has_direct_routing
        ),
        ConfChangeMetadata::Zone(node, zone) => format!("{} is in zone {zone:?}", name(node)),
        ConfChangeMetadata::Policy(Some(policy), _) => format!("the member policy is: {policy}"),
        ConfChangeMetadata::Policy(None, _) => "the member policy is removed".to_owned(),
        ConfChangeMetadata::Reason(_, reason) | ConfChangeMetadata::Forgotten(_, reason) => reason,
        ConfChangeMetadata::Layout(layout) => format!(
            "the shard layout has version {} and {} shards",
            layout.version,
            layout.map.count()
        ),
        ConfChangeMetadata::OfSplit(step) => step.describe(),
        ConfChangeMetadata::None => return None,
    })
}

fn parts(bytes: &[u8]) -> String {
    let Ok((timestamp_ms, _, mut parts)) = PartDecoder::of_entry(bytes, Vec::new()) else {
        return "unreadable".to_owned();
    };
    let mut out = format!("at {timestamp_ms}");
    let mut shown = 0;
    while let Ok(Some(part)) = parts.next() {
        shown += 1;
        if shown > SHOWN_MAX {
            out.push_str("; ...");
            break;
        }
        let all_words =
            || Vec::from_iter(part.commands().iter().map(|it| words(&parts, it))).join(", ");
        // Writing to a string can't fail.
        let written = match &part {
            Part::Command(_) => write!(out, "; {}", all_words()),
            Part::Attempt { .. } => write!(out, "; for one who waits: {}", all_words()),
            Part::Transaction { .. } => write!(out, "; MULTI {} EXEC", all_words()),
            Part::Tried { .. } => write!(out, "; a script: {}", all_words()),
            Part::Once { client, sequence, .. } => {
                write!(out, "; once {} {sequence}", parts.client(*client).escape_ascii())
            }
            Part::Origin { node, .. } => write!(out, "; from node {node}"),
            Part::Housekeep(_) => write!(out, "; housekeeping"),
        };
        debug_assert!(written.is_ok());
    }
    out
}

fn words(parts: &PartDecoder<'_>, command: &crate::encoding::entry::Command) -> String {
    let args = parts.args(command);
    if command.spec.id == quorate_api::CommandId::AclPut {
        // The password hashes must stay secret.
        return format!("ACL.PUT {} ...", args.at(1).escape_ascii());
    }
    let words = args.iter_from(0).map(|arg| {
        let shown = arg.get(..64).unwrap_or(arg).escape_ascii().to_string();
        if arg.len() > 64 { format!("{shown}... ({} bytes)", arg.len()) } else { shown }
    });
    let words: Vec<_> = words.take(16).collect();
    format!("[{}] {}", command.db, words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(steps: Vec<MemberChange>, metadata: &ConfChangeMetadata) -> String {
        let configuration_change = ConfigurationChange { steps, context: metadata.encode() };
        change(&configuration_change, |node| format!("n{node}")).unwrap()
    }

    #[test]
    fn the_description_of_a_member_removal_names_the_member_once() {
        let (steps, gone) =
            (vec![MemberChange::Remove(NodeId(4))], ConfChangeMetadata::Gone(NodeId(4)));
        assert_eq!(text(steps, &gone), "n4 is removed permanently");
    }

    #[test]
    fn a_conf_change_description_omits_a_promotion_that_only_carries_metadata() {
        let promotion = || vec![MemberChange::Promote(NodeId(2))];
        let zone = ConfChangeMetadata::Zone(NodeId(3), "east".to_owned());
        assert_eq!(text(promotion(), &zone), r#"n3 is in zone "east""#);
        assert_eq!(text(promotion(), &ConfChangeMetadata::None), "n2 is a voter");
        let replacement = ConfChangeMetadata::Succeed(NodeId(1), NodeId(2));
        assert_eq!(text(promotion(), &replacement), "n2 is a voter; n2 replaces n1");
    }
}
