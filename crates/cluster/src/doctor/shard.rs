//! Defines a node's report about one shard and its local replica, which is parsed from
//! `INFO shards`.

use std::collections::BTreeMap;

use quorate_api::quota::{QuotaState, QuotaUsage};
use quorate_api::shards::{ShardId, by_cause, name_groups};

use super::report::{Member, Report};

/// A shard, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shard {
    /// Its number.
    pub shard: ShardId,
    /// Its slots, as in `0-4095`.
    pub slots: String,
    /// Names its namespace, as in `database 3`, if the cluster has namespaces.
    pub namespace_label: Option<String>,
    /// The quota of the entire namespace. Only the first shard of a namespace reports the quota.
    pub quota: Option<QuotaUsage>,
    /// Its keys.
    pub keys: u64,
    /// The size of its data: in memory, or with the disk engine in its files.
    pub data_bytes: u64,
    /// What its log, snapshot and engine take on the disk.
    pub disk_bytes: u64,
    /// On its leader: for some seconds, it has lacked a change of users, functions or settings.
    pub lacks_copy: bool,
    /// The machines that should vote; none if those of the root do.
    pub placement: Vec<String>,
    /// A move brings the node's member, or takes it away.
    pub is_moving: bool,
    /// The writes and reads of that member since the last step of a split or a move.
    pub recent_commands: (u64, u64),
    /// The name of the node that is the preferred leader because it receives most of the writes.
    pub client_node: Option<String>,
    /// The report of that member. It has only what is about the Raft group. If the node has none,
    /// or one that is new, the leader and the members are those that another node has reported.
    pub own: Report,
}

impl Shard {
    /// Those in the INFO of the node `id`; `None` if their lines are wrong.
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

    /// The view of each shard that knows most: that of its newest leader, if that is among the
    /// `reports`. Otherwise a member's, since what others have heard may be old.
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

    /// True if the node has a member of it.
    pub fn has_member(&self) -> bool {
        self.own.role != "none"
    }

    /// Its leader, if the node reaches one. A learner never forgets one that has gone.
    pub fn leader(&self) -> Option<&Member> {
        self.own.leading().filter(|leader| leader.alive)
    }

    /// Why the node's member does not serve, although its `root` may.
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
    /// Some of its shards, for people.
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
