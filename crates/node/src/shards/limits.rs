//! How a node keeps to its part of a process whose members come and go (`docs/decisions/0073`), and
//! what a split must know beforehand.

use quorate_api::shards::Slots;
use quorate_api::{AdminReply, AdminRequest, Api as _, Error};
use quorate_replica::Neighbours;
use tokio::sync::oneshot;

use crate::driver::Driver;
use crate::health::machines::Obstacles;
use crate::node::Node;
use crate::requests::layout::lack_of_format;

impl Node {
    /// From now on, this member shares the limits of its process with `neighbours`, until it is
    /// dropped. The root must come first: it counts the others, see [`Node::config_of_shard`].
    pub fn share_process(&self, neighbours: Neighbours) {
        let Driver { local, replica, tracking, health, .. } = &mut *self.driver.borrow_mut();
        tracking.keep_to(local.config.share, local.is_shard());
        replica.share_process(neighbours, !local.is_shard());
        health.gossip.update_replica(replica);
    }

    /// What speaks against the first split, as the members have told this node. Ask the leader,
    /// which hears all of them.
    pub fn obstacles_to_shards(&self) -> Obstacles {
        let Driver { local, replica, health, .. } = &*self.driver.borrow();
        health.gossip.machines.obstacles(local, replica)
    }

    /// The leader's answer to [`AdminRequest::CheckFirstSplit`].
    ///
    /// # Errors
    /// There is no leader, or it has not heard all members yet.
    pub async fn check_first_split(&self, is_forced: bool) -> Result<AdminReply, Error> {
        // The leader of an earlier format would not know the request.
        match self.with(|it| lack_of_format(&it.replica)) {
            Some(why) => Ok(AdminReply::Refused(why)),
            None => self.administer(AdminRequest::CheckFirstSplit { is_forced }).await,
        }
    }

    /// The highest of `slots` that have about half of their data, and the bytes of all; `None` if
    /// they are fewer than two. It reads a few keys of each slot, which takes seconds on a disk.
    ///
    /// # Errors
    /// The data can't be read.
    pub async fn upper_half(&self, slots: Slots) -> Result<Option<(Slots, u64)>, Error> {
        let (state, lane) =
            self.with(|it| (it.replica.keyspace().freeze(), it.local.env.tasks.lane("halves")));
        let (found, answer) = oneshot::channel();
        // The caller may have gone.
        lane.submit(Box::new(move || drop(found.send(state.upper_half(&slots)))));
        let half = answer.await.map_err(|_| Error::not_applied("the node stopped"))?;
        half.map_err(|error| Error::not_applied(format!("the data can't be read: {error}")))
    }
}

impl Driver {
    /// On each tick: follows the number of members in this process, and the loads of the machines.
    pub(crate) fn follow_neighbours(&mut self) {
        let Self { local, replica, membership, inbox, tracking, health, volume, .. } = self;
        health.gossip.machines.free_disk_bytes = volume.room();
        let Some(share) = replica.neighbours().map(Neighbours::share) else { return };
        if share != local.config.share {
            local.config.share = share;
            replica.keep_to(share, local.config.own_snapshot_log_bytes());
            inbox.keep_to(share);
            membership.addresses.peers.iter().for_each(|peers| peers.keep_to(share));
            tracking.keep_to(share, local.is_shard());
        }
        let isolation = &health.isolation;
        let is_catching_up = isolation.catching_up.has(replica, replica.node());
        replica.set_standing(is_catching_up, isolation.is_cut_off());
        health.gossip.follow_loads(local, replica);
    }
}
