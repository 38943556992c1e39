//! A lock with a fencing token.
//!
//! A lock alone is not enough: a process may be paused between "I have it" and what it does then,
//! for longer than its lease lives. So every request to the resource carries the token, and the
//! resource refuses tokens below the highest that it has seen.
//!
//! `cargo run --example fenced_lock`

#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use quorate::Builder;
use quorate::versioned::{LeaseRevoke, Op, Put, Txn};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// The lock of a holder that has died is free after this time.
const TTL: Duration = Duration::from_secs(30);

/// What the lock protects: any store that can remember a number.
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
    let node = Builder::new("n1").start().await?;
    let keys = node.versioned();
    let mut ledger = Ledger::default();

    let alice = keys.lock("ledger", TTL).await?;
    assert!(keys.try_lock("ledger", TTL, Duration::ZERO).await?.is_none(), "alice holds the lock");
    ledger.write(alice.token(), "alice was here")?;

    // Alice's lease ends, as it would if she were paused. Bob gets the lock.
    keys.execute(&LeaseRevoke { id: alice.lease().id() }).await?;
    let bob = keys.lock("ledger", TTL).await?;
    ledger.write(bob.token(), "bob was here")?;

    // Alice goes on where she was. The ledger refuses her.
    println!("{}", ledger.write(alice.token(), "alice again").expect_err("a stale token"));
    assert_eq!(ledger.lines, ["alice was here", "bob was here"]);

    // Versioned keys need no token: a transaction can require the lock.
    let success = vec![Op::Put(Put::new("balance", "0"))];
    let txn = Txn { compare: vec![alice.is_held()], success, failure: Vec::new() };
    assert!(!keys.execute(&txn).await?.succeeded);

    // A program waits for this beside its work, and stops that work when it resolves.
    alice.lost().await;
    assert!(!alice.release().await?, "alice has lost the lock");
    assert!(bob.release().await?);
    Ok(node.shutdown().await?)
}

fn main() -> Outcome {
    quorate::blocking::run(share())
}

#[test]
fn a_late_holder_is_fenced_off() {
    main().expect("the example succeeds");
}
