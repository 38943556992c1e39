//! Defines Redis' `maxmemory-policy` and its tuning settings, which select the keys to evict when
//! the data exceeds the memory limit.

use std::ops::RangeInclusive;

/// A value of `maxmemory-policy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum EvictionPolicy {
    /// No keys are evicted. At the memory limit, writes that add data are refused.
    #[default]
    NoEviction,
    /// Any key can be evicted, in the given order.
    AllKeys(EvictionOrder),
    /// Only keys with a TTL are evicted, in the given order.
    Volatile(EvictionOrder),
    /// Only keys with a TTL are evicted, starting with the key that expires soonest.
    VolatileTtl,
}

/// Which keys are evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EvictionOrder {
    /// Evicts the least recently used keys first.
    Lru,
    /// Evicts the least frequently used keys first.
    Lfu,
    /// Evicts the least recently modified keys first.
    Lrm,
    /// Evicts keys at random.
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

    /// Parses a policy name, ignoring case.
    pub fn parse(name: &[u8]) -> Option<Self> {
        let is_it = |(known, _): &&(&str, Self)| name.eq_ignore_ascii_case(known.as_bytes());
        Self::NAMES.iter().find(is_it).map(|(_, policy)| *policy)
    }

    /// Returns the policy's name, such as `allkeys-lru`.
    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(_, policy)| *policy == self).map_or("", |(name, _)| name)
    }

    /// Returns true for every policy except `noeviction`.
    #[inline]
    pub fn evicts(self) -> bool {
        self != Self::NoEviction
    }

    /// Returns true if the policy evicts only keys with a TTL.
    pub fn is_volatile(self) -> bool {
        matches!(self, Self::Volatile(_) | Self::VolatileTtl)
    }

    /// Returns the policy's eviction order, or `None` for `noeviction` and `volatile-ttl`.
    pub fn order(self) -> Option<EvictionOrder> {
        match self {
            Self::AllKeys(order) | Self::Volatile(order) => Some(order),
            Self::NoEviction | Self::VolatileTtl => None,
        }
    }
}

/// The eviction settings, which are replicated to all members through the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EvictionSettings {
    /// The eviction policy (`maxmemory-policy`).
    pub policy: EvictionPolicy,
    /// The number of keys sampled for each eviction (`maxmemory-samples`).
    pub samples: u32,
    /// The `lfu-log-factor` setting. With a higher value, more accesses are needed to increment a
    /// key's LFU counter.
    pub lfu_log_factor: u32,
    /// The number of minutes after which a key's LFU counter is decremented (`lfu-decay-time`). 0
    /// disables decay.
    pub lfu_decay_minutes: u32,
}

impl Default for EvictionSettings {
    /// Returns the same defaults as Redis.
    fn default() -> Self {
        let policy = EvictionPolicy::NoEviction;
        Self { policy, samples: 5, lfu_log_factor: 10, lfu_decay_minutes: 1 }
    }
}

impl EvictionSettings {
    /// The name of the CONFIG parameter that selects the eviction policy.
    pub const POLICY: &str = "maxmemory-policy";
    const SAMPLES: &str = "maxmemory-samples";
    const LOG_FACTOR: &str = "lfu-log-factor";
    const DECAY_TIME: &str = "lfu-decay-time";
    /// The names of all CONFIG parameters for eviction.
    pub const NAMES: [&str; 4] = [Self::POLICY, Self::SAMPLES, Self::LOG_FACTOR, Self::DECAY_TIME];

    /// Returns the name and current value of each setting.
    pub fn pairs(self) -> [(&'static str, String); 4] {
        [
            (Self::POLICY, self.policy.name().to_owned()),
            (Self::SAMPLES, self.samples.to_string()),
            (Self::LOG_FACTOR, self.lfu_log_factor.to_string()),
            (Self::DECAY_TIME, self.lfu_decay_minutes.to_string()),
        ]
    }

    /// Changes the setting `name`, which must be one of [`EvictionSettings::NAMES`].
    ///
    /// # Errors
    /// The name or the value is invalid. Messages about values are worded as in Redis.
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
