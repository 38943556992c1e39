//! Parses and formats the Redis setting `client-output-buffer-limit`.

use std::fmt;

use crate::size;

/// The limits of one class of clients. 0 means that there is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ClassLimits {
    hard_bytes: u64,
    soft_bytes: u64,
    soft_seconds: u64,
}

impl ClassLimits {
    fn parse(hard: &str, soft: &str, seconds: &str) -> Option<Self> {
        Some(Self {
            hard_bytes: size::parse(hard).ok()?,
            soft_bytes: size::parse(soft).ok()?,
            soft_seconds: seconds.parse().ok()?,
        })
    }
}

impl fmt::Display for ClassLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.hard_bytes, self.soft_bytes, self.soft_seconds)
    }
}

/// The value of `client-output-buffer-limit`. Only the hard limit for subscribers has an effect,
/// because the node pauses other slow clients instead of buffering their replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimits {
    normal: ClassLimits,
    replica: ClassLimits,
    pubsub: ClassLimits,
}

/// Returns the defaults of Redis, which are below the limits of the smallest buffer pool.
impl Default for OutputLimits {
    fn default() -> Self {
        Self {
            normal: ClassLimits { hard_bytes: 0, soft_bytes: 0, soft_seconds: 0 },
            replica: ClassLimits { hard_bytes: 256 << 20, soft_bytes: 64 << 20, soft_seconds: 60 },
            pubsub: ClassLimits { hard_bytes: 32 << 20, soft_bytes: 8 << 20, soft_seconds: 60 },
        }
    }
}

impl OutputLimits {
    /// Replaces the limits of the classes that `text` lists, as in `pubsub 1gb 256mb 60`.
    ///
    /// # Errors
    /// Returns Redis' error text if `text` is invalid.
    pub fn with(mut self, text: &str) -> Result<Self, String> {
        let words = Vec::from_iter(text.split_ascii_whitespace());
        let (classes @ [_, ..], []) = words.as_chunks() else {
            return Err("Wrong number of arguments in buffer limit configuration.".to_owned());
        };
        for [class, hard, soft, seconds] in classes {
            let limits = match class.to_ascii_lowercase().as_str() {
                "normal" => &mut self.normal,
                "replica" | "slave" => &mut self.replica,
                "pubsub" => &mut self.pubsub,
                _ => Err("Invalid client class specified in buffer limit configuration.")?,
            };
            *limits = ClassLimits::parse(hard, soft, seconds).ok_or(
                "Error in hard, soft or soft_seconds setting in buffer limit configuration.",
            )?;
        }
        Ok(self)
    }

    /// Returns the hard limit for subscribers, or `None` if it is disabled.
    pub(super) fn subscriber_bytes(&self) -> Option<usize> {
        let bytes = usize::try_from(self.pubsub.hard_bytes).unwrap_or(usize::MAX);
        (bytes > 0).then_some(bytes)
    }
}

impl fmt::Display for OutputLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "normal {} slave {} pubsub {}", self.normal, self.replica, self.pubsub)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_output_buffer_limits_changes_only_the_listed_client_classes() {
        let limits = OutputLimits::default().with("PubSub 1gb 0 0 normal 1k 2kb 3").unwrap();
        let shown = "normal 1000 2048 3 slave 268435456 67108864 60 pubsub 1073741824 0 0";
        assert_eq!(limits.to_string(), shown);
        assert_eq!(OutputLimits::default().with(shown), Ok(limits));
        assert_eq!(limits.with("replica 0 0 0").unwrap().subscriber_bytes(), Some(1 << 30));
    }

    #[test]
    fn an_invalid_value_is_refused_with_the_error_of_redis() {
        for (text, error) in [
            ("", "Wrong number"),
            ("pubsub 1 1", "Wrong number"),
            ("pubsub 1 1 1 normal", "Wrong number"),
            ("master 0 0 0", "Invalid client class"),
            ("pubsub much 0 0", "Error in hard"),
            ("pubsub 0 0 -1", "Error in hard"),
        ] {
            assert!(OutputLimits::default().with(text).unwrap_err().starts_with(error), "{text}");
        }
    }
}
