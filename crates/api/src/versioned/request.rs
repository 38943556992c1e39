//! The requests, with the fields and names that etcd gives them.

use std::time::Duration;

use bytes::Bytes;

use super::{KeyRange, KeyValue};

/// The direction in which a range is sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// Ascending. As in etcd, a limit is then applied before sorting, unless there is a filter.
    #[default]
    None,
    /// The lowest first.
    Ascend,
    /// The highest first.
    Descend,
}

/// What a range is sorted by. Ties stay in ascending order of their keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// The version.
    Version,
    /// The create revision.
    Create,
    /// The mod revision.
    Mod,
    /// The value.
    Value,
}

/// VKV.RANGE: reads keys. A number that is 0 is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeRequest {
    /// Which keys.
    pub range: KeyRange,
    /// The most keys to return.
    pub limit: i64,
    /// The revision at which to read, instead of the present.
    pub revision: i64,
    /// Ascending or descending.
    pub sort_order: SortOrder,
    /// The field by which keys are sorted.
    pub sort_target: SortTarget,
    /// Leaves the values out.
    pub keys_only: bool,
    /// Returns only the count.
    pub count_only: bool,
    /// Leaves out keys with a lower mod revision. No filter changes the count.
    pub min_mod_revision: i64,
    /// Leaves out keys with a higher mod revision.
    pub max_mod_revision: i64,
    /// Leaves out keys with a lower create revision.
    pub min_create_revision: i64,
    /// Leaves out keys with a higher create revision.
    pub max_create_revision: i64,
}

impl RangeRequest {
    /// All present keys of `range`.
    pub fn new(range: KeyRange) -> Self {
        Self { range, ..Self::default() }
    }
}

/// VKV.PUT: writes a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    /// The key; not empty.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// The lease with which the key ends, or 0.
    pub lease: i64,
    /// Returns what the key held before.
    pub prev_kv: bool,
    /// Keeps the value of the key, which must exist.
    pub ignore_value: bool,
    /// Keeps the lease of the key, which must exist.
    pub ignore_lease: bool,
}

impl Put {
    /// A put without a lease.
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { key: key.into(), value: value.into(), ..Self::default() }
    }
}

/// VKV.DEL: deletes keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteRange {
    /// Which keys.
    pub range: KeyRange,
    /// Returns the deleted keys.
    pub prev_kv: bool,
}

/// How a key's field relates to the given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareOp {
    /// `=`.
    Equal,
    /// `>`.
    Greater,
    /// `<`.
    Less,
    /// `!=`.
    NotEqual,
}

/// The field to compare, and what with. The numbers of an absent key are 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompareTarget {
    /// The version.
    Version(i64),
    /// The create revision.
    Create(i64),
    /// The mod revision.
    Mod(i64),
    /// The value. For an absent key, every such comparison is false.
    Value(Bytes),
    /// The lease.
    Lease(i64),
}

/// A condition that must hold for each key of a range. A range without keys is like an absent key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// Which keys.
    pub range: KeyRange,
    /// The field of the key that is compared, with the value that it is compared to.
    pub target: CompareTarget,
    /// Equal, unequal, greater or less.
    pub op: CompareOp,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// A read. It sees the transaction's earlier writes.
    Range(RangeRequest),
    /// A put.
    Put(Put),
    /// A deletion.
    DeleteRange(DeleteRange),
    /// A nested transaction. Its conditions are evaluated before anything is written.
    Txn(Txn),
}

/// VKV.TXN: conditions and operations. All its writes get one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions.
    pub compare: Vec<Compare>,
    /// What is done if all of them hold.
    pub success: Vec<Op>,
    /// What is done otherwise.
    pub failure: Vec<Op>,
}

impl Txn {
    /// True if `test` holds for an operation of either branch, at any depth.
    pub fn any(&self, test: &mut impl FnMut(&Op) -> bool) -> bool {
        let mut ops = self.success.iter().chain(&self.failure);
        ops.any(|op| test(op) || matches!(op, Op::Txn(nested) if nested.any(test)))
    }

    /// True if no branch writes.
    pub fn is_read_only(&self) -> bool {
        !self.any(&mut |op| matches!(op, Op::Put(_) | Op::DeleteRange(_)))
    }
}

/// VKV.COMPACT: gives up the history before a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compact {
    /// The oldest revision that can still be read and watched.
    pub revision: i64,
}

/// VKV.LEASE GRANT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    /// Seconds. Fewer than [`crate::limits::LEASE_SECONDS_MIN`] are raised to that.
    pub ttl: i64,
    /// Its id; with 0, the cluster chooses one.
    pub id: i64,
}

/// VKV.LEASE REVOKE: ends a lease, and deletes its keys in one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRevoke {
    /// The lease.
    pub id: i64,
}

/// VKV.LEASE KEEPALIVE: gives a lease its whole TTL again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseKeepAlive {
    /// The lease.
    pub id: i64,
}

/// VKV.LEASE TTL: how long a lease has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimeToLive {
    /// The lease.
    pub id: i64,
    /// Also returns its keys.
    pub keys: bool,
}

/// VKV.LEASE LIST: the ids of all leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseList;

/// VKV.CHANGES: the events of a range from a revision on, in whole revisions. One call looks at a
/// bounded part of the history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Which keys.
    pub range: KeyRange,
    /// The first revision; with 0, the next one.
    pub start_revision: i64,
    /// No further revision is begun after this many events; 0: only the node's own limit.
    pub limit: i64,
    /// Also returns what each key held before.
    pub prev_kv: bool,
    /// How long to wait if nothing has changed; zero: without end.
    pub block: Option<Duration>,
}

/// A lease of another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportedLease {
    /// Its id.
    pub id: i64,
    /// The seconds that it was granted. They begin anew when the import ends.
    pub ttl: i64,
}

/// A step of an [`Import`]. Each may be sent again if its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportStep {
    /// Starts the import, and discards what an unfinished one has written. The key space must have
    /// no keys or leases, and a revision below the import's.
    Begin,
    /// Adds a piece.
    Add {
        /// Leases. They must come before their keys, or in the same piece.
        leases: Vec<ImportedLease>,
        /// Keys, with their revisions, versions and leases.
        kvs: Vec<KeyValue>,
    },
    /// Sets the counter to the import's revision. Watches can start at the next one.
    End,
    /// Discards the unfinished import, whatever its revision.
    Abort,
}

/// VKV.IMPORT: takes the keys of another cluster with their revisions. From its beginning to its
/// end, all other requests are refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// The revision at which the other cluster is read; the same in all steps.
    pub revision: i64,
    /// What to do.
    pub step: ImportStep,
}
