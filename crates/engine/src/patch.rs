//! Modifies a few bytes of a long value, at a cost that must not grow with the value's length.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::OnceLock;

use bytes::{Bytes, BytesMut};

/// The size of the pages that a patch copies when it touches them.
pub const PAGE_BYTES: usize = 1024;

/// Bytes that are written into a value. If the value ends before them, zeros fill the gap.
#[derive(Clone, Copy, Debug)]
pub struct Patch<'a> {
    /// The offset in the value at which the bytes are written.
    pub offset: usize,
    /// The bytes to write.
    pub bytes: &'a [u8],
}

impl Patch<'_> {
    /// Returns the byte range of the value that the patch overwrites.
    #[must_use]
    pub fn range(&self) -> Range<usize> {
        self.offset..self.offset + self.bytes.len()
    }

    /// Applies the patch to `value`.
    pub fn apply(&self, value: &mut BytesMut) {
        if value.len() < self.range().end {
            // This at least doubles the capacity, so a value that grows is seldom moved.
            value.resize(self.range().end, 0);
        }
        self.apply_to_part(0, value);
    }

    /// Applies the overlapping part of the patch to `part`, which holds a value's bytes from
    /// `start` on.
    pub fn apply_to_part(&self, start: usize, part: &mut [u8]) {
        let part = part.get_mut(self.offset.saturating_sub(start)..).unwrap_or_default();
        let bytes = self.bytes.get(start.saturating_sub(self.offset)..).unwrap_or_default();
        let shared = part.len().min(bytes.len());
        part.split_at_mut(shared).0.copy_from_slice(bytes.split_at(shared).0);
    }
}

/// A shared value with changed pages layered on top.
#[derive(Clone, Debug)]
pub struct PatchedValue {
    base: Bytes,
    /// True when `base` takes memory only because of this value.
    owns_base: bool,
    /// The changed pages, by number. The first page is always among them.
    pages: BTreeMap<usize, Box<[u8]>>,
    len: usize,
    /// The value in one piece, once a reader has needed that.
    whole: OnceLock<Bytes>,
}

impl PatchedValue {
    /// `base` without changes.
    pub(crate) fn new(base: Bytes) -> Self {
        let (len, pages, whole) = (base.len(), BTreeMap::new(), OnceLock::new());
        let mut patched = Self { base, owns_base: false, pages, len, whole };
        patched.page(0);
        patched
    }

    /// Like `new`, for a `base` that is not shared, so that its memory is counted here.
    pub(crate) fn owning(base: Bytes) -> Self {
        Self { owns_base: true, ..Self::new(base) }
    }

    fn page(&mut self, number: usize) -> &mut [u8] {
        self.pages.entry(number).or_insert_with(|| {
            let mut page = vec![0; PAGE_BYTES];
            Patch { offset: 0, bytes: &self.base }.apply_to_part(number * PAGE_BYTES, &mut page);
            page.into()
        })
    }

    /// Applies `patch` to this value.
    pub(crate) fn write(&mut self, patch: &Patch<'_>) {
        if let Some(whole) = self.whole.take() {
            *self = Self::owning(whole);
        }
        let Range { start, end } = patch.range();
        for number in start / PAGE_BYTES..end.div_ceil(PAGE_BYTES) {
            patch.apply_to_part(number * PAGE_BYTES, self.page(number));
        }
        self.len = self.len.max(end);
    }

    /// How many bytes the value has.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The first page.
    pub(crate) fn front(&self) -> &[u8] {
        let page = self.pages.get(&0).and_then(|page| page.get(..self.len.min(PAGE_BYTES)));
        page.unwrap_or_default()
    }

    /// The bytes in `range`, which must lie in the value.
    pub(crate) fn part(&self, range: Range<usize>) -> Cow<'_, [u8]> {
        let numbers = range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES);
        let mut pages = self.pages.range(numbers).peekable();
        let unchanged = self.whole.get().or(pages.peek().is_none().then_some(&self.base));
        if let Some(part) = unchanged.and_then(|bytes| bytes.get(range.clone())) {
            return Cow::Borrowed(part);
        }
        let mut part = vec![0; range.len()];
        Patch { offset: 0, bytes: &self.base }.apply_to_part(range.start, &mut part);
        for (number, page) in pages {
            let page = Patch { offset: number * PAGE_BYTES, bytes: page };
            page.apply_to_part(range.start, &mut part);
        }
        Cow::Owned(part)
    }

    /// The value in one piece. The first call after a change copies it.
    pub(crate) fn whole(&self) -> &Bytes {
        self.whole.get_or_init(|| self.part(0..self.len).into_owned().into())
    }

    /// Returns the memory that this value uses, excluding a shared base.
    pub(crate) fn own_bytes(&self) -> usize {
        let base = if self.owns_base { self.base.len() } else { 0 };
        base + self.pages.len() * PAGE_BYTES + self.whole.get().map_or(0, Bytes::len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patched_value_reads_like_one_that_was_changed_in_place() {
        let mut state = 1_usize;
        let mut below = |bound: usize| {
            state = (state * 48_271) % 0x7fff_ffff;
            state % bound
        };
        for base_bytes in [0, 5, PAGE_BYTES, 3 * PAGE_BYTES + 7, 40 * PAGE_BYTES] {
            let base: Bytes = (0..=250).cycle().take(base_bytes).collect();
            let (mut patched, mut model) =
                (PatchedValue::new(base.clone()), BytesMut::from(&*base));
            for fill in 1..60 {
                let bytes = vec![fill; 1 + below(2 * PAGE_BYTES)];
                let patch = Patch { offset: below(model.len() + 3 * PAGE_BYTES), bytes: &bytes };
                patched.write(&patch);
                patch.apply(&mut model);
                assert_eq!(&model[patch.range()], bytes);
                assert_eq!(patched.len(), model.len());
                assert_eq!(patched.front(), &model[..model.len().min(PAGE_BYTES)]);
                for _ in 0..8 {
                    let start = below(model.len());
                    let range = start..model.len().min(start + below(3 * PAGE_BYTES));
                    assert_eq!(*patched.part(range.clone()), model[range]);
                }
                if fill % 20 == 0 {
                    assert_eq!(**patched.whole(), *model);
                }
            }
        }
    }
}
