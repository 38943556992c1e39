//! Formats the shard section of `quorate status`. Each shard is described by its leader's report if
//! the leader has responded.

use quorate_api::shards::{by_cause, name_groups, who_leads};
use quorate_api::size;
use quorate_client::report::{Member, Report};
use quorate_cluster::doctor::Shard;
use quorate_node::TERMS_APART;
use serde_json::{Value, json};

use crate::commands::shard::slots_cell;
use crate::output::table;

const HEADINGS: [&str; 9] =
    ["SHARD", "SLOTS", "LEADER", "TERM", "ENTRY", "KEYS", "MEMORY", "DISK", "BEHIND"];

/// The maximum number of shard leaders that `--watch` lists by name. Above that, it only counts
/// them.
const LEADERS_NAMED_MAX: usize = 6;

/// Formats the totals, the shard table, the members' problems, and the splits and moves.
pub(super) fn lines(reports: &[&Report]) -> Vec<String> {
    let shards = Shard::among(reports);
    let mut changes = changes(reports);
    if !changes.is_empty() {
        changes.insert(0, String::new());
    }
    if shards.is_empty() {
        return changes;
    }
    let sum = |of: fn(&Shard) -> u64| shards.iter().map(|it| of(it)).sum::<u64>();
    let [memory, disk] = [sum(|it| it.own.memory.0), sum(|it| it.disk_bytes)].map(size::rounded);
    let keys = match sum(|it| it.keys) {
        1 => "1 key".to_owned(),
        keys => format!("{keys} keys"),
    };
    let sums = format!(
        "The roles above refer to the root group. The shards have {keys}, and use {memory} of \
         memory and {disk} of disk, counting one replica of each shard:"
    );
    let mut lines = vec![String::new(), sums, String::new()];
    let mut headings = HEADINGS.to_vec();
    headings.extend(shards.iter().any(|it| it.namespace_label.is_some()).then_some("NAMESPACE"));
    lines.extend(table::lines(&headings, &Vec::from_iter(shards.iter().map(|it| row(it)))));
    if shards.iter().any(|it| it.own.term >= TERMS_APART) {
        lines.push(format!(
            "A split starts the new shard's TERM at a multiple of {TERMS_APART}, so only the \
             last digits count elections."
        ));
    }
    for trouble in reports.iter().flat_map(|report| report.shard_troubles()) {
        if !lines.contains(&trouble) {
            lines.push(trouble);
        }
    }
    [lines, changes].concat()
}

/// Describes the splits and moves and their obstacles, preferably from the root group's leader.
pub(crate) fn changes(reports: &[&Report]) -> Vec<String> {
    let best = best(reports).into_iter();
    best.flat_map(|it| it.changes.iter().chain(&it.obstacles)).cloned().collect()
}

fn best<'a>(reports: &[&'a Report]) -> Option<&'a Report> {
    reports.iter().copied().min_by_key(|it| (!it.is_leaders(), it.leader == 0))
}

/// The numbers of the shards in which `member` votes.
pub(super) fn votes_of(member: &Member, reports: &[&Report]) -> Vec<u16> {
    let votes = |shard: &&Shard| shard.own.members.iter().any(|it| it.voter && it.id == member.id);
    Shard::among(reports).into_iter().filter(votes).map(|it| it.shard.0).collect()
}

/// Returns how many entries `member` lags behind. Only the shard's leader knows this.
fn behind(shard: &Shard, member: &Member) -> Option<u64> {
    (shard.own.is_leaders() && member.matched > 0).then_some(member.lag)
}

fn row(shard: &Shard) -> Vec<String> {
    let late = shard.own.members.iter().filter_map(|it| match behind(shard, it) {
        _ if !it.alive => Some(format!("{} silent", it.id)),
        lag => lag.filter(|lag| *lag > 0).map(|lag| format!("{} by {lag}", it.id)),
    });
    let late = Vec::from_iter(late).join(", ");
    vec![
        shard.shard.to_string(),
        slots_cell(&shard.slots, shard.namespace_label.as_deref()),
        shard.leader().map_or("none", |leader| &leader.id).to_owned(),
        shard.own.term.to_string(),
        shard.own.commit.to_string(),
        shard.keys.to_string(),
        size::rounded(shard.own.memory.0),
        size::rounded(shard.disk_bytes),
        if late.is_empty() { "-".to_owned() } else { late },
        shard.namespace_label.clone().unwrap_or_default(),
    ]
}

/// Summarizes in one line which nodes lead which shards. Returns `None` without shards.
pub(crate) fn leaders(reports: &[&Report]) -> Option<String> {
    let shards = Shard::among(reports);
    let led = shards.iter().map(|it| (it.shard, it.leader().map(|it| it.id.as_str())));
    let mut each = by_cause(led);
    let leaders = each.iter().filter(|(who, _)| who.is_some()).count();
    let many = (leaders > LEADERS_NAMED_MAX).then(|| {
        each.retain(|(who, _)| who.is_none());
        format!("{leaders} nodes lead the {} shards", shards.len())
    });
    let each = each.into_iter().map(|(who, led)| who_leads(who, &name_groups(&led, shards.len())));
    let each = many.into_iter().chain(each);
    (!shards.is_empty()).then(|| Vec::from_iter(each).join("; "))
}

/// Adds `shards`, `changes` and `obstacles` to `view`, if there are any.
pub(crate) fn add_json(view: &mut Value, reports: &[&Report]) {
    let describe = |shard: &Shard| {
        let member = |it: &Member| {
            let behind = behind(shard, it);
            json!({"id": it.id, "voter": it.voter, "alive": it.alive, "behind": behind})
        };
        let label = shard.namespace_label.as_ref().map(|label| ("namespace_label", json!(label)));
        let fields = json!({
            "shard": shard.shard.0, "slots": shard.slots, "seen_by": shard.own.id,
            "leader": shard.leader().map(|leader| &leader.id),
            "term": shard.own.term, "entry": shard.own.commit, "keys": shard.keys,
            "memory_bytes": shard.own.memory.0, "disk_bytes": shard.disk_bytes,
            "members": Vec::from_iter(shard.own.members.iter().map(member)),
        });
        crate::output::with(fields, label)
    };
    let shards = Vec::from_iter(Shard::among(reports).into_iter().map(describe));
    let (Some(view), Some(best)) = (view.as_object_mut(), best(reports)) else { return };
    if !shards.is_empty() || !best.changes.is_empty() {
        view.insert("shards".to_owned(), shards.into());
        view.insert("changes".to_owned(), json!(best.changes));
        view.insert("obstacles".to_owned(), json!(best.obstacles));
    }
}

/// The problem that keeps the clients of `asked` from writing to some shard, if there is one.
pub(super) fn trouble(asked: &Report) -> Option<String> {
    asked.shard_troubles().into_iter().next().or_else(|| {
        let unled = asked.shards.iter().filter(|it| it.leader().is_none());
        let unled = Vec::from_iter(unled.map(|it| it.shard));
        (!unled.is_empty()).then(|| {
            format!(
                "in {}, {} knows of no leader: an election is in progress, or the node can't \
                 reach a majority of the voters",
                asked.name_shards(&unled),
                asked.id
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use quorate_api::shards::ShardId;

    use super::*;

    fn table_of(shards: &[(&str, Option<&str>, u64)]) -> String {
        let mut report = Report::default();
        for (&(slots, label, term), number) in shards.iter().zip(1..) {
            report.shards.push(Shard {
                shard: ShardId(number),
                slots: slots.to_owned(),
                namespace_label: label.map(str::to_owned),
                own: Report { term, ..Report::default() },
                ..Shard::default()
            });
        }
        Vec::from_iter(lines(&[&report]).join(" ").split_whitespace()).join(" ")
    }

    #[test]
    fn the_shard_table_prints_all_as_the_slots_of_a_namespace_and_explains_huge_terms() {
        let plain = table_of(&[("0-16383", None, 3)]);
        assert!(plain.contains("1 0-16383 none 3 ") && !plain.contains("split"), "{plain}");
        let split =
            table_of(&[("0-16383", Some("default"), 3), ("0-8191", Some("a"), 2_000_000_001)]);
        assert!(split.contains("1 all none 3 ") && split.contains("2 0-8191 none"), "{split}");
        assert!(split.contains("only the last digits count elections"), "{split}");
    }
}
