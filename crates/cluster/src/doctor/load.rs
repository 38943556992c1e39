//! Reads a node's recent load by user from `INFO load`.

use std::collections::BTreeMap;
use std::time::Duration;

/// The label that INFO shows for a name that the caller may not see.
/// Parentheses in real names are escaped.
pub(super) const REDACTED: &str = "(redacted)";

/// The load that clients put on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// The used part of the buffer pool.
    pub pool_used_bytes: u64,
    /// The size of the buffer pool.
    pub pool_limit_bytes: u64,
    /// The load of each user.
    pub users: Vec<UserUsage>,
}

/// The load that one ACL user puts on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserUsage {
    /// The user's name, in which special characters are escaped as `\xNN`.
    pub label: String,
    /// The cost of the user's writes in the last few seconds.
    pub write_cost: u64,
    /// How long the user's writes waited in the last few seconds, summed over the shards.
    pub write_wait: Duration,
    /// The user's current part of the buffer pool.
    pub buffer_bytes: u64,
    /// The number of the user's stalled connections that were closed in the last few seconds.
    pub evictions: u64,
}

impl NodeLoad {
    /// Parses the text of INFO. Returns `None` if the text has no valid load section.
    pub fn parse(info: &str) -> Option<Self> {
        let fields = || info.lines().filter_map(|line| line.split_once(':'));
        let number = |wanted| fields().find(|(name, _)| *name == wanted)?.1.parse().ok();
        let users = fields().filter(|(name, _)| name.starts_with("user_load"));
        Some(Self {
            pool_used_bytes: number("buffer_pool_used_bytes")?,
            pool_limit_bytes: number("buffer_pool_limit_bytes")?,
            users: users.map(|(_, value)| UserUsage::parse(value)).collect::<Option<_>>()?,
        })
    }
}

impl UserUsage {
    fn parse(text: &str) -> Option<Self> {
        let fields: BTreeMap<_, _> = text.split(',').filter_map(|it| it.split_once('=')).collect();
        let wait_seconds = fields.get("write_wait_seconds")?.parse().ok()?;
        Some(Self {
            label: (*fields.get("user")?).to_owned(),
            write_cost: fields.get("write_cost")?.parse().ok()?,
            write_wait: Duration::try_from_secs_f64(wait_seconds).ok()?,
            buffer_bytes: fields.get("buffer_bytes")?.parse().ok()?,
            evictions: fields.get("evictions")?.parse().ok()?,
        })
    }

    /// Returns the user's name without escape sequences.
    pub fn name(&self) -> Vec<u8> {
        let mut parts = self.label.split(r"\x");
        let mut name = Vec::from(parts.next().unwrap_or_default());
        for (digits, rest) in parts.filter_map(|part| part.split_at_checked(2)) {
            name.extend(u8::from_str_radix(digits, 16));
            name.extend_from_slice(rest.as_bytes());
        }
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_of_a_user_with_an_escaped_name_is_parsed() {
        let info = "buffer_pool_used_bytes:4\r\nbuffer_pool_limit_bytes:8\r\n\
                    user_load0:user=a:\\x2cb\\xff,write_cost=9,write_wait_seconds=1.500000,\
                    buffer_bytes=3,evictions=2,future_field=1\r\n";
        let load = NodeLoad::parse(info).unwrap();
        assert_eq!(load.users[0].name(), b"a:,b\xff");
        let usage = UserUsage {
            label: r"a:\x2cb\xff".to_owned(),
            write_cost: 9,
            write_wait: Duration::from_millis(1500),
            buffer_bytes: 3,
            evictions: 2,
        };
        assert_eq!(load, NodeLoad { pool_used_bytes: 4, pool_limit_bytes: 8, users: vec![usage] });
    }

    #[test]
    fn an_older_node_reports_no_load() {
        assert_eq!(NodeLoad::parse("raft_role:leader\r\n"), None);
    }
}
