//! Adjusts a member's share of the process's resource limits as shard members start and stop
//! (`docs/design/memory.md`). Also provides the checks and size estimates that precede a split.

use std::sync::Arc;

use quorate_api::prefix::PrefixSet;
use quorate_api::shards::Slots;
use quorate_api::{AdminReply, AdminRequest, Api as _, Error};
use quorate_engine::EngineError;
use quorate_replica::NodeUsageCounters;
use tokio::sync::oneshot;

use crate::cluster::health::machines::SplitBlockers;
use crate::cluster::requests::layout::{lack_of_format, lack_of_namespaces, lack_of_quotas};
use crate::driver::Driver;
use crate::node::Node;

impl Node {
    /// Makes this member share the process's resource limits with the other local members until it
    /// is dropped. Call this on the root group's member first, because that member registers the
    /// shard members in [`Node::config_of_shard`].
    pub fn share_process(&self, neighbours: NodeUsageCounters) {
        let Driver { local, replica, tracking, health, .. } = &mut *self.driver.borrow_mut();
        tracking.keep_to(local.config.share);
        replica.share_process(neighbours, !local.is_shard());
        health.gossip.update_replica(replica);
    }

    /// Returns the key prefixes that are configured as caches, as of this member's last applied
    /// entry. If there are none, any key may be evicted.
    pub fn caches(&self) -> Arc<PrefixSet> {
        Arc::clone(self.driver.borrow().replica.keyspace().caches())
    }

    /// Returns the cluster format as of this member's last applied entry.
    pub fn format(&self) -> u64 {
        self.driver.borrow().replica.format()
    }

    /// Returns the conditions reported by members that prevent the cluster's first split. Call this
    /// on the leader, which receives reports from all members.
    pub fn obstacles_to_shards(&self) -> SplitBlockers {
        let Driver { local, replica, health, .. } = &*self.driver.borrow();
        health.gossip.machines.obstacles(local, replica)
    }

    /// Asks the leader whether the cluster can be split for the first time
    /// ([`AdminRequest::CheckFirstSplit`]).
    ///
    /// # Errors
    /// There is no leader, or the leader has not yet received reports from all members.
    pub async fn check_first_split(&self, is_forced: bool) -> Result<AdminReply, Error> {
        // Check the cluster format locally, because a leader that runs an older version would not
        // understand the request.
        match self.with(|it| lack_of_format(&it.replica)) {
            Some(why) => Ok(AdminReply::Refused(why)),
            None => self.administer(AdminRequest::CheckFirstSplit { is_forced }).await,
        }
    }

    /// Returns an error message if the cluster format is too old for namespaces. Check this before
    /// sending such a layout, because a leader that runs an older version could not decode it.
    pub fn lack_of_namespaces(&self) -> Option<String> {
        self.with(|it| lack_of_namespaces(&it.replica))
    }

    /// Like [`Node::lack_of_namespaces`], for a layout with quotas.
    pub fn lack_of_quotas(&self) -> Option<String> {
        self.with(|it| lack_of_quotas(&it.replica))
    }

    /// Estimates from a sample the total size of the Redis keys that must not be evicted.
    ///
    /// # Errors
    /// The data can't be read.
    pub async fn kept_bytes(&self) -> Result<u64, Error> {
        let state = self.with(|it| it.replica.keyspace().freeze());
        self.run_sampling(move || state.kept_bytes()).await
    }

    /// Returns the highest-numbered slots that hold about half of the data in `slots`, and the
    /// total bytes in `slots`. Returns `None` for fewer than two slots. This samples a few keys per
    /// slot, which takes seconds with the disk engine.
    ///
    /// # Errors
    /// The data can't be read.
    pub async fn upper_half(&self, slots: Slots) -> Result<Option<(Slots, u64)>, Error> {
        let state = self.with(|it| it.replica.keyspace().freeze());
        let namespace = self.with(|it| it.replica.catalog().keys().namespace);
        self.run_sampling(move || state.upper_half(namespace, &slots)).await
    }

    async fn run_sampling<T: Send + 'static>(
        &self,
        sample: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, Error> {
        let lane = self.with(|it| it.local.env.tasks.lane("halves"));
        let (found, answer) = oneshot::channel();
        // Ignore a failed send, because the caller may have stopped waiting.
        lane.submit(Box::new(move || drop(found.send(sample()))));
        let result = answer.await.map_err(|_| Error::not_applied("the node stopped"))?;
        result.map_err(|error| Error::not_applied(format!("the data can't be read: {error}")))
    }
}

impl Driver {
    /// Adjusts this member's resource limits to the number of members in the process and to the
    /// load of the nodes. Called on every tick.
    pub(crate) fn update_resource_share(&mut self) {
        let Self { local, replica, membership, inbox, tracking, health, volume, .. } = self;
        health.gossip.machines.free_disk_bytes = volume.reported_free_bytes();
        let Some(share) = replica.neighbours().map(NodeUsageCounters::share) else { return };
        if share != local.config.share {
            local.config.share = share;
            replica.keep_to(share, local.config.own_snapshot_log_bytes());
            inbox.keep_to(share);
            if let Some(peers) = &membership.addresses.peers {
                peers.keep_to(share);
            }
            tracking.keep_to(share);
        }
        let isolation = &health.isolation;
        let is_catching_up = isolation.catching_up.has(replica, replica.node());
        replica.set_standing(is_catching_up, isolation.is_cut_off());
        health.gossip.follow_loads(local, replica);
    }
}
