//! After the faults, the shards follow the root (`docs/reference/shards.md`).
//!
//! | property | promise |
//! | --- | --- |
//! | `shard votes` | each shard has the root's members, and the same ones vote |
//! | `copies` | each shard has the root's users, functions and settings |
//! | `leads` | no voter leads two shards more than another, within the zone that the policy prefers |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::acl::Known;
use quorate_api::shards::{ShardId, ShardMap};
use quorate_api::status::Role;
use quorate_api::{EvictionSettings, KeyEvents, Status};
use quorate_keyspace::Keyspace;

use super::violation::Violation;

/// All of it must hold within this time, once the cluster serves. After a transfer that has failed,
/// a machine waits for 30 seconds.
pub const WITHIN: Duration = Duration::from_secs(35);

/// What the shards copy from the root.
#[derive(Clone, Debug, PartialEq)]
pub struct Copied {
    users: Vec<Arc<Known>>,
    libraries: Option<Vec<Bytes>>,
    events: KeyEvents,
    eviction: EvictionSettings,
}

impl Copied {
    /// What `state` has of it.
    pub fn of(state: &Keyspace) -> Self {
        Self {
            users: state.users().iter().cloned().collect(),
            libraries: state.freeze().code().libraries().ok(),
            events: state.key_events(),
            eviction: state.eviction_settings(),
        }
    }
}

/// Judges the members that run, by their groups and statuses. `copied` tells what a group has.
pub fn check<'a>(
    map: &ShardMap,
    statuses: &[(ShardId, Status)],
    copied: impl Fn(ShardId) -> Option<&'a Copied>,
) -> Vec<Violation> {
    let leader = |group| {
        let leading = statuses.iter().filter(|(of, it)| *of == group && it.role == Role::Leader);
        leading.map(|(_, status)| status).max_by_key(|status| status.term)
    };
    let Some(root) = leader(ShardId::ROOT) else {
        return vec![Violation::new("live", "the root has no leader")];
    };
    let (mut violations, mut leaders) = (Vec::new(), Vec::new());
    for (shard, _) in map.iter() {
        let (members, mut wanted) = (leader(shard).map(votes), votes(root));
        // A machine joins the shards by itself, and may have died before.
        let runs = |name: &str| statuses.iter().any(|(_, status)| status.id == name);
        let has_joined = |name: &str| members.as_ref().is_some_and(|all| all.contains_key(name));
        wanted.retain(|name, votes| *votes || runs(name) || has_joined(name));
        if members.as_ref() != Some(&wanted) {
            let evidence = format!("shard {shard} has {members:?}, and the root {wanted:?}");
            violations.push(Violation::new("shard votes", evidence));
        }
        let (own, wanted) = (copied(shard), copied(ShardId::ROOT));
        if own != wanted {
            let evidence = format!("shard {shard} has {own:?}, and the root {wanted:?}");
            violations.push(Violation::new("copies", evidence));
        }
        leaders.extend(leader(shard).map(|status| status.id.as_str()));
    }
    violations.extend(leads(root, &leaders));
    violations
}

fn votes(status: &Status) -> BTreeMap<&str, bool> {
    status.members.iter().map(|member| (member.id.as_str(), member.voter)).collect()
}

fn leads(root: &Status, leaders: &[&str]) -> Option<Violation> {
    let mut voters = Vec::from_iter(root.members.iter().filter(|member| member.voter));
    let zone = root.policy.as_ref().and_then(|policy| policy.lead_in.as_ref());
    if voters.iter().any(|member| Some(&member.zone) == zone) {
        voters.retain(|member| Some(&member.zone) == zone);
    }
    let names = Vec::from_iter(voters.iter().map(|member| member.id.as_str()));
    let counts = names.iter().map(|name| leaders.iter().filter(|it| *it == name).count());
    let is_even = counts.clone().max()? <= counts.clone().min()? + 1;
    let evidence = || format!("{leaders:?} lead the shards, which {names:?} should share");
    (!is_even || counts.sum::<usize>() < leaders.len()).then(|| Violation::new("leads", evidence()))
}
