//! Estimates how much data eviction must keep in each shard that has cache keys. The shard's leader
//! reports the estimate, and the placement planner counts it against the nodes' memory limits.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_env::Mono;

use super::ShardHost;
use super::overview::ClusterOverview;
use crate::member::Member;

/// The shortest pause between two samples of a shard.
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// The pause after a sample is at least this many times the duration of the sampling, which can
/// take seconds with the disk engine.
const PAUSE_FACTOR: u32 = 100;

/// The latest samples of the shards that this node leads.
#[derive(Debug, Default)]
pub(super) struct SizeCache {
    samples: BTreeMap<ShardId, Sample>,
    is_sampling: bool,
}

#[derive(Debug)]
struct Sample {
    /// `None` if the sample failed.
    bytes: Option<u64>,
    /// The number of shards in the cluster when the sample was taken. A split makes the sample
    /// obsolete.
    shards: u16,
    ended_at: Mono,
    pause: Duration,
}

impl ShardHost {
    /// Returns the estimated size of the non-evictable keys in `shard`. If this node has no sample,
    /// for example because it has just become the leader, returns the last reported estimate.
    pub(super) fn kept_size(&self, overview: &ClusterOverview, shard: ShardId) -> u64 {
        let own = self.0.kept_sizes.borrow().samples.get(&shard).and_then(|sample| sample.bytes);
        own.or_else(|| overview.table.shards.get(&shard).map(|row| row.kept_bytes)).unwrap_or(0)
    }

    /// Starts a sample if one is due and none is running.
    pub(super) fn sample_kept_size(&self, overview: &ClusterOverview) {
        let Some(member) = self.next_to_sample(overview) else { return };
        self.0.kept_sizes.borrow_mut().is_sampling = true;
        let (shard, shards) = (member.shard(), overview.layout.map.count());
        let started_at = self.0.env.clock.now();
        let answer = member.ask(|node| async move { node.kept_bytes().await });
        let machine = self.clone();
        self.0.env.tasks.spawn(Box::pin(async move {
            // The result is `None` if the member has stopped.
            let bytes = answer.await.transpose().unwrap_or_else(|error| {
                tracing::warn!(
                    shard = shard.0,
                    %error,
                    "cannot estimate the size of the non-evictable keys; placement uses the \
                     previous estimate until a retry succeeds"
                );
                None
            });
            let ended_at = machine.0.env.clock.now();
            let pause = PAUSE_MIN.max(ended_at.since(started_at) * PAUSE_FACTOR);
            let mut sizes = machine.0.kept_sizes.borrow_mut();
            sizes.samples.insert(shard, Sample { bytes, shards, ended_at, pause });
            sizes.is_sampling = false;
        }));
    }

    /// Discards obsolete samples, and returns a member whose next sample can start.
    fn next_to_sample(&self, overview: &ClusterOverview) -> Option<Member> {
        let leads_cache = |member: &Member| {
            let status = member.status();
            member.serves() && status.role == Role::Leader && overview.is_cache(&status)
        };
        let led = Vec::from_iter(self.members().into_iter().filter(leads_cache));
        let mut sizes = self.0.kept_sizes.borrow_mut();
        sizes.samples.retain(|shard, sample| {
            sample.shards == overview.layout.map.count()
                && led.iter().any(|member| member.shard() == *shard)
        });
        if sizes.is_sampling {
            return None;
        }
        let sample_of = |member: &Member| sizes.samples.get(&member.shard());
        let is_old = |it: &Sample| self.0.env.clock.now().since(it.ended_at) >= it.pause;
        let due = led.into_iter().filter(|member| sample_of(member).is_none_or(is_old));
        due.min_by_key(|member| sample_of(member).map(|sample| sample.ended_at))
    }
}
