//! Defines the requests on versioned keys, using etcd's field names.

use std::time::Duration;

use bytes::Bytes;

use super::{KeyRange, KeyValue};

/// The direction in which a range is sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// No explicit order, which sorts ascending. As in etcd, the limit is then applied before
    /// sorting, unless the request has a filter.
    #[default]
    None,
    /// Ascending order.
    Ascend,
    /// Descending order.
    Descend,
}

/// The field by which range results are sorted. Ties stay in ascending key order.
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

/// Reads a range of keys (VKV.RANGE). In the numeric fields, 0 means "not set".
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeRequest {
    /// The keys to read.
    pub range: KeyRange,
    /// The maximum number of keys to return.
    pub limit: i64,
    /// The revision at which to read, or 0 for the latest revision.
    pub revision: i64,
    /// Ascending or descending.
    pub sort_order: SortOrder,
    /// The field by which keys are sorted.
    pub sort_target: SortTarget,
    /// Omits the values from the response.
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
    /// Creates a request that reads all keys in `range` at the latest revision.
    pub fn new(range: KeyRange) -> Self {
        Self { range, ..Self::default() }
    }
}

/// VKV.PUT: writes a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    /// The key; not empty.
    pub key: Bytes,
    /// The value to store.
    pub value: Bytes,
    /// The ID of the lease to attach the key to, or 0 for no lease.
    pub lease: i64,
    /// Whether the response includes the previous key-value pair.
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
    /// The keys to delete.
    pub range: KeyRange,
    /// Returns the deleted keys.
    pub prev_kv: bool,
}

/// The comparison operator of a condition. The key's field is the left operand.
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

/// The field of a key to compare, and the value to compare it with. All numeric fields of a missing
/// key are 0.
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
    /// The keys that the condition applies to.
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
    /// The operations to execute if all conditions hold.
    pub success: Vec<Op>,
    /// The operations to execute if any condition fails.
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

/// Discards the history before a revision (VKV.COMPACT).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compact {
    /// The oldest revision that can still be read and watched.
    pub revision: i64,
}

/// Creates a lease (VKV.LEASE GRANT).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    /// The TTL in seconds. A value below [`crate::limits::LEASE_SECONDS_MIN`] is raised to that
    /// minimum.
    pub ttl: i64,
    /// The ID of the new lease, or 0 to let the cluster choose an ID.
    pub id: i64,
}

/// VKV.LEASE REVOKE: ends a lease, and deletes its keys in one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRevoke {
    /// The lease ID.
    pub id: i64,
}

/// Renews a lease for its full TTL (VKV.LEASE KEEPALIVE).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseKeepAlive {
    /// The lease ID.
    pub id: i64,
}

/// Returns the remaining TTL of a lease (VKV.LEASE TTL).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimeToLive {
    /// The lease ID.
    pub id: i64,
    /// Whether the response includes the keys attached to the lease.
    pub keys: bool,
}

/// VKV.LEASE LIST: the ids of all leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseList;

/// Reads the changes to a key range, starting at a revision (VKV.CHANGES). One call scans a bounded
/// part of the history and returns only complete revisions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The keys whose changes are returned.
    pub range: KeyRange,
    /// The first revision to return, or 0 for the revision after the current one.
    pub start_revision: i64,
    /// The number of events after which the response ends at the next revision boundary. With 0,
    /// only the node's own limit applies.
    pub limit: i64,
    /// Whether each event includes the previous key-value pair.
    pub prev_kv: bool,
    /// How long to block if there are no changes. A zero duration blocks indefinitely.
    pub block: Option<Duration>,
}

/// A lease that is imported from another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportedLease {
    /// The lease ID.
    pub id: i64,
    /// The lease's granted TTL in seconds. The TTL restarts when the import completes.
    pub ttl: i64,
}

/// A step of an [`Import`]. Each may be sent again if its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportStep {
    /// Starts the import and discards the data of any unfinished import. The key space must have no
    /// keys or leases, and its revision must be below the import's revision.
    Begin,
    /// Adds a batch of leases and keys.
    Add {
        /// The leases to add. A lease must be added before its keys or in the same batch.
        leases: Vec<ImportedLease>,
        /// Keys, with their revisions, versions and leases.
        kvs: Vec<KeyValue>,
    },
    /// Completes the import and sets the key space's revision to the import's revision. Watches can
    /// start at the following revision.
    End,
    /// Discards the unfinished import, whatever its revision.
    Abort,
}

/// Imports the keys of another cluster, preserving their revisions (VKV.IMPORT). All other requests
/// on versioned keys are refused during the import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// The revision at which the other cluster is read; the same in all steps.
    pub revision: i64,
    /// The import step to execute.
    pub step: ImportStep,
}
