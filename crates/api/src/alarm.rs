//! Defines alarms, which report persistent conditions such as refused writes, unsafe backups or a
//! member that cannot catch up (`docs/design/administration.md`). A node raises and clears alarms
//! automatically.

use crate::shards::ShardId;

/// The cause of an alarm. The discriminants must never change, because they are bit positions in
/// the [`AlarmKinds`] that members exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// A member cannot reach a leader.
    NoLeader = 0,
    /// A member is not serving clients. [`crate::Status::trouble`] contains the reason.
    NotServing = 1,
    /// The data exceeds the memory limit, and eviction cannot free enough memory.
    MemoryFull = 2,
    /// A member's disk is full, or too small for more data.
    DiskFull = 3,
    /// A member's disk does not complete its writes.
    DiskStalled = 4,
    /// A member can't open another file for its log.
    OpenFiles = 5,
    /// A long-running script is blocking all writes.
    ScriptBusy = 6,
    /// An import from etcd is unfinished.
    Importing = 7,
    /// The last attempt at a scheduled backup has failed.
    BackupFailed = 8,
    /// No scheduled backup has succeeded for two backup intervals.
    BackupOverdue = 9,
    /// A member stores its backups on the same volume as its data.
    BackupOnDataVolume = 10,
    /// A member keeps falling further behind the leader, or repeatedly needs a snapshot.
    NotCatchingUp = 11,
    /// An operator has raised etcd's alarm NOSPACE.
    RaisedByHand = 12,
    /// A log entry has been waiting to be archived for much longer than the archive interval.
    ArchiveOverdue = 13,
    /// The log archive is missing entries that no backup covers yet.
    ArchiveGap = 14,
    /// A shard split or a replica move has been blocked for some time.
    ShardsBlocked = 15,
    /// A member has recently refused or disconnected a client because its buffer pool was full.
    BuffersFull = 16,
}

impl AlarmKind {
    /// All alarm kinds.
    pub const ALL: [Self; 17] = [
        Self::NoLeader,
        Self::NotServing,
        Self::MemoryFull,
        Self::DiskFull,
        Self::DiskStalled,
        Self::OpenFiles,
        Self::ScriptBusy,
        Self::Importing,
        Self::BackupFailed,
        Self::BackupOverdue,
        Self::BackupOnDataVolume,
        Self::NotCatchingUp,
        Self::RaisedByHand,
        Self::ArchiveOverdue,
        Self::ArchiveGap,
        Self::ShardsBlocked,
        Self::BuffersFull,
    ];

    /// Returns the alarm's name as shown in INFO, JSON, metrics and the log.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoLeader => "no-leader",
            Self::NotServing => "not-serving",
            Self::MemoryFull => "memory-full",
            Self::DiskFull => "disk-full",
            Self::DiskStalled => "disk-stalled",
            Self::OpenFiles => "open-files",
            Self::ScriptBusy => "script-busy",
            Self::Importing => "importing",
            Self::BackupFailed => "backup-failed",
            Self::BackupOverdue => "backup-overdue",
            Self::BackupOnDataVolume => "backup-on-data-volume",
            Self::NotCatchingUp => "not-catching-up",
            Self::RaisedByHand => "raised-by-hand",
            Self::ArchiveOverdue => "archive-overdue",
            Self::ArchiveGap => "archive-gap",
            Self::ShardsBlocked => "shards-blocked",
            Self::BuffersFull => "buffers-full",
        }
    }

    /// True if the alarm means that writes are refused.
    pub fn refuses_writes(self) -> bool {
        self.affects() == "writes"
    }

    /// Returns the area that the alarm affects: `writes`, `backups` or `members`.
    pub fn affects(self) -> &'static str {
        match self {
            Self::BackupFailed
            | Self::BackupOverdue
            | Self::BackupOnDataVolume
            | Self::ArchiveOverdue
            | Self::ArchiveGap => "backups",
            Self::NotCatchingUp | Self::ShardsBlocked | Self::BuffersFull => "members",
            _ => "writes",
        }
    }
}

/// A bit set of alarm kinds. Bits defined only by later versions are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AlarmKinds(pub u64);

impl AlarmKinds {
    /// Returns true if the set contains `kind`.
    pub fn has(self, kind: AlarmKind) -> bool {
        self.0 & (1 << kind as u8) != 0
    }

    /// Adds `kind` if `is_raised`.
    pub fn add_if(&mut self, kind: AlarmKind, is_raised: bool) {
        self.0 |= u64::from(is_raised) << kind as u8;
    }
}

/// Specifies which clients an alarm affects. The widest scope sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmScope {
    /// The alarm affects the clients of all members, as far as the reporting node can tell.
    Cluster,
    /// The alarm affects the clients of some members, including the reporting node.
    ThisNode,
    /// The alarm affects only the clients of other members.
    OtherNodes,
}

impl AlarmScope {
    /// Returns the scope's name in JSON output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::ThisNode => "this-node",
            Self::OtherNodes => "other-nodes",
        }
    }
}

/// An active alarm as seen by one node. A node reports at most one alarm of each kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// The cause of the alarm.
    pub kind: AlarmKind,
    /// The clients that the alarm affects.
    pub scope: AlarmScope,
    /// The names of the members that cause the alarm, such as the members with the lowest memory
    /// limit.
    pub members: Vec<String>,
    /// A one-line description of the problem.
    pub text: String,
    /// A one-line remedy for the operator.
    pub advice: String,
    /// In a sharded cluster, the sorted IDs of the affected Raft groups, which can include the root
    /// group.
    pub shards: Vec<ShardId>,
}

impl Alarm {
    /// Returns true if the alarm affects the root group, which stores the versioned keys. Always
    /// true in an unsharded cluster.
    pub fn is_in_root(&self) -> bool {
        self.shards.first().is_none_or(|first| *first == ShardId::ROOT)
    }
}

/// Returns the CLI command to suggest when `used` bytes are at or near the memory `limit`. The
/// command raises the limit by only about a quarter, because the default limit is already three
/// quarters of the host's memory.
pub fn raising_memory(used: u64, limit: u64) -> String {
    format!("`quorate config set max-memory {}`", raised_limit(used, limit))
}

/// Returns a round size that is at least a quarter above both `used` and `limit`.
pub(crate) fn raised_limit(used: u64, limit: u64) -> String {
    let wanted = used.max(limit).saturating_mul(5) / 4;
    let step = (wanted.next_power_of_two() / 16).max(1 << 20);
    crate::size::show(wanted.next_multiple_of(step))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suggested_memory_limit_is_a_round_size_above_the_usage_and_the_old_limit() {
        for (used, limit, advised) in
            [(0, 1 << 20, "2mb"), (67_111_123, 32 << 20, "88mb"), (11 << 30, 12 << 30, "15gb")]
        {
            assert!(raising_memory(used, limit).ends_with(&format!(" {advised}`")), "{advised}");
        }
    }

    #[test]
    fn each_alarm_kind_has_its_documented_bit_and_a_unique_name() {
        for (bit, kind) in AlarmKind::ALL.into_iter().enumerate() {
            let mut kinds = AlarmKinds::default();
            kinds.add_if(kind, true);
            assert_eq!(kinds.0, 1 << bit);
            let same =
                AlarmKind::ALL.iter().filter(|it| kinds.has(**it) || it.as_str() == kind.as_str());
            assert_eq!(same.count(), 1);
        }
    }
}
