//! Submits shard operations, and polls the progress of splits and replica moves. Requests fail over
//! to any member that responds.

use std::time::Duration;

use quorate_api::shards::ShardMap;
use quorate_api::{duration, size};
use quorate_client::http::{Cluster, NodeEndpoint, Operation, RequestError, Response, operations};
use quorate_client::progress::{self, Progress};
use quorate_client::{FailoverList, shown};
use quorate_cluster::documents::changes::Changes;
use quorate_cluster::documents::members::Membership;
use quorate_env::Env;
use serde::de::DeserializeOwned;

use crate::commands::member::{PAUSE, STALLED};
use crate::failure::Failure;

/// If a node does not respond to a read within this time, the next node is asked.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an operation is retried. This covers an election or the restart of a single node.
const REPEATED: Duration = Duration::from_secs(20);
/// The request timeout, which is longer than a node takes to report that an operation is waiting.
const ANSWERED: Duration = Duration::from_secs(40);

/// Polls the cluster through the specified node, and fails over to the other members.
pub(crate) struct Poller<'a> {
    pub(crate) env: &'a Env,
    pub(crate) server: &'a NodeEndpoint,
    pub(crate) others: Vec<String>,
}

impl Poller<'_> {
    fn nodes(&self) -> FailoverList {
        let others = self.others.iter().filter(|addr| **addr != self.server.addr);
        FailoverList::new(std::iter::once(&self.server.addr).chain(others).cloned().collect())
    }

    /// Returns a connection that fails over between the known members.
    pub(super) fn cluster(&self) -> Cluster {
        Cluster { env: self.env.clone(), nodes: self.nodes(), login: self.server.login.clone() }
    }

    /// Reads a document from the first member that returns it. Returns `None` if no member does,
    /// for example during an election.
    pub(crate) async fn view<T: DeserializeOwned>(&self, operation: &Operation<T>) -> Option<T> {
        let visit = async |addr: &str| {
            let server = NodeEndpoint { addr: addr.to_owned(), login: self.server.login.clone() };
            let response = server.call_within(self.env, operation, READ_TIMEOUT).await;
            response.map(|response| response.document).map_err(|error| error.to_string()).into()
        };
        self.nodes().on_any(visit).await.ok()
    }

    /// Reads the members like [`Poller::view`], and remembers their addresses for later requests.
    pub(crate) async fn members(&mut self) -> Option<Membership> {
        let membership = self.view(&operations::members()).await?;
        self.others = membership.members.iter().map(|member| member.addr.clone()).collect();
        Some(membership)
    }

    /// Sends an operation that is safe to repeat, until a member accepts or rejects it.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        operation: &Operation<T>,
    ) -> Result<Response<T>, RequestError> {
        let cluster = self.cluster();
        let deadline = self.env.clock.now() + REPEATED;
        loop {
            match cluster.call_any(operation, ANSWERED).await {
                Err(RequestError::Unanswered(_)) if self.env.clock.now() <= deadline => {}
                result => return result,
            }
            self.env.clock.sleep(PAUSE).await;
        }
    }

    /// Shows the progress until the changes satisfy `is_over`, and returns those changes.
    pub(crate) async fn until(
        &mut self,
        is_over: impl Fn(&Changes) -> bool,
    ) -> Result<Changes, Failure> {
        let (clock, mut progress) = (&self.env.clock, Progress::new());
        let (mut last_state, mut moved_at, mut waits_for) = (None, clock.now(), None);
        loop {
            let changes = self.view(&operations::changes()).await;
            if let Some(changes) = &changes {
                if is_over(changes) {
                    return Ok(changes.clone());
                }
                let obstacle = changes.split_obstacle.as_ref().or(changes.move_obstacle.as_ref());
                let obstacle = obstacle.map(|text| plain(text));
                if let (Some(why), None) = (&obstacle, &waits_for) {
                    progress::say(&format!("waiting: {why}"));
                }
                waits_for = obstacle;
                progress.show_with(|| line(changes));
                if last_state.as_ref().is_none_or(|(version, _, _)| *version != changes.version) {
                    // Nodes may have joined or left.
                    self.members().await;
                }
                // While a node loads a snapshot, only its data sizes show progress.
                let sizes = waits_for.is_none().then(|| changes.machines.clone());
                let step = changes.progress.as_ref().map(|progress| progress.step.clone());
                let state = Some((changes.version, step, sizes));
                if state != last_state {
                    (last_state, moved_at) = (state, clock.now());
                }
            }
            if clock.now().since(moved_at) > STALLED {
                let why = match &changes {
                    None => "no member responds, or the cluster has no leader".to_owned(),
                    Some(changes) => waits_for.unwrap_or_else(|| line(changes)),
                };
                return Err(Failure::Other(format!(
                    "the operation has made no progress for {}: {why}. The operation is still \
                     pending, and continues automatically when possible; check it with `quorate \
                     shard list`",
                    duration::rounded(STALLED)
                )));
            }
            clock.sleep(PAUSE).await;
        }
    }
}

/// Decodes the shard map in `changes`.
pub(crate) fn shard_map(changes: &Changes) -> Result<ShardMap, Failure> {
    changes.shard_map().ok_or_else(|| {
        Failure::other("the node's shard map can't be read: use the node's version of quorate")
    })
}

/// Escapes text from a node for display in a terminal.
pub(super) fn plain(text: &str) -> String {
    shown::text(text.as_bytes())
}

/// Summarizes the splits and moves in progress.
pub(crate) fn line(changes: &Changes) -> String {
    let (count, mut parts) = (changes.shard_count(), Vec::new());
    if changes.wanted_shards != count {
        parts.push(format!("{count} of {} shards", changes.wanted_shards));
    }
    parts.extend(changes.progress.as_ref().map(|progress| progress.text.clone()));
    match changes.moves.len() {
        0 => {}
        1 => parts.push("1 move left".to_owned()),
        moves => parts.push(format!("{moves} moves left")),
    }
    for node in changes.machines.iter().filter(|node| changes.leaving.contains(&node.id)) {
        parts.push(format!("replicas left on {}: {}", node.id, node.shards));
    }
    let arriving = changes.machines.iter().map(|node| node.arriving_bytes).sum();
    if arriving > 0 {
        parts.push(format!("{} of snapshots received", size::rounded(arriving)));
    }
    plain(&parts.join("; "))
}

#[cfg(test)]
mod tests {
    use quorate_cluster::documents::changes::{Move, NodeUsage, Progress};

    use super::*;

    #[test]
    fn the_summary_lists_only_changes_in_progress() {
        let slots = vec!["0-16383".to_owned()];
        let mut changes = Changes { slots, wanted_shards: 1, ..Changes::default() };
        assert_eq!(line(&changes), "");
        changes.wanted_shards = 4;
        let text = "shard 2 copies shard 1".to_owned();
        changes.progress = Some(Progress { text, ..Progress::default() });
        assert_eq!(line(&changes), "1 of 4 shards; shard 2 copies shard 1");
        changes.moves = vec![Move::default(); 2];
        changes.leaving = vec!["n2".to_owned()];
        changes.machines =
            vec![NodeUsage { id: "n2".to_owned(), shards: 3, ..NodeUsage::default() }];
        assert!(
            line(&changes).ends_with("; 2 moves left; replicas left on n2: 3"),
            "{}",
            line(&changes)
        );
    }
}
