//! Predicts from a script's recent calls whether its next call will change anything.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_env::Mono;
use xxhash_rust::xxh3::xxh3_64;

/// The most scripts that are remembered. Beyond that, all are forgotten.
const SCRIPTS_MAX: usize = 4096;
/// A script's *doubt* is a score for how likely the script is to write. A call that writes raises
/// the score by this much, and any other call lowers it by one.
const DOUBT_PER_WRITE: u32 = 3;
/// Up to this score, the script's next call is still tested for whether it only reads. The margin
/// covers a new read-only script, whose first two calls write to store it and mark it as used.
const DOUBT_FORGIVEN: u32 = 4;
/// The highest score. A script with this score is tested for being read-only about once per second.
const DOUBT_MAX: u32 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WritePrediction {
    Reads,
    Writes,
    /// The script has written before, and it is time to test again whether it only reads.
    Unsure,
}

#[derive(Clone, Copy, Debug)]
struct CallHistory {
    doubt: u32,
    writes_until: Mono,
}

/// The recent write behaviour of scripts and functions, by the hash of their text, SHA1 or name.
#[derive(Debug, Default)]
pub(crate) struct WritePredictor(BTreeMap<u64, CallHistory>);

impl WritePredictor {
    pub(crate) fn forecast(&mut self, script: &[u8], now: Mono) -> WritePrediction {
        let hash = xxh3_64(script);
        match self.0.get(&hash) {
            Some(habit) if now < habit.writes_until => WritePrediction::Writes,
            Some(CallHistory { doubt: 0, .. }) => WritePrediction::Reads,
            Some(_) => WritePrediction::Unsure,
            // Assume that an unknown script writes. Limit the size of the map, because some
            // applications never send the same script twice.
            None => {
                if self.0.len() == SCRIPTS_MAX {
                    self.0.clear();
                }
                self.0.insert(hash, CallHistory { doubt: 1, writes_until: now });
                WritePrediction::Writes
            }
        }
    }

    /// Records whether a call of `script` has left everything unchanged.
    pub(crate) fn record(&mut self, script: &[u8], has_only_read: bool, now: Mono) {
        let Some(habit) = self.0.get_mut(&xxh3_64(script)) else { return };
        if has_only_read {
            habit.doubt = habit.doubt.saturating_sub(1);
            return;
        }
        habit.doubt = DOUBT_MAX.min(habit.doubt + DOUBT_PER_WRITE);
        if habit.doubt > DOUBT_FORGIVEN {
            habit.writes_until = now + Duration::from_micros(250 << habit.doubt);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls a script every millisecond for ten seconds, and returns how many calls were predicted
    /// to read, and how many calls that write were tested or rehearsed in vain.
    fn predicted(writes: impl Fn(u64) -> bool) -> (u32, u32) {
        let (mut habits, mut reads, mut in_vain) = (WritePredictor::default(), 0, 0);
        for ms in 0..10_000 {
            let now = Mono(Duration::from_millis(ms));
            if habits.forecast(b"script", now) != WritePrediction::Writes {
                habits.record(b"script", !writes(ms), now);
                *(if writes(ms) { &mut in_vain } else { &mut reads }) += 1;
            }
        }
        (reads, in_vain)
    }

    #[test]
    fn a_script_is_predicted_to_write_if_it_often_writes_and_to_read_once_it_stops() {
        assert_eq!(predicted(|ms| ms < 2), (9_998, 1));
        assert!(matches!(predicted(|_| true), (0, ..20)));
        assert!(matches!(predicted(|ms| ms % 2 == 0), (_, ..20)));
        assert!(matches!(predicted(|ms| ms < 5_000), (3_900.., _)));
        assert!(matches!(predicted(|ms| ms % 100 == 0), (9_900, _)));
    }
}
