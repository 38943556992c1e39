//! Tests that a node that is still loading its data after a restart responds to clients and reports
//! that it is not ready.

use std::time::{Duration, Instant};

use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES};
use crate::http;
use crate::patience::{LONG, check_time, until};
use crate::strace;
use crate::users::nodes::wait_until_serving;

/// A command prefix that delays every file read from startup on, to simulate loading a large data
/// set.
const SLOWLY: [&str; 9] = [
    "strace",
    "-D",
    "-f",
    "-qq",
    "--output=/dev/null",
    "-e",
    "trace=pread64",
    "-e",
    "inject=pread64:delay_enter=100000",
];
/// The default probe timeout of orchestrators.
const PROBE: Duration = Duration::from_secs(1);

#[test]
fn a_loading_node_is_live_and_reports_that_it_is_not_ready() {
    if !strace::is_permitted() {
        return;
    }
    for engine in ENGINES {
        let mut cluster = Cluster::with_flags(1, engine);
        for n in 0..20 {
            cluster.tell(0, &["SET", &format!("k{n}"), &"v".repeat(10_000)]);
        }
        // On a busy machine, the node may finish loading before the first request.
        assert!((0..5).any(|_| is_told_at_a_restart(&mut cluster)), "nobody was told");
    }
}

fn is_told_at_a_restart(cluster: &mut Cluster) -> bool {
    cluster.kill(&[0]);
    cluster.recipe_mut(0).wrapper = SLOWLY.map(str::to_owned).to_vec();
    cluster.restart(0);
    let addr = cluster.addr(0).to_owned();
    let mut early =
        until("the port is open", LONG, || connect(&addr).map_err(|error| error.to_string()));
    let mut told = 0;
    until("the node is ready", LONG, || {
        let asked = Instant::now();
        let live = http::get(&addr, "/livez").unwrap();
        assert_eq!(live.status, 200);
        check_time("the liveness probe", asked.elapsed(), PROBE);
        let value = http::get(&addr, "/v1/kv/k0").unwrap();
        let range = http::request(&addr, "POST /v3/kv/range", &[], b"{}").unwrap();
        let pong = command(&["PING"]).query::<String>(&mut early);
        let ready = http::get(&addr, "/readyz").unwrap();
        if ready.text().contains("reading its data back") {
            // The node was loading during all of these requests.
            assert_eq!((value.status, ready.status), (503, 503));
            assert!(value.text().contains("reading its data back"), "{}", value.text());
            assert_eq!((range.status, &range.json()["code"]), (503, &14.into()), "as in etcd");
            assert!(pong.unwrap_err().to_string().contains("reading its data back"));
            told += 1;
        }
        if ready.status == 200 { Ok(()) } else { Err(ready.text()) }
    });
    // A client that connected during loading is served afterwards.
    let length: usize = command(&["STRLEN", "k19"]).query(&mut early).unwrap();
    assert_eq!(length, 10_000);
    told > 0
}

#[test]
fn a_follower_serves_no_anonymous_client_before_it_has_replayed_the_password() {
    if !strace::is_permitted() {
        return;
    }
    let mut cluster = Cluster::with_flags(3, ENGINES[0]);
    let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
    // The replay must last longer than the search for the leader.
    for n in 0..50 {
        cluster.tell(leader, &["SET", &format!("k{n}"), &"v".repeat(1 << 20)]);
    }
    cluster.tell(leader, &["ACL", "SETUSER", "default", ">stored"]);
    wait_until_serving(&cluster, follower, "stored");
    cluster.recipe_mut(follower).wrapper = SLOWLY.map(str::to_owned).to_vec();

    let addr = cluster.addr(follower).to_owned();
    let error_of = |request: &[&[&str]]| -> Result<String, String> {
        let mut link = connect(&addr).map_err(|error| error.to_string())?;
        link.set_read_timeout(Some(LONG)).unwrap();
        let results = Vec::from_iter(request.iter().map(|words| command(words).exec(&mut link)));
        Ok(results.last().unwrap().as_ref().expect_err("a stranger was served").to_string())
    };
    // Restart the follower for each request, so that each is the first request after the node has
    // loaded its data.
    for request in [&[&["CONFIG", "GET", "dir"][..]][..], &[&["READONLY"], &["STRLEN", "k0"]]] {
        cluster.kill(&[follower]);
        cluster.restart(follower);
        until("the follower requires the password", LONG, || {
            let error = error_of(request)?;
            if error.contains("NOAUTH") { Ok(()) } else { Err(error) }
        });
    }
}
