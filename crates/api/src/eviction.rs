//! Which keys are deleted when the data exceeds the memory limit: Redis' `maxmemory-policy`, and
//! the settings that tune it.

use std::ops::RangeInclusive;

/// A value of `maxmemory-policy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum EvictionPolicy {
    /// None: writes that grow the data are refused.
    #[default]
    NoEviction,
    /// Any key, in this order.
    AllKeys(EvictionOrder),
    /// Keys with a time to live, in this order.
    Volatile(EvictionOrder),
    /// Keys with a time to live, the one that expires next first.
    VolatileTtl,
}

/// Which keys are evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EvictionOrder {
    /// The least recently used.
    Lru,
    /// The least frequently used.
    Lfu,
    /// The least recently modified.
    Lrm,
    /// Any.
    Random,
}

impl EvictionPolicy {
    /// All policies, with their names.
    pub const NAMES: &[(&str, Self)] = &[
        ("noeviction", Self::NoEviction),
        ("allkeys-lru", Self::AllKeys(EvictionOrder::Lru)),
        ("allkeys-lfu", Self::AllKeys(EvictionOrder::Lfu)),
        ("allkeys-lrm", Self::AllKeys(EvictionOrder::Lrm)),
        ("allkeys-random", Self::AllKeys(EvictionOrder::Random)),
        ("volatile-lru", Self::Volatile(EvictionOrder::Lru)),
        ("volatile-lfu", Self::Volatile(EvictionOrder::Lfu)),
        ("volatile-lrm", Self::Volatile(EvictionOrder::Lrm)),
        ("volatile-random", Self::Volatile(EvictionOrder::Random)),
        ("volatile-ttl", Self::VolatileTtl),
    ];

    /// The policy with this name, in any case.
    pub fn parse(name: &[u8]) -> Option<Self> {
        let is_it = |(known, _): &&(&str, Self)| name.eq_ignore_ascii_case(known.as_bytes());
        Self::NAMES.iter().find(is_it).map(|(_, policy)| *policy)
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(_, policy)| *policy == self).map_or("", |(name, _)| name)
    }

    /// True unless it is `noeviction`.
    #[inline]
    pub fn evicts(self) -> bool {
        self != Self::NoEviction
    }

    /// True when it spares keys without a time to live.
    pub fn is_volatile(self) -> bool {
        matches!(self, Self::Volatile(_) | Self::VolatileTtl)
    }

    /// Its order; `None` for `noeviction` and `volatile-ttl`.
    pub fn order(self) -> Option<EvictionOrder> {
        match self {
            Self::AllKeys(order) | Self::Volatile(order) => Some(order),
            Self::NoEviction | Self::VolatileTtl => None,
        }
    }
}

/// The settings of eviction. All members share them through the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EvictionSettings {
    /// `maxmemory-policy`.
    pub policy: EvictionPolicy,
    /// `maxmemory-samples`: so many keys are compared for each one that is evicted.
    pub samples: u32,
    /// `lfu-log-factor`: the higher it is, the more uses it takes to raise a key's counter by one.
    pub lfu_log_factor: u32,
    /// `lfu-decay-time`: the counter falls by one in so many minutes; 0: never.
    pub lfu_decay_minutes: u32,
}

impl Default for EvictionSettings {
    /// As in Redis.
    fn default() -> Self {
        let policy = EvictionPolicy::NoEviction;
        Self { policy, samples: 5, lfu_log_factor: 10, lfu_decay_minutes: 1 }
    }
}

impl EvictionSettings {
    /// The name of the policy in CONFIG.
    pub const POLICY: &str = "maxmemory-policy";
    const SAMPLES: &str = "maxmemory-samples";
    const LOG_FACTOR: &str = "lfu-log-factor";
    const DECAY_TIME: &str = "lfu-decay-time";
    /// The names of all settings in CONFIG.
    pub const NAMES: [&str; 4] = [Self::POLICY, Self::SAMPLES, Self::LOG_FACTOR, Self::DECAY_TIME];

    /// Each name with its value.
    pub fn pairs(self) -> [(&'static str, String); 4] {
        [
            (Self::POLICY, self.policy.name().to_owned()),
            (Self::SAMPLES, self.samples.to_string()),
            (Self::LOG_FACTOR, self.lfu_log_factor.to_string()),
            (Self::DECAY_TIME, self.lfu_decay_minutes.to_string()),
        ]
    }

    /// Changes the setting `name`, one of [`EvictionSettings::NAMES`].
    ///
    /// # Errors
    /// Why the value or the name is not possible, in the words of Redis.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        const INTEGERS: RangeInclusive<u32> = 0..=i32::MAX.unsigned_abs();
        match name {
            Self::POLICY => self.policy = policy_of(value)?,
            Self::SAMPLES => self.samples = number_of(value, 1..=64)?,
            Self::LOG_FACTOR => self.lfu_log_factor = number_of(value, INTEGERS)?,
            Self::DECAY_TIME => self.lfu_decay_minutes = number_of(value, INTEGERS)?,
            _ => return Err("it is no setting of eviction".to_owned()),
        }
        Ok(())
    }
}

fn policy_of(name: &str) -> Result<EvictionPolicy, String> {
    EvictionPolicy::parse(name.as_bytes()).ok_or_else(|| {
        let names = Vec::from_iter(EvictionPolicy::NAMES.iter().map(|(name, _)| *name));
        format!("argument(s) must be one of the following: {}", names.join(", "))
    })
}

fn number_of(text: &str, range: RangeInclusive<u32>) -> Result<u32, String> {
    let number: i64 = text.parse().map_err(|_| "argument couldn't be parsed into an integer")?;
    u32::try_from(number).ok().filter(|number| range.contains(number)).ok_or_else(|| {
        format!("argument must be between {} and {} inclusive", range.start(), range.end())
    })
}
