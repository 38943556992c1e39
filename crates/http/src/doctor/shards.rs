//! The doctor's rules about shards. Full memory, a full disk, a busy script and a member that does
//! not catch up are alarms, which have their shards already.

use std::collections::BTreeSet;

use quorate_api::shards::{ShardId, by_cause, who_leads};
use quorate_api::size;

use super::finding::{Finding, State};
use super::report::Report;
use super::rules::{self, BRING_BACK};
use super::shard::Shard;

/// A shard stands out if it has this many times the average of the others.
const UNEVEN: u64 = 3;
/// Below these, no difference is worth a word.
const NOTABLE_BYTES: u64 = 64 * 1024 * 1024;
const NOTABLE_COMMANDS: u64 = 100_000;

const FOLLOWS: &str = "the shards follow the root by themselves, as soon as the member has caught \
    up; if this stays, look at `quorate shard list` and at the member's log";

/// The findings about the shards of the members that have `answered`; none without shards.
pub(super) fn findings(from: &Report, answered: &[&Report]) -> Vec<Finding> {
    if from.shards.is_empty() {
        return Vec::new();
    }
    let best = Shard::among(&[&[from], answered].concat());
    let mut findings = Vec::from_iter(leaders(from, &best));
    let each = best.iter().flat_map(|it| of_shard(from, it).map(|finding| (it.shard, finding)));
    let of_members = answered.iter().flat_map(|report| {
        report.shards.iter().filter_map(|it| Some((it.shard, of_member(report, it)?)))
    });
    findings.extend(by_cause(each.chain(of_members)).into_iter().map(|(finding, shards)| {
        Finding { found: format!("in {}, {}", from.name_shards(&shards), finding.found), ..finding }
    }));
    findings.extend(sizes(&best));
    findings.extend(load(&best, answered));
    findings.extend(cores(from.shards.len(), answered));
    findings
}

/// Whether all shards have leaders, and whether these are spread over the machines.
fn leaders(from: &Report, best: &[&Shard]) -> Option<Finding> {
    const WHAT: &str = "shard leaders";
    let unled = Vec::from_iter(best.iter().filter(|it| it.leader().is_none()).map(|it| it.shard));
    if !unled.is_empty() {
        // If the root has no leader either, its finding has the same cause.
        let is_told = unled.len() == best.len() && from.leader == 0;
        let found = who_leads(None, &from.name_shards(&unled));
        return (!is_told).then(|| Finding::new(WHAT, State::Wrong, found, BRING_BACK));
    }
    let leads =
        |id: &str| best.iter().filter(|it| it.leader().is_some_and(|it| it.id == id)).count();
    let mut fit = Vec::from_iter(from.members.iter().filter(|it| it.voter && it.alive));
    let zone = from.policy.as_ref().and_then(|policy| policy.lead_in.as_ref());
    if fit.iter().any(|it| Some(&it.zone) == zone) {
        fit.retain(|it| Some(&it.zone) == zone);
    }
    let all = BTreeSet::from_iter(best.iter().filter_map(|it| it.leader()).map(|it| &it.id));
    let found = Vec::from_iter(all.iter().map(|id| format!("{id} leads {}", leads(id))));
    let found = format!("of {} shards, {}", best.len(), found.join(", "));
    let (most, fewest) =
        (all.iter().map(|id| leads(id)).max(), fit.iter().map(|it| leads(&it.id)).min());
    if most.zip(fewest).is_none_or(|(most, fewest)| most <= fewest + 1) {
        return Some(Finding::well(WHAT, found));
    }
    let advice = "leads spread by themselves within a minute, but not to a voter that is behind, \
        or has a slow disk or a wrong clock";
    Some(Finding::new(WHAT, State::Advice, found, advice))
}

/// What is amiss in one shard, and not in the root as well.
fn of_shard(from: &Report, shard: &Shard) -> impl Iterator<Item = Finding> + use<> {
    let copy = shard.lacks_copy.then(|| {
        let found = "a change of users, functions or settings has not arrived";
        let advice = "a shard gets it as soon as it takes writes: end its alarm, or see the log of \
            its leader";
        Finding::new("shard copies", State::Wrong, found, advice)
    });
    // `quorate member transfer` moves only the root's lead, so the advice is that for a lone node.
    let time = Report { members: Vec::new(), ..shard.own.clone() }.timestamps_apart();
    let time =
        time.map(|(found, advice)| Finding::new("time to live", State::Wrong, found, advice));
    [silent_voters(from, &shard.own), votes(from, &shard.own), copy, time].into_iter().flatten()
}

/// The voters of a shard that it does not reach, although the root does.
fn silent_voters(from: &Report, shard: &Report) -> Option<Finding> {
    let is_there = |id: &str| from.members.iter().any(|it| it.id == id && it.alive);
    // A new leader has heard nobody yet, but its links are up.
    let silent = shard.members.iter().filter(|it| it.voter && it.silent_ms > 0 && is_there(&it.id));
    let silent = Vec::from_iter(silent.map(|it| it.id.as_str())).join(", ");
    let Finding { state, found, .. } = rules::voters(shard);
    let advice = "the machine answers, but not its member of that shard. It may be loading its \
        data; otherwise its log says why";
    let found = format!("{found}; silent: {silent}");
    (!silent.is_empty() && state != State::Well)
        .then(|| Finding::new("shard voters", state, found, advice))
}

/// How the voters of a shard differ from those of the root.
fn votes(from: &Report, shard: &Report) -> Option<Finding> {
    let [of_root, own] = [from, shard].map(|group| {
        BTreeSet::from_iter(group.members.iter().filter(|it| it.voter).map(|it| it.id.as_str()))
    });
    let lacking = of_root.difference(&own).map(|id| format!("{id} has no vote"));
    let extra = own.difference(&of_root).map(|id| format!("{id} has a vote"));
    let found = Vec::from_iter(lacking.chain(extra)).join(" and ");
    (!found.is_empty() && !own.is_empty() && !of_root.is_empty()).then(|| {
        Finding::new("shard votes", State::Advice, format!("{found}, unlike in the root"), FOLLOWS)
    })
}

/// What is amiss with the member of `shard` on the node that has sent `report`.
fn of_member(report: &Report, shard: &Shard) -> Option<Finding> {
    let (id, own) = (&report.id, &shard.own);
    let what = format!("{id} shards");
    if let Some(why) = shard.trouble(report) {
        // A machine that has just joined waits, too.
        let state = if own.waits_for.is_empty() { State::Wrong } else { State::Advice };
        return Some(Finding::new(&what, state, format!("it {why}"), "do what it says"));
    }
    let finding = rules::answers(id, "", own);
    let is_told = !own.trouble.is_empty() || !report.read_only.is_empty();
    (finding.state != State::Well && !is_told).then_some(Finding { what, ..finding })
}

/// The shard with the most, what it has and the average of the others, if it stands out.
fn outlier(amounts: &[(ShardId, u64)], notable: u64) -> Option<(ShardId, u64, u64)> {
    let (shard, most) = *amounts.iter().max_by_key(|(_, amount)| *amount)?;
    let rest = amounts.iter().map(|(_, amount)| amount).sum::<u64>() - most;
    let average = rest.checked_div(amounts.len() as u64 - 1)?;
    (most >= notable && most > UNEVEN * average).then_some((shard, most, average))
}

fn why_uneven(shard: ShardId) -> String {
    let databases = if shard == ShardId::FIRST { "; and so are the databases 1 to 15" } else { "" };
    format!("keys with the same hash tag are in one shard{databases}")
}

fn sizes(best: &[&Shard]) -> Option<Finding> {
    let amounts = Vec::from_iter(best.iter().map(|it| (it.shard, it.data_bytes)));
    let (shard, most, average) = outlier(&amounts, NOTABLE_BYTES)?;
    let [most, average] = [most, average].map(size::rounded);
    let found = format!("shard {shard} has {most}, the others {average} on average");
    let advice = format!("{}. `quorate keys --largest` shows large keys", why_uneven(shard));
    Some(Finding::new("shard sizes", State::Advice, found, advice))
}

fn load(best: &[&Shard], answered: &[&Report]) -> Option<Finding> {
    // Each member applies all writes, but serves only its own reads.
    let commands = |shard| {
        let views = answered.iter().flat_map(|it| &it.shards).filter(|it| it.shard == shard);
        let add = |(writes, reads): (u64, u64), it: &Shard| {
            (writes.max(it.own.commands.0), reads + it.own.commands.1)
        };
        let (writes, reads) = views.fold((0, 0), add);
        (shard, writes + reads)
    };
    let amounts = Vec::from_iter(best.iter().map(|it| commands(it.shard)));
    let (shard, most, average) = outlier(&amounts, NOTABLE_COMMANDS)?;
    let found = format!(
        "since the nodes started, shard {shard} has had {most} commands, the others {average} on \
         average"
    );
    let advice = format!("a shard uses one core, and {}", why_uneven(shard));
    Some(Finding::new("shard load", State::Advice, found, advice))
}

fn cores(shards: usize, answered: &[&Report]) -> Option<Finding> {
    let few = answered.iter().filter(|it| (1..shards as u64).contains(&it.cores));
    let few = Vec::from_iter(few.map(|it| format!("{} has {}", it.id, it.cores))).join(", ");
    let advice = "shards beyond the cores only add fsyncs and threads: give the nodes more cores, \
        or choose fewer shards for the next cluster";
    let found = format!("fewer than the {shards} shards: {few}");
    (!few.is_empty()).then(|| Finding::new("cores", State::Advice, found, advice))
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
    fn each_cause_is_found_once_with_its_shards() {
        let silent = "node=3,id=n3,voter=1,alive=0,silent_ms=9";
        let [root, first, second] =
            ["", "shard1_", "shard2_"].map(|it| format!("{it}member3:{silent}"));
        let cases: [(&[&str], &[&str]); 14] = [
            (&[], &[]),
            (&["shard2_leader:0", "shard3_leader:0"], &["WRONG in shards 2 and 3, nobody leads"]),
            (&["leader:0", "shard1_leader:0", "shard2_leader:0", "shard3_leader:0"], &[]),
            (&["shard2_leader:1"], &["advice of 3 shards, n1 leads 2, n3 leads 1"]),
            (&[&root, &first, &second], &[]),
            (
                &[&first, &second],
                &["WRONG in shards 1 and 2, 2 of 3 voters are there, 2 are needed; silent: n3"],
            ),
            (
                &["member3:node=3,id=n3,voter=0,alive=1"],
                &["advice in all shards, n3 has a vote, unlike in the root"],
            ),
            (&["shard2_trouble:it differs"], &["WRONG in shard 2, it does not serve: it differs"]),
            (&["trouble:taken over", "shard2_trouble:taken over"], &[]),
            (&["shard3_read_only:full"], &["WRONG in shard 3, it takes no writes: full"]),
            (
                &["shard1_lacks_copy:1"],
                &["WRONG in shard 1, a change of users, functions or settings has not arrived"],
            ),
            (
                &["shard2_data_bytes:104857600", "shard3_data_bytes:2097152"],
                &["advice shard 2 has 100 MiB, the others 1 MiB on average"],
            ),
            (
                &["shard3_writes:90000", "shard3_reads:20000", "shard1_reads:10"],
                &["advice since the nodes started, shard 3 has had 110000 commands, the others 5 \
                   on average"],
            ),
            (&["cores:2"], &["advice fewer than the 3 shards: n1 has 2"]),
        ];
        for (changes, expected) in cases {
            let report = report(changes);
            let found =
                findings(&report, &[&report]).into_iter().filter(|it| it.state != State::Well);
            let found =
                Vec::from_iter(found.map(|it| format!("{} {}", it.state.as_str(), it.found)));
            assert_eq!(found, expected, "{changes:?}");
        }
    }
}
