//! Defines Quorate's performance targets and checks the results against them. A target limits the
//! total CPU time per operation of all three nodes, relative to a baseline from the same run.

use crate::case::{MORE_WORK, ServerUnderTest, TYPE_WORK, TargetNode, Workload};
use crate::fleet::ServerKind;
use crate::round::CaseResult;
use crate::table::{ratio, ratio_between};

#[derive(Debug, Clone, Copy)]
struct PerfTarget {
    work: Workload,
    kind: ServerKind,
    connections: usize,
    pipeline: usize,
    ratio_max: f64,
    is_beside_peers: bool,
}

const fn target(
    work: Workload,
    kind: ServerKind,
    cell: (usize, usize),
    ratio_max: f64,
) -> PerfTarget {
    PerfTarget {
        work,
        kind,
        connections: cell.0,
        pipeline: cell.1,
        ratio_max,
        is_beside_peers: false,
    }
}

/// Creates a target relative to Valkey with two replicas.
const fn beside_peers(work: Workload, cell: (usize, usize), ratio_max: f64) -> PerfTarget {
    PerfTarget { is_beside_peers: true, ..target(work, ServerKind::Quorate3, cell, ratio_max) }
}

const TARGETS: &[PerfTarget] = &[
    target(Workload::Set, ServerKind::Quorate3, (50, 1), 2.8),
    target(Workload::Set, ServerKind::Quorate3, (200, 1), 2.0),
    target(Workload::Set, ServerKind::Quorate3, (50, 16), 1.7),
    target(Workload::Get, ServerKind::Quorate3Lease, (50, 1), 1.1),
    target(Workload::Get, ServerKind::Quorate3Lease, (50, 16), 0.8),
    target(Workload::GetTls, ServerKind::Quorate3Tls, (50, 1), 1.25),
    target(Workload::GetTls, ServerKind::Quorate3Tls, (50, 16), 1.4),
    beside_peers(Workload::Set, (1, 1), 1.1),
    beside_peers(Workload::Set, (50, 1), 0.8),
    beside_peers(Workload::Limit, (1, 1), 1.1),
    beside_peers(Workload::Limit, (50, 1), 1.1),
    beside_peers(Workload::Limit, (50, 16), 1.1),
    beside_peers(Workload::Jobs, (1, 1), 1.1),
    beside_peers(Workload::Jobs, (20, 1), 1.1),
    beside_peers(Workload::Backlog, (4, 16), 1.1),
];

/// The maximum cost of a write to a collection of a million elements, relative to the same write to
/// small collections.
const LARGE_RATIO_MAX: f64 = 1.5;

/// All commands on collections, and scripts, have the same targets.
fn targets() -> impl Iterator<Item = PerfTarget> {
    let of_types = TYPE_WORK.iter().chain(MORE_WORK).flat_map(|&work| {
        [
            target(work, ServerKind::Quorate3, (50, 1), 2.5),
            target(work, ServerKind::Quorate3, (50, 16), 2.0),
        ]
    });
    TARGETS.iter().copied().chain(of_types)
}

#[derive(Debug)]
pub(crate) struct TargetResult {
    name: String,
    ratio_max: f64,
    /// The measured ratio, or `None` if there are no results, which counts as a missed target.
    ratio: Option<f64>,
}

impl TargetResult {
    pub(crate) fn is_met(&self) -> bool {
        self.ratio.is_some_and(|ratio| ratio <= self.ratio_max)
    }
}

/// A verdict for each target whose case and contender were in the plan.
pub(crate) fn judge(outcomes: &[CaseResult]) -> Vec<TargetResult> {
    let mut verdicts = Vec::new();
    for target in targets() {
        let same = |outcome: &&CaseResult| {
            let case = &outcome.case;
            (case.work, case.connections, case.pipeline, case.is_beside_peers())
                == (target.work, target.connections, target.pipeline, target.is_beside_peers)
        };
        let Some(outcome) = outcomes.iter().find(same) else { continue };
        let contender = ServerUnderTest { kind: target.kind, ask: TargetNode::Leader };
        if !outcome.case.contenders.contains(&contender) {
            continue;
        }
        let against = outcome.case.baseline(contender);
        verdicts.push(TargetResult {
            name: format!("{}: {contender}, against {against}", outcome.case),
            ratio_max: target.ratio_max,
            ratio: ratio(outcome, contender),
        });
    }
    verdicts.extend(outcomes.iter().filter_map(|large| judge_size(large, outcomes)));
    verdicts
}

fn judge_size(large: &CaseResult, outcomes: &[CaseResult]) -> Option<TargetResult> {
    let small = outcomes.iter().find(|small| large.case.is_large_form_of(&small.case))?;
    let ours = ServerUnderTest { kind: ServerKind::Quorate3, ask: TargetNode::Leader };
    let of = |contender| ratio_between((large, contender), (small, contender));
    let redis = of(large.case.baseline(ours)).map(|ratio| format!(" (redis: {ratio:.2})"));
    Some(TargetResult {
        name: format!("{}: {ours}, against small{}", large.case, redis.unwrap_or_default()),
        ratio_max: LARGE_RATIO_MAX,
        ratio: of(ours),
    })
}

pub(crate) fn render(verdicts: &[TargetResult]) -> String {
    let width = verdicts.iter().map(|it| it.name.len()).max().unwrap_or(0);
    let lines = verdicts.iter().map(|verdict| {
        let word = if verdict.is_met() { "met" } else { "MISSED" };
        let ratio = verdict.ratio.map_or("no numbers".to_owned(), |it| format!("{it:.2}"));
        format!(
            "  {:<width$}  at most {:.2}: {ratio:>10}  {word}\n",
            verdict.name, verdict.ratio_max
        )
    });
    format!("targets, CPU per operation of all nodes:\n{}", lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::Case;

    #[test]
    fn a_benchmark_case_without_results_fails_only_if_it_has_a_performance_target() {
        let contenders =
            vec![ServerUnderTest { kind: ServerKind::Quorate3, ask: TargetNode::Leader }];
        // The GET target applies only to lease reads.
        let verdicts = judge(&[Workload::Set, Workload::Get].map(|work| {
            let case = Case { work, connections: 50, pipeline: 1, contenders: contenders.clone() };
            CaseResult { case, rows: Vec::new() }
        }));
        let told: Vec<_> = verdicts.iter().map(|it| (it.ratio_max, it.is_met())).collect();
        assert_eq!(told, [(2.8, false)]);
    }
}
