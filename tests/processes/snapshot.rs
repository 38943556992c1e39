//! Tests that a node catches up from a snapshot when the other members have already discarded the
//! log entries that it needs.

mod slow_link;

use std::time::{Duration, Instant};

use self::slow_link::SlowLink;
use crate::cluster::Cluster;
use crate::patience::{measured, say, until};
use crate::quorate;
use crate::writer::WriteLoad;

/// The log retains 1,024 entries before a snapshot, and writing that many sequentially is slow.
const LIMIT: Duration = Duration::from_secs(90);

#[test]
fn a_follower_that_was_away_for_long_catches_up_by_a_snapshot_under_load() {
    let mut cluster = Cluster::with_flags(3, &["--snapshot-log-size", "16kb"]);
    let load = WriteLoad::start(&cluster, 3);
    load.go_on(20);
    let follower = cluster.followers()[0];
    let have = cluster.status(follower).unwrap().number("/log/last");
    cluster.kill(&[follower]);
    until("the logs no longer reach back to the dead", LIMIT, || {
        for node in cluster.running() {
            let first = cluster.status(node)?.number("/log/first");
            if first <= have + 100 {
                return Err(format!("a log begins at {first}, the dead ends at {have}"));
            }
        }
        Ok(())
    });
    let started = Instant::now();
    cluster.restart(follower);
    until("the follower installs a snapshot", LIMIT, || {
        let status = cluster.status(follower)?;
        match status.number("/snapshot/installed") {
            0 => Err(format!("{status:?}")),
            _ => Ok(()),
        }
    });
    measured("a restarted node had installed a snapshot after", &started.elapsed());
    cluster.wait_until_ready();
    measured("and was ready after", &started.elapsed());
    load.go_on(50);
    let ledger = load.stop();
    say(&ledger.summary());
    ledger.verify(&cluster);
    // The state installed from the snapshot must survive a crash.
    cluster.kill(&[follower]);
    cluster.restart(follower);
    cluster.wait_until_ready();
    ledger.verify(&cluster);
}

/// The log retains 1,024 entries for slightly lagging members, which would take gigabytes with
/// large values.
#[test]
fn a_log_of_large_values_is_truncated_by_size() {
    const VALUES: u64 = 60;
    let cluster = Cluster::with_flags(1, &["--snapshot-log-size", "8mb"]);
    let value = "v".repeat(1 << 20);
    for step in 0..VALUES {
        cluster.tell(0, &["SET", &format!("key{}", step % 2), &value]);
    }
    // The log may hold 8 MiB after the last snapshot, 2 MiB before it, and the writes made during
    // the snapshot.
    until("the log is cut", LIMIT, || {
        let status = cluster.status(0)?;
        let (first, last) = (status.number("/log/first"), status.number("/log/last"));
        if last - first < VALUES / 2 { Ok(()) } else { Err(format!("{first} to {last}")) }
    });
}

/// The test paces its writes by the link's progress, so on any machine the link is twice as fast as
/// the writes. During the snapshot transfer, the test writes five times as much as the log normally
/// retains.
#[test]
fn a_new_member_joins_on_disk_with_one_snapshot_over_a_link_twice_as_fast_as_the_writes() {
    const VALUE_BYTES: u64 = 128 * 1024;
    let mut cluster = Cluster::with_flags(1, &["--engine", "disk", "--snapshot-log-size", "1mb"]);
    let value = "v".repeat(usize::try_from(VALUE_BYTES).unwrap());
    (0..80).for_each(|key| cluster.tell(0, &["SET", &format!("key{key}"), &value]));
    let seed = cluster.addr(0).to_owned();
    let new = cluster.plan(&["--join", &seed]);
    let link = SlowLink::to(cluster.addr(new), 4 << 20);
    cluster.recipe_mut(new).set(&["--peer-advertise", &link.addr]);
    cluster.restart(new);
    let mut written = 0;
    until("the new member votes, and has all", LIMIT, || {
        while written < link.carried_bytes() / VALUE_BYTES / 2 {
            cluster.tell(0, &["SET", &format!("key{}", written % 80), &value]);
            written += 1;
        }
        let status = cluster.status(0)?;
        let has_all = status.member("n2").is_some_and(|it| it["voter"] == true && it["lag"] == 0);
        if has_all { Ok(()) } else { Err(format!("{status:?}")) }
    });
    cluster.wait_until_equal();
    assert_eq!(cluster.status(new).unwrap().number("/snapshot/installed"), 1);
    assert!(written >= 40, "{written} writes");
}

#[test]
fn status_and_doctor_say_on_every_node_that_a_member_has_too_little_memory_for_the_data() {
    let mut cluster = Cluster::with_flags(3, &["--engine", "memory", "--snapshot-log-size", "1mb"]);
    // A new node with this limit would be rejected, so restart an existing member with the limit.
    let small = 2;
    let last = cluster.status(small).unwrap().number("/log/last");
    cluster.kill(&[small]);
    let value = "v".repeat(1 << 20);
    (0..42).for_each(|key| cluster.tell(0, &["SET", &format!("key{key}"), &value]));
    for node in cluster.running() {
        until("the absent member needs a snapshot with all keys", LIMIT, || {
            cluster.tell(0, &["SET", "key0", &value]);
            let first = cluster.status(node)?.number("/log/first");
            if first > last + 50 { Ok(()) } else { Err(format!("the log begins at {first}")) }
        });
    }
    cluster.recipe_mut(small).set(&["--max-memory", "1mb"]);
    cluster.restart(small);
    crate::alarms::shows(&cluster, "not-catching-up", "n3 does not catch up", || ());
    until("it says why", LIMIT, || {
        let status = quorate::run(&["status", "--addr", cluster.addr(small)]).out;
        if status.contains("member's max-memory") { Ok(()) } else { Err(status) }
    });
    cluster.recipe_mut(small).set(&["--max-memory", "200mb"]);
    cluster.restart_after_kill(small);
    cluster.wait_for_voters(3);
    crate::alarms::has_ended(&cluster, "not-catching-up");
}
