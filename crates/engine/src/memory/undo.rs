//! Records the values that the open batch has replaced since a savepoint, so that the batch can be
//! rolled back.

use bytes::Bytes;

use super::tombstone::{GONE, is_gone};
use super::tree::Tree;
use super::value::NewValue;
use crate::engine::FoundValue;
use crate::patch::Patch;

/// The maximum buffer capacity that is retained for the next savepoint.
const KEPT_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct UndoLog {
    is_on: bool,
    /// For each change in `steps`: the changed key, followed by the bytes that the change replaced.
    bytes: Vec<u8>,
    steps: Vec<UndoEntry>,
}

#[derive(Debug)]
struct UndoEntry {
    start: usize,
    key_bytes: usize,
    before: PriorValue,
}

/// What a key held before a step changed it.
#[derive(Debug)]
enum PriorValue {
    Nothing,
    Tombstone,
    /// A small value, which is copied into the step's bytes.
    Copied,
    Shared(Bytes),
    /// A value of `len` bytes that was patched at `offset`. The step's bytes are the overwritten
    /// part.
    Part {
        offset: usize,
        len: usize,
    },
    /// The value was moved to another key. The step's bytes are that key.
    Renamed,
}

impl UndoLog {
    pub(super) fn begin(&mut self) {
        self.is_on = true;
    }

    /// Ends the savepoint, and keeps the changes.
    pub(super) fn end(&mut self) {
        if std::mem::take(&mut self.is_on) {
            self.bytes.clear();
            self.steps.clear();
            self.bytes.shrink_to(KEPT_BYTES_MAX);
            self.steps.shrink_to(KEPT_BYTES_MAX / size_of::<UndoEntry>());
        }
    }

    /// Saves the record of `key` before it is put or removed.
    #[inline]
    pub(super) fn note(&mut self, tree: &Tree, key: &[u8]) {
        if self.is_on {
            self.note_record(tree, key);
        }
    }

    fn note_record(&mut self, tree: &Tree, key: &[u8]) {
        match tree.get(key) {
            None => self.push(key, PriorValue::Nothing, &[]),
            Some(value) if is_gone(&value) => self.push(key, PriorValue::Tombstone, &[]),
            Some(FoundValue::Small(value)) => self.push(key, PriorValue::Copied, value),
            Some(value) => self.push(key, PriorValue::Shared(value.into_bytes()), &[]),
        }
    }

    /// Saves the bytes of `key` that `patches` are about to overwrite. Holding on to the whole
    /// value would force the patch to copy it.
    pub(super) fn note_patches(&mut self, tree: &Tree, key: &[u8], patches: &[Patch<'_>]) {
        if !self.is_on {
            return;
        }
        let Some(value) = tree.get(key).filter(|value| !is_gone(value)) else {
            return self.note_record(tree, key);
        };
        for patch in patches {
            let before = PriorValue::Part { offset: patch.offset, len: value.len() };
            self.push(key, before, &value.part(patch.range()));
        }
    }

    /// Notes that the value of `from` is about to move to `to`. The log does not hold on to the
    /// value, which would force the next patch to copy it.
    pub(super) fn note_rename(&mut self, tree: &Tree, from: &[u8], to: &[u8]) {
        if self.is_on {
            self.note_record(tree, to);
            self.push(from, PriorValue::Renamed, to);
        }
    }

    fn push(&mut self, key: &[u8], before: PriorValue, replaced: &[u8]) {
        self.steps.push(UndoEntry { start: self.bytes.len(), key_bytes: key.len(), before });
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(replaced);
    }

    /// Restores all saved records, and calls `restored` with each key.
    pub(super) fn undo(&mut self, tree: &mut Tree, mut restored: impl FnMut(&[u8])) {
        while let Some(UndoEntry { start, key_bytes, before }) = self.steps.pop() {
            let (key, bytes) = self.bytes.split_at(start).1.split_at(key_bytes);
            match before {
                PriorValue::Nothing => tree.remove(key),
                PriorValue::Tombstone => tree.put(key, NewValue::Copied(&GONE)),
                PriorValue::Copied => tree.put(key, NewValue::Copied(bytes)),
                PriorValue::Shared(value) => tree.put(key, NewValue::Given(value)),
                PriorValue::Renamed => {
                    let value = tree.take(bytes);
                    tree.put_given(key, value.freeze());
                }
                PriorValue::Part { offset, len } => {
                    let mut value = tree.take(key);
                    value.truncate(len);
                    Patch { offset, bytes }.apply_to_part(0, &mut value);
                    tree.put_given(key, value.freeze());
                }
            }
            restored(key);
            self.bytes.truncate(start);
        }
        self.end();
    }
}
