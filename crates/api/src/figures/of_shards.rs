//! Produces the shard layout metrics and the samples with a `shard` label. Histograms never have
//! this label, because each histogram would add 29 series per shard.

use super::{Figures, Kind, Value};
use crate::counters::COUNTERS;
use crate::prefix::Prefix;
use crate::quota::{QuotaState, QuotaUsage};
use crate::shards::{ShardId, ShardStatus};
use crate::status::{Role, Status};

type Getter = fn(&Status) -> u64;

/// The gauges that describe one Raft group and are meaningless as a sum.
const OF_GROUP: [(&str, Getter); 10] = [
    ("term", |it| it.term),
    ("commit_index", |it| it.commit),
    ("applied_index", |it| it.applied),
    ("voters", |it| it.members.iter().filter(|member| member.voter).count() as u64),
    ("log_first_index", |it| it.log_first),
    ("log_last_index", |it| it.log_last),
    ("snapshot_index", |it| it.snapshot_index),
    ("scrub_index", |it| it.scrub_index),
    ("engine_durable_index", |it| it.engine_durable),
    ("engine_runs", |it| it.engine_runs),
];

/// Gauges for each shard's part of a total. Their names differ from those of the totals, so that a
/// Prometheus sum does not count both the parts and the total.
const PARTS: [(&str, &str, Getter); 2] = [
    ("shard_keys", "Number of keys in each shard.", Status::keys),
    (
        "shard_data_bytes",
        "Size of each shard's data: memory usage, or file size with the disk engine.",
        Status::data_bytes,
    ),
];

pub(super) fn describe(figures: &mut Figures, status: &Status) {
    layout(figures, status);
    if status.shards.is_empty() {
        return;
    }
    quotas(figures, status);
    for (name, help, _) in PARTS {
        figures.begin(name, Kind::Gauge, help);
    }
    for (name, help) in COUNTERS.iter().filter_map(|counter| counter.shard_metric) {
        figures.begin(name, Kind::Counter, help);
    }
    for ShardStatus { shard, member, known, .. } in &status.shards {
        let mut add = |name, label, number| figures.add_of_shard(name, label, *shard, number);
        // Report this metric even without a local replica: if all replicas of a shard are down,
        // only other nodes can report that the shard has no leader.
        add("has_leader", None, (known.leader != 0).into());
        let Some(own) = member else { continue };
        for (name, read) in OF_GROUP.into_iter().chain(PARTS.map(|(name, .., read)| (name, read))) {
            add(name, None, read(own));
        }
        for counter in COUNTERS {
            if let Some((name, _)) = counter.metric_with_shard_label() {
                add(name, None, counter.value(own));
            }
        }
        add("role", Some(("role", own.role.as_str())), 1);
        for member in own.members.iter().filter(|_| own.role == Role::Leader) {
            let label = Some(("member", member.id.as_str()));
            add("member_alive", label, member.alive.into());
            if member.matched > 0 {
                add("member_lag_entries", label, member.lag);
            }
        }
    }
}

fn quotas(figures: &mut Figures, status: &Status) {
    let quotas = status.quotas();
    let mut gauge = |name, help, read: fn(&QuotaUsage) -> u64| {
        figures.begin(name, Kind::Gauge, help);
        for (namespace, prefixes, usage) in &quotas {
            // Kubernetes' service discovery already uses the label `namespace`.
            let (number, keys) = (namespace.to_string(), Prefix::describe_all(prefixes));
            figures.labelled(&[("namespace_id", &number), ("keys", &keys)], read(usage));
        }
    };
    let help = "Memory quota of each namespace that has a quota.";
    gauge("quota_bytes", help, |usage| usage.quota_bytes);
    let help = "Memory that counts against each namespace's quota.";
    gauge("quota_used_bytes", help, |usage| usage.used_bytes);
    let help = "1 if a shard of the namespace rejects writes because of the quota.";
    gauge("quota_full", help, |usage| (usage.state == QuotaState::Full).into());
}

fn layout(figures: &mut Figures, status: &Status) {
    let Some(layout) = &status.layout else { return };
    figures.gauge("layout_shards", "Number of shards in the cluster.", status.shards.len());
    let help = "Version of the shard layout. Increases with each recorded split or move step.";
    figures.gauge("layout_version", help, layout.version);
    let help = "Number of running or waiting shard splits and moves, and of obstacles, by kind.";
    figures.begin("layout_changes", Kind::Gauge, help);
    let (begun, planned) = (status.begun_moves().count(), usize::from(layout.split.is_some()));
    let lacking = usize::from(layout.wanted_shards).saturating_sub(status.shards.len() + planned);
    for (kind, count) in [
        ("split", planned),
        ("waiting-split", lacking),
        ("move", begun),
        ("waiting-move", layout.moves.len() - begun),
        ("obstacle", status.obstacles().len()),
    ] {
        figures.labelled(&[("kind", kind)], count);
    }
    let members = status.shard_members().count();
    figures.gauge("shard_members", "Number of shard replicas on this node.", members);
    let help = "Bytes received so far of the shard snapshots that this node is downloading.";
    let own = layout.loads.iter().find(|load| load.name == status.id);
    figures.gauge("shard_arriving_bytes", help, own.map_or(0, |load| load.arriving_bytes));
}

impl Figures {
    /// Sums the write counters in `self` over the shards that this node leads in `now` and already
    /// had a replica of in `before`. Returns `None` in an unsharded cluster.
    pub fn led_writes(&self, before: &Self, now: &Self) -> Option<u64> {
        let writes = |figures| Self::of_shards(figures, "shard_writes_total");
        let leads = Self::of_shards(now, "role").filter(|(_, role, _)| *role == "leader");
        let kept = leads.filter(|(shard, ..)| writes(before).any(|it| it.0 == *shard));
        let counts = kept.filter_map(|(shard, ..)| writes(self).find(|it| it.0 == shard));
        now.sum("layout_shards").map(|_| counts.map(|it| it.2).sum())
    }

    /// Returns the shard, the first label and the value of each per-shard sample of the metric
    /// `name`.
    fn of_shards<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, &'a str, u64)> {
        let figure = self.own.iter().find(|figure| figure.name == name).into_iter();
        figure.flat_map(|it| &it.of_shards).filter_map(|sample| {
            let (first, number) = super::number(sample)?;
            Some((sample.0.last()?.1.as_str(), first, number))
        })
    }

    fn add_of_shard(
        &mut self,
        name: &str,
        label: Option<(&'static str, &str)>,
        shard: ShardId,
        number: u64,
    ) {
        let labels = label.map(|(name, value)| (name, value.to_owned())).into_iter();
        let labels = labels.chain([("shard", shard.to_string())]).collect();
        let figure = self.own.iter_mut().find(|figure| figure.name == name);
        let figure = figure.expect("the root has begun it");
        figure.of_shards.push((labels, Value::Number(number.to_string())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{MACHINE_SHARDS_MAX, MEMBERS_MAX};
    use crate::status::MemberStatus;

    #[test]
    fn the_number_of_metric_series_per_shard_depends_on_the_role_and_the_member_count() {
        for (role, each) in [(Role::Follower, 22), (Role::Leader, 22 + 2 * MEMBERS_MAX)] {
            let members = vec![MemberStatus { matched: 1, ..MemberStatus::default() }; MEMBERS_MAX];
            let member = Status { role, members, ..Status::default() };
            let mut shards = vec![ShardStatus::of_member(ShardId(1), member); MACHINE_SHARDS_MAX];
            shards.push(ShardStatus::default());
            let figures = Figures::of(&Status { shards, ..Status::default() }, "");
            let series = figures.all().iter().map(|figure| figure.of_shards.len());
            assert_eq!(series.sum::<usize>(), MACHINE_SHARDS_MAX * each + 1);
        }
    }

    #[test]
    fn the_write_count_of_led_shards_omits_shards_missing_from_the_previous_sample() {
        let figures = |members: &[(Role, u64)]| {
            let shard = |(at, &(role, writes))| {
                ShardStatus::of_member(ShardId(at), Status { role, writes, ..Status::default() })
            };
            let (shards, layout) = ((1..).zip(members).map(shard).collect(), Some(<_>::default()));
            Figures::of(&Status { shards, layout, ..Status::default() }, "")
        };
        let before = figures(&[(Role::Follower, 10), (Role::Leader, 20)]);
        let now = figures(&[(Role::Leader, 15), (Role::Follower, 99), (Role::Leader, 99)]);
        assert_eq!([&before, &now].map(|it| it.led_writes(&before, &now)), [Some(10), Some(15)]);
    }
}
