//! Estimates what a write costs. One unit is a byte of the log, and execution time is converted at
//! a fixed rate. The rate need not be exact, because the window adapts to the measured latency.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::command::Flags;
use quorate_api::delivery::is_return;
use quorate_api::load::is_urgent;
use quorate_api::{Args, CommandId as Id, Spec, Transaction};
use xxhash_rust::xxh3::xxh3_64;

use crate::encoding::entry::{Part, PartDecoder};

/// The admission cost of a microsecond of execution, which is about what a simple command takes.
const MICROSECOND_COST: u32 = 64;
/// The cost of a script that is too short to be timed.
const SCRIPT_COST: u32 = 4 * MICROSECOND_COST;
/// The cost of indexing one byte of a document whose words are indexed. Pure text costs more, but a
/// document can also consist mostly of a vector.
const INDEXED_BYTE_COST: u32 = 8;
/// The commands whose execution time does not follow from their size.
const TIMED: Flags = Flags::TRIED.with(Flags::COPIES).with(Flags::WALKS);
/// A script's cost estimate is looked up by a hash of the script's length and this many of its last
/// bytes.
const HASHED_BYTES_MAX: usize = 240;
/// The maximum number of scripts and commands whose execution time is remembered.
const ESTIMATES_MAX: usize = 4096;

/// The estimated cost and the priority of a write. A write with the default value costs nothing,
/// and never waits for admission.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriteCostEstimate {
    /// The cost without the execution time.
    pub(super) cost: u32,
    /// A hash shared by writes that probably take equally long. 0 if the write is always short.
    pub(super) signature: u32,
    pub(super) is_script: bool,
    /// The write keeps a lease or the cluster working, or lets an administrator stop the load.
    pub(super) is_urgent: bool,
}

impl WriteCostEstimate {
    /// Returns the cost and priority of a command. `spec` is the result of [`Spec::asked_for`].
    #[inline]
    pub(crate) fn of_command(spec: &Spec, args: Args<'_>) -> Self {
        let bytes = u32::try_from(args.payload_bytes()).unwrap_or(u32::MAX);
        let demand = Self { cost: bytes.saturating_add(MICROSECOND_COST), ..Self::default() };
        if spec.flags.has(TIMED | Flags::INTERNAL | Flags::BLOCKING | Flags::ADMIN) {
            return demand.of_special_command(spec, args);
        }
        demand
    }

    /// Like [`WriteCostEstimate::of_command`], for a single command that this node has encoded.
    pub(crate) fn of_encoded(bytes: &[u8]) -> Self {
        let mut parts = PartDecoder::bare(bytes, Vec::new());
        let Ok(Some(Part::Command(command))) = parts.next() else {
            unreachable!("the bytes are a single command")
        };
        Self::of_command(command.spec, parts.args(&command))
    }

    /// Adds the cost of indexing the words of the document that a command with `args` writes.
    pub(crate) fn add_indexing(&mut self, args: Args<'_>) {
        let bytes = u32::try_from(args.payload_bytes()).unwrap_or(u32::MAX);
        self.cost = self.cost.saturating_add(bytes.saturating_mul(INDEXED_BYTE_COST));
    }

    #[inline(never)]
    fn of_special_command(self, spec: &Spec, args: Args<'_>) -> Self {
        // A blocking command, or one that puts a popped element back, costs nothing. A blocked
        // command must not occupy the admission window, and a session has at most one.
        if spec.may_wait(args) || is_return(spec.id) {
            return Self::default();
        }
        let is_urgent = is_urgent(spec.id);
        if !spec.flags.has(TIMED) {
            return Self { is_urgent, ..self };
        }
        let is_script = matches!(spec.id, Id::Eval | Id::Evalsha | Id::Fcall);
        let name = if is_script { args.at(1) } else { spec.name.as_bytes() };
        let (_, tail) = name.split_at(name.len().saturating_sub(HASHED_BYTES_MAX));
        let signature = signature_of(xxh3_64(tail).wrapping_add(name.len() as u64));
        Self { cost: self.cost.saturating_add(SCRIPT_COST), signature, is_script, is_urgent }
    }

    /// Returns the cost and priority of a transaction that writes or watches keys.
    pub(crate) fn of_transaction(transaction: &Transaction) -> Self {
        let watched: usize = transaction.watches.iter().map(|watch| watch.key.len()).sum();
        let mut sum = Self { cost: u32::try_from(watched + 1).unwrap_or(0), ..Self::default() };
        let mut signatures = 0;
        for call in &transaction.calls {
            let one = Self::of_command(call.spec, call.args.as_args());
            sum.cost = sum.cost.saturating_add(one.cost.max(MICROSECOND_COST));
            sum.is_script |= one.is_script;
            signatures += u64::from(one.signature);
        }
        Self { signature: if signatures == 0 { 0 } else { signature_of(signatures) }, ..sum }
    }
}

/// Reduces `hash` to a signature, which is never 0.
fn signature_of(hash: u64) -> u32 {
    u32::try_from(hash % u64::from(u32::MAX)).map_or(1, |remainder| remainder + 1)
}

pub(super) fn cost_of_time(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX).saturating_mul(MICROSECOND_COST)
}

/// The expected cost of executing each script or long command, learned from its previous calls.
#[derive(Debug, Default)]
pub(super) struct CostEstimates {
    by_signature: BTreeMap<u32, u32>,
    /// How many new scripts in a row have recently turned out to be short. This lowers the assumed
    /// cost of a new script, which is otherwise a quarter of the admission window: some programs
    /// generate a new script for each call, and must not be limited to four calls at a time.
    short_newcomers: u32,
}

impl CostEstimates {
    /// Returns the expected execution cost of a write. An unmeasured script costs a quarter of the
    /// admission window, or less if recent new scripts were short.
    pub(super) fn get(&self, demand: WriteCostEstimate, window_size: u64) -> u32 {
        match self.by_signature.get(&demand.signature) {
            Some(cost) => *cost,
            None if demand.is_script => {
                let cost = (window_size / 4).unbounded_shr(self.short_newcomers / 4);
                u32::try_from(cost).unwrap_or(u32::MAX)
            }
            None => 0,
        }
    }

    /// Records the measured `cost` of one call. The estimate is a moving average, because a
    /// short script also appears slow whenever its thread is descheduled.
    pub(super) fn record(&mut self, signature: u32, cost: u32) {
        if let Some(estimate) = self.by_signature.get_mut(&signature) {
            *estimate = cost.midpoint(*estimate);
            return;
        }
        if self.by_signature.len() == ESTIMATES_MAX {
            self.by_signature.clear();
        }
        self.by_signature.insert(signature, cost);
        self.short_newcomers = if cost == 0 { self.short_newcomers.saturating_add(1) } else { 0 };
    }

    pub(super) fn contains(&self, signature: u32) -> bool {
        self.by_signature.contains_key(&signature)
    }

    pub(super) fn distrust_newcomers(&mut self) {
        self.short_newcomers = self.short_newcomers.min(64) / 2;
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::OwnedCall;

    use super::*;

    fn demand(line: &str) -> WriteCostEstimate {
        let call = OwnedCall::new(line.split(' ')).unwrap();
        WriteCostEstimate::of_command(call.spec.asked_for(call.args.as_args()), call.args.as_args())
    }

    #[test]
    fn etcd_keepalives_and_acl_changes_are_urgent_and_blpop_has_no_admission_cost() {
        assert!(demand("VKV.LEASE KEEPALIVE 7").is_urgent && demand("ACL.DELETE u").is_urgent);
        assert!(!demand("SET k v").is_urgent && !demand("VKV.PUT k v").is_urgent);
        assert_eq!(demand("BLPOP q 0").cost, 0);
    }

    #[test]
    fn a_short_script_does_not_lower_the_estimate_of_a_slow_script() {
        let mut estimates = CostEstimates::default();
        let (slow, short) = (demand("EVAL slow 0"), demand("EVAL short 0"));
        estimates.record(short.signature, 0);
        assert_eq!(estimates.get(slow, 4000), 1000);
        estimates.record(slow.signature, 90_000);
        estimates.record(short.signature, 0);
        assert_eq!((estimates.get(slow, 4000), estimates.get(short, 4000)), (90_000, 0));
    }

    #[test]
    fn an_unseen_script_is_estimated_as_cheap_after_many_distinct_fast_scripts() {
        let mut estimates = CostEstimates::default();
        (0..100).for_each(|n| estimates.record(demand(&format!("EVAL {n} 0")).signature, 0));
        assert_eq!(estimates.get(demand("EVAL next 0"), 1 << 20), 0);
    }
}
