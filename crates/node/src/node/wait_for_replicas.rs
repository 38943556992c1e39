//! Implements WAIT, which counts the members besides the leader that have durably stored an entry.
//! The leader counts them locally, and a follower polls the leader.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use quorate_api::{AdminReply, AdminRequest};
use quorate_consensus::Index;
use quorate_env::{Env, Mono};
use quorate_replica::Replica;

use crate::node::Node;

/// The interval at which WAIT checks replication progress when it runs on the leader.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(2);
/// The maximum interval at which a follower polls the leader for WAIT. Each poll costs a round
/// trip.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);
/// How long to wait for the leader's answer before asking again.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Waits until `replicas` members have stored the entry at `index`, or until the timeout (0
    /// means no timeout). Returns the number of members that have stored the entry.
    pub(crate) async fn wait_for_replicas(
        &self,
        index: u64,
        replicas: u64,
        timeout_ms: u64,
    ) -> u64 {
        let env = self.driver.borrow().local.env.clone();
        let deadline =
            (timeout_ms > 0).then(|| env.clock.now() + Duration::from_millis(timeout_ms));
        let mut acknowledged = 0;
        let mut pause = POLL_INTERVAL_MIN;
        loop {
            let known = self.with(|driver| replicas_with(&driver.replica, Index(index)));
            let found = match known {
                Some(count) => Some(count),
                None => {
                    pause = (pause * 2).min(POLL_INTERVAL_MAX);
                    self.ask_for_replicas(&env, index, deadline).await
                }
            };
            acknowledged = found.unwrap_or_else(|| {
                acknowledged.max(self.with(|driver| replicas_at_least(&driver.replica)))
            });
            let now = env.clock.now();
            if acknowledged >= replicas
                || deadline.is_some_and(|deadline| now >= deadline)
                || self.driver.borrow().replica.stopped().is_some()
            {
                return acknowledged;
            }
            self.with(|driver| driver.replica.send_all_bundles());
            let left = deadline.map_or(pause, |deadline| deadline.since(now));
            env.clock.sleep(pause.min(left)).await;
        }
    }

    /// Asks the leader how many other members have stored the entry at `index`. Returns `None` if
    /// no leader responds in time.
    async fn ask_for_replicas(&self, env: &Env, index: u64, deadline: Option<Mono>) -> Option<u64> {
        let mut answer = self.ask_leader(AdminRequest::ClusterStatus);
        let limit = env.clock.now() + RESPONSE_TIMEOUT;
        let limit = deadline.map_or(limit, |deadline| deadline.min(limit));
        let mut sleep = env.clock.sleep(limit.since(env.clock.now()));
        let answer = poll_fn(|cx| match std::pin::Pin::new(&mut answer).poll(cx) {
            Poll::Ready(answer) => Poll::Ready(answer.ok()),
            Poll::Pending => sleep.as_mut().poll(cx).map(|()| None),
        });
        let Some(Ok(AdminReply::Status(status))) = answer.await else { return None };
        let others = status.members.iter().filter(|member| member.node != status.node);
        Some(others.filter(|member| member.matched >= index).count() as u64)
    }
}

/// Returns the number of other members that have durably stored `index`, or `None` on a follower.
fn replicas_with(replica: &Replica, index: Index) -> Option<u64> {
    let progress = replica.group()?.progress();
    let own = replica.node();
    let others = progress.iter().filter(|it| it.node != own && !replica.is_across(it.node));
    let count = others.filter(|member| member.matched >= index).count() as u64;
    (!progress.is_empty()).then_some(count)
}

/// Returns the number of followers that must have stored any acknowledged write: a majority minus
/// the leader.
fn replicas_at_least(replica: &Replica) -> u64 {
    let has_group = replica.group().is_some();
    if has_group { (replica.configuration().voters.len() / 2) as u64 } else { 0 }
}
