//! Implements a deliberate bug in splits, which verifies that the simulator detects such bugs.

use quorate_api::namespace::Namespaces;
use quorate_api::shards::KeySet;

/// Drops all nested prefixes from the table, so that each key belongs to its shortest prefix.
pub(super) fn by_shortest_prefix(keys: &KeySet) -> KeySet {
    let mut table = Namespaces::whole();
    // A prefix sorts before all prefixes that are nested in it.
    for (prefix, namespace) in keys.namespaces.prefixes().iter() {
        if !table.prefixes().contains(prefix.db(), prefix.bytes()) {
            let added = table.with_namespace(namespace, std::slice::from_ref(prefix));
            table = added.expect("a subset of a valid table is within the limit");
        }
    }
    KeySet { namespaces: table.into(), ..keys.clone() }
}
