//! Runs the CI steps and prints a table of their results.
//!
//! The *gate* is the default set of steps. It uses fixed seeds and asserts no wall-clock times, so
//! that only a code change can break it. The *full run* adds the slow steps, uses a new random
//! seed, and records the commit on which each step last passed. The *release run* adds the
//! remaining suites. The module `suites` lists the suites of all three levels.

mod execute;
mod history;
mod options;
mod report;
mod requirements;
mod steps;
mod suite;
mod suites;
mod test_list;

use std::collections::VecDeque;
use std::error::Error;

use crate::outcome::{Outcome, Verdict};
use history::History;
pub(crate) use options::Options;
use report::Report;
use steps::{Step, StepAction};
use suite::Suite;
pub(crate) use suites::has_row_for;
use suites::{BUILD, FIRST_IDLE, SUITES, TEST};

pub(crate) fn run(options: &Options) -> Outcome {
    let mut history = None;
    if options.is_recorded() {
        history = Some(History::load()?);
    }
    let level = options.level;
    if let Some(history) = &history
        && options.status
    {
        print!("{}", history.table(SUITES, level));
        let (current, all) = history.progress(SUITES, level);
        return Ok(Verdict::passed_if(current == all));
    }

    let is_done = |name: &str| {
        options.resume && history.as_ref().is_some_and(|history| history.is_current(name))
    };
    let selected = select(SUITES.to_vec(), options, is_done)?;
    let steps = selected.iter().map(|suite| suite.step(options.seed)).collect::<Result<_, _>>()?;
    if let Some(seed) = options.seed {
        println!("{level} run with --seed {seed}");
    }
    let reports = run_steps(steps, options, history.as_mut())?;

    if let Some(history) = &history {
        print!("\n{}", history.table(SUITES, level));
    }
    print!("{}", report::table(&reports, &options.repeat_command()));
    Ok(Verdict::passed_if(reports.iter().all(|report| report.verdict != Verdict::Failed)))
}

/// Returns the suites that `options` select and that are not done yet. The optimized build is added
/// whenever a suite uses it, so that no suite tests a stale binary.
fn select(
    mut suites: Vec<Suite>,
    options: &Options,
    is_done: impl Fn(&str) -> bool,
) -> Result<Vec<Suite>, String> {
    let names: Vec<&str> = suites.iter().map(|suite| suite.name).collect();
    if let Some(unknown) = options.only.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(format!("there is no step `{unknown}`; the steps are {}", names.join(", ")));
    }
    let is_wanted = |suite: &Suite| {
        let is_selected = if options.only.is_empty() {
            suite.level <= options.level
        } else {
            options.only.iter().any(|name| name == suite.name)
        };
        is_selected && !is_done(suite.name)
    };
    let needs_build = suites.iter().any(|suite| is_wanted(suite) && suite.needs_build);
    suites.retain(|suite| is_wanted(suite) || (needs_build && suite.name == BUILD));
    Ok(suites)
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
            step.work = StepAction::Done(tested.clone());
        }
        // With `fail_fast`, start no background steps, because they could not be stopped at the
        // first failure.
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
                    step.work = StepAction::Skip("the optimized build failed");
                }
            }
        }
        reports.push(report);
    }
    Ok(reports)
}

#[cfg(test)]
mod tests {
    use super::suite::{Level, SuiteAction, check, test};
    use super::*;

    fn selected(arguments: &[&str], done: &[&str]) -> Result<Vec<&'static str>, String> {
        let run = SuiteAction::Lines(&[]);
        let suites = vec![
            check("fmt", Level::Gate, run),
            check(BUILD, Level::Gate, run),
            test("sim", Level::Gate, run),
            test("slow", Level::Full, run),
            check("rare", Level::Release, run),
        ];
        let options = Options::parse(arguments).unwrap();
        let suites = select(suites, &options, |name| done.contains(&name))?;
        Ok(suites.iter().map(|suite| suite.name).collect())
    }

    #[test]
    fn each_level_includes_the_lower_levels() {
        assert_eq!(selected(&[], &[]).unwrap(), ["fmt", BUILD, "sim"]);
        assert_eq!(selected(&["--full"], &[]).unwrap(), ["fmt", BUILD, "sim", "slow"]);
        assert_eq!(selected(&["--release"], &[]).unwrap(), ["fmt", BUILD, "sim", "slow", "rare"]);
    }

    #[test]
    fn the_only_flag_selects_any_step_and_rejects_an_unknown_name() {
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
            Step::new(BUILD, StepAction::Own(|| Ok(Verdict::Failed))),
            Step { needs_build: true, ..Step::new("sim", StepAction::Own(|| Ok(Verdict::Passed))) },
            Step::new("doc", StepAction::Own(|| Ok(Verdict::Passed))),
        ];
        let reports = run_steps(steps.into(), &Options::default(), None).unwrap();
        let verdicts: Vec<Verdict> = reports.iter().map(|report| report.verdict).collect();
        assert_eq!(verdicts, [Verdict::Failed, Verdict::Skipped, Verdict::Passed]);
    }
}
