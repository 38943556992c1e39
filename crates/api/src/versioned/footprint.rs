//! Determines the versioned keys that a command may read or write, including both branches of a
//! transaction. Permission checks and prefetching use the result.

use bytes::Bytes;

use super::{KeyRange, Op, Txn, parse};
use crate::{Args, CommandId};

/// A key range that a command accesses, and the type of access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeAccess {
    /// The accessed keys.
    pub range: KeyRange,
    /// True if the reply reveals information about the keys' contents.
    pub reads: bool,
    /// True if the command may modify the keys.
    pub writes: bool,
}

/// The keys and leases that a command's arguments refer to. The footprint is empty if the arguments
/// are malformed, because such a command only returns an error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessSet {
    /// The keys and ranges that the command accesses.
    pub ranges: Vec<RangeAccess>,
    /// The IDs of the leases to which the command's puts attach keys.
    pub leases: Vec<i64>,
    /// The keys of the puts that keep the existing value (`ignore_value`).
    pub kept_values: Vec<Bytes>,
    /// True if the command reads a range at an explicit revision.
    pub has_history: bool,
}

impl AccessSet {
    /// The footprint of the command `id`. It is empty for leases, compactions and imports.
    pub fn of(id: CommandId, args: Args<'_>) -> Self {
        let mut footprint = Self::default();
        if let Ok(txn) = parse::outline(id, args) {
            footprint.add(txn);
        }
        footprint
    }

    fn add(&mut self, txn: Txn) {
        let read = |range| RangeAccess { range, reads: true, writes: false };
        self.ranges.extend(txn.compare.into_iter().map(|compare| read(compare.range)));
        for op in txn.success.into_iter().chain(txn.failure) {
            let (range, reads) = match op {
                Op::Txn(nested) => {
                    self.add(nested);
                    continue;
                }
                Op::Range(request) => {
                    self.has_history |= request.revision > 0;
                    self.ranges.push(read(request.range));
                    continue;
                }
                Op::Put(put) => {
                    self.leases.extend(Some(put.lease).filter(|lease| *lease != 0));
                    self.kept_values.extend(put.ignore_value.then(|| put.key.clone()));
                    (KeyRange::key(put.key), put.prev_kv)
                }
                Op::DeleteRange(delete) => (delete.range, delete.prev_kv),
            };
            self.ranges.push(RangeAccess { range, reads, writes: true });
        }
    }
}
