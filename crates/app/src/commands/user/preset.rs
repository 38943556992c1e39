//! Defines the ACL rules of the presets, in the form in which ACL LIST returns them.

use quorate_api::glob;

/// The command rules of the presets in one version of Quorate.
struct PresetRules {
    application: &'static str,
    /// Added to `application` if the user is restricted to key prefixes.
    within_prefix: &'static str,
    reader: &'static str,
    /// The channels to which a user with key prefixes may subscribe, besides the channels with
    /// those prefixes. `None` allows all channels.
    shared_channels: Option<&'static str>,
}

/// Denying `@dangerous` would break common libraries: job queues call INFO and KEYS, and Django
/// clears its cache with FLUSHDB. Of `@admin`, Sentinel clients need ROLE, Cluster clients list the
/// replicas, job queues find their workers with CLIENT LIST, and programs that use JSON or search
/// check MODULE LIST at startup. The dashboard sends ACL WHOAMI.
///
/// `within_prefix` denies the commands that affect other applications regardless of key patterns.
///
/// `shared_channels` has the channels on which the server publishes: notifications, which name only
/// readable keys, invalidations, and Sentinel's events. PSUBSCRIBE needs a rule with exactly its
/// pattern, so the list ends with the patterns of node-redis' Sentinel client.
const CURRENT: PresetRules = PresetRules {
    application: "+@all -@admin -flushall -swapdb +role +cluster|replicas +cluster|slaves \
                  +client|list +module|list +@versioned -vkv.import",
    within_prefix: " -flushdb -function|load -function|delete -function|flush -function|restore \
                    -function|kill -script|flush -script|kill",
    reader: "-@all +@read +@connection +@transaction +cluster -@admin +info +time +role \
             +cluster|replicas +cluster|slaves +module|list +acl|whoami +eval_ro +evalsha_ro \
             +fcall_ro +subscribe +psubscribe +ssubscribe +unsubscribe +punsubscribe \
             +sunsubscribe +vkv.range +vkv.changes",
    shared_channels: Some(
        "&__key*__:* &__redis__:invalidate &[-+]* &switch-master &[-+]sdown &[-+]odown &+slave \
         &+sentinel &+slave-reconf-done",
    ),
};

/// The definitions of earlier releases. A cluster stores only a user's rules, so the users that
/// these releases have created are recognized by these exact texts.
const EARLIER: [PresetRules; 2] = [
    // 0.6.0
    PresetRules { shared_channels: None, ..CURRENT },
    // 0.5.0
    PresetRules {
        application: "+@all -@admin -flushall -swapdb +role +cluster|replicas +cluster|slaves \
                      +client|list +@versioned -vkv.import",
        within_prefix: " -flushdb -function|load -function|delete -function|flush \
                        -function|restore",
        reader: "-@all +@read +@connection +@transaction +cluster -@admin +info +time +role \
                 +cluster|replicas +cluster|slaves +eval_ro +evalsha_ro +fcall_ro +subscribe \
                 +psubscribe +ssubscribe +unsubscribe +punsubscribe +sunsubscribe +vkv.range \
                 +vkv.changes",
        shared_channels: None,
    },
];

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
        self.rules_in(&CURRENT, patterns)
    }

    /// Returns true if this preset produces `rules` in this or an earlier release.
    pub(super) fn has_created(self, patterns: &[String], rules: &str) -> bool {
        let mut definitions = [&CURRENT].into_iter().chain(&EARLIER);
        definitions.any(|definition| self.rules_in(definition, patterns) == rules)
    }

    fn rules_in(self, definition: &PresetRules, patterns: &[String]) -> String {
        let (access, commands, denied) = match self {
            Self::Application if patterns == ["*"] => ("~", definition.application, ""),
            Self::Application => ("~", definition.application, definition.within_prefix),
            Self::Reader => ("%R~", definition.reader, ""),
            Self::Admin => return "~* &* +@all".to_owned(),
        };
        let each = |sign: &str| {
            Vec::from_iter(patterns.iter().map(|pattern| format!("{sign}{pattern}"))).join(" ")
        };
        let (keys, channels) = (each(access), each("&"));
        match definition.shared_channels.filter(|_| patterns != ["*"]) {
            // The selector repeats the user's channel prefixes, because one SUBSCRIBE can name both
            // the user's own channels and the shared channels.
            Some(shared) => format!(
                "{keys} resetchannels {channels} {commands}{denied} \
                 (resetchannels {channels} {shared} -@all +subscribe +psubscribe)"
            ),
            None => format!("{keys} &* {commands}{denied}"),
        }
    }
}

/// Returns the pattern for the keys that start with `prefix`.
pub(super) fn pattern(prefix: &str) -> Result<String, String> {
    crate::commands::prefixes::check_not_empty(prefix.as_bytes())?;
    crate::commands::prefixes::check_not_pattern(prefix.as_bytes())?;
    if prefix.contains(char::is_whitespace) {
        return Err("an ACL rule can't contain whitespace, so use a shorter prefix".to_owned());
    }
    Ok(format!("{}*", String::from_utf8_lossy(&glob::escaped(prefix.as_bytes()))))
}

#[cfg(test)]
mod tests {
    use quorate_api::OwnedArgs;
    use quorate_api::acl::User;
    use quorate_api::command::{self, subcommand};

    use super::*;

    const DISCOVERY: &str = "HELLO 3,PING,SELECT 1,INFO,ROLE,COMMAND,READONLY,CLIENT SETNAME a,\
        CLIENT SETINFO lib-name a,CLUSTER SLOTS,CLUSTER NODES,CLUSTER SHARDS,CLUSTER INFO,\
        CLUSTER REPLICAS a,SENTINEL MASTERS,SUBSCRIBE +switch-master,PSUBSCRIBE [-+]sdown,\
        MODULE LIST,ACL WHOAMI,COMMAND DOCS";
    const ADMINISTRATION: &str = "FLUSHALL,SWAPDB 0 1,CONFIG SET a b,ACL SETUSER a,ACL LIST,SYNC,\
        MONITOR,CLIENT KILL ID 1,CLIENT PAUSE 1,IMPORT END,VKV.IMPORT END";

    fn user_with(rules: &str) -> User {
        let mut user = User::default();
        for rule in quorate_api::acl::merge(rules.split(' ').map(str::as_bytes)).unwrap() {
            user.set(&rule).expect(rules);
        }
        user
    }

    fn check(preset: Preset, pattern: &str, allowed: &str, denied: &str) {
        let rules = preset.rules(&[pattern.to_owned()]);
        let user = user_with(&rules);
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
        let denied = "GET ab:1,SET b v,VKV.PUT b v,FLUSHDB,FUNCTION FLUSH,FUNCTION KILL,\
            SCRIPT FLUSH,SCRIPT KILL";
        check(Preset::Application, &pattern("a?:").unwrap(), "SET a?:1 v", denied);
        for prefix in ["", "a +@all", "a:*"] {
            assert!(pattern(prefix).is_err(), "{prefix}");
        }
    }

    #[test]
    fn a_prefix_protects_the_channels_of_other_applications() {
        let allowed = "PSUBSCRIBE a:*,SUBSCRIBE a:news __keyevent@0__:expired,\
            PSUBSCRIBE __key*__:*,SUBSCRIBE __redis__:invalidate";
        let denied = "SUBSCRIBE b:news,SSUBSCRIBE b:news,PSUBSCRIBE *,PUBLISH b:news x,\
            PUBLISH __keyevent@0__:expired b:1,PUBLISH __redis__:invalidate b:1";
        for preset in [Preset::Application, Preset::Reader] {
            check(preset, "a:*", allowed, denied);
        }
    }

    /// These commands change no other application's data, or check the prefixes themselves.
    const REVIEWED: &str = "\
        acl|cat acl|genpass acl|whoami auth client|caching client|consistency client|getname \
        client|getredir client|id client|info client|list client|no-touch client|reply \
        client|setinfo client|setname client|tracking client|trackinginfo \
        cluster|countkeysinslot cluster|info cluster|keyslot cluster|myid \
        cluster|nodes cluster|replicas cluster|shards cluster|slaves cluster|slots command|count \
        command|docs command|getkeys command|getkeysandflags command|info command|list discard \
        echo exec ft.create ft.dropindex function|dump function|list function|stats hello info \
        leader module|list multi ping pubsub|channels pubsub|numpat \
        pubsub|numsub pubsub|shardchannels pubsub|shardnumsub punsubscribe quit readonly \
        readwrite reset role script|exists script|load select sentinel|ckquorum \
        sentinel|get-master-addr-by-name sentinel|master sentinel|masters sentinel|myid \
        sentinel|replicas sentinel|sentinels sentinel|slaves time unsubscribe unwatch \
        vkv.lease vkv.txn wait waitaof xreadgroup";

    /// Key patterns do not restrict a command without keys. If this test finds a new command that
    /// can affect other applications, deny the command in `within_prefix`.
    #[test]
    fn a_prefix_restricted_application_user_may_run_only_reviewed_keyless_commands() {
        let user = user_with(&Preset::Application.rules(&["a:*".to_owned()]));
        let mut allowed = Vec::new();
        for spec in command::all() {
            let mut lines = Vec::from_iter(subcommand::of(spec.id).map(|row| row.full_name()));
            if lines.is_empty() && !spec.is_read() {
                lines.push(spec.name.to_ascii_lowercase());
            }
            for line in lines.into_iter().filter(|line| !line.ends_with("|help")) {
                let words = OwnedArgs::new(line.split('|').chain(["1"; 8]));
                let has_keys = spec.key_positions(words.as_args()).next().is_some();
                if !has_keys && user.check(spec, words.as_args()).is_ok() {
                    allowed.push(line);
                }
            }
        }
        allowed.sort();
        assert_eq!(allowed.join(" "), REVIEWED);
    }

    #[test]
    fn the_dashboard_script_defines_the_same_acl_presets_as_the_cli() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../http/web/presets.js");
        let script = std::fs::read_to_string(path).unwrap();
        let (_, rest) = script.split_once("const DEFINITIONS = [").unwrap();
        let (list, _) = rest.split_once("];").unwrap();
        // Join the lines, and then the string literals that are concatenated.
        let list = String::from_iter(list.lines().map(str::trim));
        let list = list.replace("\" +\"", "").replace(": \"", ":\"");
        let mut expected = String::new();
        for definition in [&CURRENT].into_iter().chain(&EARLIER) {
            let PresetRules { application, within_prefix, reader, shared_channels } = definition;
            let channels = shared_channels.unwrap_or_default();
            expected.push_str(&format!(
                "{{application:{application:?},withinPrefix:{within_prefix:?},reader:{reader:?},\
                 sharedChannels:{channels:?},}},"
            ));
        }
        assert_eq!(list, expected, "update {path}");
    }

    #[test]
    fn the_reader_preset_allows_reads_and_denies_writes() {
        let denied = "SET k v,GETDEL k,EVAL a 0,PUBLISH a b,FLUSHDB,SCRIPT FLUSH,VKV.PUT k v";
        check(Preset::Reader, "*", "GET k,SCAN 0,EVAL_RO a 1 k,VKV.RANGE k", denied);
    }
}
