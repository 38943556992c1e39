//! Builds the text of each alarm: the problem, the affected members, and advice for the operator.

use quorate_api::alarm::{Alarm, AlarmKind, AlarmScope, raising_memory};
use quorate_api::backup::History;
use quorate_api::backup::archive::{ArchiveStatus, Gap};
use quorate_api::{CommandId, command, size};
use quorate_consensus::NodeId;
use quorate_replica::Replica;

use crate::archive::Coverage;
use crate::health::gossip::Gossip;
use crate::local::LocalNode;

/// Additional inputs for the messages of backup, archive and shard alarms.
#[derive(Clone, Copy)]
pub(super) struct Details<'a> {
    pub(super) archive: &'a ArchiveStatus,
    pub(super) coverage: &'a Coverage,
    /// The reason why a shard split or move is blocked.
    pub(super) obstacle: Option<&'a str>,
}

/// Builds the message and advice for the alarm `kind`, which the members `raisers` have raised.
pub(super) fn alarm(
    kind: AlarmKind,
    scope: AlarmScope,
    raisers: &[NodeId],
    (local, replica, gossip): (&LocalNode, &Replica, &Gossip),
    details: Details<'_>,
) -> Alarm {
    let history =
        || History::of(&local.identity.cluster.to_string(), replica.keyspace().backups().1);
    let failure = if kind == AlarmKind::BackupFailed { history().failure } else { None };
    let fullest = || Vec::from_iter(gossip.fullest(replica).into_iter().map(|(node, _)| node));
    let members = match kind {
        AlarmKind::MemoryFull => names(replica, &fullest()),
        AlarmKind::BackupFailed => Vec::from_iter(failure.as_ref().map(|it| it.by.clone())),
        AlarmKind::Importing
        | AlarmKind::RaisedByHand
        | AlarmKind::BackupOverdue
        | AlarmKind::ArchiveOverdue
        | AlarmKind::ArchiveGap
        | AlarmKind::ShardsBlocked
        | AlarmKind::NotCatchingUp => Vec::new(),
        _ => names(replica, raisers),
    };
    let (cause, mut advice) = match failure {
        Some(failure) => (
            format!("the last attempt, by {}, reports: {}", failure.by, failure.reason),
            RETRY_ADVICE.to_owned(),
        ),
        None => cause_and_advice(kind, &members, (local, replica, gossip), details),
    };
    if kind == AlarmKind::MemoryFull {
        let mut unreachable = fullest();
        unreachable.retain(|node| *node != replica.node() && !replica.is_reachable(*node));
        let unreachable = names(replica, &unreachable);
        if let Some(first) = unreachable.first() {
            advice += &format!(
                ". There is no answer from {}: start it with a higher max-memory, or run \
                 `quorate member remove {first}`",
                unreachable.join(", ")
            );
        }
    }
    let through = match scope {
        AlarmScope::Cluster => String::new(),
        _ => format!(" through {}", names(replica, raisers).join(", ")),
    };
    let effect = match kind {
        AlarmKind::MemoryFull | AlarmKind::DiskFull => {
            format!("writes{through} are refused if they add data: ")
        }
        AlarmKind::Importing => "versioned keys are refused: ".to_owned(),
        AlarmKind::RaisedByHand => "versioned keys are refused if they add data: ".to_owned(),
        AlarmKind::NotCatchingUp => String::new(),
        AlarmKind::ShardsBlocked => "a split or a move is blocked: ".to_owned(),
        _ if kind.refuses_writes() => format!("writes{through} are refused: "),
        _ => "backups are not safe: ".to_owned(),
    };
    let text = format!("{effect}{cause}").replace(['\r', '\n'], " ");
    Alarm { kind, scope, members, text, advice, shards: Vec::new() }
}

const RETRY_ADVICE: &str = "remove the cause; the members try again by themselves";

fn names(replica: &Replica, nodes: &[NodeId]) -> Vec<String> {
    let mut names = Vec::from_iter(nodes.iter().map(|node| replica.name_of(*node)));
    names.sort();
    names
}

/// Returns the alarm's cause and the advice for the operator. `members` names the affected members.
fn cause_and_advice(
    kind: AlarmKind,
    members: &[String],
    (local, replica, gossip): (&LocalNode, &Replica, &Gossip),
    Details { archive, coverage, obstacle }: Details<'_>,
) -> (String, String) {
    let who = &members.join(", ");
    let plain = |cause: &str, advice: &str| (cause.to_owned(), advice.to_owned());
    match kind {
        AlarmKind::NoLeader => plain(
            &format!("no leader can be reached from {who}"),
            "bring voters back or fix the network, until a majority is reachable; if they are \
             lost for good: `quorate recover --data-dir DIR --dry-run`",
        ),
        AlarmKind::NotServing => {
            let first = members.first().and_then(|name| replica.members().by_name(name));
            let addr = first.map(|(_, it)| it.client_addr.as_str()).filter(|it| !it.is_empty());
            let addr = addr.unwrap_or("HOST:PORT");
            (
                format!("no client is served by {who}"),
                format!("do what `quorate status --addr {addr}` says"),
            )
        }
        AlarmKind::MemoryFull => memory_full(who, (local, replica, gossip)),
        AlarmKind::DiskFull => (
            format!("the disk of {who} is full, or too small for more data"),
            format!("free space on the volume of {who}, enlarge it, or delete data"),
        ),
        AlarmKind::DiskStalled => (
            format!("the disk of {who} does not complete its writes"),
            format!("look at the device of {who}, and at who else uses it"),
        ),
        AlarmKind::OpenFiles => (
            format!("too many files are open on {who} to go on with the log"),
            format!("close connections to {who}, or raise the limit (ulimit -Hn, LimitNOFILE)"),
        ),
        AlarmKind::ScriptBusy => plain(
            &format!("a script has run for too long on {who}"),
            "send SCRIPT KILL to any node",
        ),
        AlarmKind::Importing => plain(
            "an import from etcd has not ended",
            "wait for `quorate import`; if it was killed, run it again, or send VKV.IMPORT ABORT",
        ),
        AlarmKind::RaisedByHand => {
            plain("an operator has raised etcd's alarm NOSPACE", "run `etcdctl alarm disarm`")
        }
        AlarmKind::NotCatchingUp => plain(
            &replica.not_catching_up().unwrap_or_default(),
            "do as it says; the leader goes on trying",
        ),
        AlarmKind::ShardsBlocked => plain(
            obstacle.unwrap_or_default(),
            "remove the cause, and the operation resumes; `quorate shard list` shows its state",
        ),
        AlarmKind::BackupFailed => plain("the last attempt has failed", RETRY_ADVICE),
        AlarmKind::BackupOverdue => {
            coverage.backup_lapse().unwrap_or_else(|| backup_overdue(replica))
        }
        AlarmKind::ArchiveOverdue => {
            coverage.archive_lapse().unwrap_or_else(|| archive_overdue(archive, replica))
        }
        AlarmKind::ArchiveGap => archive_gap(archive),
        AlarmKind::BackupOnDataVolume => plain(
            &format!("on {who} they are on the volume of the data, and would be lost with it"),
            "set backup-to to a directory on another volume, such as an NFS mount, or to \
             s3://BUCKET/PREFIX",
        ),
    }
}

fn backup_overdue(replica: &Replica) -> (String, String) {
    let advice = if replica.format() < command::spec(CommandId::BackupRecord).format {
        "upgrade the other members; until then, use `quorate backup create FILE`"
    } else {
        "remove the cause that the members' logs name; a backup needs a majority, and must take \
         less time than its interval"
    };
    ("there was no good one for two intervals".to_owned(), advice.to_owned())
}

fn archive_overdue(archive: &ArchiveStatus, replica: &Replica) -> (String, String) {
    let cause = "writes have waited for the archive much longer than archive-every";
    let (why, advice) = match &archive.failure {
        _ if replica.format() < crate::archive::FORMAT => (
            format!(", because it needs cluster format {}", crate::archive::FORMAT),
            "upgrade the other members",
        ),
        Some(failure) => (format!("; {failure}"), RETRY_ADVICE),
        None if !archive.is_overdue => {
            (String::new(), "follow the advice of this alarm on a member that has archive-every")
        }
        None => (String::new(), "make the destination or the link to it faster, or write less"),
    };
    (format!("{cause}{why}"), advice.to_owned())
}

fn archive_gap(archive: &ArchiveStatus) -> (String, String) {
    let entries = archive.gap.map_or_else(
        || "entries".to_owned(),
        |Gap { first, last }| format!("entries {first} to {last}"),
    );
    let cause = format!("the archive lacks {entries}, so nothing after them can be restored");
    match &archive.failure {
        Some(failure) => (format!("{cause}; {failure}"), RETRY_ADVICE.to_owned()),
        None => (cause, "wait for the backup that is due when the archive goes on".to_owned()),
    }
}

fn memory_full(
    who: &str,
    (local, replica, gossip): (&LocalNode, &Replica, &Gossip),
) -> (String, String) {
    let policy = replica.keyspace().eviction_policy();
    let (eviction, or_else) = if !policy.evicts() {
        let or_else =
            "; a cache can evict instead: `quorate config set max-memory-policy allkeys-lru`";
        (String::new(), or_else)
    } else if replica.keyspace().can_evict() {
        (", and eviction does not keep up".to_owned(), "; or write less at a time")
    } else {
        let or_else = if policy.is_volatile() { "; only keys with a TTL are evicted" } else { "" };
        (format!(", and {} finds no key to evict", policy.name()), or_else)
    };
    // The disk engine uses memory as a cache, so its memory usage does not indicate the data size.
    let stats = (!local.config.keeps_on_disk()).then(|| replica.keyspace().engine().stats());
    // Base the recommended `max-memory` on the limit of a whole node. A value derived from one
    // shard's share of that limit would lower the limit instead of raising it.
    let fullest = gossip.fullest(replica);
    let smallest = replica.smallest_memory_bytes();
    let limit = fullest.iter().map(|(_, load)| load.limit_bytes).min().unwrap_or(smallest);
    let lowest = if limit == smallest { "the lowest " } else { "" };
    let others = fullest.iter().map(|(_, load)| load.others_bytes).max().unwrap_or(0);
    let needed = stats.map_or(0, |it| it.memory_bytes.saturating_add(others));
    let raise = raising_memory(needed, limit);
    let limit = size::rounded(limit);
    (
        format!("the data has reached {lowest}max-memory, {limit} on {who}{eviction}"),
        format!("delete keys, or run {raise} if the machines have that much memory{or_else}"),
    )
}
