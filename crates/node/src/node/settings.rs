//! Changes settings on a running node. Each change lasts until the node restarts.

use quorate_api::backup::Schedule;
use quorate_api::settings::LiveSettings;
use tokio::sync::watch;

use super::Node;
use crate::context::cluster_settings::{PublishedSettings, Updates};
use crate::context::config::{live_settings, set_live_settings};

impl Node {
    /// Sends the cluster-wide settings of this node to the other members from now on. A caller must
    /// also process [`Node::cluster_settings`], or the others will ignore this node's memory limit.
    #[doc(hidden)]
    pub fn publish_settings(&self, publication: PublishedSettings) {
        let driver = &mut *self.driver.borrow_mut();
        let gossip = &mut driver.health.gossip;
        gossip.machines.settings.publish(publication);
        gossip.update_replica(&mut driver.replica);
        gossip.hurry(driver.replica.now());
    }

    /// Watches the newest cluster-wide settings that any member publishes.
    #[doc(hidden)]
    pub fn cluster_settings(&self) -> watch::Receiver<Updates> {
        self.driver.borrow().health.gossip.machines.settings.subscribe()
    }

    /// This node's own limit on the size of its data. It is `u64::MAX` with the disk engine.
    #[doc(hidden)]
    pub fn own_memory_limit(&self) -> u64 {
        self.driver.borrow().replica.own_memory_limit()
    }

    /// Checks that a memory limit of `bytes` on this node would not lower the cluster's limit.
    ///
    /// # Errors
    /// The other members have higher limits, or have not reported their limits yet.
    #[doc(hidden)]
    pub fn check_adopted_memory_limit(&self, bytes: u64) -> Result<(), String> {
        crate::driver::join_memory::check_adoption(&self.driver.borrow(), bytes)
    }

    /// Changes this node's memory limit, above which writes that add data are rejected. The other
    /// members enforce the smallest limit that any member reports.
    pub fn limit_memory(&self, bytes: u64) {
        let driver = &mut *self.driver.borrow_mut();
        if !driver.local.is_shard() && !driver.local.config.keeps_on_disk() {
            driver.local.config.buffers.set_max_memory(bytes);
        }
        driver.health.gossip.limit_memory(&mut driver.replica, bytes);
    }

    /// Returns the current values of this node's live settings.
    #[doc(hidden)]
    pub fn live_settings(&self) -> LiveSettings {
        let driver = self.driver.borrow();
        let max_memory_bytes = driver.replica.machine_memory_bytes();
        LiveSettings { max_memory_bytes, ..live_settings(&driver.local.config) }
    }

    /// Changes this node's live settings. The node's shard members adopt the new values from the
    /// next `RootReport`.
    #[doc(hidden)]
    pub fn change_settings(&self, change: impl FnOnce(&mut LiveSettings)) {
        let old = self.live_settings();
        let mut new = old;
        change(&mut new);
        if new.max_memory_bytes != old.max_memory_bytes {
            self.limit_memory(new.max_memory_bytes);
        }
        let driver = &mut *self.driver.borrow_mut();
        driver.replica.adopt_settings(&new);
        // The replica holds the current memory limit, and the configuration keeps the initial one.
        let max_memory_bytes = driver.local.config.max_memory_bytes;
        set_live_settings(&mut driver.local.config, LiveSettings { max_memory_bytes, ..new });
    }

    /// Changes [`crate::Config::backups`].
    pub fn set_backups(&self, schedule: Option<Schedule>) {
        let driver = &mut *self.driver.borrow_mut();
        driver.health.archive.set_schedule(schedule.as_ref(), &mut driver.replica);
        driver.local.config.backups = schedule;
    }
}
