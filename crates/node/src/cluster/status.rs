//! Builds the status of this node and of the other members of its group.

use quorate_api::Status;
use quorate_api::backup::BackupStatus;
use quorate_api::duration::millis;
use quorate_api::status::{self, MemberStatus};
use quorate_consensus::{Group, NodeId};
use quorate_replica::Replica;
use quorate_replica::members::{DesiredRole, Member};

use crate::cluster::archive::ArchiveCoordinator;
use crate::cluster::health::Health;
use crate::cluster::health::failure_detector::FailureDetector;
use crate::cluster::membership::Membership;
use crate::cluster::membership::healing::is_spare;
use crate::context::local::LocalNode;

/// This node's view of itself and its group.
pub(crate) fn status(
    local: &LocalNode,
    replica: &Replica,
    membership: &Membership,
    health: &Health,
) -> Status {
    let presentation = crate::context::presentation::of_node(&local.config, replica);
    let mut status = Status {
        id: local.identity.name.clone(),
        node: replica.node().0,
        addr: local.config.client_addr.clone(),
        uptime_ms: millis(replica.now().since(local.started_at)),
        format_highest: local.config.formats.highest,
        last_leader: health.isolation.last_leader().map_or(0, |leader| leader.0),
        leader_changes: health.isolation.leader_changes,
        is_cut_off: health.isolation.is_cut_off(),
        is_isolated: health.isolation.is_isolated(),
        is_always_primary: presentation.is_always_primary,
        has_direct_routing: presentation.has_direct_routing,
        ..replica.status()
    };
    if local.identity.cluster.0 != 0 {
        status.cluster = local.identity.cluster.to_string();
        status.format = replica.format();
    }
    if let Some((waits_for, is_refused)) = local.join_status.what_it_waits_for(replica) {
        status.waits_for = Some(waits_for);
        status.is_refused = is_refused;
    }
    status.other_clusters = health.split_brain.other_clusters();
    status.rejected_join = health.rejected_join.describe(replica.term(), replica.now());
    status.disk_slow = health.disk.disk_trouble(replica);
    status.backup = backup_status(local, replica, &health.archive);
    status.alarms = health.alarms.raised().to_vec();
    status.policy = replica.members().policy().cloned();
    if let Some(group) = replica.group() {
        status.members = describe_members(local, replica, membership, &health.detector, group);
        for member in &mut status.members {
            member.is_catching_up = health.isolation.catching_up.has(replica, NodeId(member.node));
        }
    }
    status
}

/// Returns the status of scheduled backups and the archive, or `None` if this node has no backup
/// schedule.
pub(crate) fn backup_status(
    local: &LocalNode,
    replica: &Replica,
    archive: &ArchiveCoordinator,
) -> Option<BackupStatus> {
    let schedule = local.config.backups.clone()?;
    let version = replica.keyspace().backups().0;
    let history = local.backup_history(replica);
    let uptime_ms = millis(replica.now().since(local.started_at));
    let age_ms = local.backup_age.in_ms(&history, replica.keyspace().timestamp_ms(), uptime_ms);
    let archive = archive.status((&schedule, &history), replica);
    Some(BackupStatus { archive, ..BackupStatus::new(schedule, (version, history), age_ms) })
}

fn describe_members(
    local: &LocalNode,
    replica: &Replica,
    membership: &Membership,
    detector: &FailureDetector,
    group: &Group,
) -> Vec<MemberStatus> {
    let last = group.last().0;
    let configuration = group.configuration();
    let progress = group.progress();
    let leader = group.leader();
    let describe = |(node, member): (NodeId, &Member)| {
        let own = node == replica.node();
        let known = progress.iter().find(|progress| progress.node == node);
        let matched = known.map_or(if own { last.0 } else { 0 }, |known| known.matched.0);
        let (addr, peer_addr) = membership.addresses.addrs(local, replica, node, member);
        // A replaced voter never receives the entry that confirms its removal. It receives a
        // removal notice after that entry instead, so treat the notice as the confirmation.
        let replaced = membership.departure.replaced_by(node).filter(|_| !local.identity.removed);
        MemberStatus {
            node: node.0,
            id: member.name.clone(),
            addr,
            peer_addr,
            voter: configuration.is_voter(node),
            leader: leader == Some(node),
            is_catching_up: false,
            matched,
            lag: if matched == 0 { 0 } else { last.0.saturating_sub(matched) },
            alive: own || replica.is_reachable(node) && known.is_none_or(|known| known.active),
            silent_ms: millis(detector.of(node, replica.now())).max(detector.is_down(node).into()),
            zone: replica.members().zone(node).to_owned(),
            is_spare: is_spare(replica, node),
            wish: match replaced.map_or(member.desired_role, DesiredRole::Replaces) {
                DesiredRole::Vote => status::Wish::Vote,
                // A learner that `swap_voter` has promoted keeps its desired role `StaysLearner`,
                // so report it as a voter.
                DesiredRole::StaysLearner if configuration.voters.contains(&node) => {
                    status::Wish::Vote
                }
                DesiredRole::StaysLearner => status::Wish::StaysLearner,
                DesiredRole::Replaces(node) => status::Wish::Replaces(node.0),
            },
        }
    };
    replica.members().iter().map(describe).collect()
}
