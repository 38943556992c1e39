//! Parses and formats Redis' `notify-keyspace-events` setting, which selects the keyspace
//! notifications to publish.

use std::fmt;

/// The letters for the two kinds of channels, and then one for each class of events. Redis' class
/// for key misses and its channels for hash fields are not supported.
const LETTERS: &[u8] = b"KEg$lshzxetdnoc";
/// The event classes that `A` does not include. They require cluster format 3.
const RARE: &[u8] = b"noc";
/// The event classes that `A` stands for.
const ALL: &[u8] = b"g$lshzxetd";

/// A set of event classes, and the kinds of channels on which they are published.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyEvents(u16);

/// A class of keyspace events. The discriminant is the class's bit position in [`KeyEvents`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// `g`: commands for keys of any type.
    Generic = 2,
    /// `$`: string commands.
    String,
    /// `l`: list commands.
    List,
    /// `s`: set commands.
    Set,
    /// `h`: hash commands.
    Hash,
    /// `z`: sorted set commands.
    SortedSet,
    /// `x`: a key has expired.
    Expired,
    /// `e`: a key was removed to free memory.
    Evicted,
    /// `t`: stream commands.
    Stream,
    /// `d`: JSON commands, which a module provides in Redis.
    Module,
    /// `n`: a key was created.
    New = 12,
    /// `o`: a whole value was replaced.
    Overwritten,
    /// `c`: a value was replaced by one of another type.
    TypeChanged,
}

fn bit(letter: u8) -> Option<u16> {
    LETTERS.iter().position(|known| *known == letter).map(|at| 1 << at)
}

impl KeyEvents {
    /// Parses a value of `notify-keyspace-events`. Returns `None` if a letter is unknown.
    #[must_use]
    pub fn parse(letters: &[u8]) -> Option<Self> {
        let mut bits = 0;
        for letter in letters {
            bits |= match letter {
                b'A' => ALL.iter().filter_map(|letter| bit(*letter)).sum(),
                letter => bit(*letter)?,
            };
        }
        Some(Self(bits))
    }

    /// True if the class or kind of channel with this letter is in the set.
    #[must_use]
    pub fn has(self, letter: u8) -> bool {
        bit(letter).is_some_and(|bit| self.0 & bit != 0)
    }

    /// Returns true if the set contains `class`.
    #[inline]
    #[must_use]
    pub fn has_class(self, class: Class) -> bool {
        self.0 & (1 << class as u16) != 0
    }

    /// True when there is no class and no channel.
    #[inline]
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// True if nothing is published, because the set has no class or no kind of channel.
    #[must_use]
    pub fn is_silent(self) -> bool {
        !(self.has(b'K') || self.has(b'E')) || self.0 & !0b11 == 0
    }

    /// Returns the first cluster format version that supports all event classes in the set.
    #[must_use]
    pub fn format(self) -> u64 {
        if RARE.iter().any(|letter| self.has(*letter)) { 3 } else { 2 }
    }
}

impl fmt::Display for KeyEvents {
    /// Formats the letters as Redis does, except that Redis omits `n`, `o` and `c` after `A`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_all = ALL.iter().all(|letter| self.has(*letter));
        if is_all {
            f.write_str("A")?;
        }
        let classes = ALL.iter().filter(|letter| !is_all && self.has(**letter));
        let others = RARE.iter().chain(b"KE").filter(|letter| self.has(**letter));
        classes.chain(others).try_for_each(|letter| write!(f, "{}", char::from(*letter)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notify_keyspace_events_flags_are_parsed_and_formatted_as_in_redis() {
        let cases = [("", ""), ("KEA", "AKE"), ("Ex", "xE"), ("g$lshzxetdK", "AK"), ("xgE", "gxE")];
        for (letters, written) in cases {
            assert_eq!(KeyEvents::parse(letters.as_bytes()).unwrap().to_string(), written);
        }
        assert_eq!((KeyEvents::parse(b"Ey"), KeyEvents::parse(b"KEAm")), (None, None));
    }

    #[test]
    fn each_class_has_its_letter() {
        use Class::*;
        let classes = [Generic, String, List, Set, Hash, SortedSet, Expired, Evicted, Stream];
        let classes = classes.into_iter().chain([Module, New, Overwritten, TypeChanged]);
        for (class, letter) in classes.zip(b"g$lshzxetdnoc") {
            assert_eq!(KeyEvents::parse(&[*letter]), Some(KeyEvents(1 << class as u16)));
        }
        assert_eq!(KeyEvents::parse(b"EcnA").unwrap().to_string(), "AncE");
    }

    #[test]
    fn events_without_a_channel_are_not_published() {
        let is_silent = |letters: &[u8]| KeyEvents::parse(letters).unwrap().is_silent();
        assert!(is_silent(b"") && is_silent(b"A") && is_silent(b"KE"));
        assert!(!is_silent(b"Ex") && !is_silent(b"KA"));
    }
}
