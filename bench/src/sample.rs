//! Holds the measurements of one run, and computes the median and spread of several runs.

/// One run of one contender.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) ops_per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    /// CPU time per operation in microseconds, for all nodes together.
    pub(crate) cpu_us: f64,
    /// The share of `cpu_us` that the node receiving the requests has used.
    pub(crate) asked_us: f64,
    pub(crate) peak_mib: f64,
    /// How many operations shared a log entry or a read round, if the server reports it.
    pub(crate) batch: Option<f64>,
}

pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => None,
        n if n % 2 == 1 => Some(values[middle]),
        _ => Some(f64::midpoint(values[middle - 1], values[middle])),
    }
}

/// Returns the range of `values` relative to their median, or `None` for fewer than two values.
pub(crate) fn spread(values: &[f64]) -> Option<f64> {
    if values.len() < 2 {
        return None;
    }
    let least = values.iter().copied().min_by(f64::total_cmp)?;
    let most = values.iter().copied().max_by(f64::total_cmp)?;
    Some((most - least) / median(values.iter().copied())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_is_the_middle_one() {
        assert_eq!(median([3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median([4.0, 1.0]), Some(2.5));
        assert_eq!(median([]), None);
        assert_eq!(spread(&[3.0]), None);
        assert_eq!(spread(&[3.0, 1.0, 2.0]), Some(1.0));
    }
}
