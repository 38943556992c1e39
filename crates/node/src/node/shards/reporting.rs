//! Sends this node's status reports, and updates the status table on the root group's leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::growth::SplitProgress;
use quorate_api::placement::ReportedLoad;
use quorate_api::shards::ShardId;
use quorate_consensus::peers::LinkKind;

use crate::cluster::reports::{ShardStatusRow, StatusTable};
use crate::driver::Driver;
use crate::node::Node;

impl Node {
    /// Returns the latest status table of all nodes and shards. The table is retained while the
    /// root group has no leader.
    pub fn table(&self) -> Arc<StatusTable> {
        Arc::clone(&self.driver.borrow().health.reports.table)
    }

    /// Reports this node's `load` and `shards` to the root group's leader, adding the memory limit
    /// and the free disk space. `progress` is set if this node leads a group that is being split.
    pub fn report(
        &self,
        load: ReportedLoad,
        shards: BTreeMap<ShardId, ShardStatusRow>,
        progress: Option<SplitProgress>,
    ) {
        let driver = &mut *self.driver.borrow_mut();
        let max_memory_bytes = driver.replica.own_memory_limit();
        let with_limits =
            |free_disk_bytes| ReportedLoad { max_memory_bytes, free_disk_bytes, ..load };
        let own_load = driver.volume.reported_free_bytes().map(with_limits);
        let loads = own_load.into_iter().map(|load| (load.name.clone(), load)).collect();
        driver.report_status(StatusTable { loads, shards, progress, ..StatusTable::default() });
    }

    /// Asks the shard leaders to confirm their voters (see [`StatusTable::asked`]). A new request
    /// is broadcast immediately. Call this on the root group's leader.
    pub fn ask_to_confirm(&self, index: u64) {
        let Driver { replica, health, .. } = &mut *self.driver.borrow_mut();
        if health.reports.table.asked == index {
            return;
        }
        Arc::make_mut(&mut health.reports.table).asked = index;
        let frame = health.reports.frame();
        let members = replica.members().iter();
        for (node, _) in members.filter(|(node, _)| index != 0 && *node != replica.node()) {
            replica.send_frame(node, LinkKind::Bulk, &frame);
        }
    }

    /// Publishes the reason why a split is blocked in [`StatusTable::split_obstacle`]. Call this on
    /// the root group's leader.
    pub fn tell_split_obstacle(&self, obstacle: Option<String>) {
        let table = &mut self.driver.borrow_mut().health.reports.table;
        if table.split_obstacle != obstacle {
            Arc::make_mut(table).split_obstacle = obstacle;
        }
    }

    /// Publishes the time up to which all groups are archived in [`StatusTable::ends_ms`]. Call
    /// this on the root group's leader.
    pub fn tell_ends(&self, ends_ms: u64) {
        Arc::make_mut(&mut self.driver.borrow_mut().health.reports.table).ends_ms = ends_ms;
    }

    /// Publishes the reason why a shard move is blocked in [`StatusTable::obstacle`]. Call this on
    /// the root group's leader.
    pub fn tell_obstacle(&self, obstacle: Option<String>) {
        let table = &mut self.driver.borrow_mut().health.reports.table;
        if table.obstacle != obstacle {
            Arc::make_mut(table).obstacle = obstacle;
        }
    }
}
