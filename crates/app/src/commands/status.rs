//! Implements `quorate status`. The output combines the contacted member's view of the cluster, the
//! leader's view if the leader is reachable, and each member's own status.

pub(crate) mod own;
#[cfg(test)]
pub(crate) mod reports;
pub(crate) mod shards;

use std::io::Write;
use std::time::Duration;

use quorate_api::duration::{self, SECOND};
use quorate_client::Login;
use quorate_client::members::MemberConnections;
use quorate_client::report::{Member, Report};
use quorate_cluster::doctor::ReportedAlarm;
use quorate_cluster::documents::policy::PolicyView;
use quorate_env::Env;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde_json::json;

use self::own::MemberRow;
use crate::commands::member::{add_zones, policy};
use crate::commands::shard::SHARD_VOTER;
use crate::commands::watch;
use crate::failure::Failure;
use crate::flags::STATUS;
use crate::output::advice::ConnectionFlags;
use crate::output::table;
use crate::output::{self, Output};
use crate::settings::layers::{Layer, Layers};
use crate::settings::{tls, tool};

/// The options of `quorate status`.
pub(crate) struct StatusOptions {
    /// The addresses of the nodes to query.
    pub(crate) addrs: Vec<String>,
    /// The user and its password.
    pub(crate) login: Option<Login>,
    /// The only member that is to be shown.
    pub(crate) node: Option<String>,
    /// The output format.
    pub(crate) output: Output,
    /// The pause between two updates; `None`: shows the status only once.
    pub(crate) interval: Option<Duration>,
}

/// Runs the command.
///
/// # Errors
/// The flags are wrong, the node can't be reached, or the cluster has no leader.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let advice = ConnectionFlags::of(STATUS, &flags);
    let layers = tool::layers(STATUS, flags, Protocol::Resp)?;
    let question = check(&layers)?;
    let executor = Executor::new()?;
    let env = tls::env(&layers)?;
    if let Some(interval) = question.interval {
        return executor.run(watch::run(&env, &question, &advice, interval, out));
    }
    let view = executor.run(StatusView::ask(&env, &question))?;
    match question.output {
        Output::Table => writeln!(out, "{}", advice.completed(&view.lines().join("\n")))?,
        Output::Json => writeln!(out, "{:#}", view.json())?,
    }
    view.trouble().map_or(Ok(()), |text| Err(Failure::Other(text)))
}

fn check(layers: &Layers) -> Result<StatusOptions, Failure> {
    let output = output::chosen(layers)?;
    let interval = layers.parse("interval", |text| {
        duration::parse(text, Some(SECOND), SECOND..=Duration::from_hours(1))
    })?;
    let interval = interval.filter(|_| layers.is_on("watch") == Ok(true));
    let (addrs, login) = (tool::addrs(layers)?, tool::login(layers)?);
    let node = layers.get("node").map(|given| given.text.to_owned());
    Ok(StatusOptions { addrs, login, node, output, interval })
}

/// The cluster status that the command displays.
#[derive(Debug)]
pub(crate) struct StatusView {
    /// The report of the contacted node.
    asked: Report,
    /// The leader's report, if the leader is another node and has responded.
    leader: Option<Report>,
    /// The status that each queried member reported about itself.
    rows: Vec<MemberRow>,
}

impl StatusView {
    async fn ask(env: &Env, question: &StatusOptions) -> Result<Self, Failure> {
        let found = MemberConnections::find(env, &question.addrs, question.login.as_ref()).await;
        let mut members = found.map_err(Failure::unanswered)?;
        let rows =
            own::ask(&mut members, question.node.as_deref()).await.map_err(Failure::Other)?;
        let asked = members.report().clone();
        let leads = |it: &&Report| it.is_leaders() && it.node == asked.leader;
        let leader = rows.iter().filter_map(MemberRow::report).find(leads).cloned();
        Ok(Self { asked, leader, rows })
    }

    /// The view with the report of only one node.
    pub(crate) fn of(report: Report) -> Self {
        Self { asked: report, leader: None, rows: Vec::new() }
    }

    /// The members, by name.
    fn members(&self) -> Vec<&Member> {
        let mut members: Vec<&Member> = self.best().members.iter().collect();
        // If only one member was queried, show only that member.
        members.retain(|it| self.rows.len() != 1 || self.row_of(it).is_some());
        members.sort_by(|a, b| a.id.cmp(&b.id));
        members
    }

    fn row_of(&self, member: &Member) -> Option<&MemberRow> {
        self.rows.iter().find(|row| row.id == member.id)
    }

    /// Returns the most complete report: the leader's if available.
    fn best(&self) -> &Report {
        self.leader.as_ref().unwrap_or(&self.asked)
    }

    /// Returns the reports of all nodes that responded. The contacted node's report may appear
    /// twice.
    fn reports(&self) -> Vec<&Report> {
        self.rows.iter().filter_map(MemberRow::report).chain([&self.asked]).collect()
    }

    /// Formats the status as text.
    pub(crate) fn lines(&self) -> Vec<String> {
        let best = self.best();
        if self.asked.node == 0 {
            let Report { id, role, waits_for, .. } = &self.asked;
            return vec![if waits_for.is_empty() {
                format!("{id} is {role}")
            } else {
                format!("{id} is {role}: {waits_for}")
            }];
        }
        let leader = best.leading().map_or("unknown", |leader| &leader.id);
        let mut lines = vec![
            format!(
                "cluster {}, term {}, leader {leader}, as {} sees it",
                best.cluster, best.term, best.id
            ),
            String::new(),
        ];
        let mut rows = Vec::from_iter(self.members().into_iter().map(|it| self.row(it)));
        let mut headings = vec!["ID", "ADDRESS", "ROLE", "ENTRY", "BEHIND", "ALIVE"];
        headings.extend(own::HEADINGS.iter().filter(|_| !self.rows.is_empty()));
        let zones = Vec::from_iter(self.members().into_iter().map(|it| it.zone.as_str()));
        add_zones(&mut headings, &mut rows, &zones);
        lines.extend(table::lines(&headings, &rows));
        lines.extend(self.rows.iter().filter_map(MemberRow::silence));
        lines.extend(shards::lines(&self.reports()));
        lines.extend(best.policy.iter().flat_map(|it| [String::new(), policy::line(it)]));
        lines.extend(best.restorable().into_iter().flat_map(|text| [String::new(), text]));
        let alarms = self.alarms();
        lines.extend(alarms.iter().flat_map(|alarm| [String::new(), alarm.to_string()]));
        // Older versions have no alarms.
        if !best.read_only.is_empty() && !alarms.iter().any(|it| it.kind.starts_with("disk-")) {
            lines.push(String::new());
            lines.push(format!("{} is currently rejecting writes: {}", best.id, best.read_only));
        }
        if let Some((apart, remedy)) = best.timestamps_apart() {
            lines.extend([String::new(), format!("{apart}. {remedy}")]);
        }
        if let Some((split, remedy)) = self.split() {
            lines.extend([String::new(), format!("{split}. {remedy}")]);
        }
        lines
    }

    fn alarms(&self) -> Vec<&ReportedAlarm> {
        ReportedAlarm::among(&[self.best(), &self.asked])
    }

    fn split(&self) -> Option<(String, &'static str)> {
        self.asked.split().or_else(|| self.best().split())
    }

    fn row(&self, member: &Member) -> Vec<String> {
        let known = |number: u64| {
            if member.matched == 0 { "-".to_owned() } else { number.to_string() }
        };
        let alive = if member.alive { "yes" } else { "no" };
        let row = self.row_of(member);
        // Only a candidate's own report shows that it is a candidate.
        let is_candidate = row.and_then(MemberRow::report).is_some_and(|it| it.role == "candidate");
        let is_shard_voter = !member.voter && !shards::votes_of(member, &self.reports()).is_empty();
        let mut cells = vec![
            member.id.clone(),
            member.addr.clone(),
            match (is_candidate, member.is_spare) {
                (true, _) => "candidate",
                _ if is_shard_voter => SHARD_VOTER,
                (false, true) => "spare",
                (false, false) => role(member),
            }
            .to_owned(),
            known(member.matched),
            // Only the leader knows how far the other members lag.
            if self.best().is_leaders() { known(member.lag) } else { "-".to_owned() },
            alive.to_owned(),
        ];
        cells.extend(row.into_iter().flat_map(MemberRow::cells));
        cells
    }

    /// Formats the status as JSON.
    fn json(&self) -> serde_json::Value {
        let best = self.best();
        let number = |member: &Member, number: u64| (member.matched != 0).then_some(number);
        let describe = |member: &Member| {
            let answer = self.row_of(member).map(|row| row.own.as_ref());
            let own = answer.and_then(Result::ok);
            json!({
                "node": member.node,
                "id": member.id,
                "addr": member.addr,
                "role": role(member),
                "spare": member.is_spare,
                "voting_shards": shards::votes_of(member, &self.reports()),
                "zone": Some(&member.zone).filter(|zone| !zone.is_empty()),
                "entry": number(member, member.matched),
                "behind": number(member, member.lag).filter(|_| best.is_leaders()),
                "alive": member.alive,
                "unanswered": answer.and_then(Result::err),
                "engine": own.map(|it| &it.engine),
                "version": own.map(|it| &it.report.version),
                "memory_bytes": own.map(|it| it.report.memory.0),
                "disk_free_bytes": own.and_then(|it| it.disk_free_bytes),
            })
        };
        let mut view = json!({
            "cluster": best.cluster,
            "term": best.term,
            "leader": best.leading().map(|leader| &leader.id),
            "seen_by": best.id,
            "read_only": Some(&best.read_only).filter(|text| !text.is_empty()),
            "asked": {
                "id": self.asked.id, "role": self.asked.role,
                "waits_for": Some(&self.asked.waits_for).filter(|text| !text.is_empty()),
            },
            "alarms": self.alarms(),
            "policy": best.policy.as_ref().map(PolicyView::from),
            "trouble": self.trouble(),
            "other_clusters": self.split().map(|(split, _)| split),
            "members": self.members().into_iter().map(describe).collect::<Vec<_>>(),
        });
        shards::add_json(&mut view, &self.reports());
        view
    }

    /// The problem that keeps clients from writing, if there is one.
    pub(crate) fn trouble(&self) -> Option<String> {
        let (asked, id) = (&self.asked, &self.asked.id);
        if !asked.stopped.is_empty() {
            Some(format!("{id} has stopped: {}", asked.stopped))
        } else if asked.node == 0 {
            Some(format!("{id} is in no cluster yet; it is waiting: {}", asked.waits_for))
        } else if !asked.trouble.is_empty() {
            Some(format!("{id} is not serving requests: {}", asked.trouble))
        } else if asked.leader == 0 {
            Some(format!(
                "{id} knows of no leader: an election is in progress, or the node can't reach a \
                 majority of the voters"
            ))
        } else if asked.members.iter().any(|member| member.leader && !member.alive) {
            // A learner never asks for votes, so it never forgets its leader.
            Some(format!("{id} knows of no leader that it can reach"))
        } else {
            shards::trouble(asked)
        }
    }
}

fn role(member: &Member) -> &'static str {
    match (member.leader, member.voter) {
        (true, _) => "leader",
        (false, true) => "follower",
        (false, false) => "learner",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::status::reports::TEXT;

    #[test]
    fn a_leader_shows_the_lag_of_each_member() {
        let view = StatusView::of(Report::parse(TEXT).unwrap());
        assert_eq!(
            view.lines(),
            [
                "cluster ab, term 4, leader n1, as n1 sees it",
                "",
                "ID  ADDRESS         ROLE      ENTRY  BEHIND  ALIVE",
                "n1  127.0.0.1:7400  leader    90     0       yes",
                "n2  127.0.0.1:7401  follower  88     2       yes",
                "n3  127.0.0.1:7402  learner   -      -       no",
            ]
        );
        assert_eq!(view.trouble(), None);
        let json = view.json();
        assert_eq!(json["leader"], "n1");
        assert_eq!(json["members"][1]["behind"], 2);
        assert!(json["members"][2]["entry"].is_null() && json["trouble"].is_null());
    }

    #[test]
    fn values_unknown_to_a_follower_are_shown_as_a_dash() {
        let text = TEXT
            .replace("raft_role:leader", "raft_role:follower")
            .replace("matched=88,lag=2", "matched=0,lag=0");
        let view = StatusView::of(Report::parse(&text).unwrap());
        assert_eq!(view.lines()[4], "n2  127.0.0.1:7401  follower  -      -       yes");
        assert!(view.json()["members"][0]["behind"].is_null());
    }

    #[test]
    fn status_reports_a_problem_if_there_is_no_leader_or_the_node_has_no_cluster_yet() {
        let text = TEXT
            .replace("\nleader:1", "\nleader:0")
            .replace("raft_role:leader", "raft_role:candidate");
        let view = StatusView::of(Report::parse(&text).unwrap());
        assert!(view.trouble().unwrap().contains("no leader"));
        assert!(view.lines()[0].contains("leader unknown"));
        let shard =
            StatusView::of(Report::parse(&format!("{TEXT}shard1_raft_role:candidate")).unwrap());
        assert!(shard.trouble().unwrap().starts_with("in shard 1, n1 knows of no leader"));
        let waiting = Report {
            id: "n4".to_owned(),
            role: "waiting".to_owned(),
            waits_for: "2 of 3 nodes found: n1, n4".to_owned(),
            ..Report::default()
        };
        let view = StatusView::of(waiting);
        assert_eq!(view.lines(), ["n4 is waiting: 2 of 3 nodes found: n1, n4"]);
        let trouble = view.trouble().unwrap();
        assert!(trouble.contains("in no cluster yet") && trouble.contains("2 of 3"), "{trouble}");
    }
}
