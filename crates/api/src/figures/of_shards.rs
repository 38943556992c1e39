//! The samples with the label `shard`. No histogram has it: that would be 29 series for each shard.

use super::{Figures, Kind, Value};
use crate::shards::{ShardId, ShardStatus};
use crate::status::{Role, Status};

type Read = fn(&Status) -> u64;

/// The figures that are about one Raft group, and mean nothing as a sum.
const OF_GROUP: [(&str, Read); 15] = [
    ("has_leader", |it| (it.leader != 0).into()),
    ("term", |it| it.term),
    ("commit_index", |it| it.commit),
    ("applied_index", |it| it.applied),
    ("elections_won_total", |it| it.elections_won),
    ("entries_applied_total", |it| it.entries),
    ("read_rounds_total", |it| it.read_rounds),
    ("voters", |it| it.members.iter().filter(|member| member.voter).count() as u64),
    ("log_first_index", |it| it.log_first),
    ("log_last_index", |it| it.log_last),
    ("snapshot_index", |it| it.snapshot_index),
    ("scrubs_total", |it| it.scrubs),
    ("scrub_index", |it| it.scrub_index),
    ("engine_durable_index", |it| it.engine_durable),
    ("engine_runs", |it| it.engine_runs),
];

/// Each shard's part of a sum. They have names of their own, so that no query counts twice.
const PARTS: [(&str, Kind, &str, Read); 4] = [
    ("shard_keys", Kind::Gauge, "Keys of each shard.", Status::keys),
    (
        "shard_data_bytes",
        Kind::Gauge,
        "Size of each shard's data: in memory, or with the disk engine in its files.",
        Status::data_bytes,
    ),
    ("shard_writes_total", Kind::Counter, "Write commands applied in each shard.", |it| it.writes),
    ("shard_reads_total", Kind::Counter, "Read commands served by each shard.", |it| it.reads),
];

pub(super) fn describe(figures: &mut Figures, shards: &[ShardStatus]) {
    if shards.is_empty() {
        return;
    }
    PARTS.into_iter().for_each(|(name, kind, help, _)| figures.begin(name, kind, help));
    for ShardStatus { shard, member, .. } in shards {
        let Some(own) = member else { continue };
        let mut add = |name, label, number| figures.add_of_shard(name, label, *shard, number);
        for (name, read) in OF_GROUP.into_iter().chain(PARTS.map(|(name, .., read)| (name, read))) {
            add(name, None, read(own));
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

impl Figures {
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
    fn a_shard_has_20_series_and_two_more_for_each_member_on_its_leader() {
        for (role, each) in [(Role::Follower, 20), (Role::Leader, 20 + 2 * MEMBERS_MAX)] {
            let members = vec![MemberStatus { matched: 1, ..MemberStatus::default() }; MEMBERS_MAX];
            let member = Status { role, members, ..Status::default() };
            let mut shards = vec![ShardStatus::of_member(ShardId(1), member); MACHINE_SHARDS_MAX];
            shards.push(ShardStatus::default());
            let figures = Figures::of(&Status { shards, ..Status::default() }, "");
            let series = figures.all().iter().map(|figure| figure.of_shards.len());
            assert_eq!(series.sum::<usize>(), MACHINE_SHARDS_MAX * each);
        }
    }
}
