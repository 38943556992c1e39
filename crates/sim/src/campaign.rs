//! Runs a campaign, which simulates many seeds in parallel, and summarizes the results.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use quorate_node::Config;

use crate::check::live::RecoveryTimes;
use crate::check::violation::Violation;
use crate::client::swarm::EnabledFamilies;
use crate::cluster::{BootFn, LogThresholds, NodeSpec};
use crate::engines::EngineMix;
use crate::fault::kind::FaultCounts;
use crate::fault::{FaultKind, Profile};
use crate::growth::{self, GrowthMode};
use crate::member;
use crate::run::{Report, plan, run_plan};
use crate::setup::{Durability, ExpiryCheck, LeaseCheck, RunSettings};
use crate::shrink::{ReducedCase, shrink};
use crate::toy::{self, Defect};
use crate::world::TraceMode;

/// The settings that all seeds of a campaign share.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// Runs a toy store with this defect instead of the real nodes, to test the simulator itself.
    pub toy: Option<Defect>,
    /// The name of a profile. Without one, each seed chooses its own cluster, with all kinds of
    /// faults.
    pub profile: Option<String>,
    /// The command families that the swarm workload mixes into a run. If they are not specified,
    /// each seed chooses its own families, both for the [`SWARM_PROFILES`] and in a campaign
    /// without a profile.
    pub families: Option<EnabledFamilies>,
    /// Whether the nodes' disks persist the data that they report as synced.
    pub disks: Durability,
    /// If set, only this subset of the fault plan and of the cluster is run.
    pub cut: Option<ReducedCase>,
    /// A planted bug that must be found.
    #[cfg(feature = "planted-bugs")]
    pub planted: Option<quorate_consensus::planted::PlantedBug>,
    /// Runs each seed twice to check that the simulation is deterministic.
    pub twice: bool,
    /// Shrinks a failing seed before showing it.
    pub shrinks: bool,
    /// The campaign ends after this many failing seeds.
    pub failed_max: u64,
}

impl Default for Campaign {
    fn default() -> Self {
        Self {
            toy: None,
            profile: None,
            families: None,
            disks: Durability::default(),
            cut: None,
            #[cfg(feature = "planted-bugs")]
            planted: None,
            twice: false,
            shrinks: false,
            failed_max: 12,
        }
    }
}

/// The profiles that use the swarm workload by default. Each other profile targets one mechanism.
pub const SWARM_PROFILES: &[&str] = &["policy", "shards", "growth"];

/// How many failing seeds are shrunk; the others most likely have the same cause.
const SHRUNK_MAX: u64 = 3;

/// The name of a negative control, which must fail. It runs the profile `beyond`, whose clock
/// faults invalidate leader leases, but checks lease reads as if the clocks were right.
pub const CONTROL: &str = "beyond-judged";

/// The campaign tolerates one undecided key group per this many seeds. A group is undecided if the
/// linearizability search gives up, which proves nothing about its keys. A higher rate means that
/// the workload is too large for the search.
const SEEDS_PER_UNDECIDED: u64 = 100;

/// The result of one seed.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// A description of the cluster.
    pub setup: String,
    /// Whether the cluster is sharded.
    pub has_shards: bool,
    /// Whether the cluster grows during the run.
    pub grows: bool,
    /// The property violations that the checks found.
    pub violations: Vec<Violation>,
    /// A description of the smallest run with the same violations. Empty if the seed was not
    /// shrunk.
    pub shrunk: String,
    /// A digest of everything that happened.
    pub digest: u64,
    /// The number of simulator events and task polls.
    pub steps: u64,
    /// How often each kind of fault had an effect.
    pub fault_counts: FaultCounts,
    /// The numbers of operations that completed, were not applied, and had an unknown outcome.
    pub operations: (u64, u64, u64),
    /// The number of key groups for which the linearizability search gave up.
    pub undecided: u64,
    /// The number of operations that were checked by the revisions in replies, and the number of
    /// operations on the same keys whose position in the order is unknown.
    pub witnessed: (u64, u64),
    /// How long the cluster took to recover after the faults.
    pub healing: RecoveryTimes,
    /// How long the run took, in simulated time.
    pub took: Duration,
    /// Rare branches of the code, and how often they were reached.
    pub branches: BTreeMap<String, u64>,
}

/// The tick interval of a cluster that grows to a target size.
const SLOW_TICK: Duration = Duration::from_millis(80);

/// Returns the setup for profile `name` if it is one of the profiles in which the cluster grows.
fn growing(name: &str, seed: u64, boot: Rc<BootFn>) -> Option<RunSettings> {
    let engines = EngineMix::Mixed { odd: seed.is_multiple_of(2) };
    let usual = RunSettings { engines, web: true, ..RunSettings::new(Rc::clone(&boot)) };
    let waves = match name {
        "growth" => {
            let drawn = RunSettings::without_shards(seed, boot);
            let drawn = if seed.is_multiple_of(2) { drawn } else { drawn.with_shards(seed) };
            return Some(drawn.with_growth(seed));
        }
        "steps" => {
            let (shards, policy) = (u16::from(!seed.is_multiple_of(3)), seed % 4 == 3);
            let (growth, profile) = (GrowthMode::Drawn, Profile::steps());
            return Some(RunSettings {
                shards,
                policy,
                growth,
                profile,
                spares: 2,
                sessions: 9,
                ..usual
            });
        }
        "nine" => growth::NINE,
        "thirty" => growth::THIRTY,
        _ => return None,
    };
    let (growth, profile) = (GrowthMode::To(waves), Profile::long_growth());
    let spares = waves.last()?.0 - usual.nodes;
    // Use a slow tick, because heartbeats of hundreds of members dominate the run time.
    let slowly = |_: &NodeSpec, config: &mut Config| {
        (config.pace.tick, config.scrub_every) = (SLOW_TICK, Duration::from_mins(1));
    };
    let boot = member::boot_with(|_| (), slowly, |_, _| ());
    Some(RunSettings {
        shards: 1,
        policy: true,
        growth,
        profile,
        spares,
        sessions: 4,
        boot,
        ..usual
    })
}

impl Campaign {
    /// Returns the cluster setup for `seed`, or `None` if the profile does not exist.
    pub fn setup(&self, seed: u64) -> Option<RunSettings> {
        let boot: Rc<BootFn> = self.toy.map_or_else(member::boot, toy::boot);
        let leasing = |usual| RunSettings { lease: true, sessions: 9, ..usual };
        let drawn = match &self.profile {
            // Inject all faults, and add extra nodes, which become spares.
            Some(name) if name == "policy" => {
                let drawn = RunSettings::drawn(seed, boot);
                let mut profile = drawn.profile.clone();
                profile.kinds.extend([FaultKind::AddNode; 8]);
                profile.kinds.sort_unstable();
                RunSettings { policy: true, nodes: drawn.nodes.max(3), spares: 2, profile, ..drawn }
            }
            Some(name) if name == "shards" => {
                RunSettings::without_shards(seed, boot).with_shards(seed)
            }
            Some(name) if let Some(setup) = growing(name, seed, Rc::clone(&boot)) => setup,
            // Members come and go, also while the shards are bootstrapped.
            Some(name) if name == "shard-members" => {
                let mut profile = Profile::members();
                profile.kinds.extend([FaultKind::RemoveNode; 2]);
                profile.kinds.extend([FaultKind::CutGroup; 3]);
                let (together, policy) = (seed.is_multiple_of(2), seed % 8 >= 6);
                let usual =
                    RunSettings { spares: 2, sessions: 2, shards: 2, ..RunSettings::new(boot) };
                RunSettings { profile, together, policy, ..usual }
            }
            Some(name) => {
                let profile = Profile::named(if name == CONTROL { "beyond" } else { name })?;
                let web = self.toy.is_none();
                let usual = RunSettings { profile, web, ..RunSettings::new(boot) };
                match name.as_str() {
                    "lease" | "handover" | "answers" | CONTROL => leasing(usual),
                    "beyond" => leasing(RunSettings { leases: LeaseCheck::Distrusted, ..usual }),
                    // As with leader leases, clock drift stays within the allowed limit.
                    "versioned" => {
                        let sizes = LogThresholds {
                            snapshot_log_bytes: 8 * 1024,
                            entries_kept: 8,
                            ..usual.sizes
                        };
                        let engines = EngineMix::Mixed { odd: seed.is_multiple_of(2) };
                        RunSettings {
                            versioned: true,
                            lease: true,
                            sessions: 1,
                            sizes,
                            engines,
                            ..usual
                        }
                    }
                    "groups" => RunSettings { shards: 2, together: true, ..usual },
                    "members" => RunSettings { spares: 2, ..usual },
                    // Half of the seeds have a single node, which cannot fetch its state from
                    // another node.
                    "power" => RunSettings { nodes: 1 + 2 * (seed % 2), padding: 1500, ..usual },
                    // Each write spans several sectors, so that part of it survives a lost sector.
                    "doubt" => RunSettings { padding: 1500, ..usual },
                    "cut" => {
                        let sizes = LogThresholds {
                            segment_bytes: 64 * 1024,
                            snapshot_log_bytes: 8 * 1024,
                            entries_kept: 8,
                            ..usual.sizes
                        };
                        RunSettings { nodes: 1 + 2 * (seed % 2), padding: 300, sizes, ..usual }
                    }
                    _ => usual,
                }
            }
            None if self.toy.is_some() => RunSettings::new(boot),
            None => RunSettings::drawn(seed, boot),
        };
        let lifetimes = self.toy.map_or(ExpiryCheck::Kept, |_| ExpiryCheck::Ignored);
        let setup = RunSettings { disks: self.disks, lifetimes, ..drawn };
        Some(setup.with_swarm(seed, self.families_of(seed)))
    }

    fn families_of(&self, seed: u64) -> EnabledFamilies {
        let swarms = self.profile.as_deref().is_none_or(|name| SWARM_PROFILES.contains(&name));
        match &self.families {
            Some(families) => families.clone(),
            None if swarms && self.toy.is_none() => EnabledFamilies::drawn(seed),
            None => EnabledFamilies::default(),
        }
    }

    /// Runs `seed`; `None` when there is no such profile.
    pub fn run(&self, seed: u64, recording: TraceMode) -> Option<(Outcome, Report)> {
        #[cfg(feature = "planted-bugs")]
        quorate_consensus::planted::plant(self.planted);
        let whole = self.setup(seed)?;
        let (mut setup, mut faults) = (whole.clone(), plan(seed, &whole));
        if let Some(cut) = &self.cut {
            (setup, faults) = cut.apply(setup, faults);
        }
        let report = run_plan(seed, &setup, &faults, recording);
        let mut violations = report.judgement.violations.clone();
        if self.twice {
            let again = run_plan(seed, &setup, &faults, recording);
            if (again.digest, &again.text) != (report.digest, &report.text) {
                let evidence = "the second run differs from the first".to_owned();
                violations.push(Violation::new("repeats", evidence));
            }
        }
        let outcome = Outcome {
            seed,
            setup: format!("{setup:?}"),
            has_shards: setup.shards > 0,
            grows: setup.growth != GrowthMode::None,
            violations,
            shrunk: String::new(),
            digest: report.digest,
            steps: report.steps,
            fault_counts: report.fault_counts.clone(),
            operations: report.history.outcomes(),
            undecided: report.judgement.undecided,
            witnessed: (report.judgement.placed, report.judgement.loose),
            healing: report.healing,
            took: report.took,
            branches: report.branches.clone(),
        };
        Some((outcome, report))
    }

    /// The command that repeats `seed` as in this campaign. (A planted bug is left out, because the
    /// binary has no option for it.)
    pub fn command(&self, seed: u64) -> String {
        let mut words = vec![format!("cargo xtask sim --seed {seed}")];
        words.extend(self.profile.as_ref().map(|name| format!("--profile {name}")));
        words.extend(self.families.as_ref().map(|families| format!("--families {families}")));
        words.extend(self.toy.map(|defect| format!("--toy {}", defect.name())));
        words.extend((self.disks == Durability::Lying).then(|| "--lying-disks".to_owned()));
        words.extend(self.twice.then(|| "--twice".to_owned()));
        words.extend(self.cut.as_ref().map(|cut| format!("--cut {cut}")));
        words.join(" ")
    }

    /// Searches for a smaller run that violates the same properties.
    fn shrink(&self, seed: u64, outcome: &Outcome) -> String {
        let setup = self.setup(seed).filter(|_| self.shrinks && self.cut.is_none());
        // Growing to a target size takes too long to repeat for shrinking.
        let setup = setup.filter(|setup| !matches!(setup.growth, GrowthMode::To(_)));
        let Some(setup) = setup else { return String::new() };
        let properties = outcome.violations.iter().map(|violation| violation.property).collect();
        let (cut, mut text) = shrink(seed, &setup, &plan(seed, &setup), properties);
        let small = Self { cut: Some(cut), ..self.clone() };
        text.push_str(&format!("  these alone: {}\n", small.command(seed)));
        text
    }

    /// Runs the seeds from `first` on, `jobs` at a time, until `goes_on` returns false for one.
    /// Calls `hear` for each result.
    pub fn run_many(
        &self,
        first: u64,
        jobs: usize,
        goes_on: impl Fn(u64) -> bool + Sync,
        mut hear: impl FnMut(Outcome),
    ) {
        let (next, failed) = (AtomicU64::new(first), AtomicU64::new(0));
        let (sender, receiver) = mpsc::channel();
        std::thread::scope(|scope| {
            for _ in 0..jobs.max(1) {
                let (next, failed, goes_on) = (&next, &failed, &goes_on);
                let sender = sender.clone();
                scope.spawn(move || {
                    loop {
                        let seed = next.fetch_add(1, Ordering::Relaxed);
                        let enough = failed.load(Ordering::Relaxed) >= self.failed_max;
                        let outcome = Some(seed).filter(|seed| !enough && goes_on(*seed));
                        let outcome = outcome.and_then(|it| self.run(it, TraceMode::Digest));
                        let Some((mut outcome, _)) = outcome else { return };
                        if !outcome.violations.is_empty()
                            && failed.fetch_add(1, Ordering::Relaxed) < SHRUNK_MAX
                        {
                            outcome.shrunk = self.shrink(seed, &outcome);
                        }
                        if sender.send(outcome).is_err() {
                            return;
                        }
                    }
                });
            }
            drop(sender);
            receiver.into_iter().for_each(&mut hear);
        });
    }
}

/// A summary of all seeds of a campaign.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// How many seeds were run.
    pub seeds: u64,
    /// The number of seeds with a sharded cluster.
    pub seeds_with_shards: u64,
    /// The number of seeds whose cluster grew.
    pub seeds_that_grow: u64,
    /// The number of seeds that violated a property.
    pub failed: u64,
    /// How often each kind of fault had an effect.
    pub fault_counts: FaultCounts,
    /// Rare branches of the code, and how often they were reached.
    pub branches: BTreeMap<String, u64>,
    took: Duration,
    healing: RecoveryTimes,
    operations: (u64, u64, u64),
    undecided: u64,
    witnessed: (u64, u64),
}

impl Summary {
    /// Adds the result of one seed.
    pub fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.seeds_with_shards += u64::from(outcome.has_shards);
        self.seeds_that_grow += u64::from(outcome.grows);
        self.failed += u64::from(!outcome.violations.is_empty());
        self.took += outcome.took;
        self.healing = self.healing.slower(outcome.healing);
        self.operations.0 += outcome.operations.0;
        self.operations.1 += outcome.operations.1;
        self.operations.2 += outcome.operations.2;
        self.undecided += outcome.undecided;
        self.witnessed.0 += outcome.witnessed.0;
        self.witnessed.1 += outcome.witnessed.1;
        self.fault_counts.add_all(&outcome.fault_counts);
        for (branch, count) in &outcome.branches {
            *self.branches.entry(branch.clone()).or_default() += count;
        }
    }

    /// Returns true if the linearizability search gave up no more often than
    /// [`SEEDS_PER_UNDECIDED`] allows.
    pub fn is_decided(&self) -> bool {
        self.undecided * SEEDS_PER_UNDECIDED <= self.seeds
    }

    /// The simulated time, in hours.
    pub fn hours(&self) -> f64 {
        self.took.as_secs_f64() / 3600.0
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (done, refused, unknown) = self.operations;
        writeln!(
            f,
            "{} seeds, {} failed, {:.1} simulated hours, {} faults; operations: {done} done, \
             {refused} not applied, {unknown} unknown; {} groups of keys undecided",
            self.seeds,
            self.failed,
            self.hours(),
            self.fault_counts.total(),
            self.undecided
        )?;
        let (placed, loose) = self.witnessed;
        writeln!(f, "judged by their revisions: {placed} operations; of unknown place: {loose}")?;
        let seconds = |time: Option<Duration>| time.unwrap_or_default().as_secs_f64();
        writeln!(
            f,
            "the slowest cluster took a write {:.2} s after peace; asked 8 s after it, it took one \
             within {:.2} s, served on every node within {:.1} s and had carried out all orders \
             within {:.1} s",
            seconds(self.healing.resumed),
            seconds(self.healing.first_write),
            seconds(self.healing.served),
            seconds(self.healing.orders)
        )?;
        writeln!(f, "faults: {}", self.fault_counts)?;
        writeln!(f, "branches:")?;
        self.branches.iter().try_for_each(|(branch, count)| writeln!(f, "{count:>8} {branch}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_campaign_fails_if_the_linearizability_search_gives_up_too_often() {
        let decided =
            |seeds, undecided| Summary { seeds, undecided, ..Summary::default() }.is_decided();
        assert!(decided(1, 0) && decided(100, 1) && decided(500, 5));
        assert!(!decided(1, 1) && !decided(500, 6));
    }
}
