//! Validates requests on versioned keys without reading stored data. The checks run in the same
//! order as in etcd, so that a request with two mistakes gets the same error as from etcd.

use std::collections::BTreeSet;

use super::{KeyRange, Op, Put, RangeSet, Refusal, Txn, TxnLimits};

impl KeyRange {
    pub(super) fn check(&self) -> Result<(), Refusal> {
        if self.key.is_empty() { Err(Refusal::EmptyKey) } else { Ok(()) }
    }
}

impl Put {
    pub(super) fn check(&self) -> Result<(), Refusal> {
        if self.key.is_empty() {
            Err(Refusal::EmptyKey)
        } else if self.ignore_value && !self.value.is_empty() {
            Err(Refusal::ValueProvided)
        } else if self.ignore_lease && self.lease != 0 {
            Err(Refusal::LeaseProvided)
        } else {
            Ok(())
        }
    }
}

impl Txn {
    pub(super) fn check(&self, limits: TxnLimits) -> Result<(), Refusal> {
        self.check_ops(limits.per_branch())?;
        WriteSet::of(&self.success)?;
        WriteSet::of(&self.failure).map(drop)
    }

    /// A nested transaction may use only the part of the operation limit that its enclosing
    /// transactions have left over.
    fn check_ops(&self, ops_max: usize) -> Result<(), Refusal> {
        let ops = self.compare.len().max(self.success.len()).max(self.failure.len());
        let left = ops_max.checked_sub(ops).ok_or(Refusal::TooManyOps)?;
        self.compare.iter().try_for_each(|compare| compare.range.check())?;
        self.success.iter().chain(&self.failure).try_for_each(|op| match op {
            Op::Range(request) => request.range.check(),
            Op::Put(put) => put.check(),
            Op::DeleteRange(delete) => delete.range.check(),
            Op::Txn(nested) => nested.check_ops(left),
        })
    }
}

/// The keys that one branch of a transaction may put or delete.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: RangeSet,
}

impl<'a> WriteSet<'a> {
    /// Refuses a key that is put twice, or put and deleted. Like etcd, it lets two cases pass: a
    /// deleted range without an end, and a deletion in a later nested transaction than the put.
    fn of(ops: &'a [Op]) -> Result<Self, Refusal> {
        let mut writes = Self::default();
        for op in ops {
            if let Op::DeleteRange(delete) = op
                && *delete.range.range_end != *b"\0"
            {
                writes.deletes.insert(&delete.range);
            }
        }
        for op in ops {
            if let Op::Txn(nested) = op {
                let (mut then, mut other) =
                    (Self::of(&nested.success)?, Self::of(&nested.failure)?);
                then.puts.append(&mut other.puts);
                writes.add(then.puts)?;
                for range in then.deletes.iter().chain(other.deletes.iter()) {
                    writes.deletes.insert(&range);
                }
            }
        }
        let mut own = BTreeSet::new();
        if ops.iter().any(|op| matches!(op, Op::Put(put) if !own.insert(&*put.key))) {
            return Err(Refusal::DuplicateKey);
        }
        writes.add(own).map(|()| writes)
    }

    fn add(&mut self, puts: BTreeSet<&'a [u8]>) -> Result<(), Refusal> {
        if puts.into_iter().any(|key| self.deletes.contains(key) || !self.puts.insert(key)) {
            return Err(Refusal::DuplicateKey);
        }
        Ok(())
    }
}
