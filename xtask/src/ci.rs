//! Runs the CI steps and prints a table of their results.
//!
//! The *gate* is the default set of steps. It uses fixed seeds and asserts no wall-clock times, so
//! that only a code change can break it. The *full run* adds the slow steps, uses a new random
//! seed, and records the commit on which each step last passed.

mod execute;
mod history;
mod options;
mod report;
mod steps;
mod test_list;

use std::collections::VecDeque;
use std::error::Error;

use crate::outcome::{Outcome, Verdict};
use history::History;
pub(crate) use options::Options;
use options::Scope;
use report::Report;
use steps::{BUILD, FIRST_IDLE, QUICK, Step, TEST, Work};

pub(crate) fn run(options: &Options) -> Outcome {
    let mut history = None;
    if options.scope == Scope::Full {
        history = Some(History::load()?);
    }
    let all = steps::all(options.seed)?;
    let names: Vec<&str> = all.iter().map(|step| step.name).collect();
    if let Some(history) = &history
        && options.status
    {
        print!("{}", history.table(&names));
        return Ok(Verdict::passed_if(names.iter().all(|name| history.is_current(name))));
    }

    let is_done = |name: &str| {
        options.resume && history.as_ref().is_some_and(|history| history.is_current(name))
    };
    let selected = select(all, options, is_done)?;
    if let Some(seed) = options.seed {
        println!("full run with --seed {seed}");
    }
    let reports = run_steps(selected.into(), options, history.as_mut())?;

    if let Some(history) = &history {
        print!("\n{}", history.table(&names));
    }
    print!("{}", report::table(&reports, &options.repeat_command()));
    Ok(Verdict::passed_if(reports.iter().all(|report| report.verdict != Verdict::Failed)))
}

/// Returns the steps that `options` select and that are not done yet. The optimized build is added
/// whenever a step uses it, so that no step tests a stale binary.
fn select(
    mut steps: Vec<Step>,
    options: &Options,
    is_done: impl Fn(&str) -> bool,
) -> Result<Vec<Step>, String> {
    if options.scope == Scope::Quick {
        steps.push(steps::unit_tests());
    }
    let names: Vec<&str> = steps.iter().map(|step| step.name).collect();
    if let Some(unknown) = options.only.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(format!("there is no step `{unknown}`; the steps are {}", names.join(", ")));
    }
    let is_wanted = |step: &Step| {
        let is_selected = match options.scope {
            _ if !options.only.is_empty() => options.only.iter().any(|name| name == step.name),
            Scope::Quick => QUICK.contains(&step.name),
            Scope::Gate => step.is_in_gate,
            Scope::Full => true,
        };
        is_selected && !is_done(step.name)
    };
    let needs_build = steps.iter().any(|step| is_wanted(step) && step.needs_build);
    steps.retain(|step| is_wanted(step) || (needs_build && step.name == BUILD));
    Ok(steps)
}

fn run_steps(
    mut steps: VecDeque<Step>,
    options: &Options,
    mut history: Option<&mut History>,
) -> Result<Vec<Report>, Box<dyn Error>> {
    let mut reports = Vec::new();
    while let Some(mut step) = steps.pop_front() {
        if let Some(tested) = &options.tested
            && step.name == TEST
        {
            step.work = Work::Done(tested.clone());
        }
        // Background steps could not be stopped at the first failure.
        if step.name == FIRST_IDLE && !options.fail_fast {
            execute::start_in_background(steps.make_contiguous());
        }
        let report = execute::run(step);
        if let Some(history) = &mut history {
            history.record(report.step, report.verdict)?;
        }
        if report.verdict == Verdict::Failed {
            if options.fail_fast {
                steps.clear();
            } else if report.step == BUILD {
                for step in steps.iter_mut().filter(|step| step.needs_build) {
                    step.work = Work::Skip("the optimized build failed");
                }
            }
        }
        reports.push(report);
    }
    Ok(reports)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(arguments: &[&str], done: &[&str]) -> Result<Vec<&'static str>, String> {
        let step = |name| Step::new(name, Work::Skip(""));
        let slow = Step { is_in_gate: false, ..step("slow").after_build() };
        let steps = vec![step("fmt"), step(BUILD), step("sim").after_build(), slow];
        let options = Options::parse(arguments).unwrap();
        let steps = select(steps, &options, |name| done.contains(&name))?;
        Ok(steps.iter().map(|step| step.name).collect())
    }

    #[test]
    fn full_run_includes_the_gate() {
        assert_eq!(selected(&[], &[]).unwrap(), ["fmt", BUILD, "sim"]);
        assert_eq!(selected(&["--full"], &[]).unwrap(), ["fmt", BUILD, "sim", "slow"]);
        assert_eq!(selected(&["--quick"], &[]).unwrap(), ["fmt", "unit"]);
    }

    #[test]
    fn only_selects_any_step_and_refuses_an_unknown_name() {
        assert_eq!(selected(&["--only", "fmt"], &[]).unwrap(), ["fmt"]);
        assert_eq!(selected(&["--only", "slow"], &[]).unwrap(), [BUILD, "slow"]);
        assert!(selected(&["--only", "tidi"], &[]).unwrap_err().contains("the steps are fmt,"));
    }

    #[test]
    fn resumed_run_repeats_the_build_only_if_a_remaining_step_uses_it() {
        assert_eq!(selected(&["--full"], &["fmt", BUILD, "sim"]).unwrap(), [BUILD, "slow"]);
        assert_eq!(selected(&["--full"], &[BUILD, "sim", "slow"]).unwrap(), ["fmt"]);
    }

    #[test]
    fn no_step_tests_an_old_binary_after_a_failed_build() {
        let steps = [
            Step::new(BUILD, Work::Own(|| Ok(Verdict::Failed))),
            Step::new("sim", Work::Own(|| Ok(Verdict::Passed))).after_build(),
            Step::new("doc", Work::Own(|| Ok(Verdict::Passed))),
        ];
        let reports = run_steps(steps.into(), &Options::default(), None).unwrap();
        let verdicts: Vec<Verdict> = reports.iter().map(|report| report.verdict).collect();
        assert_eq!(verdicts, [Verdict::Failed, Verdict::Skipped, Verdict::Passed]);
    }
}
