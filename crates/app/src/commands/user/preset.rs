//! Defines the ACL rules of the presets, in the form in which ACL LIST returns them.

use quorate_api::glob;

/// Denying `@dangerous` would break common libraries: job queues call INFO and KEYS, and Django
/// clears its cache with FLUSHDB. Of `@admin`, Sentinel clients need ROLE, Cluster clients list the
/// replicas, and job queues find their workers with CLIENT LIST.
const APPLICATION: &str = "+@all -@admin -flushall -swapdb +role +cluster|replicas +cluster|slaves \
                           +client|list +@versioned -vkv.import";
/// Denies the commands that affect other applications regardless of key patterns.
const WITHIN_PREFIX: &str =
    " -flushdb -function|load -function|delete -function|flush -function|restore";
const READER: &str = "-@all +@read +@connection +@transaction +cluster -@admin +info +time +role \
                      +cluster|replicas +cluster|slaves +eval_ro +evalsha_ro +fcall_ro +subscribe \
                      +psubscribe +ssubscribe +unsubscribe +punsubscribe +sunsubscribe +vkv.range \
                      +vkv.changes";

/// A predefined set of permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Preset {
    Application,
    Reader,
    Admin,
}

impl Preset {
    pub(super) const NAMES: [(&str, Self); 3] =
        [("application", Self::Application), ("reader", Self::Reader), ("admin", Self::Admin)];

    /// Returns the rules for the keys that match `patterns`, separated by spaces.
    pub(super) fn rules(self, patterns: &[String]) -> String {
        let (access, commands, denied) = match self {
            Self::Application if patterns == ["*"] => ("~", APPLICATION, ""),
            Self::Application => ("~", APPLICATION, WITHIN_PREFIX),
            Self::Reader => ("%R~", READER, ""),
            Self::Admin => return "~* &* +@all".to_owned(),
        };
        let keys = Vec::from_iter(patterns.iter().map(|pattern| format!("{access}{pattern}")));
        // Celery and Sentinel clients subscribe to patterns, which a channel prefix would reject.
        format!("{} &* {commands}{denied}", keys.join(" "))
    }
}

/// Returns the pattern for the keys that start with `prefix`.
pub(super) fn pattern(prefix: &str) -> Result<String, String> {
    if prefix.is_empty() || prefix.contains(char::is_whitespace) {
        return Err("a prefix must not be empty or contain whitespace".to_owned());
    }
    if prefix.ends_with('*') {
        return Err("a prefix is not a pattern; remove the * at the end".to_owned());
    }
    Ok(format!("{}*", String::from_utf8_lossy(&glob::escaped(prefix.as_bytes()))))
}

#[cfg(test)]
mod tests {
    use quorate_api::acl::User;
    use quorate_api::{OwnedArgs, command};

    use super::*;

    const DISCOVERY: &str = "HELLO 3,PING,SELECT 1,INFO,ROLE,COMMAND,READONLY,CLIENT SETNAME a,\
        CLIENT SETINFO lib-name a,CLUSTER SLOTS,CLUSTER NODES,CLUSTER SHARDS,CLUSTER INFO,\
        CLUSTER REPLICAS a,SENTINEL MASTERS,SUBSCRIBE +switch-master,PSUBSCRIBE [-+]sdown";
    const ADMINISTRATION: &str = "FLUSHALL,SWAPDB 0 1,CONFIG SET a b,ACL SETUSER a,ACL LIST,SYNC,\
        MONITOR,CLIENT KILL ID 1,CLIENT PAUSE 1,IMPORT END,VKV.IMPORT END";

    fn check(preset: Preset, pattern: &str, allowed: &str, denied: &str) {
        let (rules, mut user) = (preset.rules(&[pattern.to_owned()]), User::default());
        for rule in rules.split(' ') {
            user.set(rule.as_bytes()).expect(rule);
        }
        assert!(user.text().ends_with(rules.as_bytes()), "the list would not show {preset:?}");
        assert!(!user.may_back_up());
        for (lines, expected) in
            [(DISCOVERY, true), (allowed, true), (ADMINISTRATION, false), (denied, false)]
        {
            for line in lines.split(',') {
                let words = OwnedArgs::new(line.split(' '));
                let spec = command::lookup(words.as_args().at(0)).expect(line);
                assert_eq!(user.check(spec, words.as_args()).is_ok(), expected, "{line}");
            }
        }
    }

    #[test]
    fn an_application_may_run_the_commands_of_job_queues_and_caches() {
        for commands in [
            // BullMQ
            "EVALSHA a 1 k,BZPOPMIN k 1,XADD k * a b,XREAD STREAMS k 0,CLIENT LIST",
            // Sidekiq
            "BRPOP k 1,SCRIPT LOAD a,BITFIELD k,UNLINK k,SCAN 0,MULTI,EXEC",
            // Celery
            "PSUBSCRIBE /0.celeryev/*,PUBLISH a b,WATCH k,SETEX k 1 v",
            // Django
            "MSET k v,KEYS *,FLUSHDB",
            // etcd clients
            "VKV.PUT k v",
        ] {
            check(Preset::Application, "*", commands, "CONFIG GET *");
        }
    }

    #[test]
    fn a_prefix_is_literal_and_protects_other_keys() {
        let denied = "GET ab:1,SET b v,VKV.PUT b v,FLUSHDB,FUNCTION FLUSH";
        check(Preset::Application, &pattern("a?:").unwrap(), "SET a?:1 v", denied);
        for prefix in ["", "a +@all", "a:*"] {
            assert!(pattern(prefix).is_err(), "{prefix}");
        }
    }

    #[test]
    fn a_reader_changes_nothing() {
        let denied = "SET k v,GETDEL k,EVAL a 0,PUBLISH a b,FLUSHDB,SCRIPT FLUSH,VKV.PUT k v";
        check(Preset::Reader, "*", "GET k,SCAN 0,EVAL_RO a 1 k,VKV.RANGE k", denied);
    }
}
