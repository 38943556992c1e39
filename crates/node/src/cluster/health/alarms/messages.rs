//! Builds the text of each alarm: the problem, the affected members, and advice for the operator.

use quorate_api::alarm::{Alarm, AlarmKind, AlarmScope, raising_memory};
use quorate_api::backup::History;
use quorate_api::backup::archive::{ArchiveStatus, Gap};
use quorate_api::{CommandId, command, size};
use quorate_consensus::NodeId;
use quorate_replica::Replica;

use crate::cluster::archive::CoverageTracker;
use crate::cluster::health::gossip::Gossip;
use crate::cluster::health::isolation::reaches_majority;
use crate::context::local::LocalNode;

/// Additional inputs for the messages of backup, archive and shard alarms.
#[derive(Clone, Copy)]
pub(super) struct MessageInputs<'a> {
    pub(super) archive: &'a ArchiveStatus,
    pub(super) coverage: &'a CoverageTracker,
    /// The reason why a shard split or move is blocked.
    pub(super) obstacle: Option<&'a str>,
    /// The limits of this node's buffer pool that clients have reached recently.
    pub(super) refusals: &'a [&'a str],
}

/// Builds the message and advice for the alarm `kind`, which the members `raisers` have raised.
pub(super) fn alarm(
    kind: AlarmKind,
    scope: AlarmScope,
    raisers: &[NodeId],
    (local, replica, gossip): (&LocalNode, &Replica, &Gossip),
    details: MessageInputs<'_>,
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
            format!("the last attempt, by {}, failed: {}", failure.by, failure.reason),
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
                ". There is no response from {}: restart that member with a higher max-memory, or \
                 run `quorate member remove {first}`",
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
        AlarmKind::Importing => "requests for versioned keys are refused: ".to_owned(),
        AlarmKind::RaisedByHand => {
            "writes to versioned keys are refused if they add data: ".to_owned()
        }
        AlarmKind::NotCatchingUp | AlarmKind::BuffersFull => String::new(),
        AlarmKind::ShardsBlocked => "a shard split or move is blocked: ".to_owned(),
        _ if kind.refuses_writes() => format!("writes{through} are refused: "),
        _ => "backups are not safe: ".to_owned(),
    };
    let text = format!("{effect}{cause}").replace(['\r', '\n'], " ");
    Alarm { kind, scope, members, text, advice, shards: Vec::new() }
}

const RETRY_ADVICE: &str = "fix the cause; the members retry automatically";

fn names(replica: &Replica, nodes: &[NodeId]) -> Vec<String> {
    let mut names = Vec::from_iter(nodes.iter().map(|node| replica.name_of(*node)));
    names.sort();
    names
}

/// Describes the alarm `buffers-full`. The node `own` knows only its own `refusals`.
fn buffers_full(who: &str, own: &str, refusals: &[&str]) -> (String, String) {
    let mut cause = format!(
        "clients of {who} were refused or disconnected in the last five minutes for lack of buffer \
         memory"
    );
    if !refusals.is_empty() {
        cause += &format!(": {own} has reached its limit on {}", refusals.join(" and "));
    }
    let advice = "raise max-memory, or use more nodes; for slow subscribers, raise \
                  client-output-buffer-limit";
    (cause, advice.to_owned())
}

/// Returns the alarm's cause and the advice for the operator. `members` names the affected members.
fn cause_and_advice(
    kind: AlarmKind,
    members: &[String],
    (local, replica, gossip): (&LocalNode, &Replica, &Gossip),
    MessageInputs { archive, coverage, obstacle, refusals }: MessageInputs<'_>,
) -> (String, String) {
    let who = &members.join(", ");
    let plain = |cause: &str, advice: &str| (cause.to_owned(), advice.to_owned());
    match kind {
        AlarmKind::NoLeader if reaches_majority(replica) => plain(
            &format!("no leader can be reached from {who}"),
            "run `quorate doctor`, and check the links, clocks and disks of the voters",
        ),
        AlarmKind::NoLeader => plain(
            &format!("no leader can be reached from {who}"),
            "restart the failed voters or fix the network until a majority is reachable; if the \
             voters are permanently lost, start with `quorate recover --data-dir DIR --dry-run`",
        ),
        AlarmKind::NotServing => {
            let first = members.first().and_then(|name| replica.members().by_name(name));
            let addr = first.map(|(_, it)| it.client_addr.as_str()).filter(|it| !it.is_empty());
            let addr = addr.unwrap_or("HOST:PORT");
            (
                format!("clients are not being served by {who}"),
                format!("run `quorate status --addr {addr}` and follow its advice"),
            )
        }
        AlarmKind::MemoryFull => memory_full(who, (local, replica, gossip)),
        AlarmKind::DiskFull => (
            format!("the disk of {who} is full, or too small for more data"),
            format!("free space on the volume of {who}, enlarge the volume, or delete data"),
        ),
        AlarmKind::DiskStalled => (
            format!("disk writes are stalled on {who}"),
            format!("check the storage device of {who}, and its I/O load from other processes"),
        ),
        AlarmKind::OpenFiles => (
            format!("too many files are open on {who}, so the Raft log can't be written"),
            format!("close connections to {who}, or raise the limit (ulimit -Hn, LimitNOFILE)"),
        ),
        AlarmKind::BuffersFull => buffers_full(who, &replica.name_of(replica.node()), refusals),
        AlarmKind::ScriptBusy => plain(
            &format!("a script has run for too long on {who}"),
            "send SCRIPT KILL to any node",
        ),
        AlarmKind::Importing => plain(
            "an import from etcd has not ended",
            "wait for `quorate import`; if it was killed, run it again, or send VKV.IMPORT ABORT",
        ),
        AlarmKind::RaisedByHand => {
            plain("an operator has raised the etcd NOSPACE alarm", "run `etcdctl alarm disarm`")
        }
        AlarmKind::NotCatchingUp => plain(
            &replica.not_catching_up().unwrap_or_default(),
            "fix the cause described in this alarm; the leader keeps retrying",
        ),
        AlarmKind::ShardsBlocked => plain(
            obstacle.unwrap_or_default(),
            "fix the cause, and the operation resumes; `quorate shard list` shows its state",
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
            &format!("on {who}, backups are on the data volume and would be lost with it"),
            "set backup-to to a directory on another volume, such as an NFS mount, or to \
             s3://BUCKET/PREFIX",
        ),
    }
}

fn backup_overdue(replica: &Replica) -> (String, String) {
    let advice = if replica.format() < command::spec(CommandId::BackupRecord).format {
        "upgrade the other members; until then, use `quorate backup create FILE`"
    } else {
        "check the members' logs for the cause; a backup requires a majority of the voters, and \
         must finish within the backup interval"
    };
    ("no scheduled backup has succeeded for two backup intervals".to_owned(), advice.to_owned())
}

fn archive_overdue(archive: &ArchiveStatus, replica: &Replica) -> (String, String) {
    let cause = "writes have been waiting to be archived for much longer than archive-every";
    let (why, advice) = match &archive.failure {
        _ if replica.format() < crate::cluster::archive::FORMAT => (
            format!(
                ", because archiving requires cluster format {}",
                crate::cluster::archive::FORMAT
            ),
            "upgrade the other members",
        ),
        Some(failure) => (format!("; {failure}"), RETRY_ADVICE),
        None if !archive.is_overdue => (
            String::new(),
            "check this alarm on a member that has archive-every set, and follow the advice shown \
             there",
        ),
        None => (
            String::new(),
            "use a faster backup location or network link, or reduce the write rate",
        ),
    };
    (format!("{cause}{why}"), advice.to_owned())
}

fn archive_gap(archive: &ArchiveStatus) -> (String, String) {
    let entries = archive.gap.map_or_else(
        || "entries".to_owned(),
        |Gap { first, last }| format!("entries {first} to {last}"),
    );
    let cause = format!("the archive is missing {entries}, so later writes can't be restored");
    match &archive.failure {
        Some(failure) => (format!("{cause}; {failure}"), RETRY_ADVICE.to_owned()),
        None => (
            cause,
            "wait for the full backup that starts automatically when archiving resumes".to_owned(),
        ),
    }
}

fn memory_full(
    who: &str,
    (local, replica, gossip): (&LocalNode, &Replica, &Gossip),
) -> (String, String) {
    let policy = replica.keyspace().eviction_policy();
    let (eviction, or_else) = if !policy.evicts() {
        let or_else = "; if the cluster is a cache, enable eviction: `quorate config set \
            max-memory-policy allkeys-lru`";
        (String::new(), or_else)
    } else if replica.keyspace().can_evict() {
        (", and eviction does not keep up".to_owned(), "; or reduce the write rate")
    } else if !replica.keyspace().caches().is_empty() {
        let or_else = "; only keys that match `quorate cache list` are evicted";
        (format!(", and {} cannot free enough cache keys", policy.name()), or_else)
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
        format!("delete keys, or run {raise} if the hosts have that much memory{or_else}"),
    )
}
