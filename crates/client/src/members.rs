//! Sends the same commands to all members of a cluster concurrently.
//!
//! The connection that fetched the member list is reused to query that node, because behind a load
//! balancer a new connection could reach a different node. The other members are contacted at their
//! advertised addresses, and receive the commands only after their name and cluster are verified.

use std::time::Duration;

use quorate_api::duration;
use quorate_env::Env;
use quorate_resp::Value;

use crate::Login;
use crate::report::{self, Member, NodeConnection, PATIENCE, Report, next_of};

/// The request timeout for a member that the cluster already considers unreachable.
const SHORT_PATIENCE: Duration = Duration::from_millis(500);

/// The members of a cluster, by name, and the connections to them.
#[derive(Debug)]
pub struct MemberConnections {
    env: Env,
    login: Option<Login>,
    /// The report of the node that provided the member list.
    report: Report,
    all: Vec<(Member, Option<NodeConnection>)>,
}

/// The result of querying one member.
#[derive(Clone, Debug)]
pub struct QueryResult {
    /// The member's name.
    pub id: String,
    /// The member's advertised address.
    pub addr: String,
    /// The member's response, or the reason why the query failed.
    pub answer: Result<MemberResponse, String>,
}

/// A member's response.
#[derive(Clone, Debug)]
pub struct MemberResponse {
    /// The member's report about itself, from when the connection was opened.
    pub report: Report,
    /// One RESP2 reply per command. Error replies are included as values.
    pub replies: Vec<Value>,
}

impl MemberConnections {
    /// Fetches the member list from one of `addrs`. A node outside any cluster counts as the only
    /// member.
    ///
    /// # Errors
    /// No node is reachable. The error text contains the reasons.
    pub async fn find(env: &Env, addrs: &[String], login: Option<&Login>) -> Result<Self, String> {
        let (addr, opened) = report::open_first(env, addrs, login).await?;
        let report = opened.report.clone();
        let mut members = report.members.clone();
        if members.iter().all(|it| it.node != report.node) {
            let (node, id) = (report.node, report.id.clone());
            members.push(Member { node, id, addr, alive: true, ..Member::default() });
        }
        members.sort_by(|a, b| a.id.cmp(&b.id));
        let mut opened = Some(opened);
        let all = members.into_iter().map(|member| {
            let own = opened.take_if(|_| member.node == report.node);
            (member, own)
        });
        let all = all.collect();
        Ok(Self { env: env.clone(), login: login.cloned(), report, all })
    }

    /// Returns the report of the node that provided the member list.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Restricts later queries to the member with this name or address.
    ///
    /// # Errors
    /// No member matches. The error text lists the members.
    pub fn keep_only(&mut self, name: &str) -> Result<(), String> {
        let is_it = |member: &Member| member.id == name || member.addr == name;
        if !self.all.iter().any(|(member, _)| is_it(member)) {
            let names = Vec::from_iter(self.all.iter().map(|(member, _)| member.id.as_str()));
            return Err(format!(
                "no member is called {name}; the members are {}",
                names.join(", ")
            ));
        }
        self.all.retain(|(member, _)| is_it(member));
        Ok(())
    }

    /// Sends `commands` once to each member. The results are sorted by member name.
    pub async fn ask(&mut self, commands: &[&[&str]]) -> Vec<QueryResult> {
        let Self { env, login, report, all } = self;
        let way_in = Connector { env, login: login.as_ref(), cluster: &report.cluster };
        let asking = all.iter_mut().map(|(member, opened)| {
            Box::pin(async move {
                let answer = way_in.ask(member, opened, commands).await;
                QueryResult { id: member.id.clone(), addr: member.addr.clone(), answer }
            })
        });
        let (mut asking, mut answers) = (Vec::from_iter(asking), Vec::new());
        while !asking.is_empty() {
            answers.push(next_of(&mut asking).await);
        }
        answers.sort_by(|a, b| a.id.cmp(&b.id));
        answers
    }
}

#[derive(Clone, Copy)]
struct Connector<'a> {
    env: &'a Env,
    login: Option<&'a Login>,
    cluster: &'a str,
}

impl Connector<'_> {
    async fn open(self, member: &Member) -> Result<NodeConnection, String> {
        let patience = if member.alive { PATIENCE } else { SHORT_PATIENCE };
        let opened = report::open(self.env, &member.addr, self.login, patience).await?;
        let Report { id, cluster, .. } = &opened.report;
        // A node that loads its data does not know its cluster yet.
        if *id != member.id || !(cluster == self.cluster || cluster.is_empty()) {
            let whose = if cluster == self.cluster { "" } else { ", which is not in this cluster" };
            return Err(format!(
                "{}: a different node responds at this address: {id}{whose}",
                member.addr
            ));
        }
        Ok(opened)
    }

    /// Sends `commands` to one member. A failed connection is discarded, because a late reply would
    /// be mistaken for the next reply.
    async fn ask(
        self,
        member: &Member,
        kept: &mut Option<NodeConnection>,
        commands: &[&[&str]],
    ) -> Result<MemberResponse, String> {
        let mut opened = match kept.take() {
            Some(opened) => opened,
            None => self.open(member).await?,
        };
        let exchange = async {
            let mut replies = Vec::new();
            for command in commands {
                replies.push(opened.client.call(*command).await.map_err(|it| it.to_string())?);
            }
            Ok::<_, String>(replies)
        };
        let late = |_| Err(format!("no response within {}", duration::show(PATIENCE)));
        let replies = tokio::time::timeout(PATIENCE, exchange).await.unwrap_or_else(late);
        let replies = replies.map_err(|why| format!("{}: {why}", member.addr))?;
        Ok(MemberResponse { report: kept.insert(opened).report.clone(), replies })
    }
}
