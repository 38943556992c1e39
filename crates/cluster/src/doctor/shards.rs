//! Checks the leadership, voters, size and load of shards.
//!
//! Full memory, full disks, busy scripts and lagging members are not checked here, because their
//! alarms already name the affected shards.

use std::collections::BTreeSet;

use quorate_api::shards::{ShardId, by_cause, who_leads};
use quorate_api::size;

use super::finding::{Finding, Severity};
use super::report::{Member, Report};
use super::rules::{self, BRING_BACK};
use super::shard::Shard;
use super::spread::{self, NAMED_MAX};
use crate::NEVER_MERGED;

/// A shard is reported as uneven if its size or load is this many times the average of the other
/// shards.
const UNEVEN: u64 = 3;
/// A shard's size is not reported as uneven below this value, nor its load below
/// `NOTABLE_COMMANDS`.
const NOTABLE_BYTES: u64 = 64 * 1024 * 1024;
const NOTABLE_COMMANDS: u64 = 100_000;

const FOLLOWS: &str = "each shard updates its voters automatically once the replica has caught \
                       up; if this finding persists, check `quorate shard list` and the node's \
                       log";

/// The findings about the shards of the members that have `answered`; none without shards.
pub(super) fn findings(from: &Report, answered: &[&Report]) -> Vec<Finding> {
    let best = Shard::among(&[&[from], answered].concat());
    if best.is_empty() {
        return spread::findings(from, &best);
    }
    let mut findings = Vec::from_iter(leaders(from, &best));
    let each = best.iter().flat_map(|it| of_shard(from, it).map(|finding| (it.shard, finding)));
    let of_members = answered.iter().flat_map(|report| {
        report.shards.iter().filter_map(|it| Some((it.shard, of_member(report, it)?)))
    });
    findings.extend(by_cause(each.chain(of_members)).into_iter().map(|(finding, shards)| {
        Finding { found: format!("in {}, {}", from.name_shards(&shards), finding.found), ..finding }
    }));
    findings.extend(spread::findings(from, &best));
    findings.extend(answered.iter().filter_map(|report| spread::learner(report, &best)));
    findings.extend(sizes(&best).or_else(|| large(from, &best)));
    findings.extend(load(&best, answered));
    findings.extend(cores(answered));
    findings
}

/// Checks that all shards have leaders, and that the leaders are spread across the nodes.
fn leaders(from: &Report, best: &[&Shard]) -> Option<Finding> {
    const WHAT: &str = "shard leaders";
    let unled = Vec::from_iter(best.iter().filter(|it| it.leader().is_none()).map(|it| it.shard));
    if !unled.is_empty() {
        // If no shard has a leader and the root group has none either, the root group's finding
        // already reports the cause.
        let is_told = unled.len() == best.len() && from.leader == 0;
        let found = who_leads(None, &from.name_shards(&unled));
        return (!is_told).then(|| Finding::new(WHAT, Severity::Wrong, found, BRING_BACK));
    }
    let leads =
        |id: &str| best.iter().filter(|it| it.leader().is_some_and(|it| it.id == id)).count();
    let all = BTreeSet::from_iter(best.iter().filter_map(|it| it.leader()).map(|it| &it.id));
    let found = if all.len() > NAMED_MAX {
        format!("{} nodes lead {} each", all.len(), spread::span(all.iter().map(|id| leads(id)))?)
    } else {
        Vec::from_iter(all.iter().map(|id| format!("{id} leads {}", leads(id)))).join(", ")
    };
    let found = format!("of {} shards, {found}", best.len());
    let zone = from.policy.as_ref().and_then(|policy| policy.lead_in.as_ref());
    let is_in_zone =
        |voter: &&Member| from.members.iter().any(|it| it.id == voter.id && Some(&it.zone) == zone);
    let should_hand_over = |shard: &&Shard| {
        if shard.leader().is_some_and(|leader| shard.client_node.as_ref() == Some(&leader.id)) {
            return false;
        }
        let mut fit = Vec::from_iter(shard.own.members.iter().filter(|it| it.voter && it.alive));
        if fit.iter().any(is_in_zone) {
            fit.retain(is_in_zone);
        }
        let own = shard.leader().map_or(0, |leader| leads(&leader.id));
        fit.iter().any(|it| leads(&it.id) + 1 < own)
    };
    if !from.changes.is_empty() || !best.iter().any(should_hand_over) {
        return Some(Finding::well(WHAT, found));
    }
    let advice = "shard leadership is rebalanced automatically within a minute, but is never \
                  transferred to a voter that is lagging, or has a slow disk, a wrong clock or a \
                  broken link";
    Some(Finding::new(WHAT, Severity::Advice, found, advice))
}

/// Returns the problems of one shard that the root group does not share.
fn of_shard(from: &Report, shard: &Shard) -> impl Iterator<Item = Finding> + use<> {
    let copy = shard.lacks_copy.then(|| {
        let found = "a change to users, functions or settings is not applied yet";
        let advice = "a shard applies the change as soon as it accepts writes again: resolve the \
                      shard's alarm, or check the log of its leader";
        Finding::new("shard copies", Severity::Wrong, found, advice)
    });
    // `quorate member transfer` moves only the root group's leadership, so use the advice for a
    // single node.
    let time = Report { members: Vec::new(), ..shard.own.clone() }.timestamps_apart();
    let time =
        time.map(|(found, advice)| Finding::new("time to live", Severity::Wrong, found, advice));
    [silent_voters(from, &shard.own), votes(from, shard), copy, time].into_iter().flatten()
}

/// Reports a shard's unreachable voters, except those that the root group can't reach either.
fn silent_voters(from: &Report, shard: &Report) -> Option<Finding> {
    let machine = |id: &str| from.members.iter().find(|it| it.id == id);
    let is_there = |id: &str| machine(id).is_some_and(|it| it.alive || !it.voter);
    // Use `silent_ms` instead of `alive`, because a new leader has not heard from any member yet,
    // although its connections are up.
    let silent = shard.members.iter().filter(|it| it.voter && it.silent_ms > 0 && is_there(&it.id));
    let silent = Vec::from_iter(silent.map(|it| it.id.as_str())).join(", ");
    let Finding { state, found, .. } = rules::voters(shard);
    let advice = "if the node is down, restart it, or wait until the member policy moves its \
                  replicas. If the node is up, its replica may still be loading data; otherwise \
                  check the node's log";
    let found = format!("{found}; unreachable: {silent}");
    (!silent.is_empty() && state != Severity::Well)
        .then(|| Finding::new("shard voters", state, found, advice))
}

/// Reports how a shard's voters differ from its placement, or else from the root group's voters.
fn votes(from: &Report, shard: &Shard) -> Option<Finding> {
    let [of_root, own] = [from, &shard.own].map(|group| {
        BTreeSet::from_iter(group.members.iter().filter(|it| it.voter).map(|it| it.id.as_str()))
    });
    let (due, place) = match shard.placement.as_slice() {
        [] => (of_root, "the root group"),
        // The moves have their own finding.
        _ if !from.changes.is_empty() => return None,
        names => (names.iter().map(String::as_str).collect(), "the planned placement"),
    };
    let lacking = due.difference(&own).map(|id| format!("{id} has no vote"));
    let extra = own.difference(&due).map(|id| format!("{id} has a vote"));
    let found = Vec::from_iter(lacking.chain(extra)).join(" and ");
    (!found.is_empty() && !own.is_empty() && !due.is_empty()).then(|| {
        Finding::new(
            "shard votes",
            Severity::Advice,
            format!("{found}, unlike in {place}"),
            FOLLOWS,
        )
    })
}

/// Returns any problem with the replica of `shard` on the node that sent `report`.
fn of_member(report: &Report, shard: &Shard) -> Option<Finding> {
    let (id, own) = (&report.id, &shard.own);
    let what = format!("{id} shards");
    if let Some(why) = shard.trouble(report) {
        // Waiting is normal for a node that has just joined, so it is only advice.
        let state = if own.waits_for.is_empty() { Severity::Wrong } else { Severity::Advice };
        return Some(Finding::new(
            &what,
            state,
            format!("the member {why}"),
            "fix the reported cause",
        ));
    }
    let finding = rules::answers(id, "", own);
    let is_told = !own.trouble.is_empty() || !report.read_only.is_empty();
    (finding.state != Severity::Well && !is_told).then_some(Finding { what, ..finding })
}

/// Returns the shard with the largest amount, that amount, and the other shards' average, if the
/// shard is an outlier.
fn outlier(amounts: &[(ShardId, u64)], notable: u64) -> Option<(ShardId, u64, u64)> {
    let (shard, most) = *amounts.iter().max_by_key(|(_, amount)| *amount)?;
    let rest = amounts.iter().map(|(_, amount)| amount).sum::<u64>() - most;
    let average = rest.checked_div(amounts.len() as u64 - 1)?;
    (most >= notable && most > UNEVEN * average).then_some((shard, most, average))
}

fn why_uneven(shard: ShardId, best: &[&Shard]) -> String {
    let found = best.iter().find(|it| it.shard == shard);
    if let Some(label) = found.and_then(|it| it.namespace_label.as_ref()) {
        return format!(
            "Applications often differ in size and load. {NEVER_MERGED} `quorate shard plan` shows \
             whether this shard's namespace ({label}) can be divided"
        );
    }
    let databases = if shard == ShardId::FIRST { ", and so do databases 1 to 15" } else { "" };
    format!(
        "`quorate shard split --key KEY --dry-run` previews a separate shard for the slot of one \
         key, and `quorate shard grow NUMBER --dry-run` previews halving the largest shards. \
         {NEVER_MERGED} Keys with the same hash tag stay together{databases}"
    )
}

fn sizes(best: &[&Shard]) -> Option<Finding> {
    let amounts = Vec::from_iter(best.iter().map(|it| (it.shard, it.data_bytes)));
    let (shard, most, average) = outlier(&amounts, NOTABLE_BYTES)?;
    let [most, average] = [most, average].map(size::rounded);
    let found = format!("shard {shard} stores {most}, the other shards {average} on average");
    let advice = format!("{}. `quorate keys --largest` shows large keys", why_uneven(shard, best));
    Some(Finding::new("shard sizes", Severity::Advice, found, advice))
}

/// Reports the shards that will soon be too large for the in-memory copy that a split makes.
fn large(from: &Report, best: &[&Shard]) -> Option<Finding> {
    let limit = from.memory.1;
    // Skip shards on the disk engine, whose data size differs from their memory usage.
    let is_large = |it: &&&Shard| it.data_bytes == it.own.memory.0 && it.data_bytes > limit / 3;
    let large = Vec::from_iter(best.iter().filter(is_large).map(|it| it.shard));
    (limit > 0 && !large.is_empty() && !from.can_evict && from.changes.is_empty()).then(|| {
        let (shards, limit) = (from.name_shards(&large), size::rounded(limit));
        let found =
            format!("in {shards}, the data uses over a third of the memory limit of {limit}");
        let has_namespaces = best.iter().any(|it| it.namespace_label.is_some());
        let command = if has_namespaces {
            "quorate shard plan --all"
        } else {
            "quorate shard grow NUMBER --dry-run"
        };
        let advice = format!(
            "a split requires memory for a second copy of the shard. If the data will grow, split \
             the shard early; preview the split with `{command}`"
        );
        Finding::new("shard sizes", Severity::Advice, found, advice)
    })
}

fn load(best: &[&Shard], answered: &[&Report]) -> Option<Finding> {
    // Each member applies all writes, but serves only its own reads.
    let commands = |shard| {
        let views = answered.iter().flat_map(|it| &it.shards).filter(|it| it.shard == shard);
        let add = |(writes, reads): (u64, u64), it: &Shard| {
            (writes.max(it.recent_commands.0), reads + it.recent_commands.1)
        };
        let (writes, reads) = views.fold((0, 0), add);
        (shard, writes + reads)
    };
    let amounts = Vec::from_iter(best.iter().map(|it| commands(it.shard)));
    let (shard, most, average) = outlier(&amounts, NOTABLE_COMMANDS)?;
    let found = format!(
        "since the last restart, split or move, shard {shard} has executed {most} commands, the \
         other shards {average} on average"
    );
    let advice = format!(
        "a shard uses one core. `quorate keys --hottest` shows the busiest keys. {}",
        why_uneven(shard, best)
    );
    Some(Finding::new("shard load", Severity::Advice, found, advice))
}

fn cores(answered: &[&Report]) -> Option<Finding> {
    let members = |it: &Report| it.shards.iter().filter(|it| it.has_member()).count() as u64;
    let few = answered.iter().filter(|it| (1..members(it)).contains(&it.cores));
    let mut few = Vec::from_iter(
        few.map(|it| format!("{} has {} for {} shards", it.id, it.cores, members(it))),
    );
    if few.len() > NAMED_MAX {
        let more = format!("and {} more nodes", few.len() - 3);
        few.truncate(3);
        few.push(more);
    }
    let advice = "running more shards than CPU cores only adds fsyncs and threads: give the nodes \
                  more cores, or add nodes and run `quorate shard balance`";
    let found = format!("fewer CPU cores than shards: {}", few.join(", "));
    (!few.is_empty()).then(|| Finding::new("cores", Severity::Advice, found, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The report of n1, which leads the root and the first of three shards. Each of `changes`
    /// replaces a line, or adds one.
    fn report(changes: &[&str]) -> Report {
        let mut lines = vec!["node_id:n1".to_owned(), "cores:4".to_owned()];
        for (prefix, leader) in [("", 1), ("shard1_", 1), ("shard2_", 2), ("shard3_", 3)] {
            let role = if leader == 1 { "leader" } else { "follower" };
            lines.extend([format!("{prefix}raft_role:{role}"), format!("{prefix}leader:{leader}")]);
            lines.extend(
                (1..=3).map(|n| format!("{prefix}member{n}:node={n},id=n{n},voter=1,alive=1")),
            );
        }
        let name = |line: &str| line.split(':').next().map(str::to_owned);
        lines.retain(|line| changes.iter().all(|change| name(change) != name(line)));
        Report::parse(&format!("{}\n{}", lines.join("\n"), changes.join("\n"))).unwrap()
    }

    #[test]
    fn uneven_shard_leadership_gets_no_advice_if_leaders_are_where_clients_connect() {
        for (last, state) in [("n1", Severity::Well), ("n2", Severity::Advice)] {
            let last = format!("shard2_client_node:{last}");
            let from = report(&["shard2_leader:1", "shard1_client_node:n1", &last]);
            assert_eq!(leaders(&from, &Shard::among(&[&from])).unwrap().state, state);
        }
    }

    #[test]
    fn doctor_reports_each_shard_problem_once_and_lists_the_affected_shards() {
        let silent = "node=3,id=n3,voter=1,alive=0,silent_ms=9";
        let [root, first, second] =
            ["", "shard1_", "shard2_"].map(|it| format!("{it}member3:{silent}"));
        let cases: [(&[&str], &[&str]); 20] = [
            (&[], &[]),
            (&["shard2_leader:0", "shard3_leader:0"], &["WRONG in shards 2 and 3, nobody leads"]),
            (&["leader:0", "shard1_leader:0", "shard2_leader:0", "shard3_leader:0"], &[]),
            (&["shard2_leader:1"], &["advice of 3 shards, n1 leads 2, n3 leads 1"]),
            (&[&root, &first, &second], &[]),
            (
                &[&first, &second],
                &["WRONG in shards 1 and 2, 2 of 3 voters are reachable, the quorum is 2; \
                   unreachable: n3"],
            ),
            (
                &["member3:node=3,id=n3,voter=0,alive=1"],
                &["advice in all shards, n3 has a vote, unlike in the root group"],
            ),
            (
                &["shard2_trouble:it differs"],
                &["WRONG in shard 2, the member does not serve clients: it differs"],
            ),
            (&["trouble:taken over", "shard2_trouble:taken over"], &[]),
            (&["shard3_read_only:full"], &["WRONG in shard 3, the member refuses writes: full"]),
            (
                &["shard1_lacks_copy:1"],
                &["WRONG in shard 1, a change to users, functions or settings is not applied yet"],
            ),
            (
                &["shard2_data_bytes:104857600", "shard3_data_bytes:2097152"],
                &["advice shard 2 stores 100 MiB, the other shards 1 MiB on average"],
            ),
            (
                &[
                    "shard3_recent_writes:90000",
                    "shard3_recent_reads:20000",
                    "shard1_recent_reads:10",
                ],
                &["advice since the last restart, split or move, shard 3 has executed 110000 \
                   commands, the other shards 5 on average"],
            ),
            (&["cores:2"], &["advice fewer CPU cores than shards: n1 has 2 for 3 shards"]),
            (&["cores:2", "shard2_raft_role:none"], &[]),
            (&["shard2_waits_for:its addition", "shard2_moving:1"], &[]),
            (&["shard2_placement:n1,n2", "layout_change0:it moves"], &[]),
            (
                &["shard1_placement:n1,n2,n3", "shard2_placement:n1,n2"],
                &["advice in shard 2, n3 has a vote, unlike in the planned placement"],
            ),
            (
                &[
                    "member3:node=3,id=n3,voter=0,alive=0",
                    &first,
                    "layout_change0:it moves",
                    "shard1_placement:n1",
                    "shard2_placement:n1",
                    "shard3_placement:n1",
                ],
                &[
                    "WRONG in shard 1, 2 of 3 voters are reachable, the quorum is 2; unreachable: n3",
                ],
            ),
            (
                &["maxmemory:1024", "shard2_data_bytes:400", "shard2_used_memory:400"],
                &["advice in shard 2, the data uses over a third of the memory limit of 1 KiB"],
            ),
        ];
        for (changes, expected) in cases {
            assert_eq!(amiss(&report(changes)), expected, "{changes:?}");
        }
    }

    #[test]
    fn the_advice_to_split_says_how_to_undo_it() {
        let advice = why_uneven(ShardId::FIRST, &[]);
        assert!(advice.contains("`quorate backup restore --unsharded`"), "{advice}");
    }

    fn amiss(report: &Report) -> Vec<String> {
        let found = findings(report, &[report]).into_iter().filter(|it| it.state != Severity::Well);
        found.map(|it| format!("{} {}", it.state.as_str(), it.found)).collect()
    }
}
