//! Describes log entries for an operator.

mod excerpt;
pub mod logged;

use std::fmt::Write as _;

use quorate_api::AdminReply;
use quorate_consensus::log::LogEntry;
use quorate_consensus::{ConfigurationChange, Group, MemberChange, NodeId};

use crate::entry::{Part, PartDecoder};
use crate::members::MetadataChange;

/// The maximum number of commands shown per entry.
const SHOWN_MAX: usize = 64;

/// Returns a human-readable description of a log entry.
pub fn entry(entry: &LogEntry) -> AdminReply {
    let (kind, data) = if Group::is_change(entry.kind) {
        let text = Group::change_of(entry).and_then(|change| self::change(&change, number));
        ("configuration", text.unwrap_or_else(|| "unreadable".to_owned()))
    } else if entry.data.is_empty() {
        ("empty", String::new())
    } else {
        ("command", parts(&entry.data))
    };
    AdminReply::LogEntry { index: entry.index.0, term: entry.term.0, kind, data }
}

fn number(node: NodeId) -> String {
    format!("number {node}")
}

/// Describes a configuration change, including its change to the member table.
fn change(change: &ConfigurationChange, name: impl Fn(NodeId) -> String) -> Option<String> {
    let note = MetadataChange::decode(change.context.clone()).ok()?;
    let mut said: Vec<_> = change
        .steps
        .iter()
        .map(|step| match step {
            MemberChange::AddLearner(node) => format!("{} has no vote", name(*node)),
            MemberChange::Promote(node) => format!("{} has a vote", name(*node)),
            MemberChange::Remove(node) => format!("{} leaves", name(*node)),
            MemberChange::Fork(node) => format!("{} forks", name(*node)),
        })
        .collect();
    if change.steps.is_empty() {
        said.push("the change is complete".to_owned());
    }
    match note {
        MetadataChange::Put(node, member) => {
            said.push(format!("number {node} is {} at {}", member.name, member.peer_addr));
        }
        MetadataChange::Gone(node) => said.push(format!("number {node} is gone for good")),
        MetadataChange::Replace(old, new, member) => {
            said.push(format!("number {new} is {}, which was number {old}", member.name));
        }
        MetadataChange::Succeed(old, new) => {
            said.push(format!("number {new} takes the place of {old}"));
        }
        MetadataChange::Format(format) => said.push(format!("the cluster writes format {format}")),
        MetadataChange::Presentation(presentation) => said.push(format!(
            "the cluster writes format {}, with always-primary={} and cluster-direct-routing={}",
            crate::presentation::PRESENTATION_FORMAT,
            presentation.is_always_primary,
            presentation.has_direct_routing
        )),
        MetadataChange::Zone(node, zone) => said.push(format!("number {node} is in zone {zone:?}")),
        MetadataChange::Policy(Some(policy), _) => said.push(format!("the policy is: {policy}")),
        MetadataChange::Policy(None, _) => said.push("there is no policy".to_owned()),
        MetadataChange::Reason(_, reason) | MetadataChange::Forgotten(_, reason) => {
            said.push(reason);
        }
        MetadataChange::Layout(layout) => said.push(format!(
            "the map of shards has version {} and {} shards",
            layout.version,
            layout.map.count()
        )),
        MetadataChange::OfSplit(step) => said.push(step.describe()),
        MetadataChange::None => {}
    }
    Some(said.join("; "))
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
        // Writing to a string can't fail.
        let written = match &part {
            Part::Command(command) => write!(out, "; {}", words(&parts, command)),
            Part::Attempt { command, .. } => {
                write!(out, "; for one who waits: {}", words(&parts, command))
            }
            Part::Transaction { commands, .. } => {
                let inner: Vec<_> = commands.iter().map(|command| words(&parts, command)).collect();
                write!(out, "; MULTI {} EXEC", inner.join(", "))
            }
            Part::Tried { commands, .. } => {
                let inner: Vec<_> = commands.iter().map(|command| words(&parts, command)).collect();
                write!(out, "; a script: {}", inner.join(", "))
            }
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

fn words(parts: &PartDecoder<'_>, command: &crate::entry::Command) -> String {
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
