//! Tests that a full store never evicts versioned keys but lets clients free their memory, and that
//! a blocking `VKV.CHANGES` skips any number of changes to other keys.

use std::time::Duration;

use quorate_sim::resp::Frame;

use crate::long::ENGINES;
use crate::memory::{is_oom, limited, send};
use crate::sim::{Sim, ok};

fn say(sim: &mut Sim, number: u64, line: &str) -> Frame {
    send(sim, number, [line.to_owned()]).remove(0)
}

/// The `nth` field of a reply; the revision is the first.
fn field(reply: &Frame, nth: usize) -> &Frame {
    let Frame::Array(fields) = reply else { panic!("{reply:?}") };
    &fields[2 * nth + 1]
}

#[test]
fn a_full_store_evicts_no_versioned_key_and_lets_clients_free_its_memory() {
    for engine in ENGINES {
        let (mut sim, _) = limited(engine);
        assert_eq!(say(&mut sim, 2, "CONFIG SET maxmemory-policy allkeys-random"), ok());
        say(&mut sim, 2, "VKV.LEASE GRANT 9999 ID 1");
        let value = "v".repeat(100_000);
        let put = |n: i64| format!("VKV.PUT k{}/{n} {value} LEASE {}", n % 2, n % 2);
        let stored = (0..200).find(|n| is_oom(&say(&mut sim, 2, &put(*n)))).unwrap();
        for line in ["VKV.LEASE GRANT 5", "VKV.TXN THEN PUT a b"] {
            assert!(is_oom(&say(&mut sim, 2, line)), "{engine:?}: {line}");
        }
        let count = say(&mut sim, 2, "VKV.RANGE k PREFIX COUNTONLY");
        assert_eq!(field(&count, 1), &Frame::Int(stored), "{engine:?}");
        let compact = format!("VKV.COMPACT {}", stored + 3);
        let lines = ["VKV.LEASE KEEPALIVE 1", "VKV.TXN THEN DEL k0 PREFIX", "VKV.LEASE REVOKE 1"];
        let lines = lines.into_iter().map(str::to_owned).chain([compact]);
        for (reply, revision) in send(&mut sim, 2, lines).iter().zip([1, 2, 3, 3]) {
            assert_eq!(field(reply, 0), &Frame::Int(stored + revision), "{engine:?}");
        }
        let is_taken = (0..100).any(|_| {
            sim.run_for(Duration::from_millis(100));
            !is_oom(&say(&mut sim, 2, &put(0)))
        });
        assert!(is_taken, "{engine:?}");
    }
}

#[test]
fn a_blocking_vkv_changes_call_skips_changes_to_other_keys() {
    let mut sim = Sim::new(1, 3);
    // Write more changes than a single read examines.
    send(&mut sim, 1, (0..1200).map(|n| format!("VKV.PUT other {n}")));
    let asked = sim.begin(2, &[&["VKV.CHANGES", "mine", "FROM", "2", "BLOCK", "0"]]);
    sim.run_for(Duration::from_millis(200));
    for line in ["VKV.PUT other v", "VKV.PUT mine v"] {
        say(&mut sim, 3, line);
    }
    let (reply, _) = sim.answers(asked).remove(0);
    assert_eq!(field(&reply, 1), &Frame::Int(1204));
    assert!(matches!(field(&reply, 2), Frame::Array(events) if events.len() == 1), "{reply:?}");
}
