//! Tests the translation of directives, with examples and with random configurations.

use proptest::prelude::*;
use proptest::test_runner::Config;
use quorate::guard::AuthConfig;
use quorate_api::acl::{User, digest};

use super::*;
use crate::flags::SERVE;
use crate::redis_server::directives;
use crate::settings::listeners::Addresses;

/// Translates a configuration file whose lines are separated by semicolons.
fn translate(text: &str, variables: &[(&'static str, &str)]) -> Result<RedisConfig, String> {
    let text = text.replace(';', "\n");
    let mut config = RedisConfig::of(directives::of_text("f", text.as_bytes())?)?;
    config.complete(&layers(&config, variables))?;
    Ok(config)
}

fn layers(config: &RedisConfig, variables: &[(&'static str, &str)]) -> Layers {
    let mut env = Layer::new(Source::Env);
    for (name, text) in variables {
        env.put(name, *text);
    }
    Layers::new(SERVE, vec![config.flags.clone(), env, Layer::of_defaults(SERVE)])
}

#[test]
fn directives_become_flags() {
    for (text, flag, expected) in [
        ("", "resp-listen", Some("127.0.0.1:6379")),
        ("", "listen", Some("127.0.0.1:7400")),
        ("port 1;port 6380", "listen", Some("127.0.0.1:7401")),
        ("requirepass ''", "resp-listen", Some("127.0.0.1:6379")),
        ("requirepass a;requirepass ''", REQUIREPASS, None),
        ("requirepass a", "resp-listen", Some("0.0.0.0:6379")),
        ("requirepass a", "advertise", Some("127.0.0.1:6379")),
        ("requirepass a;bind ::", "advertise", Some("[::1]:6379")),
        ("maxmemory 2m", "max-memory", Some("2000000")),
        ("maxmemory 2MB", "max-memory", Some("2mb")),
        ("maxmemory 0", "max-memory", None),
        ("maxclients 5", "max-connections", Some("5")),
        ("lua-time-limit 70", "busy-reply-threshold", Some("70")),
        ("loglevel warning", "log-level", Some("warn")),
        ("dir /;unixsocket s", "unix-socket", Some("/s")),
        ("dir /", "data-dir", Some("/quorate")),
        ("unixsocketperm 755", "unix-socket-access", Some("owner")),
        ("unixsocketperm 770", "unix-socket-access", Some("group")),
    ] {
        assert_eq!(translate(text, &[]).unwrap().flags.get(flag), expected, "{text}");
    }
}

#[test]
fn the_listeners_never_exceed_the_addresses_of_bind() {
    for (text, expected) in [
        ("requirepass a;bind 127.0.0.1 ::", "127.0.0.1:1 [::]:1"),
        ("requirepass a;bind ::* *", "0.0.0.0:1 [::]:1"),
        ("requirepass a;bind ::", "[::]:1"),
        ("requirepass a;bind 127.0.0.1 0.0.0.0 10.0.0.1", "0.0.0.0:1"),
        ("requirepass a;bind 10.0.0.1 127.0.0.1 10.0.0.1", "10.0.0.1:1 127.0.0.1:1"),
        ("requirepass a;bind -192.0.2.1 -127.0.0.1", "127.0.0.1:1"),
        ("protected-mode no;bind 0.0.0.0", "0.0.0.0:1"),
        ("bind 10.0.0.1 0.0.0.0 127.0.0.1", "127.0.0.1:1"),
    ] {
        let config = translate(&format!("port 1;{text}"), &[]).unwrap();
        assert_eq!(config.flags.get(BIND), Some(expected), "{text}");
    }
    let error = translate("requirepass a;bind -192.0.2.1", &[]).err().unwrap();
    assert!(error.contains("none of the addresses"), "{error}");
}

#[test]
fn tls_directives_are_translated_without_weakening_client_authentication() {
    const TLS: &str = "dir /;tls-port 6380;tls-cert-file c;tls-key-file k;bind 0.0.0.0";
    for (text, flag, expected) in [
        ("tls-auth-clients no", BIND, Some("127.0.0.1:6379 127.0.0.1:6380")),
        ("tls-auth-clients no", PLAIN_PORTS, Some("6379 7400")),
        ("tls-auth-clients no", "tls-key", Some("/k")),
        ("tls-auth-clients no;tls-ca-cert-file a", "tls-client-ca", None),
        ("tls-ca-cert-file a", "tls-client-auth", Some("required")),
        ("tls-ca-cert-file a;tls-auth-clients-user CN", "tls-client-user", Some("cn")),
        ("tls-ca-cert-file a;port 0", BIND, Some("127.0.0.1:6380")),
        ("tls-ca-cert-file a;port 0", PLAIN_PORTS, None),
    ] {
        let config = translate(&format!("{TLS};{text}"), &[]).unwrap();
        assert_eq!(config.flags.get(flag), expected, "{text}");
    }
    for (text, advice) in [
        ("", "set tls-ca-cert-file"),
        ("tls-key-file ''", "requires the directive tls-key-file"),
        ("tls-ca-cert-dir d", "put all authorities"),
        ("tls-auth-clients no;tls-protocols TLSv1.3", "list both"),
        ("tls-auth-clients no;tls-key-file-pass secret", "decrypt"),
        ("tls-auth-clients no;tls-auth-client yes", "spelling"),
        ("tls-auth-clients no;port 6380", "set port 0"),
    ] {
        let error = translate(&format!("{TLS};{text}"), &[]).err().unwrap();
        assert!(error.contains(advice) && !error.contains("secret"), "{error}");
    }
}

#[test]
fn the_configured_default_user_decides_about_protected_mode_and_the_password() {
    let rewritten = format!("user default on sanitize-payload #{} ~* &* +@all", digest(b"a"));
    // The expected password is `None` for a placeholder.
    for (text, is_confined, password, is_stored) in [
        ("user default on nopass sanitize-payload ~* &* +@all", true, Some(None), false),
        (&format!("requirepass a;{rewritten}"), false, Some(Some("a")), false),
        (&format!("requirepass b;{rewritten}"), false, None, true),
        ("requirepass a;user default on nopass +get", true, Some(Some("a")), true),
        ("user default off;user app on >a", false, None, true),
        ("user app on >a", true, Some(None), false),
    ] {
        let config = translate(text, &[]).unwrap();
        let found = config.flags.get(REQUIREPASS);
        let is_placeholder = found.is_some_and(|it| it.starts_with(PLACEHOLDER_PASSWORD_PREFIX));
        assert_eq!((!is_placeholder).then_some(found), password, "{text}");
        assert_eq!(config.is_confined, is_confined, "{text}");
        assert_eq!(config.users.default_user().is_some(), is_stored, "{text}");
        assert_eq!(config.flags.get(PRIVATE_SECRET).is_some(), is_stored, "{text}");
    }
    assert!(translate("user a on;user a off", &[]).err().unwrap().contains("defined twice"));
    assert!(translate("user a on;aclfile f", &[]).err().unwrap().contains("can't be combined"));
}

#[test]
fn each_directive_for_output_limits_is_checked_and_applied() {
    const NAME: &str = "client-output-buffer-limit";
    let config = translate(&format!("{NAME} pubsub 1gb 0 0;{NAME} normal 0 0 0"), &[]).unwrap();
    let expected = ["pubsub 1gb 0 0", "normal 0 0 0"].map(|text| (NAME, text.to_owned()));
    assert_eq!(config.node_settings, expected);
    assert!(translate(&format!("{NAME} pubsub 1gb"), &[]).err().unwrap().contains("Wrong number"));
}

#[test]
fn save_directives_add_up_until_an_empty_one() {
    for (text, expected) in [
        ("", "3600 1 300 100 60 10000"),
        ("save 900 1;save '300 10' 60 0", "900 1 300 10 60 0"),
        ("save 900 1;save ''", ""),
        ("save 900 1;save '';save 5 5", "5 5"),
    ] {
        let rules = translate(text, &[]).unwrap().save_rules.unwrap_or_default();
        assert_eq!(rules.to_string(), expected, "{text}");
    }
}

#[test]
fn tuning_and_disabled_features_are_ignored() {
    let text = "lua-replicate-commands yes;tls-ciphers a;aclfile '';hz 10;cluster-enabled no;tls-port 0;hash-max-ziplist-value 1;\
                aof_rewrite_cpulist 1;daemonize yes;daemonize no;databases 16";
    let warnings = translate(text, &[]).unwrap().warnings();
    let names = "aof_rewrite_cpulist, cluster-enabled, hash-max-ziplist-value, hz, lua-replicate-commands, tls-ciphers";
    assert_eq!(warnings[0], format!("these directives are ignored: {names}"));
}

#[test]
fn an_error_names_the_directive_and_gives_advice_without_quoting_secrets() {
    for (text, advice) in [
        ("replicaof h 1", "QUORATE_JOIN"),
        ("cluster-enabled yes", "QUORATE_CLUSTER_MODE"),
        ("user u on secret", "rule number 2"),
        ("user 'u on >secret'", "must not contain spaces"),
        ("rename-command CONFIG secret", "ACL SETUSER"),
        ("tls-port secret", "number"),
        ("requirepas secret", "spelling"),
        ("requirepass=secret", "spelling"),
        ("requirepass", "is missing"),
        ("requirepass my secret", "one value"),
        ("save 60", "pairs of seconds"),
        ("port 0", "bind 127.0.0.1"),
        ("bind ''", "1 to 16 addresses"),
        ("databases 32", "--db"),
        ("daemonize yes", "foreground"),
        ("maxmemory 1m", "at least 1mb"),
        ("maxmemory-policy lru", "allkeys-lru"),
        ("timeout soon", "integer"),
        ("notify-keyspace-events ?", "classes"),
        ("notify-keyspace-events KEAm", "keymiss"),
        ("unixsocketgroup www-data", "primary group"),
        ("import-mode yes", "quorate import"),
        ("dbfilename ../dump.rdb", "without a directory"),
    ] {
        let error = translate(text, &[]).err().unwrap();
        let name = text.split([' ', '=']).next().unwrap();
        assert!(error.starts_with(&format!("{name} (f, line 1): ")), "{error}");
        assert!(error.contains(advice) && !error.contains("secret"), "{error}");
    }
    assert_eq!(translate("replicaof a 1;loadmodule b", &[]).err().unwrap().lines().count(), 2);
    assert!(translate("bind 10.0.0.1", &[]).err().unwrap().contains("set requirepass"));
}

#[test]
fn the_advertised_client_port_defaults_to_the_port_of_the_listen_setting() {
    let auth_config = AuthConfig { password: true, cluster_secret: true, insecure: false };
    for (advertise, client) in [("h", "h:7400"), ("h:6379", "h:6379")] {
        let variables = [("listen", "0.0.0.0:7400"), ("join", "x"), ("advertise", advertise)];
        let config = translate("requirepass a;bind 127.0.0.1", &variables).unwrap();
        let addresses = Addresses::check(&layers(&config, &variables), auth_config).unwrap();
        assert_eq!([addresses.client_addr, addresses.peer_addr], [client, "h:7400"]);
    }
}

#[test]
fn a_node_that_may_have_peers_does_not_bootstrap() {
    assert!(translate("", &[]).unwrap().flags.get("bootstrap").is_some());
    for name in ["join", "peers", "cluster-secret-file"] {
        let error = translate("requirepass a", &[(name, "x")]).err().unwrap();
        assert!(error.contains("QUORATE_ADVERTISE"), "{error}");
        let config = translate("requirepass a", &[(name, "x"), ("advertise", "h")]).unwrap();
        assert_eq!(["bootstrap", "advertise"].map(|it| config.flags.get(it)), [None, None]);
    }
}

/// Words from which random lines are made. No word is a host name, which would need a DNS lookup.
const NAMES: &str = "port tls-port protected-mode requirepass user user save save appendonly \
    appendfilename dbfilename maxmemory maxmemory-policy timeout databases unixsocketperm \
    notify-keyspace-events tls-cert-file tls-key-file tls-ca-cert-file tls-auth-clients \
    tls-auth-clients-user tls-protocols tls-key-file-pass rename-command masterauth hz";
const VALUES: &str = "yes no optional 0 1 60 6379 6380 7400 65535 65536 -1 18446744073709551615 \
    2mb default default app on off nopass reset ~* &* +@all -get (+get ~a) ( ) % %R~ # ! @ '' \" \
    \"\\x00\" \"\\xff\" .. / \u{a0} \u{feff} >secret <secret \">secret\\n\"";

fn lines() -> impl Strategy<Value = String> {
    let word = |words: &'static str| prop::sample::select(Vec::from_iter(words.split(' ')));
    let random = (word(NAMES), prop::collection::vec(word(VALUES), 0..5))
        .prop_map(|(name, values)| format!("{name} {}", values.join(" ")));
    let valid = prop::sample::select(vec![
        "bind 127.0.0.1",
        "bind * -::*",
        "port 0",
        "protected-mode no",
        "requirepass secret",
        "user default on nopass ~* +get",
        "user default on >secret ~* &* +@all",
        "user default off",
        "tls-port 6380;tls-cert-file c;tls-key-file k;tls-ca-cert-file a",
        "tls-auth-clients no",
    ]);
    prop_oneof![1 => random, 3 => valid.prop_map(str::to_owned)]
}

proptest! {
    #![proptest_config(Config { cases: 2_000, failure_persistence: None, ..Config::default() })]

    #[test]
    fn any_bytes_are_parsed_or_refused_and_quoted_values_keep_their_bytes(
        bytes in prop::collection::vec(prop_oneof![any::<u8>(), Just(b'"'), Just(b'\\')], 0..60),
        values in prop::collection::vec(any::<String>(), 0..4),
    ) {
        drop(directives::of_text("f", &bytes));
        let quote = |value: &String| format!("\"{}\"", value.as_bytes().escape_ascii());
        let line = format!("User\t{}\r\n", Vec::from_iter(values.iter().map(quote)).join("  "));
        let parsed = directives::of_text("f", line.as_bytes()).unwrap();
        prop_assert_eq!((parsed[0].name.as_str(), &parsed[0].values), ("user", &values));
    }

    #[test]
    fn no_configuration_shows_a_password_or_opens_a_protected_server(
        lines in prop::collection::vec(lines(), 0..6),
    ) {
        let text = format!("dir /;{}", lines.join(";"));
        // A user's name is not a secret.
        prop_assume!(!["user >", "user <", "user \">"].iter().any(|it| text.contains(it)));
        let config = match translate(&text, &[]) {
            Ok(config) => config,
            Err(error) => {
                prop_assert!(!error.contains("secret"), "{error}");
                return Ok(());
            }
        };
        prop_assert!(!config.warnings().concat().contains("secret"));
        let is_open = config.flags.get(REQUIREPASS).is_none()
            || config.users.default_user().is_some_and(User::has_no_password);
        let addrs = config.flags.get(BIND).unwrap().split(' ');
        for addr in addrs.map(|addr| addr.parse::<SocketAddr>().unwrap()) {
            prop_assert_ne!(addr.port(), 0);
            prop_assert!(addr.ip().is_loopback() || !is_open || !config.is_protected, "{addr}");
        }
    }
}
