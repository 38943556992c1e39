//! Checks that a node reports corruption only if the simulator has corrupted a disk.
//!
//! A node that detects corruption gives up its vote, or refuses to start if it is the only node.
//! After a false alarm, that reaction would discard data needlessly. No combination of kills, power
//! failures, full disks and failed writes or syncs changes acknowledged data, so recovery must
//! distinguish their effects from corruption. See Alagappan et al., *Protocol-aware recovery for
//! consensus-based storage*, 2018, and the rule in `docs/start/guarantees.md` that a node never
//! starts with less data than it has acknowledged.

use std::collections::BTreeMap;

use super::violation::Violation;
use crate::fault::FaultKind;
use crate::fault::kind::FaultCounts;

/// The message that the simulator records when a node finds corruption at startup and knows no
/// other node to fetch its state from.
pub const REFUSED: &str = "not started: damage, and nobody to fetch the state from";
/// The prefixes of the messages that report corruption.
const SAID: &[&str] = &["damage found", REFUSED];

/// Reports a corruption message in `said` if `fault_counts` contains no fault that corrupts a disk.
pub fn check(fault_counts: &FaultCounts, said: &BTreeMap<String, u64>) -> Option<Violation> {
    if FaultKind::ALL.iter().any(|kind| kind.is_damage() && fault_counts.count(*kind) > 0) {
        return None;
    }
    let found = |line: &&String| SAID.iter().any(|words| line.starts_with(words));
    let evidence = said.keys().find(found)?;
    Some(Violation::new("whole", format!("no disk was damaged, and a node says {evidence:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corruption_report_is_accepted_only_if_a_disk_was_corrupted() {
        let said = |words: &str| BTreeMap::from([(words.to_owned(), 1)]);
        let (mut power, mut damage) = (FaultCounts::default(), FaultCounts::default());
        power.add(FaultKind::PowerOffAll);
        damage.add(FaultKind::StrayWrite);
        for words in ["damage found; this node gives up its vote", REFUSED] {
            assert!(check(&power, &said(words)).is_some(), "{words}");
            assert!(check(&damage, &said(words)).is_none(), "{words}");
        }
        assert!(check(&power, &said("snapshot made")).is_none());
    }
}
