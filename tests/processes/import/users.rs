//! Tests importing ACL users from a running server and from its files.

use std::fs;

use redis::Value;

use super::ImportProcess;
use super::servers::{self, Redis, ask, text};
use crate::client::{command, connect};
use crate::cluster::Cluster;

const USERS: &str = "user default on nopass ~* &* +@read +@write +@connection +@admin +info
user app on >secret >second ~cache:* %R~shared:* &news -@all +get +set +select|0 (~jobs +rpush)
user former off >secret allkeys +@all -flushall
";

/// True if the user logs in, and may send `line`.
fn may(cluster: &Cluster, [user, password]: [&str; 2], line: &str) -> bool {
    let mut connection = connect(cluster.addr(0)).unwrap();
    let mut send = |words: &[&str]| command(words).exec(&mut connection).is_ok();
    send(&["AUTH", user, password]) && send(&Vec::from_iter(line.split(' ')))
}

#[test]
fn imported_users_keep_their_passwords_and_their_key_patterns_get_the_prefix() {
    let cluster = Cluster::of(1);
    let (acl, conf) = (cluster.dir().join("users.acl"), cluster.dir().join("redis.conf"));
    fs::write(&acl, USERS).unwrap();
    fs::write(&conf, format!("port 6379\n{}", USERS.replace(">secret", "\">secret\""))).unwrap();
    let all = Vec::from_iter(
        servers::all().iter().map(|it| Redis::start(it, &["--aclfile", &text(&acl)])),
    );
    let sources = all.iter().map(|redis| redis.url.clone()).chain([text(&acl), text(&conf)]);
    for source in sources {
        let args = [source.as_str(), "--users", "--db", "0:3", "--add-prefix", "a:"];
        ImportProcess::start(&cluster, &[&args[..], &["--check"]].concat()).succeeds();
        assert_eq!(cluster.ask::<Vec<String>>(0, &["ACL", "USERS"]), ["default"]);
        let said = ImportProcess::start(&cluster, &args).succeeds();
        assert!(said.contains("users       2") && said.contains("default is not copied"), "{said}");
        for line in ["SET a:cache:1 v", "GET a:shared:1", "RPUSH a:jobs x", "SELECT 3"] {
            assert!(may(&cluster, ["app", "second"], line), "{source}: {line}");
        }
        for line in ["SET cache:1 v", "SET a:shared:1 v", "RPUSH a:cache:2 x", "SELECT 0"] {
            assert!(!may(&cluster, ["app", "secret"], line), "{source}: {line}");
        }
        assert!(!may(&cluster, ["app", "guess"], "GET a:cache:1"));
        assert!(!may(&cluster, ["former", "secret"], "PING"));
        // A repeated import succeeds, because the existing users are identical.
        ImportProcess::start(&cluster, &args).succeeds();
        cluster.ask::<i64>(0, &["ACL", "DELUSER", "app", "former"]);
        cluster.tell(0, &["FLUSHALL"]);
    }
}

#[test]
fn overwriting_a_user_needs_replace_users_and_never_affects_the_importing_user() {
    let Some(program) = servers::newest() else { return };
    let (redis, cluster) = (Redis::start(&program, &[]), Cluster::of(1));
    redis.tell(
        "SET k v; ACL SETUSER admin off; ACL SETUSER app on >new ~* +get +arget
        ACL SETUSER fresh on >new",
    );
    let mut connection = connect(cluster.addr(0)).unwrap();
    for line in ["ACL SETUSER admin on >secret ~* &* +@all", "ACL SETUSER app on >old ~* +get"] {
        ask::<Value>(&mut connection, line);
    }
    let password = text(&cluster.dir().join("password"));
    fs::write(&password, "secret").unwrap();
    let import = |more: &[&str]| {
        let login = [redis.url.as_str(), "--user", "admin", "--password-file", &password];
        ImportProcess::start(&cluster, &[&login, more].concat())
    };
    import(&["--users"]).fails_with(&["\"app\"", "--replace-users, or --skip-user app"]);
    assert_eq!(cluster.ask::<Vec<String>>(0, &["ACL", "USERS"]).len(), 3);
    assert_eq!(cluster.ask::<i64>(0, &["DBSIZE"]), 0);

    assert!(import(&[]).succeeds().contains("the same command with --only-users"));
    import(&["--only-users", "--skip-user", "app"]).succeeds();
    assert!(may(&cluster, ["app", "old"], "GET k") && may(&cluster, ["fresh", "new"], "RESET"));
    let said = import(&["--only-users", "--replace-users"]).succeeds();
    assert!(said.contains("\"admin\" is not copied") && said.contains("support: +arget"), "{said}");
    assert!(may(&cluster, ["app", "new"], "GET k") && !may(&cluster, ["app", "old"], "GET k"));
    assert!(may(&cluster, ["admin", "secret"], "GET k"));
}
