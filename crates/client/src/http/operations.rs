//! Defines the administrative operations of the `/v1` API, each with its route, request body and
//! response type.

use std::time::Duration;

use quorate_api::prefix::Prefix;
use quorate_api::shards::Slots;
use quorate_api::{MemberPolicy, QuorumCheck};
use quorate_cluster::documents::binary::JsonBytes;
use quorate_cluster::documents::changes::{BalanceResponse, Changes};
use quorate_cluster::documents::keys::{KeyPage, ListedKey, MemoryUsages};
use quorate_cluster::documents::members::Membership;
use quorate_cluster::documents::memory::{CacheList, QuotaList};
use quorate_cluster::documents::node::Node;
use quorate_cluster::documents::plan::Plan;
use quorate_cluster::documents::policy::PolicyView;
use quorate_cluster::documents::prefix::Prefixes;
use quorate_cluster::documents::shards::ShardList;
use quorate_cluster::plan::{NamespaceChange, ProposalFilter};
use serde_json::{Value, json};

use super::{EmptyResponse, Operation, percent_encoded, segment};

/// Adds a field to the JSON object `body`. Optional fields are omitted instead of being null,
/// because earlier releases reject unknown fields.
fn with_field(mut body: Value, name: &str, value: Option<Value>) -> Value {
    if let (Some(fields), Some(value)) = (body.as_object_mut(), value) {
        fields.insert(name.to_owned(), value);
    }
    body
}

fn member_path(member: &str) -> String {
    format!("/v1/cluster/members/{}", segment(member))
}

fn force_query(quorum_check: QuorumCheck) -> &'static str {
    if quorum_check == QuorumCheck::Force { "?force=true" } else { "" }
}

/// Reads the node's local view.
pub fn node() -> Operation<Node> {
    Operation::new("GET /v1/node", Value::Null)
}

/// Reads the members, as the leader sees them.
pub fn members() -> Operation<Membership> {
    Operation::new("GET /v1/cluster/members", Value::Null)
}

/// Adds the node at `addr`, provided that the node has the name `id`.
pub fn add_member(addr: &str, id: Option<&str>, is_learner: bool) -> Operation<EmptyResponse> {
    let body = json!({ "addr": addr, "learner": is_learner });
    Operation::new("POST /v1/cluster/members", with_field(body, "id", id.map(Value::from)))
}

/// Replaces `member` with the node at `addr`, provided that the node has the name `id`.
pub fn replace_member(member: &str, addr: &str, id: Option<&str>) -> Operation<EmptyResponse> {
    let body = with_field(json!({ "addr": addr }), "id", id.map(Value::from));
    Operation::new(format!("POST {}/replace", member_path(member)), body)
}

/// Makes `member` a voter once it has caught up.
pub fn promote_member(member: &str) -> Operation<EmptyResponse> {
    Operation::new(format!("POST {}/promote", member_path(member)), Value::Null)
}

/// Makes `member` a learner.
pub fn demote_member(member: &str, quorum_check: QuorumCheck) -> Operation<EmptyResponse> {
    let line = format!("POST {}/demote{}", member_path(member), force_query(quorum_check));
    Operation::new(line, Value::Null)
}

/// Removes `member` permanently.
pub fn remove_member(member: &str, quorum_check: QuorumCheck) -> Operation<EmptyResponse> {
    Operation::new(
        format!("DELETE {}{}", member_path(member), force_query(quorum_check)),
        Value::Null,
    )
}

/// Transfers leadership to the member `to`, or else to the most up-to-date voter.
pub fn transfer_leadership(to: Option<&str>) -> Operation<EmptyResponse> {
    Operation::new("POST /v1/cluster/transfer", to.map_or(Value::Null, |to| json!({ "to": to })))
}

/// Replaces the member policy.
pub fn set_policy(policy: &MemberPolicy) -> Operation<EmptyResponse> {
    Operation::new("PUT /v1/cluster/policy", json!(PolicyView::from(policy)))
}

/// Removes the member policy.
pub fn remove_policy() -> Operation<EmptyResponse> {
    Operation::new("DELETE /v1/cluster/policy", Value::Null)
}

/// Reads the shards, as the node sees them.
pub fn shards() -> Operation<ShardList> {
    Operation::new("GET /v1/cluster/shards", Value::Null)
}

/// Reads the shard layout, and the splits and moves in progress.
pub fn changes() -> Operation<Changes> {
    Operation::new("GET /v1/cluster/shards/changes", Value::Null)
}

/// A request for more shards.
#[derive(Clone, Copy, Debug)]
pub enum GrowRequest<'a> {
    /// Gives a namespace this number of shards, and creates the namespace if necessary.
    Namespace {
        /// The prefixes of the namespace, or none for the default namespace.
        prefixes: &'a [Prefix],
        /// The number of shards.
        shards: u64,
        /// True to skip the checks that an operator may override.
        force: bool,
    },
    /// Moves these slots of the default namespace to a new shard.
    Slots(&'a Slots),
}

impl GrowRequest<'_> {
    /// Starts the splits.
    pub fn start(self) -> Operation<EmptyResponse> {
        self.with_query("")
    }

    /// Runs the cluster's checks for the splits, and changes nothing.
    pub fn dry_run(self) -> Operation<EmptyResponse> {
        self.with_query("?dry_run=true")
    }

    fn with_query(self, query: &str) -> Operation<EmptyResponse> {
        let (action, body) = match self {
            Self::Namespace { prefixes, shards, force } => {
                let named = (!prefixes.is_empty()).then(|| json!(Prefixes::from(prefixes)));
                ("grow", with_field(json!({ "shards": shards, "force": force }), "prefixes", named))
            }
            Self::Slots(slots) => ("split", json!({ "slots": slots.to_string() })),
        };
        Operation::new(format!("POST /v1/cluster/shards/{action}{query}"), body)
    }
}

/// Plans moves that distribute the shards evenly, and starts them unless this is a dry run.
pub fn balance(is_dry_run: bool) -> Operation<BalanceResponse> {
    Operation::new(format!("POST /v1/cluster/shards/balance?dry_run={is_dry_run}"), Value::Null)
}

/// Cancels the splits and moves that can still be cancelled.
pub fn cancel_changes() -> Operation<EmptyResponse> {
    Operation::new("POST /v1/cluster/shards/cancel", Value::Null)
}

/// Abandons the current split, and loses the writes of its new shard.
pub fn adopt_split() -> Operation<EmptyResponse> {
    Operation::new("POST /v1/cluster/shards/adopt?force=true", Value::Null)
}

fn watch_traffic(duration: Duration, body: Value) -> Operation<Plan> {
    let watch_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let body = with_field(body, "watch_ms", Some(watch_ms.into()));
    Operation::new("POST /v1/cluster/shards/plan", body)
}

/// Watches the traffic for `duration`, and proposes splits.
pub fn plan_splits(duration: Duration, selection: ProposalFilter) -> Operation<Plan> {
    let all = (selection == ProposalFilter::All).then_some(true.into());
    watch_traffic(duration, with_field(json!({}), "all", all))
}

/// Watches the traffic for `duration`, and reports the requests that `change` would break.
pub fn check_split(duration: Duration, change: NamespaceChange<'_>) -> Operation<Plan> {
    let prefixes = Prefixes::from(change.prefixes);
    watch_traffic(duration, json!({ "prefixes": prefixes, "spread": change.spreads }))
}

/// Reads the list of cache prefixes, whose keys may be evicted.
pub fn caches() -> Operation<CacheList> {
    Operation::new("GET /v1/cluster/caches", Value::Null)
}

/// Adds `prefixes` to the cache list.
pub fn add_caches(prefixes: &[Prefix]) -> Operation<CacheList> {
    Operation::new("POST /v1/cluster/caches/add", json!({ "prefixes": Prefixes::from(prefixes) }))
}

/// Removes `prefixes` from the cache list. Only with `force` can the list become empty.
pub fn remove_caches(prefixes: &[Prefix], force: bool) -> Operation<CacheList> {
    let body = json!({ "prefixes": Prefixes::from(prefixes), "force": force });
    Operation::new("POST /v1/cluster/caches/remove", body)
}

/// Reads the memory quotas.
pub fn quotas() -> Operation<QuotaList> {
    Operation::new("GET /v1/cluster/quotas", Value::Null)
}

/// Limits the memory of the namespace that has `prefixes`.
pub fn set_quota(prefixes: &[Prefix], bytes: u64) -> Operation<EmptyResponse> {
    let body = json!({ "prefixes": Prefixes::from(prefixes), "quota_bytes": bytes });
    Operation::new("POST /v1/cluster/quotas/set", body)
}

/// Removes the quota of the namespace that has `prefixes`.
pub fn remove_quota(prefixes: &[Prefix]) -> Operation<EmptyResponse> {
    let body = json!({ "prefixes": Prefixes::from(prefixes) });
    Operation::new("POST /v1/cluster/quotas/remove", body)
}

/// Lists at most `limit` keys that have `prefix`, and that sort after the key `after`.
pub fn keys(prefix: &Prefix, after: Option<&JsonBytes>, limit: usize) -> Operation<KeyPage> {
    let (db, start) = (prefix.db(), percent_encoded(prefix.bytes()));
    let after = after.map(|key| format!("&after={}", percent_encoded(&key.0))).unwrap_or_default();
    Operation::new(format!("GET /v1/keys?db={db}&prefix={start}&limit={limit}{after}"), Value::Null)
}

/// Estimates the memory that each of `keys` uses in the database `db`.
pub fn memory_usages(db: u8, keys: &[ListedKey]) -> Operation<MemoryUsages> {
    let commands = Vec::from_iter(keys.iter().map(|it| json!(["MEMORY", "USAGE", it.key])));
    Operation::new("POST /v1/commands", json!({ "db": db, "commands": commands }))
}
