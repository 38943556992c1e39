//! Defines a node's report about one shard and its local replica, which is parsed from
//! `INFO shards`.

use std::collections::BTreeMap;

use quorate_api::quota::{QuotaState, QuotaUsage};
use quorate_api::shards::{ShardId, by_cause, name_groups};

use super::report::{Member, Report};

/// A shard, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shard {
    /// The shard's number.
    pub shard: ShardId,
    /// The shard's slots, as in `0-4095`.
    pub slots: String,
    /// The name of the shard's namespace, as in `database 3`, if the cluster has namespaces.
    pub namespace_label: Option<String>,
    /// The quota of the entire namespace. Only the first shard of a namespace reports the quota.
    pub quota: Option<QuotaUsage>,
    /// The number of keys.
    pub keys: u64,
    /// The size of the data, in memory or in the files of the disk engine.
    pub data_bytes: u64,
    /// The disk space that the log, the snapshot and the engine use.
    pub disk_bytes: u64,
    /// On the shard's leader, true if the shard has not applied the root group's latest change to
    /// users, functions or settings for several seconds.
    pub lacks_copy: bool,
    /// The nodes that should vote. Empty if the shard uses the root group's voters.
    pub placement: Vec<String>,
    /// True while a move adds or removes this node's replica.
    pub is_moving: bool,
    /// The writes and reads of this node's replica since the last step of a split or move.
    pub recent_commands: (u64, u64),
    /// The name of the node that is the preferred leader because it receives most of the writes.
    pub client_node: Option<String>,
    /// The report of this node's replica, with only the fields about the Raft group. If the node
    /// has no replica or a new one, the leader and the members come from another node's report.
    pub own: Report,
}

impl Shard {
    /// Parses all shards in the INFO text of the node `id`. Returns `None` if a shard's lines are
    /// invalid.
    pub(super) fn parse_all(text: &str, id: &str) -> Option<Vec<Self>> {
        let mut texts = BTreeMap::<u16, String>::new();
        for line in text.lines().filter_map(|line| line.strip_prefix("shard")) {
            if let Some((Ok(shard), line)) = line.split_once('_').map(|it| (it.0.parse(), it.1)) {
                texts.entry(shard).or_default().extend([line, "\n"]);
            }
        }
        texts.into_iter().map(|(shard, text)| Self::parse(ShardId(shard), &text, id)).collect()
    }

    fn parse(shard: ShardId, text: &str, id: &str) -> Option<Self> {
        let own = Report { id: id.to_owned(), ..Report::parse(text)? };
        let mut shard = Self { shard, own, quota: parse_quota(text), ..Self::default() };
        for (name, value) in text.lines().filter_map(|line| line.split_once(':')) {
            match name {
                "slots" => value.clone_into(&mut shard.slots),
                "namespace_label" => shard.namespace_label = Some(value.to_owned()),
                "keys" => shard.keys = value.parse().ok()?,
                "data_bytes" => shard.data_bytes = value.parse().ok()?,
                "disk_bytes" => shard.disk_bytes = value.parse().ok()?,
                "lacks_copy" => shard.lacks_copy = value == "1",
                "placement" => {
                    shard.placement = value.split_terminator(',').map(Into::into).collect();
                }
                "client_node" => shard.client_node = Some(value.to_owned()),
                "moving" => shard.is_moving = value == "1",
                "recent_writes" => shard.recent_commands.0 = value.parse().ok()?,
                "recent_reads" => shard.recent_commands.1 = value.parse().ok()?,
                _ => {}
            }
        }
        Some(shard)
    }

    /// Returns the most reliable report about each shard: the report of the leader with the highest
    /// term, if `reports` has one. Otherwise a node with a replica is preferred, because other
    /// nodes have only second-hand information, which may be outdated.
    pub fn among<'a>(reports: &[&'a Report]) -> Vec<&'a Self> {
        let mut all = Vec::from_iter(reports.iter().flat_map(|report| &report.shards));
        all.sort_by_key(|it| {
            let led_in = std::cmp::Reverse(it.own.is_leaders().then_some(it.own.term));
            let is_second_hand = !it.has_member() || it.is_moving || !it.own.waits_for.is_empty();
            (it.shard, led_in, it.own.members.is_empty(), is_second_hand, it.leader().is_none())
        });
        all.dedup_by_key(|it| it.shard);
        all
    }

    /// Returns true if the node has a replica of this shard.
    pub fn has_member(&self) -> bool {
        self.own.role != "none"
    }

    /// Returns the shard's leader if the node can reach it. A learner keeps reporting a leader that
    /// is gone.
    pub fn leader(&self) -> Option<&Member> {
        self.own.leading().filter(|leader| leader.alive)
    }

    /// Returns why the node's replica can't serve clients, even though the `root` group may.
    pub fn trouble(&self, root: &Report) -> Option<String> {
        let Report { stopped, trouble, waits_for, .. } = &self.own;
        if !stopped.is_empty() {
            Some(format!("has stopped: {stopped}"))
        } else if self.is_moving {
            None
        } else if !waits_for.is_empty() {
            Some(format!("is waiting to join: {waits_for}"))
        } else {
            (!trouble.is_empty() && *trouble != root.trouble)
                .then(|| format!("does not serve clients: {trouble}"))
        }
    }
}

/// Reads the quota from the lines of one shard.
fn parse_quota(text: &str) -> Option<QuotaUsage> {
    let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
    Some(QuotaUsage {
        quota_bytes: field("namespace_quota_bytes:")?.parse().ok()?,
        used_bytes: field("namespace_used_bytes:")?.parse().ok()?,
        state: QuotaState::from_name(field("namespace_quota_state:")?)?,
        remedy: field("namespace_quota_remedy:")?.to_owned(),
    })
}

impl Report {
    /// Formats a list of this cluster's `shards` for a message.
    pub fn name_shards(&self, shards: &[ShardId]) -> String {
        name_groups(shards, self.shards.len())
    }

    /// A sentence for each cause that keeps this node from serving some of its shards.
    pub fn shard_troubles(&self) -> Vec<String> {
        let all = self.shards.iter().filter_map(|it| Some((it.shard, it.trouble(self)?)));
        let sentence = |(why, shards): (_, Vec<_>)| {
            format!("in {}, {} {why}", self.name_shards(&shards), self.id)
        };
        by_cause(all).into_iter().map(sentence).collect()
    }
}
