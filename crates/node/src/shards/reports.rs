//! Each machine reports its load and its shards to the root's leader, and gets a table of all
//! machines and shards back (`docs/decisions/0075`). Nothing of it is stored.

pub(crate) mod codec;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::Status;
use quorate_api::backup::archive::Point;
use quorate_api::growth::SplitProgress;
use quorate_api::placement::MachineLoad;
use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Role};
use quorate_consensus::NodeId;
use quorate_consensus::peers::LinkKind;
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;

use crate::driver::Driver;
use crate::node::Node;

/// After so long, any member's word replaces that of the one that has reported a shard.
const OUTDATED: Duration = Duration::from_secs(3);
/// After so long without any, the shard counts as having no leader.
const UNHEARD: Duration = Duration::from_secs(5);

/// A shard, as one of its members has reported it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Row {
    /// The member's status. Only some of it reaches other machines.
    pub status: Arc<Status>,
    /// From the leader: the voters that are fit to take the lead.
    pub successors: Vec<String>,
    /// From the leader: the members that respond but make no progress, while a majority is healthy.
    pub stalled: Vec<String>,
    /// From the leader: for some seconds, it has lacked a change of users, functions or settings.
    pub lacks_copy: bool,
    /// Its part in a split has not ended, or it has keys of the other side.
    pub is_in_split: bool,
    /// From the leader: it has found these voters with a linearizable read, after its machine had
    /// applied this entry of the root. 0: it has not.
    pub confirmed: u64,
    /// How far its archive is, if it has one.
    pub archive: ArchiveRow,
}

/// What all machines must know of the archive of a group. Times are Unix milliseconds, and 0 means
/// that something is not known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveRow {
    /// The time of the last entry that is applied.
    pub stamp_ms: u64,
    /// That of the last one that is archived.
    pub archived_ms: u64,
    /// The start of the newest span that can be restored.
    pub from_ms: u64,
    /// An archived entry, and a time up to which no write has followed it.
    pub end: Point,
}

impl Row {
    /// The member on the machine `name`.
    pub fn member(&self, name: &str) -> Option<&MemberStatus> {
        self.status.members.iter().find(|member| member.id == name)
    }

    /// Higher for a member that knows more.
    fn rank(&self) -> (u64, bool, bool) {
        (self.status.term, self.status.role == Role::Leader, self.status.leader != 0)
    }
}

/// What the root's leader knows of all machines and shards. A report is the part of one machine.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Table {
    /// The machines, by name.
    pub loads: BTreeMap<String, MachineLoad>,
    /// The shards.
    pub shards: BTreeMap<ShardId, Row>,
    /// The leaders of the shards are to [confirm](Row::confirmed) their voters as of this entry.
    pub asked: u64,
    /// Why a shard that should move can't.
    pub obstacle: Option<String>,
    /// Why the split under way waits, or the next one is not planned.
    pub split_obstacle: Option<String>,
    /// What the leader of a parent has last said about its split.
    pub progress: Option<SplitProgress>,
    /// The file of the ends covers all groups up to this time.
    pub ends_ms: u64,
}

impl Table {
    /// The names of the nodes that have a stalled member in any shard.
    pub fn stalled_nodes(&self) -> BTreeSet<&str> {
        self.shards.values().flat_map(|row| &row.stalled).map(String::as_str).collect()
    }
}

/// The table of a root's member. A new leader goes on with the last one that it has got.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    pub(crate) table: Arc<Table>,
    /// On the leader: when each row has come.
    heard: BTreeMap<ShardId, Mono>,
}

impl Reports {
    /// The machine `from` has reported.
    pub(crate) fn told(&mut self, replica: &Replica, from: NodeId, report: Bytes) {
        match Table::decode(report) {
            Ok(report) if replica.is_leading() && replica.members().get(from).is_some() => {
                self.merge(report, replica.now());
                replica.send_frame(from, LinkKind::Bulk, &self.frame());
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(from = from.0, %error, "malformed report of a machine"),
        }
    }

    /// The member `from` has sent its table.
    pub(crate) fn answered(&mut self, replica: &Replica, from: NodeId, table: Bytes) {
        match Table::decode(table) {
            Ok(table) if replica.leader() == Some(from) => {
                *self = Self { table: Arc::new(table), heard: BTreeMap::new() };
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(from = from.0, %error, "malformed table of the shards"),
        }
    }

    fn frame(&self) -> Frame {
        Frame::Table { table: self.table.encode() }
    }

    fn merge(&mut self, report: Table, now: Mono) {
        let table = Arc::make_mut(&mut self.table);
        table.loads.extend(report.loads);
        let place = |of: &Option<SplitProgress>| of.as_ref().map(|it| (it.number, it.step));
        if place(&report.progress) >= place(&table.progress) {
            table.progress = report.progress;
        }
        for (shard, row) in report.shards {
            let is_fresh = now.since(*self.heard.entry(shard).or_insert(now)) < OUTDATED;
            let knows_more = |old: &Row| old.status.id != row.status.id && old.rank() > row.rank();
            if !is_fresh || !table.shards.get(&shard).is_some_and(knows_more) {
                table.shards.insert(shard, row);
                self.heard.insert(shard, now);
            }
        }
    }

    /// Forgets machines that are no members, and the leaders of shards that nobody reports.
    fn age(&mut self, now: Mono, is_member: impl Fn(&str) -> bool) {
        let table = Arc::make_mut(&mut self.table);
        table.loads.retain(|name, _| is_member(name));
        for (shard, row) in &mut table.shards {
            let age = now.since(*self.heard.entry(*shard).or_insert(now));
            if age >= UNHEARD && row.status.leader != 0 {
                let status = Arc::make_mut(&mut row.status);
                (status.leader, status.role) = (0, Role::Follower);
                status.members.iter_mut().for_each(|it| (it.leader, it.alive) = (false, false));
                row.successors.clear();
                row.stalled.clear();
            }
        }
    }
}

impl Node {
    /// The last table of a root's member. It stays while the root has no leader.
    pub fn table(&self) -> Arc<Table> {
        Arc::clone(&self.driver.borrow().health.reports.table)
    }

    /// Reports the `shards` of this root's machine, its `load`, whose limits are added here, and
    /// the `progress` of a split whose parent it leads.
    pub fn report(
        &self,
        load: MachineLoad,
        shards: BTreeMap<ShardId, Row>,
        progress: Option<SplitProgress>,
    ) {
        let Driver { replica, health, volume, .. } = &mut *self.driver.borrow_mut();
        let max_memory_bytes = replica.own_memory_limit();
        let with_limits =
            |free_disk_bytes| MachineLoad { max_memory_bytes, free_disk_bytes, ..load };
        let loads =
            volume.room().map(with_limits).into_iter().map(|it| (it.name.clone(), it)).collect();
        let report = Table { loads, shards, progress, ..Table::default() };
        if replica.is_leading() {
            health.reports.merge(report, replica.now());
            health.reports.age(replica.now(), |name| replica.members().by_name(name).is_some());
        } else if let Some(leader) = replica.leader() {
            let frame = Frame::Report { report: report.encode() };
            replica.send_frame(leader, LinkKind::Control, &frame);
        }
    }

    /// On a root's leader: sets [`Table::asked`]. All machines hear of a new question at once.
    pub fn ask_to_confirm(&self, index: u64) {
        let Driver { replica, health, .. } = &mut *self.driver.borrow_mut();
        if health.reports.table.asked == index {
            return;
        }
        Arc::make_mut(&mut health.reports.table).asked = index;
        let (frame, members) = (health.reports.frame(), replica.members().iter());
        for (node, _) in members.filter(|(node, _)| index != 0 && *node != replica.node()) {
            replica.send_frame(node, LinkKind::Bulk, &frame);
        }
    }

    /// On a root's leader: sets [`Table::split_obstacle`].
    pub fn tell_split_obstacle(&self, obstacle: Option<String>) {
        let table = &mut self.driver.borrow_mut().health.reports.table;
        if table.split_obstacle != obstacle {
            Arc::make_mut(table).split_obstacle = obstacle;
        }
    }

    /// On a root's leader: sets [`Table::ends_ms`].
    pub fn tell_ends(&self, ends_ms: u64) {
        Arc::make_mut(&mut self.driver.borrow_mut().health.reports.table).ends_ms = ends_ms;
    }

    /// On a root's leader: sets [`Table::obstacle`].
    pub fn tell_obstacle(&self, obstacle: Option<String>) {
        let table = &mut self.driver.borrow_mut().health.reports.table;
        if table.obstacle != obstacle {
            Arc::make_mut(table).obstacle = obstacle;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_the_word_of_the_newest_leader_until_that_is_silent() {
        let mut reports = Reports::default();
        for (second, id, term, role, expected) in [
            (0, "a", 1, Role::Follower, "a"),
            (0, "b", 1, Role::Leader, "b"),
            (1, "a", 1, Role::Follower, "b"),
            (1, "c", 2, Role::Leader, "c"),
            (2, "b", 1, Role::Leader, "c"),
            (4, "a", 2, Role::Follower, "a"),
        ] {
            let status = Status { id: id.to_owned(), term, role, leader: 7, ..Status::default() };
            let shards = [(ShardId(1), Row { status: status.into(), ..Row::default() })].into();
            reports.merge(Table { shards, ..Table::default() }, Mono(Duration::from_secs(second)));
            assert_eq!(reports.table.shards[&ShardId(1)].status.id, expected, "{second} {id}");
        }
        for (second, leader) in [(8, 7), (9, 0)] {
            reports.age(Mono(Duration::from_secs(second)), |_| true);
            assert_eq!(reports.table.shards[&ShardId(1)].status.leader, leader);
        }
    }
}
