//! Tests how Quorate's users work with etcd clients, including token and certificate
//! authentication, permissions and the audit log.

use std::io::Write as _;
use std::path::Path;

use quorate_api::limits::ETCD_STRANGER_CALLS_MAX;
use quorate_etcd::messages::{
    AuthenticateRequest, AuthenticateResponse, Done, Empty, LeaseGrantRequest, LeaseId,
    MemberListResponse, PutRequest,
};
use quorate_etcd::{Code, Method, Status};
use quorate_tls::{Connector, Pair};

use super::{
    Watch, assert_refused, connect, connect_with_tls, get, put, put_request, run, watcher,
};
use crate::audit;
use crate::cluster::{Cluster, JoinMode};
use crate::tls::file;

const ANN: [&str; 7] = ["ACL", "SETUSER", "ann", "on", ">pw", "~app/*", "+@versioned"];

#[test]
fn a_token_from_one_node_grants_its_users_permissions_on_another() {
    let mut secret = tempfile::NamedTempFile::new().unwrap();
    secret.write_all(b"a secret that is long enough for a cluster").unwrap();
    let cluster =
        Cluster::with_flags(3, &["--cluster-secret-file", secret.path().to_str().unwrap()]);
    cluster.tell(0, &ANN);
    cluster.tell(0, &["ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read", "+@write"]);
    run(async {
        let (mut first, mut ann) = (connect(cluster.addr(1)).await, connect(cluster.addr(2)).await);
        let login = AuthenticateRequest { name: "ann".into(), password: "pw".into() };
        let token: AuthenticateResponse = first.call(Method::Authenticate, &login).await.unwrap();
        ann.set_metadata("token", &token.token).unwrap();
        put(&ann, "app/1", "v").await.unwrap();
        assert_refused(put(&ann, "other", "v").await, &Status::PERMISSION_DENIED);
        let mut watch = Watch::of(&ann, watcher("app")).await;
        watch.create(watcher("other"));
        let denied = watch.next().await.unwrap();
        assert!(denied.canceled && denied.cancel_reason.ends_with("etcdserver: permission denied"));

        for (id, key) in [(1, "app/leased"), (2, "leased")] {
            first
                .call::<Done>(Method::LeaseGrant, &LeaseGrantRequest { ttl: 600, id })
                .await
                .unwrap();
            let leased = PutRequest { lease: id, ..put_request(key, "v") };
            first.call::<Done>(Method::Put, &leased).await.unwrap();
        }
        ann.call::<Done>(Method::LeaseRevoke, &LeaseId { id: 1 }).await.unwrap();
        let foreign = ann.call::<Done>(Method::LeaseRevoke, &LeaseId { id: 2 }).await;
        assert_refused(foreign, &Status::PERMISSION_DENIED);

        assert_refused(first.log_in("ann", "wrong").await, &Status::WRONG_LOGIN);
        first.log_in("reader", "pw").await.unwrap();
        assert_refused(get(&first, "app/1").await, &Status::PERMISSION_DENIED);

        cluster.tell(0, &["ACL", "SETUSER", "ann", "resetkeys"]);
        let ended = loop {
            if let Err(status) = watch.next().await {
                break status;
            }
        };
        assert_eq!(ended.code, Code::Unavailable);
        assert_refused(get(&ann, "app/1").await, &Status::PERMISSION_DENIED);
        cluster.tell(0, &["ACL", "SETUSER", "ann", "resetpass", ">new"]);
        assert_refused(get(&ann, "app/1").await, &Status::INVALID_TOKEN);
    });
}

#[test]
fn a_watch_delivers_no_events_after_its_user_is_disabled() {
    let cluster = Cluster::of(1);
    cluster.tell(0, &ANN);
    run(async {
        let (writer, mut ann) = (connect(cluster.addr(0)).await, connect(cluster.addr(0)).await);
        ann.log_in("ann", "pw").await.unwrap();
        let mut watch = Watch::of(&ann, watcher("app")).await;
        cluster.tell(0, &["ACL", "SETUSER", "ann", "off"]);
        put(&writer, "app/1", "hush").await.unwrap();
        assert_eq!(watch.next().await.unwrap_err().code, Code::Unavailable);
    });
}

#[test]
fn an_unauthenticated_client_learns_only_the_member_addresses() {
    let cluster = Cluster::of(1);
    cluster.tell(0, &["ACL", "SETUSER", "default", ">pw"]);
    run(async {
        let mut client = connect(cluster.addr(0)).await;
        let open = [Method::MemberList, Method::Authenticate, Method::HealthCheck];
        for method in Method::ALL.iter().filter(|method| !open.contains(method)) {
            assert_refused(client.call::<Done>(*method, &Empty {}).await, &Status::NO_USER);
        }
        let list: MemberListResponse = client.call(Method::MemberList, &Empty {}).await.unwrap();
        assert!(list.members[0].peer_urls.is_empty() && list.header.unwrap().revision == 0);
        assert_refused(client.log_in("root", &"p".repeat(10_000)).await, &Status::TOO_LARGE);

        let (flooder, mut held) = (connect(cluster.addr(0)).await, Vec::new());
        for _ in 0..ETCD_STRANGER_CALLS_MAX {
            held.push(flooder.open(Method::Authenticate).await.unwrap());
        }
        let refused = flooder.call::<Done>(Method::MemberList, &Empty {}).await;
        assert_refused(refused, &Status::TOO_MANY_REQUESTS);

        client.log_in("root", "pw").await.unwrap();
        put(&client, "k", "v").await.unwrap();
    });
}

#[test]
fn a_certificate_logs_its_user_in_and_the_audit_log_has_what_it_did() {
    let mut cluster = Cluster::empty(&[]);
    let log = cluster.dir().join("audit.log");
    let (certificate, key, ca) = (file("server.pem"), file("server.key"), file("authority.pem"));
    let own = ["--tls", "allow", "--tls-cert", &certificate, "--tls-key", &key, "--audit-writes"];
    let clients = ["--tls-client-ca", &ca, "--tls-client-user", "cn"];
    let flags = [&own[..], &clients, &["--audit-log", log.to_str().unwrap()]].concat();
    cluster.add_with_flags(JoinMode::Bootstrap, &flags);
    cluster.wait_until_ready();
    cluster.tell(0, &["ACL", "SETUSER", "client", "on", "~app/*", "+@versioned"]);
    cluster.tell(0, &["ACL", "SETUSER", "default", ">pw"]);
    run(async {
        let as_user = async |name: &str| {
            let pair = Pair::new(file(&format!("{name}.pem")), file(&format!("{name}.key")));
            let connector = Connector::new(Some(Path::new(&ca)), Some(&pair)).unwrap();
            connect_with_tls(connector, cluster.addr(0)).await
        };
        let client = as_user("client").await;
        put(&client, "app/1", "hush").await.unwrap();
        assert_refused(put(&client, "k", "hush").await, &Status::PERMISSION_DENIED);
        let list: MemberListResponse = client.call(Method::MemberList, &Empty {}).await.unwrap();
        assert_eq!(list.members[0].client_urls, [format!("https://{}", cluster.addr(0))]);
        let mut nobody = as_user("other").await;
        assert_refused(get(&nobody, "app/1").await, &Status::PERMISSION_DENIED);
        assert_refused(nobody.log_in("client", "hush").await, &Status::WRONG_LOGIN);
    });
    cluster.terminate(0);
    let lines = audit::lines(&log).join("\n");
    for line in [
        "write ok etcd client vkv.put app/1",
        "denial failed etcd client vkv.put k key",
        "login failed etcd certificate other no user has this name",
        "login failed etcd client password",
    ] {
        assert!(lines.contains(line) && !lines.contains("hush"), "{line} is not in {lines}");
    }
}
