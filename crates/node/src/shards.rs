//! What a node does as the root or as the member of a shard (`docs/decisions/0070`). The crate
//! `shards` runs the members of a machine, and passes on what each must know of the others.

pub(crate) mod directories;
mod leaving;
mod limits;
pub mod links;
pub(crate) mod reports;
mod splits;
mod swap;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::backup::archive::Errand;
use quorate_api::backup::{History, Schedule};
use quorate_api::shards::{ShardId, ShardMap};
use quorate_api::{AdminReply, AdminRequest, Api as _, Consistency, Error, Status};
use quorate_consensus::NodeId;
use quorate_env::Env;
use quorate_replica::members::DesiredRole;
use quorate_replica::shards::{Ownership, ShardRecord};
use quorate_replica::{Replica, Stop};
use tokio::sync::mpsc;

use crate::backup::barrier;
use crate::cluster_settings::LimitVersions;
use crate::config::{Config, JoinMode};
use crate::driver::Driver;
use crate::health::gossip::SLOW;
use crate::membership::votes::has_caught_up;
use crate::node::Node;
use crate::start::{FirstState, bootstrap_cluster};
use crate::start_error::StartError;

pub use crate::events::shard_events::ShardEvent;
pub use crate::figures::Durations;
pub use crate::health::machines::Obstacles;
pub use crate::zone_spread::ZoneSpread;
pub use directories::{WITHOUT_SETTING, cluster_of_shard, directory_of};
pub use directories::{delete, finish_deleting, shards_in};
pub use quorate_consensus::Share;
pub use quorate_consensus::peers::{Sharding, named_shard};
pub use quorate_replica::Neighbours;
pub use quorate_replica::shards::{Layout, SplitWish};
pub use quorate_replica::split::Stage;
pub use reports::{ArchiveRow, Row, Table};
pub use splits::{LearnerReport, SplitReport};

/// The end of the answer to a removal that has to wait for the shards.
pub const STILL_VOTES: &str = "still has a vote in a shard";
/// The answer to a change of the members or of the layout while another one is not committed.
pub const BUSY: &str = "another change of members is under way; retry when it is done";

/// The answer to a request that needs shards.
pub const NO_SHARDS: &str = "the cluster has no shards";

/// The cluster format of a shard's first state. Its initial members may run different versions.
pub(crate) const FIRST_FORMAT: u64 = 4;

/// How long a member that leaves its shard goes on storing the archive.
const ARCHIVE_PATIENCE: Duration = Duration::from_secs(60);

/// The start of a node.
pub type Starting = Pin<Box<dyn Future<Output = Result<Node, StartError>>>>;

/// Starts the members of a machine's shards. Only the simulator has one, to observe them.
pub trait ShardStarter: std::fmt::Debug + Send + Sync {
    /// Is called on the member's thread.
    fn start(&self, env: &Env, config: Config) -> Starting;
}

/// What the members of the shards must know of the root on their machine.
#[derive(Clone, Debug)]
pub struct RootReport {
    /// `None` until the root has its state.
    pub layout: Option<Arc<Layout>>,
    /// The memory limit for this machine's sum: the smallest of all, while they have all shards.
    pub smallest_memory_bytes: u64,
    /// The names and peer addresses of the other machines.
    others: Vec<(String, String)>,
    /// The same of those that it reaches. A member that asks a dead machine to be added waits
    /// for half a minute, and meanwhile its shard lacks a vote that the root has given.
    reached: Vec<(String, String)>,
    table: Arc<Table>,
    /// Why it serves no clients.
    closed: Option<String>,
    memory_bytes: u64,
    limit_versions: LimitVersions,
    format: u64,
    busy_reply_threshold: Duration,
    /// Its schedule of backups, and their record.
    backups: Option<(Schedule, History)>,
    errands: Option<mpsc::Sender<Errand>>,
    /// It has just started, and waits for a standby that may have taken over.
    awaits_standby: bool,
    is_taken_over: bool,
}

impl RootReport {
    /// Where a member of `shard` looks for the others: on the machines that have them, if that is
    /// known. Most machines may not, and each would cost it a pause.
    fn seeds(&self, shard: ShardId) -> Vec<String> {
        let row = self.table.shards.get(&shard).filter(|row| row.status.leader != 0);
        let has = |name: &str| row.is_none_or(|row| row.member(name).is_some());
        self.reached.iter().filter(|(name, _)| has(name)).map(|(_, addr)| addr.clone()).collect()
    }
}

/// True for a root whose machines have only some of the shards.
pub(crate) fn has_placement(replica: &Replica) -> bool {
    replica.layout().is_some_and(|layout| !layout.placement.is_empty())
}

/// What a machine must know of the member of a shard.
#[derive(Clone, Debug, Default)]
pub struct ShardReport {
    /// Its status.
    pub status: Arc<Status>,
    /// The members that have a vote or are about to get one; `None` until it has its state.
    pub voters: Option<Vec<String>>,
    /// On the leader: the voters that are fit to take the lead now.
    pub successors: Vec<String>,
    /// On the leader: the members that have caught up and are not stalled.
    pub caught_up: Vec<String>,
    /// On the leader: the members that respond but make no progress, while a majority is healthy.
    pub stalled: Vec<String>,
    /// The root's revision up to which it has copied every change.
    pub copied_revision: u64,
    /// It is a member of its own shard, and has a state. The learner of a split is not yet.
    pub serves: bool,
    /// The number of the split for which its directory was made, if any.
    pub origin: Option<u64>,
    /// The last split that its shard has had a part in.
    pub split: Option<SplitReport>,
}

impl Node {
    /// The number of shards of this root, which may be 0. `None` while this node is in no cluster
    /// and could join one with shards.
    pub fn shards(&self) -> Option<u16> {
        let local = &self.driver.borrow().local;
        let is_known =
            local.identity.cluster.0 != 0 || local.config.sharding == Sharding::Unsupported;
        is_known.then_some(local.identity.shards)
    }

    /// The answer to every command while this node is in no cluster.
    pub fn why_it_waits(&self) -> Error {
        self.driver.borrow().replica.no_leader()
    }

    /// The settings for the member of `shard` on the machine of this root. The other members leave
    /// it a part of the process's limits while they exist, so also while it loads its data.
    pub fn config_of_shard(&self, shard: ShardId) -> Config {
        let Driver { local, replica, .. } = &*self.driver.borrow();
        let counted = replica.neighbours().map(|it| Arc::new(it.count_member()));
        let now = replica.neighbours().map_or(1, |it| it.share().members());
        // More may be about to start: at the start of the process, or when it has just joined.
        let all = replica.layout().filter(|it| it.placement.is_empty()).map(|it| it.map.count());
        let mut config = local.config.clone();
        config.divide((now.max(config.share.members()) - 1).max(all.unwrap_or(0)));
        Config {
            counted,
            data_dir: directory_of(&config.data_dir, shard),
            sharding: Sharding::Shard { shard: shard.0, root: local.identity.cluster },
            // It looks for the members of the root, see `follow_root`.
            entrance: JoinMode::Wait,
            seeds: Vec::new(),
            // The root decides who votes, and has checked that the name is this machine's.
            learner: true,
            zone: String::new(),
            replace_lost: true,
            ..config
        }
    }

    /// What a root knows about its shards; `None` until it has its state.
    pub fn layout(&self) -> Option<Arc<Layout>> {
        self.driver.borrow().replica.layout().cloned()
    }

    /// Makes `layout`, a changed copy of the root's, its next version. It is not applied if another
    /// change has come first. [`Node::topology_changes`] signals each version.
    ///
    /// # Errors
    /// As for a change of members.
    pub async fn set_layout(&self, layout: Layout) -> Result<AdminReply, Error> {
        let next = Layout { version: layout.version + 1, ..layout };
        self.administer(AdminRequest::SetLayout(next.encode())).await
    }

    /// Resolves when this root has shards, or its first split has begun. That may be never.
    pub async fn gets_shards(&self) {
        let mut assumed = self.driver.borrow().local.assumed.subscribe();
        while self.shards().unwrap_or(0) == 0 && assumed.changed().await.is_ok() {}
    }

    /// The report of a root.
    pub fn root_report(&self) -> RootReport {
        let Driver { local, replica, membership, health, take_over, .. } = &*self.driver.borrow();
        let others = membership.addresses.others_in(replica, replica.members()).into_iter();
        let others = others.filter(|(.., addr)| !addr.is_empty());
        let reached = others.clone().filter(|(node, ..)| replica.is_reachable(*node));
        RootReport {
            layout: replica.layout().cloned(),
            smallest_memory_bytes: match replica.layout() {
                Some(layout) if !layout.placement.is_empty() => replica.own_memory_limit(),
                _ => health.gossip.smallest_memory(replica.own_memory_limit()),
            },
            reached: reached.map(|(node, _, addr)| (replica.name_of(node), addr)).collect(),
            table: Arc::clone(&health.reports.table),
            others: others.map(|(node, _, addr)| (replica.name_of(node), addr)).collect(),
            closed: replica.why_closed_to_clients().map(str::to_owned),
            memory_bytes: replica.machine_memory_bytes(),
            limit_versions: health.gossip.machines.settings.versions,
            format: replica.format(),
            busy_reply_threshold: local.config.busy_reply_threshold,
            backups: local.config.backups.clone().map(|it| (it, local.backup_history(replica))),
            errands: health.archive.errands.clone(),
            awaits_standby: take_over.awaits_standby(replica),
            is_taken_over: local.identity.taken_over_by.is_some(),
        }
    }

    /// The report of the member of a shard.
    pub fn shard_report(&self) -> ShardReport {
        let status = Arc::new(self.status());
        let Driver { local, replica, health, membership, .. } = &*self.driver.borrow();
        let stalls = &membership.stalls;
        let names = |fits: &dyn Fn(NodeId, DesiredRole) -> bool| {
            let fitting =
                replica.members().iter().filter(|(node, it)| fits(*node, it.desired_role));
            fitting.map(|(_, member)| member.name.clone()).collect::<Vec<_>>()
        };
        let votes = |node, role| {
            replica.configuration().is_voter(node) || role != DesiredRole::StaysLearner
        };
        let is_fit = |node, _| {
            replica.is_leading()
                && health.gossip.successor_that(replica, |it| it == node).is_some()
                && health.gossip.disk_delay(node) < SLOW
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
        }
    }

    /// The schedule of a root that has an archive, and where its errands go.
    pub fn archive(&self) -> Option<(Schedule, mpsc::Sender<Errand>)> {
        let Driver { local, health, .. } = &*self.driver.borrow();
        let schedule = local.config.backups.as_ref().filter(|it| it.archive_every.is_some());
        schedule.cloned().zip(health.archive.errands.clone())
    }

    /// Stores the entries that wait for the archive, before this member leaves its shard. The
    /// members that have come by a snapshot lack them. Gives up if the destination fails or hangs.
    pub async fn drain_archive(&self) {
        let clock = self.with(|Driver { local, replica, health, .. }| {
            health.archive.begin_to_drain(replica);
            local.env.clock.clone()
        });
        let deadline = clock.now() + ARCHIVE_PATIENCE;
        while clock.now() < deadline && !self.with(|it| it.health.archive.is_drained(&it.replica)) {
            clock.sleep(ARCHIVE_PATIENCE / 600).await;
        }
    }

    /// An entry that is not earlier than any write of this group that was answered before the call.
    ///
    /// # Errors
    /// As for any read.
    pub async fn read_index(&self) -> Result<u64, Error> {
        barrier(self, Consistency::Linearizable).await?;
        Ok(self.with(|it| it.replica.applied().0))
    }

    /// On a root's leader: the nodes that the policy should replace, with the reasons.
    pub fn failed_nodes(&self) -> BTreeMap<u64, String> {
        let Driver { replica, membership, .. } = &*self.driver.borrow();
        membership.healing.failed(replica)
    }

    /// Its data directory.
    pub fn data_dir(&self) -> std::path::PathBuf {
        self.driver.borrow().local.config.data_dir.clone()
    }

    /// Tells a root which of its members no shard needs. It removes no others.
    pub fn release(&self, members: impl Iterator<Item = u64>) {
        self.driver.borrow_mut().replica.release(members.map(NodeId).collect());
    }

    /// Tells the member of a shard about the root. An initial member bootstraps its shard here.
    pub fn follow_root(&self, root: &RootReport) {
        self.follow_backups(root);
        let driver = &mut *self.driver.borrow_mut();
        let Driver { local, replica, health, membership, .. } = driver;
        if root.is_taken_over {
            // Without links it neither votes nor acknowledges entries.
            local.of_root.is_taken_over = true;
            membership.addresses.drop_links();
        } else if !root.awaits_standby {
            replica.await_learners(false);
        }
        membership.formats.of_root = Some(root.format);
        local.config.seeds = root.seeds(ShardId(local.config.sharding.shard()));
        health.split_brain.follow_root(replica, root.closed.as_deref());
        replica.set_busy_reply_threshold(root.busy_reply_threshold);
        health.gossip.machines.settings.versions = root.limit_versions;
        if replica.machine_memory_bytes() != root.memory_bytes {
            replica.limit_memory(root.memory_bytes);
            health.gossip.update_replica(replica);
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
        let lacks_errands = self.with(|Driver { local, replica, health, .. }| {
            let (shard, forked_at) = (ShardId(local.identity.shard), replica.catalog().forked_at());
            local.of_root.backups = history.of_shard(shard, forked_at.0);
            let is_made =
                |split| root.layout.as_ref().is_some_and(|it| it.made_by.contains(&split));
            health.archive.awaits_map = local.identity.origin.is_some_and(|it| !is_made(it.split));
            health.archive.errands.is_none()
        });
        if let Some(errands) = root.errands.as_ref().filter(|_| lacks_errands) {
            self.send_errands_to(errands.clone());
        }
    }
}

/// Only a directory that has never been a member, and has the instance of one of the root's initial
/// members, bootstraps. [`directories`] makes such a directory only once.
fn bootstrap_shard(driver: &mut Driver, root: &RootReport) -> Result<(), Stop> {
    let Driver { local, replica, registration, membership, .. } = driver;
    let is_new = local.identity.cluster.0 == 0 && replica.is_waiting();
    let Some(layout) = root.layout.as_ref().filter(|_| is_new && !registration.is_under_way())
    else {
        return Ok(());
    };
    let (shard, members) = (ShardId(local.identity.shard), &layout.initial_members);
    let own = members.iter().find(|(_, member)| member.instance == local.identity.instance);
    let Some((own, _)) = own.filter(|_| shard.0 <= layout.initial_shards) else { return Ok(()) };
    // The others may have bootstrapped long ago, and have split the shard since.
    let first_map = ShardMap::even(layout.initial_shards);
    let Some(slots) = first_map.slots(shard) else { return Ok(()) };
    let Sharding::Shard { root: cluster, .. } = local.config.sharding else { return Ok(()) };
    for (node, member) in members {
        if let Some((_, addr)) = root.others.iter().find(|(name, _)| *name == member.name) {
            membership.addresses.found_at(*node, String::new(), addr.clone());
        }
    }
    let first = FirstState {
        cluster: cluster_of_shard(cluster, shard),
        members,
        format: FIRST_FORMAT,
        shards: Some(ShardRecord::Shard(Ownership { shard, slots: slots.clone() })),
    };
    bootstrap_cluster(local, replica, &mut membership.addresses, first, *own)
        .map_err(|error| Stop(error.to_string()))
}
