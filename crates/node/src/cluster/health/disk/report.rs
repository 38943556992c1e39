//! Encodes the state of a disk as the one number that a health report has for it: a latency in
//! milliseconds, of which three values have a special meaning.

use std::time::Duration;

use quorate_replica::disk_state::{DiskState, STALLED_AFTER};

const DEGRADED: u64 = 500;
const RECENTLY_FULL: u64 = 3_599_000;
const NO_SPACE: u64 = 3_600_000;

/// What a member reports about its disk, from best to worst. A duration is the member's slowest log
/// write in the last few seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskReport {
    Fast(Duration),
    Degraded,
    Stalled(Duration),
    RecentlyFull,
    NoSpace,
}

impl Default for DiskReport {
    fn default() -> Self {
        Self::Fast(Duration::ZERO)
    }
}

impl DiskReport {
    pub(crate) fn of(latency: Duration) -> Self {
        if latency < STALLED_AFTER { Self::Fast(latency) } else { Self::Stalled(latency) }
    }

    pub(crate) fn state(self) -> DiskState {
        match self {
            Self::Fast(_) => DiskState::Healthy,
            Self::Degraded | Self::RecentlyFull => DiskState::Degraded,
            Self::Stalled(_) => DiskState::Stalled,
            Self::NoSpace => DiskState::LowOnSpace,
        }
    }

    pub(crate) fn encode(self) -> u64 {
        match self {
            // Without the cap, a host that was suspended during a write would report a full disk.
            Self::Fast(latency) | Self::Stalled(latency) => {
                u64::try_from(latency.as_millis()).unwrap_or(u64::MAX).min(RECENTLY_FULL / 2)
            }
            Self::Degraded => DEGRADED,
            Self::RecentlyFull => RECENTLY_FULL,
            Self::NoSpace => NO_SPACE,
        }
    }

    pub(crate) fn decode(delay_ms: u64) -> Self {
        match delay_ms {
            DEGRADED => Self::Degraded,
            RECENTLY_FULL..NO_SPACE => Self::RecentlyFull,
            NO_SPACE.. => Self::NoSpace,
            _ => Self::of(Duration::from_millis(delay_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_keep_their_released_encoding_and_their_order() {
        let ms = Duration::from_millis;
        let released = [
            (499, DiskReport::Fast(ms(499))),
            (500, DiskReport::Degraded),
            (501, DiskReport::Stalled(ms(501))),
            (3_599_000, DiskReport::RecentlyFull),
            (3_600_000, DiskReport::NoSpace),
        ];
        for (number, report) in released {
            assert_eq!((report.encode(), DiskReport::decode(number)), (number, report));
        }
        assert!(released.is_sorted_by_key(|(_, report)| *report));
        let suspended = DiskReport::of(Duration::from_hours(2));
        assert_eq!(DiskReport::decode(suspended.encode()).state(), DiskState::Stalled);
    }
}
