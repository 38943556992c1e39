//! Decodes the entries in one listpack node of a stream.
//!
//! ```text
//! entries | deleted ones | fields | { name } ... | 0
//!   | { 1: deleted, 2: the fields are those | ms and sequence after the node's ID
//!       | values, or: fields | names and values | how many elements the entry has } ...
//! ```

use quorate_api::limits::ARGS_MAX;

use crate::error::Cause;
use crate::piece::{Entry, EntryId};
use crate::read::pack::{Encoding, PackedReader};

const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

const DAMAGED: Cause = Cause::Damaged("a node of a stream is malformed");

/// A node that is being read.
#[derive(Debug)]
pub(super) struct NodeReader {
    id: EntryId,
    pack: PackedReader,
    /// The field names of the node's master entry, which most entries share.
    names: Vec<Vec<u8>>,
    /// The number of live entries that have not been read yet.
    left: i64,
}

impl NodeReader {
    pub(super) fn new(id: &[u8], pack: Vec<u8>) -> Result<Self, Cause> {
        let id = EntryId::from_bytes(id.try_into().map_err(|_| DAMAGED)?);
        let mut pack = PackedReader::new(Encoding::Listpack, pack)?;
        let (left, _deleted) = (pack.number()?, pack.number()?);
        let names = (0..fields(&mut pack)?).map(|_| pack.text()).collect::<Result<_, _>>()?;
        pack.number()?;
        Ok(Self { id, pack, names, left })
    }

    /// The next entry that is not deleted.
    pub(super) fn next_entry(&mut self) -> Result<Option<Entry>, Cause> {
        let pack = &mut self.pack;
        while !pack.is_empty() {
            let flags = pack.number()?;
            let ms = self.id.ms.wrapping_add_signed(pack.number()?);
            let id = EntryId { ms, seq: self.id.seq.wrapping_add_signed(pack.number()?) };
            let is_same = flags & SAME_FIELDS != 0;
            let count = if is_same { self.names.len() } else { 2 * fields(pack)? };
            let words = (0..count).map(|_| pack.text()).collect::<Result<Vec<_>, _>>()?;
            pack.number()?;
            if flags & DELETED != 0 {
                continue;
            }
            if words.is_empty() || self.left <= 0 {
                return Err(DAMAGED);
            }
            self.left -= 1;
            let fields = if is_same {
                self.names.iter().cloned().zip(words).flat_map(<[_; 2]>::from).collect()
            } else {
                words
            };
            return Ok(Some(Entry { id, fields }));
        }
        if self.left == 0 { Ok(None) } else { Err(DAMAGED) }
    }
}

/// Reads a field count, which must not exceed the number of fields that one XADD can add.
fn fields(pack: &mut PackedReader) -> Result<usize, Cause> {
    match usize::try_from(pack.number()?) {
        Ok(count) if count <= ARGS_MAX / 2 => Ok(count),
        Ok(count) => Err(Cause::Unsupported(format!("an entry of a stream with {count} fields"))),
        Err(_) => Err(DAMAGED),
    }
}
