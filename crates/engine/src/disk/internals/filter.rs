//! Queries a table's Bloom filter, which rules out keys that the table does not contain.
//!
//! A lookup of a new key checks the filters of all runs in the first level. There are dozens, and
//! nearly all checks are negative. The filters of `lsm-tree` parse their header on every lookup and
//! probe sequentially. This implementation parses the header once. A caller first probes two bits
//! in each of many filters, which the CPU can do in parallel ([`BloomFilter::is_likely`]), and then
//! probes all bits in the few remaining filters.

use std::fs::File;
use std::sync::Arc;

use lsm_tree::table::{Block, BlockHandle, IndexBlock};
use lsm_tree::{CompressionType, Table, UserKey, UserValue};

/// The header of the tree's format: a magic number, the kind of the filter and that of its hash (0,
/// 0: a Bloom filter over XXH3); then how many bits it has, and how many of them each key sets.
const HEAD: [u8; 6] = [b'L', b'S', b'M', 3, 0, 0];

/// A Bloom filter, held in memory with its header already parsed.
#[derive(Clone)]
pub(super) struct BloomFilter {
    block: UserValue,
    bits: u64,
    /// 2^128 divided by [`Self::bits`], rounded up.
    inverse: u128,
    hashes: u64,
}

/// Where the bits of the filter begin.
const BITS_AT: usize = HEAD.len() + 16;

/// The filter partitions of one table, in key order. Each partition except the last is paired with
/// its last key.
#[derive(Clone)]
pub(super) struct FilterPartitions(Arc<[(Option<UserKey>, BloomFilter)]>);

/// Where the filters of `table` are in its `file`.
fn places(table: &Table, file: &File) -> Option<Vec<(Option<UserKey>, BlockHandle)>> {
    let Some(index) = table.regions.filter_tli else {
        return Some(vec![(None, table.regions.filter?)]);
    };
    let index = IndexBlock::new(Block::from_file(file, index, CompressionType::None).ok()?);
    let mut places = Vec::new();
    for part in index.iter() {
        let end = index.as_slice().get(part.end_key.0..part.end_key.1);
        // A partition's end key must be uncompressed: a suffix would select the wrong partition.
        let end = end.filter(|_| part.prefix.is_none())?;
        places.push((Some(end.into()), BlockHandle::new(part.offset, part.size)));
    }
    places.last_mut()?.0 = None;
    Some(places)
}

impl FilterPartitions {
    /// Reads the filters of `table`. Returns `None` if they are missing, in another format, or
    /// unreadable. A read error is ignored here, and reported when the table itself is read.
    pub(super) fn of(table: &Table) -> Option<Self> {
        #[expect(clippy::disallowed_methods, reason = "the engine's own directory")]
        let file = File::open(&*table.path).ok()?;
        let read = |(end, place)| {
            let block = Block::from_file(&file, place, CompressionType::None).ok()?;
            Some((end, BloomFilter::decode(block.data)?))
        };
        places(table, &file)?.into_iter().map(read).collect::<Option<_>>().map(Self)
    }

    /// The memory that the filters of `table` take.
    pub(super) fn bytes_of(table: &Table) -> u64 {
        let places = table.regions.filter.iter().chain(&table.regions.filter_tli);
        places.map(|place| u64::from(place.size())).sum()
    }

    /// The filter, if there is only one.
    pub(super) fn only(&self) -> Option<BloomFilter> {
        if let [(_, filter)] = &*self.0 { Some(filter.clone()) } else { None }
    }

    /// Returns false if `key`, whose hash is `hash`, is definitely not in the table.
    pub(super) fn may_have(&self, key: &[u8], hash: u64) -> bool {
        let at = self.0.partition_point(|(end, _)| end.as_deref().is_some_and(|end| end < key));
        self.0.get(at).is_none_or(|(_, filter)| filter.may_have(hash))
    }
}

impl BloomFilter {
    fn decode(block: UserValue) -> Option<Self> {
        let numbers = block.strip_prefix(&HEAD[..])?;
        let (bits, numbers) = numbers.split_first_chunk()?;
        let (hashes, map) = numbers.split_first_chunk()?;
        let (bits, hashes) = (u64::from_le_bytes(*bits), u64::from_le_bytes(*hashes));
        let has_space = bits > 1 && bits.div_ceil(8) <= map.len() as u64;
        if !has_space || bits > u64::from(u32::MAX) || hashes < 2 {
            return None;
        }
        let inverse = u128::MAX / u128::from(bits) + 1;
        Some(Self { block, bits, inverse, hashes })
    }

    /// `hash` modulo [`Self::bits`], without a division, which would take most of a lookup's time
    /// (Lemire et al., "Faster Remainder by Direct Computation", 2019; exact, because the divisor
    /// is below 2^32 and the other number below 2^64).
    fn place(&self, hash: u64) -> u64 {
        let fraction = self.inverse.wrapping_mul(u128::from(hash));
        let (high, low) = (fraction >> 64, fraction & u128::from(u64::MAX));
        let bits = u128::from(self.bits);
        let place = (high * bits + ((low * bits) >> 64)) >> 64;
        u64::try_from(place).unwrap_or(0)
    }

    fn has_bit(&self, hash: u64) -> bool {
        let at = self.place(hash);
        let byte = usize::try_from(at / 8).ok().and_then(|at| self.block.get(BITS_AT + at));
        // A missing byte counts as a set bit, so that no key is wrongly ruled out.
        byte.is_none_or(|byte| byte & (0x80 >> (at % 8)) != 0)
    }

    /// Checks only two bits, and returns false if the key with this hash is definitely not in the
    /// table.
    pub(super) fn is_likely(&self, hash: u64) -> bool {
        self.has_bit(hash) & self.has_bit(hash.wrapping_add(second(hash)))
    }

    /// Returns false if the key with this hash is definitely not in the table.
    fn may_have(&self, hash: u64) -> bool {
        let (mut first, mut step) = (hash, second(hash));
        (1..=self.hashes).all(|nth| {
            let there = self.has_bit(first);
            first = first.wrapping_add(step);
            step = step.wrapping_mul(nth);
            there
        })
    }
}

/// The tree's second hash, derived from the first one.
fn second(hash: u64) -> u64 {
    (hash >> 32).wrapping_mul(0x517c_c1b7_2722_0a95)
}

#[cfg(test)]
mod tests {
    use lsm_tree::config::BloomConstructionPolicy;
    use lsm_tree::table::filter::standard_bloom::{Builder, StandardBloomFilterReader};
    use lsm_tree::{AbstractTree, Config, SequenceNumberCounter};

    use super::*;

    #[test]
    fn the_filter_agrees_with_the_lsm_tree_filter() {
        for keys in [1_u16, 2, 7, 1000, 30_000] {
            let hash = |key: u64| Builder::get_hash(&key.to_be_bytes());
            let mut builder = BloomConstructionPolicy::BitsPerKey(10.0).init(usize::from(keys));
            let keys = u64::from(keys);
            (0..keys).for_each(|key| builder.set_with_hash(hash(key)));
            let bytes = builder.build();
            let tree = StandardBloomFilterReader::new(&bytes).unwrap();
            let ours = BloomFilter::decode(UserValue::from(&bytes)).unwrap();
            let mut likely = 0;
            for key in 0..2 * keys + 10_000 {
                let there = tree.contains_hash(hash(key));
                assert!(there || key >= keys);
                assert_eq!(ours.may_have(hash(key)), there, "{key} of {keys}");
                assert!(!there || ours.is_likely(hash(key)), "{key} of {keys}");
                likely += u64::from(ours.is_likely(hash(key)));
            }
            assert!(likely < keys + 10_000, "it says nothing: {likely} of {}", 2 * keys + 10_000);
        }
    }

    #[test]
    fn a_partitioned_bloom_filter_has_no_false_negatives_and_few_false_positives() {
        let dir = tempfile::tempdir().unwrap();
        let counter = SequenceNumberCounter::default;
        let tree = Config::new(dir.path(), counter(), counter()).open().unwrap();
        for key in (0..40_000_u32).step_by(2) {
            tree.insert(key.to_be_bytes(), "v", 0);
        }
        tree.flush_active_memtable(0).unwrap();
        tree.major_compact(1 << 30, 0).unwrap();
        let version = tree.current_version();
        let filters = FilterPartitions::of(version.iter_tables().next().unwrap()).unwrap();
        assert!(filters.0.len() > 3 && filters.only().is_none());
        let may_have = |key: &u32| {
            let key = key.to_be_bytes();
            filters.may_have(&key, Builder::get_hash(&key))
        };
        assert_eq!((0..40_000).step_by(2).filter(may_have).count(), 20_000);
        assert!((1..40_000).step_by(2).filter(may_have).count() < 600);
    }

    #[test]
    fn a_filter_in_another_format_is_not_decoded() {
        let mut builder = BloomConstructionPolicy::BitsPerKey(10.0).init(100);
        builder.set_with_hash(7);
        let bytes = builder.build();
        assert!(BloomFilter::decode(UserValue::from(&bytes)).is_some());
        for at in 0..6 {
            let mut other = bytes.clone();
            other[at] ^= 1;
            assert!(BloomFilter::decode(UserValue::from(&other)).is_none(), "byte {at}");
        }
        assert!(BloomFilter::decode(UserValue::from(&bytes[..bytes.len() - 1])).is_none());
        assert!(BloomFilter::decode(UserValue::from(&bytes[..10])).is_none());
    }
}
