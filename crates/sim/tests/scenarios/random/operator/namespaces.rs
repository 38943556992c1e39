//! Adds namespace splits, spreading and changes of the cache list to the random operator.

use quorate_sim::world::Random;

use super::fleet::TestCluster;
use super::{ALL_OPERATIONS, Operation, Profile, play};
use crate::random::check_seeds;

/// Nested prefixes of the keys that the fleet's client writes, and an unused database.
const PREFIXES: [&str; 6] = ["0/<key", "0/<key 1", "0/<key 10", "0/<key 2", "0/<key 3", "3/"];

const NAMESPACES: Profile = Profile {
    // With two initial shards, every prefix in database 0 would be refused.
    shards: &[0, 0, 1],
    operations: &[
        Operation::SplitNamespace,
        Operation::SplitNamespace,
        Operation::SplitNamespace,
        Operation::SpreadNamespace,
        Operation::SpreadNamespace,
        Operation::ChangeCaches,
        Operation::ChangeCaches,
        Operation::Split,
        Operation::Join,
        Operation::Remove,
        Operation::Balance,
        Operation::Cancel,
        Operation::Backup,
    ],
    ..ALL_OPERATIONS
};

/// Requests a namespace with `shards` shards for a random prefix.
pub(super) fn split(fleet: &mut TestCluster, random: &mut Random, shards: u16) {
    let prefix = *random.pick(&PREFIXES).unwrap();
    fleet.send_words(random, &["NAMESPACE", &shards.to_string(), prefix]);
}

/// Adds or removes a cache. The fleet has no eviction policy, so all keys must remain.
pub(super) fn change_caches(fleet: &mut TestCluster, random: &mut Random) {
    let prefix = *random.pick(&PREFIXES).unwrap();
    let change = if random.one_in(3) { "REMOVE" } else { "ADD" };
    fleet.send_words(random, &["CACHE", change, prefix]);
}

#[test]
fn interrupted_operations_on_namespaces_and_caches_finish() {
    check_seeds(4, |seed| play(&NAMESPACES, seed));
}
