//! Limits the length of transactions on versioned keys (`docs/design/etcd.md`).
//!
//! The node that receives a transaction enforces its own setting. Applying an entry depends only
//! on the cluster format, so members with different settings reach the same state.

use super::{Refusal, parse};
use crate::limits::{TXN_OPS_MAX, TXN_OPS_RAISED_MAX, TXN_OPS_TOTAL_MAX};
use crate::{Args, CommandId, Reply};

/// The first cluster format in which a transaction may exceed [`TxnLimits::DEFAULT`].
pub const LONG_TXN_FORMAT: u64 = 5;

/// How many conditions and operations a transaction may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnLimits {
    per_branch: usize,
}

impl Default for TxnLimits {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl TxnLimits {
    /// etcd's default, which every cluster format supports.
    pub const DEFAULT: Self = Self { per_branch: TXN_OPS_MAX };
    /// The limits for the highest value of `max-txn-ops`.
    pub const HIGHEST: Self = Self { per_branch: TXN_OPS_RAISED_MAX };

    /// Returns the limits for a value of `max-txn-ops`, which is clamped to the supported range.
    pub fn new(per_branch: usize) -> Self {
        Self { per_branch: per_branch.clamp(TXN_OPS_MAX, TXN_OPS_RAISED_MAX) }
    }

    /// The maximum number of conditions, or of operations in one branch.
    pub fn per_branch(self) -> usize {
        self.per_branch
    }

    /// The maximum number of conditions and operations, including nested transactions.
    pub fn total(self) -> usize {
        (self.per_branch * (TXN_OPS_TOTAL_MAX / TXN_OPS_MAX)).min(TXN_OPS_RAISED_MAX)
    }

    /// Returns the error for a transaction that is too long for these limits or for the cluster
    /// format. All other errors are reported when the command is executed.
    #[inline]
    pub fn refusal(self, format: u64, id: CommandId, args: Args<'_>) -> Option<Reply> {
        let is_txn = matches!(id, CommandId::VkvTxn | CommandId::VkvTxnRo | CommandId::VkvTxnDel);
        if !is_txn || args.len() <= TXN_OPS_MAX {
            None
        } else if self.is_exceeded_by(args) {
            Some(Refusal::TooManyOps.into())
        } else if format < LONG_TXN_FORMAT && Self::DEFAULT.is_exceeded_by(args) {
            Some(Reply::err(
                "max-txn-ops has no effect until every member of the cluster runs a version that \
                 supports it: upgrade the other members, and start any that are stopped",
            ))
        } else {
            None
        }
    }

    fn is_exceeded_by(self, args: Args<'_>) -> bool {
        match parse::shape(args, self) {
            Ok(shape) => shape.length > self.per_branch,
            Err(refusal) => refusal == Refusal::TooManyOps,
        }
    }
}
