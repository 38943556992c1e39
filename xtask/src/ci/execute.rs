//! Runs a CI step in the foreground or in the background. A failed command is never retried,
//! because an intermittent failure may indicate a lost write.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use super::report::Report;
use super::steps::{CapturedOutput, Step, StepAction};
use super::suites::BACKGROUND;
use crate::command::CommandLine;
use crate::outcome::{Outcome, Verdict};

pub(super) fn run(step: Step) -> Report {
    println!("\n=== {}", step.name);
    let start = Instant::now();
    let mut report = Report::new(step.name);
    match step.work {
        StepAction::Skip(reason) => {
            println!("skipped: {reason}");
            report.verdict = Verdict::Skipped;
        }
        StepAction::Own(check) => add_outcome(&mut report, check()),
        StepAction::Commands(lines) => {
            for line in lines {
                println!("$ {line}");
                let outcome = line.run_watched(|output| report.read_line(output));
                add_outcome(&mut report, outcome);
            }
        }
        StepAction::Done(finished) => {
            println!("this step ran before the other steps");
            return report_of(step.name, &finished);
        }
        StepAction::Started(thread) => match thread.join() {
            Ok(finished) => {
                println!("{}this step ran in the background", finished.output);
                return report_of(step.name, &finished);
            }
            Err(_) => add_outcome(&mut report, Err("the background thread panicked".into())),
        },
    }
    report.time = start.elapsed();
    report
}

fn add_outcome(report: &mut Report, outcome: Outcome) {
    let verdict = outcome.unwrap_or_else(|error| {
        eprintln!("{}: {error}", report.step);
        Verdict::Failed
    });
    report.verdict = report.verdict.and(verdict);
}

fn report_of(step: &'static str, finished: &CapturedOutput) -> Report {
    let mut report = Report::new(step);
    finished.output.lines().for_each(|line| report.read_line(line));
    report.verdict = report.verdict.and(finished.verdict);
    report.time = finished.time;
    report
}

/// Starts the background steps among `steps`. They run one at a time, at the lowest priority.
pub(super) fn start_in_background(steps: &mut [Step]) {
    let turn = Arc::new(Mutex::new(()));
    for step in steps.iter_mut().filter(|step| BACKGROUND.contains(&step.name)) {
        let StepAction::Commands(lines) = &step.work else { continue };
        let lines = lines.clone();
        let turn = Arc::clone(&turn);
        step.work = StepAction::Started(thread::spawn(move || {
            let _turn = turn.lock().unwrap_or_else(PoisonError::into_inner);
            run_idly(&lines)
        }));
    }
}

fn run_idly(lines: &[CommandLine]) -> CapturedOutput {
    let start = Instant::now();
    let mut verdict = Verdict::Passed;
    let mut output = String::new();
    for line in lines {
        let (part, printed) =
            line.run_idly().unwrap_or_else(|error| (Verdict::Failed, format!("{error}\n")));
        verdict = verdict.and(part);
        output += &format!("$ {line}\n{printed}");
    }
    CapturedOutput { verdict, time: start.elapsed(), output }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::ci::report;

    fn scripts(name: &'static str, scripts: &[&str]) -> Step {
        let lines = scripts.iter().map(|script| CommandLine::of(&["sh", "-c", script]));
        Step::new(name, StepAction::Commands(lines.collect()))
    }

    #[test]
    fn step_passes_only_if_no_command_fails_or_skips_its_work() {
        assert_eq!(run(scripts("deb", &["exit 0", "exit 0"])).verdict, Verdict::Passed);
        assert_eq!(run(scripts("deb", &["exit 0", "exit 77"])).verdict, Verdict::Skipped);
        assert_eq!(run(scripts("deb", &["exit 1", "exit 77"])).verdict, Verdict::Failed);
        assert_eq!(run(scripts("deb", &["exit 1", "exit 0"])).verdict, Verdict::Failed);
    }

    #[test]
    fn step_that_cannot_run_fails() {
        let broken =
            Step::new("deny", StepAction::Own(|| Err("cargo-deny is not installed".into())));
        assert_eq!(run(broken).counts(), (0, 1));
    }

    #[test]
    fn already_finished_step_reports_its_recorded_counts_and_time() {
        let time = Duration::from_secs(9);
        let output = "test result: ok. 7 passed; 0 failed; 0 ignored\n".to_owned();
        let finished = CapturedOutput { verdict: Verdict::Failed, time, output };
        let report = run(Step::new("test", StepAction::Done(finished)));
        assert_eq!((report.counts(), report.time), ((7, 1), time));
    }

    #[test]
    fn background_step_is_counted_and_its_failures_appear_below_the_table() {
        let script = "echo 'test a ... FAILED'; echo 'test result: no. 2 passed; 1 failed'; false";
        let mut steps = vec![scripts("deb", &["true"]), scripts(BACKGROUND[0], &[script])];
        start_in_background(&mut steps);
        let [StepAction::Commands(_), StepAction::Started(_)] = [&steps[0].work, &steps[1].work]
        else {
            panic!("the wrong steps have started");
        };
        let report = run(steps.remove(1));
        assert_eq!(report.counts(), (2, 1));
        assert!(report::table(&[report], "").contains("\n  test a ... FAILED\n"));
    }
}
