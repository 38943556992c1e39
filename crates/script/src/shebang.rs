//! Parses the flags in a script's shebang line, such as `#!lua flags=no-writes,allow-oom`.

use quorate_api::{ErrorCode, ReplyError};

/// The flags that a script or a function declares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(u8);

impl Flags {
    /// The script does not write, and may run wherever reads may.
    pub const NO_WRITES: Self = Self(1);
    /// The script may run and write even when the memory limit is reached.
    pub const ALLOW_OOM: Self = Self(1 << 1);
    /// The script may read from a replica that has lost its leader.
    pub const ALLOW_STALE: Self = Self(1 << 2);
    /// The script must not run in a cluster.
    pub const NO_CLUSTER: Self = Self(1 << 3);
    /// The script's keys may be in several slots.
    pub const ALLOW_CROSS_SLOT_KEYS: Self = Self(1 << 4);
    /// The script has no `#!` line, like scripts from before Redis 7. Each command is checked when
    /// it is called.
    pub const COMPATIBLE: Self = Self(1 << 7);

    const NAMES: [(&'static str, Self); 5] = [
        ("no-writes", Self::NO_WRITES),
        ("allow-oom", Self::ALLOW_OOM),
        ("allow-stale", Self::ALLOW_STALE),
        ("no-cluster", Self::NO_CLUSTER),
        ("allow-cross-slot-keys", Self::ALLOW_CROSS_SLOT_KEYS),
    ];

    /// Whether all of `flags` are set.
    pub const fn has(self, flags: Self) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// Parses a comma-separated list of flag names, ignoring unknown names.
    pub fn of_names(names: &[u8]) -> Self {
        let names = names.split(|byte| *byte == b',');
        names.fold(Self::default(), |flags, name| flags.and(name).unwrap_or(flags))
    }

    /// Adds the flag `name` to these flags. Returns `None` if there is no such flag.
    pub(crate) fn and(self, name: &[u8]) -> Option<Self> {
        let found = Self::NAMES.iter().find(|(known, _)| known.as_bytes() == name);
        found.map(|(_, flag)| Self(self.0 | flag.0))
    }

    /// Returns the names of the flags that are set, in the order that Redis uses.
    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        Self::NAMES.into_iter().filter(move |(_, flag)| self.has(*flag)).map(|(name, _)| name)
    }
}

/// The flags of a script, without compiling it.
pub fn flags(body: &[u8]) -> Result<Flags, ReplyError> {
    split(body).map(|(flags, _)| flags)
}

/// Splits a script into its flags and its Lua source. The source keeps the first newline, so that
/// line numbers stay correct.
pub(crate) fn split(body: &[u8]) -> Result<(Flags, &[u8]), ReplyError> {
    if !body.starts_with(b"#!") {
        return Ok((Flags::COMPATIBLE, body));
    }
    let end = body.iter().position(|byte| *byte == b'\n');
    let Some((line, rest)) = end.and_then(|end| body.split_at_checked(end)) else {
        return Err(refusal("Invalid script shebang".to_owned()));
    };
    let line = String::from_utf8_lossy(line);
    let mut words = line.split_ascii_whitespace();
    match words.next() {
        Some("#!lua") => {}
        engine => {
            let engine = engine.unwrap_or_default();
            return Err(refusal(format!("Unexpected engine in script shebang: {engine}")));
        }
    }
    let mut flags = Flags(0);
    for word in words {
        let Some(names) = word.strip_prefix("flags=") else {
            return Err(refusal(format!("Unknown lua shebang option: {word}")));
        };
        for name in names.split(',').filter(|_| !names.is_empty()) {
            let unknown = || refusal(format!("Unexpected flag in script shebang: {name}"));
            flags = flags.and(name.as_bytes()).ok_or_else(unknown)?;
        }
    }
    Ok((flags, rest))
}

pub(crate) fn refusal(message: String) -> ReplyError {
    ReplyError { code: ErrorCode::Err, message: message.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_without_a_shebang_has_the_compatible_flag() {
        assert_eq!(split(b"return 1"), Ok((Flags::COMPATIBLE, &b"return 1"[..])));
    }

    #[test]
    fn the_shebang_is_parsed_and_its_newline_is_kept() {
        let (flags, rest) = split(b"#!lua flags=no-writes,allow-oom\nreturn 1").unwrap();
        assert!(flags.has(Flags::NO_WRITES) && flags.has(Flags::ALLOW_OOM));
        assert!(!flags.has(Flags::ALLOW_STALE) && !flags.has(Flags::COMPATIBLE));
        assert_eq!(rest, b"\nreturn 1");
        assert_eq!(split(b"#!lua\nx").unwrap().0, Flags(0));
    }

    #[test]
    fn an_invalid_shebang_is_refused_with_the_same_error_as_in_redis() {
        for (body, message) in [
            ("#!lua", "Invalid script shebang"),
            ("#!python\n", "Unexpected engine in script shebang: #!python"),
            ("#!lua x=1\n", "Unknown lua shebang option: x=1"),
            ("#!lua flags=fast\n", "Unexpected flag in script shebang: fast"),
        ] {
            assert_eq!(flags(body.as_bytes()).unwrap_err().message, message);
        }
    }
}
