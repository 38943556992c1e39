//! Tests users and roles that are created in the way that etcd installers create them, and their
//! effect on clients of the other protocols.

use std::io::Write as _;

use quorate_etcd::messages::{Done, LeaseGrantRequest, LeaseId, LeaseResponse, PutRequest};
use quorate_etcd::{Code, Method, Status};

use super::etcdctl::Etcdctl;
use super::{Watch, assert_refused, connect, get, put, put_request, run, watcher};
use crate::client::{self, command};
use crate::cluster::{Cluster, JoinMode};
use crate::{http, quorate};

const INSTALLER: [&str; 7] = [
    "user add root:rootpw",
    "role add app",
    "role grant-permission app --prefix readwrite app/",
    "role grant-permission app read m p",
    "user add ann:pw",
    "user grant-role ann app",
    "auth enable",
];

/// Runs `lines` until one fails, and returns that command's error code, or `None` if all succeed.
fn refusal(addr: &str, lines: &[&str]) -> Option<String> {
    let mut connection = client::connect(addr).unwrap();
    let mut send = |line: &&str| command(&Vec::from_iter(line.split(' '))).exec(&mut connection);
    let error = lines.iter().try_for_each(&mut send).err()?;
    Some(error.code().unwrap_or("none").to_owned())
}

#[test]
fn auth_enable_enforces_logins_and_roles_for_etcd_redis_and_http_clients() {
    let mut cluster = Cluster::of(3);
    let Some(etcdctl) = Etcdctl::at(&cluster.addrs().join(",")) else { return };
    let mut redis = client::connect(cluster.addr(1)).unwrap();
    command(&["SET", "k", "v"]).exec(&mut redis).unwrap();
    etcdctl.refused("auth enable", "root user does not exist");
    INSTALLER.iter().for_each(|line| drop(etcdctl.done(line)));
    command(&["GET", "k"]).exec(&mut redis).unwrap_err();
    for _ in 0..2 {
        etcdctl.refused("get app/k", "user name is empty");
        etcdctl.refused("--user nobody:any get app/k", "authentication failed");
        etcdctl.done("--user ann:pw put app/k v");
        etcdctl.done("--user ann:pw get n o");
        for line in ["put n v", "get l n", "user list", "user add eve:pw", "compaction 1"] {
            etcdctl.refused(&format!("--user ann:pw {line}"), "permission denied");
        }
        assert!(etcdctl.done("--user ann:pw role get app").contains("[m, p)"));
        assert_eq!(etcdctl.done("--user root:rootpw user list").trim(), "ann\nroot");
        for addr in cluster.addrs() {
            assert_eq!(refusal(&addr, &["AUTH ann pw", "VKV.RANGE app/k"]), None);
            for line in ["GET k", "INFO", "VKV.RANGE app/k", "ACL SETUSER eve on nopass", "SYNC"] {
                assert_eq!(refusal(&addr, &[line]).as_deref(), Some("NOAUTH"), "{line}");
            }
            assert_eq!(refusal(&addr, &["AUTH default any"]).as_deref(), Some("WRONGPASS"));
            assert_eq!(refusal(&addr, &["AUTH root rootpw", "GET k"]).as_deref(), Some("NOPERM"));
            let paths = ["/v1/versioned/keys", "/v1/backup", "/metrics", "/readyz"];
            assert_eq!(
                paths.map(|path| http::get(&addr, path).unwrap().status),
                [401, 401, 401, 200]
            );
        }
        cluster.kill(&[0, 1, 2]);
        (0..3).for_each(|node| cluster.restart(node));
        (0..3).for_each(|node| wait_until_ready(&cluster, node));
    }
    etcdctl.refused("--user root:rootpw user delete root", "invalid auth management");
    etcdctl.done("--user root:rootpw auth disable");
    etcdctl.done("--user ann:pw put n v");
    cluster.wait_until_equal();
    assert_eq!(refusal(cluster.addr(1), &["GET k", "VKV.RANGE n"]), None);
}

#[test]
fn etcd_root_cannot_manage_redis_users_or_disable_the_configured_password() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"our own password").unwrap();
    let mut cluster = Cluster::of(1);
    let Some(etcdctl) = Etcdctl::at(cluster.addr(0)) else { return };
    let backup = format!("snapshot save {}", cluster.dir().join("backup").display());
    let as_root = |line: &str| format!("--user root:rootpw {line}");
    INSTALLER.iter().for_each(|line| drop(etcdctl.done(line)));
    etcdctl.done(&as_root(&backup));
    etcdctl.refused(&format!("--user ann:pw {backup}"), "permission denied");

    // A password that is configured after `auth enable` must also be enforced.
    cluster.recipe_mut(0).set(&["--password-file", file.path().to_str().unwrap()]);
    restart(&mut cluster);
    assert_eq!(refusal(cluster.addr(0), &["GET k"]).as_deref(), Some("NOAUTH"));
    let mut admin = client::connect(cluster.addr(0)).unwrap();
    let mut tell = |words: &[&str]| command(words).exec(&mut admin).unwrap();
    tell(&["AUTH", "our own password"]);
    tell(&["ACL", "SETUSER", "shop", "on", ">pw", "~*", "+@read"]);
    for line in ["user delete shop", "user delete default", "user grant-role default root"] {
        etcdctl.refused(&as_root(line), "etcdserver: ");
    }
    run(async {
        let mut root = connect(cluster.addr(0)).await;
        root.log_in("root", "rootpw").await.unwrap();
        let (name, password) = ("shop".to_owned(), "mine".to_owned());
        let request = quorate_etcd::messages::UserChangePasswordRequest {
            name,
            password,
            ..Default::default()
        };
        let changed = root.call::<Done>(Method::UserChangePassword, &request).await;
        assert_refused(changed, &Status::PERMISSION_DENIED);
    });
    etcdctl.refused(&as_root(&backup), "+sync");
    tell(&["ACL", "SETUSER", "root", "+sync", "%R~*"]);
    etcdctl.done(&as_root(&backup));
    etcdctl.refused(&as_root("auth disable"), "has a password");
    etcdctl.refused("get k", "user name is empty");
}

#[test]
fn permission_revocation_applies_on_every_node_and_a_recreated_role_has_no_users() {
    let cluster = Cluster::of(3);
    let Some(etcdctl) = Etcdctl::at(cluster.addr(0)) else { return };
    INSTALLER.iter().for_each(|line| drop(etcdctl.done(line)));
    let as_root = |line: &str| etcdctl.done(&format!("--user root:rootpw {line}"));
    run(async {
        let (mut root, mut ann) = (connect(cluster.addr(1)).await, connect(cluster.addr(2)).await);
        root.log_in("root", "rootpw").await.unwrap();
        ann.log_in("ann", "pw").await.unwrap();
        for (id, key) in [(1, "app/leased"), (2, "n")] {
            let grant = LeaseGrantRequest { ttl: 600, id };
            ann.call::<Done>(Method::LeaseGrant, &grant).await.unwrap();
            let leased = PutRequest { lease: id, ..put_request(key, "v") };
            root.call::<Done>(Method::Put, &leased).await.unwrap();
        }
        for method in [Method::LeaseKeepAlive, Method::LeaseRevoke] {
            ann.call::<LeaseResponse>(method, &LeaseId { id: 1 }).await.unwrap();
            let foreign = ann.call::<Done>(method, &LeaseId { id: 2 }).await;
            assert_refused(foreign, &Status::PERMISSION_DENIED);
        }

        let mut watch = Watch::of(&ann, watcher("app")).await;
        for line in ["add other", "grant-permission other read o", "delete other"] {
            as_root(&format!("role {line}"));
        }
        put(&root, "app/0", "heard").await.unwrap();
        assert_eq!(watch.next().await.unwrap().events.len(), 1);
        as_root("role revoke-permission app --prefix app/");
        put(&root, "app/1", "hush").await.unwrap();
        assert_eq!(watch.next().await.unwrap_err().code, Code::Unavailable);
        assert_refused(get(&ann, "app/1").await, &Status::PERMISSION_DENIED);
        get(&ann, "n").await.unwrap();
        for line in ["role delete app", "role add app", "role grant-permission app read n"] {
            as_root(line);
            assert_refused(get(&ann, "n").await, &Status::PERMISSION_DENIED);
        }
    });
}

#[test]
fn after_auth_enable_the_password_file_still_logs_in_etcd_root_and_redis_clients() {
    let mut cluster = Cluster::of(1);
    let Some(etcdctl) = Etcdctl::at(cluster.addr(0)) else { return };
    let file = cluster.dir().join("password");
    std::fs::write(&file, "rootpw").unwrap();
    cluster.recipe_mut(0).set(&["--password-file", file.to_str().unwrap()]);
    restart(&mut cluster);
    INSTALLER.iter().for_each(|line| drop(etcdctl.done(&format!("--user root:rootpw {line}"))));
    let basic = [("authorization", "Basic cm9vdDpyb290cHc=")];
    assert_eq!(http::request(cluster.addr(0), "GET /metrics", &basic, b"").unwrap().status, 200);
    let rotation = ["AUTH rootpw", "ACL SETUSER default >second", "GET k"];
    assert_eq!(refusal(cluster.addr(0), &rotation), None);
}

#[test]
fn etcd_root_saves_snapshots_and_manages_members_even_if_a_redis_admin_exists() {
    let cluster = Cluster::of(3);
    let Some(etcdctl) = Etcdctl::at(cluster.addr(0)) else { return };
    cluster.tell(0, &["ACL", "SETUSER", "admin", "on", ">secret", "~*", "&*", "+@all"]);
    cluster.tell(0, &["SET", "k", "v"]);
    INSTALLER.iter().for_each(|line| drop(etcdctl.done(line)));
    let [backup, file] =
        ["backup", "password"].map(|name| cluster.dir().join(name).display().to_string());
    etcdctl.done(&format!("--user root:rootpw snapshot save {backup}"));
    quorate::done(&["backup", "verify", &backup]);
    for (user, password, is_allowed) in [("ann", "pw", false), ("root", "rootpw", true)] {
        std::fs::write(&file, password).unwrap();
        let login = ["--addr", cluster.addr(0), "--user", user, "--password-file", &file];
        for action in ["list", "transfer"] {
            let ended = quorate::run(&[["member", action].as_slice(), &login].concat());
            assert_eq!(ended.code == Some(0), is_allowed, "{user} {action}: {ended:?}");
        }
    }
}

#[test]
fn root_gets_no_snapshot_of_redis_keys_that_the_default_user_may_not_read() {
    let cluster = Cluster::with_flags(1, &[]);
    let Some(etcdctl) = Etcdctl::at(cluster.addr(0)) else { return };
    cluster.tell(0, &["SET", "k", "v"]);
    cluster.tell(0, &["ACL", "SETUSER", "admin", "on", ">secret", "~*", "&*", "+@all"]);
    INSTALLER.iter().for_each(|line| drop(etcdctl.done(line)));
    let lock_out = ["AUTH admin secret", "ACL SETUSER default -@all", "ACL SETUSER admin -@all"];
    assert_eq!(refusal(cluster.addr(0), &lock_out), None);
    let backup = cluster.dir().join("backup");
    etcdctl.refused(&format!("--user root:rootpw snapshot save {}", backup.display()), "+sync");
}

#[test]
fn root_can_snapshot_stored_scripts_only_while_the_default_user_has_no_password() {
    let mut cluster = Cluster::with_flags(1, &["--engine", "disk"]);
    let Some(etcdctl) = Etcdctl::at(cluster.addr(0)) else { return };
    cluster.tell(0, &["SCRIPT", "LOAD", "return 1"]);
    INSTALLER.iter().for_each(|line| drop(etcdctl.done(line)));
    let (backup, file) = (cluster.dir().join("backup"), cluster.dir().join("password"));
    let save = format!("--user root:rootpw snapshot save {}", backup.display());
    etcdctl.done(&save);
    std::fs::write(&file, "our own password").unwrap();
    cluster.recipe_mut(0).set(&["--password-file", file.to_str().unwrap()]);
    cluster.terminate(0);
    cluster.restart(0);
    restart(&mut cluster);
    etcdctl.refused(&save, "+sync");
}

#[test]
fn granting_a_role_needs_an_upgraded_cluster_and_auth_enable_needs_a_root_login() {
    let mut cluster = Cluster::empty(&[]);
    cluster.add_as(JoinMode::Bootstrap, |recipe| {
        recipe.variables = vec![("QUORATE_TEST_FORMATS".to_owned(), "1-3".to_owned())];
    });
    cluster.wait_until_ready();
    let Some(etcdctl) = Etcdctl::at(cluster.addr(0)) else { return };
    etcdctl.done("user add root --no-password");
    etcdctl.refused("user grant-role root root", "upgrade the other members");
    cluster.recipe_mut(0).variables.clear();
    restart(&mut cluster);
    crate::patience::until("the format has risen", crate::patience::LONG, || {
        (cluster.status(0)?.number("/format") > 3).then_some(()).ok_or("no".into())
    });
    etcdctl.done("user grant-role root root");
    etcdctl.refused("auth enable", "unable to log in");
}

fn restart(cluster: &mut Cluster) {
    cluster.restart_after_kill(0);
    wait_until_ready(cluster, 0);
}

/// Polls `/readyz`, which needs no login. The methods of `Cluster` cannot authenticate.
fn wait_until_ready(cluster: &Cluster, node: usize) {
    crate::patience::until("it is ready", crate::patience::LONG, || {
        let status = http::get(cluster.addr(node), "/readyz").map_err(|it| it.to_string())?.status;
        (status == 200).then_some(()).ok_or(status.to_string())
    });
}
