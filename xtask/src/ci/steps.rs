//! Defines a step, which is a suite that has been selected for a run.

use std::thread::JoinHandle;
use std::time::Duration;

use crate::command::CommandLine;
use crate::outcome::{Outcome, Verdict};

pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) work: StepAction,
    /// Whether the step runs programs of the optimized build.
    pub(super) needs_build: bool,
}

pub(super) enum StepAction {
    /// A check that is implemented in xtask.
    Own(fn() -> Outcome),
    /// Commands that all run, even if one fails.
    Commands(Vec<CommandLine>),
    /// The reason why the step cannot run.
    Skip(&'static str),
    /// Commands that ran before xtask started.
    Done(CapturedOutput),
    /// Commands that are running in the background.
    Started(JoinHandle<CapturedOutput>),
}

/// The result of commands whose output was captured.
#[derive(Clone, Debug)]
pub(super) struct CapturedOutput {
    pub(super) verdict: Verdict,
    pub(super) time: Duration,
    pub(super) output: String,
}

impl Step {
    pub(super) fn new(name: &'static str, work: StepAction) -> Self {
        Self { name, work, needs_build: false }
    }
}
