//! Compares the cluster with a running source.
//!
//! A source that is followed by replication is compared in three steps, so that the work during the
//! pause depends on the recent writes and not on the number of keys:
//!
//! 1. While the source accepts writes, a scan compares all keys. The keys that differ, and the keys
//!    that the source writes meanwhile, are collected as [`UnverifiedKeys`].
//! 2. Further rounds compare only the collected keys, until their number stops shrinking.
//! 3. During the pause, the remaining keys, the function libraries and the key counts are compared.
//!
//! A stream with consumer groups always remains for the last step, because the source does not
//! replicate every change of a group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use quorate_client::halt::Outcome;
use quorate_client::progress::Unit;
use quorate_client::redis::connection::Endpoint;

use super::board::{COMPARED, ImportState};
use super::compare::{CLOCKS_MS, KeyComparer};
use super::dumps::{self, DumpFetcher};
use super::events::DbKeySet;
use super::options::Options;
use super::pause;
use super::source::Source;
use super::target::TargetClient;
use super::unverified::UnverifiedKeys;

/// This many keys can be compared within milliseconds, so another round would gain nothing.
const FEW_KEYS: usize = 500;
/// The limit on full scans before the pause. If a flush invalidates each scan, the keys are
/// compared during the pause instead.
const SCANS_MAX: usize = 2;

/// The number of keys in each database of the source.
type KeyCounts = BTreeMap<u64, u64>;

/// What to do if the key counts can't rule out that the cluster has additional keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExtraKeyPolicy {
    /// Look up the cluster's keys at the source.
    Search,
    /// Do nothing, because an earlier scan has already searched for additional keys.
    Known,
}

pub(crate) struct Verifier<'a> {
    source: &'a dyn Source,
    options: &'a Options,
    import_state: &'a ImportState,
    /// One reader for each shard of the source.
    shards: Vec<DumpFetcher<'a>>,
}

impl<'a> Verifier<'a> {
    /// Connects to `servers`, which are the shards of `source`.
    pub(crate) fn open(
        (source, servers): (&'a dyn Source, &'a [Endpoint]),
        options: &'a Options,
        import_state: &'a ImportState,
    ) -> Outcome<Self> {
        let open = |server| DumpFetcher::open(server, &options.selection);
        Ok(Self {
            source,
            options,
            import_state,
            shards: servers.iter().map(open).collect::<Outcome<_>>()?,
        })
    }

    /// Shrinks `unverified` while the source accepts writes. Returns the number of keys that the
    /// last scan has compared.
    pub(crate) fn before_pause(
        &mut self,
        target: &TargetClient,
        unverified: &Arc<UnverifiedKeys>,
    ) -> Outcome<u64> {
        let selection = &self.options.selection;
        let (mut scans, mut scanned, mut previous) = (0, 0, usize::MAX);
        loop {
            // The loop ends, because scans are limited and each round must shrink the set by 25%.
            let is_worthwhile = match unverified.count() {
                None => scans < SCANS_MAX,
                Some(count) => count > FEW_KEYS && count <= previous - previous / 4,
            };
            if !is_worthwhile {
                return Ok(scanned);
            }
            // Order matters: each write either reaches the cluster before its key is compared, or
            // adds its key to `unverified` again.
            let keys = unverified.take();
            pause::catch_up(self.source.shards());
            let mut comparison =
                KeyComparer::new(target.another(), selection, self.options.compared_max);
            comparison.deferred = Some(Arc::clone(unverified));
            if let Some(keys) = keys {
                previous = keys.len();
                self.round(keys, unverified, &mut comparison)?;
            } else {
                self.scan(unverified, &mut comparison)?;
                (scans, scanned, previous) = (scans + 1, comparison.compared(), usize::MAX);
            }
            comparison.flush()?;
        }
    }

    fn scan(&mut self, unverified: &UnverifiedKeys, comparison: &mut KeyComparer) -> Outcome<()> {
        // The copy has already counted the keys that are skipped.
        let skipped = self.options.selection.count.load(SeqCst);
        self.compare_all(comparison)?;
        self.options.selection.count.store(skipped, SeqCst);
        for dumps in &mut self.shards {
            dumps.streams_with_groups(|_, streams| {
                streams.iter().for_each(|(db, key)| unverified.add((*db, key)));
                Ok(())
            })?;
        }
        Ok(())
    }

    fn round(
        &mut self,
        mut keys: DbKeySet,
        unverified: &UnverifiedKeys,
        comparison: &mut KeyComparer,
    ) -> Outcome<()> {
        for dumps in &mut self.shards {
            for stream in dumps.with_groups(keys.clone())? {
                unverified.add((stream.0, &stream.1));
                keys.remove(&stream);
            }
        }
        self.compare_keys(keys, comparison)
    }

    /// Compares every key, or the sample that `comparison` wants.
    pub(crate) fn compare_all(&mut self, comparison: &mut KeyComparer) -> Outcome<()> {
        let sizes = self.sizes()?;
        self.import_state.begin(COMPARED, Unit::Keys, sizes.values().sum());
        for dumps in &mut self.shards {
            comparison.tolerance_ms = if dumps.is_exact { 0 } else { CLOCKS_MS };
            dumps.libraries(comparison)?;
            dumps.scan([0, 0], self.import_state, comparison)?;
        }
        self.compare_counts(sizes, ExtraKeyPolicy::Search, comparison)
    }

    /// Compares the `keys` that [`Verifier::before_pause`] has left unverified. `scanned` is the
    /// number of compared keys that `before_pause` returned.
    pub(crate) fn compare_rest(
        &mut self,
        keys: DbKeySet,
        scanned: u64,
        comparison: &mut KeyComparer,
    ) -> Outcome<()> {
        let sizes = self.sizes()?;
        let covers_all = comparison.keys_max == u64::MAX && !self.options.selection.has_patterns();
        comparison.total = Some(if covers_all { sizes.values().sum() } else { scanned });
        self.shards.iter_mut().try_for_each(|dumps| dumps.libraries(comparison).map(drop))?;
        self.compare_keys(keys, comparison)?;
        self.compare_counts(sizes, ExtraKeyPolicy::Known, comparison)
    }

    /// Compares `keys`, each of which may be on any shard or on none.
    fn compare_keys(&mut self, keys: DbKeySet, comparison: &mut KeyComparer) -> Outcome<()> {
        self.import_state.begin(COMPARED, Unit::Keys, keys.len() as u64);
        // A sample could leave out a key that is known to differ.
        let keys_max = std::mem::replace(&mut comparison.keys_max, u64::MAX);
        for (db, mut page) in dumps::pages(keys) {
            self.import_state.done.fetch_add(page.len() as u64, SeqCst);
            for dumps in &mut self.shards {
                comparison.tolerance_ms = if dumps.is_exact { 0 } else { CLOCKS_MS };
                let present = dumps.take_present(db, &mut page)?;
                dumps.fetch(db, &present, comparison)?;
            }
            if !self.options.selection.merges {
                comparison.expect_absent(db, &page)?;
            }
        }
        comparison.keys_max = keys_max;
        Ok(())
    }

    fn sizes(&mut self) -> Outcome<KeyCounts> {
        let mut sizes = KeyCounts::new();
        for dumps in &mut self.shards {
            for (db, keys) in dumps.databases()? {
                *sizes.entry(db).or_default() += keys.unwrap_or(0);
            }
        }
        Ok(sizes)
    }

    fn compare_counts(
        &mut self,
        mut sizes: KeyCounts,
        extras: ExtraKeyPolicy,
        comparison: &mut KeyComparer,
    ) -> Outcome<()> {
        let (selection, mapping) = (&self.options.selection, &self.options.selection.mapping);
        let found = comparison.target.sizes(mapping, None)?;
        for db in found.keys().filter_map(|db| mapping.source_database(*db)) {
            sizes.entry(db).or_default();
        }
        let is_exact = self.source.has_exact_counts() && !selection.has_patterns();
        let lasting = match is_exact || selection.has_patterns() {
            true => None,
            false => self.lasting_keys()?,
        };
        if !is_exact && lasting.is_none() && comparison.keys_max < u64::MAX {
            let note = "key counts are not compared, because the source does not report them or a \
                        pattern excludes some keys; only a comparison of all keys can detect \
                        missing keys";
            comparison.notes.push(note.to_owned());
        }
        let searches = extras == ExtraKeyPolicy::Search && comparison.wants_keys();
        for (db, size) in sizes.into_iter().filter(|_| !selection.merges) {
            let Some(to) = mapping.database(db) else { continue };
            let found = found.get(&to).copied().unwrap_or(0);
            let least = lasting.as_ref().and_then(|lasting| lasting.get(&db)).copied().unwrap_or(0);
            if found < least || (found != size && is_exact) {
                comparison.differ_in_size(to, size, found);
            }
            if found > 0 && (found != size || !is_exact) && searches {
                self.find_extras([db, to], comparison)?;
            }
        }
        Ok(())
    }

    /// Counts the keys without an expiry in each database. Returns `None` if a shard reports no
    /// counts.
    fn lasting_keys(&mut self) -> Outcome<Option<KeyCounts>> {
        let mut lasting = KeyCounts::new();
        for dumps in &mut self.shards {
            let Some(info) = dumps.keyspace()? else { return Ok(None) };
            // A hash is deleted when its last field expires, so such hashes count as expiring.
            let figures = ["keys=", "expires=", "subexpiry=", "keys_with_volatile_items="];
            let [keys, expiring @ ..] = figures.map(|figure| info.databases(figure));
            keys.for_each(|(db, keys)| *lasting.entry(db).or_default() += keys);
            for (db, count) in expiring.into_iter().flatten() {
                lasting.entry(db).and_modify(|keys| *keys = keys.saturating_sub(count));
            }
        }
        Ok(Some(lasting))
    }

    /// Finds keys that exist in the cluster's database `to`, but not in the source's `db`.
    fn find_extras(&mut self, [db, to]: [u64; 2], comparison: &mut KeyComparer) -> Outcome<()> {
        let (mapping, mut seen) = (&self.options.selection.mapping, 0);
        comparison.target.another().each_page(to, mapping, |_, keys| {
            seen += keys.len() as u64;
            let mut keys =
                Vec::from_iter(keys.iter().filter_map(|it| mapping.source_name(it)).map(Vec::from));
            for dumps in &mut self.shards {
                dumps.take_present(db, &mut keys)?;
            }
            comparison.expect_absent(db, &keys)?;
            Ok(seen < comparison.keys_max)
        })
    }
}
