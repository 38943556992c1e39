//! Uses the items that 0.4.0 added to the crate `quorate`, as programs of that release did.

use std::path::Path;
use std::time::Duration;

use quorate::api::alarm::{Alarm, AlarmKind};
use quorate::api::growth::Order;
use quorate::api::shards::{ShardId, ShardMap, Slots};
use quorate::blocking::run;
use quorate::recover::{self, NewCluster, Options, RecoverError, Survivor};
use quorate::{Builder, Env, Error, FORMATS, MemberPolicy, NodeConfig, Status};

use crate::Outcome;

/// These functions only have to compile: calling them would need an alarm or a sharded cluster.
const _: () = {
    let _ = (alarm_fields, recover_one_shard);
};

fn alarm_fields(alarm: &Alarm) -> (AlarmKind, &[String], &str, &str, &[ShardId]) {
    (alarm.kind, &alarm.members, &alarm.text, &alarm.advice, &alarm.shards)
}

async fn recover_one_shard(env: &Env, dir: &Path) -> Result<NewCluster, RecoverError> {
    let survivor: Survivor = recover::look_at_shard(env, dir, 1_u16, &mut |_| ())?;
    recover::recover_shard(env, dir, survivor.shard, &mut |_| ()).await
}

#[test]
fn a_member_policy_is_set_and_removed() -> Outcome {
    let policy = MemberPolicy {
        voters: 5,
        forget_after: Some(Duration::from_hours(1)),
        lead_in: Some("a".to_owned()),
        vote_in: vec!["a".to_owned(), "b".to_owned()],
        ..MemberPolicy::default()
    };
    assert_eq!(policy.replace_after, Duration::from_mins(5));
    assert!(policy.check().is_ok() && policy.may_vote_in("b") && !policy.may_vote_in("c"));
    run(async {
        let node = Builder::new("n1").in_memory().zone("a").start().await?;
        let store = node.store();
        store.wait_until(|status| status.members.iter().any(|member| member.zone == "a")).await?;
        store.set_member_policy(Some(policy.clone())).await?;
        let status = store.status().await?;
        assert_eq!(status.policy, Some(policy));
        assert!(!status.members[0].is_spare && !status.members[0].is_catching_up);

        let even = MemberPolicy { voters: 4, ..MemberPolicy::default() };
        assert!(matches!(store.set_member_policy(Some(even)).await, Err(Error::Rejected { .. })));
        store.set_member_policy(None).await?;
        assert_eq!(store.status().await?.policy, None);
        Ok(())
    })
}

#[test]
fn the_blocking_store_sets_a_member_policy() -> Outcome {
    let node = Builder::new("n1").in_memory().start_blocking()?;
    node.store().set_member_policy(Some(MemberPolicy::default()))?;
    assert_eq!(node.store().status()?.policy, Some(MemberPolicy::default()));
    Ok(())
}

#[test]
fn a_survivor_takes_over_and_keeps_its_data() -> Outcome {
    let folder = tempfile::tempdir()?;
    let dirs = ["take-over", "options"].map(|name| folder.path().join(name));
    for dir in &dirs {
        let node = Builder::new("n1").data_dir(dir).start_blocking()?;
        node.store().set("k", "v")?;
        node.shutdown()?;
    }
    let [first, second] = dirs.clone();
    let main = move || async move {
        let env = quorate::env::real::env();
        let survivor = recover::look(&env, &first, &mut |_| ())?;
        assert_eq!((survivor.taken_over_by, survivor.shard), (None::<String>, 0_u16));
        assert!(survivor.shards.is_empty() && survivor.missing.is_empty());
        assert_eq!(survivor.notes, Vec::<String>::new());
        let cluster: NewCluster = recover::take_over(&env, &first, &mut |_| ()).await?;
        assert_ne!(cluster.cluster, survivor.cluster);
        assert_eq!((cluster.stops, cluster.shards), (Vec::<String>::new(), 0_u16));

        let mut options = Options::default();
        assert!(!options.takes_over && !options.to_disk);
        options.takes_over = true;
        recover::recover_as(&env, &second, options, &mut |_| ()).await
    };
    let mut thread = quorate::env::real::shard("recover", main)?;
    run(thread.ended()).ok_or("the thread has panicked")??;
    for dir in &dirs {
        let node = Builder::new("n1").data_dir(dir).start_blocking()?;
        assert_eq!(node.store().get("k")?.as_deref(), Some(&b"v"[..]));
    }
    Ok(())
}

#[test]
fn settings_and_statistics_keep_their_names_and_types() {
    assert!(FORMATS.contains(4));
    let config = NodeConfig::new("n1", "dir");
    assert_eq!((config.zone, config.metrics_addr), (String::new(), None::<String>));
    assert_eq!(config.watch_progress_interval, Duration::from_secs(5));

    let status = Status::default();
    assert_eq!([status.snapshots_sent, status.script_reruns, status.leader_changes], [0_u64; 3]);
    assert_eq!([status.keys(), status.data_bytes(), status.disk_bytes()], [0_u64; 3]);
    assert!(status.alarms.is_empty() && status.raised_alarms.is_empty());
    assert!(status.refusal().is_none() && status.not_catching_up.is_none());
    assert!(status.shards.is_empty() && status.layout.is_none());
    assert!(!status.has_garbage && !status.can_evict());
    assert_eq!(status.shard_members().count(), 0);

    assert_eq!(AlarmKind::MemoryFull.as_str(), "memory-full");
    assert!(AlarmKind::MemoryFull.refuses_writes() && !AlarmKind::ArchiveGap.refuses_writes());
}

#[test]
fn a_shard_map_assigns_slots_to_shards() {
    let map = ShardMap::even(2);
    assert_eq!((map.shard_of(8191), map.shard_of(8192)), (ShardId::FIRST, ShardId(2)));
    let slots: &Slots = map.slots(ShardId::FIRST).unwrap();
    assert_eq!(slots.count(), 8192);
    assert_ne!(Order::Split(slots.clone()), Order::Grow { shards: 2, is_forced: false });
}
