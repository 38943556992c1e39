//! Tests that ACL rules are parsed, formatted and enforced as in Redis, and tests permissions on
//! versioned keys.

use std::sync::Arc;

use super::*;
use crate::{ErrorCode, OwnedArgs, Reply, Spec, command};

fn user(rules: &str) -> User {
    let mut user = User::default();
    for rule in merge(rules.split(' ').map(str::as_bytes)).unwrap() {
        user.set(&rule).unwrap_or_else(|wrong| panic!("{rule:?}: {wrong}"));
    }
    user
}

fn text(user: &User) -> String {
    String::from_utf8(user.text()).unwrap()
}

fn spec(line: &str) -> (&'static Spec, OwnedArgs) {
    let args = OwnedArgs::new(line.split(' '));
    (command::lookup(args.as_args().at(0)).unwrap(), args)
}

fn check(user: &User, line: &str) -> Result<(), AclDenial> {
    let (spec, args) = spec(line);
    user.check(spec, args.as_args())
}

/// Asserts that `rules` permit the `allowed` commands, and reject each `denied` command for the
/// given reason.
fn expect(rules: &str, allowed: &[&str], denied: &[(&str, AclDenial)]) {
    let user = user(rules);
    for line in allowed {
        assert_eq!(check(&user, line), Ok(()), "{rules}: {line}");
    }
    for (line, why) in denied {
        assert_eq!(check(&user, line), Err(*why), "{rules}: {line}");
    }
}

#[test]
fn acl_rules_for_the_module_command_are_valid_and_leave_an_admin_unrestricted() {
    assert!(user("~* &* +@all -module -module|load").is_unrestricted());
    expect("+module|list", &["MODULE LIST"], &[("MODULE HELP", AclDenial::Command)]);
}

#[test]
fn a_user_is_formatted_as_in_redis() {
    let cases = [
        ("reset", "off sanitize-payload resetchannels -@all"),
        ("on nopass ~* &* +@all", "on nopass sanitize-payload ~* &* +@all"),
        ("allkeys allchannels allcommands -get", "off sanitize-payload ~* &* +@all -get"),
        ("~a %R~b %W~c %RW~d", "off sanitize-payload ~a %R~b %W~c ~d resetchannels -@all"),
        ("%R~a %W~a &x &y &x", "off sanitize-payload ~a resetchannels &x &y -@all"),
        ("+get -get +GET", "off sanitize-payload resetchannels -@all +get"),
        ("+client|id +client|list -client", "off sanitize-payload resetchannels -@all -client"),
        ("+client -client|kill", "off sanitize-payload resetchannels -@all +client -client|kill"),
        ("+@READ -@write +get", "off sanitize-payload resetchannels -@all +@read -@write +get"),
        (
            "+debug|sleep +select|0",
            "off sanitize-payload resetchannels -@all +debug|sleep +select|0",
        ),
        ("+get (~a +set) (%R~b", ""),
    ];
    for (rules, expected) in cases.iter().filter(|(_, expected)| !expected.is_empty()) {
        assert_eq!(text(&user(rules)), *expected, "{rules}");
    }
    let both = user("+get (~a +set) ( %R~b &c +get )");
    assert_eq!(
        text(&both),
        "off sanitize-payload resetchannels -@all +get (~a resetchannels -@all +set) \
         (%R~b resetchannels &c -@all +get)"
    );
    assert_eq!(
        text(&{ both }.also("clearselectors")),
        "off sanitize-payload resetchannels -@all +get"
    );
}

impl User {
    fn also(mut self, rule: &str) -> Self {
        self.set(rule.as_bytes()).unwrap();
        self
    }
}

#[test]
fn a_user_survives_encoding_whatever_its_patterns_contain() {
    let rules = [
        "reset",
        "on >secret ~* &* +@all -@dangerous +config|get",
        "nopass ~a) ~(b %R~c( &) +get (~a)b +set) (~( +del )",
        "+shutdown +cluster|slots -bgsave skip-sanitize-payload",
    ];
    for rules in rules {
        let user = user(rules);
        assert_eq!(User::decode(&user.encode()), user, "{rules}");
    }
    let later = User::decode(b"on ~a +get +command-of-the-future frozen ( +set @what )");
    assert_eq!(
        text(&later),
        "on sanitize-payload ~a resetchannels -@all +get (resetchannels -@all +set)"
    );
}

#[test]
fn an_invalid_rule_is_rejected_with_the_redis_error_message() {
    let cases = [
        ("hello", RuleError::Syntax),
        ("+nosuch", RuleError::Unknown),
        ("-nosuch", RuleError::Unknown),
        ("+config|nosuch", RuleError::Unknown),
        ("-get|x", RuleError::Unknown),
        ("+get|", RuleError::Syntax),
        ("+config|get|x", RuleError::FirstArgOfSubcommand),
        ("+@nosuch", RuleError::Unknown),
        ("%~a", RuleError::Syntax),
        ("%RX~a", RuleError::Syntax),
        ("%R", RuleError::Syntax),
        ("~a b", RuleError::Syntax),
        ("&a\0", RuleError::Syntax),
        ("<nosuch", RuleError::NoSuchPassword),
        ("#12", RuleError::BadDigest),
        ("(+nosuch)", RuleError::Unknown),
        ("(on)", RuleError::Syntax),
        ("+kv.get", RuleError::Unknown),
    ];
    for (rule, why) in cases {
        assert_eq!(User::default().set(rule.as_bytes()), Err(why), "{rule}");
    }
    assert_eq!(user("~*").set(b"~a"), Err(RuleError::BehindAllKeys));
    assert_eq!(user("&*").set(b"&a"), Err(RuleError::BehindAllChannels));
    assert!(RuleError::BadDigest.to_string().starts_with("The password hash must be exactly 64"));
    assert_eq!(merge([b"(+get".as_slice(), b"~a"]), Err(b"(+get".as_slice()));
}

#[test]
fn an_acl_rule_with_whitespace_is_rejected_unless_it_is_a_password() {
    let heads = ["+select|0", "+get", "-sync|x", "+lolwut|x", "+@read", "~a", "%R~a", "&a", "on"];
    for head in heads {
        for space in [" ", "\t", "\n", "\r", "\0"] {
            let rule = format!("{head}{space}+@all");
            assert!(User::default().set(rule.as_bytes()).is_err(), "{rule:?}");
        }
    }
    assert_eq!(User::default().set(b"+select|0 ~* +@all"), Err(RuleError::Spaces));
    let mut user = User::default();
    user.set(b">pass +@all").unwrap();
    assert_eq!(User::decode(&user.encode()), user);
}

#[test]
fn a_backup_needs_an_unrestricted_user_or_explicit_sync_and_read_access_to_all_keys() {
    for (rules, may) in [
        ("+@all ~* &*", true),
        ("+sync %R~*", true),
        ("-@dangerous +PSYNC +@admin ~*", true),
        ("+get ~a (+sync %R~*)", true),
        ("+sync", false),
        ("+sync %R~app:*", false),
        ("+sync %W~*", false),
        ("+sync (+get ~*)", false),
        ("+@all -acl ~* &*", false),
        ("+@admin ~*", false),
        ("+sync ~* -sync", false),
        ("+sync ~* -@dangerous", false),
        ("+sync ~* -@all", false),
    ] {
        assert_eq!(User::decode(&user(rules).encode()).may_back_up(), may, "{rules}");
    }
}

#[test]
fn a_user_can_have_several_passwords_which_are_stored_as_hashes() {
    const OF_SECRET: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
    let mut one = user("on >secret >other");
    assert_eq!(digest(b"secret"), OF_SECRET);
    assert!(one.accepts(b"secret") && one.accepts(b"other") && !one.accepts(b"third"));
    one.set(b"<other").unwrap();
    assert!(one.accepts(b"secret") && !one.accepts(b"other"));
    one.set(format!("!{OF_SECRET}").as_bytes()).unwrap();
    assert!(!one.accepts(b"secret") && !one.accepts(b""));
    one.set(format!("#{OF_SECRET}").as_bytes()).unwrap();
    assert!(one.accepts(b"secret"));
    assert!(!one.clone().also("off").accepts(b"secret"));
    assert!(one.clone().also("nopass").accepts(b"anything"));
    assert!(!one.also("nopass").also("resetpass").accepts(b"anything"));
}

#[test]
fn commands_are_allowed_by_name_category_and_subcommand() {
    expect(
        "~* &* +get",
        &["GET a", "AUTH x", "QUIT"],
        &[("SET a 1", AclDenial::Command), ("PING", AclDenial::Command)],
    );
    expect(
        "~* &* +@all -@write +set",
        &["GET a", "SET a 1", "PING"],
        &[("DEL a", AclDenial::Command), ("XGROUP CREATE a g $", AclDenial::Command)],
    );
    expect(
        "~* +@read -get",
        &["MGET a", "XINFO STREAM a"],
        &[("GET a", AclDenial::Command), ("XGROUP CREATE a g $", AclDenial::Command)],
    );
    expect(
        "+config|get +client -client|kill",
        &["CONFIG GET x", "CLIENT ID"],
        &[("CONFIG SET a b", AclDenial::Command), ("CLIENT KILL a", AclDenial::Command)],
    );
    expect(
        "+select|0 +@all -debug +debug|sleep -select +select|0",
        &["SELECT 0", "DEBUG SLEEP 0"],
        &[("SELECT 1", AclDenial::Command), ("DEBUG ERROR x", AclDenial::Command)],
    );
}

#[test]
fn key_permissions_depend_on_the_kind_of_access() {
    expect(
        "+@all ~app:* %R~shared:* %W~log:*",
        &[
            "GET app:1",
            "SET app:1 x GET",
            "MGET app:1 shared:1",
            "COPY shared:1 app:1",
            "SET log:1 x",
            "EXISTS log:1 shared:1",
            "STRLEN log:1",
            "ZUNIONSTORE app:1 2 shared:1 shared:2",
            "SORT shared:1 STORE app:1",
            "EVAL x 0 other",
            "KEYS *",
        ],
        &[
            ("GET other", AclDenial::Key(1)),
            ("MGET app:1 other", AclDenial::Key(2)),
            ("SET shared:1 x", AclDenial::Key(1)),
            ("GET log:1", AclDenial::Key(1)),
            ("SET log:1 x GET", AclDenial::Key(1)),
            ("EXISTS other", AclDenial::Key(1)),
            ("COPY app:1 shared:1", AclDenial::Key(2)),
            ("ZUNIONSTORE app:1 2 shared:1 log:2", AclDenial::Key(4)),
            ("SORT app:1 STORE shared:1", AclDenial::Key(3)),
            ("EVAL x 1 other", AclDenial::Key(3)),
            ("OBJECT ENCODING other", AclDenial::Key(2)),
            ("WATCH other", AclDenial::Key(1)),
            ("XREAD STREAMS app:1 other 0 0", AclDenial::Key(3)),
            ("XREADGROUP COUNT 1 GROUP g streams STREAMS other >", AclDenial::Key(7)),
        ],
    );
}

#[test]
fn sync_and_monitor_are_only_for_those_who_may_read_all_keys() {
    expect(
        "+@all ~app:* %W~*",
        &[],
        &[("SYNC", AclDenial::AllData), ("MONITOR", AclDenial::AllData)],
    );
    expect("+@read ~*", &[], &[("SYNC", AclDenial::Command)]);
    expect("+sync %R~*", &["SYNC"], &[]);
}

#[test]
fn sort_with_key_patterns_requires_read_access_to_all_keys() {
    let by = AclDenial::AllKeys("BY");
    expect(
        "+@all ~l",
        &["SORT l", "SORT l BY nosort", "SORT l LIMIT 0 1 ALPHA"],
        &[("SORT l BY w*", by), ("SORT_RO l LIMIT 0 1 GET #", AclDenial::AllKeys("GET"))],
    );
    expect("+@all ~l %R~*", &["SORT l BY w* GET #"], &[]);
    let (spec, args) = spec("SORT l BY w*");
    let text = "BY option of SORT denied due to insufficient ACL permissions.";
    assert_eq!(by.reply(b"u", spec, args.as_args()), Reply::err(text));
}

#[test]
fn channels_are_matched_by_name_and_channel_patterns_literally() {
    expect(
        "+@all &news:*",
        &[
            "PUBLISH news:1 x",
            "SUBSCRIBE news:1 news:2",
            "PSUBSCRIBE news:*",
            "SSUBSCRIBE news:1",
            "UNSUBSCRIBE other",
        ],
        &[
            ("PUBLISH other x", AclDenial::Channel(1)),
            ("SPUBLISH other x", AclDenial::Channel(1)),
            ("SUBSCRIBE news:1 other", AclDenial::Channel(2)),
            ("PSUBSCRIBE news:1*", AclDenial::Channel(1)),
        ],
    );
}

#[test]
fn one_of_several_selectors_must_allow_all_of_a_command() {
    expect(
        "+get ~a (+set ~b) (+mget ~a ~b)",
        &["GET a", "SET b 1", "MGET a b"],
        &[
            ("SET a 1", AclDenial::Key(1)),
            ("DEL a", AclDenial::Command),
            ("MGET b c", AclDenial::Key(2)),
        ],
    );
}

#[test]
fn a_denial_has_the_same_message_as_in_redis() {
    let told = |line: &str, denied: AclDenial| {
        let (spec, args) = spec(line);
        let dry = String::from_utf8(denied.text(b"joe", spec, args.as_args())).unwrap();
        let Reply::Error(error) = denied.reply(b"joe", spec, args.as_args()) else { panic!() };
        assert_eq!(error.code, ErrorCode::NoPerm);
        (dry, error.message.into_owned())
    };
    let (dry, short) = told("CONFIG GET x", AclDenial::Command);
    assert_eq!(dry, "User joe has no permissions to run the 'config|get' command");
    assert_eq!(short, dry);
    let (dry, short) = told("GET k", AclDenial::Key(1));
    assert_eq!(dry, "User joe has no permissions to access the 'k' key");
    assert_eq!(short, "No permissions to access a key");
    let (dry, short) = told("PUBLISH c x", AclDenial::Channel(1));
    assert_eq!(dry, "User joe has no permissions to access the 'c' channel");
    assert_eq!(short, "No permissions to access a channel");
}

#[test]
fn a_changed_user_covers_the_old_user_only_if_no_permission_was_removed() {
    let grows = |before: &str, after: &str| user(after).covers(&user(before));
    assert!(grows("+get ~a", "+get ~a"));
    assert!(grows("+get ~a &x", "+@read ~a ~b &x &y"));
    assert!(grows("+get ~a", "+@all ~* &*"));
    assert!(grows("+get ~a (+set %R~b)", "+@all ~a (~b +@write)"));
    assert!(grows("+select|0", "+select") && grows("+select|0", "+select|0 +get"));
    for (before, after) in [
        ("+get +set", "+get"),
        ("+get ~a", "+get"),
        ("+get ~a", "+get %R~a"),
        ("+get ~*", "+get ~a"),
        ("&*", "&a"),
        ("&a", ""),
        ("+select|0", "+select|1"),
        ("+get ~a (+set ~b)", "+get ~a"),
    ] {
        assert!(!grows(before, after), "{before} -> {after}");
    }
    // The change only adds permissions, but this is not detected, because patterns are compared by
    // their text.
    assert!(!grows("~ab", "~a*"));
}

#[test]
fn the_built_in_default_user_is_unrestricted_with_or_without_a_password() {
    let open = User::implied(None);
    assert_eq!(text(&open), "on nopass sanitize-payload ~* &* +@all");
    assert!(open.is_unrestricted() && open.accepts(b"whatever"));
    let closed = User::implied(Some(b"secret"));
    assert!(closed.is_unrestricted() && closed.accepts(b"secret") && !closed.accepts(b""));
    assert!(!closed.also("-get").is_unrestricted());
}

#[test]
fn rules_may_name_subcommands_that_only_redis_has() {
    let mut user = User::default();
    for rule in ["+memory|purge", "-SCRIPT|DEBUG", "+slowlog|other"] {
        user.set(rule.as_bytes()).unwrap();
    }
    assert!(User::default().covers(&user), "they allow nothing");
    assert!(user.set(b"+memory|docter").is_err());
}

#[test]
fn vkv_commands_need_an_explicit_acl_rule_or_an_unrestricted_user() {
    let denied = ["VKV.RANGE k", "VKV.CHANGES k", "VKV.PUT k v", "VKV.LEASE LIST", "VKV.COMPACT 1"];
    let every_category = command::CATEGORIES.map(|name| format!("+@{name}"))[..23].join(" ");
    for rules in ["~* +@all", "~* &* +@all -@dangerous", &format!("~* &* {every_category}")] {
        expect(rules, &[], &denied.map(|line| (line, AclDenial::Command)));
        assert!(!user(rules).covers(&user(&format!("{rules} +@versioned"))), "{rules}");
    }
    for rules in ["~* &* +@all", "~* +@all -@dangerous +@versioned", "~* +@versioned"] {
        expect(rules, &denied, &[]);
        assert_eq!(User::decode(&user(rules).encode()), user(rules));
    }
    expect("~* +@versioned -vkv.put", &["VKV.DEL k"], &[("VKV.PUT k v", AclDenial::Command)]);
    expect("~* +vkv.lease|ttl", &["VKV.LEASE TTL 1"], &[("VKV.LEASE LIST", AclDenial::Command)]);
}

#[test]
fn a_range_of_versioned_keys_must_lie_within_the_prefixes_of_the_user() {
    let allowed = [
        "VKV.RANGE a/ PREFIX",
        "VKV.DEL a/1 TO a0",
        "VKV.PUT w/1 v",
        "VKV.RANGE x1y",
        "VKV.TXN IF r/1 MOD = 1 THEN PUT a/1 v ELSE RANGE r/ PREFIX",
    ];
    let denied = [
        ("VKV.RANGE a PREFIX", AclDenial::Key(1)),
        ("VKV.CHANGES a/ TO a1", AclDenial::Key(1)),
        ("VKV.RANGE a/ TO \0", AclDenial::Key(1)),
        ("VKV.RANGE x1y PREFIX", AclDenial::Key(1)),
        ("VKV.PUT w/1 v PREVKV", AclDenial::Key(1)),
        ("VKV.TXN IF w/1 VALUE = v", AclDenial::Key(2)),
        ("VKV.TXN ELSE TXN ELSE DEL r/1 END", AclDenial::Key(5)),
        ("VKV.IMPORT ABORT", AclDenial::Key(1)),
        ("VKV.COMPACT 5", AclDenial::Key(1)),
    ];
    expect("+@versioned ~a/* %R~r/* %W~w/* ~x?y*", &allowed, &denied);
    let denied = [("VKV.RANGE a TO d1", AclDenial::Key(1)), ("VKV.DEL a TO c", AclDenial::Key(1))];
    expect("+@versioned ~a* %R~b* ~d*", &["VKV.RANGE a TO c"], &denied);
}

#[test]
fn a_read_only_user_may_renew_and_revoke_only_leases_without_keys() {
    let allowed =
        ["VKV.LEASE GRANT 9", "VKV.LEASE KEEPALIVE 1 WITHIN", "VKV.LEASE REVOKE 1 WITHIN"];
    let denied = ["VKV.LEASE KEEPALIVE 1", "VKV.LEASE REVOKE 1", "VKV.LEASE REVOKE 1 RANGE a b"];
    expect("+@versioned %R~*", &allowed, &denied.map(|it| (it, AclDenial::Key(2))));
}

/// Users whose roles are `f`, which reads and writes from f to h, and `h`, which reads from h on.
fn with_roles(rules: &[(&'static str, &str)], change: impl FnOnce(&mut Roles)) -> Users {
    let (mut users, mut roles) = (Users::default(), Roles::default());
    for ((name, rules), revision) in rules.iter().zip(10..) {
        let (name, acl_version) = (name.as_bytes().into(), AclVersion(revision));
        users.put(StoredUser {
            name,
            user: user(rules),
            born: revision,
            acl_version,
            changed: revision,
        });
    }
    for (key, end, writes) in [("f", "h", true), ("h", "\0", false)] {
        let range = crate::versioned::KeyRange { key: key.into(), range_end: end.into() };
        roles.set(key.as_bytes(), Some(Role::new(vec![Permission { range, reads: true, writes }])));
    }
    change(&mut roles);
    users.set_roles(roles);
    users
}

fn may(users: &Users, name: &str, line: &str) -> bool {
    let (spec, args) = spec(line);
    users.get(name.as_bytes()).unwrap().user.check(spec, args.as_args()).is_ok()
}

#[test]
fn a_watch_survives_unrelated_role_changes_but_not_the_loss_of_any_permission() {
    let mut users = with_roles(&[("ann", "role:f")], |_| ());
    let (mut rights, first) = (WatchPermissions::of(&users, AclVersion(10)), users.roles().clone());
    let set = |users: &mut Users, name: &[u8], role: Option<Role>, narrowed| {
        let mut roles = Roles::clone(users.roles());
        roles.set(name, role);
        roles.narrowed = narrowed;
        users.set_roles(roles);
    };
    set(&mut users, b"h", None, 20);
    assert!(!users.uphold(AclVersion(10)) && rights.holds(&users));
    let all = Permission { range: crate::versioned::KeyRange::all(), reads: true, writes: true };
    set(&mut users, b"f", Some(Role::new(vec![all])), 20);
    rights.widen(&users);
    set(&mut users, b"f", first.get(b"f").map(|role| Role::clone(role)), 30);
    assert!(!rights.holds(&users));
}

#[test]
fn a_user_with_500_key_ranges_may_renew_a_lease_without_listing_the_ranges() {
    let one = |at| {
        let range = crate::versioned::KeyRange::prefix(format!("/service/{at}/"));
        Permission { range, reads: true, writes: true }
    };
    let role = || Some(Role::new((0..500).map(one).collect()));
    let users = with_roles(&[("ann", "role:many")], |roles| roles.set(b"many", role()));
    assert!(may(&users, "ann", "VKV.LEASE KEEPALIVE 1"));
    assert!(!may(&users, "ann", "VKV.LEASE REVOKE 1"));
}

#[test]
fn a_role_grants_access_to_its_versioned_key_ranges_but_no_redis_commands() {
    use crate::versioned::{LeaseKeepAlive, Request as _};
    let users = with_roles(&[("ann", "role:h role:f role:gone"), ("root", "role:root")], |_| ());
    for line in ["VKV.PUT g v PREVKV", "VKV.RANGE g TO \0", "VKV.LEASE REVOKE 1 RANGE f g"] {
        assert!(may(&users, "ann", line), "{line}");
    }
    for line in ["VKV.PUT h v", "VKV.RANGE e TO g", "VKV.COMPACT 1", "VKV.LEASE KEEPALIVE 1"] {
        assert!(!may(&users, "ann", line) && may(&users, "root", line), "{line}");
    }
    for line in ["GET g", "INFO", "SYNC", "ACL SETUSER root +@all"] {
        assert!(!may(&users, "ann", line) && !may(&users, "root", line), "{line}");
    }
    let (ann, mut call) = (&users.get(b"ann").unwrap().user, LeaseKeepAlive { id: 1 }.call());
    ann.confine(&mut call);
    assert_eq!(call.args, spec("VKV.LEASE KEEPALIVE 1 RANGE f h WITHIN").1);
    assert_eq!(User::decode(&ann.encode()), user("role:f role:gone role:h"));
    assert!(!user("role:f").covers(ann) && !ann.clone().also("reset").holds(b"f"));
}

#[test]
fn narrowing_a_role_invalidates_the_acl_versions_of_role_holders_only() {
    let rules = [("ann", "role:f"), ("bob", "role:f"), ("eve", "+@all")];
    let [first, second] = [20, 21].map(|at| with_roles(&rules, |roles| roles.narrowed = at));
    let upheld = first.iter().map(|known| second.uphold(known.acl_version));
    assert_eq!(Vec::from_iter(upheld), [false, false, true]);
    assert!(second.iter().all(|it| second.of_acl_version(it.acl_version) == Some(it)));
}

#[test]
fn with_etcd_auth_the_default_user_needs_a_password_for_vkv_and_admin_commands() {
    let ways = ["VKV.RANGE k", "ACL SETUSER a", "CONFIG SET a b", "SYNC", "MONITOR", "SLOWLOG GET"];
    let enabled = |rules| Arc::new(with_roles(rules, |roles| roles.enabled = 20));
    for users in [enabled(&[]), enabled(&[("default", "on nopass ~* &* +@all +sync")])] {
        assert!(ways.iter().all(|line| !may(&users, "default", line)));
        assert!(
            ["SET k v", "INFO", "SENTINEL MASTERS"].iter().all(|it| may(&users, "default", it))
        );
        assert!(!users.get(DEFAULT_USER).unwrap().user.may_back_up());
        let logins = Authenticator::default();
        assert!(logins.anybody(&users).is_none() && logins.bearer(&users, b"any").is_none());
        assert!(logins.named(&users, DEFAULT_USER, b"any").is_none());
        assert!(!users.uphold(AclVersion::IMPLIED) && !users.uphold(AclVersion(10)));
    }
    let roster = SharedUsers::default();
    roster.follow(&enabled(&[]));
    roster.set_password(b"file");
    let own = roster.users();
    let default = own.get(DEFAULT_USER).unwrap();
    assert!(default.user.is_unrestricted() && default.user.accepts(b"file"));
    assert!(!default.user.accepts(b"other") && enabled(&[]).uphold(default.acl_version));
}

#[test]
fn lease_revocation_is_confined_to_the_writable_key_patterns_of_the_user() {
    use crate::versioned::{LeaseRevoke, Request as _};
    let rules = "+@versioned ~a/* %R~r/*";
    let denied = ["VKV.LEASE REVOKE 1", "VKV.LEASE REVOKE 1 WITHIN r/*", "VKV.LEASE TTL 1 KEYS"];
    expect(rules, &["VKV.LEASE TTL 1 KEYS WITHIN r/*"], &denied.map(|it| (it, AclDenial::Key(2))));
    let mut call = LeaseRevoke { id: 1 }.call();
    user(rules).confine(&mut call);
    assert_eq!(call.args, spec("VKV.LEASE REVOKE 1 WITHIN a/*").1);
    assert_eq!(user(rules).check(call.spec, call.args.as_args()), Ok(()));
}

#[test]
fn the_root_role_may_back_up_only_if_the_default_user_is_unrestricted_and_nopass() {
    for (default, name, expected) in [
        ("on nopass ~* &* +@all", "root", true),
        ("on nopass ~* &* +@all", "ann", false),
        ("on nopass ~* &* +@all role:root", "default", false),
        ("on >secret ~* &* +@all", "root", false),
        ("off nopass ~* &* +@all", "root", false),
        ("on nopass ~* +get", "root", false),
    ] {
        let rules = [("default", default), ("root", "on role:root"), ("ann", "on role:f")];
        let users = with_roles(&rules, |roles| roles.enabled = 20);
        let operator = users.as_operator(users.get(name.as_bytes()).unwrap());
        assert_eq!(operator.user.may_back_up(), expected, "{name} beside default {default}");
    }
}
