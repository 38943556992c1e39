//! Isolates the engine's dependencies on undocumented parts of `lsm-tree`: hidden modules, hidden
//! methods and file layouts.
//!
//! These may change with any release, so the version is pinned (`docs/design/storage.md`). Before
//! an upgrade, check the new version's changes against this module. A test keeps such uses out of
//! other modules.

mod filter;
pub(super) mod separated;
mod tables;
pub(super) mod unchecked;

use std::path::Path;

use lsm_tree::blob_tree::FragmentationMap;
use lsm_tree::{AbstractTree as _, AnyTree, BlobFile, SeqNo};

pub(super) use self::tables::Tables;

/// A number that changes whenever the tree's set of files does.
pub(super) fn version(tree: &AnyTree) -> u64 {
    tree.current_version().id()
}

/// Makes the tree at `path` forget its versions before `visible`, which keep files on the disk.
pub(super) fn forget_versions(tree: &AnyTree, path: &Path, visible: SeqNo) -> lsm_tree::Result<()> {
    tree.get_version_history_lock().maintenance(path, visible)
}

/// Takes the lock that the tree holds while it writes its manifest.
#[cfg(test)]
pub(super) fn lock(tree: &AnyTree) -> impl Sized {
    tree.get_version_history_lock()
}

/// The size of the tables, without separated values.
pub(super) fn table_bytes(tree: &AnyTree) -> u64 {
    match tree {
        AnyTree::Blob(separated) => separated.index.disk_space(),
        AnyTree::Standard(_) => tree.disk_space(),
    }
}

/// The size of the files with separated values.
pub(super) fn separated_bytes(tree: &AnyTree) -> u64 {
    tree.current_version().blob_files.on_disk_size()
}

/// The value files in which merges have found unused values, each with its unused bytes.
pub(super) fn stale_files(tree: &AnyTree) -> Vec<(BlobFile, u64)> {
    let version = tree.current_version();
    let stale = |file: &BlobFile| {
        let mut alone = FragmentationMap::default();
        alone.insert(file.id(), *version.gc_stats().get(&file.id())?);
        Some((file.clone(), alone.stale_bytes()))
    };
    version.blob_files.iter().filter_map(stale).collect()
}

/// How many records the tables have.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecordCounts {
    pub(super) all: u64,
    /// The records above the last level, which may replace older records.
    pub(super) unmerged: u64,
    /// The tombstones among the unmerged records.
    pub(super) unmerged_tombstones: u64,
}

/// Counts the records of `tree`, without reading a table.
pub(super) fn records(tree: &AnyTree) -> RecordCounts {
    let (version, mut records) = (tree.current_version(), RecordCounts::default());
    for (level, of_level) in version.iter_levels().enumerate() {
        for table in of_level.iter().flat_map(|run| run.iter()) {
            records.all += table.metadata.item_count;
            if level + 1 < version.level_count() {
                records.unmerged += table.metadata.item_count;
                records.unmerged_tombstones += table.tombstone_count();
            }
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The undocumented modules of `lsm-tree`, and its undocumented methods that return their
    /// types.
    const HIDDEN: &str = "::blob_tree ::checksum:: ::coding lsm_tree::file lsm_tree::merge \
        ::mvcc_stream lsm_tree::range lsm_tree::table InternalValue .current_version( \
        .get_version_history_lock( .get_internal_entry( .flush_active_memtable(";

    #[expect(clippy::disallowed_methods, reason = "the sources are files of the repository")]
    fn check(path: &Path) -> usize {
        if path.file_stem().is_some_and(|name| name == "internals") {
            return 0;
        }
        if path.is_dir() {
            return path.read_dir().unwrap().map(|entry| check(&entry.unwrap().path())).sum();
        }
        let text = std::fs::read_to_string(path).unwrap();
        let found = HIDDEN.split(' ').find(|word| text.contains(word));
        assert_eq!(found, None, "in {}: move this use to `disk::internals`", path.display());
        1
    }

    #[test]
    fn only_the_internals_module_uses_undocumented_lsm_tree_apis() {
        assert!(check(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src")) > 0);
    }
}
