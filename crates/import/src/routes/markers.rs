//! Chooses the names of an import's own keys, which must lie in the namespace and the slots of a
//! route. A marker key directs a transaction to its shard.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use quorate_api::namespace::{NamespaceId, Namespaces};
use quorate_api::scope::Scope;
use quorate_api::slot::{SLOTS, slot};

use super::OWN_PREFIX;

/// About 110,000 consecutive numbers suffice to reach every slot.
const TAG_ATTEMPTS_MAX: u32 = 1_000_000;

/// For each slot, the lowest number that hashes to that slot.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut lowest = BTreeMap::new();
    for number in 0_u32.. {
        lowest.entry(slot(number.to_string().as_bytes())).or_insert(number);
        if lowest.len() == usize::from(SLOTS) {
            break;
        }
    }
    lowest.into_values().collect()
});

/// The import's own keys for one route and database.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MarkerKeys {
    /// Every key that begins with these bytes is in the route's namespace.
    stem: Vec<u8>,
    /// The hash tags for the route's first and last slot. A transaction reads both marker keys, so
    /// it is refused once a split has divided the slots. If `stem` affects the hash, the tags may
    /// select any slot of the route.
    tags: [String; 2],
}

impl MarkerKeys {
    /// Returns `None` if `namespace` can have no key with one of `slots` in the database `db`.
    pub(super) fn find(
        table: &Namespaces,
        (namespace, db): (NamespaceId, u8),
        slots: Option<&RangeInclusive<u16>>,
    ) -> Option<Self> {
        let prefixes = table.prefixes().iter().filter(|(prefix, _)| prefix.db() == db);
        let starts = prefixes.map(|(prefix, _)| prefix.bytes()).chain([&b""[..]]);
        starts.filter(|start| table.of_key(db, start) == namespace).find_map(|start| {
            let stem = stem_under(table, db, start)?;
            let tags = match slots {
                Some(slots) => tags_in(table, db, &stem, slots)?,
                None => ["{databases}"; 2].map(str::to_owned),
            };
            Some(Self { stem, tags })
        })
    }

    pub(super) fn keys(&self) -> [Vec<u8>; 2] {
        self.tags.each_ref().map(|tag| [self.stem.as_slice(), tag.as_bytes()].concat())
    }

    /// Returns a key on the route. The key contains `label`, unless that could change the slot.
    pub(super) fn labeled_key(&self, label: &str) -> Vec<u8> {
        let label = if self.stem.contains(&b'{') { "" } else { label };
        let [tag, _] = &self.tags;
        [self.stem.as_slice(), label.as_bytes(), tag.as_bytes()].concat()
    }
}

/// Appends [`OWN_PREFIX`] to `start`. If the result overlaps a longer prefix of another namespace,
/// one byte is inserted between the two parts.
fn stem_under(table: &Namespaces, db: u8, start: &[u8]) -> Option<Vec<u8>> {
    let namespace = table.of_key(db, start);
    let fillers = [None].into_iter().chain((b'0'..=u8::MAX).chain(0..b'0').map(Some));
    fillers
        .map(|filler: Option<u8>| [start, filler.as_slice(), OWN_PREFIX.as_bytes()].concat())
        .find(|stem| table.under(db, stem).into_iter().eq([namespace]))
}

fn tags_in(
    table: &Namespaces,
    db: u8,
    stem: &[u8],
    slots: &RangeInclusive<u16>,
) -> Option<[String; 2]> {
    let tag = |number: u32| format!("{{{number}}}");
    if !stem.contains(&b'{') {
        let of_slot = |slot: u16| TAGS.get(usize::from(slot)).copied().map(tag);
        return Some([of_slot(*slots.start())?, of_slot(*slots.end())?]);
    }
    // A complete hash tag in the stem fixes the slot, so further attempts would be useless.
    let is_fixed =
        table.scope_under(db, stem).is_some_and(|full| matches!(full.scope, Scope::Slots { .. }));
    let attempts = if is_fixed { 1 } else { TAG_ATTEMPTS_MAX };
    let is_in_slots = |tag: &String| slots.contains(&slot(&[stem, tag.as_bytes()].concat()));
    let found = (0..attempts).map(tag).find(is_in_slots)?;
    Some([found.clone(), found])
}
