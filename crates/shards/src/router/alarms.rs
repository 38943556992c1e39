//! The alarms of a machine: one of each kind, made of those of the root and of the shards.

use quorate_api::alarm::{Alarm, AlarmKind};
use quorate_api::shards::{ShardId, ShardStatus, by_cause, name_groups};

/// An alarm is one line, so it describes no more causes than this.
const CAUSES_MAX: usize = 3;

pub(super) fn of_machine(of_root: &[Alarm], shards: &[ShardStatus]) -> Vec<Alarm> {
    let mut all = Vec::from_iter(of_root.iter().map(|alarm| (ShardId::ROOT, alarm)));
    for ShardStatus { shard, member, .. } in shards {
        all.extend(member.iter().flat_map(|it| &it.alarms).map(|alarm| (*shard, alarm)));
    }
    let of_kind = |kind| Vec::from_iter(all.iter().copied().filter(|(_, it)| it.kind == kind));
    AlarmKind::ALL.into_iter().filter_map(|kind| merged(of_kind(kind), shards.len())).collect()
}

/// The members where the cause is. The texts for one cause differ with the leader of each group.
fn cause(alarm: &Alarm) -> (&[String], Option<&str>) {
    (&alarm.members, alarm.members.is_empty().then_some(&alarm.text))
}

/// One alarm for those of one kind, in a cluster with `count` shards.
fn merged(mut raised: Vec<(ShardId, &Alarm)>, count: usize) -> Option<Alarm> {
    let shards = Vec::from_iter(raised.iter().map(|(shard, _)| *shard));
    // Order matters: the words for each cause are those of the group that it harms most.
    raised.sort_by_key(|(_, alarm)| alarm.scope);
    let &Alarm { kind, scope, .. } = raised.first()?.1;
    let causes = by_cause(raised.iter().map(|(shard, alarm)| (*shard, cause(alarm))));
    let (mut texts, mut advices) = (Vec::new(), Vec::new());
    for (wanted, groups) in causes.iter().take(CAUSES_MAX) {
        let (_, Alarm { text, advice, .. }) = raised.iter().find(|(_, it)| cause(it) == *wanted)?;
        let is_of_root = matches!(
            kind,
            AlarmKind::Importing | AlarmKind::RaisedByHand | AlarmKind::ShardsBlocked
        ) || (kind.affects() == "backups" && *groups == [ShardId::ROOT]);
        texts.push(if is_of_root || groups.len() > count {
            text.clone()
        } else {
            format!("in {}, {text}", name_groups(groups, count))
        });
        if !advices.contains(&advice.as_str()) {
            advices.push(advice.as_str());
        }
    }
    texts.extend((causes.len() > CAUSES_MAX).then(|| "other shards have it, too".to_owned()));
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
        let (kind, members) = (AlarmKind::DiskFull, vec![member.to_owned()]);
        let (text, advice) = (format!("{member} is full for {scope:?}"), format!("free {member}"));
        Alarm { kind, scope, members, text, advice, shards: Vec::new() }
    }

    #[test]
    fn a_cause_is_named_once_with_the_groups_that_have_it() {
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
