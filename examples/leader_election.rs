//! Programs elect one of themselves, and others follow who that is.
//!
//! Each candidate has a node of its own. When the leading one dies with its node, its lease ends
//! and the next candidate leads. (The nodes elect a leader, too, which programs need not know.)
//!
//! `cargo run --example leader_election`

#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use quorate::testkit::Cluster;
use quorate::versioned::Observer;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// How long a leader may be silent. It must be longer than an election among the nodes.
const TTL: Duration = Duration::from_secs(10);

/// The value of the next leader.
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

    // A leader can show another value without a new election.
    assert!(ann.proclaim("ann:8080").await?);
    assert_eq!(next_leader(&mut observer).await?, "ann:8080");

    // Ann's node dies. She is told, and Bob leads once her lease has ended.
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
fn one_leads_and_another_takes_over() {
    main().expect("the example succeeds");
}
