//! Reads the values that the LSM tree stores in separate value files instead of in its tables.
//!
//! ```text
//!   "BLOB" | checksum u128 | seqno u64 | key length u16 | value length u32 | stored length u32 | key | value
//! ```
//!
//! Little endian; the checksum is XXH3-128 of key and value, which are not compressed (lsm-tree
//! 3.1, `vlog/blob_file/writer.rs`). The tree's own reader can't be used without the tree's lock,
//! see [`super::tables`].

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::coding::Decode;
use lsm_tree::{
    AbstractTree, AnyTree, BlobFile, Cache, DescriptorTable, Error, GlobalTableId, InternalValue,
    TreeId, UserValue,
};
use xxhash_rust::xxh3::Xxh3Default;

pub(super) const MAGIC: &[u8; 4] = b"BLOB";
/// Bytes in front of the key.
pub(in crate::disk) const HEADER_BYTES: usize = 4 + 16 + 8 + 2 + 4 + 4;

/// The value files of one version of a tree. The files stay on disk as long as they are in use.
pub(super) struct ValueFiles {
    tree: TreeId,
    files: BTreeMap<u64, BlobFile>,
    cache: Arc<Cache>,
    open: Option<Arc<DescriptorTable>>,
}

impl ValueFiles {
    /// The value files of `tree`, by their numbers.
    pub(super) fn new(files: BTreeMap<u64, BlobFile>, tree: &AnyTree) -> Self {
        let config = tree.tree_config();
        let (cache, open) = (Arc::clone(&config.cache), config.descriptor_table.clone());
        Self { tree: tree.id(), files, cache, open }
    }

    /// True when these files were listed from `tree`, and not from a tree that was open before it.
    pub(super) fn is_of(&self, tree: &AnyTree) -> bool {
        self.tree == tree.id()
    }

    /// The length of the value that `item` points to.
    pub(super) fn bytes_of(item: &InternalValue) -> lsm_tree::Result<u64> {
        Ok(u64::from(place_for(Cache::get_blob, item)?.on_disk_size))
    }

    /// The value that `item` points to.
    pub(super) fn get(&self, item: &InternalValue) -> lsm_tree::Result<UserValue> {
        let place = place_for(Cache::get_blob, item)?;
        if let Some(value) = self.cache.get_blob(self.tree, &place) {
            return Ok(value);
        }
        let key = &*item.key.user_key;
        let file = self.file(place.blob_file_id)?;
        let mut bytes = vec![0; HEADER_BYTES + key.len() + place.on_disk_size as usize];
        file.read_exact_at(&mut bytes, place.offset)?;
        let value = UserValue::from(value_of(key, &bytes.into())?);
        self.cache.insert_blob(self.tree, &place, value.clone());
        Ok(value)
    }

    #[expect(clippy::disallowed_methods, reason = "the engine's own files")]
    fn file(&self, number: u64) -> lsm_tree::Result<Arc<File>> {
        let id = GlobalTableId::from((self.tree, number));
        let open = self.open.as_ref();
        if let Some(file) = open.and_then(|open| open.access_for_blob_file(&id)) {
            return Ok(file);
        }
        let known = self.files.get(&number);
        let known = known
            .ok_or(Error::InvalidHeader("a record refers to a value file that does not exist"))?;
        let file = Arc::new(File::open(known.path())?);
        if let Some(open) = open {
            open.insert_for_blob_file(id, Arc::clone(&file));
        }
        Ok(file)
    }
}

/// Decodes the location of the value that `item` points to. The tree's type for the result can't be
/// named outside of its crate, so the compiler infers the type from `_user`.
fn place_for<T: Decode>(
    _user: fn(&Cache, TreeId, &T) -> Option<UserValue>,
    item: &InternalValue,
) -> lsm_tree::Result<T> {
    T::decode_from(&mut &*item.value)
}

/// The value in `record`. Fails when the record is damaged or belongs to another key.
fn value_of(key: &[u8], record: &Bytes) -> lsm_tree::Result<Bytes> {
    let wrong = Error::InvalidHeader("a value in a value file is corrupt");
    let Some((magic, rest)) = record.split_first_chunk::<4>() else { return Err(wrong) };
    let Some((checksum, _)) = rest.split_first_chunk::<16>() else { return Err(wrong) };
    let Some(body) = record.get(HEADER_BYTES..) else { return Err(wrong) };
    let mut hasher = Xxh3Default::new();
    hasher.update(body);
    let whole = hasher.digest128() == u128::from_le_bytes(*checksum);
    if magic != MAGIC || !whole || !body.starts_with(key) {
        return Err(wrong);
    }
    Ok(record.slice(HEADER_BYTES + key.len()..))
}
