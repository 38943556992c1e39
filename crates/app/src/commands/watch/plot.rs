//! Draws the recent history of a rate as a one-line bar chart for the terminal.

use std::collections::VecDeque;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// The number of samples shown, chosen so that the line with its name and scale fits 80 columns.
const SAMPLES_MAX: usize = 50;

/// The newest samples; `None` for a round without one.
#[derive(Debug, Default)]
pub(super) struct Plot(VecDeque<Option<u64>>);

impl Plot {
    pub(super) fn push(&mut self, sample: Option<u64>) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// Formats the chart. Only zero gets the lowest bar, to distinguish a stall from a low rate.
    pub(super) fn line(&self, name: &str) -> String {
        let most = self.0.iter().flatten().copied().max().unwrap_or_default();
        let bar = |sample: &Option<u64>| {
            let height = sample.as_ref()?.saturating_mul(7).div_ceil(most.max(1));
            BARS.get(usize::try_from(height).ok()?).copied()
        };
        let bars = String::from_iter(self.0.iter().map(|sample| bar(sample).unwrap_or(' ')));
        format!("{name:<8}  {bars:<SAMPLES_MAX$}  up to {most}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plot_is_scaled_to_its_newest_samples_and_shows_gaps() {
        let mut plot = Plot::default();
        let old = [Some(9000)].into_iter().chain([None; SAMPLES_MAX]);
        for sample in old.chain([Some(0), Some(1), None, Some(400), Some(700)]) {
            plot.push(sample);
        }
        assert!(plot.line("reads/s").ends_with(" ▁▂ ▅█  up to 700"), "{}", plot.line(""));
    }
}
