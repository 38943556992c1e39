//! Tests encryption between members by inspecting their network traffic, and tests rolling changes
//! of secrets and certificates.

use std::fs;
use std::path::Path;

use crate::cluster::{Cluster, JoinMode};
use crate::gate::GatedProxy;
use crate::patience::{LONG, until};

fn file(name: &str) -> String {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/tls/tests/data");
    data.join(name).display().to_string()
}

/// Creates a cluster without nodes. Nodes that are added later share `secret`, if there is one.
fn sharing(secret: Option<&str>) -> Cluster {
    let mut cluster = Cluster::empty(&[]);
    if let Some(secret) = secret {
        let path = cluster.dir().join("secret");
        fs::write(&path, secret).unwrap();
        cluster.give_all(&["--cluster-secret-file", &path.display().to_string()]);
    }
    cluster
}

#[test]
fn members_with_a_secret_encrypt_what_they_send() {
    for secret in [None, Some("a secret of thirty-odd characters")] {
        let mut cluster = sharing(secret);
        cluster.add(JoinMode::Bootstrap);
        let first = cluster.addr(0).to_owned();
        let node = cluster.plan(&["--join", &first]);
        let gate = GatedProxy::to(cluster.addr(node));
        cluster.recipe_mut(node).flags.extend(["--advertise".to_owned(), gate.addr.clone()]);
        cluster.restart(node);
        cluster.wait_for_voters(2);
        cluster.tell(0, &["SET", "k", "what nobody else must know"]);
        cluster.wait_until_equal();
        assert!(gate.has_heard(b"QUORATE"), "the members do not use the proxy");
        let is_readable = gate.has_heard(b"what nobody else must know");
        assert_eq!(is_readable, secret.is_none(), "with {secret:?}");
    }
}

#[test]
fn the_secret_is_changed_node_by_node_and_then_the_old_one_is_refused() {
    let mut cluster = sharing(Some("a secret of thirty-odd characters"));
    cluster.add(JoinMode::Bootstrap);
    cluster.add(JoinMode::Join);
    cluster.add(JoinMode::Join);
    cluster.wait_for_voters(3);
    let [old, new] = ["secret", "new"].map(|name| cluster.dir().join(name).display().to_string());
    fs::write(&new, "another secret of thirty-odd characters").unwrap();
    let restart = |cluster: &mut Cluster, node, [own, accepted]: [&str; 2]| {
        cluster.recipe_mut(node).set(&["--cluster-secret-file", own]);
        cluster.recipe_mut(node).set(&["--accepted-cluster-secret-file", accepted]);
        assert_eq!(cluster.terminate(node).code(), Some(0));
        cluster.restart(node);
    };
    for files in [[&*old, &new], [&new, &old], [&new, &new]] {
        for node in 0..3 {
            restart(&mut cluster, node, files);
            cluster.wait_until_ready();
            cluster.tell(node, &["INCR", "steps"]);
        }
    }
    assert_eq!(cluster.ask::<i64>(0, &["GET", "steps"]), 9);
    restart(&mut cluster, 2, [&old, &old]);
    cluster.wait_for_log(2, "another cluster secret");
}

#[test]
fn certificates_between_members_are_introduced_node_by_node_and_then_required() {
    let mut cluster = sharing(Some("a secret of thirty-odd characters"));
    cluster.add(JoinMode::Bootstrap);
    cluster.add(JoinMode::Join);
    cluster.add(JoinMode::Join);
    cluster.wait_for_voters(3);
    let (certificate, key, ca) = (file("server.pem"), file("server.key"), file("authority.pem"));
    let shown = ["--peer-cert", &certificate, "--peer-key", &key];
    for flags in [&shown[..], &["--peer-ca", &ca]] {
        for node in 0..3 {
            cluster.recipe_mut(node).set(flags);
            assert_eq!(cluster.terminate(node).code(), Some(0));
            cluster.restart(node);
            cluster.wait_until_ready();
            cluster.tell(node, &["INCR", "steps"]);
        }
    }
    assert_eq!(cluster.ask::<u64>(0, &["GET", "steps"]), 6);
    until("all are linked", LONG, || {
        let status = cluster.status(cluster.leader())?;
        let alive = status.names().iter().filter(|name| status.is_alive(name)).count();
        if alive == 3 { Ok(()) } else { Err(format!("{alive} members are alive")) }
    });
    // These nodes know the secret, but have no certificate or a certificate from another CA.
    let (certificate, key) = (file("intruder.pem"), file("intruder.key"));
    for (flags, why) in [
        (&[][..], "it requires a certificate"),
        (
            &["--peer-cert", &certificate, "--peer-key", &key],
            "the peer rejected the local certificate",
        ),
    ] {
        let stranger = cluster.add_with_flags(JoinMode::Join, flags);
        cluster.wait_for_log(stranger, &format!("the connection can't be encrypted: {why}"));
        assert_eq!(cluster.status(stranger).unwrap().text("/role"), "waiting");
        cluster.kill(&[stranger]);
    }
}
