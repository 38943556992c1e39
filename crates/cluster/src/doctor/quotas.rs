//! Reports the usage of each memory quota, and names the namespaces that are full.

use quorate_api::quota::{QuotaState, QuotaUsage};
use quorate_api::size;

use super::finding::{Finding, Severity};
use super::report::Report;
use super::shard::Shard;

/// Returns one finding for each namespace that has a quota.
pub(super) fn findings(answered: &[&Report]) -> Vec<Finding> {
    let of_shard =
        |shard: &Shard| Some(judge(shard.namespace_label.as_ref()?, shard.quota.as_ref()?));
    Shard::among(answered).into_iter().filter_map(of_shard).collect()
}

fn judge(keys: &str, usage: &QuotaUsage) -> Finding {
    let &QuotaUsage { quota_bytes, used_bytes, state, ref remedy } = usage;
    let raise = format!("consume or delete these keys, or run `{remedy}`");
    let (state, effect, advice) = match state {
        QuotaState::Ok => (Severity::Well, "", String::new()),
        QuotaState::Evicting => (Severity::Well, ", and evicts keys at the quota", String::new()),
        QuotaState::NearlyFull => {
            (Severity::Advice, ", and one of its shards is nearly full", raise)
        }
        QuotaState::Full if used_bytes < quota_bytes => {
            (Severity::Wrong, ", but one shard has filled its part and refuses to add data", raise)
        }
        QuotaState::Full => (Severity::Wrong, ", so writes that add data are refused", raise),
        QuotaState::NotEnforced => (
            Severity::Advice,
            ", but the quota has no effect, because all members use the disk engine",
            format!("run `{remedy}`"),
        ),
    };
    let (used, quota) = (size::rounded(used_bytes), size::rounded(quota_bytes));
    Finding::new("quota", state, format!("{keys} uses {used} of {quota}{effect}"), advice)
}
