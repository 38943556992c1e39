//! Renders the benchmark results as a Markdown table, with one row for each server configuration in
//! a case.

use std::fmt::Write as _;

use crate::case::{Case, ServerUnderTest};
use crate::round::{CaseResult, ContenderRuns};
use crate::sample::{Sample, median, spread};

const HEADER: [&str; 12] = [
    "case",
    "server",
    "ops/s",
    "p50 ms",
    "p99 ms",
    "ops/s spread",
    "CPU us/op",
    "CPU spread",
    "asked node",
    "batch",
    "peak MiB",
    "CPU ratio",
];

pub(crate) fn render(outcomes: &[CaseResult]) -> String {
    let mut lines = vec![HEADER.map(str::to_owned).to_vec()];
    for outcome in outcomes {
        for row in &outcome.rows {
            lines.push(cells(outcome, row));
        }
    }
    let width = |at: usize| lines.iter().filter_map(|it| it.get(at)).map(String::len).max();
    let widths: Vec<usize> = (0..HEADER.len()).map(|at| width(at).unwrap_or(0)).collect();
    let mut text = String::new();
    for (number, line) in lines.iter().enumerate() {
        text.push_str(&padded(line, &widths));
        if number == 0 {
            let rules: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();
            text.push_str(&padded(&rules, &widths));
        }
    }
    text
}

/// Formats one line of the table. The first two cells, which are names, are aligned left, and the
/// other cells are aligned right.
fn padded(line: &[String], widths: &[usize]) -> String {
    let mut text = String::new();
    for (at, (cell, width)) in line.iter().zip(widths).enumerate() {
        // Writing to a string can't fail.
        let written = match at {
            0 | 1 => write!(text, "| {cell:<width$} "),
            _ => write!(text, "| {cell:>width$} "),
        };
        debug_assert!(written.is_ok());
    }
    text.push_str("|\n");
    text
}

fn cells(outcome: &CaseResult, row: &ContenderRuns) -> Vec<String> {
    let mut cells = vec![outcome.case.to_string(), row.contender.to_string()];
    let Ok(samples) = &row.samples else {
        cells.resize(HEADER.len(), "-".to_owned());
        return cells;
    };
    let of = |field: fn(&Sample) -> f64| median(samples.iter().map(field)).unwrap_or(f64::NAN);
    let spread_of = |field: fn(&Sample) -> f64| {
        let values: Vec<f64> = samples.iter().map(field).collect();
        spread(&values).map_or("-".to_owned(), |it| format!("{:.0}%", it * 100.0))
    };
    let batch = median(samples.iter().filter_map(|it| it.batch));
    cells.push(format!("{:.0}", of(|it| it.ops_per_second)));
    cells.push(format!("{:.2}", of(|it| it.p50_ms)));
    cells.push(format!("{:.2}", of(|it| it.p99_ms)));
    cells.push(spread_of(|it| it.ops_per_second));
    cells.push(format!("{:.2}", of(|it| it.cpu_us)));
    cells.push(spread_of(|it| it.cpu_us));
    cells.push(format!("{:.2}", of(|it| it.asked_us)));
    cells.push(batch.map_or("-".to_owned(), |it| format!("{it:.1}")));
    cells.push(format!("{:.0}", of(|it| it.peak_mib)));
    cells.push(ratio(outcome, row.contender).map_or("-".to_owned(), |it| format!("{it:.2}")));
    cells
}

/// The CPU time per operation relative to the baseline in the same round; the median over all
/// rounds.
pub(crate) fn ratio(outcome: &CaseResult, contender: ServerUnderTest) -> Option<f64> {
    ratio_between((outcome, contender), (outcome, outcome.case.baseline(contender)))
}

/// The median ratio of the CPU time per operation between any two rows whose runs alternated.
pub(crate) fn ratio_between(
    one: (&CaseResult, ServerUnderTest),
    base: (&CaseResult, ServerUnderTest),
) -> Option<f64> {
    let [samples, baseline] = [one, base].map(|(outcome, contender)| {
        let row = outcome.rows.iter().find(|row| row.contender == contender)?;
        row.samples.as_ref().ok()
    });
    let pairs = samples?.iter().zip(baseline?);
    median(pairs.map(|(sample, base)| sample.cpu_us / base.cpu_us))
}

/// The errors, with a line for each contender without results.
pub(crate) fn faults(outcomes: &[CaseResult]) -> String {
    let mut text = String::new();
    for CaseResult { case, rows } in outcomes {
        for row in rows {
            if let Err(fault) = &row.samples {
                text.push_str(&fault_line(case, row.contender, &fault.to_string()));
            }
        }
    }
    text
}

fn fault_line(case: &Case, contender: ServerUnderTest, fault: &str) -> String {
    format!("no numbers for {case}, {contender}: {fault}\n")
}
