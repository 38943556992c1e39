//! Provides aligned buffers for direct I/O, which bypasses the page cache.

/// The alignment of file offsets and buffers for direct I/O. It is a multiple of every device's
/// block size, and no file system requires more.
pub const BLOCK_BYTES: usize = 4096;

/// A fixed-capacity buffer of disk blocks, aligned for [`crate::DiskFile::write_blocks`].
pub struct Blocks {
    /// Has one block more than needed, so that the first block can be aligned. Never reallocated.
    memory: Vec<u8>,
    start: usize,
    len: usize,
}

impl Blocks {
    /// Creates an empty buffer with a capacity of `blocks` blocks.
    #[must_use]
    pub fn new(blocks: usize) -> Self {
        let memory = vec![0; (blocks + 1) * BLOCK_BYTES];
        let start = memory.as_ptr().align_offset(BLOCK_BYTES);
        Self { memory, start, len: 0 }
    }

    /// Creates a buffer that is filled with `blocks` blocks of zeros.
    #[must_use]
    pub fn zeros(blocks: usize) -> Self {
        Self { len: blocks * BLOCK_BYTES, ..Self::new(blocks) }
    }

    /// Appends as much of `bytes` as fits, and returns the number of bytes appended.
    pub fn push(&mut self, bytes: &[u8]) -> usize {
        let end = self.end();
        let from = self.start + self.len;
        let taken = bytes.len().min(end - from);
        if let (Some(target), Some(bytes)) =
            (self.memory.get_mut(from..from + taken), bytes.get(..taken))
        {
            target.copy_from_slice(bytes);
        }
        self.len += taken;
        taken
    }

    /// Fills the rest of the last block with zeros.
    pub fn pad(&mut self) {
        let len = self.len.next_multiple_of(BLOCK_BYTES);
        if let Some(rest) = self.memory.get_mut(self.start + self.len..self.start + len) {
            rest.fill(0);
        }
        self.len = len;
    }

    /// Returns the filled part of the buffer.
    #[must_use]
    pub fn filled(&self) -> &[u8] {
        self.memory.get(self.start..self.start + self.len).unwrap_or_default()
    }

    /// Keeps only the first `bytes` bytes.
    pub fn truncate(&mut self, bytes: usize) {
        self.len = self.len.min(bytes);
    }

    /// Empties the buffer.
    pub fn clear(&mut self) {
        self.len = 0;
    }

    fn end(&self) -> usize {
        self.start + self.memory.len() - BLOCK_BYTES
    }
}

impl std::fmt::Debug for Blocks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Blocks").field("len", &self.len).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_buffer_is_aligned_and_accepts_bytes_only_up_to_its_capacity() {
        let mut blocks = Blocks::new(2);
        assert_eq!(blocks.push(&[1; 5000]), 5000);
        assert_eq!(blocks.push(&[2; 5000]), 2 * BLOCK_BYTES - 5000);
        assert_eq!(blocks.push(&[3; 1]), 0);
        assert_eq!(blocks.filled(), [[1; 5000].to_vec(), [2; 3192].to_vec()].concat());
        assert_eq!(blocks.filled().as_ptr().align_offset(BLOCK_BYTES), 0);
    }

    #[test]
    fn padding_overwrites_earlier_content() {
        let mut blocks = Blocks::new(1);
        blocks.push(&[7; BLOCK_BYTES]);
        blocks.clear();
        blocks.pad();
        assert_eq!(blocks.filled(), b"");
        blocks.push(b"ab");
        blocks.pad();
        assert_eq!(blocks.filled(), [b"ab".to_vec(), vec![0; BLOCK_BYTES - 2]].concat());
    }
}
