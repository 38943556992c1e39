//! Checks the distribution of shards across nodes and zones, and the progress of splits and moves.

use quorate_api::limits::MACHINE_SHARDS_MAX;
use quorate_api::shards::by_cause;
use quorate_api::size;

use super::finding::{Finding, Severity};
use super::report::{Member, Report};
use super::shard::Shard;

/// The maximum number of nodes that a finding lists by name.
pub(super) const NAMED_MAX: usize = 6;
/// The approximate footprint of an empty shard replica.
const MEMBER_BYTES: u64 = 16 << 20;

const BALANCE: &str = "run `quorate shard balance` to spread the shards over the nodes that have \
                       free capacity, or `quorate shard balance --dry-run` to preview the moves";

/// Returns the findings about shard distribution according to `from`. `best` contains the most
/// reliable report about each shard.
pub(super) fn findings(from: &Report, best: &[&Shard]) -> Vec<Finding> {
    const WHAT: &str = "splits and moves";
    let advice = "splits and moves resume automatically once the cause is fixed. `quorate shard \
                  cancel` cancels splits and rebalancing moves, unless they have already \
                  transferred slots or promoted the new replica to a voter";
    let stuck = from.obstacles.iter().map(|why| Finding::new(WHAT, Severity::Advice, why, advice));
    let mut findings = Vec::from_iter(stuck);
    match from.changes.as_slice() {
        [] if best.is_empty() => {}
        [] => findings.extend(machines(from, best).into_iter().chain(zones(from, best))),
        _ if !findings.is_empty() => {}
        [only] => findings.push(Finding::well(WHAT, only)),
        [first, ..] => {
            findings.push(Finding::well(
                WHAT,
                format!("{first}; `quorate shard list` shows all operations"),
            ));
        }
    }
    findings
}

/// Returns the reachable nodes that may vote in shards.
fn hosts(from: &Report) -> Vec<&Member> {
    let may_vote = |it: &&Member| {
        let policy = from.policy.as_ref();
        (it.voter || it.is_spare) && policy.is_none_or(|policy| policy.may_vote_in(&it.zone))
    };
    from.members.iter().filter(|it| it.alive).filter(may_vote).collect()
}

/// Checks whether one node stores much more shard data than another. Shards have the same weights
/// as in `quorate shard balance`.
fn machines(from: &Report, best: &[&Shard]) -> Option<Finding> {
    const WHAT: &str = "machines";
    let hosts = hosts(from);
    if best.iter().all(|it| it.placement.is_empty()) {
        // Up to five nodes, or the policy's voters plus one spare, are justified by fault tolerance
        // alone. Suggest balancing only if there are more nodes.
        let needed = from.policy.as_ref().map_or(5, |policy| policy.voters + 1);
        let found = format!("each of the {} nodes stores every shard", hosts.len());
        return (hosts.len() > needed)
            .then(|| Finding::new(WHAT, Severity::Advice, found, BALANCE));
    }
    let average = best.iter().map(|it| it.data_bytes).sum::<u64>() / best.len() as u64;
    let weigh = |shard: &&Shard| shard.data_bytes + average.max(MEMBER_BYTES);
    let heaviest = best.iter().map(weigh).max()?;
    let load = |host: &Member| {
        let own = || best.iter().filter(|it| it.placement.contains(&host.id));
        let bytes = own().map(|it| it.data_bytes).sum::<u64>();
        (own().map(weigh).sum::<u64>(), own().count(), bytes)
    };
    let mut loads = Vec::from_iter(hosts.iter().map(|host| (load(host), *host)));
    loads.sort_by_key(|(load, _)| *load);
    let counts = || loads.iter().map(|((_, count, _), _)| *count);
    let mut pairs = loads.iter().flat_map(|light| loads.iter().rev().map(move |it| (light, it)));
    let uneven = pairs.find(|(((light, ..), one), ((heavy, count, _), other))| {
        // Compare loads only within a zone, because a zone with fewer nodes has more load per node.
        (*light == 0 && *count > 1) || (one.zone == other.zone && *heavy > light + 2 * heaviest)
    });
    if let Some((((_, few, less), one), ((_, many, more), other))) = uneven {
        let [less, more] = [*less, *more].map(size::rounded);
        let (one, other) = (&one.id, &other.id);
        let found = format!("{other} has {many} shards ({more}), but {one} has {few} ({less})");
        return Some(Finding::new(WHAT, Severity::Advice, found, BALANCE));
    }
    if counts().min() == Some(0) && hosts.len() > 1 {
        let found = format!("there are too few shards to use all {} nodes", hosts.len());
        let advice = "preview more shards with `quorate shard grow NUMBER --dry-run`. After \
            growing, run `quorate shard balance`";
        return Some(Finding::new(WHAT, Severity::Advice, found, advice));
    }
    let each = span(counts())?;
    Some(Finding::well(WHAT, format!("each node votes in {each} of the {} shards", best.len())))
}

/// Reports whether a learner or standby is unable to hold all shards. Such nodes receive shards
/// regardless of their capacity.
pub(super) fn learner(report: &Report, best: &[&Shard]) -> Option<Finding> {
    let (id, limit) = (&report.id, report.memory.1);
    let is_unplaced = |it: &Shard| !it.placement.is_empty() && !it.placement.contains(id);
    report.shards.iter().find(|it| it.has_member() && !it.is_moving && is_unplaced(it))?;
    let bytes = best.iter().take(MACHINE_SHARDS_MAX).map(|it| it.data_bytes).sum::<u64>();
    let (found, advice) = if limit > 0 && bytes > limit - limit / 10 {
        let [bytes, limit] = [bytes, limit].map(size::rounded);
        (
            format!(
                "this learner replicates every shard ({bytes}), and its memory limit is {limit}"
            ),
            "while this node is at its memory limit, all shards that it replicates refuse writes \
             or evict keys. Give the node more memory, switch it to the disk engine, or remove it",
        )
    } else if best.len() > MACHINE_SHARDS_MAX {
        (
            format!(
                "this learner replicates only {MACHINE_SHARDS_MAX} of the {} shards",
                best.len()
            ),
            "this node has reached the limit of shards per node, so it can't take over as a \
             standby: rely on backups",
        )
    } else {
        return None;
    };
    Some(Finding::new(&format!("{id} room"), Severity::Advice, found, advice))
}

/// Formats the range of `counts`, such as `2 to 5`.
pub(super) fn span(counts: impl Iterator<Item = usize> + Clone) -> Option<String> {
    let (least, most) = (counts.clone().min()?, counts.max()?);
    Some(if least == most { least.to_string() } else { format!("{least} to {most}") })
}

/// Reports the shards that the loss of one zone would stop. With fewer than three zones that
/// applies to all shards, which the root group's finding already reports.
fn zones(from: &Report, best: &[&Shard]) -> Vec<Finding> {
    let hosts = hosts(from);
    let mut zones = Vec::from_iter(hosts.iter().map(|it| &it.zone).filter(|it| !it.is_empty()));
    zones.sort_unstable();
    zones.dedup();
    let is_in =
        |name: &String, zone| from.members.iter().any(|it| it.id == *name && it.zone == zone);
    let crowded = best.iter().filter(|it| it.placement.len() > 2 && zones.len() > 2);
    let crowded = crowded.filter_map(|shard| {
        let crowd = |zone| shard.placement.iter().filter(|name| is_in(name, zone)).count();
        let zone = zones.iter().find(|zone| 2 * crowd(zone.as_str()) >= shard.placement.len())?;
        Some((shard.shard, *zone))
    });
    let finding = |(zone, shards): (_, Vec<_>)| {
        let found = format!("in {}, most voters are in {zone}", from.name_shards(&shards));
        Finding::new("shard zones", Severity::Advice, found, BALANCE)
    };
    by_cause(crowded).into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the findings for a cluster whose nodes a, b, ... are in `zones`, and whose shards
    /// have the voters in `placement`.
    fn found(zones: &str, placement: &[&str], more: &str) -> Vec<String> {
        let machine = |(name, zone)| format!("member1:id={name},spare=1,alive=1,zone={zone}\n");
        let shard =
            |(at, names)| format!("shard{at}_raft_role:none\nshard{at}_placement:{names}\n");
        let machines = String::from_iter(('a'..).zip(zones.chars()).map(machine));
        let shards = String::from_iter((1..).zip(placement).map(shard));
        let text = format!("raft_role:leader\npolicy_voters:3\n{machines}{shards}{more}");
        let report = Report::parse(&text).unwrap();
        let all = findings(&report, &Shard::among(&[&report])).into_iter();
        all.map(|it| format!("{} {}", it.state.as_str(), it.found)).collect()
    }

    #[test]
    fn a_balance_is_advised_only_if_it_would_help_and_none_is_in_progress() {
        let (same, even) = (["a,b,c"; 2], ["a,b,c", "d,e,f"]);
        assert_eq!(found("xxxx", &["", ""], ""), [""; 0]);
        assert_eq!(
            found("xxxxx", &["", ""], ""),
            ["advice each of the 5 nodes stores every shard"]
        );
        assert_eq!(found("xxxxxx", &even, ""), ["ok each node votes in 1 of the 2 shards"]);
        let uneven = "advice c has 2 shards (0 B), but d has 0 (0 B)";
        assert_eq!(found("xxxx", &same, ""), [uneven]);
        assert_eq!(found("xxxx", &same, "layout_change0:1 move waits"), ["ok 1 move waits"]);
        assert_eq!(
            found("xxxxxxx", &even, ""),
            ["advice there are too few shards to use all 7 nodes"]
        );
        assert_eq!(found("xxyyzz", &["a,c,e", "b,d,f"], "").len(), 1);
        assert_eq!(
            found("xxyyzz", &["a,b,e", "c,d,f"], "")[1],
            "advice in shard 1, most voters are in x"
        );
    }

    #[test]
    fn doctor_warns_if_a_learner_cannot_hold_all_shards() {
        let found = |id: &str, limit: u64, shards: u16, more: &str| {
            let lines = ["raft_role:learner", "placement:a", "data_bytes:100", more];
            let shard = |at| String::from_iter(lines.map(|line| format!("shard{at}_{line}\n")));
            let shards = String::from_iter((1..=shards).map(shard));
            let text = format!("raft_role:learner\nnode_id:{id}\nmaxmemory:{limit}\n{shards}");
            let report = Report::parse(&text).unwrap();
            learner(&report, &Shard::among(&[&report])).map(|it| it.found).unwrap_or_default()
        };
        assert_eq!(found("b", 1000, 9, ""), "");
        assert!(
            found("b", 999, 10, "")
                .ends_with("every shard (1000 B), and its memory limit is 999 B")
        );
        assert_eq!(found("a", 999, 10, ""), "", "a voter");
        assert_eq!(found("b", 999, 10, "moving:1"), "", "its members are leaving");
        assert!(found("b", 0, 65, "").ends_with("only 64 of the 65 shards"));
    }

    #[test]
    fn doctor_reports_a_blocked_first_split_before_any_shard_exists() {
        assert_eq!(found("xxx", &[], ""), [""; 0]);
        assert_eq!(found("xxx", &[], "layout_change0:a\nlayout_obstacle0:why"), ["advice why"]);
    }
}
