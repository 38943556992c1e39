//! A node reports damage only if there was some.
//!
//! A node that finds damage gives up its vote, and a single node refuses to start. That is right if
//! the disk has changed its data. Otherwise it would lose data without need. Neither a kill, nor a
//! power failure, nor a full disk, nor a failed write or sync changes acknowledged data, in
//! whatever combination. So a start must distinguish their traces from damage. (Alagappan et al.,
//! *Protocol-aware recovery for consensus-based storage*, 2018, who distinguish crashes from
//! corruption; `faults.md`, *never starts with less than it once acknowledged*.)

use std::collections::BTreeMap;

use super::violation::Violation;
use crate::fault::FaultKind;
use crate::fault::kind::Tally;

/// The simulator notes this when a node finds damage at its start and knows no other node to fetch
/// its state from.
pub const REFUSED: &str = "not started: damage, and nobody to fetch the state from";
/// The messages of nodes that have found damage.
const SAID: &[&str] = &["damage found", REFUSED];

/// Judges a run by its faults (`tally`) and by its nodes' messages.
pub fn check(tally: &Tally, said: &BTreeMap<String, u64>) -> Option<Violation> {
    if FaultKind::ALL.iter().any(|kind| kind.is_damage() && tally.count(*kind) > 0) {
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
    fn damage_is_no_finding_where_a_disk_was_damaged() {
        let said = |words: &str| BTreeMap::from([(words.to_owned(), 1)]);
        let (mut power, mut damage) = (Tally::default(), Tally::default());
        power.add(FaultKind::PowerOffAll);
        damage.add(FaultKind::StrayWrite);
        for words in ["damage found; this node gives up its vote", REFUSED] {
            assert!(check(&power, &said(words)).is_some(), "{words}");
            assert!(check(&damage, &said(words)).is_none(), "{words}");
        }
        assert!(check(&power, &said("snapshot made")).is_none());
    }
}
