//! Models the inode of a simulated file, which holds the cached contents, the durable contents and
//! the unsynced changes.

use std::collections::BTreeSet;

use super::content::Content;
use crate::world::rng::Random;

/// A device writes a sector completely or not at all.
const SECTOR: usize = 512;
/// A kernel writes whole pages to the device.
const PAGE: usize = 4096;

#[derive(Clone, Debug)]
enum Change {
    Write { offset: u64, bytes: Vec<u8> },
    Len(u64),
}

/// What a power failure does to unsynced changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashOutcome {
    /// All changes are kept, as if the cache had just been flushed.
    Kept,
    /// All changes are lost, as if nothing had been flushed yet.
    Lost,
    /// Each change is kept, lost or torn.
    Mixed,
}

impl CrashOutcome {
    pub(crate) fn draw(random: &mut Random) -> Self {
        match random.below(5) {
            0 => Self::Kept,
            1 => Self::Lost,
            _ => Self::Mixed,
        }
    }
}

/// The cached and durable contents of one file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inode {
    /// The content that readers see.
    pub(crate) cached: Content,
    /// The content after a power failure.
    durable: Content,
    changes: Vec<Change>,
    dirty: BTreeSet<u64>,
    /// The last write that was synced: the number of the operation, the offset, and the number of
    /// bytes.
    pub(crate) last_synced: Option<(u64, u64, usize)>,
    /// The file's minimum length since the last sync. Pages that were truncated must not reappear.
    cut_to: Option<u64>,
}

impl Inode {
    pub(crate) fn write(&mut self, bytes: &[u8], offset: u64) {
        self.cached.write(bytes, offset);
        self.dirty.extend(Content::touched(offset, bytes.len()));
        self.changes.push(Change::Write { offset, bytes: bytes.to_vec() });
    }

    pub(crate) fn set_len(&mut self, len: u64) {
        if len < self.cached.len {
            self.cut_to = Some(self.cut_to.map_or(len, |cut| cut.min(len)));
            self.dirty.extend(Content::touched(len, 1));
        }
        self.cached.set_len(len);
        self.changes.push(Change::Len(len));
    }

    pub(crate) fn sync(&mut self, operation: u64) {
        if let Some(cut) = self.cut_to.take().filter(|cut| *cut < self.durable.len) {
            self.durable.set_len(cut);
        }
        let writes = self.changes.iter().rev().find_map(|change| match change {
            Change::Write { offset, bytes } => {
                // Exclude leading bytes that were already durable, and were rewritten only because
                // they share a block with new bytes.
                let mut before = vec![0; bytes.len()];
                let known = self.durable.read(&mut before, *offset);
                let same = bytes.iter().zip(before.iter().take(known)).take_while(|(a, b)| a == b);
                let same = same.count();
                Some((operation, offset + same as u64, bytes.len() - same))
            }
            Change::Len(_) => None,
        });
        for page in std::mem::take(&mut self.dirty) {
            self.durable.take_page(page, &self.cached);
        }
        self.durable.len = self.cached.len;
        self.last_synced = writes.or(self.last_synced);
        self.changes.clear();
    }

    /// Models a failed sync on Linux: the pages are marked clean whether or not they were written.
    /// Readers still see them, and the next sync succeeds without writing them.
    pub(crate) fn fail_sync(&mut self, random: &mut Random) {
        self.apply_by_chance(random, CrashOutcome::Mixed);
        self.dirty.clear();
        self.cut_to = None;
    }

    /// Applies a power failure, and returns the number of unsynced changes that were at risk.
    pub(crate) fn lose_power(&mut self, random: &mut Random, crash_outcome: CrashOutcome) -> usize {
        let endangered = self.changes.len();
        self.apply_by_chance(random, crash_outcome);
        self.dirty.clear();
        self.cut_to = None;
        self.cached = self.durable.clone();
        endangered
    }

    fn apply_by_chance(&mut self, random: &mut Random, crash_outcome: CrashOutcome) {
        for change in std::mem::take(&mut self.changes) {
            let draw = if crash_outcome == CrashOutcome::Mixed { random.below(4) } else { 0 };
            match change {
                _ if crash_outcome == CrashOutcome::Lost || draw == 1 => {}
                Change::Len(len) => self.durable.set_len(len),
                Change::Write { offset, bytes } => match draw {
                    2 => {
                        let torn = bytes.get(..random.index(bytes.len())).unwrap_or_default();
                        self.durable.write(torn, offset);
                    }
                    3 => self.write_sectors(random, &bytes, offset),
                    _ => self.durable.write(&bytes, offset),
                },
            }
        }
    }

    /// Persists a random subset of a write's sectors or pages. Their boundaries are aligned to the
    /// device, not to the write.
    fn write_sectors(&mut self, random: &mut Random, bytes: &[u8], offset: u64) {
        let unit = if random.one_in(2) { SECTOR } else { PAGE };
        let (mut at, mut rest) = (offset, bytes);
        while !rest.is_empty() {
            let within = usize::try_from(at % unit as u64).unwrap_or(0);
            let (part, behind) = rest.split_at(rest.len().min(unit - within));
            if random.one_in(2) {
                self.durable.write(part, at);
            }
            at += part.len() as u64;
            rest = behind;
        }
    }

    /// Fills one sector of the last synced write with zeros, but not its last one.
    pub(crate) fn lose_sector(&mut self, random: &mut Random) -> Option<u64> {
        let (_, from, len) = self.last_synced?;
        let mut bytes = vec![0; len];
        self.durable.read(&mut bytes, from);
        // Ignore trailing zero padding, which would not reveal that a write happened.
        let end = from + bytes.iter().rposition(|byte| *byte != 0)? as u64;
        let sector = SECTOR as u64;
        let (first, last) = (from.div_ceil(sector), end / sector);
        let lost = first + random.below(last.checked_sub(first).filter(|count| *count > 0)?);
        for content in [&mut self.durable, &mut self.cached] {
            content.write(&[0; SECTOR], lost * sector);
        }
        Some(lost * sector)
    }

    /// Changes one bit, in the durable content and in the cache.
    pub(crate) fn flip(&mut self, random: &mut Random) -> Option<u64> {
        let pages = self.durable.written();
        let offset = random.pick(&pages)? + random.below(4096);
        let bit = random.below(8);
        if !self.durable.flip(offset, bit) {
            return None;
        }
        self.cached.flip(offset, bit);
        Some(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recovery recognizes a torn write by whole missing sectors. No real disk loses the end of one
    /// sector and the start of the next.
    #[test]
    fn a_torn_write_loses_only_whole_device_sectors() {
        let (offset, len) = (1_234_u64, 20_000);
        let mut some_lost = false;
        for seed in 0..200 {
            let (mut random, mut inode) = (Random::new(seed, "disk"), Inode::default());
            inode.set_len(64 * 1024);
            inode.sync(1);
            inode.write_sectors(&mut random, &vec![7; len], offset);
            let mut bytes = vec![0; 64 * 1024];
            assert_eq!(inode.durable.read(&mut bytes, 0), bytes.len());
            let (from, to) = (1_234, 1_234 + len);
            for start in (0..bytes.len()).step_by(SECTOR) {
                let written = start.max(from)..(start + SECTOR).min(to);
                let Some(sector) = bytes.get(written).filter(|sector| !sector.is_empty()) else {
                    continue;
                };
                let kept = sector.iter().filter(|byte| **byte == 7).count();
                some_lost |= kept == 0;
                assert!(kept == 0 || kept == sector.len(), "seed {seed}: torn at {start}");
            }
        }
        assert!(some_lost);
    }

    #[test]
    fn a_lost_sector_lies_in_the_last_synced_write_but_is_never_its_final_sector() {
        let mut lost = BTreeSet::new();
        for seed in 0..100 {
            let (mut random, mut inode) = (Random::new(seed, "disk"), Inode::default());
            inode.write(&[7; 1_000], 0);
            inode.sync(1);
            inode.write(&[&[8; 2_000][..], &[0; 1_500]].concat(), 1_000);
            inode.sync(2);
            inode.write(&[9; 5_000], 3_000);
            inode.lose_power(&mut random, CrashOutcome::Lost);
            lost.extend(inode.lose_sector(&mut random));
            let mut bytes = vec![1; 3_000];
            assert_eq!(inode.cached.read(&mut bytes, 0), 3_000);
            assert_eq!(bytes.iter().filter(|byte| **byte == 0).count(), SECTOR);
        }
        assert_eq!(lost, BTreeSet::from([1_024, 1_536, 2_048]), "2560 is where it ends");
    }
}
