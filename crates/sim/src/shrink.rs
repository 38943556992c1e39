//! Minimizes a failing run. It removes faults, fault steps, sessions and nodes, and shortens the
//! fault period, as long as the run still violates the same property.
//!
//! The method is a greedy variant of delta debugging that removes large parts first (Zeller and
//! Hildebrandt, *Simplifying and isolating failure-inducing input*, 2002). The result is printed in
//! a form that can be passed to the simulator again.

use std::fmt::Write as _;
use std::time::Duration;

use crate::fault::{FaultAction, Plan};
use crate::run::run_plan;
use crate::setup::RunSettings;
use crate::world::{HostId, SimTime, TraceMode};

/// The maximum number of runs for shrinking one seed.
const RUNS_MAX: u32 = 160;
/// The precision of the binary search for the end of the fault period.
const CLOSE: Duration = Duration::from_millis(250);

/// The part of a seed's plan and cluster that is kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReducedCase {
    /// The plan indexes of the faults to keep.
    pub faults: Vec<usize>,
    /// The number of nodes to keep.
    pub nodes: u64,
    /// The number of sessions to keep.
    pub sessions: u32,
    /// The end of the fault period in milliseconds, if it is earlier than planned.
    pub ends_ms: Option<u64>,
    /// The steps to omit, each as the fault's index in the plan and the step's index in the fault.
    pub without: Vec<(usize, usize)>,
}

impl ReducedCase {
    /// Keeps everything.
    pub fn nothing(setup: &RunSettings, plan: &Plan) -> Self {
        let faults = (0..plan.faults.len()).collect();
        let (nodes, sessions) = (setup.nodes, setup.sessions);
        Self { faults, nodes, sessions, ..Self::default() }
    }

    /// Parses the command-line format, whose fields are separated by slashes: comma-separated
    /// faults, nodes, sessions, and optionally the end of the fault period and the omitted steps.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('/');
        let faults = parts.next()?.split(',').filter(|word| !word.is_empty());
        let faults = faults.map(|word| word.parse().ok()).collect::<Option<_>>()?;
        Some(Self {
            faults,
            nodes: parts.next()?.parse().ok()?,
            sessions: parts.next()?.parse().ok()?,
            ends_ms: match parts.next() {
                None | Some("") => None,
                Some(text) => Some(text.parse().ok()?),
            },
            without: {
                let acts = parts.next().unwrap_or_default().split(',');
                let pair = |word: &str| {
                    let (fault, act) = word.split_once('.')?;
                    Some((fault.parse().ok()?, act.parse().ok()?))
                };
                acts.filter(|word| !word.is_empty()).map(pair).collect::<Option<_>>()?
            },
        })
    }

    /// Reduces a complete setup and plan to this subset.
    pub fn apply(&self, setup: RunSettings, mut plan: Plan) -> (RunSettings, Plan) {
        let host = |number: u64| HostId(u16::try_from(number).unwrap_or(u16::MAX));
        let fewer = self.nodes < setup.nodes;
        let spares = if fewer { 0 } else { setup.spares };
        // Client hosts are numbered after the spare hosts, so the remaining clients keep their IDs
        // unless there are fewer nodes.
        let last_node = host(self.nodes + spares);
        let last =
            if fewer { last_node } else { host(self.nodes + spares + u64::from(self.sessions)) };
        if let Some(ends_ms) = self.ends_ms {
            plan.ends = plan.ends.min(SimTime::from_ms(ends_ms));
        }
        let mut number = 0;
        plan.faults.retain_mut(|fault| {
            let this = number;
            number += 1;
            let there = |act: &FaultAction| act.hosts().iter().all(|it| *it <= last);
            if !self.faults.contains(&this) || fewer && !fault.acts.iter().all(|(_, it)| there(it))
            {
                return false;
            }
            let mut place = 0;
            fault.acts.retain_mut(|(at, act)| {
                let left_out = self.without.contains(&(this, place));
                place += 1;
                if let FaultAction::Cut(links) | FaultAction::Heal(links) = act {
                    links.retain(|(from, to)| *from <= last && *to <= last);
                }
                !left_out && *at < plan.ends
            });
            !fault.acts.is_empty()
        });
        (RunSettings { nodes: self.nodes, sessions: self.sessions, spares, ..setup }, plan)
    }
}

impl std::fmt::Display for ReducedCase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let faults: Vec<String> = self.faults.iter().map(ToString::to_string).collect();
        write!(f, "{}/{}/{}", faults.join(","), self.nodes, self.sessions)?;
        if self.ends_ms.is_none() && self.without.is_empty() {
            return Ok(());
        }
        let ends = self.ends_ms.map_or_else(String::new, |ms| ms.to_string());
        let pair = |(fault, act): &(usize, usize)| format!("{fault}.{act}");
        let without: Vec<String> = self.without.iter().map(pair).collect();
        write!(f, "/{ends}/{}", without.join(","))
    }
}

struct Shrinker<'a> {
    seed: u64,
    setup: &'a RunSettings,
    plan: &'a Plan,
    properties: Vec<&'static str>,
    runs: u32,
    best: ReducedCase,
}

impl Shrinker<'_> {
    /// Runs `cut`, and keeps it as the best result if it violates one of the same properties.
    fn still_fails(&mut self, cut: ReducedCase) -> bool {
        if self.runs == RUNS_MAX {
            return false;
        }
        self.runs += 1;
        let (setup, plan) = cut.apply(self.setup.clone(), self.plan.clone());
        let report = run_plan(self.seed, &setup, &plan, TraceMode::Digest);
        let mut broken = report.judgement.violations.iter();
        let fails = broken.any(|violation| self.properties.contains(&violation.property));
        if fails {
            self.best = cut;
        }
        fails
    }

    fn fewer_faults(&mut self) {
        let mut piece = self.best.faults.len().div_ceil(2);
        while piece > 0 {
            let mut from = 0;
            while from < self.best.faults.len() {
                let mut cut = self.best.clone();
                let to = (from + piece).min(cut.faults.len());
                drop(cut.faults.drain(from..to));
                if !self.still_fails(cut) {
                    from += piece;
                }
            }
            piece = if piece == 1 { 0 } else { piece.div_ceil(2) };
        }
    }

    /// Finds the earliest end of the fault period by binary search.
    fn shorter_storm(&mut self) {
        let first = self.plan.faults.iter().flat_map(|fault| &fault.acts).map(|(at, _)| *at).min();
        let (mut least, mut most) = (first.unwrap_or(SimTime::ZERO), self.plan.ends);
        while most - least > CLOSE && self.runs < RUNS_MAX {
            let middle = least + (most - least) / 2;
            let ends_ms = Some(middle.as_micros() / 1_000);
            if self.still_fails(ReducedCase { ends_ms, ..self.best.clone() }) {
                most = middle;
            } else {
                least = middle;
            }
        }
    }

    /// Tries to omit each remaining fault step.
    fn fewer_acts(&mut self) {
        for number in self.best.faults.clone() {
            let acts = self.plan.faults.get(number).map_or(0, |fault| fault.acts.len());
            for place in 0..acts {
                let mut cut = self.best.clone();
                cut.without.push((number, place));
                if acts > 1 && !self.still_fails(cut) && self.runs == RUNS_MAX {
                    return;
                }
            }
        }
    }

    fn smaller_cluster(&mut self) {
        while self.best.sessions > 1
            && self
                .still_fails(ReducedCase { sessions: self.best.sessions - 1, ..self.best.clone() })
        {
        }
        while self.best.nodes > 1
            && self.still_fails(ReducedCase { nodes: self.best.nodes - 1, ..self.best.clone() })
        {
        }
    }
}

/// Minimizes the run of a failing seed. Returns the result and its description.
pub fn shrink(
    seed: u64,
    setup: &RunSettings,
    plan: &Plan,
    properties: Vec<&'static str>,
) -> (ReducedCase, String) {
    let best = ReducedCase::nothing(setup, plan);
    let mut search = Shrinker { seed, setup, plan, properties, runs: 0, best };
    search.fewer_faults();
    search.smaller_cluster();
    search.shorter_storm();
    search.fewer_faults();
    search.fewer_acts();
    let cut = search.best;
    let (small, rest) = cut.apply(setup.clone(), plan.clone());
    let report = run_plan(seed, &small, &rest, TraceMode::Digest);
    let mut text = format!(
        "{} of {} faults are enough, with {small:?}\n",
        rest.faults.len(),
        plan.faults.len()
    );
    for fault in &rest.faults {
        let begins = fault.acts.first().map_or(SimTime::ZERO, |(at, _)| *at);
        let written = writeln!(text, "  {begins} {:?} {:?}", fault.kind, fault.acts);
        debug_assert!(written.is_ok(), "a String takes all");
    }
    for violation in &report.judgement.violations {
        let written = writeln!(text, "  then {violation}");
        debug_assert!(written.is_ok(), "a String takes all");
    }
    (cut, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::{Fault, FaultKind};

    #[test]
    fn a_reduced_case_round_trips_through_its_text_format() {
        for cut in [
            ReducedCase { faults: vec![1, 7], nodes: 3, sessions: 2, ..ReducedCase::default() },
            ReducedCase { faults: vec![], nodes: 1, sessions: 1, ..ReducedCase::default() },
            ReducedCase {
                faults: vec![2],
                nodes: 1,
                sessions: 1,
                ends_ms: Some(9_250),
                without: vec![],
            },
            ReducedCase {
                faults: vec![2],
                nodes: 1,
                sessions: 1,
                ends_ms: None,
                without: vec![(2, 0), (2, 3)],
            },
        ] {
            assert_eq!(ReducedCase::parse(&cut.to_string()), Some(cut));
        }
        assert_eq!(ReducedCase::parse("1,x/3/2"), None);
        assert_eq!(ReducedCase::parse("1"), None);
        assert_eq!(ReducedCase::parse("1/3/2/x"), None);
    }

    #[test]
    fn removing_client_sessions_keeps_the_spare_nodes_and_their_faults() {
        let setup =
            RunSettings { spares: 2, sessions: 5, ..RunSettings::new(crate::member::boot()) };
        let at = SimTime::from_ms;
        let links = vec![(HostId(6), HostId(1)), (HostId(9), HostId(1))];
        let faults = vec![
            Fault { kind: FaultKind::AddNode, acts: vec![(at(1), FaultAction::Enlist(HostId(5)))] },
            Fault {
                kind: FaultKind::CutClients,
                acts: vec![
                    (at(2), FaultAction::Cut(links.clone())),
                    (at(3), FaultAction::Heal(links)),
                ],
            },
        ];
        let plan = Plan { faults, ends: at(100) };
        let whole = ReducedCase::nothing(&setup, &plan);
        let cut = ReducedCase { sessions: 1, ends_ms: Some(3), ..whole.clone() };
        let (small, rest) = cut.apply(setup.clone(), plan.clone());
        assert_eq!((small.spares, small.sessions, rest.faults.len()), (2, 1, 2));
        let cut_clients = rest.faults.last().map(|fault| fault.acts.clone());
        let left = FaultAction::Cut(vec![(HostId(6), HostId(1))]);
        assert_eq!(cut_clients, Some(vec![(at(2), left)]));
        let without = ReducedCase { without: vec![(0, 0)], ..whole };
        assert_eq!(without.apply(setup, plan).1.faults.len(), 1);
    }
}
