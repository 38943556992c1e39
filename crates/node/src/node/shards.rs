//! Implements the duties of a [`Node`] as a member of the root group or of a shard
//! (`docs/design/shards.md`). The crate `shards` runs all members of a process, and passes
//! [`RootReport`] and [`ShardReport`] between them.

mod coverage;
mod events;
mod hub;
mod key_events;
mod leaving;
mod limits;
pub mod links;
mod reporting;
mod splits;
mod swap;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::backup::archive::UploadRequest;
use quorate_api::backup::{History, Schedule};
use quorate_api::settings::LiveSettings;
use quorate_api::shards::{ShardId, ShardMap};
use quorate_api::{AdminReply, AdminRequest, Api as _, Consistency, Error, Status};
use quorate_consensus::NodeId;
use quorate_env::Env;
use quorate_replica::FatalError;
use quorate_replica::disk_state::DiskState;
use quorate_replica::members::DesiredRole;
use quorate_replica::shards::GroupShardingRole;
use tokio::sync::mpsc;

use crate::cluster::membership::votes::has_caught_up;
use crate::cluster::requests::layout::FIRST_FORMAT;
use crate::cluster::start::{InitialState, bootstrap_cluster};
use crate::context::cluster_settings::MaxMemoryVersions;
use crate::context::config::{Config, JoinMode};
use crate::context::start_error::StartError;
use crate::driver::Driver;
use crate::node::Node;
use crate::node::backup::barrier;

pub use crate::cluster::events::shard_events::ShardEvent;
pub use crate::cluster::health::machines::SplitBlockers;
pub use crate::cluster::membership::zone_spread::ZoneSpread;
pub use crate::cluster::reports::{ArchiveProgress, ShardStatusRow, StatusTable};
pub use crate::context::directories::{
    cluster_of_shard, delete, directory_of, finish_deleting, shards_in,
};
pub use crate::node::figures::WriteLatencies;
pub use quorate_consensus::ResourceShare;
pub use quorate_consensus::peers::{NodeShardingRole, named_shard};
pub use quorate_replica::NodeUsageCounters;
pub use quorate_replica::shards::{Layout, SplitDecision};
pub use quorate_replica::split::ShardSplitPhase;
pub use splits::{LearnerReport, SplitReport};

/// The error message for a shard request in an unsharded cluster.
pub const NO_SHARDS: &str = "the cluster has no shards; create them with `quorate shard grow`";

/// How long a member waits for its final archive uploads before it leaves its shard.
const ARCHIVE_DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// A future that resolves when a member has started.
pub type StartFuture = Pin<Box<dyn Future<Output = Result<Node, StartError>>>>;

/// A hook for starting a node's shard members. Only the simulator uses it, to attach observers.
pub trait ShardStarter: std::fmt::Debug + Send + Sync {
    /// Starts a shard member. Called on the thread on which the member will run.
    fn start(&self, env: &Env, config: Config) -> StartFuture;
}

/// The state that the root group's member passes to the shard members on the same node.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct RootReport {
    /// The shard layout. `None` until the root group's member has received its state.
    pub layout: Option<Arc<Layout>>,
    /// The limit on the combined memory of this node's shards. If every node stores every shard,
    /// this is the smallest limit of any node. Otherwise it is this node's own limit.
    pub smallest_memory_bytes: u64,
    /// The names and peer addresses of the other nodes.
    others: Vec<(String, String)>,
    /// The names and peer addresses of the reachable nodes. A join request to a dead node would
    /// block for half a minute, during which the shard would be missing a voter.
    reachable: Vec<(String, String)>,
    table: Arc<StatusTable>,
    /// The reason why the root group's member rejects clients, if it does.
    closed_reason: Option<String>,
    /// True if the root group has versioned keys or leases.
    has_versioned: bool,
    /// True while the root group's member replays its log, and so may have an outdated layout.
    is_replaying: bool,
    limit_versions: MaxMemoryVersions,
    format: u64,
    settings: LiveSettings,
    /// The node's backup schedule and the cluster's backup history, if backups are configured.
    backups: Option<(Schedule, History)>,
    errands: Option<mpsc::Sender<UploadRequest>>,
    /// Whether the node has just started, and is waiting to learn if a standby has taken over from
    /// this cluster.
    awaits_standby: bool,
    is_taken_over: bool,
}

impl RootReport {
    /// Returns the addresses at which a member of `shard` should look for its peers. If the shard's
    /// members are known, other nodes are excluded, because each failed attempt adds a delay.
    fn seeds(&self, shard: ShardId) -> Vec<String> {
        let row = self.table.shards.get(&shard).filter(|row| row.status.leader != 0);
        let runs_shard = |name: &str| row.is_none_or(|row| row.member(name).is_some());
        self.reachable
            .iter()
            .filter(|(name, _)| runs_shard(name))
            .map(|(_, addr)| addr.clone())
            .collect()
    }
}

/// The state that a shard member reports to the node that runs it.
#[derive(Clone, Debug, Default)]
pub struct ShardReport {
    /// The shard member's status.
    pub status: Arc<Status>,
    /// The names of the voters, and of learners awaiting promotion. `None` until the reporting
    /// member has received the shard's state.
    pub voters: Option<Vec<String>>,
    /// The voters that are currently eligible for a leadership transfer. Only the leader reports
    /// this.
    pub successors: Vec<String>,
    /// The members that have caught up with the log and are not stalled. Only the leader reports
    /// this.
    pub caught_up: Vec<String>,
    /// The members that respond but make no replication progress. Only the leader reports this, and
    /// only while a majority is healthy.
    pub stalled: Vec<String>,
    /// The root group's revision up to which this shard has copied all changes to users, functions
    /// and settings.
    pub copied_revision: u64,
    /// Whether the member has joined its shard and has the shard's state. False while it is still a
    /// learner in the parent of a split.
    pub serves: bool,
    /// The sequence number of the split that created this member's data directory, if any.
    pub origin: Option<u64>,
    /// The most recent split in which this shard was the parent or the child.
    pub split: Option<SplitReport>,
    /// The number of applied writes that each member has received from clients, by member number.
    pub write_origins: BTreeMap<u64, u64>,
}

impl Node {
    /// Returns the shard count in this node's identity file, which is 0 for an unsharded cluster.
    /// Returns `None` if the node has not joined a cluster yet and could join a sharded one.
    pub fn shards(&self) -> Option<u16> {
        let local = &self.driver.borrow().local;
        let is_known =
            local.identity.cluster.0 != 0 || local.config.sharding == NodeShardingRole::Unsupported;
        is_known.then_some(local.identity.shards)
    }

    /// Returns the error with which commands are rejected until this node has joined a cluster.
    pub fn why_it_waits(&self) -> Error {
        self.driver.borrow().replica.no_leader()
    }

    /// Returns true if this node directs Redis Cluster clients to the leader of each shard.
    pub fn routes_directly(&self) -> bool {
        let Driver { local, replica, .. } = &*self.driver.borrow();
        local.config.cluster_mode
            && crate::context::presentation::of_node(&local.config, replica).has_direct_routing
    }

    /// Derives the configuration of this node's member of `shard` from the root group's
    /// configuration. The returned value reserves a share of the process's resource limits, so the
    /// share is already reserved while the member loads its data.
    pub fn config_of_shard(&self, shard: ShardId) -> Config {
        let Driver { local, replica, .. } = &*self.driver.borrow();
        let counted = replica.neighbours().map(|it| Arc::new(it.count_member()));
        let members = replica.neighbours().map_or(1, |it| it.share().members());
        // Also count the shard members that are about to start, because the process has just
        // started or joined the cluster.
        let expected_shards =
            replica.layout().filter(|it| it.placement.is_empty()).map(|it| it.map.count());
        let mut config = local.config.clone();
        let running_shards = members.max(config.share.members()) - 1;
        config.divide_limits(running_shards.max(expected_shards.unwrap_or(0)));
        Config {
            counted,
            data_dir: directory_of(&config.data_dir, shard),
            sharding: NodeShardingRole::Shard { shard: shard.0, root: local.identity.cluster },
            // The shard member gets its seed addresses from the root group, in `follow_root`.
            entrance: JoinMode::Wait,
            seeds: Vec::new(),
            // Join as a learner, because the root group decides which nodes vote. Replacing a lost
            // member is safe, because the root group has verified that this node owns the name.
            learner: true,
            zone: String::new(),
            replace_lost: true,
            ..config
        }
    }

    /// Returns the shard layout stored in the root group, or `None` if this member has none yet.
    pub fn layout(&self) -> Option<Arc<Layout>> {
        self.driver.borrow().replica.layout().cloned()
    }

    /// Proposes `layout`, a modified copy of the current shard layout, as the next version. The
    /// proposal is rejected if another change was made first. [`Node::topology_changes`] signals
    /// each new version.
    ///
    /// # Errors
    /// The same errors as for a membership change.
    pub async fn set_layout(&self, layout: Layout) -> Result<AdminReply, Error> {
        let next = Layout { version: layout.version + 1, ..layout };
        self.administer(AdminRequest::SetLayout(next.encode())).await
    }

    /// Waits, possibly forever, until the cluster is sharded or its first split has begun.
    pub async fn gets_shards(&self) {
        let mut identity_changed = self.driver.borrow().local.identity_changed.subscribe();
        while self.shards().unwrap_or(0) == 0 && identity_changed.changed().await.is_ok() {}
    }

    /// Collects the state that the root group's member passes to this node's shard members.
    pub fn root_report(&self) -> RootReport {
        let Driver { local, replica, membership, health, take_over, .. } = &*self.driver.borrow();
        let others = membership.addresses.others_in(replica, replica.members()).into_iter();
        let others = others.filter(|(.., addr)| !addr.is_empty());
        let reachable = others.clone().filter(|(node, ..)| replica.is_reachable(*node));
        RootReport {
            layout: replica.layout().cloned(),
            smallest_memory_bytes: match replica.layout() {
                Some(layout) if !layout.placement.is_empty() => replica.own_memory_limit(),
                _ => health.gossip.smallest_memory(replica.own_memory_limit()),
            },
            reachable: reachable.map(|(node, _, addr)| (replica.name_of(node), addr)).collect(),
            table: Arc::clone(&health.reports.table),
            others: others.map(|(node, _, addr)| (replica.name_of(node), addr)).collect(),
            closed_reason: replica.why_closed_to_clients().map(str::to_owned),
            has_versioned: replica.has_versioned_data(),
            is_replaying: replica
                .group()
                .is_none_or(|it| replica.applied() < it.committed_at_start()),
            limit_versions: health.gossip.machines.settings.versions,
            format: replica.format(),
            settings: self.live_settings(),
            backups: local.config.backups.clone().map(|it| (it, local.backup_history(replica))),
            errands: health.archive.errands.clone(),
            awaits_standby: take_over.awaits_standby(replica),
            is_taken_over: local.identity.taken_over_by.is_some(),
        }
    }

    /// Collects the state that this shard member reports to the node that runs it.
    pub fn shard_report(&self) -> ShardReport {
        let status = Arc::new(self.status());
        let Driver { local, replica, health, leadership, .. } = &*self.driver.borrow();
        let stalls = leadership.stalls(replica);
        let names = |fits: &dyn Fn(NodeId, DesiredRole) -> bool| {
            let fitting =
                replica.members().iter().filter(|(node, it)| fits(*node, it.desired_role));
            fitting.map(|(_, member)| member.name.clone()).collect::<Vec<_>>()
        };
        let votes = |node, role| {
            replica.configuration().is_voter(node) || role != DesiredRole::StaysLearner
        };
        let is_fit = |node, _| {
            health.gossip.successor_that(replica, |it| it == node).is_some()
                && replica.disk_state_of(node) == DiskState::Healthy
                && health.gossip.machines.compare_links(replica, node).is_ge()
                && has_caught_up(replica, node)
                && !health.isolation.catching_up.has(replica, node)
        };
        ShardReport {
            status,
            voters: replica.has_state().then(|| names(&votes)),
            successors: names(&is_fit),
            caught_up: names(&|node, _| has_caught_up(replica, node) && !stalls.is_stalled(node)),
            stalled: names(&|node, _| stalls.is_stalled(node) && stalls.has_healthy_majority()),
            copied_revision: replica.keyspace().copied_revision(),
            serves: replica.has_state(),
            origin: local.identity.origin.map(|origin| origin.split),
            split: self.split_report(),
            write_origins: replica.write_origins().clone(),
        }
    }

    /// Returns the backup schedule and the channel for I/O requests to the backup location, if
    /// archiving is enabled.
    pub fn archive(&self) -> Option<(Schedule, mpsc::Sender<UploadRequest>)> {
        let Driver { local, health, .. } = &*self.driver.borrow();
        let schedule = local.config.backups.as_ref().filter(|it| it.archive_every.is_some());
        schedule.cloned().zip(health.archive.errands.clone())
    }

    /// Uploads the unarchived entries before this member leaves its shard, because members that
    /// were initialized from a snapshot do not have these entries. Gives up if the backup location
    /// fails or hangs.
    pub async fn drain_archive(&self) {
        let clock = self.with(|Driver { local, replica, health, .. }| {
            health.archive.begin_to_drain(replica);
            local.env.clock.clone()
        });
        let deadline = clock.now() + ARCHIVE_DRAIN_TIMEOUT;
        while clock.now() < deadline && !self.with(|it| it.health.archive.is_drained(&it.replica)) {
            clock.sleep(ARCHIVE_DRAIN_TIMEOUT / 600).await;
        }
    }

    /// Returns a log index that covers every write that this group acknowledged before the call.
    ///
    /// # Errors
    /// The linearizable read barrier failed.
    pub async fn read_index(&self) -> Result<u64, Error> {
        barrier(self, Consistency::Linearizable).await?;
        Ok(self.with(|it| it.replica.applied().0))
    }

    /// Returns the nodes that the member policy should replace, each with a reason. Call this on
    /// the root group's leader.
    pub fn failed_nodes(&self) -> BTreeMap<u64, String> {
        let Driver { replica, leadership, .. } = &*self.driver.borrow();
        leadership.get(replica).map(|leader| leader.healing.failed(replica)).unwrap_or_default()
    }

    /// Returns this member's data directory.
    pub fn data_dir(&self) -> std::path::PathBuf {
        self.driver.borrow().local.config.data_dir.clone()
    }

    /// Tells the root group which nodes no shard depends on. The root group only permits the
    /// removal of these nodes.
    pub fn release(&self, members: impl Iterator<Item = u64>) {
        self.driver.borrow_mut().replica.release(members.map(NodeId).collect());
    }

    /// Updates this shard member with the state of the root group's member on the same node. If
    /// this is an initial member of a new shard, it also bootstraps the shard.
    pub fn follow_root(&self, root: &RootReport) {
        self.follow_backups(root);
        let driver = &mut *self.driver.borrow_mut();
        let Driver { local, replica, health, membership, .. } = driver;
        if root.is_taken_over {
            // After a takeover, close all peer connections so that this member neither votes nor
            // acknowledges entries.
            local.of_root.is_taken_over = true;
            membership.addresses.drop_links();
        } else if !root.awaits_standby {
            replica.await_learners(false);
        }
        membership.formats.of_root = Some(root.format);
        local.config.seeds = root.seeds(ShardId(local.config.sharding.shard()));
        health.split_brain.follow_root(replica, root.closed_reason.as_deref());
        replica.adopt_settings(&root.settings);
        health.gossip.machines.settings.versions = root.limit_versions;
        if replica.machine_memory_bytes() != root.settings.max_memory_bytes {
            replica.limit_memory(root.settings.max_memory_bytes);
            health.gossip.update_replica(replica);
        }
        replica.set_has_versioned(root.has_versioned);
        // Ignore quotas while the root group replays its log. An old, lower quota that has since
        // been raised must not cause evictions.
        if let Some(layout) = root.layout.as_ref().filter(|_| !root.is_replaying) {
            replica.set_quotas(&layout.quotas);
        }
        splits::follow_root(driver, root);
        if let Err(stop) = bootstrap_shard(driver, root) {
            driver.stop(stop.0);
            driver.replica.wake();
        }
    }

    fn follow_backups(&self, root: &RootReport) {
        let schedule = root.backups.as_ref().map(|(schedule, _)| schedule);
        if self.with(|it| it.local.config.backups.as_ref() != schedule) {
            self.set_backups(schedule.cloned());
        }
        let Some((_, history)) = &root.backups else { return };
        let needs_upload_task = self.with(|Driver { local, replica, health, .. }| {
            let shard = ShardId(local.identity.shard);
            let forked_at = replica.catalog().forked_at();
            local.of_root.backups = history.of_shard(shard, forked_at.0);
            let has_finished =
                |split| root.layout.as_ref().is_some_and(|it| it.made_by.contains(&split));
            health.archive.awaits_map =
                local.identity.origin.is_some_and(|it| !has_finished(it.split));
            health.archive.errands.is_none()
        });
        if needs_upload_task && let Some(errands) = &root.errands {
            self.start_upload_task(errands.clone());
        }
    }
}

/// Bootstraps the shard if this directory has never belonged to a member, and has the instance ID
/// of one of the cluster's initial members. [`directories`] creates such a directory only once, so
/// a node cannot bootstrap a shard twice.
fn bootstrap_shard(driver: &mut Driver, root: &RootReport) -> Result<(), FatalError> {
    let Driver { local, replica, registration, membership, .. } = driver;
    let is_new = local.identity.cluster.0 == 0 && replica.is_waiting();
    let Some(layout) = &root.layout else { return Ok(()) };
    if !is_new || registration.is_under_way() {
        return Ok(());
    }
    let shard = ShardId(local.identity.shard);
    let members = &layout.initial_members;
    let own = members.iter().find(|(_, member)| member.instance == local.identity.instance);
    let Some((own, _)) = own else { return Ok(()) };
    if shard.0 > layout.initial_shards {
        return Ok(());
    }
    // Use the initial shard map, because the other members may have bootstrapped long ago and split
    // the shard since.
    let first_map = ShardMap::even(layout.initial_shards);
    let Some(owner) = first_map.owner(shard) else { return Ok(()) };
    let NodeShardingRole::Shard { root: cluster, .. } = local.config.sharding else {
        return Ok(());
    };
    for (node, member) in members {
        if let Some((_, addr)) = root.others.iter().find(|(name, _)| *name == member.name) {
            membership.addresses.found_at(*node, String::new(), addr.clone());
        }
    }
    let first = InitialState {
        cluster: cluster_of_shard(cluster, shard),
        members,
        // The root group's current format may be higher, but all initial members must create
        // identical states.
        format: layout.initial_format.unwrap_or(FIRST_FORMAT),
        shards: Some(GroupShardingRole::Shard(owner.clone())),
        presentation: None,
    };
    bootstrap_cluster(local, replica, &mut membership.addresses, first, *own)
        .map_err(|error| FatalError(error.to_string()))
}
