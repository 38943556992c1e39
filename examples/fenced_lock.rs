//! Protects an external resource with a lock and a fencing token.
//!
//! A lock alone is not sufficient, because a process can be paused after checking the lock and
//! resume after its lease has expired. Therefore, every request to the resource carries the lock's
//! token, and the resource rejects any token that is lower than the highest token it has seen.
//!
//! `cargo run --example fenced_lock`

#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use quorate::Builder;
use quorate::versioned::{LeaseRevoke, Op, Put, Txn};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// If the holder crashes, the lock is released after this time.
const TTL: Duration = Duration::from_secs(30);

/// The resource that the lock protects. Any system that can store the highest token would work.
#[derive(Default)]
struct Ledger {
    highest: i64,
    lines: Vec<String>,
}

impl Ledger {
    fn write(&mut self, token: i64, line: &str) -> Result<(), String> {
        if token < self.highest {
            return Err(format!("rejected {line:?}: the fencing token is stale"));
        }
        self.highest = token;
        self.lines.push(line.to_owned());
        Ok(())
    }
}

async fn share() -> Outcome {
    let node = Builder::new("n1").in_memory().start().await?;
    let keys = node.versioned();
    let mut ledger = Ledger::default();

    let alice = keys.lock("ledger", TTL).await?;
    assert!(keys.try_lock("ledger", TTL, Duration::ZERO).await?.is_none(), "alice holds the lock");
    ledger.write(alice.token(), "alice was here")?;

    // Revoke Alice's lease to simulate a long pause. Bob can then acquire the lock.
    keys.execute(&LeaseRevoke { id: alice.lease().id() }).await?;
    let bob = keys.lock("ledger", TTL).await?;
    ledger.write(bob.token(), "bob was here")?;

    // Alice resumes her work, but the ledger rejects her stale token.
    println!("{}", ledger.write(alice.token(), "alice again").expect_err("a stale token"));
    assert_eq!(ledger.lines, ["alice was here", "bob was here"]);

    // Writes to versioned keys need no token, because a transaction can check that the lock is
    // held.
    let success = vec![Op::Put(Put::new("balance", "0"))];
    let txn = Txn { compare: vec![alice.is_held()], success, failure: Vec::new() };
    assert!(!keys.execute(&txn).await?.succeeded);

    // A real application awaits `lost` concurrently with its work, and cancels the work when the
    // lock is lost.
    alice.lost().await;
    assert!(!alice.release().await?, "alice has lost the lock");
    assert!(bob.release().await?);
    Ok(node.shutdown().await?)
}

fn main() -> Outcome {
    quorate::blocking::run(share())
}

#[test]
fn a_write_by_a_former_lock_holder_is_fenced_off() {
    main().expect("the example succeeds");
}
