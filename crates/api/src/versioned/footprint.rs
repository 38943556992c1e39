//! The keys that a command reads and writes, in both branches of a transaction. They are needed to
//! check rights, and to read ahead.

use bytes::Bytes;

use super::{KeyRange, Op, Txn, parse};
use crate::{Args, CommandId};

/// Keys that a command names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsedRange {
    /// The keys.
    pub range: KeyRange,
    /// The reply tells what they hold.
    pub reads: bool,
    /// They may be changed.
    pub writes: bool,
}

/// What the arguments of a command name. It is empty if they make no sense, because such a command
/// only answers with an error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Keys and ranges.
    pub ranges: Vec<UsedRange>,
    /// The leases of its puts.
    pub leases: Vec<i64>,
    /// The keys whose values its puts keep.
    pub kept_values: Vec<Bytes>,
    /// A range is read at a given revision.
    pub has_history: bool,
}

impl Footprint {
    /// The footprint of the command `id`. It is empty for leases, compactions and imports.
    pub fn of(id: CommandId, args: Args<'_>) -> Self {
        let mut footprint = Self::default();
        if let Ok(txn) = parse::outline(id, args) {
            footprint.add(txn);
        }
        footprint
    }

    fn add(&mut self, txn: Txn) {
        let read = |range| UsedRange { range, reads: true, writes: false };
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
            self.ranges.push(UsedRange { range, reads, writes: true });
        }
    }
}
