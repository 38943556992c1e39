//! Elects a leader among several instances of an application, and observes the leader changes.
//!
//! Each candidate embeds its own node. When the elected candidate crashes together with its node,
//! its lease expires and the next candidate is elected. This election is independent of the Raft
//! election among the nodes.
//!
//! `cargo run --example leader_election`

#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use quorate::testkit::Cluster;
use quorate::versioned::Observer;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// How long an elected candidate keeps its leadership without renewing its lease. This must be
/// longer than a Raft election.
const TTL: Duration = Duration::from_secs(10);

/// Waits until the observer reports a leader, and returns the value that the leader has published.
async fn next_leader(observer: &mut Observer) -> Outcome<String> {
    loop {
        if let Some(leader) = observer.next().await?.leader {
            return Ok(String::from_utf8_lossy(&leader.value).into_owned());
        }
    }
}

async fn elect() -> Outcome {
    let mut cluster = Cluster::start(3).await?;
    let mut observer = cluster.store("n1").versioned().observe("scheduler").await?;

    let ann = cluster.store("n2").versioned().campaign("scheduler", "ann:80", TTL).await?;
    assert_eq!(next_leader(&mut observer).await?, "ann:80");
    println!("ann leads");

    // The leader can publish a new value without a new election.
    assert!(ann.proclaim("ann:8080").await?);
    assert_eq!(next_leader(&mut observer).await?, "ann:8080");

    // Kill Ann's node. Ann detects the loss, and Bob is elected once her lease has expired.
    cluster.kill("n2");
    ann.lost().await;
    let bob = cluster.store("n3").versioned().campaign("scheduler", "bob:80", TTL).await?;
    assert_eq!(next_leader(&mut observer).await?, "bob:80");
    assert!(bob.token() > ann.token(), "a later leader has a higher token");
    println!("bob leads");

    assert!(bob.release().await?);
    assert_eq!(observer.next().await?.leader, None);
    Ok(())
}

fn main() -> Outcome {
    quorate::blocking::run(elect())
}

#[test]
fn a_second_candidate_takes_over_from_the_elected_leader() {
    main().expect("the example succeeds");
}
