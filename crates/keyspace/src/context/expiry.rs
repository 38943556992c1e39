//! Converts between the times that clients give and receive, which refer to the wall clock, and
//! stored deadlines, which are Unix milliseconds of the log's time.

use quorate_api::Reply;

use crate::context::number;
use crate::context::stop::EarlyExit;
use crate::layout::clock_offset::ClockOffset;

/// The time of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandTime {
    pub(crate) log_ms: u64,
    pub(crate) offset: ClockOffset,
}

impl CommandTime {
    /// The wall clock, in Unix milliseconds.
    #[inline]
    pub(crate) fn wall_ms(self) -> u64 {
        self.offset.to_wall(self.log_ms)
    }

    /// Returns the deadline for the wall time that is `ms` after `origin`, unless that overflows. A
    /// time before 1970 is clamped to 0, which is also in the past.
    #[inline]
    pub(crate) fn deadline(self, ms: impl TryInto<i64>, origin: TimeBase) -> Option<u64> {
        let wall_ms = match (ms.try_into().ok()?, origin) {
            (ms, TimeBase::Timestamp) => ms.checked_add_unsigned(self.wall_ms())?,
            (ms, TimeBase::Epoch) => ms,
        };
        Some(self.offset.to_log(u64::try_from(wall_ms).unwrap_or(0)))
    }
}

/// The unit of a time argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
}

/// The time to which the argument is added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeBase {
    /// The entry's timestamp.
    Timestamp,
    /// 1 January 1970.
    Epoch,
}

/// A time argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeArg<'a> {
    /// The text from the client.
    pub(crate) text: &'a [u8],
    pub(crate) unit: Unit,
    /// The time to which the argument is relative.
    pub(crate) origin: TimeBase,
}

impl<'a> TimeArg<'a> {
    /// Returns the time argument `text` that follows the option `word`, if the option is EX, PX,
    /// EXAT or PXAT.
    pub(crate) fn of_option(word: &[u8], text: &'a [u8]) -> Option<Self> {
        let words = [
            ("EX", Unit::Seconds, TimeBase::Timestamp),
            ("PX", Unit::Milliseconds, TimeBase::Timestamp),
            ("EXAT", Unit::Seconds, TimeBase::Epoch),
            ("PXAT", Unit::Milliseconds, TimeBase::Epoch),
        ];
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let (_, unit, origin) = words.into_iter().find(|(name, ..)| is(name))?;
        Some(Self { text, unit, origin })
    }

    /// The deadline for SET and similar commands, which refuse 0 and negative times.
    pub(crate) fn positive(&self, now: CommandTime, name: &str) -> Result<u64, EarlyExit> {
        let number = number::parse_or_error(self.text)?;
        self.deadline(number, now).filter(|_| number > 0).ok_or_else(|| invalid(name))
    }

    /// The deadline for EXPIRE and similar commands, which may be in the past.
    pub(crate) fn any(&self, now: CommandTime, name: &str) -> Result<u64, EarlyExit> {
        self.deadline(number::parse_or_error(self.text)?, now).ok_or_else(|| invalid(name))
    }

    fn deadline(&self, number: i64, now: CommandTime) -> Option<u64> {
        let ms = match self.unit {
            Unit::Seconds => number.checked_mul(1000)?,
            Unit::Milliseconds => number,
        };
        now.deadline(ms, self.origin)
    }
}

/// Redis' error for an invalid time.
pub(crate) fn invalid(name: &str) -> EarlyExit {
    Reply::err(format!("invalid expire time in '{}' command", name.to_lowercase())).into()
}

/// Milliseconds as seconds, rounded as in TTL.
pub(crate) fn rounded_seconds(ms: i64) -> i64 {
    ms / 1000 + i64::from(ms % 1000 >= 500)
}

/// The conditions of EXPIRE, as a set of bits.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExpireFlags(u8);

impl ExpireFlags {
    /// Only if the key has no expiry.
    const NX: u8 = 1;
    /// Only if the key has an expiry.
    const XX: u8 = 2;
    /// Only if the new time is later.
    const GT: u8 = 4;
    /// Only if the new time is earlier.
    const LT: u8 = 8;

    pub(crate) fn parse<'a>(conditions: impl Iterator<Item = &'a [u8]>) -> Result<Self, EarlyExit> {
        let words = [("NX", Self::NX), ("XX", Self::XX), ("GT", Self::GT), ("LT", Self::LT)];
        let mut found = Self::default();
        for word in conditions {
            let known = |(name, _): &&(&str, u8)| word.eq_ignore_ascii_case(name.as_bytes());
            let Some((_, bit)) = words.iter().find(known) else {
                let word = String::from_utf8_lossy(word);
                return Err(Reply::err(format!("Unsupported option {word}")).into());
            };
            found.0 |= bit;
        }
        if found.has(Self::NX) && found.has(Self::XX | Self::GT | Self::LT) {
            let text = "NX and XX, GT or LT options at the same time are not compatible";
            return Err(Reply::err(text).into());
        }
        if found.has(Self::GT) && found.has(Self::LT) {
            let text = "GT and LT options at the same time are not compatible";
            return Err(Reply::err(text).into());
        }
        Ok(found)
    }

    fn has(self, bits: u8) -> bool {
        self.0 & bits != 0
    }

    /// Whether the time `when` may replace `current`. A key without an expiry counts as expiring
    /// infinitely late.
    pub(crate) fn hold(self, current: Option<u64>, when: u64) -> bool {
        let later = current.is_some_and(|current| when > current);
        let earlier = current.is_none_or(|current| when < current);
        !(self.has(Self::NX) && current.is_some()
            || self.has(Self::XX) && current.is_none()
            || self.has(Self::GT) && !later
            || self.has(Self::LT) && !earlier)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: CommandTime = CommandTime {
        log_ms: 1_700_000_000_000,
        offset: ClockOffset { log_ms: 0, wall_ms: 0, hold_ms: 0 },
    };

    fn time(text: &str, unit: Unit, origin: TimeBase) -> TimeArg<'_> {
        TimeArg { text: text.as_bytes(), unit, origin }
    }

    #[test]
    fn relative_expiry_times_are_added_to_the_log_timestamp() {
        let ten = time("10", Unit::Seconds, TimeBase::Timestamp);
        assert_eq!(ten.positive(NOW, "SET").unwrap(), NOW.log_ms + 10_000);
        let ten = time("10", Unit::Milliseconds, TimeBase::Timestamp);
        assert_eq!(ten.any(NOW, "SET").unwrap(), NOW.log_ms + 10);
        let ten = time("10", Unit::Seconds, TimeBase::Epoch);
        assert_eq!(ten.positive(NOW, "SET").unwrap(), 10_000);
    }

    #[test]
    fn times_that_overflow_are_refused() {
        for (text, unit) in [
            ("9223372036854775807", Unit::Seconds),
            ("9223372036854775", Unit::Seconds),
            ("9223372036854775807", Unit::Milliseconds),
        ] {
            let time = time(text, unit, TimeBase::Timestamp);
            assert!(time.positive(NOW, "SET").is_err(), "{text} {unit:?}");
            assert!(time.any(NOW, "SET").is_err(), "{text} {unit:?}");
        }
    }

    #[test]
    fn only_expire_accepts_zero_and_negative_times() {
        for text in ["0", "-1", "-9223372036854775808"] {
            let time = time(text, Unit::Milliseconds, TimeBase::Timestamp);
            assert!(time.positive(NOW, "SET").is_err(), "{text}");
            assert!(time.any(NOW, "EXPIRE").is_ok(), "{text}");
        }
    }

    #[test]
    fn seconds_are_rounded_to_the_nearest() {
        for (ms, seconds) in
            [(0, 0), (499, 0), (500, 1), (1499, 1), (1500, 2), (i64::MAX, i64::MAX / 1000 + 1)]
        {
            assert_eq!(rounded_seconds(ms), seconds, "{ms}");
        }
    }
}
