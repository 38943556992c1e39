//! Tests that a password keeps other nodes out of a cluster that has no cluster secret.

use super::{log_in, say};
use crate::cluster::{Cluster, JoinMode};
use crate::http;
use crate::patience::{LONG, until};

fn password_file(cluster: &Cluster, password: &str) -> String {
    let file = cluster.dir().join(password);
    std::fs::write(&file, password).unwrap();
    file.display().to_string()
}

/// Waits until `node` has written and read a key for a client with `password`.
pub(crate) fn wait_until_serving(cluster: &Cluster, node: usize, password: &str) {
    until("the node is ready", LONG, || {
        let answer = http::get(cluster.addr(node), "/readyz").map_err(|it| it.to_string())?;
        (answer.status == 200).then_some(()).ok_or(answer.text())
    });
    let mut connection = log_in(cluster, node, "default", password);
    until("the node writes", LONG, || say(&mut connection, "INCR n").map_err(|it| it.to_string()));
}

fn assert_refused(cluster: &mut Cluster, flags: &[&str]) {
    let node = cluster.add_with_flags(JoinMode::Join, flags);
    cluster.wait_for_log(node, "admits only nodes that know its password");
    cluster.kill(&[node]);
}

#[test]
fn only_a_node_with_the_password_joins_and_the_password_can_change_node_by_node() {
    let mut cluster = Cluster::empty(&[]);
    let [old, new] = ["old", "new"].map(|password| password_file(&cluster, password));
    for mode in [JoinMode::Bootstrap, JoinMode::Join, JoinMode::Join] {
        let node = cluster.add_with_flags(mode, &["--password-file", &old]);
        wait_until_serving(&cluster, node, "old");
    }
    assert_refused(&mut cluster, &[]);
    assert_refused(&mut cluster, &["--password-file", &new]);
    for node in 0..3 {
        cluster.terminate(node);
        cluster.recipe_mut(node).set(&["--password-file", &new]);
        cluster.restart(node);
        wait_until_serving(&cluster, node, "new");
    }
    assert_refused(&mut cluster, &["--password-file", &old]);
}

#[test]
fn a_password_set_with_acl_setuser_is_required_of_joining_nodes() {
    let mut cluster = Cluster::of(2);
    cluster.tell(0, &["ACL", "SETUSER", "default", ">stored"]);
    wait_until_serving(&cluster, 1, "stored");
    assert_refused(&mut cluster, &[]);
    let file = password_file(&cluster, "stored");
    let node = cluster.add_with_flags(JoinMode::Join, &["--password-file", &file]);
    wait_until_serving(&cluster, node, "stored");
}
