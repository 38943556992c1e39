//! Polls the demo's nodes, and reports changes in role, membership and reachability to the
//! terminal.

use std::collections::BTreeMap;
use std::time::Instant;

use quorate_client::report::Report;
use quorate_env::Env;

use super::drill::SharedDemo;
use super::nodes;
use crate::commands::status::shards;

/// The last known state of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum NodeState {
    /// The node has not been polled yet.
    #[default]
    Never,
    /// The node does not respond.
    Silent,
    /// The node responds, and has this role.
    As(String),
}

/// The last known state of all nodes.
#[derive(Debug)]
pub(super) struct ClusterState {
    since: Instant,
    seen: BTreeMap<String, NodeState>,
    members: Members,
    /// The summary of shard leaders from the previous poll.
    leaders: Option<String>,
}

/// The members according to the last report of a leader, and whether they have a vote.
#[derive(Debug)]
struct Members {
    /// The last entry that this leader had applied. A new leader may be behind the old one for a
    /// moment.
    applied: u64,
    voters: BTreeMap<String, bool>,
}

impl Members {
    fn of(report: &Report) -> Self {
        let members = report.members.iter().map(|member| (member.id.clone(), member.voter));
        Self { applied: report.applied, voters: members.collect() }
    }

    /// Returns messages about the membership changes since the previous report.
    fn news(&mut self, report: &Report) -> Vec<String> {
        if !report.is_leaders() || report.applied < self.applied {
            return Vec::new();
        }
        let before = std::mem::replace(self, Self::of(report));
        let mut news = Vec::new();
        for member in &report.members {
            let (id, addr) = (&member.id, &member.addr);
            match (before.voters.get(id), member.voter) {
                (None, false) => news.push(format!("{id} at {addr} has joined as a learner")),
                (None, true) => news.push(format!("{id} at {addr} has joined")),
                (Some(false), true) => news.push(format!("{id} is now a voter")),
                (Some(true), false) => news.push(format!("{id} is no longer a voter")),
                (Some(_), _) => {}
            }
        }
        let gone = before.voters.keys().filter(|id| !self.voters.contains_key(*id));
        news.extend(gone.map(|id| format!("{id} is no longer a member")));
        news
    }
}

impl ClusterState {
    /// Begins with the members in the leader's `report`.
    pub(super) fn new(report: &Report) -> Self {
        let (members, leaders) = (Members::of(report), shards::leaders(&[report]));
        Self { since: Instant::now(), seen: BTreeMap::new(), members, leaders }
    }

    /// Checks all nodes, and returns messages about changes.
    pub(super) async fn look(&mut self, env: &Env, drill: &SharedDemo) -> Vec<String> {
        let mut news = drill.borrow_mut().take_news();
        let addrs = drill.borrow().nodes.addrs();
        let mut reports = Vec::new();
        for (id, addr) in addrs {
            let report = nodes::report(env, &addr).await;
            let seen = self.seen.entry(id.clone()).or_default();
            let now = match &report {
                Ok(report) => NodeState::As(report.role.clone()),
                Err(_) => NodeState::Silent,
            };
            let report = report.ok();
            news.extend(change(&id, seen, &now, report.as_ref()));
            news.extend(report.iter().flat_map(|report| self.members.news(report)));
            reports.extend(report);
            *seen = now;
        }
        let leaders = shards::leaders(&Vec::from_iter(&reports));
        if std::mem::replace(&mut self.leaders, leaders) != self.leaders {
            news.extend(self.leaders.clone());
        }
        let seconds = self.since.elapsed().as_secs_f64();
        news.into_iter().map(|text| format!("{seconds:7.1} s  {text}")).collect()
    }
}

/// The message for a node. None when it is checked for the first time or has not changed.
fn change(
    id: &str,
    before: &NodeState,
    now: &NodeState,
    report: Option<&Report>,
) -> Option<String> {
    if before == now {
        return None;
    }
    let term = report.map_or(0, |report| report.term);
    let group =
        if report.is_some_and(|it| !it.shards.is_empty()) { " of the root group" } else { "" };
    match (before, now) {
        (NodeState::Never, _) | (_, NodeState::Never) => None,
        (_, NodeState::Silent) => Some(format!("{id} does not answer")),
        (NodeState::Silent, NodeState::As(role)) => {
            Some(format!("{id} answers again: {role}{group}, term {term}"))
        }
        (NodeState::As(old), NodeState::As(role)) => {
            Some(format!("{id} was {old}, is {role}{group} now, term {term}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_client::report::Member;

    #[test]
    fn each_join_and_removal_is_reported_once() {
        let member = |id: &str, voter| Member {
            id: id.to_owned(),
            addr: format!("{id}:1"),
            voter,
            ..Member::default()
        };
        let report = |applied, members| Report {
            role: "leader".to_owned(),
            applied,
            members,
            ..Report::default()
        };
        let alone = report(5, vec![member("n1", true)]);
        let mut members = Members::of(&alone);
        assert!(members.news(&alone).is_empty());
        let joined = report(6, vec![member("n1", true), member("n4", false)]);
        assert_eq!(members.news(&joined), ["n4 at n4:1 has joined as a learner"]);
        assert!(members.news(&alone).is_empty(), "a leader that is behind tells nothing new");
        let votes = report(7, vec![member("n1", true), member("n4", true)]);
        assert_eq!(members.news(&votes), ["n4 is now a voter"]);
        let left = report(8, vec![member("n4", true)]);
        assert_eq!(members.news(&left), ["n1 is no longer a member"]);
    }

    #[test]
    fn a_node_is_reported_only_when_its_role_or_reachability_changes() {
        let follower = NodeState::As("follower".to_owned());
        let leader = NodeState::As("leader".to_owned());
        let report = Report { term: 5, ..Report::default() };
        let told = |before: &NodeState, now: &NodeState| change("n1", before, now, Some(&report));
        assert_eq!(told(&NodeState::Never, &leader), None);
        assert_eq!(told(&leader, &leader), None);
        assert_eq!(told(&follower, &leader).unwrap(), "n1 was follower, is leader now, term 5");
        assert_eq!(told(&leader, &NodeState::Silent).unwrap(), "n1 does not answer");
        assert_eq!(
            told(&NodeState::Silent, &follower).unwrap(),
            "n1 answers again: follower, term 5"
        );
    }
}
