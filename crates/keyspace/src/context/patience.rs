//! Parses the timeout of a blocking command such as BLPOP, and computes the resulting deadline.

use std::time::Duration;

use quorate_api::Reply;

use crate::context::stop::EarlyExit;

/// The timeout of a blocking command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockTimeout {
    /// The client waits until data arrives.
    Forever,
    /// The client waits at most for this duration.
    For(Duration),
}

impl BlockTimeout {
    /// The deadline of a wait that begins at `now`; `None` if it has none.
    pub fn ends(self, now: Duration) -> Option<Duration> {
        match self {
            Self::Forever => None,
            Self::For(time) => now.checked_add(time),
        }
    }

    /// Parses a timeout in seconds, which may have a fraction.
    pub(crate) fn of_seconds(text: &[u8]) -> Result<Self, EarlyExit> {
        let seconds = std::str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
        let Some(seconds) = seconds.filter(|seconds| !seconds.is_nan()) else {
            return Err(Reply::err("timeout is not a float or out of range").into());
        };
        if seconds < 0.0 {
            return Err(Reply::err("timeout is negative").into());
        }
        let patience = Duration::try_from_secs_f64(seconds).ok();
        match patience.filter(|patience| i64::try_from(patience.as_millis()).is_ok()) {
            // A tiny timeout is rounded to zero nanoseconds, but must still expire.
            Some(Duration::ZERO) if seconds > 0.0 => Ok(Self::For(Duration::from_nanos(1))),
            Some(Duration::ZERO) => Ok(Self::Forever),
            Some(patience) => Ok(Self::For(patience)),
            None => Err(Reply::err("timeout is out of range").into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_timeout_of_exactly_zero_waits_forever() {
        let deadline = |text: &str| {
            BlockTimeout::of_seconds(text.as_bytes()).ok().map(|it| it.ends(Duration::ZERO))
        };
        assert_eq!(deadline("0"), Some(None));
        assert_eq!(deadline("1e-10"), Some(Some(Duration::from_nanos(1))));
    }
}
