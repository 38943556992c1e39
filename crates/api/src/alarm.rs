//! Alarms: the lasting causes for which writes are refused, backups are not safe, or a member does
//! not catch up (`docs/decisions/0052`). A node raises and ends them by itself.

use crate::shards::ShardId;

/// The cause of an alarm. Its number is its bit in [`AlarmKinds`], which members send to each
/// other: it never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// A member reaches no leader.
    NoLeader = 0,
    /// A member answers no client: see [`crate::Status::trouble`].
    NotServing = 1,
    /// The data is beyond the memory limit, and eviction does not help.
    MemoryFull = 2,
    /// A member's disk is full, or too small for more data.
    DiskFull = 3,
    /// A member's disk does not complete its writes.
    DiskStalled = 4,
    /// A member can't open another file for its log.
    OpenFiles = 5,
    /// A script keeps all writes waiting.
    ScriptBusy = 6,
    /// An import from etcd has not ended.
    Importing = 7,
    /// The last attempt at a scheduled backup has failed.
    BackupFailed = 8,
    /// There was no good backup for two intervals.
    BackupOverdue = 9,
    /// A member keeps its backups on the volume of its data.
    BackupOnDataVolume = 10,
    /// A member falls further behind, or needs one snapshot after the other.
    NotCatchingUp = 11,
    /// An operator has raised etcd's alarm NOSPACE.
    RaisedByHand = 12,
    /// An entry has waited for the archive much longer than its interval.
    ArchiveOverdue = 13,
    /// The archive lacks entries that are in no backup yet.
    ArchiveGap = 14,
    /// A split or a move of shards has been blocked for some time.
    ShardsBlocked = 15,
}

impl AlarmKind {
    /// Every kind.
    pub const ALL: [Self; 16] = [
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
    ];

    /// The word for INFO, JSON, metrics and the log.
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
        }
    }

    /// True if the alarm means that writes are refused.
    pub fn refuses_writes(self) -> bool {
        self.affects() == "writes"
    }

    /// `writes`, `backups` or `members`.
    pub fn affects(self) -> &'static str {
        match self {
            Self::BackupFailed
            | Self::BackupOverdue
            | Self::BackupOnDataVolume
            | Self::ArchiveOverdue
            | Self::ArchiveGap => "backups",
            Self::NotCatchingUp | Self::ShardsBlocked => "members",
            _ => "writes",
        }
    }
}

/// A set of kinds. Bits for kinds that only later versions know are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AlarmKinds(pub u64);

impl AlarmKinds {
    /// True if `kind` is in it.
    pub fn has(self, kind: AlarmKind) -> bool {
        self.0 & (1 << kind as u8) != 0
    }

    /// Adds `kind` if `is_raised`.
    pub fn add_if(&mut self, kind: AlarmKind, is_raised: bool) {
        self.0 |= u64::from(is_raised) << kind as u8;
    }
}

/// Whose clients an alarm concerns. The widest scope comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmScope {
    /// The clients of all members, as far as the reporting node can tell.
    Cluster,
    /// The clients of some members, including the reporting node.
    ThisNode,
    /// Only the clients of other members.
    OtherNodes,
}

impl AlarmScope {
    /// The word for JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::ThisNode => "this-node",
            Self::OtherNodes => "other-nodes",
        }
    }
}

/// An alarm, as one node sees it. There is at most one of each kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// Its cause.
    pub kind: AlarmKind,
    /// Whose clients it concerns.
    pub scope: AlarmScope,
    /// The names of the members where the cause is, such as those with the lowest memory limit.
    pub members: Vec<String>,
    /// What is wrong, in one line.
    pub text: String,
    /// The way out, in one line.
    pub advice: String,
    /// With shards: the groups that have it, in order. The root may be one of them.
    pub shards: Vec<ShardId>,
}

impl Alarm {
    /// False if only shards have it. Then it does not concern the versioned keys.
    pub fn is_in_root(&self) -> bool {
        self.shards.first().is_none_or(|first| *first == ShardId::ROOT)
    }
}

/// The command that raises a memory limit which `used` bytes have reached, or nearly. It adds only
/// a quarter, because the default limit already has three quarters of the machine's memory.
pub fn raising_memory(used: u64, limit: u64) -> String {
    let wanted = used.max(limit).saturating_mul(5) / 4;
    let step = (wanted.next_power_of_two() / 16).max(1 << 20);
    format!("`quorate config set max-memory {}`", crate::size::show(wanted.next_multiple_of(step)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_limit_is_a_round_size_above_the_data_and_the_old_limit() {
        for (used, limit, advised) in
            [(0, 1 << 20, "2mb"), (67_111_123, 32 << 20, "88mb"), (11 << 30, 12 << 30, "15gb")]
        {
            assert!(raising_memory(used, limit).ends_with(&format!(" {advised}`")), "{advised}");
        }
    }

    #[test]
    fn each_kind_has_its_documented_bit_and_a_word_of_its_own() {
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
