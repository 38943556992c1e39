//! Checks that, after the faults have ended, every shard matches the configuration in the root
//! group (`docs/operate/scale.md`).
//!
//! | property | guarantee |
//! | --- | --- |
//! | `shard votes` | Each shard has the members and voters that its placement specifies, or the same as the root group if there is no placement. No move is unfinished. |
//! | `copies` | Each shard has the same users, functions, settings and list of caches as the root group. |
//! | `leads` | Within the policy's preferred zone, a shard's leader leads at most one shard more than any other voter of that shard. |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::acl::StoredUser;
use quorate_api::prefix::PrefixSet;
use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Role, Wish};
use quorate_api::{EvictionSettings, KeyEvents, Status};
use quorate_keyspace::Keyspace;
use quorate_node::shards::Layout;

use super::violation::Violation;

/// The time limit for all these properties to hold, from when the cluster serves again. It covers
/// the 30 seconds that a node waits after a failed leadership transfer.
pub const WITHIN: Duration = Duration::from_secs(35);

/// The configuration that the shards copy from the root group.
#[derive(Clone, Debug, PartialEq)]
pub struct RootConfig {
    users: Vec<Arc<StoredUser>>,
    libraries: Option<Vec<Bytes>>,
    events: KeyEvents,
    eviction: EvictionSettings,
    caches: Arc<PrefixSet>,
}

impl RootConfig {
    /// Extracts the copied configuration from `state`.
    pub fn of(state: &Keyspace) -> Self {
        Self {
            users: state.users().iter().cloned().collect(),
            libraries: state.freeze().code().libraries().ok(),
            events: state.key_events(),
            eviction: state.eviction_settings(),
            caches: Arc::clone(state.caches()),
        }
    }
}

/// Checks the running members, given their groups and statuses. `copied` returns a group's copy of
/// the configuration.
pub fn check<'a>(
    layout: &Layout,
    statuses: &[(ShardId, Status)],
    copied: impl Fn(ShardId) -> Option<&'a RootConfig>,
) -> Vec<Violation> {
    let leader = |group| {
        let leading = statuses.iter().filter(|(of, it)| *of == group && it.role == Role::Leader);
        leading.map(|(_, status)| status).max_by_key(|status| status.term)
    };
    let Some(root) = leader(ShardId::ROOT) else {
        return vec![Violation::new("live", "the root has no leader")];
    };
    let (mut violations, mut leaders) = (Vec::new(), Vec::new());
    for (shard, _) in layout.map.iter() {
        let (members, mut wanted) = (leader(shard).map(votes), wanted(root, layout, shard));
        // A node joins the shards itself, and may have died before doing so.
        let runs = |name: &str| statuses.iter().any(|(_, status)| status.id == name);
        let has_joined = |name: &str| members.as_ref().is_some_and(|all| all.contains_key(name));
        wanted.retain(|name, votes| *votes || runs(name) || has_joined(name));
        if members.as_ref() != Some(&wanted) {
            let evidence = format!("shard {shard} has {members:?}, and the root {wanted:?}");
            violations.push(Violation::new("shard votes", evidence));
        }
        let (own, of_root) = (copied(shard), copied(ShardId::ROOT));
        if own != of_root {
            let evidence = format!("shard {shard} has {own:?}, and the root {of_root:?}");
            violations.push(Violation::new("copies", evidence));
        }
        leaders.extend(leader(shard));
        let runners = statuses.iter().filter(|(of, _)| *of == shard).map(|(_, it)| it.id.as_str());
        let stray = runners.filter(|it| !wanted.contains_key(it) && votes(root).contains_key(it));
        let evidence = |name| format!("{name} still has a member of shard {shard}");
        violations.extend(stray.map(|name| Violation::new("shard votes", evidence(name))));
    }
    if !layout.moves.is_empty() || !layout.leaving.is_empty() {
        let evidence = format!("{:?} and {:?} are left", layout.moves, layout.leaving);
        violations.push(Violation::new("shard votes", evidence));
    }
    violations.extend(leaders.iter().find_map(|leader| leads(root, leader, &leaders)));
    violations
}

fn votes(status: &Status) -> BTreeMap<&str, bool> {
    status.members.iter().map(|member| (member.id.as_str(), member.voter)).collect()
}

/// Returns the nodes that should have a replica of `shard`, and whether each should vote.
fn wanted<'a>(root: &'a Status, layout: &Layout, shard: ShardId) -> BTreeMap<&'a str, bool> {
    let Some(placed) = shard.pick(&layout.placement) else { return votes(root) };
    let is_outside = |it: &MemberStatus| {
        root.policy.as_ref().is_some_and(|policy| !policy.may_vote_in(&it.zone))
    };
    let has_member = |it: &&MemberStatus| {
        placed.contains(&it.id) || it.wish == Wish::StaysLearner || is_outside(it)
    };
    root.members.iter().filter(has_member).map(|it| (&*it.id, placed.contains(&it.id))).collect()
}

/// Reports a shard's `leader` if leadership should have moved to another voter.
fn leads(root: &Status, leader: &Status, leaders: &[&Status]) -> Option<Violation> {
    let zone = root.policy.as_ref().and_then(|policy| policy.lead_in.as_ref());
    let cost = |name: &str, more: usize| {
        let is_in_zone = root.members.iter().any(|it| it.id == name && Some(&it.zone) == zone);
        (!is_in_zone, leaders.iter().filter(|it| it.id == name).count() + more)
    };
    let better =
        leader.members.iter().find(|it| it.voter && cost(&it.id, 1) < cost(&leader.id, 0))?;
    let names = Vec::from_iter(leaders.iter().map(|it| &it.id));
    let evidence =
        format!("{names:?} lead the shards, and {} should get one of {}", better.id, leader.id);
    Some(Violation::new("leads", evidence))
}
