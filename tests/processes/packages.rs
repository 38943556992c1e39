//! Tests that Python packages that store their data in Redis work with Quorate. The test scripts
//! are in `packages/`.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::tool;

const LIMIT: Duration = Duration::from_secs(60);

/// Runs `script` against the leader and a follower, once in each order.
fn does_its_job(module: &str, script: &str) {
    if !tool::is_permitted(&["python3", "-c", &format!("import {module}")]) {
        return;
    }
    let cluster = Cluster::of(3);
    let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
    for [near, far] in [[leader, follower], [follower, leader]] {
        let (near, far) = (cluster.addr(near), cluster.addr(far));
        let said = tool::output_of(&["python3", "-c", script, near, far], "", LIMIT);
        assert!(said.ends_with("all is well\n"), "{said}");
    }
    cluster.wait_until_equal();
}

#[test]
fn the_python_limits_package_enforces_one_rate_limit_across_all_nodes() {
    does_its_job("limits", include_str!("packages/limits.py"));
}

#[test]
fn django_redis_has_one_cache_and_its_locks_on_all_nodes() {
    does_its_job("django_redis", include_str!("packages/django_redis.py"));
}

#[test]
fn the_python_pottery_package_sees_the_same_collections_on_all_nodes() {
    does_its_job("pottery", include_str!("packages/pottery.py"));
}
