//! Reports what an application would notice after it has moved from a running source, and what
//! could not be checked.
//!
//! Each primary and replica of the source is inspected, because clients use all of them, and each
//! server has its own statistics and settings.

use std::collections::{BTreeSet, VecDeque};

use quorate_client::halt::Outcome;
use quorate_client::redis::connection::{Connection, Endpoint};

use super::omitted;
use super::options::Options;
use super::servers::{self, SourceTopology};
use super::settings::Settings;
use super::survey::{ProblemList, SourceStats};
use super::target::TargetClient;
use super::usage::{self, CommandUsage};

/// Redis Cluster is designed for at most 1,000 nodes.
const SERVERS_MAX: usize = 1000;

/// The note that `--check` reports if the source is a file.
const ONLY_DATA: &str = "not checked: the commands that your application uses, and the settings of \
                         its server; to check them, specify the running server as the source";
const NEVER_VISIBLE: [&str; 3] = [
    "the options of commands; for example, Quorate rejects GEOSEARCH with BYPOLYGON",
    "the contents of scripts; for example, a script can't call DUMP in Quorate",
    "commands that were used only before a server's last restart or CONFIG RESETSTAT",
];
const SENTINELS: &str = "sentinels monitor the source. Quorate's nodes act as sentinels, but they \
                         require the cluster's password and TLS for Sentinel commands too, so set \
                         the Sentinel credentials of your clients. Also set master-name on the \
                         nodes to the name that the clients use";

/// The findings from the source servers inspected so far.
#[derive(Default)]
struct SourceFindings {
    /// The run IDs of the inspected servers, because one server can have several addresses.
    run_ids: BTreeSet<String>,
    first_primary: Option<Endpoint>,
    usage: CommandUsage,
    settings: BTreeSet<String>,
    disabled: BTreeSet<String>,
    has_sentinels: bool,
    unchecked: ProblemList,
}

/// Adds the differences between `servers` and the cluster to `source_stats`. A file has no servers.
pub(crate) fn report(
    servers: Option<&SourceTopology>,
    options: &Options,
    target: &mut TargetClient,
    source_stats: &mut SourceStats,
) -> Outcome<()> {
    let Some(servers) = servers else {
        source_stats.notes.extend(options.checks.then(|| ONLY_DATA.to_owned()));
        return Ok(());
    };
    let mut found = SourceFindings::default();
    if options.checks {
        NEVER_VISIBLE.into_iter().for_each(|what| found.unchecked.add(what.to_owned()));
    }
    found.inspect_all(servers, &target.retry(Settings::read)?);
    let mut source = found.first_primary.as_ref().unwrap_or(&servers.given).connect()?;
    source_stats.notes.extend(omitted::notes(&mut source, options)?);
    source_stats.notes.extend(found.settings);
    if found.has_sentinels {
        found.usage.remove_sentinels();
        source_stats.notes.push(SENTINELS.to_owned());
    }
    report_usage(found.usage, &mut source, options, source_stats)?;
    if !found.disabled.is_empty() {
        let names = Vec::from_iter(found.disabled);
        source_stats.notes.push(format!(
            "the source has disabled or renamed {}, which Quorate allows; to deny a user these \
             commands, run ACL SETUSER USER -{} in the cluster",
            names.join(", ").to_uppercase(),
            names.join(" -")
        ));
    }
    if found.unchecked.count > 0 {
        source_stats.notes.push(format!("not checked:{}", found.unchecked.lines()));
    }
    Ok(())
}

/// Reports the commands that the source's clients have used and Quorate does not support. An
/// unsupported data command fails `--check`, but not an import, because the keys can still be
/// copied. It does not fail a check of only some keys, because it may belong to another
/// application.
fn report_usage(
    usage: CommandUsage,
    source: &mut Connection,
    options: &Options,
    source_stats: &mut SourceStats,
) -> Outcome<()> {
    let selection = &options.selection;
    let is_partial = selection.has_patterns() || !selection.mapping.databases.is_empty();
    let mut others = ProblemList::default();
    for command in usage.unsupported() {
        if options.checks && !is_partial && command.accesses_data(source)? {
            source_stats.problems.add(format!(
                "the source's clients have used the unsupported command {command}; after you have \
                 changed them, run CONFIG RESETSTAT on the source's servers"
            ));
        } else {
            others.add(command.to_string());
        }
    }
    if others.count > 0 {
        source_stats.notes.push(format!(
            "the source's clients have used commands that Quorate does not support:{}",
            others.lines()
        ));
    }
    Ok(())
}

impl SourceFindings {
    /// Inspects `servers`, and all servers that are linked to them by replication.
    fn inspect_all(&mut self, servers: &SourceTopology, cluster: &Settings) {
        let known = servers.shards.iter().flat_map(|(_, servers)| servers);
        let mut queue = VecDeque::from_iter(known.map(|server| server.addr.clone()));
        let mut seen = BTreeSet::from_iter(queue.iter().cloned());
        for _ in 0..SERVERS_MAX {
            let Some(addr) = queue.pop_front() else { return };
            match self.inspect(&servers.given.at(&addr), cluster) {
                Ok(linked) => queue.extend(linked.into_iter().filter(|it| seen.insert(it.clone()))),
                Err(halt) => self.unchecked.add(format!("a server of the source: {halt}")),
            }
        }
        queue.into_iter().for_each(|addr| self.unchecked.add(format!("the server {addr}")));
    }

    /// Inspects one server, and returns the addresses of its primary and replicas.
    fn inspect(&mut self, server: &Endpoint, cluster: &Settings) -> Outcome<Vec<String>> {
        let mut connection = server.connect()?;
        let run_id = connection.info("server")?.get("run_id").map(str::to_owned);
        if run_id.is_some_and(|id| !self.run_ids.insert(id)) {
            return Ok(Vec::new());
        }
        let mut refused = Vec::new();
        let (stats, replication) =
            (connection.info("commandstats")?, connection.info("replication")?);
        self.usage.add(&stats);
        if stats.0.is_empty() {
            refused.push("the commands that its clients use (INFO commandstats)".to_owned());
        }
        if replication.get("role").is_none() {
            refused.push("its primary and replicas (INFO replication)".to_owned());
        }
        let primary = servers::primary_in(&replication);
        if primary.is_none() {
            self.inspect_primary(&mut connection, cluster, &mut refused)?;
            self.first_primary.get_or_insert_with(|| server.clone());
        }
        for what in refused {
            self.unchecked.add(format!("{} does not report {what}", server.addr));
        }
        Ok(primary.into_iter().chain(servers::replicas_in(&replication)).collect())
    }

    /// Inspects a primary's configuration. Adds each item that the primary does not report to
    /// `refused`.
    fn inspect_primary(
        &mut self,
        connection: &mut Connection,
        cluster: &Settings,
        refused: &mut Vec<String>,
    ) -> Outcome<()> {
        let settings = Settings::read(connection)?;
        self.settings.extend(settings.notes(cluster));
        refused.extend(settings.unknown().map(|name| format!("the setting {name}")));
        match usage::disabled(connection)? {
            Some(names) => self.disabled.extend(names),
            None => refused.push("its disabled commands (COMMAND INFO)".to_owned()),
        }
        match servers::has_sentinels(connection)? {
            Some(has_sentinels) => self.has_sentinels |= has_sentinels,
            None => refused.push("whether sentinels monitor it (PUBSUB NUMSUB)".to_owned()),
        }
        Ok(())
    }
}
