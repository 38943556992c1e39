//! Merges the alarms of a node's root group member and shard members into at most one alarm of each
//! kind.

use quorate_api::alarm::{Alarm, AlarmKind};
use quorate_api::shards::{ShardId, ShardStatus, by_cause, name_groups};

/// The maximum number of causes that a merged alarm describes, because its text must fit on one
/// line.
const CAUSES_MAX: usize = 3;

pub(super) fn of_machine(root_alarms: &[Alarm], shards: &[ShardStatus]) -> Vec<Alarm> {
    let mut all = Vec::from_iter(root_alarms.iter().map(|alarm| (ShardId::ROOT, alarm)));
    for ShardStatus { shard, member, .. } in shards {
        all.extend(member.iter().flat_map(|it| &it.alarms).map(|alarm| (*shard, alarm)));
    }
    let of_kind = |kind| Vec::from_iter(all.iter().copied().filter(|(_, it)| it.kind == kind));
    AlarmKind::ALL.into_iter().filter_map(|kind| merged(of_kind(kind), shards.len())).collect()
}

/// Returns the key by which alarms with the same cause are grouped: the affected members, or the
/// text if the alarm names no member. The text alone is unsuitable, because it depends on each
/// group's leader.
fn cause(alarm: &Alarm) -> (&[String], Option<&str>) {
    (&alarm.members, alarm.members.is_empty().then_some(&alarm.text))
}

/// Merges alarms of the same kind from several groups into one alarm. `shard_count` is the total
/// number of shards in the cluster.
fn merged(mut raised: Vec<(ShardId, &Alarm)>, shard_count: usize) -> Option<Alarm> {
    let shards = Vec::from_iter(raised.iter().map(|(shard, _)| *shard));
    // Order matters: sort the most severely affected group first, because the first alarm for each
    // cause supplies the text.
    raised.sort_by_key(|(_, alarm)| alarm.scope);
    let &Alarm { kind, scope, .. } = raised.first()?.1;
    let causes = by_cause(raised.iter().map(|(shard, alarm)| (*shard, cause(alarm))));
    let mut texts = Vec::new();
    let mut advices = Vec::new();
    for (wanted, groups) in causes.iter().take(CAUSES_MAX) {
        let (_, Alarm { text, advice, .. }) = raised.iter().find(|(_, it)| cause(it) == *wanted)?;
        let is_root_only = matches!(
            kind,
            AlarmKind::Importing
                | AlarmKind::RaisedByHand
                | AlarmKind::ShardsBlocked
                | AlarmKind::BuffersFull
        ) || (kind.affects() == "backups" && *groups == [ShardId::ROOT]);
        texts.push(if is_root_only || groups.len() > shard_count {
            text.clone()
        } else {
            format!("in {}, {text}", name_groups(groups, shard_count))
        });
        if !advices.contains(&advice.as_str()) {
            advices.push(advice.as_str());
        }
    }
    if causes.len() > CAUSES_MAX {
        texts.push("other shards are also affected".to_owned());
    }
    let mut members = Vec::from_iter(raised.iter().flat_map(|(_, it)| it.members.iter().cloned()));
    members.sort();
    members.dedup();
    Some(Alarm { kind, scope, members, text: texts.join("; "), advice: advices.join("; "), shards })
}

#[cfg(test)]
mod tests {
    use quorate_api::alarm::AlarmScope;

    use super::*;

    fn full(member: &str, scope: AlarmScope) -> Alarm {
        let kind = AlarmKind::DiskFull;
        let members = vec![member.to_owned()];
        let text = format!("{member} is full for {scope:?}");
        let advice = format!("free {member}");
        Alarm { kind, scope, members, text, advice, shards: Vec::new() }
    }

    #[test]
    fn a_merged_alarm_lists_each_cause_once_with_the_affected_groups() {
        let [led, followed] = [AlarmScope::Cluster, AlarmScope::ThisNode].map(|it| full("n1", it));
        let other = full("n2", AlarmScope::OtherNodes);
        let of = |raised: &[(u16, &Alarm)]| {
            merged(raised.iter().map(|(shard, alarm)| (ShardId(*shard), *alarm)).collect(), 3)
        };
        let all = of(&[(0, &followed), (1, &followed), (2, &led), (3, &followed)]).unwrap();
        assert_eq!(all, Alarm { shards: (0..4).map(ShardId).collect(), ..led.clone() });
        let some = of(&[(1, &other), (2, &led), (3, &followed)]).unwrap();
        let text =
            "in shards 2 and 3, n1 is full for Cluster; in shard 1, n2 is full for OtherNodes";
        assert_eq!((some.text.as_str(), some.advice.as_str()), (text, "free n1; free n2"));
        assert!(some.members == ["n1", "n2"] && !some.is_in_root() && all.is_in_root());
        assert_eq!(of(&[]), None);
    }
}
